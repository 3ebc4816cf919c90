//! Settings that reach a process from files: a changed configuration, and a store's credentials.

use super::alerts::Pings;
use super::logged::*;
use super::recorded::configured;
use super::running::{Agent, QUICK, cluster, configure};
use holdfast_peers::{any_etcd, free_ports, program};
use holdfast_tests::azure::Azurite;
use holdfast_tests::etcd::{Etcd, run};
use holdfast_tests::s3::{Kind, S3};
use holdfast_tests::site::{Login, Provider, Site, encryption_config};
use holdfast_tests::workload::{eventually, until};
use jiff::Timestamp;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

const NEXT: &str = "holdfast_next_run_timestamp_seconds";
const IN_FORCE: &str = "The new configuration is in force.";
const REFUSED: &str = "the old one stays in force";
/// A token for reading and listing in the tests' account of Azurite, signed with its key.
const SAS: &str = "sv=2019-12-12&ss=b&srt=sco&sp=rl&se=2999-01-01T00%3A00%3A00Z&\
                   sig=DqXtQbDFDM3nhFvZUxIQL4Zso7oqZfJpraNE70USDGg%3D";

async fn reload(site: &Site) {
    let output = configured(site, "agent --reload").await;
    assert!(output.succeeded, "{}", output.err);
}

/// The line `listen:` of the configuration.
fn listen(site: &Site) -> String {
    let text = fs::read_to_string(site.path("agent.yaml")).unwrap();
    text.lines().find(|line| line.starts_with("listen:")).unwrap().to_owned()
}

