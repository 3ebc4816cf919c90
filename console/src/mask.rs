//! The only way from a stored value to a page.
//!
//! A view names a key and gets a [`Masked`], which only this module can make. So no view ever holds
//! a value. Diffs and summaries are computed after the masking, and a hidden value shows only
//! whether it is the same as in the other version.
//!
//! This file decides how much of a value is hidden, and `fields` hides it. By default only the
//! fields are shown that `holdfast_kube` lists as safe. Below a prefix of `--show-values`, `names`
//! guesses the fields that hold credentials, and `embedded` finds them in texts.

mod embedded;
mod fields;
mod history;
mod lines;
mod names;
mod summary;
#[cfg(test)]
mod tests;

use holdfast_kube::layout::{DEFINITIONS, Place};
use holdfast_kube::print::diff;
use holdfast_kube::secrecy::{Secrecy, Secret};
use holdfast_kube::state::Reader;
use holdfast_kube::{DecodeError, Object, ReadError};
use holdfast_restore::browse::{BrowseError, KeyEntry, as_text, get, is_kubernetes, value_patch};
use holdfast_restore::objects::{object, state};
use holdfast_restore::select::Selected;
use holdfast_vault::chain::Chain;
use serde_json::Value;

use fields::Rule;
pub(crate) use history::{Change, History, HistoryPage, change_id};
pub(crate) use lines::Masked;

const SECRET: &str = "The values of Secrets and Helm releases are not sent to this browser.";
const ENCRYPTED: &str = "The API server has encrypted this value, so its content is hidden.";
const SENSITIVE: &str = "This key has a sensitive prefix, so its content is hidden.";
const NOT_ALLOWED: &str = "Raw values may hold credentials. To see this one, start the console \
    with --show-values and a prefix of its key.";
const NAMED: &str = "This key is named like a credential, so its value is hidden.";
const NOT_SAFE: &str = "Fields that may hold free text are hidden.";
const UNREADABLE: &str = "This object cannot be decoded; `holdfast kube get` says why.";
const INCOMPLETE: &str = "Fields that this version of Holdfast does not know are left out.";
const BINARY: &str = "This value is not text; `holdfast get` prints it.";

/// The rules for one key.
pub(crate) struct Mask<'a> {
    /// Decrypts and decodes objects.
    reader: &'a Reader,
    /// Free text is shown only below these prefixes.
    allowed: &'a [Vec<u8>],
    /// No content of a secret value is shown, even if it is allowed.
    secrecy: Secrecy,
    /// The CustomResourceDefinition of the key's object, or null.
    definition: Value,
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

impl<'a> Mask<'a> {
    /// `state` is the one that the page shows.
    pub(crate) async fn new(
        (chain, state): (&Chain, &Selected),
        (reader, allowed): (&'a Reader, &'a [Vec<u8>]),
        sensitive: Vec<Vec<u8>>,
        key: &[u8],
    ) -> Mask<'a> {
        let definition = async {
            let (group, plural) = reader.layout.parts(key)?[0].split_once('/')?;
            let place = Place::new(DEFINITIONS, "", &format!("{plural}.{group}"));
            // Without it, fewer names are shown.
            object(reader, &state::find(chain, state, reader, &place).await.ok()??).ok()
        };
        let secrecy = Secrecy { layout: reader.layout.clone(), prefixes: sensitive };
        let definition = definition.await.map(|object| object.json).unwrap_or_default();
        Mask { reader, allowed, secrecy, definition }
    }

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
            true => pair.whole().unchanged(),
            false => pair.noted(Masked::of_diff(&pair.patch())),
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
            sides: fields::mask(
                rule,
                [old, new].map(|own| own.map(|own| &own.json)),
                &self.definition,
            ),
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
        let prefix = self.allowed.iter().filter(|own| key.starts_with(own)).map(Vec::len).max();
        let is_object = self.reader.layout.parts(key).is_some();
        let read = match is_object || prefix.is_some() && is_kubernetes(key, value) {
            true => object(self.reader, entry),
            false => Err(DecodeError::NotAnObject.into()),
        };
        let secret = self.secrecy.of(key, value, read.as_ref().ok().map(|object| &object.json));
        let secret = secret.map(|reason| match reason {
            Secret::Kind => SECRET,
            Secret::Encrypted => ENCRYPTED,
            Secret::Prefix => SENSITIVE,
        });
        match (read, secret, prefix) {
            (Ok(object), Some(note), _) => Decoded::of_object(object, Rule::Content, note),
            (Ok(object), None, Some(prefix)) if is_object && self.reveals_object(key, prefix) => {
                Decoded::of_object(object, Rule::Known, "")
            }
            (Ok(object), None, _) => Decoded::of_object(object, Rule::Unsafe, NOT_SAFE),
            (Err(_), Some(note), _) => hidden(note),
            (Err(ReadError::Decode(DecodeError::NotAnObject)), None, prefix) => match prefix {
                None => hidden(NOT_ALLOWED),
                Some(prefix) if names::is_key_of_credential(key, prefix) => hidden(NAMED),
                Some(_) => as_text(value).map_or_else(|| hidden(BINARY), Decoded::of_text),
            },
            // The error's own text may quote the value.
            (Err(_), None, _) => hidden(UNREADABLE),
        }
    }

    /// A prefix of so many bytes must reach below the API server's own. One such as `/`, which was
    /// given for plain keys, must not reveal all objects.
    fn reveals_object(&self, key: &[u8], prefix: usize) -> bool {
        let mut own = self.reader.layout.prefixes().iter();
        own.any(|own| key.starts_with(own.as_bytes()) && own.len() < prefix)
            && !names::is_key_of_credential(key, prefix)
    }
}

impl<'a> Decoded<'a> {
    fn of_object(Object { mut json, unknown }: Object, rule: Rule, note: &'static str) -> Self {
        if let Some(Value::Object(metadata)) = json.get_mut("metadata") {
            metadata.retain(|name, _| name != "managedFields" && name != "resourceVersion");
        }
        let note = if unknown.is_empty() || rule == Rule::Content { note } else { INCOMPLETE };
        Decoded { json, plain: None, rule, note }
    }

    fn of_text(text: &'a str) -> Self {
        let json = serde_json::from_str(text).unwrap_or_else(|_| Value::from(text));
        let [_, masked] = fields::mask(Rule::Known, [None, Some(&json)], &Value::Null);
        let is_harmless = masked.as_ref() == Some(&json) && embedded::secrets(text).is_empty();
        Decoded { json, plain: is_harmless.then_some(text.as_bytes()), rule: Rule::Known, note: "" }
    }
}

impl Pair<'_> {
    fn patch(&self) -> String {
        self.plain.map(value_patch).unwrap_or_else(|| {
            let [old, new] = self.sides.clone().map(|side| side.map(Object::from));
            diff::unified(old.as_ref(), new.as_ref(), false)
        })
    }

    /// The later version.
    fn whole(mut self) -> Masked {
        (self.sides[0], self.plain) = (None, self.plain.map(|[_, new]| [None, new]));
        self.noted(Masked::of_added(&self.patch()))
    }

    fn noted(&self, mut masked: Masked) -> Masked {
        masked.has_sides = self.sides.each_ref().map(Option::is_some);
        let is_needless = self.note == NOT_SAFE && !masked.hides();
        masked.with_note(if is_needless { "" } else { self.note })
    }
}
