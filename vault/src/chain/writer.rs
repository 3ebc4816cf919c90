//! The data key of one writer's run. It is wrapped and stored before it seals anything.
//!
//! A data key that a prune has retired, or that was not committed within 6 hours, is not used
//! again. Its wraps are stored and read back before a commit names it.

use crate::chain::Chain;
use crate::chain::access::AccessError;
use crate::chain::rules::{OPERATION_LIMIT_MS, RECHECK_AFTER_MS};
use crate::format::keys::DataKey;
use crate::proto;
use std::sync::atomic::{AtomicBool, Ordering};

/// The data key of a run.
#[derive(Debug)]
pub struct WriterKeys {
    data: DataKey,
    sealing_key: proto::SealingKey,
    made_boot_ms: i64,
    committed: AtomicBool,
}

impl WriterKeys {
    /// Creates a data key and stores its wraps.
    pub async fn create(chain: &Chain) -> Result<WriterKeys, AccessError> {
        let access = chain.access();
        // The age counts from before the upload of the wraps: the store's response may take longer
        // than orphans are kept.
        let made_boot_ms = access.clock().boot_ms();
        let (data, wrapped) = access.new_data_key(chain.head()).await;
        let sealing_key = access.store_wrapped_key(data.sealing_key(), wrapped).await?;
        access.add_key(data.sealing_key().clone());
        Ok(WriterKeys { data, sealing_key, made_boot_ms, committed: AtomicBool::new(false) })
    }

    /// The data key.
    pub fn data(&self) -> &DataKey {
        &self.data
    }

    /// Its entry in a commit.
    pub fn sealing_key(&self) -> &proto::SealingKey {
        &self.sealing_key
    }

    /// Records that a commit which names the data key was stored.
    pub(crate) fn mark_committed(&self) {
        self.committed.store(true, Ordering::Relaxed);
    }

    /// Whether the data key may still seal objects, given `chain`'s head.
    pub fn is_usable(&self, chain: &Chain) -> bool {
        let listed = chain.head().sealing_keys.iter().find(|key| key.id == self.sealing_key.id);
        match listed {
            // A retired data key has no wraps in use. Only those that are older than a week and
            // that no object names are retired, so this hardly happens within an operation of six
            // hours.
            Some(key) => !key.wraps.is_empty(),
            None => {
                let age = chain.access().clock().boot_ms() - self.made_boot_ms;
                !self.committed.load(Ordering::Relaxed) && (0..OPERATION_LIMIT_MS).contains(&age)
            }
        }
    }

    /// Checks before a commit that the wraps still exist, if no commit names them yet and they are
    /// older than an hour.
    pub(crate) async fn recheck(&self, chain: &Chain) -> Result<(), AccessError> {
        let access = chain.access();
        let age = access.clock().boot_ms() - self.made_boot_ms;
        if self.committed.load(Ordering::Relaxed) || age <= RECHECK_AFTER_MS {
            return Ok(());
        }
        for wrap in &self.sealing_key.wraps {
            for name in access.wrap_names(&self.sealing_key, wrap) {
                access.store().head(&name).await?;
            }
        }
        Ok(())
    }
}
