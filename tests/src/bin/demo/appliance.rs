//! The last part of the demo: three members of `holdfast run` lose their volumes, and return.

use crate::objects;
use crate::stage::{Result, Stage};
use crate::story::{check_equal, print_heading};
use holdfast_api::client::{Client, ClientConfig};
use holdfast_restore::server::Ports;
use holdfast_tests::contents;
use holdfast_tests::etcd::free_ports;
use std::fs::{self, File};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt;
use tokio::process::Child;

const NAMES: [&str; 3] = ["etcd-0", "etcd-1", "etcd-2"];
const TIMEOUT: Duration = Duration::from_secs(180);

/// Returns how long they took to be three voters again.
pub(crate) async fn run(stage: &Stage) -> Result<Duration> {
    print_heading("Move the data into three members that heal themselves");
    let ports: [Ports; 3] = NAMES.map(|_| free_ports());
    for (name, ports) in NAMES.iter().zip(ports) {
        let config = format!(
            "etcd: {{endpoints: [\"{}\"]}}\n\
             vault: {{url: appliance-vault, encryptionConfig: keys.yaml}}\n\
             revisionLog: {{recoveryPoint: 1s}}\ndrill: false\nstateDirectory: {name}/agent\n\
             run: {{installation: demo, restoreFrom: {{url: vault}}}}\n",
            url(ports.client)
        );
        fs::write(stage.dir.join(format!("{name}.yaml")), config)?;
    }
    stage.holdfast_quietly(&["vault", "init", "--config", "etcd-0.yaml"]).await?;
    let members = start(stage, ports).await?;
    let client = || Client::lazy(ClientConfig::new([url(ports[2].client)]));
    let last = objects::deployment(0, 3);
    let key = last.key.clone();
    contents::put(&client()?, [last].into_iter(), 1).await?;
    let before = contents::read(&client()?).await?;
    until_success(stage, &["get", &key, "--config", "etcd-0.yaml"]).await?;

    print_heading("Wipe all three, and start them with the same command lines");
    kill(members).await?;
    NAMES.iter().try_for_each(|name| fs::remove_dir_all(stage.dir.join(name)))?;
    let began = Instant::now();
    let members = start(stage, ports).await?;
    let took = began.elapsed();
    check_equal(&before, &contents::read(&client()?).await?)?;
    kill(members).await?;
    Ok(took)
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// Starts the members, and waits until all serve.
async fn start(stage: &Stage, ports: [Ports; 3]) -> Result<Vec<Child>> {
    let all = NAMES.iter().zip(ports);
    let peers =
        Vec::from_iter(all.clone().map(|(name, ports)| format!("{name}={}", url(ports.peer))));
    let mut members = Vec::new();
    for (name, ports) in all {
        let line = format!(
            "run --config {name}.yaml --name {name} --data-dir {name}/etcd \
             --advertise-client-urls {} --initial-cluster {}",
            url(ports.client),
            peers.join(",")
        );
        println!("$ holdfast {line} &");
        let log = File::options()
            .create(true)
            .append(true)
            .open(stage.dir.join(format!("{name}.log")))?;
        let mut command = stage.command(&Vec::from_iter(line.split(' ')));
        members.push(command.stdout(Stdio::piped()).stderr(log).spawn()?);
    }
    for name in NAMES {
        until_success(stage, &["member", "status", "--config", &format!("{name}.yaml")]).await?;
    }
    stage.holdfast(&["member", "status", "--config", "etcd-0.yaml"]).await?;
    Ok(members)
}

/// A member's output closes when its server and its agent are gone too.
async fn kill(mut members: Vec<Child>) -> Result<()> {
    members.iter_mut().try_for_each(Child::start_kill)?;
    for mut output in members.into_iter().filter_map(|mut member| member.stdout.take()) {
        output.read_to_end(&mut Vec::new()).await?;
    }
    Ok(())
}

async fn until_success(stage: &Stage, arguments: &[&str]) -> Result<()> {
    let end = Instant::now() + TIMEOUT;
    while !stage.command(arguments).output().await?.status.success() {
        if Instant::now() > end {
            return stage.holdfast(arguments).await.map(drop);
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    Ok(())
}
