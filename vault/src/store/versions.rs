//! Lists all versions that a versioned bucket keeps of its objects, including those that a plain
//! listing hides.
//!
//! Read only. The number of pages and their size are bounded.

use super::s3::Bucket;
use super::{PAGE_OBJECTS, Store, StoreError, Usage};
use object_store::path::Path;
use serde::Deserialize;

/// One version of one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectVersion {
    /// The object's name, relative to the store's address.
    pub name: String,
    /// The version's id.
    pub id: String,
    /// Whether a plain read returns this version.
    pub is_latest: bool,
    /// Whether it is a delete marker, which has no bytes and hides the older versions.
    pub is_marker: bool,
    /// When it was written, by the store's clock, in milliseconds since 1970.
    pub modified_ms: i64,
    /// Its length.
    pub size_bytes: u64,
    /// Its entity tag.
    pub tag: String,
}

impl ObjectVersion {
    /// Whether the listing shows that both have the same bytes.
    pub(crate) fn has_bytes_of(&self, other: &ObjectVersion) -> bool {
        !self.is_marker && (self.size_bytes, &self.tag) == (other.size_bytes, &other.tag)
    }

    /// Whether the bucket kept versions when it was written.
    pub(crate) fn has_id(&self) -> bool {
        !matches!(self.id.as_str(), "" | "null")
    }
}

/// The most versions that are listed.
const MAX_VERSIONS: usize = 4_000_000;

/// How much is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    All,
    /// All but the revision logs, which have by far the most versions.
    WithoutLog,
    /// The first names, in pages of so many versions.
    First(usize),
}

/// All versions of some names: by name, and newest first.
#[derive(Debug, Default)]
pub(super) struct Listed {
    pub(super) versions: Vec<ObjectVersion>,
    pub(super) has_more: bool,
}

/// The folder of the revision log, or of its bundles, that has this name.
pub(super) fn log_folder(name: &str) -> Option<&str> {
    let end = name.match_indices('/').nth(2).map_or(name.len(), |(at, _)| at);
    (Usage::of(name) == Usage::Log).then(|| &name[..end])
}

impl Store {
    /// Lists every version of every object whose name begins with `start`, by name, newest first.
    /// `None` if the store is not S3.
    ///
    /// # Errors
    /// `Unsupported` or `Denied` if the bucket does not list versions for these credentials; `Size`
    /// if there are more than four million.
    pub async fn versions(&self, start: &str) -> Result<Option<Vec<ObjectVersion>>, StoreError> {
        self.versions_after(start, "").await
    }

    /// Only those of the names after `last`. An earlier moment has only the versions up to it.
    pub(crate) async fn versions_after(
        &self,
        start: &str,
        last: &str,
    ) -> Result<Option<Vec<ObjectVersion>>, StoreError> {
        let until_ms = self.past_ms().unwrap_or(i64::MAX);
        let Some(mut listed) = self.list_versions(start, last, Extent::All).await? else {
            return Ok(None);
        };
        listed.versions.retain(|one| one.modified_ms <= until_ms);
        Ok(Some(listed.versions))
    }

    /// Lists the versions of the names after `last` that begin with `start`, of any time.
    #[crate::boxed]
    pub(super) async fn list_versions(
        &self,
        start: &str,
        last: &str,
        extent: Extent,
    ) -> Result<Option<Listed>, StoreError> {
        let Some(bucket) = &self.connector.get().bucket else { return Ok(None) };
        let prefix = format!("{}/{start}", self.prefix).trim_start_matches('/').to_owned();
        let behind =
            |name: &str| Marker { key: self.path(name).to_string(), version: String::new() };
        let mut after = (!last.is_empty()).then(|| behind(last));
        let (mut found, name) = (Vec::<ObjectVersion>::new(), self.full(start));
        let size = if let Extent::First(size) = extent { size } else { PAGE_OBJECTS };
        let has_more = loop {
            let ask = || page(bucket, &name, (&prefix, size), after.as_ref());
            let page = self.retry_call(start, ask).await?;
            let versions = page.versions.into_iter().map(|one| self.version(one, false));
            let markers = page.markers.into_iter().map(|one| self.version(one, true));
            let mut new = Vec::from_iter(versions.chain(markers));
            new.retain(|one| one.name.as_str() > last);
            let mut next = Marker { key: page.next_key, version: page.next_version };
            let end = new.iter().map(|one| one.name.clone()).max().unwrap_or_default();
            if extent == Extent::WithoutLog {
                new.retain(|one| Usage::of(&one.name) != Usage::Log);
                // `0` follows the slash.
                next = log_folder(&end).map_or(next, |folder| behind(&format!("{folder}0")));
            }
            found.extend(new);
            if found.len() > MAX_VERSIONS {
                let detail = format!("more than {MAX_VERSIONS} versions");
                return Err(StoreError::Size { name, detail });
            }
            if !page.is_truncated {
                break false;
            }
            // The last name may have further versions.
            if matches!(extent, Extent::First(_)) && found.iter().any(|one| one.name < end) {
                found.retain(|one| one.name < end);
                break true;
            }
            if next.key.is_empty() || after.as_ref() == Some(&next) {
                let detail = "its listing of versions does not advance".to_owned();
                return Err(StoreError::Unsupported { name, detail });
            }
            after = Some(next);
        };
        // versitygw does not tell when it wrote a version from before the bucket kept them.
        if found.iter().any(|one| time_of_ulid(&one.id).is_some()) {
            found
                .iter_mut()
                .filter(|one| !one.has_id() && !one.is_latest)
                .for_each(|one| one.modified_ms = 0);
        }
        let age = |one: &ObjectVersion| std::cmp::Reverse((one.is_latest, one.modified_ms));
        found.sort_by(|a, b| a.name.cmp(&b.name).then(age(a).cmp(&age(b))));
        found.dedup_by(|a, b| a.name == b.name && a.id == b.id);
        Ok(Some(Listed { versions: found, has_more }))
    }

