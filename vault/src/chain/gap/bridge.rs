//! Plans the commit that bridges a gap below the head. Its ledger has a rebuilt state, so that no
//! reader needs the lost objects.
//!
//! - The rebuilt state keeps whatever the log, a node or a snapshot with a body may need. Where a
//!   lost commit leaves a doubt, an object stays longer. If that is not certain, there is no
//!   bridge.
//! - The rebuilt state can differ from the one that a running writer has in memory. A commit from
//!   that writer could then break the rules for every other reader. So a bridge cannot be applied
//!   to any state but that of its own ledger; see [`fence`].

use super::replay::Replay;
use super::{Gap, intervals, unnamed};
use crate::chain::state::{Condemned, StoredObject};
use crate::chain::{Chain, ChainError, Draft, State};
use crate::format::ObjectId;
use crate::proto::action::Kind;
use crate::proto::{Action, ObjectKind, ObjectRef};

/// A bridge that has yet to be committed.
pub(crate) struct Bridge {
    /// The chain with the rebuilt state, for nothing but this commit.
    pub(crate) chain: Chain,
    /// The commit.
    pub(crate) draft: Draft,
    /// The commits and the ledger that it gives up.
    pub(crate) lost: Vec<Gap>,
}

/// Whether a commit with these actions is a bridge.
pub(in crate::chain) fn is_bridge(actions: &[Action]) -> bool {
    !actions.is_empty() && actions.iter().all(|action| action.kind() == Kind::GivenUp)
}

impl Chain {
    /// Rebuilds the state of a chain with a gap. Writes nothing. `None`: nothing is lost any more.
    ///
    /// # Errors
    /// The head or a page is lost, or another object that the state depends on cannot be read.
    #[crate::boxed]
    pub(crate) async fn plan_bridge(&self) -> Result<Option<Bridge>, ChainError> {
        self.check_gaps_are_below_head()?;
        let mut replay = Replay::read(self).await?;
        if replay.lost.is_empty() {
            return Ok(None);
        }
        let bodies = intervals::read_bodies(self, replay.first_unknown()).await?;
        intervals::settle(self, &mut replay, &bodies)?;
        unnamed::adopt_files_and_reports(self, &mut replay).await?;
        let packs = unnamed::packs(self, &replay).await?;

        let action =
            |gap: &Gap| Action { kind: Kind::GivenUp.into(), snapshot: 0, reason: gap.to_string() };
        let actions = replay.lost.iter().map(action).collect();
        let (fence_id, fence) = fence(self);
        let draft = Draft {
            actions,
            added: packs,
            // The lost commit may have condemned these. Their grace begins anew.
            condemned: self.unneeded(&replay),
            swept: vec![fence_id],
            floor: replay.last_lost_commit.map_or(0, |number| number + 1),
            ..Draft::default()
        };
        replay.objects.insert(fence_id, fence);
        let state = State::rebuilt(self.head().clone(), *self.state.sha256(), replay.objects);
        state
            .check_invariants()
            .and_then(|()| state.check_kept(&self.catalogue.numbers()))
            .map_err(|detail| self.contradiction(detail))?;
        let chain = Chain { state: state.into(), gaps: Vec::new(), ..self.clone() };
        Ok(Some(Bridge { chain, draft, lost: replay.lost }))
    }

    /// Fails unless every gap is the head's ledger or an older commit.
    fn check_gaps_are_below_head(&self) -> Result<(), ChainError> {
        let (head, names) = (self.head(), self.access.names());
        let is_below = |gap: &&Gap| match names.parse_commit(&gap.name) {
            Some(place) => place < (head.era, head.number),
            None => matches!(names.parse_object(&gap.name), Some((ObjectKind::Ledger, _))),
        };
        self.gaps.iter().find(|gap| !is_below(gap)).map_or(Ok(()), |gap| Err(gap.refusal()))
    }

    /// The objects that nothing needs, and that are not known to be condemned.
    fn unneeded(&self, replay: &Replay) -> Vec<ObjectId> {
        let mut kept = self.catalogue.numbers();
        kept.extend(self.head().holds.iter().map(|hold| hold.snapshot));
        let is_unneeded = |one: &StoredObject| one.condemned.is_none() && !one.is_needed(&kept);
        replay.objects.iter().filter(|(_, one)| is_unneeded(one)).map(|(id, _)| *id).collect()
    }

    /// The error for remains of a chain that do not fit together.
    pub(super) fn contradiction(&self, detail: String) -> ChainError {
        ChainError::Damaged { name: self.access.names().commits(), detail }
    }
}

/// A condemned object that never existed. Only the bridge's ledger lists it, and the bridge sweeps
/// it. That stops a running release which knows no bridges, until it opens the vault again.
fn fence(chain: &Chain) -> (ObjectId, StoredObject) {
    let (id, head) = (chain.access.random_object_id(), chain.head());
    let object = ObjectRef {
        kind: ObjectKind::Ledger.into(),
        object_id: id.to_bytes(),
        ..ObjectRef::default()
    };
    let condemned = Some(Condemned { number: head.number, time_ms: head.time_ms });
    (id, StoredObject { removed: Some(head.number), condemned, ..StoredObject::new(object, 1) })
}
