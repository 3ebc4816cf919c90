//! A table of all fields of agent.yaml: the kind of value, a valid example, and the meaning.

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
    /// Whether the example is the default.
    pub(super) is_default: bool,
    /// The meaning, for the manual.
    pub(super) about: &'static str,
}

impl Field {
    pub(super) const fn new(name: &'static str, form: Form, example: &'static str) -> Field {
        Field { name, form, example, needed: false, is_default: false, about: "" }
    }

    const fn by_default(self) -> Field {
        Field { is_default: true, ..self }
    }

    const fn about(self, about: &'static str) -> Field {
        Field { about, ..self }
    }
}

/// The kind of a field's value.
#[derive(Clone, Copy)]
pub(super) enum Form {
    /// A section with fields of its own.
    Section(&'static [Field]),
    /// A list of sections with these fields.
    Sections(&'static [Field]),
    /// A list of texts. A single text counts as a list of one.
    Texts,
    /// A whole number.
    Number,
    /// A single value, with a function that checks it and gives the reason if it is wrong.
    Value(fn(&str) -> Result<(), String>),
}

const fn section(name: &'static str, fields: &'static [Field], example: &'static str) -> Field {
    Field::new(name, Form::Section(fields), example)
}

const fn value(
    name: &'static str,
    check: fn(&str) -> Result<(), String>,
    example: &'static str,
) -> Field {
    Field::new(name, Form::Value(check), example)
}

const fn number(name: &'static str, example: &'static str) -> Field {
    Field::new(name, Form::Number, example)
}

const fn texts(name: &'static str, example: &'static str) -> Field {
    Field::new(name, Form::Texts, example)
}

const fn needed(field: Field) -> Field {
    Field { needed: true, ..field }
}

pub(super) const FILE: &[Field] = &[
    needed(section("etcd", ETCD, "{endpoints: [\"https://127.0.0.1:2379\"], caFile: …}"))
        .about("The cluster to back up."),
    needed(section("vault", VAULT, "{url: \"s3://backups/production\", encryptionConfig: …}"))
        .about("Where the backups go, and how they are encrypted."),
    section("schedule", SCHEDULE, "").about("When the agent takes snapshots."),
    section("revisionLog", REVISION_LOG, "").about(
        "The daemon stores every revision between snapshots, unless this is `false` or `null`.",
    ),
    section("controlPlane", CONTROL_PLANE, "").about(
        "With this section, the agent stores the node's CAs, manifests and encryption keys. \
         Whoever has the vault's key can then take over the cluster.",
    ),
    section("retention", RETENTION, "").about(
        "A snapshot is kept if any rule of any node keeps it. Without this section, the agent \
         follows the other nodes, or else the vault's record. The default is the last 24, 24 \
         hourly, 7 daily, 5 weekly and 12 monthly snapshots, and all that were there before.",
    ),
    section("prune", PRUNE, "").about("How the agent deletes what it does not keep."),
    section("drill", DRILL, "").about("The daemon runs drills, unless this is `false` or `null`."),
    section("hooks", HOOKS, "")
        .about("Notifications when the cluster is no longer protected, and when it is again."),
    section("care", CARE, "").about("When the agent runs `holdfast reclaim`."),
    section("run", RUN, "").about("How `holdfast run` begins and recovers the cluster."),
    section("spool", SPOOL, "")
        .about("Where a snapshot is buffered during a backup, encrypted with a key in memory."),
    value("stateDirectory", text, "/var/lib/holdfast").by_default().about(
        "Where the agent remembers the vault's newest commit, so that it notices a store that \
         was rolled back.",
    ),
    value("listen", address, "127.0.0.1:9979").about(
        "The address for `/metrics`, `/healthz` and `/livez`, such as `127.0.0.1:9979`. Without \
         it, no port is opened.",
    ),
    section("log", LOG, "").about("The agent's log on standard error."),
    value("shutdownGrace", time, "30s")
        .by_default()
        .about("How long a running backup may continue after a stop or a reload."),
];

const ETCD: &[Field] = &[
    needed(texts("endpoints", "[\"https://127.0.0.1:2379\"]")).about(
        "A list of client URLs. Among several members, the agent prefers a healthy follower.",
    ),
    value("caFile", text, "/etc/kubernetes/pki/etcd/ca.crt").about(
        "The only CA that is trusted for etcd. Certificates are read again for each backup.",
    ),
    value("certFile", text, "/etc/kubernetes/pki/etcd/healthcheck-client.crt")
        .about("The client certificate."),
    value("keyFile", text, "/etc/kubernetes/pki/etcd/healthcheck-client.key")
        .about("Its private key."),
    value("serverName", text, "etcd.example.com")
        .about("The name in etcd's certificate, if it is not the endpoint's host."),
    value("user", text, "root").about(
        "A user with the role `root`. A password works only while etcd has a quorum; a \
         certificate with the common name `root` needs none.",
    ),
    value("passwordFile", text, "etcd-password").about("A file with that user's password."),
    value("insecureSkipTlsVerify", switch, "false")
        .by_default()
        .about("Accept any server certificate."),
    value("dialTimeout", time, "5s").by_default().about("Time limit for connecting."),
    value("requestTimeout", time, "10s").by_default().about("Time limit for an ordinary request."),
    value("snapshotTimeout", time, "1h")
        .by_default()
        .about("Time limit for receiving a snapshot, at most 4h."),
    value("stallTimeout", time, "1m").by_default().about("The longest pause within a snapshot."),
    value("wholeReading", time, "1d").by_default().about(
        "How often a backup reads the whole database, instead of the revision log. `0s` means \
         always.",
    ),
    value("hashTimeout", time, "10m")
        .by_default()
        .about("Time limit for HashKV, which reads the member's whole database."),
    value("ignoreV2Keys", switch, "false")
        .by_default()
        .about("Accept keys of the v2 API, which no backup contains."),
];

const VAULT: &[Field] = &[
    needed(value("url", text, "s3://backups/production, or file:///srv/vault"))
        .about("A directory, or an `s3://`, `az://` or `gs://` address."),
    texts("replicas", "[\"az://backups/production\"]")
        .about("A list of up to four further addresses that get a copy of everything."),
    value("clusterId", text, "production")
        .about("The cluster's name or id, if the vault holds several clusters."),
    value("encryptionConfig", text, "encryption.yaml")
        .about("The key file. Its first provider encrypts, and all providers decrypt."),
    value("recoveryRecipient", recipient, "HFPUB-…, as `holdfast vault recovery-key` prints it")
        .about(
            "The public half of a recovery key, which lets backups continue while the KMS is down. \
         Do not publish it: it is enough to forge a vault that the recovery key opens.",
        ),
    value("sealing", sealing, "sealed")
        .by_default()
        .about("Write `none` for a vault that was created without encryption."),
    texts("sensitivePrefixes", "[/registry/secrets/]")
        .by_default()
        .about("Keys below these prefixes are neither compressed nor stored together with others."),
    value("uploadLimit", size, "50MiB").about("The most bytes per second, such as `50MiB`."),
    number("compressionLevel", "3").by_default().about("The zstd level, 1 to 19."),
    section("objectLock", OBJECT_LOCK, "").about(
        "With this section, the agent extends the S3 object locks of all that a kept snapshot \
         needs.",
    ),
];

const OBJECT_LOCK: &[Field] = &[
    needed(value("period", time, "30d")).about("How far ahead locks are set, 10s to 400d."),
    value("mode", lock_mode, "compliance")
        .by_default()
        .about("Either `governance`, or `compliance`, whose locks nobody can lift."),
    texts("stores", "[\"s3://backups/production\"]")
        .about("The addresses to lock. The default is every store on S3."),
];

const SCHEDULE: &[Field] = &[
    value("rounds", crontab, "\"@hourly\" or \"0 */6 * * *\"")
        .about("A crontab line. The default is `\"@hourly\"`."),
    value("timeZone", zone, "Europe/Berlin")
        .about("The IANA time zone of all schedules. The default is UTC."),
    value("jitter", time, "10m")
        .by_default()
        .about("Each machine delays its snapshots by up to this time."),
    value("retryAfter", time, "30s")
        .by_default()
        .about("The pause after a failed backup. It doubles with each failure."),
    value("longestRetry", time, "15m").by_default().about("The longest such pause."),
];

const REVISION_LOG: &[Field] = &[
    value("recoveryPoint", time, "5s")
        .by_default()
        .about("The time between two uploads, and so about the RPO; 1s to 10m."),
    value("window", time, "35d").about(
        "How far back every revision can be restored: at most 400d, or 35d in a vault without \
         packs. If nodes differ, the longest window applies. The default is the vault's, or 35d.",
    ),
    value("spoolLimit", size, "2GiB")
        .by_default()
        .about("How much may wait in the state directory while the store is down."),
];

const CONTROL_PLANE: &[Field] = &[
    texts("paths", "[/etc/haproxy/haproxy.cfg]")
        .about("Further files and directories, as absolute paths."),
    texts("exclude", "[/etc/kubernetes/pki/ca.key]")
        .about("Files and directories to leave out, also as patterns."),
    value("root", text, "/host").about("In a container, where the node's directories are mounted."),
    value("node", text, "cp1").about(
        "The node's name in the vault. The default is that of its etcd pod, or the host name.",
    ),
];

const RETENTION: &[Field] = &[
    number("last", "24").by_default().about("Keep this many of the newest snapshots."),
    value("within", time, "12h").about("Keep all snapshots up to this age."),
    number("hourly", "24").about("Keep one snapshot for each of this many hours."),
    number("daily", "7").about("The same for days."),
    number("weekly", "5").about("The same for weeks."),
    number("monthly", "12").about("The same for months."),
    number("yearly", "1").about("The same for years."),
    value("lineages", time, "30d").by_default().about(
        "How long the last state of an earlier timeline is kept, for example after a restore.",
    ),
];

const PRUNE: &[Field] = &[
    value("enabled", switch, "true")
        .by_default()
        .about("With `false`, only `holdfast vault prune` deletes anything."),
    value("grace", time, "72h").about(
        "The time between marking a file for deletion and deleting it, at least 1h. If nodes \
         differ, the longest time applies. The default is 72h or, without `retention`, that of \
         the other nodes.",
    ),
];

const DRILL: &[Field] = &[
    value("schedule", crontab, "\"30 4 * * *\"").by_default().about("A crontab line."),
    value("serverBinary", text, "/usr/local/bin/etcd")
        .about("The etcd to start instead of the bundled server."),
    value("apiServerBinary", text, "/usr/local/bin/kube-apiserver").about(
        "A kube-apiserver to start on the restored data. Under systemd it needs the drop-in \
         `drill-api-server.conf`.",
    ),
    value("encryptionConfig", text, "/etc/kubernetes/enc/enc.yaml").about(
        "The API server's key file, which must decrypt every value. The default is the copy in \
         the vault.",
    ),
    value("directory", text, "/var/lib/holdfast/drills").about(
        "Where the restored database lies, unencrypted, during a drill. The default is `drills` \
         in the state directory.",
    ),
    value("timeout", time, "1h").by_default().about("A drill that takes longer has failed."),
];

const HOOKS: &[Field] = &[
    value("url", text, "https://hooks.example.com/holdfast")
        .about("The address of a webhook. In every URL, `{host}` stands for this machine's name."),
    value("urlFile", text, "hook-url").about("A file with the URL, if that is a secret."),
    value("format", hook_format, "slack").about(
        "`slack`, `discord`, `teams`, `pagerduty`, `alertmanager` or `healthchecks`. The \
         default is Holdfast's own JSON.",
    ),
    value("routingKeyFile", text, "pagerduty-key")
        .about("A file with PagerDuty's integration key."),
    value("headersFile", text, "hook-headers")
        .about("A file of mode 0600 with one `Name: value` on each line."),
    value("caFile", text, "hook-ca.crt").about("The CA to trust instead of the system's."),
    texts("command", "[/usr/local/bin/page, --team, ops]").about(
        "A program and its arguments. It gets the JSON on standard input, and runs without a \
         shell and without the stores' credentials.",
    ),
    value("timeout", time, "10s").by_default().about("Time limit for one attempt, 1s to 5m."),
    number("afterFailures", "1")
        .by_default()
        .about("How many backups must fail in a row before a notification."),
    number("deletions", "100").about(
        "Also notify when a namespace, a CRD, or this many objects in a minute are deleted. \
         This needs the revision log.",
    ),
    Field::new("receivers", Form::Sections(RECEIVER), "[{format: slack, urlFile: slack-url}]")
        .about("A list of up to 16 further webhooks."),
    section("heartbeat", HEARTBEAT, "")
        .about("A URL that gets a GET request while the cluster is protected."),
    value("interval", time, "1m")
        .by_default()
        .about("The time between two heartbeats, or two calls of Alertmanager or Healthchecks."),
];

const RECEIVER: &[Field] = &[
    value("format", hook_format, "slack").about("As above."),
    value("name", text, "ops").about("A unique name for the log. The default is the format."),
    value("url", text, "http://alertmanager.example.com:9093").about("As above."),
    value("urlFile", text, "hook-url").about("As above."),
    value("routingKeyFile", text, "pagerduty-key").about("As above."),
    value("headersFile", text, "hook-headers").about("As above."),
    value("caFile", text, "hook-ca.crt").about("As above."),
];

const HEARTBEAT: &[Field] = &[
    value("url", text, "https://status.example.com/ping/{host}").about("As above."),
    value("urlFile", text, "heartbeat-url").about("As above."),
    value("headersFile", text, "hook-headers").about("As above."),
    value("caFile", text, "hook-ca.crt").about("As above."),
];

const SPOOL: &[Field] = &[
    value("directory", text, "/var/lib/holdfast/spool")
        .about("The default is the state directory."),
    value("sizeLimit", size, "16GiB").by_default().about("A larger snapshot is refused."),
];

const CARE: &[Field] = &[
    value("reclaim", crontab, "\"0 2 * * 0\"").about("A schedule. By default there is none."),
    value("onNoSpace", switch, "true").about(
        "Also reclaim at the alarm NOSPACE, and at most hourly when 85 % of the quota is used. \
         The default is false, but true under `holdfast run`.",
    ),
    value("dataDir", text, "/var/lib/etcd").about(
        "The data directory of this machine's member, to check its free disk space. The default \
         comes from etcd's manifest or unit.",
    ),
    value("quota", size, "8GiB").about("The quota to assume for members that do not report one."),
];

const RUN: &[Field] = &[
    value("installation", text, "shop/etcd").about(
        "A name that no other cluster has. Volumes and the vault record it. The default is the \
         peer URL of the lowest name in `--initial-cluster`.",
    ),
    value("recovery", recovery, "automatic")
        .by_default()
        .about("With `ask`, a lost quorum waits for `holdfast member recover`."),
    value("maxAge", time, "1d").about("A backup older than this is not restored automatically."),
    value("rootPasswordFile", text, "root-password").about(
        "A new cluster begins with authentication on, and this password for `root`. In a running \
         cluster without authentication, the next member that starts switches it on.",
    ),
    value("serverBinary", text, "/usr/local/bin/etcd").about(
        "The path of [upstream's etcd](appliance.md#upstreams-etcd), which then runs in place of \
         the bundled server.",
    ),
    section("restoreFrom", RESTORE_FROM, "")
        .about("The data of a new installation. It counts only if the vault has never had data."),
];

const RESTORE_FROM: &[Field] = &[
    value("file", text, "snapshot.db").about("A snapshot file on the member with the lowest name."),
    value("url", text, "s3://backups/production").about(
        "Another vault to restore from. It is only read, with the credentials of `vault.url`.",
    ),
    value("encryptionConfig", text, "production.yaml")
        .about("Its key file. The default is `vault.encryptionConfig`."),
    value("clusterId", text, "production").about("The cluster, if that vault holds several."),
];

const LOG: &[Field] = &[
    value("format", log_format, "text").by_default().about("`text` or `json`."),
    value("level", text, "info").by_default().about(
        "`error`, `warn`, `info`, `debug`, `trace`, or a filter such as `holdfast_vault=debug`.",
    ),
];

fn text(_: &str) -> Result<(), String> {
    Ok(())
}

fn time(value: &str) -> Result<(), String> {
    if value != "0" && value.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!(
            "{value} has no unit: write {value}s for seconds or {value}min for minutes"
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

fn recovery(value: &str) -> Result<(), String> {
    one_of(value, &["automatic", "ask"])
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
    let near = names.map(|known| (strsim::levenshtein(&name, &plain(known)), known)).min()?;
    let few = 1 + near.1.len() / 5;
    (near.0 <= few).then_some(near.1)
}
