//! Reads JSON and Kubernetes' CBOR, in which text is written as byte strings.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ciborium::Value as Cbor;
use serde_json::{Number, Value};

use super::{CBOR_MARK, DEEPEST, DecodeError, TOO_DEEP};

/// The tag of bytes that JSON has in base64.
const BASE64_TAG: u64 = 22;

pub(super) fn decode(bytes: &[u8]) -> Result<Value, DecodeError> {
    let Some(mut item) = bytes.strip_prefix(CBOR_MARK) else {
        return serde_json::from_slice(bytes).map_err(|error| match error.to_string() {
            text if text.starts_with("recursion limit") => TOO_DEEP,
            text => DecodeError::Damaged(format!("not JSON: {text}")),
        });
    };
    match ciborium::de::from_reader_with_recursion_limit(&mut item, DEEPEST) {
        Ok(cbor) if item.is_empty() => json(cbor).ok_or_else(not_cbor),
        Err(ciborium::de::Error::RecursionLimitExceeded) => Err(TOO_DEEP),
        _ => Err(not_cbor()),
    }
}

fn not_cbor() -> DecodeError {
    DecodeError::Damaged("not CBOR as the API server writes it".to_owned())
}

fn json(cbor: Cbor) -> Option<Value> {
    Some(match cbor {
        Cbor::Null => Value::Null,
        Cbor::Bool(it) => it.into(),
        Cbor::Integer(it) => i64::try_from(it).ok()?.into(),
        Cbor::Float(it) => float(it)?,
        Cbor::Text(_) | Cbor::Bytes(_) => text(cbor)?.into(),
        Cbor::Tag(BASE64_TAG, inner) => STANDARD.encode(inner.as_bytes()?).into(),
        Cbor::Tag(_, inner) => json(*inner)?,
        Cbor::Array(items) => items.into_iter().map(json).collect::<Option<_>>()?,
        Cbor::Map(entries) => {
            let entry = |(key, value)| Some((text(key)?, json(value)?));
            Value::Object(entries.into_iter().map(entry).collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

fn text(cbor: Cbor) -> Option<String> {
    match cbor {
        Cbor::Text(text) => Some(text),
        Cbor::Bytes(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        _ => None,
    }
}

/// The API server prints a whole number without a fraction.
pub(super) fn float(number: f64) -> Option<Value> {
    let whole = number.to_string().parse::<i64>().ok();
    whole.map(Value::from).or_else(|| Number::from_f64(number).map(Value::Number))
}
