//! The names in client certificates, and a verifier that checks them.

use crate::dns;
use holdfast_api::anchors::{Anchors, Side};
use holdfast_api::version1;
use std::net::IpAddr;
use std::sync::Arc;
use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::WebPkiSupportedAlgorithms;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
};
use x509_parser::asn1_rs::Tag;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The common name of a certificate; of several the last, as Go takes it.
pub(super) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let name = parsed.subject().iter_common_name().last()?;
    match name.attr_value().tag() {
        Tag::BmpString => {
            let units = name.as_slice().as_chunks().0.iter().map(|pair| u16::from_be_bytes(*pair));
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        Tag::T61String => Some(name.as_slice().iter().copied().map(char::from).collect()),
        _ => name.as_str().ok().map(str::to_owned),
    }
}

/// The addresses and the host names that a certificate is for.
fn alternative_names(certificate: &CertificateDer<'_>) -> (Vec<IpAddr>, Vec<String>) {
    let (mut addresses, mut hosts) = (Vec::new(), Vec::new());
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return (addresses, hosts) };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return (addresses, hosts) };
    for name in &names.value.general_names {
        match *name {
            GeneralName::DNSName(name) => hosts.push(name.to_owned()),
            GeneralName::IPAddress(&[a, b, c, d]) => addresses.push([a, b, c, d].into()),
            GeneralName::IPAddress(bytes) => {
                addresses.extend(<[u8; 16]>::try_from(bytes).map(IpAddr::from));
            }
            _ => {}
        }
    }
    (addresses, hosts)
}

/// Whether a certificate's alternative names include the host; `*` stands for one label.
fn is_for_host(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let (addresses, hosts) = alternative_names(certificate);
    match host.parse() {
        Ok(address) => addresses.contains(&address),
        Err(_) => hosts.iter().any(|name| matches_host(name, host)),
    }
}

/// Whether a certificate has one of these common names or host names. Empty lists allow all.
pub(super) fn is_allowed(
    certificate: &CertificateDer<'_>,
    cns: &[String],
    hosts: &[String],
) -> bool {
    if !cns.is_empty() {
        return cns.contains(&common_name(certificate).unwrap_or_default());
    }
    hosts.is_empty() || hosts.iter().any(|host| is_for_host(certificate, host))
}

/// Checks that a peer connects from an address that its certificate is for, directly or through
/// DNS. A certificate without alternative names is valid from anywhere, as in upstream.
pub(crate) async fn check_address(
    certificate: &CertificateDer<'_>,
    from: IpAddr,
) -> Result<(), String> {
    let ((addresses, hosts), from) = (alternative_names(certificate), from.to_canonical());
    if addresses.contains(&from) || addresses.is_empty() && hosts.is_empty() {
        return Ok(());
    }
    for host in hosts.iter().filter(|host| !host.starts_with('*')) {
        if dns::addresses(format!("{host}:0")).await.iter().any(|it| it.ip() == from) {
            return Ok(());
        }
    }
    let is_listed = |name: &String| hosts.iter().any(|host| matches_host(host, name));
    if !hosts.is_empty() && dns::names(from).await.iter().any(is_listed) {
        return Ok(());
    }
    let valid: Vec<String> = addresses.iter().map(ToString::to_string).chain(hosts).collect();
    Err(format!("x509: certificate is valid for {}, not {from}", valid.join(", ")))
}

fn matches_host(pattern: &str, host: &str) -> bool {
    let (pattern, host) = (pattern.to_ascii_lowercase(), host.to_ascii_lowercase());
    // An invalid host name matches no certificate.
    if ServerName::try_from(host.as_str()).is_err() {
        return false;
    }
    match pattern.strip_prefix("*.") {
        None => pattern == host,
        Some(rest) => {
            host.split_once('.').is_some_and(|(label, after)| !label.is_empty() && after == rest)
        }
    }
}

/// Verifies a client certificate and the names in it.
#[derive(Debug)]
pub(super) struct ClientNameVerifier {
    pub(super) inner: Arc<dyn ClientCertVerifier>,
    pub(super) anchors: Anchors,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) cns: Vec<String>,
    pub(super) hostnames: Vec<String>,
}

impl ClientCertVerifier for ClientNameVerifier {
    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        // The library cannot read version 1.
        let of_library = || match version1::parse_version1(certificate) {
            Some(_) => Ok(()),
            None => self.inner.verify_client_cert(certificate, intermediates, now).map(drop),
        };
        let chain = (certificate, intermediates);
        self.anchors.verify(chain, (Side::Client, now), &self.algorithms, of_library)?;
        if is_allowed(certificate, &self.cns, &self.hostnames) {
            Ok(ClientCertVerified::assertion())
        } else {
            // As with Go's server, the client gets the alert "bad certificate".
            Err(Error::InvalidCertificate(CertificateError::NotValidForName))
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        version1::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        version1::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_common_name_counts_in_any_encoding() {
        use rcgen::{DnType, DnValue};
        let encodings = [
            DnValue::Utf8String("alice".to_owned()),
            DnValue::BmpString("alice".try_into().unwrap()),
            DnValue::TeletexString("alice".try_into().unwrap()),
        ];
        for last in encodings {
            let mut params = rcgen::CertificateParams::new([]).unwrap();
            params.distinguished_name.push(DnType::CommonName, "root");
            params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), last);
            let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            assert_eq!(common_name(certificate.der()).as_deref(), Some("alice"));
        }
    }

    #[test]
    fn certificate_names_and_addresses_are_matched() {
        let names = vec!["*.example.com".to_owned(), "Host".to_owned(), "127.0.0.1".to_owned()];
        let mut params = rcgen::CertificateParams::new(names).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, "root");
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().der().clone();
        assert_eq!(common_name(&certificate).as_deref(), Some("root"));
        for host in ["a.example.com", "host", "127.0.0.1"] {
            assert!(is_for_host(&certificate, host), "{host}");
        }
        for host in ["example.com", "a.b.example.com", "other", "127.0.0.2", "", "\0"] {
            assert!(!is_for_host(&certificate, host), "{host}");
        }
        assert_eq!(common_name(&CertificateDer::from(vec![1, 2, 3])), None);
    }
}
