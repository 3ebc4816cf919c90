//! `holdfast join`, and founders that find each other through another etcd.

use super::{options, put};
use holdfast_peers::each_etcd;
use holdfast_tests::etcd::{BUNDLED, Etcd, Options, free_ports, tls_flags};
use holdfast_tests::holdfast;
use holdfast_tests::pki::Pki;
use holdfast_tests::workload::until;
use std::sync::Arc;
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};

/// A command that keeps running. Killed when dropped.
pub(super) struct Running(pub(super) Child, NamedTempFile);

impl Running {
    pub(super) fn start(line: &str) -> Running {
        Running::of(holdfast::command(&words(line)))
    }

    pub(super) fn of(command: std::process::Command) -> Running {
        let output = NamedTempFile::new().unwrap();
        let file = || output.as_file().try_clone().unwrap();
        let mut command = Command::from(command);
        Running(command.stdout(file()).stderr(file()).kill_on_drop(true).spawn().unwrap(), output)
    }

    pub(super) async fn prints(&self, text: &str) -> String {
        let printed = || std::fs::read_to_string(self.1.path()).unwrap();
        until(text, || {
            [text, "\nerror: ", "holdfast: ", "\"fatal\""].iter().any(|it| printed().contains(it))
        })
        .await;
        assert!(printed().contains(text), "{}", printed());
        printed()
    }
}

pub(super) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_moves_old_data_aside_and_resumes_with_its_own() {
    for version in each_etcd(&[BUNDLED, "3.6"]) {
        let pki = Arc::new(Pki::new());
        let first = Etcd::start_with(Options::new(version).with_tls(&pki)).await;
        put(&first, "key", 0).await;
        let mut old = Etcd::start(BUNDLED).await;
        let (ports, root, mut files) = (free_ports(), pki.client("root"), tls_flags(&pki));
        files.retain(|flag| !flag.ends_with("cert-auth"));
        let line = format!(
            "join --name cp2 --peer-url https://127.0.0.1:{} --client-url https://127.0.0.1:{} --data-dir {} --endpoints {} --cacert {} --cert {} --key {} {}",
            ports.peer,
            ports.client,
            old.data_dir().display(),
            first.endpoint(),
            pki.ca().display(),
            root.cert.display(),
            root.key.display(),
            files.join(" ")
        );
        assert!(holdfast::refuse(&words(&line)).contains("etcd is running on"));
        old.stop().await;
        assert!(
            holdfast::refuse(&words(&format!("{line} -- --no-such-flag"))).contains("no-such-flag")
        );
        assert!(
            holdfast::succeed(&words(&format!("{line} --dry-run"))).contains("member.before-join-")
        );
        let folders = || std::fs::read_dir(old.data_dir()).unwrap().count();
        assert_eq!((first.ctl(&["member", "list"]).lines().count(), folders()), (1, 1));
        for plan in ["add as a learner", "already member"] {
            let mut join = Running::start(&line);
            let printed = join.prints("The member has joined").await;
            assert!(
                printed.contains(plan) && printed.contains("2 healthy members with equal data"),
                "{printed}"
            );
            assert_eq!(folders(), 2);
            let empty = line.replace("/data ", "/empty ");
            assert!(holdfast::refuse(&words(&empty)).contains("member remove"));
            join.0.kill().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn discovery_admits_the_first_members_and_logs_no_password() {
    let (service, folder) = (Etcd::start_with(options()).await, tempfile::tempdir().unwrap());
    let start = |name: &str| {
        let ports = free_ports();
        let [client, peer] =
            [ports.client, ports.peer].map(|port| format!("http://127.0.0.1:{port}"));
        Running::start(&format!(
            "server --name {name} --data-dir {} --listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --discovery-token t \
             --discovery-endpoints {} --discovery-user root:sesame",
            folder.path().join(name).display(),
            service.endpoint()
        ))
    };
    for command in ["user add root:sesame", "user grant-role root root", "auth enable"] {
        service.ctl(&words(command));
    }
    start("early").prints("has no cluster size").await;
    service.ctl(&words("--user root:sesame put /_etcd/registry/t/_config/size 2"));
    let founders = [start("a"), start("b")];
    for founder in &founders {
        let log = founder.prints("ready to serve client requests").await;
        assert!(log.contains("one of 2") && !log.contains("sesame"), "{log}");
    }
    start("late").prints("the cluster is full").await;
}
