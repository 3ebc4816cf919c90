//! Multipart uploads that were begun and never finished or aborted. Their parts are billed, and no
//! listing shows them.
//!
//! Uploads that may still be in use are left alone; a backup takes at most six hours. Only uploads
//! below the requested folder are examined. The number of pages and their size are bounded.

use super::s3::Bucket;
use super::{Store, StoreError};
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use serde::Deserialize;

/// Minimum age of an abandoned upload: four times the longest backup.
pub(crate) const ABANDONED_MS: i64 = 24 * 3_600_000;
/// Maximum number of uploads that are examined.
const LIMIT: usize = 100_000;

/// An upload that was neither finished nor aborted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UnfinishedUpload {
    /// The object's name, relative to the store's address.
    pub name: String,
    /// The store's id of the upload.
    pub id: String,
    /// When it was begun, by the store's clock, in milliseconds since 1970.
    pub begun_ms: i64,
}

impl Store {
    /// Lists the unfinished uploads below the folder `prefix`. Only buckets have them.
    ///
    /// # Errors
    /// `Unsupported` or `Denied` if the bucket does not list them for these credentials.
    pub(crate) async fn unfinished_uploads(
        &self,
        prefix: &str,
    ) -> Result<Vec<UnfinishedUpload>, StoreError> {
        let Some(bucket) = &self.connector.get().bucket else { return Ok(Vec::new()) };
        let path = self.path(prefix);
        let folder = if path.as_ref().is_empty() { String::new() } else { format!("{path}/") };
        let (mut found, mut after) = (Vec::new(), None);
        while found.len() < LIMIT {
            let page = self.retry_call(prefix, || page(bucket, &folder, after.as_ref())).await?;
            found.extend(page.uploads.into_iter().map(|one| self.unfinished(one)));
            let next = (page.next_key, page.next_id);
            // Without this check, a page that does not advance would be requested again for ever.
            if !page.is_truncated || next.0.is_empty() || after.as_ref() == Some(&next) {
                break;
            }
            after = Some(next);
        }
        Ok(found)
    }

    /// Whether a listing shows an upload that has begun as `name`. MinIO's does not.
    pub(super) async fn lists_uploads(&self, name: &str) -> Result<bool, StoreError> {
        let mut upload = self.begin_parts(name).await?;
        let listed = self.unfinished_uploads("").await;
        self.with_timeout(name, upload.abort()).await?;
        Ok(listed?.iter().any(|one| one.name == name))
    }

    /// Aborts the uploads below `prefix` that were begun before `before_ms`, by the store's clock,
    /// and returns their number.
    ///
    /// # Errors
    /// As [`Store::unfinished_uploads`].
    pub(crate) async fn end_unfinished(
        &self,
        prefix: &str,
        before_ms: i64,
    ) -> Result<usize, StoreError> {
        let Some(bucket) = &self.connector.get().bucket else { return Ok(0) };
        let mut old = self.unfinished_uploads(prefix).await?;
        old.retain(|upload| upload.begun_ms < before_ms);
        for UnfinishedUpload { name, id, .. } in &old {
            let path = self.path(name);
            match self.retry(name, || bucket.s3.abort_multipart(&path, id)).await {
                Ok(()) | Err(StoreError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(old.len())
    }

    fn unfinished(&self, entry: Entry) -> UnfinishedUpload {
        let location = Path::parse(&entry.key).unwrap_or_else(|_| Path::from(entry.key));
        // If the time cannot be read, the upload may still be in use.
        let begun = entry.begun.parse().map_or(i64::MAX, jiff::Timestamp::as_millisecond);
        let name = super::below(&self.prefix, &location);
        UnfinishedUpload { name, id: entry.id, begun_ms: begun }
    }
}

type Marker = (String, String);

async fn page(bucket: &Bucket, folder: &str, after: Option<&Marker>) -> Result<Page, StoreError> {
    let mut query = vec![("max-uploads", "1000"), ("prefix", folder), ("uploads", "")];
    if let Some((key, id)) = after {
        query.extend([("key-marker", &**key), ("upload-id-marker", &**id)]);
    }
    bucket.page("unfinished uploads", folder, &query).await
}

/// A response in S3's format.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Page {
    #[serde(rename = "IsTruncated")]
    is_truncated: bool,
    #[serde(rename = "NextKeyMarker")]
    next_key: String,
    #[serde(rename = "NextUploadIdMarker")]
    next_id: String,
    #[serde(rename = "Upload")]
    uploads: Vec<Entry>,
}

#[derive(Debug, Deserialize)]
struct Entry {
    #[serde(rename = "Key")]
    key: String,
    #[serde(rename = "UploadId")]
    id: String,
    #[serde(rename = "Initiated", default)]
    begun: String,
}
