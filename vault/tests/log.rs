//! The revision log: epochs that overlap, faults at every call, damage, leases and expiry.

use crate::support::*;
use holdfast_vault::Vault;
use holdfast_vault::chain::ChainError;
use holdfast_vault::format::{LogRecords, Record};
use holdfast_vault::init::VaultOptions;
use holdfast_vault::log::{Log, LogTail, LogWriter, NewEpoch, Until, store_verified};
use holdfast_vault::proto::{LeaseList, LogLease, LogObject, Status};
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::store::faults::{Clocked, Fault, Faulty};
use std::sync::Arc;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;
pub const FAULTS: [Fault; 6] = [
    Fault::FailBefore,
    Fault::FailAfter,
    Fault::Cut,
    Fault::Flip(300),
    Fault::ExistsForOwn,
    Fault::StaleList,
];

pub async fn begin(vault: &mut Vault, after_revision: i64) -> Result<LogWriter, ChainError> {
    let timeline_id = vault.head().timeline.clone().unwrap().timeline_id;
    vault
        .begin_epoch(&NewEpoch {
            timeline_id,
            after_revision,
            window_ms: 240 * HOUR_MS,
            ..NewEpoch::default()
        })
        .await
}

/// Stores the revisions up to `through`. Each is received a millisecond after the one before.
pub async fn append(
    vault: &Vault,
    writer: &mut LogWriter,
    etcd: &Etcd,
    through: i64,
) -> Result<(), ChainError> {
    append_with(vault, writer, etcd, through, LogObject::default()).await
}

pub async fn append_with(
    vault: &Vault,
    writer: &mut LogWriter,
    etcd: &Etcd,
    through: i64,
    mut message: LogObject,
) -> Result<(), ChainError> {
    let (after, mut records) = (writer.last().through_revision, LogRecords::default());
    for Plain { rev: (main, sub), tombstone, value } in between(etcd, after, through) {
        records.push(&Record { main, sub, tombstone, value: &value }, &key_of(main), main % 3 == 0);
        message.time_deltas_ms.push(if main == after + 1 { main } else { 1 });
    }
    let sealed = writer.seal(LogObject { after_revision: after, ..message }, &records, 1)?;
    let name = vault.access().names().log(sealed.position.epoch, sealed.position.number);
    Ok(store_verified(vault.store(), &name, &sealed.bytes).await?)
}

/// The key that the log's index has for a revision.
pub fn key_of(revision: i64) -> Vec<u8> {
    format!("key {}", revision % 97).into_bytes()
}

pub fn between(etcd: &Etcd, after: i64, through: i64) -> Vec<Plain> {
    etcd.records
        .iter()
        .map(|(_, record)| record)
        .filter(|record| after < record.rev.0 && record.rev.0 <= through)
        .cloned()
        .collect()
}

/// The log after the oldest snapshot.
pub async fn follow(vault: &Vault, until: Until) -> (LogTail, Vec<Plain>) {
    let log = Log::list(vault.chain()).await.unwrap();
    let tail = LogTail::find(&log, vault.chain(), &vault.snapshots()[0], until).await.unwrap();
    let (mut cursor, mut found) = (tail.cursor(), Vec::new());
    while let Some((_, records)) = cursor.next_records(tail.through).await.unwrap() {
        found.extend(records.iter().map(|record| plain(&record.as_record())));
    }
    (tail, found)
}

/// A vault with a snapshot of revision 5, and an etcd with `more` revisions since.
pub async fn started(inner: &Inner, more: usize) -> (Vault, Etcd) {
    let (mut vault, mut etcd) =
        (Vault::init(over(inner.clone()), options(1)).await.unwrap(), Etcd::filled(5, 40));
    small_snapshot(&mut vault, &etcd).await;
    etcd.put_keys(more, 40);
    (vault, etcd)
}

