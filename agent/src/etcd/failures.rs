//! Members whose snapshot stream failed. For a day they are asked last, and damage in their
//! database is an alarm.
//!
//! `Status` does not show these failures: a member answers it while a defragmentation blocks the
//! stream, and while a page of its database is damaged.

use serde::{Deserialize, Serialize};

/// How long a member is asked last. Then it can show that it works again.
const REMEMBERED_MS: i64 = 86_400_000;
/// A limit above the number of members of any cluster.
const MOST_MEMBERS: usize = 64;

/// A failed stream.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailedMember {
    /// The member's id in hex, because the number is too large for many JSON readers.
    pub member_id: String,
    /// Its endpoint.
    pub endpoint: String,
    /// The error.
    pub reason: String,
    /// When, milliseconds since 1970.
    pub at_ms: i64,
    /// Its database is damaged, so waiting does not help.
    #[serde(default)]
    pub damaged: bool,
}

impl FailedMember {
    /// Whether this is the failure of `member_id`.
    pub fn is(&self, member_id: u64) -> bool {
        self.member_id == format!("{member_id:x}")
    }

    /// An alarm if its database is damaged.
    pub fn alarm(&self) -> Option<String> {
        self.damaged.then(|| {
            format!(
                "member {} at {} gives no sound snapshot: {}; replace that member",
                self.member_id, self.endpoint, self.reason
            )
        })
    }
}

/// Adds the failures of a round. Removes old ones, and those of the member that gave a stream.
pub fn update(
    known: &mut Vec<FailedMember>,
    new: &[FailedMember],
    succeeded: Option<u64>,
    now_ms: i64,
) {
    known.retain(|one| {
        let is_old = !(0..REMEMBERED_MS).contains(&now_ms.saturating_sub(one.at_ms));
        let is_renewed = new.iter().any(|newer| newer.member_id == one.member_id);
        !is_old && !is_renewed && succeeded.is_none_or(|member_id| !one.is(member_id))
    });
    known.extend(new.iter().cloned());
    let excess = known.len().saturating_sub(MOST_MEMBERS);
    known.drain(..excess);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_kept_until_a_stream_succeeds_or_a_day_has_passed() {
        let failed = |member_id: u64, at_ms| FailedMember {
            member_id: format!("{member_id:x}"),
            at_ms,
            ..FailedMember::default()
        };
        let mut known = Vec::new();
        update(&mut known, &[failed(1, 1_000), failed(0xabc, 1_000)], None, 1_000);
        update(&mut known, &[failed(1, 2_000)], Some(7), 2_000);
        assert_eq!(known, [failed(0xabc, 1_000), failed(1, 2_000)]);
        update(&mut known, &[], Some(0xabc), 3_000);
        assert_eq!(known, [failed(1, 2_000)]);
        update(&mut known, &[], None, 2_000 + REMEMBERED_MS);
        assert!(known.is_empty());
        known.push(failed(1, 9_000));
        update(&mut known, &[], None, 8_000);
        assert!(known.is_empty(), "a failure that lies in the future is dropped");
    }
}
