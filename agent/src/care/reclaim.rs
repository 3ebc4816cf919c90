//! Gives space back: a backup, a compaction if history is the problem, a defragmentation of one
//! member at a time, and the end of NOSPACE. It deletes no key, and stops at the first failure.
//!
//! Three things keep two runs apart: a lease in etcd, a lock in the vault for the time in which
//! etcd grants no lease, and the order of [`rolling`]. A killed run's member works on, so each step
//! waits until all members are ready.

mod backup;
mod plan;
mod records;

pub use backup::Backup;
pub use plan::Plan;

use super::cluster::{Cluster, HIGH, MemberState, Pressure, percent};
use super::inspector::{Inspector, Unexamined};
use crate::config::Timings;
use backup::Taken;
use holdfast_api::client::{Client, Member};
use holdfast_api::etcdserverpb::alarm_request::AlarmAction;
use holdfast_api::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, LeaseGrantRequest, LeaseRevokeRequest,
};
use holdfast_ctl::rolling::{self, LEFTOVER_ADVICE, Lock};
use holdfast_policies::outcome::{Failure, Kind, Noted, Outcome, Permit};
use holdfast_restore::text;
use holdfast_restore::usage::Row;
use holdfast_vault::care::ReclaimLock;
use plan::{FULL, UNKNOWN_QUOTA};
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;
use tokio::time::sleep;

/// Why a run of `reclaim` has stopped.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

const NO_BACKUP: &str = "`holdfast reclaim --no-backup` does without the vault";
/// How long the members may take to be ready for the next step.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const ASK_EVERY: Duration = Duration::from_secs(1);

/// One run of `reclaim`.
pub struct Reclaim<'a> {
    inspector: Inspector,
    /// For a temporary copy of the database.
    directory: PathBuf,
    say: &'a dyn Fn(String),
    outcome: &'a Outcome,
    has_begun: bool,
}

