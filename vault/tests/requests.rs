//! What is done often takes few requests also on a long log, and still notices a loss.

use crate::log::{append, begin, started};
use crate::packs::packing;
use crate::support::*;
use holdfast_vault::clock::{Clock, SystemClock};
use holdfast_vault::copy::{CopyError, CopyMark, CopyMode};
use holdfast_vault::log::{Log, LogTail, LogWriter, Until};
use holdfast_vault::proto::Status;
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::snapshot::SnapshotOptions;
use holdfast_vault::store::faults::Faulty;
use holdfast_vault::{Store, Vault, VaultOptions};
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use proptest::prelude::*;
use std::sync::Arc;
use std::time::Duration;

/// The log objects after the newest snapshot.
const TAIL: i64 = 10;
const ROUND_TRIP: Duration = Duration::from_millis(100);

/// A vault whose calls are counted.
struct Counted {
    inner: Inner,
    counter: Arc<Faulty>,
    vault: Vault,
    etcd: Etcd,
    writer: LogWriter,
}

impl Counted {
    /// With so many log objects before the newest snapshot.
    async fn new(objects: i64) -> Counted {
        let inner = memory();
        let counter = Arc::new(Faulty::new(inner.clone()));
        let (mut vault, etcd) = started(&(counter.clone() as Inner), 0).await;
        let writer = begin(&mut vault, 5).await.unwrap();
        let mut counted = Counted { inner, counter, vault, etcd, writer };
        counted.append(objects, 100).await;
        small_snapshot(&mut counted.vault, &counted.etcd).await;
        counted.append(TAIL, 1).await;
        counted
    }

    /// One object in `every` has a revision.
    async fn append(&mut self, objects: i64, every: i64) {
        let Counted { vault, etcd, writer, .. } = self;
        for number in 1..=objects {
            etcd.put_keys(usize::from(number % every == 0), 40);
            append(vault, writer, etcd, etcd.revision).await.unwrap();
        }
        vault
            .write_status(&Status { log_end: Some(writer.last().clone()), ..Status::default() })
            .await
            .unwrap();
    }

    fn name(&self, number: u64) -> String {
        self.vault.access().names().log(self.writer.last().epoch, number)
    }
}

/// The store, one [`ROUND_TRIP`] away.
fn far(inner: &Inner) -> Store {
    let slow = ThrottleConfig {
        wait_get_per_call: ROUND_TRIP,
        wait_list_per_call: ROUND_TRIP,
        wait_list_with_delimiter_per_call: ROUND_TRIP,
        ..ThrottleConfig::default()
    };
    over(Arc::new(ThrottledStore::new(inner.clone(), slow)))
}

/// The requests to a store that lists 1,000 names at a time.
async fn requests<T>(counter: &Faulty, work: impl Future<Output = T>) -> u64 {
    let (calls, listed) = (counter.calls(), counter.listed());
    work.await;
    counter.calls() - calls + (counter.listed() - listed) / 1000
}

/// What the agent's check of the newest state says is wrong.
async fn problem(vault: &Vault) -> Option<String> {
    Restorable::of(vault.chain(), Scope::Newest).await.unwrap().problem
}

#[tokio::test]
async fn the_requests_of_checks_restores_copies_and_prunes_are_bounded() {
    for is_packed in [false, true] {
        let (mut counted, replica) = (Counted::new(30_000).await, Arc::new(Faulty::new(memory())));
        let (counter, target) = (counted.counter.clone(), over(replica.clone()));
        if is_packed {
            counted.vault.begin_packs().await.unwrap();
            counted.vault.pack(&packing()).await.unwrap();
            counted.vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
        }
        let mark = counted.vault.copy_to(&target, CopyMode::Mirror).await.unwrap().mark;
        counted.append(1, 1).await;
        let (vault, listed, prune) =
            (&mut counted.vault, counter.listed(), prune_all_but_newest(Duration::ZERO));
        let restore = async {
            let log = Log::list_ends(vault.chain()).await.unwrap();
            let tail = LogTail::find(&log, vault.chain(), &vault.snapshots()[1], Until::End)
                .await
                .unwrap();
            assert_eq!(tail.through, counted.etcd.revision);
        };
        let mut found = vec![("restore", requests(&counter, restore).await)];
        found.push(("check", requests(&counter, problem(vault)).await));
        found.push((
            "status",
            requests(&counter, async { Restorable::of(vault.chain(), Scope::All).await.unwrap() })
                .await,
        ));
        found.push((
            "prune",
            requests(&counter, async { vault.prune(&prune).await.unwrap() }).await,
        ));
        let copy = async {
            assert!(vault.copy_after(&target, CopyMode::Mirror, mark).await.unwrap().copied > 0);
        };
        let in_replica = replica.listed();
        found.push(("copy", requests(&counter, requests(&replica, copy)).await));
        let listed = (counter.listed() - listed, replica.listed() - in_replica);
        assert!(found.iter().all(|(_, count)| *count <= 100), "{is_packed}: {found:?}");
        assert!(listed.0 < 8_000 && listed.1 < 3_000, "{is_packed}: {listed:?} names were listed");
    }
}

