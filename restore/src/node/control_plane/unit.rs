//! Reads a systemd service as systemd would start it: its drop-ins, variables and command line.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_policies::document::read_variables;

use super::files::{Files, is_below, matching};
use crate::node::Command;

/// Where the operator's units are.
pub(crate) const OWN_UNITS: &str = "/etc/systemd/system";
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
    /// Whether systemd makes up that user, so that the machine need not have it.
    pub has_dynamic_user: bool,
    /// Whether a capability lets that user read every file.
    pub may_read_all: bool,
    /// The paths among the words of `ExecStart`, `ExecStartPre` and the like.
    pub executables: Vec<String>,
}

/// Whether a file lies where packages put their units.
pub(crate) fn is_packaged(path: &str) -> bool {
    is_below(path, &FOLDERS[1..])
}

/// The services whose names begin with `start`.
pub(super) fn names(files: &dyn Files, start: &str) -> BTreeSet<String> {
    let name = |path: String| Some(path.rsplit('/').next()?.strip_suffix(".service")?.to_owned());
    let all = FOLDERS.iter().flat_map(|folder| files.entries(folder)).filter_map(name);
    all.filter(|name| name.starts_with(start) && !name.ends_with('@')).collect()
}

/// Whether it starts with the machine.
pub fn is_enabled(files: &dyn Files, name: &str) -> bool {
    files.has(&format!("{OWN_UNITS}/multi-user.target.wants/{name}.service"))
}

impl Unit {
    /// Reads the service `name` of the machine `host`.
    pub fn find(files: &dyn Files, name: &str, host: &str) -> Option<Unit> {
        Unit::find_or(files, name, host, None)
    }

    /// The same; `assumed` is the text of its file, if that is not among `files`.
    pub(super) fn find_or(
        files: &dyn Files,
        name: &str,
        host: &str,
        assumed: Option<&str>,
    ) -> Option<Unit> {
        let in_folders = || FOLDERS.iter().map(|folder| format!("{folder}/{name}.service"));
        let mut paths = Vec::from_iter(in_folders().find(|path| files.has(path)));
        let mut settings = if paths.is_empty() { lines(assumed?) } else { Vec::new() };
        let drop_ins = in_folders().rev().flat_map(|unit| files.entries(&format!("{unit}.d")));
        let by_name = |path: String| (path.rsplit('/').next().unwrap_or("").to_owned(), path);
        let drop_ins = drop_ins.filter(|path| path.ends_with(".conf")).map(by_name);
        paths.extend(drop_ins.collect::<BTreeMap<_, _>>().into_values());

        let mut unit = Unit { name: name.to_owned(), ..Unit::default() };
        let (mut command, mut variable_files) = (String::new(), Vec::new());
        let short = host.split('.').next().unwrap_or(host);
        settings
            .extend(paths.iter().filter_map(|path| files.text(path)).flat_map(|text| lines(&text)));
        for (key, value) in settings {
            let specifiers = [
                ("%H", host),
                ("%l", short),
                ("%p", name),
                ("%N", name),
                ("%E", "/etc"),
                ("%S", "/var/lib"),
            ];
            let replaced = |part: &str| {
                specifiers.iter().fold(part.to_owned(), |text, (from, to)| text.replace(from, to))
            };
            let value = Vec::from_iter(value.split("%%").map(replaced)).join("%");
            if key.starts_with("Exec") {
                let all = words(value.trim_start_matches(['-', '+', '!']));
                unit.executables.extend(all.into_iter().filter(|word| word.starts_with('/')));
            }
            match key.as_str() {
                "ExecStart" => value.trim_start_matches(['-', '+', '!']).clone_into(&mut command),
                "User" => unit.user = value,
                "DynamicUser" => {
                    unit.has_dynamic_user = ["yes", "true", "on", "1"].contains(&&*value);
                }
                "AmbientCapabilities" => {
                    unit.may_read_all |= value.to_uppercase().contains("_DAC_");
                }
                "Environment" if value.is_empty() => unit.variables.clear(),
                "Environment" => unit.variables.extend(words(&value).iter().filter_map(|word| {
                    word.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()))
                })),
                "EnvironmentFile" if value.is_empty() => variable_files.clear(),
                "EnvironmentFile" => variable_files.push(value),
                _ => {}
            }
        }
        let expand = |pattern: &String| match matching(files, pattern.trim_start_matches('-')) {
            found if found.is_empty() && !pattern.starts_with('-') => vec![pattern.clone()],
            found => found,
        };
        for path in variable_files.iter().flat_map(expand) {
            let text = files.text(&path).unwrap_or_default();
            unit.variables.extend(variables_in(&text.replace("\\\n", "")));
            paths.push(path);
        }
        let expanded = words(&command).iter().flat_map(|word| unit.expand(word)).collect();
        Some(Unit { paths, words: without_shell(expanded), ..unit })
    }

    /// What it starts.
    pub(super) fn command(&self) -> Command {
        Command {
            executables: self.executables.clone(),
            ..Command::new(self.words.clone(), &self.variables)
        }
    }

    /// `$NAME` alone gives any number of words, `${NAME}` stays within its word.
    fn expand(&self, word: &str) -> Vec<String> {
        if let Some(name) = word.strip_prefix('$').filter(|name| !name.starts_with(['{', '$'])) {
            let found = self.variables.iter().rfind(|(known, _)| known == name);
            return found.map(|(_, value)| words(value)).unwrap_or_default();
        }
        let replace = |text: String, (name, value): &(String, String)| {
            text.replace(&format!("${{{name}}}"), value)
        };
        let expanded = |part: &str| self.variables.iter().rev().fold(part.to_owned(), replace);
        vec![Vec::from_iter(word.split("$$").map(expanded)).join("$")]
    }
}

