//! Listeners: bound before the member starts, served when it is ready, stopped gracefully.
//!
//! Invariants:
//! - Invalid input on a port ends at most its own connection.
//! - The limit of open files bounds the number of connections.

mod accept;
mod bind;
mod connection;
mod inline_executor;
mod pings;
mod write_buffer;

pub use bind::BindError;
pub use connection::{Handler, handler};

use crate::config::{Config, MemberUrl, TlsConfig};
use crate::log::{Logger, messages};
use crate::tls::{self, ServerTls, TlsError};
use accept::Serving;
use bind::Bound;
use connection::Transport;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, watch};

/// Open files reserved for the log, the database and peers.
const RESERVED_FILES: u64 = 150;
/// Connections on the peer ports. Followers of upstream open one for each waiting keep-alive.
const MAX_PEER_CONNECTIONS: usize = 4_096;

/// Why the listeners cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// An address cannot be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// TLS cannot be set up.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A client URL uses TLS, but no certificate is configured.
    #[error(
        "TLS key/cert (--cert-file, --key-file) must be provided for client url {0} with HTTPS scheme"
    )]
    NoClientCertificate(MemberUrl),
    /// A peer URL uses TLS, but no certificate is configured.
    #[error("cannot listen on TLS for {0}: KeyFile and CertFile are not presented")]
    NoPeerCertificate(String),
    /// A metrics URL uses TLS, but no certificate is configured.
    #[error(
        "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
    )]
    NoMetricsCertificate,
    /// The same address is used for client traffic and for pages only.
    #[error(
        "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {0}"
    )]
    SameAddress(MemberUrl),
    /// The limit of open files is too low.
    #[error(
        "file descriptor limit of etcd process is too low: it is {0}, but the member itself needs \
         {RESERVED_FILES}; raise the limit (ulimit -n, LimitNOFILE=)"
    )]
    TooFewFiles(u64),
}

/// What a listener is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// gRPC and pages.
    Both,
    /// gRPC only; the pages have their own ports.
    Grpc,
    /// Pages only.
    Pages,
    /// Peers.
    Peers,
    /// /metrics and health.
    Metrics,
}

struct Listener {
    purpose: Purpose,
    url: MemberUrl,
    bound: Bound,
    /// Serves connections that start with a TLS handshake.
    tls: Option<ServerTls>,
    /// Whether connections without TLS are served too.
    plain: bool,
}

/// Listeners that are bound but not served yet.
pub struct Listeners {
    list: Vec<Listener>,
    permits: Arc<Semaphore>,
}

/// The handlers for each kind of listener.
#[derive(Clone)]
pub(crate) struct Handlers {
    /// RPCs.
    pub grpc: Handler,
    /// Pages of the client port.
    pub pages: Handler,
    /// Pages of the metrics listeners.
    pub metrics: Handler,
}

/// Listeners that are being served.
pub struct Running {
    stop: watch::Sender<bool>,
    alive: mpsc::Sender<()>,
    all_closed: mpsc::Receiver<()>,
    rest: Vec<Listener>,
    permits: Arc<Semaphore>,
    transport: Arc<Transport>,
    logger: Logger,
    /// Ends the peer port when it is dropped. Calls of clients need it until they have ended.
    stop_peers: watch::Sender<bool>,
}

/// Generates certificates for `--auto-tls` and `--peer-auto-tls`, and enters their files into the
/// configuration.
///
/// # Errors
/// They cannot be written.
pub(crate) fn make_certificates(config: &mut Config, logger: &Logger) -> Result<(), TlsError> {
    let fixtures = config.data_dir.join("fixtures");
    let of_clients = [&config.listen_client_urls[..], &config.listen_client_http_urls[..]].concat();
    for (kind, urls, tls) in [
        ("peer", config.listen_peer_urls.clone(), &mut config.peer_tls),
        ("client", of_clients, &mut config.client_tls),
    ] {
        if !tls.auto {
            continue;
        }
        if !tls.is_empty() {
            logger.warn(&format!("ignoring {kind} auto TLS since certs given"), &[]);
            tls.auto = false;
            continue;
        }
        logger.warn("automatically generate certificates", &[("kind", json!(kind))]);
        tls::make_self_signed(&fixtures.join(kind), &urls, tls)?;
    }
    Ok(())
}

/// Checks that a member could bind its TCP ports now.
///
/// # Errors
/// The first address that cannot be bound, also because the member needs it twice.
pub async fn check_ports(config: &Config) -> Result<(), BindError> {
    let (clients, pages) = (&config.listen_client_urls, &config.listen_client_http_urls);
    let mut held = Vec::new();
    for urls in [&config.listen_peer_urls, clients, pages, &config.listen_metrics_urls] {
        let mut seen = std::collections::BTreeSet::new();
        for url in urls.iter().filter(|url| url.socket().is_none() && seen.insert(url.address())) {
            held.push(Bound::bind(url, config.socket_reuse_port).await?);
        }
    }
    Ok(())
}

