//! A versioned bucket as it was at an earlier moment, for reading.
//!
//! One listing of all versions decides which of them each name stands for. Reads then ask for that
//! version, and listings are answered from memory.
//!
//! An object that a vault writes only once is shown even if it was deleted before that moment. So
//! is a deleted commit below one that exists. One lost object therefore does not force a reader
//! back to the time before its loss. A replaced one does: the newer version may be a heal.

use super::{ObjectInfo, ObjectVersion, Store, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The objects of that moment, by name.
#[derive(Debug)]
pub(super) struct Past {
    time_ms: i64,
    objects: BTreeMap<String, ObjectInfo>,
}

/// Whether a name never gets other bytes. That of a commit can, after the head was lost.
pub(crate) fn is_written_once(name: &str) -> bool {
    let folders = ["seg", "body", "spill", "page", "ledger", "report", "keys", "keys2", "log"];
    name.split('/').nth(2).is_some_and(|folder| folders.contains(&folder))
}

impl Past {
    /// `versions`: by name, newest first.
    fn at<'v>(versions: &'v [ObjectVersion], time_ms: i64) -> Past {
        let then = |all: &'v [ObjectVersion]| {
            &all[all.iter().take_while(|it| it.modified_ms > time_ms).count()..]
        };
        let all: Vec<_> = versions.chunk_by(|a, b| a.name == b.name).map(then).collect();
        let folder = |name: &'v str| name.rsplit_once('/').map_or("", |(folder, _)| folder);
        let existing = all.iter().filter_map(|own| own.first()).filter(|one| !one.is_marker);
        let last: BTreeMap<_, _> = existing.map(|one| (folder(&one.name), &one.name)).collect();
        let shown = all.iter().filter_map(|own| {
            let (newest, mut with_bytes) = (own.first()?, own.iter().filter(|one| !one.is_marker));
            let is_below = newest.name.contains("/commit/")
                && last.get(folder(&newest.name)) > Some(&&newest.name);
            let is_shown = !newest.is_marker || is_below || is_written_once(&newest.name);
            let one = with_bytes.next().filter(|_| is_shown)?;
            let (name, version) = (one.name.clone(), Some(one.id.clone()));
            Some(ObjectInfo {
                name,
                size_bytes: one.size_bytes,
                modified_ms: one.modified_ms,
                version,
            })
        });
        Past { time_ms, objects: shown.map(|info| (info.name.clone(), info)).collect() }
    }

    /// The objects below a folder, in order.
    pub(super) fn list(
        &self,
        folder: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = &ObjectInfo> {
        let start = format!("{}/", folder.trim_end_matches('/')).trim_start_matches('/').to_owned();
        let first = after.map(|name| format!("{name}\0")).unwrap_or_default().max(start.clone());
        self.objects
            .range(first..)
            .map(|(_, info)| info)
            .take_while(move |it| it.name.starts_with(&start))
    }

    /// The folders directly below one.
    pub(super) fn folders(&self, folder: &str) -> Vec<String> {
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
        let Some(versions) = self.versions("").await?.filter(is_versioned) else {
            let detail = "--as-of needs an S3 bucket that keeps versions; --time chooses an \
                          earlier state of etcd in any vault";
            return Err(StoreError::Unsupported {
                name: self.address.to_string(),
                detail: detail.to_owned(),
            });
        };
        Ok(self.with_versions_at(&versions, time_ms))
    }

    /// The same from a listing of all versions.
    pub(crate) fn with_versions_at(&self, versions: &[ObjectVersion], time_ms: i64) -> Store {
        Store { past: Some(Arc::new(Past::at(versions, time_ms))), ..self.clone() }
    }

    /// The earlier moment that it shows, if any.
    pub fn past_ms(&self) -> Option<i64> {
        self.past.as_ref().map(|past| past.time_ms)
    }

    /// The version that `name` had then; `None`: this store shows the present.
    pub(super) fn in_past(&self, name: &str) -> Result<Option<&ObjectInfo>, StoreError> {
        let missing = || StoreError::NotFound { name: self.full(name) };
        self.past.as_ref().map(|past| past.objects.get(name).ok_or_else(missing)).transpose()
    }

    pub(super) fn check_writable(&self, name: &str) -> Result<(), StoreError> {
        let refusal = |_| StoreError::Denied {
            name: self.full(name),
            detail: "with --as-of it is only read".to_owned(),
            advice: "copy it to another place with `holdfast vault copy`".to_owned(),
        };
        self.past.as_ref().map(refusal).map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_the_version_of_that_moment() {
        let version = |(name, modified_ms, is_marker): (&str, i64, bool)| ObjectVersion {
            name: name.to_owned(),
            id: modified_ms.to_string(),
            is_latest: false,
            is_marker,
            modified_ms,
            size_bytes: 1,
            tag: String::new(),
        };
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
