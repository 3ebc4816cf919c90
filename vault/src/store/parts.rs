//! A multipart upload to S3, Azure or Google.
//!
//! A part is retried like a whole put, and a completion can be repeated. A store returns 503 for
//! several seconds at a time.
//!
//! An upload to S3 names its checksum when it begins. Until the server has taken a part, parts are
//! sent one at a time, and a refusal begins the upload again with another checksum.

use super::error::classify;
use super::retry_policy::RetryPolicy;
use super::s3::Bucket;
use super::s3::checksums::is_unsupported;
use async_trait::async_trait;
use futures::FutureExt;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{MultipartId, MultipartUpload, PutPayload, PutResult, Result, UploadPart};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A multipart upload that has an id at the store.
pub(super) struct Parts {
    shared: Arc<Shared>,
    begun: usize,
}

struct Shared {
    /// `None`: it is not S3.
    bucket: Option<Arc<Bucket>>,
    retry_policy: Arc<RetryPolicy>,
    path: Path,
    target: Mutex<Target>,
    /// Whether the server has taken a part with the target's checksum.
    is_settled: tokio::sync::Mutex<bool>,
    done: Mutex<BTreeMap<usize, PartId>>,
}

/// Where the parts go.
#[derive(Clone)]
struct Target {
    client: Arc<dyn MultipartStore>,
    checksum: usize,
    id: MultipartId,
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parts").field("path", &self.shared.path).finish_non_exhaustive()
    }
}

impl Target {
    /// Begins an upload with the first checksum from this one on that the server allows.
    async fn begin(
        mut client: Arc<dyn MultipartStore>,
        mut checksum: usize,
        bucket: Option<&Bucket>,
        path: &Path,
    ) -> Result<Target> {
        loop {
            let error = match client.create_multipart(path).await {
                Ok(id) => return Ok(Target { client, checksum, id }),
                Err(error) => error,
            };
            checksum += 1;
            let others = bucket.filter(|_| is_unsupported(&error));
            client = others.and_then(|bucket| bucket.checksums.client(checksum)).ok_or(error)?;
        }
    }
}

impl Parts {
    /// Begins an upload.
    pub(super) async fn begin(
        client: &Arc<dyn MultipartStore>,
        bucket: Option<&Arc<Bucket>>,
        path: &Path,
        retry_policy: &Arc<RetryPolicy>,
    ) -> Result<Box<dyn MultipartUpload>> {
        let known = bucket.and_then(|bucket| {
            let checksum = *bucket.checksums.of_parts.get()?;
            Some((bucket.checksums.client(checksum)? as Arc<dyn MultipartStore>, checksum))
        });
        let is_settled = bucket.is_none() || known.is_some();
        let (client, checksum) = known.unwrap_or((client.clone(), 0));
        let others = bucket.map(Arc::as_ref).filter(|_| !is_settled);
        let shared = Shared {
            target: Mutex::new(Target::begin(client, checksum, others, path).await?),
            bucket: bucket.cloned(),
            retry_policy: retry_policy.clone(),
            path: path.clone(),
            is_settled: is_settled.into(),
            done: Mutex::default(),
        };
        Ok(Box::new(Parts { shared: Arc::new(shared), begun: 0 }))
    }
}

impl Shared {
    fn target(&self) -> Target {
        lock(&self.target).clone()
    }

    async fn put_part(&self, index: usize, bytes: &PutPayload) -> Result<()> {
        let mut is_settled = self.is_settled.lock().await;
        let Some(bucket) = self.bucket.as_deref().filter(|_| !*is_settled) else {
            drop(is_settled);
            return self.send(index, bytes).await;
        };
        while let Err(error) = self.send(index, bytes).await {
            let refused = self.target();
            let next = refused.checksum + 1;
            let client = is_unsupported(&error).then(|| bucket.checksums.client(next)).flatten();
            let target = Target::begin(client.ok_or(error)?, next, Some(bucket), &self.path);
            let target = target.await?;
            *lock(&self.target) = target;
            // It has no parts, and a prune ends it if this fails.
            drop(refused.client.abort_multipart(&self.path, &refused.id).await);
        }
        *is_settled = true;
        bucket.checksums.of_parts.get_or_init(|| self.target().checksum);
        Ok(())
    }

    async fn send(&self, index: usize, bytes: &PutPayload) -> Result<()> {
        let (Target { client, id, .. }, mut attempts) = (self.target(), self.retry_policy.begin());
        loop {
            let error = match client.put_part(&self.path, &id, index, bytes.clone()).await {
                Ok(part) => {
                    lock(&self.done).insert(index, part);
                    return Ok(());
                }
                Err(error) => error,
            };
            if !attempts.go_on(&classify(self.path.as_ref(), &error)).await {
                return Err(error);
            }
        }
    }
}

#[async_trait]
impl MultipartUpload for Parts {
    fn put_part(&mut self, bytes: PutPayload) -> UploadPart {
        let (shared, index) = (self.shared.clone(), self.begun);
        self.begun += 1;
        async move { shared.put_part(index, &bytes).await }.boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        let parts = Vec::from_iter(lock(&self.shared.done).values().cloned());
        if parts.len() != self.begun {
            let source = "a part is missing".into();
            return Err(object_store::Error::Generic { store: "multipart", source });
        }
        let Target { client, id, .. } = self.shared.target();
        client.complete_multipart(&self.shared.path, &id, parts).await
    }

    async fn abort(&mut self) -> Result<()> {
        let Target { client, id, .. } = self.shared.target();
        client.abort_multipart(&self.shared.path, &id).await
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
