//! The state of a cluster, computed from its commits without any I/O.
//!
//! `check_invariants` and `apply` check these rules:
//! - Commit numbers are contiguous, and each commit names its predecessor's digest.
//! - An object is live in at most one interval `[added, removed)` of commit numbers and never comes
//!   back.
//! - An object is condemned only after it left the live set, and only if no existing snapshot lies
//!   in its interval. Only condemned objects are swept.
//! - Vault, cluster and tag key never change. Time grows (except for `rules::time_follows`). The
//!   floor never falls.
//!
//! A body belongs to its own snapshot: it is live in that commit only, so its interval is
//! `[n, n + 1)`, and it is not listed as removed. Pages, ledgers, reports and packs serve the
//! head: no snapshot needs them once they are removed.

use super::rules;
use crate::format::ObjectId;
use crate::proto::{Commit, Ledger, LedgerEntry, ObjectKind, ObjectRef, Wrap};
use std::collections::{BTreeMap, BTreeSet};

/// A SHA-256 digest.
pub type Digest = [u8; 32];

/// An object that exists in the store according to the chain.
#[derive(Debug, Clone, PartialEq)]
pub struct StoredObject {
    /// Kind, size, digest, sealing keys.
    pub object: ObjectRef,
    /// The commit that brought it into the live set.
    pub added: u64,
    /// The commit that took it out of the live set; `None`: it is live.
    pub removed: Option<u64>,
    /// Set once it was condemned.
    pub condemned: Option<Condemned>,
    /// A body that a bridge could not read. The chain may not know all that it names, so its
    /// snapshot stays broken, even if the body is put back.
    pub is_given_up: bool,
}

/// When an object was condemned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Condemned {
    /// The number of the commit that condemned it.
    pub number: u64,
    /// That commit's time.
    pub time_ms: i64,
}

impl StoredObject {
    /// An object as the commit `added` brings it in. A body belongs to that commit alone.
    pub(super) fn new(object: ObjectRef, added: u64) -> StoredObject {
        let removed = (object.kind() == ObjectKind::Body).then_some(added + 1);
        StoredObject { object, added, removed, condemned: None, is_given_up: false }
    }

    /// Whether the head or a snapshot of `kept` needs it.
    pub fn is_needed(&self, kept: &BTreeSet<u64>) -> bool {
        match (self.removed, self.object.kind()) {
            (None, _) => true,
            (
                Some(_),
                ObjectKind::Page | ObjectKind::Ledger | ObjectKind::Report | ObjectKind::Pack,
            ) => false,
            (Some(removed), _) => kept.range(self.added..removed).next().is_some(),
        }
    }
}

/// Why a commit cannot follow the head.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("commit {number}: {reason}; the chain is damaged or was tampered with")]
pub struct StateError {
    /// Its number.
    pub number: u64,
    /// The rule that it breaks.
    pub reason: String,
}

/// The state after a head and all commits before it.
#[derive(Debug, Clone, PartialEq)]
pub struct State {
    head: Commit,
    sha256: Digest,
    objects: BTreeMap<ObjectId, StoredObject>,
}

impl State {
    /// The state after the first commit of a vault cluster.
    pub fn genesis(commit: Commit, sha256: Digest) -> Result<State, StateError> {
        let wrong = |reason: &str| StateError { number: commit.number, reason: reason.to_owned() };
        if commit.number != 1 || !commit.previous_sha256.is_empty() {
            return Err(wrong("the first commit must have number 1 and no predecessor"));
        }
        if commit.tag_key.len() != 32 {
            return Err(wrong("the tag key doesn't have 32 bytes"));
        }
        let empty = Commit::default();
        let mut state = State { head: empty, sha256, objects: BTreeMap::new() };
        state.fold(&commit)?;
        state.head = commit;
        Ok(state)
    }

