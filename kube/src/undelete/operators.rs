//! Keeps finished work from running again.
//!
//! The API server drops the status of a custom resource that is created, so an operator sees it as
//! new work until our second write. An operator that returns with the plan therefore starts last.
//! Any other must be stopped by hand, so the plan names it. An operator is a workload whose service
//! account may write that status, according to the backup's RBAC objects.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_policies::outcome::{Caveat, Kind};
use serde_json::Value;

use super::live::{Live, Lookup};
use super::plan::{Action, Step};
use super::planner::Planner;
use super::rules::Stage;
use super::storage::snapshots;
use super::{MANAGER, fields, workloads};
use crate::layout::{ACCOUNTS, DEFINITIONS, Place};
use crate::print::{plain, title, type_name};
use crate::resources::Resource;
use crate::{Object, State};

/// The most workloads that a warning names.
const MAX_NAMED: usize = 5;

/// Whether undelete gives a custom resource its old status.
pub(super) fn has_status(old: &Object) -> bool {
    old.built_in_kind().is_empty()
        && old.json["status"].is_object()
        && !snapshots::is_snapshot_or_content(old)
}

/// The old status. A new object counts its generations from the start, and an operator would take
/// the difference for a change of the spec.
pub(super) fn status_for(old: &Object, live: &Object) -> Value {
    let renumber = |part: &mut Value| {
        if let Some(observed) = part.get_mut("observedGeneration").filter(|it| it.is_number()) {
            let is_current = *observed == old.json["metadata"]["generation"];
            *observed =
                if is_current { live.json["metadata"]["generation"].clone() } else { 0.into() };
        }
    };
    let mut status = old.json["status"].clone();
    renumber(&mut status);
    let conditions = status.get_mut("conditions").and_then(Value::as_array_mut);
    conditions.into_iter().flatten().for_each(renumber);
    status
}

/// How a role allows writing the status of a resource.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Grant {
    /// Like that of everything else, as for `cluster-admin`.
    Wildcard,
    Explicit,
}

fn grant(role: &Object, resource: &Resource) -> Option<Grant> {
    let status = format!("{}/status", resource.plural);
    let of_rule = |rule: &Value| {
        let has = |list: &str, words: &[&str]| {
            workloads::items(&rule[list]).any(|word| words.iter().any(|it| word == it))
        };
        if !has("verbs", &["update", "patch", "*"])
            || !has("resources", &[&status, "*/status", "*"])
        {
            return None;
        }
        let explicit = has("apiGroups", &[&resource.group]).then_some(Grant::Explicit);
        explicit.or(has("apiGroups", &["*"]).then_some(Grant::Wildcard))
    };
    role.list("/rules").iter().filter_map(of_rule).max()
}

/// A role, and the workloads that have it.
struct Holder {
    role: Object,
    /// Where it holds; empty for everywhere.
    namespace: String,
    workloads: Vec<Place>,
}

fn holders(state: &State) -> Vec<Holder> {
    let all =
        |folder| state.entries(folder, None).filter_map(|it| Some((it.place(), it.object().ok()?)));
    let mut by_account = BTreeMap::<_, Vec<_>>::new();
    for (place, workload) in ["deployments", "statefulsets", "daemonsets"].into_iter().flat_map(all)
    {
        by_account.entry(workloads::account(&workload)).or_default().push(place);
    }
    let holder = |(place, binding): (Place, Object)| {
        let accounts = binding.list("/subjects").iter().filter(|it| it["kind"] == "ServiceAccount");
        let account = |subject: &Value| {
            let namespace = subject["namespace"].as_str().unwrap_or(&place.namespace);
            Some(Place::new(ACCOUNTS, namespace, subject["name"].as_str()?))
        };
        let workloads = accounts.filter_map(|it| by_account.get(&account(it))).flatten().cloned();
        let workloads = Some(Vec::from_iter(workloads)).filter(|found| !found.is_empty())?;
        let role = match binding.text("/roleRef/kind") {
            "Role" => Place::new("roles", &place.namespace, binding.text("/roleRef/name")),
            _ => Place::new("clusterroles", "", binding.text("/roleRef/name")),
        };
        Some(Holder { role: state.object(&role)?, namespace: place.namespace, workloads })
    };
    ["clusterrolebindings", "rolebindings"].into_iter().flat_map(all).filter_map(holder).collect()
}

