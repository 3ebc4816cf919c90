//! Turns the result of a comparison into a new head: list of segments, body, commit.
//!
//! The body names the head that it follows. If another writer commits first, only orphans remain.

use super::Prepared;
use super::types::Summary;
use crate::chain::draft::Draft;
use crate::chain::state::object_id;
use crate::chain::writer::WriterKeys;
use crate::chain::{Chain, CommitOutcome, Operation};
use crate::data::snapshot::walk::{Finding, Target, WalkResult};
use crate::data::snapshot::{SnapshotError, base, body, rev};
use crate::format::remarks::with_skew;
use crate::proto::action::Kind;
use crate::proto::segment_ref::Class;
use crate::proto::{
    Action, CatalogueEntry, Claim, Facts, HighWater, ObjectKind, ObjectRef, SegmentRef, Timeline,
};
use holdfast_policies::clocks::Clocks;

/// The new list of segments: those of the base that still have live records, and the new ones.
pub(super) fn assemble(
    base: &base::Base,
    done: Vec<(Target, SegmentRef)>,
    walk: WalkResult,
    facts: Facts,
) -> Result<Prepared, SnapshotError> {
    let (mut segments, mut removed) = base.after(&walk)?;
    let mut added = Vec::new();
    let (mut segment_bytes, mut copied_bytes) = (0, 0);
    let mut contested_id = None;
    for (_, segment) in done {
        let object = segment.object.clone().unwrap_or_default();
        segment_bytes += object.size_bytes;
        match segment.class() {
            Class::Copied => copied_bytes += object.size_bytes,
            Class::Contested => contested_id = Some(object.object_id.clone()),
            _ => {}
        }
        added.push(object);
        segments.push(segment);
    }
    segments.sort_by_key(|segment| rev(segment.first.as_ref()));
    removed.sort();
    let contested = body::contested(&walk, contested_id.as_ref());
    let (buckets, uploaded) = (body::Buckets::default(), Vec::new());
    Ok(Prepared {
        segments,
        added,
        removed,
        buckets,
        contested,
        facts,
        walk,
        uploaded,
        segment_bytes,
        copied_bytes,
    })
}

/// The catalogue entry, except for number, time and uploaded bytes.
fn entry(prepared: &Prepared, body: &ObjectRef, timeline_id: bytes::Bytes) -> CatalogueEntry {
    let facts = &prepared.facts;
    CatalogueEntry {
        body_id: body.object_id.clone(),
        body_size_bytes: body.size_bytes,
        body_sha256: body.sha256.clone(),
        timeline_id,
        revision: facts.revision,
        compact_revision: facts.compact_revision,
        taken_ms: facts.taken_ms,
        record_count: facts.record_count,
        live_bytes: facts.live_bytes,
        raft_index: facts.raft_index,
        contested: !prepared.contested.is_empty() || !prepared.walk.exact,
        source_version: facts.server_version.clone(),
        ..CatalogueEntry::default()
    }
}

/// Stores the body and commits. `None`: another writer committed first.
pub(super) async fn commit(
    chain: &mut Chain,
    keys: &WriterKeys,
    prepared: &mut Prepared,
    timeline: &Option<Timeline>,
    claim: Option<&Claim>,
    operation: Operation,
) -> Result<Option<Summary>, SnapshotError> {
    let access = chain.access().clone();
    let timeline = timeline.clone().or_else(|| chain.head().timeline.clone()).unwrap_or_default();
    let message = crate::proto::Body {
        vault_id: access.vault().to_bytes(),
        cluster_id: access.cluster().to_bytes(),
        timeline_id: timeline.timeline_id.clone(),
        base_number: chain.state().number(),
        base_sha256: chain.state().sha256().to_vec().into(),
        segments: prepared.segments.clone(),
        buckets: prepared.buckets.spilled.clone(),
        facts: Some(prepared.facts.clone()),
        contested: prepared.contested.clone(),
    };
    let body = body::store(&access, keys, message, &prepared.buckets.small).await?;
    let body_id = object_id(&body).map_err(|detail| SnapshotError::Base { detail })?;
    let name = access.names().object(ObjectKind::Body, body_id);
    // The store's clock: the time stamp of the body that was just written.
    let store_ms = access.store().head(&name).await?.modified_ms;
    let clocks = Clocks { own_ms: access.clock().now_ms(), store_ms: Some(store_ms) };
    let spills = prepared.added.iter().filter(|object| object.kind() == ObjectKind::Spill);
    let spilled: u64 = spills.map(|object| object.size_bytes).sum();
    let uploaded_bytes = prepared.segment_bytes + spilled + body.size_bytes;
    let entry = entry(prepared, &body, timeline.timeline_id.clone());
    let source_version = with_skew(&entry.source_version, clocks);
    let entry = CatalogueEntry { uploaded_bytes, source_version, ..entry };
    let facts = &prepared.facts;
    let mut draft = Draft::of(Kind::Snapshot, 0, "");
    draft.added = prepared.added.clone();
    draft.added.push(body);
    draft.removed = prepared.removed.clone();
    for finding in &prepared.walk.findings {
        if let Finding::Lost(id) = finding {
            let (kind, reason) = (Kind::GivenUp.into(), id.to_string());
            draft.actions.push(Action { kind, snapshot: 0, reason });
        }
    }
    // If the head lists the data key, its entry there is kept: a rewrap may have changed its wraps.
    if !chain.head().sealing_keys.iter().any(|key| key.id == keys.sealing_key().id) {
        draft.sealing_keys = vec![keys.sealing_key().clone()];
    }
    let (revision, time_ms) = (facts.revision, access.clock().now_ms());
    draft.high_water = Some(HighWater { revision, raft_index: facts.raft_index, time_ms });
    draft.catalogue.insert = Some(entry.clone());
    draft.source = Some(Facts::default().with_cluster_of(facts));
    if chain.head().timeline.as_ref() != Some(&timeline) {
        let fork = prepared.walk.counts.fork();
        draft.timeline = Some(Timeline { fork_revision: fork, ..timeline });
    }
    // A claim ends with the first snapshot of another cluster.
    let claim = claim.or(chain.head().claim.as_ref());
    draft.claim =
        Some(claim.filter(|claim| claim.etcd_cluster_id == facts.etcd_cluster_id).cloned());
    match chain.commit(&draft, operation, store_ms).await? {
        CommitOutcome::Won(number) => {
            keys.mark_committed();
            // If the answer came late, a prune may have forgotten the snapshot already.
            let current = chain.catalogue().get(number).cloned();
            let entry = current.unwrap_or(CatalogueEntry { number, ..entry });
            Ok(Some(Summary {
                number,
                entry,
                findings: prepared.walk.findings.clone(),
                counts: prepared.walk.counts,
                uploaded_bytes,
                copied_bytes: prepared.copied_bytes,
                uploaded: prepared.uploaded.clone(),
                segments: prepared.segments.len(),
                clocks,
            }))
        }
        CommitOutcome::Lost => Ok(None),
    }
}
