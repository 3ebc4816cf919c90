//! The commit of a prune: the forgotten snapshots, the condemned objects, and what was swept before
//! it.
//!
//! All of it is decided from the head that the commit follows. The newest snapshot is never
//! forgotten. One commit retires a sealing key, and a later one drops it when its wraps are
//! deleted.

use super::PruneOptions;
use super::expiry::Expiry;
use super::facts::{Facts, verdicts};
use crate::chain::Chain;
use crate::chain::draft::Draft;
use crate::data::files::release_replaced;
use crate::data::log::Place;
use crate::format::ObjectId;
use crate::proto::action::Kind;
use crate::proto::{self, SealingKeyKind};
use bytes::Bytes;
use holdfast_policies::clocks::Clocks;
use holdfast_policies::prune::{CommitFact, KEPT_KEYS_MS, plan};
use std::collections::BTreeSet;

type Done<'a> = (&'a BTreeSet<ObjectId>, &'a BTreeSet<Bytes>, &'a [CommitFact]);

/// Builds the commit that forgets, condemns, and records what was swept. Without any action there
/// is nothing to commit.
pub(super) fn record(
    chain: &Chain,
    options: &PruneOptions,
    clocks: Clocks,
    done: Done<'_>,
    expiry: &Expiry,
) -> Draft {
    let (swept, wraps, commits) = done;
    let mut draft = Draft::default();
    let verdicts = verdicts(chain, options, clocks);
    let newest = chain.catalogue().latest().map(|entry| entry.number);
    for verdict in verdicts.iter().filter(|verdict| !verdict.is_kept()) {
        assert!(Some(verdict.number) != newest, "the newest snapshot is never forgotten");
        draft.catalogue.forget.insert(verdict.number);
        add_action(&mut draft, Kind::Forget, verdict.number, "retention");
    }
    let kept: Vec<u64> =
        verdicts.iter().filter(|verdict| verdict.is_kept()).map(|v| v.number).collect();
    let facts = Facts::of(chain);
    let plan = plan(facts.chain(chain, &kept, commits), options.grace, clocks);
    for condemned in &plan.condemn {
        draft.condemned.extend(ObjectId::from_bytes(&condemned.id));
    }
    if !draft.condemned.is_empty() {
        let reason = format!("{} objects", draft.condemned.len());
        add_action(&mut draft, Kind::Condemn, 0, &reason);
    }
    // A bridge since the sweep may not have known that an object was condemned.
    let is_condemned =
        |id: &&ObjectId| chain.state().objects().get(id).is_some_and(|it| it.condemned.is_some());
    draft.swept = swept.iter().filter(is_condemned).copied().collect();
    if !draft.swept.is_empty() {
        let reason = format!("{} objects", draft.swept.len());
        add_action(&mut draft, Kind::Sweep, 0, &reason);
    }
    if plan.floor > chain.head().floor {
        draft.floor = plan.floor;
        add_action(&mut draft, Kind::Floor, 0, "");
    }
    draft.revision_log = expiry.apply(chain.head());
    if draft.revision_log.is_some() {
        add_action(&mut draft, Kind::Log, 0, "expired");
    }
    if let Some(index) = &chain.head().node_files
        && release_replaced(&mut draft, chain, index.clone())
    {
        add_action(&mut draft, Kind::Files, 0, "left replaced files to the snapshots");
    }
    sealing_keys(&mut draft, chain, wraps, clocks.now_ms());
    let live = |snapshot: u64| kept.contains(&snapshot);
    let head = chain.head();
    if head.pins.iter().any(|pin| !live(pin.snapshot)) {
        draft.pins = Some(head.pins.iter().filter(|pin| live(pin.snapshot)).cloned().collect());
    }
    let now_ms = clocks.now_ms();
    if head.holds.iter().any(|hold| hold.expires_ms <= now_ms) {
        let running = head.holds.iter().filter(|hold| hold.expires_ms > now_ms);
        draft.holds = Some(running.cloned().collect());
        add_action(&mut draft, Kind::Hold, 0, "expired");
    }
    draft
}

/// Removes and condemns the packs whose objects have all expired with this commit, and those that
/// are `given_up`.
pub(super) fn release_packs(draft: &mut Draft, chain: &Chain, given_up: &BTreeSet<ObjectId>) {
    let log = draft.revision_log.as_ref().or(chain.head().revision_log.as_ref());
    let epochs = log.map_or(&[][..], |log| &log.epochs);
    let has_expired = |(epoch, last): Place| {
        epochs.iter().find(|listed| listed.epoch == epoch).is_none_or(|own| last < own.first_number)
    };
    let packs = chain.packs();
    let released =
        packs.iter().filter(|pack| has_expired(pack.last()) || given_up.contains(&pack.id));
    let released = Vec::from_iter(released.map(|pack| pack.id));
    if !released.is_empty() {
        add_action(draft, Kind::Pack, 0, &format!("released {} packs", released.len()));
        draft.removed.extend(&released);
        draft.condemned.extend(released);
    }
}

fn add_action(draft: &mut Draft, kind: Kind, snapshot: u64, reason: &str) {
    draft.actions.push(proto::Action { kind: kind.into(), snapshot, reason: reason.to_owned() });
}

/// Retires data keys that no object names, and drops them when their wraps are deleted.
fn sealing_keys(draft: &mut Draft, chain: &Chain, gone: &BTreeSet<Bytes>, now_ms: i64) {
    let named = chain.state().data_keys();
    for key in &chain.head().sealing_keys {
        let mut changed = key.clone();
        changed.condemned_wraps.retain(|wrap| !gone.contains(&wrap.wrap_id));
        let old = now_ms.saturating_sub(key.created_ms) >= KEPT_KEYS_MS;
        let unnamed = key.kind() == SealingKeyKind::Data && !named.contains(&key.id);
        if unnamed && old && !key.wraps.is_empty() {
            for mut wrap in std::mem::take(&mut changed.wraps) {
                wrap.condemned_ms = now_ms;
                changed.condemned_wraps.push(wrap);
            }
        }
        if changed.wraps.is_empty() && changed.condemned_wraps.is_empty() {
            draft.dropped_keys.push(key.id.clone());
            add_action(draft, Kind::SealingKey, 0, "dropped a seed that no object uses");
        } else if changed != *key {
            draft.sealing_keys.push(changed);
            add_action(draft, Kind::SealingKey, 0, "retired or removed wraps of a seed");
        }
    }
}
