//! One `reclaim` at a time, also during NOSPACE, when etcd grants no lease.
//!
//! The lock is the newest of the objects `agents/reclaim-NUMBER`. Taking, renewing and releasing it
//! all create the next number, which only one caller can do. A holder counts as dead when no new
//! number has appeared for [`EXPIRY`], so no two clocks are compared.

use crate::chain::access::Access;
use crate::store::{Store, StoreError};
use bytes::Bytes;
use futures::lock::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const EXPIRY: Duration = Duration::from_secs(30);
const RENEW_EVERY: Duration = Duration::from_secs(10);
const ASK_EVERY: Duration = Duration::from_secs(2);
/// The content of a released lock. Otherwise it is the holder's token.
const FREE: &[u8] = b"free";
const MAX_BYTES: u64 = 1024;
const MAX_NAMES: usize = 1_000_000;

/// The lock, whether or not this caller has it.
pub struct ReclaimLock {
    store: Store,
    folder: String,
    token: Bytes,
    /// The last number that this caller has created.
    held: Mutex<Option<u64>>,
}

impl ReclaimLock {
    /// No other caller may have the same `token`.
    pub fn new(access: &Access, token: u64) -> ReclaimLock {
        ReclaimLock::in_store(access.store().clone(), access.names().agents(), token)
    }

    fn in_store(store: Store, folder: String, token: u64) -> ReclaimLock {
        let token = format!("{token:016x}").into();
        ReclaimLock { store, folder, token, held: Mutex::default() }
    }

    /// Waits until the lock is released or has expired, and takes it.
    pub async fn acquire(&self, on_wait: impl FnOnce()) -> Result<(), StoreError> {
        let (mut on_wait, mut seen) = (Some(on_wait), (0, Instant::now()));
        loop {
            let (number, content) = self.newest().await?;
            if number != seen.0 {
                seen = (number, Instant::now());
            }
            let is_free = number == 0 || content == FREE || seen.1.elapsed() > EXPIRY;
            if is_free && self.advance(number, self.token.clone()).await? {
                *self.held.lock().await = Some(number + 1);
                return Ok(());
            }
            if let Some(on_wait) = on_wait.take() {
                on_wait();
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// `false`: another caller has taken the lock.
    pub async fn renew(&self) -> Result<bool, StoreError> {
        let mut held = self.held.lock().await;
        let Some(number) = *held else { return Ok(false) };
        *held = self.advance(number, self.token.clone()).await?.then_some(number + 1);
        Ok(held.is_some())
    }

    /// Renews it for ever. The holder learns of a failure by its own [`ReclaimLock::renew`].
    pub async fn keep(&self) {
        loop {
            sleep(RENEW_EVERY).await;
            drop(self.renew().await);
        }
    }

    /// If this fails, the lock expires.
    pub async fn release(&self) {
        if let Ok((number, content)) = self.newest().await
            && content == self.token
        {
            drop(self.advance(number, FREE.into()).await);
        }
    }

    fn name(&self, number: u64) -> String {
        format!("{}/reclaim-{number:020}", self.folder)
    }

    /// The number 0: there is none.
    async fn newest(&self) -> Result<(u64, Bytes), StoreError> {
        let listed = self.store.list_all(&self.folder, MAX_NAMES).await?;
        let digits = listed.iter().filter_map(|object| object.name.rsplit_once("/reclaim-"));
        let numbers = digits.filter_map(|(_, digits)| digits.parse::<u32>().ok());
        let number = numbers.max().map_or(0, u64::from);
        match self.store.get(&self.name(number), MAX_BYTES).await {
            Err(error) if error.is_lost_or_unavailable() => Ok((number, Bytes::new())),
            content => Ok((number, content?)),
        }
    }

    /// Whether this content follows `number`. A caller that was paused can create a number again
    /// that was deleted since, so the listing decides.
    async fn advance(&self, number: u64, content: Bytes) -> Result<bool, StoreError> {
        let (name, began) = (self.name(number + 1), Instant::now());
        while let Err(error) = self.store.put_new(&name, content.clone()).await {
            match error {
                StoreError::AlreadyExists { .. } => break,
                _ if error.is_temporary() && began.elapsed() < RENEW_EVERY => {
                    sleep(ASK_EVERY).await;
                }
                _ => return Err(error),
            }
        }
        let has_won = self.newest().await? == (number + 1, content);
        if has_won {
            // A retention policy may keep it.
            drop(self.store.delete(&self.name(number)).await);
        }
        Ok(has_won)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::StoreOptions;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn a_holder_keeps_the_lock_until_it_releases_it_or_pauses() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path().to_str().unwrap(), StoreOptions::default()).unwrap();
        let [one, two] = [1, 2].map(|id| ReclaimLock::in_store(store.clone(), "a".into(), id));
        one.acquire(|| panic!("it is free")).await.unwrap();
        tokio::select! {
            () = one.keep() => {}
            taken = timeout(EXPIRY * 3, two.acquire(|| ())) => assert!(taken.is_err()),
        }
        two.acquire(|| ()).await.unwrap();
        assert!(two.renew().await.unwrap() && two.renew().await.unwrap());
        assert!(!one.renew().await.unwrap(), "its next number is vacant again");
        one.release().await;
        assert!(two.renew().await.unwrap());
        two.release().await;
        one.acquire(|| panic!("it is released")).await.unwrap();
    }
}
