//! Whether a control plane can be recovered from the vault alone, and if not, what is missing.

use holdfast_policies::health::{Check, Observation, Subject};
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::proto::{Facts, NodeFiles, Report};
use serde::Serialize;

use super::certificate;
use super::files::{FileSet, Files};
use super::layout::{AUTHORITIES, Layout, MANIFESTS, server_token};
use crate::support::text;
use holdfast_kube::encryption::{Key, keys_in};
use holdfast_kube::providers::Providers;

/// A certificate that ends within this time is reported.
const SOON_MS: i64 = 30 * 86_400_000;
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
        let mut nodes = StoredNodes::default();
        for object in chain.all_files() {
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
    matches!(error, ChainError::Store(error) if !error.is_loss())
}

/// The API server's keys in the files of a node.
pub fn keys_of(node: &NodeFiles) -> Vec<Key> {
    let files = FileSet::of(node);
    let path = Layout::find(&files, &node.node).encryption_file();
    path.and_then(|path| files.content(&path)).map(|it| keys_in(&it)).unwrap_or_default()
}

/// Looks for a key for each of `wanted` in all versions, from the newest on. Returns the keys, and
/// leaves in `wanted` what none of them fits.
///
/// # Errors
/// The store or the key service is away.
pub async fn find_keys<T>(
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
    /// The other files among what is missing, as far as their paths are known.
    #[serde(skip)]
    pub lacking_files: Vec<String>,
    /// The file that should have the API server's keys.
    #[serde(skip)]
    pub key_file: String,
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
    /// For a snapshot with these facts; `None` if it has neither Kubernetes data nor files. A drill
    /// has tried the stored keys on the values and gives the ids of those that are `lacking`; else
    /// their names count.
    pub async fn find(
        chain: &Chain,
        facts: &Facts,
        lacking: Option<Vec<String>>,
        now_ms: i64,
    ) -> Option<Coverage> {
        let stores_files = !chain.current_files().is_empty();
        if !facts.kubernetes && !stores_files {
            return None;
        }
        let (nodes, mut ids) = (StoredNodes::read(chain).await, facts.encryption_key_ids.clone());
        match lacking.filter(|_| stores_files) {
            Some(lacking) => ids = lacking,
            // A key that cannot be looked for counts as missing.
            None => drop(find_keys(chain, &mut ids, |key, id| key.has_id(id)).await),
        }
        Some(Coverage { stores_files, ..Coverage::judge(&nodes, facts, &ids, now_ms) })
    }

    /// `key_ids`: those that the data needs and that no stored file has.
    pub(super) fn judge(
        nodes: &StoredNodes,
        facts: &Facts,
        key_ids: &[String],
        now_ms: i64,
    ) -> Coverage {
        let mut found = Coverage::default();
        for (node, error) in &nodes.unreadable {
            found.missing.push(format!("the files of {node} ({error})"));
        }
        let read = |node| (node, FileSet::of(node), Layout::find(&FileSet::of(node), &node.node));
        let mut all: Vec<_> = nodes.current.iter().map(read).collect();
        let has_left = |layout: &Layout| {
            let name = layout.etcd.as_ref().and_then(|etcd| etcd.command.name());
            name.is_some_and(|name| facts.members.iter().all(|member| member.name != name))
        };
        if !all.iter().all(|it| has_left(&it.2)) {
            all.retain(|it| !has_left(&it.2));
        }
        for (node, files, layout) in &all {
            found.nodes.push(node.node.clone());

            let describe = |path, reason| format!("{path} of {} ({reason})", node.node);
            found.missing.extend(node.lacking().map(|it| describe(&it.path, &it.reason)));
            found.missing.extend(unusable_configuration(node, files, layout));
            found.expiring.extend(expiring(node, files, now_ms));
        }
        let kubeadm = all.iter().rfind(|it| it.2.api_server().is_some());
        let has_token = |(_, files, layout): &(_, FileSet, Layout)| {
            layout.distribution.is_some_and(|name| files.has(&server_token(name)))
        };
        if let Some((_, _, layout)) = kubeadm {
            let is_stacked = layout.etcd.as_ref().is_some_and(|etcd| etcd.unit.is_none());
            let needed = AUTHORITIES.iter().take(if is_stacked { 8 } else { 6 });
            let paths = needed.map(|name| format!("{}/{name}", layout.pki()));
            found.lacking_files.extend(paths.filter(|path| !all.iter().any(|it| it.1.has(path))));
            found.missing.extend(found.lacking_files.clone());
            found.key_file = layout.encryption_file().unwrap_or_default();
        } else if facts.kubernetes && !all.iter().any(has_token) {
            let what = "the CAs and the API server's manifest";
            found.missing.push(what.to_owned());
            let token = all.iter().find_map(|(_, _, layout)| layout.distribution).map(server_token);
            found.key_file = token.unwrap_or_else(|| format!("{MANIFESTS}/kube-apiserver.yaml"));
            found.lacking_files.push(found.key_file.clone());
        } else if all.iter().all(|it| it.2.is_empty()) {
            found.missing.push("the unit or the manifest of etcd".to_owned());
        }
        let uses_vault_key = |(node, _, layout): &(&NodeFiles, _, Layout)| {
            let path = layout.encryption_file();
            node.omitted.iter().any(|it| it.is_vault_key && Some(&it.path) == path.as_ref())
        };
        // k3s and rke2 keep these keys in etcd, under the token.
        if !all.iter().any(has_token) && !all.iter().any(uses_vault_key) {
            found.missing.extend(key_ids.iter().map(|id| format!("the API server's key {id}")));
            found.lacking_keys = key_ids.to_vec();
        }
        found.nodes.sort();
        found.expiring.sort();
        Coverage { recoverable: found.missing.is_empty(), ..found }
    }

    /// Adds what a drill has found by trying the keys. A stored key of the right name may have
    /// another secret.
    pub fn add_findings(&mut self, drill: &Report) {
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
        let missing = self.missing.join("; ");
        match (self.recoverable, self.stores_files) {
            (true, _) => format!(
                "can be recovered from the vault alone, with the files of {}",
                self.nodes.join(", ")
            ),
            (false, true) => {
                format!("cannot be recovered from the vault alone. It lacks {missing}")
            }
            (false, false) => format!(
                "cannot be recovered from the vault alone. It lacks {missing}: keep a copy, or add \
                 `controlPlane:` to agent.yaml"
            ),
        }
    }

    /// Whether it lacks something. Who stores no files has chosen to keep them elsewhere.
    pub fn is_incomplete(&self) -> bool {
        self.stores_files && !self.recoverable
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

    /// The same as observations. Certificates, and files below `excluded`, are only warnings.
    pub fn observations(&self, excluded: &[String], now_ms: i64) -> Vec<Observation> {
        let is_excluded = |path: &&String| {
            excluded.iter().any(|folder| std::path::Path::new(path).starts_with(folder))
        };
        let paths =
            self.lacking_files.iter().chain(self.lacking_keys.iter().map(|_| &self.key_file));
        let mut all = Vec::from_iter(
            self.problems(now_ms)
                .map(|text| Observation::failed(Check::Certificates, Subject::Cluster, text)),
        );
        if self.is_incomplete() && paths.filter(is_excluded).count() < self.missing.len() {
            all[0].check = Check::ControlPlane;
        } else if !self.stores_files {
            let text = "a recovery also needs the nodes' CAs and keys, which \
                        the vault does not hold";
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

/// A running API server does not notice a mistake in its file, but a recovered one does not start.
fn unusable_configuration(node: &NodeFiles, files: &FileSet, layout: &Layout) -> Option<String> {
    let path = layout.encryption_file()?;
    let fault = Providers::of(&files.content(&path)?).fault()?;
    Some(format!("a valid {path} of {} ({fault})", node.node))
}

fn expiring(node: &NodeFiles, files: &FileSet, now_ms: i64) -> Vec<Expiry> {
    let expiry = |path: &String| {
        let until_ms = certificate::in_file(files, path)?.until_ms;
        let (node, path) = (node.node.clone(), path.clone());
        (until_ms < now_ms + SOON_MS).then_some(Expiry { until_ms, node, path })
    };
    files.0.keys().filter_map(expiry).collect()
}
