//! Packs: a reader sees the same log before and after, and no original goes without a sound pack.

mod deletions;
mod gaps;
mod unavailable;

use crate::faults::{NEW, only_new};
use crate::log::{FAULTS, append, append_with, begin, between, follow};
use crate::support::*;
use futures::StreamExt;
use holdfast_vault::chain::ChainError;
use holdfast_vault::copy::CopyMode;
use holdfast_vault::format::{LogRecords, Record};
use holdfast_vault::log::{
    Bundler, Log, LogTail, NewEpoch, Obstacle, PackOptions, Until, Writes, store_verified,
};
use holdfast_vault::proto::{LeaseList, LogLease, LogObject, ObjectKind, PackRange};
use holdfast_vault::prune::{PruneOptions, PruneReport};
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::stats::{Kind, Stats};
use holdfast_vault::store::faults::{Clocked, Fault, Faulty};
use holdfast_vault::{Vault, VaultOptions};
use std::sync::Arc;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// The values of [`Etcd`] begin with their key.
fn key_in(value: &[u8]) -> &[u8] {
    value.split(|byte| *byte == b'=').next().unwrap()
}

pub fn packing() -> PackOptions {
    fn describe(value: &[u8]) -> (&[u8], bool) {
        (key_in(value), value.starts_with(b"/registry/secrets/"))
    }
    PackOptions { describe: Box::new(describe), zstd_level: 1, wait_ms: 0 }
}

/// A vault that packs its log, with a snapshot of revision 5.
struct Scene {
    clock: Arc<ManualClock>,
    inner: Inner,
    vault: Vault,
    etcd: Etcd,
}

impl Scene {
    async fn new() -> Scene {
        let clock = ManualClock::new(1_800_000_000_000);
        let inner: Inner = Arc::new(Clocked::new(memory(), clock.clone()));
        let options = VaultOptions { packs_log: true, ..options_with(1, clock.clone()) };
        let (mut vault, etcd) =
            (Vault::init(over(inner.clone()), options).await.unwrap(), Etcd::filled(5, 40));
        small_snapshot(&mut vault, &etcd).await;
        Scene { clock, inner, vault, etcd }
    }

    /// Six log objects up to a second snapshot, and two after it. `size`: that of the values.
    async fn logged(size: usize) -> Scene {
        let mut scene = Scene::new().await;
        let Scene { vault, etcd, .. } = &mut scene;
        let mut writer = begin(vault, 5).await.unwrap();
        for number in 1..=8 {
            etcd.put_keys(3, size);
            append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
            if number == 6 {
                etcd.compact(etcd.revision);
                small_snapshot(vault, etcd).await;
            }
        }
        scene
    }

    /// The same, with a pack of the first six.
    async fn packed() -> Scene {
        let mut scene = Scene::logged(40).await;
        let report = scene.vault.pack(&packing()).await.unwrap();
        assert_eq!((report.packs, report.objects), (1, 6));
        scene
    }

    /// So many packs of two revisions, each followed by a snapshot. Their originals are deleted.
    async fn with_packs(count: usize) -> Scene {
        let mut scene = Scene::new().await;
        let mut writer = begin(&mut scene.vault, 5).await.unwrap();
        for _ in 0..count {
            let Scene { vault, etcd, .. } = &mut scene;
            etcd.put_keys(2, 40);
            for _ in 0..2 {
                append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
            }
            etcd.compact(etcd.revision);
            small_snapshot(vault, etcd).await;
            vault.pack(&packing()).await.unwrap();
        }
        scene.prune().await;
        scene
    }

    async fn open(&self, inner: &Inner) -> Vault {
        Vault::open(over(inner.clone()), options_with(9, self.clock.clone())).await.unwrap()
    }

    async fn prune(&mut self) -> PruneReport {
        self.vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap()
    }

    /// The name of the body of the snapshot with this index.
    fn body(&self, index: usize) -> String {
        let (chain, number) = (self.vault.chain(), self.vault.snapshots()[index].number);
        let found = chain.state().objects().iter().find(|(_, stored)| {
            stored.object.kind() == ObjectKind::Body && stored.is_needed_by(number)
        });
        chain.access().names().object(ObjectKind::Body, *found.unwrap().0)
    }

    async fn log_objects(&self) -> usize {
        names(&self.inner, "/log/").await.len()
    }

    /// Another process reads every revision from this store.
    async fn assert_whole(&self, inner: &Inner, case: &str) {
        let (tail, records) = follow(&self.open(inner).await, Until::End).await;
        assert_eq!((tail.obstacle, records), (None, between(&self.etcd, 5, i64::MAX)), "{case}");
    }

    async fn assert_sound(&self, inner: &Inner, case: &str) {
        self.assert_whole(inner, case).await;
        assert_eq!(
            self.open(inner).await.check(&check_all()).await.unwrap().findings,
            [],
            "{case}"
        );
    }
}

async fn flip(inner: &Inner, name: &str, offset: usize) {
    let mut bytes = get(inner, name).await;
    bytes[offset] ^= 1;
    put(inner, name, bytes).await;
}

