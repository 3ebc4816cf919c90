//! Certificates of X.509 version 1, as `openssl x509 -req` makes them without a file of extensions.
//! Go accepts them from clients; our TLS library cannot even read them.
//!
//! They have no extensions, so no names of hosts: a server that shows one is accepted only where
//! any server is. For every other certificate these functions leave the work to the library.

use tokio_rustls::rustls::client::danger::HandshakeSignatureValid;
use tokio_rustls::rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{CertificateError, DigitallySignedStruct, Error, InconsistentKeys};
use x509_parser::prelude::{X509Certificate, X509Version};

use crate::anchors::{is_signed, parse};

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
