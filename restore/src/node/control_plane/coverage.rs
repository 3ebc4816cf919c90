//! The nodes' files in a vault, and the answer to whether they are enough for a recovery. The
//! recovery's planner works that answer out, in `recover::rehearsal`.
//!
//! The answer cannot know of an API server that has neither an agent nor a member, nor of changes
//! on a node whose agent is stopped; for etcd under systemd it assumes the old IP addresses.

use holdfast_policies::health::{Check, Observation, Subject};
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::proto::{NodeFiles, Report};
use serde::Serialize;

use super::files::{FileSet, Files};
use super::layout::Layout;
use crate::support::text;
use holdfast_kube::encryption::{Key, keys_in};

/// The most earlier versions that are searched for a key.
const MOST_VERSIONS: usize = 1_024;

/// The files of all nodes in a vault.
#[derive(Debug, Clone, Default)]
pub struct StoredNodes {
    /// The current version of each node, the one that was stored last at the end.
    pub current: Vec<NodeFiles>,
    /// The nodes whose current version cannot be read, and why.
    pub unreadable: Vec<(String, String)>,
}

impl StoredNodes {
    /// Reads them.
    pub async fn read(chain: &Chain) -> StoredNodes {
        let mut nodes = StoredNodes::default();
        let listed = chain.current_files();
        let reads = listed.iter().map(|(_, object)| chain.read_files(object));
        for ((node, _), read) in listed.iter().zip(futures::future::join_all(reads).await) {
            match read {
                Ok(files) => nodes.current.push(files),
                Err(error) => nodes.unreadable.push(((*node).to_owned(), error.to_string())),
            }
        }
        nodes
    }

    /// Like [`StoredNodes::read`], but an earlier version takes the place of an unreadable one.
    ///
    /// # Errors
    /// The store is away.
    pub async fn usable(chain: &Chain) -> Result<StoredNodes, ChainError> {
        let mut nodes = StoredNodes::read(chain).await;
        if !nodes.unreadable.is_empty() {
            let is_wanted = |it: &NodeFiles| nodes.unreadable.iter().any(|own| own.0 == it.node);
            let earlier = StoredNodes::newest(chain, is_wanted).await?;
            nodes.current.splice(..0, earlier.current);
        }
        Ok(nodes)
    }

    /// Of each node, the newest kept version that can be read and passes a test.
    ///
    /// # Errors
    /// The store is away.
    pub async fn newest(
        chain: &Chain,
        test: impl Fn(&NodeFiles) -> bool,
    ) -> Result<StoredNodes, ChainError> {
        StoredNodes::search(chain, test, usize::MAX).await
    }

    /// The same for the first node that has such a version. No older version is read.
    ///
    /// # Errors
    /// The store is away.
    pub async fn first(
        chain: &Chain,
        test: impl Fn(&NodeFiles) -> bool,
    ) -> Result<StoredNodes, ChainError> {
        StoredNodes::search(chain, test, 1).await
    }

    async fn search(
        chain: &Chain,
        test: impl Fn(&NodeFiles) -> bool,
        limit: usize,
    ) -> Result<StoredNodes, ChainError> {
        let mut nodes = StoredNodes::default();
        for object in chain.all_files() {
            if nodes.current.len() == limit {
                break;
            }
            match chain.read_files(object).await {
                Ok(it) if !test(&it) => {}
                Ok(it) if nodes.current.iter().any(|known| known.node == it.node) => {}
                Ok(it) => nodes.current.insert(0, it),
                Err(error) if is_away(&error) => return Err(error),
                Err(error) => nodes.unreadable.push(("a node".to_owned(), error.to_string())),
            }
        }
        Ok(nodes)
    }
}

fn is_away(error: &ChainError) -> bool {
    matches!(error, ChainError::Store(error) if !error.is_lost_or_unavailable())
}

/// The API server's keys in the files of a node.
pub fn keys_of(node: &NodeFiles) -> Vec<Key> {
    let files = FileSet::of(node);
    let path = Layout::of(node).encryption_file();
    path.and_then(|path| files.content(&path)).map(|it| keys_in(&it)).unwrap_or_default()
}

/// Looks for a key for each of `wanted` in all versions, from the newest on. Returns the keys, and
/// leaves in `wanted` what none of them fits.
///
/// # Errors
/// The store or the KMS is away.
pub(crate) async fn find_keys<T>(
    chain: &Chain,
    wanted: &mut Vec<T>,
    fits: impl Fn(&Key, &T) -> bool,
) -> Result<Vec<Key>, ChainError> {
    let mut found = Vec::new();
    for object in chain.all_files().into_iter().take(MOST_VERSIONS) {
        if wanted.is_empty() {
            break;
        }
        let keys = match chain.read_files(object).await {
            Err(error) if is_away(&error) => return Err(error),
            read => read.map(|node| keys_of(&node)).unwrap_or_default(),
        };
        for key in keys {
            let before = wanted.len();
            wanted.retain(|one| !fits(&key, one));
            found.extend((wanted.len() < before).then_some(key));
        }
    }
    Ok(found)
}

