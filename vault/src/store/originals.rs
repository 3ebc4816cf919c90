//! Tells a vault's own versions of an object from what others have written to its name.
//!
//! A vault writes an object once, so the oldest version is the original. There are two exceptions.
//! A commit, a log object or a root that was deleted can be created again, after a rollback or for
//! a new vault. And if the original has expired, the oldest version may be damage that was healed.
//! Where the listing leaves a doubt, the beginnings of the versions are read; that needs no key.

use super::{ObjectVersion, Store, StoreError};
use crate::format::{HEADER_BYTES, Header, ObjectName, ROOT_NAME, decode_root, decode_wrap};
use crate::proto::ObjectKind;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};

/// Requests at the same time.
const AT_ONCE: usize = 32;
/// The most versions of one name that are read, and the most names above the head.
const MOST_READ: usize = 64;
/// A root or a wrap is no longer.
const CLEAR_BYTES: u64 = 64 << 10;

/// How a vault uses a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Usage {
    Root,
    Commit,
    Log,
    Wrap,
    /// Any other object that is written once.
    Sealed,
    /// It is overwritten and deleted in normal work.
    Changing,
}

impl Usage {
    pub(crate) fn of(name: &str) -> Usage {
        match name.strip_prefix("c/").and_then(|rest| rest.split('/').nth(1)) {
            _ if name == ROOT_NAME => Usage::Root,
            Some("commit") => Usage::Commit,
            Some("log" | "bundle") => Usage::Log,
            Some("keys" | "keys2") => Usage::Wrap,
            None | Some("hint" | "status" | "statuses" | "agents" | "replica" | "probe") => {
                Usage::Changing
            }
            Some(_) => Usage::Sealed,
        }
    }
}

/// The versions with bytes that no older one has, oldest first, and whether the name was free.
/// `all`: the versions of one name, newest first.
pub(crate) fn distinct(all: &[ObjectVersion]) -> impl Iterator<Item = (&ObjectVersion, bool)> {
    let mut seen = std::collections::BTreeSet::new();
    let is_new = move |at: &usize| {
        !all[*at].is_marker && seen.insert((all[*at].size_bytes, all[*at].tag.as_str()))
    };
    let was_free = |at: usize| all.get(at + 1).is_none_or(|before| before.is_marker);
    (0..all.len()).rev().filter(is_new).map(move |at| (&all[at], was_free(at)))
}

impl Store {
    /// A listing of versions without those that are not the vault's own. A name that is
    /// deleted keeps the first marker after its last own version.
    pub(crate) async fn originals(
        &self,
        versions: &[ObjectVersion],
    ) -> Result<Vec<ObjectVersion>, StoreError> {
        let reads: Vec<_> =
            versions.chunk_by(|a, b| a.name == b.name).map(|all| self.originals_of(all)).collect();
        let mut kept: Vec<_> = futures::stream::iter(reads).buffered(AT_ONCE).try_collect().await?;
        kept.retain(|own| own.iter().any(|one| !one.is_marker));
        let folder = |name: &str| name.rsplit_once('/').map(|(folder, _)| folder.to_owned());
        for names in kept.chunk_by_mut(|a, b| folder(&a[0].name) == folder(&b[0].name)) {
            // A name above the head has only one version, whoever wrote it.
            for own in names.iter_mut().rev().take(MOST_READ) {
                let newest = own.iter().find(|one| !one.is_marker);
                match newest.filter(|it| Usage::of(&it.name) == Usage::Commit) {
                    Some(commit) if self.identity(commit).await?.is_none() => own.clear(),
                    _ => break,
                }
            }
        }
        Ok(kept.concat())
    }

    async fn originals_of(&self, all: &[ObjectVersion]) -> Result<Vec<ObjectVersion>, StoreError> {
        let usage = Usage::of(&all[0].name);
        if usage == Usage::Changing {
            return Ok(all.to_vec());
        }
        let (is_certain, can_recur) =
            (distinct(all).count() < 2, matches!(usage, Usage::Root | Usage::Commit | Usage::Log));
        let (mut own, mut known, mut marker) = (Vec::new(), Vec::new(), None);
        for (at, version) in all.iter().enumerate().rev().take(MOST_READ) {
            if version.is_marker {
                marker = marker.or(Some(version));
                continue;
            }
            let was_free = all.get(at + 1).is_none_or(|before| before.is_marker);
            // Equal bytes can have different tags, so a heal is recognised by what it begins with.
            let identity = match own.first() {
                _ if is_certain => Some(Bytes::new()),
                Some(_) if !can_recur && marker.is_none() => None,
                _ => self.identity(version).await?,
            };
            let Some(identity) = identity else { continue };
            if known.last() == Some(&identity) {
                marker = None;
            } else if own.is_empty() || can_recur && (was_free || known.contains(&identity)) {
                own.push(version);
                known.push(identity);
                marker = None;
            }
        }
        if own.is_empty() {
            own.extend(distinct(all).next().map(|(oldest, _)| oldest));
        }
        Ok(own.into_iter().chain(marker).rev().cloned().collect())
    }

    /// The header of a version, or all of a root or a wrap; `None`: it is no such thing.
    async fn identity(&self, version: &ObjectVersion) -> Result<Option<Bytes>, StoreError> {
        let usage = Usage::of(&version.name);
        let is_clear = matches!(usage, Usage::Root | Usage::Wrap);
        let end = version.size_bytes.min(if is_clear { CLEAR_BYTES } else { HEADER_BYTES as u64 });
        if end == 0 {
            return Ok(None);
        }
        let bytes = match self.with_only(version).get_range(&version.name, 0..end).await {
            Err(error) if error.is_loss() => return Ok(None),
            read => read?,
        };
        let is_own = match usage {
            Usage::Root => decode_root(&bytes).is_ok(),
            Usage::Wrap => decode_wrap(&bytes).is_ok(),
            _ => Header::parse(&bytes, ObjectName { kind: ObjectKind::Commit, id: None })
                .map_or_else(|error| !error.is_damage(), |_| true),
        };
        Ok(is_own.then_some(bytes))
    }
}
