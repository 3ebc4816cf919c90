//! Versions of etcd, and which versions a rebuilt database must contain.
//!
//! A database contains two versions. `meta/storageVersion` is the version of the schema. etcd 3.5
//! doesn't write it and ignores it; later servers refuse one above their own version.
//! `cluster/clusterVersion` is the lowest version of all members. 3.6 and 3.7 panic if it is above
//! their own version; 3.5 reads it from the v2 store instead. A server raises both by itself. So a
//! rebuild writes the lower of the source's and the target's version for each, and no storage
//! version for 3.5. Tested with 3.5.35, 3.6.16 and 3.7.3, in all nine pairs.
//!
//! 3.4 treats both as 3.5 does. Its data is restored to all later versions, but not the reverse.

use std::fmt;
use std::str::FromStr;

/// A version without its patch number, which has no meaning in either bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EtcdVersion {
    /// 3.
    pub major: u16,
    /// 4 to 7 in versions that data directories can be written for.
    pub minor: u16,
}

/// etcd 3.4.
pub const V3_4: EtcdVersion = EtcdVersion { major: 3, minor: 4 };
/// etcd 3.5.
pub const V3_5: EtcdVersion = EtcdVersion { major: 3, minor: 5 };
/// etcd 3.6.
pub const V3_6: EtcdVersion = EtcdVersion { major: 3, minor: 6 };
/// etcd 3.7.
pub const V3_7: EtcdVersion = EtcdVersion { major: 3, minor: 7 };

/// The newest etcd whose data directories our server accepts. The server doesn't change the
/// versions in such a directory, so the etcd that wrote it can use it again.
pub const NEWEST_TAKEN_OVER: EtcdVersion = V3_7;

/// The versions in a rebuilt database. `None`: the key is absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TargetVersions {
    /// For `meta/storageVersion`.
    pub storage: Option<EtcdVersion>,
    /// For `cluster/clusterVersion`.
    pub cluster: Option<EtcdVersion>,
}

/// A version that can't be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// Not `major.minor` or `major.minor.patch`.
    #[error("{text:?} is not a version like 3.6.0")]
    Malformed {
        /// The text found.
        text: String,
    },
    /// The layout of this version's data directory is not known.
    #[error("cannot write a data directory for etcd {version}: only 3.4 to 3.7 are supported")]
    UnknownTarget {
        /// The target asked for.
        version: EtcdVersion,
    },
    /// The target is 3.4, and a later version wrote the data.
    #[error(
        "cannot restore data of etcd {}.{} for etcd 3.4: use etcd 3.5 or later, or a backup from \
         before the upgrade",
        data.major, data.minor
    )]
    DataTooNew {
        /// The version of the data.
        data: EtcdVersion,
    },
}

/// Whether `text` is a version below `limit`. An unknown version is not.
pub fn is_before(text: &str, limit: EtcdVersion) -> bool {
    text.parse().is_ok_and(|version: EtcdVersion| version < limit)
}

/// The warning about a server that is too old to be the target of a restore.
pub fn too_old_warning(server_version: &str) -> Option<String> {
    is_before(server_version, V3_4).then(|| {
        format!(
            "etcd {server_version} is not supported: its backups can be restored only for etcd 3.4 \
             or later"
        )
    })
}

impl EtcdVersion {
    /// Checks that data directories can be written for this version.
    ///
    /// # Errors
    /// [`VersionError::UnknownTarget`].
    pub fn check_target(self) -> Result<Self, VersionError> {
        let known = [V3_4, V3_5, V3_6, V3_7].contains(&self);
        if known { Ok(self) } else { Err(VersionError::UnknownTarget { version: self }) }
    }
}

impl TargetVersions {
    /// The versions to store for `target`, given those of the source.
    ///
    /// # Errors
    /// The target is not supported.
    pub fn plan(
        storage: Option<EtcdVersion>,
        cluster: Option<EtcdVersion>,
        target: EtcdVersion,
    ) -> Result<Self, VersionError> {
        target.check_target()?;
        let lower = |source: Option<EtcdVersion>| source.map(|version| version.min(target));
        let storage = lower(storage).filter(|version| *version >= V3_6);
        Ok(TargetVersions { storage, cluster: lower(cluster) })
    }
}

impl fmt::Display for EtcdVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.0", self.major, self.minor)
    }
}

impl FromStr for EtcdVersion {
    type Err = VersionError;

    /// Reads `3.6`, `3.6.16` and `3.6.0-rc.1`.
    fn from_str(text: &str) -> Result<Self, VersionError> {
        let malformed = || VersionError::Malformed { text: text.to_owned() };
        let core = text.split(['-', '+']).next().unwrap_or_default();
        let parts: Option<Vec<u16>> = core.split('.').map(|part| part.parse().ok()).collect();
        match parts.ok_or_else(malformed)?.as_slice() {
            [major, minor] | [major, minor, _] => Ok(EtcdVersion { major: *major, minor: *minor }),
            _ => Err(malformed()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_parsed_and_printed() {
        assert_eq!("3.6.16".parse(), Ok(V3_6));
        assert_eq!("3.7".parse(), Ok(V3_7));
        assert_eq!("3.7.0-rc.1".parse(), Ok(V3_7));
        assert_eq!(V3_5.to_string(), "3.5.0");
        for bad in ["", "3", "3.x", "3.6.1.2", "v3.6"] {
            assert!(bad.parse::<EtcdVersion>().is_err(), "{bad}");
        }
    }

    #[test]
    fn only_versions_before_3_4_are_too_old() {
        assert!(too_old_warning("3.3.25").is_some_and(|text| text.contains("3.3.25")));
        assert_eq!(["3.4.0", "3.10.1", ""].map(too_old_warning), [None, None, None]);
    }

    #[test]
    fn a_rebuild_stores_the_lower_of_two_versions() {
        let plan = |storage, cluster, target| TargetVersions::plan(storage, cluster, target);
        let versions = |storage, cluster| Ok(TargetVersions { storage, cluster });
        assert_eq!(plan(Some(V3_7), Some(V3_7), V3_6), versions(Some(V3_6), Some(V3_6)));
        assert_eq!(plan(Some(V3_7), Some(V3_7), V3_5), versions(None, Some(V3_5)));
        assert_eq!(plan(None, Some(V3_5), V3_7), versions(None, Some(V3_5)));
        assert_eq!(plan(Some(V3_6), None, V3_7), versions(Some(V3_6), None));
        let future = EtcdVersion { major: 3, minor: 8 };
        assert_eq!(plan(None, None, future), Err(VersionError::UnknownTarget { version: future }));
    }
}
