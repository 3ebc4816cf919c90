//! Packs through the binary: every command gives the same after the log objects are gone.

use super::logged::*;
use super::recorded::*;
use super::running::{Agent, cluster, configure};
use holdfast_tests::site::Provider;
use holdfast_tests::site::Site;
use std::path::{Path, PathBuf};

/// Packs the log, and deletes the objects that the packs hold.
pub(crate) async fn pack_and_prune(site: &Site) {
    for line in ["vault pack --yes", "vault prune --keep-last 99 --keep-log 400d --grace 0s"] {
        let output = on_vault(site, line).await;
        assert!(output.succeeded, "{line}: {}{}", output.out, messages(&output));
    }
}

/// Damages a pack or a segment so that its index still opens.
fn flip_first_frame(pack: &Path) {
    let mut bytes = std::fs::read(pack).unwrap();
    bytes[holdfast_vault::format::HEADER_BYTES] ^= 1;
    std::fs::remove_file(pack).unwrap();
    std::fs::write(pack, bytes).unwrap();
}

#[tokio::test]
async fn commands_give_the_same_from_packs() {
    let (mut log, mut states, mut times) = (Recorded::start().await, Vec::new(), Vec::new());
    for at in 0..70 {
        let (key, value) = (format!("key/{}", at % 4), at.to_string());
        let step = if at % 9 == 8 { delete(&key) } else { put(&key, &value, 0) };
        log.write([step, put("/registry/secrets/a", &value, 0)]).await;
        match at {
            40 => log.take_over().await,
            7 | 55 => {
                states.push(State::of(&log.etcd).await);
                times.push(between_ms().await);
            }
            _ => {}
        }
    }
    log.recorder.compact().await;
    log.site.back_up().await;
    log.write([put("after", "the snapshot", 0)]).await;
    let site = &log.site;
    let lines = [
        "log key/1 -o json".to_owned(),
        "log /registry/secrets/a -o json".to_owned(),
        format!("get key/2 --time {}", moment(times[0])),
        "get key/0 --before-delete key/0".to_owned(),
        "ls --revision 30".to_owned(),
    ];
    let observe = async || {
        let mut seen = vec![json(site, "status").await["stores"][0]["restorable"].to_string()];
        for line in &lines {
            let output = on_vault(site, line).await;
            assert!(output.succeeded && !output.out.is_empty(), "{line}: {}", messages(&output));
            seen.push(output.out);
        }
        seen
    };
    let before = observe().await;
    pack_and_prune(site).await;
    let kinds = &json(site, "vault stats").await["kinds"];
    assert!(kinds["packs"]["objects"] == 2 && kinds["log_objects"]["objects"] == 1, "{kinds:#}");
    assert_eq!(observe().await, before);
    states[0].assert_restored_by_revision(site).await;
    states[1].assert_restored(site, &["--time", &moment(times[1])]).await;
    assert!(on_vault(site, "vault check --level 3").await.succeeded);
    assert!(on_vault(site, "drill --revision 30").await.succeeded);

    for (pack, damage) in
        files(&site.path("vault"), "/pack/").keys().zip([Damage::Lost, Damage::Halved])
    {
        let (_damaged, name) = (damage.to(pack), pack.file_name().unwrap().to_str().unwrap());
        let check = on_vault(site, "vault check --level 2").await;
        assert!(!check.succeeded && check.out.contains(name), "{}", check.out);
        let refused = on_vault(site, "get key/1 --revision 70").await;
        assert!(
            !refused.succeeded && refused.err.contains("the revision log"),
            "{}",
            messages(&refused)
        );
        let status = json(site, "status").await;
        assert_eq!(status["stores"][0]["restorable"].as_array().unwrap().len(), 2, "{status:#}");
        assert!(
            status["problems"].to_string().contains("lost a part of its revision log"),
            "{status:#}"
        );
        assert_eq!(printed(site, "get after").await, "the snapshot");
    }
    let _damaged = Damage::Lost.to(&files(&site.path("vault"), "/pack/").pop_first().unwrap().0);
    active(site).await.logged("The revision log has lost older revisions").await;
}

