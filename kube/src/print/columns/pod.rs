//! The columns READY, STATUS, RESTARTS and READINESS GATES of a pod.

use serde_json::Value;

use super::cells::{each, or, shown, since};
use crate::Object;

const INIT: &str = "/status/initContainerStatuses";
const MAIN: &str = "/status/containerStatuses";

/// The names of the init containers that run beside the others.
fn sidecars(pod: &Object) -> impl Iterator<Item = &Value> {
    let all = pod.list("/spec/initContainers").iter();
    all.filter(|it| it["restartPolicy"] == "Always").map(|it| &it["name"])
}

fn is_sidecar(pod: &Object, status: &Value) -> bool {
    sidecars(pod).any(|name| *name == status["name"])
}

/// The statuses of the containers that are meant to keep running.
fn lasting(pod: &Object) -> impl Iterator<Item = &Value> {
    pod.list(INIT).iter().filter(|it| is_sidecar(pod, it)).chain(pod.list(MAIN))
}

fn is_serving(status: &Value) -> bool {
    status["ready"] == true && status["state"]["running"].is_object()
}

/// The init container that the others wait for, after its position.
fn initializing(pod: &Object) -> Option<(usize, &Value)> {
    let is_done = |it: &Value| {
        it["state"]["terminated"]["exitCode"] == 0 || is_sidecar(pod, it) && it["started"] == true
    };
    pod.list(INIT).iter().enumerate().find(|(_, it)| !is_done(it))
}

/// Why a container does not run; empty if it does, or does not say.
fn obstacle(status: &Value) -> String {
    let end = &status["state"]["terminated"];
    let code = match (end["signal"].as_i64(), end["exitCode"].as_i64()) {
        (Some(signal), _) => format!("Signal:{signal}"),
        (None, code) => code.map(|code| format!("ExitCode:{code}")).unwrap_or_default(),
    };
    or(shown(&status["state"]["waiting"]["reason"]), &or(shown(&end["reason"]), &code))
}

pub(super) fn ready(pod: &Object, _: i64) -> String {
    let wanted = pod.list("/spec/containers").len() + sidecars(pod).count();
    format!("{}/{wanted}", lasting(pod).filter(|it| is_serving(it)).count())
}

pub(super) fn status(pod: &Object, _: i64) -> String {
    let (phase, reason) = (pod.text("/status/phase"), pod.text("/status/reason"));
    if pod.is_terminating() && reason == "NodeLost" {
        return "Unknown".to_owned();
    }
    if pod.is_terminating() && !["Succeeded", "Failed"].contains(&phase) {
        return "Terminating".to_owned();
    }
    let is_gated =
        pod.list("/status/conditions").iter().any(|it| it["reason"] == "SchedulingGated");
    let mut status =
        if is_gated { "SchedulingGated".to_owned() } else { or(reason.to_owned(), phase) };
    if let Some((at, waited_for)) = initializing(pod) {
        let why =
            Some(obstacle(waited_for)).filter(|it| it != "PodInitializing").unwrap_or_default();
        status = format!(
            "Init:{}",
            or(why, &format!("{at}/{}", pod.list("/spec/initContainers").len()))
        );
        if !pod.has_condition("Initialized") {
            return status;
        }
    }
    match pod.list(MAIN).iter().map(obstacle).find(|it| !it.is_empty()) {
        Some(why) if why == "Completed" && pod.list(MAIN).iter().any(is_serving) => {
            if pod.has_condition("Ready") { "Running" } else { "NotReady" }.to_owned()
        }
        why => why.unwrap_or(status),
    }
}

pub(super) fn restarts(pod: &Object, now_ms: i64) -> String {
    let counted: Vec<_> = match initializing(pod).filter(|_| !pod.has_condition("Initialized")) {
        Some(_) => pod.list(INIT).iter().collect(),
        None => lasting(pod).collect(),
    };
    let count: i64 =
        counted.iter().filter_map(|it| it["restartCount"].as_i64()).fold(0, i64::saturating_add);
    let ends = counted.iter().map(|it| &it["lastState"]["terminated"]["finishedAt"]);
    match ends.max_by_key(|it| it.as_str()).map(|end| since(end, now_ms)) {
        Some(age) if count > 0 && !age.is_empty() => format!("{count} ({age} ago)"),
        _ => count.to_string(),
    }
}

pub(super) fn gates(pod: &Object, _: i64) -> String {
    match each(pod.list("/spec/readinessGates"), "conditionType") {
        all if all.is_empty() => "<none>".to_owned(),
        all => format!("{}/{}", all.iter().filter(|it| pod.has_condition(it)).count(), all.len()),
    }
}
