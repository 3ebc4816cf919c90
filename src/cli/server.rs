//! `holdfast server …`, also when called as `etcd`. Its flags are in Go's style, so clap does not
//! parse them.

use holdfast_server::engine::EngineBoot;
use std::ffi::{CString, OsString};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Called by this name, the program is the server.
const NAME: &str = "etcd";
/// The command that starts the server.
const COMMAND: &str = "server";

/// Milliseconds that the allocator keeps free pages, one second by default. It reads the variable
/// before `main` begins.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";
/// Long enough to use the buffers of frames again. A whole second of them doubles the peak.
pub(super) const FRAME_PURGE_DELAY_MS: u32 = 25;
/// How often the allocator is made to look for pages that it has kept long enough.
const PURGE_INTERVAL: Duration = Duration::from_millis(500);
/// A block of this size has pages of its own, which are freed with it.
const LARGE_BLOCK_BYTES: usize = 1 << 20;

/// The program's name and the server's arguments, if the command line starts the server.
fn server_arguments(arguments: &[String]) -> Option<Vec<String>> {
    let (name, rest) = arguments.split_first()?;
    if Path::new(name).file_name().is_some_and(|name| name == NAME) {
        return Some(arguments.to_vec());
    }
    let (command, rest) = rest.split_first()?;
    (command == COMMAND).then(|| [std::slice::from_ref(name), rest].concat())
}

/// Runs the server if the command line starts it.
pub(crate) fn run_if_requested() -> Option<u8> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let arguments: Vec<String> = std::env::args_os().map(text).collect();
    server_arguments(&arguments).map(|own| start(&own))
}

/// Executes this program again in the same process with the same arguments and [`PURGE_DELAY`] set.
/// Returns if the variable is set already or the program cannot be executed. See
/// docs/internals/decisions/0006-freed-memory-goes-back.md.
pub(super) fn restart_with_purge_delay(ms: u32) {
    let mut arguments = std::env::args_os();
    let (None, Some(own_name), Ok(program)) =
        (std::env::var_os(PURGE_DELAY), arguments.next(), std::env::current_exe())
    else {
        return;
    };
    // Started as `ld-linux.so holdfast`, as from a mount with noexec.
    if program.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"ld-")) {
        return;
    }
    let arguments: Vec<OsString> = arguments.collect();
    // `exec` returns only if it fails. Then the program runs without the setting.
    let _ = Command::new(program)
        .arg0(own_name)
        .args(arguments)
        .env(PURGE_DELAY, ms.to_string())
        .exec();
}

/// Lets an idle server return the memory that a load needed. The allocator returns old pages only
/// when it frees others, so a thread frees some from time to time. See
/// docs/internals/decisions/0006-freed-memory-goes-back.md.
pub(super) fn keep_returning_memory() {
    let free_some = || loop {
        std::thread::sleep(PURGE_INTERVAL);
        drop(std::hint::black_box(Vec::<u8>::with_capacity(LARGE_BLOCK_BYTES)));
    };
    // Without the thread the server only keeps more memory.
    let _ = std::thread::Builder::new().name("memory".to_owned()).spawn(free_some);
}

/// Names the process after the first argument, also if that is a link to this program.
fn set_process_name() {
    let own_name = std::env::args_os().next().unwrap_or_default();
    let name = Path::new(&own_name).file_name().unwrap_or_default();
    if let Ok(name) = CString::new(name.as_encoded_bytes()) {
        // Only affects the name that `ps` shows.
        let _ = rustix::thread::set_name(&name);
    }
}

/// Runs the server with these arguments. For command lines with one of our options before the
/// command.
pub(crate) fn run(arguments: &[String]) -> u8 {
    start(&[&[NAME.to_owned()], arguments].concat())
}

fn start(own: &[String]) -> u8 {
    set_process_name();
    keep_returning_memory();
    holdfast_server::run::run(own, &environment(), Box::new(EngineBoot))
}

/// This process's variables.
pub(super) fn environment() -> Vec<(String, String)> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}

#[cfg(test)]
mod tests {
    use super::server_arguments;

    #[test]
    fn server_is_selected_by_program_name_or_command() {
        let own = |arguments: &[&str]| {
            let arguments: Vec<String> = arguments.iter().map(|text| (*text).to_owned()).collect();
            server_arguments(&arguments).map(|own| own.join(" "))
        };
        let verb = own(&["/bin/holdfast", "server", "--name=a"]);
        assert_eq!(verb.as_deref(), Some("/bin/holdfast --name=a"));
        assert_eq!(own(&["/bin/etcd", "--version"]).as_deref(), Some("/bin/etcd --version"));
        assert_eq!(own(&["holdfast", "agent", "server"]), None);
        assert_eq!(own(&["holdfast"]), None);
        assert_eq!(own(&[]), None);
    }
}
