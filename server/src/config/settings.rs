//! The configuration as the member uses it: typed, checked, with older flag names resolved.

use super::discovery::Discovery;
use super::file::CLIENT_ALLOWED_CN;
use super::flags;
use super::gates::Gates;
use super::member_url::MemberUrl;
use super::values::Values;
use crate::log::{Format, Level, OpenError, Output, Rotation};
use holdfast_core::duration::GoDuration;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How much history automatic compaction keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compaction {
    /// Automatic compaction is off.
    Off,
    /// The history of this duration.
    Periodic(Duration),
    /// The history of this many revisions.
    Revisions(i64),
}

/// The TLS versions that upstream supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// 1.2
    V12,
    /// 1.3
    V13,
}

/// TLS configuration of the client or peer listeners.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TlsConfig {
    /// PEM file with the certificate and its intermediates; empty without TLS.
    pub cert_file: String,
    /// PEM file with the certificate's key.
    pub key_file: String,
    /// PEM file with the trusted CAs for certificates of the other side.
    pub trusted_ca_file: String,
    /// Require a certificate from the other side.
    pub client_cert_auth: bool,
    /// File with revoked certificates.
    pub crl_file: String,
    /// Allowed common names in the other side's certificate; empty allows all.
    pub allowed_cns: Vec<String>,
    /// Allowed host names in the other side's certificate; empty allows all.
    pub allowed_hostnames: Vec<String>,
    /// Generate a certificate if none is configured.
    pub auto: bool,
    /// Cipher suites by Go's names.
    pub cipher_suites: Vec<String>,
    /// Minimum version.
    pub min_version: Option<TlsVersion>,
    /// Maximum version.
    pub max_version: Option<TlsVersion>,
    /// Validity of generated certificates in years.
    pub self_signed_years: u32,
}

impl TlsConfig {
    /// Whether no certificate is configured.
    pub fn is_empty(&self) -> bool {
        self.cert_file.is_empty() && self.key_file.is_empty()
    }

    /// The summary in upstream's log line.
    pub fn summary(&self) -> String {
        format!(
            "cert = {}, key = {}, client-cert=, client-key=, trusted-ca = {}, client-cert-auth = {}, crl-file = {}",
            self.cert_file,
            self.key_file,
            self.trusted_ca_file,
            self.client_cert_auth,
            self.crl_file
        )
    }
}

/// Keep-alive pings on client connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeepAlive {
    /// Minimum time between two pings of a client.
    pub min_time: Duration,
    /// Idle time after which the server pings a client; zero turns this off.
    pub interval: Duration,
    /// Time to wait for the response to a ping; zero waits forever.
    pub timeout: Duration,
}

/// Log configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// The lowest level that is logged.
    pub level: Level,
    /// The format of a line.
    pub format: Format,
    /// The outputs.
    pub outputs: Vec<String>,
    pub(super) rotation: Option<Rotation>,
}

impl LogConfig {
    /// Opens the outputs.
    ///
    /// # Errors
    /// A file or the journal cannot be opened.
    pub fn open(&self) -> Result<Vec<Output>, OpenError> {
        let open = |target: &String| match target.as_str() {
            "default" | "stderr" => Ok(Output::stderr()),
            "stdout" => Ok(Output::stdout()),
            "systemd/journal" => Output::journal(),
            path => Output::file(Path::new(path), self.rotation),
        };
        self.outputs.iter().map(open).collect()
    }

    /// Whether the configuration asks to compress old log files, which isn't supported.
    pub(crate) fn wants_compression(&self) -> bool {
        self.rotation.is_some_and(|rotation| rotation.compress)
    }
}

