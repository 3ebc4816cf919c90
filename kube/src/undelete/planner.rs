//! Decides what happens to each object, from the backup and from what [`Live`] knows. Pure.

use std::collections::{BTreeSet, HashSet};

use holdfast_policies::outcome::{Caveat, Kind};

use super::context::{Context, Request};
use super::live::{Live, Lookup};
use super::overwrite::Untouched;
use super::plan::{Action, ORPHANED, Step, doomed};
use super::present::{Present, owner_uids};
use super::rules::{self, Stage};
use super::storage::Risk;
use super::{helm, scope};
use crate::layout::{DEFINITIONS, NAMESPACES, Place};
use crate::print::title;
use crate::resources::Resource;
use crate::{Object, State, Unknown};

/// A plan in the making.
#[derive(Clone)]
pub(super) struct Planner<'a> {
    pub(super) context: Context<'a>,
    pub(super) steps: Vec<Step>,
    pub(super) caveats: Vec<Caveat>,
    pub(super) lacks_rights: bool,
    pub(super) risks: Vec<Risk>,
    pub(super) own_webhooks: BTreeSet<String>,
    pub(super) left_out: Vec<Place>,
    /// The objects outside of the scope that the backup cannot read.
    undecoded: Vec<Place>,
}

impl<'a> Planner<'a> {
    /// The steps as far as the backup alone decides them.
    pub(super) fn new(state: &'a State, roots: &[Place], request: Request<'a>) -> Planner<'a> {
        let scope = match request.reverts_to {
            Some(_) => scope::only(roots),
            None => scope::scope(state, roots),
        };
        let mut planner = Planner {
            context: Context::new(state, request, scope.meant),
            steps: Vec::new(),
            caveats: Vec::new(),
            lacks_rights: false,
            risks: Vec::new(),
            own_webhooks: BTreeSet::new(),
            left_out: Vec::new(),
            undecoded: scope.unreadable,
        };
        let roots = HashSet::<&Place>::from_iter(roots);
        let steps =
            scope.places.into_iter().map(|place| planner.step(roots.contains(&place), place));
        let mut steps = Vec::from_iter(steps);
        for step in &mut steps {
            let Action::Skip(reason) = step.action else { continue };
            if scope.claims.contains(&step.place) && !planner.context.accepts_empty_volumes() {
                step.action =
                    Action::Blocked(format!("{reason}; undelete it before its StatefulSet"));
            } else if planner.context.options.has_names && step.is_named {
                step.action = Action::Blocked(reason.to_owned());
            }
        }
        planner.warn_of_terminating(&steps);
        planner.exclude(&mut steps);
        Planner { steps, ..planner }
    }

    /// The plan. It holds only if `live` has had an answer to every question.
    pub(super) fn decide(mut self, live: &Live) -> Planner<'a> {
        if self.context.reverts_to.is_some() {
            return self.decide_revert(live);
        }
        self.choose_versions(live);
        if live.is_complete() {
            self.look_at_all(live);
        }
        // All else depends on what has the names now.
        if !live.is_complete() {
            return self;
        }
        self.add_undecoded(live);
        self.follow_deletions();
        self.skip_single_runs();
        self.leave_scaling_to_controllers();
        let doomed = doomed(&self.steps);
        self.check_containers(live);
        self.decide_storage(live, &doomed);
        self.weigh_exclusions(live);
        self.check_nodes(live);
        self.check_rights(live);
        self.check_releases(live);
        self.check_needs(live);
        if self.keep_versions(live) {
            self.check_rights(live);
            self.check_needs(live);
        }
        self.find_left_out(live);
        self.warn_of_unsaved();
        self.find_webhook_servers();
        self.order_operators(live);
        self.steps.sort_by_key(|step| step.stage);
        self
    }

    /// The API server's dry run has shown that the one overwrite is possible.
    fn decide_revert(mut self, live: &Live) -> Planner<'a> {
        for step in &mut self.steps {
            step.action = match live.present(&step.place, &step.api_version) {
                Lookup::Found(present) => {
                    step.live = Some(present.clone());
                    Action::Overwrite
                }
                Lookup::Absent => Action::Blocked("it does not exist".to_owned()),
                Lookup::Unreadable(why) => Action::Blocked(format!("it cannot be read: {why}")),
            };
            step.notes.clear();
        }
        self.decide_storage(live, &BTreeSet::new());
        self.check_needs(live);
        self
    }

    fn warn_of_unsaved(&mut self) {
        let is_unsaved = |step: &&Step| {
            let is_lost = |live: &Present| !live.is_saved && !live.differences.is_empty();
            matches!(step.action, Action::Overwrite | Action::Finish)
                && step.live.as_ref().is_some_and(is_lost)
        };
        if self.context.options.overwrite && self.context.newest.is_some() {
            let unsaved = Vec::from_iter(self.steps.iter().filter(is_unsaved));
            self.caveats.extend(unsaved.first().map(|first| {
                let text = format!(
                    "the backup lacks the present version of {} of these objects, such as {}. Run \
                     `holdfast backup`, and then this command again",
                    unsaved.len(),
                    title(&first.place)
                );
                Caveat::new(Kind::ContentUnsaved, text)
            }));
        }
    }

    /// A moment in the midst of a deletion lacks what the operator is likely to want.
    fn warn_of_terminating(&mut self, steps: &[Step]) {
        let is_going = |it: &&Step| {
            it.is_root()
                && matches!(it.action, Action::Skip(_))
                && self
                    .context
                    .old(it)
                    .is_ok_and(|it| it.is_terminating() && it.controller().is_none())
        };
        let going = Vec::from_iter(steps.iter().filter(is_going));
        self.caveats.extend(going.first().map(|first| {
            let text = format!(
                "objects that were terminating at this moment need an earlier one: {}, such as {}",
                going.len(),
                title(&first.place)
            );
            Caveat::new(Kind::NotAllBack, text)
        }));
    }

    /// The owners of an unreadable object are unknown. If it is gone, it may be a dependent.
    fn add_undecoded(&mut self, live: &Live) {
        let mut unknown = Vec::new();
        for place in std::mem::take(&mut self.undecoded) {
            match live.object(&place) {
                Lookup::Found(object) if !object.is_terminating() => {}
                Lookup::Found(_) | Lookup::Absent => {
                    let notes = vec!["it is gone too, and may be a dependent".to_owned()];
                    self.steps.push(self.added(place, notes));
                }
                Lookup::Unreadable(_) => unknown.push(place),
            }
        }
        self.caveats.extend(unknown.first().map(|first| {
            let text = format!(
                "objects that cannot be read may have been deleted too: {}, such as {}",
                unknown.len(),
                title(first)
            );
            Caveat::new(Kind::ValueUnreadable, text)
        }));
    }

    /// A step for an object outside of the scope.
    pub(super) fn added(&self, place: Place, notes: Vec<String>) -> Step {
        let mut step = self.step(false, place);
        step.notes.extend(notes);
        self.exclude(std::slice::from_mut(&mut step));
        step
    }

    /// A step as far as the backup decides it.
    pub(super) fn step(&self, is_named: bool, place: Place) -> Step {
        let resource = self.context.state.resource(&place.folder);
        let mut step = Step {
            api_version: String::new(),
            stage: Stage::Data,
            is_named,
            place,
            action: Action::Create,
            notes: Vec::new(),
            resource,
            old_uid: String::new(),
            old_owners: Vec::new(),
            live: None,
            shortfall: None,
            binding: None,
            is_scaled_down: false,
            is_adopted: false,
            loses_network: false,
            serves_webhook: false,
            needs: Vec::new(),
            relies_on: Vec::new(),
            lacks: None,
            advice: None,
            content: None,
        };
        let old = match self.context.old(&step) {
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
        match (
            rules::reason_to_skip(&old, self.context.state, &self.context.options),
            old.unknown.first(),
        ) {
            (Some(reason), _) => (step.action, step.notes) = (Action::Skip(reason), Vec::new()),
            (_, Some(field @ Unknown::Field { .. }))
                if self.context.options.drop_unknown_fields =>
            {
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
    fn choose_versions(&mut self, live: &Live) {
        for same in self.steps.chunk_by_mut(|a, b| a.place.folder == b.place.folder) {
            let Some(place) = same[0].containers().find(|it| it.folder == DEFINITIONS) else {
                continue;
            };
            let definition = match live.object(&place) {
                Lookup::Found(present) if !present.is_terminating() => Some(present.clone()),
                _ => self.context.state.object(&place),
            };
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

    /// Namespaces come first, since others depend on them.
    fn look_at_all(&mut self, live: &Live) {
        let (namespaces, others): (Vec<_>, Vec<_>) = std::mem::take(&mut self.steps)
            .into_iter()
            .partition(|it| it.place.folder == NAMESPACES);
        self.steps = namespaces.into_iter().map(|step| self.look(step, live)).collect();
        let is_new = |step: &&Step| step.action.writes() && step.action != Action::Overwrite;
        self.context.new_namespaces =
            self.steps.iter().filter(is_new).map(|step| step.place.name.clone()).collect();
        let others = Vec::from_iter(others.into_iter().map(|step| self.look(step, live)));
        self.steps.extend(others);
    }

    /// Decides a step by what has its name now.
    pub(super) fn look(&self, mut step: Step, live: &Live) -> Step {
        if matches!(step.action, Action::Skip(_)) || step.api_version.is_empty() {
            return step;
        }
        let present = match live.present(&step.place, &step.api_version) {
            Lookup::Found(present) => Some(present),
            Lookup::Absent => None,
            Lookup::Unreadable(why) => {
                return Step { action: Action::Blocked(why.to_owned()), ..step };
            }
        };
        step.live = present.cloned();
        let stays = present.is_some_and(|present| present.terminating.is_none());
        if let Action::Blocked(reason) = step.action.clone() {
            match self.context.old(&step) {
                Ok(old) if stays && old.unknown.is_empty() => {
                    step.action = Action::Keep(Vec::new());
                }
                Err(_) if step.is_root() && helm::release(&step).is_some() => {
                    let note = "without this record, the objects of the release are unknown";
                    step.notes.push(note.to_owned());
                }
                _ if stays && !self.context.options.overwrite => {
                    step.notes = vec![format!("not compared: {reason}")];
                    step.action = Action::Keep(Vec::new());
                    step.shortfall = present.and_then(|own| self.context.replacement(&step, own));
                }
                _ => {}
            }
            return step;
        }
        step.action = self.context.decide(&step, present);
        if let (Action::Keep(_), Some(present)) = (&step.action, present) {
            (step.notes, step.shortfall) = (Vec::new(), self.context.replacement(&step, present));
        }
        if let (Action::Keep(_) | Action::Finish, Some(present)) = (&step.action, present) {
            self.explain_overwrite(&mut step, present, live);
        }
        step
    }

    /// Says what `--overwrite` does with an object that is kept or finished.
    fn explain_overwrite(&self, step: &mut Step, present: &Present, live: &Live) {
        if present.differences.is_empty() {
            return;
        }
        let obstacle = match (
            self.context.reason_not_to_overwrite(step, present),
            self.context.options.overwrite,
        ) {
            (None, false) => {
                return step.notes.push("--overwrite gives it its old content".to_owned());
            }
            (None, true) => return step.notes.push("it gets its old content".to_owned()),
            (Some(Untouched::Exempt(reason)), true) => return step.notes.push(reason.to_owned()),
            (Some(Untouched::Exempt(_)), false) => return,
            (_, false) if step.shortfall.is_none() => return,
            (Some(Untouched::Refused(reason)), _) => reason.to_owned(),
            (Some(Untouched::Fixed(reason)), _) => {
                let advice = self.obstacle_to_switch(step, live).unwrap_or_else(|| {
                    match self.context.newest {
                        Some(_) if !present.is_saved => {
                            "the backup lacks its present version; run `holdfast backup` first"
                                .into()
                        }
                        None if !self.context.options.overwrite => {
                            "--overwrite says how to switch".into()
                        }
                        _ => format!("delete it, and {}", self.repetition()),
                    }
                });
                format!("{reason}; {advice}")
            }
        };
        match self.context.options.overwrite {
            true => step.action = Action::Blocked(obstacle),
            false => step.notes.push(obstacle),
        }
    }

    /// Why the old object could not be created if the present one were deleted.
    pub(super) fn obstacle_to_switch(&self, step: &Step, live: &Live) -> Option<String> {
        let denied = ["create", "patch"].map(|verb| live.is_denied(verb, &step.place));
        let reason = match self.step(step.is_named, step.place.clone()).action {
            Action::Blocked(reason) => reason,
            Action::Skip(reason) => reason.to_owned(),
            _ if denied.contains(&true) => "the kubeconfig's user may not create it".to_owned(),
            _ => return None,
        };
        Some(format!("keep it, since the old one could not return: {reason}"))
    }

    /// How to get this same plan after the operator has deleted one of its objects.
    pub(super) fn repetition(&self) -> String {
        let change =
            self.context.options.repeat_advice.as_ref().map(|advice| format!(", but {advice}"));
        format!("run this command again{}", change.unwrap_or_default())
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
                    && (is_going(it) || it.live.as_ref().is_none_or(|live| live.uid != it.old_uid))
            };
            self.context.lost =
                self.steps.iter().filter(is_lost).map(|it| it.old_uid.clone()).collect();
            let fate = |step: &Step| {
                let live = step.live.as_ref().filter(|_| {
                    matches!(step.action, Action::Keep(_) | Action::Overwrite | Action::Finish)
                })?;
                let container = step.containers().find(|it| going.contains(it));
                let reason = container.map(|it| format!("the old one goes with {}", title(&it)));
                reason
                    .or_else(|| self.context.is_orphaned(&live.owners).then(|| ORPHANED.to_owned()))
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

    /// The old object of a step, if it is missing and belongs in this folder.
    pub(super) fn missing(&self, at: usize, folder: &str) -> Option<Object> {
        let step = Some(&self.steps[at]).filter(|it| it.is_missing() && it.place.folder == folder);
        self.context.old(step?).ok()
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
    fn check_containers(&mut self, live: &Live) {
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
            match live.object(&place) {
                Lookup::Found(container) if !container.is_terminating() => continue,
                // If it is gone, the API server refuses the creation.
                Lookup::Unreadable(_) => continue,
                Lookup::Found(_) | Lookup::Absent => {}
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

    fn check_rights(&mut self, live: &Live) {
        for step in self.steps.iter_mut().filter(|step| step.action.writes()) {
            let first = if step.action == Action::Overwrite { "update" } else { "create" };
            let denied =
                [first, "patch"].into_iter().find(|verb| live.is_denied(verb, &step.place));
            if let Some(verb) = denied {
                self.lacks_rights = !self.context.options.keep_going;
                let resource = step.resource.qualified(&step.resource.plural);
                step.action =
                    Action::Blocked(format!("the kubeconfig's user may not {verb} {resource}"));
            }
        }
    }
}
