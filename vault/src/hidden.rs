//! Finds objects that a vault needs, and that somebody has deleted or replaced in a bucket that
//! still has their earlier versions.
//!
//! An object is written once, so its oldest version is the original. What a prune may delete is not
//! looked at. The result names the latest moment at which [`Store::as_of`] shows them all.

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
    /// From the versions of names that `chain` needs, each with the time of its change.
    fn of(chain: &Chain, changes: &[Change<'_>]) -> Option<Hidden> {
        let (_, first) = changes.iter().min_by_key(|(changed_ms, _)| changed_ms)?;
        let lasting = changes.iter().filter(|(_, all)| !is_shown_later(chain, all));
        let before_ms = lasting.map(|(changed_ms, _)| changed_ms - 1).min();
        let last_ms = changes.iter().map(|(changed_ms, _)| *changed_ms).max()?;
        let before_ms = before_ms.unwrap_or(chain.access().clock().now_ms().max(last_ms));
        Some(Hidden { count: changes.len(), first: first[0].name.clone(), before_ms })
    }
}

/// Since when a name has not shown its original, and its versions, newest first.
type Change<'v> = (i64, &'v [ObjectVersion]);

/// Whether a moment after the change still shows the original.
fn is_shown_later(chain: &Chain, all: &[ObjectVersion]) -> bool {
    let (head, name) = (chain.head(), &all[0].name);
    let place = chain.access().names().parse_commit(name);
    let mut with_bytes = all.iter().filter(|one| !one.is_marker);
    let is_replaced = with_bytes
        .next()
        .zip(with_bytes.next_back())
        .is_some_and(|(new, old)| !new.has_bytes_of(old));
    !is_replaced && (is_written_once(name) || place.is_some_and(|it| it < (head.era, head.number)))
}

/// How much of the revision log is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogSearch {
    /// From the first object that is missing.
    Missing,
    /// Also for replaced objects.
    Whole,
}

/// Since when the versions of a name, newest first, have not shown the original.
fn changed_ms(versions: &[ObjectVersion]) -> Option<i64> {
    let original = versions.iter().rev().find(|one| !one.is_marker)?;
    versions.iter().take_while(|one| !one.has_bytes_of(original)).last().map(|one| one.modified_ms)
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
) -> Vec<Change<'v>> {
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
        let is_past = self.access().store().past_ms().is_some();
        for (changed_ms, all) in suspects(self, &needed, versions) {
            if is_past && is_shown_later(self, all) {
                continue;
            }
            // Equal bytes can have different tags, and a heal replaces a damaged original.
            let name = all[0].name.as_str();
            if all[0].is_marker
                || !changes.is_empty()
                || !self.is_sound(name, needed.get(name)).await?
            {
                changes.push((changed_ms, all));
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
    let originals = commits.filter_map(|(_, own)| own.iter().rev().find(|one| !one.is_marker));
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
            let mut changes = suspects(&chain, &needed(&chain), &versions);
            changes.retain(|(changed_ms, own)| {
                *changed_ms >= moment || own[0].is_marker && is_shown_later(&chain, own)
            });
            return Hidden::of(&chain, &changes);
        }
    }
    // Without the keys, only the root tells.
    let before_ms = changed_ms(all.get(ROOT_NAME)?)? - 1;
    Some(Hidden { count: 1, first: ROOT_NAME.to_owned(), before_ms })
}