/// The custom resources of one type that are without their status for a moment.
#[derive(Default)]
struct Exposed {
    count: usize,
    namespaces: BTreeSet<String>,
    /// The field managers of their status.
    writers: BTreeSet<String>,
}

impl Planner<'_> {
    /// A pod that is meant to run once is created only if it was named.
    pub(super) fn skip_single_runs(&mut self) {
        for at in 0..self.steps.len() {
            let runs_once =
                |pod: &Object| ["Never", "OnFailure"].contains(&pod.text("/spec/restartPolicy"));
            let Some(pod) = self.missing(at, "pods").filter(runs_once) else { continue };
            let step = &mut self.steps[at];
            if self.context.is_named(step) {
                step.notes.push("it runs again from its start".to_owned());
                continue;
            }
            step.action = Action::Skip("it would run again from its start");
            step.notes = vec![format!(
                "to run it, undelete pod/{} -n {} --revision {}",
                pod.name(),
                pod.namespace(),
                self.context.state.revision
            )];
        }
    }

    /// Whether the status of a step's object needs a write of its own.
    fn has_status_subresource(&self, step: &Step) -> bool {
        let place = step.containers().find(|place| place.folder == DEFINITIONS);
        let version = step.api_version.rsplit('/').next().unwrap_or_default();
        place.and_then(|place| self.context.state.object(&place)).is_none_or(|definition| {
            let mut versions = definition.list("/spec/versions").iter();
            !versions.any(|it| it["name"] == version && it["subresources"]["status"].is_null())
        })
    }

    fn exposed(&self) -> BTreeMap<String, Exposed> {
        let (mut found, mut is_separate) = (BTreeMap::<_, Exposed>::new(), BTreeMap::new());
        for step in self.steps.iter().filter(|it| it.stage == Stage::Custom && it.is_new()) {
            let has_content =
                |old: &Object| has_status(old) && !fields::is_empty(&old.json["status"]);
            let Some(old) = self.context.old(step).ok().filter(has_content) else { continue };
            let kind = (&step.place.folder, &step.api_version);
            if !*is_separate.entry(kind).or_insert_with(|| self.has_status_subresource(step)) {
                continue;
            }
            let exposed = found.entry(step.place.folder.clone()).or_default();
            exposed.count += usize::from(step.is_missing());
            exposed.namespaces.insert(step.place.namespace.clone());
            let entries = old.list("/metadata/managedFields").iter();
            let entries =
                entries.filter(|it| it["subresource"] == "status" && it["manager"] != MANAGER);
            exposed.writers.extend(entries.map(|entry| entry["manager"].to_string()));
        }
        found
    }

    /// Starts the operators of the plan last, and warns of the others.
    pub(super) fn order_operators(&mut self, live: &Live) {
        let exposed = self.exposed();
        let holders = if exposed.is_empty() { Vec::new() } else { holders(self.context.state) };
        for (folder, exposed) in exposed {
            let resource = self.context.state.resource(&folder);
            let applies = |it: &&Holder| {
                it.namespace.is_empty() || exposed.namespaces.contains(&it.namespace)
            };
            let grants = holders
                .iter()
                .filter(applies)
                .filter_map(|it| Some((grant(&it.role, &resource)?, it)));
            let grants = Vec::from_iter(grants);
            let best = grants.iter().map(|(grant, _)| *grant).max();
            let likeliest = grants.iter().filter(|(grant, _)| Some(*grant) == best);
            let mut running = Vec::new();
            for place in BTreeSet::from_iter(likeliest.flat_map(|(_, holder)| &holder.workloads)) {
                if !self.postpone(place) && self.may_run(place, live) {
                    running.push(place);
                }
            }
            let kind = match (best == Some(Grant::Explicit), running.is_empty()) {
                _ if exposed.count == 0 => continue,
                (true, true) => continue,
                (true, false) if self.context.options.keep_going => Kind::AsRequested,
                (true, false) => Kind::OperatorRunning,
                (false, _) => Kind::OperatorUnknown,
            };
            let mut text = warning(&folder, &exposed, &running);
            if kind == Kind::OperatorRunning {
                text += &way_on(&running, live);
            }
            self.caveats.push(Caveat::new(kind, plain(&text)));
        }
    }

    /// Moves a workload behind the custom resources. Those may need a webhook's server, and the
    /// operator of a workload's owner would not wait.
    fn postpone(&mut self, place: &Place) -> bool {
        let is_free =
            |it: &&mut Step| it.is_missing() && !it.serves_webhook && it.old_owners.is_empty();
        let Some(step) = self.steps.iter_mut().filter(is_free).find(|it| it.place == *place) else {
            return false;
        };
        if std::mem::replace(&mut step.stage, Stage::Operator) != Stage::Operator {
            step.notes.push("it starts once the custom resources have their status".to_owned());
        }
        let uid = step.old_uid.clone();
        let is_part =
            |it: &&mut Step| it.stage == Stage::ReplicaSet && it.old_owners.contains(&uid);
        self.steps.iter_mut().filter(is_part).for_each(|it| it.stage = Stage::OperatorReplicaSet);
        true
    }

    fn may_run(&self, place: &Place, live: &Live) -> bool {
        self.steps.iter().any(|step| step.place == *place && step.is_missing())
            || match live.object(place) {
                Lookup::Found(own) => {
                    own.json["spec"]["replicas"] != 0 || own.number("/status/replicas") > 0
                }
                Lookup::Absent => false,
                Lookup::Unreadable(_) => true,
            }
    }
}

