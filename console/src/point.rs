//! A state in a URL or a form. The parameter `at` is the state that is shown ("To"), and `from` the
//! one that it is compared with.
//!
//! The forms are those of `holdfast diff`: nothing or `now`, a snapshot such as `7`, a revision
//! such as `@1200`, or a time in the zone of the parameter `zone`. Links also use `7@1200`, a
//! revision in the history of a snapshot. A form shows its time instead.

use anyhow::{Context, bail, ensure};
use askama::Template;
use holdfast_policies::moment::{Direction, Moment};
use holdfast_policies::outcome::Outcome;
use holdfast_restore::Origin;
use holdfast_restore::point::{self, Points};
use holdfast_restore::select::{Selected, Selector};
use holdfast_restore::text;
use holdfast_vault::chain::Chain;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use crate::query::Query;

/// A state that was selected.
#[derive(Debug, Clone)]
pub(crate) struct Point {
    pub(crate) selected: Selected,
    /// The texts of its caveats.
    pub(crate) warnings: Vec<String>,
    pub(crate) revision: i64,
    /// When it began; `None`: the backup does not record that.
    pub(crate) time_ms: Option<i64>,
    /// Whether no moment was named. The log may have gone on since it was selected.
    pub(crate) is_now: bool,
}

impl Point {
    pub(crate) async fn select(chain: &Chain, word: &str, clock: Clock) -> anyhow::Result<Point> {
        let (word, is_vault) = (word.trim(), Origin::of(chain) == Origin::Vault);
        let number =
            |text: &str| text.parse().with_context(|| format!("`{text}` is not a revision"));
        let is_now = matches!(word, "" | "now");
        let selected = match (word.split_once('@'), word.parse::<Selector>()) {
            _ if is_now => point::select(chain, None).await?,
            (Some(("", revision)), _) => {
                point::select(chain, Some(Selector::Revision(number(revision)?))).await?
            }
            (Some((snapshot, revision)), _) => {
                let (snapshot, revision) = (snapshot.parse()?, number(revision)?);
                Points::find(chain).await?.in_history_of(snapshot, revision).await?
            }
            (None, Ok(Selector::Number(number))) if chain.catalogue().get(number).is_none() => {
                bail!("there is no snapshot {number}; for the revision, write @{number}")
            }
            (None, Ok(snapshot)) => point::select(chain, Some(snapshot)).await?,
            (None, Err(_)) => {
                ensure!(is_vault, "a snapshot file has no times: give a revision, such as @1200");
                point::select(chain, Some(Selector::Time(clock.past_time(word)?))).await?
            }
        };
        let warnings = selected.caveats().iter().map(|caveat| caveat.text().to_owned()).collect();
        let selected = Outcome::new(false).take(selected);
        let entry = chain.catalogue().get(selected.number).context("the snapshot is gone")?;
        let (revision, time_ms) = match (&selected.log, selected.trim_to) {
            (Some(tail), _) => (tail.through, Some(tail.time_ms)),
            (None, Some(revision)) if revision < entry.revision => (revision, None),
            (None, _) => (entry.revision, is_vault.then(|| entry.moment_ms())),
        };
        Ok(Point { selected, warnings, revision, time_ms, is_now })
    }

    /// The word that names the same state at a later time.
    pub(crate) fn word(&self) -> String {
        match self.is_snapshot() {
            true => self.selected.number.to_string(),
            false => format!("{}@{}", self.selected.number, self.revision),
        }
    }

    /// Its time, or else its revision.
    pub(crate) fn label(&self) -> String {
        self.time_ms.map_or_else(|| format!("revision {}", self.revision), text::time)
    }

    /// The same as flags of a command.
    pub(crate) fn flags(&self) -> Vec<String> {
        let mut flags = vec!["--snapshot".to_owned(), self.selected.number.to_string()];
        if !self.is_snapshot() {
            flags.extend(["--revision".to_owned(), self.revision.to_string()]);
        }
        flags
    }

    /// Several snapshots can have one revision, and differ in their users and leases.
    fn is_snapshot(&self) -> bool {
        self.selected.log.is_none() && self.selected.trim_to.is_none()
    }
}

/// The reader's time and zone.
pub(crate) struct Clock {
    now_ms: i64,
    zone: TimeZone,
}

impl Clock {
    /// `zone` is like `Europe/Berlin,60`. Its offset in minutes counts if this machine does not
    /// know its name. Without either it is UTC.
    pub(crate) fn new(now_ms: i64, zone: &str) -> Clock {
        let (name, minutes) = zone.split_once(',').unwrap_or_default();
        let offset =
            minutes.parse::<i16>().ok().map(|own| Offset::from_seconds(i32::from(own) * 60));
        let fixed = || offset.and_then(Result::ok).map_or(TimeZone::UTC, TimeZone::fixed);
        let named = TimeZone::get(name).ok().filter(|zone| !zone.is_unknown());
        Clock { now_ms, zone: named.unwrap_or_else(fixed) }
    }

    /// A time as the commands take it.
    pub(crate) fn past_time(&self, text: &str) -> anyhow::Result<i64> {
        let now = Timestamp::from_millisecond(self.now_ms)?;
        Ok(Moment::read(text, now, &self.zone, Direction::Back)?.timestamp().as_millisecond())
    }
}

/// The field of a form for a state. One that a link has chosen stays until another is typed.
#[derive(Template)]
#[template(path = "moment.html")]
pub(crate) struct Field {
    name: &'static str,
    label: &'static str,
    typed: String,
    kept: String,
    placeholder: String,
}

impl Field {
    pub(crate) fn new(query: &Query, name: &'static str, point: Option<&Point>) -> Field {
        let (label, hint) =
            if name == "from" { ("From", "to compare with") } else { ("To", "now") };
        let (word, empty) = (query.text(name).to_owned(), String::new());
        match point.filter(|_| word.find('@').is_some_and(|at| at > 0)) {
            Some(point) => {
                Field { name, label, typed: empty, kept: word, placeholder: point.label() }
            }
            None => Field { name, label, typed: word, kept: empty, placeholder: hint.to_owned() },
        }
    }

    pub(crate) fn labelled(self, label: &'static str) -> Field {
        Field { label, ..self }
    }
}

/// Puts the kept state of each [`Field`] that was left empty in its place.
pub(crate) fn with_kept(query: Query) -> Query {
    ["at", "from"].into_iter().fold(query, |query, name| {
        let kept = format!("{name}-kept");
        let word = query.bytes(name).or(query.bytes(&kept)).unwrap_or_default().to_vec();
        query.with(name, word).with(&kept, "")
    })
}
