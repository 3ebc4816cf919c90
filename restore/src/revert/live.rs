//! Reads a range of the running etcd at one revision, in pages, and replays its writes.

use std::ops::RangeInclusive;
use std::time::Duration;

use futures::{StreamExt, stream};
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::watch_request::RequestUnion;
use holdfast_api::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchRequest};
use holdfast_api::mvccpb::event::EventType;
use holdfast_core::record::KeyValue;
use tokio::time::timeout;
use tonic::Code;

use super::{RevertError, is_refusal};
use crate::read::browse::{KeyRange, KeyTable, TableWriter};

/// etcd limits a page only by its number of keys. So that number begins low, and follows the sizes.
const FIRST_PAGE_KEYS: usize = 16;
const MAX_PAGE_KEYS: usize = 512;
const PAGE_BYTES: usize = 4 << 20;
/// How often the reading begins, if compactions overtake it.
const MAX_READINGS: usize = 3;
/// How long a watch of past revisions may be silent.
const WATCH_TIMEOUT: Duration = Duration::from_secs(20);

/// A write of one key.
pub(super) struct Write<'a> {
    pub(super) key: &'a [u8],
    pub(super) revision: i64,
    pub(super) is_deletion: bool,
    /// Whether the key had a lease before it, or else has one after it.
    pub(super) has_lease: bool,
}

/// The keys of a range, and the revision at which they were read.
pub(super) async fn read(
    client: &Client,
    range: &KeyRange,
) -> Result<(KeyTable, i64), RevertError> {
    for _ in 1..MAX_READINGS {
        match read_once(client, range, 0).await {
            Err(RevertError::Etcd(error)) if is_refusal(&error, "has been compacted") => {}
            read => return read,
        }
    }
    read_once(client, range, 0).await
}

/// The keys of a range at a revision; `None`: etcd has compacted it.
pub(super) async fn read_at(
    client: &Client,
    range: &KeyRange,
    revision: i64,
) -> Result<Option<KeyTable>, RevertError> {
    match read_once(client, range, revision).await {
        Err(RevertError::Etcd(error)) if is_refusal(&error, "has been compacted") => Ok(None),
        read => Ok(Some(read?.0)),
    }
}

async fn read_once(
    client: &Client,
    range: &KeyRange,
    revision: i64,
) -> Result<(KeyTable, i64), RevertError> {
    let mut request = RangeRequest {
        revision,
        key: if range.key.is_empty() { vec![0] } else { range.key.clone() },
        range_end: if range.is_prefix { end_of(&range.key) } else { Vec::new() },
        ..RangeRequest::default()
    };
    let (mut table, mut limit) = (TableWriter::new()?, FIRST_PAGE_KEYS);
    loop {
        request.limit = i64::try_from(limit).unwrap_or(1);
        let page = match client.check("Range", client.kv().range(request.clone()).await) {
            Err(error)
                if limit > 1
                    && error.code() == Some(Code::OutOfRange)
                    && is_refusal(&error, "message length too large") =>
            {
                limit = limit.div_ceil(8);
                continue;
            }
            page => page?,
        };
        if request.revision == 0 {
            request.revision = page.header.map_or(0, |header| header.revision);
        }
        let mut bytes = 1;
        for kv in &page.kvs {
            bytes += kv.key.len() + kv.value.len();
            table.push(&KeyValue {
                key: &kv.key,
                create_revision: kv.create_revision,
                mod_revision: kv.mod_revision,
                version: kv.version,
                value: &kv.value,
                lease: kv.lease,
            })?;
        }
        let Some(last) = page.kvs.last().filter(|_| page.more) else {
            return Ok((table.finish()?, request.revision));
        };
        request.key = [&last.key[..], &[0]].concat();
        limit = (limit.saturating_mul(PAGE_BYTES) / bytes).clamp(1, MAX_PAGE_KEYS.min(2 * limit));
    }
}

/// The lowest key above all keys with this prefix; a zero byte means that there is none.
fn end_of(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < 0xff) {
        Some(at) => [&prefix[..at], &[prefix[at] + 1]].concat(),
        None => vec![0],
    }
}

/// Gives the writes of some past revisions. Returns false if etcd does not give them all.
///
/// It watches all keys: each revision then has an event, so the end can be seen.
pub(super) async fn replay(
    client: &Client,
    revisions: RangeInclusive<i64>,
    mut each: impl FnMut(Write<'_>),
) -> bool {
    let create = WatchCreateRequest {
        key: vec![0],
        range_end: vec![0],
        start_revision: *revisions.start(),
        prev_kv: true,
        fragment: true,
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let watch = async {
        let (mut watch, requests) = (client.watch(), stream::iter([request]));
        let opened = watch.watch(requests.chain(stream::pending()));
        let mut responses = timeout(WATCH_TIMEOUT, opened).await.ok()?.ok()?.into_inner();
        loop {
            let response = timeout(WATCH_TIMEOUT, responses.message()).await.ok()?.ok()?;
            let (response, mut reached) = (response.filter(|own| !own.canceled)?, 0);
            for event in &response.events {
                let kv = event.kv.as_ref()?;
                reached = kv.mod_revision;
                if revisions.contains(&reached) {
                    each(Write {
                        key: &kv.key,
                        revision: reached,
                        is_deletion: event.r#type() == EventType::Delete,
                        has_lease: event.prev_kv.as_ref().unwrap_or(kv).lease != 0,
                    });
                }
            }
            if reached >= *revisions.end() && !response.fragment {
                return Some(());
            }
        }
    };
    revisions.is_empty() || watch.await.is_some()
}
