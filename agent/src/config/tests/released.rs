//! Configurations that a released version read must always give the same values.
//!
//! The files are `tests/data/released/config/NAME.yaml`, each with `NAME.values` beside it, one
//! line for each field. To add one, run this test with HOLDFAST_WRITE_RELEASED=1 on the release's
//! source. It never overwrites a file.

use super::*;
use std::fmt::Debug;

/// The path that each file is read as.
const PLACE: &str = "/etc/holdfast/agent.yaml";

#[test]
fn released_configurations_give_the_same_values() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/released/config");
    let mut count = 0;
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|extension| extension != "yaml") {
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        let config = Config::parse(&text, Path::new(PLACE));
        let config = config.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let beside = path.with_extension("values");
        if std::env::var_os("HOLDFAST_WRITE_RELEASED").is_some() && !beside.exists() {
            std::fs::write(&beside, values(&config).join("\n") + "\n").unwrap();
        }
        let then = std::fs::read_to_string(beside).unwrap();
        let now = values(&config);
        // A policy that omits `last` keeps more than it did, on purpose.
        for line in then.replace("retention.last: 0", "retention.last: 24").lines() {
            assert!(now.iter().any(|have| have == line), "{}: {line}\n{now:#?}", path.display());
        }
        count += 1;
    }
    assert!(count >= 4, "{count} files");
}

fn values(config: &Config) -> Vec<String> {
    let mut lines = Vec::new();
    let mut add = |field: &str, value: &dyn Debug| lines.push(format!("{field}: {value:?}"));
    let Config { etcd, vault, schedule, retention, prune, drill, spool, .. } = config;
    add("etcd.endpoints", &etcd.endpoints);
    add("etcd.caFile", &etcd.ca_file);
    add("etcd.certFile", &etcd.cert_file);
    add("etcd.keyFile", &etcd.key_file);
    add("etcd.serverName", &etcd.server_name);
    add("etcd.user", &etcd.user);
    add("etcd.passwordFile", &etcd.password_file);
    add("etcd.requestTimeout", &etcd.request_timeout);
    add("etcd.snapshotTimeout", &etcd.snapshot_timeout);
    add("etcd.stallTimeout", &etcd.stall_timeout);
    add("etcd.hashTimeout", &etcd.hash_timeout);
    add("etcd.wholeReading", &etcd.whole_reading);
    add("vault.url", &vault.url);
    add("vault.clusterId", &vault.cluster_id);
    add("vault.encryptionConfig", &vault.encryption_config);
    add("vault.recoveryRecipient", &vault.recovery_recipient.map(|key| key.recipient().to_text()));
    add("vault.sealing", &vault.sealing);
    add("vault.sensitivePrefixes", &vault.sensitive_prefixes);
    add("vault.uploadLimit", &vault.upload_limit.map(Size::bytes));
    add("vault.compressionLevel", &vault.compression_level);
    add("schedule.rounds", &schedule.rounds.line());
    add("schedule.timeZone", &schedule.time_zone.to_string());
    add("schedule.jitter", &schedule.jitter);
    add("schedule.retryAfter", &schedule.retry_after);
    add("schedule.longestRetry", &schedule.longest_retry);
    let retention = &retention.clone().unwrap_or_default();
    add("retention.hourly", &retention.hourly);
    add("retention.daily", &retention.daily);
    add("retention.weekly", &retention.weekly);
    add("retention.monthly", &retention.monthly);
    add("retention.yearly", &retention.yearly);
    if *retention != RetentionPolicy::default() {
        // The default may keep more of the newest snapshots than in an earlier release.
        add("retention.last", &retention.last);
    }
    add("retention.within", &retention.within);
    add("retention.lineages", &retention.lineages);
    add("prune.enabled", &prune.enabled);
    add("prune.grace", &prune.grace);
    if let Some(drill) = drill {
        add("drill.schedule", &drill.schedule.line());
        add("drill.serverBinary", &drill.server_binary);
        add("drill.directory", &drill.directory);
        add("drill.timeout", &drill.timeout);
    }
    add("spool.directory", &config.spool_directory());
    add("spool.sizeLimit", &spool.size_limit.bytes());
    add("stateDirectory", &config.state_directory);
    add("listen", &config.listen);
    add("log.format", &config.log.format);
    add("log.level", &config.log.level);
    add("shutdownGrace", &config.shutdown_grace);
    lines
}
