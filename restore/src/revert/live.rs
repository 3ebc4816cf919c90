//! Reads a range of the running etcd at one revision, in pages, and asks which leases live.

use std::collections::HashSet;

use futures::future::join_all;
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::{LeaseTimeToLiveRequest, RangeRequest};
use holdfast_core::record::KeyValue;
use tonic::Code;

use super::{RevertError, is_refusal};
use crate::read::browse::{KeyRange, KeyTable, TableWriter};

/// etcd limits a page only by its number of keys. So that number begins low, and follows the sizes.
const FIRST_PAGE_KEYS: usize = 16;
const MAX_PAGE_KEYS: usize = 512;
const PAGE_BYTES: usize = 4 << 20;
/// How often the reading begins, if compactions overtake it.
const MAX_READINGS: usize = 3;
/// Leases that are asked for at once.
const LEASES_IN_FLIGHT: usize = 32;

/// The keys of a range, and the revision at which they were read.
pub(super) async fn read(
    client: &Client,
    range: &KeyRange,
) -> Result<(KeyTable, i64), RevertError> {
    for _ in 1..MAX_READINGS {
        match read_once(client, range).await {
            Err(RevertError::Etcd(error)) if is_refusal(&error, "has been compacted") => {}
            read => return read,
        }
    }
    read_once(client, range).await
}

async fn read_once(client: &Client, range: &KeyRange) -> Result<(KeyTable, i64), RevertError> {
    let mut request = RangeRequest {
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

/// Those of the leases that etcd still has.
pub(super) async fn living_leases(
    client: &Client,
    leases: HashSet<i64>,
) -> Result<HashSet<i64>, RevertError> {
    let ask = async |id: &i64| {
        let request = LeaseTimeToLiveRequest { id: *id, keys: false };
        client.check("LeaseTimeToLive", client.lease().lease_time_to_live(request).await)
    };
    let mut living = HashSet::new();
    for ids in Vec::from_iter(leases).chunks(LEASES_IN_FLIGHT) {
        for (id, answer) in ids.iter().zip(join_all(ids.iter().map(&ask)).await) {
            living.extend((answer?.ttl >= 0).then_some(*id));
        }
    }
    Ok(living)
}
