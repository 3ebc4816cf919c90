//! Label selectors and field selectors, as kubectl takes them.

use std::collections::BTreeSet;
use std::str::FromStr;

use serde_json::Value;

use crate::Object;

/// Requirements that must all be met. The default has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selector(Vec<Requirement>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Requirement {
    key: String,
    test: Test,
    is_negated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Test {
    Exists,
    In(Vec<String>),
    Above(i64),
    Below(i64),
}

/// A selector cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is no requirement of a selector; write KEY=VALUE, KEY!=VALUE, KEY in (A,B), KEY or !KEY"
)]
pub struct SelectorError(String);

impl FromStr for Selector {
    type Err = SelectorError;

    fn from_str(text: &str) -> Result<Selector, SelectorError> {
        if text.trim().is_empty() {
            return Ok(Selector::default());
        }
        let mut is_in_list = false;
        let terms = text.split(|letter| {
            is_in_list = letter == '(' || is_in_list && letter != ')';
            letter == ',' && !is_in_list
        });
        let read = |term: &str| requirement(term.trim()).ok_or_else(|| SelectorError(term.into()));
        terms.map(read).collect::<Result<_, _>>().map(Selector)
    }
}

fn requirement(term: &str) -> Option<Requirement> {
    let (is_absent, term) = term.strip_prefix('!').map_or((false, term), |it| (true, it.trim()));
    let is_word = |letter: char| letter.is_ascii_alphanumeric() || "-_./".contains(letter);
    let (key, rest) = term.split_at(term.find(|letter| !is_word(letter)).unwrap_or(term.len()));
    let rest = rest.trim();
    let value = |text: &str| {
        let is_plain = !text.trim().contains([' ', '=', '!', '(', ')']);
        is_plain.then(|| text.trim().to_owned())
    };
    let operator = ["!=", "==", "=", "notin", "in", ">", "<", ""].into_iter();
    let (operator, rest) =
        operator.filter_map(|it| Some((it, rest.strip_prefix(it)?.trim()))).next()?;
    let test = match operator {
        "" if rest.is_empty() => Test::Exists,
        _ if is_absent => return None,
        "!=" | "==" | "=" => Test::In(vec![value(rest)?]),
        "notin" | "in" => {
            let list = rest.strip_prefix('(')?.strip_suffix(')')?;
            Test::In(list.split(',').map(value).collect::<Option<_>>()?)
        }
        ">" => Test::Above(rest.parse().ok()?),
        "<" => Test::Below(rest.parse().ok()?),
        _ => return None,
    };
    let is_negated = is_absent || ["!=", "notin"].contains(&operator);
    (!key.is_empty()).then(|| Requirement { key: key.to_owned(), test, is_negated })
}

impl Selector {
    /// Whether everything matches.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn matches(&self, look_up: impl Fn(&str) -> Option<String>) -> bool {
        self.0.iter().all(|Requirement { key, test, is_negated }| {
            let passes = look_up(key).is_some_and(|found| match test {
                Test::Exists => true,
                Test::In(values) => values.contains(&found),
                Test::Above(limit) => found.parse().is_ok_and(|it: i64| it > *limit),
                Test::Below(limit) => found.parse().is_ok_and(|it: i64| it < *limit),
            });
            passes != *is_negated
        })
    }

    /// Whether these labels match.
    pub fn matches_labels(&self, labels: &Value) -> bool {
        self.matches(|key| labels[key].as_str().map(str::to_owned))
    }

    /// Whether the fields of an object match. Every field can be named, not only those that the API
    /// server indexes.
    pub(crate) fn matches_fields(&self, object: &Object) -> bool {
        self.matches(|path| Some(field(object, path).unwrap_or_default()))
    }

    /// The fields that it names and an object lacks.
    pub fn lacking_fields(&self, object: &Object) -> BTreeSet<&str> {
        self.0.iter().map(|it| &*it.key).filter(|path| field(object, path).is_none()).collect()
    }
}

fn field(object: &Object, path: &str) -> Option<String> {
    let (path, unset) = match (object.kind(), path) {
        ("Event", "source") => ("source.component", None),
        ("Job", "status.successful") => ("status.succeeded", Some("0")),
        (_, "spec.unschedulable" | "spec.hostNetwork") => (path, Some("false")),
        _ => (path, None),
    };
    match path.split('.').fold(&object.json, |value, name| &value[name]) {
        Value::Null => unset.map(str::to_owned),
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operator_selects_as_in_kubernetes() {
        let labels = serde_json::json!({"app": "web", "example.com/n": "3", "empty": ""});
        let matches = |text: &str| text.parse::<Selector>().unwrap().matches_labels(&labels);
        let met = ["", "app", "!x", "app == web", "x!=y", "empty=", "app in (a, web),x notin (b)"];
        for text in met.into_iter().chain(["example.com/n>2", "example.com/n<4"]) {
            assert!(matches(text), "{text}");
        }
        for text in ["x", "!app", "app!=web", "x=", "x in (a)", "app notin (web)", "app,x", "app>1"]
        {
            assert!(!matches(text), "{text}");
        }
        for text in ["=a", "a b", "!a=b", "a in b", "a in (b", "a=b=c", "a,", "a>b"] {
            assert!(text.parse::<Selector>().is_err(), "{text}");
        }
    }
}
