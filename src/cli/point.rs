//! The options that choose a point in a cluster's history.

use super::progress::Progress;
use clap::Args;
use holdfast_policies::moment::{Direction, Moment, MomentError};
use holdfast_restore::point;
use holdfast_restore::select::{Selected, Selector};
use holdfast_vault::chain::Chain;
use jiff::{Timestamp, tz::TimeZone};
use std::ffi::OsString;

/// The options that choose a snapshot, or a revision after one.
#[derive(Args)]
pub(crate) struct PointArguments {
    /// The snapshot's number, or `latest` [default: the latest, and the revision log after it]
    #[arg(long, value_name = "N")]
    snapshot: Option<String>,
    /// Choose the state at this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "snapshot")]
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
    /// Choose the state just before this key was last deleted
    #[arg(long, value_name = "KEY", conflicts_with_all = ["snapshot", "revision", "time"])]
    before_delete: Option<OsString>,
}

impl PointArguments {
    /// What to select; `None`: the newest state. Prints how `--time` was interpreted.
    fn selector(&self) -> anyhow::Result<Option<Selector>> {
        Ok(match (self.revision, &self.time) {
            (Some(revision), _) => Some(Selector::Revision(revision)),
            (_, Some(time)) => {
                eprintln!("--time is {time}");
                time.notes.iter().for_each(|note| eprintln!("  {note}"));
                Some(Selector::Time(time.timestamp().as_millisecond()))
            }
            _ => self.snapshot.as_deref().map(str::parse).transpose()?,
        })
    }

    /// Selects the state. Prints which one, unless the options name it.
    pub(crate) async fn select(&self, chain: &Chain) -> anyhow::Result<Selected> {
        let selector = self.selector()?;
        let has_log = !chain.head().log_epochs().is_empty();
        let progress =
            has_log.then(|| Progress::reading("Reading the log", chain.access().store(), 0));
        let selected = match (&self.before_delete, selector) {
            (Some(key), _) => point::before_delete(chain, key.as_encoded_bytes()).await?,
            (None, Some(selector)) => point::select(chain, selector).await?,
            (None, None) => point::newest(chain).await?,
        };
        drop(progress);
        print_warnings(&selected);
        if self.time.is_some() || self.before_delete.is_some() {
            eprintln!("  selected snapshot {}: {}", selected.number, selected.reason);
        }
        Ok(selected)
    }
}

/// Prints what is wrong with the selected part of the log.
pub(crate) fn print_warnings(selected: &Selected) {
    selected
        .notes
        .iter()
        .filter(|note| note.starts_with(point::WARNING))
        .for_each(|note| eprintln!("{note}"));
}

/// Parses a time in the past, in this machine's time zone.
fn parse_past_time(text: &str) -> Result<Moment, MomentError> {
    Moment::read(text, Timestamp::now(), &TimeZone::system(), Direction::Back)
}
