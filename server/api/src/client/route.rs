//! One endpoint with its connection, and sending a request to it.

use super::config::ClientConfig;
use super::error::{ClientError, chain};
use super::fault::Fault;
use super::identity::Identity;
use super::network::Network;
use super::{socket, tls};
use http::{Request, Response, Uri};
use std::error::Error;
use std::sync::Arc;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tonic::{ConnectError, Status};
use tower::ServiceExt;

/// One endpoint and its connection, which is made at the first request and again after it broke.
#[derive(Debug, Clone)]
pub(super) struct Route {
    /// The endpoint's URL, as messages show it.
    pub(super) endpoint: String,
    /// Scheme and authority of its requests.
    pub(super) origin: String,
    link: Link,
    /// Why the last connection failed.
    pub(super) fault: Fault,
    /// `None`: any member may answer.
    pub(super) identity: Option<Identity>,
}

#[derive(Debug, Clone)]
enum Link {
    Socket(Channel),
    Network(Arc<dyn Network>),
}

impl Route {
    /// The same connection, on which only this member may answer.
    pub(super) fn only(&self, identity: Identity) -> Route {
        Route { identity: Some(identity), ..self.clone() }
    }
}

/// Prepares the connection to a normalised endpoint. It is made when it is first used.
pub(super) fn connect(
    endpoint: String,
    config: &ClientConfig,
    tls: Option<&tls::Connector>,
) -> Result<Route, ClientError> {
    let socket = socket::path(&endpoint).map(std::path::PathBuf::from);
    let origin = if socket.is_some() { socket::ORIGIN.to_owned() } else { endpoint.clone() };
    let prepared = prepare(&origin, config)?;
    let fault = Fault::default();
    let link = match (&config.network, socket, tls) {
        (Some(network), ..) => Link::Network(network.clone()),
        (_, Some(path), _) => {
            Link::Socket(prepared.connect_with_connector_lazy(socket::connector(path)))
        }
        (.., Some(tls)) => {
            Link::Socket(prepared.connect_with_connector_lazy(tls.recording_to(&fault)))
        }
        _ => Link::Socket(prepared.connect_with_connector_lazy(tls::PlainConnector(fault.clone()))),
    };
    Ok(Route { endpoint, origin, link, fault, identity: None })
}

/// tonic's endpoint with our settings.
fn prepare(origin: &str, config: &ClientConfig) -> Result<Endpoint, ClientError> {
    let bad = |reason: String| ClientError::BadEndpoint { endpoint: origin.to_owned(), reason };
    let uri: Uri = origin.parse().map_err(|error: http::uri::InvalidUri| bad(error.to_string()))?;
    // Our connector does TLS, so tonic gets an http URL; requests have the real scheme.
    let plain = origin.replacen("https://", "http://", 1);
    // Go's servers refuse pings on idle connections. Large windows make snapshots fast.
    let endpoint = Endpoint::from_shared(plain)
        .map_err(|error| bad(error.to_string()))?
        .origin(uri)
        .connect_timeout(config.connect_timeout)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(config.keep_alive_interval)
        .keep_alive_timeout(config.keep_alive_timeout)
        .keep_alive_while_idle(false)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20);
    Ok(endpoint)
}

/// A request without an answer.
pub(super) struct Failure {
    /// There was no connection, so the server has not received the request.
    pub(super) not_sent: bool,
    pub(super) status: Status,
}

/// Sends one request to one endpoint.
pub(super) async fn send(
    route: &Route,
    mut request: Request<Body>,
) -> Result<Response<Body>, Failure> {
    retarget(&mut request, &route.origin);
    let answer = match &route.link {
        Link::Socket(channel) => channel.clone().oneshot(request).await.map_err(|error| {
            let unexplained =
                || Status::unavailable(format!("{}: {}", route.endpoint, chain(&error)));
            let status = route.fault.status(&route.endpoint).unwrap_or_else(unexplained);
            Failure { not_sent: is_connect(&error), status }
        }),
        Link::Network(network) => {
            network.send(request).await.map_err(|status| Failure { not_sent: true, status })
        }
    };
    let checked = |body| match route.identity {
        Some(identity) => identity.checking(body),
        None => body,
    };
    answer.map(|answer| answer.map(checked))
}

/// Sets the request's real server. The stubs fill in a placeholder, and the channel replaces only
/// scheme and authority.
fn retarget(request: &mut Request<Body>, origin: &str) {
    let path = request.uri().path();
    if let Ok(uri) = format!("{origin}{path}").parse::<Uri>() {
        *request.uri_mut() = uri;
    }
}

fn is_connect(error: &(dyn Error + 'static)) -> bool {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}
