//! The options that choose a point in a cluster's history.

use super::progress::Progress;
use anyhow::{Context, anyhow, ensure};
use clap::Args;
use holdfast_policies::choice::{self, Holder};
use holdfast_policies::moment::{Direction, Moment, MomentError};
use holdfast_policies::outcome::{Answer, Caveat, Failure, Kind, Noted, Outcome};
use holdfast_restore::Origin;
use holdfast_restore::browse::{KeyRange, Keys};
use holdfast_restore::candidates::{DefaultState, default_state, prefer_whole};
use holdfast_restore::point::{self, Points};
use holdfast_restore::select::{Selected, Selector};
use holdfast_vault::Vault;
use holdfast_vault::chain::Chain;
use holdfast_vault::restorable::{RecoveryPoint, Restorable, Scope};
use jiff::{Timestamp, tz::TimeZone};
use std::cmp::Reverse;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

/// How far clocks may differ before a time counts as one in the future.
const CLOCK_TOLERANCE_MS: i64 = 60_000;

const EARLIER_HISTORY: &str = "this state is from before the cluster's history was replaced";

/// The options that choose a snapshot, or a revision after one.
#[derive(Args, Clone, Default)]
pub(crate) struct PointArguments {
    /// The snapshot's number, or `latest` [default: the latest, and the revision log after it]
    #[arg(long, value_name = "N")]
    snapshot: Option<String>,
    /// Choose the state at this revision; with --snapshot, in the history of that snapshot
    #[arg(long, value_name = "REVISION")]
    revision: Option<i64>,
    /// Choose the newest state from at or before this time: as `snapshots` prints it, or
    /// "2026-12-18 15:00", 15:00, "yesterday 15:00", "2 hours ago" (in this machine's time zone
    /// unless one is given; a date alone means 00:00)
    #[arg(
        long,
        value_name = "TIME",
        value_parser = parse_past_time,
        conflicts_with_all = ["snapshot", "revision"]
    )]
    time: Option<Moment>,
    /// Choose the state just before this key was last deleted; for a Kubernetes object, before it
    /// got its deletionTimestamp
    #[arg(long, value_name = "KEY", conflicts_with_all = ["snapshot", "revision", "time"])]
    before_delete: Option<OsString>,
    /// The same for the last deletions of keys with this prefix; those that are at most a minute
    /// apart count as one
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["snapshot", "revision", "time", "before_delete"])]
    before_delete_prefix: Option<OsString>,
    /// Keys with a lease end all the time. A revert cannot return those, so they choose nothing.
    #[arg(skip)]
    ignores_leased: bool,
}

impl PointArguments {
    /// A point in one word: `now`, a snapshot as in `--snapshot`, `@REVISION`, or a time.
    pub(crate) fn parse(word: &str) -> anyhow::Result<PointArguments> {
        let mut point = PointArguments::default();
        let forms = "a snapshot's number, `latest`, a revision such as @1200, or a time";
        let wrong = |error| anyhow!("`{word}` is not {forms}: {error}");
        match word.strip_prefix('@') {
            Some(number) => {
                let advice =
                    || format!("`{number}` is not a revision: write @1200 for revision 1200");
                point.revision = Some(number.parse().with_context(advice)?);
            }
            None if word == "now" => {}
            None if word.parse::<Selector>().is_ok() => point.snapshot = Some(word.to_owned()),
            None => point.time = Some(parse_past_time(word).map_err(wrong)?),
        }
        Ok(point)
    }

    /// What to select; `None`: the newest state. Prints how `--time` was interpreted.
    fn selector(&self) -> anyhow::Result<Option<Selector>> {
        Ok(match (self.revision, &self.time) {
            (Some(revision), _) => Some(Selector::Revision(revision)),
            (_, Some(time)) => {
                errln!("--time is {time}");
                time.notes.iter().for_each(|note| errln!("  {note}"));
                Some(Selector::Time(time.timestamp().as_millisecond()))
            }
            _ => self.snapshot.as_deref().map(str::parse).transpose()?,
        })
    }

    fn deleted_keys(&self) -> Option<Keys> {
        let bytes = |text: &OsString| text.as_encoded_bytes().to_vec();
        let exact = self.before_delete.as_ref().map(bytes).map(Keys::Exact);
        exact.or_else(|| self.before_delete_prefix.as_ref().map(bytes).map(Keys::Prefix))
    }

    /// The same choice, in which `--before-delete` without a key means the keys of `range`.
    pub(crate) fn for_range(&self, range: &KeyRange) -> PointArguments {
        let (mut point, own) = (self.clone(), OsString::from_vec(range.key.clone()));
        if point.before_delete.take_if(|key| key.is_empty() || *key == own).is_some() {
            match range.is_prefix {
                true => (point.before_delete_prefix, point.ignores_leased) = (Some(own), true),
                false => point.before_delete = Some(own),
            }
        }
        point
    }

    /// Whether a snapshot or a revision is named, so that nothing has to be searched for.
    pub(crate) fn is_numbered(&self) -> bool {
        self.snapshot.is_some() || self.revision.is_some()
    }

