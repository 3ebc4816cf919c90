//! A YAML or JSON document as a tree of limited size, with aliases and merge keys resolved.
//!
//! A merge key (`<<`) is replaced by the entries that it names, at its own place. With "the last
//! entry wins" that is the meaning which Go's YAML library gives it: merged entries override those
//! before the merge key, and the first mapping of a merged list overrides the others.

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use std::cell::Cell;
use std::fmt;
use zeroize::Zeroizing;

/// The memory that a tree may take, in bytes. Aliases count each time they are used.
pub(super) const MAX_TREE_BYTES: usize = 16 << 20;
/// What a node counts beside its text.
const NODE_BYTES: usize = 64;
/// Our errors pass through the parser as text; [`super::syntax`] recognises these.
const TOO_LARGE: &str = "with its aliases written out, the document is larger than 16 MiB";
const BAD_MERGE: &str = "<< merges a mapping or a list of mappings, such as <<: *name";
const BAD_KEY: &str = "the name of a field is missing, or it is a list or a mapping";
const BARE_TAG: &str = "text that begins with ! needs quotes";
pub(super) const REFUSALS: [&str; 4] = [TOO_LARGE, BAD_MERGE, BAD_KEY, BARE_TAG];

/// A node of a document. It has no `Debug`, since any text may be a key.
pub enum Node {
    /// Nothing, `~` or `null`.
    Null,
    /// `true` or `false`. Whether `yes` is a switch or a text depends on the field.
    Bool(bool),
    /// A number in decimal digits, without an exponent.
    Number(String),
    /// Any other single value.
    Text(Zeroizing<String>),
    /// A list.
    List(Vec<Node>),
    /// Entries in the order of the document, repeated ones included.
    Map(Vec<Entry>),
}

/// An entry of a mapping.
pub struct Entry {
    /// The field's name.
    pub key: String,
    /// Its value.
    pub value: Node,
    /// The way from the mapping to the name; for a merged entry, to the merge key.
    pub key_step: Step,
    /// The way from the mapping to the value; for a merged entry, to the merge key.
    pub value_step: Step,
}

/// One step into a document, for [`super::Document::locate`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// To the n-th item of a list.
    Item(usize),
    /// To the value of the n-th entry of a mapping, as written.
    Value(usize),
    /// To the key of the n-th entry of a mapping, as written. Further steps are not taken.
    Key(usize),
}

impl Node {
    /// The kind of node, for messages.
    pub fn what(&self) -> &'static str {
        match self {
            Node::Null => "nothing",
            Node::Bool(_) => "true or false",
            Node::Number(_) => "a number",
            Node::Text(_) => "text",
            Node::List(_) => "a list",
            Node::Map(_) => "a mapping",
        }
    }

    /// A single value as text.
    pub fn scalar(&self) -> Option<&str> {
        match self {
            Node::Bool(switch) => Some(if *switch { "true" } else { "false" }),
            Node::Number(text) => Some(text),
            Node::Text(text) => Some(text),
            Node::Null | Node::List(_) | Node::Map(_) => None,
        }
    }

    /// The last value of this field of a mapping; [`Node::Null`] if there is none.
    pub fn field(&self, name: &str) -> &Node {
        let Node::Map(entries) = self else { return &Node::Null };
        entries.iter().rfind(|entry| entry.key == name).map_or(&Node::Null, |entry| &entry.value)
    }

    /// Whether it is a mapping with this field, even an empty one.
    pub fn has(&self, name: &str) -> bool {
        matches!(self, Node::Map(entries) if entries.iter().any(|entry| entry.key == name))
    }

    /// The items of a list; none for any other node.
    pub fn items(&self) -> &[Node] {
        if let Node::List(items) = self { items } else { &[] }
    }
}

/// Builds a node and takes its size from the bytes that are left.
#[derive(Clone, Copy)]
pub(super) struct Build<'b>(pub(super) &'b Cell<usize>);

