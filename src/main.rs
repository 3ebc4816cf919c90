//! The `holdfast` binary: parses the command line, starts logging and runs the command.
//!
//! `holdfast_policies::outcome` explains the exit codes, and `cli/finish.rs` gives them.

#[macro_use]
mod cli;

/// The system's allocator is slow with many small allocations from many threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

use holdfast_policies::outcome::Outcome;

fn main() -> std::process::ExitCode {
    // Must run before a secret is read. A container may refuse it; a restore still has to work
    // there.
    if let Err(error) = holdfast_vault::keys::forbid_core_dumps() {
        errln!("holdfast: cannot switch off core dumps, which could contain keys: {error}");
    }
    if let Some(code) = cli::server::run_if_requested().or_else(cli::tools::run) {
        return code.into();
    }
    if let Some(code) = holdfast_restore::drill::run_probe_if_requested() {
        return code.into();
    }
    if let Some(code) = cli::copy_program::run_if_requested() {
        return code.into();
    }
    let (arguments, contract) = cli::help::parse();
    let outcome = Outcome::new(contract.accepts_partial);
    match cli::dispatch(arguments, &outcome) {
        cli::Ended::Own(ended) => cli::finish(contract, &outcome, ended).into(),
        cli::Ended::Tool(code) => code.into(),
    }
}
