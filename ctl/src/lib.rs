//! The verbs of etcdctl and etcdutl.
//!
//! [`ctl`] talks to a cluster, [`utl`] works on the files of a stopped member. Arguments,
//! environment, output and exit codes are those of upstream's tools of version 3.6;
//! `docs/reference/conformance.md` lists the differences. Standard streams and
//! the environment are passed in as a [`Console`].
//!
//! What must hold: the exit code is 0 only if the command succeeded; no password or token is in any
//! output; commands that only read a file never write to it.

mod args;
mod completion;
mod console;
mod failure;
mod go;
mod keys;
mod offline;
mod online;
mod print;
pub mod rolling;

pub use console::Console;

use args::{Command, Parsed, ParsedArgs, Shape, UsageError};
use failure::Failure;

/// The version of upstream's tools that ours match.
pub const VERSION: &str = "3.6.16";
/// The API's version.
pub(crate) const API_VERSION: &str = "3.6";

/// Runs a verb of etcdctl. `program` is the tool's name in messages; `arguments` follow that name.
/// Returns the process's exit code.
pub fn ctl(program: &str, arguments: &[String], console: &Console) -> u8 {
    let tool = Tool { root: &online::ROOT, program, shape: Shape::Sections };
    tool.run(arguments, console, |args| {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(2).enable_all().build();
        let runtime =
            runtime.map_err(|why| Failure::error(format!("cannot start threads: {why}")))?;
        let ended = runtime.block_on(online::run(program, args, console.clone()));
        // A thread may still be reading standard input. The process ends without waiting for it.
        runtime.shutdown_background();
        ended
    })
}

/// Runs a verb of etcdutl, as [`ctl`] does for etcdctl.
pub fn utl(program: &str, arguments: &[String], console: &Console) -> u8 {
    let tool = Tool { root: &offline::ROOT, program, shape: Shape::Plain };
    tool.run(arguments, console, |args| offline::run(program, &args, console))
}

/// One of the two tools.
struct Tool<'a> {
    root: &'static Command,
    program: &'a str,
    shape: Shape,
}

impl Tool<'_> {
    fn run(
        &self,
        arguments: &[String],
        console: &Console,
        verb: impl FnOnce(ParsedArgs) -> Result<(), Failure>,
    ) -> u8 {
        let ended = match args::parse(self.root, self.program, arguments) {
            Ok(Parsed::Help(path)) => console.print(args::page(self.program, &path, self.shape)),
            Ok(Parsed::Run(args)) => verb(args),
            Err(refusal) => return self.refuse(&refusal, console),
        };
        let Err(failure) = ended else { return 0 };
        if !failure.message.is_empty() {
            console.log(format!("Error: {}", failure.message));
        }
        failure.code
    }

    /// Prints a usage error and help. As upstream, etcdctl prints help to standard output and
    /// etcdutl to standard error.
    fn refuse(&self, refusal: &UsageError, console: &Console) -> u8 {
        console.log(format!("Error: {}", refusal.message));
        match &refusal.page_of {
            None => console.log(format!("Run '{} --help' for usage.", self.program)),
            Some(path) => {
                let page = args::page(self.program, path, self.shape);
                if self.shape == Shape::Sections {
                    let _ = console.print(page);
                } else {
                    console.log(page);
                }
            }
        }
        1
    }
}
