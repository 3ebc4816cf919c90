//! Keeps a backup to the data that most members have.
//!
//! The members are compared by their revisions before the backup, and the snapshot's HashKV with
//! one other member. Only a difference makes all of them hash. An outvoted member is remembered
//! until it agrees again or leaves the cluster.
//!
//! A wrong value on a member that is never hashed goes unnoticed, but it does not reach a snapshot.

mod replacement;

use super::{Backup, BackupError};
use crate::etcd::failures::{self, FailedMember};
use crate::etcd::member::Choice;
use crate::etcd::vote::{self, Ballot, Dissent};
use crate::etcd::voters::{Voter, Voters};
use crate::etcd::{hash, survey};
use crate::report::problems::{Alarm, Kind};
use holdfast_api::client::Client;
use holdfast_vault::proto::HashKv;
use std::rc::Rc;

/// The result of comparing the members, which is kept for one backup.
pub(super) struct Agreement {
    pub(super) voters: Voters,
    /// The ballots of the members that are not outvoted.
    ballots: Vec<Ballot>,
    /// The members with equal hashes, if they are a majority; `None`: there was no vote.
    majority: Option<Vec<u64>>,
    pub(super) outvoted: Vec<FailedMember>,
}

impl Agreement {
    /// Whether any member is known to differ.
    pub(super) fn has_dissent(&self) -> bool {
        !self.outvoted.is_empty() || self.is_undecided()
    }

    fn is_undecided(&self) -> bool {
        vote::has_difference(&self.ballots)
    }

    /// Whether the log's watch may not have left a differing member yet. `known`: the failed
    /// members before this backup.
    pub(super) fn is_news(&self, known: &[FailedMember]) -> bool {
        self.is_undecided() || self.outvoted.iter().any(|member| !known.contains(member))
    }

    fn is_in_majority(&self, source: &Choice) -> bool {
        self.majority.as_ref().is_some_and(|ids| ids.contains(&source.status.member_id))
    }

    /// An alarm if members differ, and no majority says which are right.
    pub(super) fn alarm(&self) -> Option<Alarm> {
        let ids = Vec::from_iter(self.ballots.iter().map(|ballot| ballot.id));
        let text = format!(
            "the members at {} differ, and there is no majority; start the missing members, or \
             follow {}",
            self.voters.endpoints(&ids).join(", "),
            failures::RUNBOOK
        );
        self.is_undecided().then(|| Alarm::new(Kind::DamagedMember, text))
    }

    fn check_source(&self, source: &Choice) -> Result<(), BackupError> {
        if !self.outvoted.iter().any(|member| member.is(source.status.member_id)) {
            return Ok(());
        }
        let others = self.voters.endpoints(&vote::preferred(&self.ballots)).join(", ");
        Err(BackupError::Outvoted { endpoint: source.endpoint.clone(), others })
    }
}

