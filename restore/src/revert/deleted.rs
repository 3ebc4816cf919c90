//! The list of deletions of plain keys, and the reverts that undo them.

use std::sync::Arc;

use holdfast_kube::deletions::{Deletion, Timeline, group};
use holdfast_kube::layout::Layout;

use super::command_line;
use crate::objects::deleted::remarks;
use crate::read::past::{Past, Wanted, Window};
use crate::read::point::PointError;
use crate::support::origin::Origin;
use crate::support::text::{self, printable};

/// Why no revert undoes a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NoRevert {
    /// The key had a lease.
    #[error("a key does not return without its lease")]
    Lease,
    /// The backup is a snapshot file.
    #[error("a revert needs a vault, and this is a snapshot file")]
    File,
    /// A shell would cut the key there, and so name other keys.
    #[error("the key has a zero byte, which no command line can hold")]
    ZeroByte,
}

/// Reads the deletions of the keys with a prefix that hold no objects.
pub async fn read(
    past: &Past<'_>,
    layout: Layout,
    prefix: Vec<u8>,
    window: Window,
) -> Result<Timeline, PointError> {
    let wanted = move |key: &[u8]| key.starts_with(&prefix) && layout.parts(key).is_none();
    past.timeline(&Wanted::Matching(Arc::new(wanted)), window).await
}

/// The entries of the list, oldest first. Those of keys with a lease are routine.
pub fn list(timeline: &Timeline) -> Vec<Deletion<'_>> {
    let deletions = group(timeline.traces().filter(|trace| trace.is_gone));
    let mut deletions = Vec::from_iter(deletions.into_iter().flat_map(split));
    deletions.sort_by_key(Deletion::began);
    deletions
}

/// An entry in one line.
pub fn summary(deletion: &Deletion<'_>) -> String {
    let (count, remarks) = (text::count(deletion.roots.len(), "key"), remarks(deletion));
    match shared_name(deletion) {
        (prefix, true) => format!("{count} that begin with {}{remarks}", printable(prefix)),
        (key, false) => format!("{}{remarks}", printable(key)),
    }
}

/// The command that undoes an entry. The `flags` name the state before it, and the vault.
pub fn command(
    past: &Past<'_>,
    deletion: &Deletion<'_>,
    flags: &[String],
) -> Result<String, NoRevert> {
    let (name, is_prefix) = shared_name(deletion);
    let mut words = Vec::from_iter(is_prefix.then(|| "--prefix".to_owned()));
    words.push("--only-missing".to_owned());
    words.extend_from_slice(flags);
    match Origin::of(past.chain) {
        _ if deletion.is_routine => Err(NoRevert::Lease),
        Origin::File => Err(NoRevert::File),
        Origin::Vault if name.contains(&0) => Err(NoRevert::ZeroByte),
        Origin::Vault => Ok(command_line(name, &words)),
    }
}

/// Splits an entry until one command returns each part: the state before the part must have the
/// last value of each key. Keys of other folders are parted too, unless one write deleted them,
/// since the command returns all that is missing below their common prefix.
fn split(deletion: Deletion<'_>) -> Vec<Deletion<'_>> {
    fn folder(key: &[u8]) -> &[u8] {
        &key[..key.iter().rposition(|byte| *byte == b'/').unwrap_or(0)]
    }
    let mut parts = Vec::<Deletion<'_>>::new();
    for root in deletion.roots {
        let (own, written) = (root.trace, root.trace.version.as_ref().map(|last| last.revision));
        let fits = |part: &&mut Deletion<'_>| {
            let first = part.roots[0].trace;
            first.began == own.began
                || folder(&first.key) == folder(&own.key) && written < Some(first.began.revision)
        };
        match parts.last_mut().filter(fits) {
            Some(part) => part.roots.push(root),
            None => parts.push(Deletion { roots: vec![root], is_routine: deletion.is_routine }),
        }
    }
    parts
}

/// The one key, or else the longest prefix of all; and whether it is a prefix.
pub fn shared_name<'t>(deletion: &Deletion<'t>) -> (&'t [u8], bool) {
    let keys = Vec::from_iter(deletion.root_traces().map(|trace| &*trace.key));
    let shared = |key: &&[u8]| key.iter().zip(keys[0]).take_while(|(a, b)| a == b).count();
    let length = keys.iter().map(shared).min().unwrap_or(0);
    (&keys[0][..length], keys.iter().any(|key| *key != keys[0]))
}
