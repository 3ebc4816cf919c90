//! A versioned bucket as it was at an earlier moment, for reading.
//!
//! A listing of versions decides which of them each name stands for, and reads ask for that
//! version. All names outside of the revision log are listed once. Those of the log are listed when
//! a reader asks for them.
//!
//! It shows the vault as its writers had left it by then: objects that others had deleted or
//! replaced are read in their originals. So one early loss does not cost the later backups. Only
//! what the writers went on without stays away: the commits and log objects that a rollback gave
//! up, and a deleted cluster once another one has committed.

use super::log_versions::numbered;
use super::originals::Usage;
use super::versions::{Extent, Listed, log_folder};
use super::{ObjectInfo, ObjectVersion, PAGE_OBJECTS, Store, StoreError};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Above this number, log objects are listed again instead of being remembered.
const KNOWN_LOG_OBJECTS: usize = 100_000;

/// The objects of that moment, by name.
#[derive(Debug)]
pub(super) struct Past {
    time_ms: i64,
    objects: BTreeMap<String, ObjectInfo>,
    log: Mutex<KnownLog>,
}

/// What was listed of the log so far.
#[derive(Debug, Default)]
struct KnownLog {
    objects: BTreeMap<String, ObjectInfo>,
    /// The originals of each epoch's first object. They show whether the epoch was used again.
    beginnings: BTreeMap<String, Vec<ObjectVersion>>,
}

/// The last version of a name that has bytes, and when it was deleted.
#[derive(Clone, Copy)]
struct Last<'v> {
    version: &'v ObjectVersion,
    deleted_ms: Option<i64>,
}

impl Last<'_> {
    fn folder(&self) -> Option<&str> {
        Some(self.version.name.rsplit_once('/')?.0)
    }

    fn cluster(&self) -> &str {
        self.version.name.split('/').nth(1).unwrap_or_default()
    }
}

/// The commits of a cluster or the objects of an epoch, in order, without those that were given up:
/// after their deletion, one with a lower number was written anew.
fn continued<'c, 'v>(numbered: &'c [Last<'v>]) -> impl Iterator<Item = &'c Last<'v>> {
    let mut written_ms = i64::MIN;
    numbered.iter().filter(move |it| {
        let is_given_up = it.deleted_ms.is_some_and(|deleted_ms| deleted_ms < written_ms);
        written_ms = written_ms.max(it.version.modified_ms);
        !is_given_up
    })
}

impl Past {
    /// `versions`: those of [`Store::originals`].
    fn at(versions: &[ObjectVersion], time_ms: i64) -> Past {
        let names = versions.chunk_by(|a, b| a.name == b.name).filter_map(|all| {
            let mut then = all.iter().filter(|it| it.modified_ms <= time_ms).peekable();
            let deleted_ms = then.peek().filter(|it| it.is_marker).map(|it| it.modified_ms);
            Some(Last { version: then.find(|it| !it.is_marker)?, deleted_ms })
        });
        let (commits, others): (Vec<_>, Vec<_>) =
            names.partition(|it| Usage::of(&it.version.name) == Usage::Commit);
        let (log, mut shown): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|it| Usage::of(&it.version.name) == Usage::Log);
        let log = log.chunk_by(|a, b| a.folder() == b.folder()).flat_map(continued);
        let last_ms = commits.iter().map(|it| it.version.modified_ms).max();
        let is_removed = |own: &&[Last<'_>]| {
            own.iter().all(|it| it.deleted_ms.is_some() && it.deleted_ms < last_ms)
        };
        let clusters = commits.chunk_by(|a, b| a.cluster() == b.cluster());
        let commits: Vec<_> = clusters.filter(|own| !is_removed(own)).flat_map(continued).collect();
        let clusters: BTreeSet<_> = commits.iter().map(|it| it.cluster()).collect();
        shown.retain(|Last { version: ObjectVersion { name, .. }, deleted_ms }| {
            let fallback = name.strip_prefix("relief/").and_then(|it| it.rsplit('/').next());
            deleted_ms.is_none()
                || Usage::of(name) != Usage::Changing
                || fallback.is_some_and(|it| clusters.contains(it))
        });
        Past::of(shown.iter().chain(commits.clone()).chain(log).map(|it| it.version), time_ms)
    }

    fn of<'v>(shown: impl Iterator<Item = &'v ObjectVersion>, time_ms: i64) -> Past {
        let info = |one: &ObjectVersion| ObjectInfo {
            name: one.name.clone(),
            size_bytes: one.size_bytes,
            modified_ms: one.modified_ms,
            version: Some(one.id.clone()),
        };
        let objects = shown.map(|one| (one.name.clone(), info(one))).collect();
        Past { time_ms, objects, log: Mutex::default() }
    }

    fn known_log(&self) -> MutexGuard<'_, KnownLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The objects below a folder, in order.
    fn list(&self, folder: &str, after: Option<&str>) -> impl Iterator<Item = &ObjectInfo> {
        let start = format!("{}/", folder.trim_end_matches('/')).trim_start_matches('/').to_owned();
        let first = after.map(|name| format!("{name}\0")).unwrap_or_default().max(start.clone());
        self.objects
            .range(first..)
            .map(|(_, info)| info)
            .take_while(move |it| it.name.starts_with(&start))
    }

    /// The folders directly below one.
    fn folders(&self, folder: &str) -> Vec<String> {
        let depth = folder.split('/').filter(|part| !part.is_empty()).count();
        let all = self.list(folder, None);
        let mut names: Vec<&str> =
            all.filter_map(|it| it.name.rsplit_once('/')?.0.split('/').nth(depth)).collect();
        names.dedup();
        names.into_iter().map(str::to_owned).collect()
    }
}

