//! Carries a plan out. Each attempt reads the object first and does only what is still missing, so
//! it can be repeated. Passes over all stages go on while something may still succeed.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use futures::StreamExt;
use holdfast_policies::outcome::Permit;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::cluster::{get, get_at, list, member};
use super::overwrite::{Unwritten, Writer, Written};
use super::plan::{Action, Plan, Step};
use super::present::Present;
use super::report::{Report, Verdict};
use super::rules::{self, Stage};
use super::storage::{Binding, volumes};
use super::{AT_ONCE, MANAGER, OVERWRITER, fields, has_manager, nodes, operators};
use crate::Object;
use crate::client::{ApiError, Method};
use crate::layout::{CLAIMS, NODES, Place};
use crate::print::title;

const CHANGED: &str = "has changed since the plan was made; run the command again";

/// Why an object is not done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Setback {
    /// Another attempt may succeed.
    Passing(String),
    Final(String),
}

impl From<ApiError> for Setback {
    fn from(ApiError { code, message }: ApiError) -> Setback {
        let waits_for_controller =
            ["being terminated", "serviceaccount \"", "status unknown for quota"];
        match code {
            _ if message.contains("failed calling webhook") => Setback::Passing(format!(
                "{message}. Bring that webhook back; Holdfast does not switch it off"
            )),
            // A definition is served a moment after it is established.
            0 | 404 | 409 | 429 | 500.. => Setback::Passing(message),
            403 if waits_for_controller.iter().any(|it| message.contains(it)) => {
                Setback::Passing(message)
            }
            _ => Setback::Final(message),
        }
    }
}

impl From<String> for Setback {
    fn from(reason: String) -> Setback {
        Setback::Final(reason)
    }
}

impl Setback {
    pub(super) fn reason(&self) -> &str {
        let (Setback::Passing(reason) | Setback::Final(reason)) = self;
        reason
    }
}

/// How far a step has come.
#[derive(Clone, Default)]
pub(super) struct Progress {
    /// The UID of the object in the cluster, once it is there with all it needs except owners.
    pub(super) uid: Option<String>,
    /// Whether this run or an earlier one has written it.
    pub(super) is_ours: bool,
    /// The fields in which an object that is not ours differs.
    pub(super) differences: Vec<String>,
    /// What an overwrite has changed.
    pub(super) written: Option<Written>,
    pub(super) setback: Option<Setback>,
    /// The setback is only that it waits for another step.
    is_held: bool,
    pub(super) notes: Vec<String>,
}

/// What is still missing, by what it holds back.
#[derive(Default)]
struct Missing<'p> {
    places: HashSet<&'p Place>,
    /// For each namespace, the first object without which its workloads would start wrongly.
    needed: HashMap<&'p str, &'p Place>,
    /// The same for the server of a webhook, which cannot wait for what that webhook must admit.
    needed_by_servers: HashMap<&'p str, &'p Place>,
    claims: HashMap<&'p str, &'p Place>,
    /// The first custom resource that may be without its status.
    custom: Option<&'p Place>,
}

