//! One verdict: whoever finds a fault, every output shows it until it is mended.

use super::alerts::Pings;
use super::logged::*;
use super::node_files::{save, save_control_plane, switch_on};
use super::recorded::*;
use super::running::{Agent, configure};
use crate::fleet::assert_agrees_with_status;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::{Provider, Site, encryption_config};
use holdfast_tests::workload::{eventually, until};
use holdfast_vault::proto::Report;

const SECRET: &str = "/registry/secrets/a/b";
const NAMESPACE: &str = r#"{"apiVersion":"v1","kind":"Namespace","metadata":{"name":"default"}}"#;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    /// Bytes of a segment have changed.
    Damage,
    /// The saved keys of the API server do not open a Secret.
    KeyFile,
    /// No stored file has the key of a Secret.
    ControlPlane,
    /// The finder cannot store one of its node's files.
    NodeFile,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Finder {
    Writer,
    Standby,
    /// A command with the configuration of a node on which no daemon runs.
    SingleRun,
    /// A command with only the vault's address and keys.
    OtherMachine,
}

impl Fault {
    /// What the outputs say, and a metric with its values with and without the fault.
    fn signs(self) -> (&'static str, &'static str, [f64; 2]) {
        match self {
            Fault::Damage => ("the last drill failed", "holdfast_drill_passed", [0.0, 1.0]),
            Fault::KeyFile => ("does not open all values", "holdfast_drill_passed", [0.0, 1.0]),
            Fault::ControlPlane => ("key aescbc:v1:", "holdfast_alarms", [1.0, 0.0]),
            Fault::NodeFile => ("ca.key is gone", "holdfast_outages", [1.0, 0.0]),
        }
    }
}

/// Backs up a large value, and changes a byte of its segment.
async fn damage_a_new_segment(etcd: &Etcd, site: &Site) -> Damaged {
    let large: String =
        (0..20_000u32).map(|at| at.wrapping_mul(2_654_435_761).to_string()).collect();
    write(&etcd.client(), [put("large", &large, 0)]).await;
    site.back_up().await;
    let segments = files(site.url().trim_start_matches("file://").as_ref(), "/seg/").into_iter();
    Damage::Flipped.to(&segments.max_by_key(|(_, size)| *size).unwrap().0)
}

async fn cluster() -> (Etcd, Site) {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk().with_short_timings());
    write(&etcd.client(), [put("/registry/namespaces/default", NAMESPACE, 0)]).await;
    prepare(&site, &etcd).await;
    (etcd, site)
}

/// Causes the fault for the finder on `node`. Gives the flags of a drill that finds it.
async fn cause(fault: Fault, etcd: &Etcd, node: &Site) -> String {
    let (mut section, mut flags) =
        ("schedule: '@yearly', directory: drills".to_owned(), String::new());
    if matches!(fault, Fault::ControlPlane | Fault::NodeFile) {
        save_control_plane(node);
        switch_on(node);
    }
    if matches!(fault, Fault::ControlPlane | Fault::KeyFile) {
        // A stored key has this name, so only a drill finds that it is another one.
        write(&etcd.client(), [put(SECRET, &format!("k8s:enc:aescbc:v1:api:{:032}", 0), 0)]).await;
    }
    node.back_up().await;
    match fault {
        Fault::Damage => std::mem::forget(damage_a_new_segment(etcd, node).await),
        Fault::KeyFile => {
            let keys = encryption_config(&[
                Provider::Local("aescbc", vec![("other", 9)]),
                Provider::Identity,
            ]);
            std::fs::write(node.path("api.yaml"), keys).unwrap();
            section += ", encryptionConfig: api.yaml";
            flags = format!(" --encryption-config {}", node.path("api.yaml").display());
        }
        Fault::ControlPlane => {}
        Fault::NodeFile => {
            std::fs::remove_file(node.path("node/etc/kubernetes/pki/ca.key")).unwrap();
        }
    }
    configure(node, &format!("drill: {{{section}}}\n"), "");
    // The test says when a drill is repeated.
    reconfigure(node, "retryAfter: 1s\n  longestRetry: 1s", "retryAfter: 1h\n  longestRetry: 1h");
    flags
}

