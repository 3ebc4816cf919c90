//! The process in the network namespace: it starts the kube-apiserver, asks it, and kills it.
//!
//! Its working directory is the sandbox. It gets a [`Job`] as its argument and the encryption
//! configuration on standard input, and prints an [`Outcome`]. When that input ends, the drill is
//! gone, and it ends too.

use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use futures::future::{Either, select};
use holdfast_kube::client::{Connection, Settings, Trust};
use holdfast_vault::format::hex;
use reqwest::header::{AUTHORIZATION, HeaderMap};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::Pid;
use serde::{Deserialize, Serialize};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use super::{data_digest, namespace};
use crate::node::server::{CLIENT_SOCKET, Watchdog};
use crate::recover::api_server::ApiServer;

/// The first argument with which the program is this process.
pub(super) const COMMAND: &str = "drill-api-server";
/// The API server's log, in the sandbox.
pub(super) const LOG: &str = "api-server.log";
const URL: &str = "https://127.0.0.1:6443";
/// The most pages of 500 objects in a list.
const MOST_PAGES: usize = 20_000;
/// A server that has just started may refuse a request that it serves later.
const TRIES: usize = 5;

const FLAGS: [&str; 19] = [
    "--bind-address=127.0.0.1",
    "--secure-port=6443",
    // It must not be loopback. It is only written into objects.
    "--advertise-address=192.0.2.1",
    "--endpoint-reconciler-type=none",
    "--service-cluster-ip-range=10.96.0.0/12",
    "--cert-dir=.",
    "--tls-cert-file=api-server.crt",
    "--tls-private-key-file=api-server.key",
    "--service-account-issuer=https://kubernetes.default.svc",
    "--service-account-key-file=api-server.crt",
    "--service-account-signing-key-file=api-server.key",
    "--token-auth-file=tokens.csv",
    "--anonymous-auth=false",
    "--authorization-mode=RBAC",
    // Their webhooks cannot be reached, and would refuse what the server writes at its start.
    "--disable-admission-plugins=MutatingAdmissionWebhook,ValidatingAdmissionWebhook",
    "--enable-priority-and-fairness=false",
    // Lists come from etcd, and need less memory.
    "--watch-cache=false",
    "--etcd-compaction-interval=0",
    "--profiling=false",
];

/// What to start and to ask.
#[derive(Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) program: PathBuf,
    /// What the keys of the objects begin with.
    pub(super) prefix: String,
    /// The length of the encryption configuration; 0: there is none.
    pub(super) configuration_bytes: usize,
    /// The namespace and the name of the Secret to read.
    pub(super) secret: Option<(String, String)>,
    /// Time limit for the server's first answer.
    pub(super) deadline: Duration,
}

/// How it ended.
#[derive(Serialize, Deserialize)]
pub(super) enum Outcome {
    /// Nothing was started, for this reason.
    NoNamespace(String),
    Failed(String),
    Served(Answers),
}

/// What the API server has said.
#[derive(Serialize, Deserialize)]
pub(super) struct Answers {
    pub(super) pods: u64,
    pub(super) secrets: u64,
    /// Of the data of the Secret that was read.
    pub(super) digest: Option<[u8; 32]>,
}

/// Runs this process, if the command line asks for it. Call it before any thread is started.
pub fn run_probe_if_requested() -> Option<u8> {
    let mut arguments = std::env::args_os().skip(1);
    arguments.next().filter(|command| command == COMMAND)?;
    let job: Job = serde_json::from_str(arguments.next()?.to_str()?).ok()?;
    let outcome = match namespace::enter() {
        Ok(()) => isolated(&job).unwrap_or_else(|error| Outcome::Failed(error.to_string())),
        Err(error) => Outcome::NoNamespace(error.to_string()),
    };
    let is_told = serde_json::to_writer(io::stdout(), &outcome).is_ok();
    Some(u8::from(!is_told))
}

