//! Finds commits that are hidden in a versioned bucket.
//!
//! A create succeeds over a delete marker. So a user with the right to delete can also put other
//! bytes under a commit's name, and a plain listing does not show it. Commits are written once and
//! deleted only from the bottom. Therefore two things are always wrong in a chain:
//! - a name with two versions of different bytes: the older one is the masked original;
//! - a deleted name above an existing one.

use super::versions::ObjectVersion;
use super::{Store, StoreError};
use crate::format::{ClusterId, ROOT_NAME, parse_commit_name};
use std::collections::BTreeMap;

/// What to do about it.
pub(super) const ADVICE: &str = "somebody deleted or replaced commits: keep all versions, revoke \
    the credentials, and read the vault with --as-of TIME: docs/runbooks/stolen-credentials.md";

/// Number of findings that are printed.
const NAMED: usize = 8;

/// Checks every chain. Returns whether all are intact, and a description. `None`: the store lists
/// no versions of commits.
pub(super) async fn search(store: &Store) -> Result<Option<(bool, String)>, StoreError> {
    let Some(root) = store.versions(ROOT_NAME).await? else { return Ok(None) };
    let (mut commits, mut shown, mut findings) = (0, 0, Vec::new());
    if root.iter().any(|one| one.name == ROOT_NAME && one.is_latest && one.is_marker) {
        findings.push("a delete marker hides the vault's root".to_owned());
    }
    for cluster in store.folders("c").await? {
        let Ok(id) = cluster.parse() else { continue };
        let versions = store.versions(&format!("c/{cluster}/commit/")).await?.unwrap_or_default();
        let chain = Chain::new(id, &versions);
        commits += chain.commits.len();
        shown += chain.commits.values().filter(|versions| is_shown(versions)).count();
        findings.extend(chain.findings());
    }
    // One chain among others may have been removed on purpose.
    if shown == 0 && commits > 0 {
        findings.push(format!("delete markers hide all {commits} commits"));
    }
    if findings.is_empty() && commits == 0 {
        return Ok(None);
    }
    if findings.is_empty() {
        return Ok(Some((true, format!("{shown} commits, none masked or deleted out of order"))));
    }
    let more = findings.len().saturating_sub(NAMED);
    findings.truncate(NAMED);
    let more = if more == 0 { String::new() } else { format!("; and {more} more") };
    Ok(Some((false, format!("{}{more}", findings.join("; ")))))
}

/// The versions of each commit's name, newest first.
struct Chain<'a> {
    commits: BTreeMap<(u64, u64), Vec<&'a ObjectVersion>>,
}

impl Chain<'_> {
    fn new(cluster: ClusterId, versions: &[ObjectVersion]) -> Chain<'_> {
        let mut commits: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for version in versions {
            if let Some(place) = parse_commit_name(cluster, &version.name) {
                commits.entry(place).or_default().push(version);
            }
        }
        Chain { commits }
    }

    fn findings(&self) -> Vec<String> {
        let mut findings = Vec::new();
        let lowest = self.commits.iter().filter(|(_, versions)| is_shown(versions));
        let lowest: BTreeMap<u64, u64> =
            lowest.rev().map(|(&(era, number), _)| (era, number)).collect();
        for (&(era, number), versions) in &self.commits {
            let with_bytes: Vec<_> = versions.iter().filter(|one| !one.is_marker).collect();
            // Newest first. Some stores give times only in whole seconds.
            let original = with_bytes.iter().rev().find(|one| !one.is_latest);
            let newest = with_bytes.iter().find(|one| one.is_latest).or(with_bytes.first());
            if let Some(original) =
                original.filter(|it| newest.is_some_and(|new| !new.has_bytes_of(it)))
            {
                findings.push(format!(
                    "{}: its original, version {} of {}, is masked",
                    original.name,
                    original.id,
                    jiff::Timestamp::from_millisecond(original.modified_ms).unwrap_or_default()
                ));
            } else if !is_shown(versions) && lowest.get(&era).is_some_and(|&low| low < number) {
                findings.push(format!("{}: deleted above older commits", versions[0].name));
            }
        }
        findings
    }
}

/// Whether a plain listing shows the name.
fn is_shown(versions: &[&ObjectVersion]) -> bool {
    versions.iter().any(|one| one.is_latest && !one.is_marker)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{SeededEntropy, commit_name};

    fn version(cluster: ClusterId, number: u64, time: u8, what: &str) -> ObjectVersion {
        ObjectVersion {
            name: commit_name(cluster, 0, number),
            id: format!("id-{number}-{time}"),
            is_latest: what.contains("latest"),
            is_marker: what.contains("marker"),
            modified_ms: i64::from(time) * 1000,
            size_bytes: 1,
            tag: what.to_owned(),
        }
    }

    #[test]
    fn masked_and_deleted_commits_are_found_in_a_versioned_chain() {
        let cluster = ClusterId::random(&mut SeededEntropy::new(1));
        let of = |number, time, what| version(cluster, number, time, what);
        let mut chain =
            vec![of(1, 1, ""), of(1, 9, "latest marker"), of(2, 2, "latest"), of(3, 3, "latest")];
        assert_eq!(Chain::new(cluster, &chain).findings(), Vec::<String>::new());
        // Deleted at the top: the chain looks shorter than it was.
        chain.extend([of(4, 4, ""), of(4, 5, "latest marker")]);
        let found = Chain::new(cluster, &chain).findings();
        assert!(found.len() == 1 && found[0].contains("0004: deleted above"), "{found:?}");
        // Created again over its delete marker, also within the same second.
        for time in [5, 6] {
            chain.truncate(4);
            chain.extend([of(4, 5, ""), of(4, 5, "marker"), of(4, time, "latest")]);
            let found = Chain::new(cluster, &chain).findings();
            assert!(found.len() == 1 && found[0].contains("id-4-5"), "{found:?}");
        }
        let stranger = ClusterId::random(&mut SeededEntropy::new(2));
        assert!(Chain::new(stranger, &chain).commits.is_empty());
    }
}
