//! The trusted certificates, and the ways in which Go judges by them differently from our TLS
//! library. The caller checks the names and the signature of the handshake.
//!
//! - Go accepts a certificate that is itself trusted, also a CA's, as `etcd --auto-tls` makes it.
//!   That is safe, since the holder of its key could sign another one.
//! - Go accepts a CA's certificate as a peer's own, and the extended key usage "any".
//! - Go checks the dates and the uses of every issuer. The library takes a root as a name and a
//!   key, and does not ask whether an intermediate may sign.
//!
//! Unlike Go, this module refuses a certificate whose extended key usage is present but empty.

use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs};
use tokio_rustls::rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore};
use x509_parser::extensions::{GeneralName, NameConstraints, ParsedExtension, X509Extension};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate, X509Version};

use crate::version1::parse_version1;

/// The most intermediate certificates that are looked at.
const MAX_INTERMEDIATES: usize = 8;

/// The side that shows the certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// A server's.
    Server,
    /// A client's.
    Client,
}

/// The issuers that have passed all checks but those of names.
#[derive(Default)]
struct Issuers {
    roots: Vec<CertificateDer<'static>>,
    intermediates: Vec<CertificateDer<'static>>,
    constrain_names: bool,
}

impl Issuers {
    fn add(&mut self, issuers: &[X509Certificate<'_>], are_roots: bool) {
        self.constrain_names |= issuers.iter().any(|it| !matches!(it.name_constraints(), Ok(None)));
        let list = if are_roots { &mut self.roots } else { &mut self.intermediates };
        list.extend(issuers.iter().map(|it| CertificateDer::from(it.as_raw().to_vec())));
    }

    /// Lets the library check the names. It sees no other issuers, which could evade a constraint.
    fn check_names(
        self,
        leaf: &CertificateDer<'_>,
        side: Side,
        now: UnixTime,
    ) -> Result<(), Error> {
        let (mut roots, provider) = (RootCertStore::empty(), aws_lc_rs::default_provider());
        roots.add_parsable_certificates(self.roots);
        if side == Side::Server {
            let (leaf, algorithms) =
                (leaf.try_into()?, provider.signature_verification_algorithms.all);
            return verify_server_cert_signed_by_trust_anchor(
                &leaf,
                &roots,
                &self.intermediates,
                now,
                algorithms,
            );
        }
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.into());
        let verifier = verifier.build().map_err(|_| CertificateError::UnknownIssuer)?;
        verifier.verify_client_cert(leaf, &self.intermediates, now).map(drop)
    }
}

/// The trusted certificates.
#[derive(Debug)]
pub struct Anchors(Vec<CertificateDer<'static>>);

impl Anchors {
    /// From the certificates of a CA file.
    pub fn new(trusted: Vec<CertificateDer<'static>>) -> Anchors {
        Anchors(trusted)
    }

    /// Whether the certificate is one of them, and valid now for that side.
    fn admit(&self, certificate: &CertificateDer<'_>, side: Side, now: UnixTime) -> bool {
        let is_trusted = self.0.iter().any(|anchor| anchor.as_ref() == certificate.as_ref());
        is_trusted && parse(certificate).is_some_and(|it| check_use(&it, side, now).is_ok())
    }

    /// Accepts a certificate that is one of them, or leads to one. `of_library` is the verdict of
    /// our TLS library, whose errors say more.
    ///
    /// # Errors
    /// The certificate is not valid, or has no such chain.
    pub fn verify(
        &self,
        chain: (&CertificateDer<'_>, &[CertificateDer<'_>]),
        (side, now): (Side, UnixTime),
        algorithms: &WebPkiSupportedAlgorithms,
        of_library: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        if self.admit(chain.0, side, now) {
            return Ok(());
        }
        match self.find_chain(chain, side, algorithms, now) {
            // Version 1 has no names that a CA could constrain.
            Ok(issuers) if !issuers.constrain_names || parse_version1(chain.0).is_some() => Ok(()),
            Ok(issuers) => issuers.check_names(chain.0, side, now),
            Err(why) => of_library().and(Err(why.into())),
        }
    }

    /// Every certificate on the way to a root, the root too, must be valid now for that side, and
    /// each issuer must be a CA.
    fn find_chain(
        &self,
        (certificate, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        side: Side,
        algorithms: &WebPkiSupportedAlgorithms,
        now: UnixTime,
    ) -> Result<Issuers, CertificateError> {
        let leaf = parse(certificate).ok_or(CertificateError::BadEncoding)?;
        check_use(&leaf, side, now)?;
        let mut roots: Vec<_> = self.0.iter().filter_map(parse).collect();
        let mut unused: Vec<_> =
            intermediates.iter().take(MAX_INTERMEDIATES).filter_map(parse).collect();
        // An issuer may have several certificates, so all chains of one length advance together.
        let (mut ends, mut cas_below, mut failure) = (vec![leaf], 0, None);
        let mut issuers = Issuers::default();
        while !ends.is_empty() {
            let mut is_issuer = |issuer: &X509Certificate<'_>| {
                ends.iter().any(|subject| has_signed(issuer, subject, algorithms))
                    && check_use(issuer, side, now).map_err(|why| failure = Some(why)).is_ok()
            };
            // A root of version 1 cannot say that it is a CA; being trusted says it.
            let is_ca = |it: &X509Certificate<'_>| {
                it.version() == X509Version::V1 || may_issue(it, cas_below)
            };
            let reached: Vec<_> =
                roots.extract_if(.., |root| is_ca(root) && is_issuer(root)).collect();
            if !reached.is_empty() {
                issuers.add(&reached, true);
                return Ok(issuers);
            }
            ends = unused.extract_if(.., |ca| may_issue(ca, cas_below) && is_issuer(ca)).collect();
            issuers.add(&ends, false);
            cas_below += 1;
        }
        Err(failure.unwrap_or(CertificateError::UnknownIssuer))
    }
}

