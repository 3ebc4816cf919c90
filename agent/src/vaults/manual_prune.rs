//! Decides what a prune by hand keeps: what its flags say, and otherwise the policy of all present
//! nodes, with this machine's configuration as one of them. Nothing of it is recorded.
//!
//! Whoever has taken over an agent's node can weaken what the vault records. So the strongest
//! policy that any commit has counts too, wherever the operator has not spoken.

use crate::config::{Config, RevisionLogConfig, machine};
use holdfast_policies::duration::{self, millis};
use holdfast_policies::prune::Grace;
use holdfast_policies::retention::RetentionPolicy;
use holdfast_restore::text;
use holdfast_vault::nodes::{Nodes, Policy};
use holdfast_vault::proto::Commit;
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
    /// The policy; with several time zones, that of the first.
    pub policy: AgentPolicy,
    /// Where it comes from, for people.
    pub source: &'static str,
    /// The policy of the nodes, with the rules of the flags.
    all: Policy,
    /// The head's policy, if nodes state retention rules and none of them states the head's.
    unexplained: Option<AgentPolicy>,
}

/// Why a prune by hand does not begin.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// All counts are zero.
    #[error("these options keep no snapshot; give at least one --keep option a count above 0")]
    KeepsNothing,
    /// No configuration could have this window.
    #[error("--keep-log must be 1min to 400d, like revisionLog.window")]
    Window,
    /// The record of a present node cannot be read.
    #[error("{0}; or say what to keep, with the --keep options and --keep-log")]
    UnknownPolicy(String),
    /// A duration in this machine's configuration may be meant as minutes or as months.
    #[error("{0}")]
    Ambiguous(String),
    /// The head's rules apply, but cannot be used here.
    #[error("{UNUSABLE_POLICY}")]
    UnusablePolicy,
}

/// Why nothing can be deleted by the policy that the head records.
pub(crate) const UNUSABLE_POLICY: &str = "the policy that the vault records keeps nothing, or has \
    a time zone that is unknown here; add `retention` to the configuration";

impl Request {
    /// Checks the flags like the same fields of a configuration. Only the grace period may be
    /// shorter, which a full disk needs.
    pub fn check(&self) -> Result<(), Refusal> {
        if let Some(retention) = &self.retention {
            let as_written = serde_json::to_value(retention);
            let as_read = as_written.and_then(serde_json::from_value::<RetentionPolicy>);
            as_read.map_err(|_| Refusal::KeepsNothing)?;
        }
        let Some(window) = self.log_window else { return Ok(()) };
        let log = RevisionLogConfig { window, ..RevisionLogConfig::default() };
        log.check().map_err(|_| Refusal::Window)
    }
}

/// Puts this machine's configuration in the place of its record, so that a plan shows the effect of
/// an edit. `agent_id` is that of its state directory; 0: it has none.
pub fn with_configuration(nodes: Nodes, config: &Config, agent_id: u64) -> Nodes {
    let id = if agent_id == 0 { machine::id(&config.state_directory) } else { agent_id };
    nodes.with(config.node(id))
}

impl Choice {
    /// Uses the flags' rules, else those of the nodes, else the head's, else the default.
    pub fn among(
        nodes: &Nodes,
        head: &Commit,
        request: &Request,
        config: Option<&Config>,
    ) -> Result<Choice, Refusal> {
        if let Some(obstacle) = config.and_then(Config::prune_obstacle) {
            return Err(Refusal::Ambiguous(obstacle));
        }
        let has_window = request.log_window.is_some() || head.revision_log.is_none();
        if let Some(doubt) = nodes.doubt().filter(|_| request.retention.is_none() || !has_window) {
            return Err(Refusal::UnknownPolicy(doubt));
        }
        let choice = Choice::new(nodes, head, request, config);
        if choice.all.retention.is_empty() { Err(Refusal::UnusablePolicy) } else { Ok(choice) }
    }

