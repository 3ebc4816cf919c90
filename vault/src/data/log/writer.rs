//! Takes over the log, seals its objects and stores them.
//!
//! Sealing needs no store, so a writer goes on while the store is away. An object counts as stored
//! only when it was read back.

use super::times::WriterClock;
use crate::chain::access::{Access, AccessError, sha256};
use crate::chain::writer::WriterKeys;
use crate::chain::{Chain, ChainError, Draft};
use crate::data::vault::Vault;
use crate::format::SealingKeyId;
use crate::format::keys::DataKey;
use crate::format::remarks::with_skew;
use crate::format::{BLOCK_OBJECTS, ChangedKeys, LogRecords, NewObject, ObjectContext, seal_log};
use crate::proto::action::Kind;
use crate::proto::{CatalogueEntry, FailedAudit, HighWater, LogEpoch, LogObject, LogPosition};
use crate::store::{Store, StoreError};
use bytes::Bytes;
use std::sync::Arc;

const MAX_EPOCHS: usize = 1024;
/// The same with packs, whose window can be much longer.
const MAX_PACKED_EPOCHS: usize = 8192;

/// Where and how a new writer continues the log.
#[derive(Debug, Clone, Default)]
pub struct NewEpoch {
    /// The timeline of its revisions.
    pub timeline_id: Bytes,
    /// Its first revision is the one above this.
    pub after_revision: i64,
    /// The highest revision that the log so far knows to have been served.
    pub served_revision: i64,
    /// How far back every revision stays restorable.
    pub window_ms: i64,
    /// The writer's machine.
    pub host: String,
}

/// Seals the objects of one epoch.
#[derive(Debug)]
pub struct LogWriter {
    access: Arc<Access>,
    data: DataKey,
    last: LogPosition,
    /// The keys of the block so far; `None`: another process has begun the block.
    block: Option<ChangedKeys>,
    clock: WriterClock,
}

/// A log object that is ready to be stored.
#[derive(Debug, Clone)]
pub struct SealedLog {
    /// Its epoch, number and last revision.
    pub position: LogPosition,
    /// Its bytes.
    pub bytes: Bytes,
}

impl Vault {
    /// Takes over the log with a commit. The writer before stops when it reads that commit.
    pub async fn begin_epoch(&mut self, new: &NewEpoch) -> Result<LogWriter, ChainError> {
        let has_room = |chain: &Chain| {
            let most = if chain.head().packs_log { MAX_PACKED_EPOCHS } else { MAX_EPOCHS };
            (chain.head().log_epochs().len() < most).then_some(()).ok_or(ChainError::TooManyEpochs)
        };
        has_room(self.chain())?;
        self.prepare_to_write().await?;
        let (operation, access) = (self.begin_operation(), self.access().clone());
        let keys = WriterKeys::create(self.chain()).await?;
        let clocks = access.clocks_by_wrap(keys.sealing_key()).await;
        let host = clocks.map_or_else(|| new.host.clone(), |clocks| with_skew(&new.host, clocks));
        // A store that was rolled back may have objects of epochs that its chain does not know.
        let mut folders = access.epoch_folders(access.store()).await?;
        folders.retain(|epoch| u32::try_from(*epoch).is_ok());
        let mut used = folders.into_iter().fold(self.head().epoch, u64::max);
        // Or had them: the names that a versioned bucket hides are not used again either.
        let folder = |epoch: u64| access.names().epoch(epoch) + "/";
        while access
            .store()
            .versions(&folder(used + 1))
            .await
            .is_ok_and(|it| it.is_some_and(|it| !it.is_empty()))
        {
            used += 1;
        }
        let mut epoch = 0;
        let draft = |chain: &Chain| {
            has_room(chain)?;
            let (head, time_ms) = (chain.head(), access.clock().now_ms());
            epoch = head.epoch.max(used) + 1;
            let mut log = head.revision_log.clone().unwrap_or_default();
            log.window_ms = new.window_ms;
            log.epochs.push(LogEpoch {
                epoch,
                timeline_id: new.timeline_id.clone(),
                data_key_id: keys.sealing_key().id.clone(),
                first_number: 1,
                since_number: head.number + 1,
                begun_ms: time_ms,
                host: host.clone(),
                after_revision: new.after_revision,
            });
            Ok(Some(Draft {
                new_epoch: Some(epoch),
                revision_log: Some(log),
                sealing_keys: vec![keys.sealing_key().clone()],
                high_water: Some(HighWater {
                    revision: new.served_revision,
                    time_ms,
                    ..head.high_water.unwrap_or_default()
                }),
                ..Draft::of(Kind::Epoch, 0, &new.host)
            }))
        };
        self.small_commit_in(operation, draft).await?;
        let last = LogPosition {
            epoch,
            through_revision: new.after_revision,
            timeline_id: new.timeline_id.clone(),
            ..LogPosition::default()
        };
        Ok(LogWriter {
            access,
            data: keys.data().clone(),
            last,
            block: Some(ChangedKeys::default()),
            clock: WriterClock::default(),
        })
    }

