//! A member's disk damages a value. The majority outvotes that member. Without a majority the vault
//! keeps both versions. A member whose database cannot be read is skipped.

use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Cluster, Etcd, Options};
use holdfast_tests::objects::{Object, object};
use holdfast_tests::site::{Login, Site};
use holdfast_vault::init::VaultOptions;
use holdfast_vault::keys::{Providers, Sealing, parse_encryption_config};
use holdfast_vault::vault::Vault;
use holdfast_vault::{Store, StoreOptions};
use std::os::unix::fs::FileExt;

const VALUE: &[u8] = b"a-value-that-stands-nowhere-else";

fn one(key: &str, value: &[u8]) -> impl Iterator<Item = Object> {
    std::iter::once(Object { key: key.to_owned(), value: value.to_vec() })
}

/// Whether a member is the leader.
fn is_leader(member: &Etcd) -> bool {
    let status = member.ctl(&["endpoint", "status", "-w", "json"]);
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    let status = &status[0]["Status"];
    status["leader"] == status["header"]["member_id"]
}

/// Flips a bit of the value at all its places in a member's database.
fn corrupt_value(member: &Etcd) {
    let mut bytes = std::fs::read(member.database()).unwrap();
    let places: Vec<usize> =
        (0..bytes.len() - VALUE.len()).filter(|at| bytes[*at..].starts_with(VALUE)).collect();
    assert!(!places.is_empty(), "the value is in the database");
    for at in places {
        bytes[at] ^= 0x20;
    }
    std::fs::write(member.database(), bytes).unwrap();
}

/// A site whose agent uses these endpoints, that of the member first.
async fn site_for(member: &Etcd, endpoints: &[String]) -> Site {
    let site = Site::on_disk();
    site.configure_agent(member, Login::default());
    let path = site.path("agent.yaml");
    let text = std::fs::read_to_string(&path).unwrap();
    let all: Vec<String> = endpoints.iter().map(|endpoint| format!("{endpoint:?}")).collect();
    std::fs::write(&path, text.replace(&format!("{:?}", endpoints[0]), &all.join(", "))).unwrap();
    site.init().await;
    site
}

/// Damages the pages with the value while the member is running. The member does not read them.
fn break_pages(member: &Etcd) {
    const PAGE_BYTES: usize = 4096;
    const KIND_OFFSET: u64 = 8;
    let bytes = std::fs::read(member.database()).unwrap();
    let file = std::fs::File::options().write(true).open(member.database()).unwrap();
    let places = (0..bytes.len() - VALUE.len()).filter(|at| bytes[*at..].starts_with(VALUE));
    for at in places {
        let page = (at / PAGE_BYTES * PAGE_BYTES) as u64;
        file.write_all_at(&[0xff; 2], page + KIND_OFFSET).unwrap();
    }
}

async fn contested_results(site: &Site) -> Vec<String> {
    let config = parse_encryption_config(&std::fs::read_to_string(site.keys()).unwrap()).unwrap();
    let providers = Providers::from_config(&config, Sealing::Required, &mut |_| panic!("no kms"));
    let store = Store::open(site.url(), StoreOptions::default()).unwrap();
    let mut vault = Vault::open(store, VaultOptions::new(providers)).await.unwrap();
    let number = vault.snapshots().last().unwrap().number;
    let reader = vault.reader(number).await.unwrap();
    reader.body().contested.iter().map(|record| record.verdict.clone()).collect()
}

#[tokio::test]
async fn majority_of_members_identifies_the_corrupt_one() {
    let mut cluster = Cluster::start(Options::new(any_etcd()), 3).await;
    contents::put(&cluster.client(), one("/registry/pods/a", VALUE), 1).await.unwrap();
    // More records, so that the vault recognizes the cluster.
    let others = (0..50).map(|index| object(31, index, 1));
    contents::put(&cluster.client(), others, 1).await.unwrap();
    let at = cluster.members.iter().position(|member| !is_leader(member)).unwrap();
    let mut order: Vec<String> = cluster.members.iter().map(Etcd::endpoint).collect();
    order.swap(0, at);
    let site = site_for(&cluster.members[at], &order).await;
    let output = site.back_up().await;
    assert!(output.out.contains(&order[0]) && !output.out.contains("ALARM"), "{}", output.out);

    cluster.members[at].stop().await;
    corrupt_value(&cluster.members[at]);
    cluster.members[at].boot().await;
    let output = site.back_up().await.out;
    assert!(!output.contains(&format!("taken from {}", order[0])), "{output}");
    let alarm = format!("at {} differs from the majority", order[0]);
    assert!(output.contains(&alarm), "{output}");

    // The alarm stays.
    contents::put(&cluster.client(), one("/registry/pods/b", b"more"), 1).await.unwrap();
    let output = site.back_up().await.out;
    assert!(output.contains(&alarm), "{output}");
    assert_eq!(site.snapshots().await.pop().unwrap()["contested"], false);
    assert_value_is_restored(&site, "restored").await;
}