    /// The state after `commit`, as `ledger` holds it.
    pub fn from_ledger(
        ledger: &Ledger,
        commit: Commit,
        sha256: Digest,
    ) -> Result<State, StateError> {
        let number = commit.number;
        let wrong = |reason: String| StateError { number, reason };
        if ledger.number != number || ledger.era != commit.era {
            return Err(wrong(format!("its ledger belongs to commit {}", ledger.number)));
        }
        let mut objects = Vec::with_capacity(ledger.objects.len());
        for entry in &ledger.objects {
            let stored =
                stored(entry).ok_or_else(|| wrong("a ledger entry has no object".into()))?;
            objects.push((object_id(&stored.object).map_err(wrong)?, stored));
        }
        objects.sort_unstable_by_key(|(id, _)| *id);
        if let Some(pair) = objects.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(wrong(format!("the ledger holds {} twice", pair[0].0)));
        }
        // A map that is built at once has full nodes, and takes half the memory.
        let objects = BTreeMap::from_iter(objects);
        let state = State { head: commit, sha256, objects };
        state.check_invariants().map_err(wrong)?;
        Ok(state)
    }

    /// The state that a head gives with the bodies of its snapshots and the live packs, each with
    /// its commit. Other objects are unknown, so nothing may be written after this state.
    pub(super) fn from_head(
        head: Commit,
        sha256: Digest,
        objects: impl IntoIterator<Item = (u64, ObjectRef)>,
    ) -> State {
        let stored =
            |(number, object)| Some((object_id(&object).ok()?, StoredObject::new(object, number)));
        State { head, sha256, objects: objects.into_iter().filter_map(stored).collect() }
    }

    /// A state with the objects that a bridge has worked out, which must check them.
    pub(super) fn rebuilt(
        head: Commit,
        sha256: Digest,
        objects: BTreeMap<ObjectId, StoredObject>,
    ) -> State {
        State { head, sha256, objects }
    }

    /// Only the objects.
    pub(super) fn into_objects(self) -> BTreeMap<ObjectId, StoredObject> {
        self.objects
    }

    /// Number of the head.
    pub fn number(&self) -> u64 {
        self.head.number
    }

    /// Digest of the head's stored bytes.
    pub fn sha256(&self) -> &Digest {
        &self.sha256
    }

    /// The head itself.
    pub fn head(&self) -> &Commit {
        &self.head
    }

    /// Every object that exists, live or not.
    pub fn objects(&self) -> &BTreeMap<ObjectId, StoredObject> {
        &self.objects
    }

    /// The objects of the live set.
    pub fn live(&self) -> impl Iterator<Item = (&ObjectId, &StoredObject)> {
        self.objects.iter().filter(|(_, stored)| stored.removed.is_none())
    }

    /// The ids of the data keys that existing objects name, those of the log included.
    pub fn data_keys(&self) -> BTreeSet<&bytes::Bytes> {
        let log = self.head.log_epochs().iter().map(|epoch| &epoch.data_key_id);
        self.objects.values().map(|stored| &stored.object.data_key_id).chain(log).collect()
    }

    /// Applies the next commit, whose stored bytes have the digest `sha256`. On an error nothing
    /// changes.
    pub fn apply(&mut self, commit: Commit, sha256: Digest) -> Result<(), StateError> {
        self.follows(&commit)?;
        self.fold(&commit)?;
        self.head = commit;
        self.sha256 = sha256;
        Ok(())
    }

    /// A ledger of this state; `wraps` are all wraps in use.
    pub fn ledger(&self, wraps: Vec<Wrap>) -> Ledger {
        let entry = |stored: &StoredObject| LedgerEntry {
            object: Some(stored.object.clone()),
            added: stored.added,
            removed: stored.removed.unwrap_or(0),
            condemned: stored.condemned.map_or(0, |condemned| condemned.number),
            condemned_ms: stored.condemned.map_or(0, |condemned| condemned.time_ms),
            locked_until_ms: 0,
            given_up: stored.is_given_up,
        };
        Ledger {
            era: self.head.era,
            number: self.head.number,
            objects: self.objects.values().map(entry).collect(),
            wraps,
        }
    }

    /// Checks the rules that need nothing but this state.
    pub fn check_invariants(&self) -> Result<(), String> {
        for (id, stored) in &self.objects {
            let end = stored.removed.unwrap_or(u64::MAX);
            if stored.added == 0 || stored.added >= end {
                return Err(format!("object {id}: its interval is [{}, {end})", stored.added));
            }
            if stored.removed.is_some_and(|removed| removed > self.head.number + 1) {
                return Err(format!("object {id} is removed by a commit after the head"));
            }
            if let Some(condemned) = stored.condemned {
                let after = stored.removed.is_some_and(|removed| removed <= condemned.number);
                if !after || condemned.number > self.head.number {
                    return Err(format!("object {id} was condemned while it was live"));
                }
            }
        }
        Ok(())
    }

    /// Checks the state against the snapshots that exist: each has its body, and no object that one
    /// of them needs is condemned.
    pub fn check_kept(&self, kept: &BTreeSet<u64>) -> Result<(), String> {
        let bodies: BTreeSet<u64> = self
            .objects
            .values()
            .filter(|stored| stored.object.kind() == ObjectKind::Body)
            .map(|stored| stored.added)
            .collect();
        if let Some(number) = kept.difference(&bodies).next() {
            return Err(format!("snapshot {number} has no body"));
        }
        for (id, stored) in &self.objects {
            if stored.condemned.is_some() && stored.is_needed(kept) {
                return Err(format!("object {id} is condemned, but a snapshot needs it"));
            }
        }
        Ok(())
    }

    /// Checks whether `commit` may be the next one; `kept` are the snapshots that exist after it.
    /// Changes nothing.
    pub fn check_next(&self, commit: &Commit, kept: &BTreeSet<u64>) -> Result<(), StateError> {
        let wrong = |reason: String| StateError { number: commit.number, reason };
        self.follows(commit)?;
        self.allows(commit).map_err(wrong)?;
        for id in &commit.condemned {
            let id = parse_id(id).map_err(wrong)?;
            let Some(stored) = self.objects.get(&id) else { continue };
            let removed = stored.removed.unwrap_or(commit.number);
            let after = StoredObject { removed: Some(removed), ..stored.clone() };
            if after.is_needed(kept) {
                return Err(wrong(format!("object {id} is condemned, but a snapshot needs it")));
            }
        }
        Ok(())
    }

    fn follows(&self, commit: &Commit) -> Result<(), StateError> {
        let (head, number) = (&self.head, commit.number);
        let rules = [
            (number == head.number + 1, "its number does not follow the head's"),
            (commit.era == head.era, "its era is not the head's"),
            (commit.previous_sha256[..] == self.sha256[..], "it names another predecessor"),
            (identity_follows(commit, head), "it belongs to another vault"),
            (commit.cluster_id == head.cluster_id, "it belongs to another cluster"),
            (commit.tag_key == head.tag_key, "its tag key is not the head's"),
            (rules::time_follows(commit, head), "its time is not after the head's"),
            (commit.floor >= head.floor, "its floor is below the head's"),
            (commit.floor <= number, "its floor is above its own number"),
            (commit.epoch >= head.epoch, "its epoch is below the head's"),
            (high_water(commit) >= high_water(head), "its high-water mark is below the head's"),
        ];
        match rules.iter().find(|(holds, _)| !holds) {
            Some((_, reason)) => Err(StateError { number, reason: (*reason).to_owned() }),
            None => Ok(()),
        }
    }

    /// Checks a commit's changes to the objects before any of them is applied.
    fn allows(&self, commit: &Commit) -> Result<(), String> {
        let number = commit.number;
        let mut seen = BTreeSet::new();
        for id in &commit.swept {
            let id = parse_id(id)?;
            let condemned = self.objects.get(&id).is_some_and(|stored| stored.condemned.is_some());
            if !condemned || !seen.insert(id) {
                return Err(format!("object {id} was swept without being condemned"));
            }
        }
        let mut removed = BTreeSet::new();
        for id in &commit.removed {
            let id = parse_id(id)?;
            let live = self.objects.get(&id).is_some_and(|stored| stored.removed.is_none());
            if !live || !removed.insert(id) {
                return Err(format!("object {id} is removed, but was not live"));
            }
        }
        for id in &commit.condemned {
            let id = parse_id(id)?;
            let dead = self.objects.get(&id).is_some_and(|stored| {
                let gone = stored.removed.is_some_and(|removed| removed <= number);
                stored.condemned.is_none() && (gone || removed.contains(&id))
            });
            if !dead || !seen.insert(id) {
                return Err(format!("object {id} is condemned while it is live"));
            }
        }
        for object in &commit.added {
            let id = object_id(object)?;
            if self.objects.contains_key(&id) || !seen.insert(id) {
                return Err(format!("object {id} is added twice"));
            }
        }
        Ok(())
    }

    fn fold(&mut self, commit: &Commit) -> Result<(), StateError> {
        let number = commit.number;
        let wrong = |reason: String| StateError { number, reason };
        self.allows(commit).map_err(wrong)?;
        for id in &commit.swept {
            self.objects.remove(&parse_id(id).map_err(wrong)?);
        }
        for id in &commit.removed {
            if let Some(stored) = self.objects.get_mut(&parse_id(id).map_err(wrong)?) {
                stored.removed = Some(number);
            }
        }
        for id in &commit.condemned {
            if let Some(stored) = self.objects.get_mut(&parse_id(id).map_err(wrong)?) {
                stored.condemned = Some(Condemned { number, time_ms: commit.time_ms });
            }
        }
        for object in &commit.added {
            let stored = StoredObject::new(object.clone(), number);
            self.objects.insert(object_id(object).map_err(wrong)?, stored);
        }
        Ok(())
    }
}

