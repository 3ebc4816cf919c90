//! Collects revisions into the next log object, and seals it into the spool.

use super::events::Revision;
use super::{Incident, Log, Sealed};
use crate::etcd::continuity::HistoryEnd;
use crate::etcd::leases::KnownLeases;
use crate::report::metrics::gauge;
use holdfast_kube::deletions::Watch;
use holdfast_kube::key_ids::is_sensitive;

use holdfast_vault::chain::ChainError;
use holdfast_vault::format::LogRecords;
use holdfast_vault::log::{LogWriter, STAND_IN_TTL_SECONDS};
use holdfast_vault::proto::{LeaseList, LogGap, LogLease, LogObject};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use tokio::time::Instant;

/// An object with this many bytes of records is sealed early.
const OBJECT_BYTES: u64 = 4 << 20;

/// Above this number, leases are asked for again instead of being remembered.
const KNOWN_LEASES: usize = 200_000;

/// The writer of one epoch, with the object that it is filling.
pub(super) struct Recorder<'a> {
    pub(super) log: &'a Log<'a>,
    pub(super) writer: LogWriter,
    pub(super) object: LogObject,
    /// The end of the history that has been recorded so far.
    pub(super) end: HistoryEnd,
    /// The known leases. The watch and the lists add to them, and each list removes the ended ones.
    pub(super) leases: Rc<RefCell<KnownLeases>>,
    /// The leases that the object's records name, each with its first revision.
    pub(super) used_leases: BTreeMap<i64, i64>,
    /// The leases that the object's records name after its last deletion.
    pub(super) current_leases: BTreeSet<i64>,
    /// The revision at which each lease was last named again after a deletion. An older list may
    /// know another grant of the same id.
    reused_leases: BTreeMap<i64, i64>,
    /// When the object got its first revision.
    pub(super) unsealed_since: Option<Instant>,
    pub(super) sealed_at: Instant,
    records: LogRecords,
    last_time_ms: i64,

    /// A list that waits until the watch has reached its revision.
    lease_list: Option<LeaseList>,
    /// The ids and TTLs of the last list, which need not be stored again.
    listed_ttls: Option<Vec<(i64, i64)>>,
    /// The last revision that was sealed with an unanswered lease, until a later list answers.
    unanswered_through: Option<i64>,
    sensitive_prefixes: Vec<Vec<u8>>,
    deletions: Option<Watch>,
}

/// An empty log object that continues `before`, whose history has this `end`.
fn following(before: &LogObject, end: &HistoryEnd) -> LogObject {
    LogObject {
        after_revision: end.revision,
        after_record_digest: end.digest(),
        complete_ms: before.complete_ms,
        served_revision: before.served_revision,
        unbroken_after: before.unbroken_after,
        compact_revision: before.compact_revision,
        late_through: before.late_through,
        late_since_ms: before.late_since_ms,

        ..LogObject::default()
    }
}

