//! What a command hands over at its end: its result for `-o json`, and perhaps a failure.

use serde_json::Value;

/// A command's result for programs. It is printed only with `-o json`.
#[must_use]
pub(crate) struct Document {
    pub(super) body: Body,
    pub(super) failure: Option<anyhow::Error>,
}

/// Hands each item of a list to a function that prints it.
pub(super) type Items =
    Box<dyn FnOnce(&mut dyn FnMut(Value) -> std::io::Result<()>) -> anyhow::Result<()>>;

pub(super) enum Body {
    Object(Value),
    /// An object with one more field, which is a list.
    Streamed(Value, &'static str, Items),
    Plain(Value),
    None,
}

impl Document {
    /// An object, which gets `ok` and `caveats`, and on a failure `kind` and `error`.
    pub(super) fn object(fields: Value) -> Document {
        Document { body: Body::Object(fields), failure: None }
    }

    /// The same with a list that may not fit into memory. It is read only if it is printed.
    pub(super) fn streamed(fields: Value, name: &'static str, items: Items) -> Document {
        Document { body: Body::Streamed(fields, name, items), failure: None }
    }

    /// A list, or a format of etcdctl or kubectl. It keeps its shape.
    pub(super) fn plain(value: Value) -> Document {
        Document { body: Body::Plain(value), failure: None }
    }

    /// For a command that has written its data itself, or has no result.
    pub(super) fn none() -> Document {
        Document { body: Body::None, failure: None }
    }

    /// The document of a command that has failed with this error, if there is one.
    pub(super) fn failed_with(self, failure: Option<impl Into<anyhow::Error>>) -> Document {
        Document { failure: failure.map(Into::into), ..self }
    }
}
