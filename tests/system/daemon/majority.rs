//! Seeded clusters in which one member has diverged. The vault must end with the majority's data,
//! and keep what that member has fed. Two diverged members must replace nothing.
//!
//! `HOLDFAST_SEED` sets the first seed, and `HOLDFAST_SEQUENCES` their number.

mod old_disks;

use super::logged::{active, delete, put, reconfigure, switch_log_on, write};
use super::recorded::configured;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Cluster, Etcd, Options};
use holdfast_tests::objects::Random;
use holdfast_tests::site::Site;
use holdfast_tests::workload::eventually;

const VALUE: &str = "a-value-that-stands-nowhere-else";

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// As etcd 3.5.0 to 3.5.2 could after a crash.
    SkippedPut,
    SkippedDeletion,
    /// The revisions stay equal.
    ChangedValue,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Circumstance {
    /// The diverged member is the leader.
    Leads,
    /// Otherwise the agent knows only the diverged member.
    AllEndpoints,
    /// It has given a snapshot while the others were down.
    HasFed,
    LaterWrites,
    Compaction,
    /// Otherwise there are single backups.
    Daemon,
    /// The member is replaced in the end.
    Replacement,
}

struct Rig {
    cluster: Cluster,
    site: Site,
}

impl Rig {
    /// The agent knows the first member.
    async fn start() -> Rig {
        let cluster = Cluster::start(Options::new("3.6"), 3).await;
        let site = Site::on_disk().with_short_timings();
        switch_log_on(&site, &cluster.members[0]);
        reconfigure(&site, "etcd:\n", "etcd:\n  requestTimeout: 5s\n");
        site.init().await;
        let rig = Rig { cluster, site };
        rig.write_keys("old", 30).await;
        let output = rig.site.back_up().await;
        assert!(!output.err.contains("not compared") && !output.out.contains("ALARM"));
        rig
    }

    /// Gives the revision of the last member.
    async fn write_keys(&self, name: &str, count: u64) -> i64 {
        let client = self.cluster.members[2].client();
        for number in 0..count {
            write(&client, [put(&format!("/{name}/{number}"), "value", 0)]).await;
        }
        self.catch_up().await;
        contents::revision(&client).await.unwrap()
    }

    async fn catch_up(&self) {
        for member in &self.cluster.members {
            eventually(async || contents::revision(&member.client()).await).await;
        }
    }

    async fn diverge(&mut self, fault: Fault) {
        self.cluster.elect(2).await;
        let client = self.cluster.members[2].client();
        write(&client, [put("/precious", VALUE, 0)]).await;
        self.catch_up().await;
        self.cluster.members[0].stop().await;
        match fault {
            Fault::SkippedPut => _ = write(&client, [put("/skipped", "value", 0)]).await,
            Fault::SkippedDeletion => _ = write(&client, [delete("/old/7")]).await,
            Fault::ChangedValue => self.cluster.members[0].patch(VALUE, 0, b"A"),
        }
        self.skip_entries(0).await;
    }

    /// Starts a member that takes all entries so far for applied.
    async fn skip_entries(&mut self, at: usize) {
        let index = self.cluster.members[2].status().await.raft_index;
        self.cluster.members[at].skip_entries(index);
        self.cluster.members[at].boot().await;
    }

    async fn back_up_without_quorum(&mut self) -> String {
        for member in &mut self.cluster.members[1..] {
            member.kill().await;
        }
        let output = self.site.back_up_short("had no quorum").await;
        assert!(output.err.contains("but it was not compared"));
        self.cluster.members[1..].iter_mut().for_each(Etcd::spawn);
        self.catch_up().await;
        self.newest_snapshot().await
    }

    async fn newest_snapshot(&self) -> String {
        format!(" --snapshot {}", self.site.snapshots().await.pop().unwrap()["number"])
    }

    fn in_member(&self, at: usize) -> String {
        self.cluster.members[at].ctl(&["get", "/", "--prefix"]).trim().to_owned()
    }

    async fn in_vault(&self, options: &str) -> String {
        configured(&self.site, &format!("get / --prefix{options}")).await.out.trim().to_owned()
    }

    async fn until_vault_equals(&self, at: usize) {
        eventually(async || {
            let stored = self.in_vault("").await;
            (stored == self.in_member(at)).then_some(()).ok_or(stored)
        })
        .await;
    }
}

fn seeds() -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).map_or(1, |text| text.parse().unwrap());
    let first = number("HOLDFAST_SEED");
    first..first + number("HOLDFAST_SEQUENCES")
}

