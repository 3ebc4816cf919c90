//! How a node's files differ from a stored version.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_vault::proto::{NodeFile, NodeFiles};
use serde::Serialize;
use similar::TextDiff;

use super::collect::exclusions;
use super::exclude::is_excluded;
use super::files::{FileSet, Files, is_below};
use super::layout::{Layout, host_of};
use super::needs::{Need, Needs};
use super::redaction::masked;
use super::unit::is_packaged;

/// A file that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Change {
    /// Its path.
    pub path: String,
    /// `added`, `removed` or `changed`, since the stored version.
    pub kind: &'static str,
    /// Its mode and owner then and now, if they differ.
    pub permissions: Option<[String; 2]>,
    /// The lines that differ, as a unified diff; `None` for a file that may hold secrets.
    pub diff: Option<String>,
}

/// The mode and the owner, as in `0600 0:0`.
fn permissions(file: &NodeFile) -> String {
    format!("{:04o} {}:{}", file.mode, file.uid, file.gid)
}

/// The manifests, units and settings of a node's programs. Other files may be keys.
fn settings(layout: &Layout) -> Vec<String> {
    let services = layout
        .services()
        .into_iter()
        .flat_map(|service| service.paths.into_iter().chain(service.command.file("config")));
    layout.pods.iter().map(|(path, _)| path.clone()).chain(services).collect()
}

/// What has changed between the version `old` and the files `now`.
pub fn changes(old: &NodeFiles, now: &dyn Files, shows_secrets: bool) -> Vec<Change> {
    let (then, layout) = (FileSet::of(old), Layout::find(now, host_of(old)));
    let excluded = exclusions(old);
    let mut unknown = Vec::from_iter(old.omitted.iter().map(|file| file.path.clone()));
    // Only an agent's container has it.
    unknown.extend(
        then.0
            .get(&old.agent_config)
            .filter(|file| file.is_for_reference)
            .map(|file| file.path.clone()),
    );
    let (needs, shown) =
        (Needs::of(now, &layout), [settings(&Layout::of(old)), settings(&layout)].concat());
    let paths = BTreeSet::from_iter(
        then.0.keys().chain(needs.at_least(Need::Optional).filter(|path| !is_packaged(path))),
    );
    let change = |path: &String| {
        let (before, after) = (then.read(path).ok(), now.read(path).ok());
        let both = before.as_ref().zip(after.as_ref());
        let permissions = both
            .map(|(before, after)| [before, after].map(permissions))
            .filter(|[before, after]| before != after);
        let kind = match (&before, &after) {
            (Some(before), Some(after))
                if before.content == after.content && permissions.is_none() =>
            {
                return None;
            }
            (None, None) => return None,
            (None, _) => "added",
            (_, None) if !now.has(path) => "removed",
            _ => "changed",
        };
        let [before, after] = [then.text(path), now.text(path)].map(Option::unwrap_or_default);
        let diff = (shows_secrets || shown.contains(path) || before == after)
            .then(|| lines(&before, &after, shows_secrets));
        Some(Change { path: path.replace(char::is_control, "?"), kind, permissions, diff })
    };
    paths
        .into_iter()
        .filter(|path| !is_below(path, &unknown) && !is_excluded(path, &excluded))
        .filter_map(change)
        .collect()
}

fn lines(before: &str, after: &str, shows_secrets: bool) -> String {
    let diff = TextDiff::configure().timeout(Duration::from_secs(2)).diff_lines(before, after);
    let text = zeroize::Zeroizing::new(diff.unified_diff().context_radius(0).to_string());
    let line = |line: &str| {
        let line = match line.split_at_checked(1) {
            Some((sign @ ("+" | "-" | " "), text)) if !shows_secrets => {
                sign.to_owned() + &masked(text)
            }
            _ => line.to_owned(),
        };
        line.replace(|letter: char| letter.is_control() && letter != '\t', "?") + "\n"
    };
    text.lines().map(line).collect()
}
