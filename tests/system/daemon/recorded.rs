//! What the tests of restores from the log share: a log whose objects the test cuts itself, damage
//! to stores, and what commands say.

use super::logged::{prepare, printed, put, write};
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::recorder::{Recorder, providers};
use holdfast_tests::site::{CommandOutput, Site};
use holdfast_vault::clock::{Clock, SystemClock};
use holdfast_vault::{Store, StoreOptions, Vault, VaultOptions};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The options of a restore that name the member, without its data directory.
pub(crate) const MEMBER: &str = "--name copy --peer-url http://127.0.0.1:2380";

/// The default window of the log.
pub(crate) const DAY: Duration = Duration::from_secs(86_400);

/// A cluster at revision 2 with a snapshot, and a log after it that no agent writes.
pub(crate) struct Recorded {
    pub(crate) etcd: Etcd,
    pub(crate) site: Site,
    pub(crate) client: Client,
    pub(crate) recorder: Recorder,
}

struct SlowClock {
    seconds: i64,
}

impl Clock for SlowClock {
    fn now_ms(&self) -> i64 {
        SystemClock.now_ms() - 1000 * self.seconds
    }

    fn boot_ms(&self) -> i64 {
        SystemClock.boot_ms()
    }
}

impl Recorded {
    pub(crate) async fn start() -> Recorded {
        Recorded::with_window(DAY).await
    }

    pub(crate) async fn with_window(window: Duration) -> Recorded {
        Recorded::on(Site::on_disk(), window, 0).await
    }

    /// The recorder's clock is so many seconds behind.
    pub(crate) async fn on(site: Site, window: Duration, seconds: i64) -> Recorded {
        let clock = Arc::new(SlowClock { seconds });
        let etcd = Etcd::start(any_etcd()).await;
        prepare(&site, &etcd).await;
        let client = etcd.client();
        let store = Store::open(site.url(), StoreOptions::default()).unwrap();
        let vault = Vault::open(
            store,
            VaultOptions { clock, ..VaultOptions::new(providers(&site.keys())) },
        );
        let recorder = Recorder::of(vault.await.unwrap(), client.clone(), window).await;
        let log = Recorded { etcd, site, client, recorder };
        log.claim_epoch();
        log
    }

    /// Tells the site's agent that the recorder's epoch is its own. Otherwise each backup would
    /// first watch for up to a minute whether another cluster writes it.
    fn claim_epoch(&self) {
        let path = self.site.path("state/agent.json");
        let mut state: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        state["followed"]["epoch"] = self.recorder.epoch().into();
        std::fs::write(path, state.to_string()).unwrap();
    }

    /// Goes on in a new epoch.
    pub(crate) async fn take_over(&mut self) {
        self.recorder.take_over().await;
        self.claim_epoch();
    }

    /// One transaction in one log object; gives its revision and the object's file.
    pub(crate) async fn write(
        &mut self,
        steps: impl IntoIterator<Item = Request>,
    ) -> (i64, PathBuf) {
        let revision = write(&self.client, steps).await;
        (revision, self.recorder.record(revision).await)
    }

    /// Leaves a revision out of the vault, and gives it. The log goes on after a new snapshot.
    pub(crate) async fn make_gap(&mut self) -> i64 {
        let lacking = write(&self.client, [put("other", "", 0)]).await;
        let next = write(&self.client, [put("other", "", 0)]).await;
        holdfast_tests::contents::compact(&self.client, next).await.unwrap();
        self.site.back_up().await;
        let (vault, keys) = (self.site.path("vault"), self.site.keys());
        self.recorder = Recorder::begin(&vault, &keys, self.client.clone(), DAY).await;
        self.claim_epoch();
        lacking
    }
}

/// What happens to a stored object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Damage {
    Lost,
    Emptied,
    Halved,
    /// One bit is wrong.
    Flipped,
}

/// A damaged object. Dropping this repairs it.
pub(crate) struct Damaged(PathBuf, Vec<u8>);

