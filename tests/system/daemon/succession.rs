//! Whose history the vault holds: that of production, of a restored cluster, or of a rehearsal.

use super::logged::*;
use super::running::Agent;
use holdfast_agent::report::problems::Kind;
use holdfast_agent::report::state::AgentState;
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::site::Site;
use rustix::process::{Pid, Signal, kill_process};

/// A cluster restored from the vault, and another machine whose agent has the same vault.
async fn restored(site: &Site, from: &Etcd, options: &[&str]) -> (Etcd, Site) {
    let other = site.neighbour();
    let data_dir = other.restore("data", "3.6", options).await;
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
    reconfigure(&other, &from.endpoint(), &etcd.endpoint());
    (etcd, other)
}

fn once(site: &Site, more: &[&str]) -> Vec<String> {
    let config = site.path("agent.yaml").display().to_string();
    [&["agent", "--once", "--config", &config], more]
        .concat()
        .into_iter()
        .map(str::to_owned)
        .collect()
}

#[tokio::test]
async fn a_rehearsal_is_refused_until_an_operator_decides_otherwise() {
    let (production, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &production).await;
    let mut agent = active(&site).await;
    let (rehearsal, other) = restored(&site, &production, &["--bump", "500"]).await;
    // A long watch, so that production shows itself on a slow machine too.
    reconfigure(&other, "recoveryPoint: 1s", "recoveryPoint: 10s");
    write(&rehearsal.client(), [put("who", "rehearsal", 0)]).await;
    // Production is idle from here on.
    agent.stored(write(&production.client(), [put("who", "production", 0)]).await).await;
    let refusal = other.refuse(&once(&other, &[])).await;
    assert!(refusal.contains("still writes") && refusal.contains("--take-over"), "{refusal}");

    assert_eq!(printed(&site, "get who").await.trim(), "production");

    reconfigure(&other, "recoveryPoint: 10s", "recoveryPoint: 1s");
    let client = production.client();
    let busy = tokio::spawn(async move {
        loop {
            write(&client, [put("who", "production", 0)]).await;
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    });
    let mut second = Agent::start(&other, &[]);
    second.says(503, "--take-over").await;
    other.succeed(&once(&other, &["--take-over"])).await;
    second.stored(write(&rehearsal.client(), [put("who", "chosen", 0)]).await).await;
    agent.says(503, "another cluster still writes").await;
    assert_eq!(printed(&site, "get who").await.trim(), "chosen");
    busy.abort();
}

#[tokio::test]
async fn production_wins_the_vault_back_but_an_old_node_does_not() {
    let (mut production, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &production).await;
    reconfigure(&site, "revisionLog:\n  recoveryPoint: 1s\n", "");
    let (rehearsal, other) = restored(&site, &production, &[]).await;
    write(&rehearsal.client(), [put("who", "rehearsal", 0)]).await;
    // The rehearsal cannot reach production.
    let process = Pid::from_raw(production.process().cast_signed()).unwrap();
    kill_process(process, Signal::STOP).unwrap();
    other.back_up().await;
    kill_process(process, Signal::CONT).unwrap();
    write(&production.client(), [put("who", "production", 0)]).await;
    site.back_up().await;
    assert!(other.refuse(&once(&other, &[])).await.contains("still writes"));
    assert_eq!(printed(&site, "get who").await.trim(), "production");

    production.kill().await;
    let (successor, third) = restored(&site, &production, &[]).await;
    write(&successor.client(), [put("who", "successor", 0)]).await;
    third.back_up().await;
    production.boot().await;
    assert!(site.refuse(&once(&site, &[])).await.contains("still writes"));
    assert_eq!(printed(&site, "get who").await.trim(), "successor");
}

#[tokio::test]
async fn a_cluster_that_was_restored_from_an_old_state_is_recognised() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (mut agent, client) = (active(&site).await, etcd.client());
    // These exist only in the log.
    write(&client, [delete("first"), put("a", "1", 0), put("b", "1", 0)]).await;
    write(&client, [delete("a"), delete("b"), put("c", "1", 0)]).await;
    let revision = write(&client, [put("c", "2", 0)]).await;
    agent.stored(revision).await;
    contents::compact(&client, revision).await.unwrap();
    site.back_up().await;
    drop(agent);
    etcd.kill().await;
    // Unlike `restore`, this leaves no record of the data's origin.
    let other = site.neighbour();
    let (file, data_dir) = (other.path("old.db").display().to_string(), other.path("data"));
    site.succeed(&site.on_vault(&["vault", "export", "--revision", "3", "--to", &file])).await;
    let to = data_dir.to_str().unwrap();
    site.succeed(&["utl", "snapshot", "restore", &file, "--data-dir", to]).await;
    let old = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
    reconfigure(&other, &etcd.endpoint(), &old.endpoint());
    write(&old.client(), [put("after", "", 0)]).await;
    assert!(other.back_up().await.out.contains("restored from an earlier state"));
    assert_eq!(printed(&site, "ls").await, "a\nafter\nb\n");
}

