//! Finds out whether a new member can be reached at its peer URL.
//!
//! Catching up does not prove it: a learner gets its entries on connections that it opens itself.
//! As a voter it could never receive a snapshot, and as a leader nobody could forward to it.

use std::time::Duration;

use futures::future::join_all;
use holdfast_api::client::check_server_name;
use holdfast_api::etcdserverpb::Member;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(2);
/// The most of an answer's head that is read.
const HEAD_BYTES: u64 = 8 << 10;

/// Whether a member can be reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reach {
    /// It can.
    Confirmed,
    /// It cannot, for this reason.
    Failed(String),
    /// There is no way to find out from here.
    Unknown,
}

/// Tries the member's peer URLs from this machine. If the voters' do not answer either, this
/// machine is outside of the peers' network.
pub(super) async fn try_from_here(member: &Member, voters: &[Member], cluster_id: u64) -> Reach {
    let mut failure = String::new();
    for url in &member.peer_urls {
        match knock(url, cluster_id).await {
            Ok(()) => return Reach::Confirmed,
            Err(why) => failure = format!("{url}: {why}"),
        }
    }
    let is_inside = any_is_open(voters.iter().flat_map(|voter| &voter.peer_urls)).await;
    if is_inside { Reach::Failed(failure) } else { Reach::Unknown }
}

fn split(url: &str) -> (&str, &str) {
    url.trim_end_matches('/').split_once("://").unwrap_or_default()
}

/// Whether something takes connections at one of the URLs.
pub(super) async fn any_is_open(urls: impl Iterator<Item = &String>) -> bool {
    let tries: Vec<_> =
        urls.map(|url| timeout(PATIENCE, TcpStream::connect(split(url).1))).collect();
    join_all(tries).await.iter().any(|it| matches!(it, Ok(Ok(_))))
}

/// Connects to a peer URL, and checks what can be checked without a peer's certificate: with TLS
/// that the member's is for this host, and without TLS that a peer port of this cluster answers.
async fn knock(url: &str, cluster_id: u64) -> std::io::Result<()> {
    let (scheme, address) = split(url);
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        if scheme != "http" {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            return check_server_name(stream, host.trim_matches(['[', ']'])).await;
        }
        stream.write_all(b"GET /members HTTP/1.0\r\n\r\n").await?;
        let mut head = BufReader::new(stream.take(HEAD_BYTES)).lines();
        while let Some(line) = head.next_line().await?.filter(|line| !line.is_empty()) {
            if line.to_lowercase() == format!("x-etcd-cluster-id: {cluster_id:x}") {
                return Ok(());
            }
        }
        Err(std::io::Error::other("what answers there is not a peer port of this cluster"))
    };
    timeout(PATIENCE, exchange).await.map_err(|_| std::io::Error::other("no answer"))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn peer_port_of_another_cluster_does_not_count() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 4096]).await;
                let _ = stream.write_all(b"HTTP/1.0 200 OK\r\nX-Etcd-Cluster-ID: 1f\r\n\r\n").await;
            }
        });
        for (scheme, cluster_id, passes) in
            [("http", 31, true), ("http", 1, false), ("https", 31, false)]
        {
            assert_eq!(knock(&format!("{scheme}://{address}"), cluster_id).await.is_ok(), passes);
        }
    }
}
