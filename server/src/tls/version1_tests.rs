//! Handshakes with certificates of X.509 version 1, and chains of both versions.

use super::*;
use holdfast_api::version1::certified_key;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SigningKey,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

type Ca = CertifiedIssuer<'static, KeyPair>;

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn ca(name: &str, parent: Option<&Ca>, change: impl FnOnce(&mut CertificateParams)) -> Ca {
    let (mut params, key) = (named(name), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    match parent {
        Some(parent) => Ca::signed_by(params, key, parent).unwrap(),
        None => Ca::self_signed(params, key).unwrap(),
    }
}

fn expire(params: &mut CertificateParams) {
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
}

/// The size of the head of a DER element, and its whole size.
fn sizes(der: &[u8]) -> (usize, usize) {
    let Some(digits) = der[1].checked_sub(0x80) else { return (2, 2 + usize::from(der[1])) };
    let head = 2 + usize::from(digits);
    (head, head + der[2..head].iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

fn children(der: &[u8]) -> Vec<&[u8]> {
    let mut rest = &der[sizes(der).0..];
    std::iter::from_fn(|| (!rest.is_empty()).then(|| rest.split_off(..sizes(rest).1).unwrap()))
        .collect()
}

fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let head = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, short @ ..0x80] => vec![tag, short],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&head, content].concat()
}

/// A certificate without its version and extensions, signed again.
fn version1(params: &CertificateParams, key: &KeyPair, issuer: &Ca) -> CertificateDer<'static> {
    let modern = params.signed_by(key, issuer).unwrap();
    let parts = children(modern.der());
    let signed = element(0x30, &children(parts[0])[1..7].concat());
    let signature = element(0x03, &[&[0][..], &issuer.key().sign(&signed).unwrap()].concat());
    element(0x30, &[&signed, parts[1], &signature].concat()).into()
}

fn private(key: &KeyPair) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(key.serialize_der().into())
}

/// The client's name if a server that trusts `root` takes it, the same over TLS 1.2 and 1.3.
async fn admitted(root: &Ca, chain: &[CertificateDer<'static>], key: &KeyPair) -> Option<Arc<str>> {
    let (folder, server_key) = (tempfile::tempdir().unwrap(), KeyPair::generate().unwrap());
    let file = |name: &str, text: String| {
        std::fs::write(folder.path().join(name), text).unwrap();
        folder.path().join(name).display().to_string()
    };
    let config = TlsConfig {
        cert_file: file("crt", named("server").self_signed(&server_key).unwrap().pem()),
        key_file: file("key", server_key.serialize_pem()),
        trusted_ca_file: file("ca", root.pem()),
        allowed_cns: vec!["agent".to_owned()],
        ..TlsConfig::default()
    };
    let (server, provider) =
        (ServerTls::new(&config).unwrap(), Arc::new(aws_lc_rs::default_provider()));
    let mut names = Vec::new();
    for version in [&TLS12, &TLS13] {
        let signer = provider.key_provider.load_private_key(private(key)).unwrap();
        let own = SingleCertAndKey::from(CertifiedKey::new(chain.to_vec(), signer));
        let any_server =
            holdfast_api::client::server_verifier(None, Arc::clone(&provider)).unwrap();
        let client = rustls::ClientConfig::builder_with_provider(Arc::clone(&provider));
        let client = client.with_protocol_versions(&[version]).unwrap().dangerous();
        let client = client.with_custom_certificate_verifier(any_server);
        let client = tokio_rustls::TlsConnector::from(Arc::new(
            client.with_client_cert_resolver(Arc::new(own)),
        ));
        let (near, far) = tokio::io::duplex(1 << 16);
        let connecting = client.connect("localhost".try_into().unwrap(), near);
        let (_, accepted) = tokio::join!(connecting, server.acceptor().accept(far));
        let name = |it: tokio_rustls::server::TlsStream<_>| {
            server.check_client(it.get_ref().1.peer_certificates()?).ok()?
        };
        names.push(accepted.ok().and_then(name));
    }
    assert_eq!(names[0], names[1]);
    names.remove(0)
}

#[tokio::test]
async fn certificate_of_version_1_needs_its_key_its_dates_and_an_allowed_name() {
    let (root, key, other_key) =
        (ca("root", None, |_| {}), KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let good = [version1(&named("agent"), &key, &root)];
    assert!(holdfast_api::version1::parse_version1(&good[0]).is_some());
    assert_eq!(admitted(&root, &good, &key).await.as_deref(), Some("agent"));
    assert_eq!(admitted(&root, &good, &other_key).await, None);
    let provider = aws_lc_rs::default_provider();
    assert!(certified_key(good.to_vec(), private(&key), &provider).is_ok());
    assert!(certified_key(good.to_vec(), private(&other_key), &provider).is_err());
    let (mut expired, mut early) = (named("agent"), named("agent"));
    expire(&mut expired);
    early.not_before = rcgen::date_time_ymd(3000, 1, 1);
    for params in [expired, early, named("stranger")] {
        assert_eq!(admitted(&root, &[version1(&params, &key, &root)], &key).await, None);
    }
    let of_namesake = [version1(&named("agent"), &key, &ca("root", None, |_| {}))];
    assert_eq!(admitted(&root, &of_namesake, &key).await, None);
}

#[tokio::test]
async fn every_issuer_above_it_must_be_a_valid_ca() {
    type Change = fn(&mut CertificateParams);
    let key = KeyPair::generate().unwrap();
    let for_servers: Change =
        |it| it.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
    let for_localhost: Change = |it| {
        let permitted_subtrees = vec![rcgen::GeneralSubtree::DnsName("localhost".to_owned())];
        let excluded_subtrees = Vec::new();
        it.name_constraints =
            Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees });
    };
    let with_policy: Change = |it| {
        let content = vec![0x30, 3, 0x80, 1, 0];
        let mut explicit_policy =
            rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 36], content);
        explicit_policy.set_criticality(true);
        it.custom_extensions.push(explicit_policy);
    };
    let cases: [(Change, Change, bool); 11] = [
        (|_| {}, with_policy, false),
        (for_localhost, |_| {}, true),
        (for_servers, |_| {}, false),
        (|it| it.is_ca = IsCa::ExplicitNoCa, |_| {}, false),
        (|_| {}, |_| {}, true),
        (|_| {}, |it| it.is_ca = IsCa::ExplicitNoCa, false),
        (|_| {}, expire, false),
        (|_| {}, |it| it.key_usages = vec![rcgen::KeyUsagePurpose::CrlSign], false),
        (|_| {}, for_servers, false),
        (expire, |_| {}, false),
        (|it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), |_| {}, false),
    ];
    for (number, (of_root, of_middle, is_valid)) in cases.into_iter().enumerate() {
        let root = ca("root", None, of_root);
        let middle = ca("middle", Some(&root), of_middle);
        let modern = named("agent").signed_by(&key, &middle).unwrap().der().clone();
        for leaf in [version1(&named("agent"), &key, &middle), modern] {
            let chain = [leaf, middle.der().clone()];
            assert_eq!(admitted(&root, &chain, &key).await.is_some(), is_valid, "case {number}");
            assert_eq!(admitted(&root, &chain[..1], &key).await, None, "case {number}");
        }
    }
}

