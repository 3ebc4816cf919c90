//! The data seed of one writer's run. It is wrapped and stored before it seals anything.
//!
//! A seed that a prune has retired, or that was not committed within 6 hours, is not used again.
//! Its wraps are stored and read back before a commit names it.

use crate::chain::Chain;
use crate::chain::access::AccessError;
use crate::chain::rules::{OPERATION_LIMIT_MS, RECHECK_AFTER_MS};
use crate::format::keys::DataSeed;
use crate::proto;
use std::sync::atomic::{AtomicBool, Ordering};

/// The data seed of a run.
#[derive(Debug)]
pub struct WriterKeys {
    data: DataSeed,
    seed: proto::Seed,
    made_boot_ms: i64,
    committed: AtomicBool,
}

impl WriterKeys {
    /// Creates a data seed and stores its wraps. While the KMS is down, it takes a spare seed.
    pub async fn create(chain: &Chain) -> Result<WriterKeys, AccessError> {
        let access = chain.access();
        // The age counts from before the upload of the wraps: the store's response may take longer
        // than orphans are kept.
        let made_boot_ms = access.clock().boot_ms();
        let mut data = DataSeed::random(&mut **access.entropy());
        let mut wrapped = access.wrap_with(access.providers(), data.seed()).await;
        if wrapped.as_ref().is_err_and(AccessError::is_kms)
            && let Some((spare, wrap)) = access.take_spare(chain.head())
        {
            (data, wrapped) = (spare, Ok(wrap));
        }
        let seed = access.store_wrapped_seed(data.seed(), wrapped).await?;
        access.add_seed(data.seed().clone());
        Ok(WriterKeys { data, seed, made_boot_ms, committed: AtomicBool::new(false) })
    }

    /// The seed.
    pub fn data(&self) -> &DataSeed {
        &self.data
    }

    /// The seed's entry in a commit.
    pub fn seed(&self) -> &proto::Seed {
        &self.seed
    }

    /// Records that a commit which names the seed was stored.
    pub(crate) fn mark_committed(&self) {
        self.committed.store(true, Ordering::Relaxed);
    }

    /// Whether the seed may still seal objects, given `chain`'s head.
    pub fn is_usable(&self, chain: &Chain) -> bool {
        let listed = chain.head().seeds.iter().find(|seed| seed.seed_id == self.seed.seed_id);
        match listed {
            // A retired seed has no wraps in use. Only seeds that are older than a week and that no
            // object names are retired, so this hardly happens within an operation of six hours.
            Some(seed) => !seed.wraps.is_empty(),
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
        for wrap in &self.seed.wraps {
            for name in access.wrap_names(&self.seed, wrap) {
                access.store().head(&name).await?;
            }
        }
        Ok(())
    }
}