/// The command of etcd in one such as RHEL's `bash -c "GOMAXPROCS=$(nproc) /usr/bin/etcd …"`. The
/// shell stays if it adds to etcd's settings.
fn without_shell(command: Vec<String>) -> Vec<String> {
    let mut inner = match &command[..] {
        [shell, flag, script] if shell.ends_with("sh") && flag == "-c" => words(script),
        _ => return command,
    };
    let is_setup =
        |word: &String| word == "exec" || word.contains('=') && !word.starts_with("ETCD_");
    inner.drain(..inner.iter().take_while(|word| is_setup(word)).count());
    let is_etcd = inner.first().is_some_and(|program| {
        program.rsplit('/').next() == Some("etcd") && !program.contains('=')
    });
    if is_etcd && !inner.iter().any(|word| word.contains(['$', '`'])) { inner } else { command }
}

/// The settings in a unit's file, with continued lines joined.
pub(super) fn lines(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
    let joined = lines.collect::<Vec<_>>().join("\n").replace("\\\n", " ");
    let pairs = joined.lines().filter_map(|line| line.split_once('='));
    pairs.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned())).collect()
}

/// The variables in an `EnvironmentFile`. Quotes count only at the start of a value, or after other
/// quotes.
fn variables_in(text: &str) -> Vec<(String, String)> {
    let unquoted = |raw: &str| {
        let (mut value, mut quote, mut is_plain) = (String::new(), None, false);
        let mut letters = raw.trim().chars().peekable();
        while let Some(letter) = letters.next() {
            match (letter, quote) {
                _ if quote == Some(letter) => quote = None,
                ('"' | '\'', None) if !is_plain => quote = Some(letter),
                ('\\', Some('"')) => {
                    value.push(letters.next_if(|next| "\"\\`$".contains(*next)).unwrap_or(letter));
                }
                ('\\', None) => value.extend(letters.next()),
                _ => {
                    is_plain = quote.is_none();
                    value.push(letter);
                }
            }
        }
        value
    };
    let variable = |line: &str| {
        let (name, _) = read_variables(line).pop()?;
        Some((name, unquoted(line.split_once('=')?.1)))
    };
    text.lines().filter_map(variable).collect()
}

/// Splits at spaces outside of quotes, and removes the quotes and the escapes.
fn words(text: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match (letter, quote) {
            ('\\', _) if letters.peek().is_some_and(|next| "\"'\\".contains(*next)) => {
                word.get_or_insert_default().extend(letters.next());
            }
            ('"' | '\'', None) => (quote, word) = (Some(letter), word.or(Some(String::new()))),
            _ if quote == Some(letter) => quote = None,
            (_, None) if letter.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.into_iter().chain(word).filter(|word| word != "\\").collect()
}

#[cfg(test)]
mod tests {
    use super::super::files::{FileSet, private_file};
    use super::*;

    #[test]
    fn escapes_and_empty_words_are_read_as_systemd_does() {
        let unit = "EnvironmentFile=/env\nEnvironment=A=p%%40ss\n\
                    ExecStart=run 'pa$$word' '' 5%% 'a\\'b' ${A}";
        let variables = "B=\"pa\\$word\"\nC='it'\"'\"'s'\nD=\"a\\\"b\"\nE=it's\nF='a\\b'";
        let mut files = FileSet::default();
        files.put(private_file("/etc/systemd/system/a.service", unit));
        files.put(private_file("/env", variables));
        let unit = Unit::find(&files, "a", "host").unwrap();
        assert_eq!(unit.words, ["run", "pa$word", "", "5%", "a'b", "p%40ss"]);
        let values = Vec::from_iter(unit.variables.iter().map(|(_, value)| value.as_str()));
        assert_eq!(values, ["p%40ss", "pa$word", "it's", "a\"b", "it's", "a\\b"]);
    }
}
