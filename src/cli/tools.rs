//! `holdfast ctl` and `holdfast utl`: the commands of etcdctl and etcdutl, also if this program is
//! called by these names.
//!
//! Their arguments follow upstream's syntax, so clap does not parse them.

use clap::Args;
use holdfast_ctl::Console;
use std::ffi::OsString;
use std::path::Path;

/// Arguments that are passed on without parsing.
#[derive(Args)]
pub(crate) struct ToolArguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(super) arguments: Vec<String>,
}

/// Runs one of the two tools if the program was called by its name, or with `ctl` or `utl` as the
/// first argument.
pub(crate) fn run() -> Option<u8> {
    let mut words = std::env::args_os();
    let own = words.next()?;
    let mut words: Vec<OsString> = words.collect();
    let name = match Path::new(&own).file_name().and_then(|name| name.to_str()) {
        Some("etcdctl") => "etcdctl",
        Some("etcdutl") => "etcdutl",
        _ => {
            let name = match words.first().and_then(|word| word.to_str()) {
                Some("ctl") => CTL,
                Some("utl") => UTL,
                _ => return None,
            };
            words.remove(0);
            name
        }
    };
    let texts: Result<Vec<String>, OsString> =
        words.into_iter().map(OsString::into_string).collect();
    let rest = match texts {
        Ok(rest) => rest,
        Err(word) => {
            // A lossy conversion would change the key.
            errln!(
                "Error: the argument {word:?} is not valid UTF-8; pass such a value on standard input"
            );
            return Some(BAD_ARGUMENTS);
        }
    };
    let console = Console::of_process();
    Some(match name {
        "etcdutl" | UTL => holdfast_ctl::utl(name, &rest, &console),
        _ => {
            super::logging::start(&Default::default(), None);
            holdfast_ctl::ctl(name, &rest, &console)
        }
    })
}

/// Upstream's exit code for invalid arguments.
const BAD_ARGUMENTS: u8 = 128;
const CTL: &str = "holdfast ctl";
const UTL: &str = "holdfast utl";

/// `holdfast <options> ctl …`
pub(crate) fn ctl(given: &ToolArguments) -> u8 {
    holdfast_ctl::ctl(CTL, &given.arguments, &Console::of_process())
}

/// `holdfast <options> utl …`
pub(crate) fn utl(given: &ToolArguments) -> u8 {
    holdfast_ctl::utl(UTL, &given.arguments, &Console::of_process())
}