    /// What the options settle. `latest` is not a name for a snapshot.
    pub(crate) fn answers(&self) -> Vec<Answer> {
        match (self.revision, &self.snapshot) {
            (Some(_), _) => vec![Answer::Revision],
            (None, Some(_)) if !self.is_latest() => vec![Answer::Snapshot],
            (None, _) => Vec::new(),
        }
    }

    /// What the options settle of the doubts that `chain` has all that was written last.
    pub(super) async fn answers_to<T>(&self, doubts: &Noted<T>, chain: &Chain) -> Vec<Answer> {
        let mut answers = self.answers();
        if let Some(time) = self.time.as_ref().filter(|_| doubts.obstacle().is_some())
            && let Ok(Some(newest_ms)) = newest_state_ms(chain).await
            && time.timestamp().as_millisecond() <= newest_ms
        {
            answers.push(Answer::EarlierTime);
        }
        answers
    }

    /// Whether `--snapshot` names the one whose users the state gets.
    pub(super) fn names_base_of(&self, selected: &Selected) -> bool {
        self.snapshot
            .as_ref()
            .is_some_and(|word| word.parse() == Ok(Selector::Number(selected.number)))
    }

    /// Whether the choice depends on the last deletion that the vault knows.
    pub(crate) fn is_by_deletion(&self) -> bool {
        self.deleted_keys().is_some()
    }

    /// Whether it depends on the last deletion of any key with a prefix.
    pub(crate) fn is_by_deletion_of_prefix(&self) -> bool {
        self.before_delete_prefix.is_some()
    }

    /// Whether the newest snapshot is chosen, without the log after it.
    pub(crate) fn is_latest(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|word| word.parse() == Ok(Selector::Latest))
    }

    /// Whether nothing is chosen, which means the newest state.
    pub(crate) fn is_default(&self) -> bool {
        (self.snapshot.is_none() && self.revision.is_none())
            && (self.time.is_none() && self.deleted_keys().is_none())
    }

    /// The time that was chosen, or else that of the chosen state.
    pub(crate) fn moment_ms(&self, chain: &Chain, selected: &Selected) -> Option<i64> {
        let given = self.time.as_ref().map(|time| time.timestamp().as_millisecond());
        let of_snapshot = || Some(chain.catalogue().get(selected.number)?.taken_ms);
        given
            .or(selected.log.as_ref().map(|log| log.time_ms))
            .or_else(of_snapshot)
            .filter(|_| !self.is_default())
    }

    /// Of two choices, the one that depends more on what was written last.
    pub(crate) fn more_open<'a>(&'a self, other: &'a PointArguments) -> &'a PointArguments {
        std::cmp::min_by_key(self, other, |point| {
            (point.answers().len(), point.time.as_ref().map(|time| Reverse(time.timestamp())))
        })
    }

    /// Whether `--snapshot` is given.
    pub(crate) fn names_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Whether [`PointArguments::reaches_beyond`] can be true.
    pub(crate) fn may_reach_beyond(&self) -> bool {
        !self.answers().contains(&Answer::Snapshot)
    }

    /// Whether another store's newer revisions could change the choice.
    pub(crate) fn reaches_beyond(&self, newest: RecoveryPoint) -> bool {
        match (self.revision, &self.time) {
            (Some(revision), _) => revision > newest.revision,
            (_, Some(time)) => time.timestamp().as_millisecond() > newest.time_ms,
            _ => self.may_reach_beyond(),
        }
    }

    /// The same choice as flags of another command, also at a later time.
    pub(crate) fn flags(&self, selected: &Selected) -> Vec<String> {
        let text = |key: &OsString| key.to_string_lossy().into_owned();
        let flags = [
            ("--snapshot", self.snapshot.as_ref().map(|_| selected.number.to_string())),
            ("--revision", self.revision.map(|revision| revision.to_string())),
            ("--time", self.time.as_ref().map(|time| time.timestamp().to_string())),
            ("--before-delete", self.before_delete.as_ref().map(text)),
            ("--before-delete-prefix", self.before_delete_prefix.as_ref().map(text)),
        ];
        super::given_flags(flags)
    }

    /// For a command that writes: see [`refuse_future`].
    pub(crate) async fn refuse_future(&self, chain: &Chain) -> anyhow::Result<()> {
        refuse_future(self.time.as_ref(), chain).await
    }

    /// Selects the state for a command that reads it, and hands its caveats over.
    pub(crate) async fn read(&self, vault: &Vault, outcome: &Outcome) -> anyhow::Result<Selected> {
        Ok(take_state(self.select_whole(vault).await?, vault, outcome))
    }

    /// Like [`PointArguments::select`], but a snapshot that lacks records gives way to a whole one.
    pub(super) async fn select_whole(&self, vault: &Vault) -> anyhow::Result<Noted<Selected>> {
        Ok(with_contest_named(self.prefer_whole(vault).await?, vault))
    }

    async fn prefer_whole(&self, vault: &Vault) -> anyhow::Result<Noted<Selected>> {
        let chosen = self.select(vault.chain()).await?;
        if !self.is_default() {
            let whole = prefer_whole(vault, chosen, !self.names_snapshot()).await?;
            return Ok(whole.answered_by(&self.answers()));
        }
        let DefaultState { selected, candidate, incomplete, .. } =
            default_state(vault, chosen).await?;
        let all = Vec::from_iter([candidate].into_iter().chain(incomplete));
        let later = choice::take(&all[0], &all).objections;
        let later = later.iter().filter(|other| other.holder == Holder::IncompleteSnapshot);
        Ok(selected.with(later.map(|other| Caveat::new(Kind::NewerElsewhere, &other.text))))
    }

    /// Selects the state. Prints which one, unless the options name it.
    pub(crate) async fn select(&self, chain: &Chain) -> anyhow::Result<Noted<Selected>> {
        ensure!(
            self.time.is_none() || Origin::of(chain) == Origin::Vault,
            Failure::Refused
                .because("a snapshot file has no times: choose with --revision or --before-delete")
        );
        let selector = self.selector()?;
        let has_log = !chain.head().log_epochs().is_empty();
        let progress =
            has_log.then(|| Progress::reading("Reading the log", chain.access().store(), 0));
        let selected = match (self.deleted_keys(), self.revision.zip(self.snapshot.as_ref())) {
            (Some(keys), _) => {
                Points::find(chain).await?.before_delete_of(keys, !self.ignores_leased).await?
            }
            (None, Some((revision, snapshot))) => {
                Points::find(chain).await?.in_history_of(snapshot.parse()?, revision).await?
            }
            (None, None) => point::select(chain, selector).await?,
        };
        drop(progress);
        let (is_searched, state) = (self.time.is_some() || self.is_by_deletion(), selected.peek());
        if is_searched {
            errln!("  selected snapshot {}: {}", state.number, state.reason);
        }
        let is_in_history = self.revision.is_some() && self.snapshot.is_some();
        let earlier = ((is_searched || is_in_history) && state.is_from_earlier_history(chain))
            .then(|| Caveat::new(Kind::OtherTimeline, EARLIER_HISTORY));
        Ok(selected.with(earlier).answered_by(&self.answers()))
    }
}

