//! TLS of the connections that this member opens to its peers.
//!
//! A peer sends raft messages on these connections. So its certificate must pass the same checks of
//! names and revocation as that of a peer that connects to this member.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::server_certificate::ReloadingCertificate;
use super::{TlsError, certificates, ciphers, go_error_text, names, revoked, versions};
use crate::config::{Config, Discovery, TlsConfig};

/// Performs handshakes with peers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct PeerTls {
    settings: Arc<TlsConfig>,
    /// The name that all peers must have in place of their host's.
    server_name: Option<String>,
    /// Set up at the first use if the member has no peer certificate: most never need it.
    connector: Arc<std::sync::OnceLock<TlsConnector>>,
}

impl PeerTls {
    /// Reads the member's peer certificates.
    pub(crate) fn new(config: &Config) -> Result<PeerTls, TlsError> {
        let mut settings = config.peer_tls.clone();
        match (config.peer_client_cert_file.clone(), config.peer_client_key_file.clone()) {
            (cert, key) if cert.is_empty() != key.is_empty() => {
                return Err(TlsError::IncompletePair { key, cert });
            }
            (cert, _) if cert.is_empty() => {}
            pair => (settings.cert_file, settings.key_file) = pair,
        }
        // A forged SRV record could name any host that has a certificate from a public CA.
        let server_name = match &config.discovery {
            Discovery::Dns { domain, .. } if settings.trusted_ca_file.is_empty() => {
                Some(domain.clone())
            }
            _ => None,
        };
        let tls = PeerTls { settings: Arc::new(settings), server_name, connector: Arc::default() };
        if !tls.settings.is_empty() {
            tls.connector()?;
        }
        Ok(tls)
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
        let TlsConfig { allowed_cns, allowed_hostnames, crl_file, .. } = &*self.settings;
        if !chain
            .first()
            .is_some_and(|leaf| names::is_allowed(leaf, allowed_cns, allowed_hostnames))
        {
            return Err(io::Error::other(
                "client certificate authentication failed: the peer's certificate has none of the allowed names",
            ));
        }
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

fn client_config(settings: &TlsConfig) -> Result<ClientConfig, TlsError> {
    let mut provider = aws_lc_rs::default_provider();
    ciphers::choose(&mut provider, &settings.cipher_suites)?;
    let provider = Arc::new(provider);
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions(settings))
        .map_err(|error| TlsError::Setup(error.to_string()))?;
    let builder = if settings.trusted_ca_file.is_empty() && !settings.auto {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        builder.with_root_certificates(roots)
    } else {
        // Generated certificates have no common CA: they encrypt, but they prove nothing.
        let authorities =
            (!settings.auto).then(|| certificates(&settings.trusted_ca_file)).transpose()?;
        let verifier = holdfast_api::client::server_verifier(authorities, Arc::clone(&provider));
        let verifier = verifier.map_err(|error| TlsError::Setup(error.to_string()))?;
        builder.dangerous().with_custom_certificate_verifier(verifier)
    };
    if settings.is_empty() {
        return Ok(builder.with_no_client_auth());
    }
    let own = ReloadingCertificate::new(&settings.cert_file, &settings.key_file, provider)?;
    Ok(builder.with_client_cert_resolver(Arc::new(own)))
}