#[tokio::test]
async fn a_loss_after_the_newest_snapshot_shows_at_once_and_an_older_one_when_all_is_listed() {
    let counted = Counted::new(3_000).await;
    for number in [3_001, 3_005, 3_010] {
        let name = counted.name(number);
        let bytes = get(&counted.inner, &name).await;
        delete(&counted.inner, &name).await;
        assert!(problem(&counted.vault).await.is_some(), "{number}");
        put(&counted.inner, &name, bytes).await;
    }
    for number in [1, 999, 1_000, 2_100] {
        delete(&counted.inner, &counted.name(number)).await;
    }
    assert_eq!(problem(&counted.vault).await, None);
    let (chain, log) =
        (counted.vault.chain(), Log::list_ends(counted.vault.chain()).await.unwrap());
    log.list_rest().await.unwrap();
    assert_eq!(Vec::from_iter(log.damaged().keys().map(|place| place.1)), [1, 999, 1_000, 2_100]);
    // A restore does not depend on that listing. Object 1,000 is the first lost one with a
    // revision.
    let (log, oldest) = (Log::list_ends(chain).await.unwrap(), &counted.vault.snapshots()[0]);
    let tail = LogTail::find(&log, chain, oldest, Until::End).await.unwrap();
    assert_eq!((tail.through, tail.obstacle.is_some()), (14, true));
}

#[tokio::test]
async fn a_snapshot_in_the_middle_of_a_steady_log_is_found_with_few_requests() {
    let mut counted = Counted::new(0).await;
    counted.append(333, 1).await;
    small_snapshot(&mut counted.vault, &counted.etcd).await;
    counted.append(500, 1).await;
    let count = requests(&counted.counter, problem(&counted.vault)).await;
    assert!(count <= 21, "{count}");
}

#[tokio::test]
async fn the_log_after_the_last_pack_is_entered_without_a_search() {
    let mut counted = Counted::new(100).await;
    counted.append(700, 1).await;
    let Counted { vault, counter, .. } = &mut counted;
    vault.begin_packs().await.unwrap();
    vault.pack(&packing()).await.unwrap();
    let count = requests(counter, problem(vault)).await;
    assert!(count <= 18, "{count}");
}

#[tokio::test]
async fn a_copy_does_not_trust_its_mark_in_a_store_that_was_emptied() {
    let (mut counted, replica) = (Counted::new(20).await, memory());
    let (target, mut mark) = (over(replica.clone()), CopyMark::default());
    for lost in ["nothing", "/log/", ""] {
        for name in names(&replica, lost).await {
            delete(&replica, &name).await;
        }
        counted.append(2, 1).await;
        mark = counted.vault.copy_after(&target, CopyMode::Mirror, mark).await.unwrap().mark;
        let mut copied = names(&replica, "").await;
        copied.retain(|name| !name.ends_with("/hint"));
        assert_eq!(copied, names(&counted.inner, "").await, "{lost}");
    }
}

#[tokio::test]
async fn a_copy_without_a_new_commit_still_notices_a_branch() {
    let (Counted { mut vault, etcd, .. }, target) = (Counted::new(1).await, over(memory()));
    let mark = vault.copy_to(&target, CopyMode::Mirror).await.unwrap().mark;
    small_snapshot(&mut Vault::open(target.clone(), options(2)).await.unwrap(), &etcd).await;
    let refused = vault.copy_after(&target, CopyMode::Mirror, mark).await;
    assert!(matches!(refused, Err(CopyError::Branch { .. })), "{refused:?}");
}

