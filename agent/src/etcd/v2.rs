//! Asks whether the cluster holds keys of etcd's v2 API. They are not in its database, and so in no
//! backup. Only members before 3.6 serve them, with `--enable-v2` and as JSON over HTTP.

use crate::config::EtcdConfig;
use futures::future::join_all;
use holdfast_api::client::Client;
use holdfast_core::versions::{EtcdVersion, V3_6};
use reqwest::{Certificate, Identity, Response, StatusCode, Url, redirect};
use serde::Deserialize;
use zeroize::Zeroizing;

/// A longer listing is not read to its end: it holds more than empty directories.
const MAX_LISTING_BYTES: usize = 1 << 20;

/// What is wrong if there are such keys.
pub(crate) const LEFT_OUT: &str = "etcd holds keys of its v2 API, which no backup contains";
/// What to do about keys of the v2 API.
pub(crate) const ADVICE: &str = "move their application to the v3 API and delete them, or set \
    etcd.ignoreV2Keys in the agent's configuration (with `backup --to`: --ignore-v2-keys)";

type Error = Box<dyn std::error::Error + Send + Sync>;

/// What the members say, from the best answer to the worst.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum V2Keys {
    /// There are none, or the configuration says that they do not matter.
    None,
    /// This endpoint gave no usable answer, for example because it serves only gRPC.
    Unknown(String),
    Present,
}

#[derive(Deserialize)]
struct Listing {
    node: Node,
}

#[derive(Deserialize)]
struct Node {
    #[serde(default)]
    dir: bool,
    #[serde(default)]
    nodes: Vec<Node>,
}

impl Node {
    fn has_key(&self) -> bool {
        !self.dir || self.nodes.iter().any(Node::has_key)
    }
}

/// Asks every endpoint, because each member has its own flags. `version` is that of any member: one
/// of 3.6 or later does not run in a cluster with such keys.
#[holdfast_vault::boxed]
pub(crate) async fn find(config: &EtcdConfig, client: &Client, version: &str) -> V2Keys {
    if config.ignore_v2_keys || version.parse().is_ok_and(|version: EtcdVersion| version >= V3_6) {
        return V2Keys::None;
    }
    let asked: Vec<_> =
        client.members().iter().map(|member| ask(config, member.endpoint())).collect();
    join_all(asked).await.into_iter().max().unwrap_or(V2Keys::None)
}

/// The warning of a backup. If a member gives no answer, a warning that `was_present` stays.
pub(crate) fn warning(found: V2Keys, was_present: bool) -> Option<String> {
    let text = format!("{LEFT_OUT}; {ADVICE}");
    match found {
        V2Keys::None => None,
        V2Keys::Present => Some(text),
        V2Keys::Unknown(endpoint) => {
            tracing::info!(endpoint, "Cannot tell whether this member serves keys of the v2 API.");
            was_present.then_some(text)
        }
    }
}

async fn ask(config: &EtcdConfig, endpoint: &str) -> V2Keys {
    match tokio::time::timeout(config.request_timeout, has_keys(config, endpoint)).await {
        Ok(Ok(true)) => V2Keys::Present,
        Ok(Ok(false)) => V2Keys::None,
        Ok(Err(_)) | Err(_) => V2Keys::Unknown(endpoint.to_owned()),
    }
}

async fn has_keys(config: &EtcdConfig, endpoint: &str) -> Result<bool, Error> {
    let answer = request(config, endpoint).await?;
    let mut answer = match answer.status() {
        StatusCode::NOT_FOUND => return Ok(false),
        // The v2 API has users of its own, which it keeps among its keys.
        StatusCode::UNAUTHORIZED => return Ok(true),
        _ => answer.error_for_status()?,
    };
    let mut listing = Zeroizing::new(Vec::new());
    while let Some(chunk) = answer.chunk().await? {
        listing.extend_from_slice(&chunk);
        if listing.len() > MAX_LISTING_BYTES {
            return Ok(true);
        }
    }
    Ok(serde_json::from_slice::<Listing>(&listing)?.node.has_key())
}

async fn request(config: &EtcdConfig, endpoint: &str) -> Result<Response, Error> {
    let authorities = match &config.ca_file {
        Some(file) => Certificate::from_pem_bundle(&std::fs::read(file)?)?,
        None => Vec::new(),
    };
    let mut http = reqwest::Client::builder()
        .tls_certs_only(authorities)
        .tls_danger_accept_invalid_certs(config.insecure_skip_tls_verify)
        .http1_only()
        .no_proxy()
        .redirect(redirect::Policy::none());
    if let (Some(cert), Some(key)) = (&config.cert_file, &config.key_file) {
        let (cert, key) = (std::fs::read(cert)?, Zeroizing::new(std::fs::read(key)?));
        let pem = Zeroizing::new([&cert[..], b"\n", &key[..]].concat());
        http = http.identity(Identity::from_pem(&pem)?);
    }
    let mut url = match endpoint.strip_prefix("unix://") {
        Some(path) => {
            http = http.unix_socket(path);
            Url::parse("http://localhost")?
        }
        None => Url::parse(endpoint)?,
    };
    // An IP address in the URL would send the request there, so only a DNS name is put in.
    if let Some(name) = &config.server_name
        && url.scheme() == "https"
        && name.parse::<std::net::IpAddr>().is_err()
    {
        let own = url.clone();
        let addresses = tokio::task::spawn_blocking(move || own.socket_addrs(|| None)).await??;
        url.set_host(Some(name))?;
        http = http.resolve_to_addrs(url.domain().ok_or("no DNS name")?, &addresses);
    }
    Ok(http.build()?.get(url.join("/v2/keys/?recursive=true")?).send().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_begins_or_ends_the_warning() {
        let (unknown, raised) = (V2Keys::Unknown(String::new()), warning(V2Keys::Present, false));
        assert!(raised.is_some());
        assert_eq!(warning(unknown.clone(), false), None);
        assert_eq!(warning(unknown, true), raised);
        assert_eq!(warning(V2Keys::None, true), None);
    }
}