#[tokio::test]
async fn an_empty_cluster_is_advised_to_restore_and_a_foreign_one_may_take_over() {
    let (etcd, empty, site) =
        (Etcd::start(any_etcd()).await, Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    reconfigure(&site, &etcd.endpoint(), &empty.endpoint());
    let refusal = site.refuse(&once(&site, &[])).await;
    assert!(refusal.contains("etcd is empty") && refusal.contains("holdfast recover"), "{refusal}");
    write(&empty.client(), [put("foreign", "", 0)]).await;
    assert!(site.refuse(&once(&site, &[])).await.contains("not the cluster in the vault"));
    site.succeed(&once(&site, &["--take-over"])).await;
    assert_eq!(printed(&site, "ls").await, "foreign\n");
}

#[tokio::test]
async fn an_alarm_outlasts_a_failed_backup_and_a_restart() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    etcd.kill().await;
    let (successor, other) = restored(&site, &etcd, &[]).await;
    assert!(other.back_up().await.out.contains("ALARM: the cluster's history differs"));
    std::fs::rename(other.keys(), other.path("away")).unwrap();
    other.refuse(&once(&other, &[])).await;
    let state = std::fs::read_to_string(other.path("state/agent.json")).unwrap();
    assert!(state.contains("history differs") && state.contains("no such key file"), "{state}");
    std::fs::rename(other.path("away"), other.keys()).unwrap();
    assert!(!other.back_up().await.out.contains("ALARM"));
    drop(successor);
}

#[tokio::test]
async fn a_copy_of_a_members_disk_does_not_take_the_log_over() {
    let (mut production, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &production).await;
    production.stop().await;
    let other = site.neighbour();
    holdfast_tests::etcd::run(
        std::process::Command::new("cp")
            .arg("-a")
            .args([production.data_dir(), &other.path("copy")]),
    );
    production.boot().await;
    let mut agent = active(&site).await;
    let copy = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&other.path("copy"))).await;
    reconfigure(&other, &production.endpoint(), &copy.endpoint());
    reconfigure(&other, "recoveryPoint: 1s", "recoveryPoint: 10s");
    write(&copy.client(), [put("who", "copy", 0)]).await;
    let mut second = Agent::start(&other, &[]);
    second.says(503, "another cluster still writes").await;
    agent.stored(write(&production.client(), [put("who", "production", 0)]).await).await;
    assert_eq!(printed(&site, "get who").await.trim(), "production");
    assert!(!second.log().contains("Took over"));
}

#[tokio::test]
async fn a_wiped_cluster_is_refused_although_its_first_write_is_the_same() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    for key in 0..40 {
        write(&etcd.client(), [put(&format!("key {key}"), "", 0)]).await;
    }
    site.back_up().await;
    etcd.kill().await;
    std::fs::remove_dir_all(etcd.data_dir()).unwrap();
    etcd.boot().await;
    write(&etcd.client(), [put("first", "1", 0)]).await;
    let refusal = site.refuse(&once(&site, &[])).await;
    assert!(refusal.contains("begun anew") && refusal.contains("holdfast recover"), "{refusal}");
}

#[tokio::test]
async fn old_members_beside_a_forced_cluster_are_not_backed_up() {
    let (mut cluster, site) =
        (holdfast_tests::etcd::Cluster::start(Options::new(any_etcd()), 3).await, Site::on_disk());
    prepare(&site, &cluster.members[0]).await;
    let last = &mut cluster.members[2];
    contents::revision(&last.client()).await.unwrap();
    last.stop().await;
    let mut options = Options::new(any_etcd()).with_data_dir(last.data_dir());
    options.extra.push("--force-new-cluster".to_owned());
    let forced = Etcd::start_with(options).await;
    let old = cluster.members[0].endpoint();
    reconfigure(&site, &old, &format!("{old}\", \"{}", forced.endpoint()));
    holdfast_tests::workload::eventually(async || {
        contents::revision(&cluster.members[0].client()).await
    })
    .await;
    let refusal = site.refuse(&once(&site, &[])).await;
    assert!(refusal.contains("different clusters with the same id"), "{refusal}");
}

