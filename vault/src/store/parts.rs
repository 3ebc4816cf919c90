//! A multipart upload to S3, Azure or Google.
//!
//! A part is retried like a whole put, and a completion can be repeated. A store returns 503 for
//! several seconds at a time.

use super::error::classify;
use super::retry_policy::RetryPolicy;
use async_trait::async_trait;
use futures::FutureExt;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{MultipartId, MultipartUpload, PutPayload, PutResult, Result, UploadPart};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// A multipart upload that has an id at the store.
pub(super) struct Parts {
    bucket: Arc<dyn MultipartStore>,
    retry_policy: Arc<RetryPolicy>,
    path: Path,
    id: MultipartId,
    begun: usize,
    done: Arc<Mutex<BTreeMap<usize, PartId>>>,
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parts").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Parts {
    /// Begins an upload.
    pub(super) async fn begin(
        bucket: &Arc<dyn MultipartStore>,
        path: &Path,
        retry_policy: &Arc<RetryPolicy>,
    ) -> Result<Box<dyn MultipartUpload>> {
        let id = bucket.create_multipart(path).await?;
        let (bucket, retry_policy, path) = (bucket.clone(), retry_policy.clone(), path.clone());
        Ok(Box::new(Parts { bucket, retry_policy, path, id, begun: 0, done: Arc::default() }))
    }
}

#[async_trait]
impl MultipartUpload for Parts {
    fn put_part(&mut self, bytes: PutPayload) -> UploadPart {
        let index = self.begun;
        self.begun += 1;
        let (bucket, retry_policy) = (self.bucket.clone(), self.retry_policy.clone());
        let (path, id, done) = (self.path.clone(), self.id.clone(), self.done.clone());
        async move {
            let mut attempt = 1;
            loop {
                let error = match bucket.put_part(&path, &id, index, bytes.clone()).await {
                    Ok(part) => {
                        done.lock().unwrap_or_else(PoisonError::into_inner).insert(index, part);
                        return Ok(());
                    }
                    Err(error) => error,
                };
                let ours = classify(path.as_ref(), &error);
                if !retry_policy.should_retry(attempt, &ours) {
                    return Err(error);
                }
                tracing::debug!(attempt, error = %ours, "cannot upload a part, retrying");
                retry_policy.pause(attempt).await;
                attempt += 1;
            }
        }
        .boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let parts: Vec<PartId> = {
            let done = self.done.lock().unwrap_or_else(PoisonError::into_inner);
            done.values().cloned().collect()
        };
        if parts.len() != self.begun {
            let source = "a part is missing".into();
            return Err(object_store::Error::Generic { store: "multipart", source });
        }
        self.bucket.complete_multipart(&self.path, &self.id, parts).await
    }

    async fn abort(&mut self) -> Result<()> {
        self.bucket.abort_multipart(&self.path, &self.id).await
    }
}
