//! `make lifecycle`: seeded random sequences of what operators do, on the real binary beside
//! upstream's etcd or the bundled server. After each step it compares with a model:
//!
//! 1. What `status` calls restorable restores to a state that etcd really had at that moment, and
//!    accepts a write ([`restores`]).
//! 2. If `status`, `vault check` or a drill says ok, it is true ([`promises`]).
//! 3. Backups go on, or an alarm names a true cause and a remedy that works ([`backups`]).
//! 4. A backup that succeeded opens with the present key file alone ([`keys`]).
//! 5. Each state that the policy promises is restorable or alarmed ([`nodes`]).
//! 6. Exit code 0 means the state that was asked for, and a sound vault gives 0 ([`verdict`]).
//! 7. No watch misses a change without an error, and no key outlives its lease ([`clients`]).
//!
//! Without libfaketime it leaves out the steps of the clock, says so and exits with 77.

mod agent;
mod backups;
mod bucket;
mod care;
mod causes;
mod clients;
mod cluster;
mod emptied;
mod expected;
mod failure;
mod files;
mod gaps;
mod keys;
mod life;
mod losses;
mod model;
mod nodes;
mod operations;
mod policy;
mod promises;
mod reads;
mod restores;
mod rollback;
mod site;
mod status;
mod step;
mod users;
mod verdict;

use clap::Parser;
use failure::Failure;
use futures::{StreamExt, stream};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};
use step::Step;

const SKIPPED: u8 = 77;
const INTERRUPTED: u8 = 130;

/// Checks whole lives of a cluster and its backups against a model.
#[derive(Parser)]
struct Arguments {
    /// The holdfast binary
    #[arg(long, value_name = "FILE")]
    holdfast: PathBuf,
    /// The seed of the first sequence; the others follow it
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of sequences
    #[arg(long, default_value_t = 300)]
    sequences: u64,
    /// Begin no sequence after this time
    #[arg(long)]
    seconds: Option<u64>,
    /// Sequences that run at the same time
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,
    /// Run only these steps, as a failure printed them, and print what happens
    #[arg(long, value_delimiter = ',')]
    steps: Vec<Step>,
    /// Print the steps of each sequence, and run none
    #[arg(long)]
    list: bool,
    /// Begin no attempt to shorten a failed sequence after this time
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    shrink: u64,
    /// The longest wait for a backup or an alarm
    #[arg(long, value_name = "SECONDS", default_value_t = 180)]
    deadline: u64,
}

fn main() -> ExitCode {
    const BINARY: &str = "HOLDFAST_BIN";
    let arguments = Arguments::parse();
    if arguments.list {
        for seed in (0..arguments.sequences).map(|at| arguments.seed.wrapping_add(at)) {
            println!("{seed} {}", step::line(&step::sequence(seed)));
        }
        return ExitCode::SUCCESS;
    }
    // The shared test code finds the binary by this variable.
    if std::env::var_os(BINARY).is_none_or(|binary| binary != arguments.holdfast) {
        let mut again = Command::new(std::env::current_exe().expect("a program knows its file"));
        again.args(std::env::args_os().skip(1)).env(BINARY, &arguments.holdfast);
        panic!("{}", again.exec());
    }
    tokio::runtime::Runtime::new().expect("a runtime starts").block_on(async {
        // Dropping a sequence ends its processes and removes its files.
        tokio::select! {
            code = run_all(&arguments) => code,
            _ = tokio::signal::ctrl_c() => INTERRUPTED.into(),
        }
    })
}

async fn run_all(arguments: &Arguments) -> ExitCode {
    let began = Instant::now();
    let count = if arguments.steps.is_empty() { arguments.sequences } else { 1 };
    let in_time = |_: &u64| arguments.seconds.is_none_or(|most| began.elapsed().as_secs() < most);
    let seeds = (0..count).map(|at| arguments.seed.wrapping_add(at)).take_while(in_time);
    let results: Vec<Result<(), String>> = stream::iter(seeds)
        .map(|seed| run_one(arguments, seed))
        .buffer_unordered(arguments.parallel.into())
        .collect()
        .await;
    let failed: Vec<&String> = results.iter().filter_map(|one| one.as_ref().err()).collect();
    let (all, passed) = (results.len(), results.len() - failed.len());
    println!("lifecycle: {passed} of {all} sequences passed in {:.0?}", began.elapsed());
    if !failed.is_empty() {
        failed.iter().for_each(|line| println!("lifecycle: FAILED: {line}"));
        return ExitCode::FAILURE;
    }
    if agent::faketime().is_none() {
        println!("lifecycle: SKIPPED the steps of the clock: libfaketime is not installed");
        return SKIPPED.into();
    }
    ExitCode::SUCCESS
}

/// Runs one sequence and prints its result. The error is one line for the summary.
async fn run_one(arguments: &Arguments, seed: u64) -> Result<(), String> {
    let (began, is_replay) = (Instant::now(), !arguments.steps.is_empty());
    let mut steps = if is_replay { arguments.steps.clone() } else { step::sequence(seed) };
    steps.retain(|step| !step.action.moves_clock() || agent::faketime().is_some());
    let deadline = Duration::from_secs(arguments.deadline);
    let mut report = life::run(seed, &steps, deadline).await;
    let Some(mut failure) = report.failure.take() else {
        if is_replay {
            println!("{}", report.journal);
        }
        println!(
            "lifecycle: seed {seed} passed in {:.0?}: {}",
            began.elapsed(),
            step::line(&steps)
        );
        return Ok(());
    };
    println!("lifecycle: seed {seed} failed ({}): {}", failure.rule, step::line(&steps));
    steps.truncate(report.steps_begun.max(1));
    let end = Instant::now() + Duration::from_secs(arguments.shrink);
    for dropped in (0..steps.len()).rev() {
        if is_replay || steps.len() == 1 || Instant::now() >= end {
            break;
        }
        let mut shorter = steps.clone();
        shorter.remove(dropped);
        let mut attempt = life::run(seed, &shorter, deadline).await;
        if let Some(same) = attempt.failure.take().filter(|found| found.rule == failure.rule) {
            (steps, failure, report) = (shorter, same, attempt);
        }
    }
    let Failure { rule, detail } = failure;
    let flags = format!("--seed {seed} --steps {}", step::line(&steps));
    println!(
        "{}\nlifecycle: seed {seed} FAILED: {rule}\n{detail}\nlifecycle: repeat it with {flags}\n",
        report.journal
    );
    Err(format!("{flags}: {rule}: {:.400}", detail.replace('\n', " ")))
}
