//! Before the agent commits, it makes sure that the present key file alone opens the vault.
//!
//! A key file is followed only if it opens the vault by itself, as it does in a rotation. A file
//! that does not open it gets no data key, although the agent could still write with the keys in
//! its memory.

use super::VaultOwner;
use crate::report::hooks::{self, Event};
use crate::vaults::{self, KeyFileDigest, OpenError};
use holdfast_policies::health::{Check, Observation, Stamp, Subject};
use holdfast_vault::Vault;
use holdfast_vault::chain::ChainError;
use holdfast_vault::format::SealingKeyId;
use holdfast_vault::keys::{KeyName, ProviderKind};
use holdfast_vault::readable::KeyRepair;
use std::time::Duration;

impl VaultOwner {
    /// Writes the root and the wraps that the vault lacks.
    ///
    /// # Errors
    /// A new backup would not open with the key file.
    pub(crate) async fn ensure_readable(&self, vault: &mut Vault) -> Result<KeyRepair, OpenError> {
        self.check_kms_of_key_file(vault)?;
        self.repair_keys(vault).await
    }

    /// Keeps a daemon able to write while the KMS is down, also one on standby. Agents that start
    /// together publish their keys within seconds, so the first pauses are short. Never ends.
    pub(crate) async fn prepare_for_kms_outages(&self) {
        let (mut commits, mut pause) = (self.commits(), Duration::from_millis(500));
        loop {
            if let Some(mut vault) = self.last_read() {
                pause = self.config.timings.findings_poll.min(pause * 2);
                let prepared = vault.prepare_for_kms_outage().await;
                self.adopt(&vault);
                self.shared
                    .note_kms(matches!(&prepared, Err(ChainError::Keys(error)) if error.is_kms()));
                // The agent's record publishes the spare keys.
                self.shared.changed.notify_one();
                match prepared {
                    Ok(()) => tracing::debug!("Opened and wrapped data keys in advance."),
                    Err(error) => tracing::debug!(%error, "Cannot prepare for a KMS outage."),
                }
            }
            let _ = tokio::time::timeout(pause, commits.changed()).await;
        }
    }

    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn repair_keys(&self, vault: &mut Vault) -> Result<KeyRepair, OpenError> {
        let is_first_in_file = self.check_key_file(vault)?;
        self.adopt(vault);
        let held = self.held().data_keys.clone();
        let repair = vault.ensure_readable(&held).await?;
        self.shared.note_kms(repair.kms_failure.is_some());
        let in_use =
            vault.head().sealing_keys.iter().filter(|sealing_key| !sealing_key.wraps.is_empty());
        let in_use = Vec::from_iter(
            in_use.flat_map(|sealing_key| SealingKeyId::from_bytes(&sealing_key.id)),
        );
        // A key that another thread has added meanwhile may be newer than this head.
        let is_new = |id: &SealingKeyId| held.data(id).is_none() && held.index(id).is_none();
        self.held().data_keys.retain(|id| in_use.contains(id) || is_new(id));
        if let Some(key) = self.note_first_key(&repair, is_first_in_file) {
            let text = format!(
                "the first key is now {key}, and opens the vault from now on. If nobody has \
                 planned a key rotation, check who has changed the key file or the KMS"
            );
            tracing::warn!(data_keys = repair.wrapped, "New key: {text}.");
            hooks::report_event(&self.config, &self.shared, Event::Key, &text);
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

    /// Fails if a changed key file has not opened the vault, and only the name of a KMS says that
    /// it has the same key.
    fn check_kms_of_key_file(&self, vault: &Vault) -> Result<(), OpenError> {
        let present = KeyFileDigest::of(&self.config.vault);
        if vault.access().providers().first_name().kind != ProviderKind::Kms
            || self.held().opening.as_ref().is_some_and(|opening| opening.key_file == present)
        {
            return Ok(());
        }
        let path = self.config.vault.encryption_config.clone().unwrap_or_default();
        let reason = "the key file was changed, and none of its keys has opened the vault since. \
                      Check the endpoint of its KMS, and that the plugin runs"
            .to_owned();
        Err(OpenError::Keys { path, reason })
    }

    /// Fails if the key file no longer has the key under which `vault` wraps its data keys.
    /// `true`: that key is still the first.
    fn check_key_file(&self, vault: &Vault) -> Result<bool, OpenError> {
        let files = vaults::key_files(&self.config.vault);
        let used = vault.access().providers().first_name();
        let names = files.providers(&self.env.kms)?.names();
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
