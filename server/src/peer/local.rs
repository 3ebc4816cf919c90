//! This member as the transport sees it: how it introduces itself, and which messages it accepts.
//!
//! Invariants:
//! - Raft gets no message that is meant for another member, and no proposal that would stop the
//!   members which apply it.
//! - Received messages that wait for raft are limited in bytes. At the limit, reading pauses.

use std::io::{Error, Result};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::ids::hex;
use holdfast_core::membership::MemberRequest;
use holdfast_core::raft::{Entry, Message, MessageKind};
use holdfast_core::raftpb::{ConfChange, EntryKind};
use holdfast_core::request::Payload;
use holdfast_core::wal::WalMetadata;
use http::{HeaderMap, HeaderValue, StatusCode};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::admission::Admission;
use super::client::{PeerClient, unexpected};
use crate::config::Config;
use crate::locks::lock;
use crate::log::Logger;
use crate::metrics::Metrics;
use crate::version::VERSION;

pub(super) const CLUSTER_ID: &str = "x-etcd-cluster-id";
pub(super) const FROM: &str = "x-server-from";
pub(super) const TO: &str = "x-raft-to";
pub(super) const SERVER_VERSION: &str = "x-server-version";
pub(super) const MIN_CLUSTER_VERSION: &str = "x-min-cluster-version";
pub(super) const PEER_URLS: &str = "x-peerurls";

/// Bytes of messages that may wait in one queue. One larger message may wait alone.
pub(super) const QUEUE_BYTES: u32 = 64 << 20;
/// What a message takes in a queue besides its entries.
const MESSAGE_BYTES: usize = 1 << 10;

/// The pieces of a database while it arrives.
pub(crate) type Chunks<'a> = &'a mut dyn Iterator<Item = Result<Bytes>>;

/// Where the transport delivers.
pub(crate) trait Recipient: Send + Sync + 'static {
    /// A message has arrived. Dropping `room` lets further ones in.
    fn message(&self, message: Message, room: OwnedSemaphorePermit);
    /// A snapshot is arriving. Blocks until its database is stored and checked.
    fn snapshot(&self, message: Message, database: Chunks<'_>) -> Result<()>;
    /// Messages to a peer may have been lost.
    fn unreachable(&self, id: u64);
    /// Sending a snapshot has ended.
    fn snapshot_sent(&self, id: u64, succeeded: bool);
    /// A peer says that this member was removed from the cluster.
    fn removed(&self);
}

/// What all links share.
pub(crate) struct Local {
    pub(super) id: u64,
    pub(super) cluster_id: u64,
    pub(super) client: PeerClient,
    pub(super) recipient: Box<dyn Recipient>,
    pub(super) admission: Admission,
    headers: Mutex<HeaderMap>,
    pub(super) read_timeout: Duration,
    pub(super) max_message_bytes: usize,
    pub(super) logger: Logger,
    pub(super) metrics: Metrics,
    inbox: Arc<Semaphore>,
}

impl Local {
    pub(crate) fn new(
        config: &Config,
        ids: WalMetadata,
        client: PeerClient,
        recipient: Box<dyn Recipient>,
        logger: Logger,
        metrics: Metrics,
    ) -> Local {
        let urls: Vec<String> =
            config.advertise_peer_urls.iter().map(ToString::to_string).collect();
        let mut headers = HeaderMap::new();
        set_header(&mut headers, CLUSTER_ID, &hex(ids.cluster_id));
        set_header(&mut headers, FROM, &hex(ids.node_id));
        set_header(&mut headers, SERVER_VERSION, VERSION);
        set_header(&mut headers, MIN_CLUSTER_VERSION, "3.0.0");
        set_header(&mut headers, PEER_URLS, &urls.join(","));
        Local {
            id: ids.node_id,
            cluster_id: ids.cluster_id,
            client,
            recipient,
            admission: Admission::default(),
            headers: Mutex::new(headers),
            read_timeout: config.raft_read_timeout,
            // Other members may accept larger requests than this one.
            max_message_bytes: config.max_receive_bytes().saturating_add(QUEUE_BYTES as usize),
            logger,
            metrics,
            inbox: Arc::new(Semaphore::new(QUEUE_BYTES as usize)),
        }
    }

    /// The headers with which this member introduces itself in each request.
    pub(super) fn headers(&self) -> HeaderMap {
        lock(&self.headers).clone()
    }

    /// Names this member's URLs as the membership has them. The flag counts only before that: it
    /// may be missing or out of date on a member with data.
    pub(super) fn set_urls(&self, urls: &[String]) {
        set_header(&mut lock(&self.headers), PEER_URLS, &urls.join(","));
    }

    /// Hands a message that the peer `sender` sent to raft.
    pub(super) async fn deliver(&self, sender: u64, message: Message) -> Result<()> {
        self.check(sender, &message)?;
        if message.kind == MessageKind::Snapshot {
            return Err(Error::other("a snapshot came without its database"));
        }
        if !self.admission.admits(sender).await {
            return Ok(());
        }
        let room = Arc::clone(&self.inbox).acquire_many_owned(weight(&message)).await;
        self.recipient.message(message, room.map_err(Error::other)?);
        Ok(())
    }

    /// Refuses what no member sends to this one.
    pub(super) fn check(&self, sender: u64, message: &Message) -> Result<()> {
        use MessageKind::{Propose, ReadIndex, TransferLeader};
        let is_forwarded = matches!(message.kind, Propose | ReadIndex | TransferLeader);
        let problem = if message.to != self.id {
            "the message is for another member"
        } else if message.from != sender && !is_forwarded {
            "the message is not from the member that sent it"
        } else if message.kind == Propose && !message.entries.iter().all(is_applicable) {
            "the proposal is not a request of etcd's v3 API"
        } else {
            return Ok(());
        };
        Err(Error::other(problem))
    }

    /// The outcome of a request to `/raft`. Only a member of this cluster is believed when it says
    /// that this member was removed; a proxy in between may use the same status.
    pub(super) fn check_response(
        &self,
        status: StatusCode,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<()> {
        if matches!(status, StatusCode::GONE | StatusCode::FORBIDDEN)
            && header_id(headers, CLUSTER_ID) == Some(self.cluster_id)
        {
            self.recipient.removed();
        }
        if status.is_success() { Ok(()) } else { Err(unexpected(status, body)) }
    }
}

fn is_applicable(entry: &Entry) -> bool {
    match entry.kind {
        EntryKind::Normal => Payload::decode(&entry.data).is_ok(),
        EntryKind::ConfChange => {
            ConfChange::decode(&entry.data).is_ok_and(|it| MemberRequest::of(&it).is_ok())
        }
        EntryKind::ConfChangeV2 => false,
    }
}

/// How much of a queue a message takes.
pub(super) fn weight(message: &Message) -> u32 {
    let entries = message.payload_bytes() + size_of_val(message.entries.as_slice());
    u32::try_from(MESSAGE_BYTES + entries + message.context.len())
        .unwrap_or(u32::MAX)
        .min(QUEUE_BYTES)
}

pub(super) fn set_header(headers: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

pub(super) fn header_id(headers: &HeaderMap, name: &str) -> Option<u64> {
    u64::from_str_radix(header(headers, name)?, 16).ok()
}
