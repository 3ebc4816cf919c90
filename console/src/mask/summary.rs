//! Says in one line how two masked versions differ: `replicas 6 → 2`.

use std::collections::BTreeSet;

use holdfast_kube::print::plain;
use serde_json::Value;

use super::Pair;
use super::fields::{HIDDEN, counterpart};
use super::lines::shortened;

const MAX_NAMED: usize = 2;
const MAX_CHARS: usize = 48;
/// The longest old value that is shown beside the new one.
const SHORT_CHARS: usize = 12;
/// These change along with what someone has changed.
const SIDE_EFFECTS: [&str; 3] =
    ["generation", "observedGeneration", "kubectl.kubernetes.io/last-applied-configuration"];

impl Pair<'_> {
    /// `None` if no field tells more than that the key was written.
    pub(super) fn summary(&self) -> Option<String> {
        let mut found = Vec::new();
        compare("value", self.sides[0].as_ref()?, self.sides[1].as_ref()?, &mut found);
        let more = if found.len() > MAX_NAMED { " and more" } else { "" };
        found.truncate(MAX_NAMED);
        (!found.is_empty()).then(|| format!("{}{more}", plain(&found.join(", "))))
    }
}

fn compare(name: &str, old: &Value, new: &Value, found: &mut Vec<String>) {
    if found.len() > MAX_NAMED || old == new || SIDE_EFFECTS.contains(&name) {
        return;
    }
    match (old, new) {
        (Value::Object(before), Value::Object(after)) => {
            let mut fields = Vec::from_iter(BTreeSet::from_iter(before.keys().chain(after.keys())));
            fields.sort_by_key(|field| ["metadata", "status"].contains(&field.as_str()));
            for field in fields {
                let variable = new["name"].as_str().filter(|_| field == "value");
                compare(variable.unwrap_or(field), &old[field], &new[field], found);
            }
        }
        (Value::Array(before), Value::Array(after)) if before.len() == after.len() => {
            for (at, item) in after.iter().enumerate() {
                compare(name, counterpart(old, at, item).unwrap_or(&before[at]), item, found);
            }
        }
        _ => found.push(format!("{} {}", shortened(name, MAX_CHARS), change(old, new))),
    }
}

fn change(old: &Value, new: &Value) -> String {
    match (scalar(old), scalar(new)) {
        _ if old.is_null() => "added".to_owned(),
        _ if new.is_null() => "removed".to_owned(),
        (Some(old), Some(new)) if old.len() <= SHORT_CHARS => format!("{old} → {new}"),
        (_, Some(new)) => format!("→ {new}"),
        (_, None) => "changed".to_owned(),
    }
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) if text.len() > MAX_CHARS || text.starts_with(HIDDEN) => None,
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    }
}
