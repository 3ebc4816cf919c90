//! etcd servers on loopback ports: any version, one member or several, plain or over TLS with
//! client certificates.
//!
//! Every wait is for a condition, with a deadline. Dropping a member kills it by its process id.
//! Its data directory stays until then, so that a killed member can be started again.

mod clients;
mod cluster;
mod options;

use crate::delay::DelayProxy;
use crate::pki::Pki;
pub use clients::client_config;
use clients::linearizable_read;
pub use cluster::Cluster;
pub use holdfast_peers::{BUNDLED, run};
use holdfast_restore::server::{Ports, Server, ServerError, ServerSpec};
use options::program;
pub use options::{Options, tls_flags};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Time for a member to become ready: long, because the machine may be busy.
const READY: Duration = Duration::from_secs(60);
/// Time for a member to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(30);

/// A member. Killed when dropped.
pub struct Etcd {
    server: Option<Server>,
    spec: ServerSpec,
    version: String,
    pki: Option<Arc<Pki>>,
    _folder: TempDir,
    _proxy: Option<DelayProxy>,
}

impl Etcd {
    /// Starts an empty member of `version` without TLS and waits until it is ready.
    pub async fn start(version: &str) -> Etcd {
        Etcd::start_with(Options::new(version)).await
    }

    /// Starts a single-member cluster and waits until it is ready.
    ///
    /// # Panics
    /// It does not become ready; with the end of its log.
    pub async fn start_with(options: Options) -> Etcd {
        let mut etcd = Etcd::prepare(&options, free_ports(), "");
        etcd.boot().await;
        etcd
    }

    fn prepare(options: &Options, ports: Ports, initial_cluster: &str) -> Etcd {
        let folder = options.folders.as_ref().map_or_else(TempDir::new, TempDir::new_in);
        let folder = folder.expect("a folder for a member");
        let mut extra = options.extra.clone();
        if options.version == "3.5" {
            for flag in &mut extra {
                *flag = flag.replace("--snapshot-catchup", "--experimental-snapshot-catchup");
            }
        }
        if let Some(pki) = &options.pki {
            extra.extend(tls_flags(pki));
        }
        let spec = ServerSpec {
            program: program(&options.version),
            data_dir: options.data_dir.clone().unwrap_or_else(|| folder.path().join("data")),
            name: options.name.clone(),
            listens: ports.into(),
            initial_cluster: initial_cluster.to_owned(),
            joins: false,
            token: options.token.clone(),
            log: folder.path().join("log"),
            extra,
            tls: options.pki.is_some(),
        };
        let (version, pki) = (options.version.clone(), options.pki.clone());
        Etcd { server: None, spec, version, pki, _folder: folder, _proxy: None }
    }

    /// Puts a proxy at its peer URL.
    async fn delay_peers(&mut self, delay_ms: u64) {
        let (url, port) = (self.peer_url(), free_ports().peer);
        let (scheme, address) = url.split_once("://").expect("a URL");
        let proxy = DelayProxy::start(address, format!("127.0.0.1:{port}")).await;
        proxy.set_delay_ms(delay_ms);
        self._proxy = Some(proxy);
        self.spec.extra.push(format!("--listen-peer-urls={scheme}://127.0.0.1:{port}"));
    }

    /// Starts it again, without waiting.
    pub fn spawn(&mut self) {
        assert!(self.server.is_none(), "the member is already running");
        let server = Server::start(self.spec.clone());
        self.server = Some(server.unwrap_or_else(|error| panic!("{error}")));
    }

