//! The files that all machines of a sequence share, and the way to run the binary among them.

use crate::agent::faketime;
use crate::bucket::Buckets;
use crate::policy::Window;
use crate::verdict::{self, PARTIAL};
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
/// The number of a key that no rotation reaches.
pub(crate) const FOREIGN_KEY: u8 = 25;

pub(crate) struct Site {
    /// The server of the stores, unless they are directories.
    pub(crate) buckets: Option<Buckets>,
    folder: TempDir,
    /// The vault's address and then, if there is one, the replica's.
    pub(crate) stores: Vec<String>,
    /// The `revisionLog.window` with which each node begins.
    pub(crate) window: Window,
    /// Whether the agents read their clock from a file.
    pub(crate) fakes_clock: bool,
    /// Whether the agents store the files of their nodes.
    pub(crate) has_files: bool,
    /// Whether the agents have a user and a password.
    pub(crate) has_login: bool,
    /// How far all clocks are ahead of the machine's.
    pub(crate) ahead: Duration,
    /// The seconds by which the agents' clock is wrong.
    skew: i64,
    began: Instant,
    journal: RefCell<Vec<String>>,
}

/// What a command printed.
pub(crate) struct Output {
    pub(crate) words: Vec<String>,
    pub(crate) code: i32,
    /// Whether the exit code is 0.
    pub(crate) succeeded: bool,
    pub(crate) out: String,
    /// The command line, then standard output and standard error.
    pub(crate) text: String,
}

impl Site {
    pub(crate) fn new(window: Window, fakes_clock: bool) -> Site {
        let folder = TempDir::new().expect("a folder for a sequence");
        let (began, journal) = (Instant::now(), RefCell::default());
        let mut site = Site {
            buckets: None,
            ahead: Duration::ZERO,
            skew: 0,
            folder,
            stores: Vec::new(),
            window,
            fakes_clock,
            has_files: false,
            has_login: false,
            began,
            journal,
        };
        site.stores = vec![site.path("vault"), site.path("replica")];
        site.write_keys(&[0]);
        site.set_skew(0);
        site
    }

    /// Makes buckets the stores. Call it before the vault is created.
    pub(crate) async fn use_buckets(&mut self) {
        self.buckets = Some(Buckets::start(self.folder.path()).await);
        self.stores = vec!["s3://vault".to_owned(), "s3://replica".to_owned()];
    }

    /// The folder with the objects of the vault (0) or the replica (1).
    pub(crate) fn folder_of(&self, store: usize) -> Option<PathBuf> {
        Some(self.folder.path().join(self.stores.get(store)?.trim_start_matches("s3://")))
    }

    pub(crate) fn has_archived(&self) -> bool {
        self.buckets.as_ref().is_some_and(|buckets| !buckets.state().archived.is_empty())
    }

    /// Brings all objects back from the archive.
    pub(crate) fn unarchive(&self) {
        self.buckets.iter().for_each(|buckets| buckets.state().archived.clear());
    }

    /// Moves the clocks of the buckets and of all processes that start from now on.
    pub(crate) fn set_time(&mut self, ahead: Duration) {
        self.ahead = ahead;
        self.buckets.iter().for_each(|buckets| buckets.state().ahead = ahead);
        self.set_skew(self.skew);
    }

    /// Makes the agents' clock wrong by so many seconds.
    pub(crate) fn set_skew(&mut self, skew: i64) {
        self.skew = skew;
        self.write("clock", &format!("{:+}", self.ahead.as_secs() as i64 + skew));
    }

    /// Writes a lost object again, as an operator does who has a copy.
    pub(crate) fn put_back(&self, object: &Path, bytes: &[u8]) {
        self.note(&format!("  put back {}", object.display()));
        let draft = self.path("new");
        let written = std::fs::create_dir_all(object.parent().unwrap_or(object))
            .and_then(|()| std::fs::write(&draft, bytes))
            .and_then(|()| std::fs::rename(&draft, object));
        written.expect("the folder is ours");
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
        command.envs(self.buckets.iter().flat_map(Buckets::environment));
        if !self.ahead.is_zero() {
            fake_time(&mut command).env("FAKETIME", format!("+{}", self.ahead.as_secs()));
        }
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

/// Lets libfaketime, if it is installed, give a command its wall clock.
pub(crate) fn fake_time(command: &mut Command) -> &mut Command {
    command.envs(faketime().map(|library| ("LD_PRELOAD", library)));
    command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("NO_FAKE_STAT", "1")
}

/// Runs a command to its end. It must not crash or hang.
pub(crate) async fn run(command: Command) -> Output {
    let words: Vec<String> = command.get_args().map(|word| word.display().to_string()).collect();
    let line = format!("$ holdfast {}", words.join(" "));
    let mut command = tokio::process::Command::from(command);
    let output = tokio::time::timeout(COMMAND_DEADLINE, command.kill_on_drop(true).output()).await;
    let output = output.unwrap_or_else(|_| panic!("{line}: it does not end"));
    let output = output.unwrap_or_else(|error| panic!("{line}: {error}"));
    let out = String::from_utf8_lossy(&output.stdout).into_owned();
    let text = format!("{line}\n{out}{}", String::from_utf8_lossy(&output.stderr));
    let crashed = output.status.code().is_none() || text.contains("panicked at");
    assert!(!crashed, "{}: {text}", output.status);
    let code = output.status.code().unwrap_or_default();
    let output = Output { words, code, succeeded: code == 0, out, text };
    verdict::assert_consistent(&output);
    output
}

impl Output {
    /// The command without its arguments.
    pub(crate) fn name(&self) -> String {
        let is_group = ["vault", "files"].contains(&self.words[0].as_str());
        self.words[..=usize::from(is_group)].join(" ")
    }

    /// Whether the command has done its work, perhaps with a doubt.
    pub(crate) fn has_result(&self) -> bool {
        self.succeeded || self.code == PARTIAL
    }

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
