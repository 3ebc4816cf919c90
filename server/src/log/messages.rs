//! Messages that upstream's test suites and operators look for, word for word.
//!
//! They are an interface like metric names: changing a letter breaks somebody's alert.

/// The member serves clients. Upstream's test suites wait for this line.
pub const READY: &str = "ready to serve client requests";
/// A client listener serves without TLS.
pub(crate) const SERVING_INSECURELY: &str =
    "serving client traffic insecurely; this is strongly discouraged!";
/// A client listener serves with TLS.
pub(crate) const SERVING_SECURELY: &str = "serving client traffic securely";
/// The peer listener serves.
pub(crate) const SERVING_PEERS: &str = "serving peer traffic";
/// A listener for metrics serves.
pub(crate) const SERVING_METRICS: &str = "serving metrics";
/// A TLS handshake with a client failed.
pub(crate) const REJECTED_CLIENT: &str = "rejected connection on client endpoint";
/// A TLS handshake with a peer failed.
pub(crate) const REJECTED_PEER: &str = "rejected connection on peer endpoint";
/// The configuration is invalid.
pub(crate) const BAD_FLAGS: &str = "failed to verify flags";
/// gRPC and HTTP share one port.
pub(crate) const ONE_PORT: &str =
    "Running http and grpc server on single port. This is not recommended for production.";
/// The member has the default name.
pub(crate) const DEFAULT_NAME: &str = "it isn't recommended to use default name, please set a value for --name. \
    Note that etcd might run into issue when multiple members have the same default name";
/// A request was slow.
pub(crate) const REQUEST_STATS: &str = "request stats";
/// An entry or a read was slow.
pub(crate) const SLOW_APPLY: &str = "apply request took too long";
/// The whole configuration, logged once at start.
pub(crate) const STARTING: &str = "starting an etcd server";
/// The process received a signal.
pub(crate) const SIGNAL: &str = "received signal; shutting down";
/// The configuration comes from a file.
pub(crate) const CONFIG_FILE: &str = "loaded server configuration, other configuration command \
    line flags and environment variables will be ignored if provided";
