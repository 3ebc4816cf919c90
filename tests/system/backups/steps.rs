//! Writes to a member, backups and their log lines, and restores.

use crate::checks::{self, State};
use holdfast_api::client::Client;
use holdfast_tests::contents;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::objects::object;
use holdfast_tests::site::{CommandOutput, Login, Site};
use std::path::PathBuf;

/// The log line about a backup.
#[derive(Debug)]
pub(crate) struct LoggedBackup {
    pub(crate) uploaded_bytes: u64,
    pub(crate) records: u64,
    pub(crate) hash_equal: bool,
    pub(crate) alarms: u64,
}

/// The value of a field of a log line.
fn field<'a>(line: &'a str, name: &str) -> &'a str {
    let mut words = line.split_whitespace();
    let found = words.find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
    found.unwrap_or_else(|| panic!("no {name} in: {line}"))
}

impl LoggedBackup {
    pub(crate) fn of(output: &CommandOutput) -> LoggedBackup {
        let line = output.err.lines().find(|line| line.contains("Round complete."));
        let line = line.unwrap_or_else(|| panic!("no backup:\n{}", output.err));
        let number = |name| field(line, name).parse().unwrap();
        LoggedBackup {
            uploaded_bytes: number("uploaded_bytes"),
            records: number("records"),
            hash_equal: field(line, "hash_equal") == "Some(true)",
            alarms: number("alarms"),
        }
    }
}

/// Puts several versions of the first `count` objects. Returns the size of the last versions.
pub(crate) async fn write(client: &Client, count: u64, versions: std::ops::Range<u64>) -> u64 {
    let mut bytes = 0;
    for version in versions {
        let all: Vec<_> = (0..count).map(|at| object(9, at, version)).collect();
        bytes = all.iter().map(|object| (object.key.len() + object.value.len()) as u64).sum();
        contents::put(client, all.into_iter(), 1).await.unwrap();
    }
    bytes
}

pub(crate) async fn compact_behind(client: &Client, behind: i64) {
    let revision = contents::revision(client).await.unwrap();
    contents::compact(client, revision - behind).await.unwrap();
}

pub(crate) async fn site_for(etcd: &Etcd) -> Site {
    let site = Site::on_disk();
    site.configure_agent(etcd, Login::default());
    site.init().await;
    site
}

/// Checks that a restore of the newest snapshot has the cluster's data and HashKV.
pub(crate) async fn assert_restores(site: &Site, etcd: &Etcd, name: &str) {
    let state = State::read(&checks::client_of(etcd, false)).await.unwrap();
    assert_restores_to(site, None, &state, name).await;
}

/// Checks that a restore of a snapshot (`None`: the newest) has this data and HashKV.
pub(crate) async fn assert_restores_to(
    site: &Site,
    number: Option<u64>,
    state: &State,
    name: &str,
) {
    let number = number.map(|number| number.to_string());
    let chosen: Vec<&str> = number.iter().flat_map(|number| ["--snapshot", number]).collect();
    let arguments = [&["--bump", "none"][..], &chosen].concat();
    let data_dir = site.restore(name, "3.6", &arguments).await;
    let restored = checks::boot(&data_dir, BUNDLED, false).await;
    state.assert_same(&restored, name);
    // Checks all records of the snapshot.
    let check = [&["vault", "check", "--level", "2"][..], &chosen].concat();
    let output = site.succeed(&site.on_vault(&check)).await;
    assert!(output.succeeded);
}

/// Writes a second configuration, with its own state directory `name` and another endpoint. Returns
/// its path.
pub(crate) fn another_agent(site: &Site, etcd: &Etcd, name: &str, endpoint: &str) -> PathBuf {
    let config = std::fs::read_to_string(site.path("agent.yaml")).unwrap();
    let state = format!("stateDirectory: state-{name}");
    let config = config.replace(&etcd.endpoint(), endpoint);
    let config = config.replace("stateDirectory: state", &state);
    std::fs::create_dir_all(site.path(&format!("state-{name}"))).unwrap();
    let path = site.path(&format!("agent-{name}.yaml"));
    std::fs::write(&path, config).unwrap();
    path
}

/// Runs one backup with this configuration. It may fail.
pub(crate) async fn one_backup(site: &Site, config: &std::path::Path) -> CommandOutput {
    let config = config.display().to_string();
    site.run(&["agent", "--once", "--config", &config]).await
}
