//! Finds objects that a vault needs, and that somebody has deleted or replaced in a bucket that
//! still has their earlier versions.
//!
//! What a prune may delete is not looked at. The result names a moment as of which
//! [`Store::as_of`] shows them all, with every backup that was made.

mod changes;
mod moments;

pub use moments::search;

use crate::chain::access::AccessError;
use crate::chain::{Chain, ChainError};
use crate::format::ROOT_NAME;

use crate::chain::inventory::{self, Item};
use crate::data::log::Log;

use crate::open::init::{VaultError, VaultOptions};
use crate::store::{ObjectVersion, Store, StoreError};
use changes::Versions;

/// Objects whose originals are hidden.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hidden {
    /// How many were found.
    pub count: usize,
    /// The one that was changed first.
    pub first: String,
    /// A moment as of which the vault is whole.
    pub before_ms: i64,
    /// When the last log object or fallback commit was added, if that was after this moment.
    pub continued_ms: Option<i64>,
}

impl Hidden {
    fn of(changes: &[&ObjectVersion], before_ms: i64) -> Option<Hidden> {
        let first = changes.first()?.name.clone();
        Some(Hidden { count: changes.len(), first, before_ms, continued_ms: None })
    }
}

impl std::fmt::Display for Hidden {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let time = |ms| jiff::Timestamp::from_millisecond(ms).unwrap_or_default();
        match self.count {
            1 => write!(f, "{} was", self.first)?,
            count => write!(f, "{} and {} more were", self.first, count - 1)?,
        }
        write!(
            f,
            " deleted or replaced, but the bucket still has earlier versions. Write nothing to it, \
             and read the vault with --as-of {:.3} (docs/runbooks/stolen-credentials.md)",
            time(self.before_ms)
        )?;
        self.continued_ms.map(time).map_or(Ok(()), |end| {
            write!(f, ". Backups go on until {end:.3}, but the vault is not whole then")
        })
    }
}

/// How much of the revision log is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogSearch {
    /// The end of each epoch, from the first object that is missing there.
    Missing,
    /// Also for replaced objects.
    Whole,
}

impl VaultError {
    /// Whether deleted or replaced objects can explain it.
    pub fn may_be_loss(&self) -> bool {
        match self {
            VaultError::Chain(ChainError::Store(error)) => error.is_loss(),
            VaultError::Chain(ChainError::Keys(AccessError::Store(error))) => error.is_loss(),
            error => crate::open::fallback::kms_away(error).is_none(),
        }
    }
}

/// No versions, if the store does not list them for these credentials.
fn listed(
    answer: Result<Option<Vec<ObjectVersion>>, StoreError>,
) -> Result<Vec<ObjectVersion>, StoreError> {
    match answer {
        Err(error) if error.is_temporary() => Err(error),
        answer => Ok(answer.ok().flatten().unwrap_or_default()),
    }
}

/// Whether the store keeps versions and lists them for these credentials.
async fn lists_versions(store: &Store) -> Result<bool, StoreError> {
    let root = listed(store.versions(ROOT_NAME).await)?;
    // The root may be older than the bucket's versioning.
    Ok(root.iter().any(ObjectVersion::has_id) || !root.is_empty() && store.keeps_versions().await)
}

impl Chain {
    /// What is hidden of a chain that opens. `None` also if the store lists no versions.
    #[crate::boxed]
    pub async fn hidden(&self, search: LogSearch) -> Result<Option<Hidden>, VaultError> {
        let store = self.access().store();
        if store.past_ms().is_some() || !lists_versions(store).await? {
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
    #[crate::boxed]
    pub(crate) async fn hidden_among(
        &self,
        versions: &[ObjectVersion],
    ) -> Result<Option<Hidden>, VaultError> {
        let (store, own) = (self.access().store(), Versions::new(self, versions, i64::MAX));
        if store.past_ms().is_some() {
            return Ok(None);
        }
        if own.later_commit().is_some() {
            let options = || self.options();
            let found = moments::search_beside(store, &options, Some(self.witness())).await?;
            if found.is_some() {
                return Ok(found);
            }
        }
        // Equal bytes can have different tags, and a heal replaces a damaged original.
        let mut changes = &own.changes()[..];
        while let [first, rest @ ..] = changes
            && !first.is_marker
            && self.is_sound(&first.name, own.item(&first.name)).await?
        {
            changes = rest;
        }
        Ok(Hidden::of(changes, self.access().clock().now_ms().max(own.last_ms())))
    }

    /// The name of a deleted commit that followed the head, if the store shows that.
    #[crate::boxed]
    pub(crate) async fn hidden_successor(&self) -> Result<Option<String>, StoreError> {
        let (head, names) = (self.head(), self.access().names());
        let (folder, below) = (names.commits() + "/", names.commit(head.era, head.number - 1));
        let versions = listed(self.access().store().versions_after(&folder, &below).await)?;
        Ok(Versions::new(self, &versions, i64::MAX).later_commit().map(str::to_owned))
    }

    /// The options that open this cluster again.
    fn options(&self) -> VaultOptions {
        let cluster = Some(self.access().cluster());
        VaultOptions { cluster, ..VaultOptions::new(self.access().providers().clone()) }
    }

    async fn log_versions(&self, search: LogSearch) -> Result<Vec<ObjectVersion>, ChainError> {
        let mut versions = Vec::new();
        let log = Log::list_ends(self).await?;
        for run in log.runs() {
            let unpacked = log.unpacked(run.epoch(), run.numbers.clone());
            if unpacked.is_empty() && !run.numbers.is_empty() && run.epoch() < self.head().epoch {
                continue;
            }
            let first = match search {
                LogSearch::Missing => (run.listed_from..run.numbers.end)
                    .find(|number| !run.sizes.contains_key(number)),
                LogSearch::Whole => unpacked.last().map(|numbers| numbers.start),
            };
            // The one before it shows whether the rest is left from an earlier use of the epoch.
            let before = first.unwrap_or(run.numbers.end).saturating_sub(1);
            versions.extend(inventory::log_versions(self, run.epoch(), before).await?);
        }
        Ok(versions)
    }

    async fn is_sound(&self, name: &str, item: Option<&Item>) -> Result<bool, VaultError> {
        if let Some((epoch, number)) = self.access().names().parse_log(name) {
            return match self.access().read_log(epoch, number).await.map_err(VaultError::from) {
                Err(error) if !error.may_be_loss() => Err(error),
                read => Ok(read.is_ok()),
            };
        }
        match item {
            _ if self.gaps().iter().any(|gap| gap.name == name) => Ok(false),
            Some(item) => Ok(item.is_sound(self.access().store()).await?),
            None => Ok(true),
        }
    }
}