/// All that the readers of the log can say of it.
async fn observe(vault: &Vault) -> Vec<String> {
    let mut seen = Vec::new();
    let moments = [7, 12, 19, 30].into_iter().flat_map(|at| [Until::Revision(at), Until::Time(at)]);
    for until in moments.chain([Until::End]) {
        let (tail, records) = follow(vault, until).await;
        let LogTail {
            through, time_ms, continues, compact_revision, leases, has_all_leases, ..
        } = &tail;
        let end = (through, time_ms, continues, compact_revision, leases, has_all_leases);
        seen.push(format!("{until:?} {end:?} {} {records:?}", tail.obstacle.is_some()));
    }
    let log = Log::list(vault.chain()).await.unwrap();
    let route = log.route(vault.chain(), &vault.snapshots()[0]).await.unwrap();
    let mut objects = log.backward(&route, Arc::new(|_: &[u8]| Writes::All), 100);
    while let Some(read) = objects.next().await {
        let (object, records) = read.unwrap();
        let times = Vec::from_iter(object.times());
        seen.extend((!records.is_empty()).then(|| format!("{times:?} {records:?}")));
    }
    let timeline = vault.head().timeline.clone().unwrap().timeline_id;
    seen.push(format!("{:?}", log.end(&timeline, 20).await.unwrap().map(|end| end.records)));
    seen
}

#[tokio::test]
async fn readers_see_the_same_log_before_and_after_packing() {
    let mut packed = 0;
    for seed in 1..=60 {
        let mut scene = Scene::new().await;
        let Scene { vault, etcd, inner, .. } = &mut scene;
        etcd.noise += seed;
        for _ in 0..90 {
            let key = format!("k{}", etcd.random(7));
            if etcd.random(6) == 0 { etcd.delete(&key) } else { etcd.put(&key, 60) }
        }
        for epoch in 0..4 {
            let mut writer = begin(vault, etcd.random(6 + 9 * epoch).cast_signed()).await.unwrap();
            for _ in 0..etcd.random(12) {
                let after = writer.last().through_revision;
                let through = after + etcd.random(5).cast_signed();
                let lease = LogLease {
                    id: after % 4,
                    revision: through,
                    ttl_seconds: after,
                    ..LogLease::default()
                };
                let list =
                    LeaseList { from_revision: after, to_revision: through, leases: vec![lease] };
                let message = LogObject {
                    used_leases: vec![LogLease { id: after, ..lease }],
                    lease_list: (etcd.random(4) == 0).then_some(list),
                    compact_revision: after / 2,
                    ..LogObject::default()
                };
                append_with(vault, &mut writer, etcd, through, message).await.unwrap();
                if etcd.random(20) == 0 {
                    delete(
                        inner,
                        &vault.access().names().log(writer.last().epoch, writer.last().number),
                    )
                    .await;
                }
            }
        }
        // The last epoch is packed only in part.
        etcd.revision = 20 + etcd.random(40).cast_signed();
        etcd.records.truncate(usize::try_from(etcd.revision).unwrap());
        small_snapshot(vault, etcd).await;
        let (before, objects) = (observe(vault).await, names(inner, "/log/").await.len() as u64);
        let report = vault.pack(&packing()).await.unwrap();
        assert_eq!(observe(vault).await, before, "seed {seed}");
        assert_eq!(vault.pack(&packing()).await.unwrap().packs, 0, "seed {seed}");
        assert_eq!(scene.prune().await.unsound_packs, [""; 0], "seed {seed}");
        assert_eq!(scene.log_objects().await as u64, objects - report.objects, "seed {seed}");
        assert_eq!(observe(&scene.open(&scene.inner).await).await, before, "seed {seed}");
        packed += report.objects;
    }
    assert!(packed > 600, "{packed}");
}

#[tokio::test]
async fn a_search_reads_the_wanted_writes_of_a_key_from_packs() {
    let mut scene = Scene::new().await;
    let Scene { vault, etcd, .. } = &mut scene;
    let mut writer = begin(vault, 5).await.unwrap();
    // Several frames in each stream.
    for round in 0..40 {
        etcd.put_keys(9, 20_000);
        if round % 8 == 0 {
            etcd.delete("k4");
        }
        if round == 9 {
            // Longer than a frame.
            etcd.put("k0", 1_100_000);
        }
        append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
    }
    append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
    let all = between(etcd, 5, i64::MAX);
    etcd.compact(etcd.revision);
    snapshot(vault, etcd, &Default::default()).await;
    vault.pack(&packing()).await.unwrap();
    scene.prune().await;
    let (vault, log) = (&scene.vault, Log::list_ends(scene.vault.chain()).await.unwrap());
    let route = log.route(vault.chain(), &vault.snapshots()[0]).await.unwrap();
    for (key, writes) in
        [("k0", Writes::All), ("k4", Writes::All), ("k4", Writes::Deletions), ("k8", Writes::All)]
    {
        let wanted = move |own: &[u8]| if own == key.as_bytes() { writes } else { Writes::None };
        let (bytes, objects) =
            (vault.store().read_bytes(), log.backward(&route, Arc::new(wanted), 100));
        let objects: Vec<_> = objects.map(|read| read.unwrap().1).collect().await;
        let found =
            Vec::from_iter(objects.iter().rev().flatten().map(|one| plain(&one.as_record())));
        let is_wanted = |one: &&Plain| {
            key_in(&one.value) == key.as_bytes() && (one.tombstone || writes == Writes::All)
        };
        assert!(found.iter().eq(all.iter().filter(is_wanted)), "{key} {writes:?}");
        let size = log.packs().iter().next().unwrap().object.size_bytes;
        assert!(vault.store().read_bytes() - bytes < size / 2, "{key} {writes:?}");
    }
}

