//! Uses the output of `restore` and `export` like an operator: times from the snapshot list, the
//! printed start command, a WAL directory on another disk, and a pipe.

use holdfast_api::client::Client;
use holdfast_peers::{any_etcd, holdfast, program};
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, Options, client_config, free_ports, run};
use holdfast_tests::objects::object;
use holdfast_tests::pki::Pki;
use holdfast_tests::site::{Login, Site};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use tokio::process::{Child, Command};

/// The time for a member to become ready on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn put(etcd: &Etcd, number: u64) {
    contents::put(&etcd.client(), std::iter::once(object(5, number, 1)), 1).await.unwrap();
}

/// Creates a vault with a snapshot of a small cluster.
async fn backed_up(etcd: &Etcd, login: Login<'_>) -> Site {
    let site = Site::on_disk();
    put(etcd, 1).await;
    site.configure_agent(etcd, login);
    site.init().await;
    site.back_up().await;
    site
}

/// Runs a printed command line in a shell with upstream's etcd in its PATH.
fn run_printed_command(line: &str, folder: &Path) -> Child {
    let programs = folder.join("programs");
    std::fs::create_dir_all(&programs).unwrap();
    std::os::unix::fs::symlink(program("etcd", any_etcd()), programs.join("etcd")).unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("sh");
    command.args(["-c", &format!("exec {line}")]).env("PATH", path).stdin(Stdio::null());
    command.stdout(Stdio::null()).stderr(std::fs::File::create(folder.join("log")).unwrap());
    command.kill_on_drop(true).spawn().unwrap()
}

