//! Opens wraps.
//!
//! A wrap is opened only in the place that it names, and only with the key that it names. The
//! opened sealing key is compared with the wrap's commitment, so a broken or hostile plugin cannot
//! substitute another sealing key.

use super::MAX_NAME_BYTES;
use super::error::{WrapError, damaged, name_of};
use crate::format::keys::place::WrapPlace;
use crate::format::keys::provider::{Backend, Provider};
use crate::format::keys::service::check_response;
use crate::format::keys::{
    Encrypted, KeyName, KmsService, ProviderKind, Providers, SealingKey, WrapOwner, local, recovery,
};
use crate::format::seal::equal_in_constant_time;
use crate::format::{SealingKeyId, WrapId, decode_wrap, hex};
use crate::proto::{SealingKeyKind, Wrap};
use holdfast_policies::providers::{Key, KeyMatch, match_key};
use zeroize::Zeroizing;

/// A sealing key that was unwrapped.
#[derive(Debug, Clone)]
pub struct OpenedKey {
    /// The sealing key.
    pub sealing_key: SealingKey,
    /// The key that opened it.
    pub by: KeyName,
    /// Whether the first provider opened it. If not, the key is still needed until a rewrap;
    /// callers should warn about it.
    pub by_first: bool,
}

impl Providers {
    /// Opens a stored wrap object of this sealing key.
    pub async fn open_bytes(
        &self,
        bytes: &[u8],
        key: SealingKeyId,
        owner: WrapOwner,
        unsealed: bool,
    ) -> Result<OpenedKey, WrapError> {
        self.open(&decode_wrap(bytes)?, key, owner, unsealed).await
    }

    /// Opens a wrap of this sealing key. `unsealed`: whether the vault was created without sealing,
    /// according to its root.
    pub async fn open(
        &self,
        wrap: &Wrap,
        sealing_key: SealingKeyId,
        owner: WrapOwner,
        unsealed: bool,
    ) -> Result<OpenedKey, WrapError> {
        let needed = needed_key(wrap)?;
        let place = place_of(wrap, sealing_key, owner, &needed)?;
        let provider = self.provider_for(wrap, &needed)?;
        let secret = match &provider.backend {
            Backend::Identity if self.consent(unsealed).allow_clear() => exact(&wrap.sealed_key)
                .ok_or_else(|| damaged(wrap, "its data key does not have 32 bytes"))?,
            Backend::Identity => {
                return Err(WrapError::UnencryptedSealingKey { wrap: name_of(wrap) });
            }
            Backend::Local(_, key) => {
                let data = place.associated_data(&wrap.key_id);
                let opened = key.open(nonce_of(wrap)?, &data, &wrap.sealed_key);
                opened.ok_or_else(|| {
                    damaged(wrap, "it cannot be decrypted with the key that it names")
                })?
            }
            Backend::Recovery(key) => {
                let data = place.associated_data(&wrap.key_id);
                let opened = key.open(nonce_of(wrap)?, &data, &wrap.sealed_key);
                opened
                    .ok_or_else(|| damaged(wrap, "it cannot be decrypted with the recovery key"))?
            }
            Backend::Kms(service) => open_kms(&**service, wrap, &needed).await?,
        };
        let opened = SealingKey::from_secret(sealing_key, place.key_kind, &secret);
        if !equal_in_constant_time(&place.commitment(&opened), &wrap.commitment) {
            return Err(damaged(wrap, "its data key does not match its commitment"));
        }
        let by_first = std::ptr::eq(provider, self.first());
        Ok(OpenedKey { sealing_key: opened, by: needed, by_first })
    }

    /// Finds the one provider that a wrap names.
    fn provider_for(&self, wrap: &Wrap, needed: &KeyName) -> Result<&Provider, WrapError> {
        let id = if needed.kind == ProviderKind::Recovery { "" } else { &wrap.key_id };
        let mark = wrap.key_check[..].try_into().ok().map(|check| (id, check));
        let wanted = Key { kind: needed.kind, name: &needed.name, mark };
        let configured: Vec<_> = self.list.iter().map(Provider::key).collect();
        let other = match match_key(&wanted, &configured) {
            KeyMatch::Place(place) => return Ok(&self.list[place]),
            // Recovery keys have no names, so another one is never reported as a wrong key of that
            // name.
            KeyMatch::OtherKey(place) if needed.kind != ProviderKind::Recovery => {
                self.list[place].key_name().key_id
            }
            KeyMatch::OtherKey(_) | KeyMatch::NotConfigured => None,
        };
        let (wrap, needed) = (name_of(wrap), Box::new(needed.clone()));
        Err(match other {
            Some(found) => WrapError::WrongKey { wrap, needed, found },
            None => WrapError::NoProvider { wrap, needed, configured: self.configured_keys() },
        })
    }