impl Backup<'_> {
    /// Compares the members, once in a backup.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn agreement(&self) -> Result<Rc<Agreement>, BackupError> {
        if let Some(known) = self.agreement.borrow().clone() {
            return Ok(known);
        }
        let (etcd, client) = (&self.config.etcd, survey::connect(&self.config.etcd)?);
        let found = match tokio::time::timeout(etcd.dial_timeout, client.serving()).await {
            Ok(Ok((serving, _))) => Voters::find(etcd, &client, serving, etcd.dial_timeout).await,
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Ok(Voters::unknown("no quorum has answered".to_owned())),
        };
        let voters = found.unwrap_or_else(|error| Voters::unknown(error.to_string()));
        {
            let known = &mut self.context.shared.lock().state.failed_members;
            failures::forget_replaced(known, &voters.ids);
            // A take-over ends the findings that no vote could end.
            if self.takes_over {
                let stands = |dissent| dissent != Dissent::Silent && voters.reached.len() > 1;
                known.retain(|one| one.dissent().is_none_or(stands));
            }
        }
        let ballots = voters.read().await;
        let agreement = self.settle(voters, &ballots, None);
        let needs_vote = |ballot: &Ballot| {
            let still_differs = agreement.ballots.iter().any(|other| ballot.differs(other));
            let known = agreement.outvoted.iter().find(|member| member.is(ballot.id));
            known.is_some_and(|known| !still_differs || known.dissent() < Some(Dissent::NotAhead))
        };
        if agreement.is_undecided() || ballots.iter().any(needs_vote) {
            return Ok(self.vote(&agreement.voters).await);
        }
        Ok(agreement)
    }

    async fn vote(&self, voters: &Voters) -> Rc<Agreement> {
        let ballots = self.timed("hash", voters.vote()).await;
        let majority = vote::majority(&ballots, voters.ids.len());
        for (ballot, voter) in ballots.iter().filter_map(|one| Some((one, voters.get(one.id)?))) {
            let known = &mut self.context.shared.lock().state.failed_members;
            if majority.iter().any(|other| other.id == ballot.id) {
                known.retain(|one| !(one.is(ballot.id) && one.is_outvoted()));
            } else if let Some(dissent) = ballot.dissent(&majority) {
                failures::outvote(known, (voter.id, voter.member.endpoint()), dissent, self.now_ms);
            }
        }
        self.settle(voters.clone(), &ballots, Some(majority.iter().map(|one| one.id).collect()))
    }

    /// Keeps the result for this backup. The alarms of a vote are raised here, so that they appear
    /// even if no snapshot is stored.
    fn settle(&self, voters: Voters, all: &[Ballot], majority: Option<Vec<u64>>) -> Rc<Agreement> {
        let outvoted = self.context.outvoted();
        let ballots = failures::without(all, &outvoted);
        let agreement = Rc::new(Agreement { voters, ballots, majority, outvoted });
        if agreement.majority.is_some() {
            let mut alarms = self.member_alarms();
            alarms.extend(agreement.alarm());
            self.context.set_alarms(|kind| kind == Kind::DamagedMember, alarms);
        }
        self.agreement.replace(Some(agreement.clone()));
        agreement
    }

    /// The alarms of damaged and outvoted members.
    pub(super) fn member_alarms(&self) -> Vec<Alarm> {
        let state = &self.context.shared.lock().state;
        let texts = state.failed_members.iter().filter_map(FailedMember::alarm);
        texts.map(|text| Alarm::new(Kind::DamagedMember, text)).collect()
    }

    /// A client of the configured endpoints or, if members differ, of the best ones.
    pub(super) async fn connect(&self) -> Result<Client, BackupError> {
        let agreement = self.agreement().await?;
        let best = vote::preferred(&agreement.ballots);
        let best = Client::of(agreement.voters.members(&best)).filter(|_| agreement.has_dissent());
        Ok(best.map_or_else(|| survey::connect(&self.config.etcd), Ok)?)
    }

    /// Compares the hash of `source` with that of a second member. Fails if `source` is outvoted.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn confirm(
        &self,
        source: &Choice,
        hash: Option<HashKv>,
    ) -> Result<(), BackupError> {
        let agreement = self.agreement().await?;
        agreement.check_source(source)?;
        let voters = &agreement.voters;
        let others = agreement.ballots.iter().filter(|one| one.id != source.status.member_id);
        let mut others = Vec::from_iter(others.filter_map(|ballot| voters.get(ballot.id)));
        others.sort_by_key(|voter| voter.is_leader);
        // An idle member may have no usable hash for the revision of its last compaction.
        let hash = match voters.get(source.status.member_id) {
            Some(own) if hash.is_none() && !others.is_empty() => {
                hash::of_member(&own.member, 0).await.ok()
            }
            _ => hash,
        };
        let mut result = match hash {
            _ if voters.ids.len() == 1 => Ok(true),
            Some(hash) => second_opinion(voters, &others, hash).await,
            None => Err("its own member gave no HashKV".to_owned()),
        };
        if result == Ok(false) && !agreement.is_undecided() {
            let voted = self.vote(voters).await;
            voted.check_source(source)?;
            if !voted.is_news(&agreement.outvoted) {
                result =
                    Err("the hashes differed, and a second attempt did not repeat that".into());
            }
        }
        self.context.shared.lock().not_compared = result.err().map(|reason| {
            tracing::warn!(reason, "The backup is not compared with a second member.");
            format!("it was not compared with a second member: {reason}")
        });
        Ok(())
    }
}

/// Whether the first of the `others` that can be compared has this hash, or why none can.
async fn second_opinion(voters: &Voters, others: &[&Voter], hash: HashKv) -> Result<bool, String> {
    let mut reasons = voters.failures.clone();
    for Voter { id, member, .. } in others {
        let Some(newest) = voters.revision(*id).await else { continue };
        if newest < hash.revision {
            return Ok(false);
        }
        let mut reason = "it has compacted another revision".to_owned();
        // Asked for its compaction revision by number, a member may give a remembered hash.
        for revision in [hash.revision].into_iter().chain((newest == hash.revision).then_some(0)) {
            match hash::of_member(member, revision).await.map(|own| vote::are_equal(own, hash)) {
                Ok(Some(is_equal)) => {
                    tracing::info!(endpoint = member.endpoint(), is_equal, "Compared the HashKV.");
                    return Ok(is_equal);
                }
                Ok(None) => {}
                Err(error) => reason = error.to_string(),
            }
        }
        reasons.push(format!("member {id:x}: {reason}"));
    }
    Err(if reasons.is_empty() { "none answers".to_owned() } else { reasons.join("; ") })
}