#[tokio::test]
async fn deletions_of_keys_that_a_rolled_back_cluster_never_had_prove_nothing() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    etcd.stop().await;
    let copy = site.path("copy");
    holdfast_tests::etcd::run(
        std::process::Command::new("cp").arg("-a").args([etcd.data_dir(), &copy]),
    );
    etcd.boot().await;
    let (mut agent, keys) = (active(&site).await, || (0..20).map(|key| format!("key {key}")));
    write(&etcd.client(), keys().map(|key| put(&key, "", 0))).await;
    agent.stored(write(&etcd.client(), keys().map(|key| delete(&key))).await).await;
    drop(agent);
    etcd.kill().await;
    std::fs::remove_dir_all(etcd.data_dir()).unwrap();
    std::fs::rename(copy, etcd.data_dir()).unwrap();
    etcd.boot().await;
    for key in ["a", "b"] {
        write(&etcd.client(), [put(key, "", 0)]).await;
    }
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("c", "", 0)]).await).await;
    assert_eq!(printed(&site, "ls").await, "a\nb\nc\nfirst\n");
}

#[tokio::test]
async fn a_new_epoch_of_an_idle_production_is_a_sign_of_life() {
    let (mut production, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &production).await;
    let mut agent = active(&site).await;
    agent.stored(write(&production.client(), [put("who", "production", 0)]).await).await;
    let (_rehearsal, other) = restored(&site, &production, &[]).await;
    reconfigure(&other, "recoveryPoint: 1s", "recoveryPoint: 30s");
    drop(agent);
    production.stop().await;
    let snapshots = site.snapshots().await.len();
    let mut second = Agent::start(&other, &[]);
    second.logged("Watching whether another cluster").await;
    production.boot().await;
    let _restarted = active(&site).await;
    second.says(503, "another cluster still writes").await;
    assert_eq!(site.snapshots().await.len(), snapshots, "{}", second.tail());
}

/// Loses etcd's volume and the agent's, and starts etcd again with the same arguments.
async fn wipe(etcd: &mut Etcd, site: &Site) {
    etcd.kill().await;
    std::fs::remove_dir_all(etcd.data_dir()).unwrap();
    std::fs::remove_dir_all(site.path("state")).unwrap();
    etcd.boot().await;
}

async fn put_routes(etcd: &Etcd) -> i64 {
    write(&etcd.client(), (0..120).map(|route| put(&format!("route {route}"), "", 0))).await
}

async fn put_each(etcd: &Etcd, keys: &[&str]) -> i64 {
    let (client, mut revision) = (etcd.client(), 0);
    for key in keys {
        revision = write(&client, [put(key, "1", 0)]).await;
    }
    revision
}

#[tokio::test]
async fn an_emptied_cluster_stays_refused_however_long_it_runs() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    put_each(&etcd, &["a", "b", "c", "d"]).await;
    put_routes(&etcd).await;
    put_each(&etcd, &["alive"; 10]).await;
    site.back_up().await;
    wipe(&mut etcd, &site).await;
    let is_refused = async || assert!(site.refuse(&once(&site, &[])).await.contains("begun anew"));
    put_each(&etcd, &["first", "a", "b", "c", "d"]).await;
    is_refused().await;
    let revision = put_each(&etcd, &["alive"; 30]).await;
    is_refused().await;
    // Only the revision that created one key still differs, and the agent has forgotten all.
    contents::compact(&etcd.client(), revision).await.unwrap();
    std::fs::remove_dir_all(site.path("state")).unwrap();
    is_refused().await;
    // Nothing differs any more.
    let revision = write(&etcd.client(), [delete("alive")]).await;
    contents::compact(&etcd.client(), revision).await.unwrap();
    assert!(site.refuse(&once(&site, &[])).await.contains("it was refused before"));
    let mut agent = Agent::start(&site, &[]);
    agent.logged("this cluster was refused").await;
    assert_eq!(printed(&site, "ls route").await.lines().count(), 120);
    site.succeed(&once(&site, &["--take-over"])).await;
    agent.stored(put_each(&etcd, &["chosen"]).await).await;
}

