//! Seeded histories with outages of the KMS, old disks, restores, compactions and lost commits.
//!
//! After each step that changes the vault, an export must name every fallback chain that has a
//! write which the exported state lacks, unless `--take-over` has given that chain up. It must not
//! name a chain that an agent could see the cluster continue. `status` must agree with the export.
//!
//! `HOLDFAST_SEED` sets the first seed, and `HOLDFAST_SEQUENCES` their number.

use super::keyless::{init_with_recovery_key, set_dates};
use super::logged::{put, reconfigure, write};
use super::recorded::{Damage, configured, files};
use super::running::{Agent, cluster, configure};
use crate::backups::copy_folder;
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::kms::KeyPlugin;
use holdfast_tests::objects::Random;
use holdfast_tests::site::{Provider, Site};
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, SystemTime};

const ASKS: &str = "a recovery would stop to ask";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Writes this many new keys.
    Write(u64),
    /// Gives the same key a new value this many times.
    Update(u64),
    AddRole,
    Compact,
    /// Keeps only the newest snapshot.
    Prune,
    CopyDisk,
    StartOnOldDisk,
    /// Restores the newest fallback chain.
    RestoreChain,
    Backup,
    TakeOver,
    BackupWithoutKms,
    /// A daemon takes a backup, and another one without the KMS.
    DaemonLosesKms,
    /// A daemon begins a chain. Before the KMS is back, etcd overwrites a key and compacts.
    DaemonOutlastsOutage,
    /// Lets the KMS open all fallback chains.
    Rewrap,
    /// The newest fallback chain keeps only its first commit.
    LoseCommits,
    /// The newest fallback chain has the body of a further snapshot, but not its commit.
    LoseLastCommit,
    /// The folder of a chain that differs is away during a backup.
    HideChain,
    /// The vault's own chain loses a backup, and a pin gets the number of its commit.
    LostBackup,
    /// Reads a replica with copies of the chains, also while the vault's own chain does not open.
    ReadReplica,
}

/// Each outage is followed by some accidents and repairs.
fn draw(seed: u64) -> Vec<Step> {
    use Step::*;
    let mut random = Random::new(seed);
    let mut steps = Vec::new();
    for _ in 0..2 {
        let mut writes = || Write(1 + random.below(4));
        let percents = [
            (CopyDisk, 40),
            (writes(), 60),
            (Update(1), 70),
            (AddRole, 20),
            (StartOnOldDisk, 15),
            (BackupWithoutKms, 100),
            (LoseCommits, 10),
            (LoseLastCommit, 10),
            (StartOnOldDisk, 50),
            (Backup, 20),
            (writes(), 70),
            (Update(3), 30),
            (Compact, 40),
            (Rewrap, 80),
            (LostBackup, 25),
            (StartOnOldDisk, 20),
            (Backup, 90),
            (DaemonLosesKms, 25),
            (Update(3), 60),
            (Compact, 60),
            (Backup, 50),
            (Prune, 50),
            (HideChain, 15),
            (ReadReplica, 25),
            (RestoreChain, 25),
            (TakeOver, 20),
            (writes(), 50),
            (Backup, 50),
            (DaemonOutlastsOutage, 15),
        ];
        let drawn = percents.into_iter().filter(|(_, percent)| random.below(100) < *percent);
        steps.extend(drawn.map(|(step, _)| step));
    }
    steps
}

/// The numbers of a state's keys, updates and roles, in their order.
#[derive(Clone, Default)]
struct Writes {
    keys: Vec<u64>,
    updates: Vec<u64>,
    roles: Vec<u64>,
}

#[derive(Default)]
struct Chain {
    id: String,
    writes: Writes,
    is_rewrapped: bool,
    loss: Option<Step>,
    /// Whether an agent has reported a difference.
    was_named: bool,
    is_superseded: bool,
}

