//! A read-only API server for one state. It hands out Secrets, so it listens only on loopback, with
//! a certificate and a token that exist for this run alone.

mod api;
mod discovery;
mod review;

use std::convert::Infallible;
use std::io::{self, BufWriter, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use futures::StreamExt;
use futures::stream::BoxStream;
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_rustls::{TlsAcceptor, rustls};
use zeroize::Zeroizing;

use crate::State;
use api::{Answer, Api, Request};

const MOST_CONNECTIONS: usize = 512;
const MOST_REQUEST_BYTES: usize = 64 << 10;
const HANDSHAKE: Duration = Duration::from_secs(10);

type Body = StreamBody<BoxStream<'static, io::Result<Frame<Bytes>>>>;

/// Gets each problem with an object that a client asked for.
pub type Warn = Box<dyn Fn(&str) + Send + Sync>;

/// A server that has its port.
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    tls: TlsAcceptor,
    certificate: String,
    token: Zeroizing<String>,
}

impl Server {
    /// Takes a port of 127.0.0.1; 0 means any.
    ///
    /// # Errors
    /// The port is in use, or the system gives no random bytes.
    pub async fn bind(port: u16) -> io::Result<Server> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        // The library takes a tenth of a second for its first random bytes.
        tokio::task::spawn_blocking(|| Server::with_secrets(listener)).await?
    }

    fn with_secrets(listener: TcpListener) -> io::Result<Server> {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])
            .map_err(io::Error::other)?;
        let key = rustls::pki_types::PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|it| {
                it.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key.into())
            })
            .map_err(io::Error::other)?;
        let mut secret = Zeroizing::new([0; 32]);
        aws_lc_rs::rand::fill(&mut *secret)
            .map_err(|_| io::Error::other("the system gave no random bytes"))?;
        Ok(Server {
            address: listener.local_addr()?,
            listener,
            tls: Arc::new(tls).into(),
            certificate: made.cert.pem(),
            token: URL_SAFE_NO_PAD.encode(&secret[..]).into(),
        })
    }

    /// A kubeconfig for it, whose context has this name.
    pub fn kubeconfig(&self, name: &str) -> Zeroizing<String> {
        let cluster = json!({
            "server": format!("https://{}", self.address),
            "certificate-authority-data": STANDARD.encode(&self.certificate),
        });
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": name,
            "clusters": [{"name": name, "cluster": cluster}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
            "users": [{"name": name, "user": {"token": *self.token}}],
        });
        crate::print::yaml::to_string(&config).into()
    }

    /// Answers until the future is dropped.
    pub async fn run(self, state: State, warn: Warn) -> Infallible {
        let api = Arc::new(Api::new(state, self.token, warn));
        let places = Arc::new(Semaphore::new(MOST_CONNECTIONS));
        loop {
            let place = places.clone().acquire_owned().await;
            let Ok((connection, _)) = self.listener.accept().await else {
                // Most likely no file descriptor is free.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            drop(connection.set_nodelay(true));
            let (api, handshake) =
                (api.clone(), tokio::time::timeout(HANDSHAKE, self.tls.accept(connection)));
            tokio::spawn(async move {
                let Ok(Ok(connection)) = handshake.await else { return };
                let service = hyper::service::service_fn(|request| respond(api.clone(), request));
                let mut http = hyper::server::conn::http1::Builder::new();
                drop(
                    http.timer(TokioTimer::new())
                        .serve_connection(TokioIo::new(connection), service)
                        .await,
                );
                drop(place);
            });
        }
    }
}

async fn respond(
    api: Arc<Api>,
    request: hyper::Request<Incoming>,
) -> Result<hyper::Response<Body>, hyper::http::Error> {
    let (head, body) = request.into_parts();
    let header = |name| {
        head.headers.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default().to_owned()
    };
    let body =
        tokio::time::timeout(HANDSHAKE, Limited::new(body, MOST_REQUEST_BYTES).collect()).await;
    let request = Request {
        is_read: head.method == hyper::Method::GET,
        path: percent_encoding::percent_decode_str(head.uri.path())
            .decode_utf8_lossy()
            .into_owned(),
        query: url::form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes())
            .into_owned()
            .collect(),
        accept: header("accept"),
        impersonates: head.headers.contains_key("impersonate-user"),
        authorization: header("authorization").into(),
        body: body.ok().and_then(Result::ok).map(|it| it.to_bytes().into()).unwrap_or_default(),
    };
    let seconds = request.query.get("timeoutSeconds").and_then(|text| text.parse().ok());
    let timeout = seconds.filter(|seconds| *seconds > 0).map_or(Duration::MAX, Duration::from_secs);
    let ((parts, receiver), (begin, begun)) = (mpsc::channel(4), oneshot::channel());
    tokio::task::spawn_blocking(move || {
        let Answer { code, media_type, warnings, is_watch, write } = api.answer(&request);
        drop(begin.send((code, media_type, warnings, is_watch)));
        let mut out = BufWriter::with_capacity(64 << 10, Sender(parts.clone()));
        if let Err(error) = write(&mut out).and_then(|()| out.flush()) {
            // The connection breaks, so that a part of a list is not taken for the whole.
            drop(parts.blocking_send(Err(error)));
        }
    });
    let (code, media_type, warnings, is_watch) =
        begun.await.unwrap_or((500, api::JSON, Default::default(), false));
    let parts = futures::stream::unfold(receiver, async |mut it| Some((it.recv().await?, it)));
    // Nothing ever changes, so a watch stays open and silent for as long as the client asks.
    let end = futures::stream::pending().take(usize::from(is_watch));
    let end = end.take_until(tokio::time::sleep(timeout));
    let mut response = hyper::Response::builder().status(code).header("content-type", media_type);
    for warning in warnings {
        let ascii = warning.replace(|it: char| !it.is_ascii_graphic() || "\"\\".contains(it), " ");
        response = response.header("warning", format!("299 - \"{ascii}\""));
    }
    response.body(StreamBody::new(StreamExt::boxed(parts.chain(end))))
}

/// Hands what a blocking thread writes to the connection.
struct Sender(mpsc::Sender<io::Result<Frame<Bytes>>>);

impl Write for Sender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Frame::data(Bytes::copy_from_slice(bytes))));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
