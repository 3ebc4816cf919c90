//! A plan and its steps. Making one changes nothing. The API server's own dry run is of no use for
//! it, since that fails in a namespace that is still missing.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_policies::outcome::Noted;

use super::Options;
use super::cluster::{collection, member};
use super::context::{Context, Request};
use super::live::{self, Live};
use super::needs::Expected;
use super::planner::Planner;
use super::present::Present;
use super::rules::Stage;
use super::storage::{Binding, Risk};
use crate::State;
use crate::client::{ApiError, Client};
use crate::layout::{DEFINITIONS, NAMESPACES, Place};
use crate::resources::Resource;

pub(super) const ORPHANED: &str = "the garbage collector is about to delete the old one";

/// What happens to an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// It is created.
    Create,
    /// It is created once the old one is gone, which this describes.
    CreateAfter(String),
    /// An earlier run has begun with it.
    Finish,
    /// It exists, and gets its old content.
    Overwrite,
    /// It exists and stays. It differs in these fields.
    Keep(Vec<String>),
    /// It is not needed, for this reason.
    Skip(&'static str),
    /// It cannot be created, for this reason.
    Blocked(String),
}

/// One object of a plan.
#[derive(Debug, Clone)]
pub struct Step {
    /// The object.
    pub place: Place,
    /// What happens to it.
    pub action: Action,
    /// What the operator should know.
    pub notes: Vec<String>,
    pub(super) resource: Arc<Resource>,
    pub(super) api_version: String,
    pub(super) stage: Stage,
    /// It is one of the roots that the plan was made for.
    pub(super) is_named: bool,
    pub(super) old_uid: String,
    pub(super) old_owners: Vec<String>,
    /// The object that has its name now.
    pub(super) live: Option<Present>,
    /// Why that object, which is kept, does not stand for the old one.
    pub(super) shortfall: Option<String>,
    pub(super) binding: Option<Binding>,
    /// It is a ReplicaSet whose controller exists, and which must not start pods beside that one's.
    pub(super) is_scaled_down: bool,
    /// It is a pod that returns as it was, and that its controller adopts and may replace.
    pub(super) is_adopted: bool,
    /// It is a Node whose pod network may belong to another.
    pub(super) loses_network: bool,
    pub(super) serves_webhook: bool,
    /// The pods that must exist before it.
    pub(super) needs: Vec<Place>,
    /// What its pods use, as the plan has seen it or will create it.
    pub(super) relies_on: Vec<(Place, Expected)>,
    /// Set if it is blocked for what its pods need: what the cluster is known to lack.
    pub(super) lacks: Option<Vec<Place>>,
    /// What the operator must do so that the old object goes.
    pub(super) advice: Option<String>,
    /// For a VolumeSnapshot: the content that is created with it.
    pub(super) content: Option<serde_json::Value>,
}

/// What an undelete will do.
pub struct Plan<'a> {
    /// In the order in which they are taken.
    pub steps: Vec<Step>,

    /// Whether it should not be begun, since the user lacks the rights for a part of it.
    pub lacks_rights: bool,
    pub(super) context: Context<'a>,
    pub(super) client: &'a Client,
    /// What is set to Retain before the first step.
    pub(super) risks: Vec<Risk>,
    /// The API server's words for a failed call of each webhook whose server is in the plan.
    pub(super) own_webhooks: BTreeSet<String>,
    left_out: Vec<Place>,
}

impl Action {
    /// Whether it writes to the cluster.
    pub fn writes(&self) -> bool {
        matches!(self, Action::Create | Action::CreateAfter(_) | Action::Finish | Action::Overwrite)
    }
}

impl Step {
    /// Whether the cluster lacks it, although it is needed.
    pub fn is_missing(&self) -> bool {
        matches!(self.action, Action::Create | Action::CreateAfter(_))
    }

    /// Whether this run or an earlier one creates it.
    pub(super) fn is_new(&self) -> bool {
        self.is_missing()
            || self.action == Action::Finish && self.live.as_ref().is_some_and(|live| live.is_begun)
    }

