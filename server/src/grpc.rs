//! What all RPCs have in common: errors with upstream's codes and texts, tokens and leader
//! requirements in metadata, metrics, and the health service.
//!
//! The services themselves (KV, Watch, Lease, …) are passed in as tonic routes and wrapped by
//! [`Gate`].
//!
//! Unlike upstream, an expired `grpc-timeout` always gives a gRPC status, as does an invalid or
//! empty one over TLS. PUT and `application/grpc-web` are accepted.

pub(crate) mod deadline;
pub mod fast_path;
pub(crate) mod frames;
mod gate;
mod health;
pub mod metadata;
pub(crate) mod methods;
mod metrics;
mod refusal;

pub use gate::{Gate, GateConfig, Services};
pub use health::HealthService;
pub use methods::{Method, Shape};
pub use metrics::RpcMetrics;
pub(crate) use metrics::go_error;
pub use refusal::Refusal;
