//! TLS of the listeners: certificates that are reloaded when their files change, checks of client
//! certificates and their names, revocation lists, Go's names of cipher suites.
//!
//! Invariants:
//! - A failed handshake costs one connection and one log line.
//! - Replacing a certificate's files needs no restart.
//!
//! A CA that requires an explicit policy in a critical extension is refused. A chain with name
//! constraints must not have a leaf with `CA:TRUE`, the usage "any", or critical policy extensions.

mod ciphers;
mod error_text;
mod names;
mod peer;
mod revoked;
mod self_signed;
mod server_certificate;
#[cfg(test)]
mod version1_tests;

pub(crate) use error_text::go_error_text;
pub(crate) use names::check_address;
pub(crate) use peer::PeerTls;
pub use self_signed::make as make_self_signed;

use crate::config::{TlsConfig, TlsVersion};
use holdfast_api::anchors::Anchors;
use names::ClientNameVerifier;
use server_certificate::ReloadingCertificate;
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{self, RootCertStore, ServerConfig, SupportedProtocolVersion};

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// Only one of the two files is configured.
    #[error("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]")]
    IncompletePair {
        /// The key's file.
        key: String,
        /// The certificate's file.
        cert: String,
    },
    /// A file cannot be read.
    #[error("open {path}: {why}")]
    Read {
        /// The file.
        path: String,
        /// Why.
        why: String,
    },
    /// A file has no PEM data of the expected type, or certificate and key don't match.
    #[error("tls: {path}: {why}")]
    Content {
        /// The file.
        path: String,
        /// What is wrong with it.
        why: String,
    },
    /// The cipher suite is unknown.
    #[error("unexpected TLS cipher suite {0:?}")]
    UnknownCipher(String),
    /// None of the configured cipher suites is supported.
    #[error(
        "none of the cipher suites {0:?} is supported; omit --cipher-suites or use \
         ECDHE suites with GCM or ChaCha20"
    )]
    NoCipher(Vec<String>),
    /// Client certificates are required, but no CA is configured.
    #[error(
        "client certificates are required but no CA is configured: set \
         --trusted-ca-file (--peer-trusted-ca-file for peers)"
    )]
    NoAuthority,
    /// Allowed common names and allowed host names exclude each other.
    #[error(
        "AllowedCNs and AllowedHostnames are mutually exclusive (cns={cns:?}, hostnames={hostnames:?})"
    )]
    ExclusiveNames {
        /// Allowed common names.
        cns: Vec<String>,
        /// Allowed host names.
        hostnames: Vec<String>,
    },
    /// A certificate cannot be generated.
    #[error("cannot generate a certificate in {folder}: {why}")]
    Make {
        /// The folder.
        folder: String,
        /// Why.
        why: String,
    },
    /// The TLS library refuses the configuration.
    #[error("tls: {0}")]
    Setup(String),
}

/// TLS for one kind of listener. Cheap to clone.
#[derive(Clone)]
pub struct ServerTls {
    acceptor: TlsAcceptor,
    crl_file: Option<Arc<str>>,
}

/// Reads a PEM file.
fn read(path: &str) -> Result<Vec<u8>, TlsError> {
    std::fs::read(Path::new(path)).map_err(|error| {
        let why = match error.kind() {
            std::io::ErrorKind::NotFound => "no such file or directory".to_owned(),
            std::io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
            _ => error.to_string(),
        };
        TlsError::Read { path: path.to_owned(), why }
    })
}

/// Reads all certificates of a file.
fn certificates(path: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let content = |why: String| TlsError::Content { path: path.to_owned(), why };
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    let found = found.map_err(|error| content(error.to_string()))?;
    if found.is_empty() {
        return Err(content("failed to find any PEM data in certificate input".to_owned()));
    }
    Ok(found)
}

impl ServerTls {
    /// Reads the files and checks that they match.
    ///
    /// # Errors
    /// [`TlsError`].
    pub fn new(config: &TlsConfig) -> Result<ServerTls, TlsError> {
        if config.cert_file.is_empty() || config.key_file.is_empty() {
            let (key, cert) = (config.key_file.clone(), config.cert_file.clone());
            return Err(TlsError::IncompletePair { key, cert });
        }
        if !config.allowed_cns.is_empty() && !config.allowed_hostnames.is_empty() {
            let (cns, hostnames) = (config.allowed_cns.clone(), config.allowed_hostnames.clone());
            return Err(TlsError::ExclusiveNames { cns, hostnames });
        }
        let mut provider: CryptoProvider = aws_lc_rs::default_provider();
        ciphers::choose(&mut provider, &config.cipher_suites)?;
        let provider = Arc::new(provider);
        let certificate =
            ReloadingCertificate::new(&config.cert_file, &config.key_file, provider.clone())?;
        let setup = |error: rustls::Error| TlsError::Setup(error.to_string());
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&versions(config))
            .map_err(setup)?;
        let wants_certificates = config.client_cert_auth || !config.trusted_ca_file.is_empty();
        let builder = if wants_certificates {
            if config.trusted_ca_file.is_empty() {
                return Err(TlsError::NoAuthority);
            }
            let path = &config.trusted_ca_file;
            let content = |why: String| TlsError::Content { path: path.clone(), why };
            let mut roots = RootCertStore::empty();
            let trusted = certificates(path)?;
            for certificate in &trusted {
                roots.add(certificate.clone()).map_err(|error| content(error.to_string()))?;
            }
            let algorithms = provider.signature_verification_algorithms;
            let inner = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
                .build()
                .map_err(|error| content(error.to_string()))?;
            builder.with_client_cert_verifier(Arc::new(ClientNameVerifier {
                inner,
                anchors: Anchors::new(trusted),
                algorithms,
                cns: config.allowed_cns.clone(),
                hostnames: config.allowed_hostnames.clone(),
            }))
        } else {
            builder.with_no_client_auth()
        };
        let mut server = builder.with_cert_resolver(Arc::new(certificate));
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let crl_file = Some(config.crl_file.as_str()).filter(|path| !path.is_empty());
        Ok(ServerTls {
            acceptor: TlsAcceptor::from(Arc::new(server)),
            crl_file: crl_file.map(Arc::from),
        })
    }

    /// Performs handshakes.
    pub(crate) fn acceptor(&self) -> &TlsAcceptor {
        &self.acceptor
    }

    /// Checks the client's certificates after the handshake and returns the common name of the
    /// first one.
    ///
    /// # Errors
    /// A certificate is revoked, or the revocation list cannot be read.
    pub(crate) fn check_client(
        &self,
        chain: &[CertificateDer<'_>],
    ) -> Result<Option<Arc<str>>, String> {
        if let Some(path) = &self.crl_file {
            revoked::check(path, chain)?;
        }
        Ok(chain.first().and_then(|leaf| names::common_name(leaf)).map(Arc::from))
    }
}

fn versions(config: &TlsConfig) -> Vec<&'static SupportedProtocolVersion> {
    let min = config.min_version.unwrap_or(TlsVersion::V12);
    let max = config.max_version.unwrap_or(TlsVersion::V13);
    let all = [(TlsVersion::V13, &TLS13), (TlsVersion::V12, &TLS12)];
    let within = all.into_iter().filter(|(version, _)| *version >= min && *version <= max);
    within.map(|(_, version)| version).collect()
}