    fn new(nodes: &Nodes, head: &Commit, request: &Request, config: Option<&Config>) -> Choice {
        let mut all = nodes.policy(head);
        if let Some(flags) = &request.retention {
            let rules = RetentionPolicy { lineages: all.lineages(), ..*flags };
            if all.retention.is_empty() {
                all.retention.push((AgentPolicy::default().zone, rules.clone()));
            }
            all.spared_below = 0;
            all.retention.iter_mut().for_each(|(_, stated)| *stated = rules.clone());
        }
        let settings = nodes.present.iter().map(|node| &node.settings);
        let stated = Vec::from_iter(settings.filter_map(|node| node.retention.as_ref()));
        let recorded = head.agent_policy.as_ref().and_then(AgentPolicy::from_proto);
        let source = match stated.first() {
            _ if request.retention.is_some() => "the flags",
            Some(first) if all.retention.len() > 1 || stated.iter().any(|rules| rules != first) => {
                "the configurations of all nodes together"
            }
            Some(_) if has_retention(config) => "the configuration",
            None if recorded.is_none() => "the default",
            _ => "the agent, which stored it in the vault",
        };
        let policy = all.by_zone(all.intervals.last().copied()).next().unwrap_or_default();
        let unexplained =
            recorded.filter(|head| !stated.is_empty() && !stated.contains(&&head.retention));
        Choice { policy, source, all, unexplained }
    }

    /// The rules of the further time zones.
    pub fn other_zones(&self) -> impl Iterator<Item = AgentPolicy> {
        self.all.by_zone(self.policy.interval).skip(1)
    }

    /// The options of the prune, and a text for each setting that has become weaker without the
    /// operator's confirmation. If there is one, the prune keeps all commits, because only they
    /// record the stronger policy.
    pub fn options(
        &self,
        request: &Request,
        config: Option<&Config>,
        history: History,
    ) -> (PruneOptions, Vec<String>) {
        let stronger = self.stronger(request, config, &history);
        let window_ms = request.log_window.map(millis).or(self.all.window_ms);
        // The pruning machine's configuration need not have the agent's schedule.
        let first = history.policies.iter().find_map(|recorded| recorded.interval);
        let others = self.all.intervals.iter().rev().skip(1).copied();
        let precautions = Precautions {
            earlier: stronger.policies.iter().cloned().chain(self.other_zones()).collect(),
            intervals: first.into_iter().chain([self.policy.interval()]).chain(others).collect(),
            window_ms: Some(stronger.window_ms.or(window_ms).unwrap_or(0)),
            forgotten: history.forgotten,
            spared_below: self.all.spared_below,
            keeps_commits: !stronger.texts().is_empty(),
        };
        let grace = stronger.grace.map_or(self.all.grace, |longer| longer.max(self.all.grace));
        let options = PruneOptions {
            zone: self.policy.zone.clone(),
            grace: Grace { configured: request.grace.unwrap_or(grace), ..Grace::default() },
            orphans: request.orphans,
            log_window_ms: window_ms.filter(|_| stronger.window_ms.is_none()),
            trusts_clock: request.log_window.is_some(),
            precautions,
            ..PruneOptions::new(self.policy.retention.clone())
        };
        (options, stronger.texts())
    }

    fn stronger(&self, request: &Request, config: Option<&Config>, history: &History) -> Stronger {
        let mut stronger = Stronger::default();
        let head = self.unexplained.as_ref();
        if request.retention.is_none() && !has_retention(config) {
            let holds = |old| self.all.covers(old) && head.is_none_or(|head| head.covers(old));
            stronger.policies.extend(history.policies.iter().filter(|old| !holds(old)).cloned());
        }
        if request.grace.is_none() && !has_retention(config) {
            let holding = head.map_or(self.all.grace, |head| head.grace.min(self.all.grace));
            let longest = history.policies.iter().map(|recorded| recorded.grace).max();
            stronger.grace = longest.filter(|longest| *longest > holding);
        }
        let has_window = |own: &Config| own.revision_log.is_some() && !own.inherits_window;
        if request.log_window.is_none() && !config.is_some_and(has_window) {
            let holding_ms = self.all.window_ms.unwrap_or(0);
            stronger.window_ms = Some(history.window_ms).filter(|ms| *ms > holding_ms);
        }
        stronger
    }
}

fn has_retention(config: Option<&Config>) -> bool {
    config.is_some_and(|config| config.retention.is_some())
}

/// What earlier commits have asked for beyond the present policy.
#[derive(Default)]
struct Stronger {
    policies: Vec<AgentPolicy>,
    grace: Option<Duration>,
    window_ms: Option<i64>,
}

impl Stronger {
    fn texts(&self) -> Vec<String> {
        let policies = self.policies.iter().map(|recorded| {
            let interval = duration::text(recorded.interval());
            format!("{} (days in {}, backups every {interval})", recorded.retention, recorded.zone)
        });
        policies
            .chain(self.grace.map(|grace| format!("a grace of {}", duration::text(grace))))
            .chain(self.window_ms.map(|ms| format!("{} of revision log", text::span(ms))))
            .collect()
    }
}
