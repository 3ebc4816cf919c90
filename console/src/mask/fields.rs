//! Replaces the hidden fields of two versions of a document. Pure.

use std::collections::HashSet;
use std::ops::Range;

use holdfast_kube::print::{Position, harmless_fields};
use holdfast_kube::secrecy::is_secret;
use serde_json::Value;

use super::embedded::{secrets, url_passwords};
use super::names::{is_reference, names_credential, names_environment, names_value};

/// What stands for a hidden value.
pub(super) const HIDDEN: &str = "••••••••";
/// Parts of the names under which tools keep a copy or a hash of an object.
const COPIES: [&str; 7] = [
    "last-applied",
    "last-handled",
    "kapp.k14s.io/original",
    "objectset.rio.cattle.io/applied",
    "checksum",
    "secret-hash",
    "data-hash",
];
/// In these maps, `env: prod` is no environment variable.
const LABELS: [&str; 4] = ["labels", "matchLabels", "selector", "nodeSelector"];

/// What is hidden of a value, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// The places that are known to hold credentials.
    Known,
    /// The fields of an object that are not known to be safe.
    Unsafe,
    /// All of an object but its identity and the names of its entries.
    Content,
    /// Everything.
    All,
}

/// Both versions with their hidden values replaced. `definition` is that of their kind, or null.
pub(super) fn mask(
    rule: Rule,
    [old, new]: [Option<&Value>; 2],
    definition: &Value,
) -> [Option<Value>; 2] {
    [(old, new, false), (new, old, true)].map(|(own, other, is_later)| {
        let node = Node { own: own?, other, is_later };
        Some(match rule {
            Rule::Known => node.without_known(""),
            Rule::Unsafe => node.without_unsafe(Position::of(node.own, definition)),
            Rule::Content => node.without_content(&[]),
            Rule::All => node.hidden(),
        })
    })
}

/// A value, and the one in the same place of the other version.
#[derive(Clone, Copy)]
struct Node<'a> {
    own: &'a Value,
    other: Option<&'a Value>,
    is_later: bool,
}

impl<'a> Node<'a> {
    fn hidden(self) -> Value {
        match self.other {
            Some(other) if other == self.own => format!("{HIDDEN} same").into(),
            Some(_) if self.is_later => format!("{HIDDEN} changed").into(),
            _ => HIDDEN.into(),
        }
    }

