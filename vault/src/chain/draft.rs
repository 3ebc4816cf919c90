//! The changes that a commit makes, collected before its number and predecessor are known, and the
//! function that builds the commit from them.
//!
//! Only this file copies from commit to commit what must never get lost: vault, cluster, tag key,
//! sealing keys, recovery key, timeline, stores, holds, pins and high-water mark.

use super::catalogue::{Catalogue, CatalogueEdit};
use super::rules;
use super::state::State;
use crate::format::{ObjectId, WriterId};
use crate::proto::{
    Action, AgentPolicy, CatalogueEntry, Claim, Commit, HighWater, Hold, LedgerRef, NodeIndex,
    ObjectRef, Pin, RevisionLog, SealingKey, Timeline,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The changes that a commit makes. Everything else stays as in the head.
#[derive(Debug, Clone, Default)]
pub struct Draft {
    /// What was done and why, for people and audits.
    pub actions: Vec<Action>,
    /// Objects that enter the live set.
    pub added: Vec<ObjectRef>,
    /// Objects that leave the live set.
    pub removed: Vec<ObjectId>,
    /// Objects to condemn.
    pub condemned: Vec<ObjectId>,
    /// Condemned objects that were deleted.
    pub swept: Vec<ObjectId>,
    /// Changes to the catalogue. The number and time of a new entry are set when the commit is
    /// built.
    pub catalogue: CatalogueEdit,
    /// Sealing keys to add or to replace, by id.
    pub sealing_keys: Vec<SealingKey>,
    /// Sealing keys to drop, by id.
    pub dropped_keys: Vec<Bytes>,
    /// A new timeline.
    pub timeline: Option<Timeline>,
    /// A high-water mark; the commit gets the higher of this and the head's.
    pub high_water: Option<HighWater>,
    /// All pins after this commit; `None`: as in the head.
    pub pins: Option<Vec<Pin>>,
    /// All holds after this commit; `None`: as in the head.
    pub holds: Option<Vec<Hold>>,
    /// The public half of another recovery key; `None`: as in the head.
    pub recovery_public: Option<Bytes>,
    /// The agent's retention policy; `None`: as in the head.
    pub agent_policy: Option<AgentPolicy>,
    /// The revision log after this commit; `None`: as in the head.
    pub revision_log: Option<RevisionLog>,
    /// The files of nodes after this commit; `None`: as in the head.
    pub node_files: Option<NodeIndex>,
    /// Whether the log is packed from this commit on. Nothing ends that.
    pub begins_packs: bool,
    /// The claim after this commit, if any; `None`: as in the head.
    pub claim: Option<Option<Claim>>,
    /// The cluster that a new snapshot is of; `None`: as in the head.
    pub source: Option<crate::proto::Facts>,
    /// The new floor; 0: as in the head.
    pub floor: u64,
    /// The epoch with which this writer takes over.
    pub new_epoch: Option<u64>,
}

/// The writer and time of one attempt to commit.
#[derive(Debug, Clone, Copy)]
pub struct Attempt {
    /// The writer.
    pub writer: WriterId,
    /// Random for each attempt; also the commit object's id.
    pub id: ObjectId,
    /// This machine's clock.
    pub now_ms: i64,
    /// The store's clock; 0: unknown.
    pub store_ms: i64,
}

impl Draft {
    /// A draft with one action.
    pub fn of(kind: crate::proto::action::Kind, snapshot: u64, reason: &str) -> Draft {
        let action = Action { kind: kind.into(), snapshot, reason: reason.to_owned() };
        Draft { actions: vec![action], ..Draft::default() }
    }

    /// Builds the commit after `state`'s head. `catalogue` is the catalogue after the edit, with
    /// all pages stored; `ledger` is set if a newer one than the head's was written.
    pub fn build(
        &self,
        state: &State,
        catalogue: &Catalogue,
        ledger: Option<LedgerRef>,
        attempt: &Attempt,
    ) -> Commit {
        let head = state.head();
        let number = head.number + 1;
        let bytes = |ids: &[ObjectId]| ids.iter().map(ObjectId::to_bytes).collect();
        let timeline =
            self.timeline.clone().map(|timeline| Timeline { since_number: number, ..timeline });
        let earlier_timelines = earlier_timelines(head, timeline.is_some(), catalogue);
        Commit {
            number,
            previous_sha256: Bytes::copy_from_slice(state.sha256()),
            era_parent: None,
            writer_id: attempt.writer.to_bytes(),
            attempt_id: attempt.id.to_bytes(),
            epoch: self.new_epoch.unwrap_or(head.epoch),
            timeline: timeline.or_else(|| head.timeline.clone()),
            earlier_timelines,
            time_ms: rules::commit_time_ms(attempt.now_ms, attempt.store_ms, Some(head)),
            store_time_ms: attempt.store_ms,
            floor: self.floor.max(head.floor),
            actions: self.actions.clone(),
            added: self.added.clone(),
            removed: bytes(&self.removed),
            condemned: bytes(&self.condemned),
            swept: bytes(&self.swept),
            sealing_keys: self.sealing_keys(&head.sealing_keys),
            high_water: higher(head.high_water, self.high_water),
            catalogue: catalogue.newest().to_vec(),
            pages: catalogue.references(),
            ledger: ledger.or_else(|| head.ledger.clone()),
            holds: self.holds.clone().unwrap_or_else(|| head.holds.clone()),
            pins: self.pins.clone().unwrap_or_else(|| head.pins.clone()),
            recovery_public: self
                .recovery_public
                .clone()
                .unwrap_or_else(|| head.recovery_public.clone()),
            agent_policy: self.agent_policy.clone().or_else(|| head.agent_policy.clone()),
            revision_log: self
                .revision_log
                .as_ref()
                .or(head.revision_log.as_ref())
                .filter(|log| !log.epochs.is_empty())
                .cloned(),
            node_files: self.node_files.clone().or_else(|| head.node_files.clone()),
            packs_log: head.packs_log || self.begins_packs,
            claim: self.claim.clone().unwrap_or_else(|| head.claim.clone()),
            source: self.source.clone().or_else(|| head.source.clone()),
            ..head.clone()
        }
    }

    /// The catalogue edit with the number and the time that the commit after `state` will have.
    pub(crate) fn numbered_edit(&self, state: &State, now_ms: i64, store_ms: i64) -> CatalogueEdit {
        let mut edit = self.catalogue.clone();
        if let Some(entry) = edit.insert.take() {
            let number = state.number() + 1;
            let time_ms = rules::commit_time_ms(now_ms, store_ms, Some(state.head()));
            edit.insert = Some(CatalogueEntry { number, time_ms, ..entry });
        }
        edit
    }

    fn sealing_keys(&self, old: &[SealingKey]) -> Vec<SealingKey> {
        let mut sealing_keys: BTreeMap<Bytes, SealingKey> =
            old.iter().map(|key| (key.id.clone(), key.clone())).collect();
        for key in &self.sealing_keys {
            sealing_keys.insert(key.id.clone(), key.clone());
        }
        for id in &self.dropped_keys {
            sealing_keys.remove(id);
        }
        let mut sealing_keys: Vec<SealingKey> = sealing_keys.into_values().collect();
        sealing_keys.sort_by(|a, b| (a.created_ms, &a.id).cmp(&(b.created_ms, &b.id)));
        sealing_keys
    }
}

/// The earlier timelines that a snapshot in `catalogue` belongs to, and their parents.
fn earlier_timelines(head: &Commit, new: bool, catalogue: &Catalogue) -> Vec<Timeline> {
    let mut earlier = head.earlier_timelines.clone();
    if let Some(left) = head.timeline.as_ref().filter(|_| new) {
        earlier.push(left.clone());
    }
    let mut wanted: BTreeSet<Bytes> =
        catalogue.entries().map(|entry| entry.timeline_id.clone()).collect();
    let children = earlier.iter().chain(&head.timeline);
    let parents: Vec<Bytes> = children
        .filter(|timeline| wanted.contains(&timeline.timeline_id))
        .map(|timeline| timeline.parent_id.clone())
        .collect();
    wanted.extend(parents);
    earlier.retain(|timeline| wanted.contains(&timeline.timeline_id));
    earlier
}

fn higher(a: Option<HighWater>, b: Option<HighWater>) -> Option<HighWater> {
    match (a, b) {
        (Some(a), Some(b)) => Some(if b.revision >= a.revision { b } else { a }),
        (a, b) => a.or(b),
    }
}
