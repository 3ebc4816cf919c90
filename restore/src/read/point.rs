//! Selects a point in a cluster's history: a snapshot, and the part of the revision log after it.
//!
//! Without a log this is [`super::select`]. The log comes before a later snapshot that is cut back,
//! because it knows the leases of that moment. If a restore may give less than was asked for, or
//! than the vault holds, a warning says so.

mod deletion;

use holdfast_vault::Vault;
use holdfast_vault::chain::{Chain, Gap};
use holdfast_vault::log::{Log, LogTail, Obstacle, TimeDoubt, Until};
use holdfast_vault::proto::{CatalogueEntry, HighWater, LogEpoch};
use holdfast_vault::restorable::{Restorable, Scope, Span, open_newest_seeds};
use holdfast_vault::snapshot::{SnapshotError, SnapshotReader};

use crate::read::browse::BrowseError;
use crate::read::fetch::{self, select_in};
use crate::read::select::{SelectError, Selected, Selector};
use crate::support::note::Note;
pub use crate::support::note::WARNING;
use crate::support::origin::Origin;
use crate::support::text;

/// The requested point cannot be reached.
#[derive(Debug, thiserror::Error)]
pub enum PointError {
    /// No snapshot fits.
    #[error(transparent)]
    Select(#[from] SelectError),
    /// The log cannot be read.
    #[error("cannot read the revision log: {0}; `--snapshot latest` does without it")]
    Log(#[from] SnapshotError),
    /// A key's history cannot be read.
    #[error(transparent)]
    History(#[from] BrowseError),
    /// Neither a snapshot nor the log has the revision.
    #[error(
        "{snapshots}. From the snapshot before it, the revision log reaches revision {reached}: {}",
        obstacle.as_deref().unwrap_or("it ends there")
    )]
    Unreached {
        /// What the snapshots have.
        snapshots: SelectError,
        /// The last revision of the log below the requested one.
        reached: i64,
        /// Why it cannot be followed further, if it goes on.
        obstacle: Option<String>,
    },
    /// The vault knows no deletion of the key. It may be hidden for this reason.
    #[error("{}", not_deleted(Origin::Vault, .0.as_deref()))]
    NotDeleted(Option<String>),
    /// A snapshot file knows no deletion of the key. It may be hidden for this reason.
    #[error("{}", not_deleted(Origin::File, .0.as_deref()))]
    NotDeletedInFile(Option<String>),
    /// The state before a deletion cannot be restored.
    #[error("{what}, but {source}")]
    BeforeDeletion {
        /// The deletion.
        what: String,
        /// Why not.
        source: Box<PointError>,
    },
}

fn not_deleted(origin: Origin, obstacle: Option<&str>) -> String {
    let doubt = obstacle.map(|reason| format!(", but {reason}")).unwrap_or_default();
    format!("the {origin} holds no deletion of this key{doubt}; `holdfast log` lists its changes")
}

/// The points of a vault that can be selected.
#[derive(Debug)]
pub struct Points<'a> {
    chain: &'a Chain,
    /// What the vault holds.
    pub restorable: Restorable,
}

/// The state that `selector` names; `None`: the newest. Only a snapshot does without the log.
///
/// # Errors
/// See [`PointError`].
pub async fn select(chain: &Chain, selector: Option<Selector>) -> Result<Selected, PointError> {
    if let Some(Selector::Number(_) | Selector::Revision(_)) = selector {
        return select_known(chain, selector).await;
    }
    let (selected, lost) = futures::join!(select_known(chain, selector), chain.lost_head());
    let selected = selected?.with_lost_head(lost);
    let doubt = match selector {
        Some(Selector::Time(time_ms)) => clock_doubt(chain, &selected, time_ms).await,
        _ => None,
    };
    Ok(selected.with_warnings(Vec::from_iter(doubt)))
}

