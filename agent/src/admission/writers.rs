//! Whether another cluster still writes the vault's history.
//!
//! A running writer is all that tells a rehearsal or an old node from a restored cluster. A cluster
//! without a log shows fewer signs of life, so a newcomer may displace it; if it has run all the
//! time, it then wins the vault back. A refusal is kept in the agent's state, and does not end when
//! the writer falls silent.

use super::{Admission, Facts, Members, Refusal, Rule, Source, Twin, Wait, refuse, unknown};
use crate::report::state::{AgentState, ClusterMark};
use holdfast_restore::recover::leader::{Occupant, Occupied};
use holdfast_restore::text;
use holdfast_vault::format::hex;
use holdfast_vault::proto::{Commit, LogEpoch};

/// Why an agent writes neither the log nor snapshots.
pub(crate) const MAY_BE_COPY: &str = "etcd has the alarm NOSPACE, and its /metrics show none of \
     the processes that the last writer of the log has seen, so one of two clusters may be a copy. \
     Stop the agent of any rehearsal. In the right cluster, run `holdfast reclaim`, or else \
     `holdfast backup --take-over`";
const EARLIER: &str = "it did when this one was refused, and may only pause";
const UNREADABLE: &str = "or it may: none of its snapshots can be read to find its members";
const NO_LEASE: &str = "that agent does not hold the lease in this cluster";

/// The newest epoch of the log, if it belongs to the vault's timeline.
pub(crate) fn current_epoch(head: &Commit) -> Option<&LogEpoch> {
    let timeline = &head.timeline.as_ref()?.timeline_id;
    head.log_epochs().last().filter(|last| last.timeline_id == timeline)
}

/// Whether the vault's timeline has a log whose last writer was another agent.
pub(crate) fn has_other_writer(head: &Commit, state: &AgentState) -> bool {
    let own = state.followed.as_ref().map(|followed| followed.epoch);
    current_epoch(head).is_some_and(|last| Some(last.epoch) != own)
}

fn still_written(sign: Option<String>, reason: &str) -> Rule {
    let refusal = |sign| Refusal::StillWritten { sign, reason: reason.to_owned(), is_twin: false };
    sign.map(refusal).map_or(Ok(()), refuse)
}

impl Twin {
    pub(super) fn answer(&self) -> Admission {
        match self.clone() {
            Twin::Certain(sign) => Admission::Refuse(Refusal::StillWritten {
                sign,
                reason: NO_LEASE.to_owned(),
                is_twin: true,
            }),
            Twin::Possible(sign) => Admission::Wait(Wait::Unknown(format!(
                "during NOSPACE, only the agent that writes the revision log takes one ({sign}); \
                 run `holdfast reclaim`"
            ))),
        }
    }
}

