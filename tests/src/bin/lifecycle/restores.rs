//! The first check: a restore gives a state that etcd really had at the chosen moment, and the
//! restored member accepts a write.

use crate::causes::Cause;
use crate::cluster;
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::model::{Deletion, Moment};
use crate::policy::Window;
use crate::site::{self, Output};
use crate::status::{Store, items};
use holdfast_tests::contents::{self, Contents};
use holdfast_tests::etcd::Etcd;
use holdfast_tests::objects::Object;

/// How much older a state may be without a warning: the recovery point, and the second to which
/// times are rounded.
const TOLERANCE_MS: i64 = 2000;
/// A member alone never connects to its own peer URL.
pub(crate) const PEER_URL: &str = "http://127.0.0.1:2380";

/// Two failures that no change of the stores can excuse.
pub(crate) const NEVER_HAD: &str = "a restore gives a state that etcd never had";
pub(crate) const NO_WRITE: &str = "the restored member refuses a write";

/// A state to restore.
pub(crate) enum Point {
    /// With the revision that `status` gives for it.
    Newest(Option<i64>),
    Revision(i64),
    Time(Moment),
    Snapshot {
        number: i64,
        revision: i64,
    },
    BeforeDelete(Deletion),
}

/// A state in one of the stores.
pub(crate) struct Choice {
    pub(crate) store: usize,
    pub(crate) point: Point,
    /// Whether the restore must succeed.
    pub(crate) is_promised: bool,
}

/// The kinds of [`Point`].
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Newest,
    Revision,
    Time,
    Snapshot,
    BeforeDelete,
}

impl Kind {
    pub(crate) fn any(number: usize) -> Kind {
        use Kind::*;
        [Revision, Time, Newest, Revision, Time, Snapshot, BeforeDelete][number % 7]
    }
}

fn pick<T>(items: &[T], number: usize) -> Option<&T> {
    items.get(number.checked_rem(items.len())?)
}

impl Choice {
    pub(crate) fn newest(store: usize, promised: &Store) -> Choice {
        let is_promised = promised.revision.is_some();
        Choice { store, point: Point::Newest(promised.revision), is_promised }
    }

    pub(crate) fn flags(&self, life: &Life) -> Vec<String> {
        let mut flags = match &self.point {
            Point::Newest(_) => Vec::new(),
            Point::Revision(revision) => vec![format!("--revision={revision}")],
            Point::Time(moment) => {
                let time = jiff::Timestamp::from_millisecond(moment.time_ms).expect("it was now");
                vec![format!("--time={time}")]
            }
            Point::Snapshot { number, .. } => vec![format!("--snapshot={number}")],
            Point::BeforeDelete(deletion) => vec![format!("--before-delete={}", deletion.key)],
        };
        if self.store > 0 {
            flags.push(format!("--from={}", life.site.stores[self.store]));
        }
        flags
    }
}

impl Life {
    /// Chooses a state of this kind by a number; the newest if there is none of the kind.
    pub(crate) async fn choose(&self, store: usize, kind: Kind, number: usize) -> Choice {
        let promised = self.status().await.store(store);
        let is_whole = !self.has(Cause::Loss);
        let found = match kind {
            Kind::Newest => None,
            Kind::Revision => pick(&promised.intervals, number).map(|interval| {
                let (first, last) = (*interval.revisions.start(), *interval.revisions.end());
                // A quarter of the choices are at or next to an end.
                let inner = (number / 8) as i64;
                let revision = match number % 8 {
                    0 => first + inner % 2,
                    1 => last - inner % 2,
                    _ => first + number as i64 % (last - first + 1),
                };
                (Point::Revision(revision.clamp(first, last)), true)
            }),
            Kind::Time => pick(&self.model.moments, number).map(|moment| {
                let mut times = promised.intervals.iter().map(|interval| &interval.times);
                (Point::Time(*moment), times.any(|times| times.contains(&moment.time_ms)))
            }),
            Kind::Snapshot => pick(&self.snapshots(store).await, number)
                .map(|&(number, revision)| (Point::Snapshot { number, revision }, is_whole)),
            Kind::BeforeDelete => self.model.deletion.clone().map(|deletion| {
                let is_kept = is_whole && !self.has_pruned && self.site.window == Window::DAY;
                let is_promised = deletion.is_logged && is_kept && store == 0;
                (Point::BeforeDelete(deletion), is_promised)
            }),
        };
        let choice = found.map(|(point, is_promised)| Choice { store, point, is_promised });
        choice.unwrap_or_else(|| Choice::newest(store, &promised))
    }

    /// The number and revision of each snapshot.
    pub(crate) async fn snapshots(&self, store: usize) -> Vec<(i64, i64)> {
        let from = &self.site.stores[store];
        let output = self.holdfast(&["snapshots", "-o", "json", "--from", from]).await;
        let list = serde_json::from_str(&output.out).unwrap_or_default();
        let numbers =
            |one: &serde_json::Value| one["number"].as_i64().zip(one["revision"].as_i64());
        items(&list).filter_map(numbers).collect()
    }