    fn version(&self, entry: Entry, is_marker: bool) -> ObjectVersion {
        // `parse` keeps the name as the store has it; `from` would encode it a second time.
        let location = Path::parse(&entry.key).unwrap_or_else(|_| Path::from(entry.key));
        let listed_ms = || entry.modified.parse().map_or(0, jiff::Timestamp::as_millisecond);
        ObjectVersion {
            modified_ms: time_of_ulid(&entry.id).unwrap_or_else(listed_ms),
            name: super::below(&self.prefix, &location),
            id: entry.id,
            is_latest: entry.is_latest,
            is_marker,
            size_bytes: entry.size,
            tag: entry.tag,
        }
    }
}

/// The time in a version's id, if that is a ULID of this century. versitygw has such ids, and lists
/// an old version with the time at which it was replaced.
fn time_of_ulid(id: &str) -> Option<i64> {
    const DIGITS: &str = "0123456789ABCDEFGHJKMNPQRSTVWXYZ";
    let is_ulid = id.len() == 26 && id.chars().all(|digit| DIGITS.contains(digit));
    let mut digits = id.chars().take(10).filter(|_| is_ulid);
    let time = digits
        .try_fold(0, |time, digit| Some(time * 32 + i64::try_from(DIGITS.find(digit)?).ok()?))?;
    (946_684_800_000..4_102_444_800_000).contains(&time).then_some(time)
}

async fn page(
    bucket: &Bucket,
    name: &str,
    (prefix, size): (&str, usize),
    after: Option<&Marker>,
) -> Result<Page, StoreError> {
    let size = size.to_string();
    let mut query = vec![("max-keys", size.as_str()), ("prefix", prefix), ("versions", "")];
    if let Some(marker) = after {
        query.push(("key-marker", &marker.key));
        query.extend(
            (!marker.version.is_empty()).then_some(("version-id-marker", &*marker.version)),
        );
    }
    bucket.page("versions", name, &query).await
}

/// Where a page ended.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Marker {
    key: String,
    version: String,
}

/// A response in S3's format.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Page {
    #[serde(rename = "IsTruncated")]
    is_truncated: bool,
    #[serde(rename = "NextKeyMarker")]
    next_key: String,
    #[serde(rename = "NextVersionIdMarker")]
    next_version: String,
    #[serde(rename = "Version")]
    versions: Vec<Entry>,
    #[serde(rename = "DeleteMarker")]
    markers: Vec<Entry>,
}

#[derive(Debug, Deserialize)]
struct Entry {
    #[serde(rename = "Key")]
    key: String,
    #[serde(rename = "VersionId", default)]
    id: String,
    #[serde(rename = "IsLatest", default)]
    is_latest: bool,
    #[serde(rename = "LastModified", default)]
    modified: String,
    #[serde(rename = "Size", default)]
    size: u64,
    #[serde(rename = "ETag", default)]
    tag: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_ulid_gives_a_time() {
        assert_eq!(time_of_ulid("01ARZ3NDEKTSV4RRFFQ69G5FAV"), Some(1_469_922_850_259));
        for other in ["null", "7ZARZ3NDEKTSV4RRFFQ69G5FAV", "01arz3ndektsv4rrffq69g5fav"] {
            assert_eq!(time_of_ulid(other), None);
        }
    }

    #[test]
    fn mixed_versions_and_delete_markers_are_parsed() {
        let entry = |what: &str, key: &str, id: u8, latest: bool| {
            format!(
                "<{what}><Key>{key}</Key><VersionId>{id}</VersionId>\
                 <IsLatest>{latest}</IsLatest><Size>1</Size></{what}>"
            )
        };
        let entries = [
            entry("Version", "p/a", 2, true),
            entry("DeleteMarker", "p/a", 1, false),
            entry("Version", "p/b", 7, false),
        ];
        let head = "<?xml version=\"1.0\"?><ListVersionsResult \
                    xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Prefix>p/</Prefix>\
                    <IsTruncated>true</IsTruncated><NextKeyMarker>p/b</NextKeyMarker>\
                    <NextVersionIdMarker>7</NextVersionIdMarker>";
        let text = format!("{head}{}</ListVersionsResult>", entries.concat());
        let page: Page = quick_xml::de::from_str(&text).unwrap();
        assert!(page.is_truncated);
        assert_eq!((page.next_key.as_str(), page.next_version.as_str()), ("p/b", "7"));
        assert_eq!(page.versions.len(), 2);
        assert_eq!((page.markers.len(), page.markers[0].is_latest), (1, false));
        let empty: Page = quick_xml::de::from_str("<ListVersionsResult/>").unwrap();
        assert!(!empty.is_truncated && empty.versions.is_empty());
    }
}
