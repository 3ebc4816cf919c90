//! Extracts the parts of help pages, metrics and JSON output that must stay compatible.

use serde_json::Value;
use std::collections::BTreeSet;

/// The words of each command, and its help page.
pub(crate) fn verbs(pages: &str) -> Vec<(Vec<String>, String)> {
    let pages = pages.split("$ holdfast ").skip(1);
    let verb = |page: &str| {
        let (verb, page) = page.split_once("--help\n").expect("the command is its first line");
        (verb.split_whitespace().map(str::to_owned).collect(), page.to_owned())
    };
    pages.map(verb).collect()
}

/// The environment variables that a help page names.
pub(crate) fn variables(page: &str) -> BTreeSet<&str> {
    page.split("[env: ").skip(1).filter_map(|rest| rest.split(['=', ']']).next()).collect()
}

/// A flag on a help page.
#[derive(Debug)]
pub(crate) struct Flag {
    name: String,
    value: Option<String>,
    /// Whether it is another name of the flag before it.
    pub(crate) is_alias: bool,
}

impl Flag {
    /// All flags of a page. The formats of clap, etcd, etcdctl and etcdutl differ.
    pub(crate) fn all(page: &str) -> Vec<Flag> {
        let begins = |line: &str| {
            let words = line.trim_start();
            words.len() < line.len() && words.starts_with('-') && !words.starts_with("- ")
        };
        let mut entries: Vec<String> = Vec::new();
        for line in page.lines() {
            match entries.last_mut() {
                _ if begins(line) => entries.push(line.trim_start().to_owned()),
                Some(entry) => entry.push_str(line),
                None => {}
            }
        }
        entries.iter().flat_map(|entry| Flag::of(entry)).collect()
    }

    fn of(entry: &str) -> Vec<Flag> {
        let Some(at) = entry.find("--") else { return Vec::new() };
        let named = &entry[at + 2..];
        let end = named.find(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let (name, rest) = named.split_at(end.unwrap_or(named.len()));
        if ["help", "version"].contains(&name) {
            return Vec::new();
        }
        let value = value(name, rest);
        let aliases = rest.split_once("[alias").and_then(|(_, rest)| rest.split([':', ']']).nth(1));
        let aliases = aliases.unwrap_or_default().split([',', ' ']);
        let aliases = aliases.map(|alias| alias.trim_start_matches('-')).filter(|a| a.len() > 1);
        let flag =
            |name: &str, is_alias| Flag { name: name.into(), value: value.clone(), is_alias };
        std::iter::once(flag(name, false)).chain(aliases.map(|name| flag(name, true))).collect()
    }

    /// The flag with a value, as it is typed.
    pub(crate) fn with_value(&self) -> String {
        match &self.value {
            Some(value) => format!("--{}={value}", self.name),
            None => format!("--{}", self.name),
        }
    }
}

/// A valid value for the flag; `None` if it has no value.
fn value(name: &str, rest: &str) -> Option<String> {
    let between = |from: &str, to: char| {
        rest.split_once(from).and_then(|(_, rest)| rest.split(to).next()).map(str::to_owned)
    };
    if let Some(default) = rest.strip_prefix(" '") {
        let default = default.split('\'').next().unwrap_or_default();
        return Some(if default.is_empty() { unset(name) } else { default }.to_owned());
    }
    if let Some(default) = rest.strip_prefix("=\"") {
        return default.split('"').next().map(str::to_owned);
    }
    if let Some(default) = rest.strip_prefix('=') {
        return default.split_whitespace().next().map(|text| text.trim_matches(['[', ']']).into());
    }
    if rest.starts_with(" <") {
        let choice = between("[possible values: ", ']')
            .and_then(|all| all.split(',').next().map(str::to_owned))
            .or_else(|| {
                Some(between("Possible values:", ':')?.trim_start_matches([' ', '-']).into())
            });
        // Other defaults are described in words.
        let default = between("[default: ", ']').filter(|text| {
            text.starts_with(|first: char| first.is_ascii_digit()) && !text.contains(' ')
        });
        let placeholder = between(" <", '>').unwrap_or_default();
        return Some(choice.or(default).unwrap_or_else(|| example(name, &placeholder).to_owned()));
    }
    let kind = rest.strip_prefix(' ').and_then(|rest| rest.split(' ').next()).unwrap_or_default();
    match kind {
        "string" => Some("text".to_owned()),
        "uint" | "int" => Some("1".to_owned()),
        _ => None,
    }
}

/// A valid value for a server flag without a default.
fn unset(name: &str) -> &'static str {
    match name.rsplit('-').next().unwrap_or_default() {
        "interval" | "time" => "1s",
        "megabytes" | "entries" => "1",
        "mlock" | "gateway" | "defrag" => "true",
        _ => "",
    }
}

fn example(name: &str, placeholder: &str) -> &'static str {
    match placeholder {
        "N" | "REVISION" | "COMMIT[:SHA256]" | "SECONDS" | "MINUTES" | "0-3" => "1",
        "TIME" => "2026-11-20T03:00:00Z",
        "DURATION" => "1h",
        "BUMP" => "none",
        "FORMAT" => "json",
        "SIZE" => "1GiB",
        "PORT" => "1",
        "IP" => "10.0.0.1",
        "IP:PORT" => "127.0.0.1:1",
        "VERSION" => "3.6",
        "NAME=PEER_URL" | "NAME=CLIENT_URL" => "cp2=https://10.0.0.2:2380",
        "URL" if name == "from" => "file:///nowhere",
        "URL" => "https://10.0.0.1:2380",
        _ => "text",
    }
}

/// The type of a metric, or a sample: its name and the compared labels.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sample(String, Vec<String>);

impl Sample {
    /// Whether it is the type of a metric. Samples with labels appear only after the counted calls.
    pub(crate) fn is_of_family(&self) -> bool {
        self.0.starts_with("# TYPE ")
    }
}

/// The types of all metrics, and the samples with labels. A metric without a value has no sample.
pub(crate) fn samples(page: &str) -> Vec<Sample> {
    let sample = |line: &str| {
        if line.starts_with("# TYPE ") {
            return Some(Sample(line.to_owned(), Vec::new()));
        }
        if line.starts_with('#') || line.is_empty() {
            return None;
        }
        let (name, rest) = line.split_at(line.find(['{', ' '])?);
        let labels = rest.strip_prefix('{').and_then(|rest| rest.split('}').next())?;
        // The label `step` depends on the kind of the backup, so it is not compared.
        let label = |label: &str| match label.split_once('=') {
            Some((name @ ("job" | "kind"), value)) => format!("{name}={value}"),
            Some((name, _)) => name.to_owned(),
            None => label.to_owned(),
        };
        let labels = labels.split(',').map(label).collect();
        Some(Sample(name.to_owned(), labels))
    };
    let found: BTreeSet<Sample> = page.lines().filter_map(sample).collect();
    found.into_iter().collect()
}

/// The path and the type of each value in JSON. A null may become any type.
pub(crate) fn shape(json: &str) -> BTreeSet<(String, &'static str)> {
    let mut found = BTreeSet::new();
    let value: Value = serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {json}"));
    let mut open = vec![(String::new(), &value)];
    while let Some((place, value)) = open.pop() {
        let kind = match value {
            Value::Null => continue,
            Value::Bool(_) => "bool",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(items) => {
                open.extend(items.iter().map(|item| (format!("{place}[]"), item)));
                "array"
            }
            Value::Object(fields) => {
                open.extend(fields.iter().map(|(name, item)| (format!("{place}.{name}"), item)));
                "object"
            }
        };
        found.insert((place, kind));
    }
    found
}
