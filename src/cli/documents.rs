//! The documents name only commands that exist: each `holdfast …` in README.md, docs/ and etc/ is
//! parsed by the command line itself.

use clap::error::ErrorKind;
use std::fs;
use std::path::{Path, PathBuf};

/// Documents and sample files, with all below the folders.
const PLACES: [&str; 4] = ["README.md", "docs", "etc", "systemd"];
/// Their arguments are in upstream's notation; tests/runbooks.py runs them.
pub(super) const TOOLS: [&str; 3] = ["ctl", "utl", "server"];

fn files(path: &Path, found: &mut Vec<PathBuf>) {
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            files(&entry.unwrap().path(), found);
        }
    } else {
        found.push(path.to_owned());
    }
}

/// The words of a command that begins at `text`, as a shell splits them, up to what ends it.
pub(super) fn words(text: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (Some(end), _) if character == end => quote = None,
            (Some(_), _) => word.push(character),
            (None, '\'' | '"') => quote = Some(character),
            (None, ' ') => {
                words.push(std::mem::take(&mut word));
                if characters.peek() == Some(&'#') {
                    break;
                }
            }
            (None, ';' | '|' | '&' | '>' | '<' | ')' | '`' | '\n') => break,
            (None, _) => word.push(character),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

/// All commands in a text. Those in prose may stand for a whole group of them, so the second value
/// says whether one may be incomplete.
fn commands(text: &str) -> Vec<(Vec<String>, bool)> {
    let text = text.replace("\\\n", " ");
    let (mut found, mut is_code) = (Vec::new(), false);
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            is_code = line.trim() == "```sh";
            continue;
        }
        let starts = line.match_indices("holdfast ").map(|(at, _)| at);
        for at in starts {
            let before = line[..at].chars().next_back();
            let is_quoted = before == Some('`');
            if is_quoted || (is_code && before.is_none_or(|before| " (".contains(before))) {
                found.push((words(&line[at..]), is_quoted));
            }
        }
    }
    found
}

#[test]
fn the_command_line_accepts_every_documented_command() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut documents = Vec::new();
    PLACES.iter().for_each(|place| files(&root.join(place), &mut documents));
    let (mut seen, mut wrong) = (0, Vec::new());
    for document in documents {
        let Ok(text) = fs::read_to_string(&document) else { continue };
        for (words, may_be_incomplete) in commands(&text) {
            if words.get(1).is_none_or(|verb| TOOLS.contains(&verb.as_str())) {
                continue;
            }
            // `…` stands for what is left out.
            let may_be_incomplete =
                may_be_incomplete || words.iter().any(|word| word.contains('…'));
            let given: Vec<_> = words.iter().filter(|word| !word.contains('…')).collect();
            let has_placeholder =
                words.iter().any(|word| word.chars().all(|c| c.is_ascii_uppercase()));
            seen += 1;
            let Err(error) = super::help::command().try_get_matches_from(given) else { continue };
            let is_fine = match error.kind() {
                ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
                ErrorKind::MissingRequiredArgument
                | ErrorKind::MissingSubcommand
                | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => may_be_incomplete,
                ErrorKind::ValueValidation => may_be_incomplete && has_placeholder,
                _ => false,
            };
            if !is_fine {
                wrong.push(format!("{}: {}\n{error}", document.display(), words.join(" ")));
            }
        }
    }
    assert!(seen > 100, "only {seen} commands were found");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn commands_are_found_in_code_and_prose() {
    let text = "Run `holdfast get KEY` or\n```sh\nA=1 holdfast ls \\\n  '/a b' | sort # x\n```\n";
    let found = commands(text);
    let expected =
        [(vec!["holdfast", "get", "KEY"], true), (vec!["holdfast", "ls", "/a b"], false)];
    assert_eq!(found.len(), expected.len(), "{found:?}");
    for ((words, quoted), (expected, is_quoted)) in found.iter().zip(&expected) {
        assert_eq!(
            (words.iter().map(String::as_str).collect::<Vec<_>>(), quoted),
            (expected.clone(), is_quoted)
        );
    }
}
