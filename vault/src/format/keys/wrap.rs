//! Wraps sealing keys with the first provider and for the recovery key.
//!
//! See [`super::provider`] for the rules. Every wrap has a commitment to its sealing key and place,
//! which is checked when the wrap is opened (`wrap/open.rs`).

mod error;
mod open;

use super::place::WrapPlace;
use super::provider::Backend;
use super::service::check_response;
use super::{ProviderKind, Providers, Recipient, SealingKey, ServiceError, WrapOwner};
use crate::format::seal::sha256;
use crate::format::{Entropy, FORMAT, WrapId, encode_wrap};
use crate::proto::{Wrap, WrapRef};
use bytes::Bytes;
use error::name_of;
pub use error::{WrapError, WrapName};
use holdfast_policies::providers::{Key, is_current};
pub use open::OpenedKey;
use zeroize::Zeroizing;

/// Longest provider or key name in bytes.
pub(crate) const MAX_NAME_BYTES: usize = 1024;

/// The random parts of a new wrap.
#[derive(Debug, Clone)]
pub struct NewWrap {
    id: WrapId,
    nonce: [u8; 12],
    ephemeral: Option<Zeroizing<[u8; 32]>>,
}

impl NewWrap {
    /// A random id and a random nonce.
    pub fn random(entropy: &mut dyn Entropy) -> NewWrap {
        let id = WrapId::random(entropy);
        let mut nonce = [0; 12];
        entropy.fill(&mut nonce);
        NewWrap { id, nonce, ephemeral: None }
    }

    /// Like `random`, with the ephemeral secret for a recovery wrap.
    pub(crate) fn for_recovery(entropy: &mut dyn Entropy) -> NewWrap {
        let mut ephemeral = Zeroizing::new([0; 32]);
        entropy.fill(&mut *ephemeral);
        NewWrap { ephemeral: Some(ephemeral), ..NewWrap::random(entropy) }
    }
}

/// A sealing key's wrap, ready to be stored.
#[derive(Debug, Clone)]
pub struct SealedWrap {
    /// Its id.
    pub id: WrapId,
    /// The message.
    pub wrap: Wrap,
    /// The object's bytes as stored.
    pub bytes: Vec<u8>,
    /// The wrap's entry in a commit.
    pub reference: WrapRef,
}

impl Providers {
    /// Wraps a sealing key with the first provider. `unsealed`: whether the vault was created
    /// without sealing.
    pub async fn wrap(
        &self,
        sealing_key: &SealingKey,
        owner: WrapOwner,
        unsealed: bool,
        now_ms: i64,
        new: NewWrap,
    ) -> Result<SealedWrap, WrapError> {
        let provider = self.first();
        let NewWrap { id, nonce, .. } = new;
        let place = place_of(id, sealing_key, owner, now_ms, (provider.kind(), &provider.name));
        let mut wrap = wrap_without_key(&place, sealing_key);
        match &provider.backend {
            Backend::Identity if self.consent(unsealed).allow_clear() => {
                wrap.sealed_key = Bytes::copy_from_slice(sealing_key.secret());
            }
            Backend::Identity => return Err(WrapError::IdentityInSealedVault),
            Backend::Recovery(key) => {
                return self.wrap_for(key.recipient(), sealing_key, owner, now_ms, new);
            }
            Backend::Local(_, key) => {
                let data = place.associated_data(&key.key_id);
                wrap.key_id = key.key_id.clone();
                wrap.key_check = Bytes::copy_from_slice(&key.check);
                wrap.nonce = Bytes::copy_from_slice(&nonce);
                wrap.sealed_key = key.seal(&nonce, &data, sealing_key.secret()).into();
            }
            Backend::Kms(service) => {
                let plain = Zeroizing::new([&sealing_key.secret()[..], &wrap.commitment].concat());
                let answer = service.encrypt(&id.to_string(), &plain).await;
                let answer = answer.and_then(|answer| check_response(&answer).map(|()| answer));
                let answer = answer.map_err(|source| WrapError::Service {
                    wrap: name_of(&wrap),
                    needed: Box::new(provider.key_name()),
                    source,
                })?;
                wrap.key_id = answer.key_id;
                wrap.sealed_key = answer.ciphertext.into();
                wrap.annotations = answer
                    .annotations
                    .into_iter()
                    .map(|(name, value)| (name, value.into()))
                    .collect();
            }
        }
        Ok(sealed(id, wrap))
    }