#[tokio::test]
async fn a_fault_or_a_kill_at_any_call_of_packing_and_pruning_loses_no_revision() {
    let work = async |vault: &mut Vault| -> Result<(), ChainError> {
        vault.pack(&packing()).await?;
        vault.prune(&prune_all_but_newest(Duration::ZERO)).await.map(drop)
    };
    // A process whose calls all fail from some call on has ended there.
    let kills = [(Fault::FailBefore, 500), (Fault::FailAfter, 500)];
    for (fault, calls) in FAULTS.map(|fault| (fault, 1)).into_iter().chain(kills) {
        for call in 1.. {
            let (mut scene, case) = (Scene::logged(40).await, format!("{fault:?} at {call}"));
            let faulty = Arc::new(Faulty::new(scene.inner.clone()));
            let mut vault = scene.open(&(faulty.clone() as Inner)).await;
            let first = faulty.calls() + call;
            faulty.at_call(first, fault);
            (first + 1..first + calls).for_each(|call| faulty.at_call(call, Fault::FailBefore));
            let _ = work(&mut vault).await;
            scene.assert_whole(&scene.inner, &case).await;
            work(&mut scene.vault).await.unwrap();
            assert_eq!(scene.log_objects().await, 2, "{case}");
            scene.assert_sound(&scene.inner, &case).await;
            if faulty.calls() < first {
                assert!(call > 40);
                break;
            }
        }
    }
}

#[tokio::test]
async fn originals_stay_for_a_day_and_the_newest_state_needs_no_pack() {
    let mut scene = Scene::packed().await;
    for (hours, left) in [(23, 8), (2, 2)] {
        scene.clock.forward(hours * HOUR_MS);
        scene.vault.prune(&prune_all_but_newest(Duration::from_secs(72 * 3600))).await.unwrap();
        assert_eq!(scene.log_objects().await, left);
    }
    let kinds = Stats::of(scene.vault.chain()).await.unwrap().kinds;
    let size = get(&scene.inner, &names(&scene.inner, "/pack/").await[0]).await.len() as u64;
    let (packs, objects) = (kinds[&Kind::Packs], kinds[&Kind::LogObjects].objects);
    assert_eq!((packs.objects, packs.bytes, packs.last_day_bytes, objects), (1, size, 0, 2));

    delete(&scene.inner, &names(&scene.inner, "/pack/").await[0]).await;
    let found = Restorable::of(scene.vault.chain(), Scope::All).await.unwrap();
    assert_eq!((found.recovery_point().unwrap().revision, found.problem), (29, None));
}

#[tokio::test]
async fn a_pack_that_differs_from_its_originals_erases_nothing() {
    // The same keys and names, but other records: what a thief with the keys could store.
    let (mut scene, honest) = (Scene::packed().await, Scene::logged(200).await);
    for name in names(&honest.inner, "/log/").await {
        put(&scene.inner, &name, get(&honest.inner, &name).await).await;
    }
    let report = scene.prune().await;
    assert!(report.unsound_packs[0].contains("differs from log object"), "{report:?}");
    assert_eq!((scene.log_objects().await, scene.vault.chain().packs().iter().count()), (8, 0));
    honest.assert_whole(&scene.inner, "after the prune").await;
}

#[tokio::test]
async fn a_damaged_pack_is_made_again_from_its_originals() {
    for is_lost in [true, false] {
        let mut scene = Scene::packed().await;
        let pack = names(&scene.inner, "/pack/").await.remove(0);
        if is_lost {
            delete(&scene.inner, &pack).await;
        } else {
            flip(&scene.inner, &pack, 300).await;
        }
        scene.assert_whole(&scene.inner, "beside the damage").await;
        let findings = scene.vault.check(&check_all()).await.unwrap().findings;
        assert_eq!(Vec::from_iter(findings.iter().map(|one| &one.object)), [&pack]);
        assert_eq!((scene.prune().await.unsound_packs.len(), scene.log_objects().await), (1, 8));
        assert_eq!(scene.vault.pack(&packing()).await.unwrap().objects, 6);
        scene.prune().await;
        assert_eq!(scene.log_objects().await, 2);
        scene.assert_sound(&scene.inner, "packed again").await;
    }
}

#[tokio::test]
async fn damage_anywhere_in_a_pack_is_named_and_a_replica_heals_it() {
    let (mut scene, replica) = (Scene::packed().await, memory());
    scene.prune().await;
    scene.vault.copy_to(&over(replica.clone()), CopyMode::Mirror).await.unwrap();
    let pack = names(&scene.inner, "/pack/").await.remove(0);
    for offset in (0..get(&scene.inner, &pack).await.len()).step_by(53) {
        flip(&scene.inner, &pack, offset).await;
        let mut vault = scene.open(&scene.inner).await;
        let findings = vault.check(&check_all()).await.unwrap().findings;
        assert!(findings.iter().any(|one| one.object == pack), "{offset}: {findings:?}");
        scene.open(&replica).await.copy_to(vault.store(), CopyMode::Heal).await.unwrap();
        scene.assert_sound(&scene.inner, "healed").await;
    }
    delete(&scene.inner, &pack).await;
    let (tail, records) = follow(&scene.vault, Until::End).await;
    assert!(records.is_empty() && tail.obstacle.unwrap().to_string().contains(&pack));
}

#[tokio::test]
async fn the_revisions_of_any_lost_pack_are_not_called_restorable() {
    assert_lost_packs_show(true).await;
}

#[tokio::test]
async fn a_lost_pack_shows_also_if_later_snapshots_have_its_revisions() {
    assert_lost_packs_show(false).await;
}

