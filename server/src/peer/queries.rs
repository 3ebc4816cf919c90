//! Questions to other members that are answered in JSON: members, versions, hashes, the time.

use std::io::{Error, Result};
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_core::ids::hex;
use holdfast_core::membership::Member;
use holdfast_core::versions::EtcdVersion;
use http::Response;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::client::{Call, PeerClient, unexpected};
use super::local::{CLUSTER_ID, header_id, set_header};

pub(crate) const HASHKV_PATH: &str = "/members/hashkv";

/// The request to [`HASHKV_PATH`], and the header of its response.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AtRevision {
    pub(crate) revision: i64,
}

/// The response from [`HASHKV_PATH`].
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PeerHash {
    /// The member's current revision.
    pub(crate) header: AtRevision,
    pub(crate) hash: u32,
    pub(crate) compact_revision: i64,
    pub(crate) hash_revision: i64,
}

/// The cluster's id and members, as the member at `url` knows them.
pub(crate) async fn members(client: &PeerClient, url: &str) -> Result<(u64, Vec<Member>)> {
    let response = client.call(url, &Call { path: "/members", ..Call::default() }).await?;
    let members = parse(&response)?;
    let id = header_id(response.headers(), CLUSTER_ID);
    Ok((id.ok_or_else(|| Error::other("the answer names no cluster"))?, members))
}

/// The version of a member's server, and that of its cluster once it is decided.
pub(crate) async fn versions(
    client: &PeerClient,
    urls: &[String],
) -> Result<(EtcdVersion, Option<EtcdVersion>)> {
    let page: Value =
        parse(&client.call_any(urls, &Call { path: "/version", ..Call::default() }).await?)?;
    let version = |key: &str| page[key].as_str().unwrap_or_default().parse::<EtcdVersion>();
    Ok((version("etcdserver").map_err(Error::other)?, version("etcdcluster").ok()))
}

/// A member's HashKV at a revision.
pub(crate) async fn hashkv(
    client: &PeerClient,
    urls: &[String],
    cluster_id: u64,
    revision: i64,
) -> Result<PeerHash> {
    let body = json!(AtRevision { revision }).to_string().into();
    let mut call = Call { path: HASHKV_PATH, body, ..Call::default() };
    set_header(&mut call.headers, CLUSTER_ID, &hex(cluster_id));
    parse(&client.call_any(urls, &call).await?)
}

/// The time of a round trip, and the difference between the two clocks.
pub(super) async fn probe(client: &PeerClient, url: &str) -> Result<(Duration, Duration)> {
    let call = Call { path: "/raft/probing", ..Call::default() };
    // The first request pays for the connection.
    client.call(url, &call).await?;
    let began = Instant::now();
    let page: Value = parse(&client.call(url, &call).await?)?;
    let theirs: jiff::Timestamp =
        page["Now"].as_str().unwrap_or_default().parse().map_err(Error::other)?;
    Ok((began.elapsed(), theirs.duration_since(jiff::Timestamp::now()).unsigned_abs()))
}

fn parse<T: DeserializeOwned>(response: &Response<Bytes>) -> Result<T> {
    if !response.status().is_success() {
        return Err(unexpected(response.status(), response.body()));
    }
    Ok(serde_json::from_slice(response.body())?)
}
