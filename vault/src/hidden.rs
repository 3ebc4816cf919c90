//! Finds objects that a vault needs, and that somebody has deleted or replaced in a bucket that
//! still has their earlier versions.
//!
//! An object is written once, so its oldest version is the original. Only a commit can be created
//! again, after a rollback.
//!
//! What a prune may delete is not looked at. The result names the latest moment at which
//! [`Store::as_of`] shows them all.

use crate::chain::{Chain, ChainError};
use crate::format::ROOT_NAME;
use crate::inventory::{self, Item, by_name};
use crate::log::Log;
use crate::store::{ObjectVersion, Store, StoreError, is_written_once};
use crate::{Vault, VaultOptions};
use std::collections::BTreeMap;

/// How many earlier moments are opened in search of a whole chain.
const MOMENTS: u32 = 10;

/// Objects whose originals are hidden.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hidden {
    /// How many were found.
    pub count: usize,
    /// The one that was changed first.
    pub first: String,
    /// The latest moment as of which none is hidden.
    pub before_ms: i64,
}

impl std::fmt::Display for Hidden {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let time = jiff::Timestamp::from_millisecond(self.before_ms).unwrap_or_default();
        let what = match self.count {
            1 => format!("{} was", self.first),
            count => format!("{} and {} more were", self.first, count - 1),
        };
        write!(
            f,
            "{what} deleted or replaced, but the bucket still has earlier versions. Write nothing to \
             it, and read the vault with --as-of {time:.3} (docs/runbooks/stolen-credentials.md)"
        )
    }
}

impl Hidden {
    /// From the changes of names that `chain` needs.
    fn of(chain: &Chain, changes: &[Change<'_>]) -> Option<Hidden> {
        let first = changes.iter().min_by_key(|it| it.since_ms)?.newest.name.clone();
        let last_ms = changes.iter().map(|it| it.since_ms).max()?;
        let before_ms = changes.iter().filter_map(|it| Some(it.unreadable_ms? - 1)).min();
        let before_ms = before_ms.unwrap_or(chain.access().clock().now_ms().max(last_ms));
        Some(Hidden { count: changes.len(), first, before_ms })
    }
}

/// A name that does not show its original.
struct Change<'v> {
    newest: &'v ObjectVersion,
    since_ms: i64,
    /// From when on [`Store::as_of`] does not show it either; `None`: it always does.
    unreadable_ms: Option<i64>,
}

impl<'v> Change<'v> {
    /// `all`: newest first. `ignores_markers`: whether [`Store::as_of`] does so for this name.
    fn of(
        all: &'v [ObjectVersion],
        original: &ObjectVersion,
        ignores_markers: bool,
    ) -> Option<Change<'v>> {
        let others = || all.iter().take_while(|one| !one.has_bytes_of(original));
        let hiding = others().filter(|one| !(one.is_marker && ignores_markers)).last();
        let (since_ms, unreadable_ms) =
            (others().last()?.modified_ms, hiding.map(|it| it.modified_ms));
        Some(Change { newest: &all[0], since_ms, unreadable_ms })
    }
}

/// The versions that were written where the name was free, newest first.
fn created(all: &[ObjectVersion]) -> impl DoubleEndedIterator<Item = &ObjectVersion> {
    let was_free = |at: &usize| all.get(at + 1).is_none_or(|before| before.is_marker);
    (0..all.len()).filter(was_free).map(|at| &all[at]).filter(|one| !one.is_marker)
}

/// How much of the revision log is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogSearch {
    /// From the first object that is missing.
    Missing,
    /// Also for replaced objects.
    Whole,
}

/// Since when the versions of a name, newest first, have not shown the oldest.
fn changed_ms(all: &[ObjectVersion]) -> Option<i64> {
    Change::of(all, created(all).next_back()?, false).map(|change| change.since_ms)
}

/// Whether the store keeps versions and lists them for these credentials.
async fn lists_versions(store: &Store) -> bool {
    let root = store.versions(ROOT_NAME).await.ok().flatten().unwrap_or_default();
    // The root may be older than the bucket's versioning.
    root.iter().any(ObjectVersion::has_id) || !root.is_empty() && store.keeps_versions().await
}

/// The names that `chain` needs, or that follow its head, and whose original is not shown.
/// `read_ms`: the moment that the chain was read from.
fn suspects<'v>(
    chain: &Chain,
    needed: &BTreeMap<String, Item>,
    versions: &'v [ObjectVersion],
    read_ms: i64,
) -> Vec<Change<'v>> {
    let (head, names, listed) = (chain.head(), chain.access().names(), by_name(versions));
    let of_head =
        listed.get(names.commit(head.era, head.number).as_str()).copied().unwrap_or_default();
    let head_ms =
        created(of_head).map(|it| it.modified_ms).find(|ms| *ms <= read_ms).unwrap_or(i64::MIN);
    let change = |(name, all): (&str, &'v [ObjectVersion])| {
        let is_needed = name == ROOT_NAME
            || needed.contains_key(name)
            || names.parse_log(name).is_some_and(|place| !head.has_expired(place));
        match names.parse_commit(name) {
            // One that is older than the head belongs to a history that was given up.
            Some(place) if place > (head.era, head.number) => {
                Change::of(all, created(all).rfind(|it| it.modified_ms >= head_ms)?, false)
            }
            _ if !is_needed => None,
            Some(place) => {
                let used = created(all).find(|it| it.modified_ms <= head_ms);
                Change::of(all, used.or(created(all).next_back())?, place < (head.era, head.number))
            }
            None => Change::of(all, created(all).next_back()?, is_written_once(name)),
        }
    };
    listed.into_iter().filter_map(change).collect()
}