struct History {
    plugin: KeyPlugin,
    etcd: Etcd,
    site: Rc<Site>,
    last_write: u64,
    is_compacted: bool,
    in_cluster: Writes,
    on_old_disk: Writes,
    chains: Vec<Chain>,
    stale_marks: Vec<PathBuf>,
}

async fn daemon(site: &Site) -> Agent<'_> {
    let mut agent = Agent::start(site, &[]);
    agent.wait("its socket", |_| site.path("state/agent.sock").exists()).await;
    agent
}

impl History {
    async fn run(steps: &[Step]) {
        let plugin = KeyPlugin::start();
        let (etcd, site) = cluster(40).await;
        site.write_keys(&[Provider::Kms("hsm", plugin.endpoint())]);
        init_with_recovery_key(&site);
        configure(&site, "prune: {enabled: false}\n", "");
        site.back_up().await;
        let (in_cluster, on_old_disk, chains) = Default::default();
        let mut history = History {
            plugin,
            etcd,
            site: Rc::new(site),
            last_write: 0,
            is_compacted: false,
            in_cluster,
            on_old_disk,
            chains,
            stale_marks: Vec::new(),
        };
        for step in [Step::Update(1), Step::CopyDisk].iter().chain(steps) {
            println!("  {step:?}");
            history.take(*step).await;
        }
    }

    async fn take(&mut self, step: Step) {
        match step {
            Step::Write(count) => {
                for _ in 0..count {
                    self.write().await;
                }
            }
            Step::Update(count) => self.update(count).await,
            Step::Prune => self.prune().await,
            Step::DaemonLosesKms => self.lose_kms_under_daemon().await,
            Step::AddRole => {
                self.last_write += 1;
                self.in_cluster.roles.push(self.last_write);
                let role = self.last_write.to_string();
                let endpoint = self.etcd.endpoint();
                self.site.succeed(&["ctl", "--endpoints", &endpoint, "role", "add", &role]).await;
            }
            Step::DaemonOutlastsOutage => self.outlast_outage().await,
            Step::Compact => self.compact().await,
            Step::CopyDisk => {
                self.etcd.stop().await;
                _ = fs::remove_dir_all(self.site.path("disk"));
                copy_folder(self.etcd.data_dir(), &self.site.path("disk"));
                self.on_old_disk.clone_from(&self.in_cluster);
                self.etcd.boot().await;
            }
            Step::StartOnOldDisk => self.start_on("disk", self.on_old_disk.clone()).await,
            Step::RestoreChain => self.restore_chain().await,
            Step::Backup | Step::TakeOver => _ = self.back_up(step == Step::TakeOver).await,
            Step::BackupWithoutKms => self.back_up_without_kms().await,
            Step::Rewrap => {
                let paper = self.site.path("paper").display().to_string();
                for chain in
                    self.chains.iter_mut().filter(|chain| chain.loss != Some(Step::LoseCommits))
                {
                    let line =
                        format!("vault rewrap --cluster {} --recovery-key-file {paper}", chain.id);
                    assert!(configured(&self.site, &line).await.succeeded);
                    chain.is_rewrapped = true;
                }
            }
            Step::LoseCommits => {
                let chain = self.chains.last_mut().unwrap();
                let commits = files(&self.site.path(&format!("vault/c/{}", chain.id)), "/commit/");
                commits.keys().skip(1).for_each(|commit| fs::remove_file(commit).unwrap());
                chain.loss = Some(step);
                self.check_export().await;
            }
            Step::LoseLastCommit => {
                let chain = self.chains.last_mut().unwrap();
                let bodies = files(&self.site.path(&format!("vault/c/{}", chain.id)), "/body/");
                let body = bodies.keys().next().unwrap();
                fs::copy(body, body.with_file_name("5".repeat(32))).unwrap();
                chain.loss.get_or_insert(step);
            }
            Step::HideChain => self.hide_chain().await,
            Step::LostBackup => self.lose_backup().await,
            Step::ReadReplica => self.read_replica().await,
        }
    }

