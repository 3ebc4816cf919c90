//! The processes that use the vault: writers, recorders of the log, a pruner, a reader and an
//! operator. Each may end in the middle of its work.

use crate::log::{append, begin};
use crate::packs::packing;
use crate::races::world::{DAY, Dice, HOUR, World};
use crate::support::{keep_newest, read_inline};
use holdfast_vault::StoreError;
use holdfast_vault::chain::ChainError;
use holdfast_vault::clock::Clock;
use holdfast_vault::format::SegmentSettings;
use holdfast_vault::log::Log;
use holdfast_vault::proto::Report;
use holdfast_vault::prune::PruneOptions;
use holdfast_vault::snapshot::{Outcome, SnapshotError, SnapshotOptions};
use std::sync::Arc;
use std::time::Duration;

fn small() -> SnapshotOptions {
    SnapshotOptions {
        segment: SegmentSettings { frame_bytes: 300, zstd_level: 1 },
        target_bytes: Some(1500),
        inline: true,
        ..SnapshotOptions::default()
    }
}

async fn pause(dice: &mut Dice) {
    let longest = dice.pick(&[1000, 60_000, HOUR, 30 * HOUR, 9 * DAY, 40 * DAY]);
    tokio::time::sleep(Duration::from_millis(dice.below(longest))).await;
}

/// Runs `work`. Sometimes the process ends in the middle of it: `None`.
async fn may_crash<T>(dice: &mut Dice, work: impl Future<Output = T>) -> Option<T> {
    if dice.below(6) > 0 {
        return Some(work.await);
    }
    let longest = dice.pick(&[2000, 60_000, 10 * HOUR]);
    tokio::time::timeout(Duration::from_millis(dice.below(longest)), work).await.ok()
}

pub(super) async fn writer(world: Arc<World>, actor: u64) {
    let mut dice = Dice::new(world.seed * 31 + actor);
    let mut memory = None;
    let Some(mut vault) = world.start(actor, &memory).await else { return };
    for _ in 0..4 + dice.below(6) {
        pause(&mut dice).await;
        let given = world.member_state(&mut dice);
        world.backups.lock().unwrap().tried += 1;
        let Some(outcome) = may_crash(&mut dice, vault.snapshot(given.source(), &small())).await
        else {
            world.backups.lock().unwrap().crashed += 1;
            let Some(next) = world.start(actor, &memory).await else { return };
            vault = next;
            continue;
        };
        world.record_head(&vault, &mut memory);
        let mut backups = world.backups.lock().unwrap();
        match outcome {
            Ok(Outcome::Committed(summary)) => {
                backups.committed += 1;
                let mut acknowledged = world.acknowledged.lock().unwrap();
                acknowledged.insert(summary.number, summary.entry.body_id.clone());
                assert!(summary.findings.is_empty(), "{:?}", summary.findings);
            }
            Ok(Outcome::Covered { .. }) => backups.covered += 1,
            Err(SnapshotError::Chain(ChainError::OperationTooOld)) => backups.too_old += 1,
            _ => {}
        }
    }
}

/// Records the log in epochs of its own, and packs it. After any failure it begins a new epoch.
pub(super) async fn recorder(world: Arc<World>, actor: u64) {
    let mut dice = Dice::new(world.seed * 31 + actor);
    let mut memory = None;
    for _ in 0..3 + dice.below(4) {
        pause(&mut dice).await;
        let Some(mut vault) = world.start(actor, &memory).await else { return };
        let mut steps = Dice::new(dice.below(u64::MAX));
        let work = async {
            let Some(base) = vault.snapshots().pop() else { return Ok(()) };
            vault.pack(&packing()).await?;
            let end = Log::list_ends(vault.chain()).await?.newest().await?;
            let mut writer =
                begin(&mut vault, end.map_or(base.revision, |last| last.through())).await?;
            for _ in 0..steps.below(6) {
                let etcd = world.member_state(&mut steps);
                let through = etcd.revision.max(writer.last().through_revision);
                append(&vault, &mut writer, &world.history(), through).await?;
            }
            Ok::<(), ChainError>(())
        };
        if may_crash(&mut dice, work).await.is_some() {
            world.record_head(&vault, &mut memory);
        }
    }
}

