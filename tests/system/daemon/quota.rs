//! A restored or exported member fits where its source did, and the plan says how large it is.

use super::logged::*;
use super::recorded::{files, on_vault, plan, size};
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::RangeRequest;
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::holdfast::succeed;
use holdfast_tests::objects::Random;
use holdfast_tests::site::Site;
use std::path::Path;

const QUOTA_BYTES: u64 = 4 << 20;

/// A member with a quota of 4 MiB.
pub(crate) fn with_quota() -> Options {
    Options::new(any_etcd()).with_flags(&["--quota-backend-bytes", &QUOTA_BYTES.to_string()])
}

/// Starts a member under that quota, compares it with `state`, and writes to it.
pub(crate) async fn assert_fits(data_dir: &Path, state: &State) -> Etcd {
    let bytes = database_bytes(data_dir);
    assert!(bytes < QUOTA_BYTES, "the database has {bytes} bytes");
    let etcd = Etcd::start_with(with_quota().with_data_dir(data_dir)).await;
    let found = State::of(&etcd).await;
    assert_eq!(state.contents.differences(&found.contents), [""; 0]);
    assert_eq!((found.contents.revision, &found.leases), (state.contents.revision, &state.leases));
    write(&etcd.client(), [put("after the restore", "", 0)]).await;
    etcd
}

/// Exports with these options, and has etcdutl's counterpart make a data directory of the file.
pub(crate) async fn exported(site: &Site, name: &str, options: &[&str]) -> std::path::PathBuf {
    let (file, data_dir) = (site.path(&format!("{name}.db")), site.path(name));
    let (file, to) = (file.to_str().unwrap(), data_dir.to_str().unwrap());
    site.succeed(&site.on_vault(&[&["vault", "export", "--to", file], options].concat())).await;
    succeed(&["utl", "snapshot", "restore", file, "--data-dir", to]);
    data_dir
}

fn database_bytes(data_dir: &Path) -> u64 {
    files(data_dir, "snap/db").values().sum()
}

/// About 600 kB of updates, of short-lived keys and of keys that come back. Gives the revision.
async fn churn(client: &Client, random: &mut Random, period: u64) -> i64 {
    for step in 0..30 {
        let words = usize::try_from(500 + random.below(2500)).unwrap();
        let value = format!("{period:04} {step:04} ").repeat(words);
        let (pod, other) = (random.below(12), random.below(12));
        let mut steps = vec![put(&format!("pod/{pod}"), &value, 0)];
        steps.extend((pod != other && step % 3 == 0).then(|| delete(&format!("pod/{other}"))));
        write(client, steps).await;
    }
    let job = put(&format!("job/{period}"), &"j".repeat(100_000), 0);
    write(client, [job, delete(&format!("job/{}", period.wrapping_sub(1)))]).await
}

async fn can_read(etcd: &Etcd, revision: i64) -> bool {
    let request = RangeRequest { key: "first".into(), revision, ..RangeRequest::default() };
    etcd.client().kv().range(request).await.is_ok()
}

#[tokio::test]
async fn a_log_of_twice_the_quota_is_restored_and_exported_within_it() {
    let (etcd, site) = (Etcd::start_with(with_quota()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (mut agent, client, mut random) = (active(&site).await, etcd.client(), Random::new(19));
    let (mut compacted, mut before, mut earlier) = (0, 2, None);
    for period in 0..13 {
        let revision = churn(&client, &mut random, period).await;
        agent.stored(before).await;
        contents::compact(&client, before).await.unwrap();
        (compacted, before) = (before, revision);
        if period == 9 {
            earlier = Some(State::of(&etcd).await);
        }
    }
    // The second object is sealed after a question that followed the last compaction.
    for value in ["1", "2"] {
        agent.stored(write(&client, [put("last", value, 0)]).await).await;
    }
    drop(agent);
    let (state, in_use) = (State::of(&etcd).await, etcd.status().await.db_size_in_use as f64);

    let plan = on_vault(&site, &plan(&site, "-v")).await.out;
    let data_dir = site.restore("newest", "3.6", &["--bump", "none"]).await;
    let planned = size(plan.split_once("  database     about ").unwrap().1);
    let restored = assert_fits(&data_dir, &state).await;
    let used = restored.status().await.db_size_in_use as f64;
    assert!(used <= 1.1 * in_use, "{used} bytes, and the source had {in_use}");
    assert!((0.8..1.25).contains(&(planned / used)), "{used} bytes: {plan}");
    assert!(!plan.contains("the database has"), "{plan}");
    assert!(can_read(&restored, compacted).await && !can_read(&restored, compacted - 1).await);

    assert_fits(&exported(&site, "exported", &["--bump=none"]).await, &state).await;
    let earlier = earlier.unwrap();
    let revision = earlier.contents.revision.to_string();
    let data_dir =
        site.restore("earlier", "3.6", &["--bump", "none", "--revision", &revision]).await;
    assert_fits(&data_dir, &earlier).await;
}

#[tokio::test]
async fn the_plan_warns_when_the_log_brings_the_database_near_the_quota() {
    let (etcd, site) = (Etcd::start_with(with_quota()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (mut agent, client) = (active(&site).await, etcd.client());

    for half in [0..80, 80..160] {
        let mut revision = 0;
        for number in half {
            let large = put(&format!("large/{number}"), &"x".repeat(20_000), 0);
            revision = write(&client, [large]).await;
        }
        agent.stored(revision).await;
    }
    let full = on_vault(&site, &plan(&site, "-v")).await.out;
    assert!(full.contains("note         the database has 3."), "{full}");
    assert!(full.contains("the source's quota is 4.0 MiB"), "{full}");
    assert!(full.contains(&format!("--quota-backend-bytes {}", 2 * QUOTA_BYTES)), "{full}");
    let half = on_vault(&site, &plan(&site, "-v --revision 82")).await.out;
    assert!(half.contains("database     about") && !half.contains("the database has"), "{half}");
}
