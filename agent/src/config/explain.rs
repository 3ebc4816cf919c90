//! Explains why a configuration was refused, in terms of its fields.
//!
//! serde's messages speak of Rust types. When serde has refused a text, this file walks through it
//! along [`FILE`], a table of all fields, and describes the first mistake with a valid value. It
//! never decides whether a file is accepted. The table has every field of `Config`.

use super::fields::{FILE, Field, Form};
use holdfast_policies::document::Document;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::fmt;

/// The first mistake: its line and column, from 1, and a description.
pub(super) fn explain(document: &Document) -> Option<(usize, usize, String)> {
    let whole = Field::new("", Form::Section(FILE), "");
    let error = whole.deserialize(document.deserializer()).err()?;
    let place = error.location()?;
    Some((place.line(), place.column(), without_place(&error.to_string())))
}

/// The parser's message without the place, which is printed before it.
pub(super) fn without_place(words: &str) -> String {
    let end = words.rfind(" at line ").unwrap_or(words.len());
    words[..end].to_owned()
}

/// The line of the section that a message begins with.
pub(super) fn line_of_section(text: &str, words: &str) -> Option<usize> {
    let (name, _) = words.split_once(": ")?;
    let begins = |line: &str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(':'));
    text.lines().position(begins).map(|index| index + 1)
}

impl Field {
    fn wrong_kind<E: Error>(self, found: &str) -> E {
        let example = self.example;
        E::custom(match self.form {
            Form::Section(fields) => {
                let first = fields.first().map_or("", |field| field.name);
                format!("fields belong below it, such as {first}:, not {found}")
            }
            Form::Texts | Form::Sections(_) => {
                format!("a list belongs here, such as {example}, not {found}")
            }
            Form::Value(_) | Form::Number => {
                format!("a single value belongs here, such as {example}, not {found}")
            }
        })
    }

    fn value<E: Error>(self, value: &str) -> Result<(), E> {
        match self.form {
            Form::Value(check) => check(value)
                .map_err(|reason| E::custom(format!("{reason}; for example {}", self.example))),
            Form::Number if value.parse::<u32>().is_ok() => Ok(()),
            Form::Number => {
                let (value, example) = (shown(value), self.example);
                let reason = format!("a whole number belongs here, such as {example}, not {value}");
                Err(E::custom(reason))
            }
            _ if MAY_BE_OFF.contains(&self.name) && super::values::switched(value).is_ok() => {
                Ok(())
            }
            _ => Err(self.wrong_kind(&shown(value))),
        }
    }
}

/// Fields that count as left out if nothing follows their colon.
const MAY_BE_EMPTY: [&str; 5] =
    ["listen", "uploadLimit", "recoveryRecipient", "within", "lineages"];

/// Sections in whose place a switch may stand.
const MAY_BE_OFF: [&str; 2] = ["revisionLog", "drill"];

/// A value for a message. Long ones are not shown, because one may be a secret.
fn shown(value: &str) -> String {
    if value.chars().count() <= 24 { format!("{value:?}") } else { "a longer text".to_owned() }
}

impl<'de> DeserializeSeed<'de> for Field {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Field {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_none<E: Error>(self) -> Result<(), E> {
        self.visit_unit()
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        let example = self.example;
        match self.form {
            Form::Section(_) if self.name.is_empty() => {
                Err(E::custom("the file is empty; `holdfast config init` writes a new one"))
            }
            Form::Value(check) if !MAY_BE_EMPTY.contains(&self.name) && check("").is_err() => {
                Err(E::custom(format!("the value is missing; write {example}, or remove the line")))
            }
            Form::Number => {
                Err(E::custom(format!("the value is missing; write {example}, or remove the line")))
            }
            _ => Ok(()),
        }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.value(&value.to_string())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.value(&value.to_string())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.value(&value.to_string())
    }

    fn visit_u128<E: Error>(self, value: u128) -> Result<(), E> {
        self.value(&value.to_string())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.value(&value.to_string())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        match self.form {
            Form::Texts => Ok(()),
            Form::Number if value.parse::<u32>().is_ok() => {
                Err(E::custom(format!("write the number without quotes: {value}")))
            }
            _ => self.value(value),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        if let Form::Sections(fields) = self.form {
            let item = Field { form: Form::Section(fields), ..self };
            while items.next_element_seed(item)?.is_some() {}
            return Ok(());
        }
        let Form::Texts = self.form else { return Err(self.wrong_kind("a list")) };
        while items.next_element_seed(Item(self))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let Form::Section(fields) = self.form else {
            return Err(self.wrong_kind("a section with fields of its own"));
        };
        let mut seen: Vec<&str> = Vec::new();
        while let Some(field) = entries.next_key_seed(FieldName { fields, seen: &seen })? {
            seen.push(field.name);
            entries.next_value_seed(*field)?;
        }
        match fields.iter().find(|field| field.needed && !seen.contains(&field.name)) {
            Some(Field { name, example, .. }) => Err(A::Error::custom(format!(
                "{name}: this field is missing; for example {name}: {example}"
            ))),
            None => Ok(()),
        }
    }
}

/// An item of a list of texts.
struct Item(Field);

impl<'de> DeserializeSeed<'de> for Item {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Item {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("text")
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Err(self.0.wrong_kind("an empty item"))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, _: A) -> Result<(), A::Error> {
        Err(self.0.wrong_kind("a list in a list"))
    }

    fn visit_map<A: MapAccess<'de>>(self, _: A) -> Result<(), A::Error> {
        Err(self.0.wrong_kind("an item with a colon in it"))
    }
}

/// The name of a field.
struct FieldName<'s> {
    fields: &'static [Field],
    seen: &'s [&'static str],
}

impl<'de> DeserializeSeed<'de> for FieldName<'_> {
    type Value = &'static Field;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for FieldName<'_> {
    type Value = &'static Field;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field's name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<Self::Value, E> {
        if self.seen.contains(&name) {
            return Err(E::custom(format!("{name}: this field is given twice; remove one")));
        }
        if let Some(field) = self.fields.iter().find(|field| field.name == name) {
            return Ok(field);
        }
        let name = shown(name);
        let name = name.trim_matches('"');
        let known = || self.fields.iter().map(|field| field.name).collect::<Vec<_>>().join(", ");
        Err(E::custom(match super::fields::nearest(name, self.fields) {
            Some(near) => format!("{name}: there is no such field; did you mean {near}?"),
            None => format!("{name}: there is no such field here; the fields are {}", known()),
        }))
    }
}
