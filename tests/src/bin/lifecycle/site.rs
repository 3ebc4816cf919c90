//! The files that all machines of a sequence share, and the way to run the binary among them.

use holdfast_tests::holdfast;
use holdfast_tests::site::{Provider, encryption_config};
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// No command of a sequence may take longer.
const COMMAND_DEADLINE: Duration = Duration::from_secs(300);
/// A key's name follows from its number.
const KEY_NAMES: &str = "abcdefghijklmnopqrstuvwxyz";

pub(crate) struct Site {
    folder: TempDir,
    /// The vault's directory and then, if there is one, the replica's.
    pub(crate) stores: Vec<String>,
    /// `revisionLog.window`.
    pub(crate) window: &'static str,
    /// Whether the agents read their clock from a file.
    pub(crate) fakes_clock: bool,
    /// Whether the agents store the files of their nodes.
    pub(crate) has_files: bool,
    began: Instant,
    journal: RefCell<Vec<String>>,
}

/// What a command printed.
pub(crate) struct Output {
    pub(crate) succeeded: bool,
    pub(crate) out: String,
    /// The command line, then standard output and standard error.
    pub(crate) text: String,
}

impl Site {
    pub(crate) fn new(window: &'static str, fakes_clock: bool) -> Site {
        let folder = TempDir::new().expect("a folder for a sequence");
        let (began, journal) = (Instant::now(), RefCell::default());
        let mut site = Site {
            folder,
            stores: Vec::new(),
            window,
            fakes_clock,
            has_files: false,
            began,
            journal,
        };
        site.stores = vec![site.path("vault"), site.path("replica")];
        site.write_keys(&[0]);
        site.write("clock", "+0");
        site
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// Replaces a file, so that no reader sees a part of it.
    pub(crate) fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path("new"), text).expect("the folder is ours");
        std::fs::rename(self.path("new"), self.path(name)).expect("the folder is ours");
    }

    /// Writes the key file with the keys of these numbers.
    pub(crate) fn write_keys(&self, numbers: &[u8]) {
        let key = |number: &u8| (&KEY_NAMES[usize::from(*number)..][..1], *number);
        let provider = Provider::Local("aesgcm", numbers.iter().map(key).collect());
        self.write("keys.yaml", &encryption_config(&[provider]));
    }

    /// The binary with a configuration. Its temporary files are removed with the site.
    pub(crate) fn command(&self, config: &str, args: &[&str]) -> Command {
        let mut command = holdfast::command(args);
        command.env("HOLDFAST_CONFIG", self.path(config)).env("TMPDIR", self.folder.path());
        command.env("COLUMNS", "1000");
        command
    }

    /// Runs the binary without a configuration, on the vault unless `args` name a store.
    pub(crate) async fn run_outside(&self, args: &[&str]) -> Output {
        let mut command = self.command("", args);
        command.env_remove("HOLDFAST_CONFIG").args(["--keys", &self.path("keys.yaml")]);
        if !args.iter().any(|word| word.starts_with("--from")) {
            command.args(["--from", &self.stores[0]]);
        }
        run(command).await
    }

    /// Adds a line to what a failure prints.
    pub(crate) fn note(&self, text: &str) {
        let line = format!("{:6.1}s  {}", self.began.elapsed().as_secs_f32(), text.trim_end());
        self.journal.borrow_mut().push(line.replace(&self.path(""), ""));
    }

    pub(crate) fn journal(&self) -> String {
        self.journal.borrow().join("\n")
    }
}

/// Runs a command to its end. It must not crash or hang.
pub(crate) async fn run(command: Command) -> Output {
    let words: Vec<_> = command.get_args().map(|word| word.to_string_lossy()).collect();
    let line = format!("$ holdfast {}", words.join(" "));
    let mut command = tokio::process::Command::from(command);
    let output = tokio::time::timeout(COMMAND_DEADLINE, command.kill_on_drop(true).output()).await;
    let output = output.unwrap_or_else(|_| panic!("{line}: it does not end"));
    let output = output.unwrap_or_else(|error| panic!("{line}: {error}"));
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    let text = format!("{line}\n{out}{}", String::from_utf8_lossy(&output.stderr));
    let crashed = output.status.code().is_none() || text.contains("panicked at");
    assert!(!crashed, "{}: {text}", output.status);
    Output { succeeded: output.status.success(), out, text }
}

impl Output {
    /// The error message of a command that failed.
    pub(crate) fn error(&self) -> &str {
        self.text.rfind("\nholdfast: ").map_or(&self.text, |at| &self.text[at + 1..])
    }
}

/// Removes a directory, if it exists.
pub(crate) fn remove(directory: impl AsRef<Path>) {
    if directory.as_ref().exists() {
        std::fs::remove_dir_all(directory).expect("the folder is ours");
    }
}

/// The files below a folder, oldest first.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let (mut open, mut found) = (vec![folder.to_owned()], Vec::new());
    while let Some(folder) = open.pop() {
        // An agent may remove any of them meanwhile.
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(facts) if facts.is_dir() => open.push(entry.path()),
                Ok(facts) => found.push((facts.modified().ok(), entry.path())),
                Err(_) => {}
            }
        }
    }
    found.sort();
    found.into_iter().map(|(_, path)| path).collect()
}
