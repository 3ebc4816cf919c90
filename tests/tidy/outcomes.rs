//! Only the outcome of a command prints its warnings and chooses its exit code.

use crate::none;
use crate::source::{Source, sources};

/// The crates whose code runs inside a command, and reports to its outcome.
const IN_COMMANDS: [&str; 3] = ["", "restore", "kube"];

/// The lines of product code in these crates that contain one of the words, in lower case.
fn lines_with(words: &[&str], applies: impl Fn(&Source) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test && applies(source)) {
        for (line, number) in source.product().lines().zip(1..) {
            let code = line.trim().to_lowercase();
            if !code.starts_with("//") && words.iter().any(|word| code.contains(word)) {
                found.push(format!("{}:{number}: {}", source.name, line.trim()));
            }
        }
    }
    found
}

fn is_in_commands(source: &Source) -> bool {
    IN_COMMANDS.contains(&&*source.krate)
}

#[test]
fn a_warning_is_a_caveat() {
    let labels = ["\"warning: ", " warning: {", "\\nwarning: ", "warn!("];
    // A wait is named while it lasts.
    let applies = |source: &Source| is_in_commands(source) && source.name != "src/cli/waits.rs";
    none("add a caveat to the outcome instead", &lines_with(&labels, applies));
}

#[test]
fn a_failed_write_cannot_panic() {
    let is_product = |source: &Source| source.name.split('/').any(|part| part == "src");
    none("write through `cli::output`", &lines_with(&["println!(", "print!("], is_product));
}

#[test]
fn only_main_has_an_exit_code() {
    let applies =
        |source: &Source| source.name != "src/main.rs" && !source.name.starts_with("tests/");
    let words = ["process::exitcode", "exitcode::", " exitcode,", " exitcode}"];
    none("the outcome of a command gives its exit code", &lines_with(&words, applies));
}

#[test]
fn a_command_has_one_outcome() {
    let applies = |source: &Source| is_in_commands(source) && source.name != "src/main.rs";
    none("a second outcome would lose its caveats", &lines_with(&["outcome::new("], applies));
}

#[test]
fn the_agent_takes_the_time_from_its_env() {
    // Commands run the first two, and the others deal with a real receiver or a real thread.
    let edges = ["import.rs", "preflight.rs", "webhook.rs", "pacing.rs", "env.rs"];
    let is_inside = |source: &Source| {
        source.name.starts_with("agent/src/") && !edges.iter().any(|it| source.name.ends_with(it))
    };
    let clocks = ["systemclock", "timestamp::now", "std::time::instant", "duration, instant}"];
    none("ask `Env::clock`, or tokio for an instant", &lines_with(&clocks, is_inside));
}
