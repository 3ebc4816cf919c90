//! Names of objects in a store.
//!
//! ```text
//! vault                                    the root
//! c/<cluster>/commit/<era>/<20 digits>     the chain
//! c/<cluster>/seg|body|spill|page|ledger|report/<object id>
//! c/<cluster>/keys/<key>/<wrap>            and the same bytes again as
//! c/<cluster>/keys2/<key>/<wrap>
//! c/<cluster>/hint                         may be overwritten at any time, never trusted
//! c/<cluster>/status                       the same, sealed: the agent's status
//! c/<cluster>/replica                      empty; marks a store that an agent keeps as a replica
//! c/<cluster>/log/<epoch>/<20 digits>      the revision log
//! ```
//! Names contain only ids and numbers, and never a revision, a time or any content.

use super::{ClusterId, ObjectId, SealingKeyId, WrapId};
use crate::proto::ObjectKind;

/// Name of the vault's root object.
pub const ROOT_NAME: &str = "vault";
/// The folder of all clusters.
pub const CLUSTERS: &str = "c";
/// The folder of the marks of their fallback chains.
pub const FALLBACKS: &str = "relief";

/// `c/<cluster>/`: the folder of everything that belongs to one cluster.
pub(crate) fn cluster_prefix(cluster: ClusterId) -> String {
    format!("c/{cluster}/")
}

/// `c/<cluster>/commit/<era>/`: the commits of one era; names sort by number.
#[cfg(test)]
pub(crate) fn commit_prefix(cluster: ClusterId, era: u64) -> String {
    format!("c/{cluster}/commit/{era}/")
}

/// Name of a commit.
pub(crate) fn commit_name(cluster: ClusterId, era: u64, number: u64) -> String {
    format!("c/{cluster}/commit/{era}/{number:020}")
}

/// Era and number from the name of a commit of this cluster; `None` for any other name.
pub(crate) fn parse_commit_name(cluster: ClusterId, name: &str) -> Option<(u64, u64)> {
    let (era, number) =
        name.strip_prefix(&cluster_prefix(cluster))?.strip_prefix("commit/")?.split_once('/')?;
    let parsed = (era.parse().ok()?, number.parse().ok()?);
    // Other spellings of the same number (signs, missing zeroes) are not valid names.
    (commit_name(cluster, parsed.0, parsed.1) == name).then_some(parsed)
}

/// Name of an object with a random id; `None` for kinds with other names (commit, log, status).
pub fn object_name(cluster: ClusterId, kind: ObjectKind, id: ObjectId) -> Option<String> {
    let folder = match kind {
        ObjectKind::Segment => "seg",
        ObjectKind::Body => "body",
        ObjectKind::Page => "page",
        ObjectKind::Ledger => "ledger",
        ObjectKind::Spill => "spill",
        ObjectKind::Report => "report",
        ObjectKind::Files => "files",
        ObjectKind::Pack => "pack",
        ObjectKind::Unspecified | ObjectKind::Commit | ObjectKind::Log | ObjectKind::Status => {
            return None;
        }
    };
    Some(format!("c/{cluster}/{folder}/{id}"))
}

/// `c/<cluster>/keys` and `keys2`. Both have the same content, since everything sealed under a
/// sealing key depends on its wraps.
pub(crate) fn wrap_folders(cluster: ClusterId) -> [String; 2] {
    ["keys", "keys2"].map(|folder| format!("c/{cluster}/{folder}"))
}

/// Both names of a wrap of a sealing key.
pub(crate) fn wrap_names(cluster: ClusterId, key: SealingKeyId, wrap: WrapId) -> [String; 2] {
    wrap_folders(cluster).map(|folder| format!("{folder}/{key}/{wrap}"))
}

/// Name of the hint.
pub(crate) fn hint_name(cluster: ClusterId) -> String {
    format!("c/{cluster}/hint")
}

/// Name of the agent's status object.
pub(crate) fn status_name(cluster: ClusterId) -> String {
    format!("c/{cluster}/status")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::SeededEntropy;

    #[test]
    fn commit_names_are_read_back_and_sort_by_number() {
        let cluster = ClusterId::random(&mut SeededEntropy::new(1));
        let name = commit_name(cluster, 0, 17);
        assert_eq!(parse_commit_name(cluster, &name), Some((0, 17)));
        assert!(name < commit_name(cluster, 0, 100));
        assert_eq!(
            parse_commit_name(cluster, &commit_name(cluster, 3, u64::MAX)),
            Some((3, u64::MAX))
        );
        for other in ["17", "+0000000000000000017", "000000000000000000017", "", "x"] {
            let name = format!("{}{other}", commit_prefix(cluster, 0));
            assert_eq!(parse_commit_name(cluster, &name), None, "{other}");
        }
    }
}
