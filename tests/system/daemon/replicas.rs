//! A store that is away: the log waits in the spool, and goes on to the replica.

use super::logged::*;
use super::running::{Agent, configure};
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::google::{Faults, Google};
use holdfast_tests::site::{Provider, Site};
use holdfast_tests::workload::{eventually, until};
use serde_json::Value;

async fn until_it_has(site: &Site, key: &str) {
    eventually(async || {
        site.run(&site.on_vault(&["get", key])).await.succeeded.then_some(()).ok_or(key)
    })
    .await;
}

fn seconds_now() -> f64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_secs_f64()
}

/// Starts an agent, and waits until its log arrives in the replica. A key there would not show
/// that: it may have come with the copy of the chain.
async fn logging_to<'a>(site: &'a Site, replica: &Site) -> Agent<'a> {
    let (started, mut agent) = (seconds_now(), active(site).await);
    agent.until(&recovery_point(replica), |seconds| seconds > started).await;
    agent
}

#[tokio::test]
async fn spool_and_replica_keep_what_a_lost_cluster_wrote_while_the_store_was_away() {
    let (mut etcd, google, replica) =
        (Etcd::start(any_etcd()).await, Google::start(1).await, Site::on_disk());
    let site = Site::in_store("gs://backups/prod", google.environment());
    prepare(&site, &etcd).await;
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    configure(&site, "", &format!("  replicas: {}\n", replica.url()));
    let (agent, client) = (logging_to(&site, &replica).await, etcd.client());
    write(&client, [put("before", "", 0)]).await;
    until_it_has(&replica, "before").await;

    google.set(Faults { away: true, ..Faults::default() });
    for key in ["while", "away"] {
        write(&client, [put(key, "", 0)]).await;
        until_it_has(&replica, key).await;
    }
    let state = State::of(&etcd).await;
    drop(agent);
    etcd.kill().await;
    state.assert_restored(&replica, &[]).await;

    google.set(Faults::default());
    let status = site
        .run(&["status", "-o", "json", "--config", site.path("agent.yaml").to_str().unwrap()])
        .await;
    let stores = &serde_json::from_str::<Value>(&status.out).unwrap()["stores"];
    assert!(stores[0]["revision"].as_i64().unwrap() <= 3 && stores[1]["revision"] == 5, "{stores}");
    let _agent = Agent::start(&site, &[]);
    until_it_has(&site, "away").await;
    state.assert_restored(&site, &[]).await;
}

/// A prepared vault and its replica, each with a server of its own.
async fn in_two_stores(etcd: &Etcd) -> [(Google, Site); 2] {
    let (first, second) = (Google::start(1).await, Google::start(2).await);
    let names = ["REPLICA1_GOOGLE_BASE_URL", "REPLICA1_GOOGLE_SERVICE_ACCOUNT_KEY"];
    let mut environment = first.environment();
    environment.extend(names.into_iter().zip(second.environment().into_iter().map(|one| one.1)));
    let site = Site::in_store("gs://backups/prod", environment);
    let replica = Site::in_store("gs://backups/copy", second.environment());
    prepare(&site, etcd).await;
    configure(&site, "", &format!("  replicas: {}\n", replica.url()));
    [(first, site), (second, replica)]
}

#[tokio::test]
async fn a_replica_that_is_behind_catches_up_while_the_store_is_away() {
    let etcd = Etcd::start(any_etcd()).await;
    let [(first, site), (second, replica)] = in_two_stores(&etcd).await;
    let (mut agent, client) = (logging_to(&site, &replica).await, etcd.client());

    let away = Faults { away: true, ..Faults::default() };
    second.set(away);
    for key in ["only", "in", "the store"] {
        agent.stored(write(&client, [put(key, "", 0)]).await).await;
    }
    first.set(away);
    second.heal();
    write(&client, [put("only in the spool", "", 0)]).await;
    until_it_has(&replica, "only in the spool").await;
    State::of(&etcd).await.assert_restored(&replica, &[]).await;
}

#[tokio::test]
async fn a_replica_is_not_current_without_the_snapshot_after_a_gap() {
    let mut etcd = Etcd::start(any_etcd()).await;
    let [(first, site), (second, replica)] = in_two_stores(&etcd).await;
    let mut agent = logging_to(&site, &replica).await;
    let away = Faults { away: true, ..Faults::default() };
    second.set(away);

    // The restart ends the watch, which would otherwise get the revisions.
    agent.signal("STOP");
    etcd.stop().await;
    etcd.boot().await;
    let client = etcd.client();
    for value in ["3", "4", "5"] {
        write(&client, [put("missed", value, 0)]).await;
    }
    contents::compact(&client, 5).await.unwrap();
    let gap_at = seconds_now();
    agent.signal("CONT");
    agent.until("holdfast_snapshot_revision", |revision| revision == 5.0).await;
    agent.stored(write(&client, [put("after the gap", "", 0)]).await).await;

    first.set(away);
    second.heal();
    for more in 1..=2 {
        write(&client, [put("while the store is away", "", 0)]).await;
        let has_it = || second.names("/log/").len() >= first.names("/log/").len() + more;
        until("the log goes on to the replica", has_it).await;
    }
    assert!(agent.metric(&recovery_point(&replica)).unwrap() <= gap_at);

    first.heal();
    agent.until(&recovery_point(&replica), |seconds| seconds > gap_at).await;
    until_it_has(&replica, "while the store is away").await;
}