#[tokio::test]
async fn an_agent_packs_what_has_waited_and_a_prune_reports_a_lost_pack() {
    let mut log = Recorded::start().await;
    for _ in 0..3 {
        log.write([put("key", "", 0)]).await;
    }
    log.site.back_up().await;
    assert!(files(&log.site.path("vault"), "/pack/").is_empty());
    let late = log.site.path("agent.yaml");
    let mut once = log.site.command(&["agent", "--once", "--config", late.to_str().unwrap()]);
    assert!(once.env("HOLDFAST_TEST_TIMINGS", "short").output().unwrap().status.success());
    let packs = Vec::from_iter(files(&log.site.path("vault"), "/pack/").into_keys());
    assert_eq!(packs.len(), 1);

    let _damaged = Damage::Lost.to(&packs[0]);
    let prune = on_vault(&log.site, "vault prune --grace 0s").await;
    assert!(!prune.succeeded && prune.out.contains("DAMAGED pack"), "{}", prune.out);
}

#[tokio::test]
async fn a_vault_without_packs_changes_only_when_told_and_limits_its_window() {
    let (_etcd, site) = cluster(3).await;
    configure(&site, "revisionLog: {recoveryPoint: 1s, window: 90d}\n", "");
    assert!(configured(&site, "vault init --no-packs").await.succeeded);
    let check = configured(&site, "config check --connect").await;
    assert!(!check.succeeded && check.out.contains("holdfast vault pack"), "{}", check.out);
    let mut agent = Agent::start(&site, &[]);
    agent.until(ACTIVE, |active| active == 1.0).await;
    site.back_up_short("keeps only 35 days").await;
    drop(agent);
    assert!(printed(&site, "status").await.contains("The revision log is not packed"));
    assert!(!on_vault(&site, "vault pack").await.succeeded, "there is no terminal to ask");
    assert_eq!(json(&site, "status").await["packs_log"], false);
    assert!(on_vault(&site, "vault pack --yes").await.succeeded);
    assert!(!printed(&site, "status").await.contains("is not packed"));
    let check = configured(&site, "config check --connect").await;
    assert!(check.succeeded && !check.out.contains("shortens"), "{}", check.out);
    reconfigure(&site, "90d", "12min");
    let check = configured(&site, "config check --connect").await;
    assert!(check.succeeded && check.out.contains("shortens"), "{}", check.out);
}

#[tokio::test]
async fn a_snapshot_that_has_a_revision_takes_the_place_of_a_damaged_pack() {
    let mut log = Recorded::start().await;
    for revision in 3..7 {
        log.write([put("key", &revision.to_string(), 0)]).await;
    }
    log.site.back_up().await;
    pack_and_prune(&log.site).await;
    let pack = files(&log.site.path("vault"), "/pack/").pop_first().unwrap().0;
    flip_first_frame(&pack);
    assert_eq!(printed(&log.site, "get key --revision 4").await, "4");
}

/// A snapshot at each of the revisions 2, 4, 6 and 8, and packs between them. The key has its
/// revision as its value. Also gives the file of each snapshot's body.
/// If they begin some `seconds_ago`, they are an hour apart.
async fn four_snapshots(seconds_ago: i64) -> (Recorded, Vec<PathBuf>) {
    let set_hour = |site: &mut Site, hour: i64| {
        if seconds_ago > 0 {
            shift_clock(site, 3600 * hour - seconds_ago, StoreClock::Shifted);
        }
    };
    let mut site = Site::on_disk();
    set_hour(&mut site, 0);
    let mut log = Recorded::on(site, 30 * DAY, seconds_ago).await;
    reconfigure(&log.site, "revisionLog:\n", "revisionLog:\n  window: 30d\n");
    let mut bodies = Vec::from_iter(files(&log.site.path("vault"), "/body/").into_keys());
    for revision in 3..=8 {
        log.write([put("key", &revision.to_string(), 0)]).await;
        if revision % 2 == 0 {
            set_hour(&mut log.site, revision / 2 - 1);
            log.recorder.compact().await;
            log.site.back_up().await;
            let mut all = files(&log.site.path("vault"), "/body/").into_keys();
            bodies.push(all.find(|body| !bodies.contains(body)).unwrap());
        }
    }
    log.site.set_environment(&[]);
    pack_and_prune(&log.site).await;
    (log, bodies)
}

#[tokio::test]
async fn a_reader_avoids_a_snapshot_that_a_check_has_found_damaged() {
    let (log, bodies) = four_snapshots(0).await;
    let _damaged = Damage::Flipped.to(&bodies[1]);
    assert!(!on_vault(&log.site, "vault check").await.succeeded);
    for revision in ["4", "5"] {
        assert_eq!(printed(&log.site, &format!("get key --revision {revision}")).await, revision);
    }
    let warns = async || on_vault(&log.site, "deleted").await.err.contains("is broken");
    assert!(!warns().await, "the log leads past it");
    let _lost = Damage::Lost.to(&bodies[0]);
    assert!(warns().await);
}

