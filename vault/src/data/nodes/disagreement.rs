//! The settings in which the present nodes differ.

use super::{Node, Nodes, Settings, names};
use holdfast_policies::duration;
use holdfast_policies::retention::{LINEAGES, RetentionPolicy};
use std::collections::BTreeMap;
use std::fmt;

/// A setting for which the nodes state several values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disagreement<'a> {
    /// Its name in agent.yaml.
    pub setting: &'static str,
    /// Each value, with the nodes that state it.
    pub values: BTreeMap<String, Vec<&'a Node>>,
}

impl Nodes {
    /// A node that leaves a setting to the others disagrees with nobody. Replicas are the
    /// exception, because a node cannot copy to a store that it does not name.
    pub fn disagreements(&self) -> Vec<Disagreement<'_>> {
        let of = |setting, stated: fn(&Settings) -> Option<String>| {
            let mut values: BTreeMap<String, Vec<&Node>> = BTreeMap::new();
            for node in &self.present {
                if let Some(value) = stated(&node.settings) {
                    values.entry(value).or_default().push(node);
                }
            }
            (values.len() > 1).then_some(Disagreement { setting, values })
        };
        let all = [
            of("retention", |settings| settings.retention.as_ref().map(rules)),
            of("schedule.timeZone", |settings| settings.zone.as_ref().map(ToString::to_string)),
            of("prune.grace", |settings| settings.grace.map(duration::text)),
            of("revisionLog.window", |settings| settings.window.map(duration::text)),
            of("vault.replicas", |settings| Some(replicas(settings))),
        ];
        all.into_iter().flatten().collect()
    }
}

fn rules(retention: &RetentionPolicy) -> String {
    match retention.lineages {
        LINEAGES => retention.to_string(),
        kept => format!("{retention}, older timelines for {}", duration::text(kept)),
    }
}

fn replicas(settings: &Settings) -> String {
    match settings.replicas.len() {
        0 => "none".to_owned(),
        _ => Vec::from_iter(settings.replicas.iter().cloned()).join(", "),
    }
}

impl fmt::Display for Disagreement<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let values =
            self.values.iter().map(|(value, nodes)| format!("{value} on {}", names(nodes)));
        write!(f, "nodes disagree on {}: {}", self.setting, Vec::from_iter(values).join("; "))
    }
}
