//! Compares the vault with its policy's promise, repairs what it can, and reports the shortfalls.
//!
//! All of the window is looked at once a day, when the known damage changes, and when a prune or a
//! pack fails. A shortfall fails no health check. The hooks are told once of those that are no
//! alarm of this agent already.

use super::{is_daily_check_due, repair};
use crate::context::Context;
use crate::log::Role;
use crate::report::hooks::{self, Event};
use crate::report::notes;
use crate::report::problems::Kind;
use crate::report::state::AgentState;
use crate::vaults::damage;
use holdfast_policies::duration::millis;
use holdfast_policies::promise::{Found, Hole, Shortfall, shortfalls};
use holdfast_restore::accepted::Accepted;
use holdfast_restore::evidence::object_name;
use holdfast_restore::promise::{describe, holes, log_end_ms, of_policy};
use holdfast_vault::Vault;
use holdfast_vault::chain::Chain;
use holdfast_vault::log::Log;
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::snapshot::SnapshotError;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The pause before a repair is tried again for which a replica could not be read.
const REPAIR_RETRY: Duration = Duration::from_secs(3600);

/// The shortfalls of one kind that are remembered one by one. Older holes count as one.
const MAX_SHORTFALLS: usize = 64;

/// What is known of the vault's window.
#[derive(Debug, Default)]
pub(super) struct Window {
    holes: Vec<Hole>,
    /// The damaged objects that were known at the last look; `None`: another look is due.
    examined: Option<BTreeSet<String>>,
    retry: Option<Instant>,
    has_failed: bool,
    /// Whether the last prune or pack had failed at the last check.
    knows_failed_job: bool,
    /// Since when this agent keeps the replicas; `None` while it is on standby.
    keeps_replicas_since_ms: Option<i64>,
}

impl Window {
    pub(super) fn new(context: &Context) -> Window {
        // The holes of the last run are found again at once.
        let had_holes =
            !context.shared.lock().state.problems.causes(Kind::Shortfall, "window").is_empty();
        Window { examined: (!had_holes).then(BTreeSet::new), ..Window::default() }
    }

    /// Makes the next check look at all of the window.
    pub(super) fn doubt(&mut self) {
        self.examined = None;
    }

    /// Notes whether this agent is on standby, and leaves the replicas to another.
    pub(super) fn note_role(&mut self, role: Role, now_ms: i64) {
        let since_ms = self.keeps_replicas_since_ms.unwrap_or(now_ms);
        self.keeps_replicas_since_ms = (role != Role::Standby).then_some(since_ms);
    }