async fn run(fault: Fault, circumstances: &[Circumstance]) {
    use Circumstance::*;
    println!("{fault:?}, {circumstances:?}");
    let has = |circumstance| circumstances.contains(&circumstance);
    let mut rig = Rig::start().await;
    rig.diverge(fault).await;
    rig.write_keys("later", if has(LaterWrites) { 3 } else { 0 }).await;
    let (id, wrong) = (rig.cluster.members[0].id().await, rig.in_member(0));
    assert_ne!(wrong, rig.in_member(2));
    let fed = if has(HasFed) { Some(rig.back_up_without_quorum().await) } else { None };
    rig.cluster.elect(if has(Leads) { 0 } else { 2 }).await;
    if has(Compaction) {
        let revision = rig.write_keys("compacted", 2).await;
        contents::compact(&rig.cluster.members[2].client(), revision).await.unwrap();
    }
    if has(AllEndpoints) {
        let [own, second, third] = [0, 1, 2].map(|at| rig.cluster.members[at].endpoint());
        reconfigure(&rig.site, &own, &format!("{own}\", \"{second}\", \"{third}"));
    }
    let alarm = format!("member {id:x} at {} differs", rig.cluster.members[0].endpoint());
    // Only followers hash as long as they agree.
    let is_unseen = matches!(fault, Fault::ChangedValue) && has(Leads) && has(AllEndpoints);
    let mut agent = if has(Daemon) { Some(active(&rig.site).await) } else { None };
    match &mut agent {
        Some(agent) if !matches!(fault, Fault::ChangedValue) => agent.says(503, &alarm).await,
        _ => {
            let output = rig.site.back_up().await.out;
            assert!(is_unseen || output.contains(&alarm), "{output}");
        }
    }
    rig.until_vault_equals(2).await;
    rig.write_keys("last", 2).await;
    if agent.is_none() {
        rig.site.back_up().await;
    }
    rig.until_vault_equals(2).await;
    eventually(async || {
        let status = configured(&rig.site, "status").await.out;
        (is_unseen || status.contains(&alarm)).then_some(()).ok_or(status)
    })
    .await;
    if let Some(snapshot) = fed {
        assert_eq!(rig.in_vault(&snapshot).await, wrong);
    }
    if has(Replacement) {
        rig.cluster.members[0].stop().await;
        rig.cluster.replace(0, id, "3.6").await;
        if let Some(agent) = &mut agent {
            let is_over = |(_, page): (u16, String)| !page.contains(&alarm);
            agent
                .wait("the alarm's end", |agent| agent.page("/healthz").is_some_and(is_over))
                .await;
        }
        assert!(!rig.site.back_up().await.out.contains("ALARM"));
    }
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn the_vault_ends_with_the_data_of_the_majority_in_seeded_clusters() {
    use Circumstance::*;
    for seed in seeds() {
        let mut random = Random::new(seed);
        let faults = [Fault::SkippedPut, Fault::SkippedDeletion, Fault::ChangedValue];
        let all = [Leads, AllEndpoints, HasFed, LaterWrites, Compaction, Daemon, Replacement];
        let drawn = Vec::from_iter(all.into_iter().filter(|_| random.below(2) == 0));
        println!("seed {seed}");
        run(faults[usize::try_from(random.below(3)).unwrap()], &drawn).await;
    }
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn the_log_leaves_a_diverged_member_and_its_replacement_ends_the_alarm() {
    use Circumstance::*;
    run(Fault::SkippedPut, &[HasFed, LaterWrites, Daemon, Replacement]).await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn a_majority_that_has_lost_a_write_replaces_nothing_without_a_take_over() {
    let mut rig = Rig::start().await;
    rig.cluster.elect(2).await;
    for at in [0, 1] {
        rig.cluster.members[at].stop().await;
        std::fs::copy(rig.cluster.members[at].database(), rig.site.path(&at.to_string())).unwrap();
        rig.cluster.members[at].boot().await;
    }
    rig.write_keys("precious", 1).await;
    rig.site.back_up().await;
    let (right, before) = (rig.in_member(2), rig.newest_snapshot().await);
    for at in [0, 1] {
        rig.cluster.members[at].stop().await;
        std::fs::copy(rig.site.path(&at.to_string()), rig.cluster.members[at].database()).unwrap();
        rig.skip_entries(at).await;
    }
    // The majority overtakes the vault, and then hides the difference by a compaction.
    for (writes, compacts) in [(0, false), (5, false), (5, true)] {
        let revision = rig.write_keys("later", writes).await;
        if compacts {
            contents::compact(&rig.cluster.members[2].client(), revision - 1).await.unwrap();
        }
        let output = configured(&rig.site, "backup").await;
        assert!(!output.succeeded && output.err.contains("the majority may have lost writes"));
        assert_eq!(rig.in_vault("").await, right);
    }
    assert!(configured(&rig.site, "status").await.out.contains("keep its data"));
    assert!(configured(&rig.site, "backup --take-over").await.succeeded);
    rig.site.back_up().await;
    assert_eq!([rig.in_vault("").await, rig.in_vault(&before).await], [rig.in_member(0), right]);
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn two_members_that_differ_replace_nothing() {
    let mut rig = Rig::start().await;
    rig.diverge(Fault::SkippedPut).await;
    rig.write_keys("later", 3).await;
    rig.back_up_without_quorum().await;
    rig.cluster.elect(2).await;
    rig.cluster.members[1].stop().await;
    let output = configured(&rig.site, "backup").await;
    assert!(!output.succeeded && output.err.contains("no majority confirms it"), "{}", output.out);
    assert!(configured(&rig.site, "status").await.out.contains("there is no majority"));
    assert_eq!(rig.in_vault("").await, rig.in_member(0));
    rig.cluster.members[1].boot().await;
    // The member may have been right when it was refused, whatever its revision is by now.
    for site in [&rig.site.neighbour(), &rig.site] {
        assert!(configured(site, "backup").await.err.contains("the majority may have lost writes"));
    }
    let status = configured(&rig.site, "status").await.out;
    assert!(status.contains("keep its data") && !status.contains("replace that"), "{status}");
    assert!(configured(&rig.site, "backup --take-over").await.succeeded);
    assert_eq!(rig.in_vault("").await, rig.in_member(2));
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn a_changed_value_is_found_in_an_idle_cluster_after_a_compaction() {
    run(Fault::ChangedValue, &[Circumstance::Compaction]).await;
}