impl Damage {
    pub(crate) fn to(self, file: &Path) -> Damaged {
        let sound = std::fs::read(file).unwrap();
        let (mut bytes, middle) = (sound.clone(), sound.len() / 2);
        std::fs::remove_file(file).unwrap();
        match self {
            Damage::Lost => return Damaged(file.to_owned(), sound),
            Damage::Emptied => bytes.clear(),
            Damage::Halved => bytes.truncate(middle),
            Damage::Flipped => bytes[middle] ^= 1,
        }
        std::fs::write(file, bytes).unwrap();
        Damaged(file.to_owned(), sound)
    }
}

impl Drop for Damaged {
    fn drop(&mut self) {
        let _ = std::fs::write(&self.0, &self.1);
    }
}

/// The sizes of the files below a folder whose paths contain `part`.
pub(crate) fn files(folder: &Path, part: &str) -> BTreeMap<PathBuf, u64> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            found.extend(files(&entry.path(), part));
        } else if entry.path().to_string_lossy().contains(part) {
            // An agent may rename an upload meanwhile.
            found.extend(entry.metadata().map(|facts| (entry.path(), facts.len())));
        }
    }
    found
}

/// Runs a command on the vault.
pub(crate) async fn on_vault(site: &Site, line: &str) -> CommandOutput {
    site.run(&site.on_vault(&line.split(' ').collect::<Vec<_>>())).await
}

/// Runs a command with the agent's configuration.
pub(crate) async fn configured(site: &Site, line: &str) -> CommandOutput {
    let line = format!("{line} --config {}", site.path("agent.yaml").display());
    site.run(&line.split(' ').collect::<Vec<_>>()).await
}

/// What a command on the vault prints with `-o json`.
pub(crate) async fn json(site: &Site, line: &str) -> Value {
    let text = printed(site, &format!("{line} -o json")).await;
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{line}: {error}: {text}"))
}

/// The command that prints the plan of a restore with these options.
pub(crate) fn plan(site: &Site, options: &str) -> String {
    let line = format!("restore --dry-run {MEMBER} --data-dir {}", site.path("plan").display());
    format!("{line} {options}").trim_end().to_owned()
}

/// The revision in the plan of a restore.
pub(crate) fn planned_revision(plan: &CommandOutput) -> i64 {
    let line = plan.out.lines().find_map(|line| line.strip_prefix("  revision "));
    let line = line.unwrap_or_else(|| panic!("{}{}", plan.out, messages(plan)));
    line.split(',').next().unwrap().trim().parse().unwrap()
}

/// Standard error without the lines of the log, which begin with their time.
pub(crate) fn messages(output: &CommandOutput) -> String {
    let is_message = |line: &&str| !line.starts_with(|first: char| first.is_ascii_digit());
    output.err.lines().filter(is_message).collect::<Vec<_>>().join("\n")
}

/// The warnings of a command.
pub(crate) fn warnings(output: &CommandOutput) -> String {
    output.err.lines().filter(|line| line.starts_with("WARNING: ")).collect::<Vec<_>>().join("\n")
}

/// The warnings and the notes of a command.
pub(crate) fn caveats(output: &CommandOutput) -> String {
    let is_caveat = |line: &&str| line.starts_with("WARNING: ") || line.starts_with("Note: ");
    output.err.lines().filter(is_caveat).collect::<Vec<_>>().join("\n")
}

/// The size at the start of a text, such as `1.5 MiB`.
pub(crate) fn size(text: &str) -> f64 {
    let mut words = text.split_whitespace();
    let (number, unit) = (words.next().unwrap().parse::<f64>().unwrap(), words.next().unwrap());
    let power = ["B", "KiB", "MiB"].iter().position(|known| unit.starts_with(known)).unwrap();
    number * f64::from(1 << (10 * power))
}

/// A time as `--time` takes it.
pub(crate) fn moment(time_ms: i64) -> String {
    jiff::Timestamp::from_millisecond(time_ms).unwrap().to_string()
}

/// A time after everything so far, and before everything that follows.
pub(crate) async fn between_ms() -> i64 {
    let now_ms = || jiff::Timestamp::now().as_millisecond();
    let between_ms = now_ms() + 1;
    holdfast_tests::workload::until("the clock goes on", || now_ms() > between_ms).await;
    between_ms
}
