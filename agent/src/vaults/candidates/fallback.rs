//! What the fallback chains offer. They are no part of the vault's chain, so nothing in the vault
//! orders them. A chain is passed over only if its writer's clock, the store's clock and the
//! revisions all place it before the vault's newest snapshot.

use super::{Places, offered, read, unknown};
use futures::future::join_all;
use holdfast_policies::choice::{Candidate, Holder, Quality, Timeline};
use holdfast_restore::text;
use holdfast_vault::chain::Names;
use holdfast_vault::format::{ClusterId, ObjectId};
use holdfast_vault::proto::{CatalogueEntry, ObjectKind};
use holdfast_vault::relief::Relief;
use holdfast_vault::{StoreError, Vault};

/// The most snapshots of a chain that are listed.
const MAX_SNAPSHOTS: usize = 100_000;
/// How many chains are read at the same time.
const CHAINS_AT_ONCE: usize = 8;

/// The vault's own snapshots, the oldest first.
struct Snapshots<'a> {
    entries: Vec<&'a CatalogueEntry>,
    /// The store's date of the newest; 0: unknown.
    stored_ms: i64,
    /// The revision of the vault's default state, with the log.
    revision: i64,
}

/// The newest snapshot of a fallback chain.
#[derive(Debug, Clone, Copy)]
struct Fallback {
    revision: i64,
    /// By its writer's clock.
    taken_ms: i64,
    /// By the store's clock.
    stored_ms: i64,
}

impl<'a> Snapshots<'a> {
    async fn of(vault: &'a Vault, revision: i64) -> Snapshots<'a> {
        let entries = Vec::from_iter(vault.chain().catalogue().entries());
        let mut stored_ms = 0;
        if let Some(Ok(id)) = entries.last().map(|entry| ObjectId::from_bytes(&entry.body_id)) {
            let body = vault.access().names().object(ObjectKind::Body, id);
            stored_ms = vault.store().head(&body).await.map_or(0, |found| found.modified_ms);
        }
        Snapshots { entries, stored_ms, revision }
    }

    /// Whether all witnesses agree that the vault has gone on after this snapshot.
    fn follow(&self, fallback: Fallback) -> bool {
        let earlier = self.entries.iter().rposition(|entry| entry.moment_ms() <= fallback.taken_ms);
        let Some(after) = self.entries.get(earlier.map_or(0, |at| at + 1)) else { return false };
        // A directory gets its dates from the writer, so the two clocks may be one.
        let fits = match earlier.map(|at| self.entries[at]) {
            Some(before) if before.lineage_id != after.lineage_id => true,
            Some(before) => (before.revision..=after.revision).contains(&fallback.revision),
            None => fallback.revision <= after.revision,
        };
        fits && fallback.stored_ms < self.stored_ms
    }

    /// A revision goes back only by a restore.
    fn timeline_of(&self, fallback: Fallback) -> Timeline {
        match self.follow(fallback) {
            true => Timeline::Abandoned,
            false if fallback.revision < self.revision => Timeline::Later,
            false => Timeline::Current,
        }
    }
}

/// Those of the `listed` chains that belong to the vault, whose default state has this `revision`.
#[holdfast_vault::boxed(?Send)]
pub(super) async fn candidates(
    vault: &Vault,
    places: &Places<'_>,
    listed: Result<Vec<Relief>, StoreError>,
    revision: i64,
) -> Vec<Candidate> {
    let mut chains = match listed {
        Ok(chains) => chains,
        Err(error) => {
            let text = format!("cannot look for fallback chains: {error}");
            return vec![unknown(Holder::FallbackChain, "", Quality::Unreachable, text)];
        }
    };
    chains.retain(|chain| chain.stands_for == vault.access().cluster());
    if chains.is_empty() {
        return Vec::new();
    }
    let (own, mut all) = (Snapshots::of(vault, revision).await, Vec::new());
    for some in chains.chunks(CHAINS_AT_ONCE) {
        let reading = some.iter().map(|chain| candidate(vault, places, chain.cluster, &own));
        all.extend(join_all(reading).await.into_iter().flatten());
    }
    all
}

async fn candidate(
    vault: &Vault,
    places: &Places<'_>,
    id: ClusterId,
    own: &Snapshots<'_>,
) -> Option<Candidate> {
    // Its commits tell less: a rewrap adds later ones, and an expiry rule removes the first.
    let bodies = Names::new(id).objects(ObjectKind::Body);
    let stored_ms = match vault.store().list_all(&bodies, MAX_SNAPSHOTS).await {
        Ok(bodies) => Some(bodies.iter().map(|body| body.modified_ms).max()?),
        Err(_) => None,
    };
    let (name, advice) = (id.to_string(), format!("choose it with --cluster {id}"));
    let Ok((_, state)) = read(places.own, id, places.timeout).await else {
        let date = stored_ms.map(|ms| format!(" (the store dates its last {})", text::time(ms)));
        let text = format!(
            "a fallback chain cannot be read, and may have later snapshots{}: {advice} and the \
             recovery key",
            date.unwrap_or_default()
        );
        return Some(unknown(Holder::FallbackChain, &name, Quality::Unreadable, text));
    };
    let (mut candidate, newer) = offered(Holder::FallbackChain, &state);
    let (revision, stored_ms) = (candidate.position.revision, stored_ms.unwrap_or(i64::MAX));
    candidate.timeline = own.timeline_of(Fallback { revision, taken_ms: state.time_ms, stored_ms });
    candidate.text = match candidate.timeline {
        Timeline::Abandoned => {
            let text = format!(
                "a fallback chain has revision {revision} of a timeline that a restore has \
                 abandoned: {advice}"
            );
            return (revision > own.revision)
                .then(|| unknown(Holder::FallbackChain, &name, Quality::Unreachable, text));
        }
        Timeline::Later => format!(
            "a fallback chain has revision {revision} of {}, below the vault's {}, and the dates \
             do not prove it older: if the cluster was restored before it was written, {advice}",
            text::time(state.time_ms),
            own.revision
        ),
        _ => format!("a fallback chain {newer}: {advice}"),
    };
    Some(candidate)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const HOUR_MS: i64 = 3_600_000;

    /// An hour of a cluster: the revision to which a restore takes it, if any, and its writes.
    fn hours() -> impl Strategy<Value = Vec<(Option<i64>, i64)>> {
        prop::collection::vec((prop::option::weighted(0.2, 1..200i64), 1..50i64), 2..12)
    }

    /// The hourly snapshots, of which the one at `keyless` goes into a fallback chain.
    fn play(hours: &[(Option<i64>, i64)], keyless: usize) -> (Vec<CatalogueEntry>, Fallback) {
        let (mut entries, mut revision, mut lineage) = (Vec::new(), 1, 0u8);
        for (hour, (restored, writes)) in (1..).zip(hours) {
            lineage += u8::from(restored.is_some());
            revision = restored.unwrap_or(revision) + writes;
            let (time_ms, lineage_id) = (hour * HOUR_MS, vec![lineage].into());
            let entry = CatalogueEntry::default();
            entries.push(CatalogueEntry { revision, time_ms, lineage_id, ..entry });
        }
        let CatalogueEntry { revision, time_ms, .. } = entries.remove(keyless);
        (entries, Fallback { revision, taken_ms: time_ms, stored_ms: time_ms })
    }

    fn snapshots(entries: &[CatalogueEntry]) -> Snapshots<'_> {
        let CatalogueEntry { time_ms: stored_ms, revision, .. } = *entries.last().unwrap();
        Snapshots { entries: entries.iter().collect(), stored_ms, revision }
    }

