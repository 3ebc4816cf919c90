//! Accepts connections: connection limit, TLS handshake, then the handler.

use super::bind::{Accepted, Bound};
use super::connection::{Handler, Transport};
use crate::grpc::metadata::Peer;
use crate::log::{Level, Logger};
use crate::tls::{ServerTls, check_address, go_error_text};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio_rustls::rustls::pki_types::CertificateDer;

/// Timeout of a handshake, as in upstream.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// First byte of a TLS handshake.
const HANDSHAKE_RECORD: u8 = 22;
/// Pause after a failed accept, usually because of too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How one listener serves its connections.
pub(super) struct Serving {
    pub(super) tls: Option<ServerTls>,
    /// Whether connections without a TLS handshake are served too.
    pub(super) plain: bool,
    pub(super) answer: Handler,
    pub(super) transport: Arc<Transport>,
    pub(super) permits: Arc<Semaphore>,
    /// Each connection holds this, so it is dropped when the last one ends.
    #[expect(dead_code, reason = "only its drop matters")]
    pub(super) alive: Option<mpsc::Sender<()>>,
    /// Whether a certificate must be for the address that it connects from.
    pub(super) checks_address: bool,
    /// A connection is closed if written bytes are not taken for this long.
    pub(super) write_timeout: Option<Duration>,
    pub(super) stop: watch::Receiver<bool>,
    pub(super) logger: Logger,
    pub(super) rejected_message: &'static str,
}

/// Whether the connection starts with a TLS handshake.
async fn begins_a_handshake(stream: &TcpStream) -> bool {
    let mut first = [0];
    matches!(stream.peek(&mut first).await, Ok(1)) && first[0] == HANDSHAKE_RECORD
}

impl Serving {
    /// Accepts connections until it is stopped.
    pub(super) async fn run(self, bound: Bound) {
        let mut stop = self.stop.clone();
        let this = Arc::new(self);
        loop {
            let next = async {
                // Without a permit, new connections wait in the system's queue.
                let permit = this.permits.clone().acquire_owned().await.ok();
                (permit, bound.accept().await)
            };
            let (permit, accepted) = tokio::select! {
                biased;
                // Also stops if the sender is gone.
                _ = stop.wait_for(|stop| *stop) => return,
                next = next => next,
            };
            match accepted {
                Ok(connection) => {
                    tokio::spawn(this.clone().serve(connection, permit));
                }
                Err(error) => {
                    let fields = [("error", json!(error.to_string()))];
                    this.logger.warn("failed to accept a connection", &fields);
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn serve(self: Arc<Self>, connection: Accepted, permit: Option<OwnedSemaphorePermit>) {
        match connection {
            Accepted::Tcp(stream, address) => {
                if let Some(limit) = self.write_timeout {
                    let millis = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
                    let _ = rustix::net::sockopt::set_tcp_user_timeout(&stream, millis);
                }
                let peer = Peer { address: Some(address), ..Peer::default() };
                if self.plain && self.tls.is_some() && !begins_a_handshake(&stream).await {
                    let stop = self.stop.clone();
                    self.transport.serve(stream, peer, &self.answer, stop).await;
                } else {
                    self.handshake(stream, peer).await;
                }
            }
            Accepted::Unix(stream) => self.handshake(stream, Peer::default()).await,
        }
        drop(permit);
    }

    async fn handshake<S>(&self, stream: S, peer: Peer)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Some(tls) = &self.tls else {
            self.transport.serve(stream, peer, &self.answer, self.stop.clone()).await;
            return;
        };
        // Boxed, so that connections without TLS don't reserve memory for its state.
        Box::pin(self.serve_tls(tls, stream, peer)).await;
    }

    async fn serve_tls<S>(&self, tls: &ServerTls, stream: S, mut peer: Peer)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let handshaken =
            tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.acceptor().accept(stream)).await;
        let stream = match handshaken {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                let (text, just_left) = go_error_text(&error);
                let level = if just_left { Level::Debug } else { Level::Warn };
                self.reject(level, &peer, "", &text);
                return;
            }
            Err(_) => {
                self.reject(Level::Warn, &peer, "", "i/o timeout");
                return;
            }
        };
        let state = stream.get_ref().1;
        let server_name = state.server_name().unwrap_or_default().to_owned();
        let chain: Vec<CertificateDer<'static>> = state
            .peer_certificates()
            .unwrap_or_default()
            .iter()
            .map(|certificate| certificate.clone().into_owned())
            .collect();
        if self.checks_address
            && let (Some(leaf), Some(from)) = (chain.first(), peer.address)
            && let Err(why) = check_address(leaf, from.ip()).await
        {
            return self.reject(Level::Warn, &peer, &server_name, &why);
        }
        match tls.check_client(&chain) {
            Ok(common_name) => {
                peer.is_secure = true;
                peer.common_name = common_name;
                self.transport.serve(stream, peer, &self.answer, self.stop.clone()).await;
            }
            Err(why) => self.reject(Level::Warn, &peer, &server_name, &why),
        }
    }

    fn reject(&self, level: Level, peer: &Peer, server_name: &str, why: &str) {
        let fields = [
            ("remote-addr", json!(peer.name())),
            ("server-name", json!(server_name)),
            ("error", json!(why)),
        ];
        self.logger.log(level, self.rejected_message, &fields);
    }
}
