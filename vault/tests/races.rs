//! Two writers, a pruner, a reader and an operator work on one vault. Each seed gives another
//! schedule: pauses of any length (also weeks), lost, late and repeated requests and answers,
//! outdated listings, and processes that end in the middle of their work.
//!
//! There is one thread and a simulated clock, so a seed always gives the same schedule. Afterwards
//! `races/checker.rs` replays every change to the store and checks all invariants. Some states in
//! between are opened and restored too.
//!
//! HOLDFAST_RACES sets the number of schedules (default 3,000), HOLDFAST_RACES_SEED the first seed.
//! To repeat one seed, set HOLDFAST_RACES=1 as well.

#[path = "races/actors.rs"]
mod actors;
#[path = "races/checker.rs"]
mod checker;
#[path = "races/recorder.rs"]
mod recorder;
#[path = "races/settled.rs"]
mod settled;
#[path = "races/world.rs"]
mod world;

use actors::{operator, pruner, reader, writer};
use checker::Seen;
use holdfast_vault::{Vault, VaultOptions};
use settled::settled;
use std::panic::AssertUnwindSafe;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use world::{Backups, OPERATOR, World};

type ScheduleResult = (Vec<u64>, Seen, Backups);

/// From this seed on, two more processes record the log and pack it.
const WITH_PACKS: u64 = 1 << 32;

async fn schedule(seed: u64) -> ScheduleResult {
    let world = World::new(seed);
    let store = world.reliable_store(&world.inner, 900);
    let packs_log = seed >= WITH_PACKS;
    drop(Vault::init(store, VaultOptions { packs_log, ..world.options(900) }).await.unwrap());
    let mut actors = vec![
        tokio::spawn(writer(world.clone(), 1)),
        tokio::spawn(writer(world.clone(), 2)),
        tokio::spawn(pruner(world.clone(), 3)),
        tokio::spawn(reader(world.clone(), 4)),
        tokio::spawn(operator(world.clone(), OPERATOR)),
    ];
    if packs_log {
        actors.extend([8, 9].map(|actor| tokio::spawn(actors::recorder(world.clone(), actor))));
    }
    for actor in actors {
        if let Err(error) = actor.await {
            std::panic::resume_unwind(error.into_panic());
        }
    }
    let (numbers, seen) = settled(&world).await;
    let backups = *world.backups.lock().unwrap();
    (numbers, seen, backups)
}

fn run(seed: u64) -> ScheduleResult {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(schedule(seed))
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

/// Sums over schedules, in the order of `NAMES`.
type Sums = [u64; 13];
const NAMES: [&str; 13] = [
    "backups",
    "committed",
    "covered by another",
    "crashed",
    "too old",
    "snapshots read",
    "commits",
    "snapshots",
    "forgotten",
    "objects swept",
    "orphans swept",
    "numbers deleted",
    "numbers created again",
];

fn sums(seen: Seen, backups: Backups) -> Sums {
    let Backups { tried, committed, covered, crashed, too_old, read } = backups;
    let Seen { commits, snapshots, forgotten, objects_swept, orphans_swept, .. } = seen;
    let (deleted, again) = (seen.numbers_deleted, seen.numbers_created_again);
    let first = [tried, committed, covered, crashed, too_old, read];
    let then = [commits, snapshots, forgotten, objects_swept, orphans_swept, deleted, again];
    let mut all = [0; 13];
    all[..6].copy_from_slice(&first);
    all[6..].copy_from_slice(&then);
    all
}

/// After this many failed seeds a run stops.
const ENOUGH: usize = 8;

/// Runs seeds on one thread until none is left.
fn share(next: &AtomicU64, end: u64, failed: &Mutex<Vec<u64>>) -> Sums {
    let mut total = [0; 13];
    loop {
        let seed = next.fetch_add(1, Ordering::SeqCst);
        if seed >= end || failed.lock().unwrap().len() >= ENOUGH {
            return total;
        }
        match std::panic::catch_unwind(AssertUnwindSafe(|| run(seed))) {
            Ok((_, seen, backups)) => {
                let one = sums(seen, backups);
                total.iter_mut().zip(one).for_each(|(sum, one)| *sum += one);
            }
            Err(_) => {
                eprintln!("seed {seed} failed: HOLDFAST_RACES=1 HOLDFAST_RACES_SEED={seed}");
                failed.lock().unwrap().push(seed);
            }
        }
    }
}

/// The schedules include these risks:
/// - An agent that runs during a rewrap must not bring back the old wraps with its next commit.
/// - A request may be delayed for longer than orphans are kept. Its commit would name deleted
///   objects.
/// - A new index key must not be used if the commit that names it failed.
/// - An outdated listing must not make a prune skip a commit, nor make a key count as lost.
#[test]
fn random_schedules_of_writers_and_prunes_keep_all_invariants() {
    let (count, first) = (setting("HOLDFAST_RACES", 3000), setting("HOLDFAST_RACES_SEED", 1));
    let (next, failed) = (AtomicU64::new(first), Mutex::default());
    let began = std::time::Instant::now();
    let threads = std::thread::available_parallelism().map_or(2, std::num::NonZero::get);
    let total = std::thread::scope(|scope| {
        let shares: Vec<_> =
            (0..threads).map(|_| scope.spawn(|| share(&next, first + count, &failed))).collect();
        let shares = shares.into_iter().map(|share| share.join().unwrap());
        shares.reduce(|a, b| std::array::from_fn(|place| a[place] + b[place])).unwrap()
    });
    let counts: Vec<String> =
        NAMES.iter().zip(total).map(|(name, sum)| format!("{sum} {name}")).collect();
    println!("{count} schedules in {:.1?}: {}", began.elapsed(), counts.join(", "));
    let mut failed = failed.into_inner().unwrap();
    failed.sort_unstable();
    assert!(failed.is_empty(), "these seeds failed, see the output above: {failed:?}");
    assert!(total[1] * 4 > total[0], "the faults are so frequent that too few backups succeed");
    if count >= 1000 {
        let missing: Vec<_> = NAMES.iter().zip(total).filter(|(_, sum)| *sum == 0).collect();
        assert!(missing.is_empty(), "never happened: {missing:?}");
    }
}

#[test]
fn random_schedules_with_packs_lose_no_revision() {
    let first = WITH_PACKS + setting("HOLDFAST_RACES_SEED", 1);
    let count = setting("HOLDFAST_RACES", 3000).div_ceil(15);
    let one = |seed| {
        let done = std::panic::catch_unwind(|| run(seed));
        done.unwrap_or_else(|_| {
            panic!("HOLDFAST_RACES=1 HOLDFAST_RACES_SEED={}", seed - WITH_PACKS)
        })
    };
    let replaced: u64 = (first..first + count).map(|seed| one(seed).1.originals_deleted).sum();
    assert!(count < 100 || replaced > count / 4, "only {replaced} log objects gave way to packs");
}

/// Rare schedules that once failed. In the first, a commit is created late, under a number that was
/// used and deleted meanwhile, and the listing is too old to show that. In the second, others
/// forget a snapshot before its writer gets the answer.
#[test]
fn schedules_that_once_failed_pass() {
    for seed in [21_016, 30_473] {
        run(seed);
    }
}

#[test]
fn a_seed_always_gives_the_same_schedule() {
    for seed in [5, 6, 7] {
        assert_eq!(run(seed), run(seed));
    }
}