/// The whole configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "each field is the flag of that name, see --help")]
pub struct Config {
    pub name: String,
    pub data_dir: PathBuf,
    /// `--data-dir` is not set.
    pub is_default_data_dir: bool,
    pub wal_dir: Option<PathBuf>,
    pub snapshot_count: u64,
    pub snapshot_catchup_entries: u64,
    pub heartbeat: Duration,
    pub election: Duration,
    pub initial_election_tick_advance: bool,
    pub listen_peer_urls: Vec<MemberUrl>,
    pub listen_client_urls: Vec<MemberUrl>,
    pub listen_client_http_urls: Vec<MemberUrl>,
    pub listen_metrics_urls: Vec<MemberUrl>,
    pub advertise_peer_urls: Vec<MemberUrl>,
    pub advertise_client_urls: Vec<MemberUrl>,
    pub initial_cluster: String,
    /// `--initial-cluster` is not set.
    pub is_default_initial_cluster: bool,
    pub is_new_cluster: bool,
    pub discovery: Discovery,
    pub initial_cluster_token: String,
    pub max_snapshots: u64,
    pub max_wals: u64,
    pub quota_backend_bytes: i64,
    pub backend_batch_interval: Duration,
    pub backend_batch_limit: usize,
    pub max_txn_ops: usize,
    pub max_request_bytes: usize,
    pub max_concurrent_streams: u32,
    pub keep_alive: KeepAlive,
    pub socket_reuse_port: bool,
    pub socket_reuse_address: bool,
    pub enable_grpc_gateway: bool,
    pub raft_read_timeout: Duration,
    pub raft_write_timeout: Duration,
    pub gates: Gates,
    pub strict_reconfig_check: bool,
    pub pre_vote: bool,
    pub auto_compaction: Compaction,
    pub v2_deprecation: String,
    pub client_tls: TlsConfig,
    pub peer_tls: TlsConfig,
    pub peer_client_cert_file: String,
    pub peer_client_key_file: String,
    pub peer_skip_client_san_verification: bool,
    pub cors: Vec<String>,
    pub host_whitelist: Vec<String>,
    pub auth_token: String,
    pub bcrypt_cost: u32,
    pub auth_token_ttl: Duration,
    pub extensive_metrics: bool,
    pub log_level: Level,
    pub warning_unary_request: Duration,
    pub warning_apply: Duration,
    pub corrupt_check_time: Duration,
    pub compact_hash_check_time: Duration,
    pub compaction_batch_limit: usize,
    pub compaction_sleep_interval: Duration,
    pub watch_progress_notify_interval: Duration,
    pub bootstrap_defrag_threshold_megabytes: u64,
    pub max_learners: usize,
    pub downgrade_check_time: Duration,
    pub force_new_cluster: bool,
    pub unsafe_no_fsync: bool,
}

/// Raft counts heartbeats, so the rest of a timeout has no effect.
fn whole_ticks(timeout: Duration, tick: Duration) -> Duration {
    let ticks = timeout.as_millis() / tick.as_millis().max(1);
    tick * u32::try_from(ticks).unwrap_or(u32::MAX)
}

impl Config {
    /// Timeout of a request: 5 s plus two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election
    }

    /// The election timeout in heartbeats.
    pub(crate) fn election_ticks(&self) -> u32 {
        u32::try_from(self.election.as_millis() / self.heartbeat.as_millis().max(1))
            .unwrap_or(u32::MAX)
    }

    /// Maximum size of a received message: `--max-request-bytes` plus 512 KiB.
    pub fn max_receive_bytes(&self) -> usize {
        self.max_request_bytes.saturating_add(512 * 1024)
    }

    /// The default of `--initial-cluster` if only the name is set.
    pub(crate) fn initial_cluster_from_name(&self) -> String {
        let name = if self.name.is_empty() { super::check::DEFAULT_NAME } else { &self.name };
        let pairs: Vec<String> =
            self.advertise_peer_urls.iter().map(|url| format!("{name}={url}")).collect();
        pairs.join(",")
    }
}

/// Default of `--backend-batch-interval` in nanoseconds.
const BATCH_INTERVAL: GoDuration = GoDuration(100_000_000);

