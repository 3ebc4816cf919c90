//! Finds out whether a source may have exactly the records of the newest snapshot, so that
//! comparing one digest is enough.
//!
//! A source at the same revision and compaction revision should have the same records. The digest
//! over all live records shows whether it does. This shortcut is not used if the snapshot differs
//! from its source, if some of its objects are damaged, or if segments are due to be copied
//! forward.

use super::base::Base;
use super::{Differences, LiveTotals, SnapshotError};
use crate::format::ObjectId;
use crate::proto::Facts;
use crate::proto::segment_ref::Class;
use crate::vault::Vault;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The newest snapshot, as a source with the same records describes it.
#[derive(Debug, Clone)]
pub struct SameSource {
    /// Differences without any record.
    pub differences: Differences,
    /// The facts about the snapshot's source.
    pub facts: Facts,
}

impl Vault {
    /// The facts of the newest snapshot; empty if there is none, or if its body is lost.
    pub async fn newest_facts(&self) -> Result<Facts, SnapshotError> {
        Ok(Base::load(self.chain()).await?.facts().cloned().unwrap_or_default())
    }

    /// The newest snapshot, if a source at this revision and compaction revision may have the same
    /// records. `damaged`: objects that are known to be lost or damaged.
    ///
    /// # Errors
    /// The store failed, or the chain contradicts itself.
    pub async fn same_source(
        &self,
        revision: i64,
        compact_revision: i64,
        damaged: &BTreeSet<ObjectId>,
    ) -> Result<Option<SameSource>, SnapshotError> {
        let latest = self.chain().catalogue().latest();
        let at = |entry: &crate::proto::CatalogueEntry| (entry.revision, entry.compact_revision);
        if latest.map(at) != Some((revision, compact_revision)) {
            return Ok(None);
        }
        Ok(same_source(&Base::load(self.chain()).await?, damaged))
    }
}

fn same_source(base: &Base, damaged: &BTreeSet<ObjectId>) -> Option<SameSource> {
    let (entry, facts) = (base.entry()?, base.facts()?);
    let named = base.segment_ids()?;
    let copies = !base.merge_plan(0).copy.is_empty();
    let contested = entry.contested || base.classes().any(|class| class == Class::Contested);
    if base.lost().is_some() || contested || copies || named.iter().any(|id| damaged.contains(id)) {
        return None;
    }
    let totals = LiveTotals {
        record_count: facts.record_count,
        tombstone_count: facts.tombstone_count,
        live_bytes: facts.live_bytes,
        live_sha256: Some(facts.live_sha256.as_ref().try_into().ok()?),
    };
    let differences = Differences { number: entry.number, named: Arc::new(named), totals };
    Some(SameSource { differences, facts: facts.clone() })
}
