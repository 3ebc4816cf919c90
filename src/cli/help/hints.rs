//! Answers an unknown command with the one that is probably meant.

use clap::error::{ContextKind, ErrorKind};
use clap::{Command, Error};

/// The words of etcdctl and restic, and other guesses. The first that fits counts.
const HINTS: [(&str, &str); 19] = [
    ("snapshot save", "backup"),
    ("snapshot restore", "restore --file FILE"),
    ("snapshot status", "drill --file FILE"),
    ("snapshot", "snapshots"),
    ("save", "backup"),
    ("init", "backup --init"),
    ("check", "vault check"),
    ("forget", "vault prune"),
    ("dump", "get"),
    ("version", "--version"),
    ("completion", "generate --bash-completion -"),
    ("defrag", "reclaim"),
    ("compaction", "reclaim"),
    ("endpoint", "doctor"),
    ("put", "ctl put"),
    ("member list", "ctl member list"),
    ("member add", "grow"),
    ("member remove", "ctl member remove"),
    ("vault rotate", "vault keys"),
];

/// Replaces clap's guess, which goes by spelling alone, if there is a better one.
pub(super) fn improve(error: Error, root: &Command) -> Error {
    let unknown = error.get(ContextKind::InvalidSubcommand);
    let Some(unknown) = unknown.filter(|_| error.kind() == ErrorKind::InvalidSubcommand) else {
        return error;
    };
    let words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    let unknown = unknown.to_string();
    let found = candidates(&Vec::from_iter(words).join(" "), &unknown, root);
    if found.is_empty() {
        return error;
    }
    let lines = String::from_iter(found.iter().flat_map(|name| ["  holdfast ", name, "\n"]));
    Error::raw(error.kind(), format!("there is no command {unknown:?}. Try:\n{lines}"))
}

/// `line` has the `unknown` word.
fn candidates(line: &str, unknown: &str, root: &Command) -> Vec<String> {
    let line = format!(" {line} ");
    let fits = |words: &str| {
        words.split(' ').any(|word| word == unknown) && line.contains(&format!(" {words} "))
    };
    if let Some((_, name)) = HINTS.iter().find(|(words, _)| fits(words)) {
        return vec![(*name).to_owned()];
    }
    let groups = root.get_subcommands().filter(|group| group.find_subcommand(unknown).is_some());
    let paths = groups.map(|group| format!("{} {unknown}", group.get_name()));
    root.find_subcommand(unknown).map(|_| unknown.to_owned()).into_iter().chain(paths).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_other_tools_and_subcommands_lead_to_a_command() {
        let root = crate::cli::help::command();
        for (line, unknown, meant) in [
            ("snapshot save out.db", "snapshot", "backup"),
            ("member list", "list", "ctl member list"),
            ("prune", "prune", "vault prune"),
            ("undelete namespace/shop", "undelete", "kube undelete"),
            ("vault snapshots", "snapshots", "snapshots"),
            ("bakcup check", "bakcup", ""),
        ] {
            assert_eq!(candidates(line, unknown, &root).concat(), meant, "{line}");
        }
    }
}
