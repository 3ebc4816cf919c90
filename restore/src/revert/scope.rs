//! Which keys a revert may change, and the command that says so.

use crate::read::browse::KeyRange;
use crate::support::shell::{shell_line, shell_word};

/// The keys of a revert.
#[derive(Debug, Clone)]
pub struct Scope {
    /// The key or the prefix.
    pub range: KeyRange,
    /// What is done with them.
    pub extent: Extent,
    /// The last revision of the event that is undone. Then only the keys count that were written
    /// up to this revision, and a key that was written later is skipped.
    pub through: Option<i64>,
}

/// Which keys a revert changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// Those that the event has deleted. Each gets the last value that it had.
    Deleted,
    /// Those that are missing.
    Missing,
    /// Also those that have another value.
    Changed,
    /// It also deletes those that were made since.
    All,
}

impl Scope {
    /// The command that goes back to a revision. The `flags` name its history, the vault and etcd.
    /// `None`: the key has a zero byte, at which a shell would cut it.
    pub fn command(&self, revision: i64, flags: &[String]) -> Option<String> {
        let KeyRange { key, is_prefix } = &self.range;
        let extent = match self.extent {
            Extent::Deleted => Some("--deleted"),
            Extent::Missing => Some("--only-missing"),
            Extent::Changed => None,
            Extent::All => Some("--prune"),
        };
        let switches = is_prefix.then_some("--prefix").into_iter().chain(extent);
        let mut words = Vec::from_iter(switches.map(str::to_owned));
        words.extend(["--revision".to_owned(), revision.to_string()]);
        words.extend(self.through.iter().flat_map(|end| ["--through".to_owned(), end.to_string()]));
        words.extend_from_slice(flags);
        let (words, name) = (shell_line(&words), shell_word(key));
        (!key.contains(&0)).then(|| match key.starts_with(b"-") {
            true => format!("holdfast revert {words} -- {name}"),
            false => format!("holdfast revert {name} {words}"),
        })
    }
}
