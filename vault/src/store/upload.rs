//! Uploads an object of unknown length with bounded memory.
//!
//! One part (8 MiB) is filled while at most two are being sent, over all uploads of a store. An
//! object shorter than one part is a single put. Nothing is visible before `finish` returns, and
//! `finish` returns only after the store has acknowledged the whole object. If the response to the
//! completion is lost, a HEAD request decides. An upload that fails or is dropped is also aborted
//! at the store, because S3 bills the parts of unfinished uploads until they are aborted.

use super::{Store, StoreError};
use bytes::{Bytes, BytesMut};
use object_store::{MultipartUpload, PutPayload};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};

/// Length of all parts except the last. S3 requires at least 5 MiB.
pub const PART_BYTES: usize = 8 << 20;
/// Time limit for aborting an upload at the store. A prune aborts what remains.
const ABORT_LIMIT: Duration = Duration::from_secs(30);

/// An upload in progress. If it is dropped without `finish`, nothing remains.
pub struct Upload {
    store: Store,
    name: String,
    filling: BytesMut,
    written: u64,
    multipart: Option<Box<dyn MultipartUpload>>,
    uploading: JoinSet<Result<(), StoreError>>,
}

impl std::fmt::Debug for Upload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Upload").field("name", &self.name).field("written", &self.written).finish()
    }
}

impl Upload {
    pub(super) fn new(store: Store, name: &str) -> Upload {
        Upload {
            store,
            name: name.to_owned(),
            filling: BytesMut::new(),
            written: 0,
            multipart: None,
            uploading: JoinSet::new(),
        }
    }

    /// Bytes passed in so far.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Adds bytes; waits while two parts are being sent. After an error the upload is aborted.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        let outcome = self.add(bytes).await;
        if outcome.is_err() {
            self.abort_parts().await;
        }
        outcome
    }

    /// Sends the remaining bytes and makes the object visible and durable.
    pub async fn finish(mut self) -> Result<(), StoreError> {
        let last = std::mem::take(&mut self.filling).freeze();
        if self.multipart.is_none() {
            return self.store.put(&self.name, last).await;
        }
        let outcome = self.end(last).await;
        match &outcome {
            Ok(()) => self.multipart = None,
            Err(_) => self.abort_parts().await,
        }
        outcome
    }

    /// Aborts the upload and removes its parts, if the store can be reached.
    pub async fn abort(mut self) {
        self.abort_parts().await;
    }

    async fn add(&mut self, mut bytes: &[u8]) -> Result<(), StoreError> {
        self.written += bytes.len() as u64;
        if self.filling.capacity() == 0 {
            // Reserved once and completely: growing by doubling would keep two copies. Untouched
            // pages use no memory.
            self.filling.reserve(PART_BYTES);
        }
        while !bytes.is_empty() {
            let room = PART_BYTES - self.filling.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.filling.extend_from_slice(now);
            bytes = later;
            if self.filling.len() == PART_BYTES {
                let part = std::mem::take(&mut self.filling).freeze();
                self.send(part).await?;
                self.filling.reserve(PART_BYTES);
            }
        }
        Ok(())
    }

    async fn send(&mut self, part: Bytes) -> Result<(), StoreError> {
        while let Some(done) = self.uploading.try_join_next() {
            self.part_result(done)?;
        }
        if self.multipart.is_none() {
            self.multipart = Some(self.store.begin_parts(&self.name).await?);
        }
        self.store.rate_limit.wait(part.len()).await;
        let permit = self.store.parts().clone().acquire_owned().await;
        let Some(multipart) = self.multipart.as_mut() else {
            return Err(self.upload_error("the upload was not started"));
        };
        let call = multipart.put_part(PutPayload::from(part));
        let (store, name) = (self.store.clone(), self.name.clone());
        self.uploading.spawn(async move {
            let _permit = permit;
            store.part_with_timeout(&name, call).await
        });
        Ok(())
    }

    async fn end(&mut self, last: Bytes) -> Result<(), StoreError> {
        if !last.is_empty() {
            self.send(last).await?;
        }
        while let Some(done) = self.uploading.join_next().await {
            self.part_result(done)?;
        }
        let policy = self.store.retry_policy.clone();
        let mut attempts = policy.begin();
        loop {
            let Some(multipart) = self.multipart.as_mut() else {
                return Err(self.upload_error("the upload was not started"));
            };
            let outcome = self.store.with_timeout(&self.name, multipart.complete()).await;
            let Err(error) = outcome else { return Ok(()) };
            // The completion may have taken effect although its response was lost.
            let there = match self.store.head(&self.name).await {
                Ok(info) if info.size_bytes == self.written => return Ok(()),
                other => other,
            };
            // If the store does not respond to this request either, more attempts are useless.
            let away = there.is_err_and(|error| error.is_temporary());
            if away || !attempts.go_on(&error).await {
                return Err(error);
            }
        }
    }

    async fn abort_parts(&mut self) {
        if let Some(ending) = self.start_abort() {
            // The task continues even if this future is dropped.
            let _ = ending.await;
        }
    }

    /// Aborts the upload at the store, in a separate task.
    fn start_abort(&mut self) -> Option<JoinHandle<()>> {
        let multipart = self.multipart.take()?;
        let runtime = Handle::try_current().ok()?;
        let mut uploading = std::mem::take(&mut self.uploading);
        let (store, name) = (self.store.clone(), self.name.clone());
        let ending = self.store.count_abort();
        Some(runtime.spawn(async move {
            let _ending = ending;
            // A part that arrives after the abort would remain in the store.
            uploading.shutdown().await;
            if tokio::time::timeout(ABORT_LIMIT, end_parts(&store, &name, multipart)).await.is_err()
            {
                tracing::warn!(name, "the next prune must remove the parts of a failed upload");
            }
        }))
    }

    fn part_result(
        &self,
        done: Result<Result<(), StoreError>, tokio::task::JoinError>,
    ) -> Result<(), StoreError> {
        match done {
            Ok(outcome) => outcome,
            Err(error) => Err(self.upload_error(&error.to_string())),
        }
    }

    fn upload_error(&self, detail: &str) -> StoreError {
        StoreError::Unreachable { name: self.name.clone(), detail: detail.to_owned() }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        drop(self.start_abort());
    }
}

async fn end_parts(store: &Store, name: &str, mut multipart: Box<dyn MultipartUpload>) {
    let mut attempts = store.retry_policy.begin();
    loop {
        match store.with_timeout(name, multipart.abort()).await {
            Ok(()) | Err(StoreError::NotFound { .. }) => return,
            Err(error) if attempts.go_on(&error).await => {}
            Err(error) => {
                tracing::warn!(%error, "the next prune must remove the parts of a failed upload");
                return;
            }
        }
    }
}
