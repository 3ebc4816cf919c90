//! What the fallback chains offer. They are no part of the vault's chain, so nothing but their
//! revisions orders them. Dates only decide whether a doubt is a question or a warning.

use super::{Places, offered, read, unknown};
use futures::future::join_all;
use holdfast_policies::choice::{Candidate, Holder, Quality, Timeline};
use holdfast_vault::Vault;
use holdfast_vault::chain::Names;
use holdfast_vault::format::{ClusterId, ObjectId};
use holdfast_vault::proto::ObjectKind;
use holdfast_vault::relief::reliefs;

/// The most snapshots of a chain that are listed.
const MAX_SNAPSHOTS: usize = 100_000;
/// How many chains are read at the same time.
const CHAINS_AT_ONCE: usize = 8;

/// The vault's newest snapshot.
#[derive(Debug, Clone, Copy, Default)]
struct Newest {
    revision: i64,
    /// The earlier of its writer's date and the store's; 0: unknown.
    time_ms: i64,
    /// Whether a restore has begun its timeline.
    is_forked: bool,
}

impl Newest {
    async fn of(vault: &Vault) -> Newest {
        let Some(entry) = vault.chain().catalogue().latest() else { return Newest::default() };
        let mut stored_ms = 0;
        if let Ok(id) = ObjectId::from_bytes(&entry.body_id) {
            let body = vault.access().names().object(ObjectKind::Body, id);
            stored_ms = vault.store().head(&body).await.map_or(0, |found| found.modified_ms);
        }
        Newest {
            revision: entry.revision,
            time_ms: entry.moment_ms().min(stored_ms),
            is_forked: vault.head().lineage.iter().any(|lineage| !lineage.parent_id.is_empty()),
        }
    }

    /// The timeline of a chain with this revision. A revision goes back only by a restore.
    fn timeline_of(self, revision: i64, seems_older: bool) -> Timeline {
        match seems_older {
            true if self.is_forked => Timeline::Abandoned,
            false if revision < self.revision => Timeline::Later,
            _ => Timeline::Current,
        }
    }
}

/// The fallback chains of the vault's cluster.
#[holdfast_vault::boxed(?Send)]
pub(super) async fn candidates(vault: &Vault, places: &Places<'_>) -> Vec<Candidate> {
    let mut chains = match reliefs(vault.store()).await {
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
    let (newest, mut all) = (Newest::of(vault).await, Vec::new());
    for some in chains.chunks(CHAINS_AT_ONCE) {
        let reading = some.iter().map(|chain| candidate(vault, places, chain.cluster, newest));
        all.extend(join_all(reading).await.into_iter().flatten());
    }
    all
}

async fn candidate(
    vault: &Vault,
    places: &Places<'_>,
    id: ClusterId,
    newest: Newest,
) -> Option<Candidate> {
    // Its commits tell less: a rewrap adds later ones, and an expiry rule removes the first.
    let bodies = Names::new(id).objects(ObjectKind::Body);
    let seems_older = match vault.store().list_all(&bodies, MAX_SNAPSHOTS).await {
        Ok(bodies) if bodies.is_empty() => return None,
        Ok(bodies) => bodies.iter().all(|body| body.modified_ms < newest.time_ms),
        Err(_) => false,
    };
    let (name, advice) = (id.to_string(), format!("choose it with --cluster {id}"));
    let Ok((_, state)) = read(places.own, id, places.timeout).await else {
        let (quality, finding) = if seems_older {
            (Quality::Unreachable, "cannot be read, and seems older by the store's clock")
        } else {
            (Quality::Unreadable, "cannot be read, and may have later snapshots")
        };
        let text = format!("a fallback chain {finding}: {advice} and the recovery key");
        return Some(unknown(Holder::FallbackChain, &name, quality, text));
    };
    let (mut candidate, newer) = offered(Holder::FallbackChain, &state);
    let revision = candidate.position.revision;
    candidate.timeline = newest.timeline_of(revision, seems_older);
    if candidate.timeline == Timeline::Abandoned {
        let text = format!(
            "a fallback chain has revision {revision}, but seems to belong to an abandoned \
             timeline: {advice}"
        );
        return (revision > newest.revision)
            .then(|| unknown(Holder::FallbackChain, &name, Quality::Unreachable, text));
    }
    if candidate.timeline == Timeline::Current {
        candidate.text = format!("a fallback chain {newer}: {advice}");
        return Some(candidate);
    }
    candidate.text = format!(
        "a fallback chain has revision {revision}, below the vault's {}, but may have been \
         written later: if the cluster was restored meanwhile, {advice}",
        newest.revision
    );
    // A copy of the vault renews the store's dates, so those alone ask no question.
    if state.time_ms < newest.time_ms {
        candidate.quality = Quality::Unreachable;
    }
    Some(candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_chain_with_a_lower_revision_follows_a_restore() {
        for is_forked in [false, true] {
            let newest = Newest { revision: 8, time_ms: 0, is_forked };
            assert_eq!(newest.timeline_of(4, false), Timeline::Later);
            assert_eq!(newest.timeline_of(8, false), Timeline::Current);
            assert_eq!(newest.timeline_of(9, true) == Timeline::Abandoned, is_forked);
        }
    }
}
