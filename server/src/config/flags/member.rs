//! Flags of the member itself, and of how it joins its cluster.

use super::{Flag, Kind, flag};

/// Why the freelist flag has no effect.
const FREELIST: &str = "the free list has only one format";
/// Why the flags of v2 discovery are refused.
const DISCOVERY: &str = "v2 discovery is not supported; use --initial-cluster, --discovery-srv or --discovery-endpoints";

/// Flags of the member.
pub(super) const MEMBER: &[Flag] = &[
    flag("name", Kind::Text, "default", "Human-readable name of this member."),
    flag("data-dir", Kind::Text, "", "Data directory; empty means NAME.etcd."),
    flag(
        "wal-dir",
        Kind::Text,
        "",
        "Directory of the write-ahead log; empty means in the data directory.",
    ),
    flag(
        "snapshot-count",
        Kind::Unsigned,
        "10000",
        "Number of applied entries between two snapshots.",
    ),
    flag("heartbeat-interval", Kind::Unsigned, "100", "Milliseconds between heartbeats."),
    flag(
        "election-timeout",
        Kind::Unsigned,
        "1000",
        "Milliseconds without a leader before an election starts.",
    ),
    flag(
        "initial-election-tick-advance",
        Kind::Bool,
        "true",
        "Shorten the first election timeout at start.",
    ),
    flag("listen-peer-urls", Kind::Urls, "http://localhost:2380", "URLs to listen on for peers."),
    flag(
        "listen-client-urls",
        Kind::Urls,
        "http://localhost:2379",
        "URLs to listen on for clients (gRPC and HTTP).",
    ),
    flag(
        "listen-client-http-urls",
        Kind::Urls,
        "",
        "URLs for HTTP only; the client URLs then serve only gRPC.",
    ),
    flag("max-snapshots", Kind::Unsigned, "5", "Number of snapshot files to keep; 0 keeps all.")
        .deprecated("--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8."),
    flag("max-wals", Kind::Unsigned, "5", "Number of WAL files to keep; 0 keeps all."),
    flag("memory-mlock", Kind::Bool, "", "Lock the database's pages in memory.")
        .accepted("the server relies on the system's page cache"),
    flag(
        "quota-backend-bytes",
        Kind::Signed,
        "0",
        "Database size in bytes above which writes are refused; 0 means 2 GiB, negative no limit.",
    ),
    flag("backend-bbolt-freelist-type", Kind::Text, "map", "Format of the free list in memory.")
        .accepted(FREELIST),
    flag(
        "backend-batch-interval",
        Kind::Duration,
        "",
        "Maximum time before changes are committed to the database file; empty means 100 ms.",
    ),
    flag(
        "backend-batch-limit",
        Kind::Signed,
        "0",
        "Maximum number of changes per commit; 0 means 10,000.",
    ),
    flag("max-txn-ops", Kind::Unsigned, "128", "Maximum number of operations in a transaction."),
    flag(
        "max-request-bytes",
        Kind::Unsigned,
        "1572864",
        "Maximum size of a client request in bytes.",
    ),
    flag(
        "max-concurrent-streams",
        Kind::Unsigned32,
        "4294967295",
        "Maximum number of open streams per connection.",
    ),
    flag(
        "grpc-keepalive-min-time",
        Kind::Duration,
        "5s",
        "Minimum time between two pings of a client.",
    ),
    flag(
        "grpc-keepalive-interval",
        Kind::Duration,
        "2h",
        "Idle time after which the server pings a client; 0 turns this off.",
    ),
    flag(
        "grpc-keepalive-timeout",
        Kind::Duration,
        "20s",
        "Time to wait for the response to a ping; 0 waits forever.",
    ),
    flag("socket-reuse-port", Kind::Bool, "false", "Set SO_REUSEPORT on listeners."),
    flag("socket-reuse-address", Kind::Bool, "false", "Set SO_REUSEADDR on listeners."),
    flag("enable-grpc-gateway", Kind::Bool, "", "Serve the JSON gateway at /v3."),
    flag(
        "raft-read-timeout",
        Kind::Duration,
        "5s",
        "Read timeout of connections between peers, at least 5 s.",
    ),
    flag(
        "raft-write-timeout",
        Kind::Duration,
        "5s",
        "Write timeout of connections between peers, at least 5 s.",
    ),
    flag("feature-gates", Kind::Gates, "", "Feature gates to set: Name=true,Name=false."),
    flag(
        "config-file",
        Kind::Text,
        "",
        "Read the configuration from this YAML file; all other flags and variables are then ignored.",
    ),
    flag("version", Kind::Bool, "false", "Print the version and exit."),
];

