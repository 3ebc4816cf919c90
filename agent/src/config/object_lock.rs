//! The section `vault.objectLock:`.

use super::{Config, VaultConfig};
use holdfast_policies::duration::millis;
use holdfast_vault::locks::LockPolicy;
use holdfast_vault::nodes::Policy;
use holdfast_vault::store::{Address, LockMode, Service, locate};
use serde::Deserialize;
use std::ffi::OsStr;
use std::time::Duration;

/// How the agent locks objects.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ObjectLockConfig {
    /// How far ahead locks are set.
    #[serde(with = "holdfast_policies::duration")]
    pub period: Duration,
    /// The lock mode, which decides who can lift a lock.
    #[serde(default = "compliance")]
    pub mode: LockMode,
    /// The addresses of the stores to lock; left out: the vault and the replicas that are on S3.
    #[serde(default, deserialize_with = "super::values::texts")]
    pub stores: Vec<String>,
}

fn compliance() -> LockMode {
    LockMode::Compliance
}

fn is_s3(address: &Address) -> bool {
    matches!(address, Address::Bucket { service: Service::S3, .. })
}

impl VaultConfig {
    /// The stores whose locks are extended, each with its number.
    pub fn locked_stores(&self) -> Vec<(usize, Address)> {
        let Some(lock) = &self.object_lock else { return Vec::new() };
        let is_chosen = |address: &Address| {
            lock.stores.is_empty()
                || lock.stores.iter().any(|url| self.parse(url).as_ref() == Some(address))
        };
        let all = std::iter::once(&self.url).chain(&self.replicas).enumerate();
        let all = all.filter_map(|(number, url)| Some((number, self.parse(url)?)));
        all.filter(|(_, address)| is_s3(address) && is_chosen(address)).collect()
    }

    fn parse(&self, url: &str) -> Option<Address> {
        locate::from_config(OsStr::new(url), &self.folder).ok()
    }

    pub(super) fn check_object_lock(&self) -> Result<(), (&'static str, String)> {
        let Some(lock) = &self.object_lock else { return Ok(()) };
        // The period is limited, because nobody can lift a compliance lock that a typo has set.
        if !(10..=400 * 86_400).contains(&lock.period.as_secs()) {
            return Err(("vault.objectLock.period", "10s to 400d".to_owned()));
        }
        let locked = self.locked_stores();
        let is_locked =
            |url: &&String| locked.iter().any(|(_, one)| Some(one) == self.parse(url).as_ref());
        if let Some(url) = lock.stores.iter().find(|url| !is_locked(url)) {
            let reason = format!("{url} is not an s3:// address of the vault or of a replica");
            return Err(("vault.objectLock.stores", reason));
        }
        if locked.is_empty() {
            let reason = "only locks on S3 can be extended; docs/reference/stores.md has the retention policies of Azure and Google";
            return Err(("vault.objectLock", reason.to_owned()));
        }
        Ok(())
    }
}

impl Config {
    /// How objects are locked in a vault with this policy.
    pub(crate) fn lock_policy_for(&self, policy: &Policy) -> Option<LockPolicy> {
        let window_ms = policy.window_ms.filter(|_| policy.has_log).unwrap_or(0);
        Some(LockPolicy { window_ms, grace_ms: millis(policy.grace), ..self.lock_policy()? })
    }

    /// How objects are locked, if they are.
    pub(crate) fn lock_policy(&self) -> Option<LockPolicy> {
        self.vault.object_lock.as_ref().map(|lock| LockPolicy {
            period_ms: millis(lock.period),
            mode: lock.mode,
            window_ms: self.log_window_ms().unwrap_or(0),
            grace_ms: millis(self.prune.grace),
        })
    }
}
