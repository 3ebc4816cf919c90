//! `config check` and `--test-hooks` run in the daemon, and say so if they do not.

use super::logged::printed;
use super::recorded::configured;
use super::running::{Agent, QUICK, cluster, configure};
use holdfast_agent::config::sandbox;
use holdfast_tests::site::Site;
use holdfast_tests::workload::{eventually, until};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;

const BY_AGENT: &str = "Checked by the running agent";

async fn expect(site: &Site, line: &str, succeeds: bool, words: &str) {
    let output = configured(site, line).await;
    let text = output.out + &output.err;
    assert!(output.succeeded == succeeds && text.contains(words), "{line}: {text}");
}

async fn start<'a>(site: &'a Site, environment: &[(&str, &str)]) -> Agent<'a> {
    site.init().await;
    configure(site, QUICK, "");
    let mut agent = Agent::start(site, environment);
    agent.logged("Round complete").await;
    agent
}

#[tokio::test]
async fn the_daemon_checks_its_own_file_as_it_is_now_in_its_own_environment() {
    let (_etcd, site) = cluster(1).await;
    let agent = start(&site, &[("PATH", "/nowhere")]).await;
    expect(&site, "config check --connect", true, BY_AGENT).await;
    configure(&site, "hooks: {command: ['true']}\n", "");
    expect(&site, "config check -o json", false, r#""process": "agent""#).await;
    expect(&site, "agent --test-hooks", false, BY_AGENT).await;

    let (copy, credentials) = (site.path("copy.yaml"), site.path("other.env"));
    fs::copy(site.path("agent.yaml"), &copy).unwrap();
    let other = site.succeed(&["config", "check", copy.to_str().unwrap()]).await.out;
    assert!(other.contains("reads another configuration"), "{other}");
    fs::write(&credentials, "AWS_REGION=eu-1\n").unwrap();
    let line = format!("config check --connect --credentials {}", credentials.display());
    expect(&site, &line, true, "because --credentials").await;
    drop(agent);
    expect(&site, "config check", true, "because no agent runs").await;
    expect(&site, "agent --test-hooks", true, "because no agent runs").await;
}

#[tokio::test]
async fn a_backup_does_not_wait_for_a_check() {
    let (_etcd, site) = cluster(1).await;
    let _agent = start(&site, &[]).await;
    let waits = "#!/bin/sh\ntouch $0.runs\nwhile [ -e $0.runs ]; do sleep 0.1; done\n";
    let hook = site.script("hook", waits);
    configure(&site, &format!("hooks: {{command: ['{hook}'], timeout: 5m}}\n"), "");
    let backup = async {
        until("the hook runs", || site.path("hook.runs").exists()).await;
        site.back_up().await;
        fs::remove_file(site.path("hook.runs")).unwrap();
    };
    tokio::join!(expect(&site, "agent --test-hooks", true, BY_AGENT), backup);
}

#[tokio::test]
async fn a_refusing_daemon_leaves_the_check_to_the_command_and_a_failing_one_fails_it() {
    let (_etcd, site) = cluster(1).await;
    let listener = UnixListener::bind(site.path("state/agent.sock")).unwrap();
    let cases = [
        (r#"{"refused":"this agent cannot read the request: x"}"#, true, "Checked by this command"),
        (r#"{"refused":"it is stopping or reloading; try again"}"#, false, "try again"),
        ("", false, "see its log"),
    ];
    std::thread::spawn(move || {
        for (answer, ..) in cases {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).read_line(&mut String::new()).unwrap();
            stream.write_all(answer.as_bytes()).unwrap();
        }
    });
    for (_, succeeds, words) in cases {
        expect(&site, "config check", succeeds, words).await;
    }
}

#[tokio::test]
async fn status_names_a_missing_hook_program_until_it_is_back() {
    let (_etcd, site) = cluster(1).await;
    configure(&site, "hooks: {command: [./page-ops]}\n", "");
    let mut agent = start(&site, &[]).await;
    eventually(async || {
        let status = printed(&site, "status").await;
        status.contains("page-ops does not exist").then_some(()).ok_or(status)
    })
    .await;
    site.script("page-ops", "#!/bin/sh\n");
    agent.says(200, "ok").await;
}

#[test]
fn only_errors_of_the_sandbox_get_its_advice() {
    let advice = |error| sandbox::advice("a.service", error);
    assert!(advice("/mnt/v: Read-only file system").unwrap().contains("systemctl edit a.service"));
    for error in ["/root/key: No such file or directory", "file:///root/v has no vault"] {
        assert!(advice(error).unwrap().contains("does not see what is in /root"));
    }
    for error in ["/srv/root/key: No such file", "/rooted does not exist", "/tmp/a: 3 MiB free"] {
        assert_eq!(advice(error), None);
    }
}
