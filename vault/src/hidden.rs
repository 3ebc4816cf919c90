//! Finds objects that a vault needs, and that somebody has deleted or replaced in a bucket that
//! still has their earlier versions.
//!
//! An object is written once, so its oldest version is the original. What a prune may delete is not
//! looked at. The result names the moment before the first change, for [`Store::as_of`].

use crate::chain::{Chain, ChainError};
use crate::format::ROOT_NAME;
use crate::inventory::{self, Item, by_name};
use crate::log::Log;
use crate::store::{ObjectVersion, Store, StoreError};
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
    /// The moment before that, by the store's clock.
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
    /// From names, each with the time of its change.
    fn of(changes: &[(i64, &str)]) -> Option<Hidden> {
        let (changed_ms, first) = changes.iter().min()?;
        Some(Hidden { count: changes.len(), first: (*first).to_owned(), before_ms: changed_ms - 1 })
    }
}

/// How much of the revision log is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogSearch {
    /// None of it.
    Nothing,
    /// From the first object that is missing.
    Missing,
    /// Also for replaced objects.
    Whole,
}

/// Since when the versions of a name, newest first, have not shown the original.
fn changed_ms(versions: &[ObjectVersion]) -> Option<i64> {
    let original = versions.iter().rev().find(|one| !one.is_marker)?;
    let differs = |one: &&ObjectVersion| {
        one.is_marker || (one.size_bytes, &one.tag) != (original.size_bytes, &original.tag)
    };
    versions.iter().take_while(differs).last().map(|one| one.modified_ms)
}

/// Whether the store keeps versions and lists them for these credentials.
async fn lists_versions(store: &Store) -> bool {
    let root = store.versions(ROOT_NAME).await.ok().flatten().unwrap_or_default();
    // The root may be older than the bucket's versioning.
    root.iter().any(ObjectVersion::has_id) || !root.is_empty() && store.keeps_versions().await
}

/// The names that `chain` needs, or that follow its head, and whose original is not shown.
fn suspects<'v>(
    chain: &Chain,
    needed: &BTreeMap<String, Item>,
    versions: &'v [ObjectVersion],
) -> Vec<(i64, &'v [ObjectVersion])> {
    let (head, names) = (chain.head(), chain.access().names());
    let is_wanted = |name: &str| {
        name == ROOT_NAME
            || needed.contains_key(name)
            || names.parse_commit(name).is_some_and(|place| place > (head.era, head.number))
            || names.parse_log(name).is_some_and(|place| !head.has_expired(place))
    };
    let wanted = by_name(versions).into_iter().filter(|(name, _)| is_wanted(name));
    wanted.filter_map(|(_, all)| Some((changed_ms(all)?, all))).collect()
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
        for (changed_ms, all) in suspects(self, &needed, versions) {
            // Equal bytes can have different tags, and a heal replaces a damaged original.
            let name = all[0].name.as_str();
            if all[0].is_marker
                || !changes.is_empty()
                || !self.is_sound(name, needed.get(name)).await?
            {
                changes.push((changed_ms, name));
            }
        }
        Ok(Hidden::of(&changes))
    }

    async fn log_versions(&self, search: LogSearch) -> Result<Vec<ObjectVersion>, ChainError> {
        let mut versions = Vec::new();
        if search == LogSearch::Nothing {
            return Ok(versions);
        }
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

/// What is hidden of a vault that does not open whole. `open` is tried with the store as it was at
/// the time of recent commits.
pub async fn search(store: &Store, open: impl AsyncFn(Store) -> Option<Chain>) -> Option<Hidden> {
    if !lists_versions(store).await {
        return None;
    }
    let versions = store.versions("").await.ok()??;
    let all = by_name(&versions);
    let is_overwritten = |name: &str| name.ends_with("/hint") || name.ends_with("/status");
    all.iter().find(|(name, own)| !is_overwritten(name) && changed_ms(own).is_some())?;
    let commits = all.iter().filter(|(name, _)| name.contains("/commit/"));
    let originals = commits.filter_map(|(_, own)| own.iter().rev().find(|one| !one.is_marker));
    let mut moments: Vec<i64> = originals.map(|one| one.modified_ms).collect();
    moments.sort_unstable();
    // The newest one, then ever further back: the last commits may be forged.
    for moment in (0..MOMENTS).filter_map(|step| moments.iter().rev().nth((1 << step) - 1)) {
        let whole = open(store.with_versions_at(&versions, *moment)).await;
        if let Some(chain) = whole.filter(|chain| chain.gaps().is_empty()) {
            let changes = suspects(&chain, &needed(&chain), &versions).into_iter();
            let later = changes.filter(|(changed_ms, _)| changed_ms >= moment);
            return Hidden::of(&Vec::from_iter(later.map(|(ms, own)| (ms, own[0].name.as_str()))));
        }
    }
    // Without the keys, only the root tells.
    Hidden::of(&[(changed_ms(all.get(ROOT_NAME)?)?, ROOT_NAME)])
}
