//! Reads fields from a document and keeps the path to each.
//!
//! Before any field of a mapping is read, all its fields are checked: each must be known and occur
//! once.

use super::super::wrap::MAX_NAME_BYTES;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use holdfast_policies::document::{Entry, Node, Step};
use std::time::Duration;
use zeroize::Zeroizing;

/// Like Go's standard decoder: unused bits of the last letter are ignored, so that every key that
/// kube-apiserver accepts gives the same key here.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

/// What is wrong, and the path to it.
pub(super) struct Problem {
    pub(super) steps: Vec<Step>,
    pub(super) field: String,
    pub(super) message: String,
}

/// A node and the path to it.
pub(super) struct Cursor<'n> {
    node: &'n Node,
    steps: Vec<Step>,
    field: String,
}

/// A mapping whose fields are all known and occur once.
pub(super) struct Fields<'n> {
    at: Cursor<'n>,
    entries: &'n [Entry],
}

impl<'n> Cursor<'n> {
    pub(super) fn root(node: &'n Node) -> Cursor<'n> {
        Cursor { node, steps: Vec::new(), field: String::new() }
    }

    pub(super) fn problem(&self, message: &str) -> Problem {
        let (steps, field) = (self.steps.clone(), self.field.clone());
        Problem { steps, field, message: message.to_owned() }
    }

    fn expected(&self, wanted: &str) -> Problem {
        self.problem(&format!("expected {wanted}, found {}", self.node.what()))
    }

    /// Reads a mapping that has only these fields.
    pub(super) fn map(&self, known: &[&str]) -> Result<Fields<'n>, Problem> {
        let entries: &'n [Entry] = match self.node {
            Node::Map(entries) => entries,
            _ => return Err(self.expected("a mapping")),
        };
        for (index, Entry { key, key_step, .. }) in entries.iter().enumerate() {
            let at_key = |message: &str| {
                let mut problem = self.problem(message);
                problem.steps.push(*key_step);
                problem
            };
            if !known.contains(&key.as_str()) {
                let known = if known.is_empty() { "none".into() } else { known.join(", ") };
                // Wrong indentation may have put a key or a value here, so long texts are not
                // shown.
                let shown =
                    if key.len() <= 24 { format!("{key:?}") } else { "with this name".into() };
                return Err(at_key(&format!("unknown field {shown}; allowed here: {known}")));
            }
            if entries[..index].iter().any(|before| before.key == *key) {
                return Err(at_key(&format!("{key} is given twice")));
            }
        }
        let at = Cursor { node: self.node, steps: self.steps.clone(), field: self.field.clone() };
        Ok(Fields { at, entries })
    }

    /// Reads a list that has at least one item.
    pub(super) fn items(&self) -> Result<Vec<Cursor<'n>>, Problem> {
        let items: &'n [Node] = match self.node {
            Node::List(items) => items,
            _ => return Err(self.expected("a list")),
        };
        if items.is_empty() {
            return Err(self.problem("the list is empty"));
        }
        let item = |(index, node)| Cursor {
            node,
            steps: [&self.steps[..], &[Step::Item(index)]].concat(),
            field: format!("{}[{index}]", self.field),
        };
        Ok(items.iter().enumerate().map(item).collect())
    }

    pub(super) fn text(&self) -> Result<&'n str, Problem> {
        match self.node {
            Node::Text(text) => Ok(text),
            _ => Err(self.expected("text")),
        }
    }

    /// Reads text of 1 to `MAX_NAME_BYTES` bytes.
    pub(super) fn name(&self) -> Result<&'n str, Problem> {
        let text = self.text()?;
        if text.is_empty() || text.len() > MAX_NAME_BYTES {
            return Err(self.problem(&format!("must be 1 to {MAX_NAME_BYTES} bytes long")));
        }
        Ok(text)
    }

    /// Reads standard base64 with padding. Line breaks are skipped, as in Go's decoder.
    pub(super) fn base64(&self) -> Result<Zeroizing<Vec<u8>>, Problem> {
        let text = self.text()?;
        let compact: String = text.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
        let compact = Zeroizing::new(compact);
        let decoded = BASE64.decode(compact.as_bytes());
        decoded.map(Zeroizing::new).map_err(|_| {
            self.problem(&format!(
                "is not standard base64 (letters, digits, + and /, padded with =); {}",
                super::MAKE_KEY
            ))
        })
    }

    /// Reads a positive duration in Go's syntax: `3s`, `1m30s`, `500ms`.
    pub(super) fn duration(&self) -> Result<Duration, Problem> {
        let wrong = || self.problem("must be a positive duration such as 3s or 500ms");
        // The library panics at 2^64 seconds.
        let text = Some(self.text()?).filter(|text| text.len() <= 24).ok_or_else(wrong)?;
        let duration = humantime::parse_duration(text).map_err(|_| wrong())?;
        if duration.is_zero() { Err(wrong()) } else { Ok(duration) }
    }
}

impl<'n> Fields<'n> {
    fn value(&self, index: usize) -> Cursor<'n> {
        let Entry { key: name, value: node, value_step, .. } = &self.entries[index];
        let dot = if self.at.field.is_empty() { "" } else { "." };
        Cursor {
            node,
            steps: [&self.at.steps[..], &[*value_step]].concat(),
            field: format!("{}{dot}{name}", self.at.field),
        }
    }

    pub(super) fn optional(&self, name: &str) -> Option<Cursor<'n>> {
        let index = self.entries.iter().position(|entry| entry.key == name)?;
        Some(self.value(index))
    }

    pub(super) fn required(&self, name: &str) -> Result<Cursor<'n>, Problem> {
        self.optional(name).ok_or_else(|| self.at.problem(&format!("{name} is missing")))
    }

    pub(super) fn entries(&self) -> Vec<(&'n str, Cursor<'n>)> {
        let entries = self.entries.iter().enumerate();
        entries.map(|(index, entry)| (entry.key.as_str(), self.value(index))).collect()
    }
}
