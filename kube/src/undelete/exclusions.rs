//! Leaves out what `--exclude` names, and says what the remaining objects lack without it.

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::str::FromStr;

use holdfast_policies::outcome::{Caveat, Kind};

use super::context::Context;
use super::live::{Live, Lookup};
use super::plan::{Action, Plan, Step, doomed};
use super::planner::Planner;
use super::storage::volume_of;
use super::{stateful, workloads};
use crate::State;
use crate::deletions::Fate;
use crate::layout::{CLAIMS, Place};
use crate::print::title;

/// The reason of an excluded step.
pub(super) const EXCLUDED: &str = "it is excluded";
/// The folders whose objects restrain the pods of their namespace.
const RESTRAINTS: [&str; 3] = ["networkpolicies", "resourcequotas", "limitranges"];

/// `TYPE`, `TYPE/NAME` or `TYPE/NAMESPACE/NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exclusion {
    kind: String,
    namespace: Option<String>,
    name: Option<String>,
}

/// An exclusion is probably mistyped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExclusionError {
    /// It has none of the forms.
    #[error("write TYPE, TYPE/NAME or TYPE/NAMESPACE/NAME")]
    Form,
    /// No resource has its type.
    #[error("--exclude {0}: the backup has no such type; --dry-run -v lists the plan's objects")]
    Type(Exclusion),
    /// It names an object that the plan does not have.
    #[error("--exclude {0}: the plan has no such object; --dry-run -v lists the plan's objects")]
    Object(Exclusion),
}

impl FromStr for Exclusion {
    type Err = ExclusionError;

    fn from_str(text: &str) -> Result<Exclusion, ExclusionError> {
        let parts = Vec::from_iter(text.split('/').map(str::to_owned));
        let (kind, namespace, name) = match &parts[..] {
            _ if parts.iter().any(String::is_empty) => return Err(ExclusionError::Form),
            [kind] => (kind, None, None),
            [kind, name] => (kind, None, Some(name)),
            [kind, namespace, name] => (kind, Some(namespace), Some(name)),
            _ => return Err(ExclusionError::Form),
        };
        Ok(Exclusion { kind: kind.clone(), namespace: namespace.cloned(), name: name.cloned() })
    }
}

impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind)?;
        self.namespace.iter().chain(&self.name).try_for_each(|part| write!(f, "/{part}"))
    }
}

impl Exclusion {
    fn is_used(&self, context: &Context<'_>, steps: &[Step]) -> bool {
        let matches = self.matcher(context.state);
        steps.iter().any(|step| matches(&step.place))
            || context.left_out.iter().any(|(place, _)| matches(place))
    }

    /// A test for the places that it names.
    fn matcher(&self, state: &State) -> impl Fn(&Place) -> bool + use<'_> {
        let resources = state.resources.meant_by(&self.kind);
        move |place| {
            resources.iter().any(|resource| resource.folder == place.folder)
                && self.namespace.as_ref().is_none_or(|wanted| *wanted == place.namespace)
                && self.name.as_ref().is_none_or(|wanted| *wanted == place.name)
        }
    }
}

impl Step {
    pub(super) fn is_excluded(&self) -> bool {
        self.action == Action::Skip(EXCLUDED)
    }
}

impl Plan<'_> {
    /// Whether `--exclude` names an object.
    pub fn excludes(&self, place: &Place) -> bool {
        self.context.options.exclude.iter().any(|own| own.matcher(self.context.state)(place))
    }

    /// Refuses exclusions that name nothing.
    ///
    /// # Errors
    /// See [`ExclusionError`]. A known type without objects in the plan is none.
    pub fn check_exclusions(&self) -> Result<(), ExclusionError> {
        for exclusion in &self.context.options.exclude {
            if self.context.state.resources.meant_by(&exclusion.kind).is_empty() {
                return Err(ExclusionError::Type(exclusion.clone()));
            }
            if exclusion.name.is_some() && !exclusion.is_used(&self.context, &self.steps) {
                return Err(ExclusionError::Object(exclusion.clone()));
            }
        }
        Ok(())
    }
}