    /// Whether the last check could not read what it needs.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Checks the window if that is due, and reports the shortfalls. `newest` must be a sound
    /// state.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn check(&mut self, context: &Context, vault: &Vault, newest: &Restorable) {
        let chain = vault.chain();
        let now_ms = chain.access().clock().now_ms();
        let newest_ms = newest.recovery_point().map(|point| point.time_ms);
        let mut found = Found { newest_ms, ..Found::default() };
        let read = async {
            self.look_if_due(context, vault, now_ms).await?;
            Ok::<_, SnapshotError>(log_end_ms(chain, newest).await?)
        };
        let read = read.await;
        let has_failed_before = std::mem::replace(&mut self.has_failed, read.is_err());
        match read {
            Ok(end_ms) => found.log_end_ms = end_ms,
            // A prune at the same moment may be the cause.
            Err(error) if !has_failed_before => {
                tracing::warn!(%error, "Cannot compare the vault with its policy; trying again.");
                return;
            }
            Err(error) => {
                found.window_error = Some(error.to_string());
                found.log_end_ms = found.newest_ms;
            }
        }
        let accepted = Accepted::of(&context.shared.lock().seen.evidence.records);
        found.holes.extend(self.holes.iter().filter(|hole| !accepted.covers(hole)).cloned());
        found.replicas = self.replica_times(context);
        let own_log = context.config.revision_log;
        let log_age_ms = own_log.filter(|_| !chain.head().log_epochs().is_empty());
        let log_age_ms = log_age_ms.map(|log| millis(log.overdue()));
        let mut promise = of_policy(chain, &context.known_policy(chain), log_age_ms);
        promise.snapshot_age_ms = snapshot_age_ms(context);
        let all = shortfalls(&promise, &found, now_ms);
        let grown = {
            let mut current = context.shared.lock();
            current.has_checked_promise = true;
            record(&mut current.state, &all)
        };
        for (kind, text) in describe(vault.store().address(), &all) {
            // This agent's own log and replicas raise alarms when they fail.
            let has_alarm = kind == "replica" || kind == "log_writer" && own_log.is_some();
            if grown.contains(&kind) && !has_alarm {
                tracing::error!(shortfall = text, "The vault does not keep its promise.");
                hooks::report_event(&context.config, &context.shared, Event::Shortfall, &text);
            }
        }
        context.shared.changed.notify_one();
    }

    /// The time of each replica's newest state. One that this agent keeps and has never read has
    /// got nothing since the agent began to keep it.
    fn replica_times(&self, context: &Context) -> Vec<(String, i64)> {
        let addresses = context.config.vault.replica_addresses().unwrap_or_default();
        let with_time = |address: String| {
            let time_ms = context.shared.lock().recovery_points_ms.get(&address).copied();
            Some((address, time_ms.or(self.keeps_replicas_since_ms)?))
        };
        addresses.iter().map(ToString::to_string).filter_map(with_time).collect()
    }

    async fn look_if_due(
        &mut self,
        context: &Context,
        vault: &Vault,
        now_ms: i64,
    ) -> Result<(), SnapshotError> {
        let (last_ms, has_failed_job) = {
            let state = &context.shared.lock().state;
            let has_failed = state.problems.has(Kind::Prune) || state.problems.has(Kind::Pack);
            (state.last_log_check_ms, has_failed)
        };
        // A prune and a pack read older parts of the log, which no other check does.
        let is_new_failure = has_failed_job && !self.knows_failed_job;
        if is_daily_check_due(last_ms, now_ms)
            || is_new_failure
            || self.has_failed
            || self.examined.as_ref() != Some(&damage_and_gaps(context, vault.chain()))
            || self.retry.is_some_and(|due| due <= Instant::now())
        {
            self.look(context, vault).await?;
            context.shared.lock().state.last_log_check_ms = now_ms;
        }
        self.knows_failed_job = has_failed_job;
        Ok(())
    }

    /// Lists all that the vault needs, repairs it, and records what stays lost, so that commands
    /// know of it too.
    async fn look(&mut self, context: &Context, vault: &Vault) -> Result<(), SnapshotError> {
        let chain = vault.chain();
        let mut found = whole(context, chain).await?;
        let repair = repair::from_replicas(context, vault, &found.log).await;
        if repair.objects > 0 {
            found = whole(context, chain).await?;
        }
        let mut lost = damage::holes_of_log(chain, &found.log);
        for hole in &lost {
            tracing::warn!(reason = hole.detail, "The revision log has lost older revisions.");
        }
        let faults = chain.damage().faults().into_iter().filter(|(_, fault)| fault.is_lost());
        let names = faults.map(|(name, _)| name).filter(|name| !is_of_log(chain, name));
        lost.extend(damage::of_unreadable(chain, &Vec::from_iter(names)));
        let mut current = context.shared.lock();
        damage::add(&mut current.state.damaged, lost);
        current.update_damage(chain);
        drop(current);
        self.holes = holes(chain, &found);
        self.examined = Some(damage_and_gaps(context, chain));
        let has_loss = !self.holes.is_empty() || !found.broken.is_empty();
        self.retry = (has_loss && repair.is_incomplete).then(|| Instant::now() + REPAIR_RETRY);
        Ok(())
    }
}

