//! A drill runs the restore that an operator would run, with the log, and forks no replica.

use super::logged::*;
use super::recorded::*;
use super::running::configure;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::Site;
use holdfast_tests::workload::eventually;
use serde_json::{Value, json};

fn assert_passed_with_log(report: &Value, revision: i64) {
    assert_eq!((&report["failure"], &report["revision"]), (&Value::Null, &json!(revision)));
    let steps = report["steps"].to_string();
    assert!(steps.contains(&format!("revisions 3 to {revision} without a gap")), "{report:#}");
    assert_eq!(report["level"], "L6", "{report:#}");
}

#[tokio::test]
async fn a_drill_restores_the_chosen_moment_of_the_log() {
    let mut log = Recorded::start().await;
    log.write([put("a", "1", 0), put("b", "1", 0)]).await;
    log.write([put("a", "2", 0), delete("first")]).await;
    let time = moment(between_ms().await);
    log.write([put("c", "", 0)]).await;
    log.recorder.compact().await;
    log.write([delete("b")]).await;
    log.write([put("a", "3", 0)]).await;
    for (options, revision) in [
        (String::new(), 7),
        (" --revision 3".to_owned(), 3),
        (format!(" --time {time}"), 4),
        (" --before-delete b".to_owned(), 5),
    ] {
        assert_passed_with_log(&json(&log.site, &format!("drill{options}")).await, revision);
    }
    let refusal = log.site.refuse(&log.site.on_vault(&["drill", "--revision", "8"])).await;
    assert!(refusal.contains("reaches revision 7"), "{refusal}");
}

#[tokio::test]
async fn a_drill_fails_at_l4_if_the_log_has_lost_a_part_of_the_state() {
    let (mut log, mut objects) = (Recorded::start().await, Vec::new());
    for number in 0..12 {
        objects.push(log.write([put("key", &number.to_string(), 0)]).await.1);
    }
    for (at, damage) in [(0, Damage::Lost), (8, Damage::Flipped), (11, Damage::Halved)] {
        let _damaged = damage.to(&objects[at]);
        let report = json(&log.site, "drill --no-record").await;
        assert_eq!(report["failure"]["level"], "L4", "{damage:?}: {report:#}");
    }
    let damaged = Damage::Flipped.to(&objects[8]);
    assert_passed_with_log(&json(&log.site, "drill --revision 10").await, 10);
    assert!(!on_vault(&log.site, "drill").await.succeeded);
    for older in ["drill --revision 10", "drill --snapshot latest"] {
        assert!(on_vault(&log.site, older).await.succeeded);
    }
    let status = on_vault(&log.site, "status").await;
    assert!(!status.succeeded && status.out.contains("the last drill failed"), "{}", status.out);
    drop(damaged);
    assert_passed_with_log(&json(&log.site, "drill --revision 14").await, 14);
    assert!(!on_vault(&log.site, "status").await.out.contains("the last drill failed"));
}

#[tokio::test]
async fn only_a_drill_with_the_log_supersedes_the_agents_failed_one() {
    let mut log = Recorded::start().await;
    log.write([put("key", "in the log", 0)]).await;
    let (site, path) = (&log.site, log.site.path("state/agent.json"));
    configure(site, "drill: {schedule: '@yearly', directory: drills}\n", "");
    let state = || serde_json::from_slice::<Value>(&std::fs::read(&path).unwrap()).unwrap();
    let mut failed = state();
    failed["drillFailure"] = serde_json::json!({"reason": "", "atMs": between_ms().await});
    std::fs::write(&path, failed.to_string()).unwrap();
    for (drill, stands) in [("drill --snapshot latest", true), ("drill", false)] {
        assert!(on_vault(site, drill).await.succeeded);
        configured(site, "agent --once").await;
        assert_eq!(state()["drillFailure"].is_object(), stands, "{drill}");
    }
}

/// Runs a drill and commands that commit on a replica, with the configuration or only with keys.
async fn no_command_forks_a_replica(has_configuration: bool) {
    let (etcd, site, replica) = (Etcd::start(any_etcd()).await, Site::on_disk(), Site::on_disk());
    prepare(&site, &etcd).await;
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    configure(&site, "", &format!("  replicas: {}\n", replica.url()));
    let revision = write(&etcd.client(), [put("logged", "", 0)]).await;
    let mut agent = active(&site).await;
    agent.until(&recovery_point(&replica), |seconds| seconds > 0.0).await;
    eventually(async || {
        on_vault(&replica, "get logged").await.succeeded.then_some(()).ok_or("late")
    })
    .await;
    drop(agent);

    let on_replica = async |line: &str| match has_configuration {
        true => configured(&site, &format!("{line} --from {}", replica.url())).await,
        false => on_vault(&replica, line).await,
    };
    let before = files(&replica.path("vault"), "/commit/");
    let report = serde_json::from_str(&on_replica("drill -o json").await.out).unwrap();
    assert_passed_with_log(&report, revision);
    assert_eq!(report["recorded"], "no");
    let pin = format!("pin {} --reason kept", report["snapshot"]);
    for command in [&pin, "prune", "rewrap --new-index-seed"] {
        let refusal = messages(&on_replica(&format!("vault {command}")).await);
        assert!(refusal.contains("is a replica"), "{command}: {refusal}");
    }
    assert_eq!(files(&replica.path("vault"), "/commit/"), before);

    write(&etcd.client(), [put("after the drill", "", 0)]).await;
    site.back_up().await;
    State::of(&etcd).await.assert_restored(&replica, &[]).await;
}

#[tokio::test]
async fn no_command_forks_a_replica_that_the_configuration_names() {
    no_command_forks_a_replica(true).await;
}

#[tokio::test]
async fn no_command_forks_a_replica_that_an_agent_has_updated() {
    no_command_forks_a_replica(false).await;
}
