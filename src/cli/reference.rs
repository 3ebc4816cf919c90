//! The pages of docs/reference that are generated from the code.

use super::Arguments;
use super::contract::ScriptArguments;
use super::help::GROUPS;
use super::input::FileArgument;
use super::{access::VaultArguments, grow::EtcdArguments, logging::LogArguments};
use super::{point::PointArguments, restore::member::TlsArguments};
use clap::{Arg, Args, Command, CommandFactory};
use std::collections::BTreeMap;
use std::fmt::Write;

const SCRIPTS: &str = "Scripts";
const NOTICE: &str = "<!-- Generated from the code by `make reference`. -->\n";

/// The name and the text of each page.
pub(super) fn pages() -> [(&'static str, String); 3] {
    [
        ("commands.md", commands()),
        ("configuration.md", holdfast_agent::config::reference()),
        ("metrics.md", holdfast_agent::report::metrics::reference()),
    ]
    .map(|(name, text)| (name, format!("{NOTICE}{text}")))
}

/// The page of the commands. An option is explained where it first occurs.
struct Page {
    text: String,
    /// The row of each option, and the section that has it.
    explained: BTreeMap<String, String>,
}

fn commands() -> String {
    let text = "# Commands\n\n`--help` shows examples, and which of the options for \
                [scripts](../guide/scripts.md) a command has.\n\n## Shared options\n";
    let mut page = Page { text: text.to_owned(), explained: BTreeMap::new() };
    let shared = [
        LogArguments::augment_args(Command::new("Logging")),
        ScriptArguments::augment_args(Command::new(SCRIPTS)),
        FileArgument::augment_args(VaultArguments::augment_args(Command::new("Source"))),
        PointArguments::augment_args(Command::new("Point in time")),
        EtcdArguments::augment_args(Command::new("Connection")),
        TlsArguments::augment_args(Command::new("Certificates")),
    ];
    for options in shared {
        _ = writeln!(page.text, "\n### {}", options.get_name());
        page.add_options(&options, options.get_name());
    }
    let root = Arguments::command();
    for (title, names) in GROUPS {
        _ = writeln!(page.text, "\n## Commands: {}", title.to_lowercase());
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            page.add_command(command, command.get_name());
        }
    }
    page.text
}

impl Page {
    fn add_command(&mut self, command: &Command, path: &str) {
        for child in command.get_subcommands() {
            self.add_command(child, &format!("{path} {}", child.get_name()));
        }
        if command.has_subcommands() {
            return;
        }
        let more = command.get_after_help().map(|text| format!(" {text}")).unwrap_or_default();
        let about = command.get_about().unwrap_or_default();
        _ = writeln!(self.text, "\n### {path}\n\n{about}.{more}");
        self.add_options(command, path);
    }

    fn add_options(&mut self, command: &Command, section: &str) {
        let (mut rows, mut others) = (String::new(), BTreeMap::<_, Vec<_>>::new());
        for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
            let row = row(argument);
            // Most commands get these by their role, which the page does not show.
            if self.explained.get(&row).is_some_and(|place| place == SCRIPTS) {
                continue;
            }
            match (self.explained.get(&row), argument.get_long()) {
                (Some(place), Some(long)) => {
                    others.entry(place.clone()).or_default().push(format!("`--{long}`"));
                }
                _ => {
                    rows.push_str(&row);
                    self.explained.insert(row, section.to_owned());
                }
            }
        }
        for (place, flags) in others {
            let link = format!("[{place}](#{})", place.to_lowercase().replace(' ', "-"));
            let count = self.explained.values().filter(|other| **other == place).count();
            _ = match flags.len() == count && place.starts_with(char::is_uppercase) {
                true => writeln!(rows, "- {link} options"),
                false => writeln!(rows, "- {}: see {link}", flags.join(", ")),
            };
        }
        if !rows.is_empty() {
            _ = write!(self.text, "\n{rows}");
        }
    }
}

fn row(argument: &Arg) -> String {
    let takes_value = argument.get_action().takes_values();
    let choices = argument.get_possible_values();
    let value = match Vec::from_iter(choices.iter().map(|choice| choice.get_name())).join("|") {
        none if none.is_empty() => argument.get_value_names().unwrap_or_default().join(" "),
        choices => choices,
    };
    let name = match argument.get_long() {
        Some(long) if takes_value => format!("--{long}={value}"),
        Some(long) => format!("--{long}"),
        None => value,
    };
    let short = argument.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let mut row = format!("- {short}`{name}`");
    for alias in argument.get_visible_aliases().unwrap_or_default() {
        _ = write!(row, ", `--{alias}`");
    }
    if let Some(variable) = argument.get_env() {
        _ = write!(row, ", `${}`", variable.display());
    }
    let help = argument.get_help().unwrap_or_default().to_string();
    _ = write!(row, ": {}", help.replace('*', "\\*"));
    for default in argument.get_default_values().iter().filter(|default| !default.is_empty()) {
        _ = write!(row, " [default: {}]", default.display());
    }
    row + "\n"
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_generated_pages_are_up_to_date() {
        for (name, text) in super::pages() {
            let path = format!("{}/docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
            assert!(std::fs::read_to_string(path).unwrap() == text, "{name}: run `make reference`");
        }
    }
}
