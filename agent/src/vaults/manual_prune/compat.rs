//! Released functions that the product no longer calls. They do not know the other nodes.

use super::{Choice, Request, Stronger, has_retention, with_configuration};
use crate::config::Config;
use holdfast_vault::Vault;
use holdfast_vault::nodes::Nodes;
use holdfast_vault::proto::Commit;
use holdfast_vault::prune::{AgentPolicy, History, PruneOptions};

/// Uses the flags' policy, else the configuration's, else the agent's, else the default.
pub fn choose(request: &Request, config: Option<&Config>, agent: Option<AgentPolicy>) -> Choice {
    let agent_policy = agent.map(|policy| policy.to_proto());
    let head = Commit { agent_policy, packs_log: true, ..Commit::default() };
    let nodes = config.map(|config| with_configuration(Nodes::default(), config, 0));
    Choice::new(&nodes.unwrap_or_default(), &head, request, config)
}

/// The options of a prune, with the strongest policy that any commit has wherever the operator has
/// not spoken.
#[expect(clippy::needless_pass_by_value, reason = "the signature is released")]
pub fn options(
    request: &Request,
    config: Option<&Config>,
    choice: Choice,
    history: History,
) -> PruneOptions {
    let (mut options, _) = choice.options(request, config, history);
    options.precautions.keeps_commits = false;
    options
}

/// Lists what the head has made weaker, and the operator has not confirmed. If there is any, the
/// prune keeps all commits, because only they record the stronger policy.
pub fn guard_against_weakening(
    vault: &Vault,
    request: &Request,
    config: Option<&Config>,
    options: &mut PruneOptions,
) -> Vec<String> {
    let grace = options.grace.configured;
    let is_shorter = request.grace.is_none()
        && !has_retention(config)
        && vault.agent_policy().is_some_and(|recorded| recorded.grace < grace);
    let recorded_ms = vault.head().revision_log.as_ref().map_or(0, |log| log.window_ms);
    let window_ms = options.precautions.window_ms.filter(|_| options.log_window_ms.is_none());
    let stronger = Stronger {
        policies: options.precautions.earlier.clone(),
        grace: is_shorter.then_some(grace),
        window_ms: window_ms.filter(|ms| recorded_ms < *ms),
    };
    let texts = stronger.texts();
    options.precautions.keeps_commits |= !texts.is_empty();
    texts
}