/// Builds the configuration from checked values.
#[expect(clippy::too_many_lines, reason = "one line per flag")]
pub(super) fn config(values: &Values, unary: GoDuration) -> Config {
    let name = values.text("name");
    let data_dir = values.text("data-dir");
    let or = |name: &str, default: GoDuration| match values.duration(name) {
        GoDuration(0) => default.to_std(),
        given => given.to_std(),
    };
    let time = |name: &str| values.duration(name).to_std();
    let millis = |name: &str| Duration::from_millis(values.number(name, u64::MAX));
    let default_cluster = flags::find("initial-cluster").map_or("", |flag| flag.default);
    let initial_cluster = values.text("initial-cluster");
    Config {
        is_default_data_dir: data_dir.is_empty(),
        data_dir: if data_dir.is_empty() { format!("{name}.etcd") } else { data_dir }.into(),
        wal_dir: Some(values.text("wal-dir")).filter(|dir| !dir.is_empty()).map(PathBuf::from),
        snapshot_count: values.number("snapshot-count", u64::MAX),
        snapshot_catchup_entries: match values.is_set("snapshot-catchup-entries")
            || values.is_set("experimental-snapshot-catchup-entries")
        {
            true => values.number("snapshot-catchup-entries", u64::MAX),
            false => 5_000,
        },
        heartbeat: millis("heartbeat-interval"),
        election: whole_ticks(millis("election-timeout"), millis("heartbeat-interval")),
        initial_election_tick_advance: values.is_on("initial-election-tick-advance"),
        listen_peer_urls: values.urls("listen-peer-urls"),
        listen_client_urls: values.urls("listen-client-urls"),
        listen_client_http_urls: values.urls("listen-client-http-urls"),
        listen_metrics_urls: values.urls("listen-metrics-urls"),
        advertise_peer_urls: values.urls("initial-advertise-peer-urls"),
        advertise_client_urls: values.urls("advertise-client-urls"),
        is_default_initial_cluster: initial_cluster == default_cluster,
        initial_cluster,
        discovery: Discovery::of(values),
        is_new_cluster: values.text("initial-cluster-state") == "new",
        initial_cluster_token: values.text("initial-cluster-token"),
        max_snapshots: values.number("max-snapshots", u64::MAX),
        max_wals: values.number("max-wals", u64::MAX),
        quota_backend_bytes: values.number("quota-backend-bytes", i64::MAX),
        backend_batch_interval: or("backend-batch-interval", BATCH_INTERVAL),
        backend_batch_limit: match values.number("backend-batch-limit", usize::MAX) {
            0 | usize::MAX => 10_000,
            limit => limit,
        },
        max_txn_ops: values.number("max-txn-ops", usize::MAX),
        max_request_bytes: values.number("max-request-bytes", usize::MAX),
        max_concurrent_streams: values.number("max-concurrent-streams", u32::MAX),
        keep_alive: KeepAlive {
            min_time: time("grpc-keepalive-min-time"),
            interval: time("grpc-keepalive-interval"),
            timeout: time("grpc-keepalive-timeout"),
        },
        socket_reuse_port: values.is_on("socket-reuse-port"),
        socket_reuse_address: values.is_on("socket-reuse-address"),
        enable_grpc_gateway: !values.is_set("enable-grpc-gateway")
            || values.is_on("enable-grpc-gateway"),
        raft_read_timeout: time("raft-read-timeout"),
        raft_write_timeout: time("raft-write-timeout"),
        gates: values.gates(),
        strict_reconfig_check: values.is_on("strict-reconfig-check"),
        pre_vote: values.is_on("pre-vote"),
        auto_compaction: Compaction::Off,
        v2_deprecation: match values.text("v2-deprecation").as_str() {
            kept @ "write-only-skip-check" => kept.to_owned(),
            _ => "write-only".to_owned(),
        },
        client_tls: tls(values, ""),
        peer_tls: tls(values, "peer-"),
        peer_client_cert_file: values.text("peer-client-cert-file"),
        peer_client_key_file: values.text("peer-client-key-file"),
        peer_skip_client_san_verification: values.is_on("peer-skip-client-san-verification"),
        cors: values.texts("cors"),
        host_whitelist: values.texts("host-whitelist"),
        auth_token: values.text("auth-token"),
        bcrypt_cost: values.number("bcrypt-cost", u32::MAX),
        auth_token_ttl: Duration::from_secs(values.number("auth-token-ttl", u64::MAX)),
        extensive_metrics: values.text("metrics") == "extensive",
        log_level: Level::parse(&values.text("log-level")).unwrap_or(Level::Info),
        warning_unary_request: unary.to_std(),
        warning_apply: time("warning-apply-duration"),
        corrupt_check_time: time("corrupt-check-time"),
        compact_hash_check_time: time("compact-hash-check-time"),
        compaction_batch_limit: match values.number("compaction-batch-limit", usize::MAX) {
            0 => 1_000,
            limit => limit,
        },
        compaction_sleep_interval: or("compaction-sleep-interval", GoDuration(10_000_000)),
        watch_progress_notify_interval: time("watch-progress-notify-interval"),
        bootstrap_defrag_threshold_megabytes: values
            .number("bootstrap-defrag-threshold-megabytes", u64::MAX),
        max_learners: values.number("max-learners", usize::MAX),
        downgrade_check_time: or("downgrade-check-time", GoDuration(5_000_000_000)),
        force_new_cluster: values.is_on("force-new-cluster"),
        unsafe_no_fsync: values.is_on("unsafe-no-fsync"),
        name,
    }
}

