//! Looks at the cluster and decides what happens to each object. Nothing is changed here. The API
//! server's own dry run is of no use, since it fails in a namespace that is still missing.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};

use super::cluster::{self, collection, get, get_at, member};
use super::overwrite::{Untouched, reason_not_to_overwrite};
use super::retention::Risk;
use super::rules::{self, Stage};
use super::volumes::{self, Binding};
use super::{
    AT_ONCE, LostVolumes, MANAGER, Options, fields, has_manager, helm, is_unfinished, scope,
};
use crate::client::{ApiError, Client};
use crate::layout::{ACCOUNTS, CLAIMS, DEFINITIONS, NAMESPACES, Place};
use crate::print::title;
use crate::resources::Resource;
use crate::{Object, State, Unknown};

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
    /// It is completed last, so that a second run finds the deletion again.
    pub(super) is_root: bool,
    pub(super) old_uid: String,
    pub(super) old_owners: Vec<String>,
    /// The UID and the owners' UIDs of the object that has its name now.
    pub(super) live: Option<(String, Vec<String>)>,
    /// The revision of that object's last write.
    live_revision: Option<i64>,
    /// An earlier run has created that object, and not finished.
    is_begun: bool,
    pub(super) binding: Option<Binding>,
    /// Why the object that has replaced it does not work as it did.
    pub(super) unready: Option<String>,
    /// For a claim that is kept and had no volume: the message that an earlier one had.
    pub(super) earlier_volume: Option<String>,
    /// It is a ReplicaSet whose controller exists, and which must not start pods beside that one's.
    pub(super) is_scaled_down: bool,
    /// It is a pod that returns as it was, and that its controller adopts and may replace.
    pub(super) is_adopted: bool,
    pub(super) serves_webhook: bool,
    /// The pods that must exist before it.
    pub(super) needs: Vec<Place>,
    /// What the operator must do so that the old object goes.
    pub(super) advice: Option<String>,
    /// For a VolumeSnapshot: the content that is created with it.
    pub(super) content: Option<serde_json::Value>,
}

/// What an undelete will do.
pub struct Plan<'a> {
    /// In the order in which they are taken.
    pub steps: Vec<Step>,
    /// What the plan may lack.
    pub warnings: Vec<String>,
    /// Whether it should not be begun, since the user lacks the rights for a part of it.
    pub lacks_rights: bool,
    pub(super) state: &'a State,
    pub(super) client: &'a Client,
    pub(super) options: Options,
    /// What is set to Retain before the first step.
    pub(super) risks: Vec<Risk>,
    /// The API server's words for a failed call of each webhook whose server is in the plan.
    pub(super) own_webhooks: BTreeSet<String>,
    /// What `--overwrite` is meant for.
    meant: BTreeSet<Place>,
    /// The old UIDs of the objects that are gone or going.
    lost: HashSet<String>,
    /// The namespaces that this run or an earlier one creates.
    new_namespaces: BTreeSet<String>,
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
        self.is_missing() || self.action == Action::Finish && self.is_begun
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

fn owner_uids(object: &Object) -> Vec<String> {
    object.owners().iter().filter_map(|owner| Some(owner["uid"].as_str()?.to_owned())).collect()
}

