//! Parses the command line as Go's flag package does, then the environment.
//!
//! Invariants:
//! - `--flag=v`, `--flag v` and the same with one dash are equivalent.
//! - Errors have Go's texts, because upstream's tests compare them.
//! - As in upstream, a variable and a flag for the same value end the start, so that nobody has to
//!   guess which one counts.

use super::flags::{self, Flag};
use super::values::Values;
use super::{ConfigError, Notice};
use crate::log::Level;

/// The parsed arguments.
#[derive(Debug)]
pub(crate) struct Arguments {
    pub(crate) values: Values,
    /// `-h` or `--help`.
    pub(crate) help: bool,
    /// The first argument that isn't a flag.
    pub(crate) unexpected: Option<String>,
}

/// Parses the arguments, without the program's name.
///
/// # Errors
/// [`ConfigError::CommandLine`] with Go's text.
pub(crate) fn parse(arguments: &[String]) -> Result<Arguments, ConfigError> {
    let mut found = Arguments { values: Values::default(), help: false, unexpected: None };
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        let stripped = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'));
        let Some(body) = stripped.filter(|_| argument.len() > 1) else {
            found.unexpected = Some(argument.clone());
            return Ok(found);
        };
        if body.is_empty() {
            // `--` ends the flags.
            found.unexpected = rest.next().cloned();
            return Ok(found);
        }
        if body.starts_with(['-', '=']) {
            return Err(ConfigError::CommandLine(format!("bad flag syntax: {argument}")));
        }
        let (name, value) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (body, None),
        };
        let Some(flag) = flags::find(name) else {
            if matches!(name, "h" | "help") {
                found.help = true;
                return Ok(found);
            }
            let text = format!("flag provided but not defined: -{name}");
            return Err(ConfigError::CommandLine(text));
        };
        set(&mut found.values, flag, value, &mut rest)?;
    }
    Ok(found)
}

fn set<'a>(
    values: &mut Values,
    flag: &Flag,
    value: Option<String>,
    rest: &mut impl Iterator<Item = &'a String>,
) -> Result<(), ConfigError> {
    let name = flag.name;
    if flag.needs_no_value() {
        let value = value.unwrap_or_else(|| "true".to_owned());
        return values.set(flag, &value).map_err(|why| {
            ConfigError::CommandLine(format!("invalid boolean value {value:?} for -{name}: {why}"))
        });
    }
    let Some(value) = value.or_else(|| rest.next().cloned()) else {
        return Err(ConfigError::CommandLine(format!("flag needs an argument: -{name}")));
    };
    values.set(flag, &value).map_err(|why| {
        ConfigError::CommandLine(format!("invalid value {value:?} for flag -{name}: {why}"))
    })
}

/// Sets the flags missing on the command line from `ETCD_*` variables.
///
/// # Errors
/// [`ConfigError::Shadowed`] for a variable whose flag is also set, [`ConfigError::Invalid`] for an
/// invalid value.
pub(crate) fn apply_environment(
    values: &mut Values,
    environment: &[(String, String)],
    notices: &mut Vec<Notice>,
) -> Result<(), ConfigError> {
    let mut wrong = None;
    let mut used = Vec::new();
    for flag in flags::all() {
        let variable = flag.variable();
        let given = environment.iter().find(|(name, text)| *name == variable && !text.is_empty());
        let Some((_, text)) = given else { continue };
        // Images and scripts set ETCD_VERSION to a number; it is not the flag --version.
        if values.is_set(flag.name) || flag.name == "version" {
            continue;
        }
        used.push(variable.clone());
        match values.set(flag, text) {
            Ok(()) => notices.push(
                Notice::new(Level::Info, "recognized and used environment variable")
                    .with("variable-name", &variable)
                    .with(
                        "variable-value",
                        if super::discovery::is_secret(flag.name) { "***" } else { text },
                    ),
            ),
            Err(why) => {
                wrong = Some(format!("invalid value {text:?} for {variable}: {why}"));
            }
        }
    }
    for (name, text) in environment.iter().filter(|(name, _)| name.starts_with("ETCD_")) {
        if used.contains(name) || name == "ETCD_VERSION" {
            continue;
        }
        if super::flag_of_variable(name).is_some_and(|flag| values.is_set(flag)) {
            return Err(ConfigError::Shadowed { variable: name.clone() });
        }
        notices.push(
            Notice::new(Level::Warn, "unrecognized environment variable")
                .with("environment-variable", &format!("{name}={text}")),
        );
    }
    wrong.map_or(Ok(()), |why| Err(ConfigError::Invalid(why)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn parsed(arguments: &[&str]) -> Result<Arguments, String> {
        let arguments: Vec<String> = arguments.iter().map(|text| (*text).to_owned()).collect();
        parse(&arguments).map_err(|error| error.to_string())
    }

    #[test]
    fn one_and_two_dashes_are_equivalent() {
        for style in [["--name=a", "--pre-vote"], ["-name=a", "-pre-vote=true"]] {
            assert_eq!(parsed(&style).unwrap().values.text("name"), "a");
        }
        let apart = parsed(&["--name", "a", "--force-new-cluster", "--max-wals", "7"]).unwrap();
        assert_eq!(apart.values.text("name"), "a");
        assert!(apart.values.is_on("force-new-cluster"));
        assert_eq!(apart.values.number("max-wals", 0_u32), 7);
        assert!(parsed(&["-h"]).unwrap().help && parsed(&["--help"]).unwrap().help);
        assert_eq!(
            parsed(&["--name=a", "gateway"]).unwrap().unexpected.as_deref(),
            Some("gateway")
        );
    }

    #[test]
    fn variable_is_used_if_its_flag_is_unset_and_refused_otherwise() {
        let pairs = |list: &[(&str, &str)]| -> Vec<(String, String)> {
            list.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
        };
        let mut values = parsed(&["--name=a"]).unwrap().values;
        let mut notices = Vec::new();
        let environment = pairs(&[
            ("ETCD_DATA_DIR", "/x"),
            ("ETCD_FOO", "1"),
            ("ETCD_VERSION", "3.5.0"),
            ("PATH", "/bin"),
        ]);
        apply_environment(&mut values, &environment, &mut notices).unwrap();
        assert_eq!(values.text("data-dir"), "/x");
        assert_eq!(notices.len(), 2, "one used, one unknown: {notices:?}");
        let clash = apply_environment(&mut values, &pairs(&[("ETCD_NAME", "b")]), &mut notices);
        assert!(matches!(clash, Err(ConfigError::Shadowed { .. })), "{clash:?}");
    }

    proptest! {
        #[test]
        fn parser_never_panics(
            arguments in prop::collection::vec("-{0,3}[a-z-]{0,12}=?.{0,8}", 0..6),
        ) {
            let _ = parse(&arguments);
        }
    }
}
