//! Selects a point in a cluster's history: a snapshot, and the part of the revision log after it.
//!
//! Without a log this is [`super::select`]. The log comes before a later snapshot that is cut back,
//! because it knows the leases of that moment. If a restore may give less than was asked for, or
//! than the vault holds, a caveat says so.

mod deletion;
mod leases;
mod time;

pub use leases::note_on_leases;

use holdfast_policies::outcome::{Caveat, Kind, Noted};
use holdfast_vault::Vault;
use holdfast_vault::chain::{Chain, Gap};
use holdfast_vault::log::{Log, LogTail, Obstacle, Until};
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::restorable::{Restorable, Scope, Span, open_newest_keys};
use holdfast_vault::snapshot::{SnapshotError, SnapshotReader};

use crate::database::bump::Served;
use crate::read::browse::BrowseError;
use crate::read::fetch::{self, select_in};
use crate::read::select::{SelectError, Selected, Selector};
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
pub async fn select(
    chain: &Chain,
    selector: Option<Selector>,
) -> Result<Noted<Selected>, PointError> {
    match selector {
        Some(Selector::Revision(revision)) => {
            Points::find(chain).await?.at_revision(revision, None).await
        }
        Some(Selector::Time(time_ms)) => time::select(chain, time_ms).await,
        Some(number @ Selector::Number(_)) => Ok(select_in(chain, number)?),
        Some(Selector::Latest) | None => {
            let (selected, lost) = futures::join!(newest(chain, selector), lost_head(chain));
            Ok(selected?.with(lost))
        }
    }
}

#[holdfast_vault::boxed]
async fn newest(chain: &Chain, selector: Option<Selector>) -> Result<Noted<Selected>, PointError> {
    match selector.is_some() || chain.head().log_epochs().is_empty() {
        true => Ok(select_in(chain, Selector::Latest)?),
        false => Points::of_newest(chain).await?.newest().await,
    }
}

/// The caveat if the newest commit is lost.
pub async fn lost_head(chain: &Chain) -> Option<Caveat> {
    let Gap { name, detail } = chain.lost_head().await?;
    Some(Caveat::new(Kind::HeadLost, format!("{name}: {detail}")))
}