    async fn write(&mut self) -> i64 {
        self.last_write += 1;
        self.in_cluster.keys.push(self.last_write);
        write(&self.etcd.client(), [put(&format!("/write/{}", self.last_write), "value", 0)]).await
    }

    async fn update(&mut self, count: u64) {
        for _ in 0..count {
            self.last_write += 1;
            self.in_cluster.updates.push(self.last_write);
            write(&self.etcd.client(), [put("/updated", &self.last_write.to_string(), 0)]).await;
        }
    }

    async fn compact(&mut self) {
        self.is_compacted = true;
        let revision = self.write().await;
        contents::compact(&self.etcd.client(), revision).await.unwrap();
    }

    async fn start_on(&mut self, folder: &str, writes: Writes) {
        self.etcd.kill().await;
        fs::remove_dir_all(self.etcd.data_dir()).unwrap();
        copy_folder(&self.site.path(folder), self.etcd.data_dir());
        self.in_cluster = writes;
        self.etcd.boot().await;
    }

    async fn restore_chain(&mut self) {
        let Some(chain) = self.chains.last().filter(|chain| chain.is_rewrapped) else { return };
        _ = fs::remove_dir_all(self.site.path("restored"));
        let objections = self.objections(&format!(" --cluster {}", chain.id)).await;
        assert!(objections.contains("this fallback chain may not continue"), "{objections}");
        for other in self.chains.iter().filter(|other| other.id != chain.id) {
            assert_eq!(objections.contains(&other.id), !other.is_superseded, "{objections}");
        }
        let listed =
            configured(&self.site, &format!("snapshots -o json --cluster {}", chain.id)).await;
        let listed: serde_json::Value = serde_json::from_str(&listed.out).expect(&listed.err);
        let newest = listed.as_array().unwrap().iter().filter_map(|it| it["number"].as_u64()).max();
        let (newest, peer_url) = (newest.unwrap().to_string(), self.etcd.peer_url());
        let options = ["--cluster", &chain.id, "--snapshot", &newest, "--peer-url", &peer_url];
        self.site.restore("restored", any_etcd(), &options).await;
        self.start_on("restored", chain.writes.clone()).await;
        self.is_compacted = true;
    }

    /// Gives whether the backup was stored.
    async fn back_up(&mut self, takes_over: bool) -> bool {
        let line = if takes_over { "agent --once --take-over" } else { "agent --once" };
        let output = configured(&self.site, line).await;
        let takes_over = takes_over && !output.out.contains("history differs from the vault's");
        // An old disk from before a take-over is refused.
        let is_stored =
            output.succeeded && output.out.lines().any(|line| line.starts_with("snapshot"));
        for chain in self.chains.iter_mut().filter(|chain| is_stored && !chain.is_superseded) {
            let doubt = format!("fallback chain {} has revision", chain.id);
            let is_named = output.out.contains(&doubt) || output.err.contains(&doubt);
            let Writes { keys, updates, roles } = &self.in_cluster;
            // After a compaction, a later value hides whether the chain's last one was lost.
            let has_later_value = updates.last() > chain.writes.updates.last();
            let has_updates = updates.starts_with(&chain.writes.updates)
                && !(has_later_value && self.is_compacted && is_named);
            chain.was_named |= is_named;
            let is_continued = chain.is_rewrapped
                && has_updates
                && chain.loss.is_none()
                && keys.starts_with(&chain.writes.keys)
                && roles.starts_with(&chain.writes.roles)
                // Later roles may leave a doubt.
                && (*roles == chain.writes.roles || !is_named);
            chain.is_superseded = is_continued || takes_over;
            assert_eq!(is_named, chain.is_rewrapped && !is_continued, "{doubt}: {}", output.out);
        }
        self.check_export().await;
        is_stored
    }