#[tokio::test]
async fn a_restore_has_the_version_of_the_majority_although_the_vault_got_the_other_first() {
    let mut cluster = Cluster::start(Options::new(any_etcd()), 3).await;
    contents::put(&cluster.client(), one("/registry/pods/a", VALUE), 1).await.unwrap();
    contents::put(&cluster.client(), (0..50).map(|at| object(34, at, 1)), 1).await.unwrap();
    let at = cluster.members.iter().position(|member| !is_leader(member)).unwrap();
    let mut order: Vec<String> = cluster.members.iter().map(Etcd::endpoint).collect();
    order.swap(0, at);
    let site = site_for(&cluster.members[at], &order).await;
    // A linearizable read, so that the member has the value before it stops.
    contents::revision(&cluster.members[at].client()).await.unwrap();
    cluster.members[at].stop().await;
    corrupt_value(&cluster.members[at]);
    cluster.members[at].boot().await;
    // Without the third member, nothing outvotes it.
    cluster.elect((at + 1) % 3).await;
    cluster.members[(at + 2) % 3].stop().await;
    let undecided = site.back_up_short("members differ").await;
    assert!(undecided.out.contains(&format!("taken from {}", order[0])));
    cluster.members[(at + 2) % 3].boot().await;
    cluster.members[at].stop().await;
    let output = site.back_up().await.out;
    assert!(output.contains("2 of 3 members have the streamed version"), "{output}");
    let contested = Vec::from_iter(site.snapshots().await.iter().map(|it| it["contested"] == true));
    assert_eq!(contested, [false, false], "no snapshot mixes the two versions");
    assert_value_is_restored(&site, "restored").await;
}

/// If the last record differs, that could also be a rollback.
#[tokio::test]
async fn a_member_whose_last_record_is_corrupt_begins_no_timeline() {
    let mut cluster = Cluster::start(Options::new(any_etcd()), 3).await;
    contents::put(&cluster.client(), (0..50).map(|at| object(35, at, 1)), 1).await.unwrap();
    contents::put(&cluster.client(), one("/registry/pods/a", VALUE), 1).await.unwrap();
    let at = cluster.members.iter().position(|member| !is_leader(member)).unwrap();
    let mut order: Vec<String> = cluster.members.iter().map(Etcd::endpoint).collect();
    order.swap(0, at);
    let site = site_for(&cluster.members[at], &order).await;
    contents::revision(&cluster.members[at].client()).await.unwrap();
    site.back_up().await;
    cluster.members[at].stop().await;
    corrupt_value(&cluster.members[at]);
    cluster.members[at].boot().await;
    let output = site.back_up().await.out;
    assert!(output.contains("replace that member") && !output.contains("history"), "{output}");
    assert_value_is_restored(&site, "restored").await;
}

async fn assert_value_is_restored(site: &Site, name: &str) {
    let data_dir = site.restore(name, "3.6", &["--bump", "none"]).await;
    let restored = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
    let found = restored.ctl(&["get", "/registry/pods/a", "--print-value-only"]);
    assert_eq!(found.trim().as_bytes(), VALUE);
}

/// Two URLs of the corrupt member count as one vote, so there is no majority.
#[tokio::test]
async fn member_with_two_urls_has_one_vote() {
    let mut cluster = Cluster::start(Options::new(any_etcd()), 3).await;
    contents::put(&cluster.client(), one("/registry/pods/a", VALUE), 1).await.unwrap();
    contents::put(&cluster.client(), (0..50).map(|at| object(32, at, 1)), 1).await.unwrap();
    let at = cluster.members.iter().position(|member| !is_leader(member)).unwrap();
    let own = cluster.members[at].endpoint();
    let other = cluster.members[(at + 1) % 3].endpoint();
    let endpoints = [own.clone(), own.replace("127.0.0.1", "localhost"), other];
    let site = site_for(&cluster.members[at], &endpoints).await;
    site.back_up().await;
    cluster.members[at].stop().await;
    corrupt_value(&cluster.members[at]);
    cluster.members[at].boot().await;
    cluster.elect((at + 1) % 3).await;
    cluster.members[(at + 2) % 3].stop().await;
    let output = site.back_up_short("members differ").await.out;
    assert!(output.contains(&format!("taken from {own}")), "{output}");
    assert!(output.contains("no majority among 3 members"), "{output}");
    assert!(output.contains("differ, and there is no majority"), "{output}");
    let verdicts = contested_results(&site).await;
    assert!(matches!(&verdicts[..], [one] if one.starts_with("no majority")), "{verdicts:?}");
    let file = site.path("contested.db").display().to_string();
    let export = site.run(&site.on_vault(&["vault", "export", "--to", &file])).await;
    assert!(export.code == 3 && export.err.contains("had different data"), "{}", export.err);
    let get = site.run(&site.on_vault(&["get", "/registry/pods/a"])).await;
    assert!(get.code == 3 && get.err.contains("had different data"), "{}", get.err);
    assert_eq!(
        site.succeed(&["get", "/registry/pods/a", "--file", &file]).await.out.as_bytes(),
        VALUE
    );
}

/// The damaged member still returns a normal status.
#[tokio::test]
async fn member_with_a_damaged_page_is_skipped_in_the_same_backup() {
    let cluster = Cluster::start(Options::new(any_etcd()), 3).await;
    contents::put(&cluster.client(), one("/registry/pods/a", VALUE), 1).await.unwrap();
    contents::put(&cluster.client(), (0..200).map(|at| object(33, at, 1)), 4).await.unwrap();
    let at = cluster.members.iter().position(|member| !is_leader(member)).unwrap();
    let mut order: Vec<String> = cluster.members.iter().map(Etcd::endpoint).collect();
    order.swap(0, at);
    let site = site_for(&cluster.members[at], &order).await;
    // The last writes must be in the file already. Otherwise the member would overwrite the damage.
    let revision = contents::revision(&cluster.client()).await.unwrap();
    site.back_up().await;
    break_pages(&cluster.members[at]);
    for _ in 0..2 {
        let output = site.back_up().await.out;
        let sound = order[1..].iter().any(|other| output.contains(&format!("taken from {other}")));
        assert!(sound, "{output}");
        let alarm = format!("at {} gives no sound snapshot", order[0]);
        assert!(output.contains(&alarm) && output.contains("replace that member"), "{output}");
        let last = site.snapshots().await.pop().unwrap();
        assert_eq!(last["revision"].as_i64(), Some(revision), "{last}");
    }
}
