//! Certificates of X.509 version 1, as `openssl x509 -req` makes them without a file of extensions.
//! Go accepts them from clients; our TLS library cannot even read them.
//!
//! They have no extensions, so no names of hosts: a server that shows one is accepted only where
//! any server is. For every other certificate these functions leave the work to the library.

use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{
    CertificateDer, PrivateKeyDer, SignatureVerificationAlgorithm, UnixTime,
};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error, InconsistentKeys};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate, X509Version};

use crate::anchors::{Side, check_use};

/// The most intermediate certificates that are looked at.
const MAX_INTERMEDIATES: usize = 8;

fn parse<'c>(certificate: &'c CertificateDer<'_>) -> Option<X509Certificate<'c>> {
    let (rest, parsed) = X509Certificate::from_der(certificate).ok()?;
    rest.is_empty().then_some(parsed)
}

/// The certificate, if it has version 1.
pub fn parse_version1<'c>(certificate: &'c CertificateDer<'_>) -> Option<X509Certificate<'c>> {
    parse(certificate).filter(|it| it.version() == X509Version::V1 && it.extensions().is_empty())
}

/// A chain of certificates with the key of its first one.
///
/// # Errors
/// The key cannot be used, or belongs to another certificate.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, Error> {
    let pair = CertifiedKey::new(chain, provider.key_provider.load_private_key(key)?);
    match parse_version1(pair.end_entity_cert()?) {
        None => pair.keys_match()?,
        Some(own) if pair.key.public_key().is_some_and(|key| *key == *own.public_key().raw) => {}
        Some(_) => return Err(InconsistentKeys::KeyMismatch.into()),
    }
    Ok(pair)
}

/// Checks that a client's certificate of version 1 leads to one of `roots`. Every certificate on
/// the way, the root too, must be valid now and allowed for clients, and each issuer must be a CA.
///
/// # Errors
/// The first check that fails.
pub fn verify_chain(
    client: X509Certificate<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &[CertificateDer<'_>],
    algorithms: &WebPkiSupportedAlgorithms,
    now: UnixTime,
) -> Result<(), CertificateError> {
    check_use(&client, Side::Client, now)?;
    let roots: Vec<_> = roots.iter().filter_map(parse).collect();
    let mut unused: Vec<_> =
        intermediates.iter().take(MAX_INTERMEDIATES).filter_map(parse).collect();
    let (mut subject, mut cas_below) = (client, 0);
    loop {
        let is_issuer = |issuer: &X509Certificate<'_>| {
            let (signed, signature) = (subject.tbs_certificate.as_ref(), &subject.signature_value);
            issuer.subject().as_raw() == subject.issuer().as_raw()
                && check_use(issuer, Side::Client, now).is_ok()
                && is_signed(issuer.public_key(), algorithms.all, signed, &signature.data)
        };
        // A root of version 1 cannot say that it is a CA; being trusted says it.
        let is_root = |root: &X509Certificate<'_>| {
            (root.version() == X509Version::V1 || may_issue(root, cas_below)) && is_issuer(root)
        };
        if roots.iter().any(is_root) {
            return Ok(());
        }
        let next = unused.iter().position(|ca| may_issue(ca, cas_below) && is_issuer(ca));
        subject = unused.swap_remove(next.ok_or(CertificateError::UnknownIssuer)?);
        cas_below += 1;
    }
}

/// Whether a certificate is that of a CA which may have so many other CAs below it. One that
/// restricts names is not, since these checks would let any name pass.
fn may_issue(ca: &X509Certificate<'_>, cas_below: u32) -> bool {
    let Ok(Some(constraints)) = ca.basic_constraints() else { return false };
    constraints.value.ca
        && constraints.value.path_len_constraint.is_none_or(|most| cas_below <= most)
        && ca.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()))
        && ca.name_constraints().is_ok_and(|names| names.is_none())
}

/// Whether one of the algorithms that are for this kind of key confirms the signature.
fn is_signed(
    key: &SubjectPublicKeyInfo<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let bits = &key.subject_public_key.data;
    let kind = &key.raw[..key.raw.len().saturating_sub(bits.len())];
    algorithms.iter().any(|algorithm| {
        let wanted = algorithm.public_key_alg_id();
        kind.windows(wanted.len()).any(|window| *window == *wanted)
            && algorithm.verify_signature(bits, message, signature).is_ok()
    })
}

/// Checks the signature of a TLS 1.2 handshake.
///
/// # Errors
/// The certificate's key did not make it.
pub fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(old) = parse_version1(certificate) else {
        return crypto::verify_tls12_signature(message, certificate, signature, algorithms);
    };
    let of_scheme = algorithms.mapping.iter().find(|(scheme, _)| *scheme == signature.scheme);
    let of_scheme = of_scheme.map_or(&[][..], |(_, algorithms)| algorithms);
    match is_signed(old.public_key(), of_scheme, message, signature.signature()) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

/// Checks the signature of a TLS 1.3 handshake.
///
/// # Errors
/// The certificate's key did not make it.
pub fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(old) = parse_version1(certificate) else {
        return crypto::verify_tls13_signature(message, certificate, signature, algorithms);
    };
    let key = old.public_key().raw.into();
    crypto::verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
}
