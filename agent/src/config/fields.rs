//! A table of all fields of agent.yaml: the kind of value, and a valid example.

use super::{Crontab, Format, RecoveryRecipient, Size, values};
use holdfast_policies::{duration, zone::Zone};

/// A field.
#[derive(Clone, Copy)]
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) form: Form,
    /// The example, as it is written after the colon.
    pub(super) example: &'static str,
    /// Whether the field is required.
    pub(super) needed: bool,
}

/// The kind of a field's value.
#[derive(Clone, Copy)]
pub(super) enum Form {
    /// A section with fields of its own.
    Section(&'static [Field]),
    /// A list of such sections.
    Sections(&'static [Field]),
    /// A list of texts. A single text counts as a list of one.
    Texts,
    /// A whole number.
    Number,
    /// A single value, with a function that checks it and gives the reason if it is wrong.
    Value(fn(&str) -> Result<(), String>),
}

const fn section(name: &'static str, fields: &'static [Field], example: &'static str) -> Field {
    Field { name, form: Form::Section(fields), example, needed: false }
}

const fn value(
    name: &'static str,
    check: fn(&str) -> Result<(), String>,
    example: &'static str,
) -> Field {
    Field { name, form: Form::Value(check), example, needed: false }
}

const fn number(name: &'static str, example: &'static str) -> Field {
    Field { name, form: Form::Number, example, needed: false }
}

const fn texts(name: &'static str, example: &'static str) -> Field {
    Field { name, form: Form::Texts, example, needed: false }
}

const fn needed(field: Field) -> Field {
    Field { needed: true, ..field }
}

pub(super) const FILE: &[Field] = &[
    needed(section("etcd", ETCD, "{endpoints: [\"https://127.0.0.1:2379\"], caFile: …}")),
    needed(section("vault", VAULT, "{url: \"s3://backups/production\", encryptionConfig: …}")),
    section("schedule", SCHEDULE, ""),
    section("revisionLog", REVISION_LOG, ""),
    section("controlPlane", CONTROL_PLANE, ""),
    section("retention", RETENTION, ""),
    section("prune", PRUNE, ""),
    section("drill", DRILL, ""),
    section("hooks", HOOKS, ""),
    section("spool", SPOOL, ""),
    value("stateDirectory", text, "/var/lib/holdfast"),
    value("listen", address, "127.0.0.1:9979"),
    section("log", LOG, ""),
    value("shutdownGrace", time, "30s"),
];

const ETCD: &[Field] = &[
    needed(texts("endpoints", "[\"https://127.0.0.1:2379\"]")),
    value("caFile", text, "/etc/kubernetes/pki/etcd/ca.crt"),
    value("certFile", text, "/etc/kubernetes/pki/etcd/healthcheck-client.crt"),
    value("keyFile", text, "/etc/kubernetes/pki/etcd/healthcheck-client.key"),
    value("serverName", text, "etcd.example.com"),
    value("user", text, "root"),
    value("passwordFile", text, "etcd-password"),
    value("requestTimeout", time, "10s"),
    value("snapshotTimeout", time, "1h"),
    value("stallTimeout", time, "1m"),
    value("wholeReading", time, "1d"),
    value("hashTimeout", time, "10m"),
    value("ignoreV2Keys", switch, "false"),
];

const VAULT: &[Field] = &[
    needed(value("url", text, "s3://backups/production, or file:///srv/vault")),
    texts("replicas", "[\"az://backups/production\"]"),
    value("clusterId", text, "production"),
    value("encryptionConfig", text, "encryption.yaml"),
    value("recoveryRecipient", recipient, "HFPUB-…, as `holdfast vault recovery-key` prints it"),
    value("sealing", sealing, "sealed"),
    texts("sensitivePrefixes", "[/registry/secrets/]"),
    value("uploadLimit", size, "50MiB"),
    number("compressionLevel", "3"),
    section("objectLock", OBJECT_LOCK, ""),
];

const OBJECT_LOCK: &[Field] = &[
    needed(value("period", time, "30d")),
    value("mode", lock_mode, "compliance"),
    texts("stores", "[\"s3://backups/production\"]"),
];

const SCHEDULE: &[Field] = &[
    value("rounds", crontab, "\"@hourly\" or \"0 */6 * * *\""),
    value("timeZone", zone, "Europe/Berlin"),
    value("jitter", time, "10m"),
    value("retryAfter", time, "30s"),
    value("longestRetry", time, "15m"),
];

const REVISION_LOG: &[Field] = &[
    value("recoveryPoint", time, "5s"),
    value("window", time, "1d"),
    value("spoolLimit", size, "2GiB"),
];

const CONTROL_PLANE: &[Field] = &[
    texts("paths", "[/etc/haproxy/haproxy.cfg]"),
    texts("exclude", "[/etc/kubernetes/pki/ca.key]"),
    value("root", text, "/host"),
    value("node", text, "cp1"),
];

const RETENTION: &[Field] = &[
    number("last", "3"),
    value("within", time, "12h"),
    number("hourly", "24"),
    number("daily", "7"),
    number("weekly", "5"),
    number("monthly", "12"),
    number("yearly", "1"),
    value("lineages", time, "30d"),
];

const PRUNE: &[Field] = &[value("enabled", switch, "true"), value("grace", time, "72h")];

const DRILL: &[Field] = &[
    needed(value("schedule", crontab, "\"30 4 * * *\"")),
    value("serverBinary", text, "/usr/local/bin/etcd"),
    value("apiServerBinary", text, "/usr/local/bin/kube-apiserver"),
    value("encryptionConfig", text, "/etc/kubernetes/enc/enc.yaml"),
    value("directory", text, "/var/lib/holdfast/drills"),
    value("timeout", time, "1h"),
];

const HOOKS: &[Field] = &[
    value("url", text, "https://hooks.example.com/holdfast"),
    value("urlFile", text, "hook-url"),
    value("format", hook_format, "slack"),
    value("routingKeyFile", text, "pagerduty-key"),
    value("headersFile", text, "hook-headers"),
    value("caFile", text, "hook-ca.crt"),
    texts("command", "[/usr/local/bin/page, --team, ops]"),
    value("timeout", time, "10s"),
    number("afterFailures", "1"),
    number("deletions", "100"),
    Field {
        name: "receivers",
        form: Form::Sections(RECEIVER),
        example: "[{format: slack, urlFile: slack-url}]",
        needed: false,
    },
    section("heartbeat", HEARTBEAT, ""),
    value("interval", time, "1m"),
];

const RECEIVER: &[Field] = &[
    value("format", hook_format, "slack"),
    value("name", text, "ops"),
    value("url", text, "http://alertmanager.example.com:9093"),
    value("urlFile", text, "hook-url"),
    value("routingKeyFile", text, "pagerduty-key"),
    value("headersFile", text, "hook-headers"),
    value("caFile", text, "hook-ca.crt"),
];

const HEARTBEAT: &[Field] = &[
    value("url", text, "https://status.example.com/ping/{host}"),
    value("urlFile", text, "heartbeat-url"),
    value("headersFile", text, "hook-headers"),
    value("caFile", text, "hook-ca.crt"),
];

const SPOOL: &[Field] =
    &[value("directory", text, "/var/lib/holdfast/spool"), value("sizeLimit", size, "16GiB")];

const LOG: &[Field] = &[value("format", log_format, "text"), value("level", text, "info")];

fn text(_: &str) -> Result<(), String> {
    Ok(())
}

fn time(value: &str) -> Result<(), String> {
    if value != "0" && value.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!(
            "{value} has no unit: write {value}s for seconds or {value}m for minutes"
        ));
    }
    duration::parse(value).map(drop).map_err(|error| error.to_string())
}

