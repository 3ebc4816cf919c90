//! Runs the commands that `deleted`, `revert` and the console print for random histories.
//!
//! The judge is a list of all writes. A command may change only a key whose last write lies in its
//! revisions, and running it again changes nothing. `HOLDFAST_SEED` chooses another history.

use super::{Keys, Scene};
use crate::console::commands;
use crate::daemon::logged::{delete, grant, put, write};
use crate::daemon::recorded::Recorded;
use holdfast_tests::console::{Console, links};
use holdfast_tests::objects::Random;
use holdfast_tests::recorder::Recorder;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// In folders that lie inside each other, and with first words that begin alike.
const KEYS: [&str; 8] = ["/h/a/1", "/h/a/2", "/h/a/3", "/h/b/1", "/h/b/2", "/h/c", "/h1", "/hx/a"];

/// A value with its lease; `None`: deleted.
type Content = Option<(Vec<u8>, i64)>;

struct Model {
    scene: Scene,
    recorder: Recorder,
    random: Random,
    lease: i64,
    /// The writes of each key by their revisions.
    writes: BTreeMap<Vec<u8>, BTreeMap<i64, Content>>,
    /// The revision up to which `writes` reaches.
    known: i64,
}

impl Model {
    /// One or two keys in one transaction.
    async fn write(&mut self) {
        let mut pick = || KEYS[usize::try_from(self.random.below(8)).unwrap()];
        let keys = BTreeSet::from([pick(), pick()]);
        let count = 1 + usize::from(self.random.below(3) == 0);
        let steps = keys.into_iter().take(count).map(|key| match self.random.below(12) {
            0..6 => delete(key),
            6 => put(key, "held", self.lease),
            _ => put(key, &self.random.below(1000).to_string(), 0),
        });
        write(&self.scene.client, Vec::from_iter(steps)).await;
    }

    /// Adds etcd's newer revisions to the list.
    async fn follow(&mut self) {
        for revision in self.known + 1..=self.scene.revision().await {
            let records = self.scene.records("/", revision).await;
            for key in KEYS.map(str::as_bytes) {
                let (record, own) = (records.iter().find(|kv| kv.key == key), key.to_vec());
                let writes = self.writes.entry(own).or_default();
                let existed = writes.last_key_value().is_some_and(|(_, last)| last.is_some());
                if record.map_or(existed, |kv| kv.mod_revision == revision) {
                    writes.insert(revision, record.map(|kv| (kv.value.to_vec(), kv.lease)));
                }
            }
            self.known = revision;
        }
    }

    async fn record(&mut self) {
        write(&self.scene.client, [put("mark", "", 0)]).await;
        self.follow().await;
        self.recorder.record(self.known).await;
    }

    /// The keys after a command. It may change only the `named` ones.
    fn after(&self, line: &str, named: &[Vec<u8>]) -> Keys {
        let number = |flag: &str| -> i64 {
            line.split(' ').skip_while(|word| *word != flag).nth(1).unwrap().parse().unwrap()
        };
        let (before, through) = (number("--revision"), number("--through"));
        let content = |(key, writes): (&Vec<u8>, &BTreeMap<i64, Content>)| {
            let (last, now) = writes.last_key_value()?;
            let at =
                |revision| writes.range(..=revision).next_back().and_then(|(_, it)| it.clone());
            let old = match line.contains("--deleted") {
                true => at(last - 1).filter(|_| now.is_none()),
                false => at(before),
            };
            let is_written = named.contains(key)
                && (before + 1..=through).contains(last)
                && old.iter().chain(now).all(|(_, lease)| *lease == 0)
                && (old.is_some() || line.contains("--prune"));
            Some((key.clone(), if is_written { old? } else { now.clone()? }))
        };
        self.writes.iter().filter_map(content).collect()
    }

    /// Runs a command twice. Gives the command that undoes it, if it has written.
    async fn check(&mut self, line: &str, named: &[Vec<u8>]) -> Option<String> {
        self.follow().await;
        let (expected, line) = (self.after(line, named), format!("{line} --wait 0s"));
        let first = self.scene.confirmed(&line).await;
        assert_eq!(self.scene.keys("/").await, expected, "{line}\n{first:?}\n{:?}", self.writes);
        let revision = self.scene.revision().await;
        let second = self.scene.confirmed(&line).await;
        assert_eq!(
            (second.code, self.scene.revision().await),
            (first.code, revision),
            "{second:?}"
        );
        (revision > self.known).then(|| first.undo().to_owned())
    }
}

