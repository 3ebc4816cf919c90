//! The section `hooks:`, for notifications when the cluster is no longer protected, and when it is
//! again.

mod receiver;

pub use receiver::{Format, Receiver};

use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Notifications of failures and recoveries.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HooksConfig {
    /// The webhook. It gets the message by POST.
    pub url: Option<String>,
    /// A file with that URL, if it is a secret.
    pub url_file: Option<PathBuf>,
    /// What the webhook expects.
    #[serde(default)]
    pub format: Format,
    /// A file with PagerDuty's integration key.
    pub routing_key_file: Option<PathBuf>,
    /// A file with headers for the webhook, one `Name: value` per line. It is read again for each
    /// request.
    pub headers_file: Option<PathBuf>,
    /// The only certificate authority that is trusted for an https URL, PEM; left out: the
    /// system's.
    pub ca_file: Option<PathBuf>,
    /// A program and its arguments, run without a shell. It gets the JSON on standard input.
    pub command: Option<Command>,
    /// The time limit for one attempt.
    #[serde(default = "timeout", with = "holdfast_policies::duration")]
    pub timeout: Duration,
    /// How many backups must fail in a row before a notification.
    #[serde(default = "after_failures")]
    pub after_failures: u32,
    /// Set: hooks are told when a namespace, a definition, or this many objects are deleted.
    pub deletions: Option<u32>,
    /// Replaces the network in simulations; `None`: this machine's sockets.
    #[serde(skip)]
    pub network: Option<std::sync::Arc<dyn holdfast_api::client::Network>>,
    /// Further webhooks.
    #[serde(default, deserialize_with = "super::values::or_default")]
    pub receivers: Vec<Receiver>,
    /// A URL that is called again and again while the cluster is protected.
    heartbeat: Option<Heartbeat>,
    /// The time between two heartbeats, and two calls of a receiver that needs repetition.
    #[serde(default = "interval", with = "holdfast_policies::duration")]
    pub interval: Duration,
}

/// The section `heartbeat:`.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Heartbeat {
    url: Option<String>,
    url_file: Option<PathBuf>,
    headers_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
}

/// A program and its arguments: a list, or the program's path alone.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(untagged, expecting = "a program's path, or a list: [/usr/local/bin/page, --team, ops]")]
pub enum Command {
    /// Without arguments.
    Program(PathBuf),
    /// With arguments.
    List(Vec<String>),
}

fn timeout() -> Duration {
    Duration::from_secs(10)
}

fn interval() -> Duration {
    Duration::from_secs(60)
}

fn after_failures() -> u32 {
    1
}

impl Command {
    /// The program, and its arguments.
    pub fn parts(&self) -> (PathBuf, &[String]) {
        match self {
            Command::Program(program) => (program.clone(), &[]),
            Command::List(list) => match list.split_first() {
                Some((program, arguments)) => (program.into(), arguments),
                None => (PathBuf::new(), &[]),
            },
        }
    }

    /// A name without a slash is looked up in PATH. Other relative paths are resolved against
    /// `directory`.
    fn resolve(&mut self, directory: &Path) {
        let (program, arguments) = self.parts();
        if program.components().count() > 1 {
            let program = directory.join(program);
            *self = match program.to_str() {
                Some(text) if !arguments.is_empty() => {
                    Command::List([&[text.to_owned()], arguments].concat())
                }
                _ => Command::Program(program),
            };
        }
    }
}

impl HooksConfig {
    /// The webhook at the top of the section, whether or not it has a URL.
    fn top(&self) -> Receiver {
        Receiver {
            name: Some("webhook".to_owned()),
            format: self.format,
            url: self.url.clone(),
            url_file: self.url_file.clone(),
            routing_key_file: self.routing_key_file.clone(),
            headers_file: self.headers_file.clone(),
            ca_file: self.ca_file.clone(),
        }
    }

    /// All webhooks, without the heartbeat.
    pub fn webhooks(&self) -> Vec<Receiver> {
        Some(self.top())
            .filter(Receiver::has_url)
            .into_iter()
            .chain(self.receivers.clone())
            .collect()
    }

    /// The heartbeat, as a receiver.
    pub fn heartbeat(&self) -> Option<Receiver> {
        let Heartbeat { url, url_file, headers_file, ca_file } = self.heartbeat.clone()?;
        Some(Receiver {
            format: Format::Heartbeat,
            url,
            url_file,
            headers_file,
            ca_file,
            ..Receiver::default()
        })
    }

    fn names(&self) -> Vec<String> {
        let receivers = self.webhooks().into_iter().chain(self.heartbeat());
        let command = self.command.as_ref().map(|_| "command".to_owned());
        receivers.map(|one| one.name().to_owned()).chain(command).collect()
    }

    /// Whether a hook has this name.
    pub fn has(&self, name: &str) -> bool {
        self.names().iter().any(|own| own == name)
    }