/// Values of `--v2-deprecation`.
const STAGES: &[&str] = &["write-only", "write-only-skip-check", "write-only-drop-data", "gone"];

/// Flags of the cluster.
pub(super) const CLUSTERING: &[Flag] = &[
    flag(
        "initial-advertise-peer-urls",
        Kind::Urls,
        "http://localhost:2380",
        "Peer URLs that the other members use to reach this one.",
    ),
    flag(
        "initial-cluster",
        Kind::Text,
        "default=http://localhost:2380",
        "Members of a new cluster: NAME=URL,…",
    ),
    flag(
        "initial-cluster-state",
        Kind::OneOf(&["new", "existing"]),
        "new",
        "'new' to create a cluster, 'existing' to join one.",
    ),
    flag(
        "initial-cluster-token",
        Kind::Text,
        "etcd-cluster",
        "Token of the cluster; distinguishes clusters with the same URLs.",
    ),
    flag(
        "advertise-client-urls",
        Kind::Urls,
        "http://localhost:2379",
        "Client URLs of this member that are announced to clients.",
    ),
    flag("discovery", Kind::Text, "", "URL of the old discovery service.").refused(DISCOVERY),
    flag("discovery-token", Kind::Text, "", "Discovery: the cluster's token."),
    flag("discovery-endpoints", Kind::Set, "", "Discovery: endpoints of the service."),
    flag(
        "discovery-dial-timeout",
        Kind::Duration,
        "2s",
        "Discovery: timeout of a connection attempt.",
    ),
    flag("discovery-request-timeout", Kind::Duration, "5s", "Discovery: timeout of a request."),
    flag("discovery-keepalive-time", Kind::Duration, "2s", "Discovery: time between pings."),
    flag(
        "discovery-keepalive-timeout",
        Kind::Duration,
        "6s",
        "Discovery: time to wait for the response to a ping.",
    ),
    flag("discovery-insecure-transport", Kind::Bool, "true", "Discovery: connect without TLS."),
    flag(
        "discovery-insecure-skip-tls-verify",
        Kind::Bool,
        "false",
        "Discovery: accept any server certificate.",
    ),
    flag("discovery-cert", Kind::Text, "", "Discovery: client certificate."),
    flag("discovery-key", Kind::Text, "", "Discovery: the certificate's key."),
    flag("discovery-cacert", Kind::Text, "", "Discovery: trusted CAs."),
    flag("discovery-user", Kind::Text, "", "Discovery: user."),
    flag("discovery-password", Kind::Text, "", "Discovery: password."),
    flag(
        "discovery-fallback",
        Kind::OneOf(&["exit", "proxy"]),
        "exit",
        "What to do when discovery fails.",
    )
    .accepted("it belongs to v2 discovery"),
    flag("discovery-proxy", Kind::Text, "", "Proxy to the old discovery service.")
        .refused(DISCOVERY),
    flag("discovery-srv", Kind::Text, "", "DNS domain whose SRV records list the members."),
    flag("discovery-srv-name", Kind::Text, "", "Suffix of the SRV records' name."),
    flag(
        "strict-reconfig-check",
        Kind::Bool,
        "true",
        "Refuse membership changes that would lose the quorum.",
    ),
    flag("pre-vote", Kind::Bool, "true", "Before an election, check whether it can be won."),
    flag(
        "auto-compaction-retention",
        Kind::Text,
        "0",
        "History that automatic compaction keeps; 0 turns it off.",
    ),
    flag(
        "auto-compaction-mode",
        Kind::Text,
        "periodic",
        "Unit of the retention: 'periodic' for hours or a duration, 'revision' for revisions.",
    ),
    flag(
        "v2-deprecation",
        Kind::SomeOf(STAGES),
        "write-only",
        "Phase of the v2 store's deprecation; only write-only-skip-check has an effect.",
    )
    .deprecated(
        "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is \
         enforced, ignoring user input.",
    ),
];
