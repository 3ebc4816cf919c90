//! The only way from a stored value to a page.
//!
//! A view names a key and gets a [`Masked`], which only this module can make. So no view ever holds
//! a value. Diffs and summaries are computed after the masking, and a hidden value shows only
//! whether it is the same as in the other version.
//!
//! This file decides how much of a value is hidden, and `fields` hides it. `names` knows the
//! fields that hold credentials, and `embedded` finds them in texts.

mod embedded;
mod fields;
mod history;
mod lines;
mod names;
mod summary;
#[cfg(test)]
mod tests;

use holdfast_kube::deletions::recorded_release;
use holdfast_kube::key_ids::{MARK, is_sensitive};
use holdfast_kube::print::diff;
use holdfast_kube::state::Reader;
use holdfast_kube::{DecodeError, Object, ReadError};
use holdfast_restore::browse::{BrowseError, KeyEntry, as_text, get, is_kubernetes, value_patch};
use holdfast_restore::objects::object;
use holdfast_restore::select::Selected;
use holdfast_vault::chain::Chain;
use serde_json::Value;

use fields::Rule;
pub(crate) use history::{History, HistoryPage};
pub(crate) use lines::Masked;

const SECRET: &str = "The values of Secrets and Helm releases are not sent to this browser.";
const ENCRYPTED: &str = "The API server has encrypted this value, so its content is hidden.";
const SENSITIVE: &str = "This key has a sensitive prefix, so its content is hidden.";
const NOT_ALLOWED: &str = "Raw values may hold credentials. To see this one, start the console \
    with --show-values and a prefix of its key.";
const UNREADABLE: &str = "This object cannot be decoded; `holdfast kube get` says why.";
const INCOMPLETE: &str = "Fields that this version of Holdfast does not know are left out.";
const BINARY: &str = "This value is not text; `holdfast get` prints it.";

/// The rules for one cluster.
pub(crate) struct Mask<'a> {
    /// Decrypts and decodes objects.
    pub(crate) reader: &'a Reader,
    /// Values that are no objects are shown only below these prefixes.
    pub(crate) allowed: &'a [Vec<u8>],
    /// No content is shown below these, even if it is allowed.
    pub(crate) sensitive: &'a [Vec<u8>],
}

/// A value before the masking.
struct Decoded<'a> {
    json: Value,
    /// Set for a raw value that needs no masking.
    plain: Option<&'a [u8]>,
    rule: Rule,
    note: &'static str,
}

/// Two versions after the masking; `None` is a key that does not exist.
struct Pair<'a> {
    sides: [Option<Value>; 2],
    /// Set if both can be shown as they were stored, with their own order and numbers.
    plain: Option<[Option<&'a [u8]>; 2]>,
    note: &'static str,
}