    /// Replaces each field or item. A value that has none is hidden.
    fn map(self, replace: impl Fn(&str, Node<'a>) -> Value) -> Value {
        match self.own {
            Value::Object(fields) => Value::from_iter(fields.iter().map(|(name, own)| {
                let other = self.other.and_then(|other| other.get(name));
                let mut shown = name.clone();
                url_passwords(name)
                    .into_iter()
                    .rev()
                    .for_each(|part| shown.replace_range(part, HIDDEN));
                (shown, replace(name, Node { own, other, ..self }))
            })),
            Value::Array(items) => Value::from_iter(items.iter().enumerate().map(|(at, own)| {
                let other = self.other.and_then(|list| counterpart(list, at, own));
                replace("", Node { own, other, ..self })
            })),
            _ => self.hidden(),
        }
    }

    fn without_unsafe(self, position: Position<'_>) -> Value {
        match self.own {
            Value::Array(_) => self.map(|_, item| item.without_unsafe(position)),
            Value::Object(fields) if position.shows_names(fields) => {
                self.map(|name, field| field.without_unsafe(position.field(name)))
            }
            Value::String(text) if position.shows(self.own) => self.without_embedded(text),
            own if !own.is_object() && position.shows(own) => own.clone(),
            _ => self.hidden(),
        }
    }

    fn without_content(self, path: &[&str]) -> Value {
        let harmless = match path {
            ["metadata", "annotations"] => Some(""),
            _ => harmless_fields(path),
        };
        let Some(harmless) = harmless else { return self.hidden() };
        self.map(|name, field| match harmless.split_whitespace().any(|known| known == name) {
            true => field.without_known(name),
            false => field.without_content(&[path, &[name]].concat()),
        })
    }

    fn without_known(self, own_name: &str) -> Value {
        match self.own {
            Value::String(text) => return self.without_embedded(text),
            Value::Object(_) if is_secret(self.own) => return self.without_content(&[]),
            Value::Object(_) | Value::Array(_) => {}
            scalar => return scalar.clone(),
        }
        // In selectors, taints, pairs and references, `key` is the name of something.
        let has = |names: [&str; 2]| names.iter().any(|name| self.own.get(name).is_some());
        let is_selector = has(["operator", "effect"]) || own_name == "tolerations";
        let has_plain_key =
            is_selector || has(["value", "Value"]) || own_name == "items" || is_reference(own_name);
        // A JSON patch, a header or a Helm parameter names the variable beside its value.
        let targets = ["path", "name", "Name", "key", "Key"].iter().filter(|_| !is_selector);
        let mut targets = targets.filter_map(|name| self.own[name].as_str());
        let sets_variable = targets.any(|name| names_environment(name) || names_credential(name));
        if self.own.is_array() {
            return self.without_arguments(own_name);
        }
        self.map(|name, field| match name {
            _ if sets_variable && names_value(name) => field.hidden(),
            _ if COPIES.iter().any(|part| name.contains(part)) => field.hidden(),
            _ if LABELS.contains(&own_name) && field.own.is_string() => field.without_known(name),
            _ if names_environment(name) => field.without_variables(),
            "key" | "Key" if has_plain_key => field.without_known(name),
            _ if names_credential(name) => field.without_credentials(name),
            _ => field.without_known(name),
        })
    }

    /// In a list of arguments, a flag names the item after it.
    fn without_arguments(self, own_name: &str) -> Value {
        let is_telling = |item: &Value| {
            item.as_str().is_some_and(|flag| {
                flag.starts_with('-') && !flag.contains(['=', ' ']) && names_credential(flag)
            })
        };
        let follows_flag = std::cell::Cell::new(false);
        self.map(|_, item| match follows_flag.replace(is_telling(item.own)) {
            true if !item.own.as_str().is_some_and(|text| text.starts_with("--")) => item.hidden(),
            _ => item.without_known(own_name),
        })
    }

    /// The value of a field that is named like a credential. A map there may also refer to one.
    fn without_credentials(self, own_name: &str) -> Value {
        match self.own {
            Value::Null | Value::Bool(_) => self.own.clone(),
            Value::Object(fields) if is_secret(self.own) || fields.is_empty() => {
                self.without_known(own_name)
            }
            // Only in a volume is `key` sure to be the name of an entry, and not a key itself.
            _ => self.map(|name, field| {
                let is_volume =
                    (own_name, name) == ("secret", "items") && field.own[0]["path"].is_string();
                match is_reference(name) || is_volume {
                    true => field.without_known(name),
                    false => field.without_credentials(name),
                }
            }),
        }
    }

    /// A text without the credentials in it.
    fn without_embedded(self, text: &str) -> Value {
        let other = self.other.and_then(Value::as_str);
        let document = |text: &str| {
            serde_json::from_str::<Value>(text).ok().filter(|own| own.is_object() || own.is_array())
        };
        let found = secrets(text);
        if let Some(own) = document(text) {
            let masked = Node { own: &own, other: other.and_then(document).as_ref(), ..self }
                .without_known("");
            return match masked == own && found.is_empty() {
                true => text.into(),
                false if text.trim_end().contains('\n') => format!("{masked:#}").into(),
                false => masked.to_string().into(),
            };
        }
        if found.first() == Some(&(0..text.len())) {
            return self.hidden();
        }
        let earlier = other.filter(|_| self.is_later && !found.is_empty());
        let earlier = earlier.map(|text| HashSet::<_>::from_iter(with_names(text, secrets(text))));
        let (mut shown, mut end) = (String::new(), 0);
        for (range, part) in found.iter().zip(with_names(text, found.clone())) {
            let is_changed = earlier.as_ref().is_some_and(|all| !all.contains(&part));
            shown.extend([
                &text[end..range.start],
                HIDDEN,
                if is_changed { " changed" } else { "" },
            ]);
            end = range.end;
        }
        (shown + &text[end..]).into()
    }

    /// Variables are a list as in a container, a list of `NAME=value`, a map, or one text.
    fn without_variables(self) -> Value {
        self.map(|_, variable| match self.own.is_array() {
            true => variable.map(|name, field| match name {
                "name" | "valueFrom" | "secretRef" | "configMapRef" => field.without_known(name),
                _ => field.hidden(),
            }),
            false => variable.hidden(),
        })
    }
}

/// Each hidden part with what stands before it in its line, and with its number.
fn with_names(text: &str, parts: Vec<Range<usize>>) -> impl Iterator<Item = (usize, &str)> {
    parts.into_iter().enumerate().scan(0, |end, (number, part)| {
        let line = text[*end..part.start].rfind('\n').map_or(*end, |at| *end + at + 1);
        *end = part.end;
        Some((number, &text[line..part.end]))
    })
}

/// The item of another list that has the same name or, without a name, the same position.
pub(super) fn counterpart<'a>(list: &'a Value, at: usize, item: &Value) -> Option<&'a Value> {
    let is_namesake = |other: &&Value| other["name"] == item["name"];
    let named = || item.get("name").and(list.as_array())?.iter().find(is_namesake);
    list.get(at).filter(is_namesake).or_else(named)
}