async fn every_output_shows(fault: Fault, finder: Finder) {
    let ((etcd, site), pings) = (cluster().await, Pings::start());
    let (other, url, case) = (site.neighbour(), &pings.url, format!("{fault:?} by {finder:?}"));
    let node = if finder == Finder::Writer { &site } else { &other };
    let drill = format!("drill{}", cause(fault, &etcd, node).await);
    let receivers = format!(
        "heartbeat: {{url: '{url}/beat'}}, receivers: [{{format: healthchecks, url: '{url}'}}]"
    );
    configure(&site, &format!("hooks: {{interval: 1s, {receivers}}}\n"), "");
    let mut writer = active(&site).await;
    let mut standby = (finder == Finder::Standby).then(|| Agent::start(node, &[]));
    match finder {
        Finder::SingleRun if fault == Fault::NodeFile => drop(node.back_up().await),
        Finder::SingleRun => drop(configured(node, "drill").await),
        Finder::OtherMachine => drop(on_vault(node, &drill).await),
        Finder::Writer | Finder::Standby => {}
    }

    let (words, metric, [bad, good]) = fault.signs();
    let (beats, fails) = (|| pings.count("GET /beat"), || pings.count("POST /fail"));
    writer.says(503, words).await;
    writer.until(metric, |value| value == bad).await;
    until(&case, || fails() >= 2).await;
    let (beats_before, fails_before) = (beats(), fails());
    // Neither a backup of the writer nor a drill that checks less ends it.
    site.back_up().await;
    let page = site.path("page.html");
    let record = if fault == Fault::Damage { " --no-record" } else { "" };
    eventually(async || {
        on_vault(&site, &format!("drill --report {}{record}", page.display())).await;
        let (status, page) = (json(&site, "status").await, std::fs::read_to_string(&page).unwrap());
        let for_old_readers = super::trust::open(&site, None).await.read_status().await;
        let shown = [status["problems"].to_string(), format!("{for_old_readers:?}"), page.clone()];
        let is_bad = status["ok"] == false && !page.contains("verdict good");
        (is_bad && shown.iter().all(|text| text.contains(words)))
            .then_some(())
            .ok_or(format!("{case}: {shown:?}"))
    })
    .await;
    assert_agrees_with_status(&site).await;
    until(&case, || fails() > fails_before).await;
    assert_eq!((beats(), writer.page("/healthz").unwrap().0), (beats_before, 503), "{case}");

    write(&etcd.client(), [delete(SECRET), put("mended", "", 0)]).await;
    save(node, "etc/kubernetes/pki/ca.key", "ca.key");
    eventually(async || {
        node.back_up().await;
        site.back_up().await;
        let drilled = on_vault(&site, &drill).await;
        let status = on_vault(&site, "status").await;
        status.succeeded.then_some(()).ok_or(format!("{case}: {}{}", status.out, drilled.out))
    })
    .await;
    for agent in standby.iter_mut().chain([&mut writer]) {
        agent.says(200, "ok").await;
        agent.until(metric, |value| value == good).await;
    }
    until(&case, || beats() > beats_before).await;
    assert_agrees_with_status(&site).await;
}

#[tokio::test]
async fn every_output_shows_each_fault_whoever_finds_it() {
    for fault in [Fault::Damage, Fault::KeyFile, Fault::ControlPlane, Fault::NodeFile] {
        let finders = [Finder::Writer, Finder::Standby, Finder::SingleRun, Finder::OtherMachine];
        // Only a node's own agent sees its files.
        let finders = finders
            .into_iter()
            .filter(|finder| (fault, *finder) != (Fault::NodeFile, Finder::OtherMachine));
        futures::future::join_all(finders.map(|finder| every_output_shows(fault, finder))).await;
    }
}