impl Planner<'_> {
    /// Finds the objects that return only by name, that the cluster lacks, and that the operator
    /// has not excluded.
    pub(super) fn find_left_out(&mut self, live: &Live) {
        let Context { options, state, left_out, .. } = &self.context;
        let matchers = Vec::from_iter(options.exclude.iter().map(|own| own.matcher(state)));
        let planned = HashSet::<&Place>::from_iter(self.steps.iter().map(|step| &step.place));
        let is_lacking = |(place, fate): &&(Place, Fate)| {
            let stays =
                || matches!(live.object(place), Lookup::Found(own) if !own.is_terminating());
            !planned.contains(place)
                && !matchers.iter().any(|matches| matches(place))
                && (*fate != Fate::Missing || !stays())
        };
        self.left_out = left_out.iter().filter(is_lacking).map(|own| own.0.clone()).collect();
    }

    /// Whether a whole type is excluded.
    pub(super) fn excludes_type(&self, folder: &str) -> bool {
        let any = Place::new(folder, "", "");
        self.context
            .options
            .exclude
            .iter()
            .any(|exclusion| exclusion.matcher(self.context.state)(&any))
    }

    /// Skips the excluded steps, with their contents and dependents. A ReplicaSet without its
    /// Deployment would still start pods. A claim is worth having without its owner.
    pub(super) fn exclude(&self, steps: &mut [Step]) {
        let matchers = Vec::from_iter(
            self.context.options.exclude.iter().map(|it| it.matcher(self.context.state)),
        );
        let (mut places, mut uids) = (HashSet::new(), HashSet::new());
        loop {
            let before = places.len();
            for step in steps.iter_mut().filter(|step| !step.is_excluded()) {
                let is_orphan = step.place.folder != CLAIMS
                    && !step.old_owners.is_empty()
                    && step.old_owners.iter().all(|owner| uids.contains(owner));
                if is_orphan
                    || matchers.iter().any(|matches| matches(&step.place))
                    || step.containers().any(|container| places.contains(&container))
                {
                    (step.action, step.notes) = (Action::Skip(EXCLUDED), Vec::new());
                    places.insert(step.place.clone());
                    uids.insert(step.old_uid.clone());
                }
            }
            if places.len() == before {
                return;
            }
        }
    }

    /// Blocks what would start on an empty volume, and notes what else misses an excluded object.
    pub(super) fn weigh_exclusions(&mut self, live: &Live) {
        let unused = self
            .context
            .options
            .exclude
            .iter()
            .filter(|exclusion| !exclusion.is_used(&self.context, &self.steps));
        let unused = Vec::from_iter(unused.map(|it| format!("--exclude {it} leaves out nothing")));
        self.caveats.extend(unused.iter().map(|text| Caveat::new(Kind::AsRequested, text)));
        let excluded = Vec::from_iter(self.steps.iter().filter(|it| it.is_excluded()).cloned());
        let doomed = doomed(&self.steps);
        let going =
            excluded.iter().filter(|it| it.containers().any(|place| doomed.contains(&place)));
        let going = HashSet::<&Place>::from_iter(going.map(|step| &step.place));
        for at in (0..self.steps.len()).filter(|_| !excluded.is_empty()) {
            for (place, lack) in self.lacks(&self.steps[at], &excluded) {
                let stays = !going.contains(&place)
                    && matches!(live.object(&place), Lookup::Found(own) if !own.is_terminating());
                if !stays {
                    self.add_lack(at, &place, lack);
                }
            }
        }
    }

    /// The excluded objects that matter to a step.
    fn lacks(&self, step: &Step, excluded: &[Step]) -> Vec<(Place, Lack)> {
        let Some(old) = (step.is_missing() || step.starts_pods())
            .then(|| self.context.old(step).ok())
            .flatten()
        else {
            return Vec::new();
        };
        let has_pods = workloads::pod_spec(&old).is_some() && old.controller().is_none();
        let used = BTreeSet::from_iter(workloads::references(&old).filter(|_| has_pods));
        let lack = |other: &Step| {
            let Place { folder, namespace, .. } = &other.place;
            let is_owned = other.old_owners.contains(&step.old_uid);
            let is_claim = old.built_in_kind() == "StatefulSet"
                && stateful::is_claim_of(&old, &other.place)
                || is_owned && folder == CLAIMS && step.resource.is_custom;
            match () {
                () if is_claim => Some(Lack::Claim),
                () if volume_of(&old).as_ref() == Some(&other.place) => Some(Lack::Volume),
                () if used.contains(&other.place) => Some(Lack::Reference),
                () if is_owned && step.resource.is_custom => Some(Lack::Dependent),
                () => (has_pods && RESTRAINTS.contains(&&**folder) && namespace == old.namespace())
                    .then_some(Lack::Restraint),
            }
        };
        excluded.iter().filter_map(|other| Some((other.place.clone(), lack(other)?))).collect()
    }

    fn add_lack(&mut self, at: usize, place: &Place, lack: Lack) {
        let may_be_empty = self.context.accepts_empty_volumes();
        let (step, other) = (&mut self.steps[at], title(place));
        match lack {
            Lack::Claim if may_be_empty => {
                step.notes.push(format!("WITHOUT the files of {other}, which is excluded"));
            }
            Lack::Claim => {
                step.action = Action::Blocked(format!(
                    "it would start with an empty volume, since {other} is excluded; exclude it \
                     too, or give --lost-volumes empty"
                ));
            }
            Lack::Volume => step.action = Action::Blocked(format!("{other} is excluded")),
            Lack::Reference => step.notes.push(format!("its pods use {other}, which is excluded")),
            Lack::Dependent => {
                step.notes.push(format!("its operator may make a new {other}, which is excluded"));
            }
            Lack::Restraint => {
                let text = format!("pods start without {other}, which is excluded");
                let caveat = Caveat::new(Kind::AsRequested, text);
                if !self.caveats.contains(&caveat) {
                    self.caveats.push(caveat);
                }
            }
        }
    }
}

/// What an excluded object is to one that is created.
#[derive(Clone, Copy)]
enum Lack {
    /// A controller would make an empty one.
    Claim,
    Volume,
    /// Its pods mount or name it.
    Reference,
    Dependent,
    Restraint,
}
