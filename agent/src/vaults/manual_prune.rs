//! Decides what a prune by hand keeps, from its flags, the configuration and what the agent has
//! recorded in the vault.

use crate::config::Config;
use holdfast_policies::duration;
use holdfast_policies::prune::Grace;
use holdfast_policies::retention::RetentionPolicy;
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::prune::{AgentPolicy, History, Precautions, PruneOptions};
use std::time::Duration;

/// What the operator's flags say.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The snapshots to keep. Its `lineages` has no flag and is not used.
    pub retention: Option<RetentionPolicy>,
    /// How far back the revision log is kept.
    pub log_window: Option<Duration>,
    /// How long unneeded objects are kept.
    pub grace: Option<Duration>,
    /// Whether objects that were never committed are deleted.
    pub orphans: bool,
}

/// The policy that applies, and where it comes from.
pub struct Choice {
    /// The policy.
    pub policy: AgentPolicy,
    /// Where it comes from, for people.
    pub source: &'static str,
    /// Whether the operator has said what to keep.
    is_confirmed: bool,
}

/// Uses the flags' policy, else the configuration's, else the agent's, else the default. Time zone
/// and grace period always come from the policy that applies without flags.
pub fn choose(request: &Request, config: Option<&Config>, agent: Option<AgentPolicy>) -> Choice {
    let (policy, source) = match (config, agent) {
        (Some(config), _) if config.retention.is_some() => {
            (config.agent_policy(), "the configuration")
        }
        (_, Some(agent)) => (agent, "the agent, which stored it in the vault"),
        (Some(config), None) => (config.agent_policy(), "the default"),
        (None, None) => (AgentPolicy::default(), "the default"),
    };
    let lineages = policy.retention.lineages;
    match &request.retention {
        Some(retention) => Choice {
            policy: AgentPolicy { retention: RetentionPolicy { lineages, ..*retention }, ..policy },
            source: "the flags",
            is_confirmed: true,
        },
        None => Choice {
            policy,
            source,
            is_confirmed: config.is_some_and(|config| config.retention.is_some()),
        },
    }
}

/// The options of a prune. Whoever has taken over the agent's node can weaken what the vault
/// records, so the strongest that any commit has counts wherever the operator has not spoken.
pub fn options(
    request: &Request,
    config: Option<&Config>,
    choice: Choice,
    history: History,
) -> PruneOptions {
    let Choice { policy, is_confirmed, .. } = choice;
    let own = config.filter(|config| config.retention.is_some());
    let longest =
        history.policies.iter().map(|recorded| recorded.grace).fold(policy.grace, Duration::max);
    let grace = request.grace.or(own.map(|config| config.prune.grace)).unwrap_or(longest);
    let with_window = config.filter(|config| !config.inherits_window);
    let log_window_ms =
        request.log_window.map(duration::millis).or(with_window.and_then(Config::log_window_ms));
    // The pruning machine's configuration need not have the agent's schedule.
    let first = history.policies.iter().find_map(|recorded| recorded.interval);
    let intervals = first.into_iter().chain([policy.interval()]).collect();
    let earlier =
        history.policies.into_iter().filter(|recorded| !is_confirmed && !policy.covers(recorded));
    let precautions = Precautions {
        earlier: earlier.collect(),
        intervals,
        window_ms: Some(log_window_ms.unwrap_or(history.window_ms)),
        forgotten: history.forgotten,
        keeps_commits: false,
        doubts_floor: true,
    };
    PruneOptions {
        zone: policy.zone,
        grace: Grace { configured: grace, ..Grace::default() },
        orphans: request.orphans,
        log_window_ms,
        precautions,
        ..PruneOptions::new(policy.retention)
    }
}

/// Lists what the head has made weaker, and the operator has not confirmed. If there is any, the
/// prune keeps all commits, because only they record the stronger policy.
pub fn guard_against_weakening(
    vault: &Vault,
    request: &Request,
    config: Option<&Config>,
    options: &mut PruneOptions,
) -> Vec<String> {
    let is_grace_given =
        request.grace.is_some() || config.is_some_and(|config| config.retention.is_some());
    let stronger = weakenings(vault, options, is_grace_given);
    options.precautions.keeps_commits |= !stronger.is_empty();
    stronger
}

fn weakenings(vault: &Vault, options: &PruneOptions, is_grace_given: bool) -> Vec<String> {
    let (precautions, grace) = (&options.precautions, options.grace.configured);
    let policies = precautions.earlier.iter().map(|recorded| {
        format!(
            "{} (days in {}, backups every {})",
            recorded.retention,
            recorded.zone,
            duration::text(recorded.interval())
        )
    });
    let is_shorter =
        !is_grace_given && vault.agent_policy().is_some_and(|recorded| recorded.grace < grace);
    let recorded_ms = vault.head().revision_log.as_ref().map_or(0, |log| log.window_ms);
    let window_ms =
        precautions.window_ms.filter(|ms| options.log_window_ms.is_none() && recorded_ms < *ms);
    policies
        .chain(is_shorter.then(|| format!("a grace of {}", duration::text(grace))))
        .chain(window_ms.map(|ms| format!("{} of revision log", text::span(ms))))
        .collect()
}
