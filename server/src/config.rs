//! The configuration of a member from flags, `ETCD_*` variables or a YAML file, checked as etcd 3.6
//! does.
//!
//! [`read`] accesses nothing but the configuration file. It returns what must be logged as
//! [`Notice`]s, because the logger itself is part of the configuration.

mod check;
mod command_line;
mod discovery;
mod file;
mod flags;
mod gates;
mod initial_cluster;
mod member_url;
mod settings;
mod values;
pub mod variables;

pub use discovery::{Discovery, DiscoveryService, without_secrets};
pub use gates::Gates;
pub use member_url::{MemberUrl, parse_cluster};
pub use settings::{Compaction, Config, KeepAlive, LogConfig, TlsConfig, TlsVersion};

use crate::log::Level;
use flags::Treatment;
use serde_json::Value;
use values::Values;

/// Why the configuration is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The command line cannot be parsed: exit code 2, with usage help.
    #[error("{0}")]
    CommandLine(String),
    /// A value is invalid: exit code 1.
    #[error("{0}")]
    Invalid(String),
    /// `--advertise-client-urls` is missing: exit code 1, with a hint.
    #[error("--advertise-client-urls is required when --listen-client-urls is set explicitly")]
    NoAdvertisedClientUrls,
    /// A URL in the file is invalid: exit code 1, printed to standard error.
    #[error("unexpected error setting up {key}: {why}")]
    Url {
        /// The key in the file.
        key: &'static str,
        /// What is wrong.
        why: String,
    },
    /// A value is set by a variable and by a flag: exit code 1.
    #[error(
        "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or disable flag))"
    )]
    Shadowed {
        /// The variable.
        variable: String,
    },
}

/// A line to log once the logger exists.
#[derive(Debug, Clone, PartialEq)]
pub struct Notice {
    /// The log level.
    pub level: Level,
    /// The message.
    pub message: String,
    /// The fields.
    pub fields: Vec<(&'static str, Value)>,
}

impl Notice {
    pub(crate) fn new(level: Level, message: &str) -> Notice {
        Notice { level, message: message.to_owned(), fields: Vec::new() }
    }

    pub(crate) fn with(mut self, name: &'static str, value: &str) -> Notice {
        self.fields.push((name, value.into()));
        self
    }
}

/// What the command line asks for.
#[derive(Debug)]
pub enum Mode {
    /// The text of `--help`.
    Help(String),
    /// The version.
    Version,
    /// Run a member.
    Member(Box<Config>),
}

/// The result of reading the configuration.
#[derive(Debug)]
pub struct Reading {
    /// What is asked for, or the error.
    pub mode: Result<Mode, ConfigError>,
    /// The log configuration, if it could be read.
    pub log: Option<LogConfig>,
    /// Lines to log before anything else.
    pub notices: Vec<Notice>,
}

/// Short usage text, printed after an error.
pub(crate) const USAGE: &str = "Usage:

  etcd [flags]
    Runs a member.
  etcd --config-file FILE
    Runs a member with the configuration in FILE; other flags and variables are ignored.
  etcd --version
  etcd --help
";

/// Reads the arguments (without the program's name) and the environment.
pub fn read(arguments: &[String], environment: &[(String, String)]) -> Reading {
    let mut reading = Reading { mode: Ok(Mode::Version), log: None, notices: Vec::new() };
    reading.mode = read_into(arguments, environment, &mut reading.log, &mut reading.notices);
    reading
}

/// The flag that an `ETCD_…` variable sets.
pub fn flag_of_variable(variable: &str) -> Option<&'static str> {
    let flag = flags::all().iter().find(|flag| flag.variable() == variable)?;
    Some(flag.name).filter(|name| *name != "version")
}

fn read_into(
    arguments: &[String],
    environment: &[(String, String)],
    log: &mut Option<LogConfig>,
    notices: &mut Vec<Notice>,
) -> Result<Mode, ConfigError> {
    let parsed = command_line::parse(arguments)?;
    if parsed.help {
        return Ok(Mode::Help(flags::help()));
    }
    if let Some(unexpected) = parsed.unexpected {
        return Err(ConfigError::Invalid(format!("{unexpected:?} is not a valid flag")));
    }
    let mut values = parsed.values;
    if values.is_on("version") {
        return Ok(Mode::Version);
    }
    let named = environment.iter().find(|(name, _)| name == "ETCD_CONFIG_FILE");
    let path = match values.text("config-file") {
        path if path.is_empty() => named.map(|(_, path)| path.clone()).unwrap_or_default(),
        path => path,
    };
    if path.is_empty() {
        command_line::apply_environment(&mut values, environment, notices)?;
        check::raise_raft_timeouts(&mut values, notices);
    } else {
        values = file::read(&path, notices)?;
    }
    let checked = finish(&mut values, !path.is_empty(), log, notices);
    if log.is_some() && !path.is_empty() {
        let line = Notice::new(Level::Info, crate::log::messages::CONFIG_FILE);
        notices.push(line.with("path", &path));
    }
    notices.extend(deprecations(&values));
    let config = checked?;
    Ok(Mode::Member(Box::new(config)))
}

/// Applies feature gates, checks, older flag names and the treatment of each flag. The order is
/// upstream's, because only the first error is reported.
fn finish(
    values: &mut Values,
    from_file: bool,
    log: &mut Option<LogConfig>,
    notices: &mut Vec<Notice>,
) -> Result<Config, ConfigError> {
    check::adjust_defaults(values, from_file);
    check::apply_older_gate_flags(values)?;
    if !from_file && values.text("discovery-fallback") == "proxy" {
        let text =
            "v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"";
        return Err(ConfigError::Invalid(text.to_owned()));
    }
    check::check_duplicate_names(values)?;
    *log = Some(check::logging(values)?);
    let outcome = check::check(values, notices);
    let unary = check::unary_warning(values);
    outcome?;
    let unary = unary?;
    apply_older_names(values);
    for flag in flags::all().iter().filter(|flag| values.is_set(flag.name)) {
        match flag.treatment {
            Treatment::Honoured => {}
            Treatment::Accepted(why) => notices.push(
                Notice::new(Level::Warn, "the flag has no effect in this server")
                    .with("flag", &format!("--{}", flag.name))
                    .with("reason", why),
            ),
            // Set to an empty value, as in upstream's sample configuration file.
            Treatment::Refused(_)
                if flag.kind == flags::Kind::Text && values.text(flag.name).is_empty() => {}
            Treatment::Refused(why) => {
                return Err(ConfigError::Invalid(format!(
                    "--{} is not supported: {why}",
                    flag.name
                )));
            }
        }
    }
    let auto_compaction = settings::compaction(values)?;
    Ok(Config { auto_compaction, ..settings::config(values, unary) })
}

/// Copies the values of older flag names to the newer names.
fn apply_older_names(values: &mut Values) {
    for flag in flags::all() {
        if let Some(newer) = flag.alias_of.filter(|_| values.is_set(flag.name)) {
            let value = values.get(flag.name);
            values.put(newer, value);
        }
    }
}

fn deprecations(values: &Values) -> Vec<Notice> {
    let set = flags::all().iter().filter(|flag| values.is_set(flag.name));
    set.filter_map(|flag| flag.deprecated).map(|text| Notice::new(Level::Warn, text)).collect()
}
