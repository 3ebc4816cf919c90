//! Reads Kubernetes' protobuf with the schema table, and gives the JSON that Go's types would give.
//!
//! Go writes every field that is no pointer, list or map. If such a field is absent, the release
//! that wrote the object did not have it, and it is left out. Embedded structs are messages of
//! their own on the wire, and flat in JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_core::wire::{Field as Wire, Reader, split_varint};
use serde_json::{Map, Value};

use super::{DEEPEST, DecodeError, Extent, TOO_DEEP, Unknown, document};
use crate::schema::{Field, Message, Rule, SCHEMA, Shape, Type};

/// Two bytes can stand for a message that takes a kilobyte as JSON.
const MOST_MESSAGES: usize = 250_000;
/// The most unknown fields that are named for one object.
const MOST_UNKNOWN: usize = 16;

type Decoded<T = Value> = Result<T, DecodeError>;

/// The fields of a message, in the order of their numbers.
struct Fields<'a>(Vec<(u64, Wire<'a>)>);

impl<'a> Fields<'a> {
    fn of(bytes: &'a [u8]) -> Decoded<Fields<'a>> {
        let (mut reader, mut fields) = (Reader::new(bytes), Vec::new());
        while let Some(field) = reader.next_field()? {
            fields.push(field);
        }
        fields.sort_by_key(|(number, _)| *number);
        Ok(Fields(fields))
    }

    fn all(&self, number: u64) -> impl DoubleEndedIterator<Item = Wire<'a>> {
        let start = self.0.partition_point(|it| it.0 < number);
        let end = self.0.partition_point(|it| it.0 <= number);
        self.0[start..end].iter().map(|it| it.1)
    }

    fn last(&self, number: u64) -> Option<Wire<'a>> {
        self.all(number).next_back()
    }

    fn bytes(&self, number: u64) -> Decoded<&'a [u8]> {
        self.last(number).map_or(Ok(&[]), bytes)
    }

    fn integer(&self, number: u64) -> Decoded<i64> {
        self.last(number).map_or(Ok(0), integer)
    }

    fn text(&self, number: u64) -> Decoded<String> {
        self.last(number).map_or(Ok(String::new()), text)
    }

    fn texts(&self, number: u64) -> Decoded<Vec<Value>> {
        self.all(number).map(|it| Ok(text(it)?.into())).collect()
    }
}

fn wrong_type() -> DecodeError {
    DecodeError::Damaged("a field has the wrong protobuf type".to_owned())
}

fn bytes(wire: Wire<'_>) -> Decoded<&[u8]> {
    if let Wire::Bytes(bytes) = wire { Ok(bytes) } else { Err(wrong_type()) }
}

fn integer(wire: Wire<'_>) -> Decoded<i64> {
    if let Wire::Varint(it) = wire { Ok(it.cast_signed()) } else { Err(wrong_type()) }
}

fn text(wire: Wire<'_>) -> Decoded<String> {
    Ok(String::from_utf8_lossy(bytes(wire)?).into_owned())
}

/// Reads the envelope, which names the kind in field 1 and has the object in field 2.
pub(super) fn decode(envelope: &[u8], extent: Extent) -> Decoded<(Value, Vec<Unknown>)> {
    let envelope = Fields::of(envelope)?;
    let (names, body) = (Fields::of(envelope.bytes(1)?)?, envelope.bytes(2)?);
    let (api_version, kind) = (names.text(1)?, names.text(2)?);
    if api_version.is_empty() || kind.is_empty() {
        return Err(DecodeError::Damaged("it names no kind".to_owned()));
    }
    let mut decoder = Decoder { extent, unknown: Vec::new(), depth: 0, messages: 0 };
    let known = SCHEMA.kinds.get(&(api_version.as_str(), kind.as_str())).map(|it| it.message);
    let mut object = match known.filter(|_| extent == Extent::Whole) {
        Some(place) => decoder.message(SCHEMA.message(place), body)?,
        None => {
            let metadata = decoder.named("meta.v1.ObjectMeta", Fields::of(body)?.bytes(1)?);
            // Nothing says that an unknown kind has its metadata where the others do.
            let metadata = if known.is_some() { Some(metadata?) } else { metadata.ok() };
            Map::from_iter(metadata.map(|it| ("metadata".to_owned(), it)))
        }
    };
    if known.is_none() {
        let (api_version, kind) = (api_version.clone(), kind.clone());
        decoder.unknown = vec![Unknown::Kind { api_version, kind }];
    }
    object.insert("apiVersion".to_owned(), api_version.into());
    object.insert("kind".to_owned(), kind.into());
    Ok((object.into(), decoder.unknown))
}

