//! Finds objects that a vault needs, and that somebody has deleted or replaced in a bucket that
//! still has their earlier versions.
//!
//! What a prune may delete is not looked at. The result names the latest moment at which
//! [`Store::as_of`] shows them all.

mod changes;
mod moments;

pub use moments::search;

use crate::access::AccessError;
use crate::chain::{Chain, ChainError, load};
use crate::format::ROOT_NAME;
use crate::init::make_access;
use crate::inventory;
use crate::log::Log;
use crate::root::{matches_sealed_root, read_root};
use crate::store::{ObjectVersion, Store, StoreError};
use crate::{VaultError, VaultOptions};
use changes::{Change, Versions};

/// So many versions of a name are read in search of a heal.
const HEALS: usize = 4;

/// Objects whose originals are hidden.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hidden {
    /// How many were found.
    pub count: usize,
    /// The one that decides the moment.
    pub first: String,
    /// The latest moment as of which none is hidden.
    pub before_ms: i64,
    /// When the last commit or log object was added, if that was after this moment.
    pub continued_ms: Option<i64>,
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
            write!(f, ". Backups went on until {end:.3}; that page says how to get those too")
        })
    }
}

/// How much of the revision log is searched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogSearch {
    /// From the first object that is missing.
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
            error => crate::relief::key_service_away(error).is_none(),
        }
    }
}

/// Whether a read gave a sound object. It is an error if the read tells nothing about that.
fn is_read<T>(read: Result<T, impl Into<VaultError>>) -> Result<bool, VaultError> {
    match read.map_err(Into::into) {
        Err(error) if !error.may_be_loss() => Err(error),
        read => Ok(read.is_ok()),
    }
}

/// Whether the store keeps versions and lists them for these credentials.
async fn lists_versions(store: &Store) -> Result<bool, StoreError> {
    let root = match store.versions(ROOT_NAME).await {
        Err(error) if error.is_temporary() => return Err(error),
        listed => listed.ok().flatten().unwrap_or_default(),
    };
    // The root may be older than the bucket's versioning.
    Ok(root.iter().any(ObjectVersion::has_id) || !root.is_empty() && store.keeps_versions().await)
}

impl Chain {
    /// What is hidden of a chain that opens. `None` also if the store lists no versions.
    #[crate::boxed]
    pub async fn hidden(&self, search: LogSearch) -> Result<Option<Hidden>, VaultError> {
        if !lists_versions(self.access().store()).await? {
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
        let own = Versions::new(self, versions, i64::MAX);
        if own.has_later_commit() {
            let found = search(self.access().store(), &|| self.options()).await?;
            if found.is_some() {
                return Ok(found);
            }
        }
        self.confirm_hidden(&own, own.changes(), self.access().store().past_ms().is_some()).await
    }

    /// The options that open this cluster again.
    fn options(&self) -> VaultOptions {
        let cluster = Some(self.access().cluster());
        VaultOptions { cluster, ..VaultOptions::new(self.access().providers().clone()) }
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

    /// Leaves out the changes that were heals. Equal bytes can have different tags, and the oldest
    /// version may be the damaged one. Only changes that would decide the moment are read.
    async fn confirm_hidden<'v>(
        &self,
        versions: &Versions<'v>,
        mut changes: Vec<Change<'v>>,
        is_past: bool,
    ) -> Result<Option<Hidden>, VaultError> {
        changes.sort_by_key(Change::rank);
        let (mut confirmed, mut until_ms) = (Vec::new(), i64::MAX);
        for change in changes {
            let mut left = Some(change);
            if change.rank().0 < until_ms {
                for version in change.replacements().take(HEALS) {
                    if self.is_sound(versions, version).await? {
                        left = change.since(version);
                        break;
                    }
                }
            }
            if let Some(change) = left.filter(|it| !is_past || it.unreadable_ms.is_some()) {
                until_ms = until_ms.min(change.rank().0);
                confirmed.push(change);
            }
        }
        let Some(first) = confirmed.iter().min_by_key(|it| it.rank()) else { return Ok(None) };
        let now_ms = self.access().clock().now_ms().max(versions.last_ms());
        Ok(Some(Hidden {
            count: confirmed.len(),
            first: first.name().to_owned(),
            before_ms: versions
                .before_later_commits(first.unreadable_ms.map_or(now_ms, |ms| ms - 1)),
            continued_ms: None,
        }))
    }

    async fn is_sound(
        &self,
        versions: &Versions<'_>,
        version: &ObjectVersion,
    ) -> Result<bool, VaultError> {
        let (name, names) = (version.name.as_str(), self.access().names());
        let shown = [versions.wraps(), vec![version.clone()]].concat();
        let store = self.access().store().with_versions_at(&shown, i64::MAX);
        if name == ROOT_NAME {
            let root = read_root(&store).await;
            let is_own = root.as_ref().is_ok_and(|root| matches_sealed_root(root, self.head()));
            return Ok(is_read(root)? && is_own);
        }
        let identity = self.head().identity.clone().unwrap_or_default();
        let access = make_access(store, &identity, self.access().cluster(), self.options())?;
        match (names.parse_log(name), names.parse_commit(name), versions.item(name)) {
            (Some((epoch, number)), ..) => is_read(access.read_log(epoch, number).await),
            (_, Some((era, number)), _) => is_read(load::read(&access, era, number).await),
            (.., Some(item)) => Ok(item.is_sound(access.store()).await?),
            (.., None) => Ok(false),
        }
    }
}