#[tokio::test]
async fn a_known_chain_is_not_taken_for_sound_after_a_commit_was_damaged() {
    let Counted { inner, counter, vault, .. } = Counted::new(1).await;
    let reopen = async |known: &Vault| {
        let options = VaultOptions { known: Some(known.chain().clone()), ..options(2) };
        Vault::open(over(inner.clone()), options).await.unwrap()
    };
    let first = reopen(&vault).await;
    let second = reopen(&first).await;
    let mut earlier_bytes = 0;
    for commit in names(&inner, "/commit/").await.iter().rev().skip(1) {
        earlier_bytes += get(&inner, commit).await.len() as u64;
    }
    assert_eq!(first.store().read_bytes() - second.store().read_bytes(), earlier_bytes);
    assert_eq!(second.chain().gaps().len(), 0);
    let commit = names(&inner, "/commit/").await.remove(1);
    let mut bytes = get(&inner, &commit).await;
    bytes[300] ^= 1;
    put(&inner, &commit, bytes).await;
    for known in [&vault, &second] {
        assert_eq!(reopen(known).await.chain().gaps().len(), 1);
    }

    let (mut chain, bytes) = (vault.chain().clone(), vault.store().read_bytes());
    assert_eq!(requests(&counter, async { chain.poll().await.unwrap() }).await, 2);
    assert!(vault.store().read_bytes() - bytes < 300);
    delete(&inner, &names(&inner, "/commit/").await.pop().unwrap()).await;
    assert!(chain.poll().await.is_err() || chain.head().number < vault.head().number);
}

#[tokio::test]
async fn a_command_asks_once_for_a_small_object_and_keeps_none_that_is_damaged() {
    let inner = memory();
    let (counter, (_, etcd)) = (Arc::new(Faulty::new(inner.clone())), started(&inner, 0).await);
    let open = async || {
        Vault::open(over(counter.clone()).keeping_small_objects(), options(2)).await.unwrap()
    };
    let (mut vault, segment) = (open().await, names(&inner, "/seg/").await.remove(0));
    let number = vault.snapshots()[0].number;
    let read = async |vault: &mut Vault| {
        assert_eq!(read_inline(vault, number).await.unwrap().0, etcd.plain());
    };
    // The body, the segment and the wrap of their data key.
    assert_eq!(requests(&counter, read(&mut vault)).await, 3);
    assert_eq!(requests(&counter, read(&mut vault)).await, 0);

    let (mut vault, sound) = (open().await, get(&inner, &segment).await);
    put(&inner, &segment, vec![0; sound.len()]).await;
    assert!(read_inline(&mut vault, number).await.is_err());
    put(&inner, &segment, sound).await;
    read(&mut vault).await;
}

#[tokio::test]
async fn a_page_has_the_first_names_after_a_given_one() {
    let inner = memory();
    for number in 0..1_500 {
        put(&inner, &format!("folder/{number:04}"), "").await;
    }
    for (after, first, count) in [(None, "0000", 1_000), (Some("folder/0999"), "1000", 500)] {
        let page = over(inner.clone()).list_page("folder", after).await.unwrap().unwrap();
        assert_eq!((&page[0].name["folder/".len()..], page.len()), (first, count));
    }
}

