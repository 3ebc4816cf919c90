//! Answers a client's questions about itself: it may read everything, and do nothing else.

use serde_json::{Value, json};

use super::discovery::VERBS;
use crate::decode::{Extent, decode};

/// The review in a request to this path, with its status; `None` if the path takes no review.
///
/// # Errors
/// The body cannot be read. Go's clients send protobuf, and others JSON.
pub(super) fn answer(path: &[&str], body: &[u8]) -> Option<Result<Value, String>> {
    let ["apis", group, version, resource] = *path else { return None };
    let (kind, status): (&str, fn(&Value) -> Value) = match (group, resource) {
        ("authorization.k8s.io", "selfsubjectaccessreviews") => ("SelfSubjectAccessReview", access),
        ("authorization.k8s.io", "selfsubjectrulesreviews") => ("SelfSubjectRulesReview", rules),
        ("authentication.k8s.io", "selfsubjectreviews") => ("SelfSubjectReview", user),
        _ => return None,
    };
    // The path names the kind, so JSON need not.
    let review = serde_json::from_slice::<Value>(body).ok().filter(Value::is_object);
    let review = review.map_or_else(|| decode(body, Extent::Whole).map(|read| read.0), Ok);
    Some(review.map_err(|_| format!("send a {kind} as JSON or protobuf")).map(|mut review| {
        review["status"] = status(&review["spec"]);
        (review["apiVersion"], review["kind"]) = (format!("{group}/{version}").into(), kind.into());
        review
    }))
}

fn access(spec: &Value) -> Value {
    let asked = spec.get("resourceAttributes").unwrap_or(&spec["nonResourceAttributes"]);
    let text = |name: &str| asked[name].as_str().unwrap_or_default();
    let reason = match text("subresource") {
        _ if !VERBS.contains(&text("verb")) => "this is a backup, and it is read-only",
        "" | "status" => return json!({"allowed": true}),
        _ => "a backup has objects, but no logs or other subresources",
    };
    json!({"allowed": false, "reason": reason})
}

fn rules(_: &Value) -> Value {
    json!({"incomplete": false,
        "resourceRules": [{"verbs": VERBS, "apiGroups": ["*"], "resources": ["*"]}],
        "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["*"]}]})
}

fn user(_: &Value) -> Value {
    json!({"userInfo": {"username": "holdfast", "groups": ["system:authenticated"]}})
}
