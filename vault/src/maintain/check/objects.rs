//! Checks the objects that the chain lists, at the requested level.
//!
//! Bodies come first, because they describe how to open segments and spilled buckets. An object
//! whose sealing key is lost is reported without asking a provider for it.

use super::body::BodyEntry;
use super::stream::{PieceReader, is_large};
use super::{Checker, Level};
use crate::chain::ChainError;
use crate::chain::access::{AccessError, MESSAGE_LIMIT};
use crate::chain::state::StoredObject;
use crate::format::{
    FormatError, ObjectDescription, ObjectId, open_body, open_files, open_object, open_pack,
};
use crate::proto::{ObjectKind, ObjectRef};
use std::collections::BTreeSet;

impl Checker<'_> {
    pub(super) async fn objects(
        &mut self,
        chosen: &BTreeSet<u64>,
        all: bool,
    ) -> Result<(), ChainError> {
        let extant: Vec<_> = self
            .vault
            .chain()
            .state()
            .objects()
            .iter()
            .filter(|(_, extant)| extant.condemned.is_none())
            .map(|(id, extant)| (*id, extant.clone()))
            .collect();
        let needed = |extant: &StoredObject| -> Vec<u64> {
            let end = extant.removed.unwrap_or(u64::MAX);
            match extant.object.kind() {
                ObjectKind::Page | ObjectKind::Ledger => chosen.iter().copied().collect(),
                ObjectKind::Report | ObjectKind::Files | ObjectKind::Pack => Vec::new(),
                _ => chosen.range(extant.added..end).copied().collect(),
            }
        };
        // Bodies first: they describe how to open segments and spilled buckets.
        for bodies in [true, false] {
            for (id, extant) in &extant {
                let snapshots = needed(extant);
                let body = extant.object.kind() == ObjectKind::Body;
                if body == bodies && (all || !snapshots.is_empty()) {
                    self.object(*id, &extant.object, &snapshots).await?;
                }
            }
        }
        if self.vault.chain().gaps().is_empty() {
            return Ok(());
        }
        // With gaps in the chain, only the bodies list the remaining objects.
        for (id, snapshots) in std::mem::take(&mut self.needed_by) {
            let object = self.bodies.get(&id).and_then(BodyEntry::object).cloned();
            if let Some(object) = object {
                self.object(id, &object, &snapshots).await?;
            }
        }
        Ok(())
    }

    async fn object(
        &mut self,
        id: ObjectId,
        object: &ObjectRef,
        snapshots: &[u64],
    ) -> Result<(), ChainError> {
        let access = self.vault.access().clone();
        let name = access.names().object(object.kind(), id);
        if self.lost_sealing_keys.contains(&object.data_key_id)
            || self.lost_sealing_keys.contains(&object.index_key_id)
        {
            let detail =
                "all wrapped keys of one of its data keys are lost: it cannot be opened".to_owned();
            self.add_finding(&name, detail, snapshots.to_vec());
            return Ok(());
        }
        let deep = self.level == Level::L2 || object.kind() == ObjectKind::Body;
        if self.level == Level::L0 && !deep {
            self.report.objects += 1;
            match access.store().head(&name).await {
                Ok(info) if info.size_bytes == object.size_bytes => {
                    self.find_unavailable(vec![name], snapshots).await?;
                }
                Ok(info) => {
                    let detail =
                        format!("{} bytes instead of {}", info.size_bytes, object.size_bytes);
                    self.add_finding(&name, detail, snapshots.to_vec());
                }
                Err(error) => {
                    let Some(detail) = error.fault() else { return Err(error.into()) };
                    self.add_finding(&name, detail, snapshots.to_vec());
                }
            }
            return Ok(());
        }
        let opened = match self.level {
            Level::L2 => access.ensure_keys(object).await,
            _ => access.ensure_index_key(object).await,
        };
        match opened {
            Err(error @ AccessError::WrapsGone { .. }) => {
                self.add_finding(&name, error.to_string(), snapshots.to_vec());
                return Ok(());
            }
            Err(AccessError::Store(error)) if error.is_unavailable() => {
                self.add_finding(
                    &name,
                    format!("its key cannot be read: {error}"),
                    snapshots.to_vec(),
                );
                return Ok(());
            }
            opened => opened?,
        }
        let checked = if is_large(object.kind()) {
            self.check_pieces(&name, (id, object), snapshots).await?
        } else {
            let limit = object.size_bytes.min(MESSAGE_LIMIT);
            let Some(bytes) = self.read(&name, limit, snapshots).await? else { return Ok(()) };
            self.open(object, &bytes)
        };
        match checked {
            Ok(()) => Ok(()),
            Err(error) if error.is_damage() => {
                self.add_finding(&name, error.to_string(), snapshots.to_vec());
                Ok(())
            }
            Err(error) => Err(AccessError::from(error).into()),
        }
    }

    /// Checks a segment or a spilled bucket without reading it whole into memory.
    async fn check_pieces(
        &mut self,
        name: &str,
        (id, object): (ObjectId, &ObjectRef),
        snapshots: &[u64],
    ) -> Result<Result<(), FormatError>, ChainError> {
        let described = match self.bodies.get(&id) {
            Some(BodyEntry::Segment(segment)) => ObjectDescription::Segment(segment),
            Some(BodyEntry::Spill(bucket)) => ObjectDescription::Spill(bucket),
            // Only the body of a forgotten or damaged snapshot describes it.
            None => ObjectDescription::Not,
        };
        let deep = self.level == Level::L2;
        let access = self.vault.access();
        let checked = PieceReader { access, name, object, deep }.check(described).await;
        self.report.objects += 1;
        match checked {
            Ok(checked) => {
                self.report.read_bytes += object.size_bytes;
                Ok(checked)
            }
            Err(ChainError::Store(error)) => {
                let Some(detail) = error.fault() else { return Err(error.into()) };
                self.add_finding(name, detail, snapshots.to_vec());
                Ok(Ok(()))
            }
            Err(error) => Err(error),
        }
    }

    /// L1 for every kind: size and digest, and on a difference the damaged part. L2: all content.
    fn open(&mut self, object: &ObjectRef, bytes: &[u8]) -> Result<(), FormatError> {
        let access = self.vault.access();
        let keyring = access.keyring();
        let expected = access.expected(object.kind(), Some(object));
        if object.kind() == ObjectKind::Files && self.level == Level::L2 {
            return open_files(bytes, &expected, &keyring).map(drop);
        }
        if object.kind() == ObjectKind::Pack {
            let pack = open_pack(bytes, &expected, &keyring)?;
            return if self.level == Level::L2 {
                pack.records(bytes, &keyring).map(drop)
            } else {
                Ok(())
            };
        }
        if object.kind() != ObjectKind::Body {
            return open_object(bytes, &expected, &keyring).map(|_| ());
        }
        let opened = open_body(bytes, &expected, &keyring)?;
        if let Some(detail) = self.mismatch_with_chain(&opened.body, object) {
            let name = expected.name();
            return Err(FormatError::Exchanged { object: name, reason: detail.into() });
        }
        self.remember_objects(&opened.body);
        if self.level == Level::L2 {
            for bucket in opened.body.buckets.iter().filter(|bucket| bucket.spill.is_none()) {
                opened.bucket(bytes, bucket, &keyring)?;
            }
        }
        Ok(())
    }
}
