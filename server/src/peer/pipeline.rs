//! Single messages, `POST /raft`: the way to a peer that has no stream open.

use std::io::{Error, Result};
use std::sync::Arc;

use holdfast_core::raft::Message;
use holdfast_core::raft::stream::parse_message;
use http::Method;
use prost::Message as _;
use tokio::sync::mpsc::Receiver;
use tonic::body::Body;

use super::client::{Call, read_body, within};
use super::link::Link;

pub(super) const PATH: &str = "/raft";

/// Posts the queued messages in order.
pub(super) async fn keep_posting(link: Arc<Link>, mut queue: Receiver<Message>) {
    let local = &link.local;
    let mut call = Call { method: Method::POST, path: PATH, ..Call::default() };
    while let Some(message) = queue.recv().await {
        call.headers = local.headers();
        call.body = message.encode().encode_to_vec().into();
        let url = link.url();
        let response = local.client.call(&url, &call).await;
        let bytes = std::mem::take(&mut call.body).len();
        match response.and_then(|it| local.check_response(it.status(), it.headers(), it.body())) {
            Ok(()) => link.metrics.sent_bytes.inc_by(bytes as u64),
            Err(error) => {
                link.failed(&url, &error);
                link.count("etcd_network_peer_sent_failures_total");
                // They have waited behind the failed one and are out of date.
                while queue.try_recv().is_ok() {}
                local.recipient.unreachable(link.id);
            }
        }
    }
}

/// Takes a posted message.
pub(super) async fn receive(link: &Link, body: Body) -> Result<()> {
    let local = &link.local;
    let bytes = within(local.read_timeout, read_body(body, local.max_message_bytes)).await?;
    link.metrics.received_bytes.inc_by(bytes.len() as u64);
    local.deliver(link.id, parse_message(bytes).map_err(Error::other)?).await?;
    link.succeeded();
    Ok(())
}
