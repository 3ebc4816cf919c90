//! Chooses the state from which a cluster goes on, and names all that may hold more.
//!
//! `restore`, `vault export`, `recover` and `run` only word the result. No clock is among the
//! inputs: the chain orders timelines, and within one the revision and the raft index decide.

use std::cmp::Reverse;

/// How a timeline is related to that of the vault's newest state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timeline {
    /// A restore has given it up.
    Abandoned,
    /// That of the vault's newest state.
    #[default]
    Current,
    /// It follows that one, and the vault does not know it.
    Later,
}

/// What holds a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// A member of etcd.
    Member,
    /// The vault that is read.
    Vault,
    /// A snapshot of that vault which lacks records.
    IncompleteSnapshot,
    /// Another store with the same vault.
    Replica,
    /// A chain that was written while the KMS was away, and that no agent has found superseded.
    FallbackChain,
    /// The part of the log that an agent has not uploaded.
    Spool,
    /// This machine's record of a commit that the vault lacks. It has no data.
    Witness,
}

/// How well a state is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quality {
    /// The cluster had it.
    Exact,
    /// Something is lost or doubtful.
    Partial,
    /// Nothing of it can be used here, but it is there.
    Unreadable,
    /// Its store gives no answer. It blocks nothing.
    Unreachable,
}

/// A place in one timeline.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Its revision.
    pub revision: i64,
    /// It orders the states of one revision, because a change of users raises only this. For the
    /// vault it is that of the snapshot, since the log has only keys. 0: unknown.
    pub raft_index: u64,
}

impl Position {
    /// The position with this revision and raft index.
    pub fn new(revision: i64, raft_index: u64) -> Position {
        Position { revision, raft_index }
    }
}

/// A state that a recovery could begin with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// What holds it.
    pub holder: Holder,
    /// A member's name, or a store's address.
    pub name: String,
    /// Its timeline.
    pub timeline: Timeline,
    /// How well it is known.
    pub quality: Quality,
    /// What it has for certain.
    pub position: Position,
    /// The position after the entries of a member that only the others could confirm.
    pub unconfirmed: Option<Position>,
    /// The highest revision that it may hold, and the last entry that may change users.
    pub bound: Position,
    /// The term and the index of its last raft entry; zeros: unknown.
    pub last_entry: (u64, u64),
    /// Of equal states, the one with the highest number is chosen.
    pub preference: u32,
    /// What a person is told if it may hold more than the chosen state.
    pub text: String,
}

impl Candidate {
    /// An exact state of the current timeline, with nothing beyond it.
    pub fn new(holder: Holder, name: &str, position: Position) -> Candidate {
        Candidate {
            holder,
            name: name.to_owned(),
            timeline: Timeline::Current,
            quality: Quality::Exact,
            position,
            unconfirmed: None,
            bound: Position::new(position.revision, 0),
            last_entry: (0, 0),
            preference: 0,
            text: String::new(),
        }
    }

    /// Whether a recovery can begin with it without a person. Another store needs other flags.
    fn is_eligible(&self) -> bool {
        self.timeline != Timeline::Abandoned
            && matches!(
                (self.holder, self.quality),
                (Holder::Member | Holder::Vault, Quality::Exact)
                    | (Holder::Vault, Quality::Partial)
            )
    }

    /// Whether its unconfirmed entries count. A leader of a later term may have replaced them.
    pub fn keeps_unconfirmed(&self, all: &[Candidate]) -> bool {
        !all.iter().any(|other| {
            other.timeline == self.timeline
                && other.last_entry.0 > self.last_entry.0
                && other.last_entry.1 > self.position.raft_index
                && other.unconfirmed.unwrap_or(other.position).revision >= self.position.revision
        })
    }

    /// The position of a new cluster that begins with it.
    pub fn reach(&self, all: &[Candidate]) -> Position {
        self.unconfirmed.filter(|_| self.keeps_unconfirmed(all)).unwrap_or(self.position)
    }

    /// The last revision that a store proves to have been served in the vault's timeline, even if
    /// it cannot restore that.
    pub fn served(&self) -> Option<i64> {
        let is_store = !matches!(self.holder, Holder::Member | Holder::FallbackChain);
        Some(self.bound.revision).filter(|revision| {
            is_store && self.timeline == Timeline::Current && *revision < i64::MAX
        })
    }

    fn may_hold_more_than(&self, chosen: &Candidate, all: &[Candidate]) -> bool {
        let (reach, is_member) = (chosen.reach(all), chosen.holder == Holder::Member);
        let is_replaced = self.unconfirmed.is_some_and(|end| end.revision == self.bound.revision)
            && !self.keeps_unconfirmed(all);
        let bound = if is_replaced { Position::new(self.position.revision, 0) } else { self.bound };
        // Two logs are equal up to an entry that both have.
        let is_in_chosen_log = is_member
            && self.holder == Holder::Member
            && self != chosen
            && self.position.revision <= reach.revision
            && bound.revision < i64::MAX
            && self.last_entry.0 > 0
            && self.last_entry <= chosen.last_entry;
        // A member has all changes of users before its revision, and the vault's log has none.
        let has_later_users =
            bound.raft_index > reach.raft_index && !(is_member && reach.revision > bound.revision);
        match (self.timeline, self.quality) {
            (Timeline::Abandoned, _) | (_, Quality::Unreachable) => false,
            // Only its records tell whether a state with a higher revision continues it.
            _ if self.holder == Holder::FallbackChain => true,
            _ if self == chosen && self.quality != Quality::Exact => true,
            (timeline, _) if timeline > chosen.timeline => true,
            (timeline, _) if timeline < chosen.timeline => bound.revision > reach.revision,
            _ => !is_in_chosen_log && (bound.revision > reach.revision || has_later_users),
        }
    }
}

/// The best state, and what a person must know before it is taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice<'a> {
    /// The state.
    pub chosen: &'a Candidate,
    /// Where a new cluster begins.
    pub position: Position,
    /// The candidates that may hold more, the furthest first. The chosen one can be among them.
    /// Unless this is empty, the choice is a question.
    pub objections: Vec<&'a Candidate>,
}

/// The store that knows of the latest write, if that is after this revision.
pub fn served_after(stores: &[Candidate], revision: i64) -> Option<&Candidate> {
    stores.iter().filter(|it| it.served() > Some(revision)).max_by_key(|it| it.served())
}

/// Chooses the newest state. `None`: no candidate can be used.
pub fn choose(all: &[Candidate]) -> Option<Choice<'_>> {
    let eligible = all.iter().filter(|candidate| candidate.is_eligible());
    let best = eligible.max_by_key(|candidate| {
        let Candidate { timeline, preference, holder, name, .. } = candidate;
        (timeline, candidate.reach(all), preference, Reverse((holder, name)))
    });
    best.map(|chosen| take(chosen, all))
}

/// The result for a command that can use only this one of `all`.
pub fn take<'a>(chosen: &'a Candidate, all: &'a [Candidate]) -> Choice<'a> {
    let mut objections =
        Vec::from_iter(all.iter().filter(|other| other.may_hold_more_than(chosen, all)));
    objections
        .sort_by_key(|other| (Reverse((other.timeline, other.bound)), other.holder, &other.name));
    Choice { chosen, position: chosen.reach(all), objections }
}

#[cfg(test)]
mod tests;