    async fn hide_chain(&mut self) {
        self.back_up(false).await;
        let differs = |chain: &&Chain| chain.was_named && chain.loss.is_none();
        let Some(chain) = self.chains.iter().filter(differs).find(|chain| !chain.is_superseded)
        else {
            return;
        };
        let folder = self.site.path(&format!("vault/c/{}", chain.id));
        fs::rename(&folder, self.site.path("away")).unwrap();
        configured(&self.site, "agent --once").await;
        self.check_export().await;
        fs::rename(self.site.path("away"), folder).unwrap();
    }

    async fn prune(&self) {
        let output = configured(&self.site, "vault prune --keep-last 1").await;
        assert!(output.succeeded, "{}", output.err);
        // A prune may raise the floor, below which a mark cannot be checked.
        assert!(!self.stale_marks.iter().any(|mark| mark.exists()));
        self.check_export().await;
    }

    async fn lose_kms_under_daemon(&mut self) {
        if !self.back_up(false).await {
            return;
        }
        let mut agent = daemon(&self.site).await;
        self.request_backup().await;
        self.plugin.kill();
        let output = configured(&self.site, "backup").await;
        self.plugin.restart();
        let said = output.out + &output.err;
        for chain in self.chains.iter().filter(|chain| !chain.is_superseded) {
            assert!(said.contains(&chain.id), "{}: {said}", chain.id);
        }
        self.check_export().await;
        agent.signal("TERM");
        agent.ended().await;
    }

    async fn outlast_outage(&mut self) {
        if !self.back_up(false).await {
            return;
        }
        self.update(1).await;
        self.plugin.kill();
        let site = self.site.clone();
        let mut agent = daemon(&site).await;
        self.request_backup().await;
        self.add_chain();
        self.update(3).await;
        self.compact().await;
        self.plugin.restart();
        self.request_backup().await;
        agent.signal("TERM");
        agent.ended().await;
        self.chains.last_mut().unwrap().is_rewrapped = true;
        self.check_export().await;
    }

    async fn request_backup(&self) {
        let output = configured(&self.site, "backup").await;
        assert!(output.succeeded, "{}{}", output.out, output.err);
    }

    /// Only the marks of this backup stay.
    async fn lose_backup(&mut self) {
        let newest = self.site.snapshots().await.pop().unwrap()["number"].clone();
        let folders = ["vault/c", "state"].map(|name| self.site.path(name));
        let saved = |folder: &Path| self.site.path("saved").join(folder.file_name().unwrap());
        for folder in &folders {
            copy_folder(folder, &saved(folder));
        }
        let before = files(&self.site.path("vault/relief"), "");
        configured(&self.site, "agent --once").await;
        let marks = files(&self.site.path("vault/relief"), "").into_keys();
        self.stale_marks.extend(marks.filter(|mark| !before.contains_key(mark)));
        for folder in &folders {
            fs::remove_dir_all(folder).unwrap();
            fs::rename(saved(folder), folder).unwrap();
        }
        assert!(
            configured(&self.site, &format!("vault pin {newest} --reason test")).await.succeeded
        );
        self.check_export().await;
        assert!(configured(&self.site, &format!("vault unpin {newest}")).await.succeeded);
    }

    async fn back_up_without_kms(&mut self) {
        self.plugin.kill();
        self.site.back_up().await;
        self.plugin.restart();
        self.add_chain();
        self.check_export().await;
    }

    fn add_chain(&mut self) {
        let names = files(&self.site.path("vault/relief"), "");
        let mut ids = names.keys().map(|name| name.file_name().unwrap().display().to_string());
        let id = ids.find(|id| self.chains.iter().all(|chain| !id.starts_with(&chain.id))).unwrap();
        // The store's clock is wrong, which also lets the next chain begin at once.
        let year = Duration::from_secs(365 * 86_400);
        let date =
            [SystemTime::now() - year, SystemTime::now() + year][self.in_cluster.keys.len() % 2];
        set_dates(&self.site.path("vault/relief"), date);
        set_dates(&self.site.path(&format!("vault/c/{id}")), date);
        self.chains.push(Chain { id, writes: self.in_cluster.clone(), ..Chain::default() });
    }

