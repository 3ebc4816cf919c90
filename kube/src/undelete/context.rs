//! What the backup and the operator say, and what follows from that for one object. The planner and
//! each attempt to write decide by these same functions. Pure.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use super::overwrite::Untouched;
use super::plan::{Action, ORPHANED, Step};
use super::present::{Present, is_current};
use super::{LostVolumes, Options};
use crate::deletions::Fate;
use crate::layout::{ACCOUNTS, Place, VOLUMES};
use crate::revert::Controllers;
use crate::{Object, State};

/// What is to be planned, beside the objects.
#[derive(Clone, Default)]
pub struct Request<'a> {
    /// What the operator has allowed.
    pub options: Options,
    /// The backup's newest state. It tells whether an overwrite loses content.
    pub newest: Option<&'a State>,
    /// The state is from just before deletions, so each object of the plan is wanted as it was.
    /// Otherwise only a named one is missed if another has replaced it.
    pub undoes_deletions: bool,
    /// The UIDs of deleted objects and of their successors that were created with their content,
    /// and edited since.
    pub restored: HashSet<(String, String)>,
    /// Objects that the command matches, but that return only by name.
    pub left_out: Vec<(Place, Fate)>,
    /// Makes it a revert: the one root gets this content, and nothing is created.
    pub reverts_to: Option<Object>,
}

#[derive(Clone)]
pub(super) struct Context<'a> {
    pub(super) state: &'a State,
    pub(super) options: Options,
    pub(super) newest: Option<&'a State>,
    pub(super) undoes_deletions: bool,
    pub(super) restored: Arc<HashSet<(String, String)>>,
    pub(super) left_out: Vec<(Place, Fate)>,
    pub(super) reverts_to: Option<Object>,
    /// What `--overwrite` is meant for.
    pub(super) meant: BTreeSet<Place>,
    /// The old UIDs of the objects that are gone or going.
    pub(super) lost: HashSet<String>,
    /// The namespaces that this run or an earlier one creates.
    pub(super) new_namespaces: BTreeSet<String>,
}

impl<'a> Context<'a> {
    pub(super) fn new(state: &'a State, request: Request<'a>, meant: BTreeSet<Place>) -> Self {
        let Request { options, newest, undoes_deletions, restored, left_out, reverts_to } = request;
        let (lost, new_namespaces) = Default::default();
        Context {
            state,
            options,
            newest,
            undoes_deletions,
            restored: restored.into(),
            left_out,
            reverts_to,
            meant,
            lost,
            new_namespaces,
        }
    }

    /// The object as it was.
    pub(super) fn old(&self, step: &Step) -> Result<Object, String> {
        self.version(&step.place, &step.api_version)
    }

    /// The same in an API version; in the stored one if that is empty.
    pub(super) fn version(&self, place: &Place, api_version: &str) -> Result<Object, String> {
        if let Some(wanted) = self.reverts_to.as_ref().filter(|_| self.meant.contains(place)) {
            return Ok(wanted.clone());
        }
        let entry = self.state.get(place).ok_or("the backup does not have it")?;
        let mut old = entry.object().map_err(|error| error.to_string())?;
        if self.state.resource(&place.folder).is_custom && !api_version.is_empty() {
            old.json["apiVersion"] = api_version.into();
        }
        Ok(old)
    }

    /// A custom resource is compared with the defaults that an API server adds when it reads one.
    pub(super) fn served(&self, place: &Place, old: &Object) -> Object {
        let resource = self.state.resource(&place.folder);
        match self.state.get(place).filter(|_| resource.is_custom && self.reverts_to.is_none()) {
            Some(entry) => self.state.view(&resource, None)(&entry).unwrap_or_else(|_| old.clone()),
            None => old.clone(),
        }
    }

    /// Whether the backup is known to have the content of an object in the cluster.
    pub(super) fn is_saved(&self, place: &Place, live: &Object) -> bool {
        let Some(newest) = self.newest else { return false };
        let stored =
            newest.get(place).map(|own| newest.view(&newest.resource(own.folder), None)(&own));
        stored.and_then(Result::ok).is_some_and(|stored| {
            is_current(&stored, live) || !Controllers::default().is_edit(&stored, live)
        })
    }

    pub(super) fn accepts_empty_volumes(&self) -> bool {
        self.options.lost_volumes == Some(LostVolumes::Empty)
    }

    pub(super) fn is_named(&self, step: &Step) -> bool {
        self.options.has_names && step.is_named
    }

    pub(super) fn is_orphaned(&self, owners: &[String]) -> bool {
        !owners.is_empty() && owners.iter().all(|owner| self.lost.contains(owner))
    }

    /// A controller makes this account before we can.
    pub(super) fn is_new_account(&self, step: &Step) -> bool {
        (&*step.place.folder, &*step.place.name) == (ACCOUNTS, "default")
            && self.new_namespaces.contains(&step.place.namespace)
    }

    /// What happens to an object that nothing in the backup keeps from being created.
    pub(super) fn decide(&self, step: &Step, live: Option<&Present>) -> Action {
        let Some(live) = live else { return Action::Create };
        match &live.terminating {
            Some(reason) => Action::CreateAfter(reason.clone()),
            None if self.is_orphaned(&live.owners) => Action::CreateAfter(ORPHANED.to_owned()),
            None if live.is_unfinished => Action::Finish,
            None if live.is_uninstalled
                || self.needs_content(step, live)
                || self.is_new_account(step) && !live.differences.is_empty() =>
            {
                Action::Overwrite
            }
            None => Action::Keep(live.differences.clone()),
        }
    }

    /// Whether `--overwrite` gives an object that exists its old content.
    pub(super) fn needs_content(&self, step: &Step, live: &Present) -> bool {
        self.options.overwrite
            && !live.differences.is_empty()
            && self.reason_not_to_overwrite(step, live).is_none()
    }

    /// Whether a plan still holds for the object that a step is about to overwrite. Its content
    /// must be in the backup, or be the one that the plan has shown.
    pub(super) fn may_overwrite(&self, step: &Step, live: &Present) -> bool {
        let is_as_shown = step.live.as_ref().is_some_and(|seen| {
            !step.is_missing() && (&seen.uid, seen.edit_digest) == (&live.uid, live.edit_digest)
        });
        live.untouched.is_none() && (is_as_shown || live.is_saved || self.is_new_account(step))
    }

    /// A controller changes its objects in its own order. An old ReplicaSet that we scaled up
    /// would run beside the pods of the new one.
    pub(super) fn reason_not_to_overwrite(&self, step: &Step, live: &Present) -> Option<Untouched> {
        if !self.is_named(step) && live.is_controlled {
            return Some(Untouched::Exempt("it is left to its controller, unless you name it"));
        }
        if !self.meant.contains(&step.place) {
            return Some(Untouched::Exempt("it is overwritten only if you name it"));
        }
        live.untouched
    }

    /// Why an object that is kept is not the one that the operator has asked for.
    pub(super) fn replacement(&self, step: &Step, live: &Present) -> Option<String> {
        let is_accepted = step.place.folder == VOLUMES && self.accepts_empty_volumes();
        if is_accepted || !self.undoes_deletions && !self.is_named(step) {
            return None;
        }
        if step.old_uid.is_empty() {
            let revision = self.state.get(&step.place).map(|entry| entry.revision());
            let unknown = "it may be another object, and cannot be compared with the old one";
            return (live.revision != revision).then(|| unknown.to_owned());
        }
        let differences = live.differences.join(", ");
        live.is_replacement.then(|| format!("it is another object, and differs in {differences}"))
    }
}
