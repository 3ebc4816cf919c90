//! Sends requests to one API server, with credentials that do not change.

use std::time::Duration;

use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::header::HeaderMap;
use hyper::{Method, Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde_json::Value;
use tokio_rustls::rustls;
use tower::BoxError;
use zeroize::Zeroizing;

use super::ApiError;
use super::transport::Connector;

const USER_AGENT: &str = concat!("holdfast/", env!("CARGO_PKG_VERSION"));

/// The form in which an answer is asked for.
#[derive(Clone, Copy)]
struct Form {
    media_type: &'static str,
    /// The largest answer that is read.
    max_bytes: usize,
}

const OBJECT: Form = Form { media_type: "application/json", max_bytes: 64 << 20 };
/// The server decrypts each object, but sends only its metadata, with up to 256 KiB of annotations.
const METADATA: Form = Form {
    media_type: "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
    max_bytes: 256 << 20,
};

/// Which servers are accepted.
pub enum Trust {
    /// Those that these authorities have signed, as PEM.
    Authorities(Vec<u8>),
    /// Those that the system's authorities have signed.
    System,
    /// All.
    Any,
}

/// How an API server is called.
pub struct Settings {
    /// Which servers are accepted.
    pub trust: Trust,
    /// The name in its certificate; `None`: the host of its address.
    pub server_name: Option<String>,
    /// The client's certificate and key, as PEM.
    pub identity: Option<Zeroizing<Vec<u8>>>,
    /// What each request has, such as a token.
    pub headers: HeaderMap,
    /// The proxy that leads to it.
    pub proxy: Option<Intercept>,
    /// The time for a new connection.
    pub connect_timeout: Duration,
    /// The time for a whole request.
    pub timeout: Duration,
}

impl Settings {
    /// Without credentials or a proxy. An API server itself gives up on a request after a minute.
    pub fn new(trust: Trust) -> Settings {
        Settings {
            trust,
            server_name: None,
            identity: None,
            headers: HeaderMap::new(),
            proxy: None,
            connect_timeout: Duration::from_secs(10),
            timeout: Duration::from_secs(65),
        }
    }
}

/// [`Settings`] cannot be used. The messages have the names of a kubeconfig's fields.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The address has another scheme.
    #[error("server must begin with https:// or http://")]
    Scheme,
    /// The authorities cannot be read.
    #[error("certificate-authority is not PEM")]
    Authority,
    /// The system has no authorities.
    #[error("it has no certificate-authority, and neither has this machine")]
    NoAuthority,
    /// The name is malformed.
    #[error("tls-server-name is neither a name nor an address")]
    ServerName,
    /// The identity cannot be read.
    #[error("the client's certificate and key are not PEM")]
    Identity,
    /// The TLS library refuses the identity.
    #[error("the client's certificate and key cannot be used: {0}")]
    Tls(#[from] rustls::Error),
}

/// An API server's address, and a client that has the credentials and the time limits for it.
#[derive(Clone)]
pub struct Connection {
    http: Client<Connector, Full<Bytes>>,
    server: String,
    headers: HeaderMap,
    timeout: Duration,
}

impl Connection {
    /// Nothing is sent yet.
    ///
    /// # Errors
    /// See [`SettingsError`].
    pub fn new(server: &str, settings: &Settings) -> Result<Connection, SettingsError> {
        if !server.starts_with("https://") && !server.starts_with("http://") {
            return Err(SettingsError::Scheme);
        }
        let mut builder = Client::builder(TokioExecutor::new());
        Ok(Connection {
            http: builder.pool_timer(TokioTimer::new()).build(Connector::new(settings)?),
            server: server.trim_end_matches('/').to_owned(),
            headers: settings.headers.clone(),
            timeout: settings.timeout,
        })
    }

    /// The API server's address.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Sends a request. The body of a PATCH is a JSON merge patch.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ApiError> {
        self.send(OBJECT, method, path, body).await
    }

    /// Reads the list at a path, with only the metadata of each object.
    ///
    /// # Errors
    /// See [`ApiError`].
    pub async fn list_metadata(&self, path: &str) -> Result<Value, ApiError> {
        self.send(METADATA, Method::GET, path, None).await
    }

    async fn send(
        &self,
        form: Form,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ApiError> {
        let exchange = tokio::time::timeout(self.timeout, self.exchange(form, method, path, body));
        let answer = exchange.await.unwrap_or_else(|_| Err("the request timed out".into()));
        let (status, bytes) = answer.map_err(|error| {
            let message = format!("no answer from {}: {}", self.server, ApiError::local(&*error));
            ApiError { code: 0, message }
        })?;
        let value = serde_json::from_slice::<Value>(&bytes).unwrap_or_default();
        let message = match value["message"].as_str() {
            _ if status.is_success() && value.is_object() => return Ok(value),
            Some(message) => crate::print::plain(message).into_owned(),
            None => format!("{} answered {status}, and not as an API server", self.server),
        };
        Err(ApiError { code: status.as_u16(), message })
    }

    async fn exchange(
        &self,
        form: Form,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(StatusCode, Vec<u8>), BoxError> {
        let kind = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.server));
        request = request.header("accept", form.media_type).header("user-agent", USER_AGENT);
        if body.is_some() {
            request = request.header("content-type", kind);
        }
        let mut request = request.body(body.map(as_go_writes).unwrap_or_default().into())?;
        request.headers_mut().extend(self.headers.clone());
        let (mut answer, mut bytes) = (self.http.request(request).await?, Vec::new());
        while let Some(frame) = answer.frame().await
            && bytes.len() < form.max_bytes
        {
            bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        Ok((answer.status(), bytes))
    }
}

/// The API server keeps a ControllerRevision's `data` as it was sent, and later compares it byte by
/// byte with what Go writes. If it differs, no controller can adopt the revision.
fn as_go_writes(body: &Value) -> String {
    let escape =
        |text: String, letter: char| text.replace(letter, &format!("\\u{:04x}", u32::from(letter)));
    ['<', '>', '&', '\u{2028}', '\u{2029}'].into_iter().fold(body.to_string(), escape)
}
