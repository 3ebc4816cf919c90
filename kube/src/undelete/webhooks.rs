//! Finds the workloads that serve an admission or conversion webhook. Such a workload cannot wait
//! for the objects that its own webhook must admit.

use std::collections::BTreeSet;

use serde_json::Value;

use super::plan::{Plan, Step};
use super::planner::Planner;
use super::workloads;
use crate::Object;
use crate::layout::{DEFINITIONS, Place, SERVICES};

const CONFIGURATIONS: [&str; 2] =
    ["validatingwebhookconfigurations", "mutatingwebhookconfigurations"];

/// The Services that an object calls, each with the API server's words for a call that fails.
fn calls(object: &Object) -> Vec<(Place, String)> {
    let service = |webhook: &Value| {
        let service = &webhook["clientConfig"]["service"];
        Some(Place::new(SERVICES, service["namespace"].as_str()?, service["name"].as_str()?))
    };
    let admissions = object.list("/webhooks").iter().filter_map(|webhook| {
        Some((service(webhook)?, format!("failed calling webhook {}", webhook["name"])))
    });
    let conversion = service(&object.json["spec"]["conversion"]["webhook"])
        .map(|place| (place, format!("conversion webhook for {}/", object.text("/spec/group"))));
    admissions.chain(conversion).collect()
}

impl Planner<'_> {
    /// Marks the servers of the webhooks that are in force while the plan runs. It creates
    /// configurations last, but definitions first.
    pub(super) fn find_webhook_servers(&mut self) {
        let is_workload = |step: &Step| step.action.writes() && step.stage.has_pods();
        let namespaces = self.steps.iter().filter(|it| is_workload(it));
        let namespaces = BTreeSet::from_iter(namespaces.map(|it| it.place.namespace.clone()));
        if namespaces.is_empty() {
            return;
        }
        let is_absent = |place: &Place| {
            self.steps.iter().any(|it| it.place == *place && it.is_missing() && it.live.is_none())
        };
        let configurations =
            CONFIGURATIONS.iter().flat_map(|folder| self.context.state.entries(folder, None));
        let callers = configurations.filter(|entry| !is_absent(&entry.place()));
        let callers = callers.chain(self.context.state.entries(DEFINITIONS, None));
        let calls = callers.filter_map(|entry| entry.object().ok()).flat_map(|it| calls(&it));
        let calls = calls.filter(|(service, _)| namespaces.contains(&service.namespace));
        let calls = Vec::from_iter(
            calls.filter_map(|(at, words)| Some((self.context.state.object(&at)?, words))),
        );
        for at in (0..self.steps.len()).filter(|_| !calls.is_empty()) {
            let step = Some(&self.steps[at]).filter(|step| is_workload(step));
            let Some(old) = step.and_then(|step| self.context.old(step).ok()) else { continue };
            for (_, words) in calls.iter().filter(|(service, _)| workloads::serves(&old, service)) {
                self.steps[at].serves_webhook = true;
                self.own_webhooks.insert(words.clone());
            }
        }
    }
}

impl Plan<'_> {
    /// Whether the API server's message is about a webhook whose server is in the plan.
    pub(super) fn is_own_webhook(&self, message: &str) -> bool {
        self.own_webhooks.iter().any(|words| message.contains(words))
    }
}