#[tokio::test]
async fn a_printed_command_changes_only_its_event_and_only_once() {
    let seed = std::env::var("HOLDFAST_SEED").map_or(1, |text| text.parse().unwrap());
    println!("SEED={seed}");
    let Recorded { etcd, site, client, recorder } = Recorded::start().await;
    let lease = grant(&client, 3600).await;
    let (scene, random) = (Scene { etcd, client, site }, Random::new(seed));
    let mut model = Model { scene, recorder, random, lease, writes: BTreeMap::new(), known: 2 };
    let (mut written, all) = (0, KEYS.map(Vec::from));
    for round in 0..3 {
        let start = model.known;
        write(&model.scene.client, KEYS.map(|key| put(key, &round.to_string(), 0))).await;
        for _ in 0..14 {
            model.write().await;
        }
        model.record().await;
        let listed = model.scene.run("holdfast deleted -o json").await.has(0, &[]).out;
        let entries: Vec<Value> = serde_json::from_str(&listed).unwrap();
        for entry in entries.iter().filter(|entry| entry["revision"].as_i64() > Some(start)) {
            // The vault does not get these writes, so etcd must tell of them.
            model.write().await;
            let keys = entry["deleted"].as_array().unwrap().iter();
            let named = Vec::from_iter(keys.map(|key| Vec::from(key["key"].as_str().unwrap())));
            let Some(undo) = model.check(entry["command"].as_str().unwrap(), &named).await else {
                continue;
            };
            written += 1;
            if written % 2 == 1 {
                model.write().await;
                model.record().await;
                model.check(&undo, &named).await;
            }
        }
    }

    model.record().await;
    let site = &model.scene.site;
    let console = Console::logged_in(site.command(&site.on_vault(&["console"]))).await;
    let view = format!("{}browse", console.first_cluster().await);
    let folder = console.get(&format!("{view}?prefix=/h/&further=1")).await.1;
    let mut lines = Vec::new();
    for change in links(&folder).iter().filter(|link| link.contains("change=")).take(7) {
        lines.extend(commands(&console.get(&format!("{view}{change}")).await.1));
    }
    for line in lines.iter().filter(|line| line.starts_with("holdfast revert")) {
        let name = line.split(' ').nth(2).unwrap().as_bytes();
        let named = Vec::from_iter(all.iter().filter(|key| key.starts_with(name)).cloned());
        written += u32::from(model.check(line, &named).await.is_some());
        model.record().await;
    }
    assert!(written >= 3, "only {written} commands have written");
}

#[tokio::test]
async fn a_key_that_was_deleted_again_on_purpose_stays_deleted() {
    let mut log = Recorded::start().await;
    log.write([put("/k/a", "1", 0), put("/k/b", "1", 0), put("/k/c", "1", 0)]).await;
    log.write([delete("/k/a"), delete("/k/b"), delete("/k/c")]).await;
    let command = |out: &str| out.lines().last().unwrap().to_owned();
    let line = command(&crate::daemon::recorded::on_vault(&log.site, "deleted").await.out);
    log.write([put("/k/a", "2", 0)]).await;
    log.write([delete("/k/a")]).await;
    write(&log.client, [put("/k/b", "2", 0)]).await;
    write(&log.client, [delete("/k/b")]).await;
    let Recorded { etcd, site, client, .. } = log;
    let (scene, line) = (Scene { etcd, client, site }, format!("{line} --wait 0s"));
    let listed = ["! /k/a ", "! /k/b ", "+ /k/c\n"];
    scene.confirmed(&format!("{line} --dry-run")).await.has(1, &listed);

    let mut asking = scene.ask(line.trim().strip_prefix("holdfast revert").unwrap()).await;
    write(&scene.client, [put("/k/c", "2", 0)]).await;
    let revision = write(&scene.client, [delete("/k/c")]).await;
    asking.answer("y");
    asking.ended().await.has(1, &["0 keys of 1"]);
    scene.confirmed(&line.replace("/k/", "/typo/").replace("deleted", "prune")).await.has(1, &[]);

    scene.compact().await;
    scene.confirmed(&line).await.has(1, &["created and deleted again", "--accept-partial"]);
    assert_eq!(scene.revision().await, revision);
}

#[tokio::test]
async fn a_folder_that_was_overwritten_in_a_gap_is_repaired_from_the_console() {
    let mut log = Recorded::start().await;
    let keys = |value| ["/f/1", "/f/2"].map(|key| put(key, value, 0));
    log.write(keys("old")).await;
    log.write(keys("good")).await;
    write(&log.client, keys("bad")).await;
    log.make_gap().await;
    let Recorded { etcd, site, client, .. } = log;
    let console = Console::logged_in(site.command(&site.on_vault(&["console"]))).await;
    let view = format!("{}browse", console.first_cluster().await);
    let page = async |query: &str| console.get(&format!("{view}{query}")).await.1;
    let reverts = |page: &str| {
        Vec::from_iter(commands(page).into_iter().filter(|line| line.contains(" revert ")))
    };
    // A page offers no command for another change than it shows.
    let created = reverts(&page("?key=/f/1&from=@2&at=@3").await);
    assert!(created[0].contains("--prune --revision 2 --through 3"), "{created:?}");
    assert_eq!(reverts(&page("?key=/f/1&from=now&at=@3").await), [""; 0]);
    let folder = page("?prefix=/f/&further=1").await;
    assert_eq!(reverts(&folder), [""; 0]);

    let gap = links(&folder).into_iter().find(|link| link.contains("from=")).unwrap();
    let (line, scene) = (reverts(&page(&gap).await).remove(0), Scene { etcd, client, site });
    scene.confirmed(&line).await.has(0, &["2 keys of 2"]);
    assert!(scene.keys("/f/").await.values().all(|(value, _)| value == b"good"));
}