    fn check_receivers(&self) -> Result<(), (&'static str, String)> {
        let (top, names) = (self.top(), self.names());
        if names.is_empty() {
            return Err(("hooks", "give a url, a command, receivers or a heartbeat".to_owned()));
        }
        if top.has_url() {
            top.check().map_err(|reason| ("hooks.url", reason))?;
        } else if top.files().next().is_some() || top.format != Format::Holdfast {
            let reason =
                "headersFile and caFile need a url beside them, as do format and routingKeyFile";
            return Err(("hooks.headersFile", reason.to_owned()));
        }
        for (number, one) in (1..).zip(&self.receivers) {
            let place = |reason| format!("number {number} ({}): {reason}", one.name());
            one.check().map_err(|reason| ("hooks.receivers", place(reason)))?;
        }
        self.heartbeat()
            .map_or(Ok(()), |one| one.check())
            .map_err(|reason| ("hooks.heartbeat", reason))?;
        if self.receivers.len() > 16 {
            return Err(("hooks.receivers", "at most 16".to_owned()));
        }
        match (1..names.len()).find(|at| names[..*at].contains(&names[*at])) {
            Some(at) => Err((
                "hooks.receivers",
                format!("two hooks are called {}; give each a name", names[at]),
            )),
            None => Ok(()),
        }
    }

    /// Checks contradictions and limits; gives the field and the reason.
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        let wrong = |field, reason: &str| Err((field, reason.to_owned()));
        self.check_receivers()?;
        if !(1..=86_400).contains(&self.interval.as_secs()) {
            return wrong("hooks.interval", "from 1s to 1d");
        }
        if let Some(command) = &self.command {
            let (program, arguments) = command.parts();
            if program.as_os_str().is_empty() {
                return wrong("hooks.command", "name a program");
            }
            let text = program.to_string_lossy();
            if arguments.is_empty() && text.contains(' ') && !program.exists() {
                let list = text.split_whitespace().collect::<Vec<_>>().join(", ");
                return wrong("hooks.command", &format!("write arguments as a list: [{list}]"));
            }
        }
        if !(Duration::from_secs(1)..=Duration::from_secs(300)).contains(&self.timeout) {
            return wrong("hooks.timeout", "from 1s to 5m");
        }
        if self.after_failures == 0 {
            return wrong("hooks.afterFailures", "at least 1");
        }
        Ok(())
    }

    /// The files with URLs, keys, headers and certificate authorities.
    pub(super) fn files(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        let mut paths = vec![
            &mut self.url_file,
            &mut self.routing_key_file,
            &mut self.headers_file,
            &mut self.ca_file,
        ];
        for one in &mut self.receivers {
            paths.extend([
                &mut one.url_file,
                &mut one.routing_key_file,
                &mut one.headers_file,
                &mut one.ca_file,
            ]);
        }
        if let Some(one) = &mut self.heartbeat {
            paths.extend([&mut one.url_file, &mut one.headers_file, &mut one.ca_file]);
        }
        paths.into_iter().flatten()
    }

    pub(super) fn resolve(&mut self, directory: &Path) {
        for path in self.files() {
            *path = directory.join(&*path);
        }
        if let Some(command) = &mut self.command {
            command.resolve(directory);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Config, ConfigError};
    use super::*;

    fn parse(hooks: &str) -> Result<HooksConfig, ConfigError> {
        let text = format!(
            "etcd: {{endpoints: ['http://127.0.0.1:2379']}}\nvault: {{url: /v, encryptionConfig: e}}\n\
             stateDirectory: s\nhooks: {hooks}\n"
        );
        Config::parse(&text, Path::new("/etc/holdfast/agent.yaml"))
            .map(|config| config.hooks.unwrap())
    }

    #[test]
    fn a_command_is_a_program_or_a_list_but_no_shell_line() {
        for (given, program, arguments) in [
            ("page", "page", &[][..]),
            ("[page, --text, 'a b']", "page", &["--text", "a b"]),
            ("./page", "/etc/holdfast/./page", &[]),
            ("[bin/page, x]", "/etc/holdfast/bin/page", &["x"]),
            ("/opt/page", "/opt/page", &[]),
        ] {
            let command = parse(&format!("{{command: {given}}}")).unwrap().command.unwrap();
            assert_eq!(command.parts().0, Path::new(program));
            assert_eq!(command.parts().1, arguments);
        }
        let error = parse("{command: /usr/bin/notify --team ops}").unwrap_err().to_string();
        assert!(error.contains("[/usr/bin/notify, --team, ops]"), "{error}");
    }

    #[test]
    fn a_mistake_in_hooks_names_the_field() {
        for (hooks, names) in [
            ("{}", "hooks"),
            ("{url: hooks.example.com}", "hooks.url"),
            ("{command: x, headersFile: h}", "hooks.headersFile"),
            ("{command: []}", "hooks.command"),
            ("{command: x, timeout: 0s}", "hooks.timeout"),
            ("{command: x, afterFailures: 0}", "hooks.afterFailures"),
        ] {
            match parse(hooks) {
                Err(ConfigError::Contradiction { field, .. }) if field == names => {}
                other => panic!("{hooks}: {other:?}"),
            }
        }
        let hooks = parse("{url: 'https://h/x', headersFile: h, caFile: /ca}").unwrap();
        assert_eq!(hooks.headers_file.as_deref(), Some(Path::new("/etc/holdfast/h")));
        assert_eq!((hooks.timeout, hooks.after_failures), (Duration::from_secs(10), 1));
    }
}
