//! Runs programs, and the current test in a process of its own.

use std::process::Command;

/// Set in a process that [`this_test`] started.
const CHILD: &str = "HOLDFAST_TEST_CHILD";

/// Runs a program and returns its standard output.
///
/// # Panics
/// It cannot be started, or fails; with its output.
pub fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let (stdout, stderr) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?}: {}\n{stdout}{stderr}", output.status);
    stdout.into_owned()
}

/// Sends a signal, such as `TERM`. The shell does it, because not every system has /bin/kill.
///
/// # Panics
/// There is no such process.
pub fn signal(name: &str, process: u32) {
    run(Command::new("sh").args(["-c", &format!("kill -s {name} {process}")]));
}

/// A command that runs the current test again, where [`is_child`] is true. `wrapper` is a command
/// line to put in front, or variables as `NAME=value`.
///
/// # Panics
/// The system does not tell this program's file.
pub fn this_test(wrapper: &[&str]) -> Command {
    let mut command = Command::new("env");
    // Through a shell, because `env` takes a path with `=` for a variable.
    command.args(wrapper).args(["sh", "-c", r#"exec "$0" "$@""#]);
    command.arg(std::env::current_exe().expect("a program knows its file"));
    command.args([&test_name(), "--exact", "--include-ignored", "--nocapture"]).env(CHILD, "1");
    command
}

/// Whether [`this_test`] started this process.
pub fn is_child() -> bool {
    std::env::var_os(CHILD).is_some()
}

/// For a test that needs a process to itself: runs [`this_test`], and is true when that has passed.
/// In that process it is false, and the test goes on.
///
/// # Panics
/// The test failed there, or did not run.
pub fn passed_in_child(wrapper: &[&str]) -> bool {
    if is_child() {
        return false;
    }
    let output = run(&mut this_test(wrapper));
    assert!(output.contains(" 1 passed;"), "{output}");
    true
}

/// The test harness names each test's thread after it.
pub(crate) fn test_name() -> String {
    std::thread::current().name().unwrap_or("a thread without a name").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_in_the_child_fails_the_test() {
        assert!(!is_child(), "the child fails on purpose");
        let panic = std::panic::catch_unwind(|| passed_in_child(&[])).unwrap_err();
        assert!(panic.downcast_ref::<String>().unwrap().contains("fails on purpose"));
    }
}
