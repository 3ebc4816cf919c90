//! Taking a snapshot: compare, upload, check that it is the same cluster, write the body, commit.
//!
//! Nothing is committed before all records were compared and the source was accepted. The base is
//! always the head. If another writer commits first, the backup ends if that snapshot is as new as
//! ours; it keeps its uploads if the live set is unchanged; else it reads its source again. Uploads
//! that are not used become orphans and do no harm.

mod commit;
mod differences;
mod loss;
mod types;
mod walking;

pub use types::{IfSuspect, Outcome, SnapshotOptions, Summary};
pub(super) use walking::compute;

use super::build::{BuildSettings, SegmentBuilders};
use super::history::{self, BaseFacts, HistoryMatch, SourceFacts};
use super::source::Source;
use super::uploads::{Uploaded, recheck};
use super::walk::{BaseSegment, Finding, Mode, Rev, Walk, WalkResult};
use super::{SnapshotError, base, body, contested};
use crate::chain::access::AccessError;
use crate::chain::writer::WriterKeys;
use crate::chain::{Chain, ChainError, Operation};
use crate::format::{ObjectId, TagKey, TimelineId};
use crate::proto::{Facts, ObjectRef, SegmentRef, Timeline};
use commit::{assemble, commit};
use holdfast_policies::history::{Admission, Doubts, Evidence, admit};
use std::collections::BTreeMap;
use walking::{Task, run};

/// The result of one comparison. It can be committed as long as the live set is unchanged.
struct Prepared {
    segments: Vec<SegmentRef>,
    added: Vec<ObjectRef>,
    removed: Vec<ObjectId>,
    buckets: body::Buckets,
    contested: Vec<crate::proto::Contested>,
    facts: Facts,
    walk: WalkResult,
    uploaded: Vec<Uploaded>,
    segment_bytes: u64,
    copied_bytes: u64,
}

/// Takes a snapshot of `source` and commits it after the head of `chain`.
pub async fn take(
    chain: &mut Chain,
    keys: &WriterKeys,
    mut source: Box<dyn Source>,
    options: &SnapshotOptions,
) -> Result<Outcome, SnapshotError> {
    let access = chain.access().clone();
    let operation = Operation::begin(access.clock().boot_ms());
    chain.refresh().await?;
    let started = chain.state().number();
    let timeline_before = options.if_timeline.clone().unwrap_or_else(|| timeline_id(chain));
    for _ in 0..=options.repeats {
        if let Some(outcome) = covered(chain, started, &source.facts(), options) {
            return Ok(outcome);
        }
        if timeline_id(chain) != timeline_before {
            let reason = "another writer began a new timeline during this backup".to_owned();
            return Ok(Outcome::Late { reason });
        }
        let base = base::Base::load(chain).await?;
        let timeline = new_timeline(chain, options);
        let result = prepare(chain, &base, keys, source, options).await?;
        source = result.1;
        let mut prepared = match result.0 {
            Ok(prepared) => prepared,
            Err(outcome) => return Ok(outcome),
        };
        if let Some(verdicts) = &options.verdicts {
            contested::record(&mut prepared.contested, verdicts);
        } else if !prepared.contested.is_empty() {
            let stored = contested::versions(&access, &prepared.segments, &prepared.contested);
            return stored.await.map(Outcome::Contested);
        }
        // If another commit leaves the live set unchanged (a prune, a pin), only the body is
        // written again.
        while base.is_of(chain) {
            if let Some(outcome) = covered(chain, started, &prepared.facts, options) {
                return Ok(outcome);
            }
            // Rarely false here: a prune retires a data key only if it is a week old and no object
            // uses it.
            if !keys.is_usable(chain) {
                return Err(SnapshotError::DataKeyRetired);
            }
            recheck(&access, &prepared.uploaded).await?;
            keys.recheck(chain).await?;
            let claim = options.claim.as_ref();
            if let Some(summary) =
                commit(chain, keys, &mut prepared, &timeline, claim, operation).await?
            {
                return Ok(Outcome::Committed(Box::new(summary)));
            }
        }
        // A source of differences is refused in the next attempt, because the newest snapshot is
        // another one.
        source.rewind()?;
    }
    Err(SnapshotError::LostRaces { times: options.repeats + 1 })
}