#[tokio::test]
async fn a_replica_is_not_current_without_a_log_object_that_the_vault_lost() {
    lose_log_objects(1).await;
}

#[tokio::test]
async fn a_replica_is_not_current_after_the_vault_lost_the_end_of_the_log() {
    lose_log_objects(usize::MAX).await;
}

/// The vault loses at most `count` objects in a row that the replica lacks.
async fn lose_log_objects(count: usize) {
    let etcd = Etcd::start(any_etcd()).await;
    let [(first, site), (second, replica)] = in_two_stores(&etcd).await;
    let (mut agent, client) = (logging_to(&site, &replica).await, etcd.client());
    second.set(Faults { away: true, ..Faults::default() });
    // The copy to the replica may hold the first objects in memory, so a later one is lost.
    for key in ["held", "also held", "lost"] {
        agent.stored(write(&client, [put(key, "", 0)]).await).await;
    }
    let kept = first.names("/log/").len() - 1;
    let lost_at = seconds_now();
    // More than the agent keeps in memory.
    let (large, mut revision) = ("x".repeat(1 << 20), 0);
    for _ in 0..14 {
        revision = write(&client, [put("/registry/secrets/not-compressed", &large, 0)]).await;
    }
    agent.stored(revision).await;
    first.names("/log/").iter().skip(kept).take(count).for_each(|name| first.lose(name));

    second.heal();
    agent.logged("cannot restore its newest state").await;
    agent.stored(write(&client, [put("later", "", 0)]).await).await;
    let newest = first.names("/log/").pop().unwrap().replacen("prod/", "copy/", 1);
    until("the log goes on to the replica", || !second.names(&newest).is_empty()).await;
    // The agent may have noticed the vault's loss by now, and have taken a snapshot.
    let shown = agent.metric(&recovery_point(&replica)).unwrap();
    assert!(shown <= lost_at || replica.snapshots().await.len() > 1);

    site.back_up().await;
    agent.until(&recovery_point(&replica), |seconds| seconds > lost_at).await;
    until_it_has(&replica, "later").await;
}

#[tokio::test]
async fn the_alarm_about_a_replica_that_was_away_follows_its_cause() {
    let (etcd, google, replica) =
        (Etcd::start(any_etcd()).await, Google::start(1).await, Site::on_disk());
    let site = Site::in_store("gs://backups/prod", google.environment()).with_short_timings();
    prepare(&site, &etcd).await;
    configure(&site, "", &format!("  replicas: {}\n", replica.url()));
    site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
    std::fs::rename(replica.path("vault"), replica.path("disk")).unwrap();
    let (copied, mut agent) = (google.names("/seg/"), active(&site).await);
    write(&etcd.client(), [put("not in the replica", "", 0)]).await;
    site.back_up().await;
    let says = |agent: &Agent<'_>, text: &str| {
        agent.page("/healthz").is_some_and(|(_, page)| page.contains(text))
    };
    agent.wait("the alarm", |agent| says(agent, "there is no vault")).await;

    let new = google.names("/seg/").into_iter().filter(|name| !copied.contains(name));
    new.for_each(|name| google.lose(&name));
    let other = Site::on_disk();
    other.init().await;
    std::fs::rename(other.path("vault"), replica.path("vault")).unwrap();
    agent.wait("a wrong disk", |agent| says(agent, "holds another vault")).await;

    std::fs::rename(replica.path("vault"), other.path("vault")).unwrap();
    std::fs::rename(replica.path("disk"), replica.path("vault")).unwrap();
    agent.wait("the loss", |agent| says(agent, "is missing or damaged in the vault")).await;
}

