//! Prints objects one after the other, in a format of kubectl's `-o`.

use std::io::{self, Write};
use std::str::FromStr;

use serde::Serialize;
use serde_json::{Value, json};

use super::columns::{Columns, pairs};
use super::jsonpath::{Path, Template, compare, text};
use super::{aligned, plain, yaml};
use crate::Object;
use crate::resources::Resource;

/// The most objects that are held for `--sort-by` in YAML or JSON, or for a JSONPath template.
const MOST_HELD: usize = 20_000;

/// A value of `-o`.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Format {
    /// The usual columns.
    #[default]
    Table,
    /// More columns.
    Wide,
    /// `TYPE/NAME`.
    Name,
    /// Whole objects.
    Yaml,
    /// Whole objects.
    Json,
    /// A template.
    JsonPath(Template),
    /// Each column with its heading.
    CustomColumns(Vec<(String, Path)>),
}

impl FromStr for Format {
    type Err = String;

    fn from_str(word: &str) -> Result<Format, String> {
        let column = |pair: &str| {
            let (heading, path) = pair.split_once(':').ok_or("write a column as HEADING:PATH")?;
            Ok::<_, String>((heading.to_owned(), path.parse().map_err(|error| format!("{error}"))?))
        };
        Ok(match word.split_once('=').unwrap_or((word, "")) {
            ("table", "") => Format::Table,
            ("wide", "") => Format::Wide,
            ("name", "") => Format::Name,
            ("yaml", "") => Format::Yaml,
            ("json", "") => Format::Json,
            ("jsonpath", template) if !template.is_empty() => {
                Format::JsonPath(template.parse().map_err(|error| format!("{error}"))?)
            }
            ("custom-columns", columns) => {
                Format::CustomColumns(columns.split(',').map(column).collect::<Result<_, _>>()?)
            }
            _ => {
                return Err("the formats are wide, name, yaml, json, jsonpath=TEMPLATE and \
                    custom-columns=HEADING:PATH,…; for others use kubectl with `holdfast kube serve`"
                    .to_owned());
            }
        })
    }
}

/// How objects are printed.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// `-o`.
    pub format: Format,
    /// One object was named, so it is not put into a list.
    pub is_single: bool,
    /// Tables have a column for the namespace.
    pub has_namespaces: bool,
    /// Names in tables have their type before them.
    pub has_types: bool,
    /// Tables have no headings.
    pub no_headers: bool,
    /// Tables have a column for the labels.
    pub has_labels: bool,
    /// Whole objects keep `managedFields`.
    pub has_managed_fields: bool,
    /// The field by which the objects of a type are ordered.
    pub sort_by: Option<Path>,
    /// The time from which ages are counted, in milliseconds since 1970.
    pub now_ms: i64,
}

/// Prints the objects that it gets.
pub struct Printer<'w> {
    out: &'w mut dyn Write,
    options: Options,
    /// The objects of this resource so far: rows, or whole objects, each after its sort key.
    rows: Vec<(Value, Vec<String>)>,
    held: Vec<(Value, Value)>,
    columns: Option<(String, Columns)>,
    /// How many objects or tables were written.
    written: usize,
}