    /// Why an export refuses: what may hold more.
    async fn objections(&self, options: &str) -> String {
        let file = self.site.path("exported.db");
        let line = format!("vault export --to {}{options}", file.display());
        let output = configured(&self.site, &line).await;
        let objections = super::recorded::warnings(&output);
        assert_eq!(output.succeeded, objections.is_empty(), "{}", output.err);
        assert_eq!(fs::remove_file(file).is_ok(), output.code != 1, "{}", output.err);
        objections
    }

    async fn check_export(&self) {
        let objections = self.objections("").await;
        for Chain { id, is_superseded, .. } in &self.chains {
            assert_eq!(objections.contains(id), !is_superseded, "{id}: {objections}");
        }
        let status = configured(&self.site, "status").await;
        let asks = !status.succeeded && status.out.contains(ASKS);
        assert_eq!(asks, self.chains.iter().any(|chain| !chain.is_superseded), "{}", status.out);
    }

    async fn read_replica(&self) {
        let replica = self.site.path("replica").display().to_string();
        assert!(configured(&self.site, &format!("vault copy --to {replica}")).await.succeeded);
        for chain in self.chains.iter().filter(|chain| chain.is_superseded && chain.is_rewrapped) {
            let line = format!("vault copy --to {replica} --cluster {}", chain.id);
            assert!(configured(&self.site, &line).await.succeeded);
        }
        let status = configured(&self.site, &format!("status --from {replica}")).await;
        assert!(!status.out.contains(ASKS), "{}", status.out);
        let field = format!("  replicas: [{replica}]\n");
        configure(&self.site, "", &field);
        self.check_export().await;
        let mut commits = files(&self.site.path("vault/c"), "/commit/");
        commits.retain(|path, _| {
            self.chains.iter().all(|chain| path.iter().all(|part| *part != *chain.id))
        });
        let lost = Vec::from_iter(commits.keys().map(|commit| Damage::Lost.to(commit)));
        let objections = self.objections(&format!(" --from {replica}")).await;
        for chain in self.chains.iter().filter(|chain| !chain.is_superseded) {
            assert!(objections.contains(&chain.id), "{}: {objections}", chain.id);
        }
        drop(lost);
        reconfigure(&self.site, &field, "");
    }
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn no_fallback_chain_is_passed_over_in_seeded_histories() {
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first = number("HOLDFAST_SEED", 1);
    for seed in first..first + number("HOLDFAST_SEQUENCES", 1) {
        println!("seed {seed}");
        History::run(&draw(seed)).await;
    }
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn an_old_disk_cannot_outrun_a_fallback_chain() {
    use Step::*;
    let accident = [Write(2), BackupWithoutKms, Rewrap, LostBackup, StartOnOldDisk, Backup];
    let outrun = [Write(4), Compact, Backup, ReadReplica, RestoreChain, Backup];
    History::run(&[&accident[..], &outrun, &[ReadReplica, RestoreChain]].concat()).await;
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn only_a_take_over_gives_up_lost_roles_and_commits() {
    use Step::*;
    let roles = [AddRole, BackupWithoutKms, StartOnOldDisk, AddRole, AddRole];
    let commits = [BackupWithoutKms, LoseCommits, BackupWithoutKms, LoseLastCommit];
    let answers = [Rewrap, Backup, RestoreChain, TakeOver, TakeOver];
    History::run(&[&roles[..], &commits, &answers].concat()).await;
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn later_writes_and_another_outage_hide_no_lost_value() {
    use Step::*;
    let accident = [Update(1), BackupWithoutKms, Rewrap, LostBackup, Prune, StartOnOldDisk];
    let hidden = [Update(3), Compact, Backup, Prune, DaemonLosesKms, HideChain];
    History::run(&[&accident[..], &hidden].concat()).await;
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn the_writer_of_a_chain_needs_a_proof_too() {
    History::run(&[Step::DaemonOutlastsOutage, Step::TakeOver]).await;
}
