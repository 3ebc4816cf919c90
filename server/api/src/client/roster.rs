//! Leads from a cluster's member list to a connection to one member.
//!
//! A member is its id. A URL can lead anywhere: to a Service that all members advertise, to the
//! caller's own machine, or to a proxy. So it counts only while the answers there have that id.

use super::{Client, ClientConfig, ClientError, Member, config};
use crate::etcdserverpb::{self as proto, MemberListRequest, StatusResponse};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use std::net::IpAddr;
use std::time::Duration;
use url::Url;

/// The most URLs of one member that are tried.
const MOST_URLS: usize = 8;
/// How long a member's own URLs have before the configured endpoints are tried too.
const HEAD_START: Duration = Duration::from_millis(500);
/// So many answers in a row show that no balancer chooses a member for each request.
const CONFIRMATIONS: usize = 12;
const CLIENT_PORT: u16 = 2379;

/// The members of a cluster, and the way to each of them.
#[derive(Debug, Clone)]
pub struct Roster {
    /// 0: it is not known.
    pub cluster_id: u64,
    /// Voters and learners, in the order of their ids.
    pub members: Vec<proto::Member>,
}

/// A member that cannot be reached by itself. Nothing else is known of it.
#[derive(Debug, Default)]
pub struct Unreached {
    /// What has happened at each URL.
    pub errors: Vec<ClientError>,
    /// Whether it advertises a URL of its own, at which nothing answers. Otherwise the fault may
    /// well be in its URLs.
    pub is_silent: bool,
}

impl std::fmt::Display for Unreached {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let reasons = Vec::from_iter(self.errors.iter().map(ToString::to_string)).join("; ");
        match self.is_silent {
            true => f.write_str(&reasons),
            false if reasons.is_empty() => f.write_str("it has no client URL of its own"),
            false => write!(f, "it has no client URL of its own that leads to it ({reasons})"),
        }
    }
}

impl Roster {
    /// These members.
    pub fn new(cluster_id: u64, mut members: Vec<proto::Member>) -> Roster {
        members.sort_by_key(|member| member.id);
        Roster { cluster_id, members }
    }

    /// Asks for the list. Only a `linearizable` one shows that a member was removed.
    ///
    /// # Errors
    /// The call fails, or the endpoint is etcd's gRPC proxy, which lists only itself.
    pub async fn ask(at: &Member, linearizable: bool) -> Result<Roster, ClientError> {
        let answer = at.cluster().member_list(MemberListRequest { linearizable }).await;
        let listed = at.check("MemberList", answer)?;
        if listed.members.iter().all(|member| member.id == 0) {
            return Err(ClientError::Proxy { endpoint: at.endpoint().to_owned() });
        }
        Ok(Roster::new(listed.header.unwrap_or_default().cluster_id, listed.members))
    }

    /// Those that are no learners.
    pub fn voters(&self) -> impl Iterator<Item = &proto::Member> {
        self.members.iter().filter(|member| !member.is_learner)
    }

    /// The URLs that a member advertises, and that can lead from here to it alone.
    pub fn advertised(&self, member: &proto::Member) -> Vec<String> {
        let is_other = |other: &&proto::Member| {
            (other.id != member.id || member.id == 0)
                && (other.name != member.name || member.name.is_empty())
                && !other.peer_urls.iter().any(|url| member.peer_urls.contains(url))
        };
        let others = self.members.iter().filter(is_other).flat_map(|other| &other.client_urls);
        let shared = Vec::from_iter(others.filter_map(|url| place(url)));
        let is_here = member.peer_urls.iter().all(|url| is_loopback(url));
        let is_own = |url: &&String| {
            place(url).is_none_or(|place| !shared.contains(&place))
                && address(url).is_none_or(|address| !address.is_unspecified())
                && (is_here || !is_loopback(url))
        };
        member.client_urls.iter().filter(is_own).take(MOST_URLS).cloned().collect()
    }

    /// Where to ask a member: at those URLs, or else at the host of its peer URL.
    pub fn urls(&self, member: &proto::Member) -> Vec<String> {
        let mut urls = self.advertised(member);
        let peer = member.peer_urls.iter().find_map(|url| Url::parse(url).ok());
        let Some(peer) = peer.filter(|peer| peer.has_host() && urls.is_empty()) else {
            return urls;
        };
        let given = Vec::from_iter(member.client_urls.iter().flat_map(|url| Url::parse(url)));
        // A password must not go without the TLS that the member or its cluster has.
        let is_secure =
            |member: &proto::Member| member.client_urls.iter().any(|url| url.starts_with("https:"));
        let has_tls = match given.is_empty() {
            true => peer.scheme() == "https" || self.members.iter().any(is_secure),
            false => is_secure(member),
        };
        let scheme = if has_tls { "https" } else { "http" };
        let ports = given.iter().filter(|url| url.scheme() == scheme);
        let ports = ports.filter_map(Url::port_or_known_default).take(MOST_URLS);
        // Another etcd may have the usual port.
        for port in ports.chain(given.is_empty().then_some(CLIENT_PORT)) {
            let url = format!("{scheme}://{}:{port}", peer.host_str().unwrap_or_default());
            urls.extend((!urls.contains(&url)).then_some(url));
        }
        urls
    }

    /// The same, and then the URLs that it shares with others. They suit a call that any member
    /// may answer.
    pub fn urls_of_cluster(&self, member: &proto::Member) -> Vec<String> {
        let mut urls = self.urls(member);
        let shared = Roster::new(0, Vec::new()).advertised(member);
        urls.extend(Vec::from_iter(shared.into_iter().filter(|url| !urls.contains(url))));
        urls
    }