fn warning(folder: &str, exposed: &Exposed, running: &[&Place]) -> String {
    let mut clues = Vec::new();
    if !running.is_empty() {
        let more = if running.len() > MAX_NAMED { ", and more" } else { "" };
        let named = Vec::from_iter(running.iter().copied().take(MAX_NAMED).map(title)).join(", ");
        clues.push(format!("{named}{more} may write that status"));
    }
    if !exposed.writers.is_empty() {
        let writers = Vec::from_iter(exposed.writers.iter().take(MAX_NAMED).map(String::as_str));
        clues.push(format!("its field manager was {}", writers.join(", ")));
    }
    let colon = if clues.is_empty() { "" } else { ": " };
    format!(
        "each new {} ({}) lacks its status for a moment, so its operator may run finished work \
         again. Stop the operator first{colon}{}",
        type_name(folder),
        exposed.count,
        clues.join("; ")
    )
}

/// A DaemonSet has no replicas, and an operator that returns with the plan cannot be stopped yet.
fn way_on(running: &[&Place], live: &Live) -> String {
    let is_scalable = |place: &&&Place| {
        place.folder != "daemonsets" && !matches!(live.object(place), Lookup::Absent)
    };
    let scale = |Place { folder, namespace, name }: &Place| {
        format!("`kubectl scale {}/{name} -n {namespace} --replicas 0`", type_name(folder))
    };
    let commands = running.iter().filter(is_scalable).take(MAX_NAMED).copied().map(scale);
    match Vec::from_iter(commands).join(" and ") {
        commands if commands.is_empty() => ". If a second run is harmless, add --keep-going".into(),
        commands => format!(". Run {commands}, or add --keep-going if a second run is harmless"),
    }
}
