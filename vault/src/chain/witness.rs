//! A chain's head remembered outside of the store: era, number and digest.
//!
//! The chain itself shows if a commit in its middle was removed or changed, but not if the store
//! returns an old head. A remembered head shows that: a lower head, or another commit with its
//! number, is an error. The file is replaced as a whole and is on disk before `save` returns.

use super::state::Digest;
use crate::format::hex;
use serde::{Deserialize, Serialize};

/// A head that was seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Witness {
    /// The vault's cluster, 32 hex digits.
    pub cluster: String,
    /// Its era.
    pub era: u64,
    /// Its number.
    pub number: u64,
    /// SHA-256 of the commit object as stored, 64 hex digits.
    pub sha256: String,
    /// The highest revision that etcd is known to have served at that time.
    #[serde(default)]
    pub high_water_revision: i64,
}

/// How a store's chain compares with a remembered head.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WitnessResult {
    /// The chain is at or above it, and its commit is unchanged as far as it still exists.
    Matches,
    /// Not decided yet: read the commit with this number and compare its digest.
    CheckCommit(u64),
    /// The store's head is older.
    Behind,
    /// Another commit has the remembered number.
    Replaced,
}

impl Witness {
    /// For a head.
    pub fn new(cluster: String, era: u64, number: u64, sha256: &Digest, revision: i64) -> Witness {
        Witness { cluster, era, number, sha256: hex(sha256), high_water_revision: revision }
    }

    /// Compares with a chain whose head is (era, number, digest) and whose lowest commit is
    /// `floor`.
    pub(crate) fn compare_head(
        &self,
        era: u64,
        number: u64,
        sha256: &Digest,
        floor: u64,
    ) -> WitnessResult {
        if (era, number) < (self.era, self.number) {
            WitnessResult::Behind
        } else if (era, number) == (self.era, self.number) {
            self.compare_commit(sha256)
        } else if era == self.era && self.number >= floor {
            WitnessResult::CheckCommit(self.number)
        } else {
            WitnessResult::Matches
        }
    }

    /// Compares with the commit that has the remembered number.
    pub(crate) fn compare_commit(&self, sha256: &Digest) -> WitnessResult {
        if self.sha256 == hex(sha256) { WitnessResult::Matches } else { WitnessResult::Replaced }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_head_and_a_replaced_commit_are_detected() {
        let witness = Witness::new("c".into(), 0, 10, &[1; 32], 5);
        assert_eq!(witness.compare_head(0, 9, &[1; 32], 1), WitnessResult::Behind);
        assert_eq!(witness.compare_head(0, 10, &[1; 32], 1), WitnessResult::Matches);
        assert_eq!(witness.compare_head(0, 10, &[2; 32], 1), WitnessResult::Replaced);
        assert_eq!(witness.compare_head(0, 12, &[2; 32], 1), WitnessResult::CheckCommit(10));
        assert_eq!(witness.compare_head(0, 500, &[2; 32], 11), WitnessResult::Matches);
        assert_eq!(witness.compare_head(1, 5, &[2; 32], 1), WitnessResult::Matches);
    }
}