#[tokio::test(start_paused = true)]
async fn a_reader_reaches_all_that_the_sound_objects_of_any_epochs_cover() {
    for seed in 1..=150 {
        let inner = memory();
        let (mut vault, mut etcd) = started(&inner, 80).await;
        etcd.noise += seed;
        let (mut covered, mut damaged) = (std::collections::BTreeSet::new(), 0);
        for epoch in 0..4 {
            let mut writer =
                begin(&mut vault, etcd.random(6 + 6 * epoch).cast_signed()).await.unwrap();
            for _ in 0..etcd.random(10) {
                let after = writer.last().through_revision;
                let through = after + etcd.random(5).cast_signed();
                append(&vault, &mut writer, &etcd, through).await.unwrap();
                if etcd.random(8) > 0 {
                    covered.extend(after + 1..=through);
                    continue;
                }
                put(
                    &inner,
                    &vault.access().names().log(writer.last().epoch, writer.last().number),
                    "damaged",
                )
                .await;
                damaged += 1;
            }
        }
        let end = (5..).find(|revision| !covered.contains(&(revision + 1))).unwrap();
        let (tail, records) = follow(&vault, Until::End).await;
        assert_eq!(records, between(&etcd, 5, end), "seed {seed}");
        assert!(
            tail.obstacle.is_some() || covered.last() <= Some(&end),
            "seed {seed}: ends without a word"
        );
        for until in [Until::Revision(9), Until::Time(9)] {
            assert_eq!(follow(&vault, until).await.1, between(&etcd, 5, end.min(9)), "seed {seed}");
        }
        // An epoch that begins after a hole looks like the lost end of the one before.
        let mut findings = vault.check(&check_all()).await.unwrap().findings;
        findings.retain(|finding| !finding.detail.contains("and with it revisions"));
        assert_eq!(findings.len(), damaged, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_of_many_pages_is_listed_whole() {
    let inner = memory();
    let (mut vault, _) = started(&inner, 0).await;
    let mut wanted = Vec::new();
    for (count, lost) in [(1_000, 0..0), (3, 0..0), (24_500, 900..2_200)] {
        let epoch = begin(&mut vault, 5).await.unwrap().last().epoch;
        for number in (1..=count).filter(|number| !lost.contains(number)) {
            put(&inner, &vault.access().names().log(epoch, number), "listed, never read").await;
        }
        wanted.push((1..count + 1, count - (lost.end - lost.start)));
    }
    let log = holdfast_vault::log::Log::list(vault.chain()).await.unwrap();
    let found = log.runs().iter().map(|run| (run.numbers.clone(), run.sizes.len() as u64));
    assert_eq!(found.collect::<Vec<_>>(), wanted);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_long_epoch_is_found_behind_lost_objects() {
    let inner = memory();
    let (mut vault, etcd) = started(&inner, 1).await;
    let mut writer = begin(&mut vault, 5).await.unwrap();
    for number in 1..=1700 {
        append(&vault, &mut writer, &etcd, 5 + number / 1700).await.unwrap();
    }
    for number in [1536, 1699] {
        delete(&inner, &vault.access().names().log(2, number)).await;
    }
    assert_eq!(follow(&vault, Until::End).await.0.through, 6);
}

/// Goes on after the log's end, as an agent does, and notes what was acknowledged.
async fn term(vault: &mut Vault, etcd: &Etcd, acknowledged: &mut i64) -> Result<(), ChainError> {
    vault.refresh().await?;
    let end = Log::list(vault.chain()).await?.newest().await?.map_or(5, |last| last.through());
    let mut writer = begin(vault, end).await?;
    for through in [end + 2, end + 4] {
        append(vault, &mut writer, etcd, through).await?;
        *acknowledged = through;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_fault_or_a_handover_at_any_call_loses_nothing_acknowledged() {
    // A writer whose calls all fail from some call on has ended there.
    for (fault, calls) in
        FAULTS.map(|fault| (fault, 1)).into_iter().chain([(Fault::FailBefore, 200)])
    {
        for call in 1.. {
            let (inner, mut acknowledged) = (memory(), 0);
            let (mut other, etcd) = started(&inner, 12).await;
            term(&mut other, &etcd, &mut acknowledged).await.unwrap();
            let faulty = Arc::new(Faulty::new(inner));
            let mut vault = Vault::open(over(faulty.clone()), options(2)).await.unwrap();
            let first = faulty.calls() + call;
            (first..first + calls).for_each(|call| faulty.at_call(call, fault));
            let _ = term(&mut vault, &etcd, &mut acknowledged).await;
            other.refresh().await.unwrap();
            assert!(
                follow(&other, Until::End).await.0.through >= acknowledged,
                "{fault:?} at {call}"
            );
            term(&mut other, &etcd, &mut acknowledged).await.unwrap();
            assert_eq!(
                follow(&other, Until::End).await.1,
                between(&etcd, 5, acknowledged),
                "{fault:?} at {call}"
            );
            if faulty.calls() < first {
                assert!(call > 15);
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_list_of_leases_ends_only_those_that_were_granted_before_it() {
    let (mut vault, etcd) = started(&memory(), 5).await;
    let lease = |id, revision| LogLease { id, revision, ttl_seconds: 60, ..LogLease::default() };
    let lease_list =
        Some(LeaseList { from_revision: 7, to_revision: 9, leases: vec![lease(4, 0)] });
    let message = LogObject {
        used_leases: vec![lease(1, 6), lease(2, 8), lease(3, 10)],
        lease_list,
        ..LogObject::default()
    };
    let mut writer = begin(&mut vault, 5).await.unwrap();
    append_with(&vault, &mut writer, &etcd, 10, message).await.unwrap();
    for (revision, all, ids) in
        [(8, false, vec![1, 2]), (9, true, vec![2, 4]), (10, true, vec![2, 3, 4])]
    {
        let (tail, _) = follow(&vault, Until::Revision(revision)).await;
        assert_eq!((tail.has_all_leases, tail.leases.into_keys().collect()), (all, ids));
    }
}

#[tokio::test]
async fn an_unanswered_lease_gets_the_ttl_that_any_other_object_knows() {
    let (mut vault, etcd) = started(&memory(), 5).await;
    let told = |id, revision| LogLease { id, revision, ttl_seconds: id, ..LogLease::default() };
    let unanswered =
        |id, revision| LogLease { ttl_seconds: 3600, is_unanswered: true, ..told(id, revision) };
    let list = |from_revision, leases| Some(LeaseList { from_revision, to_revision: 9, leases });
    let mut writer = begin(&mut vault, 5).await.unwrap();
    for (through, used_leases, lease_list) in [
        (6, vec![told(1, 6)], None),
        (7, Vec::from_iter((1..=4).map(|id| unanswered(id, 7))), None),
        // This list began before the leases were named, so it ends none.
        (9, vec![told(2, 8), unanswered(3, 8)], list(6, vec![told(1, 0)])),
        (10, vec![unanswered(5, 10)], list(9, vec![told(3, 0)])),
    ] {
        let message = LogObject { used_leases, lease_list, ..LogObject::default() };
        append_with(&vault, &mut writer, &etcd, through, message).await.unwrap();
    }
    for (revision, ttls, open) in [(7, vec![1, 2, 3], 0), (10, vec![3, 3600], 1)] {
        let (tail, _) = follow(&vault, Until::Revision(revision)).await;
        let found = Vec::from_iter(tail.leases.values().map(|lease| lease.ttl_seconds));
        assert_eq!((found, tail.unanswered_leases().count()), (ttls, open), "at {revision}");
    }
}

#[tokio::test]
async fn an_unanswered_lease_gets_its_ttl_from_an_object_that_the_route_leaves_out() {
    let (mut vault, etcd) = started(&memory(), 5).await;
    let told = LogLease { id: 1, revision: 7, ttl_seconds: 90, ..LogLease::default() };
    let used_leases = vec![LogLease { ttl_seconds: 3600, is_unanswered: true, ..told }];
    let mut writer = begin(&mut vault, 5).await.unwrap();
    let message = LogObject { used_leases, ..LogObject::default() };
    append_with(&vault, &mut writer, &etcd, 7, message).await.unwrap();
    let mut writer = begin(&mut vault, 7).await.unwrap();
    let lease_list = Some(LeaseList { from_revision: 7, to_revision: 7, leases: vec![told] });
    let message = LogObject { lease_list, ..LogObject::default() };
    append_with(&vault, &mut writer, &etcd, 7, message).await.unwrap();
    append(&vault, &mut writer, &etcd, 7).await.unwrap();
    append(&vault, &mut writer, &etcd, 8).await.unwrap();
    let (tail, _) = follow(&vault, Until::End).await;
    assert_eq!((tail.through, tail.leases[&1].ttl_seconds), (8, 90));
}

#[tokio::test]
async fn the_window_stays_restorable_and_the_rest_expires() {
    let clock = ManualClock::new(1_800_000_000_000);
    let inner: Inner = Arc::new(Clocked::new(memory(), clock.clone()));
    let open = |seed| options_with(seed, clock.clone());
    let (mut vault, mut etcd) =
        (Vault::init(over(inner.clone()), open(1)).await.unwrap(), Etcd::filled(5, 40));
    small_snapshot(&mut vault, &etcd).await;
    let mut writer = begin(&mut vault, 5).await.unwrap();
    for day in 1..=50i64 {
        clock.forward(24 * HOUR_MS + 100);
        etcd.put_keys(2, 40);
        etcd.compact(etcd.revision);
        if day == 8 {
            writer = begin(&mut vault, etcd.revision - 2).await.unwrap();
        }
        if day <= 25 {
            append(&vault, &mut writer, &etcd, etcd.revision).await.unwrap();
        }
        small_snapshot(&mut vault, &etcd).await;
        vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
        // Opened anew, so that the log's data keys must still have their wraps.
        let reader = Vault::open(over(inner.clone()), open(2)).await.unwrap();
        let expected = between(&etcd, 5 + 2 * (day - 10).max(0), 55);
        assert_eq!(follow(&reader, Until::End).await.1, expected, "day {day}");
        assert!(names(&inner, "/log/").await.len() <= 12, "day {day}");
        let head = get(&inner, names(&inner, "/commit/").await.last().unwrap()).await;
        assert_eq!(
            head[28] == 1,
            vault.head().revision_log.is_some(),
            "older writers are kept out"
        );
    }
    assert!(names(&inner, "/log/").await.is_empty() && vault.head().revision_log.is_none());
    assert_eq!(vault.snapshots().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_epoch_whose_commit_is_lost_is_reported_and_its_number_is_not_used_again() {
    let inner = memory();
    let (mut vault, etcd) = started(&inner, 20).await;
    let mut first = begin(&mut vault, 5).await.unwrap();
    append(&vault, &mut first, &etcd, 8).await.unwrap();
    let stale = Vault::open(over(inner.clone()), options(2)).await.unwrap();
    let mut lost = begin(&mut vault, 8).await.unwrap();
    append(&vault, &mut lost, &etcd, 12).await.unwrap();
    assert_eq!(follow(&stale, Until::End).await.0.obstacle, None, "the commit is there");
    let commit = names(&inner, "/commit/").await.pop().unwrap();
    delete(&inner, &commit).await;

    let mut vault = Vault::open(over(inner.clone()), options(3)).await.unwrap();
    let (tail, _) = follow(&vault, Until::End).await;
    assert_eq!(tail.through, 8);
    assert!(tail.obstacle.unwrap().to_string().contains("goes on to revision 12"));
    let findings = vault.check(&check_all()).await.unwrap().findings;
    assert!(findings.iter().any(|finding| finding.object == commit), "{findings:?}");

    let mut next = begin(&mut vault, 8).await.unwrap();
    append(&vault, &mut next, &etcd, 20).await.unwrap();
    let (tail, records) = follow(&vault, Until::End).await;
    assert_eq!((tail.obstacle, records), (None, between(&etcd, 5, 20)));
}

#[tokio::test(start_paused = true)]
async fn an_epoch_without_its_wraps_counts_as_lost_and_breaks_no_snapshot() {
    let inner = memory();
    let (mut vault, etcd) = started(&inner, 20).await;
    let before = names(&inner, "/keys").await;
    let mut writer = begin(&mut vault, 5).await.unwrap();
    append(&vault, &mut writer, &etcd, 12).await.unwrap();
    for wrap in names(&inner, "/keys").await.iter().filter(|wrap| !before.contains(wrap)) {
        delete(&inner, wrap).await;
    }
    let (tail, _) = follow(&vault, Until::End).await;
    assert_eq!(tail.through, 5, "although this process has the data key");
    assert!(tail.obstacle.unwrap().to_string().contains("wrapped keys"));
    let report = vault.check(&check_all()).await.unwrap();
    assert_eq!((report.sound.len(), report.findings.is_empty()), (1, false));
}

/// A vault whose log began before its newest snapshot (revision 8), and goes on to revision 12.
async fn logged_across_a_snapshot(inner: &Inner, options: VaultOptions) -> (Vault, Vec<String>) {
    let (mut vault, mut etcd) =
        (Vault::init(over(inner.clone()), options).await.unwrap(), Etcd::filled(5, 40));
    small_snapshot(&mut vault, &etcd).await;
    let before = names(inner, "/keys").await;
    let mut writer = begin(&mut vault, 5).await.unwrap();
    let mut wraps = names(inner, "/keys").await;
    wraps.retain(|wrap| !before.contains(wrap));
    etcd.put_keys(3, 40);
    append(&vault, &mut writer, &etcd, 8).await.unwrap();
    small_snapshot(&mut vault, &etcd).await;
    etcd.put_keys(4, 40);
    append(&vault, &mut writer, &etcd, 12).await.unwrap();
    let log_end = Some(writer.last().clone());
    vault.write_status(&Status { log_end, ..Status::default() }).await.unwrap();
    (vault, wraps)
}

#[tokio::test(start_paused = true)]
async fn a_lost_end_that_began_before_the_newest_snapshot_is_a_problem() {
    for loses_wraps in [false, true] {
        let inner = memory();
        let (vault, wraps) = logged_across_a_snapshot(&inner, options(1)).await;
        let lost = match loses_wraps {
            true => [wraps, names(&inner, "/status").await].concat(),
            false => names(&inner, "/log/").await,
        };
        for name in lost {
            delete(&inner, &name).await;
        }
        let problem = Restorable::of(vault.chain(), Scope::All).await.unwrap().problem.unwrap();
        assert!(problem.contains("leads only to revision 8"), "{problem}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_object_counts_although_an_earlier_listing_has_read_it() {
    let inner = memory();
    let (mut vault, _) = logged_across_a_snapshot(&inner, options(1)).await;
    let mut etcd = Etcd::filled(5, 40);
    etcd.put_keys(10, 40);
    let mut next = begin(&mut vault, 12).await.unwrap();
    append(&vault, &mut next, &etcd, 13).await.unwrap();
    append(&vault, &mut next, &etcd, 14).await.unwrap();
    let earlier = Restorable::of(vault.chain(), Scope::All).await.unwrap();
    assert_eq!(earlier.problem, None);
    let name = vault.access().names().log(next.last().epoch, 1);
    let mut bytes = get(&inner, &name).await;
    bytes[300] ^= 1;
    put(&inner, &name, bytes).await;
    let log = async { Ok(Log::list(vault.chain()).await?.knowing(&earlier.log)) };
    vault.chain().damage().adopt_findings([name]);
    let found = Restorable::with_listing(vault.chain(), Scope::All, log).await.unwrap();
    assert_eq!(found.recovery_point().unwrap().revision, 12);
}

#[tokio::test]
async fn a_prune_does_not_expire_what_a_loss_hides() {
    for lost in ["wraps", "/log/", "/body/"] {
        let clock = ManualClock::new(1_800_000_000_000);
        let inner: Inner = Arc::new(Clocked::new(memory(), clock.clone()));
        let (mut vault, wraps) =
            logged_across_a_snapshot(&inner, options_with(1, clock.clone())).await;
        // The newest snapshot is the anchor, and the epoch is older than the window.
        clock.forward(241 * HOUR_MS);
        let body =
            holdfast_vault::format::ObjectId::from_bytes(&vault.snapshots()[1].body_id).unwrap();
        let names = match lost {
            "wraps" => wraps,
            "/body/" => names(&inner, &format!("/body/{body}")).await,
            _ => names(&inner, lost).await,
        };
        begin(&mut vault, 12).await.unwrap();
        for name in names {
            delete(&inner, &name).await;
        }
        vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
        let epoch = vault.head().log_epochs()[0].clone();
        assert_eq!((epoch.after_revision, epoch.first_number), (5, 1), "{lost}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_shows_a_lost_newest_commit() {
    let inner = memory();
    let (mut vault, etcd) = started(&inner, 3).await;
    let stale = Vault::open(over(inner.clone()), options(2)).await.unwrap();
    small_snapshot(&mut vault, &etcd).await;
    let status = Status { head_number: vault.head().number, ..Status::default() };
    vault.write_status(&status).await.unwrap();
    assert_eq!(stale.chain().lost_head().await, None);
    let commit = names(&inner, "/commit/").await.pop().unwrap();
    delete(&inner, &commit).await;
    let mut vault = Vault::open(over(inner.clone()), options(3)).await.unwrap();
    assert_eq!(vault.check(&check_all()).await.unwrap().findings[0].object, commit);
}

#[tokio::test]
async fn the_last_state_of_an_ended_history_is_kept_although_only_the_log_holds_it() {
    let clock = ManualClock::new(1_800_000_000_000);
    let inner: Inner = Arc::new(Clocked::new(memory(), clock.clone()));
    let mut vault = Vault::init(over(inner), options_with(1, clock.clone())).await.unwrap();
    let mut etcd = Etcd::filled(5, 40);
    small_snapshot(&mut vault, &etcd).await;
    let restored = etcd.clone();
    etcd.put_keys(7, 40);
    clock.forward(20 * 24 * HOUR_MS);
    let mut writer = begin(&mut vault, 5).await.unwrap();
    append(&vault, &mut writer, &etcd, 12).await.unwrap();
    let mut anew = small();
    anew.new_timeline = Some("restored".to_owned());
    snapshot(&mut vault, &restored, &anew).await;
    begin(&mut vault, 5).await.unwrap();
    let mut prune = prune_all_but_newest(Duration::ZERO);
    prune.policy.lineages = Duration::from_secs(30 * 86_400);
    // By then the window has passed, and the snapshot is older than `lineages`.
    for (days, snapshots, records) in [(29, 2, between(&etcd, 5, 12)), (2, 1, Vec::new())] {
        clock.forward(days * 24 * HOUR_MS);
        for _ in 0..3 {
            vault.prune(&prune).await.unwrap();
        }
        assert_eq!(vault.snapshots().len(), snapshots);
        assert_eq!(follow(&vault, Until::End).await.1, records);
    }
}

#[tokio::test]
async fn the_log_before_a_suspected_loss_is_kept_with_its_snapshot_and_later_epochs_expire() {
    const START_MS: i64 = 1_800_000_000_000;
    let clock = ManualClock::new(START_MS);
    let inner: Inner = Arc::new(Clocked::new(memory(), clock.clone()));
    let mut vault = Vault::init(over(inner), options_with(1, clock.clone())).await.unwrap();
    let mut etcd = Etcd::filled(5, 40);
    small_snapshot(&mut vault, &etcd).await;
    etcd.put_keys(15, 40);
    for (unbroken_after, after, through) in [(5, 5, 8), (5, 8, 12), (15, 15, 20)] {
        let mut writer = begin(&mut vault, after).await.unwrap();
        let message = LogObject { unbroken_after, ..LogObject::default() };
        append_with(&vault, &mut writer, &etcd, through, message).await.unwrap();
    }
    let held = vault.snapshots()[0].number;
    vault.hold(held, Vault::SUSPECTED_LOSS, START_MS + 30 * 24 * HOUR_MS).await.unwrap();
    small_snapshot(&mut vault, &etcd).await;
    begin(&mut vault, 20).await.unwrap();
    for (days, epochs, records) in [(29, 3, between(&etcd, 5, 12)), (2, 1, Vec::new())] {
        clock.forward(days * 24 * HOUR_MS);
        for _ in 0..3 {
            vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
        }
        assert_eq!(follow(&vault, Until::End).await.1, records);
        assert_eq!(vault.head().log_epochs().len(), epochs);
    }
}

#[tokio::test]
async fn a_resumed_epoch_continues_and_has_no_key_index_for_the_block_that_it_has_not_seen() {
    let (mut vault, etcd) = started(&memory(), 5).await;
    let mut writer = begin(&mut vault, 5).await.unwrap();
    append(&vault, &mut writer, &etcd, 6).await.unwrap();
    let mut writer = vault.resume_epoch(writer.last().clone()).await.unwrap();
    for _ in 2..=128 {
        append(&vault, &mut writer, &etcd, 7).await.unwrap();
    }
    assert_eq!(follow(&vault, Until::End).await.0.through, 7);
    for (number, has_index) in [(64, false), (128, true)] {
        let object = vault.access().read_log(writer.last().epoch, number).await.unwrap();
        assert_eq!(!object.message.key_index.is_empty(), has_index, "{number}");
    }
}
