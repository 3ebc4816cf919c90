//! Before the agent commits, it makes sure that the present key file alone opens the vault.
//!
//! A key file is followed only if it opens the vault by itself, as it does in a rotation. A file
//! that does not open it gets no data key, although the agent could still write with the keys in
//! its memory.

use super::Context;
use crate::report::hooks;
use crate::vaults::{self, OpenError};
use holdfast_policies::health::{Check, Observation, Stamp, Subject};
use holdfast_vault::Vault;
use holdfast_vault::format::SeedId;
use holdfast_vault::keys::{KeyName, Keyring};
use holdfast_vault::readable::KeyRepair;

impl Context {
    /// Writes the root and the wraps that the vault lacks.
    ///
    /// # Errors
    /// A new backup would not open with the key file.
    #[holdfast_vault::boxed(?Send)]
    pub(crate) async fn ensure_readable(&self, vault: &mut Vault) -> Result<KeyRepair, OpenError> {
        let is_first_in_file = self.check_key_file(vault)?;
        let held = self.hold_seeds(vault);
        let repair =
            vault.ensure_readable(&held).await.map_err(holdfast_vault::VaultError::from)?;
        let in_use = vault.head().seeds.iter().filter(|seed| !seed.wraps.is_empty());
        let in_use = Vec::from_iter(in_use.flat_map(|seed| SeedId::from_bytes(&seed.seed_id)));
        // A seed that another thread has added meanwhile may be newer than this head.
        let is_new = |id: &SeedId| held.data(id).is_none() && held.index(id).is_none();
        self.shared.lock().seeds.retain(|id| in_use.contains(id) || is_new(id));
        if let Some(key) = self.note_first_key(&repair, is_first_in_file) {
            let text = format!(
                "the first key is now {key}, and opens the vault from now on. If nobody has \
                 planned a key rotation, check who has changed the key file or the KMS"
            );
            tracing::warn!(data_keys = repair.wrapped, "New key: {text}.");
            hooks::report_new_key(&self.config, &self.shared, &text);
        } else if repair.wrapped > 0 {
            tracing::info!(data_keys = repair.wrapped, "Added missing wrapped keys.");
        }
        Ok(repair)
    }

    /// Remembers the first key, and gives it if the hooks are to be told of it. That is also so if
    /// the vault knew it before: from a rewrap, or as an earlier first key.
    fn note_first_key<'r>(&self, repair: &'r KeyRepair, is_current: bool) -> Option<&'r KeyName> {
        let Some(key) = repair.first_key.as_ref().filter(|_| is_current) else {
            return repair.new_first_key.as_ref();
        };
        let subject = Subject::Named("first key".to_owned());
        let noted = Observation {
            text: key.to_string(),
            ..Observation::passed(Check::Upkeep, subject, Stamp::default())
        };
        let state = &mut self.shared.lock().state;
        let is_new = match state.observed.iter().find(|seen| seen.is_same_check(&noted)) {
            Some(known) => known.text != noted.text,
            None => repair.new_first_key.is_some(),
        };
        // An empty list shows that the state file was lost, until it is filled from the vault.
        if is_new || !state.observed.is_empty() {
            state.observe([noted]);
        }
        is_new.then_some(key)
    }

    /// Keeps a vault's open seeds for all threads, and gives all that the process holds. If the
    /// store loses their wraps, these are the only copies.
    pub(crate) fn hold_seeds(&self, vault: &Vault) -> Keyring {
        let held = &mut self.shared.lock().seeds;
        held.extend_from(&vault.access().keyring());
        held.clone()
    }

    /// Fails if the key file no longer has the key under which `vault` wraps its seeds. `true`:
    /// that key is still the first.
    fn check_key_file(&self, vault: &Vault) -> Result<bool, OpenError> {
        let files = vaults::key_files(&self.config.vault);
        let used = vault.access().providers().first_name();
        let names = files.providers(&self.connect)?.names();
        if let Some(position) = names.iter().position(|name| *name == used) {
            return Ok(position == 0);
        }
        Err(OpenError::Keys {
            path: files.encryption_config.unwrap_or_default(),
            reason: format!(
                "the key file was changed, and none of its keys has opened the vault since, so a \
                 new backup could not be read with it. Put {used} back into the file. To rotate \
                 keys, keep the old key below the new one until `holdfast vault keys` calls it \
                 not needed"
            ),
        })
    }
}