/// Waits until a member answers, and returns its revision. Panics with the end of its log.
async fn answers(client: &Client, folder: &Path) -> i64 {
    let end = Instant::now() + TIMEOUT;
    loop {
        match contents::revision(client).await {
            Ok(revision) => return revision,
            Err(error) if Instant::now() > end => {
                let log = std::fs::read_to_string(folder.join("log")).unwrap_or_default();
                panic!("{error}\n{}", &log[log.len().saturating_sub(2_000)..]);
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

#[tokio::test]
async fn time_copied_from_the_snapshot_list_selects_that_snapshot() {
    let etcd = Etcd::start(any_etcd()).await;
    let site = backed_up(&etcd, Login::default()).await;
    for number in 2..4 {
        // Snapshots of the same second have the same time in the list.
        let second = || {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
            (now + Duration::from_millis(1)).as_secs()
        };
        let before = second();
        while second() <= before + 1 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        put(&etcd, number).await;
        site.back_up().await;
    }
    let list = site.succeed(&site.on_vault(&["snapshots"])).await.out;
    let rows: Vec<Vec<&str>> = list
        .lines()
        .map(|line| line.split_whitespace().collect())
        .filter(|row: &Vec<&str>| row.get(2).is_some_and(|time| time.ends_with('Z')))
        .collect();
    assert_eq!(rows.len(), 3, "{list}");
    let plan = ["restore", "--name", "a", "--peer-url", "http://127.0.0.1:2380", "--dry-run"];
    let to = site.path("unused").display().to_string();
    for row in &rows {
        let time = format!("{} {}", row[1], row[2]);
        let line = [&plan[..], &["--data-dir", &to, "--time", &time]].concat();
        let output = site.succeed(&site.on_vault(&line)).await;
        let want = format!("Restore of snapshot {} ", row[0]);
        assert!(output.out.contains(&want), "{time}: {}\n{list}", output.out);
        assert!(output.err.contains(&format!("--time is {time}")), "{}", output.err);
    }
    let line = [&plan[..], &["--data-dir", &to, "--time", "01/02/2026"]].concat();
    let output = site.run(&site.on_vault(&line)).await;
    assert!(
        !output.succeeded && output.err.contains("write 2026-02-01 or 2026-01-02"),
        "{}",
        output.err
    );
}

#[tokio::test]
async fn printed_start_command_works_over_tls() {
    let pki = Arc::new(Pki::new());
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_tls(&pki)).await;
    let site = backed_up(&etcd, Login { pki: Some(&*pki), ..Login::default() }).await;
    let before = contents::read(&etcd.client()).await.unwrap();
    drop(etcd);
    let (ports, folder) = (free_ports(), site.path("new"));
    std::fs::create_dir(&folder).unwrap();
    let url = |port| format!("https://127.0.0.1:{port}");
    let (client_url, peer_url) = (url(ports.client), url(ports.peer));
    let (server, ca) = (pki.server(), pki.ca());
    let text = |path: &Path| path.display().to_string();
    let to = text(&folder.join("data"));
    let mut line = vec!["restore", "--name", "cp1", "--data-dir", &to, "--target", "3.6"];
    line.extend(["--peer-url", &peer_url, "--client-url", &client_url]);
    let (cert, key, ca) = (text(&server.cert), text(&server.key), text(&ca));
    line.extend(["--cert-file", &cert, "--key-file", &key, "--trusted-ca-file", &ca]);
    line.extend(["--peer-cert-file", &cert, "--peer-key-file", &key]);
    line.extend(["--peer-trusted-ca-file", &ca]);
    let output = site.succeed(&site.on_vault(&line)).await.out;
    let start = output.lines().find_map(|line| line.split_once("to start etcd: ")).unwrap().1;

    let client = Client::lazy(client_config(vec![client_url.clone()], Some(&pki))).unwrap();
    // The bundled server accepts the same flags.
    let own = start.replacen("etcd", &format!("{} server", holdfast().display()), 1);
    for (name, start) in [("upstream", start), ("bundled", &own)] {
        let home = site.path(name);
        std::fs::create_dir(&home).unwrap();
        let mut running = run_printed_command(start, &home);
        answers(&client, &home).await;
        let now = contents::read(&client).await.unwrap();
        assert_eq!(before.differences(&now), Vec::<String>::new());
        // The printed command is for other machines; it must also work with the flags for this one.
        let (root, name) = (pki.client("root"), "cp2=https://127.0.0.1:1");
        let (cert, key) = (text(&root.cert), text(&root.key));
        let grow = ["grow", "--endpoints", &client_url, "--cacert", &ca, "--cert", &cert];
        let grow = [&grow[..], &["--key", &key, "--add", name, "--dry-run"]].concat();
        let output = site.succeed(&grow).await.out;
        let flags =
            format!("--initial-cluster=cp1={peer_url},{name} --initial-cluster-state=existing");
        assert!(output.contains(&flags), "{output}");
        running.kill().await.unwrap();
    }
}

#[tokio::test]
async fn separate_wal_directory_is_restored_with_its_member() {
    let disk = tempfile::tempdir().unwrap();
    let log = disk.path().join("wal");
    let wal_dir = format!("--wal-dir={}", log.display());
    let data = disk.path().join("data");
    let mut options = Options::new(any_etcd());
    options.extra.push(wal_dir);
    options.data_dir = Some(data.clone());
    let mut etcd = Etcd::start_with(options).await;
    let site = backed_up(&etcd, Login::default()).await;
    let good = contents::read(&etcd.client()).await.unwrap();
    put(&etcd, 9).await;
    let bad = contents::read(&etcd.client()).await.unwrap();
    etcd.stop().await;

    let to = data.display().to_string();
    let line = ["restore", "--name", "default", "--peer-url", "http://127.0.0.1:2380"];
    let line = [&line[..], &["--data-dir", &to, "--target", "3.6", "--bump", "none"]].concat();
    let plan = site.refuse(&site.on_vault(&[&line[..], &["--dry-run"]].concat())).await;
    assert!(plan.contains("Give etcd's --wal-dir"), "{plan}");
    let log = log.display().to_string();
    site.succeed(&site.on_vault(&[&line[..], &["--wal-dir", &log]].concat())).await;
    // Starts it with the same flags as before.
    etcd.boot().await;
    let now = contents::read(&etcd.client()).await.unwrap();
    assert_eq!(good.differences(&now), Vec::<String>::new());
    etcd.stop().await;
    site.succeed(&["undo", "--data-dir", &to]).await;
    etcd.boot().await;
    let now = contents::read(&etcd.client()).await.unwrap();
    assert_eq!(bad.differences(&now), Vec::<String>::new());
}

#[tokio::test]
async fn export_to_a_pipe_equals_the_exported_file() {
    let etcd = Etcd::start(any_etcd()).await;
    let site = backed_up(&etcd, Login::default()).await;
    let file = site.export("file.db").await;
    let piped = site.path("piped.db");
    for to in ["-", "/dev/stdout"] {
        let mut command =
            site.command(&site.on_vault(&["vault", "export", "--bump=none", "--to", to]));
        command.current_dir(site.path("state")).stderr(Stdio::null());
        command.stdout(std::fs::File::create(&piped).unwrap());
        assert!(Command::from(command).status().await.unwrap().success(), "{to}");
        assert!(std::fs::read(&piped).unwrap() == std::fs::read(&file).unwrap(), "{to}");
        assert!(!site.path("state/-").exists());
    }
    let mut status = std::process::Command::new(program("etcdutl", any_etcd()));
    let output = run(status.args(["snapshot", "status", "-w", "json"]).arg(&piped));
    assert!(output.contains("totalKey"), "{output}");
    let folder = site.path("state").display().to_string();
    let refused = site.refuse(&site.on_vault(&["vault", "export", "--to", &folder])).await;
    assert!(refused.contains("is a directory: name a file in it"), "{refused}");
}