fn size(value: &str) -> Result<(), String> {
    value.parse::<Size>().map(drop).map_err(|error| error.to_string())
}

fn switch(value: &str) -> Result<(), String> {
    values::switched(value).map(drop)
}

fn crontab(value: &str) -> Result<(), String> {
    Crontab::try_from(value.to_owned()).map(drop).map_err(|error| error.to_string())
}

fn zone(value: &str) -> Result<(), String> {
    value.parse::<Zone>().map(drop).map_err(|error| error.to_string())
}

fn address(value: &str) -> Result<(), String> {
    values::listen_address(value).map(drop)
}

fn recipient(value: &str) -> Result<(), String> {
    RecoveryRecipient::try_from(value.to_owned()).map(drop).map_err(|error| error.to_string())
}

fn sealing(value: &str) -> Result<(), String> {
    one_of(value, &["sealed", "none"])
}

fn lock_mode(value: &str) -> Result<(), String> {
    one_of(value, &["compliance", "governance"])
}

fn hook_format(value: &str) -> Result<(), String> {
    one_of(value, &Format::ALL.map(Format::name))
}

fn log_format(value: &str) -> Result<(), String> {
    one_of(value, &["text", "json"])
}

fn one_of(value: &str, known: &[&str]) -> Result<(), String> {
    let right = known.contains(&value);
    if right { Ok(()) } else { Err(format!("write {}", known.join(" or "))) }
}

/// The field that a misspelt name probably means: the same letters, or a few different ones.
pub(super) fn nearest(name: &str, fields: &'static [Field]) -> Option<&'static str> {
    let plain = |text: &str| -> String {
        text.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_lowercase()
    };
    let name = plain(name);
    let names = fields.iter().map(|field| field.name);
    let near = names.map(|known| (distance(&name, &plain(known)), known)).min()?;
    let few = 1 + near.1.len() / 5;
    (near.0 <= few).then_some(near.1)
}

/// The number of letters that must be inserted, deleted or changed.
fn distance(one: &str, other: &str) -> usize {
    let other: Vec<char> = other.chars().collect();
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (at, letter) in one.chars().take(64).enumerate() {
        let mut diagonal = row[0];
        row[0] = at + 1;
        for (index, expected) in other.iter().enumerate() {
            let changed = diagonal + usize::from(letter != *expected);
            diagonal = row[index + 1];
            row[index + 1] = changed.min(row[index] + 1).min(diagonal + 1);
        }
    }
    row[other.len()]
}
