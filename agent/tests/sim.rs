//! One to three real agents on one thread, in simulated time, beside a model of etcd and stores in
//! memory. A seed draws the faults, and gives the same run every time.
//!
//! | variable | meaning |
//! |---|---|
//! | `SIM_FIRST`, `SIM_COUNT` | the first seed, and the number of seeds |
//! | `SIM_WITH` | only seeds count whose schedule has all these words, such as `KmsDown NoSpace` |
//! | `SIM_THREADS` | the number of seeds that run at once |
//! | `SIM_SECONDS` | no further seed begins after this time |
//! | `SIM_SCHEDULE` | one schedule, as a failure prints it |
//! | `SIM_SHRINK` | 0: a schedule that fails is not shortened |
//! | `SIM_LOG` | prints the agents' log, with this filter |

mod dice;
mod etcd;
mod grpc;
mod history;
mod invariants;
mod judge;
mod needs;
mod node;
mod receiver;
mod schedule;
mod stores;
mod world;

use schedule::Schedule;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::runtime::{Builder, RngSeed};
use tokio::task::LocalSet;
use tokio::time::Instant;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use world::World;

/// The simulated time, and a digest of all requests with their times.
#[derive(Debug, Clone)]
struct Trace {
    began: Instant,
    digest: Arc<Mutex<DefaultHasher>>,
}

impl Trace {
    fn add(&self, event: impl Hash) {
        (self.began.elapsed(), event).hash(&mut *lock(&self.digest));
    }
}

impl FormatTime for Trace {
    fn format_time(&self, to: &mut Writer<'_>) -> std::fmt::Result {
        write!(to, "{:.3}", self.began.elapsed().as_secs_f64())
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// An invariant that does not hold.
#[derive(Debug)]
struct Violation {
    /// The same for all violations that are alike.
    what: String,
    detail: String,
}

/// Gives the digest of the trace. It has a thread of its own, so that nothing is left of the last.
fn simulate(schedule: &Schedule) -> Result<u64, Violation> {
    let run = || {
        holdfast_vault::store::faults::turns::begin();
        let mut runtime = Builder::new_current_thread();
        runtime.rng_seed(RngSeed::from_bytes(&schedule.seed.to_le_bytes()));
        let runtime = runtime.enable_all().start_paused(true).build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let trace = Trace { began: Instant::now(), digest: Arc::default() };
            let _log = std::env::var("SIM_LOG").ok().map(|filter| {
                let log = tracing_subscriber::fmt().with_env_filter(filter).with_target(false);
                let log = log.with_timer(trace.clone()).with_ansi(false).with_test_writer();
                tracing::subscriber::set_default(log.finish())
            });
            Box::pin(World::new(schedule, trace.clone()).await.run()).await?;
            Ok(lock(&trace.digest).finish())
        })
    };
    let thread = std::thread::Builder::new().stack_size(64 << 20);
    let ended = std::thread::scope(|scope| thread.spawn_scoped(scope, run).unwrap().join());
    ended.unwrap_or_else(|_| Err(Violation { what: "a panic".into(), detail: "see above".into() }))
}

/// Leaves out of a schedule whatever the violation does not need.
fn shrink(mut schedule: Schedule, mut found: Violation) -> (Schedule, Violation) {
    while let Some(smaller) = schedule.smaller().into_iter().find_map(|smaller| {
        let again = simulate(&smaller).err().filter(|again| again.what == found.what)?;
        Some((smaller, again))
    }) {
        (schedule, found) = smaller;
    }
    (schedule, found)
}

fn failure(schedule: Schedule) -> Option<String> {
    let found = simulate(&schedule).err()?;
    let is_wanted = setting("SIM_SHRINK") != Some(0);
    let (schedule, Violation { what, detail }) =
        if is_wanted { shrink(schedule, found) } else { (schedule, found) };
    Some(format!("seed {}: {what}: {detail}\nSIM_SCHEDULE='{schedule}'", schedule.seed))
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap())
}

#[test]
fn random_schedules_keep_all_invariants() {
    if let Ok(schedule) = std::env::var("SIM_SCHEDULE") {
        return println!("{:x}", simulate(&schedule.parse().unwrap()).unwrap());
    }
    let (began, first) = (std::time::Instant::now(), setting("SIM_FIRST").unwrap_or(1));
    let count = setting("SIM_COUNT").unwrap_or(4);
    let words = std::env::var("SIM_WITH").unwrap_or_default();
    let has_words = |it: &Schedule| words.split(' ').all(|word| it.to_string().contains(word));
    let (limit, mut ran) = (setting("SIM_SECONDS").unwrap_or(u64::MAX), 0);
    let chosen = (0..count).zip((first..).map(Schedule::draw).filter(has_words));
    let chosen = chosen.take_while(|_| began.elapsed().as_secs() < limit).inspect(|_| ran += 1);
    let chosen = Mutex::new(chosen);
    let count_failures = || {
        let own = std::iter::from_fn(|| lock(&chosen).next());
        let failures = own.filter_map(|(_, schedule)| failure(schedule));
        failures.inspect(|failure| println!("{failure}")).count()
    };
    let failed: usize = std::thread::scope(|scope| {
        let threads = (0..setting("SIM_THREADS").unwrap_or(1)).map(|_| scope.spawn(count_failures));
        Vec::from_iter(threads).into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    println!("{ran} seeds from {first} in {:.0?}", began.elapsed());
    assert_eq!(failed, 0);
}

#[test]
fn schedules_that_once_failed_pass() {
    // In CI they take turns, as the long tests do.
    let (first, step) = setting("HOLDFAST_TURN").map_or((0, 1), |turn| (turn % 4, 4));
    let lines = include_str!("sim/regressions.jsonl").lines();
    for line in lines.skip(first.try_into().unwrap()).step_by(step) {
        assert!(
            simulate(&line.parse().unwrap()).map_err(|found| println!("{found:?}")).is_ok(),
            "{line}"
        );
    }
}

#[test]
fn one_seed_gives_the_same_trace_twice() {
    let first = setting("SIM_FIRST").unwrap_or(1);
    let [one, again, other] =
        [first, first, first + 1].map(|seed| simulate(&Schedule::draw(seed)).unwrap());
    assert!(one == again && one != other, "{one:x} {again:x} {other:x}");
}