#[tokio::test]
async fn a_compaction_lets_no_emptied_cluster_pass_an_agent_without_a_state() {
    for (is_seen_early, has_old_key, words) in [
        (true, false, "refused before"),
        (false, false, "whether etcd has lost its data"),
        (false, true, "it has another history"),
    ] {
        let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
        prepare(&site, &etcd).await;
        put_routes(&etcd).await;
        site.back_up().await;
        wipe(&mut etcd, &site).await;
        if is_seen_early {
            site.refuse(&once(&site, &[])).await;
            std::fs::remove_dir_all(site.path("state")).unwrap();
        }
        put_each(&etcd, &["first"; 30]).await;
        // The key has more versions than the revisions since the backup allow.
        if !has_old_key {
            write(&etcd.client(), [delete("first")]).await;
        }
        contents::compact(&etcd.client(), put_each(&etcd, &["first"]).await).await.unwrap();
        let backup = site.run(&once(&site, &[])).await;
        let status = printed(&site, "status -o json").await;
        assert!(status.contains(words), "{words}: {} {}", status.replace('\n', ""), backup.err);
        assert_eq!(printed(&site, "ls route").await.is_empty(), !is_seen_early && !has_old_key);
        site.succeed(&site.on_vault(&["vault", "prune", "--keep-last", "1"])).await;
        let kept = site.snapshots().await[0]["number"].to_string();
        let routes = printed(&site, &format!("ls route --snapshot {kept}")).await;
        assert_eq!(routes.lines().count(), 120);
    }
}

#[tokio::test]
async fn equal_first_keys_and_a_compaction_hide_no_loss_of_what_only_the_log_has() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    active(&site).await.stored(put_routes(&etcd).await).await;
    wipe(&mut etcd, &site).await;
    put_each(&etcd, &["first", "gone"]).await;
    write(&etcd.client(), [delete("gone")]).await;
    contents::compact(&etcd.client(), put_each(&etcd, &["alive"; 30]).await).await.unwrap();
    Agent::start(&site, &[]).logged("whether etcd has lost its data").await;
}

#[tokio::test]
async fn the_refusal_of_a_daemon_binds_a_new_agent_however_many_keys_were_written() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    agent.stored(put_routes(&etcd).await).await;
    etcd.kill().await;
    std::fs::remove_dir_all(etcd.data_dir()).unwrap();
    etcd.boot().await;
    holdfast_tests::workload::eventually(async || {
        let status = printed(&site, "status -o json").await;
        status.contains("etcd is empty").then_some(()).ok_or(status)
    })
    .await;
    drop(agent);
    put_each(&etcd, &["first"; 30]).await;
    let others = (0..120).map(|key| put(&format!("other {key}"), "", 0));
    contents::compact(&etcd.client(), write(&etcd.client(), others).await).await.unwrap();
    let other = site.neighbour();
    let mut second = Agent::start(&other, &[]);
    second.says(503, "it was refused before").await;
    second.logged("this cluster was refused").await;
    assert!(!second.log().contains("Took over"));
}

#[tokio::test]
async fn the_right_volume_is_followed_again_also_after_a_compaction() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    put_routes(&etcd).await;
    prepare(&site, &etcd).await;
    etcd.kill().await;
    std::fs::rename(etcd.data_dir(), site.path("volume")).unwrap();
    etcd.boot().await;
    site.refuse(&once(&site, &[])).await;
    etcd.kill().await;
    std::fs::remove_dir_all(etcd.data_dir()).unwrap();
    std::fs::rename(site.path("volume"), etcd.data_dir()).unwrap();
    etcd.boot().await;
    let revision = put_each(&etcd, &["first"; 5]).await;
    contents::compact(&etcd.client(), revision).await.unwrap();
    site.back_up().await;
}

#[tokio::test]
async fn a_few_keys_that_were_written_anew_are_no_corruption() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    let start = async |etcd: &Etcd, run, beats| {
        for (key, value) in [("member", run), ("a", ""), ("b", ""), ("leader", run), ("c", run)] {
            write(&etcd.client(), [put(key, value, 0)]).await;
        }
        let revision = put_each(etcd, &vec!["alive"; beats]).await;
        contents::compact(&etcd.client(), revision).await.unwrap();
    };
    start(&etcd, "old", 2).await;
    prepare(&site, &etcd).await;
    wipe(&mut etcd, &site).await;
    start(&etcd, "new", 30).await;
    assert!(site.refuse(&once(&site, &[])).await.contains("not the cluster in the vault"));
}

