//! Checks the URLs of a new member, for `restore`, `grow` and `join`.

use anyhow::bail;
use holdfast_policies::outcome::Failure;
use holdfast_restore::start::{ClientTls, default_client_urls};

/// Fails if a peer URL has the address of a client URL, since etcd cannot serve both on one port.
/// Without `client_urls` the member gets the usual ones, and the `known` ones of its cluster count.
pub(super) fn check_peer_urls<'a>(
    peer_urls: &[String],
    client_urls: &[String],
    known: impl IntoIterator<Item = &'a String>,
) -> anyhow::Result<()> {
    let mut taken = client_urls.to_vec();
    if taken.is_empty() {
        taken.extend(default_client_urls(peer_urls, ClientTls::Unused));
        taken.extend(known.into_iter().cloned());
    }
    let is_taken = |url: &&String| taken.iter().any(|client| address(client) == address(url));
    if let Some(url) = peer_urls.iter().find(is_taken) {
        bail!(Failure::Refused.because(format!(
            "the peer URL is an address for clients. Instead of {url}, give the URL at which other \
             members reach this one, usually with port 2380"
        )));
    }
    Ok(())
}

/// Host and port.
fn address(url: &str) -> String {
    let address = url.split_once("://").map_or(url, |(_, rest)| rest);
    address.trim_end_matches('/').to_lowercase().replace("localhost:", "127.0.0.1:")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_url_may_not_be_an_address_for_clients() {
        let is_taken = |peer: &str, clients: &[&str]| {
            let clients = Vec::from_iter(clients.iter().map(|url| (*url).to_owned()));
            check_peer_urls(&[peer.to_owned()], &clients, [&"localhost:4001".to_owned()]).is_err()
        };
        assert!(is_taken("https://a:2379", &[]) && is_taken("http://127.0.0.1:4001/", &[]));
        assert!(is_taken("https://a:2380", &["http://A:2380"]));
        assert!(!is_taken("https://a:2380", &[]) && !is_taken("http://a:2379", &["http://a:1"]));
    }
}
