//! Compares the findings of `status` with the policy's promise.
//!
//! The fleet judges the same findings again as time goes on, so they keep facts and not results:
//! the log's end is an observation that the log was written then, which lasts as long as the
//! promise allows. A hole in the window is a failure of an older state, which is a note.

use super::Findings;
use crate::verify::promise::{describe, holes, log_end_ms, of_policy};
use holdfast_policies::duration::millis;
use holdfast_policies::health::{Check, Observation, Outcome, Stamp, Subject};
use holdfast_policies::promise::{Found, Promise, Shortfall, shortfalls};
use holdfast_vault::chain::Chain;
use holdfast_vault::nodes::Policy;
use holdfast_vault::restorable::Restorable;
use std::time::Duration;

fn log_subject() -> Subject {
    Subject::Named("revision log".to_owned())
}

fn is_hole(seen: &Observation) -> bool {
    (seen.check, seen.outcome) == (Check::Stores, Outcome::Failed)
        && matches!(seen.subject, Subject::Snapshot(_))
}

impl Findings {
    /// Notes the holes in the vault's window, and the end of its log.
    pub(super) async fn add_promise(
        &mut self,
        chain: &Chain,
        policy: &Policy,
        restorable: &Restorable,
        now_ms: i64,
    ) {
        let mut promise = of_policy(chain, policy, self.writers_limit_ms());
        if let Some(limit_ms) = promise.log_age_ms.take() {
            let end_ms = log_end_ms(chain, restorable).await.unwrap_or_else(|error| {
                let text = format!("it is not known whether an agent writes the log: {error}");
                self.observations.push(Observation::unknown(Check::Stores, Subject::Cluster, text));
                Some(now_ms)
            });
            self.observations.extend(end_ms.map(|end_ms| Observation {
                until_ms: Some(end_ms.saturating_add(limit_ms)),
                ..Observation::passed(Check::Service, log_subject(), Stamp::time(end_ms))
            }));
        }
        let mut found = Found::default();
        found.holes = holes(chain, restorable);
        found.newest_ms = restorable.recovery_point().map(|point| point.time_ms);
        let newest = Subject::Snapshot(chain.catalogue().latest().map_or(0, |entry| entry.number));
        let address = chain.access().store().address();
        for (_, text) in describe(address, &shortfalls(&promise, &found, now_ms)) {
            self.observations.push(Observation::failed(Check::Stores, newest.clone(), text));
        }
    }

    /// The kind and the message of each shortfall.
    #[doc(hidden)]
    pub fn shortfalls(
        &self,
        now_ms: i64,
        max_age: Option<Duration>,
    ) -> Vec<(&'static str, String)> {
        let holes = self.observations.iter().filter(|seen| is_hole(seen));
        let holes = holes.map(|hole| (Shortfall::KINDS[0], hole.text.clone()));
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

    /// How old the end of the log may be by its writer's status.
    fn writers_limit_ms(&self) -> Option<i64> {
        self.status.as_ref().map(|status| status.log_overdue_ms).filter(|limit_ms| *limit_ms > 0)
    }
}