impl Facts<'_> {
    /// Stops a cluster that has the vault's history so far, while another one writes the log. With
    /// `--take-over`, gives the reason for a new timeline instead.
    pub(super) fn twin(&self) -> Rule<Option<String>> {
        let earlier = self.state.refused.as_ref().filter(|refused| refused.is_twin);
        let is_open = self.agent.is_undecided && has_other_writer(&self.head, self.state);
        if !is_open && earlier.is_none() || self.has_other_id()? {
            return Ok(None);
        }
        let timeline = &self.cluster()?.mark.timeline;
        let twin = match self.lease()? {
            Ok(true) => return Ok(None),
            _ if earlier.is_some_and(|earlier| earlier.timeline == *timeline) => {
                Some(Twin::Certain(EARLIER.to_owned()))
            }
            Err(_) if !self.agent.has_rival => None,
            _ => self.twin_sign()?.clone(),
        };
        match twin {
            Some(_) if self.agent.takes_over => Ok(Some(NO_LEASE.to_owned())),
            Some(twin) => Err(twin.answer()),
            None if !self.may_be_full_copy()? => Ok(None),
            None if self.agent.takes_over => {
                Ok(Some("it is full, and cannot be told from a copy".to_owned()))
            }
            None => unknown(MAY_BE_COPY),
        }
    }

    /// Whether the cluster has NOSPACE and may be a copy of the vault's cluster. During NOSPACE
    /// neither grants a lease or takes writes, so only their processes tell them apart. A cluster
    /// whose members have all restarted looks like a copy too, so `reclaim` is exempt.
    fn may_be_full_copy(&self) -> Rule<bool> {
        Ok(!self.agent.is_for_reclaim
            && self.has_stored_id()?
            && self.is_full()?.map_or_else(|| unknown("it has stopped answering"), Ok)?
            && *self.has_unknown_processes()?)
    }

    pub(super) fn check_earlier_refusal(&self, reason: &str) -> Rule {
        let was_refused = self.cluster()?.mark.is_cluster_of(self.state.refused.as_ref());
        still_written(was_refused.then(|| EARLIER.to_owned()), reason)
    }

    /// Where this agent last saw its cluster, if another timeline has replaced that one since.
    fn displaced(&self) -> Rule<Option<&ClusterMark>> {
        let own = &self.cluster()?.mark;
        let followed = self.state.followed.as_ref();
        Ok(followed
            .filter(|mark| mark.timeline != own.timeline && mark.cluster_id == own.cluster_id))
    }

    /// Whether this cluster takes the vault back from a newcomer that no operator has confirmed. It
    /// does so if its raft term is unchanged, which shows that it was never lost.
    pub(super) fn wins_vault_back(&self) -> Rule<bool> {
        let raft_term = self.cluster()?.mark.raft_term;
        let both = self.displaced()?.zip(self.head.timeline.as_ref());
        Ok(both.is_some_and(|(mark, newcomer)| {
            (mark.raft_term != 0 && mark.raft_term == raft_term)
                && (!newcomer.is_confirmed && hex(&newcomer.parent_id) == mark.timeline)
        }))
    }

    /// Stops a cluster with another history while the vault's own one shows life.
    pub(super) fn check_other_cluster(
        &self,
        source: &Source,
        members: &Members,
        reason: &str,
    ) -> Rule {
        let (own, followed) = (&self.cluster()?.mark, self.state.followed.as_ref());
        // If this agent has a log, a running successor would write one too, unless an operator
        // chose that successor.
        let is_confirmed = self.head.timeline.as_ref().is_some_and(|now| now.is_confirmed);
        let has_log = self.agent.has_log && !self.head.log_epochs().is_empty();
        let has_lost = self.displaced()?.is_some() && (is_confirmed || !has_log);
        let is_last_writer = followed
            .is_some_and(|mark| mark.timeline == own.timeline && mark.epoch == self.head.epoch)
            || !has_lost && members.has_outvoted && self.has_writer_here()?;
        if !own.is_cluster_of(followed) {
            still_written(self.sign_of_predecessor(source)?, reason)?;
        }
        if is_last_writer {
            return Ok(());
        }
        let sign = match (current_epoch(&self.head), &self.newest) {
            (Some(_), _) => self.writer_sign()?.clone(),
            (None, Some(newest)) if has_lost && self.agent.is_on_schedule => {
                Some(format!("a snapshot was taken at {}", text::time(newest.taken_ms)))
            }
            (None, _) => None,
        };
        still_written(sign, reason)?;
        if self.may_be_full_copy()? { unknown(MAY_BE_COPY) } else { Ok(()) }
    }

    /// Whether the log's writer is an agent of this cluster. It may follow an outvoted member.
    fn has_writer_here(&self) -> Rule<bool> {
        let is_outsider = self.agent.has_rival || self.agent.has_left_timeline;
        if is_outsider || !self.has_stored_id()? {
            return Ok(false);
        }
        self.lease()?.clone().or_else(unknown)
    }

    /// A sign of life of the cluster that has stored the vault's newest snapshot, if that is
    /// another one. Unlike the log, these signs also show where only cron jobs write to the vault.
    fn sign_of_predecessor(&self, source: &Source) -> Rule<Option<String>> {
        let Some(newest) = &self.newest else { return Ok(None) };
        if !self.has_readable_snapshot()? && (source.has_given_data || source.is_restored) {
            return Ok((!self.is_given_up(source)).then(|| UNREADABLE.to_owned()));
        }
        // An empty etcd that was backed up by mistake has no claim to the vault.
        let stored = self.stored()?;
        if stored.key_count == 0 && !source.is_restored {
            return Ok(None);
        }
        // What this agent has stored itself shows no other writer. The restore may have read a
        // replica that lagged, and its clock may have been wrong, so commit and time must be later.
        let own = self.state.followed.as_ref().and(self.state.snapshot.as_ref());
        let is_later = |(commit, time_ms)| newest.number > commit && newest.taken_ms > time_ms;
        if own.is_none_or(|own| own.number != newest.number) && source.moment.is_some_and(is_later)
        {
            let (number, time) = (newest.number, text::time(newest.taken_ms));
            return Ok(Some(format!(
                "it took snapshot {number} at {time}, after this one was restored"
            )));
        }
        match self.has_other_id()? {
            true => self.answering_member(source, stored.etcd_cluster_id),
            false => Ok(None),
        }
    }

    /// etcd derives a cluster's id from its peer URLs and token, so a copy with their defaults has
    /// the id of its source, and may look like a later state. It stays refused as a twin does.
    pub(super) fn check_same_id(&self, source: &Source) -> Rule {
        let own = self.cluster()?;
        if self.head.source.as_ref().is_some_and(|it| it.etcd_cluster_id == own.id)
            && !own.mark.is_cluster_of(self.state.followed.as_ref())
            && source.is_linearizable
            && !self.agent.takes_over
            && let Some(sign) = self.answering_member(source, own.id)?
        {
            let reason = "it has the same id, but other members".to_owned();
            return refuse(Refusal::StillWritten { sign, reason, is_twin: true });
        }
        Ok(())
    }

    fn answering_member(&self, source: &Source, cluster_id: u64) -> Rule<Option<String>> {
        let living = self.old_members()?.iter().find(|it| match it.occupant {
            Occupant::Cluster(id) => id.is_none_or(|id| id == cluster_id),
            // The old cluster with a new CA, or a new installation. Only an operator can tell.
            Occupant::Closed => !self.is_given_up(source),
        });
        Ok(living.map(|Occupied { name, url, .. }| {
            format!("its member {} answers at {}", name.escape_debug(), url.escape_debug())
        }))
    }

    /// Whether the operator of a recovery has given up the cluster of the newest snapshot.
    fn is_given_up(&self, source: &Source) -> bool {
        self.newest.as_ref().is_some_and(|newest| source.lost_after_ms == Some(newest.taken_ms))
    }

    /// Why a cluster cannot continue a timeline that has no snapshot left to compare it with.
    pub(super) fn restored_beside(&self, source: &Source) -> Rule<Option<String>> {
        let both = source.moment.filter(|_| source.is_of_vault).zip(self.head.timeline.as_ref());
        let is_later = both.is_some_and(|((commit, _), timeline)| commit >= timeline.since_number);
        Ok((is_later && !self.has_readable_snapshot()?)
            .then(|| "it was restored after the vault's timeline began".to_owned()))
    }
}
