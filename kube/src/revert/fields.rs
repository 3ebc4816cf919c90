//! Tells an edit from what controllers write on their own. Pure.
//!
//! A field is a controller's if `managedFields` or its name says so. In doubt a change is an edit:
//! then it is shown to the operator, whereas passing over it would undo an older one.

use serde_json::{Map, Value, json};

use crate::Object;
use crate::undelete::overwrite::CONTROL_PLANE;
use crate::undelete::portable;

/// How the annotations begin in which controllers keep their own records.
const RECORDS: [&str; 4] = [
    "deployment.kubernetes.io/",
    "deprecated.daemonset.template.generation",
    "kopf.zalando.org/",
    "field.cattle.io/publicEndpoints",
];
/// It returns with the fields that it describes, but is no edit by itself.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The names that lead to a field. A list counts as one field.
pub(super) type Path = Vec<String>;

/// What an edit can change: neither the status, nor owners, finalizers and the like.
fn content(object: &Object) -> Value {
    let mut content = portable(object);
    let metadata = content["metadata"].take();
    content["metadata"] =
        json!({"labels": metadata["labels"], "annotations": metadata["annotations"]});
    content["apiVersion"].take();
    content
}

fn compare(before: &Value, after: &Value, path: &mut Path, found: &mut Vec<Path>) {
    let none = Map::new();
    let maps = [before, after].map(|value| value.as_object().or(value.is_null().then_some(&none)));
    match maps {
        _ if before == after => {}
        // `{}` and nothing can differ in meaning, as for a selector.
        [Some(old), Some(new)] if !old.is_empty() || !new.is_empty() || path[0] == "metadata" => {
            for name in old.keys().chain(new.keys().filter(|name| !old.contains_key(*name))) {
                path.push(name.clone());
                compare(&before[name], &after[name], path, found);
                path.pop();
            }
        }
        _ => found.push(path.clone()),
    }
}

fn differing(before: &Value, after: &Value) -> Vec<Path> {
    let mut found = Vec::new();
    compare(before, after, &mut Path::new(), &mut found);
    found
}

/// The fields in which the content differs, without the records of controllers.
pub(super) fn changes(before: &Object, after: &Object) -> Vec<Path> {
    let mut found = differing(&content(before), &content(after));
    found.retain(|path| !is_record(after, path));
    found
}

fn annotation(path: &[String]) -> Option<&str> {
    let [metadata, annotations, name] = path else { return None };
    (metadata == "metadata" && annotations == "annotations").then_some(name)
}

/// Whether an annotation only records what a tool or a controller has done.
pub(crate) fn is_bookkeeping(annotation: &str) -> bool {
    annotation == LAST_APPLIED || RECORDS.iter().any(|start| annotation.starts_with(start))
}

fn is_record(object: &Object, path: &[String]) -> bool {
    let is_address =
        matches!(path, [spec, name] if spec == "spec" && name.starts_with("clusterIP"));
    annotation(path).is_some_and(|name| RECORDS.iter().any(|start| name.starts_with(start)))
        || is_address && object.built_in_kind() == "Service"
}

/// The entries of `managedFields` that have a field.
fn entries<'o>(object: &'o Object, path: &[String]) -> Vec<&'o Value> {
    let has_field = |entry: &&Value| {
        let mut names = path.iter().map(|name| format!("f:{name}"));
        names.try_fold(&entry["fieldsV1"], |fields, name| fields.get(name)).is_some()
    };
    object.list("/metadata/managedFields").iter().filter(has_field).collect()
}

/// What is known of the controllers of one object, besides its `managedFields`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Controllers {
    /// A HorizontalPodAutoscaler scales it. If no manager has the number of replicas, as after a
    /// server-side apply without it, the API server does not record who scales.
    pub(super) has_autoscaler: bool,
}

