//! The page of the manual that lists the fields of agent.yaml.

use super::fields::{FILE, Field, Form};
use std::fmt::Write;

const INTRODUCTION: &str = "# Configuration

These are the fields of `/etc/holdfast/agent.yaml`. `holdfast config init` writes a short file, \
`holdfast config check` checks it, and `holdfast agent --reload` puts a change in force. Relative \
paths start at the file's directory. Write durations as `90s`, `15min`, `36h` or `7d`, and sizes \
as `512MiB` or `16GiB`.
";

/// The page, in Markdown.
pub fn reference() -> String {
    let mut page = INTRODUCTION.to_owned();
    add_section(&mut page, "", FILE);
    page
}

fn children(field: &Field) -> Option<&'static [Field]> {
    match field.form {
        Form::Section(fields) | Form::Sections(fields) => Some(fields),
        _ => None,
    }
}

fn add_section(page: &mut String, prefix: &str, fields: &[Field]) {
    page.push('\n');
    for field in fields.iter().filter(|field| children(field).is_none()) {
        let value = match field {
            Field { needed: true, .. } => " (required)".to_owned(),
            Field { is_default: true, example, .. } => format!(" (default `{example}`)"),
            _ => String::new(),
        };
        _ = writeln!(page, "- `{}`{value}: {}", field.name, field.about);
    }
    for (field, inner) in fields.iter().filter_map(|field| Some((field, children(field)?))) {
        _ = writeln!(page, "\n## {prefix}{}\n\n{}", field.name, field.about);
        add_section(page, &format!("{prefix}{}.", field.name), inner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use serde_json::{Value, json};

    #[test]
    fn each_field_is_explained_and_has_its_documented_default() {
        let least = json!({
            "etcd": {"endpoints": ["a:1"]},
            "vault": {"url": "s3://a/b", "encryptionConfig": "k", "objectLock": {"period": "30d"}},
            "schedule": {}, "revisionLog": {}, "retention": {"daily": 1}, "prune": {}, "spool": {},
            "drill": {}, "hooks": {"command": ["true"]}, "log": {}, "run": {},
        });
        let parse =
            |file: &Value| format!("{:?}", Config::parse(file.to_string(), "a".as_ref()).unwrap());
        let mut open = vec![(String::new(), FILE)];
        while let Some((path, fields)) = open.pop() {
            for field in fields {
                assert!(field.about.ends_with('.'), "{}", field.name);
                open.extend(children(field).map(|inner| (format!("{path}/{}", field.name), inner)));
                if field.is_default {
                    let mut file = least.clone();
                    let value = serde_yaml::from_str(field.example).unwrap();
                    file.pointer_mut(&path).unwrap()[field.name] = value;
                    assert_eq!(parse(&file), parse(&least), "{path}/{}", field.name);
                }
            }
        }
    }
}