/// Warns if the choice for a time depends on a clock that disagreed with the store's: that of the
/// chosen snapshot, of the log after it, or of a later snapshot that the store's would have chosen.
async fn clock_doubt(chain: &Chain, selected: &Selected, time_ms: i64) -> Option<String> {
    let base = chain.catalogue().get(selected.number)?;
    let own = match chain.clock_skew(base).await {
        Ok(skew) => skew.map(|skew| (format!("snapshot {}", base.number), skew)),
        Err(error) => {
            return Some(format!("cannot check the clock of snapshot {}: {error}", base.number));
        }
    };
    // The epochs that have dated the chosen revisions, and the one after them.
    let epochs = chain.head().log_epochs().iter().rev();
    let epochs = epochs.filter(|epoch| {
        epoch.lineage_id == base.lineage_id
            && epoch.after_revision <= selected.revision(base.revision)
    });
    let first = epochs.clone().find(|epoch| epoch.after_revision < base.revision);
    let mut epochs = epochs.filter(|epoch| first.is_none_or(|first| first.epoch <= epoch.epoch));
    let of_log = epochs.find_map(LogEpoch::clock_skew).map(|skew| ("the log".to_owned(), skew));
    let of_later = chain.catalogue().entries().find_map(|entry| {
        let skew = entry.clock_skew().filter(|_| entry.number > base.number)?;
        let is_before = entry.moment_ms().saturating_sub(skew.ahead_ms) <= time_ms;
        is_before.then(|| (format!("snapshot {}", entry.number), skew))
    });
    let (what, skew) = own.or(of_log).or(of_later)?;
    let side = if skew.ahead_ms < 0 { "behind" } else { "ahead of" };
    Some(format!(
        "{what} was dated by a clock that was {} {side} the store's. Unless the store's was wrong, \
         this is not the state of the requested time; check the result, or choose by `--revision`",
        text::span(skew.ahead_ms.saturating_abs())
    ))
}

#[holdfast_vault::boxed]
async fn select_known(chain: &Chain, selector: Option<Selector>) -> Result<Selected, PointError> {
    match selector {
        Some(time @ Selector::Time(time_ms)) if chain.head().log_epochs().is_empty() => {
            let selected = select_in(chain, time)?;
            let known_ms =
                chain.catalogue().get(selected.number).map_or(0, CatalogueEntry::moment_ms);
            Ok(selected.with_warnings(Vec::from_iter(shortfall(known_ms, time_ms))))
        }
        Some(Selector::Revision(revision)) => {
            Points::find(chain).await?.at_revision(revision, None).await
        }
        _ if chain.head().log_epochs().is_empty() => {
            Ok(select_in(chain, selector.unwrap_or_default())?)
        }
        Some(snapshot @ (Selector::Latest | Selector::Number(_))) => {
            Ok(select_in(chain, snapshot)?)
        }
        None => Points::of_newest(chain).await?.newest().await,
        Some(Selector::Time(time_ms)) => Points::find(chain).await?.at_time(time_ms).await,
    }
}

/// Warns if a revision was taken from an earlier history, or if the last one has another of its
/// number.
fn with_history_warning(
    chain: &Chain,
    spans: &[Span],
    selected: Selected,
    revision: i64,
) -> Selected {
    if selected.is_from_earlier_history(chain) {
        return selected.with_warnings(vec![format!(
            "this is revision {revision} of an earlier history; the cluster's present one does not \
             give it"
        )]);
    }
    let own = chain.head().lineage.as_ref().filter(|it| revision > it.fork_revision);
    let ends = spans.iter().map(|it| (&it.base, it.route.through));
    let mut ends = ends.chain(chain.catalogue().entries().map(|it| (it, it.revision)));
    let other = ends.find(|(base, last)| {
        own.is_some_and(|own| base.lineage_id == own.parent_id)
            && (base.compact_revision..=*last).contains(&revision)
    });
    let warning = other.map(|(base, _)| {
        format!(
            "the history before the cluster's last restore has another revision {revision}; choose \
             that one with --time, or add --snapshot {}",
            base.number
        )
    });
    Selected { is_ambiguous: warning.is_some(), ..selected }.with_warnings(Vec::from_iter(warning))
}

/// Opens what was selected, with all records of the log.
///
/// # Errors
/// The snapshot cannot be read.
pub async fn open(vault: &mut Vault, selected: &Selected) -> Result<SnapshotReader, SnapshotError> {
    Ok(vault.reader(selected.number).await?.with_tail(selected.log.clone()))
}

/// The highest revision known to have been served, by the chain and by the log, and when the chain
/// last recorded one.
pub async fn high_water(chain: &Chain, selected: &Selected) -> HighWater {
    let last = match &selected.log {
        Some(tail) => tail.log().newest().await,
        None => async { Log::list_ends(chain).await?.newest().await }.await,
    };
    // A log that cannot be read must not prevent the restore of a snapshot.
    let last = last.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read the high-water mark of the revision log");
        None
    });
    let mut mark = chain.head().high_water.unwrap_or_default();
    if Origin::of(chain) == Origin::File {
        // The file was imported just now, but tells of the time when it was written.
        mark.time_ms = chain.catalogue().latest().map_or(mark.time_ms, |file| file.taken_ms);
    }
    HighWater {
        revision: last.map_or(0, |last| last.message.served_revision).max(mark.revision),
        ..mark
    }
}