fn tls(values: &Values, prefix: &str) -> TlsConfig {
    let text = |name: &str| values.text(&format!("{prefix}{name}"));
    let texts = |name: &str| values.texts(&format!("{prefix}{name}"));
    let is_on = |name: &str| values.is_on(&format!("{prefix}{name}"));
    let version = |name: &str| match values.text(name).as_str() {
        "TLS1.2" => Some(TlsVersion::V12),
        "TLS1.3" => Some(TlsVersion::V13),
        _ => None,
    };
    let of_peers = !prefix.is_empty();
    let hostnames = if of_peers { "cert-allowed-hostname" } else { "client-cert-allowed-hostname" };
    TlsConfig {
        cert_file: text("cert-file"),
        key_file: text("key-file"),
        trusted_ca_file: text("trusted-ca-file"),
        client_cert_auth: is_on("client-cert-auth"),
        crl_file: if of_peers { text("crl-file") } else { text("client-crl-file") },
        allowed_cns: values.texts(if of_peers {
            "peer-cert-allowed-cn"
        } else {
            CLIENT_ALLOWED_CN
        }),
        allowed_hostnames: texts(hostnames),
        auto: is_on("auto-tls"),
        cipher_suites: values.texts("cipher-suites"),
        min_version: version("tls-min-version"),
        max_version: version("tls-max-version"),
        self_signed_years: values.number("self-signed-cert-validity", u32::MAX),
    }
}

/// The retention of automatic compaction. A whole number means hours or revisions; otherwise it is
/// a duration.
///
/// # Errors
/// It is neither; with upstream's text.
pub(super) fn compaction(values: &Values) -> Result<Compaction, super::ConfigError> {
    let text = values.text("auto-compaction-retention");
    let text = if text.is_empty() { "0" } else { &text };
    let by_revision = values.text("auto-compaction-mode") == "revision";
    let found = match text.parse::<i64>() {
        Ok(number) if number >= 0 && by_revision => Compaction::Revisions(number),
        Ok(number) if number >= 0 => {
            Compaction::Periodic(Duration::from_secs(number.unsigned_abs().saturating_mul(3600)))
        }
        _ => match GoDuration::parse(text) {
            Ok(GoDuration(nanos)) if by_revision => Compaction::Revisions(nanos),
            Ok(time) => Compaction::Periodic(time.to_std()),
            Err(_) => {
                let why =
                    format!("error parsing CompactionRetention: time: invalid duration {text:?}");
                return Err(super::ConfigError::Invalid(why));
            }
        },
    };
    Ok(match found {
        Compaction::Periodic(time) if time.is_zero() => Compaction::Off,
        Compaction::Revisions(..=0) => Compaction::Off,
        other => other,
    })
}