#[tokio::test]
async fn an_empty_vault_accepts_any_cluster_until_its_log_has_data() {
    let (first, mut etcd, site) =
        (Etcd::start(any_etcd()).await, Etcd::start(any_etcd()).await, Site::on_disk());
    prepare_empty(&site, &first).await;
    reconfigure(&site, &first.endpoint(), &etcd.endpoint());
    site.back_up().await;
    active(&site).await.stored(put_routes(&etcd).await).await;
    wipe(&mut etcd, &site).await;
    Agent::start(&site, &[]).says(503, "etcd is empty").await;
    put_each(&etcd, &["alive"; 3]).await;
    assert!(site.refuse(&once(&site, &[])).await.contains("not the cluster in the vault"));
    assert_eq!(printed(&site, "ls").await.lines().count(), 120);
    etcd.kill().await;
    let (_successor, other) = restored(&site, &etcd, &[]).await;
    other.back_up().await;
}

#[tokio::test]
async fn a_restore_of_the_first_state_is_no_emptied_cluster() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    put_routes(&etcd).await;
    site.back_up().await;
    etcd.kill().await;
    let (_successor, other) = restored(&site, &etcd, &["--revision", "2"]).await;
    other.back_up().await;
    assert_eq!(printed(&site, "ls").await, "first\n");
}

#[tokio::test]
async fn refused_copies_stay_refused_while_production_pauses() {
    let (mut production, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &production).await;
    production.stop().await;
    let beside = site.neighbour();
    let disk = beside.path("copy");
    holdfast_tests::etcd::run(
        std::process::Command::new("cp").arg("-a").args([production.data_dir(), &disk]),
    );
    production.boot().await;
    let twin = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&disk)).await;
    reconfigure(&beside, &production.endpoint(), &twin.endpoint());
    let (_staging, other) = restored(&site, &production, &[]).await;
    let refuse = async |copy: &Site| {
        assert!(copy.refuse(&once(copy, &[])).await.contains("still writes"));
    };
    for copy in [&beside, &other] {
        // A long watch, so that production shows itself on a slow machine too.
        reconfigure(copy, "recoveryPoint: 1s", "recoveryPoint: 10s");
    }
    let agent = active(&site).await;
    tokio::join!(refuse(&beside), refuse(&other));
    drop(agent);
    tokio::join!(refuse(&beside), refuse(&other));
    active(&site).await.stored(put_each(&production, &["again"]).await).await;
    assert_eq!(printed(&site, "ls").await, "again\nfirst\n");
}

#[tokio::test]
async fn a_wiped_cluster_with_as_many_other_keys_does_not_displace_the_last_good_snapshot() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    let keys = |name| (0..30).map(move |at| put(&format!("{name}{at}"), "", 0));
    write(&etcd.client(), keys("old")).await;
    prepare_empty(&site, &etcd).await;
    // Start times are exact to a second. This one shows the restart, which is a suspicion too.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    wipe(&mut etcd, &site).await;
    put_each(&etcd, &["busy"; 30]).await;
    // That key was created in a revision of the vault, which would prove the loss.
    write(&etcd.client(), [delete("busy")]).await;
    contents::compact(&etcd.client(), write(&etcd.client(), keys("new")).await).await.unwrap();
    super::running::configure(&site, "prune: {enabled: false}\n", "");
    assert!(site.back_up().await.out.contains("whether etcd has lost its data"));
    let vault = super::trust::open(&site, None).await;
    let newest = vault.chain().catalogue().latest().unwrap().number;
    assert_eq!((vault.head().number, vault.head().holds.len()), (newest, 1), "the hold is first");
    printed(&site, "vault prune --keep-last 1").await;
    assert!(printed(&site, "ls --snapshot 2").await.contains("old29"));
}

#[tokio::test]
async fn a_suspected_loss_is_reported_although_the_agent_was_killed_after_its_commit() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut state = AgentState::load(&site.path("state")).unwrap();
    state.problems.set(Kind::SuspectedLoss, "", ["etcd may have lost its data".to_owned()]);
    state.save(&site.path("state")).unwrap();
    assert!(site.back_up().await.out.contains("ALARM: etcd may have lost"));
    assert!(!site.back_up().await.out.contains("ALARM"));
}
