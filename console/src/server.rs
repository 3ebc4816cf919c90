//! Listens, and hands each connection to the routes.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use axum::{Extension, Router};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use crate::external::ExternalUrl;
use crate::guard::{self, Guard, LocalAddress};
use crate::login::{Login, Token};
use crate::tls::Tls;
use crate::{Backups, Console, Settings, routes};

const MAX_CONNECTIONS: usize = 512;
const MAX_HEADER_BYTES: usize = 64 << 10;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the console listens, and for whom.
pub struct Listen {
    /// The address.
    pub address: SocketAddr,
    /// The files of the certificate and of its key.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// The token with which people log in.
    pub token: Option<Token>,
    /// The bearer token of `/metrics`; `None`: they are not served.
    pub metrics_token: Option<Token>,
}

/// A console that has its port.
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    guard: Arc<Guard>,
}

impl Server {
    /// Takes the port, unless that would be unsafe.
    pub async fn bind(listen: Listen) -> anyhow::Result<Server> {
        Server::bind_behind(listen, None).await
    }

    /// The same behind a reverse proxy, which may end TLS.
    pub async fn bind_behind(
        listen: Listen,
        external: Option<ExternalUrl>,
    ) -> anyhow::Result<Server> {
        let Listen { address, tls, token, metrics_token } = listen;
        ensure!(
            external.is_none() || token.is_some(),
            "others can reach the console through --external-url, so it needs --token-file"
        );
        let is_secure = external.as_ref().map_or(tls.is_some(), |url| url.is_secure);
        ensure!(
            address.ip().is_loopback() || is_secure && token.is_some(),
            "other machines can reach {address}, so it needs --cert-file, --key-file and \
             --token-file. Or leave out --listen, and use an SSH tunnel"
        );
        ensure!(
            token.is_none() || token != metrics_token,
            "--token-file and --metrics-token-file must hold different tokens, or Prometheus could \
             log in"
        );
        let tls = tls.map(|(certificate, key)| Tls::read(&certificate, &key)).transpose()?;
        let listener = TcpListener::bind(address).await;
        let listener =
            listener.with_context(|| format!("cannot listen on {address} (--listen)"))?;
        let address = listener.local_addr()?;
        let prefix = match external.as_ref().is_some_and(|url| !url.base.is_empty()) {
            _ if !is_secure => "",
            true => "__Secure-",
            false => "__Host-",
        };
        let cookie_name = format!("{prefix}holdfast-{}", address.port());
        let login = Arc::new(Login::new(token));
        let guard = Guard { login, metrics_token, tls, external, is_secure, cookie_name };
        Ok(Server { listener, address, guard: Arc::new(guard) })
    }

    /// Its URL without the last slash.
    pub fn url(&self) -> String {
        if let Some(external) = &self.guard.external {
            return external.to_string();
        }
        match self.address.ip().is_unspecified() {
            true => {
                format!("{}://NAME-IN-CERTIFICATE:{}", self.guard.scheme(), self.address.port())
            }
            false => format!("{}://{}", self.guard.scheme(), self.address),
        }
    }

    /// Makes the links that log in.
    pub fn login(&self) -> Arc<Login> {
        self.guard.login.clone()
    }

    /// Answers until the future is dropped.
    pub async fn run(self, settings: Settings, backups: Backups) -> Infallible {
        let admit = axum::middleware::from_fn_with_state(self.guard.clone(), guard::admit);
        let routes = routes::router(Console::new(settings, self.guard.base().to_owned(), backups));
        // The guard may change the path, so it comes before the routing.
        let router = Router::new().fallback_service(routes).layer(admit);
        let places = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        loop {
            let place = places.clone().acquire_owned().await;
            let Ok((connection, _)) = self.listener.accept().await else {
                // Most likely no file descriptor is free.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let served = accept(connection, self.guard.clone(), router.clone());
            tokio::spawn(async move { drop((served.await, place)) });
        }
    }
}

async fn accept(connection: TcpStream, guard: Arc<Guard>, router: Router) -> anyhow::Result<()> {
    connection.set_nodelay(true)?;
    let router =
        router.layer(Extension(LocalAddress(connection.local_addr()?.ip().to_canonical())));
    let Some(tls) = &guard.tls else { return serve(connection, router).await };
    serve(tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.acceptor.accept(connection)).await??, router)
        .await
}

async fn serve(
    connection: impl AsyncRead + AsyncWrite + Unpin,
    router: Router,
) -> anyhow::Result<()> {
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new()).max_buf_size(MAX_HEADER_BYTES);
    Ok(http.serve_connection(TokioIo::new(connection), TowerToHyperService::new(router)).await?)
}
