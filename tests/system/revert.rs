//! `holdfast revert` on running servers, and the commands that show what there is to revert.

mod changes;
mod clusters;
mod events;
mod model;
mod rules;
mod scale;

use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::{PutRequest, RangeRequest};
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::site::{Login, Site};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::process::{Command, Stdio};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStdout};

/// Each key with its value and lease.
type Keys = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;

/// A server with a vault that has no revision log.
struct Scene {
    etcd: Etcd,
    client: Client,
    site: Site,
}

/// What a command has printed, and its exit code.
#[derive(Debug)]
struct Outcome {
    out: String,
    err: String,
    code: Option<i32>,
}

/// A revert that has printed its plan, and waits for the answer on a terminal.
struct Asking {
    child: Child,
    terminal: File,
    stdout: BufReader<ChildStdout>,
    out: String,
}

impl Scene {
    async fn start(options: Options) -> Scene {
        let (etcd, site) = (Etcd::start_with(options).await, Site::on_disk());
        site.configure_agent(&etcd, Login::default());
        site.init().await;
        Scene { client: etcd.client(), etcd, site }
    }

    /// A line for a shell, in which `holdfast` is our binary with the agent's configuration.
    fn shell(&self, line: &str) -> Command {
        let script = format!("holdfast() {{ exec \"$0\" \"$@\"; }}; {line}");
        let binary = holdfast_peers::holdfast().display().to_string();
        let mut command = self.site.command_of("bash".as_ref(), &["-c", &script, &binary]);
        command.env("HOLDFAST_CONFIG", self.site.path("agent.yaml")).env("HOLDFAST_LOG", "error");
        command
    }

    async fn run(&self, line: &str) -> Outcome {
        let mut command = tokio::process::Command::from(self.shell(line));
        let output = command.stdin(Stdio::null()).output().await.unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Outcome { out: text(&output.stdout), err: text(&output.stderr), code: output.status.code() }
    }

    /// Runs a line of `holdfast revert` with `--yes`.
    async fn confirmed(&self, line: &str) -> Outcome {
        self.run(&line.replacen("holdfast revert", "holdfast revert --yes", 1)).await
    }

    async fn revert(&self, arguments: &str) -> Outcome {
        self.confirmed(&format!("holdfast revert {arguments}")).await
    }

    async fn ask(&self, arguments: &str) -> Asking {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let terminal = openpt(flags).unwrap();
        grantpt(&terminal).and_then(|()| unlockpt(&terminal)).unwrap();
        let name = ptsname(&terminal, Vec::new()).unwrap();
        let flags = rustix::fs::OFlags::NOCTTY | rustix::fs::OFlags::CLOEXEC;
        let stdin = rustix::fs::open(&*name, flags, rustix::fs::Mode::empty()).unwrap();
        let mut command = self.shell(&format!("holdfast revert {arguments}"));
        command.stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let mut asking = Asking { child, terminal: terminal.into(), stdout, out: String::new() };
        while commands(&asking.out).is_empty() {
            if asking.stdout.read_line(&mut asking.out).await.unwrap() == 0 {
                panic!("no question: {:?}", asking.ended().await);
            }
        }
        asking
    }

    /// The keys with a prefix that ends with a slash; revision 0 is the newest.
    async fn records(&self, prefix: &str, revision: i64) -> Vec<holdfast_api::mvccpb::KeyValue> {
        let range_end = format!("{}0", prefix.strip_suffix('/').unwrap()).into();
        let request =
            RangeRequest { key: prefix.into(), range_end, revision, ..Default::default() };
        self.client.kv().range(request).await.unwrap().into_inner().kvs
    }

    async fn keys(&self, prefix: &str) -> Keys {
        let records = self.records(prefix, 0).await.into_iter();
        records.map(|kv| (kv.key.to_vec(), (kv.value.to_vec(), kv.lease))).collect()
    }

    async fn revision(&self) -> i64 {
        holdfast_tests::contents::revision(&self.client).await.unwrap()
    }

    async fn compact(&self) {
        holdfast_tests::contents::compact(&self.client, self.revision().await).await.unwrap();
    }
}

impl Asking {
    fn answer(&mut self, word: &str) {
        writeln!(self.terminal, "{word}").unwrap();
    }

    async fn ended(mut self) -> Outcome {
        self.stdout.read_to_string(&mut self.out).await.unwrap();
        let output = self.child.wait_with_output().await.unwrap();
        let err = String::from_utf8_lossy(&output.stderr).into_owned();
        Outcome { out: self.out, err, code: output.status.code() }
    }
}

impl Outcome {
    /// Checks the exit code, and that the texts were printed.
    #[track_caller]
    fn has(self, code: i32, texts: &[&str]) -> Outcome {
        let is_printed = |text: &&str| self.out.contains(text) || self.err.contains(text);
        let Outcome { out, err, .. } = &self;
        assert!(texts.iter().all(is_printed), "{texts:?} are not in\n{out}{err}");
        assert_eq!(self.code, Some(code), "{out}{err}");
        self
    }

    fn resume(&self) -> &str {
        commands(&self.out)[0]
    }

    fn undo(&self) -> &str {
        commands(&self.out)[1]
    }
}

fn commands(out: &str) -> Vec<&str> {
    out.lines().filter(|line| line.starts_with("  holdfast revert")).collect()
}

fn put_bytes(key: &[u8], value: &[u8]) -> Request {
    Request::RequestPut(PutRequest { key: key.into(), value: value.into(), ..Default::default() })
}
