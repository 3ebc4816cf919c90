//! Checks what all snapshots depend on: the root, the wraps, the commits.

use super::Checker;
use crate::chain::ChainError;
use crate::chain::access::{AccessError, WRAP_LIMIT, sha256};
use crate::format::{MAX_COMMIT_BYTES, ROOT_NAME, decode_root};
use crate::open::root::ROOT_LIMIT;
use crate::proto::{SealingKey, SealingKeyKind, WrapRef};
use crate::store::StoreError;

impl Checker<'_> {
    pub(super) async fn root(&mut self) -> Result<(), ChainError> {
        let all = self.all();
        let Some(bytes) = self.read(ROOT_NAME, ROOT_LIMIT, &all).await? else { return Ok(()) };
        match decode_root(&bytes) {
            Err(error) => self.add_finding(ROOT_NAME, error.to_string(), all),
            Ok((_, identity)) if Some(&identity) != self.vault.head().identity.as_ref() => {
                self.add_finding(
                    ROOT_NAME,
                    "it differs from the sealed copy in the chain".to_owned(),
                    all,
                );
            }
            Ok(_) => {}
        }
        Ok(())
    }

    /// Wraps are few and everything depends on them, so their bytes are read at every level.
    pub(super) async fn wraps(&mut self) -> Result<(), ChainError> {
        for key in self.vault.head().sealing_keys.clone() {
            let (mut sound, mut needing) = (false, self.all());
            if key.kind() == SealingKeyKind::Data {
                let objects = self.vault.chain().state().objects().values();
                let sealed: Vec<_> =
                    objects.filter(|one| one.object.data_key_id == key.id).collect();
                needing.retain(|number| sealed.iter().any(|one| one.is_needed_by(*number)));
            }
            for wrap in &key.wraps {
                sound |= self.wrap(&key, wrap, &needing).await?;
            }
            let access = self.vault.access().clone();
            if !sound && access.is_key_lost(&key).await {
                self.lost_sealing_keys.insert(key.id.clone());
            }
        }
        Ok(())
    }

    /// Checks both copies of a wrap and returns whether one is sound. In that case the loss of the
    /// other affects no snapshot.
    async fn wrap(
        &mut self,
        key: &SealingKey,
        wrap: &WrapRef,
        needing: &[u64],
    ) -> Result<bool, ChainError> {
        let mut bad = Vec::new();
        let mut sound = None;
        for (name, copy) in self.vault.access().wrap_names(key, wrap).into_iter().zip(1..) {
            self.report.objects += 1;
            match self.vault.store().get(&name, WRAP_LIMIT).await {
                Ok(bytes) => {
                    self.report.read_bytes += bytes.len() as u64;
                    match sha256(&bytes)[..] == wrap.sha256[..] {
                        true => sound = Some(name),
                        false => bad
                            .push((name, "its SHA-256 does not match the recorded one".to_owned())),
                    }
                }
                // Vaults of early versions have one copy of each wrap, until a writer adds the
                // second.
                Err(StoreError::NotFound { .. }) if copy > wrap.copies.max(1) => {}
                Err(error) => match error.fault() {
                    Some(detail) => bad.push((name, detail)),
                    None => return Err(error.into()),
                },
            }
        }
        for (name, detail) in bad {
            match &sound {
                Some(other) => {
                    let mended =
                        "is sound, and the next prune or rewrap restores this copy from it";
                    self.add_finding(&name, format!("{detail}; {other} {mended}"), Vec::new());
                }
                None => self.add_finding(&name, detail, needing.to_vec()),
            }
        }
        Ok(sound.is_some())
    }

    /// Checks every commit from the floor on against the digest that its successor recorded. The
    /// head names all that a restore needs, so the loss of an older commit affects no snapshot.
    pub(super) async fn commits(&mut self) -> Result<(), ChainError> {
        let access = self.vault.access().clone();
        let head = self.vault.head().clone();
        let mut expected = Some(*self.vault.chain().state().sha256());
        for number in (head.floor..=head.number).rev() {
            let name = access.names().commit(head.era, number);
            let known = expected.take();
            let Some(bytes) = self.read(&name, MAX_COMMIT_BYTES, &[]).await? else { continue };
            match access.open_commit((head.era, number), &bytes).await {
                Err(AccessError::Format(error)) if error.is_damage() => {
                    self.add_finding(&name, error.to_string(), Vec::new());
                }
                Err(error @ (AccessError::NoWrap { .. } | AccessError::WrapsGone { .. })) => {
                    self.add_finding(&name, error.to_string(), Vec::new());
                }
                Err(error) => return Err(error.into()),
                Ok(opened) => {
                    if known.is_some_and(|known| known != opened.sha256) {
                        let detail = "the next commit recorded another SHA-256 for it".to_owned();
                        self.add_finding(&name, detail, Vec::new());
                    }
                    expected = opened.commit.previous_sha256[..].try_into().ok();
                }
            }
        }
        Ok(())
    }

    /// Adds what already prevented the chain from being read completely.
    pub(super) fn gaps(&mut self) {
        for gap in self.vault.chain().gaps().to_vec() {
            if !self.report.findings.iter().any(|finding| finding.object == gap.name) {
                let detail = format!(
                    "{}; until a backup bridges the gap, this chain can only be read",
                    gap.detail
                );
                self.add_finding(&gap.name, detail, Vec::new());
            }
        }
    }
}
