//! The stored objects of one epoch: how many there are, and which one holds a revision.

use crate::access::{Access, AccessError};
use crate::chain::{Chain, ChainError};
use crate::format::{
    Header, MAX_LOG_BYTES, ObjectName, OpenedLog, OwnedRecord, has_sound_trailer, open_log,
};
use crate::proto::{LogEpoch, ObjectKind};
use crate::store::{Store, StoreError};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use std::ops::Range;

/// Numbers from here on belong to no epoch: one lasts 30 days at most.
const MAX_NUMBER: u64 = 1 << 23;
/// How often an object is read before it counts as damaged in the store and not on the way.
const READS: usize = 3;

/// The objects of one epoch, as far as they were stored when it was looked up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// The epoch.
    pub epoch: u64,
    /// It has only revisions above this one.
    pub after_revision: i64,
    /// The numbers that must exist.
    pub numbers: Range<u64>,
}

impl Run {
    /// All epochs of a lineage, oldest first.
    pub async fn of_lineage(chain: &Chain, lineage: &[u8]) -> Result<Vec<Run>, ChainError> {
        let epochs = chain.head().log_epochs().iter().filter(|one| one.lineage_id == lineage);
        let finds: Vec<_> = epochs.map(|epoch| Run::find(chain.access(), epoch)).collect();
        futures::stream::iter(finds).buffered(16).try_collect().await
    }

    /// Finds the end of an epoch. Steps that double skip most of a long listing, the listing sees
    /// past lost objects, and single requests see past a listing that is out of date.
    #[crate::boxed]
    pub async fn find(access: &Access, listed: &LogEpoch) -> Result<Run, ChainError> {
        let (store, names, epoch) = (access.store(), access.names(), listed.epoch);
        let first = listed.first_number.clamp(1, MAX_NUMBER);
        let (mut last, mut step) = (first - 1, 512);
        while step >= 512 {
            if last + step < MAX_NUMBER && store.exists(&names.log(epoch, last + step)).await? {
                last += step;
                step *= 2;
            } else {
                step /= 4;
            }
        }
        let folder = format!("{}/{epoch}", names.logs());
        let later = store.list_after(&folder, Some(&names.log(epoch, last)), 1 << 20).await?;
        let numbers = later.iter().filter_map(|item| Some(names.parse_log(&item.name)?.1));
        last = numbers.filter(|number| *number < MAX_NUMBER).fold(last, u64::max);
        while last < MAX_NUMBER && store.exists(&names.log(epoch, last + 1)).await? {
            last += 1;
        }
        Ok(Run { epoch, after_revision: listed.after_revision, numbers: first..last + 1 })
    }

    /// The first of these objects that is neither lost nor damaged.
    pub(super) async fn first_readable(
        &self,
        access: &Access,
        numbers: impl Iterator<Item = u64>,
    ) -> Result<Option<OpenedLog>, ChainError> {
        for number in numbers {
            match access.read_log(self.epoch, number).await {
                Err(error) if error.is_loss() => {}
                read => return read.map(Some),
            }
        }
        Ok(None)
    }

    /// The number after the last readable object for which `is_before` holds.
    pub(super) async fn partition_point(
        &self,
        access: &Access,
        is_before: impl Fn(&OpenedLog) -> bool,
    ) -> Result<u64, ChainError> {
        let Range { mut start, mut end } = self.numbers;
        // Most epochs lie wholly before what is looked for, so the last object is tried first.
        let mut middle = end - 1;
        while start < end {
            match self.first_readable(access, middle..end).await? {
                Some(found) if is_before(&found) => start = found.position.number + 1,
                _ => end = middle,
            }
            middle = start.midpoint(end);
        }
        Ok(start)
    }
}

impl Access {
    /// Reads and opens a log object. Needs only the index seed.
    #[crate::boxed]
    pub async fn read_log(&self, epoch: u64, number: u64) -> Result<OpenedLog, ChainError> {
        let name = self.names().log(epoch, number);
        let Some(bytes) = self.store().get_sealed(&name).await? else {
            return Err(ChainError::Damaged {
                name,
                detail: "its SHA-256 does not match its trailer".to_owned(),
            });
        };
        let header = Header::parse(&bytes, ObjectName { kind: ObjectKind::Log, id: None });
        self.ensure_seed(header.map_err(AccessError::from)?.index_seed).await?;
        let expected = self.expected(ObjectKind::Log, None);
        Ok(open_log(bytes, &expected, (epoch, number), &self.keyring())
            .map_err(AccessError::from)?)
    }

    /// The records of a log object.
    pub async fn log_records(&self, log: &OpenedLog) -> Result<Vec<OwnedRecord>, ChainError> {
        if let Some(seed) = log.object.header.data_seed {
            self.ensure_seed(seed).await?;
        }
        Ok(log.records(&self.keyring()).map_err(AccessError::from)?)
    }
}

impl Store {
    /// Reads a log object or a commit; `None`: its trailer shows that it is damaged.
    pub async fn get_sealed(&self, name: &str) -> Result<Option<Bytes>, StoreError> {
        for _ in 0..READS {
            let bytes = self.get(name, MAX_LOG_BYTES).await?;
            if has_sound_trailer(&bytes) {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }
}
