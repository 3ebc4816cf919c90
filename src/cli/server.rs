//! `holdfast server …`, also when called as `etcd`. Its flags are in Go's style, so clap does not
//! parse them.

use super::memory::{Keep, return_freed};
use holdfast_server::engine::EngineBoot;
use std::ffi::{CString, OsString};
use std::path::Path;

/// Called by this name, the program is the server.
const NAME: &str = "etcd";
/// The command that starts the server.
const COMMAND: &str = "server";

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
    return_freed(Keep::Requests);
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
