//! The fifth check: each state that the policy of any node promises is restorable or alarmed.
//! Also the steps that give the nodes different files, and that let days pass.

use crate::causes::{self, Cause};
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::policy::Policy;
use crate::status::{Status, items};
use crate::step::NODES;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// The time between two backups while days pass. It does not divide a day, so the backups meet
/// the midnights of all zones in different ways.
const PAUSE: Duration = Duration::from_secs(9 * 3600);
/// An agent may repair the vault between two commands, so a shortfall must show this often.
const LOOKS: usize = 3;

/// What is promised, but not offered.
#[derive(Debug, Default, PartialEq)]
struct Shortfall {
    snapshots: Vec<i64>,
    revisions: Vec<i64>,
}

impl Life {
    /// Gives a node another file. The first node keeps the replica, so that one node names it.
    pub(crate) async fn reconfigure(&mut self, node: usize, mut policy: Policy) -> Checked {
        policy.names_replica |= node == 0;
        self.site.note(&format!("  node {node}: {policy:?}"));
        self.causes.insert(Cause::Disagreement);
        self.note_prune();
        self.promised.policies[node] = None;
        self.promised.has_had_retention |= policy.retention.is_some();
        let agent = &mut self.production.agents[node];
        let ran = agent.is_running();
        agent.stop().await;
        agent.policy = policy;
        self.production.configure(&self.site);
        self.is_logging = false;
        self.back_up(node).await?;
        // What the node's old file alone has kept is gone for good.
        self.check_policy().await?;
        if ran {
            self.start_agents(&[node]).await;
        }
        Ok(())
    }

    /// Lets time pass while the nodes back up in turn. The daemons wait meanwhile, because to them
    /// it would be a jump of the clock.
    pub(crate) async fn pass_time(&mut self, number: usize) -> Checked {
        self.end_rehearsal();
        let ran = self.production.stop_agents().await;
        self.is_logging = false;
        self.note_prune();
        self.causes.insert(Cause::Gap);
        for turn in 0..NODES + number % 3 {
            self.model.ahead += PAUSE;
            self.site.set_time(self.model.ahead);
            self.production.write(&mut self.model, 1).await;
            // Otherwise each snapshot would hold all earlier revisions.
            self.production.compact(&self.model, 1).await;
            self.back_up((number + turn) % NODES).await?;
            self.check_policy().await?;
        }
        self.start_agents(&ran).await;
        Ok(())
    }

    /// The manual's prune for a full disk. Its flags count for this run only.
    pub(crate) async fn prune_by_flags(&mut self, count: usize) -> Checked {
        self.note_prune();
        let keep = format!("--keep-last={count}");
        let output = self.holdfast(&["vault", "prune", &keep, "--keep-log=1h", "--grace=0s"]).await;
        self.site.note(&format!("  {}", output.out.lines().last().unwrap_or_default()));
        if count == 0 {
            return match output.succeeded {
                true => fail("a prune accepts flags that keep nothing", output.text),
                false => Ok(()),
            };
        }
        self.promised.keep_last(count);
        self.promised.logged.clear();
        self.check_prune(&output)
    }

    /// The time of each snapshot by its number, as a machine with only the key file finds it.
    pub(crate) async fn catalogue(&self) -> Result<BTreeMap<i64, i64>, String> {
        let output = self.site.run_outside(&["snapshots", "-o", "json"]).await;
        let list = serde_json::from_str(&output.out).ok().filter(Value::is_array);
        let list = list.ok_or(output.text)?;
        let entry = |one: &Value| one["number"].as_i64().zip(one["time_ms"].as_i64());
        Ok(items(&list).filter_map(entry).collect())
    }

    /// Compares what the vault offers with what is promised. The other checks restore the offers.
    pub(crate) async fn check_policy(&mut self) -> Checked {
        for look in 1.. {
            let (shortfall, status) = self.shortfall().await;
            if shortfall == Shortfall::default() {
                break;
            }
            // A hole in the window must change the exit code. An archived object is not lost.
            let is_hidden =
                status.is_ok && !shortfall.revisions.is_empty() && !self.site.has_archived();
            if let Some(alarm) = self.alarm_of_loss(&status).await.filter(|_| !is_hidden) {
                self.site.note(&format!("  {shortfall:?} is alarmed: {alarm}"));
                // What is archived must return with its objects.
                if !self.site.has_archived() {
                    self.write_off(&shortfall);
                }
                break;
            }
            if look == LOOKS {
                let rule = match shortfall.snapshots.is_empty() {
                    _ if is_hidden => "`status` exits with 0, but the promised window has a hole",
                    true => "a revision of the window is gone without an alarm",
                    false => "a snapshot that a policy keeps is gone without an alarm",
                };
                let policies = self.promised.policies;
                return fail(rule, format!("{shortfall:?}\n{policies:?}\n{status:?}"));
            }
        }
        Ok(())
    }

    /// Ends the promise of all that the vault does not offer now.
    pub(crate) async fn excuse_shortfall(&mut self) {
        let (shortfall, _) = self.shortfall().await;
        self.write_off(&shortfall);
    }

    fn write_off(&mut self, shortfall: &Shortfall) {
        self.promised.snapshots.retain(|number, _| !shortfall.snapshots.contains(number));
        self.promised.logged.retain(|(_, revision)| !shortfall.revisions.contains(revision));
    }

    async fn shortfall(&mut self) -> (Shortfall, Status) {
        let listed = self.catalogue().await.unwrap_or_default();
        let status = self.status().await;
        self.promised.advance(&listed, self.model.now_ms());
        let intervals = status.store(0).intervals;
        let is_offered =
            |revision: &i64| intervals.iter().any(|one| one.revisions.contains(revision));
        let is_whole =
            |number: &i64| listed.contains_key(number) && !status.broken.contains(number);
        let snapshots = self.promised.snapshots.keys().copied();
        let revisions = self.promised.logged.iter().map(|(_, revision)| *revision);
        let shortfall = Shortfall {
            snapshots: snapshots.filter(|number| !is_whole(number)).collect(),
            revisions: revisions.filter(|revision| !is_offered(revision)).collect(),
        };
        (shortfall, status)
    }

    /// A message that blames a store, if a store is to blame. A lost older snapshot changes no
    /// exit code, so the notes of `status` count too.
    async fn alarm_of_loss(&self, status: &Status) -> Option<String> {
        let mut messages = [&status.problems[..], &status.notes].concat();
        for agent in self.production.running() {
            messages.extend(agent.alarms().await);
        }
        let is_true = |cause| matches!(cause, Cause::Loss | Cause::Archive) && self.has(cause);
        messages.into_iter().find(|message| causes::named_in(message).any(is_true))
    }

    /// Whether the nodes disagree about the replica, and any machine's `status` objects to it.
    pub(crate) async fn is_replica_alarmed(&self) -> bool {
        if self.production.agents.iter().all(|agent| agent.policy.names_replica) {
            return false;
        }
        let status = Status::parse(&self.site.run_outside(&["status", "-o", "json"]).await);
        status.problems.iter().any(|problem| problem.contains(&self.site.stores[1]))
    }
}
