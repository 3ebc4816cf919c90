//! Two processes work on one vault. One of them commits while the other is taking a snapshot, or
//! after the other has read the chain.

use crate::support::{
    Etcd, Hook, get, hook, memory, names, options, over, put, read_inline, small, small_snapshot,
};
use holdfast_vault::chain::ChainError;
use holdfast_vault::proto::{Claim, Facts, SealingKeyKind};
use holdfast_vault::snapshot::{
    Outcome, SnapshotOptions, Source, SourceBucket, SourceError, SourceRecord, WalkResult,
};
use holdfast_vault::vault::Vault;

/// A member that is behind, or an agent that another one overtook, must not begin a new timeline.
#[tokio::test]
async fn a_commit_of_another_writer_does_not_cause_a_new_timeline() {
    let inner = memory();
    let mut one = Vault::init(over(inner.clone()), options(1)).await.unwrap();
    let mut two = Vault::open(over(inner.clone()), options(2)).await.unwrap();
    let mut etcd = Etcd::filled(10, 300);
    small_snapshot(&mut one, &etcd).await;
    two.refresh().await.unwrap();
    // The second agent asks the cluster and reads the records. Then the first one reads and
    // commits.
    let streamed = etcd.clone();
    (0..30).for_each(|_| etcd.put("k3", 300));
    small_snapshot(&mut one, &etcd).await;
    let linearizable = SnapshotOptions { linearizable: true, ..small() };
    let outcome = two.snapshot(streamed.source(), &linearizable).await.unwrap();
    assert!(matches!(outcome, Outcome::Covered { .. } | Outcome::Late { .. }), "{outcome:?}");
    // The same state again, after the newer snapshot was known: now it is another history.
    let outcome = two.snapshot(streamed.source(), &linearizable).await.unwrap();
    assert!(matches!(outcome, Outcome::Diverged { .. }), "{outcome:?}");
    let long_ago = SnapshotOptions { known: Some(2), ..linearizable };
    let outcome = two.snapshot(streamed.source(), &long_ago).await.unwrap();
    assert!(matches!(outcome, Outcome::Late { .. }), "{outcome:?}");
}

#[tokio::test]
async fn of_two_seeds_only_one_claims_the_vault() {
    let (inner, etcd) = (memory(), Etcd::filled(10, 300));
    let mut one = Vault::init(over(inner.clone()), options(1)).await.unwrap();
    let mut two = Vault::open(over(inner.clone()), options(2)).await.unwrap();
    let claim = |name: &str| Claim { installation: name.into(), ..Claim::default() };
    let [first, second] = ["one", "two"].map(|name| SnapshotOptions {
        new_timeline: Some(name.into()),
        if_timeline: one.head().timeline.clone().map(|timeline| timeline.timeline_id),
        claim: Some(claim(name)),
        ..small()
    });
    one.snapshot(etcd.source(), &first).await.unwrap();
    let outcome = two.snapshot(etcd.source(), &second).await.unwrap();
    assert!(matches!(outcome, Outcome::Late { .. }), "{outcome:?}");
    assert!(!two.update_claim(&claim("two")).await.unwrap());
    small_snapshot(&mut one, &etcd).await;
    assert_eq!(one.head().claim, Some(claim("one")));
}

/// A source that runs something after all records were compared.
struct Hooked(Box<dyn Source>, Option<Hook>);

impl Source for Hooked {
    fn rewind(&mut self) -> Result<(), SourceError> {
        self.0.rewind()
    }
    fn facts(&self) -> Facts {
        self.0.facts()
    }
    fn next_record(&mut self) -> Result<Option<SourceRecord<'_>>, SourceError> {
        self.0.next_record()
    }
    fn next_bucket(&mut self) -> Result<Option<SourceBucket>, SourceError> {
        self.0.next_bucket()
    }
    fn next_entry(&mut self) -> Result<Option<(&[u8], &[u8])>, SourceError> {
        self.0.next_entry()
    }
    fn finish(&mut self, walk: &WalkResult, facts: &mut Facts) -> Result<(), SourceError> {
        if let Some(hook) = self.1.take() {
            hook();
        }
        self.0.finish(walk, facts)
    }
}