/// Adds the caveat of a state whose snapshot has contested records.
pub(super) fn with_contest_named(selected: Noted<Selected>, vault: &Vault) -> Noted<Selected> {
    const TEXT: &str = "members had different data in some records of this snapshot; it has the \
                        version that was backed up first";
    let entry = vault.chain().catalogue().get(selected.peek().number);
    let contested = entry.filter(|entry| entry.contested);
    selected.with(contested.map(|_| Caveat::new(Kind::RecordsContested, TEXT)))
}

/// Hands the caveats of a state over, and names the flag that would answer them.
pub(super) fn take_state(selected: Noted<Selected>, vault: &Vault, outcome: &Outcome) -> Selected {
    let selected = outcome.take(selected);
    let is_answerable =
        |caveat: Caveat| caveat.stops() && !caveat.answered_by(&[Answer::Revision]).stops();
    if outcome.caveats().into_iter().any(is_answerable) {
        let mut flags = format!("--revision {}", super::browse::revision(vault, &selected));
        if selected.is_from_earlier_history(vault.chain()) {
            flags += &format!(" --snapshot {}", selected.number);
        }
        outcome.add(Kind::StateHasName, format!("`{flags}` chooses this state on purpose"));
    }
    selected
}

/// The time, if this machine's clock has not reached it.
pub(super) fn ahead_of_clock(time: Option<&Moment>) -> Option<&Moment> {
    time.filter(|time| is_after(time, super::now_ms()))
}

fn is_after(time: &Moment, other_ms: i64) -> bool {
    time.timestamp().as_millisecond() > other_ms.saturating_add(CLOCK_TOLERANCE_MS)
}

/// When the cluster had the newest state that the vault can restore.
pub(super) async fn newest_state_ms(chain: &Chain) -> anyhow::Result<Option<i64>> {
    Ok(Restorable::of(chain, Scope::Newest).await?.recovery_point().map(|newest| newest.time_ms))
}

/// Fails for a time that neither this machine nor the vault has reached. It was probably read off
/// a clock in another zone, and would select the state after the accident.
pub(super) async fn refuse_future(time: Option<&Moment>, chain: &Chain) -> anyhow::Result<()> {
    let Some(time) = ahead_of_clock(time) else { return Ok(()) };
    ensure!(
        newest_state_ms(chain).await?.is_some_and(|newest_ms| !is_after(time, newest_ms)),
        Failure::Refused.because(format!(
"that time is in the future, so nothing was changed. You gave {time}, but this machine has \
         {}, and the vault has nothing as late. Add your time zone, as in \"15:00 +01:00\", or leave \
         the time out for the newest state",
        jiff::ZonedDateTime::now().strftime("%Y-%m-%d %H:%M:%S %:z (%Z)"))));
    Ok(())
}

/// Parses a time in the past, in this machine's time zone.
pub(super) fn parse_past_time(text: &str) -> Result<Moment, MomentError> {
    Moment::read(text, Timestamp::now(), &TimeZone::system(), Direction::Back)
}
