//! What a cluster's row shows beside its verdict: its disks at risk, and its drills.
//!
//! That takes more requests than a refresh may. So it is read in the background, and only while
//! someone looks at the list: when the list is opened, and then with each new verdict.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use holdfast_fleet::{Fleet, Line, OpenVault};
use holdfast_restore::drill::{Day, DrillLog, DrillResult, Period, utc_date};
use holdfast_restore::objects::deleted::{DisksAtRisk, disks_at_risk};
use holdfast_restore::past::Past;
use holdfast_restore::point::Points;
use holdfast_restore::text;
use holdfast_vault::format::ClusterId;
use jiff::ToSpan;
use jiff::civil::Date;
use tokio::runtime::Handle;

use crate::cluster::first_copy;
use crate::{Console, lock, now_ms};

const STRIP_DAYS: i32 = 30;
/// How far back a deletion that has ended is looked for. The list of deletions begins with as much.
const REACH_MS: i64 = 24 * 3_600_000;
/// Between two readings of a cluster, however often the list is opened.
const MIN_INTERVAL_MS: i64 = 2_000;
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Default)]
pub(crate) struct Overview {
    pub(crate) disks: DisksAtRisk,
    /// The last days, oldest first.
    pub(crate) days: Vec<Day>,
    /// Why the last reading has failed. It can name a key.
    pub(crate) error: Option<String>,
    is_being_read: bool,
    /// When the last reading began, and the time of the verdict then.
    read_ms: i64,
    checked_ms: Option<i64>,
    /// The list was opened since that reading began.
    is_wanted: bool,
    /// The time of the newest state that the disks are known for.
    known_ms: Option<i64>,
    /// The day and the last drill that `days` were read with.
    drills: Option<(Date, Option<(i64, DrillResult)>)>,
}

#[derive(Default)]
pub(crate) struct Overviews {
    all: Mutex<BTreeMap<ClusterId, Overview>>,
    /// A reading may scan a whole snapshot, so there is one at a time.
    turn: tokio::sync::Mutex<()>,
}

/// What is known of a cluster. Begins to read it again if that is due.
pub(crate) fn of(
    (console, fleet): (&Arc<Console>, &Arc<Fleet>),
    line: &Line,
    was_opened: bool,
) -> Overview {
    let Some(cluster) = line.cluster.filter(|_| line.checked_ms.is_some()) else {
        return Overview::default();
    };
    let mut all = lock(&console.overviews.all);
    let own = all.entry(cluster).or_default();
    let is_old = !(0..MIN_INTERVAL_MS).contains(&(now_ms() - own.read_ms));
    own.is_wanted |= was_opened;
    if !own.is_being_read && (own.checked_ms != line.checked_ms || own.is_wanted && is_old) {
        (own.is_being_read, own.is_wanted) = (true, false);
        tokio::spawn(renew(console.clone(), fleet.clone(), (cluster, line.clone()), own.clone()));
    }
    own.clone()
}

async fn renew(
    console: Arc<Console>,
    fleet: Arc<Fleet>,
    (cluster, line): (ClusterId, Line),
    last: Overview,
) {
    let _turn = console.overviews.turn.lock().await;
    let last =
        Overview { read_ms: now_ms(), checked_ms: line.checked_ms, is_being_read: false, ..last };
    let (shared, mut next) = (console.clone(), last.clone());
    let work = move || {
        let read = async {
            let opened = fleet.open(first_copy(&line).context("it has no copy")?).await?;
            let drills = next.read_drills(&fleet, &line, &opened).await;
            next.read_disks(&shared, &opened).await.and(drills)
        };
        let read = Handle::current().block_on(tokio::time::timeout(TIMEOUT, Box::pin(read)));
        let read = read.context("it takes too long to read").flatten();
        Overview { error: read.err().map(|error| text::causes(error.as_ref())), ..next }
    };
    let failed = |_| Overview { error: Some("internal error".to_owned()), ..last };
    let next = tokio::task::spawn_blocking(work).await.unwrap_or_else(failed);
    let mut all = lock(&console.overviews.all);
    let own = all.entry(cluster).or_default();
    *own = Overview { is_wanted: own.is_wanted, ..next };
}

impl Overview {
    /// Whether a newer one is about to come.
    pub(crate) fn is_pending(&self) -> bool {
        self.is_being_read || self.is_wanted
    }

    async fn read_drills(
        &mut self,
        fleet: &Fleet,
        line: &Line,
        opened: &OpenVault,
    ) -> anyhow::Result<()> {
        let today = utc_date(self.read_ms);
        let drills = Some((today, line.last_drill_result()));
        if self.drills != drills {
            let period =
                Period::new(today.saturating_sub((STRIP_DAYS - 1).days()), today, self.read_ms)?;
            let log = DrillLog::read(&opened.vault, DrillLog::default()).await?;
            (self.days, self.drills) = (log.audit(period, fleet.max_age()).days, drills);
        }
        Ok(())
    }

    async fn read_disks(&mut self, console: &Console, opened: &OpenVault) -> anyhow::Result<()> {
        let chain = opened.vault.chain();
        if chain.catalogue().latest().is_none() {
            return Ok(());
        }
        let (points, reader) = (Points::find(chain).await?, console.reader(chain));
        let past = Past::new(chain, &points, Some(&reader));
        let end_ms = past.end().served.until_ms;
        let known_ms = self.known_ms.take().filter(|known_ms| *known_ms <= end_ms);
        let found = disks_at_risk(&past, &reader, end_ms - REACH_MS, known_ms).await?;
        self.disks = found.unwrap_or_else(|| self.disks.clone());
        ensure!(past.damage().is_empty(), "{}", past.damage().join("; "));
        self.known_ms = Some(end_ms);
        self.disks.warning.clone().map_or(Ok(()), |warning| Err(anyhow!(warning)))
    }
}
