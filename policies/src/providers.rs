//! Selects the configured key that wraps a sealing key, and the one that may open a wrap. The order
//! of keys works as in a Kubernetes EncryptionConfiguration.
//!
//! - The first configured key wraps new sealing keys. All configured keys are used for reading.
//! - A wrap names its provider's kind, name and key. Only that key is tried, wherever it is in the
//!   list. So the order can change, a migration works as in Kubernetes, and a store cannot make us
//!   use sealing keys that were wrapped with an old or stolen key.
//! - Unsealed keys are neither written nor read unless both conditions of [`Consents`] are met.

/// A configured key, or the key that a wrap names. `K` is the kind of provider. `M` distinguishes
/// keys with the same name, for example by a key id with a check value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key<'a, K, M> {
    /// The provider's kind.
    pub kind: K,
    /// The name of the local key or the plugin; empty for providers without one.
    pub name: &'a str,
    /// Identifies the key. In a configured key, `None` matches every wrap with this name, as for a
    /// KMS.
    pub mark: Option<M>,
}

/// The configured key that matches a wrap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyMatch {
    /// The key at this position of the list.
    Place(usize),
    /// No key matches. The one at this position has the same name, but is another key.
    OtherKey(usize),
    /// No configured key has this name.
    NotConfigured,
}

/// The two conditions for unsealed keys. Both have to be met.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Consents {
    /// The vault was created without sealing, according to its root and its chain.
    pub vault_unsealed: bool,
    /// The local configuration has `sealing: none`.
    pub sealing_none: bool,
}

impl Consents {
    /// Whether unsealed keys are allowed.
    pub fn allow_clear(self) -> bool {
        self.vault_unsealed && self.sealing_none
    }
}

/// Finds the configured key that opens a wrap, where `wanted` is the key that the wrap names. If it
/// is configured twice, the first one is returned.
pub fn match_key<K: PartialEq, M: PartialEq>(
    wanted: &Key<'_, K, M>,
    configured: &[Key<'_, K, M>],
) -> KeyMatch {
    let bears_the_name = |key: &Key<'_, K, M>| key.kind == wanted.kind && key.name == wanted.name;
    let is_it = |key: &Key<'_, K, M>| {
        bears_the_name(key) && (key.mark.is_none() || key.mark == wanted.mark)
    };
    if let Some(place) = configured.iter().position(is_it) {
        return KeyMatch::Place(place);
    }
    configured.iter().position(bears_the_name).map_or(KeyMatch::NotConfigured, KeyMatch::OtherKey)
}

/// Whether the first configured key would create the same wrap. `wanted` is the key that the wrap
/// names. A rewrap replaces all other wraps.
pub fn is_current<K: PartialEq, M: PartialEq>(
    wanted: &Key<'_, K, M>,
    first: &Key<'_, K, M>,
) -> bool {
    wanted == first
}

#[cfg(test)]
mod tests;