/// The answer for one state of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Coverage {
    /// Whether the vault, its keys and access to the store are enough.
    pub recoverable: bool,
    /// Whether the vault has the current files of any node.
    pub stores_files: bool,
    /// The nodes whose files are stored.
    pub nodes: Vec<String>,
    /// What a recovery would lack.
    pub missing: Vec<String>,
    /// The certificates that have expired, or will within 30 days.
    pub expiring: Vec<Expiry>,
    /// The ids of the API server's keys among what is missing.
    #[serde(skip)]
    pub lacking_keys: Vec<String>,
    /// What else it would need: files that are kept elsewhere on purpose, and those of members
    /// without an agent. That is no alarm.
    pub not_covered: Vec<String>,
}

/// A certificate that ends.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Expiry {
    /// When, milliseconds since 1970.
    pub until_ms: i64,
    /// Its node.
    pub node: String,
    /// Its file.
    pub path: String,
}

impl Coverage {
    /// Adds what a drill has found by trying the keys. A stored key of the right name may have
    /// another secret.
    pub(crate) fn add_findings(&mut self, drill: &Report) {
        let is_new = |id: &&String| self.stores_files && !self.lacking_keys.contains(id);
        for id in Vec::from_iter(drill.lacking_key_ids.iter().filter(is_new)) {
            self.lacking_keys.push(id.clone());
            self.missing.push(format!(
                "the API server's key {id}, as the last drill has found (`holdfast drill` tries again)"
            ));
            self.recoverable = false;
        }
    }

    /// The answer as a sentence.
    pub fn summary(&self) -> String {
        let missing = [&self.missing[..], &self.not_covered].concat().join("; ");
        match (self.recoverable, self.stores_files) {
            (true, _) => format!(
                "can be recovered from the vault alone, with the files of {}",
                self.nodes.join(", ")
            ),
            (false, true) if self.missing.is_empty() => {
                format!("needs the vault, and also {missing}")
            }
            (false, true) => {
                format!("cannot be recovered from the vault alone. It lacks {missing}")
            }
            (false, false) => format!(
                "cannot be recovered from the vault alone. It lacks {missing}, so only etcd's data is \
                 covered: keep a copy or, on kubeadm, k3s and rke2, add `controlPlane:` to agent.yaml"
            ),
        }
    }

    /// Whether it lacks something. Who stores no files has chosen to keep them elsewhere.
    pub fn is_incomplete(&self) -> bool {
        self.stores_files && !self.missing.is_empty()
    }

    /// What needs attention.
    pub fn problems(&self, now_ms: i64) -> impl Iterator<Item = String> {
        let missing = format!(
            "the control plane {}. Let an agent store that; or remove `controlPlane:` from \
             agent.yaml and run `holdfast files forget NODE` for each node",
            self.summary()
        );
        self.is_incomplete().then_some(missing).into_iter().chain(self.expiry(now_ms))
    }

    /// The same as observations. Certificates are only warnings.
    pub fn observations(&self, now_ms: i64) -> Vec<Observation> {
        let mut all = Vec::from_iter(
            self.problems(now_ms)
                .map(|text| Observation::failed(Check::Certificates, Subject::Cluster, text)),
        );
        if self.is_incomplete() {
            all[0].check = Check::ControlPlane;
        } else if !self.stores_files {
            let text = "a recovery also needs the nodes' CAs and keys, which \
                        the vault does not hold";
            all.push(Observation::unknown(Check::ControlPlane, Subject::Cluster, text));
        } else if !self.recoverable {
            let text = format!("a recovery {}", self.summary());
            all.push(Observation::unknown(Check::ControlPlane, Subject::Cluster, text));
        }
        all
    }

    /// A sentence about the certificates that end, if there are any.
    pub fn expiry(&self, now_ms: i64) -> Option<String> {
        let Expiry { until_ms, node, path } = self.expiring.first()?;
        let verb = if *until_ms > now_ms { "expires" } else { "expired" };
        let more = match self.expiring.len() - 1 {
            0 => String::new(),
            more => format!(", and {more} more within 30 days"),
        };
        Some(format!("the certificate {path} of {node} {verb} {}{more}", text::time(*until_ms)))
    }
}