impl Store {
    /// This bucket as it was at a time of its own clock. Nothing can be written to it.
    ///
    /// # Errors
    /// `Unsupported` unless it is an S3 bucket with versions; those of [`Store::versions`].
    pub async fn as_of(&self, time_ms: i64) -> Result<Store, StoreError> {
        let is_versioned =
            |all: &Vec<ObjectVersion>| all.is_empty() || all.iter().any(ObjectVersion::has_id);
        let listed = self.list_versions("", "", Extent::WithoutLog).await?;
        let Some(mut versions) = listed.map(|listed| listed.versions).filter(is_versioned) else {
            let detail = "--as-of needs an S3 bucket that keeps versions; --time chooses an \
                          earlier state of etcd in any vault";
            return Err(StoreError::Unsupported {
                name: self.address.to_string(),
                detail: detail.to_owned(),
            });
        };
        versions.retain(|one| one.modified_ms <= time_ms);
        Ok(self.with_versions_at(&self.originals(&versions).await?, time_ms))
    }

    /// The same from a listing of [`Store::originals`].
    pub(crate) fn with_versions_at(&self, versions: &[ObjectVersion], time_ms: i64) -> Store {
        self.showing(Past::at(versions, time_ms))
    }

    /// This bucket with nothing but one version.
    pub(super) fn with_only(&self, version: &ObjectVersion) -> Store {
        self.showing(Past::of([version].into_iter(), version.modified_ms))
    }

    fn showing(&self, past: Past) -> Store {
        Store {
            past: Some(Arc::new(past)),
            small_objects: None,
            damage: Arc::default(),
            ..self.clone()
        }
    }

    /// The earlier moment that it shows, if any.
    pub fn past_ms(&self) -> Option<i64> {
        self.past.as_ref().map(|past| past.time_ms)
    }

    /// The id of the version that an earlier moment shows.
    pub(crate) fn past_version(&self, name: &str) -> Option<&str> {
        self.past.as_ref()?.objects.get(name)?.version.as_deref()
    }

    /// The version that `name` had then; `None`: this store shows the present.
    #[crate::boxed]
    pub(super) async fn in_past(&self, name: &str) -> Result<Option<ObjectInfo>, StoreError> {
        let Some(past) = &self.past else { return Ok(None) };
        let mut found = past.objects.get(name).cloned();
        if found.is_none() && Usage::of(name) == Usage::Log {
            found = past.known_log().objects.get(name).cloned();
            if found.is_none() {
                found = self.log_then(past, &self.versions_of(name).await?).await?.pop();
            }
        }
        found.map(Some).ok_or_else(|| StoreError::NotFound { name: self.full(name) })
    }