struct Decoder {
    extent: Extent,
    unknown: Vec<Unknown>,
    depth: usize,
    messages: usize,
}

impl Decoder {
    fn named(&mut self, name: &str, bytes: &[u8]) -> Decoded {
        let place = SCHEMA.place_of(name).ok_or_else(wrong_type)?;
        Ok(self.message(SCHEMA.message(place), bytes)?.into())
    }

    fn message(&mut self, message: &'static Message, bytes: &[u8]) -> Decoded<Map<String, Value>> {
        (self.depth, self.messages) = (self.depth + 1, self.messages + 1);
        // A list or a map may lie between two messages.
        if 2 * self.depth > DEEPEST {
            return Err(TOO_DEEP);
        }
        if self.messages > MOST_MESSAGES {
            return Err(DecodeError::Limit("it has more than 250,000 parts"));
        }
        let (fields, mut out) = (Fields::of(bytes)?, Map::new());
        for (number, _) in &fields.0 {
            if message.fields.binary_search_by_key(number, |field| field.number).is_err() {
                let unknown = Unknown::Field { message: message.name, number: *number };
                if self.unknown.len() < MOST_UNKNOWN && !self.unknown.contains(&unknown) {
                    self.unknown.push(unknown);
                }
            }
        }
        for field in &message.fields {
            if self.extent == Extent::Metadata && field.name == "managedFields" {
                continue;
            }
            match (self.field(message, field, &fields)?, field.rule) {
                (Some(Value::Object(mut inner)), Rule::Inline) => out.append(&mut inner),
                (Some(_), Rule::Inline) | (None, _) => {}
                (Some(value), _) => drop(out.insert(field.name.to_owned(), value)),
            }
        }
        self.depth -= 1;
        Ok(out)
    }

    /// The value of a field; `None` if JSON does not have it.
    fn field(&mut self, of: &Message, field: &Field, all: &Fields<'_>) -> Decoded<Option<Value>> {
        let is_slice = matches!(field.of, Type::Named("bytes" | "StringList"));
        let Some(last) = all.last(field.number) else {
            let can_be_nil = field.shape != Shape::Value || is_slice;
            return Ok((can_be_nil && field.rule == Rule::Always).then_some(Value::Null));
        };
        Ok(match field.shape {
            Shape::Pointer => Some(self.value(of, field.of, last)?),
            Shape::List => {
                let mut items = Vec::new();
                for wire in all.all(field.number) {
                    match (wire, field.of) {
                        (Wire::Bytes(packed), Type::Named("int32" | "int64")) => {
                            unpack(packed, &mut items)?;
                        }
                        _ => items.push(self.value(of, field.of, wire)?),
                    }
                }
                Some(items.into())
            }
            Shape::Map => {
                let mut entries = Map::new();
                for wire in all.all(field.number) {
                    let entry = Fields::of(bytes(wire)?)?;
                    let zero = match field.of {
                        Type::Named("int32" | "int64" | "bool") => Wire::Varint(0),
                        _ => Wire::Bytes(&[]),
                    };
                    let value = self.value(of, field.of, entry.last(2).unwrap_or(zero))?;
                    entries.insert(entry.text(1)?, value);
                }
                Some(entries.into())
            }
            Shape::Value => {
                let value = self.value(of, field.of, last)?;
                // Go never calls a struct empty, and the names of structs begin with a capital.
                let is_scalar = matches!(field.of, Type::Named(name) if name >= "a");
                let is_left_out = match field.rule {
                    Rule::OmitEmpty => (is_scalar || is_slice) && is_zero(&value),
                    Rule::OmitZero => is_zero(&value),
                    Rule::Always | Rule::Optional | Rule::Inline => false,
                };
                (!is_left_out).then_some(value)
            }
        })
    }

