//! Decides which voters have the majority's data. No input or output happens here.
//!
//! A linearizable read never gives a lower revision than an earlier one, whichever member answers.
//! So reads can prove a difference at almost no cost. Only equal hashes prove agreement.

use holdfast_vault::proto::HashKv;

/// What one voter has answered.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ballot {
    pub(crate) id: u64,
    /// The revision of each pass of linearizable reads. A pass begins when the previous one ends.
    pub(crate) revisions: Vec<i64>,
    pub(crate) hash: Option<HashKv>,
}

/// Why a voter is outside the majority. A finding replaces only one of an earlier variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Dissent {
    /// It gave no answer when the others contradicted the vault.
    Silent,
    /// It differs, and writes during the vote hid which side has more revisions.
    Unordered,
    /// It differs, and has no more revisions than the majority.
    NotAhead,
    /// It has had more revisions than the majority.
    Ahead,
}

impl Ballot {
    /// How this voter differs from the `majority`; `None` if nothing shows that it does.
    pub(crate) fn dissent(&self, majority: &[Ballot]) -> Option<Dissent> {
        let is_not_ahead = |other| self.reads_after(other).any(|(own, theirs)| own <= theirs);
        majority.iter().any(|other| other.differs(self)).then(|| match () {
            () if majority.iter().any(|other| other.is_behind(self)) => Dissent::Ahead,
            () if majority.iter().any(is_not_ahead) => Dissent::NotAhead,
            () => Dissent::Unordered,
        })
    }

    /// Its revisions, each with the one that `other` gave a pass earlier.
    fn reads_after(&self, other: &Ballot) -> impl Iterator<Item = (i64, i64)> {
        self.revisions.iter().copied().skip(1).zip(other.revisions.iter().copied())
    }

    /// Whether the same raft log has given it fewer revisions than `other`.
    fn is_behind(&self, other: &Ballot) -> bool {
        self.reads_after(other).any(|(own, theirs)| own < theirs)
    }

    /// Whether two voters have the same data; `None` if neither answer is proven.
    pub(crate) fn agrees(&self, other: &Ballot) -> Option<bool> {
        if self.is_behind(other) || other.is_behind(self) {
            return Some(false);
        }
        are_equal(self.hash?, other.hash?)
    }

    pub(crate) fn differs(&self, other: &Ballot) -> bool {
        self.agrees(other) == Some(false)
    }
}

/// Whether two hashes are equal; `None` if they cover different revisions.
pub(crate) fn are_equal(one: HashKv, other: HashKv) -> Option<bool> {
    ((one.revision, one.compact_revision) == (other.revision, other.compact_revision))
        .then_some(one.hash == other.hash)
}

/// Whether any two differ.
pub(crate) fn has_difference(ballots: &[Ballot]) -> bool {
    ballots.iter().any(|one| ballots.iter().any(|other| one.differs(other)))
}

/// More than half of all `voters`, silent ones included, that agree with each other; or none.
pub(crate) fn majority(ballots: &[Ballot], voters: usize) -> Vec<Ballot> {
    let group = |one: &Ballot| {
        Vec::from_iter(ballots.iter().filter(|other| one.agrees(other) == Some(true)).cloned())
    };
    let mut groups = ballots.iter().map(group);
    groups.find(|group| group.len() * 2 > voters && !has_difference(group)).unwrap_or_default()
}

/// The members that differ from the fewest others, without those that are behind one of them.
pub(crate) fn preferred(ballots: &[Ballot]) -> Vec<u64> {
    let differing = |one: &Ballot| ballots.iter().filter(|other| one.differs(other)).count();
    let fewest = ballots.iter().map(differing).min();
    let best = Vec::from_iter(ballots.iter().filter(|one| Some(differing(one)) == fewest));
    let is_behind = |one: &Ballot| best.iter().any(|other| one.is_behind(other));
    let least = best.iter().map(|one| is_behind(one)).min();
    best.iter().filter(|one| Some(is_behind(one)) == least).map(|one| one.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Its revisions minus those of a sound member, the version of its data, and when it answers
    /// within a pass.
    type Member = (i64, u32, i64);

    fn members() -> impl Strategy<Value = Vec<Member>> {
        let offset = prop_oneof![4 => Just(0), 1 => -2..3_i64];
        vec((offset, prop_oneof![4 => Just(0), 1 => 0..3_u32], 0..4_i64), 1..6)
    }

    /// The cluster takes `load` writes during each pass.
    fn ballots(members: &[Member], load: i64) -> Vec<Ballot> {
        let ballot = |(id, (offset, data, delay)): (u64, &Member)| Ballot {
            id,
            revisions: (0..2).map(|pass| 100 + offset + pass * load + load.min(*delay)).collect(),
            hash: Some(HashKv {
                revision: 100,
                compact_revision: -1,
                hash: data * 10 + u32::try_from(offset + 2).unwrap(),
            }),
        };
        (0..).zip(members).map(ballot).collect()
    }

    proptest! {
        #[test]
        fn the_majority_is_more_than_half_with_the_same_data(
            members in members(), load in 0..4_i64, silent in 0..3_usize,
        ) {
            let voters = members.len() + silent;
            let equals = |one: &Member| {
                members.iter().filter(|other| (other.0, other.1) == (one.0, one.1)).count()
            };
            let expected = (0..).zip(&members).filter(|(_, one)| equals(one) * 2 > voters);
            let expected: Vec<u64> = expected.map(|(id, _)| id).collect();
            let ballots = ballots(&members, load);
            let found = Vec::from_iter(majority(&ballots, voters).iter().map(|one| one.id));
            prop_assert_eq!(&found, &expected);
            prop_assert!(expected.is_empty() || preferred(&ballots) == expected);
            let Some(sound) = members.iter().find(|one| equals(one) * 2 > voters) else {
                return Ok(());
            };
            for (member, ballot) in members.iter().zip(&ballots) {
                prop_assert!(match ballot.dissent(&majority(&ballots, voters)) {
                    None => expected.contains(&ballot.id),
                    Some(Dissent::Ahead) => member.0 > sound.0,
                    Some(Dissent::NotAhead) => member.0 <= sound.0,
                    Some(_) => load > 0,
                }, "{ballot:?}");
            }
        }

        #[test]
        fn reads_alone_blame_no_sound_member_and_prove_no_agreement(
            members in members(), load in 0..4_i64,
        ) {
            let mut ballots = ballots(&members, load);
            for ballot in &mut ballots {
                ballot.hash = None;
            }
            let differ = members.iter().any(|member| member.0 != members[0].0);
            prop_assert!(has_difference(&ballots) == differ || differ && load > 0);
            prop_assert!(majority(&ballots, members.len()).is_empty());
        }
    }

    #[test]
    fn a_tie_prefers_more_revisions_and_other_compactions_prove_nothing() {
        assert_eq!(preferred(&ballots(&[(-1, 0, 0), (0, 0, 0)], 0)), [1]);
        let outrun = [(0, 0, 0), (2, 0, 1), (0, 0, 0), (0, 0, 1)];
        assert_eq!(preferred(&ballots(&outrun, 2)), [0, 2, 3], "a minority does not break a tie");
        let hash = |compact_revision, hash| HashKv { revision: 9, compact_revision, hash };
        assert_eq!(are_equal(hash(3, 1), hash(4, 2)), None);
    }
}