async fn assert_lost_packs_show(compacts: bool) {
    let mut scene = Scene::new().await;
    let mut writer = begin(&mut scene.vault, 5).await.unwrap();
    for _ in 0..5 {
        let Scene { vault, etcd, .. } = &mut scene;
        for _ in 0..3 {
            etcd.put_keys(2, 40);
            append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
        }
        append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
        if compacts {
            etcd.compact(etcd.revision);
        }
        small_snapshot(vault, etcd).await;
        vault.pack(&packing()).await.unwrap();
    }
    scene.prune().await;
    let chain = scene.vault.chain();
    for (pack, is_lost) in chain.packs().iter().flat_map(|pack| [(pack, true), (pack, false)]) {
        let (bytes, PackRange { after_revision, through_revision, .. }) =
            (get(&scene.inner, &pack.name).await, &pack.range);
        if is_lost {
            delete(&scene.inner, &pack.name).await;
        } else {
            flip(&scene.inner, &pack.name, 300).await;
        }
        chain.damage().adopt_findings((!is_lost).then(|| pack.name.clone()));
        let found = Restorable::of(chain, Scope::All).await.unwrap();
        let intervals = Vec::from_iter(found.intervals().iter().map(|one| (one.first, one.last)));
        let next = if compacts { *through_revision } else { after_revision + 1 };
        assert_eq!(intervals, [(1, *after_revision), (next, 35)], "{is_lost}");
        assert!(matches!(found.intervals()[0].obstacle, Some(Obstacle::Lost(_))), "{found:?}");
        put(&scene.inner, &pack.name, bytes).await;
    }
}

