//! The fields in which two versions of an object differ, and the field managers that set them.

use std::fmt;

use serde_json::{Map, Value};

use super::rules::{portable, remove};
use crate::Object;

/// The most fields that a message names.
const MAX_NAMED: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Name(String),
    Index(usize),
}

/// The way to a field, such as `spec.containers[0].image`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Field(Vec<Part>);

impl Part {
    fn of<'v>(&self, value: &'v Value) -> &'v Value {
        match self {
            Part::Name(name) => &value[name],
            Part::Index(index) => &value[index],
        }
    }

    /// Its node in a tree of `fieldsV1`. The item of a list is known there by its keys.
    fn node<'t>(&self, tree: &'t Map<String, Value>, value: &Value) -> Option<&'t Value> {
        let is_item = |name: &str| match name.split_once(':') {
            Some(("k", keys)) => serde_json::from_str::<Map<String, Value>>(keys)
                .is_ok_and(|keys| keys.iter().all(|(key, wanted)| value[key] == *wanted)),
            Some(("v", item)) => serde_json::from_str::<Value>(item).is_ok_and(|it| it == *value),
            _ => false,
        };
        match self {
            Part::Name(name) => tree.get(&format!("f:{name}")),
            Part::Index(_) => tree.iter().find(|(name, _)| is_item(name)).map(|(_, node)| node),
        }
    }
}

impl Field {
    /// Its value; null if there is none.
    pub(super) fn of<'v>(&self, json: &'v Value) -> &'v Value {
        self.0.iter().fold(json, |value, part| part.of(value))
    }

    /// The entries of `managedFields` that have it, or else the nearest list or map around it. An
    /// entry that has lost all keys of a map still has the map, so only the nearest count.
    pub(super) fn managers<'o>(&self, object: &'o Object) -> Vec<&'o Value> {
        let depth = |entry: &Value| {
            let (mut node, mut value) = (&entry["fieldsV1"], &object.json);
            for (depth, part) in self.0.iter().enumerate() {
                let tree = node.as_object()?;
                if tree.is_empty() {
                    return (depth > 0).then_some(depth);
                }
                value = part.of(value);
                node = part.node(tree, value)?;
            }
            Some(self.0.len())
        };
        let entries = object.list("/metadata/managedFields").iter();
        let nearest = entries.clone().filter_map(depth).max();
        entries.filter(|entry| nearest.is_some() && depth(entry) == nearest).collect()
    }

    /// Whether two values of it differ.
    pub(super) fn differs(&self, old: &Value, new: &Value) -> bool {
        let mut found = Vec::new();
        compare(old, new, &mut self.clone(), &mut found);
        !found.is_empty()
    }

    fn is_selector(&self) -> bool {
        matches!(self.0.last(), Some(Part::Name(name)) if is_selector(name))
    }

    /// Whether its text begins like this.
    pub(super) fn starts_with(&self, start: &str) -> bool {
        self.to_string().starts_with(start)
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().enumerate().try_for_each(|(depth, part)| match part {
            Part::Name(name) if depth == 0 => f.write_str(name),
            Part::Name(name) => write!(f, ".{name}"),
            Part::Index(index) => write!(f, "[{index}]"),
        })
    }
}

pub(super) fn is_empty(value: &Value) -> bool {
    value.is_null()
        || value.as_object().is_some_and(Map::is_empty)
        || value.as_array().is_some_and(Vec::is_empty)
}

/// An empty selector selects everything, and a missing one does not.
fn is_selector(name: &str) -> bool {
    name.to_lowercase().ends_with("selector")
}

/// A value without the empty fields that mean the same as missing ones.
pub(super) fn without_empty(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(name, field)| (name, without_empty(field)));
            let counts = |(name, field): &(String, Value)| {
                !is_empty(field) || field.is_object() && is_selector(name)
            };
            Value::Object(fields.filter(counts).collect())
        }
        Value::Array(items) => items.into_iter().map(without_empty).collect(),
        scalar => scalar,
    }
}

/// What is compared of an object.
pub(super) fn content(object: &Object) -> Value {
    let mut content = portable(object);
    remove(&mut content, "", &["apiVersion"]);
    remove(&mut content, "/metadata", &["finalizers"]);
    if let Some(fields) = content.as_object_mut().filter(|_| object.built_in_kind().is_empty()) {
        let own = fields.iter_mut().filter(|(name, _)| *name != "metadata");
        own.for_each(|(_, field)| mark_empty_maps(field));
    }
    content
}

/// In a custom resource an empty map is a value, as in `selfSigned: {}`.
fn mark_empty_maps(value: &mut Value) {
    match value {
        Value::Object(fields) if fields.is_empty() => *value = "{}".into(),
        Value::Object(fields) => fields.values_mut().for_each(mark_empty_maps),
        Value::Array(items) => items.iter_mut().for_each(mark_empty_maps),
        _ => {}
    }
}

fn compare(old: &Value, new: &Value, field: &mut Field, found: &mut Vec<Field>) {
    let keys =
        |value: &Value| Vec::from_iter(value.as_object().into_iter().flat_map(Map::keys).cloned());
    let parts = match (old, new) {
        _ if old == new => return,
        (Value::Object(_), Value::Null) | (Value::Null, Value::Object(_))
            if field.is_selector() =>
        {
            return found.push(field.clone());
        }
        _ if is_empty(old) && is_empty(new) => return,
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) => {
            let added = keys(new).into_iter().filter(|name| old.get(name).is_none());
            Vec::from_iter(keys(old).into_iter().chain(added).map(Part::Name))
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            (0..a.len()).map(Part::Index).collect()
        }
        _ => return found.push(field.clone()),
    };
    for part in parts {
        let (old, new) = (part.of(old), part.of(new));
        field.0.push(part);
        compare(old, new, field, found);
        field.0.pop();
    }
}

/// The fields in which two results of [`content`] differ.
pub(super) fn differing(old: &Value, new: &Value) -> Vec<Field> {
    let mut found = Vec::new();
    compare(old, new, &mut Field::default(), &mut found);
    found
}

/// The first few, as text.
pub(super) fn named<'f>(fields: impl IntoIterator<Item = &'f Field>) -> Vec<String> {
    fields.into_iter().take(MAX_NAMED).map(Field::to_string).collect()
}

/// The first few fields in which the content of two objects differs.
pub(super) fn differences(old: &Object, live: &Object) -> Vec<String> {
    named(&differing(&content(old), &content(live)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_manager_that_has_only_the_map_does_not_have_a_key_of_another() {
        let entry =
            |name: &str, data: Value| json!({"manager": name, "fieldsV1": {"f:data": data}});
        let entries = [entry("editor", json!({"f:level": {}})), entry("creator", json!({}))];
        let object = json!({"data": {"level": "high"}, "metadata": {"managedFields": entries}});
        let field = differing(&json!({}), &json!({"data": {"level": "high"}})).remove(0);
        assert_eq!(field.managers(&object.into()), [&entries[0]]);
    }

    #[test]
    fn an_empty_field_differs_from_a_missing_one_only_if_it_is_a_selector() {
        let old = json!({"from": [{"podSelector": {}}], "resources": {}});
        let new = json!({"from": [{"podSelector": {}, "namespaceSelector": {}}]});
        for (a, b) in [(&old, &new), (&new, &old)] {
            assert_eq!(named(&differing(a, b)), ["from[0].namespaceSelector"]);
        }
        assert_eq!(without_empty(old), json!({"from": [{"podSelector": {}}]}));
        assert_eq!(without_empty(new.clone()), new);
    }
}