    /// Wraps a sealing key for the recovery key; `new` comes from [`NewWrap::for_recovery`].
    pub(crate) fn wrap_for(
        &self,
        recipient: Recipient,
        key: &SealingKey,
        owner: WrapOwner,
        now_ms: i64,
        new: NewWrap,
    ) -> Result<SealedWrap, WrapError> {
        let NewWrap { id, nonce, ephemeral } = new;
        let ephemeral = ephemeral.expect("recovery wraps use NewWrap::for_recovery");
        let place = place_of(id, key, owner, now_ms, (ProviderKind::Recovery, ""));
        let key_id = recipient.key_id();
        let data = place.associated_data(&key_id);
        let sealed_key = recipient.seal(&ephemeral, &nonce, &data, key.secret());
        let Some(sealed_key) = sealed_key else {
            return Err(WrapError::WeakRecipient { key_id });
        };
        let wrap = Wrap {
            key_check: Bytes::copy_from_slice(&recipient.check()),
            nonce: Bytes::copy_from_slice(&nonce),
            sealed_key: sealed_key.into(),
            key_id,
            ..wrap_without_key(&place, key)
        };
        Ok(sealed(id, wrap))
    }

    /// Whether the first provider would use the same key for a new wrap. A rewrap replaces all
    /// other wraps.
    ///
    /// If the first provider is a KMS plugin, this asks it for its current key id.
    pub async fn is_current(&self, wrap: &WrapRef) -> Result<bool, ServiceError> {
        let first = self.first_key().await?;
        let made =
            Key { kind: first.kind.as_str(), name: &first.name, mark: first.key_id.as_deref() };
        let (kind, name) = (&wrap.provider_kind[..], &wrap.provider_name[..]);
        Ok(is_current(&Key { kind, name, mark: Some(&wrap.key_id[..]) }, &made))
    }
}

fn place_of<'p>(
    wrap: WrapId,
    sealing_key: &SealingKey,
    owner: WrapOwner,
    created_ms: i64,
    provider: (ProviderKind, &'p str),
) -> WrapPlace<'p> {
    let (sealing_key, key_kind) = (sealing_key.id(), sealing_key.kind());
    WrapPlace { owner, wrap, sealing_key, key_kind, created_ms, provider }
}

/// A wrap without the fields that depend on its key.
fn wrap_without_key(place: &WrapPlace<'_>, key: &SealingKey) -> Wrap {
    Wrap {
        format: u32::from(FORMAT),
        wrap_id: place.wrap.to_bytes(),
        vault_id: place.owner.vault.to_bytes(),
        cluster_id: place.owner.cluster.to_bytes(),
        sealing_key_id: place.sealing_key.to_bytes(),
        key_kind: place.key_kind as i32,
        provider_kind: place.provider.0.as_str().to_owned(),
        provider_name: place.provider.1.to_owned(),
        created_ms: place.created_ms,
        commitment: Bytes::copy_from_slice(&place.commitment(key)),
        ..Wrap::default()
    }
}

fn sealed(id: WrapId, wrap: Wrap) -> SealedWrap {
    let bytes = encode_wrap(&wrap);
    let reference = WrapRef {
        wrap_id: wrap.wrap_id.clone(),
        provider_kind: wrap.provider_kind.clone(),
        provider_name: wrap.provider_name.clone(),
        key_id: wrap.key_id.clone(),
        sha256: Bytes::copy_from_slice(&sha256(&bytes)),
        condemned_ms: 0,
        copies: 0,
    };
    SealedWrap { id, wrap, bytes, reference }
}
