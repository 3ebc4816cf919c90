//! Runs the tutorial as it is written, without root and on a terminal of 80 columns, and compares
//! the output that it shows. Only its two ports are replaced.

use holdfast_tests::etcd::free_ports;
use holdfast_tests::holdfast::command_of;
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

const PAGE: &str = include_str!("../../docs/guide/tutorial.md");
/// The directory in the page's output.
const HOME: &str = "/home/user";
const NOBODY: u32 = 65534;
const END: &str = "end of block, exit code ";

/// What a command and its children print on a terminal.
pub(crate) fn on_terminal(mut command: Command, columns: u16) -> String {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    unlockpt(&master).unwrap();
    tcsetwinsize(&master, Winsize { ws_row: 24, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 })
        .unwrap();
    let flags = rustix::fs::OFlags::RDWR | rustix::fs::OFlags::NOCTTY | rustix::fs::OFlags::CLOEXEC;
    let name = ptsname(&master, Vec::new()).unwrap();
    let slave = rustix::fs::open(name, flags, rustix::fs::Mode::empty()).unwrap();
    command.env_remove("COLUMNS").env("NO_COLOR", "1").stdin(Stdio::null());
    let mut child = command.stdout(slave.try_clone().unwrap()).stderr(slave).spawn().unwrap();
    drop(command);
    let mut bytes = Vec::new();
    // A terminal ends with an error when its last writer has gone.
    drop(File::from(master).read_to_end(&mut bytes));
    child.wait().unwrap();
    let text = String::from_utf8(bytes).unwrap().replace("\x1b[K", "");
    // A line of progress is overwritten.
    Vec::from_iter(text.lines().filter_map(|line| line.rsplit('\r').next())).join("\n")
}

/// The words of a text. Times, sizes and ids differ with each run, and so does a table's width.
fn stable_words(text: &str) -> String {
    let varies = |word: &str| {
        word.contains(|c: char| c.is_ascii_digit()) && (word.len() > 2 || word.ends_with('s'))
            || word.trim_end_matches(',').len() == 8
                && word.chars().take(8).all(|c| c.is_ascii_hexdigit())
    };
    let words = text.split_whitespace().filter(|word| !word.starts_with(['─', '═']));
    let mut words = Vec::from_iter(words.map(|word| if varies(word) { "#" } else { word }));
    words.dedup();
    words.join(" ")
}

/// `…` in `shown` stands for any text.
fn matches(shown: &str, printed: &str) -> bool {
    let shown = stable_words(&format!("^ {shown} $"));
    let printed = stable_words(&format!("^ {printed} $"));
    let mut parts = shown.split('…').map(str::trim);
    parts.try_fold(printed.as_str(), |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

#[test]
fn the_tutorial_prints_what_it_shows() {
    let (home, ports) = (tempfile::tempdir_in("/tmp").unwrap(), free_ports());
    let page = PAGE.replace(":23790", &format!(":{}", ports.client));
    let page = page.replace(":23800", &format!(":{}", ports.peer));
    let (mut script, mut shown) = ("trap 'kill $(jobs -p)' EXIT\n".to_owned(), Vec::new());
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n').unwrap() {
            ("sh", commands) => {
                script.extend([commands, "echo ", END, "$?\n"]);
                shown.push("");
            }
            (_, output) => *shown.last_mut().unwrap() = output,
        }
    }
    // Another user may not reach the build directory. A child copies the file, since a descriptor
    // that this process has open for writing could keep it from being executed.
    let mut copy = Command::new("install");
    holdfast_tests::etcd::run(
        copy.arg(holdfast_peers::holdfast()).arg(home.path().join("holdfast")),
    );
    let mut shell = command_of("bash".as_ref(), &["-c", &script]);
    let path = format!("{}:/usr/bin:/bin", home.path().display());
    shell.env_clear().env("PATH", path).env("HOME", home.path()).current_dir(&home);
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(&home, Some(NOBODY), Some(NOBODY)).unwrap();
        shell.uid(NOBODY).gid(NOBODY);
    }
    let all = on_terminal(shell, 80).replace(home.path().to_str().unwrap(), HOME);
    // Some versions of bash mention a job that was killed.
    let all = Vec::from_iter(all.lines().filter(|line| !line.contains("Terminated"))).join("\n");
    let printed = Vec::from_iter(all.split(&format!("{END}0")).map(str::to_owned));
    assert!(shown.len() >= 8 && printed.len() == shown.len() + 1, "{all}");
    for (shown, printed) in shown.iter().zip(&printed) {
        assert!(matches(shown, printed), "the page shows\n{shown}\nbut the output is\n{printed}");
    }
    let states = fs::read_dir(home.path().join(".local/state/holdfast")).unwrap();
    assert_eq!(states.flatten().filter(|state| !state.path().is_symlink()).count(), 1);
}

#[test]
fn other_words_or_further_lines_do_not_match() {
    assert!(matches("PASSED L6\n…\nin 0.25 s", "PASSED L6 open in 11.5 s"));
    for printed in ["FAILED L6", "PASSED L5", "PASSED L6, BUT", "Warning PASSED L6"] {
        assert!(!matches("PASSED L6", printed), "{printed}");
    }
}
