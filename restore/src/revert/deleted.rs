//! The list of deletions of plain keys, and the reverts that undo them.
//!
//! The command of an entry returns all keys with its prefix that were deleted in its revisions. So
//! no other entry may have such a key.

use std::sync::Arc;

use holdfast_kube::deletions::{Deletion, Pause, Root, Timeline, Trace};
use holdfast_kube::layout::Layout;

use super::{Extent, Scope};
use crate::objects::deleted::remarks;
use crate::read::browse::KeyRange;
use crate::read::past::{Past, Wanted, Window, first_word};
use crate::read::point::PointError;
use crate::support::origin::Origin;
use crate::support::text::{self, printable};

/// A deletion joins only one of the newest entries. This bounds the time that a list takes.
const MAX_OPEN_ENTRIES: usize = 64;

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

/// The entries of the list, oldest first. An entry has the deletions in one folder that follow each
/// other closely. A key with a lease is routine and stands alone, since no command returns it.
pub fn list(timeline: &Timeline) -> Vec<Deletion<'_>> {
    let traces = timeline.traces().filter(|trace| trace.is_gone);
    let (leased, traces): (Vec<_>, Vec<_>) = traces.partition(|trace| trace.is_routine());
    let mut entries = Vec::<(&[u8], Vec<&Trace>)>::new();
    for write in traces.chunk_by(|a, b| a.began == b.began) {
        for (folder, own) in folders(write) {
            let is_related = |other: &[u8]| other.starts_with(folder) || folder.starts_with(other);
            let mut newest = entries.iter_mut().rev().take(MAX_OPEN_ENTRIES);
            match newest.find(|(other, _)| is_related(other)) {
                Some((other, earlier)) if *other == folder && continues(earlier, &own) => {
                    earlier.extend(own);
                }
                _ => entries.push((folder, own)),
            }
        }
    }
    let permanent = entries.into_iter().map(|(_, traces)| (traces, false));
    let all = permanent.chain(leased.into_iter().map(|trace| (vec![trace], true)));
    let mut deletions = Vec::from_iter(all.map(|(traces, is_routine)| Deletion {
        roots: traces.into_iter().map(|trace| Root { trace, taken: Vec::new() }).collect(),
        is_routine,
    }));
    deletions.sort_by_key(Deletion::began);
    deletions
}

/// The keys of one write by their first words, each part with the folder that has all its keys. No
/// such folder is inside another.
fn folders<'t>(write: &[&'t Trace]) -> Vec<(&'t [u8], Vec<&'t Trace>)> {
    let parts = write.chunk_by(|a, b| a.place.namespace == b.place.namespace).map(|part| {
        let shared = shared_start(part.iter().map(|trace| &*trace.key));
        let folder = shared.iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
        (&shared[..folder.max(first_word(shared).len())], part.to_vec())
    });
    let mut parts = Vec::from_iter(parts);
    parts.sort_by_key(|(folder, _)| *folder);
    parts.dedup_by(|(inner, own), (outer, others)| {
        let is_inside = inner.starts_with(outer);
        others.extend(own.iter().filter(|_| is_inside));
        is_inside
    });
    parts
}

fn continues(earlier: &[&Trace], later: &[&Trace]) -> bool {
    earlier.last().zip(later.first()).is_some_and(|(last, next)| {
        last.unseen.or(next.unseen).is_none() && Pause::ENTRY.joins(last.began, next.began)
    })
}

/// An entry in one line.
pub fn summary(deletion: &Deletion<'_>) -> String {
    let (count, remarks) = (text::count(deletion.roots.len(), "key"), remarks(deletion));
    match shared_name(deletion) {
        (prefix, true) => format!("{count} that begin with {}{remarks}", printable(prefix)),
        (key, false) => format!("{}{remarks}", printable(key)),
    }
}

/// The command that undoes an entry. The `flags` name its history and the vault.
pub fn command(
    past: &Past<'_>,
    deletion: &Deletion<'_>,
    flags: &[String],
) -> Result<String, NoRevert> {
    let (name, is_prefix) = shared_name(deletion);
    let scope = Scope {
        range: KeyRange { key: name.to_vec(), is_prefix },
        extent: Extent::Deleted,
        through: deletion.root_traces().map(|trace| past.end_of(trace)).max().map(|it| it.revision),
    };
    match Origin::of(past.chain) {
        _ if deletion.is_routine => Err(NoRevert::Lease),
        Origin::File => Err(NoRevert::File),
        Origin::Vault => {
            scope.command(deletion.began().revision - 1, flags).ok_or(NoRevert::ZeroByte)
        }
    }
}

/// The one key, or else the longest prefix of all; and whether it is a prefix.
pub fn shared_name<'t>(deletion: &Deletion<'t>) -> (&'t [u8], bool) {
    let mut keys = deletion.root_traces().map(|trace| &*trace.key);
    let shared = shared_start(keys.clone());
    (shared, keys.any(|key| key != shared))
}

fn shared_start<'t>(keys: impl Iterator<Item = &'t [u8]>) -> &'t [u8] {
    let both = |a: &'t [u8], b: &[u8]| &a[..a.iter().zip(b).take_while(|(a, b)| a == b).count()];
    keys.reduce(|a, b| both(a, b)).unwrap_or_default()
}
