//! The server as a part of a program that decides when it runs. That program has pages of its own
//! on the peer port and the metrics port, also while no member runs.

use super::{EndReason, log_notices, open_log};
use crate::config::{self, Config, Mode};
use crate::engine::EngineBoot;
use crate::http::error;
use crate::listen::{
    Handler, Handlers, ListenError, Listeners, Running, check_ports, handler, make_certificates,
};
use crate::log::{Format, Level, Logger, Output};
use crate::member::Member;
use crate::peer::{Call, PeerClient, queries};
use bytes::Bytes;
use holdfast_core::mvcc::KvHash;
use http::StatusCode;
use std::sync::Arc;
use std::time::Duration;

/// How long the tasks of a [`Standby`] may take to close their ports.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A port with pages of the supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// `--listen-peer-urls`.
    Peer,
    /// `--listen-metrics-urls`.
    Metrics,
}

/// The program around the server.
#[async_trait::async_trait]
pub trait Supervisor: Send + Sync {
    /// The text of a page, or why it is unavailable. `None` leaves the request to the server.
    async fn page(&self, port: Port, path: &str) -> Option<Result<String, String>>;

    /// The member has opened its files.
    fn started(&self, member: Arc<dyn Member>);

    /// Its client port is served from now on.
    fn serves_clients(&self);
}

/// Puts the supervisor's pages before those of `rest`.
pub(super) fn with_pages(
    rest: Handler,
    supervisor: Option<&Arc<dyn Supervisor>>,
    port: Port,
) -> Handler {
    let Some(supervisor) = supervisor.cloned() else { return rest };
    handler(move |request| {
        let (supervisor, rest, uri) = (supervisor.clone(), rest.clone(), request.uri().clone());
        async move {
            match supervisor.page(port, uri.path()).await {
                Some(Ok(text)) => error(StatusCode::OK, &text),
                Some(Err(reason)) => error(StatusCode::SERVICE_UNAVAILABLE, &reason),
                None => rest(request).await,
            }
        }
    })
}

/// Answers with the same page of the server at `url`.
fn forward(client: PeerClient, url: String) -> Handler {
    handler(move |request| {
        let (client, url, uri) = (client.clone(), url.clone(), request.uri().clone());
        async move {
            let path = uri.path_and_query().map_or("/", |path| path.as_str());
            match client.call(&url, &Call { path, ..Call::default() }).await {
                Ok(mut response) => {
                    response.headers_mut().remove(http::header::TRANSFER_ENCODING);
                    response.map(crate::http::body)
                }
                Err(why) => error(StatusCode::SERVICE_UNAVAILABLE, &format!("etcd: {why}")),
            }
        }
    })
}

/// Runs a member with these flags. Returns `true` if `stop` has ended it, and `false` if it was
/// removed from its cluster.
///
/// # Errors
/// Why it did not start, or has failed.
pub async fn serve(
    flags: &[String],
    supervisor: Arc<dyn Supervisor>,
    stop: impl Future<Output = ()>,
) -> Result<bool, String> {
    let reading = config::read(flags, &[]);
    let Mode::Member(config) = reading.mode.map_err(|error| error.to_string())? else {
        return Err("the flags start no member".to_owned());
    };
    let (logger, shown) = (open_log(reading.log.as_ref()), config::without_secrets(flags));
    log_notices(&logger, &reading.notices);
    match super::serve(*config, &shown, &logger, Box::new(EngineBoot), Some(&supervisor), stop)
        .await
    {
        Ok(cause) => Ok(cause.is_some()),
        Err(EndReason::Start(why) | EndReason::Running(why)) => Err(why),
    }
}

/// The peer port and the metrics port while no member runs. The client port stays closed, so that
/// clients turn to another member at once.
pub struct Standby {
    running: Running,
    config: Config,
}

impl Standby {
    /// Opens the ports.
    ///
    /// # Errors
    /// See [`ListenError`].
    pub async fn open(
        config: &Config,
        supervisor: &Arc<dyn Supervisor>,
    ) -> Result<Standby, ListenError> {
        Standby::with_metrics(config, supervisor, None).await
    }

    /// The same beside a server that runs as another program. The metrics port passes its other
    /// requests on to that server's `metrics_url`.
    ///
    /// # Errors
    /// See [`ListenError`].
    pub async fn with_metrics(
        config: &Config,
        supervisor: &Arc<dyn Supervisor>,
        metrics_url: Option<String>,
    ) -> Result<Standby, ListenError> {
        let logger = Logger::new(Level::Warn, Format::Json, vec![Output::stderr()]);
        let mut config = config.clone();
        make_certificates(&mut config, &logger)?;
        config.listen_client_urls.clear();
        config.listen_client_http_urls.clear();
        let rest =
            handler(async |_| error(StatusCode::SERVICE_UNAVAILABLE, "the member is starting"));
        let other = metrics_url.map(|url| forward(PeerClient::new(&config), url));
        let peers = with_pages(rest.clone(), Some(supervisor), Port::Peer);
        let metrics = with_pages(other.unwrap_or(rest.clone()), Some(supervisor), Port::Metrics);
        let mut running = Listeners::bind(&config, &logger).await?.serve(&config, &peers, &logger);
        running.serve_metrics(&Handlers { grpc: rest.clone(), pages: rest, metrics });
        Ok(Standby { running, config })
    }

    /// A client with the member's peer certificates.
    pub fn peers(&self) -> Peers {
        Peers(PeerClient::new(&self.config))
    }

    /// Waits until the ports are free for the member.
    pub async fn close(self) {
        self.running.stop(super::STOP_TIMEOUT).await;
        let free = async {
            while check_ports(&self.config).await.is_err() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        // The member's start names a port that another program has taken.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, free).await;
    }
}

/// Reads pages on the peer ports of other members.
#[derive(Clone)]
pub struct Peers(PeerClient);

impl Peers {
    /// The same client with another time limit for each request.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Peers {
        Peers(self.0.with_timeout(timeout))
    }

    /// The HashKV of the member at `urls`, at a revision; 0: at its newest.
    ///
    /// # Errors
    /// There is no answer, or the member does not have that revision.
    pub async fn hashkv(
        &self,
        urls: &[String],
        cluster_id: u64,
        revision: i64,
    ) -> std::io::Result<KvHash> {
        let answer = queries::hashkv(&self.0, urls, cluster_id, revision).await?;
        // etcd 3.5 names the revision only in the header.
        let named = [revision, answer.hash_revision].into_iter().find(|revision| *revision > 0);
        let revision = named.unwrap_or(answer.header.revision);
        Ok(KvHash { revision, compact_revision: answer.compact_revision, hash: answer.hash })
    }

    /// The page at `path` of the member at `url`.
    ///
    /// # Errors
    /// There is no answer, or no such page.
    pub async fn get(&self, url: &str, path: &str) -> std::io::Result<Bytes> {
        let response = self.0.call(url, &Call { path, ..Call::default() }).await?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            status => Err(std::io::Error::other(format!("{path} answers {status}"))),
        }
    }
}
