//! What fills etcd, and what is written most. It is read from a backup, so it costs etcd nothing.

mod space;
mod tally;

pub use space::Space;
pub use tally::{Row, Tally};

use holdfast_policies::outcome::{Caveat, Kind, Noted};
use std::ops::RangeInclusive;
use std::sync::Arc;

use futures::StreamExt;
use holdfast_vault::care::{Report, Sample};
use holdfast_vault::chain::Chain;
use holdfast_vault::log::Writes;
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::restorable::{Restorable, Span};
use holdfast_vault::snapshot::view::SnapshotView;
use holdfast_vault::status;
use serde::Serialize;

use crate::read::browse::{BrowseError, decode, scan};
use crate::read::point::Points;
use crate::read::select::Selected;
use crate::support::origin::Origin;
use crate::support::text;

/// The answer for one state.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Usage {
    /// The state's revision.
    pub revision: i64,
    /// Its time.
    pub time_ms: i64,
    /// Writes count from this time; `None`: a snapshot file has no times.
    pub since_ms: Option<i64>,
    /// The live keys.
    pub keys: u64,
    /// Only deleting keys frees these.
    pub live_bytes: u64,
    /// A compaction frees these.
    pub history_bytes: u64,
    /// A defragmentation frees about these.
    pub free_bytes: Option<u64>,
    /// The database's file, as it was last measured.
    pub file_bytes: Option<u64>,
    /// The quota.
    pub quota_bytes: Option<u64>,
    /// Resources and prefixes, the largest first.
    pub resources: Vec<Row>,
    /// The resources of each namespace, the largest first.
    pub namespaces: Vec<Row>,
    /// The keys with the most writes first.
    pub busiest_keys: Vec<Row>,
    /// The texts of the caveats.
    pub notes: Vec<String>,
    /// The caveats of the figures, until they are handed on.
    #[serde(skip)]
    limits: Vec<Caveat>,
    /// The sizes that the agents have measured.
    pub samples: Vec<Sample>,
}

impl Usage {
    /// Reads the `newest` state of `points`, and the writes in the `window_ms` before its end.
    #[holdfast_vault::boxed(?Send)]
    pub async fn read(
        chain: &Chain,
        points: &Points<'_>,
        newest: Noted<Selected>,
        window_ms: i64,
        mut tally: Tally,
    ) -> Result<Noted<Usage>, BrowseError> {
        let mut noted = Noted::new(());
        let newest = &noted.take(newest);
        let entry = chain.catalogue().get(newest.number).cloned().unwrap_or_default();
        let end = points.restorable.recovery_point();
        let time_ms = end.map_or(entry.moment_ms(), |end| end.time_ms);
        let mut usage = Usage {
            revision: newest.revision(entry.revision),
            time_ms,
            since_ms: (Origin::of(chain) == Origin::Vault)
                .then(|| time_ms.saturating_sub(window_ms)),

            ..Usage::default()
        };
        let untimed = usage.count_logged(chain, &points.restorable, &entry, &mut tally).await?;
        let tally = scan(chain, newest, tally, move |tally, record, is_deletion| {
            if untimed.iter().any(|range| range.contains(&record.mod_revision)) {
                tally.add_write(record);
            }
            tally.add(record, is_deletion)
        });
        let tally = tally.await?;
        let logged = newest.log.as_ref().and_then(|tail| tail.compact_revision);
        usage.history_bytes = tally.space.history_bytes(logged.unwrap_or(entry.compact_revision));
        usage.live_bytes = tally.space.live_bytes();
        usage.measure_file(chain, &entry, &tally.space).await?;
        (usage.resources, usage.namespaces) = (tally.resources(), tally.namespaces());
        usage.keys = usage.resources.iter().map(|row| row.keys).sum();
        usage.busiest_keys = tally.into_busiest();
        let noted = noted.with(std::mem::take(&mut usage.limits));
        usage.notes = noted.caveats().iter().map(|caveat| caveat.text().to_owned()).collect();
        Ok(noted.map(|()| usage))
    }

    /// Keeps so many rows of each table.
    pub fn truncate(&mut self, rows: usize) {
        for table in [&mut self.resources, &mut self.namespaces, &mut self.busiest_keys] {
            table.truncate(rows);
            table.shrink_to_fit();
        }
    }

    /// The parts of the database: name, size and remedy.
    pub fn parts(&self) -> [[String; 3]; 4] {
        let size = |bytes: Option<u64>| bytes.map_or_else(|| "not known".to_owned(), text::bytes);
        let keys = text::count(self.keys, "key");
        [
            ("Live data", Some(self.live_bytes), &*format!("{keys}; only deleting keys frees it")),
            ("History", Some(self.history_bytes), "old versions; a compaction frees it"),
            ("Free pages", self.free_bytes, "a defragmentation frees them"),
            ("File", self.file_bytes, &format!("the quota is {}", size(self.quota_bytes))),
        ]
        .map(|(name, bytes, remedy)| [name.to_owned(), size(bytes), remedy.to_owned()])
    }

