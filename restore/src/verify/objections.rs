//! What a vault lacks although its newest state restores: a pinned snapshot, or the key of the
//! Secrets. `status`, `drill` and `fleet` object to that. Agents never read it, so it stops no
//! backup or prune, and leaves `/healthz` alone.

use std::collections::BTreeSet;

use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::chain::Chain;
use holdfast_vault::proto::Pin;
use holdfast_vault::snapshot::view::SnapshotView;

use super::accepted::Accepted;
use super::drill::Level;

/// An objection for each pin that still counts, and whose snapshot is `broken`.
pub(super) fn lost_pins(pins: &[Pin], broken: &BTreeSet<u64>, now_ms: i64) -> Vec<Caveat> {
    let counts = |pin: &&Pin| pin.expires_ms == 0 || now_ms < pin.expires_ms;
    let lost = pins.iter().filter(counts).filter(|pin| broken.contains(&pin.snapshot));
    Vec::from_iter(lost.map(|Pin { snapshot, .. }| {
        let text = format!(
            "the pinned snapshot {snapshot} cannot be restored. `holdfast vault copy --heal` repairs \
             it from another copy; `holdfast vault unpin {snapshot}` gives it up"
        );
        Caveat::new(Kind::PinLost, text)
    }))
}

/// The objection to a vault without the nodes' files, whose data needs the API server's keys `ids`.
///
/// The key of a KMS is never in a vault. A key that a drill was given is known to exist elsewhere,
/// for as long as the vault keeps a snapshot that has passed L7 with it.
#[holdfast_vault::boxed]
pub(super) async fn unstored_keys(
    chain: &Chain,
    mut ids: Vec<String>,
    accepted: &Accepted,
) -> Option<Caveat> {
    ids.retain(|id| !accepted.has_keys_elsewhere && !id.starts_with("kms:"));
    let mut entries = chain.catalogue().entries().rev();
    // The catalogue has the level plus 1.
    let proven = entries.find(|entry| entry.proven_level > Level::L7.number());
    if let Some(number) = proven.filter(|_| !ids.is_empty()).map(|entry| entry.number)
        && let Ok(view) = SnapshotView::open(chain, number).await
    {
        ids.retain(|id| !view.facts().encryption_key_ids.contains(id));
    }
    let text = format!(
        "no key in the vault opens the Secrets, which need the API server's key {}. Store it with \
         `controlPlane:` in agent.yaml. If you keep it elsewhere, run `holdfast status --accept \
         keys-elsewhere`, or test that copy in every drill: `holdfast drill --encryption-config FILE`",
        ids.join(", ")
    );
    (!ids.is_empty()).then(|| Caveat::new(Kind::SecretsLocked, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_broken_snapshot_whose_pin_has_not_expired_is_an_objection() {
        let pins = [(1, 0), (2, 0), (3, 100), (4, 101)].map(|(snapshot, expires_ms)| Pin {
            snapshot,
            expires_ms,
            ..Pin::default()
        });
        let [first, second] = lost_pins(&pins, &[2, 3, 4, 5].into(), 100).try_into().unwrap();
        assert!(first.text().contains("unpin 2`") && second.text().contains("unpin 4`"));
        assert!(!first.is_note() && !first.stops());
    }
}
