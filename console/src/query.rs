//! The query of a URL. Values are bytes, since etcd's keys need not be text.

use std::collections::BTreeMap;
use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

const ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'/').remove(b':').remove(b'@');

/// Names and values. An empty value counts as none. It is printed as `?name=value&…`, which is a
/// link to the same view; the name of another view can stand before it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Query(BTreeMap<String, Vec<u8>>);

impl Query {
    pub(crate) fn parse(text: &str) -> Query {
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        pairs.fold(Query::default(), |query, (name, value)| {
            query.with(name, Vec::from_iter(percent_decode_str(&value.replace('+', " "))))
        })
    }

    pub(crate) fn bytes(&self, name: &str) -> Option<&[u8]> {
        self.0.get(name).map(Vec::as_slice)
    }

    /// Empty if it is missing or no text.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.bytes(name).and_then(|value| str::from_utf8(value).ok()).unwrap_or_default()
    }

    /// The same with another value; an empty one removes the name.
    pub(crate) fn with(mut self, name: &str, value: impl AsRef<[u8]>) -> Query {
        match value.as_ref() {
            [] => self.0.remove(name),
            value => self.0.insert(name.to_owned(), value.to_vec()),
        };
        self
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self.0.iter().map(|(name, value)| {
            format!(
                "{}={}",
                percent_encode(name.as_bytes(), ENCODED),
                percent_encode(value, ENCODED)
            )
        });
        write!(f, "?{}", Vec::from_iter(pairs).join("&"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_survives_a_link() {
        let query = Query::default().with("key", Vec::from_iter(0..=u8::MAX)).with("q", "a b+c");
        assert_eq!(Query::parse(&query.to_string()[1..]), query);
        assert_eq!(Query::parse("q=a+b&at=").to_string(), "?q=a%20b");
    }
}
