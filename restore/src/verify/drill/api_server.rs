//! The last step of a drill: a real kube-apiserver serves the restored member.
//!
//! It calls the webhooks and aggregated APIs of the backup by itself, so it runs only in a network
//! namespace with nothing but loopback. The program starts itself again for that (`probe.rs`). The
//! member's socket is a file, which can be reached from there.

mod namespace;
mod probe;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use holdfast_kube::encryption::{Key, keys_in};
use holdfast_vault::access::sha256;
use serde::Serialize;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use zeroize::Zeroizing;

use super::DrillError;
use crate::node::server::{ServerProgram, VERSION_TIMEOUT, program_path, tail};
use crate::support::text;
pub use probe::run_probe_if_requested;
use probe::{Answers, Job, Outcome};

/// A kube-apiserver binary that can be started.
pub(super) struct ApiServerProgram {
    file: PathBuf,
    version: String,
}

/// What the API server must serve, as the drill has decoded it.
#[derive(Debug, Clone, Default)]
pub(super) struct Expected {
    pub(super) pods: u64,
    pub(super) secrets: u64,
    pub(super) secret: Option<KnownSecret>,
}

/// A Secret whose name and namespace can stand in a URL.
#[derive(Debug, Clone)]
pub(super) struct KnownSecret {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) digest: [u8; 32],
    pub(super) is_encrypted: bool,
}

/// What a kube-apiserver has served in a drill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Served {
    /// Its version.
    pub version: String,
    /// The pods that it listed.
    pub pods: u64,
    /// The Secrets that it listed, for which it decrypts each.
    pub secrets: u64,
    /// The Secret whose data was compared, as `namespace/name`.
    pub secret_read: Option<String>,
}

/// Why it has not served.
pub(super) enum NotServed {
    /// No network namespace can be made, so it was not started.
    NoNamespace(String),
    Failed(String),
}

impl ApiServerProgram {
    /// Runs the binary with `--version`, which opens no connection.
    pub(super) async fn find(file: &Path) -> Result<ApiServerProgram, DrillError> {
        let unfit = |reason: String| DrillError::ApiServer { program: file.to_owned(), reason };
        let file = program_path(file)?;
        let mut command = bare_command(&file);
        command.arg("--version").stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(VERSION_TIMEOUT, command.output()).await;
        let output = output.map_err(|_| unfit("--version does not end".to_owned()))?;
        let output = output.map_err(|error| unfit(error.to_string()))?;
        let printed = String::from_iter(String::from_utf8_lossy(&output.stdout).chars().take(80));
        match printed.trim().strip_prefix("Kubernetes ") {
            Some(version) => Ok(ApiServerProgram { file, version: version.to_owned() }),
            None => Err(unfit(format!("--version prints {printed:?}"))),
        }
    }

    /// Starts it on the member in `sandbox`, for the keys under `prefix`. Dropping the future ends
    /// it.
    pub(super) async fn serve(
        &self,
        sandbox: &Path,
        (prefix, expected): (&str, &Expected),
        configuration: Zeroizing<Vec<u8>>,
        deadline: Duration,
    ) -> Result<Served, NotServed> {
        let job = Job {
            program: self.file.clone(),
            prefix: prefix.to_owned(),
            configuration_bytes: configuration.len(),
            secret: expected.secret.as_ref().map(|it| (it.namespace.clone(), it.name.clone())),
            deadline,
        };
        let outcome = run_probe(sandbox, &job, &configuration).await;
        let failed = |why| NotServed::Failed(format!("kube-apiserver {}: {why}", self.version));
        let answers = match outcome.map_err(|error| failed(error.to_string()))? {
            Outcome::NoNamespace(reason) => return Err(NotServed::NoNamespace(reason)),
            Outcome::Failed(reason) => return Err(failed(reason)),
            Outcome::Served(answers) => answers,
        };
        expected.compare(&answers).map_err(failed)?;
        Ok(Served {
            version: self.version.clone(),
            pods: answers.pods,
            secrets: answers.secrets,
            secret_read: job.secret.map(|(namespace, name)| format!("{namespace}/{name}")),
        })
    }
}

/// The end of the API server's log. It quotes a configuration that it refuses.
pub(super) fn log_tail(sandbox: &Path, configuration: &[u8]) -> String {
    without_secrets(&Zeroizing::new(tail(&sandbox.join(probe::LOG))), &keys_in(configuration))
}

