//! Asks the members what they hold. Nothing here needs a quorum.

use std::time::Duration;

use futures::future::join_all;
use holdfast_api::client::{self, Client, ClientConfig, ClientError, Mark, Roster};
use holdfast_api::etcdserverpb::{RangeRequest, ResponseHeader};
use holdfast_policies::history::{Sample, Versions};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::recover::contents::{Contents, Found, INSTALLED, Version};
use crate::recover::decide::{Data, Seen};

/// How long a member may take to accept a connection, and to answer.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
/// The most members that are asked.
pub(crate) const MOST_MEMBERS: usize = 128;

/// The host of a URL, without the brackets of an IPv6 address, and its port.
pub(crate) fn host_and_port(url: &str) -> Option<(String, u16)> {
    let url = url::Url::parse(url).ok()?;
    Some((url.host_str()?.trim_matches(['[', ']']).to_owned(), url.port_or_known_default()?))
}

/// The settings for asking the one member at `url`.
pub(crate) fn connection(login: &ClientConfig, url: &str) -> ClientConfig {
    let config = with_endpoints(login, vec![url.to_owned()]);
    ClientConfig { connect_timeout: TIMEOUT, request_timeout: TIMEOUT, ..config }
}

/// The login for these endpoints. A member may serve plain HTTP beside TLS.
pub(crate) fn with_endpoints(login: &ClientConfig, endpoints: Vec<String>) -> ClientConfig {
    let mut config = ClientConfig { endpoints, ..login.clone() };
    config.tls.take_if(|_| config.endpoints.iter().all(|url| url.starts_with("http:")));
    config
}

/// Asks members and compares them with the vault.
pub(crate) struct Prober<'a> {
    pub(crate) login: &'a ClientConfig,
    pub(crate) contents: &'a Contents,
}

/// Whether something accepts connections at a URL.
pub(super) async fn connect(url: &str) -> Result<(), String> {
    let place = host_and_port(url).ok_or("this is no URL with a host")?;
    match timeout(TIMEOUT, TcpStream::connect(place)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(error.kind().to_string()),
        Err(_) => Err("timed out".to_owned()),
    }
}

/// The term of the member at `url`, and the index that it has applied.
pub(crate) async fn raft_position(login: &ClientConfig, url: &str) -> Option<(u64, u64)> {
    let status = Client::lazy(connection(login, url)).ok()?.members()[0].status().await.ok()?;
    Some((status.raft_term, status.raft_applied_index))
}

impl Prober<'_> {
    pub(crate) async fn member(&self, url: &str) -> Seen {
        if let Err(reason) = connect(url).await {
            return Seen::Absent(reason);
        }
        let mut config = connection(self.login, url);
        let mut asked = self.ask(config.clone()).await;
        if let (Err(error), Some(tls)) = (&asked, &mut config.tls)
            && error.needs_other_settings()
        {
            // Its certificate may have expired. It gets no password, and shows by accepting our
            // certificate that it trusts the same authority.
            (tls.takes_any_server, config.credentials) = (true, None);
            asked = self.ask(config).await;
        }
        match (asked, connect(url).await) {
            (Ok(seen), _) => seen,
            (_, Err(reason)) => Seen::Absent(reason),
            (Err(error), _) if error.has(Mark::UnknownAuthority) => {
                Seen::Absent("a server of another CA is there".to_owned())
            }
            (Err(error), _) if error.is_other_member() => {
                Seen::Mute("a balancer answers there, for several members".to_owned())
            }
            (Err(error), _) if error.is_temporary() && !error.needs_other_settings() => {
                Seen::Mute("it accepts connections, and gives no answer".to_owned())
            }
            (Err(error), _) => Seen::Mute(error.to_string()),
        }
    }

    async fn ask(&self, config: ClientConfig) -> Result<Seen, ClientError> {
        let client = Client::lazy(config)?;
        // A balancer may choose another member for each request.
        let first = RangeRequest { key: vec![0], ..read_at(0) };
        let first =
            client.check("Range", client.kv().range(first).await)?.header.unwrap_or_default();
        let member = &client.any().only(first.cluster_id, first.member_id);
        let (header, found) = self.contents.look_up(member).await?;
        // A learner refuses the list.
        let is_learner = member.status().await.is_ok_and(|status| status.is_learner);
        if is_learner {
            return Ok(Seen::Mute("it is a learner".to_owned()));
        }
        let serves = member.linearizable_header().await.is_ok();
        let data = Data {
            cluster_id: header.cluster_id,
            member_id: header.member_id,
            revision: header.revision,
            members: Roster::ask(member, serves).await?.members,
            history: self.contents.compare(header.cluster_id, header.revision, &found),
        };
        Ok(if serves { Seen::Serving(data) } else { Seen::Holding(data) })
    }
}

impl Contents {
    /// Asks a member for the sampled keys.
    pub async fn look_up(
        &self,
        member: &client::Member,
    ) -> Result<(ResponseHeader, Found), ClientError> {
        let count = async |key: &[u8], range_end| {
            let key = key.to_vec();
            let request = RangeRequest { key, range_end, keys_only: true, limit: 1, ..read_at(0) };
            member.check("Range", member.kv().range(request).await)
        };
        // Read first: what is written meanwhile then counts as newer than the revision.
        let any = count(&[0], vec![0]).await?;
        // That revision may be compacted, or not reached.
        let (is_of_then, versions) = match versions(member, &self.sample, self.revision).await {
            Ok(then) => (true, then),
            Err(error) if error.code() != Some(tonic::Code::OutOfRange) => return Err(error),
            Err(_) => (false, versions(member, &self.sample, 0).await?),
        };
        let mut found =
            Found { versions, is_of_then, has_keys: any.count > 0, is_installed: false };
        for prefix in INSTALLED.map(str::as_bytes) {
            found.is_installed |= count(prefix, [prefix, &[0xff]].concat()).await?.count > 0;
        }
        Ok((any.header.unwrap_or_default(), found))
    }
}

/// The versions that a member has of a sample's keys at a revision.
pub async fn versions(
    member: &client::Member,
    sample: &Sample,
    revision: i64,
) -> Result<Versions, ClientError> {
    let asked = sample.marks().into_keys().map(|key| async move {
        member.check("Range", member.kv().range(RangeRequest { key, ..read_at(revision) }).await)
    });
    // A server may close a connection on which many calls are cancelled, so all are awaited.
    let answers: Result<Vec<_>, _> = join_all(asked).await.into_iter().collect();
    let found = answers?.into_iter().flat_map(|answer| answer.kvs);
    Ok(Versions::from_iter(found.map(|own| {
        let content = (own.version, own.lease, &own.value[..]);
        (own.key.to_vec(), Version::of(own.create_revision, own.mod_revision, content))
    })))
}

fn read_at(revision: i64) -> RangeRequest {
    RangeRequest { revision, serializable: true, ..RangeRequest::default() }
}