#[tokio::test]
async fn damage_that_was_found_elsewhere_spares_the_sound_snapshot_and_is_stored_again() {
    for finder in ["drill", "vault check", "a drill of an earlier version", "lost findings"] {
        let (etcd, site) = cluster().await;
        let sound = site.snapshots().await[0]["number"].to_string();
        let _damaged = damage_a_new_segment(&etcd, &site).await;
        let mut vault = super::trust::open(&site, None).await;
        let snapshot = vault.snapshots().last().unwrap().number;
        // This one needs the same segment.
        write(&etcd.client(), [put("later", "", 0)]).await;
        site.back_up().await;
        if finder.starts_with("a ") {
            vault.report(&Report { snapshot, ..Report::default() }).await.unwrap();
        } else if finder == "lost findings" {
            assert!(!on_vault(&site, "vault check").await.succeeded);
            for (file, _) in files(&site.path("vault"), "/agents/") {
                std::fs::write(file, "no findings").unwrap();
            }
            assert_eq!(json(&site, "status").await["verdict"], "unknown");
        } else {
            assert!(!on_vault(&site, finder).await.succeeded);
            assert_eq!(json(&site, "status").await["recoverable"], false, "{finder}");
        }
        assert_agrees_with_status(&site).await;
        let restores = async |which: &str| {
            on_vault(&site, &format!("drill --no-record --snapshot {which}")).await.succeeded
        };
        let plan = on_vault(&site, "vault prune --dry-run").await;
        let is_spared = plan.out.contains(&format!("retention rules: snapshot {snapshot}, "));
        let is_refused = finder == "lost findings" && plan.code == 1;
        assert!(is_spared || is_refused, "{finder}: {}", plan.out);
        reconfigure(&site, "last: 100", "last: 2");
        site.back_up().await;
        assert!(restores(&sound).await && restores("latest").await, "{finder}");
    }
}

#[tokio::test]
async fn neither_a_prune_nor_a_revision_counts_on_a_snapshot_that_lacks_an_object() {
    let (etcd, site) = cluster().await;
    let before = files(&site.path("vault"), "/seg/");
    let revision = write(&etcd.client(), [put("later", "value", 0)]).await;
    site.back_up().await;
    for (file, _) in files(&site.path("vault"), "/seg/") {
        if !before.contains_key(&file) {
            std::fs::remove_file(file).unwrap();
        }
    }
    let plan = printed(&site, "vault prune --keep-last 1 --dry-run").await;
    assert!(plan.contains("Broken, so not counted") && !plan.contains("forget"), "{plan}");
    assert!(!on_vault(&site, "vault check").await.succeeded);
    write(&etcd.client(), [delete("later")]).await;
    site.back_up().await;
    assert_eq!(printed(&site, &format!("get later --revision {revision}")).await, "value");
}

#[tokio::test]
async fn a_failed_drill_outlasts_its_report_and_a_page_without_keys_is_not_green() {
    let (etcd, site) = cluster().await;
    let flags = cause(Fault::KeyFile, &etcd, &site).await;
    let simple = format!("drill --report {}", site.path("page.html").display());
    assert!(!on_vault(&site, &simple).await.succeeded);
    assert!(std::fs::read_to_string(site.path("page.html")).unwrap().contains("verdict bad"));
    assert!(on_vault(&site, "status --accept keys-elsewhere").await.succeeded);
    assert!(
        printed(&site, &simple)
            .await
            .contains("L6 (etcd starts), BUT it could not decrypt 1 value")
    );
    assert!(std::fs::read_to_string(site.path("page.html")).unwrap().contains("verdict unknown"));
    assert!(!on_vault(&site, &format!("drill{flags}")).await.succeeded);
    let mut vault = super::trust::open(&site, None).await;
    let snapshot = vault.snapshots().last().unwrap().number;
    for _ in 0..2 {
        assert!(on_vault(&site, "drill").await.succeeded);
        for _ in 0..35 {
            vault
                .report(&Report { snapshot, passed: true, level: 6, ..Report::default() })
                .await
                .unwrap();
        }
    }
    assert!(printed(&site, "status").await.starts_with("ONLY THE DATA"));
}