pub(crate) fn parse<'c>(certificate: &'c CertificateDer<'_>) -> Option<X509Certificate<'c>> {
    let (rest, parsed) = X509Certificate::from_der(certificate).ok()?;
    rest.is_empty().then_some(parsed)
}

/// Whether a certificate is that of a CA which may have so many other CAs below it. One that
/// restricts subjects is not, since nothing here checks that.
fn may_issue(ca: &X509Certificate<'_>, cas_below: u32) -> bool {
    let Ok(Some(constraints)) = ca.basic_constraints() else { return false };
    let restricts_subjects = |names: &NameConstraints<'_>| {
        let mut all = names.permitted_subtrees.iter().chain(&names.excluded_subtrees).flatten();
        all.any(|subtree| matches!(subtree.base, GeneralName::DirectoryName(_)))
    };
    constraints.value.ca
        && constraints.value.path_len_constraint.is_none_or(|most| cas_below <= most)
        && ca.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()))
        && ca.name_constraints().is_ok_and(|it| !it.is_some_and(|it| restricts_subjects(it.value)))
}

pub(crate) fn has_signed(
    issuer: &X509Certificate<'_>,
    subject: &X509Certificate<'_>,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    let (signed, signature) = (subject.tbs_certificate.as_ref(), &subject.signature_value.data);
    issuer.subject().as_raw() == subject.issuer().as_raw()
        && is_signed(issuer.public_key(), algorithms.all, signed, signature)
}

/// Whether one of the algorithms that are for this kind of key confirms the signature.
pub(crate) fn is_signed(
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

/// Whether an extension is checked here, or cannot forbid a use. Policies forbid nothing as long as
/// no CA requires one.
fn is_known(extension: &X509Extension<'_>) -> bool {
    match extension.parsed_extension() {
        ParsedExtension::PolicyConstraints(it) => it.require_explicit_policy.is_none(),
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::CertificatePolicies(_)
        | ParsedExtension::CRLDistributionPoints(_)
        | ParsedExtension::ExtendedKeyUsage(_)
        | ParsedExtension::InhibitAnyPolicy(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::NameConstraints(_)
        | ParsedExtension::PolicyMappings(_)
        | ParsedExtension::SubjectAlternativeName(_) => true,
        _ => false,
    }
}

/// Checks that a certificate is valid now for that side.
fn check_use(
    parsed: &X509Certificate<'_>,
    side: Side,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let (now, validity) = (i64::try_from(now.as_secs()).unwrap_or(i64::MAX), parsed.validity());
    if now < validity.not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > validity.not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    // A critical extension that nothing here checks could forbid the use.
    let is_understood = parsed.extensions().iter().all(|it| !it.critical || is_known(it));
    let usage = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    let is_for_use = usage.is_none_or(|usage| {
        let named = match side {
            Side::Server => usage.value.server_auth,
            Side::Client => usage.value.client_auth,
        };
        named || usage.value.any
    });
    (is_understood && is_for_use).then_some(()).ok_or(CertificateError::InvalidPurpose)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, CustomExtension, IsCa, KeyPair};
    use std::time::Duration;

    const NOW: u64 = 1_700_000_000;

    fn at(seconds: u64) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    }

    fn made(change: impl FnOnce(&mut CertificateParams)) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2030, 1, 1);
        change(&mut params);
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn critical_policy_extensions_pass_unless_they_require_a_policy() {
        let mapping = [0x30, 8, 0x30, 6, 6, 1, 42, 6, 1, 43];
        for (oid, content, passes) in [
            (54, &[2, 1, 0][..], true),
            (33, &mapping, true),
            (36, &[0x30, 3, 0x81, 1, 0], true),
            (36, &[0x30, 3, 0x80, 1, 0], false),
        ] {
            let ca = made(|params| {
                let mut it = CustomExtension::from_oid_content(&[2, 5, 29, oid], content.to_vec());
                it.set_criticality(true);
                params.custom_extensions.push(it);
            });
            let verdict = check_use(&parse(&ca).unwrap(), Side::Client, at(NOW));
            assert_eq!(verdict.is_ok(), passes, "{oid} {content:?}");
        }
    }

    #[test]
    fn only_trusted_certificates_are_accepted_and_only_for_their_use() {
        use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        let plain = made(|_| {});
        let client = made(|params| params.extended_key_usages = vec![ServerAuth, ClientAuth]);
        let server = made(|params| params.extended_key_usages = vec![ServerAuth]);
        let strange = made(|params| {
            let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
            extension.set_criticality(true);
            params.custom_extensions.push(extension);
        });
        let all = [&plain, &client, &server, &strange].map(Clone::clone).to_vec();
        let anchors = Anchors::new(all);
        let admit =
            |certificate: &CertificateDer<'_>, side| anchors.admit(certificate, side, at(NOW));
        for side in [Side::Server, Side::Client] {
            assert!(admit(&plain, side) && admit(&client, side));
            assert_eq!(admit(&server, side), side == Side::Server, "for servers only");
            assert!(!admit(&strange, side), "a critical extension that isn't understood");
            for outside in [1_500_000_000, 2_000_000_000] {
                assert!(!anchors.admit(&plain, side, at(outside)), "at {outside}");
            }
            assert!(!admit(&made(|_| {}), side), "a similar certificate is not trusted");
            let garbage: CertificateDer<'_> = vec![1].into();
            assert!(!Anchors::new(vec![vec![1].into()]).admit(&garbage, side, at(NOW)));
        }
    }
}