    /// Waits until it answers a linearizable read.
    pub async fn wait_ready(&mut self) {
        let client = self.client();
        let server = self.server.as_mut().expect("the member was started");
        let ready = server.wait_ready(READY, || linearizable_read(&client)).await;
        ready.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Starts it again on its data directory, and waits until it is ready.
    ///
    /// # Panics
    /// It is already running, or does not become ready.
    pub async fn boot(&mut self) {
        self.spawn();
        self.wait_ready().await;
    }

    /// Starts it again. Returns an error if it ends before it is ready.
    ///
    /// # Errors
    /// It ended; with its exit status and the end of its log.
    ///
    /// # Panics
    /// It is already running, or neither ends nor becomes ready.
    pub async fn try_boot(&mut self) -> Result<(), String> {
        self.spawn();
        let client = self.client();
        let server = self.server.as_mut().expect("the member was started");
        match server.wait_ready(READY, || linearizable_read(&client)).await {
            Ok(_) => Ok(()),
            Err(ended @ ServerError::Ended { .. }) => {
                self.server = None;
                Err(ended.to_string())
            }
            Err(error) => panic!("{error}"),
        }
    }

    /// Starts it again if it has ended by itself, as a service manager would. Prints why it ended.
    pub fn restart_if_ended(&mut self) {
        if let Some(Err(ended)) = self.server.as_mut().map(Server::check_running) {
            eprintln!("starting the member again: {ended}");
            self.server = None;
            self.spawn();
        }
    }

    /// Waits until it ends by itself. Returns its exit status and the end of its log.
    ///
    /// # Panics
    /// It is not running, or does not end in time.
    pub async fn ended(&mut self) -> String {
        let mut server = self.server.take().expect("the member runs");
        let end = Instant::now() + READY;
        loop {
            if let Err(ended) = server.check_running() {
                return ended.to_string();
            }
            assert!(Instant::now() < end, "it is still running:\n{}", server.log_tail());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Starts another version on its data directory, and waits until it is ready.
    ///
    /// # Panics
    /// It is already running, or does not become ready.
    pub async fn boot_as(&mut self, version: &str) {
        self.spec.program = program(version);
        version.clone_into(&mut self.version);
        self.boot().await;
    }

    /// Starts it again and kills it after `life`, even if it is still starting.
    ///
    /// # Panics
    /// It is already running.
    pub async fn boot_for(&mut self, life: Duration) {
        self.spawn();
        tokio::time::sleep(life).await;
        self.kill().await;
    }

    /// Sends SIGTERM and waits until it ends.
    ///
    /// # Panics
    /// It is not running, or does not end in time.
    pub async fn stop(&mut self) {
        let server = self.server.take().expect("the member runs");
        assert!(server.stop(GRACE).await, "etcd {} does not end on SIGTERM", self.version);
    }

    /// Sends SIGKILL and waits until it ends.
    pub async fn kill(&mut self) {
        if let Some(server) = self.server.take() {
            server.kill().await;
        }
    }

    /// `3.5`, `3.6`, `3.7` or [`BUNDLED`].
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Its client URL.
    pub fn endpoint(&self) -> String {
        self.spec.client_url()
    }

    /// Its peer URL.
    pub fn peer_url(&self) -> String {
        self.spec.peer_url()
    }

    /// Its flags for the next start, besides names and addresses.
    pub fn flags(&mut self) -> &mut Vec<String> {
        &mut self.spec.extra
    }

    /// Its status, once it answers.
    pub async fn status(&self) -> holdfast_api::etcdserverpb::StatusResponse {
        crate::workload::eventually(async || self.client().members()[0].status().await).await
    }

    /// Its member id.
    pub async fn id(&self) -> u64 {
        self.status().await.header.expect("a status has a header").member_id
    }

    /// Its data directory.
    pub fn data_dir(&self) -> &Path {
        &self.spec.data_dir
    }

    /// Its database. Stop the member before you copy it, and give tools only a copy.
    pub fn database(&self) -> PathBuf {
        self.spec.data_dir.join("member/snap/db")
    }

    /// The end of its log.
    pub fn log_tail(&self) -> String {
        self.server.as_ref().map(Server::log_tail).unwrap_or_default()
    }

    /// All of its log.
    ///
    /// # Panics
    /// It cannot be read.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.spec.log).expect("a member's log")
    }

    /// Its process id.
    ///
    /// # Panics
    /// It is not running.
    pub fn process(&self) -> u32 {
        self.server.as_ref().expect("the member runs").id()
    }
}

/// Ports for a member.
pub fn free_ports() -> Ports {
    holdfast_peers::free_ports().into()
}