#[tokio::test]
async fn damage_that_was_found_in_a_replica_shows_until_an_agent_has_healed_it() {
    for (finder, is_readable) in [("drill", true), ("vault check", true), ("vault check", false)] {
        let ((_etcd, site), replica) = (cluster().await, Site::on_disk());
        site.succeed(&site.on_vault(&["vault", "copy", "--to", replica.url()])).await;
        configure(&site, "", &format!("  replicas: {}\n", replica.url()));
        site.back_up().await;
        let (segment, _) = files(&replica.path("vault"), "/seg/").pop_first().unwrap();
        std::mem::forget(Damage::Flipped.to(&segment));
        assert!(!on_vault(&replica, finder).await.succeeded);
        assert!(!on_vault(&replica, "status").await.succeeded, "{finder}");
        if !is_readable {
            let (findings, _) = files(&replica.path("vault"), "/agents/").pop_first().unwrap();
            std::fs::write(findings, "").unwrap();
        }
        assert!(!configured(&site, "status").await.succeeded, "{finder}");
        assert!(!configured(&site, "fleet").await.succeeded, "{finder}");
        site.back_up().await;
        assert!(on_vault(&replica, finder).await.succeeded, "{finder}");
        assert!(configured(&site, "status").await.succeeded, "{finder}");
    }
}

#[tokio::test]
async fn the_loss_of_an_object_in_both_stores_ends_with_the_next_backup() {
    for folder in ["/seg/", "/log/"] {
        let (mut log, replica) = (Recorded::start().await, Site::on_disk());
        for key in ["lost", "kept"] {
            log.write([put(key, "", 0)]).await;
        }
        let site = &log.site;
        std::fs::write(files(&site.path("vault"), folder).pop_first().unwrap().0, "").unwrap();
        assert!(!on_vault(site, &format!("vault copy --to {}", replica.url())).await.succeeded);
        configure(site, "", &format!("  replicas: {}\n", replica.url()));
        // The first one reports the loss.
        site.back_up().await;
        site.back_up().await;
        let status = configured(site, "status --accept holes").await;
        assert!(status.succeeded, "{folder}: {}", status.out);
        on_vault(&replica, "status --accept holes").await;
        assert!(on_vault(&replica, "drill").await.succeeded);
    }
}

#[tokio::test]
async fn the_bundled_server_proves_nothing_about_another_one() {
    let (_etcd, site) = cluster().await;
    let bad = site.script("server", "#!/bin/sh\necho etcd Version: 3.6.0\n");
    let good = holdfast_peers::program("etcd", any_etcd());
    for (drill, verdict) in [
        (format!("drill --server {bad}"), "bad"),
        ("drill".to_owned(), "unknown"),
        (format!("drill --server {}", good.display()), "good"),
    ] {
        on_vault(&site, &drill).await;
        assert_eq!(json(&site, "status").await["verdict"], verdict);
        assert_agrees_with_status(&site).await;
    }
}

#[tokio::test]
async fn a_gap_in_the_chain_is_an_alarm_until_the_agent_can_bridge_it() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk().with_short_timings());
    write(&etcd.client(), [put("/registry/namespaces/default", NAMESPACE, 0)]).await;
    switch_log_on(&site, &etcd);
    // The commits of packs could bring the next ledger, which closes the gap.
    assert!(configured(&site, "vault init --no-packs").await.succeeded);
    site.back_up().await;
    let mut agent = active(&site).await;
    let commits = files(&site.path("vault"), "/commit/");
    let back_up = async || {
        write(&etcd.client(), [put("later", "", 0)]).await;
        site.back_up().await;
    };
    back_up().await;
    let mut added = files(&site.path("vault"), "/commit/").into_keys();
    let commit = added.find(|file| !commits.contains_key(file)).unwrap();
    back_up().await;
    // The lost commit may have named this report, so no bridge may leave it out.
    let reports = commit.ancestors().nth(3).unwrap().join("report");
    let unreadable = reports.join("1".repeat(32));
    std::fs::create_dir_all(reports).unwrap();
    std::fs::write(&unreadable, "damaged").unwrap();
    std::mem::forget(Damage::Flipped.to(&commit));
    let page = site.path("page.html");
    on_vault(&site, &format!("drill --report {}", page.display())).await;
    assert!(std::fs::read_to_string(page).unwrap().contains("verdict bad"));
    back_up().await;
    agent.says(503, "has lost a part of its chain").await;
    assert_agrees_with_status(&site).await;
    std::fs::remove_file(unreadable).unwrap();
    agent.says(200, "ok").await;
    back_up().await;
    assert!(on_vault(&site, "vault check").await.succeeded);
}