#[tokio::test]
async fn a_folder_of_several_pages_is_listed_in_parts_that_miss_no_loss() {
    let inner = memory();
    let counter = Arc::new(Faulty::new(inner.clone()));
    let mut vault = Vault::init(over(counter.clone()), options(1)).await.unwrap();
    let tiny = SnapshotOptions { target_bytes: Some(1), ..small() };
    snapshot(&mut vault, &Etcd::filled(1_900, 500), &tiny).await;
    let segments = names(&inner, "/seg/").await;
    assert!(segments.len() > 1_800, "{}", segments.len());
    let is_whole =
        async || Restorable::of(vault.chain(), Scope::All).await.unwrap().broken.is_empty();
    // An object that no part lists would be asked for by name.
    assert!(requests(&counter, async { assert!(is_whole().await) }).await < 20);
    for name in segments.iter().step_by(segments.len() / 4).chain(segments.last()) {
        let sound = get(&inner, name).await;
        delete(&inner, name).await;
        assert!(!is_whole().await, "{name}");
        put(&inner, name, sound).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_finds_the_log_in_few_round_trips_also_if_it_grows_meanwhile() {
    let mut counted = Counted::new(3).await;
    let far = far(&counted.inner);
    let open = async || Vault::open(far.clone().keeping_small_objects(), options(2)).await.unwrap();
    let newest = async |vault: &Vault| {
        let found = Restorable::of(vault.chain(), Scope::All).await.unwrap();
        assert_eq!(found.problem, None);
        found.newest.unwrap().route.through
    };
    // The clock is paused, so it counts only the requests that wait for each other.
    let began = tokio::time::Instant::now();
    assert_eq!(newest(&open().await).await, counted.etcd.revision);
    let round_trips = began.elapsed().as_millis() / ROUND_TRIP.as_millis();
    assert!(round_trips <= 9, "{round_trips}");

    // The status that was read ahead names an earlier end.
    let vault = open().await;
    counted.append(3, 1).await;
    assert_eq!(newest(&vault).await, counted.etcd.revision);
}

/// What may happen in a vault between two steps of a command.
async fn disturb(counted: &mut Counted, event: u8) {
    let names = counted.vault.access().names().clone();
    let last = counted.writer.last().number;
    match event {
        0 => counted.append(2, 1).await,
        1 => drop(small_snapshot(&mut counted.vault, &counted.etcd).await),
        2 => counted.writer = begin(&mut counted.vault, counted.etcd.revision).await.unwrap(),
        3 => delete(&counted.inner, &names.status()).await,
        4 => put(&counted.inner, &names.status(), "no status").await,
        5 => delete(&counted.inner, &counted.name(last)).await,
        6 if last > 0 => put(&counted.inner, &counted.name(last), "no object").await,
        7 => {
            let wraps = counted.vault.store().list_all(&names.keys()[0], 2_000).await.unwrap();
            for wrap in wraps {
                put(&counted.inner, &wrap.name, "no wrap").await;
            }
        }
        8 => {
            // Their sealing keys come first in a listing, and fill its page.
            for folder in names.keys() {
                for at in 0..999 {
                    put(&counted.inner, &format!("{folder}/{at:032x}/{at:032x}"), "no wrap").await;
                }
            }
        }
        _ => {}
    }
}

/// The newest restorable revision, and whether something is wrong.
async fn look(vault: &Vault) -> (Option<i64>, bool) {
    let found = Restorable::of(vault.chain(), Scope::All).await.unwrap();
    (found.newest.map(|span| span.route.through), found.problem.is_some())
}

#[tokio::test(start_paused = true)]
async fn a_status_that_was_read_before_a_long_pause_is_read_again() {
    let (mut counted, clock) = (Counted::new(3).await, ManualClock::new(SystemClock.now_ms()));
    let store = far(&counted.inner).keeping_small_objects();
    let vault = Vault::open(store, options_with(2, clock.clone())).await.unwrap();
    counted.append(2, 1).await;
    delete(&counted.inner, &counted.name(counted.writer.last().number)).await;
    clock.forward(2_000);
    assert_eq!(look(&vault).await, (Some(counted.etcd.revision - 1), true));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn reading_ahead_hides_no_revision_and_no_loss(
        before in prop::collection::vec(0u8..9, 0..4),
        meanwhile in prop::collection::vec(0u8..9, 0..4),
        (round_trips, during) in (0u32..6, 0u8..12),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(async {
            let mut counted = Counted::new(3).await;
            for event in before {
                disturb(&mut counted, event).await;
            }
            let far = far(&counted.inner);
            let open = async |store| Vault::open(store, options(2)).await.unwrap();
            let (ahead, plain) = (open(far.clone().keeping_small_objects()).await, open(far).await);
            let earlier = look(&plain).await;
            for event in meanwhile {
                disturb(&mut counted, event).await;
            }
            let now = look(&plain).await;
            let late = async {
                tokio::time::sleep(ROUND_TRIP * round_trips + ROUND_TRIP / 2).await;
                disturb(&mut counted, during).await;
            };
            let (found, ()) = futures::join!(look(&ahead), late);
            let later = look(&plain).await;
            if later != now {
                // The answer lies between the two, and a shorter log than either is a loss.
                assert!(found.0 <= now.0.max(later.0));
                assert!(found.0 >= now.0.min(later.0) || found.1);
                return;
            }
            assert_eq!(found.0, now.0);
            // It may miss only the loss of what was written after the command had begun.
            assert!(found.1 || !now.1 || !earlier.1 && found.0 >= earlier.0);
            assert!(!found.1 || now.1 || earlier.1 || found.0 < earlier.0);
        });
    }
}
