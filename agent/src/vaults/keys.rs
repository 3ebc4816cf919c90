//! Decides whether a key may be removed, and whether a rewrap may change the recovery key.

use super::VaultPlace;
use crate::config::VaultConfig;
use holdfast_vault::rewrap::KeyUse;
use holdfast_vault::store::Address;
use holdfast_vault::{Vault, VaultError, VaultOptions};

/// The provider kind of a recovery key.
const RECOVERY: &str = "recovery";

/// Why a key must be kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// The key wraps new data keys.
    Current,
    /// It is the recovery key.
    Paper,
    /// The key opens data keys of this chain that the first key does not open.
    UntilRewrap,
    /// Another cluster in the vault needs it.
    OtherCluster,
    /// A replica lacks the rewrap.
    Replica,
    /// Another cluster cannot be read, and may need it.
    UnreadCluster,
    /// A replica cannot be read, and may need it.
    UnreadReplica,
    /// It may be removed.
    Nobody,
}

/// Keys that this chain does not need, but that another chain or a replica without the rewrap does.
#[derive(Debug, Default)]
pub struct OtherNeeds {
    keys: Vec<KeyUse>,
    /// A replica or a chain could not be read.
    is_unknown: bool,
    /// Who needs which key, and what to do.
    pub remarks: Vec<String>,
}

impl Need {
    /// Judges one of this chain's keys.
    pub fn of(key: &KeyUse, clusters: &OtherNeeds, replicas: &OtherNeeds) -> Need {
        match key.sealing_keys {
            _ if key.current => Need::Current,
            0 if clusters.has(key) => Need::OtherCluster,
            0 if replicas.has(key) => Need::Replica,
            0 if clusters.is_unknown => Need::UnreadCluster,
            0 if replicas.is_unknown => Need::UnreadReplica,
            0 => Need::Nobody,
            _ if key.provider_kind == RECOVERY => Need::Paper,
            _ => Need::UntilRewrap,
        }
    }
}

impl OtherNeeds {
    /// Reads the other clusters of a vault whose own keys are `own`.
    ///
    /// # Errors
    /// The clusters cannot be listed.
    pub async fn of_clusters(
        place: &VaultPlace,
        vault: &Vault,
        own: &[KeyUse],
    ) -> Result<OtherNeeds, VaultError> {
        let mut needs = OtherNeeds::default();
        for id in vault.other_clusters().await? {
            let reading = async {
                let options =
                    VaultOptions { cluster: Some(id), cluster_text: None, ..place.options() };
                let other = Vault::open(vault.store().clone(), options).await?;
                Ok::<_, VaultError>(other.key_needs().await?)
            };
            let keys = reading.await.unwrap_or_else(|error| {
                needs.is_unknown = true;
                needs
                    .remarks
                    .push(format!("The cluster {id} in this vault cannot be read: {error}"));
                Vec::new()
            });
            for key in needed_only_by(keys, own).filter(|key| key.provider_kind != RECOVERY) {
                needs.remarks.push(format!(
                    "The cluster {id} in this vault still needs the key {}: run `holdfast vault \
                     rewrap --cluster {id}` with its configuration, or with --from and --keys. Or \
                     keep the key.",
                    key.key_id
                ));
                needs.keys.push(key);
            }
        }
        Ok(needs)
    }

    /// Adds the keys of a replica, or why they cannot be read.
    pub fn add_replica(
        &mut self,
        address: &Address,
        read: Result<Vec<KeyUse>, String>,
        own: &[KeyUse],
    ) {
        let keys = read.unwrap_or_else(|error| {
            self.is_unknown = true;
            self.remarks.push(format!(
                "The replica {address} cannot be read, and may need an old key: {error}"
            ));
            Vec::new()
        });
        for key in needed_only_by(keys, own) {
            self.remarks.push(format!(
                "The replica {address} lacks the rewrap and still needs the key {}. The agent \
                 updates it, and so does `holdfast vault copy --to {address}`.",
                key.key_id
            ));
            self.keys.push(key);
        }
    }

    fn has(&self, key: &KeyUse) -> bool {
        self.keys.iter().any(|needed| is_same_key(needed, key))
    }
}

/// Whether a rewrap of the vault at `address` would give the configuration's recovery key to
/// another cluster than the configuration's.
pub fn misplaces_recovery_key(config: &VaultConfig, address: &Address, vault: &Vault) -> bool {
    let is_other_cluster =
        |text: &String| vault.fallback_of().is_none() && !vault.is_selected_by(text);
    config.recovery_recipient.is_some()
        && vault.other_recovery_key().is_some()
        && (config.store_number(address).is_none()
            || config.cluster_id.as_ref().is_some_and(is_other_cluster))
}

/// The keys that `other` needs and `own` does not.
fn needed_only_by(other: Vec<KeyUse>, own: &[KeyUse]) -> impl Iterator<Item = KeyUse> {
    let is_own = |key: &KeyUse| own.iter().any(|own| own.sealing_keys > 0 && is_same_key(own, key));
    other.into_iter().filter(move |key| key.sealing_keys > 0 && !is_own(key))
}

fn is_same_key(a: &KeyUse, b: &KeyUse) -> bool {
    (&a.provider_kind, &a.provider_name, &a.key_id)
        == (&b.provider_kind, &b.provider_name, &b.key_id)
}