impl Build<'_> {
    fn spend<E: Error>(self, bytes: usize) -> Result<(), E> {
        self.0.set(self.0.get().checked_sub(bytes).ok_or_else(|| E::custom(TOO_LARGE))?);
        Ok(())
    }

    fn number<E: Error>(self, number: impl fmt::Display) -> Result<Node, E> {
        let text = number.to_string();
        self.spend(text.len()).map(|()| Node::Number(text))
    }
}

impl<'de> DeserializeSeed<'de> for Build<'_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        self.spend(NODE_BYTES)?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Build<'_> {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: Error>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_none<E: Error>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_bool<E: Error>(self, switch: bool) -> Result<Node, E> {
        Ok(Node::Bool(switch))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Node, E> {
        self.number(number)
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Node, E> {
        self.number(number)
    }

    fn visit_i128<E: Error>(self, number: i128) -> Result<Node, E> {
        self.number(number)
    }

    fn visit_u128<E: Error>(self, number: u128) -> Result<Node, E> {
        self.number(number)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Node, E> {
        self.number(number)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Node, E> {
        self.spend(text.len()).map(|()| Node::Text(Zeroizing::new(text.to_owned())))
    }

    /// A tag of the author's own is ignored, as in Go. Without a value it was meant as text.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Node, A::Error> {
        match tagged.variant::<IgnoredAny>()?.1.newtype_variant_seed(self)? {
            Node::Null => Err(A::Error::custom(BARE_TAG)),
            node => Ok(node),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(self)? {
            list.push(item);
        }
        Ok(Node::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Node, A::Error> {
        let mut map = Vec::new();
        let mut index = 0;
        while let Some(key) = entries.next_key_seed(self)? {
            let key = key.scalar().ok_or_else(|| A::Error::custom(BAD_KEY))?.to_owned();
            let value = entries.next_value_seed(self)?;
            let key_step = Step::Key(index);
            if key == "<<" {
                let sources = if let Node::List(list) = value { list } else { vec![value] };
                for source in sources.into_iter().rev() {
                    let Node::Map(merged) = source else { return Err(A::Error::custom(BAD_MERGE)) };
                    let moved = |entry| Entry { key_step, value_step: key_step, ..entry };
                    map.extend(merged.into_iter().map(moved));
                }
            } else {
                map.push(Entry { key, value, key_step, value_step: Step::Value(index) });
            }
            index += 1;
        }
        Ok(Node::Map(map))
    }
}

/// Reads the single value of a mapping's field as it is written.
pub(super) struct Spelling<'n>(pub(super) &'n str);

impl<'de> DeserializeSeed<'de> for Spelling<'_> {
    type Value = Option<Zeroizing<String>>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Spelling<'_> {
    type Value = Option<Zeroizing<String>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a mapping")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(key) = entries.next_key::<String>()? {
            match key == self.0 {
                true => found = Some(Zeroizing::new(entries.next_value()?)),
                false => drop(entries.next_value::<IgnoredAny>()?),
            }
        }
        Ok(found)
    }
}

/// Descends to a node and fails there, so that the parser's error has its position.
pub(super) struct Locate<'s>(pub(super) &'s [Step]);

impl<'de> DeserializeSeed<'de> for Locate<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Locate<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("nothing: the search ends here")
    }

    // All other kinds fail with the default methods, which gives the position of the last node.

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Some((Step::Item(index), rest)) = self.0.split_first() else {
            return Err(A::Error::custom("here"));
        };
        for _ in 0..*index {
            items.next_element::<IgnoredAny>()?;
        }
        items.next_element_seed(Locate(rest))?;
        Err(A::Error::custom("not found"))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let Some((Step::Value(index) | Step::Key(index), rest)) = self.0.split_first() else {
            return Err(A::Error::custom("here"));
        };
        for _ in 0..*index {
            entries.next_entry::<IgnoredAny, IgnoredAny>()?;
        }
        if matches!(self.0[0], Step::Key(_)) {
            entries.next_key_seed(Locate(&[]))?;
        } else {
            entries.next_key::<IgnoredAny>()?;
            entries.next_value_seed(Locate(rest))?;
        }
        Err(A::Error::custom("not found"))
    }
}
