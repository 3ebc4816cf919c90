//! A Node is usually removed on purpose, and its pod network then goes to another. The API server
//! would accept two Nodes with one network. Pure.

use std::net::IpAddr;

use serde_json::Value;

use super::live::Live;
use super::plan::Action;
use super::planner::Planner;
use super::rules::remove;
use crate::Object;
use crate::layout::NODES;

pub(super) const NETWORK_FIELDS: [&str; 2] = ["podCIDR", "podCIDRs"];

/// Each as its family, its address from the highest bit on, and the length of its prefix.
fn networks(node: &Object) -> impl Iterator<Item = (bool, u128, u32)> {
    let texts = node.list("/spec/podCIDRs").iter().filter_map(Value::as_str);
    texts.chain([node.text("/spec/podCIDR")]).filter_map(|text| {
        let (address, length) = text.split_once('/')?;
        Some(match address.parse().ok()? {
            IpAddr::V4(address) => {
                (false, u128::from(address.to_bits()) << 96, length.parse().ok()?)
            }
            IpAddr::V6(address) => (true, address.to_bits(), length.parse().ok()?),
        })
    })
}

fn share_addresses(one: &Object, other: &Object) -> bool {
    networks(one).any(|(family, address, length)| {
        networks(other).any(|(own_family, own_address, own_length)| {
            family == own_family
                && (address ^ own_address).leading_zeros() >= length.min(own_length)
        })
    })
}

/// The note for a Node that must return without its network. `others` are the Nodes of the cluster.
pub(super) fn conflict<'o>(
    node: &Object,
    others: Result<impl Iterator<Item = &'o Object>, &str>,
) -> Option<String> {
    networks(node).next()?;
    let reason = match others {
        Ok(mut all) => {
            let other =
                all.find(|other| other.name() != node.name() && share_addresses(node, other));
            format!("node {} has it", other?.name())
        }
        Err(why) => format!("another node may have it ({why})"),
    };
    Some(format!(
        "WITHOUT its podCIDR, since {reason}; drain it, so that its pods get new addresses"
    ))
}

pub(super) fn detach(node: &mut Value) {
    remove(node, "/spec", &NETWORK_FIELDS);
}

impl Planner<'_> {
    pub(super) fn check_nodes(&mut self, live: &Live) {
        let mut returning = Vec::new();
        for at in 0..self.steps.len() {
            let Some(old) = self.missing(at, NODES) else { continue };
            let is_named = self.context.is_named(&self.steps[at]);
            let step = &mut self.steps[at];
            if !is_named {
                step.action = Action::Blocked("a Node returns only if you name it".to_owned());
                continue;
            }
            let others = live.list(NODES, "", "").map(|all| all.iter().chain(&returning));
            match conflict(&old, others) {
                Some(note) => {
                    step.notes.push(note);
                    step.loses_network = true;
                }
                None => returning.push(old),
            }
        }
    }
}
