//! A caveat, and a value that carries its caveats.

use std::fmt::Display;

use serde::ser::{Serialize, SerializeStruct, Serializer};

use super::kind::{Answer, Kind, Weight};

/// Something that the user must know about a result. Code decides by its kind, never by its text.
#[must_use]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caveat {
    kind: Kind,
    text: String,
    is_answered: bool,
}

impl Caveat {
    /// The text names the cause and, if there is one, the option or command that ends it.
    pub fn new(kind: Kind, text: impl Display) -> Caveat {
        Caveat { kind, text: text.to_string(), is_answered: false }
    }

    /// Its kind.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The sentence for people, without a label.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The weight of its kind, unless the request has answered it.
    pub fn weight(&self) -> Weight {
        if self.is_answered { Weight::Note } else { self.kind.weight() }
    }

    /// Whether it leaves the exit code at 0.
    pub fn is_note(&self) -> bool {
        self.weight() == Weight::Note
    }

    /// Whether it stands against a change.
    pub fn stops(&self) -> bool {
        !self.is_answered && self.kind.stops()
    }

    /// Makes it a note if the table says that one of `answers` settles its kind.
    pub fn answered_by(mut self, answers: &[Answer]) -> Caveat {
        self.is_answered |= answers.iter().any(|answer| self.kind.is_answered_by(*answer));
        self
    }

    /// The text with the label of its weight.
    pub fn line(&self) -> String {
        let label = match self.weight() {
            Weight::Note => "Note",
            Weight::Unfinished => "NOT FINISHED",
            Weight::Doubt | Weight::Loss => "WARNING",
        };
        format!("{label}: {}", self.text)
    }
}

impl Serialize for Caveat {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Caveat", 4)?;
        fields.serialize_field("kind", &self.kind)?;
        fields.serialize_field("weight", &self.weight())?;
        fields.serialize_field("stops", &self.stops())?;
        fields.serialize_field("text", &self.text)?;
        fields.end()
    }
}

/// A value with its caveats. Only an [`Outcome`](super::Outcome) or another `Noted` can take the
/// value out, and the caveats go with it.
#[must_use]
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Noted<T> {
    value: T,
    caveats: Vec<Caveat>,
}

impl<T> Noted<T> {
    /// A value without caveats.
    pub fn new(value: T) -> Noted<T> {
        Noted { value, caveats: Vec::new() }
    }

    /// Adds a caveat.
    pub fn add(&mut self, kind: Kind, text: impl Display) {
        self.caveats.push(Caveat::new(kind, text));
    }

    /// The same value with further caveats.
    pub fn with(mut self, caveats: impl IntoIterator<Item = Caveat>) -> Noted<T> {
        self.caveats.extend(caveats);
        self
    }

    /// Adds the caveats of another value, and gives that value.
    pub fn take<U>(&mut self, other: Noted<U>) -> U {
        self.caveats.extend(other.caveats);
        other.value
    }

    /// Another value with the same caveats.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Noted<U> {
        Noted { value: change(self.value), caveats: self.caveats }
    }

    /// See [`Caveat::answered_by`].
    pub fn answered_by(self, answers: &[Answer]) -> Noted<T> {
        let caveats = self.caveats.into_iter().map(|caveat| caveat.answered_by(answers));
        Noted { value: self.value, caveats: caveats.collect() }
    }

    /// The value, for code that passes the whole `Noted` on or decides by its caveats.
    pub fn peek(&self) -> &T {
        &self.value
    }

    /// The caveats.
    pub fn caveats(&self) -> &[Caveat] {
        &self.caveats
    }

    /// The first caveat that stands against a change.
    pub fn obstacle(&self) -> Option<&Caveat> {
        self.caveats.iter().find(|caveat| caveat.stops())
    }

    pub(super) fn into_parts(self) -> (T, Vec<Caveat>) {
        (self.value, self.caveats)
    }
}
