//! Asks all members for their status, and the quorum for its revision. The decision which member
//! gives the snapshot is in `member.rs`.
//!
//! All members are asked at the same time, after a linearizable read, each within the request
//! timeout. A member that does not answer is recorded with its error. Passwords and certificates
//! are read again for every backup, so that renewed ones are used.

use crate::config::EtcdConfig;
use crate::etcd::member::{self, MemberStatus, Probe, Survey};
use futures::future::join_all;
use holdfast_api::client::{Client, ClientConfig, ClientError, Member, Pem, Roster, Tls};
use holdfast_api::etcdserverpb::StatusResponse;
use holdfast_policies::document::read_text;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// The largest message taken from a member, and so the largest piece of a stream. Upstream sends
/// pieces of 32 KiB.
pub(crate) const MESSAGE_LIMIT_BYTES: usize = 8 << 20;

/// Why the cluster cannot be asked.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The client's own configuration.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The password's file.
    #[error("{}: the password cannot be read: {source}", path.display())]
    Password {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
}

/// A client of the cluster. It does not connect yet.
///
/// # Errors
/// A file cannot be read, or an endpoint is not valid.
pub fn connect(config: &EtcdConfig) -> Result<Client, ConnectError> {
    connect_with_limit(config, MESSAGE_LIMIT_BYTES)
}

/// A client as [`connect`] makes it, but for answers of up to `limit` bytes.
///
/// # Errors
/// As [`connect`].
pub fn connect_with_limit(config: &EtcdConfig, limit: usize) -> Result<Client, ConnectError> {
    Ok(Client::lazy(ClientConfig { max_message_bytes: limit, ..client_config(config)? })?)
}

/// The settings of [`connect`].
pub(crate) fn settings(config: &EtcdConfig) -> Result<ClientConfig, ConnectError> {
    Ok(ClientConfig { max_message_bytes: MESSAGE_LIMIT_BYTES, ..client_config(config)? })
}

/// The client's settings from the configuration: endpoints, timeouts, TLS and login.
///
/// # Errors
/// The password cannot be read.
pub fn client_config(config: &EtcdConfig) -> Result<ClientConfig, ConnectError> {
    let mut client = ClientConfig::new(config.endpoints.iter().cloned());
    client.request_timeout = config.request_timeout;
    client.walk_timeout = config.hash_timeout;
    client.connect_timeout = config.dial_timeout;
    client.credentials.clone_from(&config.login);
    client.network.clone_from(&config.network);
    let verified = config.ca_file.clone().map(|ca| Tls::new(Pem::File(ca)));
    if let Some(mut tls) = config.insecure_skip_tls_verify.then(Tls::unverified).or(verified) {
        if let (Some(cert), Some(key)) = (&config.cert_file, &config.key_file) {
            tls.identity = Some((Pem::File(cert.clone()), Pem::File(key.clone())));
        }
        tls.server_name.clone_from(&config.server_name);
        client = client.with_tls(tls);
    }
    if let (Some(user), Some(path)) = (&config.user, &config.password_file) {
        client = client.with_credentials(user, &read_password(path)?);
    }
    Ok(client)
}

/// Reads a file or pipe with a password, which ends before its last line break.
pub fn read_password(path: &Path) -> Result<Zeroizing<String>, ConnectError> {
    let unreadable = |source| ConnectError::Password { path: path.to_owned(), source };
    let bytes = crate::config::secret_file::read(path).map_err(unreadable)?;
    let text = read_text(&bytes).map_err(|error| unreadable(std::io::Error::other(error)))?;
    Ok(Zeroizing::new(text.trim_end_matches('\n').to_owned()))
}

/// Asks all members.
pub async fn survey(client: &Client) -> Survey {
    let quorum_revision = client.serving().await.map(|(_, header)| header.revision);
    let quorum_revision =
        quorum_revision.inspect_err(|error| tracing::debug!(%error, "There is no quorum.")).ok();
    // Asked after the read, because the member that answered it has applied everything that was
    // committed before.
    let statuses = join_all(client.members().iter().map(Member::status)).await;
    let probes = client.members().iter().zip(statuses).map(|(member, status)| Probe {
        endpoint: member.endpoint().to_owned(),
        status: status.map(member_status).map_err(|error| error.to_string()),
    });
    let probes: Vec<Probe> = probes.collect();
    let answers = probes.iter().filter_map(|probe| probe.status.as_ref().ok());
    let corrupt = answers.flat_map(|answer| member::corrupt_members(&answer.errors)).collect();
    let split = split(client, &probes).await;
    Survey { probes, corrupt, split, quorum_revision, ..Survey::default() }
}

/// Two members with other leaders, one of which does not count the other as a member.
async fn split(client: &Client, probes: &[Probe]) -> Option<[String; 2]> {
    let answers = client.members().iter().zip(probes).filter_map(|(member, probe)| {
        Some((member, probe.status.as_ref().ok().filter(|status| status.leader_id != 0)?))
    });
    let answers: Vec<_> = answers.collect();
    for (member, own) in &answers {
        let mut others =
            answers.iter().filter(|(_, other)| other.leader_id != own.leader_id).peekable();
        if others.peek().is_some()
            && let Ok(list) = Roster::ask(member, false).await
        {
            let is_member = |id| list.members.iter().any(|listed| listed.id == id);
            if let Some((other, _)) = others.find(|(_, other)| !is_member(other.member_id)) {
                return Some([member, other].map(|one| one.endpoint().to_owned()));
            }
        }
    }
    None
}

fn member_status(status: StatusResponse) -> MemberStatus {
    let header = status.header.unwrap_or_default();
    MemberStatus {
        cluster_id: header.cluster_id,
        member_id: header.member_id,
        leader_id: status.leader,
        revision: header.revision,
        raft_term: status.raft_term,
        raft_index: status.raft_index,
        applied_index: status.raft_applied_index,
        learner: status.is_learner,
        errors: status.errors,
        version: status.version,
        quota_bytes: status.db_size_quota.max(0),
    }
}