/// The vault must stay the same. A root key may be added once if there was none.
fn identity_follows(commit: &Commit, head: &Commit) -> bool {
    let (Some(new), Some(old)) = (&commit.identity, &head.identity) else {
        return commit.identity == head.identity;
    };
    let taken_up = old.root_key_fingerprint.is_empty() && new.root_key_fingerprint.len() == 32;
    new.vault_id == old.vault_id
        && new.unsealed == old.unsealed
        && (taken_up || new.root_key_fingerprint == old.root_key_fingerprint)
}

fn high_water(commit: &Commit) -> i64 {
    commit.high_water.as_ref().map_or(0, |mark| mark.revision)
}

fn stored(entry: &LedgerEntry) -> Option<StoredObject> {
    let number = entry.condemned;
    Some(StoredObject {
        object: entry.object.clone()?,
        added: entry.added,
        removed: (entry.removed != 0).then_some(entry.removed),
        condemned: (number != 0).then_some(Condemned { number, time_ms: entry.condemned_ms }),
        is_given_up: entry.given_up,
    })
}

/// The id of an object reference.
pub fn object_id(object: &ObjectRef) -> Result<ObjectId, String> {
    parse_id(&object.object_id)
}

fn parse_id(bytes: &[u8]) -> Result<ObjectId, String> {
    ObjectId::from_bytes(bytes).map_err(|error| format!("an object id: {error}"))
}