    fn configured_keys(&self) -> String {
        let names: Vec<String> = self.names().iter().map(KeyName::to_string).collect();
        names.join(", ")
    }
}

/// The key that a wrap names. Checks that its fields fit its kind.
fn needed_key(wrap: &Wrap) -> Result<KeyName, WrapError> {
    let kind: ProviderKind = wrap
        .provider_kind
        .parse()
        .map_err(|()| damaged(wrap, "its provider is of an unknown kind"))?;
    let check = &wrap.key_check;
    let fits = match kind {
        ProviderKind::AesGcm | ProviderKind::AesCbc | ProviderKind::Secretbox => {
            check.len() == local::CHECK_BYTES
                && wrap.key_id == local::key_id(&wrap.provider_name, check)
        }
        ProviderKind::Identity => {
            check.is_empty() && wrap.key_id.is_empty() && wrap.provider_name.is_empty()
        }
        ProviderKind::Kms => check.is_empty() && !wrap.key_id.is_empty(),
        ProviderKind::Recovery => {
            check.len() == local::CHECK_BYTES
                && wrap.key_id == recovery::key_id(check)
                && wrap.provider_name.is_empty()
        }
    };
    // Limited, since errors print them.
    if wrap.provider_name.len() > MAX_NAME_BYTES || wrap.key_id.len() > 2 * MAX_NAME_BYTES {
        return Err(damaged(wrap, "its provider name or key id is too long"));
    }
    if !fits {
        return Err(damaged(wrap, "its key id does not match its key check value"));
    }
    Ok(KeyName { kind, name: wrap.provider_name.clone(), key_id: Some(wrap.key_id.clone()) })
}

/// The place that the wrap names, which must be the place where it was found.
fn place_of<'w>(
    wrap: &'w Wrap,
    sealing_key: SealingKeyId,
    owner: WrapOwner,
    needed: &KeyName,
) -> Result<WrapPlace<'w>, WrapError> {
    let elsewhere = |reason| WrapError::Exchanged { wrap: name_of(wrap), reason };
    if wrap.vault_id != owner.vault.as_bytes()[..] {
        return Err(elsewhere("it belongs to another vault"));
    }
    if wrap.cluster_id != owner.cluster.as_bytes()[..] {
        return Err(elsewhere("it belongs to another cluster"));
    }
    if wrap.sealing_key_id != sealing_key.as_bytes()[..] {
        return Err(elsewhere("it belongs to another data key"));
    }
    let id = WrapId::from_bytes(&wrap.wrap_id);
    let id = id.map_err(|_| damaged(wrap, "its id does not have 16 bytes"))?;
    if wrap.key_kind() == SealingKeyKind::Unspecified {
        return Err(damaged(wrap, "its data key is of an unknown kind"));
    }
    Ok(WrapPlace {
        owner,
        wrap: id,
        sealing_key,
        key_kind: wrap.key_kind(),
        created_ms: wrap.created_ms,
        provider: (needed.kind, &wrap.provider_name),
    })
}

/// Opens a wrap with a KMS plugin, which must return sealing key ‖ commitment.
async fn open_kms(
    service: &dyn KmsService,
    wrap: &Wrap,
    needed: &KeyName,
) -> Result<Zeroizing<[u8; 32]>, WrapError> {
    let annotations = wrap.annotations.iter().map(|(name, value)| (name.clone(), value.to_vec()));
    let encrypted = Encrypted {
        ciphertext: wrap.sealed_key.to_vec(),
        key_id: wrap.key_id.clone(),
        annotations: annotations.collect(),
    };
    check_response(&encrypted)
        .map_err(|_| damaged(wrap, "it exceeds the size limits of a plugin's response"))?;
    let plain = service.decrypt(&hex(&wrap.wrap_id), &encrypted).await;
    let plain = plain.map_err(|source| WrapError::Service {
        wrap: name_of(wrap),
        needed: Box::new(needed.clone()),
        source,
    })?;
    let (key, commitment) = plain.split_at_checked(32).unwrap_or_default();
    if !equal_in_constant_time(commitment, &wrap.commitment) {
        return Err(damaged(wrap, "the plugin returned other data than was wrapped"));
    }
    exact(key).ok_or_else(|| damaged(wrap, "the plugin returned data that is not a data key"))
}

fn nonce_of(wrap: &Wrap) -> Result<&[u8; 12], WrapError> {
    wrap.nonce[..].try_into().map_err(|_| damaged(wrap, "its nonce does not have 12 bytes"))
}

fn exact(bytes: &[u8]) -> Option<Zeroizing<[u8; 32]>> {
    let mut key = Zeroizing::new([0; 32]);
    (bytes.len() == 32).then(|| {
        key.copy_from_slice(bytes);
        key
    })
}