#[tokio::test]
async fn issuer_with_several_certificates_is_reached_by_any_of_them() {
    let (root, other) = (ca("root", None, |_| {}), ca("other", None, |_| {}));
    let (middle, key) = (ca("middle", Some(&root), |_| {}), KeyPair::generate().unwrap());
    let mut again = named("middle");
    again.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let by_other = again.signed_by(middle.key(), &other).unwrap().der().clone();
    let chain = [version1(&named("agent"), &key, &middle), by_other, middle.der().clone()];
    assert!(admitted(&root, &chain, &key).await.is_some());
}

#[tokio::test]
async fn servers_and_clients_are_judged_alike() {
    type Change = fn(&mut CertificateParams);
    let elsewhere: Change = |it| {
        let permitted_subtrees = vec![rcgen::GeneralSubtree::DnsName("other".to_owned())];
        let excluded_subtrees = Vec::new();
        it.name_constraints =
            Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees });
    };
    let as_ca: Change = |it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let cases: [(Change, Change, bool); 7] = [
        (|_| {}, |_| {}, true),
        (|_| {}, as_ca, true),
        (|_| {}, |it| it.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::Any], true),
        (|_| {}, expire, false),
        (expire, |_| {}, false),
        (elsewhere, |_| {}, false),
        (elsewhere, as_ca, false),
    ];
    for (number, (of_root, of_leaf, is_valid)) in cases.into_iter().enumerate() {
        let (root, key, mut params) =
            (ca("root", None, of_root), KeyPair::generate().unwrap(), named("agent"));
        of_leaf(&mut params);
        let leaf = [params.signed_by(&key, &root).unwrap().der().clone()];
        assert_eq!(admitted(&root, &leaf, &key).await.is_some(), is_valid, "case {number}");
        assert_eq!(is_server(root.der(), &leaf[0], "localhost"), is_valid, "case {number}");
        assert!(!is_server(root.der(), &leaf[0], "other"), "case {number}");
    }
    let (root, key, mut twin) =
        (ca("root", None, |_| {}), KeyPair::generate().unwrap(), named("middle"));
    let middle = ca("middle", Some(&root), elsewhere);
    as_ca(&mut twin);
    twin.key_usages = vec![rcgen::KeyUsagePurpose::CrlSign];
    let [leaf, twin] =
        [named("agent").signed_by(&key, &middle), twin.signed_by(middle.key(), &root)]
            .map(|it| it.unwrap().der().clone());
    assert_eq!(admitted(&root, &[leaf, twin, middle.der().clone()], &key).await, None);
    let own = ca("agent", None, |it| it.is_ca = IsCa::ExplicitNoCa);
    assert!(admitted(&own, &[own.der().clone()], own.key()).await.is_some());
    assert!(
        is_server(own.der(), own.der(), "localhost") && !is_server(own.der(), own.der(), "other")
    );
}

fn is_server(root: &CertificateDer<'static>, leaf: &CertificateDer<'_>, host: &str) -> bool {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = holdfast_api::client::server_verifier(Some(vec![root.clone()]), provider);
    let (name, now) = (host.try_into().unwrap(), rustls::pki_types::UnixTime::now());
    verifier.unwrap().verify_server_cert(leaf, &[], &name, &[], now).is_ok()
}

#[tokio::test]
async fn name_of_a_server_is_checked_without_its_ca() {
    let (root, key) = (ca("root", None, |_| {}), KeyPair::generate().unwrap());
    // With its CA's subject it is still not self-signed.
    let chain = vec![named("root").signed_by(&key, &root).unwrap().der().clone()];
    let builder =
        rustls::ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(builder.with_single_cert(chain, private(&key)).unwrap());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (host, is_right) in [("localhost", true), ("127.0.0.1", false)] {
        let near = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let accept = tokio_rustls::TlsAcceptor::from(Arc::clone(&config))
            .accept(listener.accept().await.unwrap().0);
        let (checked, _) =
            tokio::join!(holdfast_api::client::check_server_name(near, host), accept);
        assert_eq!(checked.is_ok(), is_right, "{host}");
    }
}
