//! The flags of a server that joins: from a command, the `ETCD_…` variables, and the settings of
//! the unit that will start the member later.

use super::{Config, ConfigError, Mode};
use holdfast_policies::document::{read_text, read_variables};
use std::error::Error;
use std::path::Path;

/// The file from which `holdfast-server.service` reads its variables.
pub const UNIT_SETTINGS: &str = "/etc/default/holdfast-server";
/// The data directory of that unit, unless the file names another.
const UNIT_DATA_DIR: &str = "/var/lib/holdfast-server";
/// Flags that `join` only guesses, so that a variable knows better.
const GUESSED: [&str; 2] = ["--listen-peer-urls", "--listen-client-urls"];
/// Flags that `join` must decide, whatever a variable from the founding of the cluster says.
const DECIDED: [&str; 2] = ["ETCD_INITIAL_CLUSTER", "ETCD_INITIAL_CLUSTER_STATE"];

/// Environment variables, with their values.
#[derive(Debug, Clone, Default)]
pub struct Variables(pub Vec<(String, String)>);

fn variable_of(flag: &str) -> String {
    format!("ETCD_{}", flag.trim_start_matches('-').to_uppercase().replace('-', "_"))
}

/// The command with paths that mean the same in any working directory.
pub fn with_absolute_paths(mut command: Vec<String>) -> Vec<String> {
    let is_path = |flag: &str| {
        flag.starts_with('-') && ["-dir", "-file"].iter().any(|end| flag.ends_with(end))
    };
    let absolute = |path: &str| {
        std::path::absolute(path).map_or_else(|_| path.to_owned(), |it| it.display().to_string())
    };
    for at in 1..command.len() {
        if is_path(&command[at - 1]) && !command[at - 1].contains('=') {
            command[at] = absolute(&command[at]);
        } else if let Some((flag, path)) = command[at].split_once('=').filter(|it| is_path(it.0)) {
            command[at] = format!("{flag}={}", absolute(path));
        }
    }
    command
}

/// The flags of a command as variables; of repeated ones the last.
pub fn as_variables(command: &[String]) -> Variables {
    let (mut words, mut found) = (command.iter().peekable(), Vec::<(String, String)>::new());
    while let Some(word) = words.next() {
        if !word.starts_with('-') {
            continue;
        }
        let is_value = |next: &&String| !next.starts_with('-') || next.parse::<i64>().is_ok();
        let (flag, value) = word
            .split_once('=')
            .unwrap_or_else(|| (word, words.next_if(is_value).map_or("true", String::as_str)));
        found.retain(|(name, _)| *name != variable_of(flag));
        found.push((variable_of(flag), value.to_owned()));
    }
    Variables(found)
}

impl Variables {
    /// The last value of a variable, unless that is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().rfind(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    /// Whether they ask for TLS with clients: by the listen URLs, or else by a certificate.
    pub fn has_client_tls(&self) -> bool {
        let is_automatic =
            self.get("ETCD_AUTO_TLS").is_some_and(|on| on.starts_with(['1', 't', 'T']));
        let listens = self.get("ETCD_LISTEN_CLIENT_URLS").map(|urls| urls.contains("https://"));
        listens.unwrap_or(is_automatic || self.get("ETCD_CERT_FILE").is_some())
    }

    /// Replaces the values that `join` has only guessed.
    pub fn correct(&self, command: &mut [String]) {
        for at in 1..command.len() {
            let flag = Some(command[at - 1].as_str()).filter(|flag| GUESSED.contains(flag));
            if let Some(value) = flag.and_then(|flag| self.get(&variable_of(flag))) {
                value.clone_into(&mut command[at]);
            }
        }
    }

    /// The variables that the server takes beside this command: it refuses one that repeats a flag.
    pub fn beside(&self, command: &[String]) -> Variables {
        let given = as_variables(command);
        let is_free = |(name, _): &&(String, String)| given.0.iter().all(|(flag, _)| flag != name);
        Variables(self.0.iter().filter(is_free).cloned().collect())
    }

    /// The command with the variables that count beside it as further flags, so that it starts the
    /// same server anywhere. Discovery has no effect on a member, and has a password.
    pub fn completed(&self, command: &[String]) -> Vec<String> {
        let as_flag = |(name, value): (String, String)| {
            let flag = super::flag_of_variable(&name)?;
            (!value.is_empty() && !flag.starts_with("discovery"))
                .then(|| format!("--{flag}={value}"))
        };
        command
            .iter()
            .cloned()
            .chain(self.beside(command).0.into_iter().filter_map(as_flag))
            .collect()
    }

    /// Whether one of them stands for a flag, so that the server refuses a completed command.
    pub fn set_any_flag(&self) -> bool {
        self.0.iter().any(|(name, _)| super::flag_of_variable(name).is_some())
    }

    /// Takes the placeholders for certificates out of a command where the server makes its own.
    pub fn allow_auto_tls(&self, command: &mut Vec<String>, placeholder: &str) {
        let all = as_variables(&self.completed(command));
        for side in ["--", "--peer-"] {
            let is_off = |value: &str| matches!(value.to_lowercase().as_str(), "false" | "f" | "0");
            let is_auto =
                all.get(&variable_of(&format!("{side}auto-tls"))).is_some_and(|it| !is_off(it));
            let is_first = |pair: &[String]| {
                pair[0] == format!("{side}cert-file") && pair[1].starts_with(placeholder)
            };
            if let Some(first) = command.windows(2).position(is_first).filter(|_| is_auto) {
                let last = format!("{side}client-cert-auth");
                let count = command[first..].iter().position(|word| *word == last).unwrap_or(0);
                command.drain(first..=first + count);
            }
        }
    }

