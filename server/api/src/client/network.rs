//! A stand-in for sockets, so that a simulation can play the cluster.

use futures::future::BoxFuture;
use http::{Request, Response};
use std::fmt::Debug;
use tonic::Status;
use tonic::body::Body;

/// Carries the requests of a client, and those for `/metrics`.
pub trait Network: Debug + Send + Sync {
    /// Brings a request to the server in its URI. After an error, no server has received it.
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>>;
}
