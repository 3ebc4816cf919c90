//! Carries out a plan in transactions, each of which fails if one of its keys has changed.
//!
//! etcd does not tell its limits, nor which comparison has failed. So a batch that is refused is
//! halved, until the limits are kept and each changed key stands alone. A transaction whose answer
//! was lost can be sent again: if etcd has applied it, its comparisons fail.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_api::client::{Client, ClientError};
use holdfast_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, TxnRequest};
use holdfast_api::txn;
use holdfast_policies::outcome::Permit;

use super::{Action, Plan, RevertError, Step, is_refusal, live};

/// etcd's default for `--max-txn-ops`.
const MAX_OPERATIONS: usize = 128;
/// A third of etcd's default for `--max-request-bytes`, so that other clients hardly wait.
const MAX_BYTES: usize = 512 << 10;
/// With these pauses the attempts outlast the election of a leader.
const MAX_ATTEMPTS: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The most keys that are remembered as deleted since the plan.
const MAX_DELETED: usize = 1_000_000;

/// What a run has done.
#[derive(Debug, Clone, Default)]
pub struct Written {
    /// The keys that etcd has confirmed as written or deleted.
    pub keys: u64,
    /// The keys that had changed since the plan.
    pub conflicts: u64,
    /// The keys whose value alone is more than etcd takes in a transaction.
    pub too_large: u64,
    /// The revisions of its transactions, in order.
    revisions: Vec<i64>,
}

impl Written {
    /// The revision before its writes and that of the last one, if no other client has written a
    /// permanent key of the range in between. The first is the plan's own, if possible.
    pub async fn event(&self, plan: &Plan, client: &Client) -> Option<(i64, i64)> {
        let (first, last) = (*self.revisions.first()?, *self.revisions.last()?);
        let is_unbroken = |after: i64| (last - after).try_into() == Ok(self.revisions.len());
        let mut foreign = None;
        let is_known = is_unbroken(plan.etcd_revision)
            || live::replay(client, plan.etcd_revision + 1..=last, |write| {
                let is_own = self.revisions.binary_search(&write.revision).is_ok();
                if !is_own && !write.has_lease && plan.scope.range.contains(write.key) {
                    foreign = Some(write.revision);
                }
            })
            .await;
        match foreign {
            None if is_known => Some((plan.etcd_revision, last)),
            Some(revision) if is_known && revision < first => Some((first - 1, last)),
            _ => is_unbroken(first - 1).then_some((first - 1, last)),
        }
    }
}

/// etcd's answer to a batch.
#[derive(Clone, Copy)]
enum Answer {
    /// With its revision.
    Applied(i64),
    Conflict,
    TooManyOperations,
    TooLarge,
}

struct Writer<'a> {
    client: &'a Client,
    written: &'a mut Written,
    sent_bytes: &'a AtomicU64,
    max_operations: usize,
    max_bytes: usize,
}

/// Writes the keys of a plan, except those that have changed since. `written` is also right after
/// an error, and `sent_bytes` grows up to the plan's `write_bytes`.
///
/// # Errors
/// See [`RevertError`].
pub async fn write(
    (plan, _): (&Plan, &Permit),
    client: &Client,
    written: &mut Written,
    sent_bytes: &AtomicU64,
) -> Result<(), RevertError> {
    let (max_operations, max_bytes) = (MAX_OPERATIONS, MAX_BYTES);
    let mut writer = Writer { client, written, sent_bytes, max_operations, max_bytes };
    // A comparison cannot tell that a missing key was created and deleted during the question.
    let mut deleted = HashSet::new();
    if let Some(searched) = plan.target.searched.filter(|_| plan.count(Action::Create) > 0) {
        live::replay(client, searched + 1..=client.serving().await?.1.revision, |write| {
            let counts = write.is_deletion && plan.scope.range.contains(write.key);
            deleted.extend((counts && deleted.len() < MAX_DELETED).then(|| write.key.to_vec()));
        })
        .await;
    }
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for step in plan.steps() {
        let step = step?;
        if !step.action.writes() {
            continue;
        }
        if deleted.contains(step.key()) {
            writer.written.conflicts += 1;
            continue;
        }
        if batch.len() >= writer.max_operations || bytes + step.bytes() > writer.max_bytes {
            writer.write(&std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
        bytes += step.bytes();
        batch.push(step);
    }
    Ok(writer.write(&batch).await?)
}

impl Writer<'_> {
    async fn write(&mut self, batch: &[Step]) -> Result<(), ClientError> {
        let mut parts = Vec::from_iter((!batch.is_empty()).then_some(batch));
        while let Some(part) = parts.pop() {
            let bytes: usize = part.iter().map(Step::bytes).sum();
            match (self.send(part).await?, part.len()) {
                (Answer::Applied(revision), count) => {
                    self.written.keys += count as u64;
                    self.written.revisions.push(revision);
                }
                (Answer::Conflict, 1) => self.written.conflicts += 1,
                (Answer::TooLarge, 1) => self.written.too_large += 1,
                // The comparison after the run reports such a key.
                (_, 1) => {}
                (answer, count) => {
                    match answer {
                        Answer::TooManyOperations => self.max_operations = count / 2,
                        Answer::TooLarge => self.max_bytes = self.max_bytes.min(bytes / 2),
                        _ => {}
                    }
                    let (first, second) = part.split_at(count / 2);
                    parts.extend([second, first]);
                    continue;
                }
            }
            self.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn send(&self, steps: &[Step]) -> Result<Answer, ClientError> {
        let mut attempts = 1;
        loop {
            let error = match self.client.check("Txn", self.client.kv().txn(request(steps)).await) {
                Ok(answer) if answer.succeeded => {
                    return Ok(Answer::Applied(answer.header.map_or(0, |header| header.revision)));
                }
                Ok(_) => return Ok(Answer::Conflict),
                Err(error) => error,
            };
            let says = |text| is_refusal(&error, text);
            if says("too many operations") && steps.len() > 1 {
                return Ok(Answer::TooManyOperations);
            } else if says("request is too large") || says("message larger than max") {
                return Ok(Answer::TooLarge);
            } else if !error.is_temporary() || says("space exceeded") || attempts == MAX_ATTEMPTS {
                return Err(error);
            }
            attempts += 1;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

fn request(steps: &[Step]) -> TxnRequest {
    // A key that does not exist has the revision 0.
    let is_unchanged = |step: &Step| Compare {
        key: step.key().to_vec(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(
            step.live.as_ref().map_or(0, |live| live.mod_revision),
        )),
        ..Compare::default()
    };
    let operation = |step: &Step| {
        let key = step.key().to_vec();
        txn::step(match &step.wanted {
            Some(wanted) => {
                let value = wanted.value.clone();
                Request::RequestPut(PutRequest { key, value, ..PutRequest::default() })
            }
            None => Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() }),
        })
    };
    TxnRequest {
        compare: steps.iter().map(is_unchanged).collect(),
        success: steps.iter().map(operation).collect(),
        failure: Vec::new(),
    }
}
