//! Members: their JSON, the `--initial-cluster` notation, and the founding of a cluster.
//!
//! The bucket `members` and the context of a conf change contain the JSON; the v2 store contains it
//! in two halves. Ids can be above 2^53, so they must be read as 64-bit integers.
//!
//! [`Cluster`] is the applied state. Conf changes and requests about members change it.

mod change;
mod cluster;
mod downgrade;
mod outcome;
mod reconfig;
#[cfg(test)]
mod replay_tests;
mod roster;
mod stored;

pub use change::{MemberRequest, MemberRequestError};
pub use cluster::{Cluster, ClusterConfig, MAX_LEARNERS, Scope};
pub use downgrade::DowngradeRefusal;
pub use outcome::{ClusterError, ConfChangeOutcome, MemberChange, VersionChange};
pub use reconfig::{Connections, ReconfigError};
pub use roster::Refusal;
pub use stored::Downgrade;

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use crate::ids;

/// A member as upstream stores it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// The URLs for other members, sorted.
    #[serde(rename = "peerURLs", default, deserialize_with = "list_or_null")]
    pub peer_urls: Vec<String>,
    /// Whether it is a learner, which has no vote.
    #[serde(rename = "isLearner", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_learner: bool,
    /// Its name; empty until the member has started once.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The URLs for clients; empty until the member has started once.
    #[serde(
        rename = "clientURLs",
        default,
        deserialize_with = "list_or_null",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub client_urls: Vec<String>,
}

/// The founding members of a cluster, one of which is the local member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Founding {
    members: Vec<Member>,
    local: usize,
    token: String,
}

/// Why `--initial-cluster` can't be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InitialClusterError {
    /// It is empty.
    #[error("the initial cluster is empty; write it as name=url[,name=url]")]
    Empty,
    /// An item without `=`, name or URL.
    #[error("{piece:?} in the initial cluster is not name=url")]
    Piece {
        /// The item.
        piece: String,
    },
    /// A URL that etcd refuses.
    #[error("peer URL {url:?} of member {name:?}: {reason}")]
    Url {
        /// The member.
        name: String,
        /// The URL.
        url: String,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// Two members have the same URL.
    #[error("members {first:?} and {second:?} have the same peer URL {url:?}")]
    SharedUrl {
        /// The URL.
        url: String,
        /// One member.
        first: String,
        /// The other.
        second: String,
    },
    /// The local member is not in the list.
    #[error("member {name:?} is not in the initial cluster (it has {})", names.join(", "))]
    NoLocalMember {
        /// The local member's name.
        name: String,
        /// The names in the list.
        names: Vec<String>,
    },
}

impl Member {
    /// Whether it has ever started. A member publishes its name when it starts.
    pub(crate) fn is_started(&self) -> bool {
        !self.name.is_empty()
    }

    /// A member to add to a running cluster. Its id also hashes the time in seconds since 1970, so
    /// that the URLs of a removed member can be used again. It doesn't hash the cluster token.
    pub fn added(mut peer_urls: Vec<String>, is_learner: bool, unix_seconds: u64) -> Self {
        peer_urls.sort_unstable();
        let id = ids::member_id(&peer_urls, &unix_seconds.to_string());
        Member { id, peer_urls, is_learner, ..Member::default() }
    }

    /// The JSON for the bucket `members` and for conf changes.
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("numbers and strings always serialize")
    }

    /// Parses that JSON. Ignores unknown fields, like upstream.
    ///
    /// # Errors
    /// serde's error, with line and column.
    pub fn from_json(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }
}

impl Founding {
    /// A cluster with one member.
    ///
    /// # Errors
    /// An empty name, or a URL that etcd refuses.
    pub fn single(
        name: &str,
        peer_urls: &[String],
        token: &str,
    ) -> Result<Self, InitialClusterError> {
        let pieces: Vec<String> = peer_urls.iter().map(|url| format!("{name}={url}")).collect();
        Founding::parse(&pieces.join(","), name, token)
    }

    /// Parses `name=url[,name=url]`. A name can occur several times, once per URL. `local` is the
    /// name of the local member.
    ///
    /// # Errors
    /// See [`InitialClusterError`].
    pub fn parse(list: &str, local: &str, token: &str) -> Result<Self, InitialClusterError> {
        let mut urls_of: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut owner: BTreeMap<String, String> = BTreeMap::new();
        for piece in list.split(',').map(str::trim).filter(|piece| !piece.is_empty()) {
            let bad = || InitialClusterError::Piece { piece: piece.to_owned() };
            let (name, url) = piece.split_once('=').ok_or_else(bad)?;
            if name.is_empty() || url.is_empty() {
                return Err(bad());
            }
            let url = peer_url(url).map_err(|reason| InitialClusterError::Url {
                name: name.to_owned(),
                url: url.to_owned(),
                reason,
            })?;
            if let Some(first) = owner.insert(url.clone(), name.to_owned()) {
                let second = name.to_owned();
                return Err(InitialClusterError::SharedUrl { url, first, second });
            }
            urls_of.entry(name.to_owned()).or_default().push(url);
        }
        if urls_of.is_empty() {
            return Err(InitialClusterError::Empty);
        }
        let mut members: Vec<Member> =
            urls_of.into_iter().map(|(name, urls)| founder(name, urls, token)).collect();
        members.sort_unstable_by_key(|member| member.id);
        let local_at = members.iter().position(|member| member.name == local);
        let local = local_at.ok_or_else(|| InitialClusterError::NoLocalMember {
            name: local.to_owned(),
            names: members.iter().map(|member| member.name.clone()).collect(),
        })?;
        Ok(Founding { members, local, token: token.to_owned() })
    }