    /// Runs `holdfast restore`. `None`: it refused what was not promised.
    pub(crate) async fn restore(
        &self,
        choice: &Choice,
        data_dir: &str,
        peer_url: &str,
        bumps: bool,
    ) -> Checked<Option<Output>> {
        let flags = choice.flags(self);
        let mut args = vec!["restore", "--name=default", "--data-dir", data_dir];
        args.extend(["--peer-url", peer_url, if bumps { "--bump=auto" } else { "--bump=none" }]);
        args.extend(flags.iter().map(String::as_str));
        let mut command = self.site.command(&self.production.agents[0].config(), &args);
        // A new machine's clock can be wrong. It serves only `--time`, a bump, and S3's signatures.
        let may_be_wrong =
            !bumps && self.site.buckets.is_none() && !matches!(choice.point, Point::Time(_));
        let days = [0, -3, 0, 3][self.model.states.len() % 4];
        if may_be_wrong && days != 0 {
            self.site.note(&format!("  the restoring machine's clock is {days:+} days off"));
            let seconds = self.site.ahead.as_secs().cast_signed() + days * 86_400;
            site::fake_time(&mut command).env("FAKETIME", format!("{seconds:+}"));
        }
        let output = site::run(command).await;
        if output.succeeded {
            return Ok(Some(output));
        }
        self.site.note(&format!("  restore {}: {}", flags.join(" "), output.error()));
        if choice.is_promised {
            return fail("a state that is promised cannot be restored", output.text);
        }
        Ok(None)
    }

    /// Restores beside the cluster, and checks the result. Gives the states that it is equal to.
    pub(crate) async fn try_out(&self, choice: &Choice) -> Checked<Vec<usize>> {
        let folder = self.site.path("trial");
        site::remove(&folder);
        std::fs::create_dir(&folder).expect("the folder is ours");
        let data_dir = format!("{folder}/etcd");
        let Some(output) = self.restore(choice, &data_dir, PEER_URL, false).await? else {
            return Ok(Vec::new());
        };
        let version = self.production.etcd.version();
        let mut etcd = cluster::start_restored(version, &data_dir, &output.text).await;
        let found = cluster::read(&etcd.client()).await;
        let accepted = accepts_write(&etcd, &output).await;
        etcd.kill().await;
        let states = self.judge(choice, &output, &found)?;
        accepted.map(|()| states)
    }

    /// Compares what a restored member serves with the model. Call it before the model has that
    /// member. Gives the states that it is equal to.
    pub(crate) fn judge(
        &self,
        choice: &Choice,
        output: &Output,
        found: &Contents,
    ) -> Checked<Vec<usize>> {
        let (model, text) = (&self.model, &output.text);
        let states = model.matching(found);
        if states.is_empty() {
            let detail = format!("{}\n{text}", model.nearest(found));
            return fail(NEVER_HAD, detail);
        }
        let warns = text.contains("WARNING");
        let is_right = |&state: &usize| match &choice.point {
            Point::Newest(None) => true,
            Point::Newest(Some(revision))
            | Point::Revision(revision)
            | Point::Snapshot { revision, .. } => model.revision(state) == *revision,
            Point::Time(_) if warns => true,
            Point::Time(Moment { logged: Some(logged), .. }) if choice.store == 0 => {
                state == *logged
            }
            Point::Time(Moment { time_ms, .. }) => {
                let state = &model.states[state];
                state.from_ms <= *time_ms && time_ms - TOLERANCE_MS <= state.until_ms
            }
            Point::BeforeDelete(deletion) if choice.is_promised => state == deletion.before,
            Point::BeforeDelete(deletion) => found.records.contains_key(deletion.key.as_bytes()),
        };
        let revisions: Vec<i64> = states.iter().map(|state| model.revision(*state)).collect();
        let flags = choice.flags(self).join(" ");
        let warning = if warns { ", with a warning" } else { "" };
        self.site.note(&format!("  restore {flags}: the state of revision {revisions:?}{warning}"));
        if !states.iter().any(is_right) {
            let detail = format!("it is the state of revision {revisions:?}\n{text}");
            return fail("a restore gives the state of another moment", detail);
        }
        Ok(states)
    }
}

async fn accepts_write(etcd: &Etcd, restore: &Output) -> Checked {
    let object = Object { key: "/after".to_owned(), value: b"the restore".to_vec() };
    let Err(error) = contents::put(&etcd.client(), std::iter::once(object), 1).await else {
        return Ok(());
    };
    let bytes = std::fs::metadata(etcd.database()).map_or(0, |facts| facts.len());
    let detail = format!("{error}; its database has {bytes} bytes\n{}", restore.text);
    fail(NO_WRITE, detail)
}