    fn value(&mut self, parent: &Message, of: Type, wire: Wire<'_>) -> Decoded {
        Ok(match of {
            Type::Message(place) => self.message(SCHEMA.message(place), bytes(wire)?)?.into(),
            Type::Named("string") => text(wire)?.into(),
            Type::Named("bool") => (integer(wire)? != 0).into(),
            Type::Named("int32" | "int64") => integer(wire)?.into(),
            Type::Named("bytes") => STANDARD.encode(bytes(wire)?).into(),
            Type::Named("float64") => {
                let Wire::Fixed64(bits) = wire else { return Err(wrong_type()) };
                document::float(f64::from_bits(bits)).ok_or_else(wrong_type)?
            }
            Type::Named(name) => self.special(parent, name, &Fields::of(bytes(wire)?)?)?,
        })
    }

    /// The types that have a JSON form of their own.
    fn special(&mut self, parent: &Message, name: &str, fields: &Fields<'_>) -> Decoded {
        let mut schema = |wire| {
            let package = parent.name.rsplit_once('.').map_or("", |(package, _)| package);
            self.named(&format!("{package}.JSONSchemaProps"), bytes(wire)?)
        };
        let has = |number| fields.last(number).is_some();
        Ok(match name {
            "Time" | "MicroTime" | "StringList" if fields.0.is_empty() => Value::Null,
            "Time" => time(fields.integer(1)?, None)?,
            "MicroTime" => time(fields.integer(1)?, Some(fields.integer(2)? / 1000))?,
            "Quantity" if !has(1) => "0".into(),
            "Quantity" => fields.text(1)?.into(),
            "IntOrString" if fields.integer(1)? == 0 => fields.integer(2)?.into(),
            "IntOrString" => fields.text(3)?.into(),
            "FieldsV1" | "RawExtension" | "JSON" => match fields.bytes(1)? {
                [] => Value::Null,
                raw if name == "RawExtension" && raw.starts_with(super::PROTOBUF_MARK) => {
                    return Err(DecodeError::Limit("it holds another object as protobuf"));
                }
                raw => document::decode(raw)?,
            },
            "StringList" => fields.texts(1)?.into(),
            "JSONSchemaPropsOrBool" if !has(2) => (fields.integer(1)? != 0).into(),
            "JSONSchemaPropsOrBool" => fields.last(2).map_or(Ok(Value::Null), schema)?,
            "JSONSchemaPropsOrArray" if has(2) => {
                fields.all(2).map(&mut schema).collect::<Decoded>()?
            }
            "JSONSchemaPropsOrStringArray" if has(2) => fields.texts(2)?.into(),
            "JSONSchemaPropsOrArray" | "JSONSchemaPropsOrStringArray" => {
                fields.last(1).map_or(Ok(Value::Null), schema)?
            }
            _ => return Err(DecodeError::Limit("a field has a type without a known JSON form")),
        })
    }
}

fn unpack(mut packed: &[u8], items: &mut Vec<Value>) -> Decoded<()> {
    while !packed.is_empty() {
        let (number, length) = split_varint(packed).ok_or_else(wrong_type)?;
        items.push(number.cast_signed().into());
        packed = &packed[length..];
    }
    Ok(())
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(it) => !it,
        Value::Number(it) => it.as_i64() == Some(0),
        Value::String(it) => it.is_empty(),
        Value::Array(it) => it.is_empty(),
        Value::Object(it) => it.values().all(is_zero),
    }
}

fn time(seconds: i64, microseconds: Option<i64>) -> Decoded {
    // Timestamps end a day before the year 10000, which is a common way to write "never".
    let epoch = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0);
    let time = epoch.checked_add(jiff::SignedDuration::from_secs(seconds));
    let time = time.map_err(|_| DecodeError::Limit("it has a time after the year 9999"))?;
    let fraction = microseconds.map(|it| format!(".{it:06}")).unwrap_or_default();
    Ok(format!("{time}{fraction}Z").into())
}
