//! A store whose certificate a private authority has signed.

use crate::daemon::running::configure;
use holdfast_peers::{any_etcd, free_ports, peer};
use holdfast_tests::etcd::Etcd;
use holdfast_tests::pki::Pki;
use holdfast_tests::site::{Login, Site};
use holdfast_tests::workload::eventually;
use std::fmt::Write as _;
use std::process::Stdio;
use tempfile::TempDir;
use tokio::process::{Child, Command};

const VARIABLES: [&str; 2] = ["AWS_CA_BUNDLE", "SSL_CERT_FILE"];

/// versitygw with TLS and the bucket `backups`. Killed when dropped.
struct Gateway {
    _child: Child,
    folder: TempDir,
    pki: Pki,
    endpoint: String,
}

impl Gateway {
    async fn start() -> Gateway {
        let (folder, pki, [port, _]) = (TempDir::new().unwrap(), Pki::new(), free_ports());
        let (pair, address) = (pki.server(), format!("127.0.0.1:{port}"));
        for name in ["objects/backups", "metadata"] {
            std::fs::create_dir_all(folder.path().join(name)).unwrap();
        }
        let mut command = Command::new(peer("versitygw"));
        command.args(["--port", &address, "--cert"]).arg(pair.cert).arg("--key").arg(pair.key);
        command.args(["posix", "--sidecar"]).arg(folder.path().join("metadata"));
        command.arg(folder.path().join("objects"));
        command.envs([("ROOT_ACCESS_KEY_ID", "dummy"), ("ROOT_SECRET_ACCESS_KEY", "dummy")]);
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn();
        let child = child.unwrap();
        eventually(async || std::net::TcpStream::connect(&address).map(drop)).await;
        Gateway { _child: child, folder, pki, endpoint: format!("https://{address}") }
    }

    /// The variables of a client, whose names begin with `prefix`.
    fn credentials(&self, prefix: &str) -> String {
        let keys = [("AWS_ACCESS_KEY_ID", "dummy"), ("AWS_SECRET_ACCESS_KEY", "dummy")];
        let mut text = format!("{prefix}AWS_ENDPOINT_URL={}\n", self.endpoint);
        keys.iter().for_each(|(name, key)| writeln!(text, "{prefix}{name}={key}").unwrap());
        text
    }

    fn has_vault(&self, prefix: &str) -> bool {
        self.folder.path().join("objects/backups").join(prefix).join("vault").exists()
    }
}

/// Runs a command with the site's configuration and these `NAME=value` lines in its environment.
/// `Err`: what it said when it failed.
async fn run(site: &Site, line: &[&str], variables: &str) -> Result<(), String> {
    let config = site.path("agent.yaml");
    let mut command = site.command(&[line, &["--config", config.to_str().unwrap()]].concat());
    command.env_remove("SSL_CERT_FILE").env("HOLDFAST_LOG", "warn");
    command.envs(variables.lines().filter_map(|line| line.split_once('=')));
    let output = Command::from(command).output().await.unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    output.status.success().then_some(()).ok_or(said)
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn a_private_authority_is_trusted_from_the_environment_and_from_the_file() {
    let (gateway, etcd) = (Gateway::start().await, Etcd::start(any_etcd()).await);
    let (credentials, stranger) = (gateway.credentials(""), Pki::new());
    for name in VARIABLES {
        let site = Site::in_store(&format!("s3://backups/{name}"), Vec::new());
        site.configure_agent(&etcd, Login::default());
        let wrong = format!("{credentials}{name}={}\n", stranger.ca().display());
        let said = run(&site, &["vault", "init"], &wrong).await.unwrap_err();
        assert!(VARIABLES.iter().all(|name| said.contains(name)), "{said}");

        let right = format!("{credentials}{name}={}\n", gateway.pki.ca().display());
        run(&site, &["vault", "init"], &right).await.unwrap();
        std::fs::write(site.path("agent.env"), right).unwrap();
        run(&site, &["agent", "--once"], "").await.unwrap();
        run(&site, &["vault", "check"], "").await.unwrap();
        assert!(gateway.has_vault(name));
    }
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn a_replica_has_its_own_authority_or_shares_that_of_all_stores() {
    let (gateway, etcd) = (Gateway::start().await, Etcd::start(any_etcd()).await);
    for (name, applies) in [
        ("REPLICA1_AWS_CA_BUNDLE", true),
        ("REPLICA1_SSL_CERT_FILE", true),
        ("SSL_CERT_FILE", true),
        ("AWS_CA_BUNDLE", false),
    ] {
        let site = Site::on_disk();
        site.configure_agent(&etcd, Login::default());
        site.init().await;
        configure(&site, "", &format!("  replicas: s3://backups/{name}\n"));
        let text = gateway.credentials("REPLICA1_");
        let text = format!("{text}{name}={}\n", gateway.pki.ca().display());
        std::fs::write(site.path("agent.env"), text).unwrap();
        let outcome = run(&site, &["agent", "--once"], "").await;
        assert_eq!(gateway.has_vault(name), applies, "{name}: {outcome:?}");
    }
}