    /// The objects below a folder. Those of a log are listed only by the folder of their epoch.
    pub(super) fn list_past(
        &self,
        past: &Arc<Past>,
        folder: &str,
        after: Option<&str>,
    ) -> BoxStream<'static, Result<ObjectInfo, StoreError>> {
        if log_folder(folder).is_none_or(|log| log == folder) {
            return stream::iter(Vec::from_iter(past.list(folder, after).cloned().map(Ok))).boxed();
        }
        let (store, past, folder) = (self.clone(), past.clone(), folder.to_owned());
        let page = move |last: Option<String>| {
            let (store, past, folder) = (store.clone(), past.clone(), folder.clone());
            async move {
                let Some(last) = last else { return Ok::<_, StoreError>(None) };
                let Listed { versions, has_more } =
                    store.first_versions(&folder, &last, Extent::First(PAGE_OBJECTS)).await?;
                // A writer stores its objects in the order of their numbers.
                let goes_on =
                    has_more && versions.iter().any(|one| one.modified_ms <= past.time_ms);
                let next = versions.last().filter(|_| goes_on).map(|one| one.name.clone());
                let objects = store.log_then(&past, &versions).await?;
                Ok(Some((stream::iter(objects).map(Ok), next)))
            }
        };
        stream::try_unfold(Some(after.unwrap_or_default().to_owned()), page).try_flatten().boxed()
    }

    /// The folders directly below one. Those of a log include the epochs that began later.
    pub(super) async fn past_folders(
        &self,
        past: &Past,
        folder: &str,
    ) -> Result<Vec<String>, StoreError> {
        match log_folder(folder) == Some(folder) {
            true => self.versioned_epochs(folder).await,
            false => Ok(past.folders(folder)),
        }
    }

    /// The objects that these versions of one epoch stand for.
    async fn log_then(
        &self,
        past: &Past,
        versions: &[ObjectVersion],
    ) -> Result<Vec<ObjectInfo>, StoreError> {
        let originals = async |versions: &[ObjectVersion]| {
            let then = versions.iter().filter(|one| one.modified_ms <= past.time_ms);
            self.originals(&Vec::from_iter(then.cloned())).await
        };
        let own = originals(versions).await?;
        let Some(lowest) = own.first().map(|one| one.name.clone()) else { return Ok(Vec::new()) };
        let first = numbered(lowest.rsplit_once('/').map_or("", |(epoch, _)| epoch), 1);
        let known = past.known_log().beginnings.get(&first).cloned();
        let beginning = match known {
            // Only what was deleted can have been given up.
            _ if lowest <= first || own.iter().all(|one| !one.is_marker) => Vec::new(),
            Some(beginning) => beginning,
            None => {
                let beginning = originals(&self.versions_of(&first).await?).await?;
                past.known_log().beginnings.insert(first, beginning.clone());
                beginning
            }
        };
        let shown = Past::at(&[beginning, own].concat(), past.time_ms).objects.split_off(&lowest);
        let known = &mut past.known_log().objects;
        if known.len() > KNOWN_LOG_OBJECTS {
            known.clear();
        }
        known.extend(shown.clone());
        Ok(shown.into_values().collect())
    }

    /// All versions of one name.
    async fn versions_of(&self, name: &str) -> Result<Vec<ObjectVersion>, StoreError> {
        let mut listed = self.list_versions(name, "", Extent::All).await?.unwrap_or_default();
        listed.versions.retain(|one| one.name == name);
        Ok(listed.versions)
    }

    pub(super) fn check_writable(&self, name: &str) -> Result<(), StoreError> {
        let refusal = |_| StoreError::Denied {
            name: self.full(name),
            detail: "with --as-of it is only read".to_owned(),
            advice: "copy it to another place with `holdfast vault copy`".to_owned(),
            kind: super::error::Denial::Other,
        };
        self.past.as_ref().map(refusal).map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version((name, modified_ms, is_marker): (&str, i64, bool)) -> ObjectVersion {
        ObjectVersion {
            name: name.to_owned(),
            id: modified_ms.to_string(),
            is_latest: false,
            is_marker,
            modified_ms,
            size_bytes: 1,
            tag: String::new(),
        }
    }

    #[test]
    fn deleted_commits_are_shown_until_the_writers_go_on_without_them() {
        let all = [
            ("c/a/commit/0/1", 60, true),
            ("c/a/commit/0/1", 10, false),
            ("c/a/commit/0/2", 50, true),
            ("c/a/commit/0/2", 40, false),
            ("c/a/commit/0/2", 11, false),
            ("c/a/commit/0/3", 30, true),
            ("c/a/commit/0/3", 12, false),
            ("c/b/commit/0/1", 70, false),
        ]
        .map(version);
        let shown = |time| {
            let past = Past::at(&all, time);
            past.list("c", None).map(|it| it.modified_ms).collect::<Vec<_>>()
        };
        assert_eq!(shown(39), [10, 11, 12]);
        assert_eq!(shown(40), [10, 40]);
        assert_eq!(shown(69), [10, 40]);
        assert_eq!(shown(70), [70]);
    }

    #[test]
    fn each_name_has_the_version_of_that_moment() {
        let all = [
            ("a/b/1", 30, false),
            ("a/b/1", 20, true),
            ("a/b/1", 10, false),
            ("a/c", 20, false),
            ("a/d/1", 15, false),
            ("ab/1", 10, false),
        ]
        .map(version);
        let shown = |time, after| {
            let past = Past::at(&all, time);
            let listed = past.list("a", after).map(|it| it.version.clone().unwrap());
            format!("{} {:?}", listed.collect::<Vec<_>>().join(","), past.folders("a"))
        };
        assert_eq!(shown(9, None), " []");
        assert_eq!(shown(19, None), r#"10,15 ["b", "d"]"#);
        assert_eq!(shown(20, None), r#"20,15 ["d"]"#);
        assert_eq!(shown(30, Some("a/c")), r#"15 ["b", "d"]"#);
        assert_eq!(Past::at(&all, 30).folders(""), ["a", "ab"]);
    }
}