#[tokio::test]
async fn forgetting_the_last_node_ends_the_claim_on_a_control_plane() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    switch_on(&site);
    assert!(site.back_up().await.err.contains("holdfast files forget NODE"));
    assert_eq!(json(&site, "status").await["verdict"], "bad");
    reconfigure(&site, "controlPlane:", "# controlPlane:");
    assert!(on_vault(&site, "files forget cp1").await.succeeded);
    assert_eq!(json(&site, "status").await["verdict"], "unknown");
    assert!(on_vault(&site, "drill").await.succeeded);
    assert_eq!(json(&site, "status").await["verdict"], "good");
}

#[tokio::test]
async fn a_file_that_is_excluded_on_purpose_is_only_a_note() {
    let (_etcd, site) = cluster().await;
    save_control_plane(&site);
    switch_on(&site);
    reconfigure(&site, "node: cp1,", "node: cp1, exclude: /etc/kubernetes/pki/ca.key,");
    site.back_up().await;
    let status = printed(&site, "status").await;
    assert!(
        status.contains("your copy of /etc/kubernetes/pki/ca.key")
            && !status.contains("vault alone"),
        "{status}"
    );
    active(&site).await.says(200, "ok").await;
}

/// `make upgrade` names a released binary in `HOLDFAST_RELEASED`.
#[tokio::test]
async fn agents_of_two_versions_share_a_vault_in_both_roles() {
    let new = holdfast_peers::holdfast();
    let old = std::env::var_os("HOLDFAST_RELEASED").map_or(new.clone(), Into::into);
    for (first, second) in [(&old, &new), (&new, &old)] {
        let (etcd, site) = cluster().await;
        let other = site.neighbour();
        other.back_up().await;
        super::shared_status::break_replica(&site);
        configure(&other, "drill: {schedule: '@yearly', directory: drills}\n", "");
        std::fs::write(other.path("drills"), "no folder").unwrap();
        let mut writer = Agent::start_as(first, &site, &[]);
        writer.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
        let mut standby = Agent::start_as(second, &other, &[]);
        standby.logged("Standby").await;
        let both = ["cannot copy the vault to", "it could not be done"];
        for (program, count) in [(&new, 2), (&old, if *first == new { 2 } else { 1 })] {
            eventually(async || {
                let mut status = tokio::process::Command::new(program);
                let status =
                    status.args(site.on_vault(&["status", "-o", "json"])).output().await.unwrap();
                let text = String::from_utf8_lossy(&status.stdout).into_owned();
                both[..count].iter().all(|words| text.contains(words)).then_some(()).ok_or(text)
            })
            .await;
            // A released agent does not say which of its alarms concern the backup.
            match *first == new {
                true => site.back_up().await,
                false => site.back_up_short(both[0]).await,
            };
        }
        writer.signal("TERM");
        writer.ended().await;
        standby.stored(write(&etcd.client(), [put("handed over", "", 0)]).await).await;
        State::of(&etcd).await.assert_restored(&site, &[]).await;
    }
}

#[tokio::test]
async fn the_list_of_drills_says_that_files_were_missing() {
    let (_etcd, site) = cluster().await;
    switch_on(&site);
    site.back_up().await;
    assert!(printed(&site, "drill").await.contains("BUT the control plane"));
    assert!(printed(&site, "drills").await.contains("not enough for the control plane"));
}
