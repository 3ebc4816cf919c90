//! A vault with its keys and the agent's configuration. All work on it is done by running the
//! holdfast binary, as an operator does.
//!
//! All output of the binary is recorded, with logs at the level `trace`, so that a test can check
//! that it contains no secret.

use crate::etcd::Etcd;
use crate::holdfast;
use crate::pki::Pki;
use crate::s3::S3;
use base64::Engine;
use serde_json::Value;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Mutex;
use tempfile::TempDir;

/// A vault, its keys, the agent's configuration.
pub struct Site {
    folder: TempDir,
    url: String,
    environment: Vec<(&'static str, String)>,
    transcript: Mutex<String>,
}

/// The output of one run of the binary.
#[derive(Debug)]
pub struct CommandOutput {
    /// Standard output.
    pub out: String,
    /// Standard error: messages and logs.
    pub err: String,
    /// Whether the exit code was 0.
    pub succeeded: bool,
    /// The exit code.
    pub code: i32,
}

/// A provider of an EncryptionConfiguration.
#[derive(Debug, Clone)]
pub enum Provider {
    /// Kind (`aesgcm`, `aescbc`, `secretbox`), and its keys: name, byte that fills the 32 bytes.
    Local(&'static str, Vec<(&'static str, u8)>),
    /// Name and endpoint of a KMS v2 plugin.
    Kms(&'static str, String),
    /// No encryption.
    Identity,
}

/// The credentials that the agent uses for a cluster.
#[derive(Clone, Copy, Default)]
pub struct Login<'a> {
    /// User and password.
    pub user: Option<(&'a str, &'a str)>,
    /// TLS with a client certificate of this authority.
    pub pki: Option<&'a Pki>,
}

impl Site {
    /// A vault in a temporary folder.
    ///
    /// # Panics
    /// The folder cannot be created.
    pub fn on_disk() -> Site {
        let folder = TempDir::new().expect("a folder for a vault");
        let url = format!("file://{}", folder.path().join("vault").display());
        Site::at(folder, url, Vec::new())
    }

    /// A vault in a bucket. `place`: the bucket and a prefix.
    ///
    /// # Panics
    /// The folder for the configuration cannot be created.
    pub fn on_s3(s3: &S3, place: &str) -> Site {
        Site::in_store(&format!("s3://{place}"), s3.environment().to_vec())
    }

