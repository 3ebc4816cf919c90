//! Reads what drills, commands and other agents have found, and takes it into this agent's state.
//!
//! The findings are read before each backup and prune, after each commit, and by a timer. Stores
//! charge for each request, so the timer is short only for the agent that writes the status, and
//! for agents that wait for a problem to end. A standby that waits reads them only after a commit
//! or a new status, which has the whole verdict.

use super::nodes;
use crate::context::Context;
use crate::log::{LogLink, Role};
use crate::report::metrics::{gauge, seconds};
use crate::report::problems::Kind;
use crate::report::shared::Seen;
use crate::vaults::damage::{self, DamagedObject};
use holdfast_policies::health::{Check, Observation, Outcome, Subject, Verdict, assess};
use holdfast_restore::control_plane::coverage::StoredNodes;
use holdfast_restore::evidence::{Evidence, inventory, of_record};
use holdfast_vault::chain::{Chain, ChainError};
use holdfast_vault::{Vault, agents, status};
use std::error::Error;
use std::time::Duration;
use tokio::time::Instant;

/// How much less often the other agents look, and the control plane's files are read.
const SLOWER: u32 = 15;
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The object of a silent agent is deleted after this time, unless it has a failure that stands.
const KEPT_MS: i64 = 2 * 86_400_000;

/// Reads the vault, and updates the state.
#[holdfast_vault::boxed(?Send)]
pub(crate) async fn learn(context: &Context, chain: &Chain) -> Result<Verdict, ChainError> {
    let (began, mut seen) = (Instant::now(), context.shared.lock().seen.clone());
    seen.evidence = Evidence::read(chain, seen.evidence.reports).await?;
    nodes::refresh(context, chain, &seen.evidence).await?;
    let (head, poll) = (chain.head().number, context.config.timings.findings_poll);
    if seen.covered.is_none_or(|(known, at)| known != head || at.elapsed() > poll * SLOWER) {
        match control_plane(chain, &seen).await {
            Ok(found) => (seen.control_plane, seen.covered) = (found, Some((head, began))),
            // Known failures stay. The store's monitor reports a snapshot that does not open.
            Err(error) => {
                let text = format!("it is not known whether the control plane recovers: {error}");
                let unknown = Observation::unknown(Check::ControlPlane, Subject::Cluster, text);
                seen.control_plane.retain(|found| found.outcome == Outcome::Failed);
                seen.control_plane.push(unknown);
            }
        }
    }
    seen.read = Some((head, began));
    let mut current = context.shared.lock();
    if current.seen.read < seen.read {
        current.seen = seen;
    }
    drop(current);
    Ok(judge(context, chain))
}

async fn control_plane(chain: &Chain, seen: &Seen) -> Result<Vec<Observation>, Box<dyn Error>> {
    let newest = chain.catalogue().latest().filter(|_| !chain.current_files().is_empty());
    let (Some(newest), now_ms) = (newest, chain.access().clock().now_ms()) else {
        return Ok(Vec::new());
    };
    let coverage = seen.evidence.coverage(chain, newest.number, now_ms).await?.unwrap_or_default();
    let found = coverage.observations(now_ms);
    let is_new = |one: &Observation| !seen.control_plane.iter().any(|known| known.text == one.text);
    if !coverage.recoverable && found.iter().any(is_new) {
        // Fails if the cause is a store that is away.
        StoredNodes::usable(chain).await?;
    }
    Ok(found)
}

/// Judges what was read together with this agent's own checks of the vault.
fn judge(context: &Context, chain: &Chain) -> Verdict {
    let (mut guard, now_ms) = (context.shared.lock(), context.env.clock.now_ms());
    let current = &mut *guard;
    let replicas = nodes::neglected_replicas(current, chain);
    let (state, seen) = (&mut current.state, &current.seen);
    let own = state.agent_id;
    // A failure that this agent has ended stays ended, even if its state file was lost.
    let records = seen.evidence.records.iter().filter(|record| record.agent == own);
    let mut earlier = Vec::from_iter(records.flat_map(|record| of_record(record, now_ms)));
    earlier.retain(|old| old.outcome == Outcome::Passed && state.observed.is_empty());
    state.observe(earlier.into_iter().rev());
    let mut all = seen.evidence.observations(chain, now_ms);
    all.retain(|found| found.agent != own || own == 0);
    all.extend(seen.control_plane.iter().cloned().chain(replicas));
    all.extend(state.observed.iter().filter(|own| own.outcome == Outcome::Passed).cloned());
    all.extend(state.damaged.iter().map(DamagedObject::observation));
    let verdict = assess(&all, &inventory(chain, &all), now_ms);
    if seen.read.is_some_and(|(head, _)| head > chain.head().number) {
        return verdict;
    }
    state.drill_failure.take_if(|failure| !failure.observation(own).stands(&all, now_ms));
    state.damaged.retain(|one| one.observation().stands(&all, now_ms));
    damage::add(&mut state.damaged, verdict.damage.iter().filter_map(DamagedObject::of));
    let unknown = verdict.notes.iter().filter(|note| note.outcome == Outcome::Unknown);
    let learned = verdict
        .failures()
        .chain(unknown)
        .filter(|found| !matches!(found.subject, Subject::Object(_)));
    state.learned = learned.map(|found| Observation { until_ms: None, ..found.clone() }).collect();
    let metrics = &context.metrics;
    metrics.broken.set(gauge(verdict.broken.len() as u64));
    let proven = chain.catalogue().entries().filter(|entry| entry.proven_level > 0);
    if let Some(newest) = proven.max_by_key(|entry| entry.proven_ms)
        && metrics.proven_time.get() < seconds(newest.proven_ms)
    {
        metrics.proven_time.set(seconds(newest.proven_ms));
        metrics.proven_level.set(i64::from(newest.proven_level) - 1);
    }
    verdict
}

