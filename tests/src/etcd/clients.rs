//! Clients of a member: Holdfast's own, and etcdctl.

use super::{BUNDLED, Etcd, GRACE};
use crate::pki::Pki;
use holdfast_api::client::{Client, ClientConfig, ClientError, Tls};
use holdfast_api::etcdserverpb::{RangeRequest, SnapshotRequest};
use holdfast_peers::{any_etcd, program, run};
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

impl Etcd {
    /// The configuration of a client of it.
    pub fn client_config(&self) -> ClientConfig {
        client_config([self.endpoint()], self.pki.as_deref())
    }

    /// A client of it.
    pub fn client(&self) -> Client {
        lazy(self.client_config())
    }

    /// A client that logs in with a password.
    pub fn client_as(&self, user: &str, password: &str) -> Client {
        lazy(self.client_config().with_credentials(user, password))
    }

    /// Runs etcdctl of the same version, or [`any_etcd`]'s beside the bundled server, and
    /// returns its standard output.
    ///
    /// # Panics
    /// It fails; with its output.
    pub fn ctl(&self, args: &[&str]) -> String {
        run(self.etcdctl().args(args))
    }

    /// Runs etcdctl, expects an error, and returns its standard output and standard error.
    ///
    /// # Panics
    /// It succeeds, or does not end.
    pub async fn ctl_refused(&self, args: &[&str]) -> String {
        let mut command = self.etcdctl();
        command.args(args);
        let mut command = tokio::process::Command::from(command);
        let output = tokio::time::timeout(GRACE, command.kill_on_drop(true).output()).await;
        let output = output.unwrap_or_else(|_| panic!("{command:?} does not end"));
        let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!output.status.success(), "{command:?} succeeded: {text}");
        text
    }

    fn etcdctl(&self) -> Command {
        let tools = if self.version == BUNDLED { any_etcd() } else { &self.version };
        let mut command = Command::new(program("etcdctl", tools));
        command.arg("--endpoints").arg(self.endpoint());
        if let Some(pki) = &self.pki {
            let pair = pki.client("root");
            command.arg("--cacert").arg(pki.ca());
            command.arg("--cert").arg(pair.cert).arg("--key").arg(pair.key);
        }
        command
    }

    /// Saves its snapshot stream to a file, with the SHA-256 at the end, as upstream's tools do.
    ///
    /// # Errors
    /// The request fails, or the stream ends early.
    ///
    /// # Panics
    /// The file cannot be written.
    pub async fn save_snapshot(&self, client: &Client, to: &Path) -> Result<(), ClientError> {
        let stream = client.maintenance().snapshot(SnapshotRequest {}).await;
        let mut stream = client.check("Snapshot", stream)?;
        let mut file = std::fs::File::create(to).expect("the snapshot's file");
        loop {
            let piece = stream.message().await;
            match piece.map_err(|status| ClientError::call(&self.endpoint(), "Snapshot", status))? {
                Some(piece) => file.write_all(&piece.blob).expect("the snapshot's file"),
                None => return Ok(()),
            }
        }
    }
}

pub(super) fn lazy(config: ClientConfig) -> Client {
    Client::lazy(config).unwrap_or_else(|error| panic!("{error}"))
}

/// The configuration of a client of several members: with `pki`, over TLS and as the user root.
pub fn client_config(
    endpoints: impl IntoIterator<Item = String>,
    pki: Option<&Pki>,
) -> ClientConfig {
    let config =
        ClientConfig { request_timeout: Duration::from_secs(30), ..ClientConfig::new(endpoints) };
    match pki {
        None => config,
        Some(pki) => {
            let pair = pki.client("root");
            config.with_tls(Tls::from_files(pki.ca(), pair.cert, pair.key))
        }
    }
}

/// Waits for a linearizable read. A permanent error, such as a missing login, also shows that the
/// member is ready.
pub(super) async fn linearizable_read(client: &Client) -> Result<(), ClientError> {
    let request = RangeRequest { key: b"ready?".to_vec(), ..RangeRequest::default() };
    match client.check("Range", client.kv().range(request).await) {
        Err(error) if error.is_temporary() => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