    /// A vault at any address, with the variables that its store needs.
    ///
    /// # Panics
    /// The folder for the configuration cannot be created.
    pub fn in_store(url: &str, environment: Vec<(&'static str, String)>) -> Site {
        Site::at(TempDir::new().expect("a folder for a configuration"), url.to_owned(), environment)
    }

    /// Shortens the `Timings` of this site's agents and of its neighbours', for a test that waits
    /// for an outage's alarm, a handover, or what another process has stored.
    #[must_use]
    pub fn with_short_timings(mut self) -> Site {
        self.environment.push(("HOLDFAST_TEST_TIMINGS", "short".to_owned()));
        self
    }

    /// Another machine with the same vault and the same configuration.
    ///
    /// # Panics
    /// The agent is not configured.
    pub fn neighbour(&self) -> Site {
        let other = Site::in_store(&self.url, self.environment.clone());
        std::fs::copy(self.path("agent.yaml"), other.path("agent.yaml")).expect("a configuration");
        other
    }

    fn at(folder: TempDir, url: String, environment: Vec<(&'static str, String)>) -> Site {
        let site = Site { folder, url, environment, transcript: Mutex::new(String::new()) };
        site.write_keys(&[Provider::aesgcm()]);
        site
    }

    /// Writes a program into the site's folder, and returns its path.
    pub fn script(&self, name: &str, text: &str) -> String {
        // A file that this process has open for writing cannot be run while another test forks.
        let (draft, path) = (self.path("script"), self.path(name));
        std::fs::write(&draft, text).expect("the folder is ours");
        let mut install = std::process::Command::new("install");
        holdfast_peers::run(install.arg(draft).arg(&path));
        path.display().to_string()
    }

    /// The vault's address.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// A path in the site's own folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The key file.
    pub fn keys(&self) -> PathBuf {
        self.path("keys.yaml")
    }

    /// Replaces the key file.
    ///
    /// # Panics
    /// It cannot be written.
    pub fn write_keys(&self, providers: &[Provider]) {
        let text = encryption_config(providers);
        std::fs::write(self.keys(), text).expect("the folder is ours");
        let private = std::os::unix::fs::PermissionsExt::from_mode(0o600);
        std::fs::set_permissions(self.keys(), private).expect("the file is ours");
    }

    /// Writes the agent's configuration for a cluster.
    ///
    /// # Panics
    /// It cannot be written.
    pub fn configure_agent(&self, etcd: &Etcd, login: Login<'_>) {
        let mut text = format!("etcd:\n  endpoints: [\"{}\"]\n", etcd.endpoint());
        if let Some((user, password)) = login.user {
            std::fs::write(self.path("password"), password).expect("the folder is ours");
            let _ = write!(text, "  user: {user}\n  passwordFile: password\n");
        }
        if let Some(pki) = login.pki {
            let (ca, pair) = (pki.ca(), pki.client("root"));
            let files = [("caFile", ca), ("certFile", pair.cert), ("keyFile", pair.key)];
            for (field, path) in files {
                let _ = writeln!(text, "  {field}: {}", path.display());
            }
        }
        let _ = write!(
            text,
            "vault:\n  url: {}\n  encryptionConfig: keys.yaml\nstateDirectory: state\n\
             retention:\n  last: 100\nlog:\n  level: trace\n",
            self.url
        );
        std::fs::create_dir_all(self.path("state")).expect("the folder is ours");
        std::fs::write(self.path("agent.yaml"), text).expect("the folder is ours");
    }

    /// Creates the vault and returns what that printed.
    ///
    /// # Panics
    /// The command fails.
    pub async fn init(&self) -> String {
        let keys = text(&self.keys());
        self.succeed(&["vault", "init", &self.url, "--keys", &keys]).await.out
    }

    /// Runs one backup of the agent.
    ///
    /// # Panics
    /// The command fails.
    pub async fn back_up(&self) -> CommandOutput {
        self.succeed(&["agent", "--once", "--config", &text(&self.path("agent.yaml"))]).await
    }

    /// Runs one backup whose snapshot falls short by a caveat with these words.
    ///
    /// # Panics
    /// The command ends otherwise.
    pub async fn back_up_short(&self, words: &str) -> CommandOutput {
        let output =
            self.run(&["agent", "--once", "--config", &text(&self.path("agent.yaml"))]).await;
        let is_named = |line: &str| line.starts_with("WARNING: ") && line.contains(words);
        let is_short = output.code == 3 && output.err.lines().any(is_named);
        assert!(is_short, "exit code {}:\n{}{}", output.code, output.out, tail(&output.err));
        output
    }

    /// The vault's snapshots, oldest first.
    ///
    /// # Panics
    /// The command fails, or does not print JSON.
    pub async fn snapshots(&self) -> Vec<Value> {
        let output = self.succeed(&self.on_vault(&["snapshots", "-o", "json"])).await;
        let list: Value = serde_json::from_str(&output.out).expect("JSON");
        let mut list = list.as_array().expect("a list").clone();
        list.sort_by_key(|entry| entry["number"].as_u64());
        list
    }

    /// Restores the latest snapshot for a version of etcd into a new data directory of the member
    /// `default`. `more`: further arguments.
    ///
    /// # Panics
    /// The command fails.
    pub async fn restore(&self, name: &str, target: &str, more: &[&str]) -> PathBuf {
        let data_dir = self.path(name);
        let to = text(&data_dir);
        let target = holdfast_peers::storage_version(target);
        let fixed = ["restore", "--name", "copy", "--data-dir", &to, "--target", target];
        let url = ["--peer-url", "http://127.0.0.1:2380"];
        let own = if more.contains(&"--peer-url") { &[][..] } else { &url[..] };
        self.succeed(&self.on_vault(&[&fixed[..], own, more].concat())).await;
        data_dir
    }

    /// Exports the latest snapshot as a plain etcd snapshot file, with its revision.
    ///
    /// # Panics
    /// The command fails.
    pub async fn export(&self, name: &str) -> PathBuf {
        let file = self.path(name);
        self.succeed(&self.on_vault(&["vault", "export", "--bump=none", "--to", &text(&file)]))
            .await;
        file
    }

    /// `args` with the options for the vault's address and keys.
    pub fn on_vault(&self, args: &[&str]) -> Vec<String> {
        let mut line: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        line.extend(["--from".to_owned(), self.url.clone()]);
        line.extend(["--keys".to_owned(), text(&self.keys())]);
        line
    }

    /// The binary, with the store's credentials in its environment and the log level `trace`.
    pub fn command(&self, args: &[impl AsRef<str>]) -> std::process::Command {
        self.command_of(&holdfast_peers::holdfast(), args)
    }

    /// Replaces the variables that its commands get.
    pub fn set_environment(&mut self, variables: &[(&'static str, String)]) {
        self.environment = variables.to_vec();
    }

    /// Adds a variable to those.
    pub fn add_variable(&mut self, name: &'static str, value: &str) {
        self.environment.push((name, value.to_owned()));
    }

    /// Like [`Site::command`], with the binary of another version.
    pub fn command_of(&self, program: &Path, args: &[impl AsRef<str>]) -> std::process::Command {
        let args: Vec<&str> = args.iter().map(AsRef::as_ref).collect();
        let mut command = holdfast::command_of(program, &args);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.env("HOLDFAST_LOG", "trace");
        command
    }

    /// Runs the binary. Its output is a pipe, so it must contain no terminal colours: colour codes
    /// would stand between a log field's name and its value, and searches would miss it.
    ///
    /// # Panics
    /// It crashes, or prints colour codes.
    pub async fn run(&self, args: &[impl AsRef<str>]) -> CommandOutput {
        let command = self.command(args);
        let line = format!("{command:?}");
        let output = tokio::process::Command::from(command).output().await;
        let Output { status, stdout, stderr } = output.unwrap_or_else(|e| panic!("{line}: {e}"));
        let out = String::from_utf8_lossy(&stdout).into_owned();
        let err = String::from_utf8_lossy(&stderr).into_owned();
        self.record_output(&format!("{out}\n{err}\n"));
        let crashed = status.code().is_none() || err.contains("panicked at");
        assert!(!crashed, "{line}: {status}\n{out}{}", tail(&err));
        let coloured = out.contains('\u{1b}') || err.contains('\u{1b}');
        assert!(!coloured, "{line}: terminal colours in a pipe\n{out}{}", tail(&err));
        CommandOutput { out, err, succeeded: status.success(), code: status.code().unwrap_or(-1) }
    }

    /// Runs the binary and expects success.
    ///
    /// # Panics
    /// It fails; with its output.
    pub async fn succeed(&self, args: &[impl AsRef<str>]) -> CommandOutput {
        let output = self.run(args).await;
        let line: Vec<&str> = args.iter().map(AsRef::as_ref).collect();
        assert!(
            output.succeeded,
            "holdfast {}:\n{}{}",
            line.join(" "),
            output.out,
            tail(&output.err)
        );
        output
    }

    /// Runs the binary, expects an error, and returns its error message, which begins with
    /// `holdfast: ` on standard error. A refusal begins with the warnings that are its cause.
    ///
    /// # Panics
    /// It succeeds, or prints no error message.
    pub async fn refuse(&self, args: &[impl AsRef<str>]) -> String {
        let output = self.run(args).await;
        let line: Vec<&str> = args.iter().map(AsRef::as_ref).collect();
        assert!(!output.succeeded, "holdfast {} succeeded:\n{}", line.join(" "), output.out);
        let lines: Vec<&str> = output.err.lines().collect();
        let found = lines.iter().rposition(|line| line.starts_with("holdfast: "));
        let at =
            found.unwrap_or_else(|| panic!("no message:\n{}{}", output.out, tail(&output.err)));
        let warnings = lines[..at].iter().filter(|line| line.starts_with("WARNING: "));
        let causes = warnings.filter(|_| lines[at].ends_with("To go on anyway:"));
        Vec::from_iter(causes.chain(&lines[at..]).copied()).join("\n")
    }

    /// Records the output of a process that a test started by itself.
    pub fn record_output(&self, output: &str) {
        self.transcript.lock().expect("no panic while it is held").push_str(output);
    }

    /// Checks that the recorded output contains none of these secrets, in plain text, hex, base64
    /// or as a list of bytes.
    ///
    /// # Panics
    /// It contains one; or it has no lines of the levels `trace` and `debug`.
    pub fn assert_not_printed(&self, secrets: &[&[u8]]) {
        let transcript = self.transcript.lock().expect("no panic while it is held");
        for level in ["TRACE", "DEBUG"] {
            assert!(transcript.contains(level), "the log has no {level} line: nothing was checked");
        }
        for secret in secrets {
            for form in forms(secret) {
                let Some(at) = transcript.find(&form) else { continue };
                let start = transcript[..at].rfind('\n').map_or(0, |end| end + 1);
                let line = transcript[start..].lines().next().unwrap_or_default();
                panic!("a secret of {} bytes was printed: {line}", secret.len());
            }
        }
    }
}

impl Provider {
    /// The default provider: one AES-GCM key.
    pub fn aesgcm() -> Provider {
        Provider::Local("aesgcm", vec![("first", 0x11)])
    }

    /// The 32 bytes of the key for `fill`.
    pub fn secret(fill: u8) -> [u8; 32] {
        // Different bytes, so that no other text matches by chance.
        std::array::from_fn(|at| {
            fill.wrapping_mul(31).wrapping_add(u8::try_from(at).unwrap_or(0) * 7)
        })
    }
}

/// Checks that no file below `folder` contains these bytes unencrypted.
///
/// # Panics
/// One does; or there are too few files for a useful check.
pub fn assert_encrypted(folder: &Path, secret: &[u8]) {
    let (mut open, mut files) = (vec![folder.to_owned()], 0);
    while let Some(folder) = open.pop() {
        for entry in std::fs::read_dir(folder).expect("a folder of the store") {
            let path = entry.expect("a folder of the store").path();
            if path.is_dir() {
                open.push(path);
                continue;
            }
            let bytes = std::fs::read(&path).expect("a file of the store");
            let found = bytes.windows(secret.len()).any(|part| part == secret);
            assert!(!found, "{} contains the secret unencrypted", path.display());
            files += 1;
        }
    }
    assert!(files > 3, "only {files} files were checked");
}

/// An EncryptionConfiguration, as text.
pub fn encryption_config(providers: &[Provider]) -> String {
    let mut text = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n\
resources:\n- resources: [\"*.*\"]\n  providers:\n"
        .to_owned();
    for provider in providers {
        match provider {
            Provider::Identity => text.push_str("  - identity: {}\n"),
            Provider::Kms(name, endpoint) => {
                let _ = write!(
                    text,
                    "  - kms:\n      apiVersion: v2\n      name: {name}\n      \
                     endpoint: {endpoint}\n      timeout: 3s\n"
                );
            }
            Provider::Local(kind, keys) => {
                let _ = write!(text, "  - {kind}:\n      keys:\n");
                for (name, fill) in keys {
                    let secret = encoded(&Provider::secret(*fill));
                    let _ = write!(text, "      - name: {name}\n        secret: {secret}\n");
                }
            }
        }
    }
    text
}

fn forms(secret: &[u8]) -> Vec<String> {
    let hex: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let listed = format!("{secret:?}");
    let mut forms = vec![encoded(secret), hex, listed.trim_matches(['[', ']']).to_owned()];
    forms.extend(std::str::from_utf8(secret).ok().map(str::to_owned));
    forms
}

fn encoded(bytes: &[u8]) -> String {
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

/// The last lines of a log.
fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(25)..].join("\n")
}
