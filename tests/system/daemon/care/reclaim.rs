//! From NOSPACE back to accepted writes.

use super::super::logged::{
    ACTIVE, StoreClock, active, delete, put, reconfigure, shift_clock, write,
};
use super::super::recorded::configured;
use super::{Agent, Etcd, QUOTA_BYTES, Rig, delay, hears};
use holdfast_tests::contents;
use holdfast_tests::etcd::{BUNDLED, Options};
use holdfast_tests::objects::Random;
use holdfast_tests::site::Site;
use holdfast_tests::workload::{eventually, until};
use jiff::Timestamp;
use std::process::Stdio;

const WATCHES: &str = "Another agent writes the revision log during NOSPACE.";
const AUTOMATIC: &str = "care: {onNoSpace: true}\n";

async fn one_command(version: &str) {
    let rig = Rig::start(version, 3, "").await;
    rig.overfill(1).await;
    let before = contents::read(&rig.etcd().client()).await.unwrap();
    assert!(configured(&rig.site, "doctor").await.out.contains("alarm NOSPACE"));
    let asked = configured(&rig.site, "reclaim").await;
    assert!(asked.out.contains("Compact") && asked.err.contains("--yes"), "{}", asked.err);
    assert!(rig.has_alarm() && rig.has_revision(3).await);
    let done = configured(&rig.site, "reclaim --yes").await;
    assert!(
        done.succeeded && done.out.contains("Moved the leadership"),
        "{}{}",
        done.out,
        done.err
    );
    assert!(before == contents::read(&rig.etcd().client()).await.unwrap());
    assert!(!rig.has_revision(3).await && rig.has_revision(before.revision - 50).await);
    for member in &rig.cluster.members {
        assert!(member.status().await.db_size < QUOTA_BYTES * 6 / 10);
    }
    rig.write().await;
    assert!(configured(&rig.site, "get /app/state/0 --revision 3").await.succeeded);
    assert!(!configured(&rig.site, "status").await.out.contains("URGENT"));
}

