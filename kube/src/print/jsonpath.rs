//! Kubernetes' dialect of JSONPath, for `-o jsonpath`, `-o custom-columns` and the columns of
//! custom resources. It differs from RFC 9535 in its templates, its escapes and its filters.

use std::cmp::Ordering;
use std::str::FromStr;

use serde_json::Value;

/// The most steps of a path, and the most ranges that are open at once.
const MOST_STEPS: usize = 32;
/// The most values that a step may give. Each `..` multiplies them.
const MOST_VALUES: usize = 4_000_000;

/// A path cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not understood as JSONPath")]
pub struct PathError(String);

/// A path such as `.status.conditions[?(@.type=="Ready")].status`.
#[derive(Debug, Clone, PartialEq)]
pub struct Path(Vec<Step>);

#[derive(Debug, Clone, PartialEq)]
enum Step {
    Fields(Vec<String>),
    Children,
    Descendants,
    Index(i64),
    Slice(Option<i64>, Option<i64>),
    Filter(Path, Option<(&'static str, Value)>),
}

/// Splits before the first `end` that is outside of quotes.
fn until<'t>(text: &'t str, end: &str) -> Option<(&'t str, &'t str)> {
    let (mut quote, mut is_escaped) = (None, false);
    for (at, letter) in text.char_indices() {
        match (quote, letter) {
            _ if std::mem::take(&mut is_escaped) => {}
            (_, '\\') => is_escaped = true,
            (None, _) if text[at..].starts_with(end) => {
                return Some((&text[..at], &text[at + end.len()..]));
            }
            (None, '"' | '\'') => quote = Some(letter),
            (Some(open), _) if open == letter => quote = None,
            _ => {}
        }
    }
    None
}

fn literal(text: &str) -> Option<Value> {
    match text.trim().strip_prefix('\'').and_then(|it| it.strip_suffix('\'')) {
        Some(inner) => Some(inner.replace("\\.", ".").into()),
        None => serde_json::from_str(text).ok(),
    }
}

fn filter(text: &str) -> Option<Step> {
    let split = |operator| until(text, operator).map(|(path, value)| (path, operator, value));
    Some(match ["==", "!=", "<=", ">=", "<", ">"].into_iter().find_map(split) {
        Some((path, operator, value)) => {
            Step::Filter(steps(path)?, Some((operator, literal(value)?)))
        }
        None => Step::Filter(steps(text)?, None),
    })
}

fn bracket(text: &str) -> Option<Step> {
    let bound = |it: &str| if it.is_empty() { Some(None) } else { it.parse().ok().map(Some) };
    Some(match text.split_once(':') {
        _ if text == "*" => Step::Children,
        _ if text.starts_with(['\'', '"']) => {
            let name = |it| Some(literal(it)?.as_str()?.to_owned());
            Step::Fields(text.split(',').map(name).collect::<Option<_>>()?)
        }
        Some((from, to)) => Step::Slice(bound(from)?, bound(to)?),
        None => Step::Index(text.parse().ok()?),
    })
}

fn steps(text: &str) -> Option<Path> {
    let text = text.trim();
    let (mut rest, mut steps) = (text.strip_prefix(['$', '@']).unwrap_or(text), Vec::new());
    while !rest.is_empty() && rest != "." {
        let (step, after) = if let Some(inner) = rest.strip_prefix("[?(") {
            until(inner, ")]").and_then(|(inner, after)| Some((filter(inner)?, after)))?
        } else if let Some(inner) = rest.strip_prefix('[') {
            until(inner, "]").and_then(|(inner, after)| Some((bracket(inner.trim())?, after)))?
        } else if rest.starts_with("..") {
            (Step::Descendants, &rest[1..])
        } else {
            let name = rest.strip_prefix('.').unwrap_or(rest);
            let end = |mark| until(name, mark).map_or(name.len(), |(before, _)| before.len());
            match name.split_at(end(".").min(end("["))) {
                ("", after) => {
                    rest = after;
                    continue;
                }
                ("*", after) => (Step::Children, after),
                (name, _) if name.contains([' ', ']', '{', '}']) => return None,
                (name, after) => (Step::Fields(vec![name.replace('\\', "")]), after),
            }
        };
        steps.push(step);
        rest = after;
    }
    (steps.len() <= MOST_STEPS).then_some(Path(steps))
}

impl FromStr for Path {
    type Err = PathError;

