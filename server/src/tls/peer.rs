//! TLS of the connections that this member opens to its peers.
//!
//! A peer sends raft messages on these connections. So its certificate must pass the same checks of
//! names and revocation as that of a peer that connects to this member.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::server_certificate::ReloadingCertificate;
use super::{TlsError, certificates, ciphers, go_error_text, names, revoked, versions};
use crate::config::{Config, Discovery, TlsConfig};

/// Performs handshakes with peers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct PeerTls {
    settings: Arc<TlsConfig>,
    /// The name that all peers must have in place of their host's.
    server_name: Option<String>,
    /// Set up at the first use: a member without peers never needs it.
    connector: Arc<std::sync::OnceLock<TlsConnector>>,
}

impl PeerTls {
    /// With the member's peer certificates.
    pub(crate) fn new(config: &Config) -> PeerTls {
        let mut settings = config.peer_tls.clone();
        if !config.peer_client_cert_file.is_empty() || !config.peer_client_key_file.is_empty() {
            settings.cert_file.clone_from(&config.peer_client_cert_file);
            settings.key_file.clone_from(&config.peer_client_key_file);
        }
        // A forged SRV record could name any host that has a certificate from a public CA.
        let server_name = match &config.discovery {
            Discovery::Dns { domain, .. } if settings.trusted_ca_file.is_empty() => {
                Some(domain.clone())
            }
            _ => None,
        };
        PeerTls { settings: Arc::new(settings), server_name, connector: Arc::default() }
    }

    /// Performs the handshake with the peer at `host`.
    pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        let name = self.server_name.as_deref().unwrap_or(host).to_owned();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let stream = self.connector().map_err(io::Error::other)?.connect(name, stream).await;
        let stream = stream.map_err(|error| io::Error::other(go_error_text(&error).0))?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let crl_file = &self.settings.crl_file;
        if !crl_file.is_empty() {
            revoked::check(crl_file, chain).map_err(io::Error::other)?;
        }
        Ok(stream)
    }

    fn connector(&self) -> Result<&TlsConnector, TlsError> {
        if let Some(connector) = self.connector.get() {
            return Ok(connector);
        }
        let config = client_config(&self.settings)?;
        Ok(self.connector.get_or_init(|| Arc::new(config).into()))
    }
}

fn client_config(settings: &Arc<TlsConfig>) -> Result<ClientConfig, TlsError> {
    let mut provider = aws_lc_rs::default_provider();
    ciphers::choose(&mut provider, &settings.cipher_suites)?;
    let provider = Arc::new(provider);
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions(settings))
        .map_err(|error| TlsError::Setup(error.to_string()))?;
    let authorities = match settings.trusted_ca_file.as_str() {
        // Generated certificates have no common CA: they encrypt, but they prove nothing.
        _ if settings.auto => None,
        "" => {
            let mut system = rustls_native_certs::load_native_certs().certs;
            system.retain(|it| RootCertStore::empty().add(it.clone()).is_ok());
            Some(system)
        }
        path => Some(certificates(path)?),
    };
    let signed = holdfast_api::client::server_verifier(authorities, Arc::clone(&provider));
    let signed =
        signed.map_err(|error| TlsError::Setup(format!("--peer-trusted-ca-file: {error}")))?;
    let verifier = PeerVerifier { signed, settings: Arc::clone(settings) };
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    if settings.is_empty() {
        return Ok(builder.with_no_client_auth());
    }
    if settings.cert_file.is_empty() || settings.key_file.is_empty() {
        return Err(TlsError::IncompletePair {
            key: settings.key_file.clone(),
            cert: settings.cert_file.clone(),
        });
    }
    let own = ReloadingCertificate::new(&settings.cert_file, &settings.key_file, provider)?;
    Ok(builder.with_client_cert_resolver(Arc::new(own)))
}

/// Checks the allowed names within the handshake, so that the peer learns why it is refused.
#[derive(Debug)]
struct PeerVerifier {
    signed: Arc<dyn ServerCertVerifier>,
    settings: Arc<TlsConfig>,
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.signed.verify_server_cert(leaf, chain, name, ocsp, now)?;
        let is_allowed =
            names::is_allowed(leaf, &self.settings.allowed_cns, &self.settings.allowed_hostnames);
        is_allowed.then_some(verified).ok_or(CertificateError::NotValidForName.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signed.supported_verify_schemes()
    }
}