#[tokio::test]
async fn one_command_ends_nospace_of_the_bundled_server() {
    one_command(BUNDLED).await;
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn one_command_ends_nospace_of_upstream() {
    one_command("3.5").await;
    one_command("3.6").await;
}

#[tokio::test]
async fn live_data_is_named_and_kept_also_without_a_vault() {
    let mut rig = Rig::start(holdfast_peers::any_etcd(), 1, "").await;
    rig.overfill_with_live_data().await;
    let command = ["reclaim", "--yes", "--endpoints", &rig.etcd().endpoint()];
    assert!(rig.site.refuse(&command).await.contains("most of all /app/state/ ("));
    assert!(rig.has_alarm() && rig.has_revision(2).await);
    rig.etcd().ctl(&["del", "/app/state/1", "/app/state/8"]);
    rig.site.succeed(&command).await;
    rig.write().await;
}

#[tokio::test]
async fn nothing_is_compacted_for_another_vault_or_without_the_store() {
    let (rig, other) = tokio::join!(Rig::start(BUNDLED, 1, AUTOMATIC), Rig::start(BUNDLED, 1, ""));
    rig.overfill(1).await;
    reconfigure(&other.site, "revisionLog:\n  recoveryPoint: 1s\n", "");
    let line = format!("reclaim --yes --endpoints {}", rig.etcd().endpoint());
    assert!(configured(&other.site, &line).await.err.contains("another cluster"));
    std::fs::rename(rig.site.path("vault"), rig.site.path("away")).unwrap();
    let mut agent = Agent::start(&rig.site, &[]);
    hears(&mut agent, &rig.site, "cannot reclaim space").await;
    assert!(rig.has_alarm() && rig.has_revision(2).await);
    std::fs::rename(rig.site.path("away"), rig.site.path("vault")).unwrap();
    agent.logged("Reclaimed space.").await;
    agent.stored(rig.write().await).await;
}

#[tokio::test]
async fn a_copy_that_has_only_the_end_of_an_old_log_is_not_the_backed_up_cluster() {
    let (rig, site, copy) = full_twins().await;
    let mut own = active(&rig.site).await;
    own.stored(rig.revision().await).await;
    own.signal("TERM");
    own.ended().await;
    reconfigure(&rig.site, "revisionLog:\n  recoveryPoint: 1s\n", "");
    write(&rig.etcd().client(), [delete("/app/state/0")]).await;
    configured(&rig.site, "backup").await;
    let revision = write(&copy.client(), [delete("first")]).await;
    assert_eq!(rig.site.snapshots().await.last().unwrap()["revision"], revision);
    let line = format!("revert first --revision {} --dry-run", revision - 1);
    let reverted = configured(&site, &line).await;
    let line = format!("reclaim --yes --endpoints {}", copy.endpoint());
    for done in [reverted, configured(&rig.site, &line).await] {
        assert!(done.err.contains("another cluster"), "{}{}", done.out, done.err);
    }
}

#[tokio::test]
async fn the_log_goes_on_during_nospace_with_one_writer() {
    let rig = Rig::start(holdfast_peers::any_etcd(), 1, "").await;
    let (client, neighbour) = (rig.etcd().client(), rig.site.neighbour());
    rig.overfill(9).await;
    let mut first = active(&rig.site).await;
    let mut second = Agent::start(&neighbour, &[]);
    first.stored(write(&client, [delete("/app/state/0")]).await).await;
    second.logged(WATCHES).await;
    assert!(configured(&neighbour, "backup").await.err.contains("during NOSPACE"));
    assert_eq!(second.metric(ACTIVE), Some(0.0));
    drop(first);
    second.stored(write(&client, [delete("/app/state/1")]).await).await;
    let mut first = Agent::start(&rig.site, &[]);
    first.logged(WATCHES).await;
    assert!(configured(&rig.site, "reclaim --yes").await.succeeded);
    second.stored(rig.write().await).await;
    first.logged("role=Standby").await;
    for agent in [&mut first, &mut second] {
        agent.says(200, "ok").await;
        assert!(!agent.log().contains("--take-over"));
    }
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn the_log_of_another_node_is_the_backup_once_it_has_caught_up_and_the_hashes_agree() {
    const VALUE: &str = "a-value-that-stands-nowhere-else";
    let mut rig = Rig::start("3.6", 3, "").await;
    let (client, site) = (rig.etcd().client(), rig.site.neighbour());
    write(&client, [put("precious", VALUE, 0)]).await;
    rig.overfill(9).await;
    let mut writer = active(&rig.site).await;
    writer.stored(rig.revision().await).await;
    writer.logged("etcd needs care.").await;
    rig.cluster.elect(0).await;
    let member = &mut rig.cluster.members[2];
    member.stop().await;
    member.patch(VALUE, 0, b"A");
    member.boot().await;
    writer.signal("STOP");
    write(&client, [delete("/app/state/0")]).await;
    let (config, output) = (site.path("agent.yaml"), site.path("reclaim"));
    let mut command = site.command(&["reclaim", "--yes", "--config", config.to_str().unwrap()]);
    command.env("HOLDFAST_LOG", "info").stdout(Stdio::null());
    command.stderr(std::fs::File::create(&output).unwrap());
    let mut reclaim = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
    let printed = || std::fs::read_to_string(&output).unwrap();
    until("the wait for the log", || printed().contains("Waiting for the revision log")).await;
    writer.signal("CONT");
    assert!(!reclaim.wait().await.unwrap().success());
    assert!(printed().contains("the members differ"), "{}", printed());
    assert!(rig.has_revision(3).await);
}

/// A full cluster, and a second one on a copy of its disk, with a site for the same vault.
async fn full_twins() -> (Rig, Site, Etcd) {
    let mut rig = Rig::start(holdfast_peers::any_etcd(), 1, "").await;
    rig.overfill(9).await;
    let (site, member) = (rig.site.neighbour(), &mut rig.cluster.members[0]);
    member.stop().await;
    crate::backups::copy_folder(member.data_dir(), &site.path("copy"));
    member.boot().await;
    let options = Options { extra: member.flags().clone(), ..Options::new(member.version()) };
    let copy = Etcd::start_with(options.with_data_dir(&site.path("copy"))).await;
    reconfigure(&site, &rig.etcd().endpoint(), &copy.endpoint());
    (rig, site, copy)
}

#[tokio::test]
async fn a_full_twin_is_refused_once_either_cluster_has_written_and_stays_so() {
    let check = async |is_twin_ahead: bool| {
        let (rig, site, copy) = full_twins().await;
        let mut own = active(&rig.site).await;
        own.stored(rig.revision().await).await;
        if !is_twin_ahead {
            // Each call is a raft entry, so the twin seems to lag behind that snapshot.
            assert!((0..6).all(|_| rig.has_alarm()));
            rig.site.back_up().await;
        }
        let writing = if is_twin_ahead { &copy } else { rig.etcd() };
        write(&writing.client(), [delete("/app/state/0")]).await;
        own.stored(rig.revision().await).await;
        let mut other = Agent::start(&site, &[]);
        other.says(503, "--take-over").await;
        let snapshots = rig.site.snapshots().await.len();
        own.signal("TERM");
        own.ended().await;
        assert!(configured(&site, "backup").await.err.contains("--take-over"));
        assert_eq!(
            (other.metric(ACTIVE), rig.site.snapshots().await.len()),
            (Some(0.0), snapshots)
        );
    };
    tokio::join!(check(false), check(true));
}

#[derive(PartialEq)]
enum Twin {
    Ahead,
    Behind,
    WithoutMetrics,
    WithoutLog,
}

#[tokio::test]
async fn a_full_twin_does_not_get_the_log_while_the_right_agent_is_down() {
    tokio::join!(beside_a_stopped_agent(Twin::Ahead), beside_a_stopped_agent(Twin::Behind));
}

#[tokio::test]
async fn a_full_twin_without_metrics_or_a_log_does_not_get_the_vault() {
    tokio::join!(
        beside_a_stopped_agent(Twin::WithoutMetrics),
        beside_a_stopped_agent(Twin::WithoutLog)
    );
}

async fn beside_a_stopped_agent(twin: Twin) {
    let (rig, site, mut copy) = full_twins().await;
    if twin == Twin::WithoutMetrics {
        let [port, _] = holdfast_peers::free_ports();
        copy.stop().await;
        copy.flags().push(format!("--listen-client-http-urls=http://127.0.0.1:{port}"));
        copy.boot().await;
    }
    let mut own = active(&rig.site).await;
    if twin == Twin::Behind {
        write(&rig.etcd().client(), [delete("/app/state/1")]).await;
    } else {
        write(&copy.client(), [delete("first")]).await;
    }
    own.stored(rig.revision().await).await;
    own.logged("etcd needs care.").await;
    own.signal("TERM");
    own.ended().await;
    let snapshots = rig.site.snapshots().await.len();
    super::configure(&site, AUTOMATIC, "");
    if twin == Twin::WithoutLog {
        reconfigure(&site, "revisionLog:\n  recoveryPoint: 1s\n", "");
    }
    // As a timer would, without an agent and with one.
    let is_refused = async || {
        let done = configured(&site, "backup").await;
        assert!(!done.succeeded, "{}", done.out);
    };
    is_refused().await;
    let mut other = Agent::start(&site, &[]);
    match twin {
        Twin::Ahead | Twin::WithoutMetrics => other.says(503, "may be a copy").await,
        Twin::Behind => other.says(503, "does not continue the revision log").await,
        Twin::WithoutLog => {}
    }
    // The later attempts come after it has written its own status.
    // One that is behind has another revision than the member at the recorded address.
    let attempt = match twin {
        Twin::Behind => "another cluster still writes",
        _ => "Cannot reclaim space.",
    };
    other.wait("three attempts", |other| other.log().matches(attempt).count() > 2).await;
    assert!(copy.ctl(&["alarm", "list"]).contains("NOSPACE"));
    is_refused().await;
    assert_eq!(other.metric(ACTIVE), (twin != Twin::WithoutLog).then_some(0.0));
    assert_eq!(rig.site.snapshots().await.len(), snapshots);
    assert_eq!(configured(&rig.site, "get first").await.out, "1");
    let mut own = active(&rig.site).await;
    own.stored(write(&rig.etcd().client(), [delete("/app/state/0")]).await).await;
}

#[tokio::test]
async fn one_command_ends_the_doubt_about_a_full_cluster_that_has_restarted_and_lost_its_agent() {
    tokio::join!(ends_the_doubt("reclaim --yes"), ends_the_doubt("backup --take-over"));
}

async fn ends_the_doubt(command: &str) {
    let mut rig = Rig::start(holdfast_peers::any_etcd(), 1, "").await;
    rig.overfill(9).await;
    let mut own = active(&rig.site).await;
    own.logged("etcd needs care.").await;
    own.signal("TERM");
    own.ended().await;
    drop(own);
    rig.cluster.members[0].stop().await;
    rig.cluster.members[0].boot().await;
    write(&rig.etcd().client(), [delete("first")]).await;
    let site = rig.site.neighbour();
    let mut next = Agent::start(&site, &[]);
    next.says(503, "may be a copy").await;
    let done = configured(&site, command).await;
    if command.starts_with("reclaim") {
        assert!(done.succeeded, "{}", done.err);
        next.stored(rig.write().await).await;
    } else {
        assert!(done.out.contains("history differs"), "{}{}", done.out, done.err);
        next.stored(write(&rig.etcd().client(), [delete("/app/state/0")]).await).await;
        // This ends the alarm about the new timeline.
        site.back_up().await;
    }
    next.says(200, "ok").await;
}

#[tokio::test]
async fn a_clock_that_is_ahead_hides_no_writer_from_a_full_twin() {
    let check = async |seconds| {
        let (rig, mut site, _copy) = full_twins().await;
        let mut own = active(&rig.site).await;
        own.stored(rig.revision().await).await;
        shift_clock(&mut site, seconds, StoreClock::Right);
        let mut other = Agent::start(&site, &[]);
        let has_decided = |log: &str| log.contains(WATCHES) || log.contains("role=Active");
        other.wait("a decision", |other| has_decided(&other.log())).await;
        assert_eq!(other.metric(ACTIVE), Some(0.0));
    };
    // The second is beyond the time after which a log is overdue.
    tokio::join!(check(30), check(400));
}

#[tokio::test]
async fn the_disk_figure_of_a_killed_agent_stops_counting() {
    let rig = Rig::start(BUNDLED, 1, "care: {dataDir: disk}\n").await;
    let mut site = rig.site.neighbour();
    std::fs::create_dir(rig.site.path("disk")).unwrap();
    // Just above the threshold, neither the history nor the free pages may be worth a step.
    rig.fill(1, 86).await;
    let agent = active(&rig.site).await;
    let is_known = async |site: &Site| {
        let plan = configured(site, "reclaim --dry-run").await;
        assert!(plan.out.contains("Defragment"), "{}{}", plan.out, plan.err);
        !plan.err.contains("the free disk space of")
    };
    eventually(async || is_known(&site).await.then_some(()).ok_or("no figure")).await;
    drop(agent);
    shift_clock(&mut site, 360, StoreClock::Right);
    assert!(!is_known(&site).await);
}

#[tokio::test]
async fn a_copy_of_a_full_cluster_does_not_get_the_vault_by_a_reclaim() {
    let (rig, site, copy) = full_twins().await;
    let mut own = active(&rig.site).await;
    let mut other = Agent::start(&site, &[]);
    other.logged(WATCHES).await;
    let snapshots = rig.site.snapshots().await.len();
    own.stored(rig.revision().await).await;
    assert!(configured(&site, "reclaim --yes").await.succeeded);
    assert_eq!(rig.site.snapshots().await.len(), snapshots);
    write(&copy.client(), [delete("first")]).await;
    other.says(503, "--take-over").await;
    assert!(configured(&rig.site, "reclaim --yes").await.succeeded);
    own.stored(rig.write().await).await;
    assert_eq!(configured(&rig.site, "get first").await.out, "1");
    assert!(!own.log().contains("history differs"));
}

/// When each defragmentation began and ended, by the member's own log.
fn defragmentations(member: &Etcd) -> Vec<(Timestamp, Timestamp)> {
    let log = member.log();
    let times = |message: &'static str| {
        let lines = log.lines().filter(move |line| line.contains(message));
        lines.map(|line| line.split("\"ts\":\"").nth(1)?.split('"').next()?.parse().ok())
    };
    let ends = times("\"finished defragmenting").chain([Some(Timestamp::MAX)]);
    times("\"defragmenting\"").zip(ends).map(|(from, to)| from.zip(to).unwrap()).collect()
}

/// `HOLDFAST_SEED` chooses the step at which the agent is killed, and the server.
#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn agents_that_race_or_die_never_defragment_two_members_at_once() {
    let seed: usize = std::env::var("HOLDFAST_SEED").map_or(2, |text| text.parse().unwrap());
    let steps = [
        ("Reclaiming space.", 1),
        ("Compacted the history", 1),
        ("Defragmenting member", 1),
        ("Defragmenting member", 2),
        ("Defragmenting member", 3),
        ("Moved the leadership", 1),
    ];
    let (step, count) = steps[seed % steps.len()];
    let rig = Rig::start(["3.6", "3.5", BUNDLED][seed / steps.len() % 3], 3, AUTOMATIC).await;
    if Random::new(seed as u64).below(2) == 0 {
        // Without the log no agent stands by.
        reconfigure(&rig.site, "revisionLog:\n  recoveryPoint: 1s\n", "");
    }
    rig.overfill(1).await;
    let slow = rig.cluster.members.iter().map(|member| delay(member, "/^rename", "3s"));
    let _slow = futures::future::join_all(slow).await;
    let neighbour = rig.site.neighbour();
    let start = || [&rig.site, &neighbour].map(|site| Agent::start(site, &[]));
    let [mut first, second] = start();
    first.wait(step, |first| (first.log() + &second.log()).matches(step).count() >= count).await;
    drop((first, second));
    let [mut first, second] = start();
    let has_ended = |agent: &Agent<'_>| agent.log().contains("Reclaimed space.");
    first.wait("the end", |first| has_ended(first) || has_ended(&second)).await;
    until("no alarm", || !rig.has_alarm()).await;
    assert!(rig.revision().await < rig.write().await);
    let mut all = Vec::from_iter(rig.cluster.members.iter().flat_map(defragmentations));
    all.sort();
    assert!(all.len() >= 6 && all.windows(2).all(|pair| pair[0].1 <= pair[1].0), "{all:?}");
}
