//! What `holdfast status` says about the nodes and their policy.

use holdfast_policies::duration::millis;
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::nodes::{Node, Nodes};
use serde_json::{Value, json};

/// The settings in which the nodes disagree, and what then holds; nothing if they agree.
pub(super) fn lines(vault: &Vault, nodes: &Nodes) -> Vec<String> {
    let mut lines = Vec::from_iter(nodes.disagreements().iter().map(ToString::to_string));
    if !lines.is_empty() {
        let policy = nodes.policy(vault.head());
        let rules = policy.retention.iter().map(|(zone, rules)| format!("{rules} in {zone}"));
        let window = policy.window_ms.map(|ms| format!("{} of revision log", text::span(ms)));
        let kept = Vec::from_iter(rules.chain(window)).join("; ");
        lines.push(format!("the vault keeps what any node keeps: {kept}"));
    }
    lines
}

pub(super) fn as_json(vault: &Vault, nodes: &Nodes) -> Value {
    let policy = nodes.policy(vault.head());
    let retention =
        policy.retention.iter().map(|(zone, rules)| json!({"time_zone": zone, "rules": rules}));
    let disagreements = nodes.disagreements().into_iter().map(|disagreement| {
        let values = disagreement.values.iter().map(|(value, nodes)| {
            json!({"value": value, "nodes": Vec::from_iter(nodes.iter().map(|node| id(node)))})
        });
        json!({
            "setting": disagreement.setting,
            "text": disagreement.to_string(),
            "values": Vec::from_iter(values),
        })
    });
    json!({
        "retention": Vec::from_iter(retention),
        "grace_ms": millis(policy.grace),
        "window_ms": policy.window_ms,
        "replicas": policy.replicas,
        "nodes": Vec::from_iter(nodes.present.iter().map(node_as_json)),
        "disagreements": Vec::from_iter(disagreements),
    })
}

fn node_as_json(node: &Node) -> Value {
    let settings = &node.settings;
    json!({
        "id": id(node),
        "host": node.host,
        "state_directory": node.state_directory,
        "last_contact_ms": node.contact_ms,
        "retention": settings.retention,
        "time_zone": settings.zone,
        "grace_ms": settings.grace.map(millis),
        "window_ms": settings.window.map(millis),
        "replicas": settings.replicas,
    })
}

/// As in the name of the node's record.
fn id(node: &Node) -> String {
    format!("{:016x}", node.id)
}