/// The outcome if a snapshot that was committed after `started` is at least as new as the source;
/// `None` for a new timeline.
fn covered(
    chain: &Chain,
    started: u64,
    facts: &Facts,
    options: &SnapshotOptions,
) -> Option<Outcome> {
    let latest = chain.catalogue().latest().filter(|latest| latest.number > started)?;
    let same =
        chain.head().timeline.as_ref().is_some_and(|now| now.timeline_id == latest.timeline_id);
    let newer = latest.raft_index >= facts.raft_index && latest.revision >= facts.revision;
    (options.new_timeline.is_none() && same && newer)
        .then_some(Outcome::Covered { number: latest.number })
}

fn timeline_id(chain: &Chain) -> bytes::Bytes {
    chain.head().timeline.as_ref().map(|timeline| timeline.timeline_id.clone()).unwrap_or_default()
}

fn new_timeline(chain: &Chain, options: &SnapshotOptions) -> Option<Timeline> {
    let reason = options.new_timeline.clone()?;
    let access = chain.access();
    let id = TimelineId::random(&mut **access.entropy());
    let parent = chain.head().timeline.as_ref().map(|timeline| timeline.timeline_id.clone());
    Some(Timeline {
        timeline_id: id.to_bytes(),
        parent_id: parent.unwrap_or_default(),
        fork_revision: 0,
        since_number: 0,
        reason,
        is_confirmed: options.is_confirmed,
    })
}

type PrepareResult = (Result<Prepared, Outcome>, Box<dyn Source>);

/// Compares and uploads, and decides whether the source is accepted. Returns the source too.
async fn prepare(
    chain: &Chain,
    base: &base::Base,
    keys: &WriterKeys,
    source: Box<dyn Source>,
    options: &SnapshotOptions,
) -> Result<PrepareResult, SnapshotError> {
    let access = chain.access().clone();
    let index = access.current_index_key().ok_or(ChainError::ReadOnly)?;
    let mut facts = source.facts();
    let mode = match &options.new_timeline {
        Some(_) => Mode::NewTimeline,
        None => Mode::Same {
            compact_revision: facts.compact_revision,
            base_revision: base.revision().unwrap_or(-1),
        },
    };
    let merge = base.merge_plan(facts.source_bytes);
    let target = options.target_bytes.unwrap_or(merge.target_bytes);
    let tag_key = TagKey::from_bytes(&chain.head().tag_key).ok_or_else(|| SnapshotError::Base {
        detail: "the chain's tag key doesn't have 32 bytes".to_owned(),
    })?;
    let mut segments = base.segments(&merge, options.new_timeline.is_some());
    let differences = source.differences();
    if let Some(differences) = &differences {
        differences::mark_named(&mut segments, base, differences)?;
    }
    let group_ends = group_ends(&segments);
    let mut walk = Walk::new(segments, mode).with_tag_key(tag_key.clone());
    if let Some(differences) = &differences {
        walk = walk.with_totals(differences.totals);
    }
    if let Some(body) = base.lost() {
        walk.lose_base(body);
    }
    let settings = BuildSettings {
        segment: options.segment,
        inline: options.inline,
        target_bytes: target,
        tag_key,
        group_ends,
    };
    let builders = SegmentBuilders::new(access.clone(), keys.data().clone(), index, settings);
    let task = Task::new(walk, source, builders);
    let (mut task, uploaded) = run(&access, base, task, options).await?;
    let Some(walk) = task.walk.take() else {
        return Err(SnapshotError::Base {
            detail: "the state of the comparison is missing".to_owned(),
        });
    };
    let mut result = walk.finish();
    let mut source = task.source;
    if let Some(outcome) = refusal(base, &facts, &result, options) {
        return Ok((Err(outcome), source));
    }
    if let Some(differences) = &differences {
        differences::check_totals(&differences.totals, &result)?;
    }
    add_counts(&mut facts, &result);
    let entries = chain.catalogue().entries();
    let is_new_timeline = options.new_timeline.is_some();
    facts.set_whole_snapshot(loss::whole_snapshot(entries, base.facts(), &facts, is_new_timeline));
    let mut buckets;
    (buckets, source) = body::read_buckets(&access, keys, source, base, options).await?;
    result.findings.extend(buckets.lost.iter().copied().map(Finding::Lost));
    source.finish(&result, &mut facts)?;
    let done = task.builders.done();
    let mut prepared = assemble(base, done, result, facts)?;
    prepared.uploaded = uploaded;
    prepared.uploaded.append(&mut buckets.uploaded);
    prepared.added.append(&mut buckets.added);
    prepared.removed.append(&mut buckets.removed);
    prepared.buckets = buckets;
    Ok((Ok(prepared), source))
}

