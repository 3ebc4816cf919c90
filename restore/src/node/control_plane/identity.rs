//! Whether a node's files may replace those that the vault has.
//!
//! A recovery takes each node's current version. So a node that was wiped, or that belongs to
//! another cluster by now, must not become that.

use holdfast_vault::proto::NodeFiles;

use super::certificate::Certificate;
use super::coverage::keys_of;
use super::files::{FileSet, Files};
use super::layout::{AUTHORITIES, Layout, server_token};
use holdfast_kube::encryption::Key;

/// What tells a cluster from another: the keys of its authority, or its token.
fn identity(node: &NodeFiles) -> Vec<Vec<u8>> {
    let files = FileSet::of(node);
    let layout = Layout::find(&files, &node.node);
    if let Some(name) = layout.distribution {
        return Vec::from_iter(files.content(&server_token(name)).map(|it| it.to_vec()));
    }
    let of_etcd = layout.etcd.as_ref().and_then(|etcd| etcd.client_files(&files));
    let paths = [format!("{}/ca.crt", layout.pki())].into_iter().chain(of_etcd.map(|[ca, ..]| ca));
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
        files.content(&format!("{}/etcd/peer.crt", Layout::find(&files, &node.node).pki()))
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
    let (was, is) = (Layout::find(&before, &old.node), Layout::find(&now, &new.node));
    let mut needed = Vec::from_iter(AUTHORITIES.map(|name| format!("{}/{name}", was.pki())));
    needed.extend(was.distribution.map(server_token));
    needed.extend(new.lacking().map(|it| it.path.clone()));
    let has = |files: &FileSet, path: &str| files.content(path).is_some_and(|it| !it.is_empty());
    needed.retain(|path| has(&before, path) && !has(&now, path));
    needed.extend(was.etcd.iter().filter(|_| is.etcd.is_none()).flat_map(|it| it.paths.clone()));
    let pods = was.pods.iter().filter(|(_, command)| {
        let programs = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
        programs.iter().any(|name| command.runs(name) && is.pod(name).is_none())
    });
    needed.extend(pods.map(|(path, _)| path.clone()));
    needed.retain(|path| !exclude.iter().any(|it| std::path::Path::new(path).starts_with(it)));
    needed
}