impl<'a> Points<'a> {
    /// Finds out what the vault holds.
    ///
    /// # Errors
    /// The store cannot be read.
    #[holdfast_vault::boxed]
    pub async fn find(chain: &'a Chain) -> Result<Points<'a>, PointError> {
        let log = async { Ok(Log::list_ends(chain).await?.caching()) };
        let (found, ()) = futures::join!(
            Restorable::with_listing(chain, Scope::All, log),
            open_newest_seeds(chain)
        );
        Ok(Points { chain, restorable: found? })
    }

    /// Like [`Points::find`], if only the newest state will be selected.
    #[holdfast_vault::boxed]
    async fn of_newest(chain: &'a Chain) -> Result<Points<'a>, PointError> {
        let log = async { Ok(Log::list_ends_for_newest(chain).await?.caching()) };
        let found = Restorable::with_listing(chain, Scope::Newest, log);
        let (found, ()) = futures::join!(found, open_newest_seeds(chain));
        Ok(Points { chain, restorable: found? })
    }

    /// The newest state.
    ///
    /// # Errors
    /// See [`PointError`].
    #[holdfast_vault::boxed]
    pub async fn newest(&self) -> Result<Selected, PointError> {
        let latest = select_in(self.chain, Selector::Latest)?;
        let Some(span) = &self.restorable.newest else {
            return Ok(self.with_broken(latest, Until::End).await);
        };
        let (base, tail) = (&span.base, self.tail(&span.base, Until::End).await?);
        let Some(reason) = self.restorable.broken.get(&latest.number) else {
            return Ok(self.with_tail(latest, base, tail));
        };
        let mut selected = self.with_earlier(base, tail)?;
        selected.warn_of_loss(format!("snapshot {} is broken: {reason}", latest.number));
        Ok(selected)
    }

    /// The state that this snapshot and the log after it give.
    pub(super) async fn continue_from(
        &self,
        base: &CatalogueEntry,
        until: Until,
    ) -> Result<Selected, PointError> {
        self.with_earlier(base, self.tail(base, until).await?)
    }

    /// Whether `selected` is the newest state, and nothing hides a newer one.
    pub fn is_newest(&self, selected: &Selected) -> bool {
        let Restorable { newest: Some(span), problem: None, .. } = &self.restorable else {
            return false;
        };
        let through = selected.log.as_ref().map(|tail| tail.through).or(selected.trim_to);
        span.base.number == selected.number
            && span.route.through <= through.unwrap_or(span.base.revision)
    }

    /// The state at a revision, in the lineage of a snapshot.
    ///
    /// # Errors
    /// See [`PointError`].
    pub async fn in_history_of(
        &self,
        snapshot: Selector,
        revision: i64,
    ) -> Result<Selected, PointError> {
        let entry = self.chain.catalogue().get(select_in(self.chain, snapshot)?.number);
        self.at_revision(revision, Some(entry.map_or(&[][..], |it| &it.lineage_id))).await
    }

    /// The state at a revision, in the newest lineage that has it or in the `only` one.
    ///
    /// # Errors
    /// See [`PointError`].
    #[holdfast_vault::boxed]
    pub async fn at_revision(
        &self,
        revision: i64,
        only: Option<&[u8]>,
    ) -> Result<Selected, PointError> {
        let chain = self.chain;
        let entries = chain.catalogue().entries().rev();
        let entries = entries.filter(|entry| only.is_none_or(|only| entry.lineage_id == only));
        let (sound, broken): (Vec<_>, Vec<_>) =
            entries.partition(|entry| !self.restorable.broken.contains_key(&entry.number));
        let among = |entries: &[&CatalogueEntry]| {
            let candidates: Vec<_> = entries.iter().copied().map(fetch::candidate).collect();
            super::select::select_from(
                Origin::of(self.chain),
                &candidates,
                Selector::Revision(revision),
                chain.access().clock().now_ms(),
            )
        };
        let mut short: Option<LogTail> = None;
        let mut selected = None;
        for lineage in sound.chunk_by(|a, b| a.lineage_id == b.lineage_id) {
            let is_contained =
                lineage.iter().any(|entry| fetch::candidate(entry).contains(revision));
            if let Some(base) = lineage.iter().find(|entry| entry.revision <= revision)
                && base.revision < revision
                && !chain.head().log_epochs().is_empty()
                && !(is_contained
                    && chain.head().has_failed_audit(&base.lineage_id, base.revision, revision))
            {
                let tail = self.tail(base, Until::Revision(revision)).await?;
                // A snapshot that has the revision too takes the place of a damaged pack.
                if tail.through == revision
                    && (!is_contained
                        || tail.has_sound_packs().await.map_err(SnapshotError::from)?)
                {
                    selected = Some(self.with_earlier(base, tail)?);
                    break;
                }
                short.get_or_insert(tail);
            }
            if is_contained {
                break;
            }
        }
        // Opening a broken snapshot says best what is wrong with it.
        let contained = || match among(&sound) {
            Err(SelectError::Empty) => among(&broken),
            found => found.or_else(|error| among(&broken).map_err(|_| error)),
        };
        if selected.is_none()
            && contained().is_err()
            && let Some(base) = broken.iter().find(|entry| entry.revision < revision)
        {
            let base = select_in(chain, Selector::Number(base.number))?;
            selected = Some(self.with_broken(base, Until::Revision(revision)).await)
                .filter(|found| found.log.as_ref().is_some_and(|tail| tail.through == revision));
        }
        let mut selected =
            selected.map_or_else(contained, Ok).map_err(|snapshots| match short {
                Some(tail) => PointError::Unreached {
                    snapshots,
                    reached: tail.through,
                    obstacle: tail.obstacle.map(|it| it.to_string()),
                },
                None => snapshots.into(),
            })?;
        if only.is_none() {
            selected = with_history_warning(chain, &self.restorable.spans, selected, revision);
        }
        Ok(selected)
    }

    #[holdfast_vault::boxed]
    async fn at_time(&self, time_ms: i64) -> Result<Selected, PointError> {
        let selected = select_in(self.chain, Selector::Time(time_ms))?;
        let mut entries = self
            .chain
            .catalogue()
            .entries()
            .rev()
            .skip_while(|entry| entry.number > selected.number);
        let Some(base) = entries.next() else { return Ok(selected) };
        let is_broken = self.restorable.broken.contains_key(&base.number);
        let tail =
            if is_broken { None } else { Some(self.tail(base, Until::Time(time_ms)).await?) };
        let mut before = entries.take_while(|entry| entry.lineage_id == base.lineage_id);
        // Some snapshots have the time at which their round began, and revisions from later.
        if tail.as_ref().is_none_or(|tail| tail.through == tail.after && time_ms < base.time_ms)
            && let Some(before) =
                before.find(|entry| !self.restorable.broken.contains_key(&entry.number))
        {
            let earlier = self.tail(before, Until::Time(time_ms)).await?;
            let is_exact = earlier.continues && earlier.doubt.is_none();
            let is_useful = earlier.through < base.revision || is_broken;
            if is_exact && is_useful || is_broken && earlier.through >= base.revision {
                let doubts = time_doubts(before, &earlier, time_ms);
                return Ok(self.with_earlier(before, earlier)?.with_warnings(doubts));
            }
        }
        let Some(tail) = tail else {
            return Ok(self.with_broken(selected, Until::Time(time_ms)).await);
        };
        let doubts = time_doubts(base, &tail, time_ms);
        Ok(self.with_tail(selected, base, tail).with_warnings(doubts))
    }

    async fn tail(&self, base: &CatalogueEntry, until: Until) -> Result<LogTail, SnapshotError> {
        LogTail::find(&self.restorable.log, self.chain, base, until).await
    }

    /// Adds the log to a broken snapshot. That restores nothing, but single keys can still be read.
    #[holdfast_vault::boxed]
    async fn with_broken(&self, mut selected: Selected, until: Until) -> Selected {
        let number = selected.number;
        let (Some(base), Some(reason)) =
            (self.chain.catalogue().get(number), self.restorable.broken.get(&number))
        else {
            return selected;
        };
        selected.warn_of_loss(format!("snapshot {number} is broken: {reason}"));
        match self.tail(base, until).await {
            Ok(tail) => {
                let doubts = match until {
                    Until::Time(time_ms) => time_doubts(base, &tail, time_ms),
                    _ => Vec::new(),
                };
                self.with_tail(selected, base, tail).with_warnings(doubts)
            }
            Err(_) => selected.with_warnings(vec!["the log after it is left out".to_owned()]),
        }
    }

    fn with_earlier(&self, base: &CatalogueEntry, tail: LogTail) -> Result<Selected, PointError> {
        let selected = Selected {
            reason: "the nearest earlier snapshot".to_owned(),
            ..select_in(self.chain, Selector::Number(base.number))?
        };
        Ok(self.with_tail(selected, base, tail))
    }

    fn with_tail(&self, mut selected: Selected, base: &CatalogueEntry, tail: LogTail) -> Selected {
        let LogTail { after, through, .. } = tail;
        if let Some(obstacle) = &tail.obstacle {
            let text = format!("the revision log leads only to revision {through}: {obstacle}");
            let is_older = self.chain.catalogue().latest() != Some(base);
            match obstacle {
                Obstacle::OtherHistory(_) => selected.notes.push(Note::doubt(&text)),
                Obstacle::BeginsAfter(_) if is_older => selected.notes.push(Note::warning(&text)),
                Obstacle::Lost(_) | Obstacle::Gap(_) | Obstacle::BeginsAfter(_) => {
                    selected.warn_of_loss(text);
                }
            }
        }
        if through == after {
            let is_later = tail.continues || tail.complete_ms > base.moment_ms();
            let note = "users and roles are those of the snapshot's time; the log has only keys";
            selected.notes.extend(is_later.then(|| Note::remark(note)));
            return selected;
        }
        if self.chain.head().has_failed_audit(&base.lineage_id, after, through) {
            selected.warn_of_loss(format!(
                "the log after revision {after} did not give etcd's HashKV, so changes may be \
                 missing in it; prefer a snapshot"
            ));
        }
        selected.reason = format!(
            "{}, and the log up to revision {through} ({})",
            selected.reason,
            text::time(tail.time_ms)
        );
        selected.notes.push(Note::remark(format!(
            "the log adds {}; users, roles and the counts above are those of revision {after}",
            text::count(through - after, "revision")
        )));
        Selected { log: Some(tail), ..selected }
    }
}

impl Selected {
    /// The texts of the notes that are warnings.
    pub fn warnings(&self) -> impl Iterator<Item = &str> {
        self.notes.iter().filter_map(Note::as_warning)
    }

    /// Why the vault may have had more than this state.
    #[doc(hidden)]
    pub fn doubt(&self) -> Option<&str> {
        self.loss.as_deref().or_else(|| self.notes.iter().find_map(Note::as_doubt))
    }

    /// Whether the cluster was restored since this state.
    pub fn is_from_earlier_history(&self, chain: &Chain) -> bool {
        let [own, newest] = [chain.catalogue().get(self.number), chain.catalogue().latest()];
        own.map(|it| &it.lineage_id) != newest.map(|it| &it.lineage_id)
    }

    fn warn_of_loss(&mut self, text: String) {
        self.notes.push(Note::warning(&text));
        self.loss.get_or_insert(text);
    }

    fn with_lost_head(mut self, lost: Option<Gap>) -> Selected {
        if let Some(Gap { name, detail }) = lost {
            self.warn_of_loss(format!("{name}: {detail}"));
        }
        self
    }

    fn with_warnings(mut self, warnings: Vec<String>) -> Selected {
        self.notes.extend(warnings.into_iter().map(Note::warning));
        self
    }
}

/// Why the end of `tail` may not be the state at that time.
fn time_doubts(base: &CatalogueEntry, tail: &LogTail, time_ms: i64) -> Vec<String> {
    let mut doubts = Vec::from_iter(tail.doubt.map(|doubt| match doubt {
        TimeDoubt::Unfollowed { since_ms, until_ms, through } => format!(
            "no agent followed etcd from {} to {}. Revisions {} to {through} were written in \
             between and are left out; `--revision` chooses among them",
            text::time(since_ms),
            text::time(until_ms),
            tail.through + 1
        ),
        TimeDoubt::ClockStep { revision, from_ms, to_ms } => format!(
            "the agent's clock went back from {} to {} before revision {revision}, so times are \
             ambiguous; check the result, or choose by `--revision`",
            text::time(from_ms),
            text::time(to_ms)
        ),
    }));
    let complete_ms = tail.complete_ms.max(tail.time_ms).max(base.moment_ms());
    if !tail.continues && tail.obstacle.is_none() {
        doubts.extend(shortfall(complete_ms, time_ms));
    }
    doubts
}

/// Printed times are rounded up to seconds.
fn shortfall(known_ms: i64, time_ms: i64) -> Option<String> {
    (time_ms - known_ms >= 1000).then(|| {
        format!(
            "the vault knows the state at {}, {} before the requested time; later changes are \
         missing",
            text::time(known_ms),
            text::span(time_ms - known_ms)
        )
    })
}
