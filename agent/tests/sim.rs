//! One to three real agents on one thread, in simulated time, beside a model of etcd and stores in
//! memory. A seed draws the faults, and gives the same run every time.
//!
//! | variable | meaning |
//! |---|---|
//! | `SIM_FIRST`, `SIM_SECONDS` | the first seed, and for how long further ones begin |
//! | `SIM_PLAN` | one plan, as a failure prints it |
//! | `SIM_SHRINK` | 0: a plan that fails is not shortened |
//! | `SIM_LOG` | prints the agents' log, with this filter |

mod dice;
mod etcd;
mod grpc;
mod history;
mod invariants;
mod judge;
mod node;
mod plan;
mod receiver;
mod stores;
mod world;

use plan::Plan;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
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
fn simulate(plan: &Plan) -> Result<u64, Violation> {
    let run = || {
        holdfast_vault::store::faults::turns::begin();
        let mut runtime = Builder::new_current_thread();
        runtime.rng_seed(RngSeed::from_bytes(&plan.seed.to_le_bytes()));
        let runtime = runtime.enable_all().start_paused(true).build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let trace = Trace { began: Instant::now(), digest: Arc::default() };
            let _log = std::env::var("SIM_LOG").ok().map(|filter| {
                let log = tracing_subscriber::fmt().with_env_filter(filter).with_target(false);
                let log = log.with_timer(trace.clone()).with_ansi(false).with_test_writer();
                tracing::subscriber::set_default(log.finish())
            });
            Box::pin(World::new(plan, trace.clone()).await.run()).await?;
            Ok(lock(&trace.digest).finish())
        })
    };
    let thread = std::thread::Builder::new().stack_size(64 << 20);
    let ended = std::thread::scope(|scope| thread.spawn_scoped(scope, run).unwrap().join());
    ended.unwrap_or_else(|_| Err(Violation { what: "a panic".into(), detail: "see above".into() }))
}

/// Leaves out of a plan whatever the violation does not need.
fn shrink(mut plan: Plan, mut found: Violation) -> (Plan, Violation) {
    while let Some(smaller) = plan.smaller().into_iter().find_map(|smaller| {
        let again = simulate(&smaller).err().filter(|again| again.what == found.what)?;
        Some((smaller, again))
    }) {
        (plan, found) = smaller;
    }
    (plan, found)
}

fn failure(plan: Plan) -> Option<String> {
    let found = simulate(&plan).err()?;
    let is_wanted = setting("SIM_SHRINK") != Some(0);
    let (plan, Violation { what, detail }) =
        if is_wanted { shrink(plan, found) } else { (plan, found) };
    Some(format!("seed {}: {what}: {detail}\nSIM_PLAN='{plan}'", plan.seed))
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().unwrap())
}

#[test]
fn random_plans_keep_all_invariants() {
    if let Ok(plan) = std::env::var("SIM_PLAN") {
        return println!("{:x}", simulate(&plan.parse().unwrap()).unwrap());
    }
    let (began, first) = (std::time::Instant::now(), setting("SIM_FIRST").unwrap_or(1));
    let limit = Duration::from_secs(setting("SIM_SECONDS").unwrap_or(10));
    let seeds = (first..).take_while(|seed| *seed == first || began.elapsed() < limit);
    let results =
        Vec::from_iter(seeds.map(|seed| {
            failure(Plan::draw(seed)).inspect(|failure| println!("{failure}")).is_some()
        }));
    println!("{} seeds from {first} in {:.0?}", results.len(), began.elapsed());
    assert!(!results.contains(&true), "see above");
}

#[test]
fn one_seed_gives_the_same_trace_twice() {
    let first = setting("SIM_FIRST").unwrap_or(1);
    let [one, again, other] =
        [first, first, first + 1].map(|seed| simulate(&Plan::draw(seed)).unwrap());
    assert!(one == again && one != other, "{one:x} {again:x} {other:x}");
}
