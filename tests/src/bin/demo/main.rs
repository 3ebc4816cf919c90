//! `make demo`: a backup, a disaster and a recovery on this machine, step by step.
//!
//! It fills a server with Kubernetes objects, makes a backup, updates objects and deletes one,
//! makes a second backup, shows the deleted object and runs a drill. Then it destroys the cluster,
//! restores it, grows it to three members and compares the data. At last it wipes three members
//! of `holdfast run`, which return by themselves. Each row of the final table is measured or
//! compared. Any difference ends the demo with exit code 1. All processes end before it exits.

mod appliance;
mod objects;
mod stage;
mod story;

use clap::Parser;
use std::path::PathBuf;
use std::process::ExitCode;

/// Shows a backup, a disaster and a recovery on this machine.
#[derive(Parser)]
struct Arguments {
    /// The holdfast binary
    #[arg(long, value_name = "FILE")]
    holdfast: PathBuf,
    /// The etcd binary for the cluster [default: the bundled server]
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// Number of objects in the cluster
    #[arg(long, default_value_t = 4000)]
    objects: u64,
    /// Number of objects to update between the backups
    #[arg(long, default_value_t = 200)]
    updates: u64,
    /// Working folder; a folder of an earlier demo is replaced
    #[arg(long, value_name = "DIR", default_value = "target/demo")]
    dir: PathBuf,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.expect("a runtime starts");
    match runtime.block_on(story::run(&arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\ndemo: {error}");
            ExitCode::FAILURE
        }
    }
}
