//! Finds the keys with which the API server encrypted values: in a file, or in the nodes' files
//! that the vault has.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use holdfast_kube::Keyring;
use holdfast_kube::encryption::{Key, Plugin, keys_in};
use holdfast_kube::key_ids::key_id;
use holdfast_kube::keyring::{Answer, PluginError, Plugins, Wrapped};
use holdfast_policies::document::{LONGEST_BYTES, read_document};
use holdfast_vault::chain::Chain;
use holdfast_vault::keys::{Encrypted, KmsConfig, KmsService, ServiceError};
use tokio::runtime::Handle;
use zeroize::Zeroizing;

use crate::node::control_plane::coverage::{StoredNodes, find_keys, keys_of};

/// Makes the client of a KMS plugin. The vault crate knows plugins only as a trait.
pub type ConnectKms = Arc<dyn Fn(&KmsConfig) -> Arc<dyn KmsService> + Send + Sync>;

/// The most searches through the vault's earlier files. One name can stand for several keys.
const MOST_SEARCHES: usize = 32;

/// An EncryptionConfiguration cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use the API server's encryption configuration {path}: {reason}")]
pub struct KeyFileError {
    path: PathBuf,
    reason: String,
}

/// The keys in an API server's EncryptionConfiguration. Call it inside the runtime.
///
/// # Errors
/// The file cannot be read, or is something else.
pub fn from_file(path: &Path, connect: &ConnectKms) -> Result<Keyring, KeyFileError> {
    Ok(from_content(&read_file(path)?, Some(connect)))
}

/// The same from what [`read_file`] gave. Without `connect`, no plugin is asked.
pub(crate) fn from_content(content: &[u8], connect: Option<&ConnectKms>) -> Keyring {
    Keyring::new(keys_in(content), connect.map(Connected::with))
}

/// The content of an EncryptionConfiguration.
///
/// # Errors
/// The file cannot be read, or is something else.
pub fn read_file(path: &Path) -> Result<Zeroizing<Vec<u8>>, KeyFileError> {
    let wrong = |reason: String| KeyFileError { path: path.to_owned(), reason };
    let mut content = Zeroizing::new(Vec::with_capacity(64 << 10));
    let read = |file: std::fs::File| file.take(LONGEST_BYTES + 1).read_to_end(&mut content);
    std::fs::File::open(path).and_then(read).map_err(|error| wrong(error.to_string()))?;
    let document = read_document(&content).map_err(|error| wrong(error.to_string()))?;
    if document.root.field("kind").scalar() != Some("EncryptionConfiguration") {
        return Err(wrong("its kind is not EncryptionConfiguration".to_owned()));
    }
    Ok(content)
}

/// The keys that a recovery would have: those in the nodes' current files and, for a value that
/// these do not open, those in earlier ones. Nothing is read until a value is encrypted. Call it
/// inside a runtime with several threads.
pub fn from_vault<'a>(chain: &Chain, connect: impl Into<Option<&'a ConnectKms>>) -> Keyring {
    let (chain, runtime) = (chain.clone(), Handle::current());
    let searches = Mutex::new(Searches::default());
    let more = move |key: &[u8], value: &[u8]| {
        let mut searches = searches.lock().unwrap_or_else(PoisonError::into_inner);
        searches.next(&chain, &runtime, key, value)
    };
    Keyring::new(Vec::new(), connect.into().map(Connected::with)).with_more(Box::new(more))
}

#[derive(Default)]
struct Searches {
    count: usize,
    /// The ids of values for which the vault has nothing more.
    exhausted: BTreeSet<Option<String>>,
}

impl Searches {
    fn next(&mut self, chain: &Chain, runtime: &Handle, key: &[u8], value: &[u8]) -> Vec<Key> {
        let id = key_id(value);
        if self.count >= MOST_SEARCHES || self.exhausted.contains(&id) {
            return Vec::new();
        }
        self.count += 1;
        let (is_first, opens) = (self.count == 1, |it: &Key| it.opens(key, value));
        let keys = wait(runtime, async || {
            let mut keys = Vec::new();
            if is_first {
                keys.extend(StoredNodes::read(chain).await.current.iter().rev().flat_map(keys_of));
            }
            if !keys.iter().any(opens) {
                match find_keys(chain, &mut vec![()], |it, ()| opens(it)).await {
                    Ok(found) => keys.extend(found),
                    // The value then stays unreadable, which its reader reports.
                    Err(error) => tracing::info!(%error, "cannot read the nodes' earlier files"),
                }
            }
            keys
        });
        // A plugin is known by its name alone, so a second search would find the same one.
        if !keys.iter().any(|it| it.plugin.is_none() && opens(it)) {
            self.exhausted.insert(id);
        }
        keys
    }
}

/// Runs async code to its end from any thread, also from one of the runtime's.
fn wait<T: Send>(runtime: &Handle, work: impl AsyncFnOnce() -> T + Send) -> T {
    let done = std::thread::scope(|scope| scope.spawn(|| runtime.block_on(work())).join());
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

struct Connected {
    connect: ConnectKms,
    runtime: Handle,
}

impl Connected {
    fn with(connect: &ConnectKms) -> Arc<dyn Plugins> {
        Arc::new(Connected { connect: connect.clone(), runtime: Handle::current() })
    }
}

impl Plugins for Connected {
    fn decrypt(&self, plugin: &Plugin, wrapped: &Wrapped) -> Answer {
        let (Plugin { name, endpoint, timeout }, wrapped) = (plugin.clone(), wrapped.clone());
        let Wrapped { key_id, ciphertext, annotations } = wrapped;
        let answer = wait(&self.runtime, async || {
            let service = (self.connect)(&KmsConfig { name, endpoint, timeout });
            service.decrypt("holdfast", &Encrypted { ciphertext, key_id, annotations }).await
        });
        answer.map_err(|error| match error {
            ServiceError::Unavailable { .. } => PluginError::Away(error.to_string()),
            ServiceError::Refused { detail } | ServiceError::Protocol { detail } => {
                PluginError::Refused(detail)
            }
        })
    }
}
