//! The agent's status in the vault: `c/<cluster>/status`.
//!
//! It is overwritten, and is only a hint. A
//! reader that cannot get it (missing, damaged, sealed under a key that is not available, written
//! by a newer version, store unreachable) reports an unknown status and no error. Its size is
//! bounded, however many problems there are.
//!
//! If a retention policy forbids overwriting it, it goes into `statuses/`, under a name that sorts
//! before all earlier ones.

use crate::chain::access::{Access, AccessError};
use crate::chain::{Chain, ChainError, Gap};
use crate::data::vault::Vault;
use crate::format::{Header, NewObject, ObjectName, open_message, seal_message};
use crate::proto::{ObjectKind, Status};
use crate::store::{Store, StoreError};
use bytes::Bytes;
use futures::TryStreamExt;

/// Longest status object that is read.
pub const STATUS_LIMIT_BYTES: u64 = 256 << 10;
/// Problems that are written; one more entry says how many were left out.
const MAX_PROBLEMS: usize = 100;
/// Longest text that is written, in bytes.
const TEXT_BYTES: usize = 1000;
/// The same for the host that found a problem.
const HOST_BYTES: usize = 255;

/// The agent's status, if the vault has a readable one.
#[derive(Debug, Clone, PartialEq)]
pub enum AgentStatus {
    /// As the agent last wrote it.
    Known(Box<Status>),
    /// There is no readable status.
    Unknown {
        /// The reason, for display.
        reason: String,
    },
}

impl AgentStatus {
    /// The message, if it could be read.
    pub fn known(&self) -> Option<&Status> {
        match self {
            AgentStatus::Known(status) => Some(status),
            AgentStatus::Unknown { .. } => None,
        }
    }
}

impl Chain {
    /// Fails if a commit would take the number of a lost one. Only a backup may do that.
    pub async fn check_head(&self) -> Result<(), ChainError> {
        match futures::join!(self.hidden_successor(), self.lost_head()) {
            (Ok(Some(name)), _) => Err(ChainError::HiddenHead { name }),
            (_, Some(lost)) => Err(ChainError::LostHead { name: lost.name }),
            (hidden, None) => Ok(hidden.map(drop)?),
        }
    }

    /// The newest commit, if the store has lost it. Only the agent's status shows that.
    #[crate::boxed]
    pub async fn lost_head(&self) -> Option<Gap> {
        let (access, head) = (self.access(), self.head());
        let status = read(access).await.ok()?;
        let name = access.names().commit(head.era, head.number + 1);
        let is_ahead = status.head_era == head.era && status.head_number > head.number;
        // It may have been stored since the chain was read.
        (is_ahead && !access.store().exists(&name).await.ok()?).then(|| Gap {
            name,
            detail: format!(
                "it is missing, but the agent had seen commit {}; a newer backup may be lost",
                status.head_number
            ),
        })
    }
}

impl Vault {
    /// Replaces the agent's status. Long texts are truncated, and only the first 100 problems are
    /// written.
    ///
    /// # Errors
    /// The store refuses, or the chain's index key is not open. Neither affects snapshots.
    pub async fn write_status(&self, status: &Status) -> Result<(), ChainError> {
        write(self.access(), status).await
    }

    /// Reads what the agent last wrote.
    pub async fn read_status(&self) -> AgentStatus {
        match read(self.access()).await {
            Ok(status) => AgentStatus::Known(Box::new(status)),
            Err(AccessError::Store(StoreError::NotFound { .. })) => {
                let reason = "no agent has written a status into this vault yet".to_owned();
                AgentStatus::Unknown { reason }
            }
            Err(
                error @ (AccessError::Locked { .. }
                | AccessError::NoWrap { .. }
                | AccessError::WrapsGone { .. }),
            ) => {
                tracing::info!(%error, "cannot decrypt the agent's status");
                let reason = "none of the configured keys decrypts the agent's status".to_owned();
                AgentStatus::Unknown { reason }
            }
            Err(error) => AgentStatus::Unknown { reason: error.to_string() },
        }
    }
}

/// Like [`Vault::read_status`], with the error.
pub async fn read(access: &Access) -> Result<Status, AccessError> {
    open(access, &read_bytes(access).await?).await
}

pub(super) async fn open<M: prost::Message + Default>(
    access: &Access,
    bytes: &Bytes,
) -> Result<M, AccessError> {
    let header = Header::parse(bytes, ObjectName { kind: ObjectKind::Status, id: None })?;
    access.ensure_listed_key(header.index_key).await?;
    let expected = access.expected(ObjectKind::Status, None);
    Ok(open_message(bytes, &expected, &access.keyring())?.0)
}

/// Like [`Vault::write_status`], for use while another task holds the vault.
///
/// # Errors
/// The same as for [`Vault::write_status`].
pub async fn write(access: &Access, status: &Status) -> Result<(), ChainError> {
    Ok(store_bytes(access, access.store(), seal(access, status)?).await?)
}

