//! Transactions: conditions, then one of two lists of operations.
//!
//! All conditions, including those of nested transactions, are evaluated before the first
//! operation, on the state before the transaction. Reads within the transaction see earlier
//! operations. Possible errors are checked after the conditions and before the first operation, so
//! a transaction either runs completely or changes nothing.

use std::cmp::Ordering;

use holdfast_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::response_op::Response;
use holdfast_api::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, ResponseHeader, ResponseOp, TxnRequest,
    TxnResponse,
};
use holdfast_api::mvccpb::KeyValue;

use super::index::KeyRange;
use super::range::header;
use super::store::{Handle, Store};
use super::{Applied, MvccError, Reader, WriteTxn};

/// Whether a transaction only reads, so that it does not have to go through raft. As in etcd, a
/// nested transaction counts as a write.
pub fn is_read_only(request: &TxnRequest) -> bool {
    steps(request).all(|step| matches!(step.request, Some(Request::RequestRange(_))))
}

/// Whether a transaction only reads, and may be answered from the member's own state without asking
/// the leader.
pub fn is_serializable(request: &TxnRequest) -> bool {
    steps(request).all(|step| match &step.request {
        Some(Request::RequestRange(range)) => range.serializable,
        _ => false,
    })
}

fn steps(request: &TxnRequest) -> impl Iterator<Item = &RequestOp> {
    request.success.iter().chain(&request.failure)
}

impl Store {
    /// Applies a transaction. `lease_exists` tells whether a lease exists.
    ///
    /// # Errors
    /// Before anything is changed: a range has a compacted or future revision, a lease does not
    /// exist, or a flag requires an existing key. After that, only fatal errors are possible.
    pub fn txn(
        &mut self,
        request: &TxnRequest,
        lease_exists: &dyn Fn(i64) -> bool,
    ) -> Result<Applied<TxnResponse>, MvccError> {
        let mut txn = self.write()?;
        let path = decide(txn.reader(), request)?;
        Precheck { reader: txn.reader(), lease_exists, deleted_from: None }
            .run(request, &mut path.iter())?;
        let mut run = Executor::Write(&mut txn);
        let executed = execute(&mut run, request, &mut path.iter());
        let mut response = executed.map_err(|error| match error {
            error if error.is_fatal() => error,
            error => MvccError::HalfWay { reason: error.to_string() },
        })?;
        response.header = header(txn.reader().revision());
        Ok(txn.finish(response))
    }
}

impl Handle {
    /// Answers a transaction that [only reads](is_read_only) from the current state.
    ///
    /// # Errors
    /// A range has a compacted or future revision, or the database fails.
    pub fn read_txn(&self, request: &TxnRequest) -> Result<TxnResponse, MvccError> {
        self.read(|reader| {
            let path = decide(reader, request)?;
            Precheck { reader, lease_exists: &|_| true, deleted_from: None }
                .run(request, &mut path.iter())?;
            let mut response = execute(&mut Executor::Read(reader), request, &mut path.iter())?;
            response.header = header(reader.revision());
            Ok(response)
        })
    }
}

/// Evaluates the conditions. Returns for each transaction, in the order of execution, whether its
/// success branch runs.
fn decide(reader: &Reader, request: &TxnRequest) -> Result<Vec<bool>, MvccError> {
    let mut path = Vec::new();
    decide_into(reader, request, &mut path)?;
    Ok(path)
}

fn decide_into(
    reader: &Reader,
    request: &TxnRequest,
    path: &mut Vec<bool>,
) -> Result<(), MvccError> {
    let mut holds = true;
    for compare in &request.compare {
        if !compare_holds(reader, compare)? {
            holds = false;
            break;
        }
    }
    path.push(holds);
    for step in branch(request, holds) {
        if let Some(Request::RequestTxn(nested)) = &step.request {
            decide_into(reader, nested, path)?;
        }
    }
    Ok(())
}

fn branch(request: &TxnRequest, holds: bool) -> &[RequestOp] {
    if holds { &request.success } else { &request.failure }
}