impl<'a> Reclaim<'a> {
    /// `say` gets a sentence for each step, and `outcome` the caveats that come up meanwhile.
    pub fn new(
        inspector: Inspector,
        directory: PathBuf,
        say: &'a dyn Fn(String),
        outcome: &'a Outcome,
    ) -> Reclaim<'a> {
        Reclaim { inspector, directory, say, outcome, has_begun: false }
    }

    /// Whether it has come as far as a compaction or a defragmentation.
    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Works out what a run would do, and changes nothing.
    ///
    /// # Errors
    /// The cluster is not fit for it, or a disk lacks the room.
    pub async fn plan(&mut self) -> Result<Noted<Plan>, Error> {
        let cluster = self.ready_or(ASK_EVERY * 3, Failure::Refused).await?;
        let source = cluster.voters().min_by_key(|member| member.leader() == member.listed.id);
        let Some((source, quota)) = source.zip(plan::crowded_quota(&cluster)) else {
            return Ok(Plan::new(&cluster, None)?);
        };
        let member = self.member(source.listed.id)?;
        let tally = records::count(&self.inspector.etcd, &member, &self.directory).await?;
        Ok(Plan::new(&cluster, Some(&tally.space))?.map(|mut plan| {
            let live = plan.expected(source).saturating_sub(plan.tombstones);
            if percent(live, quota) >= HIGH {
                plan.live_data = Some(format!(
                    "Live data keeps {} in use, most of all {}. Delete some of it, or raise \
                 --quota-backend-bytes; see docs/runbooks/nospace.md",
                    text::bytes(live),
                    Vec::from_iter(tally.resources().iter().take(3).map(Row::summary)).join(", ")
                ));
            }
            plan
        }))
    }

    /// Carries out a plan, and gives a sentence about the result.
    ///
    /// # Errors
    /// A step has failed, or the database is still full.
    pub async fn run(
        &mut self,
        plan: &Plan,
        backup: Option<Backup<'_>>,
        _: &Permit,
    ) -> Result<String, Error> {
        if plan.steps().is_empty() {
            return verdict(&self.ready(READY_TIMEOUT).await?, plan);
        }
        let Some(lock) = backup.as_ref().map(|backup| backup.lock.clone()) else {
            return self.run_with_lease(plan, None, None).await;
        };
        let waiting =
            || (self.say)("Waiting for another run, which holds the vault's lock.".into());
        let acquired = tokio::time::timeout(Lock::WAIT_TIMEOUT, lock.acquire(waiting)).await;
        let acquired = acquired.map_err(|_| "another run has held the vault's lock for an hour")?;
        acquired.map_err(|error| format!("nothing was changed: {error}; {NO_BACKUP}"))?;
        let result = tokio::select! {
            result = self.run_with_lease(plan, backup, Some(&lock)) => result,
            () = lock.keep() => Err("the lock is lost".into()),
        };
        lock.release().await;
        result
    }

    async fn run_with_lease(
        &mut self,
        plan: &Plan,
        backup: Option<Backup<'_>>,
        lock: Option<&ReclaimLock>,
    ) -> Result<String, Error> {
        let cluster = self.ready(READY_TIMEOUT).await?;
        let all = self.voters(&cluster)?;
        let lease = Lock::acquire(&all, Lock::TTL, self.say).await;
        let lease =
            lease.map_err(|status| format!("cannot take the lock: {}", status.message()))?;
        let result = Box::pin(async {
            self.back_up_and_compact(plan, backup).await?;
            self.defragment(plan, lease.as_ref(), lock).await?;
            self.disarm(plan).await
        });
        let result = result.await;
        if let Some(lease) = lease {
            lease.release().await;
        }
        result
    }

    /// A client of all voters.
    fn voters(&self, cluster: &Cluster) -> Result<Client, Error> {
        let voters = cluster.voters().filter_map(|one| self.inspector.reached.get(&one.listed.id));
        Ok(Client::of(voters.cloned()).ok_or("no member answers")?)
    }

    fn member(&self, id: u64) -> Result<Member, Error> {
        Ok(self.inspector.reached.get(&id).ok_or(format!("member {id:x} does not answer"))?.clone())
    }

    fn leader(&self, cluster: &Cluster) -> Result<Member, Error> {
        self.member(cluster.voters().next().map_or(0, |member| member.leader()))
    }

    async fn ready(&mut self, limit: Duration) -> Result<Cluster, Error> {
        self.ready_or(limit, Failure::Other).await
    }

    /// Waits until all members are ready. `unfit` is the kind of the error if etcd answers, but an
    /// obstacle remains after `limit`.
    async fn ready_or(&mut self, limit: Duration, unfit: Failure) -> Result<Cluster, Error> {
        let began = Instant::now();
        let wait = tracing::warn_span!(parent: None, "wait", what = "all members", at = "");
        loop {
            let found = match self.inspector.inspect(false).await {
                Err(Unexamined::Proxy(why)) => return Err(Failure::Refused.because(why).into()),
                found => found.map_err(|why| why.reason().to_owned()),
            };
            let kind = if found.is_ok() { unfit } else { Failure::EtcdUnreachable };
            match found.and_then(|cluster| plan::obstacle(&cluster).map_or(Ok(cluster), Err)) {
                Err(why) if began.elapsed() < limit => {
                    wait.record("at", why);
                    sleep(ASK_EVERY).await;
                }
                Err(why) => {
                    return Err(kind.because(format!("{why}; see `holdfast doctor`")).into());
                }
                Ok(cluster) => return Ok(cluster),
            }
        }
    }

    async fn back_up_and_compact(
        &mut self,
        plan: &Plan,
        backup: Option<Backup<'_>>,
    ) -> Result<(), Error> {
        let cluster = self.ready(READY_TIMEOUT).await?;
        // Another run may have done the work while this one waited.
        let compaction = plan.compaction.map(|(revision, _)| revision);
        let compaction = compaction.filter(|revision| *revision > cluster.compact_revision);
        if let Some(backup) = backup.filter(|_| plan.frees_space()) {
            let client = self.voters(&cluster)?;
            let taken = backup.take(&client, plan.revision, compaction.unwrap_or(0)).await;
            let unchanged = |error: Error| format!("nothing was changed: {error}");
            (self.say)(match taken.map_err(unchanged)? {
                Taken::Snapshot(number) => format!("Took snapshot {number}."),
                Taken::Log(revision) => {
                    self.compare_hashes().await.map_err(unchanged)?;
                    format!("The revision log is the backup: it has revision {revision}.")
                }
            });
        }
        let Some(revision) = compaction else { return Ok(()) };
        // Each member deletes the records by itself, and answers or refuses only after that.
        self.has_begun = true;
        for member in self.voters(&cluster)?.members().iter().map(Member::patient) {
            match member.kv().compact(CompactionRequest { revision, physical: true }).await {
                Err(status) if status.message().ends_with("has been compacted") => {}
                answer => _ = member.check("Compact", answer)?,
            }
        }
        (self.say)(format!("Compacted the history up to revision {revision}."));
        Ok(())
    }

    /// The log follows one member, so it is a backup only if all have that member's data. Hashing
    /// blocks no write during NOSPACE.
    async fn compare_hashes(&mut self) -> Result<(), Error> {
        let cluster = self.inspector.inspect(true).await.map_err(|why| why.reason().to_owned())?;
        if let Some(why) = plan::obstacle(&cluster) {
            return Err(format!("{why}; see `holdfast doctor --hash`").into());
        }
        if cluster.voters().count() > 1 && !cluster.is_hashed {
            self.outcome
                .add(Kind::ReclaimUnchecked, "the backup is not compared with a second member");
        }
        Ok(())
    }

    async fn defragment(
        &mut self,
        plan: &Plan,
        lease: Option<&Lock>,
        lock: Option<&ReclaimLock>,
    ) -> Result<(), Error> {
        let mut rests_until = Instant::now();
        for (id, _) in &plan.members {
            // Lets the previous member's clients catch up, unless etcd refuses writes anyway.
            while Instant::now() < rests_until && self.inspector.pressure() != Pressure::NoSpace {
                sleep(ASK_EVERY).await;
                self.inspector.has_news().await;
            }
            let cluster = self.ready(READY_TIMEOUT).await?;
            let Some(state) = cluster.get(*id).filter(|one| plan.is_worthwhile(one)) else {
                continue;
            };
            plan.check_room(state)?;
            let has_lock = match lock {
                Some(lock) => {
                    lock.renew().await.map_err(|error| format!("{error}; {NO_BACKUP}"))?
                }
                None => true,
            };
            if !has_lock || lease.is_some_and(|lease| !lease.is_held()) {
                return Err("the lock is lost, so no further member is defragmented".into());
            }
            let member = self.member(*id)?;
            self.has_begun = true;
            let voters = Vec::from_iter(cluster.voters().map(|voter| voter.listed.id));
            if let Some(successor) = rolling::move_leadership(&member, &voters).await? {
                (self.say)(format!("Moved the leadership to {}.", cluster.names([successor])));
            }
            (self.say)(format!("Defragmenting {state}."));
            let failed = |why| format!("stopped at {state}: {why}");
            rolling::defragment(&member)
                .await
                .map_err(|why| failed(format!("{why}. {LEFTOVER_ADVICE}")))?;
            rolling::wait_until_healthy(&member).await.map_err(failed)?;
            if state.blocks() {
                rests_until = Instant::now() + Timings::from_environment().outage_after;
            }
        }
        Ok(())
    }

    async fn disarm(&mut self, plan: &Plan) -> Result<String, Error> {
        let cluster = self.ready(READY_TIMEOUT).await?;
        let alarmed = cluster.alarmed("NOSPACE");
        if alarmed.is_empty() || cluster.members.iter().any(|member| plan.keeps_alarm(member)) {
            return verdict(&cluster, plan);
        }
        let leader = self.leader(&cluster)?;
        for member_id in alarmed {
            let (action, alarm) = (AlarmAction::Deactivate.into(), AlarmType::Nospace.into());
            leader.check(
                "Alarm",
                leader.maintenance().alarm(AlarmRequest { action, member_id, alarm }).await,
            )?;
        }
        // A lease is a write that adds no revision. Each member checks its own quota.
        for voter in cluster.voters() {
            let member = self.member(voter.listed.id)?;
            let granted = member.lease().lease_grant(LeaseGrantRequest { ttl: 5, id: 0 }).await;
            let granted = granted.map_err(|status| {
                let hint = voter.quota.map_or(format!("; {UNKNOWN_QUOTA}"), |_| String::new());
                let learner = cluster.members.iter().find(|member| member.listed.is_learner);
                let learner =
                    learner.map(|it| format!(". That may be due to {}", about_learner(it)));
                let (reason, learner) = (status.message(), learner.unwrap_or_default());
                format!("{voter} still takes no write: {reason}{hint}{learner}")
            })?;
            drop(
                member.lease().lease_revoke(LeaseRevokeRequest { id: granted.get_ref().id }).await,
            );
        }
        (self.say)("Disarmed the alarm NOSPACE; etcd accepts writes.".to_owned());
        verdict(&self.ready(READY_TIMEOUT).await?, plan)
    }
}