    /// It is completed last, so that a second run finds the deletion again.
    pub(super) fn is_root(&self) -> bool {
        self.is_named || self.place.folder == NAMESPACES
    }

    /// The object that has its name, if that stays as it is.
    pub(super) fn kept(&self) -> Option<&Present> {
        self.live.as_ref().filter(|_| matches!(self.action, Action::Keep(_)))
    }

    /// Why the object that is kept does not work as the old one did.
    pub(super) fn unready(&self) -> Option<&String> {
        self.kept().and_then(|live| self.shortfall.as_ref().or(live.unready.as_ref()))
    }

    /// Why it waits for the old object, and what to do about that.
    pub(super) fn with_advice(&self, reason: &str) -> String {
        self.advice.as_ref().map_or(reason.to_owned(), |advice| format!("{reason}; {advice}"))
    }

    pub(super) fn collection(&self) -> String {
        collection(&self.resource, &self.api_version, &self.place.namespace)
    }

    pub(super) fn path(&self) -> String {
        member(&self.collection(), &self.place.name)
    }

    /// The namespace and the definition without which it cannot exist.
    pub(super) fn containers(&self) -> impl Iterator<Item = Place> + use<> {
        let (resource, namespace) = (&self.resource, &self.place.namespace);
        let definition = Place::new(DEFINITIONS, "", &resource.qualified(&resource.plural));
        let namespace = (!namespace.is_empty()).then(|| Place::new(NAMESPACES, "", namespace));
        namespace.into_iter().chain(resource.is_custom.then_some(definition))
    }
}

/// The objects that exist, but are about to go.
pub(super) fn doomed(steps: &[Step]) -> BTreeSet<Place> {
    let going = steps.iter().filter(|step| matches!(step.action, Action::CreateAfter(_)));
    going.map(|step| step.place.clone()).collect()
}

impl<'a> Plan<'a> {
    /// Plans the return of `roots`, and of all that went with them, as they are in `state`.
    ///
    /// # Errors
    /// The API server does not answer.
    pub async fn make(
        state: &'a State,
        roots: &[Place],
        client: &'a Client,
        options: Options,
    ) -> Result<Noted<Plan<'a>>, ApiError> {
        Plan::of(state, roots, client, Request { options, ..Request::default() }).await
    }

    /// The same for a whole request.
    ///
    /// # Errors
    /// The API server does not answer.
    pub async fn of(
        state: &'a State,
        roots: &[Place],
        client: &'a Client,
        request: Request<'a>,
    ) -> Result<Noted<Plan<'a>>, ApiError> {
        let (start, mut live) = (Planner::new(state, roots, request), Live::default());
        loop {
            let plan = start.clone().decide(&live);
            if live.is_complete() {
                let made = Plan {
                    steps: plan.steps,
                    lacks_rights: plan.lacks_rights,
                    context: plan.context,
                    client,
                    risks: plan.risks,
                    own_webhooks: plan.own_webhooks,
                    left_out: plan.left_out,
                };
                return Ok(Noted::new(made).with(plan.caveats));
            }
            drop(plan);
            let questions = live.take_questions();
            live.extend(live::read(client, &start.context, questions).await?);
        }
    }

    /// Whether an object stays that is not the one that was asked for.
    pub fn keeps_replacements(&self) -> bool {
        self.steps.iter().any(|step| step.kept().is_some() && step.shortfall.is_some())
    }

    /// Those of them that get their old content if they are named with `--overwrite`.
    pub fn replaced(&self) -> impl Iterator<Item = &Place> {
        let is_mendable = |live: &Present| live.untouched.is_none() && live.is_replacement;
        let replaced = self.steps.iter().filter(|step| step.shortfall.is_some());
        replaced.filter(move |step| step.kept().is_some_and(is_mendable)).map(|step| &step.place)
    }

    /// What the command matches and the cluster lacks, but what returns only by name.
    pub fn left_out(&self) -> &[Place] {
        &self.left_out
    }

    /// What must be undeleted before the blocked workloads can start.
    pub fn lacking(&self) -> BTreeSet<&Place> {
        self.steps.iter().flat_map(|step| step.lacks.iter().flatten()).collect()
    }
}
