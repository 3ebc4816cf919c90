//! Members whose snapshot stream failed. For a day they are asked last, and damage in their
//! database is an alarm.
//!
//! `Status` does not show these failures: a member answers it while a defragmentation blocks the
//! stream, and while a page of its database is damaged.
//!
//! A member that the majority has outvoted is listed too. It is never asked, and no time ends that.

use super::vote::{Ballot, Dissent};
use serde::{Deserialize, Serialize};

/// How long a member is asked last. Then it can show that it works again.
const REMEMBERED_MS: i64 = 86_400_000;
/// A limit above the number of members of any cluster.
const MOST_MEMBERS: usize = 64;

/// The reason that is recorded for each kind of dissent. The state file stores only the text.
const DISSENTS: [(Dissent, &str); 4] = [
    (Dissent::Silent, "it was silent when the others contradicted the vault"),
    (Dissent::Unordered, "it differs from the majority, and may have more revisions"),
    (Dissent::NotAhead, "it differs from the majority"),
    (Dissent::Ahead, "it differs from the majority, and had more revisions"),
];
pub(crate) const RUNBOOK: &str = "docs/runbooks/diverged-member.md";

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

    pub(crate) fn dissent(&self) -> Option<Dissent> {
        DISSENTS.iter().find(|(_, reason)| *reason == self.reason).map(|(dissent, _)| *dissent)
    }

    pub(crate) fn is_outvoted(&self) -> bool {
        self.dissent().is_some()
    }

    /// Whether a vote has found other data on it than on most members.
    pub fn has_diverged(&self) -> bool {
        self.dissent() > Some(Dissent::Silent)
    }

    /// Whether it is outvoted, but may have writes that the majority has lost.
    pub(crate) fn may_be_ahead(&self) -> bool {
        self.dissent().is_some_and(|dissent| dissent != Dissent::NotAhead)
    }

    /// An alarm if its database is damaged.
    pub fn alarm(&self) -> Option<String> {
        let FailedMember { member_id, endpoint, reason, damaged, .. } = self;
        let finding = match self.dissent() {
            None => format!("at {endpoint} gives no sound snapshot: {reason}; replace that member"),
            Some(Dissent::NotAhead) => format!(
                "at {endpoint} differs from the majority, and is not backed up; replace that \
                 member: {RUNBOOK}"
            ),
            Some(Dissent::Unordered | Dissent::Ahead) => format!(
                "at {endpoint} differs from the majority, and may have writes that the majority \
                 has lost; keep its data, and follow {RUNBOOK}"
            ),
            Some(Dissent::Silent) => format!(
                "gave no answer when the others contradicted the vault, and may have writes that \
                 the majority has lost; keep its data, and follow {RUNBOOK}"
            ),
        };
        damaged.then(|| format!("member {member_id} {finding}"))
    }
}

/// Records a vote against a member. A graver dissent that is already known stays, such as that the
/// member was ahead before the majority overtook it.
pub(crate) fn outvote(
    known: &mut Vec<FailedMember>,
    (id, endpoint): (u64, &str),
    dissent: Dissent,
    at_ms: i64,
) {
    if !known.iter().any(|one| one.is(id) && one.dissent() >= Some(dissent)) {
        let (member_id, endpoint) = (format!("{id:x}"), endpoint.to_owned());
        let reason = DISSENTS[dissent as usize].1.to_owned();
        let failed = FailedMember { member_id, endpoint, reason, at_ms, damaged: true };
        update(known, &[failed], None, at_ms);
    }
}

/// Forgets members that are no `voters` any more, and a vote against the only one that is left.
pub(crate) fn forget_replaced(known: &mut Vec<FailedMember>, voters: &[u64]) {
    known.retain(|one| match voters {
        [] => true,
        [_] if one.is_outvoted() => false,
        _ => voters.iter().any(|id| one.is(*id)),
    });
}

/// Records that every outvoted member may have writes that the majority has lost.
pub(crate) fn doubt_majority(known: &mut [FailedMember]) {
    for member in known.iter_mut().filter(|one| one.dissent() == Some(Dissent::NotAhead)) {
        DISSENTS[Dissent::Ahead as usize].1.clone_into(&mut member.reason);
    }
}

/// Forgets the voters that were silent during a refusal. One that is out of reach never votes.
pub(crate) fn forget_silent(known: &mut Vec<FailedMember>) {
    known.retain(|one| one.dissent() != Some(Dissent::Silent));
}

/// The ballots without those of `members`.
pub(crate) fn without(ballots: &[Ballot], members: &[FailedMember]) -> Vec<Ballot> {
    ballots.iter().filter(|ballot| !members.iter().any(|one| one.is(ballot.id))).cloned().collect()
}

/// Adds the failures of a backup. Removes old ones, and those of the member that gave a stream.
pub fn update(
    known: &mut Vec<FailedMember>,
    new: &[FailedMember],
    succeeded: Option<u64>,
    now_ms: i64,
) {
    known.retain(|one| {
        let is_old = !(0..REMEMBERED_MS).contains(&now_ms.saturating_sub(one.at_ms));
        let is_renewed = new.iter().any(|newer| newer.member_id == one.member_id);
        let is_over = is_old || succeeded.is_some_and(|member_id| one.is(member_id));
        !is_renewed && (one.is_outvoted() || !is_over)
    });
    known.extend(new.iter().cloned());
    let excess = known.len().saturating_sub(MOST_MEMBERS);
    known.drain(..excess);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_outlasts_any_clock_and_ends_with_the_member() {
        let mut known = Vec::new();
        for (dissent, _) in DISSENTS {
            outvote(&mut known, (1, "a"), dissent, 5);
            assert_eq!(known[0].dissent(), Some(dissent));
        }
        outvote(&mut known, (1, "a"), Dissent::NotAhead, 5);
        for clock_ms in [0, 2 * REMEMBERED_MS] {
            update(&mut known, &[], Some(1), clock_ms);
        }
        for (voters, stays) in [(&[][..], true), (&[1, 2], true), (&[1], false), (&[2, 3], false)] {
            let mut known = known.clone();
            forget_replaced(&mut known, voters);
            assert_eq!(known.iter().any(FailedMember::may_be_ahead), stays, "{voters:?}");
        }
    }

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
