//! Two agents follow 500 writes a second while everything around them fails: for three minutes, or
//! for 30 in `make soak`.
//!
//! The first quarter has no faults. Then the store fails, and in turns the active agent is killed
//! and etcd is killed, compacted and defragmented. A revision's recovery point is the time from its
//! acknowledgement until the store has it; it is printed, not asserted.

mod writes;

use crate::daemon::logged::*;
use crate::daemon::packs::pack_and_prune;
use crate::daemon::running::Agent;
use holdfast_api::etcdserverpb::DefragmentRequest;
use holdfast_tests::contents;
use holdfast_tests::etcd::{BUNDLED, Etcd};
use holdfast_tests::google::{Faults, Google};
use holdfast_tests::objects::Random;
use holdfast_tests::site::Site;
use holdfast_tests::workload::{eventually, until};
use holdfast_vault::keys::{Providers, Sealing, read_encryption_config};
use holdfast_vault::store::{Environment, locate};
use holdfast_vault::{Store, StoreOptions, Vault, VaultOptions};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use writes::{Acknowledged, Writers};

const FAULTS: Faults = Faults { failing: 25, corrupting: 1, late: 10, away: false, once: None };
/// The time between two faults of agents or etcd. They drift against the backups.
const STEP: Duration = Duration::from_secs(17);

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

fn stored(agents: &[Agent<'_>]) -> f64 {
    agents.iter().filter_map(|agent| agent.metric(STORED)).fold(0.0, f64::max)
}

/// Fails if the log stands still. On a busy machine it can be minutes behind the writers.
async fn until_stored(agents: &[Agent<'_>], revision: i64) {
    let mut reached = 0.0;
    while reached < revision as f64 {
        reached = eventually(async || {
            let now = stored(agents);
            (now > reached)
                .then_some(now)
                .ok_or_else(|| Vec::from_iter(agents.iter().map(Agent::tail)))
        })
        .await;
    }
}

async fn soak(version: &str) {
    let (length, seed) =
        (Duration::from_secs(setting("HOLDFAST_SOAK_SECONDS", 180)), setting("HOLDFAST_SEED", 1));
    let (mut etcd, google) = (Etcd::start(version).await, Google::start(seed).await);
    let site = Site::in_store("gs://backups/soak", google.environment());
    prepare(&site, &etcd).await;
    reconfigure(&site, "recoveryPoint: 1s", "recoveryPoint: 5s");
    reconfigure(&site, "@yearly", "* * * * *");
    let sites = [&site, &site.neighbour()];
    let mut agents = vec![active(sites[0]).await, Agent::start(sites[1], &[])];
    let (began, mut writers) = (Instant::now(), Writers::start(&etcd, seed).await);
    sleep(length / 4).await;
    let (calm, mut old) = (writers.revision(), 2);
    until_stored(&agents, calm).await;
    google.set(FAULTS);
    for step in (0..).take_while(|_| began.elapsed() < length) {
        let client = etcd.client();
        match step % 4 {
            0 => {
                let at = usize::from(agents[1].metric(ACTIVE) == Some(1.0));
                drop(agents.remove(at));
                agents.insert(at, Agent::start(sites[at], &[]));
            }
            1 => {
                drop(client.maintenance().defragment(DefragmentRequest {}).await);
                // The agents wait half an hour before they pack.
                site.run(&site.on_vault(&["vault", "pack"])).await;
            }
            2 => {
                etcd.kill().await;
                etcd.boot().await;
            }
            // Compacts and revokes what is a minute old, unless a slow machine has not stored it.
            _ if stored(&agents) >= old as f64 => {
                let _ = contents::compact(&client, old).await;
                writers.replace_lease(&client).await;
                old = writers.revision();
            }
            _ => println!("{version}: a compaction waits for the log"),
        }
        sleep(STEP).await;
    }
    let (acknowledged, seconds) = (writers.finish().await, began.elapsed().as_secs());
    let last = acknowledged.last();
    until_stored(&agents, last).await;
    google.set(Faults::default());
    until("the spools are empty", || {
        agents.iter().all(|agent| agent.metric("holdfast_log_spool_bytes") == Some(0.0))
    })
    .await;
    drop(agents);
    println!("{version}: {last} revisions in {seconds} s");
    report(version, open(&site, &google).await, &acknowledged, calm).await;
    pack_and_prune(&site).await;
    let mut random = Random::new(seed);
    let revisions = (0..setting("HOLDFAST_SOAK_RESTORES", 3))
        .map(|_| 3 + random.below(last.unsigned_abs() - 2).cast_signed());
    let states = acknowledged.states(&revisions.collect());
    for state in &states {
        state.assert_restored_by_revision(&site).await;
    }
    println!("{version}: {} restores equal the acknowledged writes", states.len());
}

async fn open(site: &Site, google: &Google) -> Vault {
    let variables = google.environment().into_iter().map(|(name, value)| (name.to_owned(), value));
    let address = locate::from_argument(site.url().as_ref()).unwrap();
    let store =
        Store::at(&address, &Environment::new(variables, None), StoreOptions::default()).unwrap();
    let keys = read_encryption_config(&std::fs::read(site.keys()).unwrap()).unwrap();
    let providers =
        Providers::from_config(&keys, Sealing::Required, &mut |_| panic!("no kms here"));
    Vault::open(store, VaultOptions::new(providers)).await.unwrap()
}

/// Checks that the store has every revision, and prints how soon it had them.
async fn report(version: &str, mut vault: Vault, acknowledged: &Acknowledged, calm: i64) {
    let (access, mut stored_ms) = (vault.access().clone(), BTreeMap::new());
    for object in access.store().list_all(&access.names().logs(), 1 << 20).await.unwrap() {
        let (epoch, number) = access.names().parse_log(&object.name).unwrap();
        for (revision, _) in access.read_log(epoch, number).await.unwrap().times() {
            let known = stored_ms.entry(revision).or_insert(i64::MAX);
            *known = object.modified_ms.min(*known);
        }
    }
    for (part, revisions) in
        [("without faults", 3..=calm), ("with faults", calm + 1..=acknowledged.last())]
    {
        let delay = |revision| {
            stored_ms.get(&revision).unwrap_or_else(|| panic!("revision {revision} is missing"))
                - acknowledged.time_ms(revision)
        };
        let mut delays: Vec<i64> = revisions.map(delay).collect();
        delays.sort_unstable();
        let [median, p99, longest] =
            [50, 99, 100].map(|percent| delays[(delays.len() - 1) * percent / 100]);
        println!(
            "{version}: recovery point {part}: median {median} ms, p99 {p99} ms, longest {longest} ms"
        );
    }
    let (snapshots, mut from_log) = (vault.snapshots(), 0);
    for entry in &snapshots {
        from_log += u32::from(vault.reader(entry.number).await.unwrap().facts().is_from_log());
    }
    let log = vault.head().revision_log.clone().unwrap();
    println!(
        "{version}: no revision is missing; {} epochs, {} snapshots, {from_log} from the log",
        log.epochs.len(),
        snapshots.len()
    );
    assert!(
        log.failed_audits.is_empty() && vault.head().earlier_timelines.is_empty(),
        "{:?} {:?}",
        log.failed_audits,
        vault.head().timeline
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs upstream's etcd"]
async fn beside_upstream() {
    soak("3.6").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn beside_the_bundled_server() {
    soak(BUNDLED).await;
}