fn isolated(job: &Job) -> Result<Outcome, Box<dyn Error>> {
    let mut configuration = Zeroizing::new(vec![0; job.configuration_bytes]);
    io::stdin().read_exact(&mut configuration)?;
    let (is_alive, drill_gone) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || {
        // An error ends the input as well.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(is_alive);
    });
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = credentials()?;
        let mut server = start(job, &configuration)?;
        let id = server.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let watchdog = id.map(Watchdog::start);
        let outcome = match select(pin!(ask(job, &client, &mut server)), drill_gone).await {
            Either::Left((answers, _)) => answers.map_or_else(Outcome::Failed, Outcome::Served),
            Either::Right(_) => Outcome::Failed("the drill has ended".to_owned()),
        };
        // It has nothing to save. This fails only if it has ended already.
        let _ = server.kill().await;
        watchdog.into_iter().for_each(|mut it| it.release());
        Ok(outcome)
    })
}

/// Writes a new certificate and a new token, and returns a client that has them.
fn credentials() -> Result<ApiServer, Box<dyn Error>> {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    fs::write("api-server.crt", own.cert.pem())?;
    fs::write("api-server.key", Zeroizing::new(own.signing_key.serialize_pem()))?;
    let mut random = [0; 32];
    getrandom::fill(&mut random).map_err(io::Error::other)?;
    let token = hex(&random);
    fs::write("tokens.csv", format!("{token},drill,drill,system:masters\n"))?;
    let settings = Settings {
        headers: HeaderMap::from_iter([(AUTHORIZATION, format!("Bearer {token}").parse()?)]),
        connect_timeout: Duration::from_secs(70),
        timeout: Duration::from_secs(70),
        ..Settings::new(Trust::Authorities(own.cert.pem().into()))
    };
    Ok(ApiServer::at(Connection::new(URL, &settings)?))
}

fn start(job: &Job, configuration: &[u8]) -> io::Result<Child> {
    let mut command = Command::new(&job.program);
    command.args(FLAGS).arg(format!("--etcd-servers=unix://{CLIENT_SOCKET}"));
    command.arg(format!("--etcd-prefix={}", job.prefix)).stdin(Stdio::null());
    if !configuration.is_empty() {
        // In memory, so that a killed drill does not leave the keys beside the data.
        let mut file = File::from(memfd_create("keys", MemfdFlags::CLOEXEC)?);
        file.write_all(configuration)?;
        command.stdin(file).arg("--encryption-provider-config=/proc/self/fd/0");
    }
    command.stdout(Stdio::null()).stderr(File::create(LOG)?).kill_on_drop(true).spawn()
}

/// It does not wait for `/readyz`, which can depend on webhooks.
async fn ask(job: &Job, client: &ApiServer, server: &mut Child) -> Result<Answers, String> {
    let (began, mut tries) = (Instant::now(), 0);
    loop {
        let error = match client.get("/version").await {
            Ok(_) => match answers(job, client).await {
                Err(error) if tries + 1 < TRIES => {
                    tries += 1;
                    sleep(Duration::from_secs(1)).await;
                    error
                }
                last => return last,
            },
            Err(error) => error,
        };
        if let Ok(Some(status)) = server.try_wait() {
            return Err(format!("it ended with {status}"));
        }
        if began.elapsed() > job.deadline {
            return Err(format!("no answer within {} s ({error})", job.deadline.as_secs()));
        }
        sleep(Duration::from_millis(100)).await;
    }
}

async fn answers(job: &Job, client: &ApiServer) -> Result<Answers, String> {
    let secrets = client.count("secrets", MOST_PAGES).await? as u64;
    let mut digest = None;
    if let Some((namespace, name)) = &job.secret {
        let secret = client.get(&format!("/api/v1/namespaces/{namespace}/secrets/{name}")).await?;
        digest = Some(data_digest(&secret));
    }
    Ok(Answers { pods: client.count("pods", MOST_PAGES).await? as u64, secrets, digest })
}