impl<'w> Printer<'w> {
    /// A printer that has written nothing.
    pub fn new(out: &'w mut dyn Write, options: Options) -> Printer<'w> {
        Printer { out, options, rows: Vec::new(), held: Vec::new(), columns: None, written: 0 }
    }

    /// Takes the next object.
    ///
    /// # Errors
    /// Those of the output, or too many objects for this format.
    pub fn push(&mut self, resource: &Resource, mut object: Object) -> io::Result<()> {
        let key = self.options.sort_by.as_ref().and_then(|it| it.find(&object.json).pop().cloned());
        let (key, name) = (key.unwrap_or_default(), resource.qualified(&resource.singular));
        let row = match &self.options.format {
            Format::Name => vec![format!("{name}/{}", object.name())],
            Format::Table | Format::Wide => self.row(resource, &object)?,
            Format::CustomColumns(columns) => {
                let cell = |(_, path): &(_, Path)| match path.find(&object.json) {
                    found if found.is_empty() => "<none>".to_owned(),
                    found => Vec::from_iter(found.into_iter().map(text)).join(","),
                };
                columns.iter().map(cell).collect()
            }
            format => {
                if let Some(Value::Object(metadata)) = object.json.get_mut("metadata") {
                    metadata
                        .retain(|it, _| self.options.has_managed_fields || it != "managedFields");
                }
                if self.options.sort_by.is_none() && !matches!(format, Format::JsonPath(_)) {
                    return self.whole(&object.json);
                }
                self.held.push((key, object.json));
                let advice = "more than 20,000 objects would have to be held in memory; select \
                    fewer, or use -o custom-columns";
                return (self.held.len() <= MOST_HELD)
                    .then_some(())
                    .ok_or(io::Error::other(advice));
            }
        };
        self.rows.push((key, row));
        Ok(())
    }

    fn row(&mut self, resource: &Resource, object: &Object) -> io::Result<Vec<String>> {
        if self.columns.as_ref().is_none_or(|(folder, _)| *folder != resource.folder) {
            self.table()?;
        }
        let Options { format, has_namespaces, has_types, has_labels, now_ms, .. } = &self.options;
        let version = object.api_version().rsplit('/').next().unwrap_or_default();
        let new = || (resource.folder.clone(), Columns::of(resource, version));
        let (_, columns) = self.columns.get_or_insert_with(new);
        let mut row = Vec::new();
        let mut headings = Vec::new();
        if *has_namespaces && resource.is_namespaced {
            headings.push("NAMESPACE".to_owned());
            row.push(object.namespace().to_owned());
        }
        for (column, cell) in columns.iter().zip(columns.cells(object, *now_ms)) {
            if !column.is_wide || *format == Format::Wide {
                headings.push(column.name.to_uppercase());
                row.push(match *has_types && column.name == "Name" {
                    true => format!("{}/{cell}", resource.qualified(&resource.singular)),
                    false => cell,
                });
            }
        }
        if *has_labels {
            headings.push("LABELS".to_owned());
            row.push(pairs(&object.json["metadata"]["labels"]));
        }
        if self.rows.is_empty() {
            self.rows.push((Value::Null, headings));
        }
        Ok(row)
    }

    /// Writes the rows so far.
    fn table(&mut self) -> io::Result<()> {
        let mut rows = std::mem::take(&mut self.rows).into_iter();
        let headings = match (&self.options.format, self.columns.take()) {
            (Format::CustomColumns(all), _) => Some(all.iter().map(|it| it.0.clone()).collect()),
            (_, Some(_)) => rows.next().map(|(_, headings)| headings),
            (_, None) => None,
        };
        let mut rows = Vec::from_iter(rows);
        rows.sort_by(|a, b| compare(&a.0, &b.0));
        let headings = headings.filter(|_| !self.options.no_headers);
        if self.written > 0 && headings.is_some() {
            writeln!(self.out)?;
        }
        self.written += rows.len();
        aligned(
            self.out,
            &Vec::from_iter(headings.into_iter().chain(rows.into_iter().map(|it| it.1))),
        )
    }

    fn whole(&mut self, object: &Value) -> io::Result<()> {
        self.written += 1;
        match (&self.options.format, self.options.is_single, self.written) {
            (Format::Yaml, true, _) => write!(self.out, "{}", yaml::to_string(object)),
            (Format::Yaml, false, count) => {
                let start = if count == 1 { "apiVersion: v1\nitems:\n" } else { "" };
                write!(self.out, "{start}{}", yaml::to_string(&json!([object])))
            }
            (_, true, _) => writeln!(self.out, "{}", pretty(object)?),
            (_, false, count) => {
                let start = if count == 1 {
                    "{\n    \"apiVersion\": \"v1\",\n    \"items\": ["
                } else {
                    ","
                };
                write!(self.out, "{start}\n        {}", pretty(object)?.replace('\n', "\n        "))
            }
        }
    }

    /// Writes the rest.
    ///
    /// # Errors
    /// Those of the output.
    pub fn finish(mut self) -> io::Result<()> {
        self.held.sort_by(|a, b| compare(&a.0, &b.0));
        let mut held = Vec::from_iter(std::mem::take(&mut self.held).into_iter().map(|it| it.1));
        let mut list = json!({"apiVersion": "v1", "items": [], "kind": "List", "metadata": {"resourceVersion": ""}});
        match self.options.format.clone() {
            Format::JsonPath(template) => {
                let (single, mut text) = (held.pop_if(|_| self.options.is_single), String::new());
                list["items"] = held.into();
                template.render(single.as_ref().unwrap_or(&list), &mut text);
                // A template makes its own lines and columns.
                for part in text.split_inclusive(['\n', '\t']) {
                    let own = part.trim_end_matches(['\n', '\t']);
                    write!(self.out, "{}{}", plain(own), &part[own.len()..])?;
                }
            }
            format @ (Format::Yaml | Format::Json) => {
                held.iter().try_for_each(|object| self.whole(object))?;
                let empty = if format == Format::Yaml {
                    yaml::to_string(&list)
                } else {
                    pretty(&list)? + "\n"
                };
                match empty.split_once("[]") {
                    _ if self.options.is_single => {}
                    Some((_, end)) if self.written > 0 && format == Format::Yaml => {
                        write!(self.out, "{}", &end[1..])?;
                    }
                    Some((_, end)) if self.written > 0 => write!(self.out, "\n    ]{end}")?,
                    _ => write!(self.out, "{empty}")?,
                }
            }
            _ => self.table()?,
        }
        self.out.flush()
    }
}

fn pretty(value: &Value) -> io::Result<String> {
    let (mut bytes, indent) = (Vec::new(), serde_json::ser::PrettyFormatter::with_indent(b"    "));
    value.serialize(&mut serde_json::Serializer::with_formatter(&mut bytes, indent))?;
    String::from_utf8(bytes).map_err(io::Error::other)
}
