//! A running member, of the bundled server or of etcd 3.6, and its use of resources.
//!
//! Both servers get the same name and flags, and both use fsync. A member is stopped before its
//! folder is removed.

use crate::Setup;
use crate::cluster::{FLAGS, MEMBER};
use crate::figures::Result;
use crate::process::processor_time_of;
use holdfast_api::client::{Client, ClientConfig};
use holdfast_peers::peer;
use holdfast_restore::server::{Server, ServerProgram, ServerSpec};
use holdfast_tests::contents;
use holdfast_tests::crowd;
use holdfast_tests::etcd::free_ports;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The timeout for a start and for a stop.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The server program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// etcd 3.6.
    Upstream,
    /// The bundled server.
    Ours,
}

/// Both servers. Ratios are those of the second to the first.
pub(crate) const SIDES: [Side; 2] = [Side::Upstream, Side::Ours];

impl Side {
    fn folder(self) -> &'static str {
        match self {
            Side::Upstream => "upstream",
            Side::Ours => "ours",
        }
    }

    fn program(self, setup: &Setup) -> ServerProgram {
        match self {
            Side::Upstream => peer("etcd-3.6").into(),
            Side::Ours => ServerProgram::in_holdfast(&setup.holdfast),
        }
    }
}

/// A running member.
pub(crate) struct Member {
    server: Server,
    data_dir: PathBuf,
    /// The time from its start to its first linearizable read.
    pub(crate) boot: Duration,
}

impl Member {
    /// Starts a member on the data directory for `what`, which may not exist.
    pub(crate) async fn start(setup: &Setup, side: Side, what: &str) -> Result<Member> {
        Member::start_with(setup, side, what, &[]).await
    }

    /// The same, with more flags.
    pub(crate) async fn start_with(
        setup: &Setup,
        side: Side,
        what: &str,
        flags: &[&str],
    ) -> Result<Member> {
        Member::boot(Member::spec(setup, side, what, flags)).await
    }

    /// The settings of a member that is alone in its cluster.
    pub(crate) fn spec(setup: &Setup, side: Side, what: &str, flags: &[&str]) -> ServerSpec {
        ServerSpec {
            program: side.program(setup),
            data_dir: data_dir(setup, side, what),
            name: MEMBER.to_owned(),
            listens: free_ports().into(),
            initial_cluster: String::new(),
            joins: false,
            token: "bench".to_owned(),
            log: setup.dir.join(format!("{}-{what}.log", side.folder())),
            extra: FLAGS.iter().chain(flags).map(|flag| (*flag).to_owned()).collect(),
            tls: false,
        }
    }

    /// Starts a member and waits for its first linearizable read.
    pub(crate) async fn boot(spec: ServerSpec) -> Result<Member> {
        let data_dir = spec.data_dir.clone();
        let client = Client::lazy(ClientConfig::new([spec.client_url()]))?;
        let mut server = Server::start(spec)?;
        let read = || async { contents::revision(&client).await.map(|_| ()) };
        let boot = server.wait_ready(TIMEOUT, read).await?;
        Ok(Member { server, data_dir, boot })
    }

    /// Its client URL.
    pub(crate) fn url(&self) -> String {
        self.server.spec().client_url()
    }

    pub(crate) fn client_config(&self) -> ClientConfig {
        ClientConfig::new([self.url()])
    }

    pub(crate) fn client(&self) -> Result<Client> {
        Ok(Client::lazy(self.client_config())?)
    }

    /// Its processor time since the start.
    pub(crate) fn processor(&self) -> Result<Duration> {
        processor_time_of(self.server.id())
    }

    /// Its RssAnon in bytes: memory without mapped files.
    pub(crate) fn memory(&self) -> Result<u64> {
        Ok(crowd::anonymous_bytes(self.server.id())?)
    }

    /// Sends SIGKILL. Returns its settings.
    pub(crate) async fn kill(self) -> ServerSpec {
        let spec = self.server.spec().clone();
        self.server.kill().await;
        spec
    }

    /// Stops it and keeps its data.
    pub(crate) async fn stop(self) -> PathBuf {
        self.server.stop(TIMEOUT).await;
        self.data_dir
    }

    /// Stops it and removes its data.
    pub(crate) async fn remove(self) -> Result<()> {
        Ok(std::fs::remove_dir_all(self.stop().await)?)
    }
}

/// The data directory of a server for `what`.
pub(crate) fn data_dir(setup: &Setup, side: Side, what: &str) -> PathBuf {
    Path::new(&setup.dir).join(format!("{}-{what}", side.folder()))
}