    proptest! {
        #[test]
        fn one_wrong_clock_never_hides_the_newest_chain(
            hours in hours(),
            wrong_ms in 0..14 * HOUR_MS,
        ) {
            let (entries, newest) = play(&hours, hours.len() - 1);
            prop_assert!(!snapshots(&entries).follow(Fallback { taken_ms: wrong_ms, ..newest }));
            prop_assert!(!snapshots(&entries).follow(Fallback { stored_ms: wrong_ms, ..newest }));
        }

        #[test]
        fn right_clocks_pass_over_an_earlier_chain(hours in hours(), at in 0..10usize) {
            // Without a snapshot before it, nothing shows that a restore has followed it.
            prop_assume!(hours.len() > 2);
            let (entries, earlier) = play(&hours, 1 + at % (hours.len() - 2));
            prop_assert_eq!(snapshots(&entries).timeline_of(earlier), Timeline::Abandoned);
        }
    }

    #[test]
    fn a_chain_behind_the_log_may_follow_a_restore_of_the_newest_snapshot() {
        let (entries, restored) = play(&[(None, 9), (Some(10), 2)], 1);
        let with_log = Snapshots { revision: 30, ..snapshots(&entries) };
        assert_eq!(with_log.timeline_of(restored), Timeline::Later);
    }

    #[test]
    fn the_revisions_contradict_two_clocks_that_are_behind() {
        let (entries, restored) = play(&[(None, 9), (None, 9), (None, 9), (Some(10), 2)], 3);
        for behind_ms in [0, 5 * HOUR_MS / 2] {
            let fallback = Fallback { taken_ms: behind_ms, stored_ms: behind_ms, ..restored };
            assert_eq!(snapshots(&entries).timeline_of(fallback), Timeline::Later);
        }
    }
}
