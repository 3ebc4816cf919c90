//! The entries of `controlPlane.exclude`: files, folders and patterns.

use std::path::Path;

use glob::{MatchOptions, Pattern};

/// The pattern of an entry. `None`: it is malformed, or has the braces that only a shell expands.
fn pattern(entry: &str) -> Option<Pattern> {
    // Shells also negate a set with `^`.
    Pattern::new(&entry.replace("[^", "[!")).ok().filter(|_| !entry.contains('{'))
}

/// Whether an entry names this file, or a folder above it.
pub(crate) fn is_excluded(path: &str, entries: &[String]) -> bool {
    let options = MatchOptions { require_literal_separator: true, ..MatchOptions::new() };
    entries.iter().any(|entry| {
        let pattern = pattern(entry);
        let matches = |path| pattern.as_ref().is_some_and(|it| it.matches_path_with(path, options));
        Path::new(path).ancestors().any(|path| path == Path::new(entry) || matches(path))
    })
}

/// Why an entry cannot be used.
pub fn fault(entry: &str) -> Option<String> {
    pattern(entry).is_none().then(|| format!("{entry} in controlPlane.exclude is no valid pattern"))
}

/// The fault of an entry that may have been meant for this file.
pub(crate) fn doubt(path: &str, entries: &[String]) -> Option<String> {
    let may_mean = |entry: &&String| {
        entry.split(['*', '?', '[', '{']).next().is_some_and(|start| path.starts_with(start))
    };
    entries.iter().filter(may_mean).find_map(|entry| fault(entry))
}
