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

use super::cluster::{Cluster, HIGH, Pressure, percent};
use super::inspector::Inspector;
use crate::config::{EtcdConfig, Timings};
use crate::etcd::survey::{MESSAGE_LIMIT_BYTES, connect_to};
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
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Why it has stopped.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

const LEASE_TTL: Duration = Duration::from_secs(30);
/// How long the members may take to be ready for the next step.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
const ASK_EVERY: Duration = Duration::from_secs(1);

/// One run.
pub struct Reclaim<'a> {
    inspector: Inspector,
    /// For a temporary copy of the database.
    directory: PathBuf,
    say: &'a dyn Fn(String),
    outcome: &'a Outcome,
}

impl<'a> Reclaim<'a> {
    /// `say` gets a sentence for each step, and `outcome` the caveats that come up meanwhile.
    pub fn new(
        inspector: Inspector,
        directory: PathBuf,
        say: &'a dyn Fn(String),
        outcome: &'a Outcome,
    ) -> Reclaim<'a> {
        Reclaim { inspector, directory, say, outcome }
    }

    /// Changes nothing.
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
            if percent(plan.expected(source), quota) >= HIGH {
                plan.live_data = Some(format!(
                    "Live data keeps {} in use, most of all {}. Delete some of it, or raise \
                 --quota-backend-bytes; see docs/runbooks/nospace.md",
                    text::bytes(plan.expected(source)),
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
        lock.acquire(waiting).await.map_err(|error| format!("nothing was changed: {error}"))?;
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
        let all = self.connect(&self.inspector.etcd, &cluster)?;
        let lease = Lock::acquire(&all, LEASE_TTL, self.say).await;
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
    fn connect(&self, etcd: &EtcdConfig, cluster: &Cluster) -> Result<Client, Error> {
        let voters = cluster.voters().filter_map(|one| self.inspector.reached.get(&one.listed.id));
        let endpoints = voters.map(|member| member.endpoint().to_owned());
        Ok(connect_to(etcd, endpoints.collect(), MESSAGE_LIMIT_BYTES)?)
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

    /// `unfit`: the kind of the error if etcd answers, but an obstacle stays.
    async fn ready_or(&mut self, limit: Duration, unfit: Failure) -> Result<Cluster, Error> {
        let began = Instant::now();
        loop {
            let found = self.inspector.inspect(false).await;
            let kind = if found.is_ok() { unfit } else { Failure::EtcdUnreachable };
            match found.and_then(|cluster| plan::obstacle(&cluster).map_or(Ok(cluster), Err)) {
                Err(_) if began.elapsed() < limit => sleep(ASK_EVERY).await,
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
            let client = self.connect(&self.inspector.etcd, &cluster)?;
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
        let etcd = &self.inspector.etcd;
        let slow = EtcdConfig { request_timeout: etcd.hash_timeout, ..etcd.clone() };
        for member in self.connect(&slow, &cluster)?.members() {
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
        let cluster = self.inspector.inspect(true).await?;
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
            // The clients of the last member catch up, unless etcd refuses their writes anyway.
            while Instant::now() < rests_until && self.inspector.pressure() != Pressure::NoSpace {
                sleep(ASK_EVERY).await;
                self.inspector.has_news().await;
            }
            let cluster = self.ready(READY_TIMEOUT).await?;
            let Some(state) = cluster.get(*id).filter(|one| plan.is_worthwhile(one)) else {
                continue;
            };
            plan.check_room(state)?;
            let has_lock = if let Some(lock) = lock { lock.renew().await? } else { true };
            if !has_lock || lease.is_some_and(|lease| !lease.is_held()) {
                return Err("the lock is lost, so no further member is defragmented".into());
            }
            let member = self.member(*id)?;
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
        if alarmed.is_empty() || cluster.voters().any(|member| member.percent() >= FULL) {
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
                format!("{voter} still takes no write: {}{hint}", status.message())
            })?;
            drop(
                member.lease().lease_revoke(LeaseRevokeRequest { id: granted.get_ref().id }).await,
            );
        }
        (self.say)("Disarmed the alarm NOSPACE; etcd accepts writes.".to_owned());
        verdict(&self.ready(READY_TIMEOUT).await?, plan)
    }
}

fn summary(cluster: &Cluster, plan: &Plan) -> String {
    let Some(fullest) = cluster.fullest() else { return String::new() };
    let share = fullest.quota.filter(|quota| *quota > 0).map(|quota| {
        format!(", which is {} % of its quota of {}", fullest.percent(), text::bytes(quota))
    });
    let learner = fullest.listed.is_learner.then(|| {
        format!(
            ". That is {fullest}, a learner, which etcd does not defragment. Remove it, or run \
             `holdfast ctl member promote {:x}` and this command again",
            fullest.listed.id
        )
    });
    let live = plan.live_data.as_ref().map(|text| format!(". {text}"));
    let more = String::from_iter([share, learner, live].into_iter().flatten());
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
