//! Checks the rules for this code base: dependencies between crates, the form of files, and
//! the documents.
//!
//! Each test checks one rule, and a failure lists all places. `docs/internals/architecture.md`
//! explains the rules.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod documents;
mod imports;
mod layers;
mod outcomes;
mod semantics;
mod source;
mod version;

use source::{Source, repository, sources};

/// The maximum length of a line, in characters.
const MAX_COLUMNS: usize = 100;
/// The maximum length of a line with a string. rustfmt does not split strings, and messages are
/// easier to find in one piece.
const MAX_TEXT_COLUMNS: usize = 160;
/// The maximum length of a file, in lines without its tests.
const MAX_LINES: usize = 800;
/// Longer files are listed as candidates for a split.
const LONG_LINES: usize = 400;
/// The maximum number of `expect(…)` per 1,000 lines of a crate, without tests.
const EXPECTS_PER_THOUSAND: usize = 3;
/// Names without a meaning.
const EMPTY_NAMES: [&str; 8] =
    ["util", "utils", "common", "helper", "helpers", "misc", "manager", "managers"];
/// Words that mark unfinished work.
const UNFINISHED: [&str; 8] = [
    concat!("to", "do!("),
    concat!("unimpl", "emented!("),
    concat!("db", "g!("),
    concat!("#[ig", "nore"),
    concat!("```ig", "nore"),
    concat!("simpl", "ified"),
    concat!("for ", "now"),
    concat!("FIX", "ME"),
];

/// Fails with a list of all complaints.
fn none(rule: &str, complaints: &[String]) {
    let count = complaints.len();
    assert!(complaints.is_empty(), "{rule}: {count} places\n  {}", complaints.join("\n  "));
}

/// Lists the lines for which `matches` is true. It gets code and comments.
fn lines_that(sources: &[Source], matches: impl Fn(&Source, &str) -> bool) -> Vec<String> {
    let mut complaints = Vec::new();
    for source in sources {
        for (number, line) in source.text.lines().enumerate() {
            if matches(source, line) {
                complaints.push(format!("{}:{}: {}", source.name, number + 1, line.trim()));
            }
        }
    }
    complaints
}

#[test]
fn rules_check_all_crates() {
    let sources = sources();
    for crate_folder in imports::CRATES.map(|row| row.folder) {
        let own = sources.iter().filter(|source| source.krate == crate_folder).count();
        assert!(own > 0, "no source file of {crate_folder:?} was found");
    }
    assert!(sources.iter().any(|source| source.is_test), "no test file was recognized");
}

#[test]
fn the_parts_of_a_crate_form_no_circle() {
    none("a part of a crate uses only those before it", &layers::breaches(&sources()));
}

#[test]
fn files_begin_with_a_description() {
    let missing = sources().into_iter().filter(|source| !source.text.starts_with("//! "));
    let missing: Vec<String> = missing.map(|source| source.name).collect();
    none("every file must begin with a description after `//! `", &missing);
}

#[test]
fn lines_are_not_too_long() {
    let long = lines_that(&sources(), |_, line| {
        let holds_text = line.contains('"') && !line.trim_start().starts_with("//");
        let limit = if holds_text { MAX_TEXT_COLUMNS } else { MAX_COLUMNS };
        line.chars().count() > limit
    });
    none(&format!("lines have at most {MAX_COLUMNS} columns"), &long);
}

#[test]
fn files_are_not_too_long() {
    let mut too_long = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test) {
        let lines = source.product().lines().count();
        if lines > MAX_LINES {
            too_long.push(format!("{}: {lines} lines", source.name));
        } else if lines > LONG_LINES {
            println!("long, think about a split: {}: {lines} lines", source.name);
        }
    }
    none(&format!("files have at most {MAX_LINES} lines without tests"), &too_long);
}

#[test]
fn every_file_is_part_of_a_crate() {
    none("every file must belong to a crate", &source::unreachable_files());
}

#[test]
fn names_are_meaningful() {
    let empty = |name: &str| name.split('_').any(|word| EMPTY_NAMES.contains(&word));
    let mut complaints = lines_that(&sources(), |_, line| {
        source::defined_name(line).is_some_and(|name| empty(&name))
    });
    for source in sources() {
        if source.name.trim_end_matches(".rs").split('/').any(empty) {
            complaints.push(source.name);
        }
    }
    none("names of files, modules and types must be meaningful", &complaints);
}

