//! Reads a systemd service as systemd would start it: its drop-ins, variables and command line.

use std::collections::BTreeMap;

use holdfast_policies::document::read_variables;

use super::files::Files;

/// Where the operator's units are.
pub const OWN_UNITS: &str = "/etc/systemd/system";
/// Where units are looked for; the first wins.
const FOLDERS: [&str; 4] =
    [OWN_UNITS, "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];

/// A service.
#[derive(Clone, Default)]
pub struct Unit {
    /// Its name, without `.service`.
    pub name: String,
    /// Its file, its drop-ins and the files with its variables.
    pub paths: Vec<String>,
    /// The words of `ExecStart`, with the variables in them replaced.
    pub words: Vec<String>,
    /// Its environment; of equal names the last counts.
    pub variables: Vec<(String, String)>,
    /// The user that runs it; empty for root.
    pub user: String,
}

/// Whether it starts with the machine.
pub fn is_enabled(files: &dyn Files, name: &str) -> bool {
    files.has(&format!("{OWN_UNITS}/multi-user.target.wants/{name}.service"))
}

impl Unit {
    /// Reads the service `name` of the machine `host`.
    pub fn find(files: &dyn Files, name: &str, host: &str) -> Option<Unit> {
        let in_folders = || FOLDERS.iter().map(|folder| format!("{folder}/{name}.service"));
        let mut paths = vec![in_folders().find(|path| files.has(path))?];
        let drop_ins = in_folders().rev().flat_map(|unit| files.entries(&format!("{unit}.d")));
        let by_name = |path: String| (path.rsplit('/').next().unwrap_or("").to_owned(), path);
        let drop_ins = drop_ins.filter(|path| path.ends_with(".conf")).map(by_name);
        paths.extend(drop_ins.collect::<BTreeMap<_, _>>().into_values());

        let mut unit = Unit { name: name.to_owned(), ..Unit::default() };
        let (mut command, mut variable_files) = (String::new(), Vec::new());
        let short = host.split('.').next().unwrap_or(host);
        for (key, value) in paths.iter().filter_map(|it| files.text(it)).flat_map(|it| lines(&it)) {
            let specifiers = [("%H", host), ("%l", short), ("%p", name), ("%N", name)];
            let value = specifiers.iter().fold(value, |text, (from, to)| text.replace(from, to));
            match key.as_str() {
                "ExecStart" => value.trim_start_matches(['-', '+', '!']).clone_into(&mut command),
                "User" => unit.user = value,
                "Environment" if value.is_empty() => unit.variables.clear(),
                "Environment" => unit.variables.extend(read_variables(&words(&value).join("\n"))),
                "EnvironmentFile" if value.is_empty() => variable_files.clear(),
                "EnvironmentFile" => variable_files.push(value.trim_start_matches('-').to_owned()),
                _ => {}
            }
        }
        for path in variable_files.into_iter().filter(|path| files.has(path)) {
            let text = files.text(&path).unwrap_or_default();
            unit.variables.extend(read_variables(&text.replace("\\\n", "")));
            paths.push(path);
        }
        let expanded = words(&command).iter().flat_map(|word| unit.expand(word)).collect();
        Some(Unit { paths, words: expanded, ..unit })
    }

    /// `$NAME` alone gives any number of words, `${NAME}` stays within its word.
    fn expand(&self, word: &str) -> Vec<String> {
        if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with('{')) {
            let found = self.variables.iter().rfind(|(known, _)| known == name);
            return found.map(|(_, value)| words(value)).unwrap_or_default();
        }
        let replace = |text: String, (name, value): &(String, String)| {
            text.replace(&format!("${{{name}}}"), value)
        };
        vec![self.variables.iter().rev().fold(word.to_owned(), replace)]
    }
}

/// The settings in a unit's file, with continued lines joined.
fn lines(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
    let joined = lines.collect::<Vec<_>>().join("\n").replace("\\\n", " ");
    let pairs = joined.lines().filter_map(|line| line.split_once('='));
    pairs.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())).collect()
}

/// Splits at spaces outside of quotes, and removes the quotes.
fn words(text: &str) -> Vec<String> {
    let (mut words, mut quote) = (vec![String::new()], None);
    for letter in text.chars() {
        match (letter, quote) {
            ('"' | '\'', None) => quote = Some(letter),
            _ if quote == Some(letter) => quote = None,
            (_, None) if letter.is_whitespace() => words.push(String::new()),
            _ => words.last_mut().into_iter().for_each(|word| word.push(letter)),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}