impl Listeners {
    /// Binds all addresses.
    ///
    /// # Errors
    /// [`ListenError`]; then nothing stays bound.
    pub async fn bind(config: &Config, logger: &Logger) -> Result<Listeners, ListenError> {
        let files = open_files();
        let free = files.checked_sub(RESERVED_FILES).filter(|free| *free > 0);
        let Some(free) = free else { return Err(ListenError::TooFewFiles(files)) };
        let max_connections =
            usize::try_from(free).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        let mut listeners =
            Listeners { list: Vec::new(), permits: Arc::new(Semaphore::new(max_connections)) };
        let texts =
            |urls: &[MemberUrl]| json!(urls.iter().map(ToString::to_string).collect::<Vec<_>>());
        let peers = &config.listen_peer_urls;
        logger.info("configuring peer listeners", &[("listen-peer-urls", texts(peers))]);
        let peer_tls = load_tls("peer", &config.peer_tls, logger)?;
        for url in peers {
            warn_of_unused_tls("peer", url, &config.peer_tls, logger);
            let tls = match (url.is_secure(), &peer_tls) {
                (true, None) => return Err(ListenError::NoPeerCertificate(url.address())),
                (true, tls) => tls.clone(),
                (false, _) => None,
            };
            listeners.add(Purpose::Peers, url, tls, config).await?;
        }
        let clients = &config.listen_client_urls;
        logger.info("configuring client listeners", &[("listen-client-urls", texts(clients))]);
        let client_tls = load_tls("client", &config.client_tls, logger)?;
        let split = !config.listen_client_http_urls.is_empty();
        let all = if split { Purpose::Grpc } else { Purpose::Both };
        let of_pages = config.listen_client_http_urls.iter().map(|url| (Purpose::Pages, url));
        for (purpose, url) in clients.iter().map(|url| (all, url)).chain(of_pages) {
            warn_of_unused_tls("client", url, &config.client_tls, logger);
            let tls = match (url.is_secure(), &client_tls) {
                (true, None) => return Err(ListenError::NoClientCertificate(url.clone())),
                (true, tls) => tls.clone(),
                (false, _) => None,
            };
            let same =
                |other: &Listener| other.purpose == all && other.url.address() == url.address();
            if purpose == Purpose::Pages && listeners.list.iter().any(same) {
                return Err(ListenError::SameAddress(url.clone()));
            }
            listeners.add(purpose, url, tls, config).await?;
        }
        for url in &config.listen_metrics_urls {
            let tls = match (url.is_secure(), &client_tls) {
                (true, None) => return Err(ListenError::NoMetricsCertificate),
                (true, tls) => tls.clone(),
                (false, _) => None,
            };
            listeners.add(Purpose::Metrics, url, tls, config).await?;
        }
        Ok(listeners)
    }

    async fn add(
        &mut self,
        purpose: Purpose,
        url: &MemberUrl,
        tls: Option<ServerTls>,
        config: &Config,
    ) -> Result<(), ListenError> {
        let plain = tls.is_none();
        let same = |other: &&mut Listener| {
            other.purpose == purpose && other.url.address() == url.address()
        };
        // An address with both schemes is one port that detects TLS by the first byte.
        if let Some(other) = self.list.iter_mut().find(same) {
            other.plain |= plain;
            other.tls = tls.or(other.tls.take());
            return Ok(());
        }
        let bound = Bound::bind(url, config.socket_reuse_port).await?;
        self.list.push(Listener { purpose, url: url.clone(), bound, tls, plain });
        Ok(())
    }

    /// Serves peers at once, and clients after [`Running::serve_clients`].
    pub fn serve(self, config: &Config, answer: &Handler, logger: &Logger) -> Running {
        let (peers, rest): (Vec<Listener>, Vec<Listener>) =
            self.list.into_iter().partition(|listener| listener.purpose == Purpose::Peers);
        let (alive, all_closed) = mpsc::channel(1);
        let running = Running {
            stop: watch::channel(false).0,
            alive,
            all_closed,
            rest,
            permits: self.permits,
            transport: Arc::new(Transport::new(config)),
            logger: logger.clone(),
            stop_peers: watch::channel(false).0,
        };
        // Clients must not use up the connections for peers.
        let permits = Arc::new(Semaphore::new(MAX_PEER_CONNECTIONS));
        for listener in peers {
            let serving = Serving {
                permits: Arc::clone(&permits),
                alive: None,
                stop: running.stop_peers.subscribe(),
                checks_address: !config.peer_skip_client_san_verification,
                write_timeout: Some(config.raft_write_timeout),
                rejected_message: messages::REJECTED_PEER,
                ..running.serving(&listener, connection::with_date(answer.clone()))
            };
            logger.info(messages::SERVING_PEERS, &[("address", json!(listener.bound.name()))]);
            tokio::spawn(serving.run(listener.bound));
        }
        running
    }
}