/// Also hides a part of a secret, since the log is cut anywhere.
fn without_secrets(log: &str, keys: &[Key]) -> String {
    let is_outside = |it: char| !it.is_ascii_alphanumeric() && !"+/".contains(it);
    let hide = |part: &str| {
        let word = part.trim_end_matches(is_outside);
        match word.len() >= 8 && keys.iter().any(|it| it.secret().contains(word)) {
            true => ["***", &part[word.len()..]].concat(),
            false => part.to_owned(),
        }
    };
    log.split_inclusive(is_outside).map(hide).collect()
}

/// A command without our environment, which can have a store's credentials.
fn bare_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command
}

async fn run_probe(sandbox: &Path, job: &Job, configuration: &[u8]) -> std::io::Result<Outcome> {
    let mut command = bare_command(ServerProgram::bundled().file());
    command.arg(probe::COMMAND).arg(serde_json::to_string(job)?).current_dir(sandbox);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
    let mut child = command.spawn()?;
    // The probe runs only while this is open.
    let mut input = child.stdin.take();
    if let Some(input) = &mut input {
        // It does not read if it gets no namespace; its output tells.
        let _ = input.write_all(configuration).await;
    }
    let output = child.wait_with_output().await?;
    serde_json::from_slice(&output.stdout).map_err(|_| {
        std::io::Error::other(format!("the process that asks it ended with {}", output.status))
    })
}

impl Expected {
    fn compare(&self, answers: &Answers) -> Result<(), String> {
        let counts = [("pod", answers.pods, self.pods), ("Secret", answers.secrets, self.secrets)];
        if let Some((kind, listed, decoded)) = counts.into_iter().find(|it| it.1 != it.2) {
            let listed = text::count(listed, kind);
            return Err(format!("it lists {listed}, but the backup has {decoded}"));
        }
        match &self.secret {
            Some(KnownSecret { namespace, name, digest, .. })
                if answers.digest != Some(*digest) =>
            {
                Err(format!("its Secret {namespace}/{name} has other data than the backup's"))
            }
            _ => Ok(()),
        }
    }
}

/// A digest of the data of a Secret.
pub(super) fn data_digest(secret: &Value) -> [u8; 32] {
    let entries = secret["data"].as_object().into_iter().flatten();
    // An empty value is served as "" or as null.
    let sorted = BTreeMap::from_iter(entries.map(|(key, it)| (key, it.as_str().unwrap_or(""))));
    sha256(&Zeroizing::new(serde_json::to_vec(&sorted).unwrap_or_default()))
}

impl fmt::Display for Served {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (pods, secrets) = (text::count(self.pods, "pod"), text::count(self.secrets, "Secret"));
        write!(f, "kube-apiserver {} lists {pods} and {secrets}", self.version)?;
        self.secret_read.iter().try_for_each(|name| write!(f, ", and reads the Secret {name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_log_shows_no_secret() {
        let keys =
            keys_in(b"resources: [{providers: [{aesgcm: {keys: [{secret: G/Ct+182TadS3ou=}]}}]}]");
        let log = r#"182TadS3ou= failed: {\"Secret\":\"G/Ct+182TadS3ou=\"}"#;
        assert_eq!(without_secrets(log, &keys), r#"***= failed: {\"Secret\":\"***=\"}"#);
    }

    #[test]
    fn other_counts_and_other_data_than_the_decoded_ones_fail() {
        let of = |value: &str| data_digest(&json!({"data": {"password": value}}));
        let (namespace, name) = ("shop".to_owned(), "db".to_owned());
        let secret = KnownSecret { namespace, name, digest: of("YQ=="), is_encrypted: true };
        let expected = Expected { pods: 3, secrets: 1, secret: Some(secret) };
        let judge = |pods, secrets, digest| expected.compare(&Answers { pods, secrets, digest });
        assert_eq!(judge(3, 1, Some(of("YQ=="))), Ok(()));
        assert_eq!(judge(2, 1, None).unwrap_err(), "it lists 2 pods, but the backup has 3");
        assert!(judge(3, 2, Some(of("YQ=="))).unwrap_err().contains("2 Secrets"));
        assert!(judge(3, 1, Some(of("Yg=="))).unwrap_err().contains("shop/db has other data"));
        assert!(judge(3, 1, None).is_err());
    }
}
