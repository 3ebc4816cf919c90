//! Members return on old disks. Two of three are a quorum, but must replace nothing in the vault
//! without a take-over.

use super::super::logged::{StoreClock, active, delete, put, shift_clock, write};
use super::super::recorded::configured;
use super::{Rig, seeds};
use crate::backups::copy_folder;
use holdfast_peers::each_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, free_ports};
use holdfast_tests::objects::Random;
use holdfast_tests::site::{CommandOutput, Login, Site};

const COMPARES: &str = "Comparing etcd's old keys";

/// The write that the old disks lack.
#[derive(Debug, Clone, Copy)]
enum Lost {
    NewKey,
    Overwrite,
    Deletion,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Circumstance {
    /// Otherwise a snapshot has the lost write.
    OnlyInLog,
    /// Otherwise a backup sees the old disks before they compact.
    CompactedFirst,
    /// The agent cannot reach the second member.
    OwnMemberOnly,
    /// Otherwise a single backup meets the compacted cluster.
    Daemon,
}

/// Gives the data that the vault has.
async fn roll_back(rig: &mut Rig, lost: Lost, has: &impl Fn(Circumstance) -> bool) -> String {
    rig.cluster.elect(2).await;
    for (at, member) in rig.cluster.members[..2].iter_mut().enumerate() {
        member.stop().await;
        copy_folder(member.data_dir(), &rig.site.path(&at.to_string()));
        member.boot().await;
    }
    let client = rig.cluster.members[2].client();
    let step = match lost {
        Lost::NewKey => put("/precious", "value", 0),
        Lost::Overwrite => put("/old/7", "precious", 0),
        Lost::Deletion => delete("/old/7"),
    };
    write(&client, [step]).await;
    // The log's last records then tell nothing, because their keys may have been deleted since.
    let revision = rig.write_keys("short-lived", 20).await;
    if has(Circumstance::OnlyInLog) {
        active_without_snapshot(rig, revision).await;
    } else {
        rig.site.back_up().await;
    }
    let right = rig.in_member(2);
    for member in &mut rig.cluster.members {
        member.kill().await;
    }
    rig.cluster.members.truncate(2);
    for (at, member) in rig.cluster.members.iter_mut().enumerate() {
        std::fs::remove_dir_all(member.data_dir()).unwrap();
        copy_folder(&rig.site.path(&at.to_string()), member.data_dir());
        if at == 1 && has(Circumstance::OwnMemberOnly) {
            let closed = free_ports().client;
            member.flags().push(format!("--advertise-client-urls=http://127.0.0.1:{closed}"));
        }
        member.spawn();
    }
    rig.catch_up().await;
    right
}

async fn active_without_snapshot(rig: &Rig, revision: i64) {
    let snapshots = rig.site.snapshots().await.len();
    active(&rig.site).await.stored(revision).await;
    assert_eq!(rig.site.snapshots().await.len(), snapshots);
}

async fn run(lost: Lost, circumstances: &[Circumstance]) {
    println!("{lost:?}, {circumstances:?}");
    let has = |circumstance| circumstances.contains(&circumstance);
    let mut rig = Rig::start().await;
    let right = roll_back(&mut rig, lost, &has).await;
    if !has(Circumstance::CompactedFirst) {
        assert!(!configured(&rig.site, "backup").await.succeeded);
        assert!(configured(&rig.site, "status").await.out.contains("keep its data"));
        // The refusal must bind an agent that has never seen the difference.
        std::fs::remove_dir_all(rig.site.path("state")).unwrap();
    }
    let client = rig.cluster.members[0].client();
    for _ in 0..40 {
        write(&client, [put("/later", "value", 0)]).await;
    }
    contents::compact(&client, contents::revision(&client).await.unwrap() - 1).await.unwrap();
    if has(Circumstance::Daemon) {
        let mut agent = super::super::running::Agent::start(&rig.site, &[]);
        agent.says(503, "the majority may have lost writes").await;
    }
    let output = configured(&rig.site, "backup").await;
    assert!(output.err.contains("the majority may have lost writes"), "{}", output.out);
    assert!(configured(&rig.site, "status").await.out.contains("keep its data"));
    assert_eq!(rig.in_vault("").await, right);
    // A take-over on any node ends this node's alarms too.
    let taken = configured(&rig.site.neighbour(), "backup --take-over").await;
    assert!(taken.out.contains("history differs"), "{}{}", taken.out, taken.err);
    assert!(!rig.site.back_up().await.out.contains("ALARM"));
    assert_eq!(rig.in_vault("").await, rig.in_member(0));
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn two_old_disks_replace_nothing_while_the_third_member_is_silent() {
    use Circumstance::*;
    for seed in seeds() {
        let mut random = Random::new(seed);
        let all = [OnlyInLog, CompactedFirst, OwnMemberOnly, Daemon];
        let drawn = Vec::from_iter(all.into_iter().filter(|_| random.below(2) == 0));
        let lost = [Lost::NewKey, Lost::Overwrite, Lost::Deletion];
        println!("seed {seed}");
        run(lost[usize::try_from(random.below(3)).unwrap()], &drawn).await;
    }
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn a_compaction_hides_no_old_disks_from_an_agent_that_reaches_one_member() {
    use Circumstance::*;
    run(Lost::Overwrite, &[OnlyInLog, CompactedFirst, OwnMemberOnly, Daemon]).await;
}

async fn compact_and_back_up(etcd: &Etcd, site: &Site, writes: usize) -> CommandOutput {
    let client = etcd.client();
    for _ in 0..writes {
        write(&client, [put("/temporary", "value", 0)]).await;
        let revision = write(&client, [delete("/temporary")]).await;
        contents::compact(&client, revision - 1).await.unwrap();
    }
    configured(site, "backup").await
}

/// A single member returns on an old disk, which repeats the term and creates no key. By the
/// agent's clock, it has started before the last snapshot.
async fn rolled_back(version: &str, lost_key: &str) -> (Etcd, Site) {
    let (mut etcd, mut site) = (Etcd::start(version).await, Site::on_disk());
    shift_clock(&mut site, 40, StoreClock::Right);
    site.add_variable("HOLDFAST_LOG", "info");
    site.configure_agent(&etcd, Login::default());
    site.init().await;
    write(&etcd.client(), [put("/kept", "value", 0), put("/changed", "old", 0)]).await;
    etcd.stop().await;
    copy_folder(etcd.data_dir(), &site.path("disk"));
    etcd.boot().await;
    site.back_up().await;
    write(&etcd.client(), [put(lost_key, "precious", 0)]).await;
    // While the same process runs, the vault is not read.
    let output = compact_and_back_up(&etcd, &site, 2).await;
    assert!(output.succeeded && !output.out.contains("ALARM"), "{}", output.out);
    assert!(!output.err.contains(COMPARES));
    etcd.stop().await;
    std::fs::remove_dir_all(etcd.data_dir()).unwrap();
    copy_folder(&site.path("disk"), etcd.data_dir());
    etcd.boot().await;
    (etcd, site)
}

#[tokio::test]
async fn neither_a_compaction_nor_a_clock_hides_an_old_disk() {
    for version in each_etcd(&["3.6"]) {
        let (etcd, site) = rolled_back(version, "/changed").await;
        let output = compact_and_back_up(&etcd, &site, 8).await;
        assert!(output.out.contains("history differs"), "{}", output.out);
    }
}

#[tokio::test]
async fn a_backup_says_that_a_damaged_vault_may_hide_an_old_disk() {
    for folder in ["seg", "body"] {
        let (etcd, site) = rolled_back(holdfast_peers::any_etcd(), "/changed").await;
        let cluster = std::fs::read_dir(site.path("vault/c")).unwrap().next().unwrap().unwrap();
        std::fs::remove_dir_all(cluster.path().join(folder)).unwrap();
        let output = compact_and_back_up(&etcd, &site, 8).await;
        for printed in [output.out + &output.err, configured(&site, "status").await.out] {
            assert!(printed.contains("not known whether etcd has lost writes"), "{printed}");
        }
    }
}

#[tokio::test]
async fn an_old_disk_that_lacks_only_a_new_key_is_an_alarm_and_a_deletion_is_none() {
    let (mut etcd, site) = rolled_back(holdfast_peers::any_etcd(), "/new").await;
    let output = compact_and_back_up(&etcd, &site, 8).await;
    assert!(output.out.contains("lacks the newest 1 key of revision 7"), "{}", output.out);
    assert!(!configured(&site, "status").await.succeeded);
    assert_eq!(configured(&site, "get /new --revision 7").await.out, "precious");
    // Without a restart, the newest key was deleted. With one, a later record shows that.
    for restarts in [false, true] {
        write(&etcd.client(), [put("/new", "value", 0)]).await;
        if restarts {
            write(&etcd.client(), [put("/later", "value", 0)]).await;
        }
        site.back_up().await;
        if restarts {
            etcd.stop().await;
            etcd.boot().await;
        }
        std::fs::remove_file(site.path("state/last-source")).unwrap();
        write(&etcd.client(), [delete("/new")]).await;
        let output = compact_and_back_up(&etcd, &site, 2).await;
        assert!(output.err.contains(COMPARES) && !output.out.contains("ALARM"), "{}", output.out);
    }
}