fn needed(chain: &Chain) -> BTreeMap<String, Item> {
    inventory::needed(chain).into_iter().map(|item| (item.name.clone(), item)).collect()
}

impl Chain {
    /// What is hidden of a chain that opens. `None` also if the store lists no versions.
    #[crate::boxed]
    pub async fn hidden(&self, search: LogSearch) -> Result<Option<Hidden>, ChainError> {
        if !lists_versions(self.access().store()).await {
            return Ok(None);
        }
        let (mut versions, log) = futures::try_join!(
            async { Ok(inventory::versions(self).await?) },
            self.log_versions(search)
        )?;
        versions.extend(log);
        self.hidden_among(&versions).await
    }

    /// The same from a listing.
    pub(crate) async fn hidden_among(
        &self,
        versions: &[ObjectVersion],
    ) -> Result<Option<Hidden>, ChainError> {
        let (needed, mut changes) = (needed(self), Vec::new());
        let is_past = self.access().store().past_ms().is_some();
        for change in suspects(self, &needed, versions, i64::MAX) {
            if is_past && change.unreadable_ms.is_none() {
                continue;
            }
            // Equal bytes can have different tags, and a heal replaces a damaged original.
            let name = change.newest.name.as_str();
            if change.newest.is_marker
                || !changes.is_empty()
                || !self.is_sound(name, needed.get(name)).await?
            {
                changes.push(change);
            }
        }
        Ok(Hidden::of(self, &changes))
    }

    async fn log_versions(&self, search: LogSearch) -> Result<Vec<ObjectVersion>, ChainError> {
        let mut versions = Vec::new();

        for run in Log::list(self).await?.runs() {
            let is_skipped =
                |number: &u64| search == LogSearch::Missing && run.sizes.contains_key(number);
            let first = run.numbers.clone().find(|number| !is_skipped(number));
            versions.extend(
                inventory::log_versions(self, run.epoch(), first.unwrap_or(run.numbers.end))
                    .await?,
            );
        }
        Ok(versions)
    }

    async fn is_sound(&self, name: &str, item: Option<&Item>) -> Result<bool, StoreError> {
        if let Some((epoch, number)) = self.access().names().parse_log(name) {
            return match self.access().read_log(epoch, number).await {
                Err(ChainError::Store(error)) if !error.is_loss() => Err(error),
                read => Ok(read.is_ok()),
            };
        }
        match item {
            _ if self.gaps().iter().any(|gap| gap.name == name) => Ok(false),
            Some(item) => item.is_sound(self.access().store()).await,
            None => Ok(true),
        }
    }
}

/// What is hidden of a vault that does not open whole. It is opened as it was at the time of
/// recent commits.
#[crate::boxed]
pub async fn search(
    store: &Store,
    options: &(dyn Fn() -> Option<VaultOptions> + Sync),
) -> Option<Hidden> {
    if !lists_versions(store).await {
        return None;
    }
    let versions = store.versions("").await.ok()??;
    let all = by_name(&versions);
    let is_overwritten = |name: &str| name.ends_with("/hint") || name.ends_with("/status");
    all.iter().find(|(name, own)| !is_overwritten(name) && changed_ms(own).is_some())?;
    let commits = all.iter().filter(|(name, _)| name.contains("/commit/"));
    let originals = commits.flat_map(|(_, own)| created(own));
    let mut moments: Vec<i64> = originals.map(|one| one.modified_ms).collect();
    moments.sort_unstable();
    // The newest one, then ever further back: the last commits may be forged.
    let moments: Vec<i64> = (0..MOMENTS)
        .filter_map(|step| moments.iter().rev().nth((1 << step) - 1).copied())
        .collect();
    for moment in moments {
        let opened = Vault::open(store.with_versions_at(&versions, moment), options()?).await;
        if let Some(chain) =
            opened.ok().map(Vault::into_chain).filter(|chain| chain.gaps().is_empty())
        {
            let mut changes = suspects(&chain, &needed(&chain), &versions, moment);
            changes.retain(|it| it.unreadable_ms.is_none_or(|since_ms| since_ms >= moment));
            return Hidden::of(&chain, &changes);
        }
    }
    // Without the keys, only the root tells.
    let before_ms = changed_ms(all.get(ROOT_NAME)?)? - 1;
    Some(Hidden { count: 1, first: ROOT_NAME.to_owned(), before_ms })
}
