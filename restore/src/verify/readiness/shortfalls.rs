//! Compares the findings of `status` with the policy's promise.
//!
//! The fleet judges the same findings again as time goes on, so they keep facts and not results:
//! the log's end is an observation that the log was written then, which lasts as long as the
//! promise allows. A hole in the window is an objection, and a note once a person has accepted it.

use super::Findings;
use crate::support::text;
use crate::verify::objections::lost_pins;
use crate::verify::promise::{describe, holes, log_end_ms, of_policy};
use holdfast_policies::duration::millis;
use holdfast_policies::health::{Check, Observation, Stamp, Subject, assess};
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_policies::promise::{Found, Promise, Shortfall, shortfalls};
use holdfast_vault::chain::Chain;
use holdfast_vault::nodes::Policy;
use holdfast_vault::restorable::Restorable;
use std::time::Duration;

/// The time in which an agent that has stopped starts again, or another one takes over.
const HANDOVER_MS: i64 = 20_000;

fn log_subject() -> Subject {
    Subject::Named("revision log".to_owned())
}

impl Findings {
    /// Notes the end of the vault's log, and what its older states have lost.
    pub(super) async fn add_promise(
        &mut self,
        chain: &Chain,
        policy: &Policy,
        restorable: &Restorable,
        now_ms: i64,
    ) {
        if let Some(limit_ms) = of_policy(chain, policy, self.writers_limit_ms()).log_age_ms {
            let end_ms = log_end_ms(chain, restorable).await.unwrap_or_else(|error| {
                let text = format!("it is not known whether an agent writes the log: {error}");
                self.observations.push(Observation::unknown(Check::Stores, Subject::Cluster, text));
                Some(now_ms)
            });
            // A successor begins an epoch before it writes the status.
            let logged = self.status.as_ref().and_then(|status| status.log_end.as_ref());
            let has_successor = logged.is_some_and(|end| end.epoch < chain.head().epoch);
            let due_ms = self.handover_due_ms().filter(|_| !has_successor).unwrap_or(i64::MAX);
            self.observations.extend(end_ms.map(|end_ms| Observation {
                until_ms: Some(end_ms.saturating_add(limit_ms).min(due_ms.max(end_ms))),
                ..Observation::passed(Check::Service, log_subject(), Stamp::time(end_ms))
            }));
        }
        self.add_losses(chain, policy, restorable, now_ms);
    }

    /// Objects to the lost pinned snapshots, and to the holes in the window that are not accepted.
    pub(super) fn add_losses(
        &mut self,
        chain: &Chain,
        policy: &Policy,
        restorable: &Restorable,
        now_ms: i64,
    ) {
        let mut broken = assess(&self.observations, &self.inventory, now_ms).broken;
        broken.extend(restorable.broken.keys());
        self.objections.extend(lost_pins(&chain.head().pins, &broken, now_ms));

        let mut promise = of_policy(chain, policy, None);
        promise.log_age_ms = None;
        let newest_ms = restorable.recovery_point().map(|point| point.time_ms);
        let found = Found { holes: holes(chain, restorable), newest_ms, ..Found::default() };
        let mut open = Vec::new();
        for shortfall in shortfalls(&promise, &found, now_ms) {
            let Shortfall::Window(hole) = &shortfall else { continue };
            self.holes.push(hole.clone());
            open.extend((!self.accepted.covers(hole)).then_some(shortfall));
        }
        let texts = describe(chain.access().store().address(), &open).into_iter();
        self.objections.extend(texts.map(|(_, text)| Caveat::new(Kind::WindowHole, text)));
    }

    /// A note for each hole that was accepted.
    pub(super) fn accepted_holes(&self) -> impl Iterator<Item = String> {
        self.holes.iter().filter(|hole| self.accepted.covers(hole)).map(|hole| {
            let (from, until) = (text::time(hole.from_ms), text::time(hole.until_ms));
            format!("the times from {from} to {until} cannot be restored; that was accepted")
        })
    }

    /// The kind and the message of each shortfall.
    pub fn shortfalls(
        &self,
        now_ms: i64,
        max_age: Option<Duration>,
    ) -> Vec<(&'static str, String)> {
        let holes = self.objections.iter().filter(|found| found.kind() == Kind::WindowHole);
        let holes = holes.map(|hole| (Shortfall::KINDS[0], hole.text().to_owned()));
        holes.chain(self.late_writers(now_ms, max_age)).collect()
    }

    /// The shortfalls of the log's writer and of the replicas.
    pub(super) fn late_writers(
        &self,
        now_ms: i64,
        max_age: Option<Duration>,
    ) -> Vec<(&'static str, String)> {
        let Some(((own, replicas), newest)) = self.stores.split_first().zip(self.newest.as_ref())
        else {
            return Vec::new();
        };
        let written = self.observations.iter().find(|seen| seen.subject == log_subject());
        let mut promise = Promise::default();
        let noted_limit_ms = written.and_then(|seen| Some(seen.until_ms? - seen.at.time_ms));
        promise.log_age_ms = noted_limit_ms.or(self.writers_limit_ms());
        let allowed_ms = self.overdue_ms(None).map(|overdue_ms| overdue_ms - newest.moment_ms());
        promise.snapshot_age_ms = max_age.map(millis).or(allowed_ms);
        let mut found = Found::default();
        // A store with another problem is reported for that.
        let time_ms = |store: &super::StorePoint| {
            store.known().filter(|_| store.problem(now_ms, 0).is_none()).map(|point| point.time_ms)
        };
        found.newest_ms = time_ms(own);
        let logged_since_ms = found.newest_ms.filter(|time_ms| *time_ms > newest.moment_ms());
        found.log_end_ms = written.map(|seen| seen.at.time_ms).max(logged_since_ms);
        for replica in replicas {
            found
                .replicas
                .extend(time_ms(replica).map(|time_ms| (replica.address.clone(), time_ms)));
        }
        describe(&own.address, &shortfalls(&promise, &found, now_ms))
    }

    /// If the log's writer has stopped: the time by which another one must have taken over.
    pub fn handover_due_ms(&self) -> Option<i64> {
        let stopped = self.status.as_ref().filter(|status| status.has_stopped)?;
        Some(stopped.written_ms.saturating_add(HANDOVER_MS))
    }

    /// How old the end of the log may be by its writer's status.
    fn writers_limit_ms(&self) -> Option<i64> {
        self.status.as_ref().map(|status| status.log_overdue_ms).filter(|limit_ms| *limit_ms > 0)
    }
}
