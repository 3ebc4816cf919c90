//! Tests of the hooks of a running agent: what they are notified of, and how often.

use crate::support::fake::{Fake, Fault};
use crate::support::receiver::Receiver;
use crate::support::{Site, database, eventually, parts};
use holdfast_agent::config::Config;
use holdfast_agent::daemon::run::daemon;
use holdfast_agent::report::hooks;
use holdfast_agent::report::state::AgentState;
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;

fn events(receiver: &Receiver) -> Vec<String> {
    receiver.calls().iter().map(|call| call.json()["event"].as_str().unwrap().to_owned()).collect()
}

/// Runs an agent until `during` has ended.
async fn while_it_runs(config: &Config, during: impl AsyncFnOnce()) {
    let (terminate, signals) = mpsc::channel(1);
    let running = tokio::spawn(daemon(config.clone(), parts(), signals));
    during().await;
    terminate.send(()).await.unwrap();
    running.await.unwrap().unwrap();
}

/// The kinds of problems that a hook was notified of.
fn notified(state: &Path, hook: &str) -> Vec<String> {
    AgentState::load(state).unwrap_or_default().notified.get(hook).cloned().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_gets_each_change_once_also_over_restarts() {
    let site = Site::new().await;
    let (_, etcd) = Fake::start(database(), Fault::NoDigest).await;
    // The first request is answered with 503.
    let posts = Receiver::start(&[(503, ""), (200, "")]).await;
    let url = &posts.url;
    std::fs::write(
        site.path("headers"),
        "\u{feff}# for the receiver\r\nAuthorization: Bearer t0k\r\n",
    )
    .unwrap();
    let state = site.path("state");
    let hooks = format!(
        "hooks: {{url: '{url}', headersFile: headers}}\n\
         schedule: {{retryAfter: 1s, longestRetry: 1s}}\n"
    );
    let config = site.config(&etcd, &hooks);
    while_it_runs(&config, async || {
        eventually("a reported failure", || notified(&state, "webhook") == ["rounds"]).await;
        eventually("more failures", || AgentState::load(&state).unwrap().failures >= 4).await;
    })
    .await;
    assert_eq!(events(&posts), ["failure", "failure"], "repeated after the 503");
    let call = posts.calls().remove(1);
    let (head, body) = (&call.head, call.json());
    assert!(head.starts_with("POST /hooks/secret-path ") && head.contains("Bearer t0k"), "{head}");
    assert_eq!((body["state"].as_str(), body["snapshot"].is_null()), (Some("failing"), true));
    assert!(body["problems"][0].as_str().unwrap().contains("backup"), "{body}");
    assert_eq!(body["vault"], site.url());

    // A restart is not reported. A member that works again ends the failures.
    let (fake, well) = Fake::start(database(), Fault::None).await;
    fake.has_hash.store(false, Ordering::SeqCst);
    let config = site.config(&well, &hooks);
    while_it_runs(&config, async || {
        eventually("a completed round", || notified(&state, "webhook") == [""; 0]).await;
    })
    .await;
    assert_eq!(events(&posts), ["failure", "failure", "recovery"]);
    let body = posts.calls()[2].json();
    assert!(body["snapshot"]["number"].as_u64() > Some(0), "{body}");
    assert_eq!(body["commit"]["sha256"].as_str().unwrap().len(), 64);
    assert_eq!(body["cluster"], site.open().await.access().cluster().to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_gets_a_recovery_and_a_hanging_hook_delays_no_backup() {
    if holdfast_peers::passed_in_child(&[
        "AWS_SECRET_ACCESS_KEY=s3cr3t",
        "AZURE_STORAGE_KEY=s3cr3t",
        "AZURE_CLIENT_SECRET=s3cr3t",
        "AZURE_STORAGE_SAS_TOKEN=s3cr3t",
        "AZURE_STORAGE_CONNECTION_STRING=s3cr3t",
        "GOOGLE_SERVICE_ACCOUNT_KEY=s3cr3t",
        "REPLICA2_AWS_SECRET_ACCESS_KEY=s3cr3t",
        "GOOGLE_CHAT_WEBHOOK=own",
    ]) {
        return;
    }
    let site = Site::new().await;
    let (fake, etcd) = Fake::start(database(), Fault::None).await;
    fake.has_hash.store(false, Ordering::SeqCst);
    std::fs::write(
        site.path("hook.sh"),
        "cat > \"$1.new\" && env > \"$1.env\" && mv \"$1.new\" \"$1\"\n",
    )
    .unwrap();
    let said = site.path("said; touch owned");
    let state = site.path("state");
    // A problem that an earlier process reported and that is over.
    std::fs::create_dir(&state).unwrap();
    let old = |hook: &str| (hook.to_owned(), vec!["drill".to_owned()]);
    let before = AgentState { notified: [old("command")].into(), ..AgentState::default() };
    before.save(&state).unwrap();
    let hooks = format!(
        "hooks:\n  command: [/bin/sh, '{}', '{}']\n",
        site.path("hook.sh").display(),
        said.display()
    );
    while_it_runs(&site.config(&etcd, &hooks), async || {
        eventually("the command", || said.exists()).await;
    })
    .await;
    let input = std::fs::read_to_string(&said).unwrap();
    assert!(input.ends_with("}\n") && input.lines().count() == 1, "{input:?}");
    let body: Value = serde_json::from_str(&input).unwrap();
    assert_eq!((body["event"].as_str(), body["state"].as_str()), (Some("recovery"), Some("ok")));
    let variables = std::fs::read_to_string(site.path("said; touch owned.env")).unwrap();
    for given in ["HOLDFAST_EVENT=recovery", "GOOGLE_CHAT_WEBHOOK=own"] {
        assert!(variables.lines().any(|line| line == given), "{given}");
    }
    assert_eq!(variables.lines().find(|line| line.ends_with("=s3cr3t")), None);

    let hangs = "hooks: {command: [sleep, '600'], timeout: 5m}\n\
                 schedule: {retryAfter: 1s, longestRetry: 1s}\n";
    before.save(&state).unwrap();
    std::fs::rename(site.path("vault"), site.path("away")).unwrap();
    while_it_runs(&site.config(&etcd, hangs), async || {
        eventually("rounds while the hook hangs", || {
            AgentState::load(&state).unwrap().failures >= 3
        })
        .await;
    })
    .await;
    assert_eq!(
        notified(&state, "command"),
        ["drill"],
        "the call failed, so the next process repeats it"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_that_fails_or_hangs_holds_up_no_other() {
    let site = Site::new().await;
    let (_, etcd) = Fake::start(database(), Fault::NoDigest).await;
    let hanging = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let failing = Receiver::start(&[(500, "")]).await;
    let well = Receiver::start(&[(200, "")]).await;
    let hooks = format!(
        "hooks:\n  timeout: 5m\n  receivers:\n  - {{format: teams, url: 'http://{}'}}\n  \
         - {{format: discord, url: '{}'}}\n  - {{format: slack, url: '{}'}}\n",
        hanging.local_addr().unwrap(),
        failing.url,
        well.url
    );
    let state = site.path("state");
    while_it_runs(&site.config(&etcd, &hooks), async || {
        eventually("the third receiver", || notified(&state, "slack") == ["rounds"]).await;
        eventually("a second attempt", || failing.calls().len() >= 2).await;
    })
    .await;
    assert_eq!(well.calls().len(), 1);
    assert_eq!([notified(&state, "teams"), notified(&state, "discord")].concat(), [""; 0]);
}

/// Answers every request with 204 over TLS; gives its URL and its certificate.
async fn secured() -> (String, String) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()).into();
    let provider = Arc::new(tokio_rustls::rustls::crypto::aws_lc_rs::default_provider());
    let config =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![made.cert.der().clone()], key).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/secret-path", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            // A client that does not trust the certificate disconnects.
            let Ok(mut stream) = acceptor.accept(listener.accept().await.unwrap().0).await else {
                continue;
            };
            let _ = stream.read(&mut [0; 8192]).await;
            let _ = stream.write_all(b"HTTP/1.1 204 x\r\nconnection: close\r\n\r\n").await;
            let _ = stream.shutdown().await;
        }
    });
    (url, made.cert.pem())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_test_gives_each_result_and_shows_no_addresses() {
    let site = Site::new().await;
    let (url, certificate) = secured().await;
    std::fs::write(site.path("ca.crt"), certificate).unwrap();
    std::fs::write(site.path("headers"), "Authorization Bearer t0k\n").unwrap();
    let tried = async |hooks: &str| {
        let config = site.config("http://127.0.0.1:1", &format!("hooks: {{{hooks}}}\n"));
        let tried = hooks::test(&config, &AgentState::default()).await;
        tried.into_iter().map(|one| (one.hook, one.answer)).collect::<Vec<_>>()
    };
    let both = tried(&format!("url: '{url}', caFile: ca.crt, command: 'true'")).await;
    assert!(both[0].1.as_ref().is_ok_and(|answer| answer.contains("204")), "{both:?}");
    assert!(both[1].0 == "command" && both[1].1.is_ok(), "{both:?}");
    for (hooks, reason) in [
        (format!("url: '{url}'"), "certificate"),
        (format!("url: '{url}', caFile: headers"), "headers"),
        (
            format!("url: '{url}', caFile: ca.crt, headersFile: headers"),
            "headers:1: write `Name: value`",
        ),
        ("command: [sleep, '600'], timeout: 1s".to_owned(), "hooks.timeout"),
        ("command: 'false'".to_owned(), "exit status: 1"),
        ("command: /no/such/program".to_owned(), "/no/such/program: No such file"),
    ] {
        let answer = tried(&hooks).await.remove(0).1.unwrap_err();
        assert!(answer.contains(reason), "{hooks}: {answer}");
        assert!(!answer.contains("secret-path") && !answer.contains("t0k"), "{answer}");
    }
}
