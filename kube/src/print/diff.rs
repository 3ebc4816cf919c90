//! The difference between two versions of an object, as a unified diff of their YAML.

use std::time::Duration;

use serde_json::Value;
use similar::TextDiff;

use super::{secret, yaml};
use crate::Object;

/// The hunks, with three lines of context; empty if nothing differs. `None` is an object that does
/// not exist. `managedFields` and `resourceVersion` are left out, and with `hides` all that is
/// not known to be harmless.
pub fn unified(before: Option<&Object>, after: Option<&Object>, hides: bool) -> String {
    let text = |own: Option<&Object>, other: Option<&Object>, side: &str| {
        let Some(own) = own else { return String::new() };
        let mut json = own.json.clone();
        if let Some(Value::Object(metadata)) = json.get_mut("metadata") {
            metadata.retain(|name, _| name != "managedFields" && name != "resourceVersion");
        }
        if hides {
            secret::mask(&mut json, other.map(|other| &other.json), side);
        }
        yaml::to_string(&json)
    };
    let (old, new) = (text(before, after, "before"), text(after, before, "after"));
    // Past the time limit the diff is longer than it need be, but still right.
    let diff = TextDiff::configure().timeout(Duration::from_secs(2)).diff_lines(&old, &new);
    diff.unified_diff().to_string()
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn a_secret_shows_which_values_changed_but_not_to_what() {
        let secret = |password: &str| Object {
            json: serde_json::json!({"apiVersion": "v1", "kind": "Secret",
                "metadata": {"resourceVersion": password, "annotations": {
                    "applied": format!("{{\"stringData\":\"{password}\"}}"), "copy": password, "helm.sh/hook": "a"}},
                "data": {"password": STANDARD.encode(password), "user": "cm9vdA=="}}),
            unknown: Vec::new(),
        };
        let (old, new) = (secret("hunter2"), secret("swordfish"));
        let masked = unified(Some(&old), Some(&new), true) + &unified(None, Some(&new), true);
        for hidden in ["hunter2", "swordfish", "cm9vdA", &STANDARD.encode("hunter2")] {
            assert!(!masked.contains(hidden), "{masked}");
        }
        assert!(masked.contains("+  password: \"*** (after)\"\n   user: \"***\"\n"), "{masked}");
        assert!(
            masked.contains("hook: a")
                && unified(Some(&old), Some(&new), false).contains("hunter2")
        );
        assert_eq!(unified(Some(&old), Some(&old), true), "");
    }
}
