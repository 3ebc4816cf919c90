//! The server's state machine on records that stay in their files.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use bytes::Bytes;
use holdfast_api::mvccpb::Event;

use super::files::{Files, Located};
use crate::alarm::Alarms;
use crate::auth::Auth;
use crate::backend::{Backend, BackendError, Base, BaseRead, Change, SizeBytes, Visit};
use crate::backend::{exclusive, shared};
use crate::buckets::{ALARM, AUTH, AUTH_ROLES, AUTH_USERS, KEY, LEASE, SmallBuckets};
use crate::lease::{LeaseConfig, Leases};
use crate::machine::{ApplyError, Shared};
use crate::mvcc::Store;
use crate::request::EntryRequest;
use crate::revision::{BucketKey, Revision};

/// So many bytes of new records are held in memory.
const PENDING_BYTES: usize = 4 << 20;

pub(super) struct Machine {
    pub(super) store: Store,
    pub(super) state: Shared,
    storage: Storage,
}

/// The buckets. Only one thread uses them, so a reader needs no view of its own.
#[derive(Clone)]
struct Storage {
    files: Arc<Files>,
    records: Arc<RwLock<BTreeMap<Revision, Located>>>,
    small: Arc<RwLock<SmallBuckets>>,
}

impl Machine {
    pub(super) fn open(
        files: &Arc<Files>,
        small: &SmallBuckets,
        records: impl IntoIterator<Item = Located>,
    ) -> Result<Machine, BackendError> {
        let records = records.into_iter().map(|record| (record.revision(), record)).collect();
        let storage = Storage {
            files: files.clone(),
            records: Arc::new(RwLock::new(records)),
            small: Arc::new(RwLock::new(small.clone())),
        };
        let backend = Backend::new(Box::new(storage.clone()))?;
        let (store, restored) = Store::open(backend).map_err(BackendError::read)?;
        let leases = Leases::restore(LeaseConfig::default(), small.entries(LEASE));
        let mut leases = leases.map_err(BackendError::read)?;
        leases.restore_keys(restored.leased.iter().map(|(key, id)| (&**key, *id)));
        let auth = Auth::restore(
            small.entries(AUTH),
            small.entries(AUTH_USERS),
            small.entries(AUTH_ROLES),
        );
        let (auth, first) = auth.map_err(BackendError::read)?;
        store.backend().change(first);
        let alarms = Alarms::restore(small.entries(ALARM).map(|(key, _)| key));
        let alarms = alarms.map_err(BackendError::read)?;
        let state = Shared { leases: leases.into(), auth: auth.into(), alarms: alarms.into() };
        Ok(Machine { store, state, storage })
    }

    /// Alarms and key permissions are not checked: see [`super::access`].
    /// A refused request has no events. Each record among the events must be given to
    /// [`Machine::keep`] before the next request.
    pub(super) fn apply(&mut self, request: &EntryRequest) -> Result<Vec<Event>, BackendError> {
        if self.store.backend().pending_bytes() > PENDING_BYTES {
            self.store.backend().commit()?;
        }
        match self.state.apply_allowed(&mut self.store, request, Duration::ZERO) {
            Err(ApplyError::Mvcc(error)) if error.is_fatal() => Err(BackendError::read(error)),
            applied => Ok(applied.map(|(_, events)| events).unwrap_or_default()),
        }
    }

    pub(super) fn keep(&self, record: Located) {
        exclusive(&self.storage.records).insert(record.revision(), record);
    }

    pub(super) fn small_buckets(&self) -> Result<SmallBuckets, BackendError> {
        self.store.backend().commit()?;
        Ok(shared(&self.storage.small).clone())
    }

    pub(super) fn into_small_buckets(self) -> Result<SmallBuckets, BackendError> {
        self.store.backend().commit()?;
        Ok(std::mem::take(&mut *exclusive(&self.storage.small)))
    }
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Storage").finish_non_exhaustive()
    }
}

impl Base for Storage {
    fn read(&self) -> Result<Arc<dyn BaseRead>, BackendError> {
        Ok(Arc::new(self.clone()))
    }

    fn write(&self, _: &[Arc<[u8]>], changes: &[Change]) -> Result<(), BackendError> {
        let mut small = exclusive(&self.small);
        for Change { bucket, key, value } in changes.iter().filter(|change| *change.bucket != *KEY)
        {
            match value {
                Some(value) => small.put(bucket, key, value.to_vec()),
                None => drop(small.create(bucket).remove(&**key)),
            }
        }
        Ok(())
    }

    fn size(&self) -> Result<SizeBytes, BackendError> {
        Ok(SizeBytes::default())
    }
}

impl BaseRead for Storage {
    fn buckets(&self) -> Result<Vec<Vec<u8>>, BackendError> {
        Ok(crate::buckets::ALL.map(<[u8]>::to_vec).into())
    }

    fn get(&self, bucket: &[u8], key: &[u8]) -> Result<Option<Bytes>, BackendError> {
        let mut found = None;
        self.scan(bucket, key, None, &mut |first, value| {
            found = (first == key).then(|| Bytes::copy_from_slice(value));
            std::ops::ControlFlow::Break(())
        })?;
        Ok(found)
    }

    fn scan(
        &self,
        bucket: &[u8],
        from: &[u8],
        to: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), BackendError> {
        let mut ends = |key: &[u8], value: &[u8]| {
            key >= from && (to.is_some_and(|to| key >= to) || visit(key, value).is_break())
        };
        if bucket != KEY {
            let _ = shared(&self.small).entries(bucket).any(|(key, value)| ends(key, value));
            return Ok(());
        }
        let first = BucketKey::decode(from).map(|key| key.revision).unwrap_or_default();
        for (_, record) in shared(&self.records).range(first..) {
            if ends(&record.key().encode(), &self.files.read(record).map_err(BackendError::read)?) {
                break;
            }
        }
        Ok(())
    }
}
