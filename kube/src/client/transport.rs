//! Opens connections to an API server as kubectl does: directly or through a proxy, then TLS.
//!
//! What must hold: the proxy is asked for the server's address, whereas TLS asks for and checks the
//! server's name, which may be another. A proxy that is set is never bypassed.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_api::client::server_verifier;
use holdfast_api::version1::certified_key;
use hyper::Uri;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::sign::SingleCertAndKey;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};
use tower::{BoxError, Service, ServiceExt, service_fn};

use super::ApiError;
use super::connection::{Settings, SettingsError, Trust};

const SOCKS_PORT: u16 = 1080;

/// A connection, with any number of layers.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

type Opened = Result<Box<dyn Stream>, BoxError>;

#[derive(Clone)]
pub(super) struct Connector {
    tls: TlsConnector,
    server_name: Option<ServerName<'static>>,
    proxy: Option<Intercept>,
    timeout: Duration,
}

impl Connector {
    pub(super) fn new(settings: &Settings) -> Result<Connector, SettingsError> {
        let name = settings.server_name.clone().map(ServerName::try_from).transpose();
        Ok(Connector {
            tls: Arc::new(tls_config(settings)?).into(),
            server_name: name.map_err(|_| SettingsError::ServerName)?,
            proxy: settings.proxy.clone(),
            timeout: settings.connect_timeout,
        })
    }

    async fn open(&self, server: Uri) -> Opened {
        let stream = match &self.proxy {
            None => dial(&server).await?,
            Some(proxy) => self.tunnel(proxy, &server).await.map_err(|error| {
                format!("the proxy {}: {}", proxy.uri(), ApiError::local(&*error))
            })?,
        };
        self.secure(stream, &server, self.server_name.clone()).await
    }

    async fn tunnel(&self, proxy: &Intercept, server: &Uri) -> Opened {
        let (address, server) = (proxy.uri().clone(), with_port(server)?);
        let mut stream = Some(self.secure(dial(&address).await?, &address, None).await?);
        let opened = service_fn(move |_: Uri| {
            let closed = io::Error::from(io::ErrorKind::NotConnected);
            std::future::ready(stream.take().map(TokioIo::new).ok_or(closed))
        });
        if is_socks(&address) {
            let mut socks = SocksV5::new(address, opened);
            if let Some((user, password)) = proxy.raw_auth() {
                socks = socks.with_auth(user.to_owned(), password.to_owned());
            }
            return Ok(socks.call(server).await?.into_inner());
        }
        let mut tunnel = Tunnel::new(address, opened);
        if let Some(authorization) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(authorization.clone());
        }
        Ok(tunnel.call(server).await?.into_inner())
    }

    /// Adds TLS if the address asks for it.
    async fn secure(
        &self,
        stream: Box<dyn Stream>,
        address: &Uri,
        name: Option<ServerName<'static>>,
    ) -> Opened {
        if address.scheme_str() != Some("https") {
            return Ok(stream);
        }
        let host = address.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let name = name.map_or_else(|| ServerName::try_from(host), Ok)?;
        Ok(Box::new(self.tls.connect(name, stream).await?))
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let opened = tokio::time::timeout(connector.timeout, connector.open(server)).await;
            opened.map_err(io::Error::from)?.map(TokioIo::new)
        })
    }
}

fn is_socks(address: &Uri) -> bool {
    matches!(address.scheme_str(), Some("socks5" | "socks5h"))
}

fn with_port(address: &Uri) -> Result<Uri, BoxError> {
    let port = match (address.port_u16(), address.scheme_str()) {
        (Some(port), _) => port,
        (None, Some("https")) => 443,
        (None, _) if is_socks(address) => SOCKS_PORT,
        (None, _) => 80,
    };
    Ok(format!("http://{}:{port}", address.host().unwrap_or_default()).parse()?)
}

async fn dial(address: &Uri) -> Opened {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    Ok(Box::new(tcp.oneshot(with_port(address)?).await?.into_inner()))
}

fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let found = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    found.ok().filter(|found| !found.is_empty())
}

fn tls_config(settings: &Settings) -> Result<ClientConfig, SettingsError> {
    let authorities = match &settings.trust {
        Trust::Authorities(pem) => Some(certificates(pem).ok_or(SettingsError::Authority)?),
        Trust::System => {
            let mut all = rustls_native_certs::load_native_certs().certs;
            all.retain(|authority| RootCertStore::empty().add(authority.clone()).is_ok());
            Some(Some(all).filter(|all| !all.is_empty()).ok_or(SettingsError::NoAuthority)?)
        }
        Trust::Any => None,
    };
    let provider = Arc::new(crypto::aws_lc_rs::default_provider());
    let verifier =
        server_verifier(authorities, provider.clone()).map_err(|_| SettingsError::Authority)?;
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = match &settings.identity {
        None => builder.with_no_client_auth(),
        Some(pem) => {
            let pair = certificates(pem).zip(PrivateKeyDer::from_pem_slice(pem).ok());
            let (chain, key) = pair.ok_or(SettingsError::Identity)?;
            let own = SingleCertAndKey::from(certified_key(chain, key, &provider)?);
            builder.with_client_cert_resolver(Arc::new(own))
        }
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}