impl Controllers {
    /// The controller that has set a field, if nobody else has.
    pub(super) fn of<'o>(self, object: &'o Object, path: &[String]) -> Option<&'o str> {
        let all = object.list("/metadata/managedFields");
        let name = |entry: &'o Value| entry["manager"].as_str().unwrap_or_default();
        let managers = Vec::from_iter(entries(object, path).into_iter().map(name));
        if managers.is_empty() && self.has_autoscaler && path == ["spec", "replicas"] {
            // It does not scale to zero; that is how an operator stops a workload.
            return (object.json["spec"]["replicas"] != 0).then_some("its autoscaler");
        }
        let writes_status = |manager: &str| {
            all.iter().any(|entry| entry["manager"] == manager && entry["subresource"] == "status")
        };
        // Scripts share names such as `Go-http-client` with operators, so only metadata counts.
        let is_controller = |manager: &str| {
            CONTROL_PLANE.contains(&manager)
                || path[0] == "metadata"
                    && writes_status(manager)
                    && !manager.starts_with("kubectl")
        };
        managers.first().copied().filter(|_| managers.iter().copied().all(is_controller))
    }

    /// Whether a controller has set a field, and nobody else.
    pub(crate) fn has_set(self, object: &Object, path: [&str; 2]) -> bool {
        self.of(object, &path.map(str::to_owned)).is_some()
    }

    /// Whether two versions differ in more than the status and what controllers write.
    pub fn is_edit(self, before: &Object, after: &Object) -> bool {
        let is_edited =
            |path: &Path| self.of(after, path).is_none() && annotation(path) != Some(LAST_APPLIED);
        changes(before, after).iter().any(is_edited)
    }

    /// The fields that only an edit changes, by their paths.
    pub(crate) fn edited_fields(self, object: &Object) -> Value {
        let content = content(object);
        let is_edited = |path: &Path| {
            !is_record(object, path)
                && self.of(object, path).is_none()
                && annotation(path) != Some(LAST_APPLIED)
        };
        let paths = differing(&json!({}), &content).into_iter().filter(is_edited);
        let value = |path: &Path| path.iter().fold(&content, |value, name| &value[name]).clone();
        paths.map(|path| (path.join("\n"), value(&path))).collect()
    }

    /// `old`, with the fields that controllers have set as they are in `live`.
    pub(super) fn with_controlled(self, old: &Object, live: &Object) -> Object {
        let mut wanted = old.clone();
        for path in differing(&content(old), &content(live)) {
            if !is_record(live, &path) && self.of(live, &path).is_none() {
                continue;
            }
            let Some((name, parents)) = path.split_last() else { continue };
            // Both versions have a map or nothing there, or `compare` would have stopped earlier.
            let parent = parents.iter().fold(&mut wanted.json, |value, name| &mut value[name]);
            match path.iter().fold(&live.json, |value, name| &value[name]) {
                Value::Null => drop(parent.as_object_mut().map(|fields| fields.remove(name))),
                value => parent[name] = value.clone(),
            }
        }
        wanted
    }
}

/// Whether two versions differ only in the status, and in what was written together with it.
pub fn is_status_change(before: &Object, after: &Object) -> bool {
    let is_known = before.unknown.is_empty() && after.unknown.is_empty();
    is_known
        && differing(&before.json, &after.json).iter().all(|path| match &path[..] {
            [first, ..] if first == "status" => true,
            [first, name, ..] if first == "metadata" && name != "annotations" => {
                ["resourceVersion", "managedFields"].contains(&name.as_str())
                // Without a status subresource, the status counts as content.
                || name == "generation"
            }
            _ => {
                let entries = entries(after, path);
                !entries.is_empty() && entries.iter().all(|entry| entry["subresource"] == "status")
            }
        })
}

/// An object without the parts that differ after any write.
pub(super) fn editable(object: &Object) -> Object {
    let mut shown = object.clone();
    for (pointer, name) in [("", "status"), ("/metadata", "generation")] {
        if let Some(Value::Object(fields)) = shown.json.pointer_mut(pointer) {
            fields.remove(name);
        }
    }
    shown
}

/// The `managedFields` after a revert: the present ones of controllers, and the old ones of others.
pub(super) fn managers_after(old: &Object, live: &Object) -> Vec<Value> {
    let is_controller = |entry: &&Value| {
        entry["subresource"] == "status"
            || CONTROL_PLANE.iter().any(|name| entry["manager"] == *name)
    };
    let [old, live] = [old, live].map(|object| object.list("/metadata/managedFields").iter());
    old.filter(|entry| !is_controller(entry)).chain(live.filter(is_controller)).cloned().collect()
}