/// What keeps a terminating object.
fn what_holds(live: &Object) -> String {
    let conditions = live.list("/status/conditions").iter().filter(|it| it["status"] == "True");
    let is_namespace = live.built_in_kind() == "Namespace";
    let messages = conditions.filter(|_| is_namespace).filter_map(|it| it["message"].as_str());
    let finalizers = live.list("/metadata/finalizers").iter().filter_map(|it| it.as_str());
    let reasons = Vec::from_iter(
        messages.map(str::to_owned).chain(finalizers.map(|it| format!("finalizer {it}"))),
    );
    let reasons =
        if reasons.is_empty() { String::new() } else { format!(" ({})", reasons.join("; ")) };
    format!("the old one is still terminating{reasons}")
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
    ) -> Result<Plan<'a>, ApiError> {
        let scope = scope::scope(state, roots);
        let (lost, new_namespaces) = (HashSet::new(), BTreeSet::new());
        let mut plan = Plan {
            steps: Vec::new(),
            warnings: Vec::new(),
            lacks_rights: false,
            state,
            client,
            options,
            risks: Vec::new(),
            own_webhooks: BTreeSet::new(),
            meant: scope.meant,
            lost,
            new_namespaces,
        };
        let roots = HashSet::<&Place>::from_iter(roots);
        let steps = scope.places.into_iter().map(|place| plan.step(roots.contains(&place), place));
        let mut steps = Vec::from_iter(steps);
        for step in &mut steps {
            let Action::Skip(reason) = step.action else { continue };
            if scope.claims.contains(&step.place)
                && plan.options.lost_volumes != Some(LostVolumes::Empty)
            {
                step.action =
                    Action::Blocked(format!("{reason}; undelete it before its StatefulSet"));
            } else if plan.options.has_names && roots.contains(&step.place) {
                step.action = Action::Blocked(reason.to_owned());
            }
        }
        plan.warn_of_terminating(&steps);
        plan.exclude(&mut steps);
        plan.choose_versions(&mut steps).await;
        plan.steps = plan.look_at(steps).await?;
        plan.check_unreadable(scope.unreadable).await;
        plan.follow_deletions();
        plan.find_risks().await;
        plan.name_users_of_claims().await;
        plan.skip_single_runs();
        plan.leave_scaling_to_controllers();
        plan.check_containers().await;
        plan.check_destroyed_volumes();
        plan.bind_claims().await?;
        plan.bind_snapshots().await;
        plan.check_earlier_volumes().await;
        plan.weigh_exclusions().await;
        plan.check_rights().await;
        plan.check_releases().await;
        plan.check_scaling().await;
        plan.check_claims().await;
        if plan.keep_versions().await? {
            plan.check_rights().await;
        }
        plan.find_webhook_servers();
        plan.order_operators().await;
        plan.steps.sort_by_key(|step| step.stage);
        Ok(plan)
    }

    /// Warns if `--overwrite` replaces content that was written after the backup's newest revision.
    pub fn warn_of_unsaved(&mut self, newest: i64) {
        let is_unsaved = |step: &&Step| {
            self.options.overwrite
                && matches!(step.action, Action::Overwrite | Action::Finish)
                && step.live_revision > Some(newest)
        };
        let unsaved = Vec::from_iter(self.steps.iter().filter(is_unsaved));
        self.warnings.extend(unsaved.first().map(|first| {
            format!(
                "the backup lacks the present version of {} of these objects, such as {}; to be \
                 able to return to it, run `holdfast backup` first",
                unsaved.len(),
                title(&first.place)
            )
        }));
    }

    /// A moment in the midst of a deletion lacks what the operator is likely to want.
    fn warn_of_terminating(&mut self, steps: &[Step]) {
        let is_going = |it: &&Step| {
            it.is_root
                && matches!(it.action, Action::Skip(_))
                && self.old(it).is_ok_and(|it| it.is_terminating() && it.controller().is_none())
        };
        let going = Vec::from_iter(steps.iter().filter(is_going));
        self.warnings.extend(going.first().map(|first| {
            format!(
                "objects that were terminating at this moment need an earlier one: {}, such as {}",
                going.len(),
                title(&first.place)
            )
        }));
    }

    /// The owners of an unreadable object are unknown. If it is gone, it may be a dependent.
    async fn check_unreadable(&mut self, places: Vec<Place>) {
        let (client, state) = (self.client, self.state);
        let look = |place: Place| async move { (get_at(client, state, &place).await, place) };
        let (mut looks, mut unknown) =
            (futures::stream::iter(places).map(look).buffered(AT_ONCE), Vec::new());
        while let Some((live, place)) = looks.next().await {
            match live {
                Ok(Some(live)) if !live.is_terminating() => {}
                Ok(_) => {
                    let notes = vec!["it is gone too, and may be a dependent".to_owned()];
                    self.steps.push(self.added(place, notes));
                }
                Err(_) => unknown.push(place),
            }
        }
        self.warnings.extend(unknown.first().map(|first| {
            format!(
                "objects that cannot be read may have been deleted too: {}, such as {}",
                unknown.len(),
                title(first)
            )
        }));
    }

    /// The object as it was.
    pub(super) fn old(&self, step: &Step) -> Result<Object, String> {
        let entry = self.state.get(&step.place).ok_or("the backup does not have it")?;
        let mut old = entry.object().map_err(|error| error.to_string())?;
        if step.resource.is_custom && !step.api_version.is_empty() {
            old.json["apiVersion"] = step.api_version.clone().into();
        }
        Ok(old)
    }

    /// A step for an object outside of the scope.
    fn added(&self, place: Place, notes: Vec<String>) -> Step {
        let mut step = self.step(false, place);
        step.notes.extend(notes);
        self.exclude(std::slice::from_mut(&mut step));
        step
    }

    /// A step as far as the backup decides it.
    fn step(&self, is_root: bool, place: Place) -> Step {
        let resource = self.state.resource(&place.folder);
        let mut step = Step {
            api_version: String::new(),
            stage: Stage::Data,
            is_root: is_root || place.folder == NAMESPACES,
            place,
            action: Action::Create,
            notes: Vec::new(),
            resource,
            old_uid: String::new(),
            old_owners: Vec::new(),
            live: None,
            live_revision: None,
            is_begun: false,
            binding: None,
            unready: None,
            earlier_volume: None,
            is_scaled_down: false,
            is_adopted: false,
            serves_webhook: false,
            needs: Vec::new(),
            advice: None,
            content: None,
        };
        let old = match self.old(&step) {
            Ok(old) => old,
            Err(reason) => {
                let version =
                    step.resource.versions.first().map(|it| step.resource.api_version(it));
                return Step {
                    action: Action::Blocked(reason),
                    api_version: version.unwrap_or_default(),
                    ..step
                };
            }
        };
        (step.stage, step.old_uid) = (rules::stage(&old), old.uid().to_owned());
        step.old_owners = owner_uids(&old);
        old.api_version().clone_into(&mut step.api_version);
        step.notes.extend(rules::note(&old));
        match (rules::reason_to_skip(&old, self.state, &self.options), old.unknown.first()) {
            (Some(reason), _) => (step.action, step.notes) = (Action::Skip(reason), Vec::new()),
            (_, Some(field @ Unknown::Field { .. })) if self.options.drop_unknown_fields => {
                step.notes.push(field.to_string());
            }
            (_, Some(field @ Unknown::Field { .. })) => {
                step.action = Action::Blocked(format!(
                    "{field}; use a newer Holdfast, or --drop-unknown-fields"
                ));
            }
            (_, Some(kind)) => step.action = Action::Blocked(kind.to_string()),
            (None, None) => {}
        }
        step
    }

    /// A definition may no longer serve the version in which an object was stored. Without a
    /// webhook, all its versions have the same fields.
    async fn choose_versions(&self, steps: &mut [Step]) {
        for same in steps.chunk_by_mut(|a, b| a.place.folder == b.place.folder) {
            let Some(place) = same[0].containers().find(|it| it.folder == DEFINITIONS) else {
                continue;
            };
            let live = get_at(self.client, self.state, &place).await.ok().flatten();
            let definition =
                live.filter(|it| !it.is_terminating()).or_else(|| self.state.object(&place));
            let Some(definition) =
                definition.filter(|it| it.text("/spec/conversion/strategy") != "Webhook")
            else {
                continue;
            };
            let resource = Resource::of_definition(&definition);
            let served =
                Vec::from_iter(resource.versions.iter().map(|it| resource.api_version(it)));
            for step in same.iter_mut().filter(|it| !served.contains(&it.api_version)) {
                step.api_version = served.first().unwrap_or(&step.api_version).clone();
            }
        }
    }

    /// What happens to an object that nothing in the backup keeps from being created.
    pub(super) fn decide(&self, step: &Step, old: &Object, live: Option<&Object>) -> Action {
        let Some(live) = live else { return Action::Create };
        let owners = Vec::from_iter(live.owners().iter().filter_map(|it| it["uid"].as_str()));
        if live.is_terminating() {
            return Action::CreateAfter(what_holds(live));
        }
        if self.is_orphaned(owners) {
            return Action::CreateAfter(ORPHANED.to_owned());
        }
        if is_unfinished(live) {
            return Action::Finish;
        }
        if helm::was_uninstalled(old, live) {
            return Action::Overwrite;
        }
        // A controller makes this account before we can.
        let is_default_account = (&*step.place.folder, &*step.place.name) == (ACCOUNTS, "default")
            && self.new_namespaces.contains(&step.place.namespace);
        match self.differences(step, old, live) {
            fields
                if !fields.is_empty()
                    && (is_default_account || self.may_overwrite(step, old, live)) =>
            {
                Action::Overwrite
            }
            fields => Action::Keep(fields),
        }
    }

    fn may_overwrite(&self, step: &Step, old: &Object, live: &Object) -> bool {
        self.options.overwrite && self.reason_not_to_overwrite(step, old, live).is_none()
    }

    /// A controller changes its objects in its own order. An old ReplicaSet that we scaled up
    /// would run beside the pods of the new one.
    fn reason_not_to_overwrite(
        &self,
        step: &Step,
        old: &Object,
        live: &Object,
    ) -> Option<Untouched> {
        let is_named = self.options.has_names && step.is_root;
        if !is_named && (live.controller().is_some() || old.controller().is_some()) {
            return Some(Untouched::Exempt("it is left to its controller, unless you name it"));
        }
        if !self.meant.contains(&step.place) {
            return Some(Untouched::Exempt("it is overwritten only if you name it"));
        }
        reason_not_to_overwrite(old, live)
    }

    /// Whether an object that an earlier run has left unfinished also needs its old content.
    pub(super) fn needs_content(&self, step: &Step, old: &Object, live: &Object) -> bool {
        self.may_overwrite(step, old, live) && !self.differences(step, old, live).is_empty()
    }

    /// Says what `--overwrite` does with an object that is kept or finished.
    fn explain_overwrite(&self, step: &mut Step, old: &Object, live: &Object) {
        if self.differences(step, old, live).is_empty() {
            return;
        }
        match self.reason_not_to_overwrite(step, old, live) {
            reason if !self.options.overwrite => {
                let hint = "--overwrite gives it its old content";
                step.notes.extend(reason.is_none().then(|| hint.to_owned()));
            }
            None => step.notes.push("it gets its old content".to_owned()),
            Some(Untouched::Exempt(reason)) => step.notes.push(reason.to_owned()),
            Some(Untouched::Refused(reason)) => step.action = Action::Blocked(reason.to_owned()),
        }
    }

    /// A custom resource is compared with the defaults that an API server adds when it reads one.
    pub(super) fn differences(&self, step: &Step, old: &Object, live: &Object) -> Vec<String> {
        let found = fields::differences(old, live);
        let entry =
            self.state.get(&step.place).filter(|_| step.resource.is_custom && !found.is_empty());
        let served = entry.and_then(|it| self.state.view(&step.resource, None)(&it).ok());
        served.map_or(found, |old| fields::differences(&old, live))
    }

    /// Why an object that has replaced the old one does not do its work.
    pub(super) async fn shortfall(&self, old: &Object, live: &Object) -> Option<String> {
        let may_be_empty = self.options.lost_volumes == Some(LostVolumes::Empty);
        match volumes::volume_of(old) {
            _ if live.uid() == old.uid() => None,
            Some(volume) if !may_be_empty && volumes::volume_of(live).as_ref() != Some(&volume) => {
                let found = get_at(self.client, self.state, &volume).await;
                Some(volumes::replaced(old, live, found.ok().flatten().as_ref(), &self.options))
            }
            _ => rules::unready(old, live),
        }
    }

    fn is_orphaned(&self, owners: Vec<&str>) -> bool {
        !owners.is_empty() && owners.into_iter().all(|it| self.lost.contains(it))
    }

    /// Reads what has the names now. Namespaces come first, since others depend on them.
    async fn look_at(&mut self, steps: Vec<Step>) -> Result<Vec<Step>, ApiError> {
        let (namespaces, others): (Vec<_>, Vec<_>) =
            steps.into_iter().partition(|it| it.place.folder == NAMESPACES);
        let mut done = Vec::new();
        for part in [namespaces, others] {
            let looks = futures::stream::iter(part).map(|step| self.look(step)).buffered(AT_ONCE);
            done.extend(looks.try_collect::<Vec<_>>().await?);
            let is_new = |it: &&Step| {
                it.place.folder == NAMESPACES
                    && it.action.writes()
                    && it.action != Action::Overwrite
            };
            self.new_namespaces =
                done.iter().filter(is_new).map(|it| it.place.name.clone()).collect();
        }
        Ok(done)
    }

    pub(super) async fn look(&self, mut step: Step) -> Result<Step, ApiError> {
        if matches!(step.action, Action::Skip(_)) || step.api_version.is_empty() {
            return Ok(step);
        }
        let live = match get(self.client, &step.path()).await {
            Err(error) if [0, 401].contains(&error.code) => return Err(error),
            Err(error) if error.code == 403 => {
                return Ok(Step { action: Action::Blocked(error.message), ..step });
            }
            // It is read again before anything is written.
            other => other.unwrap_or_default(),
        };
        step.live = live.as_ref().map(|it| (it.uid().to_owned(), owner_uids(it)));
        step.live_revision =
            live.as_ref().and_then(|live| live.text("/metadata/resourceVersion").parse().ok());
        step.is_begun = live.as_ref().is_some_and(|it| has_manager(it, MANAGER));
        match (&step.action, self.old(&step), &live) {
            (Action::Blocked(_), Ok(old), Some(live))
                if old.unknown.is_empty() && !live.is_terminating() =>
            {
                (step.unready, step.action) =
                    (self.shortfall(&old, live).await, Action::Keep(Vec::new()));
            }
            (Action::Blocked(_), Err(_), _) if step.is_root && helm::release(&step).is_some() => {
                step.notes
                    .push("without this record, the objects of the release are unknown".to_owned());
            }
            (Action::Blocked(reason), _, Some(live))
                if !live.is_terminating() && !self.options.overwrite =>
            {
                (step.notes, step.action) =
                    (vec![format!("not compared: {reason}")], Action::Keep(Vec::new()));
            }
            (Action::Create, Ok(old), live) => {
                step.action = self.decide(&step, &old, live.as_ref());
                if let (Action::Keep(_), Some(live)) = (&step.action, live) {
                    step.notes.clear();
                    step.unready = self.shortfall(&old, live).await;
                }
                if let (Action::Keep(_) | Action::Finish, Some(live)) = (&step.action, live) {
                    self.explain_overwrite(&mut step, &old, live);
                }
            }
            _ => {}
        }
        Ok(step)
    }

    /// A deletion that is under way will take objects that still exist.
    fn follow_deletions(&mut self) {
        loop {
            let is_going = |it: &&Step| matches!(it.action, Action::CreateAfter(_));
            let going = HashSet::<Place>::from_iter(
                self.steps.iter().filter(is_going).map(|it| it.place.clone()),
            );
            let is_lost = |it: &&Step| {
                !matches!(it.action, Action::Skip(_) | Action::Blocked(_))
                    && (is_going(it) || it.live.as_ref().is_none_or(|(uid, _)| *uid != it.old_uid))
            };
            self.lost = self.steps.iter().filter(is_lost).map(|it| it.old_uid.clone()).collect();
            let fate = |step: &Step| {
                let (_, owners) = step.live.as_ref().filter(|_| {
                    matches!(step.action, Action::Keep(_) | Action::Overwrite | Action::Finish)
                })?;
                let container = step.containers().find(|it| going.contains(it));
                let reason = container.map(|it| format!("the old one goes with {}", title(&it)));
                reason.or_else(|| {
                    self.is_orphaned(owners.iter().map(String::as_str).collect())
                        .then(|| ORPHANED.to_owned())
                })
            };
            let fates = Vec::from_iter(self.steps.iter().map(fate));
            if fates.iter().all(Option::is_none) {
                return;
            }
            for (at, reason) in fates.into_iter().enumerate() {
                let Some(reason) = reason else { continue };
                // What the backup alone says of it holds again.
                let fresh = self.step(false, self.steps[at].place.clone());
                let action = if fresh.action == Action::Create {
                    Action::CreateAfter(reason)
                } else {
                    fresh.action
                };
                (self.steps[at].action, self.steps[at].notes) = (action, fresh.notes);
            }
        }
    }

    /// The objects of the plan that exist, but are about to go.
    pub(super) fn doomed(&self) -> BTreeSet<Place> {
        let going = self.steps.iter().filter(|it| matches!(it.action, Action::CreateAfter(_)));
        going.map(|step| step.place.clone()).collect()
    }

    /// The old object of a step, if it is missing and belongs in this folder.
    pub(super) fn missing(&self, at: usize, folder: &str) -> Option<Object> {
        let step = Some(&self.steps[at]).filter(|it| it.is_missing() && it.place.folder == folder);
        self.old(step?).ok()
    }

    /// A Deployment that stays has pods of its own. It scales up the ReplicaSet that it needs.
    fn leave_scaling_to_controllers(&mut self) {
        let stays = |it: &&Step| matches!(it.action, Action::Keep(_) | Action::Overwrite);
        let kept = HashSet::<String>::from_iter(
            self.steps.iter().filter(stays).map(|it| it.old_uid.clone()),
        );
        for at in 0..self.steps.len() {
            let old = self.missing(at, "replicasets");
            let Some(old) = old.filter(|it| it.json["spec"]["replicas"] != 0) else {
                continue;
            };
            if old
                .controller()
                .and_then(|it| it["uid"].as_str())
                .is_some_and(|it| kept.contains(it))
            {
                self.steps[at].is_scaled_down = true;
                self.steps[at].notes.push("without pods, since its controller exists".to_owned());
            }
        }
    }

    /// Blocks the objects whose namespace or definition is gone and not in the plan.
    async fn check_containers(&mut self) {
        let own = HashSet::<Place>::from_iter(
            self.steps
                .iter()
                .filter(|it| !matches!(it.action, Action::Skip(_)))
                .map(|it| it.place.clone()),
        );
        let needed = BTreeSet::from_iter(
            self.steps.iter().flat_map(Step::containers).filter(|it| !own.contains(it)),
        );
        for place in needed {
            if !get_at(self.client, self.state, &place)
                .await
                .is_ok_and(|it| it.is_none_or(|it| it.is_terminating()))
            {
                continue;
            }
            let is_inside = |it: &&mut Step| {
                !matches!(it.action, Action::Skip(_)) && it.containers().any(|it| it == place)
            };
            for step in self.steps.iter_mut().filter(is_inside) {
                step.action =
                    Action::Blocked(format!("{} is deleted too; undelete that", title(&place)));
            }
        }
    }

    async fn bind_claims(&mut self) -> Result<(), ApiError> {
        for at in 0..self.steps.len() {
            let old = self.missing(at, CLAIMS);
            let Some((place, old)) = old.and_then(|old| Some((volumes::volume_of(&old)?, old)))
            else {
                continue;
            };
            let is_planned = self.steps.iter().any(|it| it.place == place && it.action.writes());
            let binding = match get_at(self.client, self.state, &place).await {
                _ if is_planned => Binding::Recreated,
                Ok(volume) => volumes::binding(&old, volume.as_ref(), self.options.lost_volumes),
                Err(error) => Binding::Undecided(format!("its volume cannot be read: {error}")),
            };
            match &binding {
                Binding::Undecided(reason) => {
                    self.steps[at].action = Action::Blocked(reason.clone());
                }
                Binding::Empty => {
                    self.steps[at].notes.push(
                        "WITHOUT its old files: it takes a new volume, or a free one of its class"
                            .to_owned(),
                    );
                }
                Binding::Recreated if !is_planned => {
                    let step = self.look(self.added(place, Vec::new())).await?;
                    self.steps.push(step);
                }
                Binding::Old | Binding::Recreated => {}
            }
            self.steps[at].binding = Some(binding);
        }
        Ok(())
    }

    async fn check_rights(&mut self) {
        let mut known = BTreeMap::new();
        for step in self.steps.iter_mut().filter(|it| it.action.writes()) {
            let verb = if step.action == Action::Overwrite { "update" } else { "create" };
            let question = (step.place.folder.clone(), step.place.namespace.clone(), verb);
            if !known.contains_key(&question) {
                let missing = cluster::missing_verb(
                    self.client,
                    &step.resource,
                    &question.1,
                    &[verb, "patch"],
                )
                .await;
                known.insert(question.clone(), missing);
            }
            if let Some(verb) = known[&question] {
                self.lacks_rights = !self.options.keep_going;
                let resource = step.resource.qualified(&step.resource.plural);
                step.action =
                    Action::Blocked(format!("the kubeconfig's user may not {verb} {resource}"));
            }
        }
    }
}

pub(super) const ORPHANED: &str = "the garbage collector is about to delete the old one";