    /// Goes on with an epoch after its object `last`, without a commit. Only the agent that has
    /// sealed that object may do so, and only if it has sealed no later one.
    pub async fn resume_epoch(&self, last: LogPosition) -> Result<LogWriter, ChainError> {
        let (access, epochs) = (self.access().clone(), self.head().log_epochs());
        let epoch = epochs.iter().find(|epoch| epoch.epoch == last.epoch);
        let id = epoch.and_then(|epoch| SealingKeyId::from_bytes(&epoch.data_key_id).ok());
        let id = id.ok_or(ChainError::ReadOnly)?;
        access.ensure_key(id).await?;
        let data = access.keyring().data(&id).cloned().ok_or(ChainError::ReadOnly)?;
        let block = last.number.is_multiple_of(BLOCK_OBJECTS).then(ChangedKeys::default);
        Ok(LogWriter { access, data, last, block, clock: WriterClock::default() })
    }

    /// Records that `base` and the log up to `through_revision` do not give the source's HashKV.
    pub async fn record_failed_audit(
        &mut self,
        base: &CatalogueEntry,
        through_revision: i64,
    ) -> Result<(), ChainError> {
        let draft = |chain: &Chain| {
            let mut log = chain.head().revision_log.clone().unwrap_or_default();
            let (timeline_id, after_revision) = (base.timeline_id.clone(), base.revision);
            log.failed_audits.retain(|one| {
                (&one.timeline_id, one.after_revision) != (&timeline_id, after_revision)
            });
            log.failed_audits.push(FailedAudit {
                timeline_id,
                after_revision,
                through_revision,
                since_number: chain.head().number + 1,
            });
            Ok(Some(Draft {
                revision_log: Some(log),
                ..Draft::of(Kind::Log, base.number, "an audit failed")
            }))
        };
        self.small_commit(draft).await.map(drop)
    }
}

impl LogWriter {
    /// The position of the last object that it sealed; number 0 before the first.
    pub fn last(&self) -> &LogPosition {
        &self.last
    }

    /// The keys with which it seals.
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// Goes on with the times of the timeline's last object.
    pub fn continue_clock(&mut self, last: &LogObject) {
        self.clock = WriterClock::after(last);
    }

    /// Seals the next object. `message` has one time for each revision of `records`.
    pub fn seal(
        &mut self,
        mut message: LogObject,
        records: &LogRecords,
        zstd_level: i32,
    ) -> Result<SealedLog, ChainError> {
        let index = self.access.current_index_key().ok_or(ChainError::ReadOnly)?;
        let context = ObjectContext { data: Some(&self.data), ..self.access.context(&index) };
        let new = NewObject::random(&mut **self.access.entropy());
        let through_revision = message.through_revision();
        let position = LogPosition {
            number: self.last.number + 1,
            sha256: Bytes::new(),
            through_revision,
            ..self.last.clone()
        };
        self.block.iter_mut().for_each(|block| block.add_object(position.number, records.keys()));
        if position.number.is_multiple_of(BLOCK_OBJECTS)
            && let Some(block) = self.block.replace(ChangedKeys::default())
        {
            let new = NewObject::random(&mut **self.access.entropy());
            let index = block.seal(&context, new, (position.epoch, position.number));
            message.key_index = index.map_err(AccessError::from)?.into();
        }
        message.clock_step = self.clock.follow(&message);
        message.position = Some(position.clone());
        message.previous = Some(self.last.clone()).filter(|last| last.number > 0);
        message.sealed_ms = self.access.clock().now_ms();
        let bytes =
            seal_log(&context, new, message, records, zstd_level).map_err(AccessError::from)?;
        self.last = LogPosition { sha256: sha256(&bytes).to_vec().into(), ..position };
        Ok(SealedLog { position: self.last.clone(), bytes: bytes.into() })
    }
}

/// Stores a log object or the copy of a commit, and reads it back. A damaged object of that name is
/// replaced, a sound one never. It can be repeated after any error.
///
/// # Errors
/// `AlreadyExists`: another sound object has the name.
pub async fn store_verified(store: &Store, name: &str, bytes: &Bytes) -> Result<(), StoreError> {
    let mut failure = StoreError::Unreachable {
        name: name.to_owned(),
        detail: "it does not return what was written".to_owned(),
    };
    for attempt in 1..=4 {
        match store.put_new(name, bytes.clone()).await {
            Ok(()) | Err(StoreError::AlreadyExists { .. }) => {}
            Err(error) if error.is_temporary() => failure = error,
            Err(error) => return Err(error),
        }
        match store.get_sealed(name).await {
            Ok(Some(found)) if found == bytes => return Ok(()),
            Ok(Some(_)) => return Err(StoreError::AlreadyExists { name: name.to_owned() }),
            Err(StoreError::NotFound { .. }) => store.pause(attempt).await,
            // A new write takes an object out of an archive.
            Err(error) if error.is_unavailable() && attempt == 1 => {
                store.put(name, bytes.clone()).await?;
            }
            Err(error) if !error.is_loss() => return Err(error),
            Ok(None) | Err(_) => store.put(name, bytes.clone()).await?,
        }
    }
    Err(failure)
}