/// Notes if a revision was taken from an earlier history, or if the last one has another of its
/// number.
fn with_history_note(
    chain: &Chain,
    spans: &[Span],
    mut selected: Noted<Selected>,
    revision: i64,
) -> Noted<Selected> {
    if selected.peek().is_from_earlier_history(chain) {
        let text = format!(
            "this is revision {revision} of an earlier history; the cluster's present one does not \
             give it"
        );
        selected.add(Kind::OtherTimeline, text);
        return selected;
    }
    let own = chain.head().timeline.as_ref().filter(|it| revision > it.fork_revision);
    let ends = spans.iter().map(|it| (&it.base, it.route.through));
    let mut ends = ends.chain(chain.catalogue().entries().map(|it| (it, it.revision)));
    let other = ends.find(|(base, last)| {
        own.is_some_and(|own| base.timeline_id == own.parent_id)
            && (base.compact_revision..=*last).contains(&revision)
    });
    let Some((base, _)) = other else { return selected };
    let text = format!(
        "the history before the cluster's last restore has another revision {revision}; choose \
         that one with --time, or add --snapshot {}",
        base.number
    );
    selected.add(Kind::OtherTimeline, text);
    selected.map(|selected| Selected { is_ambiguous: true, ..selected })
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
pub async fn served(chain: &Chain, selected: &Selected) -> Served {
    let last = match &selected.log {
        Some(tail) => tail.log().newest().await,
        None => async { Log::list_ends(chain).await?.newest().await }.await,
    };
    // A log that cannot be read must not prevent the restore of a snapshot. The margin by which a
    // revision is raised covers what it may hold.
    let last = last.unwrap_or_else(|error| {
        tracing::info!(%error, "cannot read the high-water mark of the revision log");
        None
    });
    let mark = chain.head().high_water.unwrap_or_default();
    // A file was imported just now, but tells of the time when it was written.
    let file = chain.catalogue().latest().filter(|_| Origin::of(chain) == Origin::File);
    Served {
        revision: last.map_or(0, |last| last.message.served_revision).max(mark.revision),
        recorded_ms: file.map_or(mark.time_ms, |file| file.taken_ms),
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
            open_newest_keys(chain)
        );
        Ok(Points { chain, restorable: found? })
    }

    /// Like [`Points::find`], if only the newest state will be selected.
    #[holdfast_vault::boxed]
    async fn of_newest(chain: &'a Chain) -> Result<Points<'a>, PointError> {
        let log = async { Ok(Log::list_ends_for_newest(chain).await?.caching()) };
        let found = Restorable::with_listing(chain, Scope::Newest, log);
        let (found, ()) = futures::join!(found, open_newest_keys(chain));
        Ok(Points { chain, restorable: found? })
    }

    /// The newest state.
    ///
    /// # Errors
    /// See [`PointError`].
    #[holdfast_vault::boxed]
    pub async fn newest(&self) -> Result<Noted<Selected>, PointError> {
        let latest = select_in(self.chain, Selector::Latest)?;
        let number = latest.peek().number;
        let Some(span) = &self.restorable.newest else {
            return Ok(self.with_broken(latest, Until::End).await);
        };
        let (base, tail) = (&span.base, self.tail(&span.base, Until::End).await?);
        let Some(reason) = self.restorable.broken.get(&number) else {
            return Ok(self.with_tail(latest, base, tail));
        };
        let mut selected = self.with_earlier(base, tail)?;
        selected.add(Kind::SnapshotBroken, format!("snapshot {number} is broken: {reason}"));
        Ok(selected)
    }

    /// The state that this snapshot and the log after it give.
    pub(super) async fn continue_from(
        &self,
        base: &CatalogueEntry,
        until: Until,
    ) -> Result<Noted<Selected>, PointError> {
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

    /// The state at a revision, in the timeline of a snapshot. The next snapshot may have that very
    /// revision and other users, so then the named one is preferred.
    ///
    /// # Errors
    /// See [`PointError`].
    pub async fn in_history_of(
        &self,
        snapshot: Selector,
        revision: i64,
    ) -> Result<Noted<Selected>, PointError> {
        let entry = self.chain.catalogue().get(select_in(self.chain, snapshot)?.peek().number);
        let timeline = entry.map_or(&[][..], |it| &it.timeline_id);
        let nearest = self.at_revision(revision, Some(timeline)).await?;
        let Some(named) = entry.filter(|named| named.revision <= revision) else {
            return Ok(nearest);
        };
        let mut later = self.chain.catalogue().entries().filter(|it| it.number > named.number);
        if later.find(|it| it.timeline_id == timeline).is_none_or(|next| next.revision != revision)
            || self.restorable.broken.contains_key(&named.number)
        {
            return Ok(nearest);
        }
        let own = self.continue_from(named, Until::Revision(revision)).await?;
        let is_sound = own.obstacle().is_none() && own.peek().revision(named.revision) == revision;
        Ok(if is_sound { own } else { nearest })
    }

    /// The state at a revision, in the newest timeline that has it or in the `only` one.
    ///
    /// # Errors
    /// See [`PointError`].
    #[holdfast_vault::boxed]
    pub async fn at_revision(
        &self,
        revision: i64,
        only: Option<&[u8]>,
    ) -> Result<Noted<Selected>, PointError> {
        let chain = self.chain;
        let entries = chain.catalogue().entries().rev();
        let entries = entries.filter(|entry| only.is_none_or(|only| entry.timeline_id == only));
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
        for timeline in sound.chunk_by(|a, b| a.timeline_id == b.timeline_id) {
            let is_contained =
                timeline.iter().any(|entry| fetch::candidate(entry).contains(revision));
            if let Some(base) = timeline.iter().find(|entry| entry.revision <= revision)
                && base.revision < revision
                && !chain.head().log_epochs().is_empty()
                && !(is_contained
                    && chain.head().has_failed_audit(&base.timeline_id, base.revision, revision))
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
            selected =
                Some(self.with_broken(base, Until::Revision(revision)).await).filter(|found| {
                    found.peek().log.as_ref().is_some_and(|tail| tail.through == revision)
                });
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
            selected = with_history_note(chain, &self.restorable.spans, selected, revision);
        }
        Ok(selected)
    }

    async fn tail(&self, base: &CatalogueEntry, until: Until) -> Result<LogTail, SnapshotError> {
        let mut tail = LogTail::find(&self.restorable.log, self.chain, base, until).await?;
        leases::answer_from_snapshots(&mut tail, self.chain, base).await;
        Ok(tail)
    }

    /// Adds the log to a broken snapshot. That restores nothing, but single keys can still be read.
    #[holdfast_vault::boxed]
    async fn with_broken(&self, mut selected: Noted<Selected>, until: Until) -> Noted<Selected> {
        let number = selected.peek().number;
        let (Some(base), Some(reason)) =
            (self.chain.catalogue().get(number), self.restorable.broken.get(&number))
        else {
            return selected;
        };
        selected.add(Kind::SnapshotBroken, format!("snapshot {number} is broken: {reason}"));
        match (self.tail(base, until).await, until) {
            (Ok(tail), Until::Time(time_ms)) => self.with_tail_until(selected, base, tail, time_ms),
            (Ok(tail), _) => self.with_tail(selected, base, tail),
            (Err(_), _) => {
                selected.add(Kind::LogHole, "the log after it is left out");
                selected
            }
        }
    }

    fn earlier(&self, base: &CatalogueEntry) -> Result<Noted<Selected>, PointError> {
        let reason = "the nearest earlier snapshot".to_owned();
        let selected = select_in(self.chain, Selector::Number(base.number))?;
        Ok(selected.map(|selected| Selected { reason, ..selected }))
    }

    fn with_earlier(
        &self,
        base: &CatalogueEntry,
        tail: LogTail,
    ) -> Result<Noted<Selected>, PointError> {
        Ok(self.with_tail(self.earlier(base)?, base, tail))
    }

    fn with_tail(
        &self,
        mut selected: Noted<Selected>,
        base: &CatalogueEntry,
        tail: LogTail,
    ) -> Noted<Selected> {
        let LogTail { after, through, .. } = tail;
        if let Some(obstacle) = &tail.obstacle {
            let is_older = self.chain.catalogue().latest() != Some(base);
            let kind = match obstacle {
                Obstacle::OtherHistory(_) => Kind::LogForked,
                Obstacle::BeginsAfter(_) if is_older => Kind::EarlierState,
                Obstacle::Lost(_) | Obstacle::Gap(_) | Obstacle::BeginsAfter(_) => Kind::LogHole,
            };
            selected.add(
                kind,
                format!("the revision log leads only to revision {through}: {obstacle}"),
            );
        }
        if through > after && self.chain.head().has_failed_audit(&base.timeline_id, after, through)
        {
            let text = format!(
                "the log after revision {after} did not give etcd's HashKV, so changes may be \
                 missing in it; `--snapshot {}` does without it",
                base.number
            );
            selected.add(Kind::LogUnsound, text);
        }
        selected.map(|selected| selected.continued_by(base, tail))
    }
}

impl Selected {
    /// Whether the cluster was restored since this state.
    pub fn is_from_earlier_history(&self, chain: &Chain) -> bool {
        let [own, newest] = [chain.catalogue().get(self.number), chain.catalogue().latest()];
        own.map(|it| &it.timeline_id) != newest.map(|it| &it.timeline_id)
    }

    fn continued_by(mut self, base: &CatalogueEntry, tail: LogTail) -> Selected {
        let LogTail { after, through, .. } = tail;
        if through == after {
            self.is_after_snapshot = tail.continues || tail.complete_ms > base.moment_ms();
            let note = "users and roles are those of the snapshot's time; the log has only keys";
            self.notes.extend(self.is_after_snapshot.then(|| note.to_owned()));
            return self;
        }
        let time = text::time(tail.time_ms);
        self.reason += &format!(", and the log up to revision {through} ({time})");
        self.notes.push(format!(
            "the log adds {}; users, roles and the counts above are those of revision {after}",
            text::count(through - after, "revision")
        ));
        self.notes.extend(note_on_leases(&tail));
        Selected { log: Some(tail), is_after_snapshot: true, ..self }
    }
}