impl Running {
    /// Serves metrics and probes. They answer without a quorum too, or kubelet would kill a member
    /// that only waits for the others.
    pub(crate) fn serve_metrics(&mut self, handlers: &Handlers) {
        let of_metrics = |listener: &mut Listener| listener.purpose == Purpose::Metrics;
        for listener in self.rest.extract_if(.., of_metrics).collect::<Vec<_>>() {
            self.start(listener, handlers);
        }
    }

    /// Serves clients, once the member is ready.
    pub(crate) fn serve_clients(&mut self, handlers: &Handlers) {
        for listener in std::mem::take(&mut self.rest) {
            self.start(listener, handlers);
        }
    }

    fn serving(&self, listener: &Listener, answer: Handler) -> Serving {
        Serving {
            tls: listener.tls.clone(),
            plain: listener.plain,
            answer,
            transport: self.transport.clone(),
            permits: self.permits.clone(),
            alive: Some(self.alive.clone()),
            stop: self.stop.subscribe(),
            checks_address: false,
            write_timeout: None,
            logger: self.logger.clone(),
            rejected_message: messages::REJECTED_CLIENT,
        }
    }

    fn start(&self, listener: Listener, handlers: &Handlers) {
        let address = json!(listener.bound.name());
        let (grpc, pages) = (handlers.grpc.clone(), handlers.pages.clone());
        let (traffic, answer) = match listener.purpose {
            Purpose::Both => ("grpc+http", connection::grpc_or_pages(grpc, pages)),
            Purpose::Grpc => ("grpc", connection::grpc_only(grpc)),
            Purpose::Pages => ("http", connection::with_date(pages)),
            Purpose::Peers => return,
            Purpose::Metrics => ("", connection::with_date(handlers.metrics.clone())),
        };
        let logger = self.logger.clone();
        let (secure, plain) = (listener.tls.is_some(), listener.plain);
        tokio::spawn(self.serving(&listener, answer).run(listener.bound));
        match listener.purpose {
            Purpose::Metrics => {
                let address = json!(listener.url.to_string());
                logger.info(messages::SERVING_METRICS, &[("address", address)]);
            }
            _ => {
                logger.info(messages::READY, &[]);
                let fields = [("traffic", json!(traffic)), ("address", address)];
                if plain {
                    logger.info(messages::SERVING_INSECURELY, &fields);
                }
                if secure {
                    logger.info(messages::SERVING_SECURELY, &fields);
                }
            }
        }
    }

    /// Stops accepting connections, gives running calls `timeout` to end, then closes the rest.
    pub async fn stop(mut self, timeout: Duration) {
        // Fails if nothing is being served any more.
        let _ = self.stop.send(true);
        drop(self.alive);
        let _ = tokio::time::timeout(timeout, self.all_closed.recv()).await;
    }
}

fn load_tls(kind: &str, tls: &TlsConfig, logger: &Logger) -> Result<Option<ServerTls>, TlsError> {
    if tls.is_empty() {
        return Ok(None);
    }
    let fields = [("tls-info", json!(tls.summary())), ("cipher-suites", json!(tls.cipher_suites))];
    logger.info(&format!("starting with {kind} TLS"), &fields);
    ServerTls::new(tls).map(Some)
}

fn warn_of_unused_tls(kind: &str, url: &MemberUrl, tls: &TlsConfig, logger: &Logger) {
    if url.is_secure() {
        return;
    }
    let scheme = if kind == "peer" { "HTTP" } else { "http or unix" };
    let fields = [("url", json!(url.to_string()))];
    if !tls.is_empty() {
        let text = format!(
            "scheme is {scheme} while key and cert files are present; ignoring key and cert files"
        );
        logger.warn(&text, &fields);
    }
    if tls.client_cert_auth {
        let flag = if kind == "peer" { "--peer-client-cert-auth" } else { "--client-cert-auth" };
        let text = format!(
            "scheme is {scheme} while {flag} is enabled; ignoring client cert auth for this URL"
        );
        logger.warn(&text, &fields);
    }
}

/// The process's limit of open files.
fn open_files() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX)
}
