//! Decides whether a cluster may write to the vault, for backups, the revision log and `reclaim`.
//! No input or output happens here.
//!
//! Some facts cost seconds. So [`admit`] names the one that it needs next, and the caller finds it
//! out and asks again. `writers` has the rules about other clusters, and `losses` those about a
//! cluster that may have lost data.

mod facts;
mod losses;
mod refusal;
mod restart;
#[cfg(test)]
mod tests;
mod writers;

pub(crate) use facts::{
    Agent, Cluster, Examination, Facts, Members, OldKeys, Question, Restart, Source, Twin,
};
pub use refusal::Refusal;
pub(crate) use restart::Processes;
pub(crate) use writers::{MAY_BE_COPY, current_epoch, has_other_writer};

use crate::config::UNCHECKED;
use crate::report::problems::Alarm;
use holdfast_policies::history::Relation;

/// What a caller asks permission for. Every backup asks for `Read` and `Store`, and for more if
/// comparing all records with the vault finds something.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Request<'a> {
    /// Read etcd's data. Holds the reason if etcd does not continue the revision log.
    Read(Option<&'a str>),
    /// Store a snapshot in the vault's timeline. Holds the reason if it is known to differ.
    Store(&'a Source, Option<&'a str>),
    /// Store a snapshot that has hardly any key of the stored one with this number and revision.
    StoreShrunk(u64, i64),
    /// Begin a timeline with a snapshot that differs from the vault for this reason.
    Fork(&'a Source, &'a str),
    /// Begin a timeline, since etcd's version of a stored record counts instead of the vault's.
    Replace,
    /// Begin an epoch of the log, for a cluster that continues the vault's last revision.
    Log {
        /// The last writer may live in another cluster.
        is_doubted: bool,
        /// etcd has compacted the vault's last revision.
        is_compacted: bool,
        /// The vault's timeline has a log to continue.
        has_log: bool,
    },
    /// Reclaim space in a full etcd without an operator.
    Reclaim,
}

/// The answer to a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The answer depends on this fact about the vault or the cluster.
    Ask(Question),
    /// The answer depends on this fact about a backup. The log and `reclaim` never get it.
    Examine(Examination),
    /// Go on. `differs`: why the snapshot will need a timeline of its own.
    Continue { differs: Option<String>, doubt: Option<Doubt> },
    /// Begin a timeline. If it `is_confirmed`, the displaced cluster cannot win the vault back.
    NewTimeline { reason: String, is_confirmed: bool },
    /// Try again later. Nothing is remembered.
    Wait(Wait),
    /// A person must decide.
    Refuse(Refusal),
}

/// Why a backup that is stored may have fewer writes than the vault had.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// A warning: there is no sign of a loss, but no proof against it either.
    Unproven(String),
    /// An alarm: the vault is too damaged for a comparison.
    Unreadable(String),
    /// An alarm, and the snapshot with this number is kept.
    Loss(u64, Alarm),
}

/// Why nothing is stored this time.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Wait {
    /// The member has yet to catch up, or to get a quorum.
    #[error("{0}")]
    Member(String),
    /// This agent cannot tell whether the cluster is the right one.
    #[error("{0}")]
    Unknown(String),
    /// The log has nothing to continue.
    #[error("no snapshot of the vault's timeline can be read, so a backup must come first")]
    Snapshot,
}

/// The result of one rule. `Err` ends the whole decision with that answer.
type Rule<T = ()> = Result<T, Admission>;

const CONTINUE: Admission = Admission::Continue { differs: None, doubt: None };

/// Decides a request.
pub(crate) fn admit(facts: &Facts<'_>, request: Request<'_>) -> Admission {
    let (Ok(answer) | Err(answer)) = match request {
        Request::Read(differs) => facts.read(differs),
        Request::Store(source, differs) => facts.store(source, differs),
        Request::StoreShrunk(number, revision) => facts
            .lost_keys(number, revision)
            .map(|doubt| Admission::Continue { differs: None, doubt: Some(doubt) }),
        Request::Fork(source, reason) => facts.fork(source, reason),
        Request::Replace => facts.replace(),
        Request::Log { is_doubted, is_compacted, has_log } => {
            facts.log(is_doubted, is_compacted, has_log)
        }
        Request::Reclaim => facts.reclaim(),
    };
    answer
}

fn refuse<T>(refusal: Refusal) -> Rule<T> {
    Err(Admission::Refuse(refusal))
}

fn unknown<T>(reason: impl Into<String>) -> Rule<T> {
    Err(Admission::Wait(Wait::Unknown(reason.into())))
}