    /// The variables that a flag of this command overrides with another value.
    pub fn overridden(&self, command: &[String]) -> Vec<(String, String)> {
        let differs = |(name, value): &(String, String)| {
            !DECIDED.contains(&name.as_str()) && self.get(name).is_some_and(|own| own != value)
        };
        as_variables(command).0.into_iter().filter(differs).collect()
    }

    /// The lines of an environment file.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let is_plain = |letter: char| letter.is_alphanumeric() || "/:.,=_-[]".contains(letter);
        self.0.iter().map(move |(name, value)| match value.chars().all(is_plain) {
            true => format!("{name}={value}"),
            false => format!("{name}=\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\"")),
        })
    }

    /// Reads an environment file as systemd does, without its line continuations.
    fn parse(text: &str) -> Variables {
        Variables(read_variables(text))
    }

    /// The server's configuration from a command and these variables.
    pub fn config(&self, flags: &[String]) -> Result<Box<Config>, ConfigError> {
        match super::read(flags, &self.0).mode? {
            Mode::Member(config) => Ok(config),
            _ => Err(ConfigError::CommandLine(
                "the flags after -- do not start a server; see `holdfast server --help`".to_owned(),
            )),
        }
    }
}

/// The configuration with which the unit would start the server; `None` if it has no settings.
pub fn of_unit(path: &Path) -> Result<Option<Box<Config>>, ConfigError> {
    let read = || -> Result<_, Box<dyn Error>> {
        let mut variables = Variables::parse(&read_text(&std::fs::read(path)?)?);
        // Of equal names the server takes the first, and systemd the last.
        variables.0.reverse();
        variables.0.push(("ETCD_DATA_DIR".to_owned(), UNIT_DATA_DIR.to_owned()));
        Ok(variables.config(&[])?)
    };
    let config = path.exists().then(read).transpose();
    config.map_err(|error| {
        ConfigError::Invalid(format!("cannot use the settings in {}: {error}", path.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn unit_has_its_own_directory_unless_its_file_names_another() {
        let unit = include_str!("../../../systemd/holdfast-server.service");
        assert!(unit.contains(&format!("\nEnvironment=ETCD_DATA_DIR={UNIT_DATA_DIR}\n")));
        assert!(unit.contains(&format!("\nEnvironmentFile=-{UNIT_SETTINGS}\n")));
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("settings");
        assert!(of_unit(&path).unwrap().is_none());
        for (text, dir) in [
            ("# ETCD_DATA_DIR=/a\nETCD_NAME=n\n", UNIT_DATA_DIR),
            ("\u{feff}ETCD_DATA_DIR=/a\r\n ETCD_DATA_DIR = \"/b c\"\r\n", "/b c"),
        ] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(of_unit(&path).unwrap().unwrap().data_dir, Path::new(dir));
        }
    }

    #[test]
    fn variables_replace_guesses_and_give_way_to_flags() {
        let given =
            "ETCD_LISTEN_PEER_URLS=p\nETCD_NAME=old\nETCD_INITIAL_CLUSTER=x\nETCD_MAX_WALS=9";
        let variables = Variables::parse(given);
        let mut command =
            words("server --name n --listen-peer-urls q --initial-cluster y --pre-vote");
        variables.correct(&mut command);
        assert_eq!(variables.overridden(&command), [("ETCD_NAME".to_owned(), "n".to_owned())]);
        assert_eq!(variables.beside(&command).lines().collect::<Vec<_>>(), ["ETCD_MAX_WALS=9"]);
        let lines: Vec<String> = as_variables(&command).lines().collect();
        let cluster = "ETCD_INITIAL_CLUSTER=y";
        assert_eq!(
            lines,
            ["ETCD_NAME=n", "ETCD_LISTEN_PEER_URLS=p", cluster, "ETCD_PRE_VOTE=true"]
        );
    }

    #[test]
    fn paths_become_absolute() {
        let here = std::env::current_dir().unwrap().display().to_string();
        let command = with_absolute_paths(words("server --wal-dir=w-dir --data-dir d --name n"));
        assert_eq!(
            command.join(" "),
            format!("server --wal-dir={here}/w-dir --data-dir {here}/d --name n")
        );
    }

    #[test]
    fn printed_command_has_the_variables_but_no_secret_and_no_needless_placeholder() {
        let variables = Variables::parse(
            "ETCD_WAL_DIR=/w\nETCD_PASSWORD=a\nETCD_DISCOVERY_PASSWORD=b\nETCD_PEER_AUTO_TLS=true",
        );
        let client = "server --cert-file /PATH/TO/a --client-cert-auth";
        let mut command =
            words(&format!("{client} --peer-cert-file /PATH/TO/b --peer-client-cert-auth"));
        variables.allow_auto_tls(&mut command, "/PATH/TO/");
        let printed = variables.completed(&command).join(" ");
        assert_eq!(printed, format!("{client} --wal-dir=/w --peer-auto-tls=true"));
    }
}
