//! What each command promises to scripts: its exit codes, and the options of its kind.

use clap::{Arg, ArgMatches, Args, Command, ValueEnum};
use holdfast_policies::outcome::Codes;

/// The kinds of command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It changes something, or writes a state out. Exit code 3 if that falls short.
    Changes,
    /// The same, but with exit code 1, which its manual gives for "not all is back".
    Repairs,
    /// It looks for problems, and has exit code 1 if it finds one.
    Checks,
    /// It prints a report.
    Reports,
    /// It prints stored data, so `--quiet` would leave nothing of it.
    Prints,
    /// The same with the exit codes of diff(1).
    Compares,
    /// It runs until it is stopped, or is one of etcd's programs.
    Serves,
}

impl Role {
    /// The role of a command such as `vault prune`.
    pub(super) fn of(path: &str) -> Option<Role> {
        Some(match path {
            "backup"
            | "setup"
            | "agent"
            | "recover"
            | "salvage"
            | "restore"
            | "undo"
            | "grow"
            | "join"
            | "generate"
            | "config init"
            | "files extract"
            | "files restore"
            | "files forget"
            | "vault init"
            | "vault pack"
            | "vault pin"
            | "vault unpin"
            | "vault rewrap"
            | "vault export"
            | "member recover"
            | "member join"
            | "member leave"
            | "member clean"
            | "member forget-vault" => Role::Changes,
            "revert" | "reclaim" | "kube revert" | "kube undelete" | "vault prune"
            | "vault copy" => Role::Repairs,
            "status" | "fleet" | "doctor" | "drill" | "config check" | "vault check"
            | "store doctor" | "member status" => Role::Checks,
            "snapshots" | "drills" | "top" | "files ls" | "files diff" | "vault stats"
            | "vault keys" => Role::Reports,
            "get" | "ls" | "log" | "deleted" | "kube get" | "kube log" | "kube deleted"
            | "vault recovery-key" => Role::Prints,
            "diff" | "kube diff" => Role::Compares,
            "console" | "kube serve" | "run" | "server" | "ctl" | "utl" => Role::Serves,
            _ => return None,
        })
    }

    pub(super) fn codes(self) -> Codes {
        match self {
            Role::Repairs | Role::Checks => Codes { shortfall: 1, failure: 1 },
            Role::Compares => Codes { shortfall: 2, failure: 2 },
            _ => Codes { shortfall: 3, failure: 1 },
        }
    }

    /// Whether its result is what it has changed, and not what it prints.
    pub(super) fn changes(self) -> bool {
        matches!(self, Role::Changes | Role::Repairs)
    }

    fn has_option(self, option: &Arg) -> bool {
        match option.get_id().as_str() {
            _ if self == Role::Serves => false,
            "quiet" => !matches!(self, Role::Prints | Role::Compares),
            "accept_partial" => self.changes(),
            _ => true,
        }
    }
}

/// How results are printed.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Text for people
    Table,
    /// JSON for programs
    Json,
}

/// The options that a command gets by its role. One that needs the value declares the option too.
#[derive(Args)]
pub(super) struct ScriptArguments {
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    /// Print nothing unless the exit code is not 0
    #[arg(long)]
    quiet: bool,
    /// Go on although something is lost or doubtful; the exit code is then not 0
    #[arg(long)]
    accept_partial: bool,
}

/// Gives the commands below `command` the options of their roles.
pub(super) fn with_options(command: Command, path: &str) -> Command {
    let Some(role) = Role::of(path) else {
        return command.mut_subcommands(|child| {
            let path = format!("{path} {}", child.get_name());
            with_options(child, path.trim_start())
        });
    };
    let all = ScriptArguments::augment_args(Command::new("options"));
    let is_new = |option: &&Arg| command.get_arguments().all(|own| own.get_id() != option.get_id());
    let new = all.get_arguments().filter(is_new).filter(|option| role.has_option(option));
    let new = Vec::from_iter(new.map(|option| option.clone().help_heading("Scripts")));
    command.args(new)
}

/// What the command line says of the command's end.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Contract {
    pub(super) role: Role,
    pub(super) is_json: bool,
    pub(super) is_quiet: bool,
    pub(super) is_dry_run: bool,
    pub(crate) accepts_partial: bool,
}

impl Contract {
    pub(super) fn of(top: &ArgMatches) -> Contract {
        let levels = std::iter::successors(top.subcommand(), |(_, level)| level.subcommand());
        let (names, levels): (Vec<_>, Vec<_>) = levels.unzip();
        let has = |id: &str, value: &str| {
            let given = levels.last().and_then(|own| own.try_get_raw(id).ok()?);
            given.is_some_and(|mut words| words.any(|word| word == value))
        };
        Contract {
            role: Role::of(&names.join(" ")).unwrap_or(Role::Changes),
            is_json: has("output", "json"),
            is_quiet: has("quiet", "true"),
            is_dry_run: has("dry_run", "true") || has("plan_only", "true"),
            accepts_partial: has("accept_partial", "true"),
        }
    }
}

/// Whether a command line that cannot be parsed asks for JSON.
pub(super) fn asks_for_json() -> bool {
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let words = Vec::from_iter(words.take_while(|word| word != "--"));
    // Short flags can be combined, as in `-yo json`.
    let is_flag = |word: &str| {
        word == "--output"
            || word.starts_with('-') && !word.starts_with("--") && word.ends_with('o')
    };
    let is_joined = |word: &String| {
        word.strip_suffix("json").is_some_and(|flag| is_flag(flag.trim_end_matches('=')))
    };
    words.iter().any(is_joined)
        || words.windows(2).any(|pair| is_flag(&pair[0]) && pair[1] == "json")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_role_and_all_with_a_result_have_json() {
        let mut open = vec![(String::new(), crate::cli::help::command())];
        while let Some((path, command)) = open.pop() {
            let below = |child: &Command| format!("{path} {}", child.get_name()).trim().to_owned();
            open.extend(command.get_subcommands().map(|child| (below(child), child.clone())));
            if command.has_subcommands() || Role::of(&path).expect(&path) == Role::Serves {
                continue;
            }
            let output = command.get_arguments().find(|option| option.get_id() == "output");
            assert_eq!(output.and_then(Arg::get_short), Some('o'), "{path}");
        }
    }
}
