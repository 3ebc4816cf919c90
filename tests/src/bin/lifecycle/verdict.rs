//! The sixth check, and the one place that judges exit codes. Code 0 means that the result is what
//! was asked for, and a sound vault gives 0. A refusal changes nothing, and prints a way on.
//!
//! It reads exit codes, data and printed commands, but no warnings.

use crate::causes::Cause;
use crate::cluster::Cluster;
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::site::{self, Output};
use crate::status::items;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

const FAILED: i32 = 1;
/// There is a result, but it may be less than what was asked for.
pub(crate) const PARTIAL: i32 = 3;
const ACCEPT: &str = "--accept-partial";

/// The least that the model demands of a command.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Owed {
    /// Exit code 0.
    Success,
    /// Exit code 0 or 3, if need be after a refusal.
    Result,
    /// It may fail.
    Nothing,
}

impl Owed {
    /// Success, unless something excuses a failure.
    pub(crate) fn unless(is_excused: bool) -> Owed {
        if is_excused { Owed::Nothing } else { Owed::Success }
    }
}

/// Panics if the exit code is none of the manual's, or if the JSON says something else.
pub(crate) fn assert_consistent(output: &Output) {
    let Output { code, succeeded, text, .. } = output;
    assert!([0, FAILED, PARTIAL].contains(code), "exit code {code}: {text}");
    let document: Value = serde_json::from_str(&output.out).unwrap_or_default();
    let is_ok = document["ok"].as_bool();
    assert!(is_ok.is_none_or(|is_ok| is_ok == *succeeded), "`ok` with exit code {code}: {text}");
    if document["caveats"].is_array() && *code != FAILED {
        let is_partial = items(&document["caveats"]).any(|caveat| caveat["weight"] != "note");
        assert_eq!(is_partial, *code == PARTIAL, "`caveats` with exit code {code}: {text}");
    }
}

impl Life {
    /// One direction: the command has given at least what it owes.
    pub(crate) fn check_owed(&self, output: &Output, owed: Owed) -> Checked {
        let what = match owed {
            Owed::Success if !output.succeeded => "does not exit with 0 although it has no cause",
            Owed::Result if !output.has_result() => "does not give a result that is promised",
            _ => return Ok(()),
        };
        self.reject(output, what, "")
    }

    /// The other direction. `fault`: how the result differs from what was asked for.
    pub(crate) fn check_success(&self, output: &Output, fault: &str, detail: &str) -> Checked {
        match output.succeeded {
            true => self.reject(output, &format!("exits with 0, but {fault}"), detail),
            false => Ok(()),
        }
    }

    fn reject<T>(&self, output: &Output, what: &str, detail: &str) -> Checked<T> {
        let Output { code, text, .. } = output;
        let detail = format!("{detail}\nexit code {code}; so far: {:?}\n{text}", self.causes);
        fail(format!("`{}` {what}", output.name()), detail.trim_start())
    }

    /// Runs a command that writes to `target`, and goes on after a refusal. `command` adds further
    /// flags. `None`: it failed, and owed nothing.
    pub(crate) async fn change(
        &self,
        command: impl Fn(&[&str]) -> Command,
        target: &str,
        owed: Owed,
    ) -> Checked<Option<Output>> {
        let before = listing(target);
        let mut output = site::run(command(&[])).await;
        if !output.has_result() && listing(target) != before {
            return self.reject(&output, "exits with 1, but has changed something", target);
        }
        if is_refusal(&output) && owed != Owed::Success {
            self.site.note(&format!("  {} refuses: {}", output.name(), output.error()));
            output = self.accept(&output, command(&[ACCEPT])).await?;
        }
        self.check_owed(&output, owed)?;
        if !output.has_result() {
            self.site.note(&format!("  {}: {}", output.words.join(" "), output.error()));
        }
        Ok(output.has_result().then_some(output))
    }

    /// Takes the way on that a refusal must have printed.
    async fn accept(&self, refusal: &Output, command: Command) -> Checked<Output> {
        let is_same = |line: &str| refusal.words.iter().all(|word| line.contains(word));
        if !ways_on(refusal).any(is_same) {
            return self.reject(refusal, "refuses, but prints another command as the way on", "");
        }
        let output = site::run(command).await;
        let is_right = match output.code {
            PARTIAL => true,
            // A lost object may show only when it is read.
            FAILED => self.has(Cause::Loss) && !is_refusal(&output),
            // A daemon may have ended the doubt meanwhile.
            _ => self.clusters().any(Cluster::has_agent),
        };
        match is_right {
            true => Ok(output),
            false => self.reject(&output, "does not exit with 3 after a refusal", &refusal.text),
        }
    }

    /// `--dry-run` refuses if and only if the real run does. `real` is from [`Life::change`].
    pub(crate) fn check_dry_run(&self, dry: &Output, real: Option<&Output>) -> Checked {
        let Some(real) = real else { return Ok(()) };
        let was_refused = real.words.iter().any(|word| word == ACCEPT);
        if is_refusal(dry) != was_refused || real.succeeded && !was_refused && !dry.succeeded {
            return self.reject(dry, "ends differently with --dry-run", &real.text);
        }
        Ok(())
    }
}

/// The printed lines that offer to go on.
fn ways_on(output: &Output) -> impl Iterator<Item = &str> {
    output.text.lines().skip(1).filter(|line| line.contains(ACCEPT))
}

fn is_refusal(output: &Output) -> bool {
    output.code == FAILED && ways_on(output).next().is_some()
}

/// The size and time of a file, or of a folder and the files below it.
fn listing(target: &str) -> Vec<(PathBuf, u64, Option<SystemTime>)> {
    let paths = std::iter::once(target.into()).chain(site::files(Path::new(target)));
    let describe = |path: PathBuf| {
        let facts = path.metadata().ok()?;
        Some((path, facts.len(), facts.modified().ok()))
    };
    paths.filter_map(describe).collect()
}