/// Runs [`learn`], and then checks the reported damage of the snapshots from number `from` on.
pub(crate) async fn examine(
    context: &Context,
    vault: &mut Vault,
    from: u64,
) -> Result<Verdict, ChainError> {
    let verdict = learn(context, vault.chain()).await?;
    if verdict.damage.is_empty() {
        return Ok(verdict);
    }
    context.observe(damage::examine(vault, &verdict, from).await);
    Ok(judge(context, vault.chain()))
}

/// Deletes the records of agents that are gone, unless they have a failure that stands.
pub(crate) async fn sweep(context: &Context, chain: &Chain, verdict: &Verdict) {
    let Evidence { mut records, status, .. } = context.shared.lock().seen.evidence.clone();
    let now_ms = context.env.clock.now_ms();
    let stands = |seen: &Observation| {
        verdict.failures().chain(&verdict.damage).any(|found| found.is_same_check(seen))
    };
    records.retain(|record| {
        record.content.as_ref().is_ok_and(|own| own.overdue_ms > now_ms)
            || of_record(record, now_ms).iter().any(stands)
    });
    let kept = records.iter().map(|record| record.agent).chain(status.map(|status| status.agent));
    if let Err(error) = agents::sweep(chain.access(), kept.collect(), now_ms - KEPT_MS).await {
        tracing::warn!(%error, "Cannot delete the findings of agents that are gone.");
    }
}

/// Reads the findings outside of a job. If that fails, what was known stays.
pub(crate) async fn look(context: &Context) {
    let reading = async {
        let vault = context.vault.current().await?;
        let chain = vault.chain();
        learn(context, chain).await?;
        context.shared.lock().update_damage(chain);
        Ok::<_, Box<dyn Error>>(())
    };
    let read = tokio::time::timeout(READ_TIMEOUT, reading).await;
    if let Err(error) = read.unwrap_or_else(|late| Err(late.into())) {
        tracing::debug!(%error, "Cannot read the findings of others.");
        let text = "what other agents and drills have found is not known: the vault cannot be read";
        let learned = &mut context.shared.lock().state.learned;
        learned.retain(|found| found.outcome != Outcome::Unknown);
        learned.push(Observation::unknown(Check::Stores, Subject::Cluster, text));
    }
}

/// Reads the findings after each commit, on request and by a timer. Never ends.
pub(crate) async fn watch(context: &Context, link: &LogLink) {
    let (mut commits, mut requests) = (context.vault.commits(), link.check_wanted.subscribe());
    let shared = &context.shared;
    loop {
        let head = *commits.borrow();
        let known = shared.lock().state.damaged.len();
        // Without a witness, a backup comes first.
        if context.vault.witness().is_some() {
            look(context).await;
        }
        if shared.lock().state.damaged.len() > known && link.role() != Role::Standby {
            link.check_wanted.send_replace(());
        }
        shared.lock().has_looked = true;
        shared.changed.notify_one();
        let head = shared.lock().seen.read.map_or(head, |(read, _)| read.max(head));
        for _ in 0..SLOWER {
            tokio::select! {
                _ = commits.wait_for(|newest| *newest > head) => break,
                _ = requests.changed() => break,
                () = link.look_wanted.notified() => break,
                () = tokio::time::sleep(context.config.timings.findings_poll) => {}
            }
            let role = link.role();
            if context.vault.last_read().is_none()
                || is_due(context, role) && (role != Role::Standby || has_news(context).await)
            {
                break;
            }
        }
    }
}

/// Whether the head or the status may have changed since they were read.
async fn has_news(context: &Context) -> bool {
    let reading = async {
        let vault = context.vault.current().await.ok()?;
        Some((vault.head().number, status::read(vault.access()).await.ok()?))
    };
    let Ok(Some((head, status))) = tokio::time::timeout(READ_TIMEOUT, reading).await else {
        return true;
    };
    let seen = &context.shared.lock().seen;
    seen.read.is_none_or(|(known, _)| known != head) || seen.evidence.status != Some(status)
}

fn is_due(context: &Context, role: Role) -> bool {
    if role == Role::Standby && context.has_own_receivers() {
        return true;
    }
    let (current, now) = (context.shared.lock(), context.env.clock.now());
    role == Role::Active
        || current.state.problems.has(Kind::StoreUnreachable)
        || role == Role::Undecided && !current.has_other_writer(now)
        || !current.health().evaluate(&context.backups, now).ok
}