/// Whether all keys of a range satisfy a condition. For a key that does not exist, all numbers are
/// zero, and conditions on its value never hold.
fn compare_holds(reader: &Reader, compare: &Compare) -> Result<bool, MvccError> {
    let range = KeyRange::of_request(&compare.key, &compare.range_end);
    let found = reader.find(range, 0, 0, true)?;
    if found.revisions.is_empty() {
        let of_value = compare.target == i32::from(CompareTarget::Value);
        return Ok(!of_value && satisfies(compare, &KeyValue::default()));
    }
    for revision in found.revisions {
        // Every update by Kubernetes has this condition, and the index alone answers it.
        let kv = match compare.target == i32::from(CompareTarget::Mod) {
            true => KeyValue { mod_revision: revision.main, ..KeyValue::default() },
            false => reader.record(revision)?,
        };
        if !satisfies(compare, &kv) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A condition without an operand compares with zero, as in etcd.
fn satisfies(compare: &Compare, kv: &KeyValue) -> bool {
    let with = compare.target_union.as_ref();
    let order = match CompareTarget::try_from(compare.target) {
        Ok(CompareTarget::Value) => {
            let value = match with {
                Some(TargetUnion::Value(value)) => value.as_slice(),
                _ => &[],
            };
            (*kv.value).cmp(value)
        }
        Ok(CompareTarget::Create) => kv.create_revision.cmp(&match with {
            Some(TargetUnion::CreateRevision(number)) => *number,
            _ => 0,
        }),
        Ok(CompareTarget::Mod) => kv.mod_revision.cmp(&match with {
            Some(TargetUnion::ModRevision(number)) => *number,
            _ => 0,
        }),
        Ok(CompareTarget::Version) => kv.version.cmp(&match with {
            Some(TargetUnion::Version(number)) => *number,
            _ => 0,
        }),
        Ok(CompareTarget::Lease) => kv.lease.cmp(&match with {
            Some(TargetUnion::Lease(number)) => *number,
            _ => 0,
        }),
        Err(_) => Ordering::Equal,
    };
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => order.is_eq(),
        Ok(CompareResult::NotEqual) => order.is_ne(),
        Ok(CompareResult::Greater) => order.is_gt(),
        Ok(CompareResult::Less) => order.is_lt(),
        Err(_) => true,
    }
}

/// Finds errors before the first operation runs.
struct Precheck<'c> {
    reader: &'c Reader,
    lease_exists: &'c dyn Fn(i64) -> bool,
    /// An earlier operation deletes all keys from this one on. [`super::check_txn`] refuses a put
    /// and any other delete of the same key in one transaction. As in etcd, that check does not
    /// cover deletes from a key on. (etcd 3.6.16 fails permanently if such a put wants to keep the
    /// value that was deleted.)
    deleted_from: Option<&'c [u8]>,
}

impl<'c> Precheck<'c> {
    fn run(
        &mut self,
        request: &'c TxnRequest,
        path: &mut std::slice::Iter<'_, bool>,
    ) -> Result<(), MvccError> {
        for step in branch(request, path.next().copied().unwrap_or(false)) {
            match &step.request {
                Some(Request::RequestRange(range)) => self.range(range)?,
                Some(Request::RequestPut(put)) => self.put(put)?,
                Some(Request::RequestTxn(nested)) => self.run(nested, path)?,
                Some(Request::RequestDeleteRange(delete)) if delete.range_end == [0] => {
                    let from = delete.key.as_slice();
                    self.deleted_from =
                        Some(self.deleted_from.map_or(from, |before| before.min(from)));
                }
                Some(Request::RequestDeleteRange(_)) | None => {}
            }
        }
        Ok(())
    }

    fn range(&self, range: &RangeRequest) -> Result<(), MvccError> {
        match range.revision {
            0 => Ok(()),
            revision if revision > self.reader.revision() => Err(MvccError::FutureRevision),
            revision if revision < self.reader.compacted() => Err(MvccError::Compacted),
            _ => Ok(()),
        }
    }

    fn put(&self, put: &PutRequest) -> Result<(), MvccError> {
        if put.ignore_value || put.ignore_lease {
            let deleted = self.deleted_from.is_some_and(|from| from <= put.key.as_slice());
            if deleted || self.reader.get(&put.key, 0)?.is_none() {
                return Err(MvccError::KeyNotFound);
            }
        }
        if put.lease != 0 && !(self.lease_exists)(put.lease) {
            return Err(MvccError::LeaseNotFound);
        }
        Ok(())
    }
}

/// Runs the operations, with or without write access.
enum Executor<'r, 's> {
    Read(&'r Reader),
    Write(&'r mut WriteTxn<'s>),
}

impl<'s> Executor<'_, 's> {
    fn reader(&self) -> &Reader {
        match self {
            Executor::Read(reader) => reader,
            Executor::Write(txn) => txn.reader(),
        }
    }

    fn writer(&mut self) -> Result<&mut WriteTxn<'s>, MvccError> {
        match self {
            Executor::Read(_) => {
                let reason = "a read-only transaction contains a write".to_owned();
                Err(MvccError::HalfWay { reason })
            }
            Executor::Write(txn) => Ok(txn),
        }
    }
}

/// Runs the operations of the branches in `path`. As in etcd, the response of a nested transaction
/// has an empty header.
fn execute(
    run: &mut Executor<'_, '_>,
    request: &TxnRequest,
    path: &mut std::slice::Iter<'_, bool>,
) -> Result<TxnResponse, MvccError> {
    let succeeded = path.next().copied().unwrap_or(false);
    let mut responses = Vec::new();
    for step in branch(request, succeeded) {
        let response = match &step.request {
            Some(Request::RequestRange(range)) => {
                Some(Response::ResponseRange(run.reader().range(range)?))
            }
            Some(Request::RequestTxn(nested)) => {
                Some(Response::ResponseTxn(execute(run, nested, path)?))
            }
            Some(Request::RequestPut(put)) => {
                Some(Response::ResponsePut(run.writer()?.put_request(put)?))
            }
            Some(Request::RequestDeleteRange(delete)) => {
                Some(Response::ResponseDeleteRange(run.writer()?.delete_request(delete)?))
            }
            None => None,
        };
        responses.push(ResponseOp { response });
    }
    Ok(TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses })
}
