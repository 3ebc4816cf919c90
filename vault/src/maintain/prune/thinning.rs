//! Finds the snapshots in the log's window that packs make unnecessary.
//!
//! The window needs every snapshot of the last two days. Before that it needs the first of each
//! day, and each one that the packs do not lead to from the last needed one.
//!
//! A snapshot goes only after the packs that lead to it were read. A whole day is thinned at once,
//! so that each pack is read once.

use super::PruneOptions;
use super::expiry::first_needed;
use super::facts::verdicts;
use crate::chain::{Chain, ChainError};
use crate::data::log::{Log, Pack, Place};
use crate::proto::CatalogueEntry;
use holdfast_policies::clocks::Clocks;
use std::collections::BTreeSet;
use std::sync::Arc;

const DAY_MS: i64 = 86_400_000;
/// Younger snapshots are all needed: they restore faster, and have their own users and roles.
const ALL_NEEDED_MS: i64 = 2 * DAY_MS;

/// Packs of one epoch that follow each other without a gap.
struct Row<'p> {
    lineage: &'p [u8],
    packs: Vec<&'p Arc<Pack>>,
}

impl<'p> Row<'p> {
    /// The packs that lead from `base` to `entry`, at least one; `None`: this row does not.
    fn between(&self, base: &CatalogueEntry, entry: &CatalogueEntry) -> Option<&[&'p Arc<Pack>]> {
        let is_own = base.lineage_id == self.lineage
            && entry.lineage_id == self.lineage
            && (self.packs[0].range.after_revision..=entry.revision).contains(&base.revision);
        let with = |revision: i64| {
            self.packs.partition_point(|pack| pack.range.through_revision < revision)
        };
        let last = with(entry.revision);
        self.packs.get(with(base.revision + 1).min(last)..=last).filter(|_| is_own)
    }
}

/// The numbers of those snapshots, also among the forgotten ones that the precautions name.
pub(super) async fn replaced_by_packs(
    chain: &Chain,
    log: &Log,
    options: &PruneOptions,
    clocks: Clocks,
) -> Result<BTreeSet<u64>, ChainError> {
    let (head, now_ms, mut replaced) = (chain.head(), clocks.now_ms(), BTreeSet::new());
    let Some(first) = first_needed(chain, options, now_ms).filter(|_| head.packs_log) else {
        return Ok(replaced);
    };
    let mut entries =
        Vec::from_iter(chain.catalogue().entries().chain(&options.precautions.forgotten));
    let first_whole_day = now_ms.saturating_sub(ALL_NEEDED_MS).div_euclid(DAY_MS);
    entries.retain(|entry| {
        entry.number >= first && entry.time_ms.div_euclid(DAY_MS) < first_whole_day
    });
    entries.sort_by_key(|entry| entry.number);
    if entries.len() < 2 {
        return Ok(replaced);
    }
    log.reread_packs(&options.suspects).await?;
    let (retained, mut verified) = (retained(chain, options, clocks), BTreeSet::new());
    let (rows, mut base) = (rows(chain, log), None::<&CatalogueEntry>);
    for entry in entries {
        let leading = base.filter(|base| {
            base.time_ms.div_euclid(DAY_MS) == entry.time_ms.div_euclid(DAY_MS)
                && !head.has_failed_audit(&base.lineage_id, base.revision, entry.revision)
        });
        match leading.and_then(|base| rows.iter().find_map(|row| row.between(base, entry))) {
            Some(_) if retained.contains(&entry.number) => {}
            Some(packs @ [.., last])
                if was_compared(chain, last).await?
                    && are_sound(log, packs, &mut verified).await? =>
            {
                replaced.insert(entry.number);
            }
            _ if options.broken.contains(&entry.number) || entry.contested => {}
            _ => base = chain.catalogue().get(entry.number).or(base),
        }
    }
    Ok(replaced)
}

/// The snapshots that stay even without the window.
fn retained(chain: &Chain, options: &PruneOptions, clocks: Clocks) -> BTreeSet<u64> {
    let options = PruneOptions { replaced: chain.catalogue().numbers(), ..options.clone() };
    let verdicts = verdicts(chain, &options, clocks);
    verdicts.iter().filter(|verdict| verdict.is_kept()).map(|verdict| verdict.number).collect()
}

/// Reads these packs, except for the `verified` ones. The last comes first: if it is damaged, every
/// later prune asks again.
async fn are_sound(
    log: &Log,
    packs: &[&Arc<Pack>],
    verified: &mut BTreeSet<Place>,
) -> Result<bool, ChainError> {
    for pack in packs.iter().rev() {
        if !verified.contains(&pack.last()) && !log.verify_pack(pack).await? {
            return Ok(false);
        }
        verified.insert(pack.last());
    }
    Ok(true)
}

/// A prune deletes the originals, oldest first, once it has compared them.
async fn was_compared(chain: &Chain, pack: &Pack) -> Result<bool, ChainError> {
    let (epoch, number) = pack.last();
    Ok(!chain.access().store().exists(&chain.access().names().log(epoch, number)).await?)
}

fn rows<'p>(chain: &'p Chain, log: &'p Log) -> Vec<Row<'p>> {
    let lost = log.lost_packs();
    let is_sound =
        |pack: &&Arc<Pack>| !lost.contains_key(&pack.name) && log.has_seed(pack.range.epoch);
    let sound = Vec::from_iter(log.packs().iter().filter(is_sound));
    let rows = sound.chunk_by(|a, b| {
        (a.range.epoch, a.numbers().end, a.range.through_revision)
            == (b.range.epoch, b.numbers().start, b.range.after_revision)
    });
    let row = |packs: &[&'p Arc<Pack>]| {
        let epoch =
            chain.head().log_epochs().iter().find(|one| one.epoch == packs[0].range.epoch)?;
        Some(Row { lineage: &epoch.lineage_id, packs: packs.to_vec() })
    };
    rows.filter_map(row).collect()
}
