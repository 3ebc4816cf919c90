//! `holdfast grow` grows a restored single member to three and to five members over TLS. The test
//! does the operator's part: it runs the printed commands, and once interrupts `holdfast grow`.

use holdfast_api::client::Client;
use holdfast_peers::{VERSIONS, any_etcd, each_etcd, program};
use holdfast_restore::server::{Ports, Server, ServerSpec};
use holdfast_tests::contents::Contents;
use holdfast_tests::etcd::{Etcd, Options, client_config, free_ports, tls_flags};
use holdfast_tests::objects::object;
use holdfast_tests::pki::Pki;
use holdfast_tests::site::{Login, Site};
use holdfast_tests::{contents, seed};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, Command};

/// The timeout for growing by two or four members on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);

/// A member to add: its ports, and its process after the start.
struct NewMember {
    name: String,
    ports: Ports,
}

impl NewMember {
    fn new(name: &str) -> NewMember {
        NewMember { name: name.to_owned(), ports: free_ports() }
    }

    fn add(&self) -> String {
        format!("{}=https://127.0.0.1:{}", self.name, self.ports.peer)
    }

    fn client_url(&self) -> String {
        format!("{}=https://127.0.0.1:{}", self.name, self.ports.client)
    }
}

/// The TLS flags that an operator adds to the printed command.
fn flags(pki: &Pki) -> Vec<String> {
    [tls_flags(pki), vec!["--unsafe-no-fsync".to_owned()]].concat()
}

/// Runs a command that `holdfast grow` printed, with another data directory and with TLS.
fn start_printed_command(line: &str, version: &str, data_dir: &Path, pki: &Pki) -> Child {
    let words: Vec<&str> = line.split_whitespace().collect();
    assert_eq!(words[0], "etcd", "{line}");
    let at = words.iter().position(|word| *word == "--data-dir").expect("a data directory");
    let mut command = Command::new(program("etcd", version));
    command.args(&words[1..=at]).arg(data_dir).args(&words[at + 2..]).args(flags(pki));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.kill_on_drop(true).spawn().unwrap()
}

fn client(endpoints: Vec<String>, pki: &Pki) -> Client {
    Client::lazy(client_config(endpoints, Some(pki))).unwrap()
}

/// Runs `holdfast grow` and starts the members when it prints their commands.
struct Operator<'a> {
    site: &'a Site,
    pki: &'a Pki,
    version: &'a str,
    first: String,
    newcomers: Vec<NewMember>,
    started: Vec<Child>,
}

impl Operator<'_> {
    fn line(&self) -> Vec<String> {
        let pair = self.pki.client("root");
        let text = |path: &Path| path.display().to_string();
        let mut line = vec!["grow".to_owned(), "--endpoints".to_owned(), self.first.clone()];
        line.extend(["--cacert".to_owned(), text(&self.pki.ca())]);
        line.extend(["--cert".to_owned(), text(&pair.cert), "--key".to_owned(), text(&pair.key)]);
        line.extend(["--wait".to_owned(), "2".to_owned()]);
        for newcomer in &self.newcomers {
            line.extend(["--add".to_owned(), newcomer.add()]);
            line.extend(["--client-url".to_owned(), newcomer.client_url()]);
        }
        line
    }

    /// Runs the command and returns its output. With `until`, kills it when it prints the command
    /// for that member, and does not start the member.
    async fn grow(&mut self, until: Option<&str>) -> String {
        let mut command = Command::from(self.site.command(&self.line()));
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut running = command.spawn().unwrap();
        let mut lines = BufReader::new(running.stdout.take().unwrap()).lines();
        let mut errors = running.stderr.take().unwrap();
        let complaints = tokio::spawn(async move {
            let mut output = String::new();
            errors.read_to_string(&mut output).await.map(|_| output)
        });
        let mut output = String::new();
        while let Some(line) = lines.next_line().await.unwrap() {
            output.push_str(&line);
            output.push('\n');
            let Some(rest) = line.trim().strip_prefix("etcd --name ") else { continue };
            let name = rest.split_whitespace().next().unwrap();
            if until == Some(name) {
                running.kill().await.unwrap();
                return output;
            }
            let data_dir = self.site.path(name);
            self.started.push(start_printed_command(
                line.trim(),
                self.version,
                &data_dir,
                self.pki,
            ));
        }
        let status = running.wait().await.unwrap();
        let complained = complaints.await.unwrap().unwrap();
        let messages = complained.lines().filter(|line| line.starts_with("holdfast: "));
        let messages: Vec<&str> = messages.collect();
        assert!(status.success(), "{status}\n{output}\n{messages:?}");
        assert!(until.is_none(), "no command for {until:?} was printed:\n{output}");
        output
    }

    fn endpoints(&self) -> Vec<String> {
        let others = self.newcomers.iter();
        let others = others.map(|one| format!("https://127.0.0.1:{}", one.ports.client));
        std::iter::once(self.first.clone()).chain(others).collect()
    }
}

