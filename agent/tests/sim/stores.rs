//! A store, as one process reaches it.

use super::Trace;
use super::schedule::Outage;
use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::BoxStream;
use holdfast_vault::store::faults::{FlakyNetwork, FlakyNetworkOptions, turns};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// One process's connection to a store.
#[derive(Debug)]
pub(super) struct Line {
    store: Arc<dyn ObjectStore>,
    network: FlakyNetwork,
    is_read_only: AtomicBool,
    delay_ms: u64,
    trace: Trace,
}

impl Line {
    pub(super) fn new(
        store: &Arc<dyn ObjectStore>,
        trace: &Trace,
        delay_ms: u64,
        seed: u64,
    ) -> Line {
        let network = FlakyNetwork::new(store.clone(), FlakyNetworkOptions::RELIABLE, seed);
        let is_read_only = AtomicBool::new(false);
        Line { store: store.clone(), network, is_read_only, delay_ms, trace: trace.clone() }
    }

    pub(super) fn set(&self, outage: Option<Outage>) {
        let sound =
            FlakyNetworkOptions { delay_ms: self.delay_ms, ..FlakyNetworkOptions::RELIABLE };
        let down = FlakyNetworkOptions { lose_request: 1000, lose_answer: 1000, ..sound };
        self.is_read_only.store(outage == Some(Outage::ReadOnly), Ordering::Relaxed);
        self.network.set(match outage {
            None | Some(Outage::ReadOnly) => sound,
            Some(Outage::Refuses) => down,
            Some(Outage::Hangs) => FlakyNetworkOptions { delay_ms: 60_000, ..down },
            Some(Outage::Flaky) => {
                let late = FlakyNetworkOptions { late: 200, long_delay_ms: 20_000, ..sound };
                FlakyNetworkOptions { lose_request: 200, lose_answer: 200, ..late }
            }
        });
    }

    /// The threads that read a snapshot's frames take no turns, so they get their answers at once.
    fn to(&self, request: impl std::hash::Hash) -> &dyn ObjectStore {
        if !turns::has_turn() {
            return &self.store;
        }
        self.trace.add(request);
        &self.network
    }

    fn writing(&self, request: impl std::hash::Hash) -> Result<&dyn ObjectStore> {
        if self.is_read_only.load(Ordering::Relaxed) {
            let source = std::io::Error::from(std::io::ErrorKind::ReadOnlyFilesystem).into();
            return Err(Error::Generic { store: "simulated", source });
        }
        Ok(self.to(request))
    }
}

impl std::fmt::Display for Line {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.store.fmt(f)
    }
}

#[async_trait]
impl ObjectStore for Line {
    async fn put_opts(&self, to: &Path, bytes: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.writing(("put", to))?.put_opts(to, bytes, how).await
    }

    async fn put_multipart_opts(
        &self,
        to: &Path,
        how: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.writing(("upload", to))?.put_multipart_opts(to, how).await
    }

    async fn get_opts(&self, from: &Path, how: GetOptions) -> Result<GetResult> {
        self.to(("get", from)).get_opts(from, how).await
    }

    fn delete_stream(
        &self,
        names: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        match self.writing("delete") {
            Ok(store) => store.delete_stream(names),
            Err(error) => futures::stream::iter([Err(error)]).boxed(),
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.to(("list", prefix)).list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.to(("folders", prefix)).list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, how: CopyOptions) -> Result<()> {
        self.writing(("copy", to))?.copy_opts(from, to, how).await
    }
}