impl Mask<'_> {
    /// A key in a state, or how it differs from an `earlier` one. `None` if neither has it.
    pub(crate) async fn read(
        &self,
        chain: &Chain,
        key: &[u8],
        (earlier, state): (Option<&Selected>, &Selected),
    ) -> Result<Option<Masked>, BrowseError> {
        let after = get(&mut chain.clone(), state, key).await?;
        let Some(earlier) = earlier else { return Ok(after.map(|entry| self.whole(&entry))) };
        let before = get(&mut chain.clone(), earlier, key).await?;
        let entries = [before.as_ref(), after.as_ref()];
        Ok((entries != [None, None]).then(|| self.diff(entries)))
    }

    fn whole(&self, entry: &KeyEntry) -> Masked {
        self.pair([None, Some(entry)]).whole()
    }

    fn diff(&self, entries: [Option<&KeyEntry>; 2]) -> Masked {
        let pair = self.pair(entries);
        match pair.plain.map_or(pair.sides[0] == pair.sides[1], |[old, new]| old == new) {
            true => pair.whole().with_note("The content is the same in both versions."),
            false => Masked::of_diff(&pair.patch()).with_note(pair.note),
        }
    }

    /// The stricter rule holds for both, or one version would show what the other hides.
    fn pair<'e>(&self, entries: [Option<&'e KeyEntry>; 2]) -> Pair<'e> {
        let decoded = entries.map(|entry| entry.map(|entry| self.decode(entry)));
        let [old, new] = decoded.each_ref().map(Option::as_ref);
        let rules = decoded.iter().flatten().map(|own| (own.rule, own.note));
        let (rule, note) = rules.max().unwrap_or((Rule::All, ""));
        let is_plain = decoded.iter().flatten().all(|own| own.plain.is_some());
        Pair {
            sides: fields::mask(rule, [old, new].map(|own| own.map(|own| &own.json))),
            plain: is_plain.then(|| [old, new].map(|own| own?.plain)),
            note,
        }
    }

    fn decode<'e>(&self, entry: &'e KeyEntry) -> Decoded<'e> {
        let KeyEntry { key, value, .. } = entry;
        let hidden = |note| {
            let json = value.escape_ascii().to_string().into();
            Decoded { json, plain: None, rule: Rule::All, note }
        };
        let parts = self.reader.layout.parts(key);
        let secrecy = match parts {
            Some(parts) if parts[0] == "secrets" || recorded_release(parts).is_some() => {
                Some(SECRET)
            }
            _ if value.starts_with(MARK) => Some(ENCRYPTED),
            _ => is_sensitive(key, value, self.sensitive).then_some(SENSITIVE),
        };
        let is_allowed = self.allowed.iter().any(|prefix| key.starts_with(prefix));
        let read = match parts.is_some() || is_allowed && is_kubernetes(key, value) {
            true => object(self.reader, entry),
            false => Err(DecodeError::NotAnObject.into()),
        };
        match (read, secrecy) {
            (Ok(object), _) => Decoded::of_object(object, secrecy),
            (Err(_), Some(note)) => hidden(note),
            (Err(ReadError::Decode(DecodeError::NotAnObject)), None) => match is_allowed {
                true => as_text(value).map_or_else(|| hidden(BINARY), Decoded::of_text),
                false => hidden(NOT_ALLOWED),
            },
            // The error's own text may quote the value.
            (Err(_), None) => hidden(UNREADABLE),
        }
    }
}

impl<'a> Decoded<'a> {
    fn of_object(Object { mut json, unknown }: Object, secrecy: Option<&'static str>) -> Self {
        if let Some(Value::Object(metadata)) = json.get_mut("metadata") {
            metadata.retain(|name, _| name != "managedFields" && name != "resourceVersion");
        }
        let (rule, note) = match secrecy.or(fields::is_secret(&json).then_some(SECRET)) {
            Some(note) => (Rule::Content, note),
            None => (Rule::Known, if unknown.is_empty() { "" } else { INCOMPLETE }),
        };
        Decoded { json, plain: None, rule, note }
    }

    fn of_text(text: &'a str) -> Self {
        let json = serde_json::from_str(text).unwrap_or_else(|_| Value::from(text));
        let [_, masked] = fields::mask(Rule::Known, [None, Some(&json)]);
        let is_harmless = masked.as_ref() == Some(&json) && embedded::secrets(text).is_empty();
        Decoded { json, plain: is_harmless.then_some(text.as_bytes()), rule: Rule::Known, note: "" }
    }
}

impl Pair<'_> {
    fn patch(&self) -> String {
        self.plain.map(value_patch).unwrap_or_else(|| {
            let [old, new] = self.sides.clone().map(|side| side.map(Object::from));
            diff::unified(old.as_ref(), new.as_ref(), true)
        })
    }

    /// The later version.
    fn whole(mut self) -> Masked {
        (self.sides[0], self.plain) = (None, self.plain.map(|[_, new]| [None, new]));
        Masked::of_added(&self.patch()).with_note(self.note)
    }
}
