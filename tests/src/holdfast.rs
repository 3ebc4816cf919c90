//! Runs the holdfast binary as a process, without environment variables of the caller that would
//! change its behaviour.

use holdfast_peers::holdfast;
use std::process::{Command, Output};

/// Prepares a run of the binary. The caller can add arguments and environment variables.
pub fn command(args: &[&str]) -> Command {
    command_of(&holdfast(), args)
}

/// The same with the binary of another version.
pub fn command_of(program: &std::path::Path, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if ["AWS_", "AZURE_", "GOOGLE_", "REPLICA", "ETCD", "HOLDFAST_"]
            .iter()
            .any(|prefix| text.starts_with(prefix))
        {
            command.env_remove(&name);
        }
    }
    command.args(args);
    command
}

/// Runs it and returns its standard output.
///
/// # Panics
/// It fails; with its output.
pub fn succeed(args: &[&str]) -> String {
    crate::etcd::run(&mut command(args))
}

/// Runs it, expects an error exit, and returns its standard output and standard error.
///
/// # Panics
/// It succeeds, panics, or is ended by a signal.
pub fn refuse(args: &[&str]) -> String {
    let mut command = command(args);
    let Output { status, stdout, stderr } =
        command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let output_text =
        format!("{}{}", String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    assert!(status.code().is_some_and(|code| code != 0), "{command:?}: {status}\n{output_text}");
    assert!(!output_text.contains("panicked at"), "{command:?}: {output_text}");
    output_text
}
