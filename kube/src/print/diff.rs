//! The difference between two versions of an object, as a unified diff of their YAML.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use similar::TextDiff;

use super::yaml;
use crate::Object;

/// An annotation that holds a shorter value of its Secret may do so by chance.
const SHORTEST_SECRET: usize = 6;

/// The hunks, with three lines of context; empty if nothing differs. `None` is an object that does
/// not exist. `managedFields` and `resourceVersion` are left out, and so are the values of a
/// Secret, unless `shows_secrets`.
pub fn unified(before: Option<&Object>, after: Option<&Object>, shows_secrets: bool) -> String {
    let text = |own: Option<&Object>, other: Option<&Object>, side: &str| {
        let Some(own) = own else { return String::new() };
        let mut json = own.json.clone();
        if let Some(Value::Object(metadata)) = json.get_mut("metadata") {
            metadata.retain(|name, _| name != "managedFields" && name != "resourceVersion");
        }
        if !shows_secrets && own.kind() == "Secret" && own.group().is_empty() {
            mask(&mut json, other.map(|it| &it.json), side);
        }
        yaml::to_string(&json)
    };
    let (old, new) = (text(before, after, "before"), text(after, before, "after"));
    // Past the time limit the diff is longer than it need be, but still right.
    let diff = TextDiff::configure().timeout(Duration::from_secs(2)).diff_lines(&old, &new);
    diff.unified_diff().to_string()
}

/// Hides the data, and the annotations in which tools keep copies of it.
fn mask(secret: &mut Value, other: Option<&Value>, side: &str) {
    let sides = [Some(&*secret), other].into_iter().flatten();
    let data = sides.filter_map(|it| it["data"].as_object()).flat_map(|it| it.values());
    let mut values = Vec::new();
    for encoded in data.filter_map(Value::as_str) {
        values.extend(STANDARD.decode(encoded).ok().and_then(|it| String::from_utf8(it).ok()));
        values.push(encoded.to_owned());
    }
    values.retain(|it| it.len() >= SHORTEST_SECRET);
    let is_copy = |text: &str| text.contains('{') || values.iter().any(|it| text.contains(it));
    for pointer in ["/data", "/stringData", "/metadata/annotations"] {
        let Some(Value::Object(entries)) = secret.pointer_mut(pointer) else { continue };
        for (name, value) in entries {
            if pointer.ends_with("ata") || value.as_str().is_some_and(is_copy) {
                let counterpart = other.and_then(|it| it.pointer(pointer)?.get(name));
                *value = match counterpart.is_some_and(|it| it != value) {
                    true => format!("*** ({side})").into(),
                    false => "***".into(),
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_shows_which_values_changed_but_not_to_what() {
        let secret = |password: &str| Object {
            json: serde_json::json!({"apiVersion": "v1", "kind": "Secret",
                "metadata": {"resourceVersion": password, "annotations": {
                    "applied": format!("{{\"stringData\":\"{password}\"}}"), "copy": password, "team": "a"}},
                "data": {"password": STANDARD.encode(password), "user": "cm9vdA=="}}),
            unknown: Vec::new(),
        };
        let (old, new) = (secret("hunter2"), secret("swordfish"));
        let masked = unified(Some(&old), Some(&new), false) + &unified(None, Some(&new), false);
        for hidden in ["hunter2", "swordfish", "cm9vdA", &STANDARD.encode("hunter2")] {
            assert!(!masked.contains(hidden), "{masked}");
        }
        assert!(masked.contains("+  password: \"*** (after)\"\n   user: \"***\"\n"), "{masked}");
        assert!(
            masked.contains("team: a") && unified(Some(&old), Some(&new), true).contains("hunter2")
        );
        assert_eq!(unified(Some(&old), Some(&old), false), "");
    }
}
