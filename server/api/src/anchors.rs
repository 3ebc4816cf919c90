//! Accepts a peer's certificate that is itself one of the trusted certificates: self-signed and
//! often a CA, as `etcd --auto-tls` makes it.
//!
//! Our TLS library refuses a CA certificate as a client's or server's own; Go's accepts it if it is
//! trusted itself. What must hold: a certificate is accepted only if it equals a trusted one byte
//! by byte, is within its validity, and is allowed for that side. There is no chain to build, and
//! no signature to check except that of the handshake, which the library checks. Accepting it is
//! safe, since the holder of its key could also sign another certificate. The caller checks the
//! names.

use tokio_rustls::rustls::CertificateError;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The side that shows the certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// A server's.
    Server,
    /// A client's.
    Client,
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
    pub fn admit(&self, certificate: &CertificateDer<'_>, side: Side, now: UnixTime) -> bool {
        let is_trusted = self.0.iter().any(|anchor| anchor.as_ref() == certificate.as_ref());
        let parsed = || X509Certificate::from_der(certificate);
        is_trusted && parsed().is_ok_and(|(_, parsed)| check_use(&parsed, side, now).is_ok())
    }

    /// All of them.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.0
    }
}

/// Checks that a certificate is valid now for that side.
pub(crate) fn check_use(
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
    // A critical extension that isn't understood could forbid the use.
    let is_understood = parsed.extensions().iter().all(|extension| {
        !extension.critical
            || !matches!(
                extension.parsed_extension(),
                ParsedExtension::UnsupportedExtension { .. } | ParsedExtension::ParseError { .. }
            )
    });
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