pub(super) fn seal(access: &Access, status: &Status) -> Result<Bytes, ChainError> {
    seal_as_status(access, &bounded(status))
}

pub(super) fn seal_as_status(
    access: &Access,
    message: &impl prost::Message,
) -> Result<Bytes, ChainError> {
    let key = access.current_index_key().ok_or(ChainError::ReadOnly)?;
    let new = NewObject::random(&mut **access.entropy());
    let sealed = seal_message(ObjectKind::Status, &access.context(&key), new, message);
    let (_, bytes) = sealed.map_err(AccessError::from)?;
    Ok(bytes.into())
}

/// The newest status, as it is stored.
pub(crate) async fn read_bytes(access: &Access) -> Result<Bytes, StoreError> {
    let (store, mut name) = (access.store(), access.names().status());
    if store.may_refuse_overwrites()
        && let Some(added) = store.list(&access.names().statuses(), None).try_next().await?
    {
        match store.head(&name).await {
            Ok(plain) if plain.modified_ms > added.modified_ms => {}
            Err(error) if !error.is_loss() => return Err(error),
            _ => name = added.name,
        }
    }
    store.get(&name, STATUS_LIMIT_BYTES).await
}

/// Makes `bytes` the newest status in `store`.
pub(crate) async fn store_bytes(
    access: &Access,
    store: &Store,
    bytes: Bytes,
) -> Result<(), StoreError> {
    let names = access.names();
    put_or_add(access, store, &names.status(), &format!("{}/", names.statuses()), bytes).await
}

/// Replaces `name`, or adds an object whose name begins with `prefix`.
pub(super) async fn put_or_add(
    access: &Access,
    store: &Store,
    name: &str,
    prefix: &str,
    bytes: Bytes,
) -> Result<(), StoreError> {
    match store.put(name, bytes.clone()).await {
        Err(StoreError::Retained { .. }) if store.may_refuse_overwrites() => {
            let countdown = i64::MAX - access.clock().now_ms().max(0);
            store.put(&format!("{prefix}{countdown:020}"), bytes).await
        }
        stored => stored,
    }
}

/// Cuts the status to the size that readers accept.
fn bounded(status: &Status) -> Status {
    let mut status = status.clone();
    let excess = status.problems.len().saturating_sub(MAX_PROBLEMS);
    if excess > 0 {
        status.problems.truncate(MAX_PROBLEMS);
        let (id, text) = ("more".to_owned(), format!("{excess} more problems"));
        status.problems.push(crate::proto::Problem { id, text, since_ms: 0, origin: None });
    }
    let problems = status.problems.iter_mut().flat_map(|one| [&mut one.id, &mut one.text]);
    let backup = status.last_backup.iter_mut().map(|backup| &mut backup.outcome);
    let drill = status.failed_drill.iter_mut().flat_map(|one| [&mut one.level, &mut one.reason]);
    let own = [&mut status.host, &mut status.agent_version];
    problems.chain(backup).chain(drill).chain(own).for_each(|text| truncate(text, TEXT_BYTES));
    let origins = status.problems.iter_mut().filter_map(|one| one.origin.as_mut());
    origins.for_each(|origin| truncate(&mut origin.host, HOST_BYTES));
    let mut bytes = 0;
    status.observations.retain_mut(|seen| {
        truncate(&mut seen.text, TEXT_BYTES);
        bytes += prost::Message::encoded_len(seen) as u64;
        bytes < STATUS_LIMIT_BYTES * 3 / 4
    });
    status
}

fn truncate(text: &mut String, limit: usize) {
    if text.len() > limit {
        let end = (0..=limit).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
        text.truncate(end);
        text.push('…');
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{FailedDrill, LastBackup, Origin, Problem};
    use prost::Message;

    #[test]
    fn a_long_status_is_cut_to_the_size_limit() {
        let long = "ä".repeat(50_000);
        let origin = Some(Origin {
            agent: u64::MAX,
            host: long.clone(),
            found_ms: -1,
            log_epoch: Some(u64::MAX),
            next_run_ms: -1,
        });
        let problem = |since_ms| Problem {
            id: long.clone(),
            text: long.clone(),
            since_ms,
            origin: origin.clone(),
        };
        let status = Status {
            host: long.clone(),
            problems: (0..5000).map(problem).collect(),
            last_backup: Some(LastBackup { outcome: long.clone(), ..LastBackup::default() }),
            failed_drill: Some(FailedDrill { reason: long.clone(), ..FailedDrill::default() }),
            ..Status::default()
        };
        let bounded = bounded(&status);
        assert!((bounded.encoded_len() as u64) < STATUS_LIMIT_BYTES, "{}", bounded.encoded_len());
        assert_eq!(bounded.problems.len(), MAX_PROBLEMS + 1);
        assert_eq!(bounded.problems[MAX_PROBLEMS].text, "4900 more problems");
        assert!(bounded.host.ends_with('…') && bounded.host.starts_with("ää"));
    }
}
