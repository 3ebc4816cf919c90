//! Whether a node's files may replace those that the vault has.
//!
//! A recovery takes each node's current version. So a node that was wiped, or that belongs to
//! another cluster by now, must not become that.

use holdfast_vault::proto::NodeFiles;

use super::certificate::Certificate;
use super::coverage::keys_of;
use super::exclude::is_excluded;
use super::files::{FileSet, Files};
use super::layout::{AUTHORITIES, Etcd, KUBERNETES, Layout};
use holdfast_kube::encryption::Key;

/// What tells a cluster from another: the keys of its authority, or its token.
fn identity(node: &NodeFiles) -> Vec<Vec<u8>> {
    let files = FileSet::of(node);
    let layout = Layout::of(node);
    if let Some(token) = layout.token() {
        return Vec::from_iter(files.content(&token).map(|it| it.to_vec()));
    }
    let paths = layout.ca_files(&files).into_iter();
    let all = paths.flat_map(|path| Certificate::all_in(&files.content(&path).unwrap_or_default()));
    all.map(|it| it.public_key).collect()
}

/// Whether two nodes have an authority in common, or neither has any.
pub fn is_same_cluster(one: &NodeFiles, other: &NodeFiles) -> bool {
    let (one, other) = (identity(one), identity(other));
    one.iter().any(|key| other.contains(key)) || one.is_empty() && other.is_empty()
}

/// Whether both are of one machine. Without its manifest, a node goes by its host name.
pub fn is_same_node(one: &NodeFiles, other: &NodeFiles) -> bool {
    let peer = |node: &NodeFiles| {
        let files = FileSet::of(node);
        files.content(&format!("{}/etcd/peer.crt", Layout::of(node).pki()))
    };
    one.node == other.node || peer(one).is_some_and(|it| Some(it) == peer(other))
}

/// The id of a key of the API server that has got another secret. What it has encrypted would be
/// lost with `old`.
pub fn overwritten_key(old: &NodeFiles, new: &NodeFiles) -> Option<String> {
    let now = keys_of(new);
    let is_overwritten = |key: &Key| !now.contains(key) && now.iter().any(|it| it.id == key.id);
    keys_of(old)
        .into_iter()
        .find(is_overwritten)
        .filter(|_| is_same_cluster(old, new))
        .map(|it| it.id)
}

/// What a recovery needs and `old` has, but `new` does not. `exclude` is left out on purpose.
pub fn lost_files(old: &NodeFiles, new: &NodeFiles, exclude: &[String]) -> Vec<String> {
    let (before, now) = (FileSet::of(old), FileSet::of(new));
    let (was, is) = (Layout::of(old), Layout::of(new));
    let mut needed = Vec::from_iter(AUTHORITIES.map(|name| format!("{}/{name}", was.pki())));
    needed.extend(new.lacking().map(|it| it.path.clone()));
    let has = |files: &FileSet, path: &str| files.content(path).is_some_and(|it| !it.is_empty());
    let has_token = is.token().is_some_and(|path| has(&now, &path));
    needed.extend(was.token().filter(|_| !has_token));
    needed.retain(|path| has(&before, path) && !has(&now, path));
    let is_lost = |old: &&Etcd| {
        is.etcd.as_ref().is_none_or(|new| old.is_configured() && !new.is_configured())
    };
    let settings = was.etcd.iter().filter(is_lost).flat_map(|etcd| etcd.paths.clone());
    needed.extend(settings.filter(|path| before.content(path) != now.content(path)));
    let pods = was.pods.iter().filter(|(_, command)| {
        KUBERNETES.iter().any(|name| command.runs(name) && is.pod(name).is_none())
    });
    needed.extend(pods.map(|(path, _)| path.clone()));
    needed.retain(|path| !is_excluded(path, exclude) && !new.excluded.contains(path));
    needed.sort();
    needed.dedup();
    needed
}
