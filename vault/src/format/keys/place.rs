//! The place of a wrap: the values that a sealing key's commitment and its encryption are bound to.
//!
//! ```text
//! place       vault id 16 | cluster id 16 | wrap id 16 | key id 16 | key kind u8 | created i64 |
//!             u32 length, provider kind | u32 length, provider name
//! commitment  HKDF-Expand-SHA256(sealing key, "holdfast/1/seed" ‖ place, 32)
//! associated data of a local wrap  "holdfast/1/wrap" ‖ place ‖ u32 length, key id
//! ```
//! Integers are little-endian. A wrap that was moved to another vault, cluster, sealing key or name
//! does not open.

use super::{ProviderKind, SealingKey};
use crate::format::seal::expand;
use crate::format::{ClusterId, SealingKeyId, VaultId, WrapId};
use crate::proto::SealingKeyKind;

/// The vault and cluster that a sealing key belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrapOwner {
    /// The vault.
    pub vault: VaultId,
    /// The cluster.
    pub cluster: ClusterId,
}

/// All values that a wrap is bound to, except the key id.
#[derive(Debug, Clone)]
pub(crate) struct WrapPlace<'a> {
    pub(crate) owner: WrapOwner,
    pub(crate) wrap: WrapId,
    pub(crate) sealing_key: SealingKeyId,
    pub(crate) key_kind: SealingKeyKind,
    pub(crate) created_ms: i64,
    pub(crate) provider: (ProviderKind, &'a str),
}

impl WrapPlace<'_> {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(160);
        out.extend_from_slice(self.owner.vault.as_bytes());
        out.extend_from_slice(self.owner.cluster.as_bytes());
        out.extend_from_slice(self.wrap.as_bytes());
        out.extend_from_slice(self.sealing_key.as_bytes());
        out.push(self.key_kind as u8);
        out.extend_from_slice(&self.created_ms.to_le_bytes());
        put_text(&mut out, self.provider.0.as_str());
        put_text(&mut out, self.provider.1);
        out
    }

    /// 32 bytes that only this sealing key in this place produces.
    pub(crate) fn commitment(&self, key: &SealingKey) -> [u8; 32] {
        *expand::<32>(key.secret(), &[b"holdfast/1/seed", &self.encode()])
    }

    /// The associated data for the encryption of a local wrap.
    pub(crate) fn associated_data(&self, key_id: &str) -> Vec<u8> {
        let mut out = b"holdfast/1/wrap".to_vec();
        out.extend_from_slice(&self.encode());
        put_text(&mut out, key_id);
        out
    }
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    let length = u32::try_from(text.len()).expect("names are far below 4 GiB");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(text.as_bytes());
}