    /// The braces and the first dot may be missing.
    fn from_str(text: &str) -> Result<Path, PathError> {
        let inner = text.strip_prefix('{').and_then(|it| it.strip_suffix('}')).unwrap_or(text);
        (text.len() <= 4_096).then(|| steps(inner)).flatten().ok_or_else(|| PathError(text.into()))
    }
}

fn children(value: &Value) -> impl DoubleEndedIterator<Item = &Value> {
    value
        .as_array()
        .into_iter()
        .flatten()
        .chain(value.as_object().into_iter().flat_map(|it| it.values()))
}

/// Numbers by their size, and everything else by its text.
pub(crate) fn compare(a: &Value, b: &Value) -> Ordering {
    match (a.as_f64(), b.as_f64()) {
        (Some(a), Some(b)) => a.total_cmp(&b),
        (None, None) => text(a).cmp(&text(b)),
        (a, b) => a.is_none().cmp(&b.is_none()),
    }
}

/// A string without its quotes, and everything else as JSON.
pub(crate) fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

impl Step {
    fn apply<'v>(&self, value: &'v Value, found: &mut Vec<&'v Value>) {
        let items = value.as_array().map_or(&[][..], Vec::as_slice);
        let place = |at: i64| match usize::try_from(at.unsigned_abs()).unwrap_or(usize::MAX) {
            back if at < 0 => items.len().checked_sub(back),
            forward => Some(forward),
        };
        match self {
            Step::Fields(names) => found.extend(names.iter().filter_map(|name| value.get(name))),
            Step::Children => found.extend(children(value)),
            Step::Descendants => {
                found.push(value);
                children(value).for_each(|child| self.apply(child, found));
            }
            Step::Index(at) => found.extend(place(*at).and_then(|at| items.get(at))),
            Step::Slice(from, to) => {
                let end = to.map_or(items.len(), |to| place(to).unwrap_or(0));
                found.extend(items.iter().take(end).skip(from.and_then(place).unwrap_or(0)));
            }
            Step::Filter(path, test) => found.extend(items.iter().filter(|item| {
                path.find(item).into_iter().any(|own| {
                    test.as_ref().is_none_or(|(operator, other)| match compare(own, other) {
                        Ordering::Equal => ["==", "<=", ">="].contains(operator),
                        Ordering::Less => ["!=", "<=", "<"].contains(operator),
                        Ordering::Greater => ["!=", ">=", ">"].contains(operator),
                    })
                })
            })),
        }
    }
}

impl Path {
    /// What it selects.
    pub fn find<'v>(&self, root: &'v Value) -> Vec<&'v Value> {
        self.0.iter().fold(vec![root], |values, step| {
            let mut found = Vec::new();
            for value in values {
                if found.len() < MOST_VALUES {
                    step.apply(value, &mut found);
                }
            }
            found
        })
    }
}

/// Text with paths in braces, and `{range PATH}…{end}`.
#[derive(Debug, Clone, PartialEq)]
pub struct Template(Vec<Part>);

#[derive(Debug, Clone, PartialEq)]
enum Part {
    Text(String),
    Path(Path),
    Range(Path, Template),
}

/// Reads up to the end, or inside of a range up to its `{end}`.
fn parts(rest: &mut &str, depth: usize) -> Option<Template> {
    let mut parts_so_far = Vec::new();
    while let Some((before, after)) = rest.split_once('{') {
        parts_so_far.push(Part::Text(before.to_owned()));
        let action;
        (action, *rest) = until(after, "}")?;
        parts_so_far.push(match (action.trim(), action.trim().strip_prefix("range ")) {
            ("end", _) => return (depth > 0).then_some(Template(parts_so_far)),
            (_, Some(path)) if depth < MOST_STEPS => {
                Part::Range(path.parse().ok()?, parts(rest, depth + 1)?)
            }
            (quoted, _) if quoted.starts_with('"') => Part::Text(text(&literal(quoted)?)),
            (quoted, _) if quoted.starts_with('\'') => {
                Part::Text(text(&literal(&quoted.replace('\'', "\""))?))
            }
            (path, _) => Part::Path(path.parse().ok()?),
        });
    }
    parts_so_far.push(Part::Text(std::mem::take(rest).to_owned()));
    Some(Template(parts_so_far))
}

impl FromStr for Template {
    type Err = PathError;

    fn from_str(text: &str) -> Result<Template, PathError> {
        parts(&mut &*text, 0).ok_or_else(|| PathError(text.to_owned()))
    }
}

impl Template {
    /// Appends the text for a value.
    pub fn render(&self, value: &Value, out: &mut String) {
        for part in &self.0 {
            match part {
                Part::Text(text) => out.push_str(text),
                Part::Path(path) => {
                    out.push_str(&Vec::from_iter(path.find(value).into_iter().map(text)).join(" "));
                }
                Part::Range(path, inner) => {
                    path.find(value).into_iter().for_each(|item| inner.render(item, out));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_give_what_kubectl_documents() {
        let value = serde_json::json!({"a.b": true, "items": [
            {"name": "x", "n": 1, "in": {"name": "deep"}}, {"name": "y]", "n": 2}, {"name": "z", "n": 3}]});
        for (template, expected) in [
            ("<{.items[*].name}>", "<x y] z>"),
            (r"{.a\.b} {['a\.b']} {.none}", "true true "),
            ("{.items[-1].n}{.items[1:].n}{.items[:1].n}{.items[7]}", "32 31"),
            (r#"{.items[?(@.name=="y]")].n}{.items[?(@.n>=3)].name}{.items[?(@.in)].n}"#, "2z1"),
            ("{..name}", "x deep y] z"),
            (r#"{range .items[*]}{.n}{"\t"}{end}{'\n'}"#, "1\t2\t3\t\n"),
            ("{$.items[0]['n','in']}", r#"1 {"name":"deep"}"#),
        ] {
            let mut out = String::new();
            template.parse::<Template>().unwrap().render(&value, &mut out);
            assert_eq!(out, expected, "{template}");
        }
        for wrong in ["{.a", "{end}", "{.a[}", "{.a[x]}", "{.a b}"] {
            assert!(wrong.parse::<Template>().is_err(), "{wrong}");
        }
    }
}
