//! Finds out whether a new member can be reached at its peer URL.
//!
//! Catching up does not prove it: a learner gets its entries on connections that it opens itself.
//! As a voter it could never receive a snapshot, and as a leader nobody could forward to it.

use std::time::Duration;

use holdfast_api::etcdserverpb::Member;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(2);
/// The most of an answer's head that is read.
const HEAD_BYTES: u64 = 8 << 10;

/// Whether a member can be reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reach {
    /// It can.
    Confirmed,
    /// It cannot, for this reason.
    Failed(String),
    /// There is no way to find out from here.
    Unknown,
}

/// Tries the member's peer URLs from this machine. If the voters' do not answer either, this
/// machine is outside of the peers' network.
pub(super) async fn try_from_here(member: &Member, voters: &[Member]) -> Reach {
    let mut failure = String::new();
    for url in &member.peer_urls {
        match knock(url).await {
            Ok(()) => return Reach::Confirmed,
            Err(why) => failure = format!("{url}: {why}"),
        }
    }
    for url in voters.iter().flat_map(|voter| &voter.peer_urls) {
        if knock(url).await.is_ok() {
            return Reach::Failed(failure);
        }
    }
    Reach::Unknown
}

/// Connects to a peer URL. Without TLS, which needs a peer's certificate, it also checks that a
/// peer port answers there: only those list the members.
async fn knock(url: &str) -> std::io::Result<()> {
    let (scheme, address) = url.trim_end_matches('/').split_once("://").unwrap_or_default();
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        if scheme != "http" {
            return Ok(());
        }
        stream.write_all(b"GET /members HTTP/1.0\r\n\r\n").await?;
        let mut head = BufReader::new(stream.take(HEAD_BYTES)).lines();
        while let Some(line) = head.next_line().await?.filter(|line| !line.is_empty()) {
            if line.to_lowercase().starts_with("x-etcd-cluster-id:") {
                return Ok(());
            }
        }
        Err(std::io::Error::other("what answers there is not the peer port of a member"))
    };
    timeout(PATIENCE, exchange).await.map_err(|_| std::io::Error::other("no answer"))?
}