/// Backs up a cluster over TLS, removes it, and restores it to a single running member. Returns the
/// site, the member and the original data.
async fn restored(version: &str, pki: &Arc<Pki>) -> (Site, Server, Contents) {
    let source = Etcd::start_with(Options::new(version).with_tls(pki)).await;
    seed::records(&source.client()).await.unwrap();
    let before = contents::read(&source.client()).await.unwrap();
    let site = Site::on_disk();
    site.configure_agent(&source, Login { pki: Some(&**pki), ..Login::default() });
    site.init().await;
    site.back_up().await;
    // The original cluster is gone.
    drop(source);

    let ports = free_ports();
    let peer_url = format!("https://127.0.0.1:{}", ports.peer);
    let data_dir = site.restore("first", version, &["--peer-url", &peer_url]).await;
    let spec = ServerSpec {
        program: program("etcd", version).into(),
        data_dir,
        name: "default".to_owned(),
        listens: ports.into(),
        initial_cluster: String::new(),
        joins: false,
        token: "ignored, the directory has one".to_owned(),
        log: site.path("first.log"),
        extra: flags(pki),
        tls: true,
    };
    let mut first = Server::start(spec).unwrap();
    let alone = client(vec![first.spec().client_url()], pki);
    let answers = || async { contents::revision(&alone).await.map(|_| ()) };
    first.wait_ready(TIMEOUT, answers).await.unwrap();
    (site, first, before)
}

/// Adds the members `names`. With `interrupted_at`, `holdfast grow` is killed when that member is
/// to be started, and then run again with the same arguments.
pub(crate) async fn check_growth(version: &str, names: &[&str], interrupted_at: Option<&str>) {
    let pki = Arc::new(Pki::new());
    let (site, first, before) = restored(version, &pki).await;
    let mut operator = Operator {
        site: &site,
        pki: &pki,
        version,
        first: first.spec().client_url(),
        newcomers: names.iter().map(|name| NewMember::new(name)).collect(),
        started: Vec::new(),
    };
    let growing = async {
        let mut output = String::new();
        if interrupted_at.is_some() {
            output = operator.grow(interrupted_at).await;
        }
        output + &operator.grow(None).await
    };
    let output = tokio::time::timeout(TIMEOUT, growing).await.expect("growing ends");
    for name in names {
        let added = output.lines().filter(|line| line.contains(&format!("{name}: added")));
        assert_eq!(added.count(), 1, "{name} is added exactly once, as a learner:\n{output}");
        assert!(output.contains(&format!("{name}: promoted")), "{name}:\n{output}");
    }
    assert_eq!(operator.started.len(), names.len(), "{output}");

    let endpoints = operator.endpoints();
    assert_members_equal(&endpoints, &pki, &before).await;
    let end = lose_minority(operator, first, &endpoints).await;
    assert_eq!(end.records.len(), before.records.len() + endpoints.len() + 1);
}

/// Checks that all members have the original data and equal HashKV, and that each accepts a write.
async fn assert_members_equal(endpoints: &[String], pki: &Pki, before: &Contents) {
    let all = client(endpoints.to_vec(), pki);
    let hashes = contents::hashes(&all, 0).await.unwrap();
    assert_eq!(hashes.len(), endpoints.len());
    assert!(hashes.iter().all(|(_, _, hash)| *hash == hashes[0].2), "{hashes:?}");
    for endpoint in endpoints {
        let one = client(vec![endpoint.clone()], pki);
        let now = contents::read(&one).await.unwrap();
        assert_eq!(before.differences(&now), Vec::<String>::new(), "{endpoint}");
    }
    for (index, endpoint) in (0..).zip(endpoints) {
        let one = client(vec![endpoint.clone()], pki);
        contents::put(&one, std::iter::once(object(77, index, 1)), 1).await.unwrap();
    }
}

/// Kills one of three or two of five members, including the first. The others must accept a write.
/// Returns their data.
async fn lose_minority(
    mut operator: Operator<'_>,
    first: Server,
    endpoints: &[String],
) -> Contents {
    let lost = endpoints.len() / 2;
    first.stop(Duration::from_secs(10)).await;
    for child in operator.started.iter_mut().take(lost - 1) {
        child.kill().await.unwrap();
    }
    let rest = client(endpoints[lost..].to_vec(), operator.pki);
    let end = Instant::now() + TIMEOUT;
    // Repeats the write until there is a new leader.
    while let Err(error) = contents::revision(&rest).await {
        assert!(Instant::now() < end, "{error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let last = object(77, 1000, 1);
    contents::put(&rest, std::iter::once(last), 1).await.unwrap();
    let now = contents::read(&rest).await.unwrap();
    for mut child in operator.started {
        // Some were already killed.
        let _ = child.kill().await;
    }
    now
}

#[tokio::test]
async fn restored_member_grows_to_three_over_tls() {
    let versions = each_etcd(&VERSIONS)
        .into_iter()
        .map(|version| check_growth(version, &["second", "third"], None));
    futures::future::join_all(versions).await;
}

/// `holdfast grow` is killed between adding the third member and its start. The same command then
/// continues, and adds no member twice.
#[tokio::test]
async fn interrupted_growth_to_five_members_continues() {
    let names = ["second", "third", "fourth", "fifth"];
    check_growth(any_etcd(), &names, Some("third")).await;
}
