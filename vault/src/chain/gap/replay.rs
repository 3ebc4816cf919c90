//! What the readable ledgers and commits of a chain with a gap say about its objects.
//!
//! The result is exact below the first commit whose changes are unknown. From there on it may lack
//! objects, and have others as live that were removed.

use super::Gap;
use crate::chain::state::{Condemned, StoredObject, object_id};
use crate::chain::{Chain, ChainError, State, load};
use crate::format::ObjectId;
use crate::proto::{Commit, LedgerRef, ObjectRef};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The objects after the newest readable ledger and the readable commits that follow it.
pub(super) struct Replay {
    pub(super) objects: BTreeMap<ObjectId, StoredObject>,
    /// The objects that a readable commit has condemned or swept.
    pub(super) released: BTreeSet<ObjectId>,
    /// The lost commits, and the head's ledger if it is lost.
    pub(super) lost: Vec<Gap>,
    /// The highest number of a lost commit.
    pub(super) last_lost_commit: Option<u64>,
    /// The numbers of the commits whose changes are unknown. All are below the head.
    unknown: Vec<Range<u64>>,
}

/// What one commit does to the objects.
struct Changes {
    number: u64,
    time_ms: i64,
    added: Vec<ObjectRef>,
    removed: Vec<ObjectId>,
    condemned: Vec<ObjectId>,
    swept: Vec<ObjectId>,
}

impl Changes {
    fn of(commit: &Commit) -> Changes {
        let ids = |ids: &[Bytes]| ids.iter().flat_map(|id| ObjectId::from_bytes(id)).collect();
        Changes {
            number: commit.number,
            time_ms: commit.time_ms,
            added: commit.added.clone(),
            removed: ids(&commit.removed),
            condemned: ids(&commit.condemned),
            swept: ids(&commit.swept),
        }
    }
}

impl Replay {
    /// Reads from the head down to a readable ledger, or else to the floor.
    ///
    /// # Errors
    /// Also if an object is unavailable, because it may become readable again.
    pub(super) async fn read(chain: &Chain) -> Result<Replay, ChainError> {
        let head = chain.head();
        let mut replay = Replay {
            objects: BTreeMap::new(),
            released: BTreeSet::new(),
            lost: Vec::new(),
            last_lost_commit: None,
            unknown: Vec::new(),
        };
        let mut changes = Vec::new();
        let mut ledger: Option<LedgerRef> = None;
        let mut digest = Some(Bytes::copy_from_slice(chain.state.sha256()));
        let mut has_ledger = false;
        for number in (head.floor..=head.number).rev() {
            let commit = replay.read_commit(chain, number, digest.take()).await?;
            if let Some(reference) = ledger.take_if(|ledger| ledger.number == number) {
                has_ledger = replay.read_ledger(chain, &reference).await?;
            }
            if has_ledger {
                break;
            }
            let Some(commit) = commit else {
                replay.unknown.push(number..number + 1);
                continue;
            };
            // Only its ledger says what an earlier bridge has rebuilt.
            if super::is_bridge(&commit.actions) {
                replay.unknown.push(number - 1..number);
            }
            changes.push(Changes::of(&commit));
            (ledger, digest) = (commit.ledger, Some(commit.previous_sha256));
        }
        if !has_ledger {
            replay.unknown.push(1..head.floor);
        }
        changes.into_iter().rev().for_each(|changes| replay.apply(changes));
        Ok(replay)
    }

    /// The lowest number of a commit whose changes are unknown.
    pub(super) fn first_unknown(&self) -> Option<u64> {
        self.unknown_after(0)
    }

    /// The lowest number above `number` of a commit whose changes are unknown.
    pub(super) fn unknown_after(&self, number: u64) -> Option<u64> {
        let later =
            |range: &Range<u64>| (range.start.max(number.saturating_add(1))..range.end).next();
        self.unknown.iter().filter_map(later).min()
    }

    /// `digest`: the one that its successor has recorded. `None`: the commit is lost.
    async fn read_commit(
        &mut self,
        chain: &Chain,
        number: u64,
        digest: Option<Bytes>,
    ) -> Result<Option<Commit>, ChainError> {
        let head = chain.head();
        match load::read(&chain.access, head.era, number).await {
            Ok(stored) if digest.is_some_and(|digest| digest[..] != stored.sha256) => {
                Err(chain.contradiction(format!("commit {number} belongs to another history")))
            }
            Ok(stored) => Ok(Some(stored.commit)),
            Err(error) if error.is_loss() && number < head.number => {
                self.lost.push(Gap::of(chain.access.names().commit(head.era, number), error)?);
                self.last_lost_commit.get_or_insert(number);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Begins with the objects of this ledger. `false`: it is lost, or a prune has deleted it.
    async fn read_ledger(
        &mut self,
        chain: &Chain,
        reference: &LedgerRef,
    ) -> Result<bool, ChainError> {
        match chain.access.read_ledger(reference).await.map_err(ChainError::from) {
            Ok(ledger) => {
                let (era, number) = (chain.head().era, reference.number);
                let place = Commit { era, number, ..Commit::default() };
                self.objects = State::from_ledger(&ledger, place, [0; 32])?.into_objects();
                Ok(true)
            }
            Err(error) if error.is_loss() => {
                if chain.head().ledger.as_ref() == Some(reference) {
                    let name = load::named_object(&chain.access, reference.object.as_ref());
                    self.lost.push(Gap::of(name, error)?);
                }
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Applies a commit without the checks of [`State`], which need all commits before it.
    fn apply(&mut self, changes: Changes) {
        let Changes { number, time_ms, added, removed, condemned, swept } = changes;
        for id in &swept {
            self.objects.remove(id);
        }
        for id in &removed {
            if let Some(stored) = self.objects.get_mut(id) {
                stored.removed.get_or_insert(number);
            }
        }
        for id in &condemned {
            if let Some(stored) = self.objects.get_mut(id) {
                stored.condemned = Some(Condemned { number, time_ms });
            }
        }
        self.released.extend(swept.into_iter().chain(condemned));
        for object in added {
            let Ok(id) = object_id(&object) else { continue };
            self.objects.insert(id, StoredObject::new(object, number));
        }
    }
}