fn pruning() -> PruneOptions {
    PruneOptions { orphans: true, ..PruneOptions::new(keep_newest(2)) }
}

pub(super) async fn pruner(world: Arc<World>, actor: u64) {
    let mut dice = Dice::new(world.seed * 31 + actor);
    let mut memory = None;
    let Some(mut vault) = world.start(actor, &memory).await else { return };
    for _ in 0..4 + dice.below(6) {
        pause(&mut dice).await;
        match may_crash(&mut dice, vault.prune(&pruning())).await {
            Some(_) => world.record_head(&vault, &mut memory),
            None => {
                world.backups.lock().unwrap().crashed += 1;
                let Some(next) = world.start(actor, &memory).await else { return };
                vault = next;
            }
        }
    }
}

pub(super) async fn reader(world: Arc<World>, actor: u64) {
    let mut dice = Dice::new(world.seed * 31 + actor);
    let mut memory = None;
    let Some(mut vault) = world.start(actor, &memory).await else { return };
    for _ in 0..6 {
        pause(&mut dice).await;
        let began = world.clock.boot_ms();
        if vault.refresh().await.is_err() {
            continue;
        }
        world.record_head(&vault, &mut memory);
        let snapshots = vault.snapshots();
        if snapshots.is_empty() {
            continue;
        }
        let place = dice.below(snapshots.len() as u64);
        let entry = snapshots[usize::try_from(place).unwrap()].clone();
        match read_inline(&mut vault, entry.number).await {
            Ok((records, _)) => {
                world.backups.lock().unwrap().read += 1;
                let expected = world.expected.lock().unwrap();
                assert_eq!(&records, &expected[&(entry.raft_index, entry.revision)]);
            }
            // Objects that existed when the head was read exist for the grace at least.
            Err(error) => {
                let quick = world.clock.boot_ms() - began < 71 * HOUR as i64;
                let gone = matches!(
                    &error,
                    SnapshotError::NoSnapshot { .. }
                        | SnapshotError::Chain(ChainError::Store(StoreError::NotFound { .. }))
                        | SnapshotError::Merge { .. }
                        | SnapshotError::Contradiction { .. }
                        | SnapshotError::Base { .. }
                );
                assert!(!(quick && gone), "snapshot {}: {error}", entry.number);
            }
        }
    }
}

/// Pins and holds snapshots, stores reports, rotates the index key and rewraps.
pub(super) async fn operator(world: Arc<World>, actor: u64) {
    let mut dice = Dice::new(world.seed * 31 + actor);
    let mut memory = None;
    let Some(mut vault) = world.start(actor, &memory).await else { return };
    for _ in 0..dice.below(7) {
        pause(&mut dice).await;
        let newest = vault.snapshots().last().map_or(0, |entry| entry.number);
        let now_ms = world.clock.now_ms();
        let what = dice.below(5);
        let work = async {
            match what {
                0 => drop(vault.pin(newest, "because", now_ms + days_ms(3)).await),
                1 => drop(vault.hold(newest, "a drill", now_ms + days_ms(9)).await),
                2 => {
                    let report =
                        Report { snapshot: newest, passed: true, level: 2, ..Report::default() };
                    drop(vault.report(&report).await);
                }
                3 => drop(vault.rotate_index_key().await),
                _ => drop(vault.rewrap().await),
            }
        };
        if may_crash(&mut Dice::new(world.seed ^ now_ms.unsigned_abs()), work).await.is_some() {
            world.record_head(&vault, &mut memory);
            continue;
        }
        world.backups.lock().unwrap().crashed += 1;
        let Some(next) = world.start(actor, &memory).await else { return };
        vault = next;
    }
}

fn days_ms(days: i64) -> i64 {
    days * DAY as i64
}