impl<'a> Recorder<'a> {
    pub(super) fn new(
        log: &'a Log<'a>,
        mut writer: LogWriter,
        start: &LogObject,
        end: HistoryEnd,
    ) -> Recorder<'a> {
        writer.continue_clock(start);
        let many = log.context.config.hooks.as_ref().and_then(|hooks| hooks.deletions);
        Recorder {
            log,
            writer,
            object: following(start, &end),
            end,
            leases: Rc::default(),
            used_leases: BTreeMap::new(),
            current_leases: BTreeSet::new(),
            reused_leases: BTreeMap::new(),
            unsealed_since: None,
            sealed_at: Instant::now(),
            records: LogRecords::default(),
            last_time_ms: 0,

            lease_list: None,
            listed_ttls: None,
            unanswered_through: None,
            sensitive_prefixes: log.context.config.vault.sensitive_prefixes(),
            deletions: many.map(|many| Watch::new(many as usize)),
        }
    }

    /// The last revision that has been recorded.
    pub(super) fn through(&self) -> i64 {
        self.end.revision
    }

    pub(super) fn has_news(&self) -> bool {
        self.unsealed_since.is_some()
    }

    pub(super) fn is_full(&self) -> bool {
        self.records.bytes() >= OBJECT_BYTES
    }

    /// Adds the next revision.
    pub(super) fn add(&mut self, revision: &Revision, now_ms: i64) {
        assert_eq!(revision.main, self.through() + 1, "revisions are contiguous");

        revision.for_each_record(|record, content, is_mark| {
            self.records.push(
                record,
                content.key,
                is_sensitive(content.key, content.value, &self.sensitive_prefixes),
            );
            let written = (!record.tombstone).then_some(content.value);
            if let Some(text) =
                self.deletions.as_mut().and_then(|it| it.observe(content.key, written, now_ms))
            {
                tracing::info!(revision = revision.main, text, "Objects were deleted.");
                drop(self.log.context.shared.deletions.0.send(text));
            }
            if is_mark {
                self.end.add(record);
            }
            if content.lease != 0 {
                let first = *self.used_leases.entry(content.lease).or_insert(revision.main);
                if self.current_leases.insert(content.lease) && first < revision.main {
                    self.reused_leases.insert(content.lease, revision.main);
                }
            } else if record.tombstone {
                self.current_leases.clear();
            }
        });

        self.object.time_deltas_ms.push(now_ms - std::mem::replace(&mut self.last_time_ms, now_ms));
        self.unsealed_since.get_or_insert_with(Instant::now);
    }

    /// Records that the revisions up to this one are received some unknown time after etcd served
    /// them.
    pub(super) fn late_through(&mut self, revision: i64) {
        if self.object.late_through <= self.through() && self.through() < revision {
            self.object.late_since_ms = self.object.complete_ms;
        }
        self.object.late_through = self.object.late_through.max(revision);
    }

    /// Takes a list of all leases. It is stored if it has changed, or if it has a TTL that the log
    /// lacks. The first list of an epoch may have TTLs that the epoch before lacks.
    pub(super) fn add_leases(&mut self, list: LeaseList) {
        let is_listed = |id: &i64| list.leases.binary_search_by_key(id, |lease| lease.id).is_ok();
        self.leases.borrow_mut().retain(|id, _| self.used_leases.contains_key(id) || is_listed(id));
        let ttls = Vec::from_iter(list.leases.iter().map(|lease| (lease.id, lease.ttl_seconds)));
        // One of the leases is that of the election.
        let may_answer_earlier_epoch = self.listed_ttls.is_none() && ttls.len() > 1;
        let answers = self.unanswered_through.take_if(|through| *through <= list.from_revision);
        if answers.is_some() || may_answer_earlier_epoch {
            self.unsealed_since.get_or_insert_with(Instant::now);
        } else if self.listed_ttls.as_ref() == Some(&ttls) {
            return;
        }
        self.listed_ttls = Some(ttls);
        self.lease_list = Some(list);
    }

    /// Gives up the revisions up to `last`, and records that. Everything before is sealed.
    pub(super) fn skip_to(&mut self, last: i64, reason: String) -> Result<(), ChainError> {
        assert!(!self.has_news(), "a gap lies between objects");
        let after_revision = self.through();
        let text = format!(
            "revisions {} to {last} are missing in the revision log: {reason}",
            after_revision + 1
        );
        let gap = Some(LogGap { after_revision, before_revision: last + 1, reason });
        self.end.skip_to(last);
        self.object = LogObject { gap, unbroken_after: last, ..following(&self.object, &self.end) };
        self.log.report(Incident::until(last, text));
        self.seal()
    }

    /// Seals the object into the spool and begins the next.
    pub(super) fn seal(&mut self) -> Result<(), ChainError> {
        let (through, Log { context, access, spool, .. }) = (self.through(), self.log);
        self.object.served_revision = self.object.served_revision.max(through);
        let known = |(id, revision): (&i64, &i64)| {
            let unanswered = LogLease {
                id: *id,
                ttl_seconds: STAND_IN_TTL_SECONDS,
                is_unanswered: true,
                ..LogLease::default()
            };
            let lease = self.leases.borrow().get(id).copied();
            let lease =
                lease.filter(|it| it.ttl_seconds > 0 || !it.is_unanswered).unwrap_or(unanswered);
            (lease.ttl_seconds > 0).then_some(LogLease { revision: *revision, ..lease })
        };
        let used_leases =
            Vec::from_iter(self.used_leases.iter().chain(&self.reused_leases).filter_map(known));
        if used_leases.iter().any(|lease| lease.is_unanswered) {
            self.unanswered_through = Some(through);
        }
        let lease_list = self.lease_list.take_if(|list| list.to_revision <= through);
        let message = LogObject {
            used_leases,
            lease_list,
            last_record_digest: self.end.digest(),
            etcd_cluster_id: self.end.cluster_id,
            ..self.object.clone()
        };
        let sealed =
            self.writer.seal(message, &self.records, context.config.vault.compression_level)?;
        (self.object, self.records) = (following(&self.object, &self.end), LogRecords::default());
        (self.last_time_ms, self.unsealed_since, self.sealed_at) = (0, None, Instant::now());
        self.used_leases.clear();
        self.reused_leases.clear();
        self.current_leases.clear();
        if self.leases.borrow().len() > KNOWN_LEASES {
            self.leases.borrow_mut().clear();
        }
        // After a gap the log restores nothing until a snapshot follows.
        let complete_ms = self.log.link.incident().map_or(self.object.complete_ms, |_| 0);
        let place = spool.push(sealed, complete_ms);
        context.metrics.log.spool_bytes.set(gauge(spool.bytes()));
        self.log.link.sealed.send_replace(Some(Sealed {
            place,
            complete_ms,
            through,
            unbroken_after: self.object.unbroken_after,
            access: access.clone(),
            spool: spool.clone(),
        }));
        Ok(())
    }
}
