//! The `holdfast` binary: parses the command line, starts logging and runs the command.
//!
//! Exit codes: 0 only if the command did what was asked; 1 if it did not, with a message on
//! standard error that says what failed, where, and what to do next; 2 for a wrong command line
//! (from clap); 3 if `recover` has done its part, but the node does not work yet. `salvage` has
//! 3 for a partial result, and 4 for none.

mod cli;

/// The system's allocator is slow with many small allocations from many threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

use std::process::ExitCode;

fn main() -> ExitCode {
    exit_quietly_on_broken_pipe();
    // Must run before a secret is read. A container may refuse it; a restore still has to work
    // there.
    if let Err(error) = holdfast_vault::keys::forbid_core_dumps() {
        eprintln!("holdfast: cannot switch off core dumps, which could contain keys: {error}");
    }
    if let Some(code) = cli::server::run_if_requested().or_else(cli::tools::run) {
        return code;
    }
    if let Some(code) = holdfast_restore::drill::run_probe_if_requested() {
        return code;
    }
    if let Some(code) = cli::copy_program::run_if_requested() {
        return code;
    }
    let arguments = cli::help::parse();
    let code = cli::dispatch(arguments).unwrap_or_else(|error| {
        cli::report_failure(&error);
        ExitCode::FAILURE
    });
    cli::json::print(code == ExitCode::SUCCESS);
    code
}

/// A reader such as `head` may close the pipe at any line. Then the process exits with SIGPIPE's
/// code instead of a panic message.
fn exit_quietly_on_broken_pipe() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let message = panic.payload().downcast_ref::<String>().map_or("", String::as_str);
        if message.starts_with("failed printing to std") && message.contains("Broken pipe") {
            std::process::exit(141);
        }
        default_hook(panic);
    }));
}