fn about_learner(member: &MemberState) -> String {
    format!(
        "{member}, a learner, which etcd does not defragment. Remove it, or run \
         `holdfast ctl member promote {:x}` and this command again",
        member.listed.id
    )
}

fn summary(cluster: &Cluster, plan: &Plan) -> String {
    let Some(fullest) = cluster.fullest() else { return String::new() };
    let share = fullest.quota.filter(|quota| *quota > 0).map(|quota| {
        format!(", which is {} % of its quota of {}", fullest.percent(), text::bytes(quota))
    });
    let learner =
        fullest.listed.is_learner.then(|| format!(". That is {}", about_learner(fullest)));
    let is_cause =
        |quota| percent(plan.tombstones, quota) >= 100 - FULL && fullest.percent() >= HIGH;
    let tombstones = fullest.quota.filter(|quota| is_cause(*quota)).map(|_| {
        let next = match cluster.pressure() {
            Pressure::NoSpace => "Delete one more key, and run this again",
            _ => "Run this again after the next write",
        };
        let size = text::bytes(plan.tombstones);
        format!(
            ". About {size} are tombstones, which etcd keeps until it has a later revision. {next}"
        )
    });
    let live = plan.live_data.as_ref().map(|text| format!(". {text}"));
    let more = String::from_iter([share, learner, tombstones, live].into_iter().flatten());
    format!("The largest database has {}{more}", text::bytes(fullest.file_bytes()))
}

fn verdict(cluster: &Cluster, plan: &Plan) -> Result<String, Error> {
    let summary = summary(cluster, plan);
    if cluster.pressure() == Pressure::NoSpace {
        Err(format!("etcd still refuses writes. {summary}").into())
    } else if cluster.members.iter().any(|member| member.percent() >= FULL) {
        Err(format!("etcd is still nearly full. {summary}").into())
    } else {
        Ok(summary)
    }
}