/// While one agent takes a snapshot, another begins a new timeline with exactly the same objects.
#[tokio::test]
async fn a_backup_is_not_committed_to_a_timeline_begun_meanwhile() {
    let inner = memory();
    let mut vault = Vault::init(over(inner.clone()), options(1)).await.unwrap();
    let etcd = Etcd::filled(10, 300);
    small_snapshot(&mut vault, &etcd).await;
    let idle = Etcd { raft_index: etcd.raft_index + 500, ..etcd.clone() };
    let restored = Etcd { raft_index: 4, raft_term: 1, ..etcd.clone() };
    let store = inner.clone();
    let begin = hook(move || async move {
        let mut other = Vault::open(over(store), options(2)).await.unwrap();
        let reason = Some("restored".to_owned());
        let fork = SnapshotOptions { linearizable: true, new_timeline: reason, ..small() };
        let outcome = other.snapshot(restored.source(), &fork).await.unwrap();
        assert!(matches!(outcome, Outcome::Committed(_)), "{outcome:?}");
    });
    let source = Box::new(Hooked(idle.source(), Some(begin)));
    let outcome = vault.snapshot(source, &small()).await.unwrap();
    // The backup belongs to the old timeline, so it commits nothing.
    let snapshots = vault.snapshots();
    let (ours, theirs) = (&snapshots[0], snapshots.last().unwrap());
    assert_eq!(snapshots.len(), 2, "{outcome:?}");
    assert_ne!(ours.timeline_id, theirs.timeline_id);
    assert_eq!(theirs.raft_index, 4);
}

/// The head was replaced by another commit with the same number. Looking only whether it exists
/// would not show that.
#[tokio::test]
async fn a_replaced_head_is_an_error() {
    let inner = memory();
    let mut vault = Vault::init(over(inner.clone()), options(1)).await.unwrap();
    let mut etcd = Etcd::filled(5, 300);
    let before = memory();
    for name in names(&inner, "").await {
        put(&before, &name, get(&inner, &name).await).await;
    }
    let number = small_snapshot(&mut vault, &etcd).await.number;
    // A copy that was rolled back, and to which another agent has committed.
    let mut other = Vault::open(over(before.clone()), options(2)).await.unwrap();
    etcd.put("other", 100);
    assert_eq!(small_snapshot(&mut other, &etcd).await.number, number);
    let head = vault.access().names().commit(0, number);
    put(&inner, &head, get(&before, &head).await).await;
    let error = vault.refresh().await.unwrap_err();
    assert!(matches!(error, ChainError::Replaced { .. }), "{error}");
}

/// After a rotation, running agents must use the new index key, and so must all writers after
/// them.
#[tokio::test]
async fn running_agents_use_a_rotated_index_key() {
    let inner = memory();
    let mut agent = Vault::init(over(inner.clone()), options(1)).await.unwrap();
    let mut etcd = Etcd::filled(10, 300);
    small_snapshot(&mut agent, &etcd).await;
    let mut operator = Vault::open(over(inner.clone()), options(2)).await.unwrap();
    for _ in 0..3 {
        operator.rotate_index_key().await.unwrap();
        etcd.put("later", 100);
        let by_agent = small_snapshot(&mut agent, &etcd).await;
        etcd.put("later", 100);
        let mut late = Vault::open(over(inner.clone()), options(etcd.raft_index)).await.unwrap();
        let behind = small_snapshot(&mut late, &etcd).await;
        operator.refresh().await.unwrap();
        let kind = i32::from(SealingKeyKind::Index);
        let sealing_keys = operator.head().sealing_keys.iter().filter(|key| key.kind == kind);
        let newest = sealing_keys.max_by_key(|key| key.created_ms).unwrap();
        for number in [by_agent.number, behind.number] {
            let objects = operator.chain().state().objects().values();
            let mut fresh = objects.filter(|stored| stored.added == number);
            assert!(fresh.all(|stored| stored.object.index_key_id == newest.id));
            read_inline(&mut agent, by_agent.number).await.unwrap();
        }
    }
}
