//! Reverts are compared with a model while another client writes, and while they are killed.
//!
//! The judge is etcd's own history: each revision that the other client has not written must
//! change only keys that are still as they were at the plan, and give them the wanted value.
//! `HOLDFAST_SEED` and `HOLDFAST_REVERT_ROUNDS` choose other sequences.

use super::{Keys, Scene, put_bytes};
use crate::daemon::logged::{delete, write};
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::Options;
use holdfast_tests::objects::Random;
use std::collections::{BTreeMap, BTreeSet};

const KEYS: u64 = 60;

/// Each key with its value and the revision of its last write.
type Records = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;

struct Round<'a> {
    scene: &'a Scene,
    random: Random,
    prunes: bool,
    wanted: Keys,
    /// The revisions that the other client has written.
    foreign: BTreeSet<i64>,
}

impl Round<'_> {
    /// A write of the other client. Few values, so that it also writes what was there.
    async fn disturb(&mut self) {
        let key = format!("/m/{}", self.random.below(KEYS));
        let value = vec![0xfe; usize::try_from(self.random.below(4)).unwrap()];
        let change = match self.random.below(3) {
            0 => delete(&key),
            _ => put_bytes(key.as_bytes(), &value),
        };
        // The second write makes sure that the revision is ours.
        self.foreign.insert(write(&self.scene.client, [change, put_bytes(b"/mark", b"")]).await);
    }

    async fn records(&self, revision: i64) -> Records {
        let records = self.scene.records("/m/", revision).await.into_iter();
        records.map(|kv| (kv.key.to_vec(), (kv.value.to_vec(), kv.mod_revision))).collect()
    }

    /// The model: what a revert makes of these keys.
    fn reverted(&self, live: &Keys) -> Keys {
        let kept = live.clone().into_iter().filter(|_| !self.prunes);
        kept.chain(self.wanted.clone()).collect()
    }

    /// Checks the revisions after a plan. Returns whether one of them had the wanted state, and
    /// the keys that the other client has changed.
    async fn check_history(&self, planned_at: i64) -> (bool, BTreeSet<Vec<u8>>) {
        let planned = self.records(planned_at).await;
        let (mut before, mut was_reached, mut touched) = (planned.clone(), false, BTreeSet::new());
        for revision in planned_at + 1..=self.scene.revision().await {
            let after = self.records(revision).await;
            let keys = BTreeSet::from_iter(before.keys().chain(after.keys()));
            for key in keys.into_iter().filter(|key| before.get(*key) != after.get(*key)) {
                if self.foreign.contains(&revision) {
                    touched.insert(key.clone());
                    continue;
                }
                let [old, new] = [&before, &after].map(|side| side.get(key).map(|own| &own.0));
                assert_eq!(before.get(key), planned.get(key), "revision {revision} lost a write");
                assert_eq!(new, self.wanted.get(key).map(|own| &own.0), "revision {revision}");
                assert!(old != new && (new.is_some() || self.prunes), "revision {revision}");
            }
            let keys = after.iter().map(|(key, own)| (key.clone(), (own.0.clone(), 0))).collect();
            was_reached |= self.reverted(&keys) == keys;
            before = after;
        }
        (was_reached, touched)
    }

    async fn run(&mut self, is_disturbed: bool, is_killed: bool) {
        let scene = self.scene;
        let then = scene.revision().await;
        scene.site.back_up().await;
        for _ in 0..2 * KEYS {
            self.disturb().await;
        }
        scene.compact().await;
        scene.site.back_up().await;
        let (before, planned_at) = (scene.keys("/m/").await, scene.revision().await);
        let prune = if self.prunes { "--prune" } else { "" };
        let mut asking = scene.ask(&format!("/m/ --prefix --revision {then} {prune}")).await;
        for _ in 0..5 * u8::from(is_disturbed) {
            self.disturb().await;
        }

        self.foreign.retain(|revision| *revision > planned_at);
        let kill_after = 1 + self.random.below(6);
        asking.answer("y");
        while asking.child.try_wait().unwrap().is_none() {
            if is_disturbed && self.foreign.len() < 25 {
                self.disturb().await;
            }
            let own = scene.revision().await.abs_diff(planned_at) - self.foreign.len() as u64;
            if is_killed && own >= kill_after {
                asking.child.kill().await.unwrap();
            }
        }
        let first = asking.ended().await;
        println!("revision {planned_at}: exit code {:?}", first.code);
        let (was_reached, touched) = self.check_history(planned_at).await;
        let live = scene.keys("/m/").await;
        assert!(first.code != Some(0) || was_reached, "{first:?}");
        assert!(first.code != Some(1) || is_disturbed, "{first:?}");
        if first.code.is_some() {
            let untouched = |keys: &Keys| {
                Keys::from_iter(keys.clone().into_iter().filter(|own| !touched.contains(&own.0)))
            };
            assert_eq!(untouched(&live), untouched(&self.reverted(&before)), "{first:?}");
        }

        // What a killed run has written needs no backup, but the other client's values do.
        if is_disturbed {
            scene.site.back_up().await;
        }
        let (resumed, reverted) = (scene.confirmed(first.resume()).await, self.reverted(&live));
        let kept = |keys: &Keys, is_touched: bool| {
            let own = keys.iter().filter(|(key, _)| touched.contains(*key) == is_touched);
            Keys::from_iter(own.map(|(key, own)| (key.clone(), own.clone())))
        };
        let after = scene.keys("/m/").await;
        assert_eq!(kept(&after, false), kept(&reverted, false), "{resumed:?}");
        assert_eq!(kept(&after, true), kept(&live, true), "{resumed:?}");
        assert!(resumed.code == Some(0) || is_disturbed && after != reverted, "{resumed:?}");
        if !is_disturbed && !is_killed {
            scene.compact().await;
            scene.site.back_up().await;
            scene.confirmed(first.undo()).await.has(0, &[]);
            assert_eq!(scene.keys("/m/").await, before);
        }
    }
}

#[tokio::test]
async fn revert_follows_a_model_under_other_writes_and_kills() {
    let number = |name, usual| std::env::var(name).map_or(usual, |text| text.parse().unwrap());
    let (seed, rounds): (u64, u64) =
        (number("HOLDFAST_SEED", 1), number("HOLDFAST_REVERT_ROUNDS", 4));
    println!("SEED={seed}");
    // Many small transactions, so that writes and kills fall between them.
    let scene = Scene::start(Options::new(any_etcd()).with_flags(&["--max-txn-ops=2"])).await;
    let (random, wanted, foreign) = (Random::new(seed), Keys::new(), BTreeSet::new());
    let mut round = Round { scene: &scene, random, prunes: false, wanted, foreign };
    for number in 0..rounds {
        for _ in 0..KEYS {
            round.disturb().await;
        }
        round.wanted = scene.keys("/m/").await;
        round.prunes = (seed % 2 + number + number / 2 + number / 4) % 2 == 0;
        round.run(number % 2 == 0, number % 4 == 1 || number % 4 == 2).await;
    }
}
