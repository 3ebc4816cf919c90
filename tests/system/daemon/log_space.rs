//! The log counts in space figures, in prune plans and in the use of keys.

use super::logged::*;
use super::recorded::*;
use holdfast_tests::recorder::Recorder;
use holdfast_tests::site::Provider;
use std::time::Duration;

/// Writes an object of 100 kB that does not compress.
async fn write_large(log: &mut Recorded, seed: u64) {
    let mut random = holdfast_tests::objects::Random::new(seed);
    let value: String = (0..12_500).map(|_| format!("{:016x}", random.next())).collect();
    log.write([put("large", &value, 0)]).await;
}

fn log_bytes(log: &Recorded) -> u64 {
    files(&log.site.path("vault"), "/log/").values().sum()
}

/// Sizes are printed with one decimal.
fn assert_about(text: &str, bytes: u64) {
    assert!((size(text) / bytes as f64 - 1.0).abs() < 0.01, "{bytes} bytes: {text}");
}

#[tokio::test]
async fn status_and_prune_count_the_log_until_it_is_deleted() {
    let mut log = Recorded::with_window(Duration::ZERO).await;
    let without = json(&log.site, "status").await["space_bytes"].as_u64().unwrap();
    for seed in 0..4 {
        write_large(&mut log, seed).await;
    }
    let (covered, status) = (log_bytes(&log), json(&log.site, "status").await);
    assert_eq!(status["stores"][0]["log_bytes"], covered);
    assert_eq!(status["space_bytes"], without + covered);
    let screen = printed(&log.site, "status").await;
    assert_about(screen.split_once("Space used").unwrap().1, without + covered);

    log.write([delete("large")]).await;
    log.recorder.compact().await;
    write(&log.client, [put("in the snapshot", "", 0)]).await;
    log.recorder.record(8).await;
    let covered = log_bytes(&log);
    // With the configuration, the agent would record its own window.
    reconfigure(&log.site, "revisionLog:\n  recoveryPoint: 1s\n", "prune:\n  enabled: false\n");
    log.site.back_up().await;
    write_large(&mut log, 4).await;
    let all = log_bytes(&log);
    let plan = printed(&log.site, "vault prune --dry-run --keep-last 1").await;
    let rest = plan.split_once("The revision log has 7 objects (").expect(&plan).1;
    assert_about(rest, all);
    assert_about(rest.split_once("); 6 (").expect(&plan).1, covered);
    assert_eq!(log_bytes(&log), all);

    let pruned = printed(&log.site, "vault prune --keep-last 1 --grace 0s").await;
    assert_eq!(log_bytes(&log), all - covered, "{pruned}");
    assert!(size(pruned.rsplit_once("freed ").unwrap().1) > 0.99 * covered as f64, "{pruned}");
    assert_eq!(json(&log.site, "status").await["stores"][0]["log_bytes"], all - covered);
    State::of(&log.etcd).await.assert_restored(&log.site, &[]).await;
}

#[tokio::test]
async fn a_key_that_only_the_log_needs_is_shown_with_its_bytes() {
    let mut log = Recorded::start().await;
    let keys = |names: &[(&'static str, u8)]| [Provider::Local("aesgcm", names.to_vec())];
    let (first, second) = (("first", 0x11), ("second", 0x22));
    log.site.write_keys(&keys(&[second, first]));
    let (vault, client) = (log.site.path("vault"), log.client.clone());
    log.recorder = Recorder::begin(&vault, &log.site.keys(), client, DAY).await;
    for seed in 0..3 {
        write_large(&mut log, seed).await;
    }
    let site = &log.site;
    site.write_keys(&keys(&[first, second]));
    let table = printed(site, "vault keys").await;
    let row = table.lines().find(|line| line.contains("second")).expect(&table);
    assert!(row.contains("still needed"), "{table}");
    assert_about(row.split_once("3 objects, ").expect(&table).1, log_bytes(&log));

    site.write_keys(&keys(&[first]));
    let status = json(site, "status").await;
    assert!(status["ok"] == false && status["keys_open_everything"] == false, "{status:#}");
    site.write_keys(&keys(&[first, second]));
    site.succeed(&site.on_vault(&["vault", "rewrap"])).await;
    site.write_keys(&keys(&[first]));
    State::of(&log.etcd).await.assert_restored(site, &[]).await;
}

#[tokio::test]
async fn a_log_that_has_expired_as_planned_is_not_missing() {
    for is_whole_epoch in [false, true] {
        let mut log = Recorded::with_window(Duration::ZERO).await;
        let time = moment(between_ms().await);
        for value in ["3", "4", "5"] {
            log.write([put("key", value, 0)]).await;
        }
        log.recorder.compact().await;
        reconfigure(&log.site, "revisionLog:\n  recoveryPoint: 1s\n", "prune:\n  enabled: false\n");
        log.site.back_up().await;
        if is_whole_epoch {
            let (vault, keys) = (log.site.path("vault"), log.site.keys());
            log.recorder = Recorder::begin(&vault, &keys, log.client.clone(), Duration::ZERO).await;
        }
        let (_, kept) = log.write([put("key", "6", 0)]).await;
        log.write([put("key", "7", 0)]).await;
        let site = &log.site;
        assert!(on_vault(site, "vault prune --keep-last 9 --grace 0s").await.succeeded);

        for command in ["status", "snapshots", "vault check"] {
            let output = on_vault(site, command).await;
            assert!(output.succeeded && !output.out.contains("missing"), "{}", output.out);
        }
        let oldest = &json(site, "status").await["stores"][0]["restorable"][0];
        assert!(oldest["last_revision"] == 2 && oldest["obstacle"].is_null(), "{oldest}");
        for point in [format!("--time {time}"), "--revision 3".to_owned()] {
            let said = messages(&on_vault(site, &plan(site, &point)).await);
            assert!(said.contains("the log is kept only after revision 5"), "{point}: {said}");
        }

        let _lost = Damage::Lost.to(&kept);
        let status = on_vault(site, "status").await;
        assert!(!status.succeeded && status.out.contains("missing"), "{}", status.out);
    }
}
