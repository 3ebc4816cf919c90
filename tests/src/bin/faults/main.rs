//! `make faults`: clusters of the bundled server under load, while their machines and the network
//! between them fail. The recorded history of each scenario must be linearizable.
//!
//! It runs in network, mount and process namespaces of its own, so nothing outlasts it. It needs
//! root and what `make packages` installs; where the system refuses something, it says so and
//! exits with 77.

mod fault;
mod machines;

use clap::{Parser, ValueEnum};
use fault::Fault;
use holdfast_tests::contents;
use holdfast_tests::objects::Random;
use holdfast_tests::workload::{Workload, eventually};
use machines::Machines;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Instant;

const NAMESPACES: [&str; 6] =
    ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
const CLIENTS_PER_MEMBER: usize = 8;

/// Checks linearizability under faults.
#[derive(Parser)]
struct Arguments {
    /// The holdfast binary
    #[arg(long, value_name = "FILE")]
    holdfast: PathBuf,
    /// The faults [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Fault>,
    /// The sizes of the clusters
    #[arg(long, value_delimiter = ',', default_value = "3,5")]
    members: Vec<usize>,
    /// Answered calls in each scenario, at least
    #[arg(long, default_value_t = 100_000)]
    calls: usize,
    /// Faults in each scenario, at least
    #[arg(long, default_value_t = 4)]
    rounds: usize,
    /// Chooses the members and the durations
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Further flags of the members
    #[arg(last = true)]
    flags: Vec<String>,
}

fn main() -> ExitCode {
    const SKIPPED: u8 = 77;
    const INSIDE: &str = "HOLDFAST_FAULTS_INSIDE";
    let arguments = Arguments::parse();
    if std::env::var_os(INSIDE).is_none() {
        if let Err(why) = machines::try_shell(&format!(
            "unshare {} ip link add to0 type veth peer name eth0",
            NAMESPACES.join(" ")
        )) {
            println!("faults: SKIPPED: {why}");
            return SKIPPED.into();
        }
        panic!(
            "{}",
            Command::new("unshare")
                .args(NAMESPACES)
                .args(std::env::args_os())
                .env(INSIDE, "1")
                .exec()
        );
    }
    machines::make_network();
    let faults = if arguments.only.is_empty() { Fault::value_variants() } else { &arguments.only };
    let mut code = ExitCode::SUCCESS;
    for &fault in faults {
        if let Err(why) = machines::try_shell(fault.requirement()) {
            println!("faults: SKIPPED {fault:?}: {why}");
            code = SKIPPED.into();
            continue;
        }
        for &members in &arguments.members {
            tokio::runtime::Runtime::new()
                .expect("a runtime starts")
                .block_on(scenario(&arguments, fault, members));
        }
    }
    code
}

async fn scenario(arguments: &Arguments, fault: Fault, members: usize) {
    let (began, mut random) = (Instant::now(), Random::new(arguments.seed));
    let mut machines = Machines::start(&arguments.holdfast, &arguments.flags, fault, members).await;
    let load = Workload::start((0..members).map(machines::client), CLIENTS_PER_MEMBER);
    let mut rounds = 0;
    while rounds < arguments.rounds || load.answered() < arguments.calls {
        load.advance(500).await;
        // The largest minority; in three rounds of four the leader is in it.
        let first = machines.leader().await + usize::from(rounds % 4 == 2);
        let victims: Vec<usize> = (first..first + members / 2).map(|at| at % members).collect();
        fault.strike(&mut machines, &victims, rounds, &load, &mut random).await;
        eventually(async || {
            contents::compact(&machines::client(0), load.watched_revision() - 200).await
        })
        .await;
        rounds += 1;
    }
    load.advance(100).await;
    let history = load.finish().await;
    println!(
        "faults: {fault:?}, {members} members: linearizable; {rounds} faults, {} calls answered, {} not, {} revisions watched, {} snapshots, {:.0?}",
        history.calls.len() - history.failures(),
        history.failures(),
        history.watched,
        machines.logged("applied snapshot"),
        began.elapsed()
    );
}
