//! What a person has accepted, so that the checks no longer object to it.
//!
//! It is stored like the findings of an agent, with a fixed id, as checks that have passed. Agents
//! that do not know this id ignore those checks, and keep the object because it is never overdue.

use holdfast_policies::health::{Check, Observation, Stamp, Subject};
use holdfast_policies::outcome::Permit;
use holdfast_policies::promise::Hole;
use holdfast_vault::agents::{self, AgentRecord};
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::proto::{self, Status};

/// The subjects are part of the stored format.
const HOLE: &str = "name/accepted hole";
const KEYS: &str = "name/keys elsewhere";

/// The decisions that one store records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Accepted {
    /// The beginning and the end of each hole in the window that was given up.
    pub holes: Vec<(i64, i64)>,
    /// Whether the API server's keys are kept outside of the vault on purpose.
    pub has_keys_elsewhere: bool,
}

impl Accepted {
    /// The id of its object among those of the agents.
    pub const ID: u64 = 1;

    /// Finds it among the objects of the agents.
    pub fn of(records: &[AgentRecord]) -> Accepted {
        let own = records.iter().filter(|record| record.agent == Accepted::ID);
        let all = own.flat_map(|record| &record.content).flat_map(|own| &own.observations);
        let holes = all.clone().filter(|seen| seen.subject == HOLE);
        Accepted {
            holes: holes.map(|hole| (hole.since_ms, hole.time_ms)).collect(),
            has_keys_elsewhere: all.clone().any(|seen| seen.subject == KEYS),
        }
    }

    /// Whether this hole was given up. One that has grown since then was not.
    pub fn covers(&self, hole: &Hole) -> bool {
        self.holes.iter().any(|own| own.0 <= hole.from_ms && hole.until_ms <= own.1)
    }

    /// Replaces what the store records.
    ///
    /// # Errors
    /// The store does not take the object.
    pub async fn write(&self, chain: &Chain, _: &Permit) -> Result<(), ChainError> {
        agents::write(chain.access(), &self.message(chain.access().clock().now_ms())).await
    }

    fn message(&self, written_ms: i64) -> Status {
        let entry = |subject: &str, (since_ms, until_ms)| {
            let seen =
                Observation::passed(Check::Stores, Subject::from(subject), Stamp::time(until_ms));
            proto::Observation::of(&Observation { since_ms, ..seen }, 0)
        };
        let holes = self.holes.iter().map(|hole| entry(HOLE, *hole));
        let keys = self.has_keys_elsewhere.then(|| entry(KEYS, (0, written_ms)));
        Status {
            agent: Accepted::ID,
            written_ms,
            overdue_ms: i64::MAX,
            has_stopped: true,
            observations: holes.chain(keys).collect(),
            ..Status::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::evidence::of_record;
    use holdfast_policies::health::standing;
    use holdfast_vault::store::ObjectInfo;

    #[test]
    fn its_object_gives_the_decisions_back_and_is_neither_an_agent_nor_a_finding() {
        let accepted = Accepted { holes: vec![(10, 20)], has_keys_elsewhere: true };
        let object =
            ObjectInfo { name: String::new(), size_bytes: 0, modified_ms: 30, version: None };
        let record = AgentRecord { agent: Accepted::ID, object, content: Ok(accepted.message(30)) };
        assert!(record.running(30).is_none());
        assert!(standing(&of_record(&record, 1 << 50), 1 << 50).is_empty());
        assert_eq!(Accepted::of(&[record]), accepted);
    }

    #[test]
    fn a_hole_that_has_grown_is_not_accepted() {
        let accepted = Accepted { holes: vec![(10, 20)], ..Accepted::default() };
        let covers = |(from, until)| accepted.covers(&Hole::new(from, until, String::new()));
        assert_eq!([(10, 20), (15, 20), (9, 20), (10, 21)].map(covers), [true, true, false, false]);
    }
}
