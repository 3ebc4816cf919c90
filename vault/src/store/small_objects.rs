//! Keeps small objects in memory, so that a command asks a remote store for each of them once.
//!
//! Only bytes with the digest that the chain names are kept. So nothing that is kept can be out of
//! date, but its later loss goes unnoticed: this is not for a daemon.

use super::Store;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

/// Up to this length, a whole object takes no longer than a part of it.
const SMALL_BYTES: u64 = 64 << 10;
const MAX_OBJECTS: usize = 256;

/// A request that several readers wait for; `None`: it has failed.
pub(crate) type Fetch<T> = Shared<BoxFuture<'static, Option<T>>>;

/// The objects by name.
pub(super) type SmallObjects = Arc<Mutex<HashMap<String, Fetch<Bytes>>>>;

impl Store {
    /// Makes a remote store keep the small objects that readers of a vault ask for. Such readers
    /// also take log objects from bundles, so this is not for a drill.
    #[must_use]
    pub fn keeping_small_objects(self) -> Store {
        Store { small_objects: self.directory.is_none().then(Arc::default), ..self }
    }

    pub(crate) fn keeps_small_objects(&self) -> bool {
        self.small_objects.is_some()
    }

    /// Fetches a small object, unless that was done before, and says whether it is kept. Then
    /// reads of it need no request. `size_bytes` is 0 if it is not known.
    pub(crate) async fn keep(&self, name: &str, size_bytes: u64, sha256: &Bytes) -> bool {
        let fetch = {
            let Some(all) = self.small_objects.as_ref().filter(|_| size_bytes <= SMALL_BYTES)
            else {
                return false;
            };
            let mut all = all.lock().unwrap_or_else(PoisonError::into_inner);
            if all.len() >= MAX_OBJECTS && !all.contains_key(name) {
                return false;
            }
            let (store, own) = (Store { small_objects: None, ..self.clone() }, name.to_owned());
            let sha256 = sha256.clone();
            let fetch = async move {
                let bytes = store.get(&own, SMALL_BYTES).await.ok()?;
                // A copy, because the response may lie in a larger buffer.
                (crate::format::sha256(&bytes)[..] == sha256[..])
                    .then(|| Bytes::copy_from_slice(&bytes))
            };
            all.entry(name.to_owned()).or_insert_with(|| fetch.boxed().shared()).clone()
        };
        fetch.await.is_some()
    }

    pub(super) fn kept(&self, name: &str) -> Option<Bytes> {
        let all = self.small_objects.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(name)?.peek()?.clone()
    }
}