#[tokio::test]
async fn an_old_key_is_needed_until_the_replica_has_the_rewrap() {
    let etcd = Etcd::start(any_etcd()).await;
    let [(_first, site), (second, replica)] = in_two_stores(&etcd).await;
    let config = site.path("agent.yaml").display().to_string();
    let vault = async |words: &[&str]| {
        let out = site.succeed(&[&["vault"], words, &["--config", &config]].concat()).await.out;
        out.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    vault(&["copy", "--to", replica.url()]).await;
    site.write_keys(&[Provider::Local("aesgcm", vec![("new", 0x22), ("first", 0x11)])]);
    vault(&["rewrap"]).await;
    let behind = vault(&["keys"]).await;
    assert!(behind.contains("gs://backups/copy lacks the rewrap and still needs"), "{behind}");
    assert!(!behind.contains("not needed"), "{behind}");

    vault(&["copy", "--to", replica.url()]).await;
    let updated = vault(&["keys"]).await;
    assert!(updated.contains("not needed") && !updated.contains("replica"), "{updated}");
    replica.write_keys(&[Provider::Local("aesgcm", vec![("new", 0x22)])]);
    State::of(&etcd).await.assert_restored(&replica, &[]).await;

    second.set(Faults { away: true, ..Faults::default() });
    let away = vault(&["keys"]).await;
    assert!(away.contains("cannot be read") && !away.contains("not needed"), "{away}");
}

#[tokio::test]
async fn an_old_key_is_needed_until_every_cluster_of_the_vault_has_the_rewrap() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let first = site.path("vault/c").read_dir().unwrap().next().unwrap().unwrap().file_name();
    let vault = async |line: &str| {
        let words: Vec<&str> = ["vault"].into_iter().chain(line.split(' ')).collect();
        let out = site.succeed(&site.on_vault(&words)).await.out;
        out.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let keys = site.keys().display().to_string();
    site.succeed(&[
        "vault",
        "init",
        site.url(),
        "--keys",
        &keys,
        "--add-cluster",
        "--name",
        "second",
    ])
    .await;
    site.write_keys(&[Provider::Local("aesgcm", vec![("new", 0x22), ("first", 0x11)])]);
    vault("rewrap --cluster second").await;
    let (keys, rewrap) =
        (vault("keys --cluster second").await, format!("rewrap --cluster {}", first.display()));
    assert!(keys.contains(&rewrap) && !keys.contains("not needed"), "{keys}");
    vault("prune --cluster second --grace 0s").await;
    let keys = vault("keys --cluster second").await;
    assert!(keys.contains(&rewrap) && !keys.contains("by another cluster"), "{keys}");
    let printed = site.succeed(&["vault", "recovery-key"]).await.out;
    let recipient = printed.lines().find(|line| line.contains("recoveryRecipient")).unwrap();
    configure(&site, "", &format!("  clusterId: second\n{recipient}\n"));
    let refused = super::recorded::configured(&site, &format!("vault {rewrap}")).await;
    assert!(!refused.succeeded && refused.err.contains("to another cluster"), "{}", refused.err);
    vault(&rewrap).await;
    assert!(!vault("keys --cluster second").await.contains("still needs"));
    assert!(vault(&format!("keys --cluster {}", first.display())).await.contains("not needed"));
}

#[tokio::test]
async fn a_full_spool_leaves_the_revisions_to_etcd() {
    let (etcd, google) = (Etcd::start(any_etcd()).await, Google::start(1).await);
    let site = Site::in_store("gs://backups/prod", google.environment());
    prepare(&site, &etcd).await;
    reconfigure(&site, "recoveryPoint: 1s", "recoveryPoint: 1s\n  spoolLimit: 1MiB");
    let (mut agent, client) = (active(&site).await, etcd.client());
    google.set(Faults { away: true, ..Faults::default() });
    for _ in 0..14 {
        write(&client, [put("/registry/secrets/not-compressed", &"x".repeat(1 << 20), 0)]).await;
    }
    agent.until("holdfast_log_spool_bytes", |bytes| bytes > 1e6).await;
    agent.logged("the revision log waits in the spool").await;
    assert!(agent.metric("holdfast_log_spool_bytes") < Some(6e6), "the limit and one object");
    google.set(Faults::default());
    agent.stored(16).await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn the_log_waits_while_the_disk_of_the_vault_is_not_mounted() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("mounted", "", 0)]).await).await;
    std::fs::rename(site.path("vault"), site.path("disk")).unwrap();
    std::fs::create_dir(site.path("vault")).unwrap();
    write(&etcd.client(), [put("away", "", 0)]).await;
    agent.logged("is it mounted?").await;
    std::fs::rename(site.path("disk"), site.path("vault")).unwrap();
    until_it_has(&site, "away").await;
}

#[tokio::test]
async fn a_single_backup_fills_a_new_bucket_but_no_empty_directory() {
    let (etcd, google, folder) =
        (Etcd::start(any_etcd()).await, Google::start(1).await, Site::on_disk());
    let site = Site::in_store("gs://backups/prod", google.environment());
    prepare(&site, &etcd).await;
    std::fs::create_dir(folder.path("vault")).unwrap();
    configure(&site, "", &format!("  replicas: [gs://backups/copy, {}]\n", folder.url()));
    let (advice, backup) =
        (format!("holdfast vault copy --to {}", folder.url()), site.back_up().await);
    assert!((backup.out + &backup.err).contains(&advice));
    let checked = site
        .run(&[
            "config",
            "check",
            "--connect",
            "-o",
            "json",
            site.path("agent.yaml").to_str().unwrap(),
        ])
        .await
        .out;
    assert!(
        checked.contains(&advice) && checked.contains("gs://backups/copy: objects can be"),
        "{checked}"
    );
    assert_eq!(
        Site::in_store("gs://backups/copy", google.environment()).snapshots().await.len(),
        2
    );
}
