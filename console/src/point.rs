//! A state in a URL or a form. The parameter `at` is the state that is shown (B), and `from` the
//! one that it is compared with (A).
//!
//! The forms are those of `holdfast diff`: nothing or `now`, a snapshot such as `7`, a revision
//! such as `@1200`, or a time, which is in UTC here. `7@1200` is a revision in the history of a
//! snapshot.

use anyhow::{Context, bail, ensure};
use holdfast_policies::moment::{Direction, Moment};
use holdfast_restore::Origin;
use holdfast_restore::point::{self, Points};
use holdfast_restore::select::{Selected, Selector};
use holdfast_vault::chain::Chain;
use jiff::{Timestamp, tz::TimeZone};

/// A state that was selected.
#[derive(Debug, Clone)]
pub(crate) struct Point {
    pub(crate) selected: Selected,
    pub(crate) revision: i64,
    /// When it began; `None`: the backup does not record that.
    pub(crate) time_ms: Option<i64>,
}

impl Point {
    pub(crate) async fn select(chain: &Chain, word: &str, now_ms: i64) -> anyhow::Result<Point> {
        let (word, is_vault) = (word.trim(), Origin::of(chain) == Origin::Vault);
        let number =
            |text: &str| text.parse().with_context(|| format!("`{text}` is not a revision"));
        let selected = match (word.split_once('@'), word.parse::<Selector>()) {
            _ if matches!(word, "" | "now") => point::select(chain, None).await?,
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
                point::select(chain, Some(Selector::Time(past_time(word, now_ms)?))).await?
            }
        };
        let entry = chain.catalogue().get(selected.number).context("the snapshot is gone")?;
        let (revision, time_ms) = match (&selected.log, selected.trim_to) {
            (Some(tail), _) => (tail.through, Some(tail.time_ms)),
            (None, Some(revision)) if revision < entry.revision => (revision, None),
            (None, _) => (entry.revision, is_vault.then(|| entry.moment_ms())),
        };
        Ok(Point { selected, revision, time_ms })
    }

    /// The word that names the same state at a later time.
    pub(crate) fn word(&self) -> String {
        match self.is_snapshot() {
            true => self.selected.number.to_string(),
            false => format!("{}@{}", self.selected.number, self.revision),
        }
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

/// A time as the commands take it, in UTC unless it names a zone.
pub(crate) fn past_time(text: &str, now_ms: i64) -> anyhow::Result<i64> {
    let now = Timestamp::from_millisecond(now_ms)?;
    Ok(Moment::read(text, now, &TimeZone::UTC, Direction::Back)?.timestamp().as_millisecond())
}