    /// Connects to a member, at its own URLs or else at an endpoint of `settings`. `open` has
    /// connections that are used again. Each later answer of another member is an error.
    ///
    /// # Errors
    /// No URL leads to it alone.
    pub async fn reach(
        &self,
        member: &proto::Member,
        settings: &ClientConfig,
        open: &[Member],
    ) -> Result<(Member, StatusResponse), Unreached> {
        let (own, advertised) = (self.urls(member), self.advertised(member));
        let connect = |url: &str| {
            let url = config::normalise(url, settings.tls.is_some()).unwrap_or(url.to_owned());
            match open.iter().find(|open| open.endpoint() == url) {
                Some(open) => Ok(open.clone()),
                None => Ok(Client::lazy(settings.at(&url))?.members()[0].clone()),
            }
        };
        let attempt = async |url: &str, is_advertised: bool| {
            let result = match connect(url) {
                Ok(at) if is_advertised => self.status_of(member.id, &at).await,
                Ok(at) => self.confirm(member.id, &at).await,
                Err(error) => Err(error),
            };
            (own.iter().any(|own| own == url), result)
        };
        let mut others = config::split(&settings.endpoints);
        // Containers on this machine may each publish a port there.
        if others.iter().any(|url| is_loopback(url) || is_loopback(&format!("http://{url}"))) {
            let local = member.client_urls.iter().filter(|url| is_loopback(url)).take(MOST_URLS);
            let local = local.map(String::as_str).filter(|url| !others.contains(url));
            others.extend(Vec::from_iter(local));
        }
        others.retain(|url| own.iter().all(|own| own != url));
        let mut attempts =
            FuturesUnordered::from_iter(own.iter().map(|url| attempt(url, !advertised.is_empty())));
        let (mut errors, mut head_start) =
            (Vec::new(), std::pin::pin!(tokio::time::sleep(HEAD_START)));
        while !attempts.is_empty() || !others.is_empty() {
            tokio::select! {
                ended = attempts.next() => match ended {
                    Some((_, Ok(reached))) => return Ok(reached),
                    // A configured endpoint is usually that of another member.
                    Some((is_own, Err(error))) => errors.extend(is_own.then_some(error)),
                    None => attempts.extend(others.drain(..).map(|url| attempt(url, false))),
                },
                () = &mut head_start, if !others.is_empty() => {
                    attempts.extend(others.drain(..).map(|url| attempt(url, false)));
                }
            }
        }
        let is_of_url = |error: &ClientError| {
            error.is_other_member() || matches!(error, ClientError::BadEndpoint { .. })
        };
        let is_silent = !advertised.is_empty() && !errors.iter().any(is_of_url);
        Err(Unreached { errors, is_silent })
    }

    /// Makes a connection that may be a balancer's into one to the member with this id.
    ///
    /// # Errors
    /// It does not lead to that member alone.
    pub async fn confirm(
        &self,
        id: u64,
        at: &Member,
    ) -> Result<(Member, StatusResponse), ClientError> {
        let (member, status) = self.status_of(id, at).await?;
        let count = if self.members.len() > 1 { CONFIRMATIONS } else { 0 };
        // A server may close a connection on which many calls are cancelled, so all are awaited.
        let answers = join_all((0..count).map(|_| member.status())).await;
        answers.into_iter().try_for_each(|answer| answer.map(drop))?;
        Ok((member, status))
    }

    async fn status_of(
        &self,
        id: u64,
        at: &Member,
    ) -> Result<(Member, StatusResponse), ClientError> {
        let member = at.only(self.cluster_id, id);
        let status = member.status().await?;
        Ok((member, status))
    }
}

fn place(url: &str) -> Option<(String, u16)> {
    let url = Url::parse(url).ok()?;
    Some((url.host_str()?.trim_matches(['[', ']']).to_owned(), url.port_or_known_default()?))
}

fn address(url: &str) -> Option<IpAddr> {
    place(url)?.0.parse().ok()
}

fn is_loopback(url: &str) -> bool {
    place(url).is_some_and(|(host, _)| host == "localhost")
        || address(url).is_some_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The URLs of the first of three members, which advertise these with N for their number.
    fn urls(advertised: &str) -> String {
        let member = |id: u64| proto::Member {
            id,
            name: format!("m{id}"),
            peer_urls: vec![format!("https://10.0.0.{id}:2380")],
            client_urls: Vec::from_iter(
                advertised.split_whitespace().map(|url| url.replace('N', &id.to_string())),
            ),
            is_learner: false,
        };
        let roster = Roster::new(1, (1..=3).map(member).collect());
        roster.urls(&roster.members[0]).join(" ")
    }

    #[test]
    fn a_member_is_asked_only_where_no_other_can_answer() {
        for (advertised, asked) in [
            ("http://mN:1 http://etcd:1", "http://m1:1"),
            ("http://etcd:1 http://mN:1", "http://m1:1"),
            ("http://localhost:N http://mN:1", "http://m1:1"),
            ("http://etcd:2379", "http://10.0.0.1:2379"),
            ("http://0.0.0.0:7N", "http://10.0.0.1:71"),
            ("http://[::]:2379", "http://10.0.0.1:2379"),
            ("http://127.0.0.1:7 https://etcd:8", "https://10.0.0.1:8"),
            ("", "https://10.0.0.1:2379"),
        ] {
            assert_eq!(urls(advertised), asked, "{advertised}");
        }
    }

    #[test]
    fn a_member_without_client_urls_has_the_tls_of_the_others() {
        let (peer_urls, client_urls) = (vec!["http://new:1".into()], vec!["https://old:2".into()]);
        let new = proto::Member { id: 1, peer_urls, ..proto::Member::default() };
        let old = proto::Member { id: 2, client_urls, ..proto::Member::default() };
        assert_eq!(Roster::new(1, vec![new.clone(), old]).urls(&new), ["https://new:2379"]);
    }
}