impl Plan<'_> {
    /// Carries it out, and reads the result again. `tell` gets a line whenever it begins to wait.
    pub async fn execute(&self, permit: &Permit, tell: &dyn Fn(&str)) -> Report {
        let mut objects = self.retain(permit, tell).await.objects;
        let start = |step: &Step| Progress {
            notes: step.notes.clone(),
            setback: if let Action::Blocked(why) = &step.action {
                Some(why.clone().into())
            } else {
                None
            },
            ..Progress::default()
        };
        let mut progress = Vec::from_iter(self.steps.iter().map(start));
        let (mut deadline, mut pause, mut told) =
            (Instant::now() + self.context.options.wait, 50, HashSet::new());
        loop {
            let done =
                |progress: &[Progress]| progress.iter().filter(|it| it.uid.is_some()).count();
            let before = done(&progress);
            let waiting = self.pass(&mut progress).await;
            if done(&progress) > before {
                (deadline, pause) =
                    (Instant::now() + self.context.options.wait.max(Duration::from_secs(5)), 50);
            }
            let Some(line) = waiting.filter(|_| Instant::now() < deadline) else { break };
            if pause >= 1_000 && told.len() < 20 && told.insert(line.clone()) {
                tell(&format!("Waiting for {line}"));
            }
            tokio::time::sleep(Duration::from_millis(pause)).await;
            pause = (pause * 2).min(2_000);
        }
        self.set_owners(&mut progress).await;
        let verdicts = self.verify(&mut progress, tell).await;
        let line = |((step, progress), verdict): ((&Step, Progress), Verdict)| {
            (step.place.clone(), verdict, progress.notes)
        };
        objects.extend(self.steps.iter().zip(progress).zip(verdicts).map(line));
        Report { objects, is_verbose: self.context.options.is_verbose }
    }

    /// Tries all that is not done. Returns the first object that may succeed later.
    async fn pass(&self, progress: &mut [Progress]) -> Option<String> {
        let (mut missing, mut waiting, mut first) = (Missing::default(), None, 0);
        for stage in self.steps.chunk_by(|a, b| a.stage == b.stage) {
            let own = &mut progress[first..first + stage.len()];
            first += stage.len();
            let mut due = Vec::new();
            for (step, progress) in stage.iter().zip(own.iter_mut()) {
                let is_over =
                    progress.uid.is_some() || matches!(progress.setback, Some(Setback::Final(_)));
                match self.held_back(step, &missing) {
                    _ if is_over || matches!(step.action, Action::Skip(_)) => {}
                    Some(reason) => {
                        (progress.setback, progress.is_held) =
                            (Some(Setback::Passing(reason)), true);
                    }
                    None => due.push((step, progress)),
                }
            }
            let attempts = due.into_iter().map(async |(step, progress)| {
                progress.setback = self.attempt(step, progress).await.err();
                progress.is_held = false;
                let Some(Setback::Passing(reason)) = &progress.setback else { return None };
                Some(format!("{}: {reason}", title(&step.place)))
            });
            let lines: Vec<_> = futures::stream::iter(attempts).buffered(AT_ONCE).collect().await;
            waiting = waiting.or(lines.into_iter().flatten().next());
            for (step, progress) in stage.iter().zip(own) {
                self.record(step, progress, &mut missing);
            }
        }
        waiting
    }

    /// Notes what a step holds back, if it is not done.
    fn record<'p>(&self, step: &'p Step, progress: &Progress, missing: &mut Missing<'p>) {
        let (Some(setback), place) = (&progress.setback, &step.place) else { return };
        missing.places.insert(place);
        // It lacks something of its own, and no other workload depends on it.
        if step.lacks.is_some() {
            return;
        }
        if step.stage <= Stage::ReplicaSet || step.stage == Stage::OperatorReplicaSet {
            missing.needed.entry(&place.namespace).or_insert(place);
            if !progress.is_held && !self.is_own_webhook(setback.reason()) {
                missing.needed_by_servers.entry(&place.namespace).or_insert(place);
            }
        }
        if place.folder == CLAIMS {
            missing.claims.entry(&place.namespace).or_insert(place);
        }
        if step.stage == Stage::Custom && step.action.writes() {
            missing.custom.get_or_insert(place);
        }
    }

    /// Why a step must wait for another. Without its Secret an operator makes a new one, without
    /// its NetworkPolicy a pod is exposed, and without its claim a StatefulSet starts empty.
    fn held_back(&self, step: &Step, missing: &Missing<'_>) -> Option<String> {
        let namespace = step.place.namespace.as_str();
        let volume = step.binding.as_ref().filter(|it| **it == Binding::Recreated);
        let volume = volume.and_then(|_| volumes::volume_of(&self.context.old(step).ok()?));
        let has_claims = step.place.folder == "statefulsets" || step.is_adopted;
        let claim = missing.claims.get(namespace).filter(|_| has_claims);
        let mut needs = step.containers().chain(volume).chain(step.needs.iter().cloned());
        if let Some(place) =
            needs.find(|it| missing.places.contains(it)).as_ref().or(claim.copied())
        {
            return Some(format!("it needs {}", title(place)));
        }
        let starts_something = (Stage::ReplicaSet..=Stage::Operator).contains(&step.stage);
        let needed = if step.serves_webhook { &missing.needed_by_servers } else { &missing.needed };
        let custom = missing.custom.filter(|_| step.stage.is_of_operators());
        let place = needed.get(namespace).copied().or(custom);
        let place = place.filter(|_| {
            starts_something && !self.context.options.keep_going && step.action.writes()
        })?;
        Some(format!(
            "it is held back while {} is missing; --keep-going creates it anyway",
            title(place)
        ))
    }

    async fn attempt(&self, step: &Step, progress: &mut Progress) -> Result<(), Setback> {
        let live = get(self.client, &step.path()).await?;
        let old = match (self.context.old(step), &live) {
            (Err(_), Some(live)) => {
                progress.uid = Some(live.uid().to_owned());
                return Ok(());
            }
            (old, _) => old?,
        };
        let present =
            live.as_ref().map(|live| Present::of(&self.context, &step.place, Some(&old), live));
        let action = self.context.decide(step, present.as_ref());
        let needs_content =
            present.is_some_and(|present| self.context.needs_content(step, &present));
        let is_agreed = step.action.writes() || !action.writes();
        let live = match (action, live) {
            // The operator has seen no such plan.
            _ if !is_agreed => return Err(format!("it {CHANGED}").into()),
            (Action::CreateAfter(reason), _) => {
                return Err(Setback::Passing(step.with_advice(&reason)));
            }
            (Action::Keep(fields), Some(live)) => {
                (progress.uid, progress.differences) = (Some(live.uid().to_owned()), fields);
                progress.notes.retain(|_| !step.action.writes());
                return Ok(());
            }
            // What differs after our own write is somebody's later edit, and is reported.
            (action, Some(live))
                if (action == Action::Overwrite || needs_content) && !progress.is_ours =>
            {
                self.read_needs_again(step).await?;
                self.overwrite(step, (&old, &live), progress).await?
            }
            (_, Some(live)) => live,
            (_, None) => {
                self.read_needs_again(step).await?;
                self.create(step, &old, &mut progress.notes).await?
            }
        };
        progress.is_ours = true;
        self.complete(step, &old, &live).await?;
        if step.is_new() && operators::has_status(&old) && has_manager(&live, MANAGER) {
            progress.notes.push("its status is a copy from the backup".to_owned());
        }
        progress.uid = Some(live.uid().to_owned());
        Ok(())
    }

    /// Fails unless what the pods of a workload use is still what the plan has counted on.
    async fn read_needs_again(&self, step: &Step) -> Result<(), Setback> {
        for (place, expected) in &step.relies_on {
            let live = get_at(self.client, self.context.state, place).await?;
            if !expected.holds(live.as_ref(), &step.place) {
                return Err(format!("{} {CHANGED}", title(place)).into());
            }
        }
        Ok(())
    }

    /// Reads again what the workloads need, for a caller that writes them itself.
    ///
    /// # Errors
    /// The first object that is no longer as the plan has seen it, or cannot be read.
    pub async fn check_needs_again(&self) -> Result<(), String> {
        for step in &self.steps {
            let read = repeated(async || self.read_needs_again(step).await).await;
            read.map_err(|setback| setback.reason().to_owned())?;
        }
        Ok(())
    }

    async fn overwrite(
        &self,
        step: &Step,
        (old, live): (&Object, &Object),
        progress: &mut Progress,
    ) -> Result<Object, Setback> {
        let wanted = |now: &Object| {
            let present = Present::of(&self.context, &step.place, Some(old), now);
            (now.uid() == live.uid() && self.context.may_overwrite(step, &present))
                .then(|| old.clone())
        };
        let manager = if has_manager(live, MANAGER) { MANAGER } else { OVERWRITER };
        let (result, written) = match self.writer(manager).overwrite(&step.path(), wanted).await {
            Ok(done) => done,
            Err(Unwritten::Api(error)) => return Err(error.into()),
            Err(Unwritten::Deleted) => return Err(Setback::Passing("it is being deleted".into())),
            Err(Unwritten::Changed) => return Err(format!("it {CHANGED}").into()),
        };
        progress.written = Some(written);
        Ok(result)
    }

    fn writer(&self, manager: &'static str) -> Writer<'_> {
        Writer {
            leaves_trace: false,
            client: self.client,
            manager,
            drops_unknown_fields: self.context.options.drop_unknown_fields,
            is_dry_run: false,
        }
    }

    pub(super) async fn write(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Object, ApiError> {
        self.writer(MANAGER).send(method, path, body).await
    }

    async fn create(
        &self,
        step: &Step,
        old: &Object,
        notes: &mut Vec<String>,
    ) -> Result<Object, Setback> {
        let mut new = rules::for_creation(old);
        if step.binding == Some(Binding::Empty) {
            volumes::detach(&mut new);
        }
        if step.is_scaled_down {
            new["spec"]["replicas"] = 0.into();
        }
        if let Some(content) = &step.content {
            self.create_content(content, &mut new).await?;
        }
        let mut changes = Vec::new();
        if step.place.folder == NODES && !step.loses_network {
            // A node may have joined since the plan was made.
            let others = list(self.client, self.context.state, &step.place, "").await?;
            changes.extend(nodes::conflict(old, Ok(others.iter())));
        }
        if step.loses_network || !changes.is_empty() {
            nodes::detach(&mut new);
        }
        loop {
            let error = match self.write(Method::POST, &step.collection(), &new).await {
                Ok(created) => {
                    notes.extend(changes);
                    return Ok(created);
                }
                Err(error) => error,
            };
            // A health check port that is taken counts as an internal error.
            let is_about_address =
                matches!(error.code, 422 | 500) && old.built_in_kind() == "Service";
            match is_about_address
                .then(|| rules::give_up_address(&mut new, &error.message))
                .flatten()
            {
                // The address is also taken if someone has just created this very Service.
                Some(_) if get(self.client, &step.path()).await?.is_some() => {
                    return Err(Setback::Passing(error.message));
                }
                Some(change) => changes.push(change.to_owned()),
                None if error.code == 404 && !step.resource.is_custom => {
                    return Err(format!(
                        "the cluster does not take {} {}: {error}",
                        step.api_version,
                        old.kind()
                    )
                    .into());
                }
                None if error.message.contains("strict decoding error") => {
                    return Err(format!("{error}; --drop-unknown-fields creates it without").into());
                }
                None => return Err(error.into()),
            }
        }
    }

    /// Does what a creation cannot.
    async fn complete(&self, step: &Step, old: &Object, live: &Object) -> Result<(), Setback> {
        let (path, status) = (step.path(), json!({"status": old.json["status"]}));
        let is_status = |it: &Value| it["manager"] == MANAGER && it["subresource"] == "status";
        let lacks_status =
            live.uid() != old.uid() && !live.list("/metadata/managedFields").iter().any(is_status);
        // The API server labels a Job with its UID only if it has no labels.
        let is_lost = |name: &&str| old.label(name) == old.uid() && live.label(name).is_empty();
        let labels = rules::JOB_LABELS.into_iter().filter(is_lost).map(|it| (it, live.uid()));
        let labels = BTreeMap::from_iter(labels);
        let labelled = match old.built_in_kind() == "Job" && !labels.is_empty() {
            true => Some(
                self.write(Method::PATCH, &path, &json!({"metadata": {"labels": labels}})).await?,
            ),
            false => None,
        };
        let live = labelled.as_ref().unwrap_or(live);
        match old.built_in_kind() {
            "CustomResourceDefinition" if !live.has_condition("Established") => {
                return Err(Setback::Passing("it is not established yet".to_owned()));
            }
            // It limits nothing until then.
            "ResourceQuota" if is_counted(old) && !is_counted(live) => {
                return Err(Setback::Passing("its controller has not counted yet".to_owned()));
            }
            "StatefulSet" => self.hold_revision(step, old, live).await?,
            "" if lacks_status && has_manager(live, MANAGER) && operators::has_status(old) => {
                let status = json!({"status": operators::status_for(old, live)});
                match self.write(Method::PATCH, &format!("{path}/status"), &status).await {
                    Err(error) if error.code != 404 => return Err(error.into()),
                    _ => {}
                }
            }
            "Job" if rules::is_finished(old) => {
                let job = match rules::is_finished(live) {
                    true => live.clone(),
                    false => self.write(Method::PATCH, &format!("{path}/status"), &status).await?,
                };
                if !rules::is_finished(&job) {
                    return Err("it does not keep its status, so it stays suspended"
                        .to_owned()
                        .into());
                }
                let version = job.text("/metadata/resourceVersion");
                let resume = json!({"metadata": {"resourceVersion": version}, "spec": {"suspend": old.json["spec"]["suspend"]}});
                self.write(Method::PATCH, &path, &resume).await?;
            }
            "PersistentVolumeClaim" => {
                let Some(place) = volumes::volume_of(live) else { return Ok(()) };
                let volume = get_at(self.client, self.context.state, &place).await?;
                self.rebind(volume.as_ref(), Some(live), old.uid()).await?;
            }
            "PersistentVolume" if !live.text("/spec/claimRef/name").is_empty() => {
                let part = |name: &str| live.text(&format!("/spec/claimRef/{name}"));
                let place = Place::new(CLAIMS, part("namespace"), part("name"));
                self.rebind(
                    Some(live),
                    get_at(self.client, self.context.state, &place).await?.as_ref(),
                    "",
                )
                .await?;
            }
            _ => {}
        }
        Ok(())
    }

    async fn rebind(
        &self,
        volume: Option<&Object>,
        claim: Option<&Object>,
        old_uid: &str,
    ) -> Result<(), ApiError> {
        let Some((volume, claim)) = volume.zip(claim) else { return Ok(()) };
        let Some(patch) = volumes::rebinding(volume, claim, old_uid) else { return Ok(()) };
        // Under another manager, since the volume is not ours to finish.
        let path = member("/api/v1/persistentvolumes", volume.name()) + "?fieldManager=holdfast";
        self.client.call(Method::PATCH, &path, Some(&patch)).await.map(drop)
    }
}

fn is_counted(quota: &Object) -> bool {
    !fields::is_empty(&quota.json["status"]["hard"])
}

/// Tries again a few times, for a write that may collide with a controller's.
pub(super) async fn repeated<T>(work: impl AsyncFn() -> Result<T, Setback>) -> Result<T, Setback> {
    for pause in [20, 100, 300, 1_000, 2_000] {
        match work().await {
            Err(Setback::Passing(_)) => tokio::time::sleep(Duration::from_millis(pause)).await,
            other => return other,
        }
    }
    work().await
}