    /// Counts the writes that the log has. Gives the revisions that only the snapshot can tell of.
    async fn count_logged(
        &mut self,
        chain: &Chain,
        restorable: &Restorable,
        newest: &CatalogueEntry,
        tally: &mut Tally,
    ) -> Result<Vec<RangeInclusive<i64>>, BrowseError> {
        let since_ms = self.since_ms.unwrap_or(i64::MIN);
        let is_own = |entry: &CatalogueEntry| entry.timeline_id == newest.timeline_id;
        let older = chain.catalogue().entries().filter(|one| one.moment_ms() < since_ms);
        let mut first = older.filter(|one| is_own(one)).map(|one| one.revision + 1).max();
        let (mut through, mut untimed) = (self.revision, Vec::new());
        for span in restorable.spans.iter().rev().filter(|span| is_own(&span.base)) {
            untimed.push(span.end().revision + 1..=through);
            self.count_span(restorable, span, through, tally).await?;
            through = through.min(span.base.revision);
            if span.base.moment_ms() < since_ms {
                first = Some(through + 1);
                break;
            }
        }
        untimed.push(first.unwrap_or(newest.compact_revision.max(1) + 1)..=through);
        untimed.retain(|range| !range.is_empty());
        if let Some((last, first)) = untimed.first().zip(untimed.last()) {
            let text = format!(
                "between revisions {} and {}, some writes are known only from a snapshot: they \
                 count whatever their time, unless etcd has compacted them",
                first.start(),
                last.end()
            );
            self.limits.push(Caveat::new(Kind::UsageEstimated, text));
        }
        Ok(untimed)
    }

    async fn count_span(
        &mut self,
        restorable: &Restorable,
        span: &Span,
        through: i64,
        tally: &mut Tally,
    ) -> Result<(), BrowseError> {
        let since_ms = self.since_ms.unwrap_or(i64::MIN);
        let percent = if span.base.moment_ms() < since_ms { 0 } else { 100 };
        let mut objects = restorable.log.backward(&span.route, Arc::new(|_| Writes::All), percent);
        while let Some(object) = objects.next().await {
            let (log, records) = match object {
                Err(error) if error.is_lost_or_unavailable() => {
                    let text = format!("some writes are not counted: {error}");
                    self.limits.push(Caveat::new(Kind::LogHole, text));
                    break;
                }
                object => object?,
            };
            let older = log.times().take_while(|(_, time_ms)| *time_ms < since_ms).last();
            let wanted = older.map_or(0, |(revision, _)| revision + 1)..=through;
            for record in records.iter().filter(|record| wanted.contains(&record.revision.0)) {
                tally.add_write(&decode(record.revision.0, &record.value)?);
            }
            if older.is_some() || log.message.sealed_ms < since_ms {
                break;
            }
        }
        Ok(())
    }

    /// Takes the file's size from the agent's last sample, or from the snapshot's stream. A size
    /// that cannot hold the records is outdated.
    async fn measure_file(
        &mut self,
        chain: &Chain,
        entry: &CatalogueEntry,
        space: &Space,
    ) -> Result<(), BrowseError> {
        let view = SnapshotView::open(chain, entry.number).await?;
        let (facts, status) = (view.facts(), status::read(chain.access()).await);
        self.samples = status.ok().as_ref().and_then(Report::of).unwrap_or_default().samples;
        let sample = self.samples.last().copied().unwrap_or_default();
        let streamed = (facts.source_bytes > 0).then_some((entry.moment_ms(), facts.source_bytes));
        let (time_ms, file) = streamed.unwrap_or_default().max((sample.time_ms, sample.file_bytes));
        let records = self.live_bytes + self.history_bytes;
        let pages = u128::from(space.packed_bytes()) * u128::from(records);
        let pages = u64::try_from(pages / u128::from(space.total_bytes().max(1)));
        self.file_bytes = (file > records).then_some(file);
        self.free_bytes = self.file_bytes.map(|file| file.saturating_sub(pages.unwrap_or(file)));
        let quotas = [sample.quota_bytes, facts.quota_bytes.max(0).unsigned_abs()];
        self.quota_bytes = quotas.into_iter().find(|quota| *quota > 0);
        if self.file_bytes.is_some() && self.since_ms.is_some() {
            let text = format!("the file was measured at {}", text::time(time_ms));
            self.limits.push(Caveat::new(Kind::UsageEstimated, text));
        }
        Ok(())
    }
}
