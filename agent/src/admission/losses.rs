//! Whether a cluster has lost data that the vault has. Two members on old disks can outvote a sound
//! one, and a compaction can hide a rollback.

use super::{Doubt, Facts, Members, OldKeys, Refusal, Restart, Rule, Source, refuse, unknown};
use crate::etcd::failures::RUNBOOK;
use crate::report::problems::{Alarm, Kind};
use holdfast_policies::history::{self, Doubts};

/// Why the cluster differs from the vault, or else what is doubtful about it.
type Finding = (Option<String>, Option<Doubt>);

fn unconfirmed<T>() -> Rule<T> {
    let reason = format!("its data differs, and no majority confirms it (see {RUNBOOK})");
    refuse(Refusal::Unrelated(reason))
}

impl Facts<'_> {
    /// Whether the snapshot may replace a state of the vault that it does not continue.
    pub(super) fn check_majority(&self) -> Rule<&Members> {
        let members = self.vote()?;
        if !members.has_outvoted && !members.is_undecided || self.agent.takes_over {
            return Ok(members);
        }
        if !members.has_source_in_majority {
            return unconfirmed();
        }
        if *self.is_behind()? || self.doubts_majority(members)? {
            return refuse(Refusal::Majority(Vec::new()));
        }
        Ok(members)
    }

    /// A majority that has left the vault's history must not lack a voter: the others may have
    /// started on old disks.
    pub(super) fn check_silent_voters(&self, members: &Members) -> Rule {
        if members.silent.as_ref().is_ok_and(Vec::is_empty) || !self.has_stored_id()? {
            return Ok(());
        }
        match &members.silent {
            Ok(silent) => refuse(Refusal::Majority(silent.clone())),
            Err(why) => unknown(format!(
                "its history differs from the vault's, and the members are not known: {why}"
            )),
        }
    }

    /// Refuses a majority that may have lost writes, in a cluster that has compacted the vault's
    /// last revision.
    pub(super) fn check_hidden_loss(&self) -> Rule {
        let members = self.members()?;
        match () {
            () if self.agent.takes_over => Ok(()),
            () if self.doubts_majority(members)? => refuse(Refusal::Majority(Vec::new())),
            () if !*self.is_refused_by_any()? => Ok(()),
            () if members.is_undecided => unconfirmed(),
            () => self.check_silent_voters(members),
        }
    }

    /// Whether an outvoted member may have writes that the majority has lost. After a refusal, that
    /// member's revision proves nothing, because the majority has since sent it later writes.
    fn doubts_majority(&self, members: &Members) -> Rule<bool> {
        Ok(members.may_be_ahead || members.has_outvoted && *self.is_refused_by_any()?)
    }

    /// Compares the keys of a cluster that has compacted `end`, the vault's last revision, with the
    /// vault. That reads both whole, so it is skipped if a rollback is ruled out.
    pub(super) fn compare_old_keys(&self, end: i64) -> Rule<Finding> {
        if self.has_other_id()? || self.is_fallback || *self.restart()? == Restart::Excluded {
            return Ok((None, None));
        }
        let sign = match (self.old_keys()?, self.restart()?) {
            (OldKeys::Differs(reason), _) => return Ok((Some(reason.clone()), None)),
            _ if self.agent.takes_over => return Ok((None, None)),
            (OldKeys::Unreadable(reason), _) => {
                self.leave_to_appliance(&format!("etcd cannot be compared: {reason}"))?;
                let text = format!(
                    "it is not known whether etcd has lost writes: it may have restarted, has \
                     compacted revision {end}, and cannot be compared with the vault: {reason}. \
                     Check that no member has started on an old disk"
                );
                return Ok((None, Some(Doubt::Unreadable(text))));
            }
            (OldKeys::Lacks(what), Restart::Unknown) => {
                let text = format!(
                    "etcd lacks {what}, which counts as a deletion; its /metrics cannot rule out a \
                     restart on an old disk"
                );
                return Ok((None, Some(Doubt::Unproven(text))));
            }
            (OldKeys::Lacks(what), Restart::Likely | Restart::OnOldDisks) => {
                format!("may have restarted, lacks {what}")
            }
            (OldKeys::Continues, Restart::OnOldDisks) => {
                format!("has restarted without a higher raft term than at revision {end}")
            }
            _ => return Ok((None, None)),
        };
        let number = self.newest.as_ref().map_or(0, |newest| newest.number);
        let text = format!(
            "it is not known whether etcd has lost writes: it {sign}, and has compacted its \
             history. If a member has started on an old disk, restore that revision; snapshot \
             {number} is kept"
        );
        Ok((None, Some(self.loss(number, Alarm::new(Kind::SnapshotFinding, text))?)))
    }

    /// Compares the cluster with all that the vault holds. Agreeing with the newest snapshot proves
    /// too little after a refusal, if that snapshot is empty, or if a compaction hides where most
    /// keys went.
    pub(super) fn compare_whole_vault(&self, source: &Source, end: Option<i64>) -> Rule<Finding> {
        let Some(newest) = self.newest.as_ref().filter(|_| source.is_whole && !self.is_fallback)
        else {
            return Ok((None, None));
        };
        let cluster = self.cluster()?;
        let has_differed = self.state.was_refused(&cluster.mark) || self.agent.has_left_timeline;
        let was_refused = *self.is_refused_by_any()?;
        let is_far_below =
            |keys| source.compact_revision > newest.revision && source.key_count * 2 < keys;
        let has_shrunk =
            is_far_below(newest.record_count) && is_far_below(self.stored()?.key_count);
        let is_doubted = has_differed || was_refused || has_shrunk || newest.record_count == 0;
        // The log may have far more keys than the snapshot.
        let has_gap = end.is_some_and(|end| end > newest.revision);
        if self.agent.takes_over || !is_doubted && !has_gap {
            return Ok((None, None));
        }
        let (mut evidence, is_installed) = self.sample()?.clone();
        let has_shrunk = has_shrunk || is_far_below(evidence.created.len() as u64);
        if !is_doubted && !has_shrunk {
            return Ok((None, None));
        }
        evidence.base.cluster_id = self.stored()?.etcd_cluster_id;
        evidence.source.cluster_id = cluster.id;
        // Only a cluster with the vault's data is refused beside a living writer.
        let has_old_data = source.has_given_data || is_installed || self.state.refused.is_some();
        let doubts = Doubts { has_differed, was_refused, has_shrunk, has_old_data };
        match history::admit(&evidence, doubts) {
            history::Admission::Continue => Ok((None, None)),
            history::Admission::Differs(reason) => Ok((Some(reason), None)),
            history::Admission::Suspect => {
                Ok((None, Some(self.lost_keys(newest.number, evidence.base.revision)?)))
            }
            history::Admission::Refuse(reason) => {
                refuse(Refusal::Unrelated(format!("it was refused before, and {reason}")))
            }
        }
    }

    pub(super) fn lost_keys(&self, number: u64, revision: i64) -> Rule<Doubt> {
        let text = format!(
            "it is not known whether etcd has lost its data: it has fewer than half of the keys \
             of revision {revision}, and has compacted its history. If that is not intended, \
             restore that revision; snapshot {number} is kept"
        );
        self.loss(number, Alarm::new(Kind::LostKeys, text))
    }

    fn loss(&self, number: u64, alarm: Alarm) -> Rule<Doubt> {
        self.leave_to_appliance("it is not known whether etcd has lost writes")?;
        Ok(Doubt::Loss(number, alarm))
    }

    pub(super) fn check_end_of_log(&self) -> Rule {
        if self.is_outside_of_appliance()
            && let Some(loss) = self.loss_of_log()?
        {
            self.leave_to_appliance(&format!("{loss}, so etcd may lack writes"))?;
        }
        Ok(())
    }

    /// Leaves a cluster of `holdfast run` that may have old data to the agents of its members. A
    /// snapshot would replace the state with which they have to compare their start.
    fn leave_to_appliance(&self, doubt: &str) -> Rule {
        if self.is_outside_of_appliance() {
            return unknown(format!(
                "{doubt}. Only the agent of a member of `holdfast run` can tell"
            ));
        }
        Ok(())
    }

    fn is_outside_of_appliance(&self) -> bool {
        self.head.claim.is_some() && !self.agent.is_in_appliance && !self.agent.takes_over
    }
}
