//! A vault in a folder, with backups by the agent.

use crate::Setup;
use crate::cluster::{Cluster, MEMBER, PEER_URL};
use crate::figures::{Result, Stored};
use crate::process::{Beside, Run, measure, measure_beside};
use base64::Engine;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A vault.
pub(crate) struct Vault {
    folder: PathBuf,
    holdfast: PathBuf,
}

/// The measurements of a backup.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backup {
    pub(crate) run: Run,
    /// What it added to the store.
    pub(crate) added: Stored,
}

/// The agent's log line about a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LoggedBackup {
    /// Bytes received from the member.
    pub(crate) received_bytes: u64,
    /// Whether it read the whole database.
    pub(crate) whole: bool,
}

impl Vault {
    /// Creates a vault for the cluster.
    pub(crate) fn create(setup: &Setup, name: &str, cluster: &Cluster) -> Result<Vault> {
        Vault::of(setup, name, &cluster.etcd().endpoint(), "1d")
    }

    /// Creates a vault for the member at `endpoint`. `whole_reading`: the interval after which the
    /// agent reads the whole database instead of the changes.
    pub(crate) fn of(
        setup: &Setup,
        name: &str,
        endpoint: &str,
        whole_reading: &str,
    ) -> Result<Vault> {
        let vault = Vault { folder: setup.dir.join(name), holdfast: setup.holdfast.clone() };
        std::fs::create_dir_all(vault.folder.join("state"))?;
        std::fs::write(vault.folder.join("keys.yaml"), keys()?)?;
        let agent = format!(
            "etcd:\n  endpoints: [\"{endpoint}\"]\n  wholeReading: {whole_reading}\nvault:\n  \
             url: {}\n  encryptionConfig: keys.yaml\nstateDirectory: state\ndrill: null\nlog:\n  level: info\n",
            vault.url()
        );
        std::fs::write(vault.folder.join("agent.yaml"), agent)?;
        vault.run("init", &["vault", "init", &vault.url(), "--config", "agent.yaml"])?;
        Ok(vault)
    }

    /// Starts the agent as a daemon with the revision log and without a schedule.
    pub(crate) fn start_logging(&self) -> Result<tokio::process::Child> {
        self.start_logging_with("")
    }

    /// The same, with more lines in its configuration.
    pub(crate) fn start_logging_with(&self, more: &str) -> Result<tokio::process::Child> {
        let config = std::fs::read_to_string(self.folder.join("agent.yaml"))?;
        std::fs::write(
            self.folder.join("daemon.yaml"),
            config + "revisionLog:\nschedule:\n  rounds: '@yearly'\n" + more,
        )?;
        let mut command = tokio::process::Command::new(&self.holdfast);
        command.args(["agent", "--config", "daemon.yaml"]).current_dir(&self.folder);
        Ok(command
            .stderr(std::fs::File::create(self.folder.join("daemon.log"))?)
            .kill_on_drop(true)
            .spawn()?)
    }

    /// How many lines of that daemon's log contain `text`.
    pub(crate) fn logged(&self, text: &str) -> usize {
        std::fs::read_to_string(self.folder.join("daemon.log"))
            .unwrap_or_default()
            .matches(text)
            .count()
    }

    /// Has that daemon run a backup, and measures it.
    pub(crate) fn backup_of(&self, daemon: u32) -> Result<Beside> {
        let mut command = Command::new(&self.holdfast);
        command.args(["agent", "--config", "daemon.yaml", "--once"]).current_dir(&self.folder);
        Ok(measure_beside(&mut command, &self.folder.join("agent.log"), daemon)?.1)
    }

    /// Runs one backup.
    pub(crate) fn backup(&self) -> Result<Backup> {
        let before = self.stored()?;
        let run = self.run("agent", &["agent", "--config", "agent.yaml", "--once"])?;
        Ok(Backup { run, added: self.stored()?.since(before) })
    }

    /// Packs the log at once. An agent would wait until it is old enough.
    pub(crate) fn pack(&self) -> Result<()> {
        self.run("pack", &["vault", "pack", "--yes", "--config", "agent.yaml"]).map(drop)
    }

    /// Runs one backup and also measures the member. Returns the agent's log line, too.
    pub(crate) fn backup_beside(&self, member: u32) -> Result<(Backup, Beside, LoggedBackup)> {
        let before = self.stored()?;
        let mut command = Command::new(&self.holdfast);
        command.args(["agent", "--config", "agent.yaml", "--once"]).current_dir(&self.folder);
        let log = self.folder.join("agent.log");
        let (run, beside) = measure_beside(&mut command, &log, member)?;
        let backup = Backup { run, added: self.stored()?.since(before) };
        let logged = LoggedBackup::of(&std::fs::read_to_string(&log)?);
        Ok((backup, beside, logged.ok_or("the agent's log reports no backup")?))
    }

    /// Restores the newest snapshot without a revision bump, verified to L2; with `hash`, HashKV is
    /// verified too.
    pub(crate) fn restore(&self, data_dir: &Path, hash: bool) -> Result<Run> {
        let (url, data_dir) = (self.url(), data_dir.to_string_lossy());
        let mut arguments = vec![
            "restore",
            "--from",
            &url,
            "--keys",
            "keys.yaml",
            "--name",
            MEMBER,
            "--data-dir",
            &data_dir,
            "--peer-url",
            PEER_URL,
            "--bump",
            "none",
        ];
        if !hash {
            arguments.push("--skip-hash");
        }
        self.run("restore", &arguments)
    }

    /// Removes the vault.
    pub(crate) fn remove(self) -> Result<()> {
        Ok(std::fs::remove_dir_all(self.folder)?)
    }

    /// The number and the size of its objects.
    pub(crate) fn stored(&self) -> Result<Stored> {
        Stored::of(&self.folder.join("store"))
    }

    /// A path in its folder, which has the store, the keys and the logs.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// The holdfast binary, to be run in that folder.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.holdfast);
        command.args(arguments).current_dir(&self.folder);
        command
    }

    fn url(&self) -> String {
        format!("file://{}", self.folder.join("store").display())
    }

    /// Runs the holdfast binary in the vault's folder.
    fn run(&self, verb: &str, arguments: &[&str]) -> Result<Run> {
        measure(&mut self.command(arguments), &self.folder.join(format!("{verb}.log")))
    }
}

impl LoggedBackup {
    fn of(log: &str) -> Option<LoggedBackup> {
        let line = log.lines().find(|line| line.contains("Round complete."))?;
        let field = |name: &str| {
            line.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
        };
        let received_bytes = field("received_bytes")?.parse().ok()?;
        Some(LoggedBackup { received_bytes, whole: field("whole")? == "true" })
    }
}

/// An EncryptionConfiguration with a new random key.
fn keys() -> Result<String> {
    let mut key = [0; 32];
    getrandom::fill(&mut key).map_err(|error| error.to_string())?;
    let key = base64::engine::general_purpose::STANDARD.encode(key);
    Ok(format!(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n\
         - resources: [\"*.*\"]\n  providers:\n  - aesgcm:\n      keys:\n      - name: bench\n        secret: {key}\n"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_line_of_a_backup_is_parsed() {
        let log = "12:00 INFO something else received_bytes=1\n\
                   12:01 INFO Round complete. snapshot=3 received_bytes=27 whole=false\n";
        assert_eq!(LoggedBackup::of(log), Some(LoggedBackup { received_bytes: 27, whole: false }));
        assert_eq!(LoggedBackup::of("12:00 INFO nothing\n"), None);
    }
}
