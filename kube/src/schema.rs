//! The protobuf messages of all supported Kubernetes releases, and how each field looks in JSON.
//!
//! `schema/generate.sh` writes the table. Its lines are `kind APIVERSION KIND MESSAGE SCOPE`,
//! `message NAME`, and after that one `NUMBER JSONNAME SHAPE TYPE RULE` for each field.

use std::collections::HashMap;
use std::sync::LazyLock;

/// The table.
pub(crate) static SCHEMA: LazyLock<Schema> =
    LazyLock::new(|| Schema::parse(include_str!("../schema/table.txt")));

#[derive(Default)]
pub(crate) struct Schema {
    /// By `apiVersion` and `kind`.
    pub(crate) kinds: HashMap<(&'static str, &'static str), Kind>,
    messages: Vec<Message>,
    places: HashMap<&'static str, usize>,
}

pub(crate) struct Kind {
    pub(crate) message: usize,
    /// `None`: the API server stores no objects of it.
    pub(crate) is_namespaced: Option<bool>,
}

pub(crate) struct Message {
    pub(crate) name: &'static str,
    /// In the order of their numbers.
    pub(crate) fields: Vec<Field>,
}

pub(crate) struct Field {
    pub(crate) number: u64,
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    pub(crate) of: Type,
    pub(crate) rule: Rule,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Value,
    Pointer,
    List,
    Map,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    Message(usize),
    /// A scalar, or a type with a JSON form of its own.
    Named(&'static str),
}

/// When a field appears in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    Always,
    /// Always if it is stored; some releases do not have it.
    Optional,
    OmitEmpty,
    OmitZero,
    /// Its own fields stand in its place.
    Inline,
}

impl Schema {
    fn parse(table: &'static str) -> Schema {
        let mut schema = Schema::default();
        for name in table.lines().filter_map(|line| line.strip_prefix("message ")) {
            schema.places.insert(name, schema.messages.len());
            schema.messages.push(Message { name, fields: Vec::new() });
        }
        let mut current = 0;
        for line in table.lines() {
            let mut words = line.split(' ');
            match [(); 5].map(|()| words.next().unwrap_or_default()) {
                ["#", ..] => {}
                ["message", name, ..] => current = schema.places[name],
                ["kind", version, kind, message, scope] => {
                    let is_namespaced = (scope != "none").then_some(scope == "namespaced");
                    let message = schema.places[message];
                    schema.kinds.insert((version, kind), Kind { message, is_namespaced });
                }
                words => {
                    let field = schema.field(words);
                    schema.messages[current].fields.push(field);
                }
            }
        }
        schema
    }

    fn field(&self, [number, name, shape, of, rule]: [&'static str; 5]) -> Field {
        Field {
            number: number.parse().unwrap_or_default(),
            name,
            shape: match shape {
                "pointer" => Shape::Pointer,
                "list" => Shape::List,
                "map" => Shape::Map,
                _ => Shape::Value,
            },
            of: self.places.get(of).map_or(Type::Named(of), |place| Type::Message(*place)),
            rule: match rule {
                "omitempty" => Rule::OmitEmpty,
                "omitzero" => Rule::OmitZero,
                "inline" => Rule::Inline,
                "optional" => Rule::Optional,
                _ => Rule::Always,
            },
        }
    }

    pub(crate) fn message(&self, place: usize) -> &Message {
        &self.messages[place]
    }

    /// The message of an `apiVersion` and a `kind`.
    pub(crate) fn message_of(&self, names: (&str, &str)) -> Option<usize> {
        let kinds: &HashMap<(&str, &str), Kind> = &self.kinds;
        kinds.get(&names).map(|kind| kind.message)
    }

    pub(crate) fn place_of(&self, name: &str) -> Option<usize> {
        self.places.get(name).copied()
    }
}