#[tokio::test]
async fn a_replica_has_every_revision_after_a_fault_at_any_call() {
    for fault in FAULTS {
        for call in 1.. {
            let (mut scene, replica, case) =
                (Scene::logged(40).await, memory(), format!("{fault:?} at {call}"));
            let mark =
                scene.vault.copy_to(&over(replica.clone()), CopyMode::Mirror).await.unwrap().mark;
            scene.vault.pack(&packing()).await.unwrap();
            scene.prune().await;
            let faulty = Arc::new(Faulty::new(replica.clone()));
            faulty.at_call(call, fault);
            let _ = scene.vault.copy_after(&over(faulty.clone()), CopyMode::Mirror, mark).await;
            scene.assert_sound(&replica, &case).await;
            scene.vault.copy_after(&over(replica.clone()), CopyMode::Mirror, mark).await.unwrap();
            assert_eq!(names(&replica, "").await, names(&scene.inner, "").await, "{case}");
            if faulty.calls() < call {
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_replica_keeps_its_originals_while_its_own_pack_is_damaged() {
    let (mut scene, replica) = (Scene::logged(40).await, memory());
    let target = over(replica.clone());
    scene.vault.copy_to(&target, CopyMode::Mirror).await.unwrap();
    scene.vault.pack(&packing()).await.unwrap();
    scene.vault.copy_to(&target, CopyMode::Mirror).await.unwrap();
    let pack = names(&replica, "/pack/").await;
    flip(&replica, &pack[0], 300).await;
    scene.prune().await;
    let report = scene.vault.copy_to(&target, CopyMode::Mirror).await.unwrap();
    assert_eq!((&report.unsound_packs, names(&replica, "/log/").await.len()), (&pack, 8));
    target.damage().report(pack);
    scene.vault.copy_to(&target, CopyMode::Mirror).await.unwrap();
    assert_eq!(names(&replica, "/log/").await.len(), 2);
    scene.assert_sound(&replica, "healed").await;
}

#[tokio::test]
async fn what_is_or_was_sensitive_stays_uncompressed() {
    const BYTES: usize = 100_000;
    for (key, was_sensitive, is_compressed) in [
        ("/registry/pods/a", false, true),
        ("/registry/pods/a", true, false),
        ("/registry/secrets/a", false, false),
    ] {
        let Scene { mut vault, mut etcd, .. } = Scene::new().await;
        let (mut writer, mut records) =
            (begin(&mut vault, 5).await.unwrap(), LogRecords::default());
        let value = format!("{key}={}", "x".repeat(BYTES)).into_bytes();
        records.push(
            &Record { main: 6, sub: 0, tombstone: false, value: &value },
            key.as_bytes(),
            was_sensitive,
        );
        let message =
            LogObject { after_revision: 5, time_deltas_ms: vec![1], ..LogObject::default() };
        let sealed = writer.seal(message, &records, 1).unwrap();
        let name = vault.access().names().log(sealed.position.epoch, 1);
        store_verified(vault.store(), &name, &sealed.bytes).await.unwrap();
        begin(&mut vault, 6).await.unwrap();
        etcd.put(key, 40);
        small_snapshot(&mut vault, &etcd).await;
        let report = vault.pack(&packing()).await.unwrap();
        assert_eq!((report.packs, report.pack_bytes < BYTES as u64), (1, is_compressed), "{key}");
    }
}

#[tokio::test]
async fn a_vault_is_packed_only_after_a_switch_that_keeps_older_versions_out() {
    let inner = memory();
    let (mut vault, etcd) = crate::log::started(&inner, 4).await;
    let mut writer = begin(&mut vault, 5).await.unwrap();
    for through in [7, 9] {
        append(&vault, &mut writer, &etcd, through).await.unwrap();
    }
    let required = async || get(&inner, names(&inner, "/commit/").await.last().unwrap()).await[16];
    small_snapshot(&mut vault, &etcd).await;
    assert_eq!((vault.pack(&packing()).await.unwrap().packs, required().await), (0, 0));
    assert!(vault.begin_packs().await.unwrap().is_some());
    assert_eq!((vault.begin_packs().await.unwrap(), required().await), (None, 2));
    assert_eq!((vault.pack(&packing()).await.unwrap().packs, required().await), (1, 2));
    begin(&mut vault, 9).await.unwrap();
    assert_eq!(required().await, 2);
}

#[tokio::test]
async fn after_a_rewrap_the_new_key_alone_opens_the_packs() {
    let mut scene = Scene::packed().await;
    scene.prune().await;
    let open = |keys: &str| {
        let options =
            VaultOptions { providers: providers(keys), ..options_with(5, scene.clock.clone()) };
        Vault::open(over(scene.inner.clone()), options)
    };
    open(NEW).await.unwrap().rewrap().await.unwrap();
    let vault = open(&only_new()).await.unwrap();
    assert_eq!(follow(&vault, Until::End).await.1, between(&scene.etcd, 5, i64::MAX));
}

#[tokio::test]
async fn a_long_window_keeps_every_revision_with_daily_snapshots_and_old_packs_expire() {
    const WINDOW_DAYS: i64 = 12;
    let mut scene = Scene::new().await;
    let (timeline_id, window_ms) =
        (scene.vault.head().timeline.clone().unwrap().timeline_id, WINDOW_DAYS * DAY_MS);
    let epoch = NewEpoch { timeline_id, after_revision: 5, window_ms, ..NewEpoch::default() };
    let mut writer = scene.vault.begin_epoch(&epoch).await.unwrap();
    for round in 1..=4 * 30i64 {
        let Scene { vault, etcd, clock, .. } = &mut scene;
        clock.forward(6 * HOUR_MS);
        for _ in 0..2 {
            etcd.put_keys(1, 40);
            append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
        }
        etcd.compact(etcd.revision);
        small_snapshot(vault, etcd).await;
        vault.prune(&prune_all_but_newest(Duration::from_secs(72 * 3600))).await.unwrap();
        vault.pack(&packing()).await.unwrap();

        let reader = scene.open(&scene.inner).await;
        let (oldest, (tail, records)) =
            (reader.snapshots()[0].revision, follow(&reader, Until::End).await);
        assert!(oldest <= 5 + 2 * (round - 4 * WINDOW_DAYS).max(0), "round {round}: {oldest}");
        assert_eq!(
            (tail.obstacle, records),
            (None, between(&scene.etcd, oldest, i64::MAX)),
            "round {round}"
        );
    }
    let (snapshots, packs) =
        (scene.vault.snapshots().len(), names(&scene.inner, "/pack/").await.len());
    assert!(snapshots <= 12 + 3 * 4, "{snapshots} snapshots");
    assert!(packs <= 2 * 4 * (12 + 1 + 3 + 1) && scene.log_objects().await <= 14, "{packs} packs");
    assert_eq!(scene.vault.check(&check_all()).await.unwrap().findings, []);
}

#[tokio::test]
async fn a_pack_that_is_lost_or_damaged_replaces_no_snapshot() {
    for fault in ["none", "reported", "flipped", "lost", "cut"] {
        let mut scene = Scene::with_packs(4).await;
        let pack = scene.vault.chain().packs().iter().nth(1).unwrap().name.clone();
        match fault {
            "reported" | "flipped" => flip(&scene.inner, &pack, 300).await,
            "lost" => delete(&scene.inner, &pack).await,
            "cut" => put(&scene.inner, &pack, "cut").await,
            _ => {}
        }
        let suspects = Vec::from_iter((fault == "reported").then(|| pack.clone()));
        scene.clock.forward(3 * DAY_MS);
        let options = PruneOptions { suspects, ..prune_all_but_newest(Duration::ZERO) };
        let report = scene.vault.prune(&options).await.unwrap();
        let is_new = !["none", "reported"].contains(&fault);
        assert_eq!(report.damaged, Vec::from_iter(is_new.then_some(pack)));
        let kept = Vec::from_iter(scene.vault.snapshots().iter().map(|entry| entry.revision));
        assert_eq!(kept, if fault == "none" { &[5, 13][..] } else { &[5, 9, 13] }, "{fault}");
    }
}

#[tokio::test]
async fn a_damaged_snapshot_replaces_no_later_one() {
    let mut scene = Scene::with_packs(4).await;
    let body = scene.body(0);
    flip(&scene.inner, &body, 200).await;
    scene.clock.forward(3 * DAY_MS);
    assert_eq!(scene.prune().await.damaged, [body]);
    let kept = Vec::from_iter(scene.vault.snapshots().iter().map(|entry| entry.revision));
    assert_eq!(kept, [5, 7, 13]);
}

#[tokio::test]
async fn packs_do_not_expire_before_a_damaged_snapshot() {
    let mut scene = Scene::with_packs(4).await;
    let body = scene.body(4);
    flip(&scene.inner, &body, 200).await;
    scene.clock.forward(DAY_MS);
    let options =
        PruneOptions { log_window_ms: Some(HOUR_MS), ..prune_all_but_newest(Duration::ZERO) };
    assert_eq!(scene.vault.prune(&options).await.unwrap().damaged, [body]);
    assert_eq!(follow(&scene.vault, Until::End).await.1, between(&scene.etcd, 11, 13));
}

#[tokio::test]
async fn a_damaged_pack_can_still_be_healed_if_one_of_its_originals_is_damaged_too() {
    let (mut scene, replica) = (Scene::packed().await, memory());
    scene.vault.copy_to(&over(replica.clone()), CopyMode::Mirror).await.unwrap();
    for kind in ["/pack/", "/log/"] {
        flip(&scene.inner, &names(&scene.inner, kind).await[0], 300).await;
    }
    assert_eq!(scene.prune().await.unsound_packs.len(), 1);
    scene.vault.copy_to(&over(replica.clone()), CopyMode::Mirror).await.unwrap();
    scene.assert_whole(&replica, "the replica").await;
    scene.open(&replica).await.copy_to(&over(scene.inner.clone()), CopyMode::Heal).await.unwrap();
    scene.assert_whole(&scene.inner, "healed").await;
}

#[tokio::test]
async fn a_copy_repairs_what_replaces_snapshots_before_its_target_forgets_them() {
    let (mut scene, replica) = (Scene::with_packs(4).await, memory());
    let target = over(replica.clone());
    let mark = scene.vault.copy_to(&target, CopyMode::Mirror).await.unwrap().mark;
    let damaged = [names(&replica, "/pack/").await, vec![scene.body(0)]].concat();
    for name in &damaged {
        flip(&replica, name, 200).await;
    }
    scene.clock.forward(3 * DAY_MS);
    assert_eq!(scene.prune().await.forgotten.len(), 3);
    scene.vault.copy_after(&target, CopyMode::Mirror, mark).await.unwrap();
    scene.assert_sound(&replica, "thinned").await;

    flip(&replica, &damaged[0], 200).await;
    let again = scene.vault.copy_to(&target, CopyMode::Mirror).await.unwrap();
    assert_eq!(again.copied, 0, "they are read only once");
}

#[tokio::test]
async fn healing_brings_back_the_originals_of_a_pack_that_both_stores_have_lost() {
    let (mut scene, replica) = (Scene::logged(40).await, memory());
    let target = over(replica.clone());
    scene.vault.copy_to(&target, CopyMode::Mirror).await.unwrap();
    scene.vault.pack(&packing()).await.unwrap();
    scene.prune().await;
    let pack = names(&scene.inner, "/pack/").await;
    delete(&scene.inner, &pack[0]).await;
    scene.vault.copy_to(&target, CopyMode::Mirror).await.unwrap();
    let mut copy = scene.open(&replica).await;
    let report = copy.copy_to(&over(scene.inner.clone()), CopyMode::Heal).await.unwrap();
    assert_eq!((report.copied, report.unavailable), (6, pack));
    scene.assert_whole(&scene.inner, "healed").await;
    scene.prune().await;
    assert_eq!(scene.vault.pack(&packing()).await.unwrap().objects, 6);
}

#[tokio::test]
async fn a_snapshot_that_the_policy_lets_go_stays_if_an_earlier_pack_is_lost_by_then() {
    let mut scene = Scene::with_packs(4).await;
    scene.clock.forward(3 * DAY_MS);
    scene.vault.prune(&PruneOptions::new(keep_newest(2))).await.unwrap();
    let first = scene.vault.chain().packs().iter().next().unwrap().name.clone();
    delete(&scene.inner, &first).await;
    scene.prune().await;
    let kept = Vec::from_iter(scene.vault.snapshots().iter().map(|entry| entry.revision));
    assert_eq!(kept, [5, 11, 13]);
}

#[tokio::test]
async fn a_prune_that_forgets_nothing_asks_for_no_pack() {
    let mut costs = Vec::new();
    for packs in [4, 20] {
        let mut scene = Scene::with_packs(packs).await;
        scene.clock.forward(3 * DAY_MS);
        for _ in 0..2 {
            scene.prune().await;
        }
        let counter = Arc::new(Faulty::new(scene.inner.clone()));
        let mut vault = scene.open(&(counter.clone() as Inner)).await;
        let (calls, listed) = (counter.calls(), counter.listed());
        vault.plan_prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
        let commits = names(&scene.inner, "/commit/").await.len() as u64;
        costs.push((counter.calls() - calls, counter.listed() - listed - commits));
    }
    assert_eq!(costs[0], costs[1]);
}

#[tokio::test]
async fn a_lost_log_object_ends_an_interval_also_if_a_later_snapshot_has_its_revision() {
    let mut scene = Scene::new().await;
    let Scene { vault, etcd, inner, .. } = &mut scene;
    let mut writer = begin(vault, 5).await.unwrap();
    for _ in 0..4 {
        etcd.put_keys(1, 40);
        append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
    }
    small_snapshot(vault, etcd).await;
    delete(inner, &names(inner, "/log/").await[1]).await;
    let found = Restorable::of(vault.chain(), Scope::All).await.unwrap().intervals();
    assert_eq!(Vec::from_iter(found.iter().map(|one| (one.first, one.last))), [(1, 6), (7, 9)]);
    assert!(matches!(found[0].obstacle, Some(Obstacle::Lost(_))), "{found:?}");
}

#[tokio::test]
async fn a_hole_between_packs_ends_an_interval() {
    for is_lost in [true, false] {
        let mut scene = Scene::logged(40).await;
        let object = names(&scene.inner, "/log/").await.remove(2);
        match is_lost {
            true => delete(&scene.inner, &object).await,
            false => flip(&scene.inner, &object, 300).await,
        }
        assert_eq!(scene.vault.pack(&packing()).await.unwrap().packs, 2);
        let found = Restorable::of(scene.vault.chain(), Scope::All).await.unwrap().intervals();
        let ranges = Vec::from_iter(found.iter().map(|one| (one.first, one.last)));
        assert_eq!(ranges, [(1, 11), (23, 29)], "{is_lost}");
    }
}

#[tokio::test]
async fn a_check_finds_an_object_of_another_writer_wherever_the_packs_end() {
    for forked in 2..=5 {
        let mut scene = Scene::new().await;
        let Scene { vault, etcd, .. } = &mut scene;
        let mut writer = begin(vault, 5).await.unwrap();
        for number in 1..=5 {
            etcd.put_keys(2, 40);
            if number == 5 {
                small_snapshot(vault, etcd).await;
                etcd.put_keys(2, 40);
            }
            if number == forked {
                let other = holdfast_vault::proto::LogPosition {
                    sha256: vec![7; 32].into(),
                    ..writer.last().clone()
                };
                writer = vault.resume_epoch(other).await.unwrap();
            }
            append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
        }
        assert_eq!(vault.pack(&packing()).await.unwrap().objects, 4);
        let findings = vault.check(&check_all()).await.unwrap().findings;
        let name = vault.access().names().log(writer.last().epoch, forked);
        assert_eq!(Vec::from_iter(findings.into_iter().map(|found| found.object)), [name]);
    }
}

#[tokio::test]
async fn what_a_paused_writer_stores_late_does_not_hide_the_times_of_its_successor() {
    let mut scene = Scene::new().await;
    let Scene { vault, etcd, .. } = &mut scene;
    etcd.put_keys(10, 40);
    let mut paused = begin(vault, 5).await.unwrap();
    let on_time = LogObject { compact_revision: -1, ..LogObject::default() };
    append_with(vault, &mut paused, etcd, 7, on_time.clone()).await.unwrap();
    let mut successor = begin(vault, 7).await.unwrap();
    append_with(vault, &mut successor, etcd, 12, on_time.clone()).await.unwrap();
    let late = LogObject { late_through: 15, ..on_time };
    append_with(vault, &mut paused, etcd, 15, late).await.unwrap();
    let (tail, _) = follow(vault, Until::End).await;
    let (mut cursor, mut epochs) = (tail.cursor(), Vec::new());
    while let Some((object, _)) = cursor.next_records(15).await.unwrap() {
        epochs.push(object.position.epoch);
    }
    // The rest is only in the late object.
    assert_eq!(epochs, [&paused, &successor, &paused].map(|writer| writer.last().epoch));
    scene.assert_whole(&scene.inner, "across both").await;
}

#[tokio::test]
async fn with_a_lost_ledger_no_packed_log_object_is_called_missing() {
    let scene = Scene::with_packs(5).await;
    for ledger in names(&scene.inner, "/ledger/").await {
        delete(&scene.inner, &ledger).await;
    }
    let findings = scene.open(&scene.inner).await.check(&check_all()).await.unwrap().findings;
    let has = |folder: &str| findings.iter().any(|one| one.object.contains(folder));
    assert!(has("/ledger/") && !has("/log/"), "{findings:?}");
}

/// The snapshot's revision and 100 log objects with their bundles.
async fn bundled() -> Scene {
    let mut scene = Scene::new().await;
    let Scene { vault, etcd, inner, .. } = &mut scene;
    let (mut writer, mut bundler) = (begin(vault, 5).await.unwrap(), Bundler::default());
    for number in 1..=100 {
        etcd.put_keys(1, 40);
        append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
        let (names, epoch) = (vault.access().names(), writer.last().epoch);
        if let Some(bundle) =
            bundler.add((epoch, number), &get(inner, &names.log(epoch, number)).await)
        {
            put(inner, &names.bundle(&vault.head().log_epochs()[0], number), bundle).await;
        }
    }
    scene
}

/// What a restore takes from the log, and its requests.
async fn restored(scene: &Scene) -> (Vec<Plain>, u64) {
    let counter = Arc::new(Faulty::new(scene.inner.clone()));
    let store = over(counter.clone()).keeping_small_objects();
    let vault = Vault::open(store, options_with(9, scene.clock.clone())).await.unwrap();
    let (before, log) = (counter.calls(), Log::list_ends_for_newest(vault.chain()).await.unwrap());
    let base = vault.snapshots().pop().unwrap();
    let tail = LogTail::find(&log.caching(), vault.chain(), &base, Until::End).await.unwrap();
    let (mut cursor, mut found) = (tail.cursor(), Vec::new());
    while let Some((_, records)) = cursor.next_records(tail.through).await.unwrap() {
        found.extend(records.iter().map(|record| plain(&record.as_record())));
    }
    (found, counter.calls() - before)
}

#[tokio::test]
async fn bundles_spare_requests_and_no_damage_to_them_changes_a_restore() {
    let scene = bundled().await;
    let (all, bundles) = (between(&scene.etcd, 5, i64::MAX), names(&scene.inner, "/bundle/").await);
    let (found, requests) = restored(&scene).await;
    assert!(found == all && requests < 25, "{requests}");
    let bytes = get(&scene.inner, &bundles[1]).await;
    for offset in (0..bytes.len()).step_by(997) {
        flip(&scene.inner, &bundles[1], offset).await;
        assert_eq!(restored(&scene).await.0, all, "{offset}");
        put(&scene.inner, &bundles[1], bytes[..offset].to_vec()).await;
        assert_eq!(restored(&scene).await.0, all, "{offset}");
        put(&scene.inner, &bundles[1], bytes.clone()).await;
    }
    put(&scene.inner, &bundles[0], bytes).await;
    delete(&scene.inner, &bundles[2]).await;
    let (found, requests) = restored(&scene).await;
    assert!(found == all && requests > 64, "{requests}");
}

#[tokio::test]
async fn a_bundle_hides_no_loss_from_a_check_and_goes_when_it_is_packed() {
    let (mut scene, replica) = (bundled().await, memory());
    let object = names(&scene.inner, "/log/").await.remove(40);
    flip(&scene.inner, &object, 300).await;
    let findings = scene.vault.check(&check_all()).await.unwrap().findings;
    assert_eq!(Vec::from_iter(findings.iter().map(|one| &one.object)), [&object]);
    flip(&scene.inner, &object, 300).await;
    scene.vault.copy_to(&over(replica.clone()), CopyMode::Mirror).await.unwrap();
    assert_eq!(names(&replica, "/bundle/").await, [""; 0]);

    scene.prune().await;
    assert_eq!(names(&scene.inner, "/bundle/").await.len(), 3);
    let mut earlier = scene.etcd.clone();
    earlier.revision = 75;
    earlier.records.truncate(75);
    small_snapshot(&mut scene.vault, &earlier).await;
    assert_eq!(scene.vault.pack(&packing()).await.unwrap().objects, 70);
    scene.prune().await;
    assert_eq!(names(&scene.inner, "/bundle/").await.len(), 1);
    scene.assert_sound(&scene.inner, "packed from bundles").await;
}

#[tokio::test]
async fn the_requests_of_a_restore_do_not_grow_with_the_packed_epochs() {
    let (mut scene, mut requests) = (Scene::new().await, Vec::new());
    for _ in 0..12 {
        let Scene { vault, etcd, .. } = &mut scene;
        let mut writer = begin(vault, etcd.revision).await.unwrap();
        etcd.put_keys(2, 40);
        append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
        etcd.compact(etcd.revision);
        small_snapshot(vault, etcd).await;
        etcd.put_keys(1, 40);
        append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
        vault.pack(&packing()).await.unwrap();
        scene.prune().await;
        let (found, count) = restored(&scene).await;
        assert_eq!(found, between(&scene.etcd, scene.etcd.revision - 1, i64::MAX));
        requests.push(count);
    }
    assert!(requests[11] <= requests[2], "{requests:?}");
}

#[tokio::test]
async fn an_object_that_changes_between_two_readings_gives_no_other_records() {
    let (folder, mut etcd) = (tempfile::tempdir().unwrap(), Etcd::filled(5, 40));
    let mut vault = Vault::init(local_store(folder.path()), options(1)).await.unwrap();
    small_snapshot(&mut vault, &etcd).await;
    let mut writer = begin(&mut vault, 5).await.unwrap();
    etcd.put_keys(3, 40);
    append(&vault, &mut writer, &etcd, 8).await.unwrap();
    let file = folder.path().join(vault.access().names().log(writer.last().epoch, 1));
    let (sound, base, mut refused) = (std::fs::read(&file).unwrap(), &vault.snapshots()[0], 0);
    std::fs::remove_file(&file).unwrap();
    for offset in (0..sound.len()).step_by(7) {
        std::fs::write(&file, &sound).unwrap();
        let log = Log::list_ends(vault.chain()).await.unwrap().caching();
        let tail = LogTail::find(&log, vault.chain(), base, Until::End).await.unwrap();
        let mut bytes = sound.clone();
        bytes[offset] ^= 1;
        std::fs::write(&file, bytes).unwrap();
        let mut cursor = tail.cursor();
        if let Some((_, records)) = cursor.next_records(8).await.unwrap() {
            let found = Vec::from_iter(records.iter().map(|record| plain(&record.as_record())));
            assert_eq!(found, between(&etcd, 5, 8), "{offset}");
        }
        refused += usize::from(tail.check_reached(&cursor).is_err());
    }
    // Only the digest in the trailer is not read again.
    assert!(refused >= (sound.len() - 32) / 7, "{refused}");
}

#[tokio::test]
async fn bundles_that_a_rollback_has_left_are_not_taken_for_those_of_the_next_epoch() {
    let (mut scene, given_up) = (Scene::new().await, bundled().await);
    for name in
        [names(&given_up.inner, "/bundle/").await, names(&given_up.inner, "/keys/").await].concat()
    {
        put(&scene.inner, &name, get(&given_up.inner, &name).await).await;
    }
    // Another process, with other randomness, writes other values under the same names.
    scene.vault = scene.open(&scene.inner).await;
    let Scene { vault, etcd, .. } = &mut scene;
    let mut writer = begin(vault, 5).await.unwrap();
    etcd.noise += 1;
    for _ in 0..100 {
        etcd.put_keys(1, 40);
        append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
    }
    assert_eq!(names(&scene.inner, "/log/").await, names(&given_up.inner, "/log/").await);
    assert_eq!(restored(&scene).await.0, between(&scene.etcd, 5, i64::MAX));
    scene.prune().await;
    assert_eq!(names(&scene.inner, "/bundle/").await, [""; 0]);
}

#[tokio::test]
async fn one_snapshot_with_a_wrong_date_neither_ends_the_window_nor_stops_its_expiry() {
    for error_ms in [-700 * DAY_MS, 700 * DAY_MS] {
        let mut scene = Scene::new().await;
        let mut writer = begin(&mut scene.vault, 5).await.unwrap();
        for day in 1..=14 {
            let Scene { vault, etcd, clock, .. } = &mut scene;
            clock.forward(DAY_MS);
            etcd.put_keys(1, 40);
            append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
            etcd.compact(etcd.revision);
            let error_ms = if day == 3 { error_ms } else { 0 };
            clock.forward(error_ms);
            small_snapshot(vault, etcd).await;
            clock.forward(-error_ms);
            scene.prune().await;
            // The window has ten days.
            let found = Restorable::of(scene.vault.chain(), Scope::All).await.unwrap().intervals();
            let whole = found.last().unwrap();
            assert!(whole.first <= 5.max(day - 5) && whole.last == 5 + day, "day {day}: {found:?}");
        }
        assert!(scene.vault.snapshots()[0].revision > 6, "{error_ms}");
    }
}

#[tokio::test]
async fn the_plan_of_a_prune_counts_the_packs_that_expire() {
    let mut scene = Scene::packed().await;
    scene.prune().await;
    scene.clock.forward(11 * DAY_MS);
    let plan = scene.vault.plan_prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
    assert_eq!((plan.log.0, plan.expiring_log.0), (3, 1));
}
