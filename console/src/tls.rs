//! The console's certificate.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use tokio_rustls::{TlsAcceptor, rustls};

use crate::login::read_secret;

pub(crate) struct Tls {
    pub(crate) acceptor: TlsAcceptor,
    certificate: CertificateDer<'static>,
}

impl Tls {
    pub(crate) fn read(cert_file: &Path, key_file: &Path) -> anyhow::Result<Tls> {
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(read_secret(cert_file)?.as_bytes()).collect();
        let chain = chain.unwrap_or_default();
        let certificate = chain.first().cloned();
        let certificate = certificate
            .with_context(|| format!("{} has no PEM certificate", cert_file.display()))?;
        let key = PrivateKeyDer::from_pem_slice(read_secret(key_file)?.as_bytes()).ok();
        let key =
            key.with_context(|| format!("{} has no unencrypted PEM key", key_file.display()))?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .context("--cert-file and --key-file cannot be used together")?;
        Ok(Tls { acceptor: Arc::new(config).into(), certificate })
    }

    /// Whether the certificate is for this name or IP address.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        let both = ParsedCertificate::try_from(&self.certificate)
            .ok()
            .zip(ServerName::try_from(name).ok());
        both.is_some_and(|(own, name)| rustls::client::verify_server_name(&own, &name).is_ok())
    }
}
