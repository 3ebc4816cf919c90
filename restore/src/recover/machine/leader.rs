//! Finds out whether a cluster still serves at the addresses that a backup records.

use futures::future::join_all;
use holdfast_api::client::{self, Client, ClientConfig, ClientError, Roster, Tls};
use holdfast_api::etcdserverpb::{Member, StatusRequest};
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::proto::Member as Recorded;
use tonic::Code;
use tonic::metadata::MetadataValue;

use super::probe::{MOST_MEMBERS, connect, connection, host_and_port};
use crate::member::plan::PlannedMember;

/// The most client URLs of one member that are asked.
const MOST_URLS: usize = 8;

/// A recorded member's address at which something serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Occupied {
    /// The member's name.
    pub name: String,
    /// Its client URL.
    pub url: String,
    /// What is there.
    pub occupant: Occupant,
}

/// What serves at an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Occupant {
    /// A cluster with a leader, and its id if it tells that without a login.
    Cluster(Option<u64>),
    /// A server that does not take this machine's certificate.
    Closed,
}

/// Asks the recorded members, except at the `own` client URLs. Members without a leader are left
/// out.
pub async fn occupied(members: &[Recorded], own: &[String], login: &ClientConfig) -> Vec<Occupied> {
    let login = without_password(login);
    let is_own = |url: &String| own.iter().any(|own| host_and_port(own) == host_and_port(url));
    let urls = members.iter().take(MOST_MEMBERS).flat_map(|member| {
        reachable_urls(member, members)
            .into_iter()
            .take(MOST_URLS)
            .map(move |url| (&member.name, url))
    });
    let ask = async |(name, url): (&String, String)| {
        Some(Occupied { name: name.clone(), occupant: occupant(&login, &url).await?, url })
    };
    let asked = urls.filter(|(_, url)| !is_own(url)).map(ask);
    join_all(asked).await.into_iter().flatten().collect()
}

/// Whether a URL is shown to lead to the cluster of `own`: the revision there lies between two of
/// its own.
///
/// # Errors
/// `own` does not answer.
pub async fn leads_to(
    url: &str,
    own: &client::Member,
    login: &ClientConfig,
) -> Result<bool, ClientError> {
    let Ok(other) = Client::lazy(connection(&without_password(login), url)) else {
        return Ok(false);
    };
    let before = own.linearizable_header().await?.revision;
    let between = other.any().linearizable_header().await;
    let after = own.linearizable_header().await?.revision;
    Ok(between.is_ok_and(|header| (before..=after).contains(&header.revision)))
}

/// No password is sent, so any server certificate will do.
fn without_password(login: &ClientConfig) -> ClientConfig {
    let tls = Tls { takes_any_server: true, ..login.tls.clone().unwrap_or_else(Tls::unverified) };
    ClientConfig { credentials: None, ..login.clone() }.with_tls(tls)
}

/// Whether two lists of URLs have a host and port in common.
fn share_an_address(own: &[String], old: &[String]) -> bool {
    own.iter().any(|own| old.iter().any(|old| host_and_port(own) == host_and_port(old)))
}

/// Any member of its cluster may answer there.
fn reachable_urls(member: &Recorded, all: &[Recorded]) -> Vec<String> {
    let entry = |it: &Recorded| {
        let (peer_urls, client_urls) = (it.peer_urls.clone(), it.client_urls.clone());
        Member { peer_urls, client_urls, ..Member::default() }
    };
    Roster::new(0, all.iter().map(entry).collect()).urls_of_cluster(&entry(member))
}

async fn occupant(login: &ClientConfig, url: &str) -> Option<Occupant> {
    if login.network.is_none() {
        connect(url).await.ok()?;
    }
    let Ok(client) = Client::lazy(connection(login, url)) else { return Some(Occupant::Closed) };
    let (member, mut request) = (&client.members()[0], tonic::Request::new(StatusRequest {}));
    // etcd refuses such a call for lack of a leader before it looks at the login.
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    let wants_login = |error: &ClientError| {
        let codes = [Code::InvalidArgument, Code::Unauthenticated, Code::PermissionDenied];
        error.code().is_some_and(|code| codes.contains(&code))
    };
    match member.check("Status", member.maintenance().status(request).await) {
        Ok(status) => (status.leader != 0)
            .then(|| Occupant::Cluster(status.header.map(|header| header.cluster_id))),
        Err(error) if wants_login(&error) => Some(Occupant::Cluster(None)),
        Err(error) => error.has(holdfast_api::client::Mark::Advised).then_some(Occupant::Closed),
    }
}

/// The caveat if `new` takes the place of a recorded member while their cluster may serve. Clients
/// would then read and write two databases.
pub async fn second_cluster(
    new: &PlannedMember,
    members: &[Recorded],
    tls: Option<&Tls>,
) -> Option<Caveat> {
    let has_address = |old: &Recorded| share_an_address(&new.peer_urls, &old.peer_urls);
    let has_clients =
        |old: &Recorded| share_an_address(&new.client_urls, &reachable_urls(old, members));
    members.iter().find(|old| old.name == new.name || has_address(old) || has_clients(old))?;
    let others = Vec::from_iter(members.iter().filter(|old| !has_address(old)).cloned());
    let login = ClientConfig { tls: tls.cloned(), ..ClientConfig::new(Vec::<String>::new()) };
    let found = occupied(&others, &new.client_urls, &login).await;
    let first = found.iter().min_by_key(|it| it.occupant == Occupant::Closed)?;
    let (name, url) = (first.name.escape_debug(), first.url.escape_debug());
    let (kind, state) = match first.occupant {
        Occupant::Cluster(_) => (Kind::SecondCluster, "serves with a leader"),
        Occupant::Closed => (Kind::ClusterMayServe, "runs, and does not accept a login from here"),
    };
    let text = format!(
        "{name} at {url} {state}, so this member would begin a second cluster beside it. To make it \
         a member again, run `holdfast recover` or `holdfast join`. To go back to the backup, stop \
         all members first. For a copy, give another --name, --peer-url and --client-url"
    );
    Some(Caveat::new(kind, text))
}
