//! The help: commands in groups, examples at the end of each, and lines that fit the terminal.

mod hints;

use super::contract::{self, Contract};
use super::{Arguments, finish, output, terminal};
use clap::{Command, CommandFactory, FromArgMatches};
use std::fmt::Write as _;
use std::io::Write as _;

/// The commands by task.
pub(super) const GROUPS: [(&str, &[&str]); 7] = [
    ("Back up", &["backup", "setup", "agent", "config"]),
    ("Check the backups", &["status", "snapshots", "drill", "drills", "fleet", "console"]),
    ("Care for etcd", &["doctor", "top", "reclaim"]),
    ("Read a backup", &["get", "ls", "diff", "log", "deleted", "kube", "files"]),
    ("Restore", &["revert", "recover", "salvage", "restore", "grow", "join", "undo"]),
    ("Maintain", &["vault", "store", "generate"]),
    ("Run etcd and its tools", &["run", "member", "server", "ctl", "utl"]),
];
/// One command line on each line.
const EXAMPLES: &str = include_str!("help/examples.txt");
/// What has happened, and after a `|` the command for it.
const SITUATIONS: &str = include_str!("help/situations.txt");
/// The commands whose first examples end `holdfast --help`.
const FIRST_STEPS: [&str; 3] = ["backup", "snapshots", "drill"];

/// The definition of the command line, with all of its help.
pub(super) fn command() -> Command {
    let command = contract::with_options(Arguments::command(), "");
    let (header, literal) = (command.get_styles().get_header(), command.get_styles().get_literal());
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    _ = writeln!(template, "\n{header}What has happened, and which command:{header:#}");
    for (situation, name) in situations() {
        _ = writeln!(template, "  {situation:52}{literal}{name}{literal:#}");
    }
    for (title, names) in GROUPS {
        _ = writeln!(template, "\n{header}{title}:{header:#}");
        for member in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let (name, about) = (member.get_name(), member.get_about().unwrap_or_default());
            _ = writeln!(template, "  {literal}{name:9}{literal:#}  {about}");
        }
    }
    _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    with_examples(command.help_template(template), "holdfast")
}

fn situations() -> impl Iterator<Item = (&'static str, &'static str)> {
    SITUATIONS.lines().filter_map(|line| line.split_once('|'))
}

/// The examples of the command with this path, such as `holdfast vault pin`.
fn examples(path: &str) -> Vec<&'static str> {
    let is_own = |rest: &str| rest.is_empty() || rest.starts_with(' ');
    EXAMPLES.lines().filter(|line| line.strip_prefix(path).is_some_and(is_own)).collect()
}

fn with_examples(command: Command, path: &str) -> Command {
    let lines = match path {
        "holdfast" => FIRST_STEPS.map(|name| examples(&format!("{path} {name}"))[0]).into(),
        _ => examples(path),
    };
    if lines.is_empty() {
        return command;
    }
    let own = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    let header = *command.get_styles().get_header();
    command
        .after_help(format!("{own}{header}Examples:{header:#}\n  {}", lines.join("\n  ")))
        .mut_args(|argument| argument.next_line_help(true))
        .mut_subcommands(|child| {
            let path = format!("{path} {}", child.get_name());
            with_examples(child, &path)
        })
}

/// Parses the command line. For help or a wrong line, it prints that and ends the process.
pub(crate) fn parse() -> (Arguments, Contract) {
    let read = |found| Ok((Arguments::from_arg_matches(&found)?, Contract::of(&found)));
    let (arguments, contract) =
        command().try_get_matches().and_then(read).unwrap_or_else(|error| {
            let error = hints::improve(error, &command());
            if error.use_stderr() && contract::asks_for_json() {
                let text = error.to_string();
                finish::print_usage_error(text.split("\n\n").next().unwrap_or_default().trim());
            }
            let (width, mut stream): (_, Box<dyn std::io::Write>) = match error.use_stderr() {
                true => (terminal::width(std::io::stderr()), Box::new(anstream::stderr())),
                false => (terminal::width(std::io::stdout()), Box::new(anstream::stdout())),
            };
            let (Some(width), text) = (width, error.render()) else { error.exit() };
            for (plain, styled) in text.to_string().lines().zip(text.ansi().to_string().lines()) {
                let wrapped = terminal::wrap(plain, width);
                _ = writeln!(stream, "{}", if wrapped == plain { styled } else { &wrapped });
            }
            std::process::exit(error.exit_code())
        });
    if contract.is_json {
        output::reserve_stdout();
    }
    if contract.is_quiet {
        output::hold();
    }
    (arguments, contract)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::documents::{TOOLS, words};

    #[test]
    fn each_command_is_in_one_group() {
        let command = command();
        let mut names = Vec::from_iter(command.get_subcommands().map(Command::get_name));
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        names.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(names, grouped);
    }

    #[test]
    fn the_manual_has_the_same_table_of_situations() {
        let page = include_str!("../../docs/guide/how-it-works.md");
        for (situation, name) in situations() {
            assert!(page.contains(&format!("| {situation} | [`holdfast {name}`]")), "{situation}");
        }
    }

    #[test]
    fn each_help_fits_80_columns_and_ends_with_valid_examples() {
        let mut open = vec![command()];
        while let Some(mut next) = open.pop() {
            let children = next.get_subcommands().filter(|one| !TOOLS.contains(&one.get_name()));
            open.extend(children.cloned());
            let help = terminal::wrap(&next.render_long_help().to_string(), 80);
            assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
            let (_, examples) = help.split_once("Examples:\n").expect(&help);
            for line in examples.lines() {
                command().try_get_matches_from(words(line)).expect(line);
            }
        }
    }
}