#[tokio::test]
async fn a_reload_takes_the_changed_file_and_the_log_has_no_gap() {
    let (etcd, site, pings) = (Etcd::start(any_etcd()).await, Site::on_disk(), Pings::start());
    prepare(&site, &etcd).await;
    let (mut agent, client) = (active(&site).await, etcd.client());
    let (before, [port, _]) = (listen(&site), free_ports());
    let moved = format!("listen: 127.0.0.1:{port}");
    let writing = async {
        for number in 0..u32::MAX {
            write(&client, [put("key", &number.to_string(), 0)]).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let reloading = async {
        reconfigure(&site, &before, &moved);
        configure(&site, &format!("hooks: {{heartbeat: {{url: '{}/a'}}}}\n", pings.url), "");
        reload(&site).await;
        assert!(TcpStream::connect(("127.0.0.1", port)).is_ok() && agent.page("/livez").is_none());
        agent.wait("the new hook", |_| pings.count("GET /a") > 0).await;

        reconfigure(&site, &moved, &before);
        reconfigure(&site, "secret-path/a", "secret-path/b");
        reconfigure(&site, "@yearly", "0 0 1 7 *");
        agent.signal("HUP");
        agent.wait("the changed hook", |_| pings.count("GET /b") > 0).await;
        let month = |at: f64| (Timestamp::UNIX_EPOCH + Duration::from_secs_f64(at)).strftime("%m");
        agent.until(NEXT, |next| month(next).to_string() == "07").await;
    };
    tokio::select! {
        () = writing => {}
        () = reloading => {}
    }
    let last = write(&client, [put("last", "", 0)]).await;
    agent.stored(last).await;
    agent.says(200, "ok").await;
    agent.signal("TERM");
    assert_eq!(agent.ended().await.code(), Some(0));
    assert_eq!(agent.log().matches(IN_FORCE).count(), 2);
    // With one snapshot, the last revision needs all the others.
    assert_eq!(site.snapshots().await.len(), 1);
    State::of(&etcd).await.assert_restored_by_revision(&site).await;
}

#[tokio::test]
async fn a_reload_changes_the_level_and_the_format_of_the_log() {
    let (_etcd, site) = cluster(5).await;
    site.init().await;
    configure(&site, QUICK, "");
    reconfigure(&site, "level: trace", "level: error");
    let mut command = site.command(&["agent", "--config", "agent.yaml"]);
    command.current_dir(site.path("")).env_remove("HOLDFAST_LOG");
    command.stderr(fs::File::create(site.path("log")).unwrap());
    let _agent = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
    until("the agent's socket", || site.path("state/agent.sock").exists()).await;
    let log = || fs::read_to_string(site.path("log")).unwrap();
    reload(&site).await;
    assert_eq!(log(), "");
    reconfigure(&site, "level: error", "level: info\n  format: json");
    reload(&site).await;
    assert!(log().contains(&format!("\"message\":\"{IN_FORCE}\"")), "{}", log());
}

#[tokio::test]
async fn a_wrong_file_leaves_the_old_configuration_in_force() {
    let (etcd, site) = cluster(5).await;
    site.init().await;
    configure(&site, QUICK, "");
    // So the daemon has no job at its start, and has not opened the vault.
    site.back_up().await;
    let mut agent = Agent::start(&site, &[]);
    agent.says(200, "ok").await;
    let next = agent.metric(NEXT);
    let other = encryption_config(&[Provider::Local("aesgcm", vec![("other", 0x22)])]);
    fs::write(site.path("other.yaml"), other).unwrap();
    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = format!("listen: {}", occupied.local_addr().unwrap());
    let nobody = format!("http://127.0.0.1:{}", free_ports()[0]);
    let good = fs::read_to_string(site.path("agent.yaml")).unwrap();
    for (old, new, says) in [
        ("keys.yaml", "other.yaml", "key"),
        ("keys.yaml", "missing.yaml", "missing.yaml"),
        ("retention:", "retension:", "did you mean retention?"),
        (&etcd.endpoint()[..], &nobody[..], &nobody[..]),
        ("/vault\n", "/elsewhere\n", "elsewhere"),
        (&listen(&site), &taken, "in use"),
        ("retention:", "hooks: {urlFile: keys.yaml}\nretention:", "exactly one line"),
        ("stateDirectory: state", "stateDirectory: moved", "needs a restart"),
    ] {
        assert!(good.contains(old), "{old}");
        let wrong = good.replace(old, new).replace("@yearly", "0 0 1 7 *");
        fs::write(site.path("agent.yaml"), wrong).unwrap();
        let output = configured(&site, "agent --reload").await;
        let message = output.err.rsplit("holdfast: ").next().unwrap();
        assert!(!output.succeeded && message.contains(says), "{new}: {message}");
        let refusals = |agent: &Agent<'_>| agent.log().matches(REFUSED).count();
        let before = refusals(&agent);
        agent.signal("HUP");
        agent.wait(new, |agent| refusals(agent) > before).await;
        assert_eq!(agent.metric(NEXT), next, "{new}");
    }
    fs::write(site.path("agent.yaml"), good).unwrap();
    site.back_up().await;
    assert_eq!(agent.metric("holdfast_jobs_completed_total{job=\"round\"}"), Some(1.0));
    assert!(!agent.log().contains(IN_FORCE));

    let (own, copy) = (site.path("agent.yaml"), site.path("copy.yaml"));
    fs::copy(own, &copy).unwrap();
    let refusal = site.refuse(&["agent", "--reload", "--config", copy.to_str().unwrap()]).await;
    assert!(refusal.contains("agent.yaml, not"), "{refusal}");
    // In an outage it could not open the vault again.
    fs::rename(site.path("vault"), site.path("away")).unwrap();
    assert!(!configured(&site, "agent --reload").await.succeeded);
    agent.signal("TERM");
    assert_eq!(agent.ended().await.code(), Some(0));
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn the_daemon_takes_renewed_credentials_also_if_the_old_ones_were_exported() {
    let (s3, etcd) =
        (S3::start(Kind::Versitygw, &["backups"]).await, Etcd::start(any_etcd()).await);
    let (site, endpoint) = (Site::in_store("s3://backups/prod", Vec::new()), s3.endpoint());
    let variables = |secret| {
        [
            ("AWS_ENDPOINT_URL", &endpoint[..]),
            ("AWS_METADATA_ENDPOINT", &endpoint),
            ("AWS_ACCESS_KEY_ID", &s3.access_key),
            ("AWS_SECRET_ACCESS_KEY", secret),
        ]
    };
    let save = |secret| {
        let lines = variables(secret).map(|(name, value)| format!("{name}={value}\n"));
        fs::write(site.path("agent.env.new"), lines.concat()).unwrap();
        fs::rename(site.path("agent.env.new"), site.path("agent.env")).unwrap();
    };
    save(&s3.secret_key);
    site.configure_agent(&etcd, Login::default());
    configure(&site, &format!("{QUICK}revisionLog: {{recoveryPoint: 1s}}\n"), "");
    assert!(configured(&site, "vault init").await.succeeded);
    for exported in [&variables("revoked-secret")[..], &[]] {
        save("revoked-secret");
        let mut agent = Agent::start(&site, exported);
        agent.logged("denies access").await;
        save(&s3.secret_key);
        agent.until(ACTIVE, |active| active == 1.0).await;
        agent.stored(write(&etcd.client(), [put("a", "", 0)]).await).await;
        // The clients that are in use follow the file, too, and so they do after a reload.
        reload(&site).await;
        agent.stored(write(&etcd.client(), [put("b", "", 0)]).await).await;
        save("revoked-secret");
        eventually(async || {
            let failed = !configured(&site, "agent --once").await.succeeded;
            failed.then_some(()).ok_or("a backup with the revoked key")
        })
        .await;
        save(&s3.secret_key);
        agent.stored(write(&etcd.client(), [put("c", "", 0)]).await).await;
        agent.signal("TERM");
        agent.ended().await;
    }
    site.assert_not_printed(&[s3.secret_key.as_bytes(), b"revoked-secret"]);
}

#[tokio::test]
#[ignore = "needs Azurite"]
async fn a_flag_names_a_file_with_a_sas_token_as_people_save_it() {
    let (azurite, etcd) = (Azurite::start("backups").await, Etcd::start(any_etcd()).await);
    let site = Site::in_store("az://backups/prod", azurite.environment());
    prepare(&site, &etcd).await;
    let (bare, endpoint) = (Site::in_store(site.url(), Vec::new()), &azurite.environment()[0].1);
    let file = bare.path("store.env").display().to_string();
    let get = bare.on_vault(&["get", "first", "--credentials", &file]);
    // If the token is lost, the client asks the emulator for one, and not the machine's cloud.
    let text = |token: &str| {
        format!(
            "AZURE_STORAGE_ACCOUNT=holdfast\nAZURE_STORAGE_ENDPOINT={endpoint}\n\
             AZURE_MSI_ENDPOINT={endpoint}\nAZURE_STORAGE_SAS_TOKEN={token}\n"
        )
    };
    let windows = format!("\u{feff}{}", text(SAS).replace('\n', "\r\n"));
    for saved in [
        text(SAS).into_bytes(),
        text(&format!("'?{SAS}'")).into_bytes(),
        text(&format!("\"{SAS}\" ")).replace("AZURE_", "export AZURE_").into_bytes(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.into_bytes(),
    ] {
        fs::write(&file, saved).unwrap();
        assert_eq!(bare.succeed(&get).await.out.trim(), "1");
    }
    fs::write(&file, text(&SAS.replace("sp=rl", "sp=rwl"))).unwrap();
    let refusal = bare.refuse(&get).await;
    assert!(refusal.contains("denies access"), "{refusal}");
    bare.assert_not_printed(&[b"DqXtQbDFDM3nhFvZ"]);
}

#[tokio::test]
async fn the_server_of_a_drill_gets_no_credentials_of_stores() {
    let (_etcd, site) = cluster(5).await;
    site.init().await;
    site.back_up().await;
    let etcd = program("etcd", any_etcd());
    let script = format!("#!/bin/sh\nenv >> \"$0.env\"\nexec '{}' \"$@\"\n", etcd.display());
    let wrapper = site.script("wrapper", &script);
    let mut drill = site.command(&site.on_vault(&["drill", "--server", &wrapper]));
    let secrets = [
        "AWS_SECRET_ACCESS_KEY",
        "AZURE_STORAGE_SAS_TOKEN",
        "AZURE_CLIENT_SECRET",
        "GOOGLE_SERVICE_ACCOUNT_KEY",
        "REPLICA1_AZURE_STORAGE_KEY",
    ];
    run(drill.envs(secrets.map(|name| (name, "s3cr3t"))).env("OWN", "given"));
    let seen = fs::read_to_string(site.path("wrapper.env")).unwrap();
    assert!(seen.lines().any(|line| line == "OWN=given"));
    assert_eq!(seen.lines().find(|line| line.ends_with("=s3cr3t")), None);
}
