//! Lists parts of the versions of a revision log. A month of it can have five million.

use super::versions::{Extent, Listed};
use super::{ObjectVersion, PAGE_OBJECTS, Store, StoreError, Usage};
use std::collections::BTreeSet;

/// A page that only has to show which name comes next.
pub(super) const NEXT_NAME: Extent = Extent::First(8);
/// More epochs are not listed. A commit has at most 1,024, and a bucket keeps expired ones too.
const MAX_EPOCHS: usize = 16_384;
/// No object of an epoch has this number.
const MAX_NUMBER: u64 = 1 << 23;

/// The name of a log object in the folder of its epoch.
pub(super) fn numbered(epoch: &str, number: u64) -> String {
    format!("{epoch}/{number:020}")
}

impl Store {
    /// The first versions below a folder and after the name `last`.
    pub(super) async fn first_versions(
        &self,
        folder: &str,
        last: &str,
        extent: Extent,
    ) -> Result<Listed, StoreError> {
        Ok(self.list_versions(&format!("{folder}/"), last, extent).await?.unwrap_or_default())
    }

    /// The names of the folders below that of a log which have or had objects.
    pub(super) async fn versioned_epochs(&self, log: &str) -> Result<Vec<String>, StoreError> {
        let (mut epochs, mut last) = (BTreeSet::new(), String::new());
        while epochs.len() < MAX_EPOCHS {
            let listed = self.first_versions(log, &last, NEXT_NAME).await?;
            for ObjectVersion { name, .. } in &listed.versions {
                let epoch = name[log.len() + 1..].split_once('/').map(|(epoch, _)| epoch);
                // `z` follows all digits.
                last = epoch
                    .map(|epoch| format!("{log}/{epoch}/z"))
                    .max(Some(name.clone()))
                    .unwrap_or_default();
                epochs.extend(epoch.map(str::to_owned));
            }
            if !listed.has_more {
                break;
            }
        }
        Ok(epochs.into_iter().collect())
    }

    /// Like [`Store::versions`] of the whole store, but of each epoch of a log only the end.
    #[crate::boxed]
    pub(crate) async fn versions_with_log_ends(&self) -> Result<Vec<ObjectVersion>, StoreError> {
        let listed = self.list_versions("", "", Extent::WithoutLog).await?;
        let mut versions = listed.unwrap_or_default().versions;
        let commits = versions.iter().filter(|one| Usage::of(&one.name) == Usage::Commit);
        let log_of =
            |one: &ObjectVersion| Some(format!("{}/log", one.name.split_once("/commit")?.0));
        for log in BTreeSet::from_iter(commits.filter_map(log_of)) {
            for epoch in self.versioned_epochs(&log).await? {
                versions.extend(self.last_versions(&format!("{log}/{epoch}")).await?);
            }
        }
        let until_ms = self.past_ms().unwrap_or(i64::MAX);
        versions.retain(|one| one.modified_ms <= until_ms);
        versions.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(versions)
    }

    /// The versions of an epoch, or of its last one or two thousand objects.
    async fn last_versions(&self, epoch: &str) -> Result<Vec<ObjectVersion>, StoreError> {
        let first = self.first_versions(epoch, "", Extent::First(PAGE_OBJECTS)).await?;
        if !first.has_more {
            return Ok(first.versions);
        }
        let (mut low, mut high) = (0, MAX_NUMBER);
        while high - low > PAGE_OBJECTS as u64 {
            let middle = low.midpoint(high);
            let later = self.first_versions(epoch, &numbered(epoch, middle), NEXT_NAME).await?;
            (low, high) = if later.versions.is_empty() { (low, middle) } else { (middle, high) };
        }
        let last = numbered(epoch, low.saturating_sub(PAGE_OBJECTS as u64));
        Ok(self.first_versions(epoch, &last, Extent::All).await?.versions)
    }
}