impl Facts<'_> {
    fn read(&self, differs: Option<&str>) -> Rule<Admission> {
        let differs = differs.map_or_else(|| self.twin(), |known| Ok(Some(known.to_owned())))?;
        // A cluster that was refused is not read again just to be refused again.
        if let Some(reason) = differs.as_ref().filter(|_| self.state.refused.is_some())
            && self.cluster()?.mark.is_cluster_of(self.state.refused.as_ref())
            && !self.agent.takes_over
        {
            self.check_claim(reason)?;
            self.check_earlier_refusal(reason)?;
        }
        Ok(Admission::Continue { differs, doubt: None })
    }

    fn store(&self, source: &Source, differs: Option<&str>) -> Rule<Admission> {
        let mut differs = differs.map(str::to_owned);
        // A snapshot would replace the state with which `holdfast run` has to compare its start.
        if *self.is_start_unchecked()? {
            if !self.agent.takes_over || source.has_waited {
                return Err(Admission::Wait(Wait::Member(UNCHECKED.to_owned())));
            }
            differs.get_or_insert("its start cannot be compared with the vault".to_owned());
        }
        self.check_end_of_log()?;
        self.check_same_id(source)?;
        let (compacted_end, mut doubt) = (*self.compacted_end()?, None);
        let mut found = self.restored_beside(source)?;
        if let Some(end) = compacted_end {
            self.check_hidden_loss()?;
            if differs.is_none() && found.is_none() {
                (found, doubt) = self.compare_old_keys(end)?;
            }
        }
        let (difference, graver) = self.compare_whole_vault(source, compacted_end)?;
        let is_chosen = self.agent.takes_over && self.state.was_refused(&self.cluster()?.mark);
        let chosen = is_chosen.then(|| "it was refused before".to_owned());
        let differs = differs.or(difference).or(found).or(chosen);
        Ok(Admission::Continue { differs, doubt: graver.or(doubt) })
    }

    /// A timeline begins only if a quorum confirms the cluster's history.
    fn fork(&self, source: &Source, reason: &str) -> Rule<Admission> {
        let members = self.check_majority()?;
        let reason = match self.agent.takes_over {
            true => reason.to_owned(),
            false => match self.relation()? {
                (Relation::Forked, reason) => reason.clone(),
                (Relation::Empty, _) => {
                    let (stored, end) = (self.stored()?, self.sample()?.0.base.revision);
                    return refuse(Refusal::Empty {
                        keys: source.key_count,
                        number: self.newest.as_ref().map_or(0, |newest| newest.number),
                        stored_keys: stored.key_count,
                        log_end: Some(end).filter(|end| *end > stored.revision),
                    });
                }
                (_, reason) => return refuse(Refusal::Unrelated(reason.clone())),
            },
        };
        if !source.is_linearizable {
            return Err(Admission::Wait(Wait::Member(format!(
                "{reason}; there is no quorum to confirm this history, so it is not stored yet"
            ))));
        }
        if self.agent.takes_over {
            return Ok(Admission::NewTimeline { reason, is_confirmed: true });
        }
        self.check_silent_voters(members)?;
        self.check_claim(&reason)?;
        self.check_earlier_refusal(&reason)?;
        let is_confirmed = self.wins_vault_back()?;
        if !is_confirmed {
            self.check_other_cluster(source, members, &reason)?;
        }
        Ok(Admission::NewTimeline { reason, is_confirmed })
    }

    /// A changed record needs a new timeline, because a record never changes within one.
    fn replace(&self) -> Rule<Admission> {
        let reason = "etcd has another version of a record".to_owned();
        self.check_majority()?;
        self.check_claim(&reason)?;
        Ok(Admission::NewTimeline { reason, is_confirmed: false })
    }

    fn log(&self, is_doubted: bool, is_compacted: bool, has_log: bool) -> Rule<Admission> {
        if !has_log && !self.has_readable_snapshot()? {
            return Err(Admission::Wait(Wait::Snapshot));
        }
        // A compaction hides a difference, so then the refusal of any agent counts.
        if self.state.was_refused(&self.cluster()?.mark)
            || is_compacted && *self.is_refused_by_any()?
        {
            return refuse(Refusal::Unrelated("it was refused before".to_owned()));
        }
        if is_doubted && let Some(twin) = self.twin_sign()? {
            return Err(twin.answer());
        }
        Ok(CONTINUE)
    }

    /// A copy of the cluster must not reclaim space, because it could then take over the log. A
    /// cluster of `holdfast run` is exempt, since it must not stay full.
    fn reclaim(&self) -> Rule<Admission> {
        match self.head.claim.is_none() && *self.has_unknown_processes()? {
            true => unknown(MAY_BE_COPY),
            false => Ok(CONTINUE),
        }
    }

    /// In a vault of `holdfast run`, only a recovery or a person begins a timeline.
    fn check_claim(&self, reason: &str) -> Rule {
        match self.head.claim.as_ref().filter(|_| !self.agent.takes_over) {
            None => Ok(()),
            Some(claim) if claim.etcd_cluster_id != self.cluster()?.id => {
                refuse(Refusal::Claimed(claim.installation.clone()))
            }
            Some(_) => refuse(Refusal::Unrelated(format!(
                "{reason}, and no recovery of `holdfast run` explains that"
            ))),
        }
    }
}
