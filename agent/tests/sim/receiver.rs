//! The one receiver of the agents' hooks.

use super::{Trace, lock};
use futures::future::BoxFuture;
use holdfast_api::client::Network;
use http::{Request, Response};
use http_body_util::BodyExt;
use std::sync::{Arc, Mutex};
use tonic::Status;
use tonic::body::Body;

#[derive(Debug, Clone)]
pub(super) struct Receiver {
    trace: Trace,
    /// The event and the host of each message.
    heard: Arc<Mutex<Vec<(String, String)>>>,
}

impl Receiver {
    pub(super) fn new(trace: &Trace) -> Receiver {
        Receiver { trace: trace.clone(), heard: Arc::default() }
    }

    /// Whether it has last heard of the `beginning` of something, and not of its `end`: from this
    /// host, or else from any.
    pub(super) fn is_open(&self, [beginning, end]: [&str; 2], from: Option<&str>) -> bool {
        let heard = lock(&self.heard);
        let meant = heard.iter().filter(|(_, host)| from.is_none_or(|from| from == host));
        let last = meant.map(|(event, _)| event).rfind(|it| *it == beginning || *it == end);
        last.is_some_and(|event| event == beginning)
    }
}

impl Network for Receiver {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        let own = self.clone();
        Box::pin(async move {
            let body = request.into_body().collect().await?.to_bytes();
            let message: serde_json::Value = serde_json::from_slice(&body).unwrap();
            let [event, host, text] =
                ["event", "host", "text"].map(|it| message[it].as_str().unwrap());
            tracing::error!(event, host, text, "HEARD");
            own.trace.add((event, host));
            lock(&own.heard).push((event.to_owned(), host.to_owned()));
            Ok(Response::new(Body::empty()))
        })
    }
}
