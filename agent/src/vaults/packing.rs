//! Tells the vault what it must know of etcd's records to pack them.

use crate::config::VaultConfig;
use holdfast_core::record::KeyValue;
use holdfast_kube::key_ids::is_sensitive;
use holdfast_vault::log::{Describe, PackOptions};

/// Options that pack all that is due at once.
pub fn options(config: Option<&VaultConfig>) -> PackOptions {
    let (sensitive_prefixes, zstd_level) = VaultConfig::compression(config);
    let describe: Box<Describe> = Box::new(move |value| match KeyValue::decode(value) {
        Ok(KeyValue { key, value, .. }) => (key, is_sensitive(key, value, &sensitive_prefixes)),
        Err(_) => (&[][..], true),
    });
    PackOptions { describe, zstd_level, wait_ms: 0 }
}