/// The last revision of each group of segments that is copied forward.
fn group_ends(segments: &[BaseSegment]) -> BTreeMap<u32, Rev> {
    let mut ends = BTreeMap::new();
    for segment in segments {
        if let Some(group) = segment.copy_group {
            let end = ends.entry(group).or_insert(segment.range.1);
            *end = segment.range.1.max(*end);
        }
    }
    ends
}

/// The outcome if the source is not accepted, decided from all counts of the comparison.
fn refusal(
    base: &base::Base,
    facts: &Facts,
    result: &WalkResult,
    options: &SnapshotOptions,
) -> Option<Outcome> {
    if options.new_timeline.is_some() {
        return None;
    }
    let entry = base.entry()?;
    let base_facts = BaseFacts {
        revision: entry.revision,
        raft_index: entry.raft_index,
        raft_term: base.raft_term(),
        cluster_id: base.cluster_id(),
    };
    let known = options.known.is_none_or(|known| entry.number <= known);
    let source = SourceFacts {
        revision: facts.revision,
        compact_revision: facts.compact_revision,
        raft_index: facts.raft_index,
        raft_term: facts.raft_term,
        cluster_id: facts.etcd_cluster_id,
        linearizable: options.linearizable && known,
        ..result.counts
    };
    // The raft index of a snapshot from the log is too low to show that a member is behind.
    if base.facts().is_some_and(Facts::is_from_log)
        && facts.revision < entry.revision
        && !source.linearizable
    {
        let reason =
            format!("revision {} is below the last snapshot's {}", facts.revision, entry.revision);
        return Some(Outcome::Late { reason });
    }
    let evidence = Evidence { base: base_facts, source, ..Evidence::default() };
    let is_stopped = options.if_suspect == IfSuspect::Stop
        && admit(&evidence, Doubts::default()) == Admission::Suspect;
    match history::compare(&base_facts, &source) {
        HistoryMatch::Same if is_stopped && options.left_log.is_none() => {
            Some(Outcome::Suspect { number: entry.number, revision: entry.revision })
        }
        HistoryMatch::Same => {
            options.left_log.clone().map(|reason| Outcome::Diverged { fork: source.fork(), reason })
        }
        // A few raft entries less do not make a current member late if the log contradicts it.
        HistoryMatch::Late { reason } => Some(match options.left_log.clone() {
            Some(reason) if source.linearizable => {
                Outcome::Diverged { fork: source.fork(), reason }
            }
            _ => Outcome::Late { reason },
        }),
        HistoryMatch::Diverged { fork, reason } => Some(Outcome::Diverged { fork, reason }),
        HistoryMatch::Unrelated { reason } => Some(Outcome::Unrelated { reason }),
    }
}

fn add_counts(facts: &mut Facts, result: &WalkResult) {
    facts.record_count = result.record_count;
    facts.tombstone_count = result.tombstone_count;
    facts.live_bytes = result.live_bytes;
    facts.live_sha256 =
        result.live_sha256.map_or_else(Default::default, |hash| hash.to_vec().into());
    facts.disappearance_rule = "judged by C only".to_owned();
    for finding in result.findings.iter().take(20) {
        facts.alarms.push(format!("{finding:?}"));
    }
}

impl From<AccessError> for SnapshotError {
    fn from(error: AccessError) -> Self {
        SnapshotError::Chain(error.into())
    }
}