#[tokio::test]
#[ignore = "needs faketime"]
async fn a_prune_records_the_damage_that_it_meets_while_it_thins() {
    for line in ["vault prune --keep-last 1", "agent --once"] {
        // Noon, so that all snapshots are of one day.
        let (log, _) =
            four_snapshots(4 * 86_400 + between_ms().await / 1000 % 86_400 - 43_200).await;
        let site = &log.site;
        reconfigure(site, "last: 100", "last: 1");
        let pack = files(&site.path("vault"), "/pack/").pop_first().unwrap().0;
        flip_first_frame(&pack);
        let has_hole =
            async || json(site, "status").await["problems"].to_string().contains("lost a part");
        assert!(!has_hole().await, "nothing has read that frame yet");
        let first = configured(site, line).await;
        let text = format!("{}{}", first.out, messages(&first));
        assert!(has_hole().await, "{line}: {text}");
        if line.starts_with("vault") {
            assert!(!first.succeeded && first.out.contains("DAMAGED"), "{text}");
            assert!(configured(site, line).await.succeeded, "only new damage fails it");
        } else {
            assert!(first.err.contains("Objects of an older state are damaged"), "{text}");
        }
    }
}

#[tokio::test]
async fn the_newest_state_is_restored_past_a_segment_that_a_check_has_found_damaged() {
    let mut log = Recorded::start().await;
    let known = files(&log.site.path("vault"), "/seg/");
    log.write([put("key", "in the damaged segment", 0)]).await;
    log.site.back_up().await;
    let mut segments = files(&log.site.path("vault"), "/seg/");
    segments.retain(|path, _| !known.contains_key(path));
    log.write([put("other", "in the next segment", 0)]).await;
    log.site.back_up().await;
    segments.keys().for_each(|path| flip_first_frame(path));
    assert!(!on_vault(&log.site, "vault check").await.succeeded);
    let read = on_vault(&log.site, "get key").await;
    assert!(
        read.out.contains("damaged segment") && read.err.contains("is broken"),
        "{}",
        messages(&read)
    );
}

#[tokio::test]
async fn a_copy_by_hand_repairs_recorded_damage_and_records_what_it_cannot_repair() {
    let ((log, _), replica) = (four_snapshots(0).await, Site::on_disk());
    let (site, copy) = (&log.site, format!("vault copy --to {}", replica.url()));
    let damage = |site: &Site| {
        flip_first_frame(&files(&site.path("vault"), "/pack/").pop_first().unwrap().0);
    };
    assert!(on_vault(site, &copy).await.succeeded);
    damage(&replica);
    assert!(!on_vault(&replica, "vault check").await.succeeded);
    assert!(on_vault(site, &copy).await.succeeded);
    assert!(on_vault(&replica, "vault check").await.succeeded);

    site.back_up().await;
    let heal = on_vault(&replica, &format!("vault copy --heal --to {}", site.url())).await;
    assert!(heal.err.contains("neither read nor repaired"), "{}", messages(&heal));

    damage(&replica);
    assert!(!on_vault(&replica, "vault check").await.succeeded);
    damage(site);
    assert!(on_vault(site, &copy).await.out.contains("neither store has a sound copy"));
    assert!(json(site, "status").await["problems"].to_string().contains("lost a part"));
}

#[tokio::test]
async fn a_replica_is_compared_with_its_packs_after_a_key_rotation() {
    let (mut log, replica) = (Recorded::start().await, Site::on_disk());
    let (_, object) = log.write([put("key", "", 0)]).await;
    let site = &log.site;
    let copied = replica.path("vault").join(object.strip_prefix(site.path("vault")).unwrap());
    assert!(on_vault(site, &format!("vault copy --to {}", replica.url())).await.succeeded);
    configure(site, "", &format!("  replicas: {}\n", replica.url()));
    let mut agent = active(site).await;
    agent.logged("Replica updated").await;
    site.write_keys(&[Provider::Local("aesgcm", vec![("new", 0x22), ("first", 0x11)])]);
    assert!(on_vault(site, "vault rewrap").await.succeeded);
    site.back_up().await;
    pack_and_prune(site).await;
    site.back_up().await;
    agent.wait("the original goes in the replica", |_| !copied.exists()).await;
}