/// Puts the shortfalls into the state, and gives the kinds that have a new one.
fn record(state: &mut AgentState, shortfalls: &[Shortfall]) -> Vec<&'static str> {
    let mut holes = Vec::from_iter(shortfalls.iter().filter_map(|shortfall| match shortfall {
        Shortfall::Window(hole) => Some((hole.from_ms, hole.until_ms)),
        _ => None,
    }));
    holes.sort_unstable();
    let is_known =
        |hole: &(i64, i64)| state.holes.iter().any(|known| known.0 <= hole.0 && hole.1 <= known.1);
    let has_new_hole = !holes.iter().all(is_known);
    if holes.len() > MAX_SHORTFALLS {
        holes.drain(..holes.len() - MAX_SHORTFALLS);
        holes[0].0 = i64::MIN;
    }
    state.holes = holes;
    let has_new = |kind: &&'static str| {
        let own = shortfalls.iter().filter(|shortfall| shortfall.kind() == *kind);
        let count = own.take(MAX_SHORTFALLS).count();
        let before = state.problems.causes(Kind::Shortfall, kind).len();
        state.problems.set(Kind::Shortfall, kind, vec![String::new(); count]);
        before < count || *kind == "window" && has_new_hole
    };
    Shortfall::KINDS.into_iter().filter(has_new).collect()
}

/// What the vault can restore, by a listing of all of its log.
async fn whole(context: &Context, chain: &Chain) -> Result<Restorable, SnapshotError> {
    chain.damage().adopt_findings(known_damage(context, chain));
    let log = async {
        let log = Log::list_ends(chain).await?;
        log.list_rest().await?;
        Ok(log)
    };
    Restorable::with_listing(chain, Scope::All, log).await
}

/// The names of the objects that this agent knows to be damaged.
pub(super) fn known_damage(context: &Context, chain: &Chain) -> BTreeSet<String> {
    let mut names = BTreeSet::from_iter(notes::suspects(&context.config.state_directory, chain));
    let current = context.shared.lock();
    names.extend(current.state.damaged.iter().filter_map(|known| object_name(chain, &known.id)));
    names
}

/// The names of the damaged objects and of the chain's gaps, which may hide packs.
fn damage_and_gaps(context: &Context, chain: &Chain) -> BTreeSet<String> {
    let mut names = known_damage(context, chain);
    names.extend(chain.gaps().iter().map(|gap| gap.name.clone()));
    names
}

fn is_of_log(chain: &Chain, name: &str) -> bool {
    chain.access().names().parse_log(name).is_some()
}

/// How old a snapshot may get by this agent's schedule.
fn snapshot_age_ms(context: &Context) -> Option<i64> {
    let now = context.env.clock.now();
    let overdue = crate::report::health::overdue_at(now, &context.backups)?;
    Some(overdue.as_millisecond() - now.as_millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hole(from_ms: i64, until_ms: i64) -> Shortfall {
        Shortfall::Window(Hole::new(from_ms, until_ms, "lost".to_owned()))
    }

    #[test]
    fn a_hole_is_new_once_and_again_when_it_grows_also_over_restarts() {
        let (folder, unknown) = (tempfile::tempdir().unwrap(), Shortfall::UnknownWindow("".into()));
        let many = Vec::from_iter((9..500).map(|at| hole(2 * at, 2 * at + 1)));
        for (step, (found, is_new)) in [
            (vec![unknown], true),
            (vec![hole(1, 2)], true),
            (vec![hole(1, 2)], false),
            (vec![hole(1, 3), hole(7, 8)], true),
            // One expires while another one appears.
            (vec![hole(3, 5), hole(7, 8)], true),
            (many.clone(), true),
            (many, false),
        ]
        .into_iter()
        .enumerate()
        {
            let mut state = AgentState::load(folder.path()).unwrap();
            assert_eq!(record(&mut state, &found) == ["window"], is_new, "step {step}");
            assert!(state.holes.len() <= MAX_SHORTFALLS);
            state.save(folder.path()).unwrap();
        }
    }
}
