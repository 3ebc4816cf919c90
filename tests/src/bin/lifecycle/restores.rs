//! The first check: a restore gives a state that etcd really had at the chosen moment, and the
//! restored member accepts a write.

use crate::causes::Cause;
use crate::clients::check_leases;
use crate::cluster;
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::model::{Deletion, Moment};
use crate::policy::Window;
use crate::site::{self, Output};
use crate::status::{Status, Store, items};
use crate::users::Users;
use crate::verdict::Owed;
use holdfast_tests::contents::{self, Contents};
use holdfast_tests::etcd::Etcd;
use holdfast_tests::objects::Object;
use std::path::Path;

/// A member alone never connects to its own peer URL.
pub(crate) const PEER_URL: &str = "http://127.0.0.1:2380";

/// Two failures that no change of the stores can excuse.
pub(crate) const NEVER_HAD: &str = "a command gives a state that etcd never had";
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
    /// Whether the restore must give a result.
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
    pub(crate) async fn choose(
        &self,
        status: &Status,
        store: usize,
        kind: Kind,
        number: usize,
    ) -> Checked<Choice> {
        let promised = status.store(store);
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
            Kind::Snapshot => pick(&self.snapshots(store).await?, number)
                .map(|&(number, revision)| (Point::Snapshot { number, revision }, is_whole)),
            Kind::BeforeDelete => self.model.deletion.clone().map(|deletion| {
                let is_kept = is_whole && !self.has_pruned && self.site.window == Window::DAY;
                let is_promised = deletion.is_logged && is_kept && store == 0;
                (Point::BeforeDelete(deletion), is_promised)
            }),
        };
        let choice = found.map(|(point, is_promised)| Choice { store, point, is_promised });
        Ok(choice.unwrap_or_else(|| Choice::newest(store, &promised)))
    }

    /// The number and revision of each snapshot.
    pub(crate) async fn snapshots(&self, store: usize) -> Checked<Vec<(i64, i64)>> {
        let from = &self.site.stores[store];
        let output = self.holdfast(&["snapshots", "-o", "json", "--from", from]).await;
        self.check_owed(&output, Owed::unless(self.has_any(&[Cause::Loss, Cause::Promotion])))?;
        let list = serde_json::from_str(&output.out).unwrap_or_default();
        let numbers =
            |one: &serde_json::Value| one["number"].as_i64().zip(one["revision"].as_i64());
        Ok(items(&list).filter_map(numbers).collect())
    }

    /// Runs `holdfast restore`. `None`: it failed, and owed nothing.
    pub(crate) async fn restore(
        &self,
        choice: &Choice,
        data_dir: &str,
        peer_url: &str,
        bumps: bool,
    ) -> Checked<Option<Output>> {
        let flags = choice.flags(self);
        // A copy under production's name would be refused while that serves.
        let name = if peer_url == PEER_URL { "copy" } else { "default" };
        let mut args = vec!["restore", "--name", name, "--data-dir", data_dir];
        args.extend(["--peer-url", peer_url]);
        args.extend((!bumps).then_some("--bump=none"));
        args.extend(flags.iter().map(String::as_str));
        // A new machine's clock can be wrong. It serves only `--time`, a bump, and S3's signatures.
        let may_be_wrong =
            !bumps && self.site.buckets.is_none() && !matches!(choice.point, Point::Time(_));
        let days = if may_be_wrong { [0, -3, 0, 3][self.model.states.len() % 4] } else { 0 };
        if days != 0 {
            self.site.note(&format!("  the restoring machine's clock is {days:+} days off"));
        }
        let command = |more: &[&str]| {
            let mut command = self.command(&[&args, more].concat());
            if days != 0 {
                let seconds = self.site.ahead.as_secs().cast_signed() + days * 86_400;
                site::fake_time(&mut command).env("FAKETIME", format!("{seconds:+}"));
            }
            command
        };
        // A failed comparison is repeated if the stores changed, so production is left out.
        let is_new = !Path::new(data_dir).exists();
        let mut dry = None;
        if is_new && self.model.states.len().is_multiple_of(5) {
            dry = Some(site::run(command(&["--dry-run"])).await);
            assert!(!Path::new(data_dir).exists(), "--dry-run has created {data_dir}");
        }
        let output = self.change(command, data_dir, self.owed(choice)).await?;
        dry.map_or(Ok(()), |dry| self.check_dry_run(&dry, output.as_ref()))?;
        Ok(output)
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
        // Only a history that has outgrown the quota may need a larger one.
        let mut etcd = match self.has(Cause::Gap) {
            true => cluster::start_restored(version, &data_dir, &output.text).await,
            false => cluster::start_member(version, &data_dir).await,
        };
        let client = cluster::client(&etcd);
        let (found, users) = (cluster::read(&client).await, Users::read(&client).await);
        check_leases(&client, &found, &output).await?;
        let accepted = accepts_write(&etcd, &output).await;
        etcd.kill().await;
        let states = self.states_with(&found, &output)?;
        self.judge(choice, &output, &states, Some(&users))?;
        accepted.map(|()| states)
    }

    /// The states that have the records of a command's result. There must be one.
    pub(crate) fn states_with(&self, found: &Contents, output: &Output) -> Checked<Vec<usize>> {
        let states = self.model.matching(found);
        if states.is_empty() {
            return fail(NEVER_HAD, format!("{}\n{}", self.model.nearest(found), output.text));
        }
        Ok(states)
    }
}

async fn accepts_write(etcd: &Etcd, restore: &Output) -> Checked {
    let object = Object { key: "/after".to_owned(), value: b"the restore".to_vec() };
    let Err(error) = contents::put(&cluster::client(etcd), std::iter::once(object), 1).await else {
        return Ok(());
    };
    let bytes = std::fs::metadata(etcd.database()).map_or(0, |facts| facts.len());
    let detail = format!("{error}; its database has {bytes} bytes\n{}", restore.text);
    fail(NO_WRITE, detail)
}