    /// All founding members, by ascending id.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The local member.
    pub fn local(&self) -> &Member {
        &self.members[self.local]
    }

    /// The ids, ascending.
    pub(crate) fn member_ids(&self) -> Vec<u64> {
        self.members.iter().map(|member| member.id).collect()
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> u64 {
        ids::cluster_id(&self.member_ids())
    }

    /// The token from which the ids were derived.
    pub fn token(&self) -> &str {
        &self.token
    }

    /// The value for `--initial-cluster`, members by ascending id.
    pub fn initial_cluster(&self) -> String {
        let pairs = self.members.iter().flat_map(|member| {
            member.peer_urls.iter().map(move |url| format!("{}={url}", member.name))
        });
        pairs.collect::<Vec<_>>().join(",")
    }
}

/// Go writes a missing list as `null`.
fn list_or_null<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

fn founder(name: String, mut peer_urls: Vec<String>, token: &str) -> Member {
    peer_urls.sort_unstable();
    let id = ids::member_id(&peer_urls, token);
    Member { id, peer_urls, is_learner: false, name, client_urls: Vec::new() }
}

/// A peer URL in the form that ids are derived from: the scheme in lower case. URLs that Go's URL
/// package would rewrite (escapes, user names, unusual characters) are refused, so that ids always
/// equal etcd's.
fn peer_url(url: &str) -> Result<String, &'static str> {
    let url = url.trim();
    let (scheme, address) =
        url.split_once("://").ok_or("it needs a scheme: http, https, unix or unixs")?;
    let scheme = scheme.to_ascii_lowercase();
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]/".contains(&byte);
    if !address.bytes().all(plain) {
        return Err("it contains characters that are not valid in host:port");
    }
    match scheme.as_str() {
        "http" | "https" => {
            if address.contains('/') {
                return Err("it must not have a path, not even a slash at the end");
            }
            let (host, port) = address.rsplit_once(':').ok_or("it needs a port: host:port")?;
            if host.contains(':') && !(host.starts_with('[') && host.ends_with(']')) {
                return Err("an IPv6 address needs brackets: [::1]:2380");
            }
            port.parse::<u16>().map_err(|_| "its port is not a number up to 65535")?;
        }
        "unix" | "unixs" => {}
        _ => return Err("its scheme is not http, https, unix or unixs"),
    }
    Ok(format!("{scheme}://{address}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_equals_upstreams() {
        let json =
            br#"{"id":15429915573580438332,"peerURLs":["http://127.0.0.1:12380"],"name":"d"}"#;
        let member = Member::from_json(json).unwrap();
        assert_eq!(member.id, 0xd622_1276_8587_9b3c);
        assert_eq!(member.to_json(), json);
        let full = concat!(
            r#"{"id":1,"peerURLs":["http://a:1"],"isLearner":true,"#,
            r#""name":"n","clientURLs":["http://a:2"]}"#
        )
        .as_bytes();
        assert_eq!(Member::from_json(full).unwrap().to_json(), full);
        assert!(Member::from_json(b"{}").is_err());
    }

    #[test]
    fn an_added_members_id_hashes_the_time() {
        let urls = || vec!["http://b:1".to_owned(), "http://a:1".to_owned()];
        let added = Member::added(urls(), true, 1_700_000_000);
        // The start of the SHA-1 of "http://a:1http://b:11700000000".
        assert_eq!(ids::hex(added.id), "7b97771442acae57");
        assert_ne!(added.id, Member::added(urls(), true, 1_700_000_001).id);
        assert!(added.is_learner && !added.is_started());
    }

    #[test]
    fn initial_clusters_of_one_and_three_members_are_parsed() {
        let one = Founding::single("d", &["http://127.0.0.1:12380".to_owned()], "tok").unwrap();
        assert_eq!(one.local().id, 0xd622_1276_8587_9b3c);
        assert_eq!(one.cluster_id(), 0x6656_feb8_67e6_8582);
        assert_eq!(one.initial_cluster(), "d=http://127.0.0.1:12380");
        let list = "c=http://c:2380,a=http://a:2380,b=https://[::1]:2380,a=HTTP://a:2379";
        let three = Founding::parse(list, "a", "tok").unwrap();
        assert_eq!(three.local().peer_urls, ["http://a:2379", "http://a:2380"]);
        assert!(three.member_ids().is_sorted() && three.members().len() == 3);
        assert_eq!(Founding::parse(&three.initial_cluster(), "a", "tok"), Ok(three));
    }

    #[test]
    fn invalid_initial_clusters_are_refused_with_the_reason() {
        let refuses = |list: &str, want: &str| {
            let error = Founding::parse(list, "a", "tok").unwrap_err().to_string();
            assert!(error.contains(want), "{list}: {error}");
        };
        refuses("", "empty");
        refuses("a", "\"a\" in the initial cluster is not name=url");
        refuses("=http://a:1", "is not name=url");
        refuses("a=a:2380", "needs a scheme");
        refuses("a=ftp://a:2380", "scheme is not");
        refuses("a=http://a", "needs a port");
        refuses("a=http://a:99999", "port is not a number");
        refuses("a=http://a:2380/", "path");
        refuses("a=http://::1:2380", "brackets");
        refuses("a=http://u@a:2380", "characters");
        refuses("a=http://a:1,b=http://a:1", "have the same peer URL");
        refuses("b=http://b:1", "member \"a\" is not in the initial cluster (it has b)");
        assert!(Founding::parse("a=http://a:1", "a", "").is_ok());
    }
}