#[test]
fn the_code_has_the_words_of_the_manual() {
    // Stored names are in strings and backticks. `lineages` is a field of the configuration.
    let found = lines_that(&sources(), |_, line| {
        let code = String::from_iter(line.split(['"', '`']).step_by(2)).to_lowercase();
        let code = code.replace("lineages", "").replace(['_', ' '], "");
        ["lineage", "relief", "keyservice"].iter().any(|word| code.contains(word))
    });
    none("the words are timeline, fallback chain and KMS", &found);

    // `rounds` is a field of the configuration.
    let crates = ["", "agent", "fleet", "policies", "vault"];
    let found = lines_that(&sources(), |source, line| {
        if !line.contains("ound") && !line.contains("OUND") {
            return false;
        }
        let allowed = [".round()", "round_trip", ".rounds", "rounds: "];
        let words = words_of(&allowed.iter().fold(code_of(line), |code, it| code.replace(it, "")));
        (words.contains(" round ") || words.contains(" rounds "))
            && crates.contains(&source.krate.as_str())
            && !source.is_test
            && source.product().contains(line)
    });
    none("the word is backup", &found);

    // Random generators have seeds. `seed` is also a field of the log, and a part of a flag.
    let random = ["vault/src/store", "vault/src/format/entropy"];
    let found = lines_that(&sources(), |source, line| {
        if !line.contains("eed") && !line.contains("EED") {
            return false;
        }
        let words = words_of(&code_of(line).replace("new_index_seed", "").replace("seed = %", ""));
        let has = |names: &[&str]| names.iter().any(|name| words.contains(name));
        let has_only_keys = !source.is_test
            && ["", "fleet", "vault"].contains(&source.krate.as_str())
            && !random.iter().any(|start| source.name.starts_with(start));
        has(&[" data seed", " index seed", " seed id ", " seed kind "])
            || has_only_keys && has(&[" seed ", " seeds "])
    });
    none("the words are data key, index key and sealing key", &found);
}

/// A line without its strings and its comment.
fn code_of(line: &str) -> String {
    let code = String::from_iter(line.split('"').step_by(2));
    code.split("//").next().unwrap_or_default().to_owned()
}

/// The words of all identifiers, in lower case and each between spaces.
fn words_of(code: &str) -> String {
    let (mut words, mut before) = (String::from(" "), ' ');
    for character in code.chars() {
        if character.is_uppercase() && before.is_lowercase() {
            words.push(' ');
        }
        words.push(if character.is_alphabetic() { character.to_ascii_lowercase() } else { ' ' });
        before = character;
    }
    words + " "
}

#[test]
fn the_agent_reads_the_time_of_day_only_through_its_clock() {
    let clocks = ["Timestamp::now", "SystemTime::now", "Zoned::now", "SystemClock"];
    let found = lines_that(&sources(), |source, line| {
        source.name.starts_with("agent/src/")
            && !source.is_test
            && source.name != "agent/src/env.rs"
            && clocks.iter().any(|clock| line.contains(clock))
            && source.product().contains(line)
    });
    none("the simulator needs the time to come from `WallClock`", &found);
}

#[test]
fn no_unfinished_code() {
    // A test may be ignored only for something that `make test` does not have.
    let found = lines_that(&sources(), |_, line| {
        UNFINISHED.iter().any(|word| line.contains(word)) && !line.contains("ignore = \"needs ")
    });
    none("there is no unfinished code", &found);
}

#[test]
fn unsafe_code_is_only_in_bolt() {
    let words = ["{", "fn ", "impl ", "extern "].map(|next| format!("un{}{next}", "safe "));
    let found = lines_that(&sources(), |source, line| {
        source.krate != "server/bolt"
            && !line.trim_start().starts_with("//")
            && words.iter().any(|word| line.contains(word))
    });
    none("only server/bolt may contain unsafe code", &found);
}

#[test]
fn unwrap_is_only_used_in_tests() {
    let mut found = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test) {
        for (number, line) in source.product().lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            if code.contains(".unwrap()") {
                found.push(format!("{}:{}: {}", source.name, number + 1, line.trim()));
            }
        }
    }
    none("unwrap() is allowed only in tests", &found);
}

#[test]
fn expect_is_rare_outside_tests() {
    let (sources, mut complaints) = (sources(), Vec::new());
    for folder in imports::CRATES.map(|row| row.folder).iter().filter(|folder| **folder != "tests")
    {
        let (mut lines, mut expects) = (0, Vec::new());
        for source in sources.iter().filter(|s| s.krate == *folder && !s.is_test) {
            lines += source.product().lines().count();
            let with = source.product().lines().filter(|line| line.contains(".expect(")).count();
            expects.extend((with > 0).then(|| format!("{} ({with})", source.name)));
        }
        let count: usize = sources
            .iter()
            .filter(|s| s.krate == *folder && !s.is_test)
            .map(|s| s.product().matches(".expect(").count())
            .sum();
        let budget = (lines * EXPECTS_PER_THOUSAND).div_ceil(1000).max(3);
        if count > budget {
            complaints.push(format!("{folder}: {count}, {budget} allowed: {}", expects.join(", ")));
        }
    }
    none("too many uses of expect()", &complaints);
}

#[test]
fn crate_dependencies_follow_the_table() {
    none(
        "crates may only use the crates that the table allows",
        &imports::breaches(&imports::metadata()),
    );
}

#[test]
fn pure_crates_reach_no_runtime_or_network() {
    none("pure crates must not depend on runtimes, networks or stores", &imports::impurities());
}

#[test]
fn every_dependency_has_a_reason() {
    let manifest = std::fs::read_to_string(repository().join("Cargo.toml")).unwrap();
    let section = manifest.split("[workspace.dependencies]").nth(1).unwrap();
    let section = section.split("\n[").next().unwrap();
    let of_others =
        |line: &&str| line.contains('=') && !line.starts_with('#') && !line.contains("path =");
    let bare: Vec<String> = section
        .lines()
        .filter(of_others)
        .filter(|line| line.rsplit_once('#').is_none_or(|(_, reason)| reason.trim().len() < 4))
        .map(str::to_owned)
        .collect();
    none("each dependency needs a comment with its reason", &bare);
    none(
        "versions of dependencies belong into the workspace's Cargo.toml",
        &imports::own_versions(),
    );
}
