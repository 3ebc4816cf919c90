//! Recovers a node whose API server uses an etcd on other machines. It gets only its files, and
//! only once that etcd serves the cluster's data.

use futures::future::join_all;
use holdfast_policies::outcome::Noted;
use holdfast_vault::Vault;

use super::steps::Steps;
use super::{Mandate, Report};
use crate::read::select::Selected;
use crate::recover::RecoverError;
use crate::recover::decide::{Seen, Way};
use crate::recover::files::checks::Checks;
use crate::recover::files::installation::Agent;
use crate::recover::files::kubeadm::Kubeadm;
use crate::recover::look::survey::{Node, Request};
use crate::recover::look::timelines;
use crate::recover::machine::probe::Prober;
use crate::recover::plan::{Plan, files_from, planned_files, state_from};

/// A plan with all that carrying it out needs.
pub struct ApiServerRecovery {
    /// The plan.
    pub plan: Plan,
    node: Node,
    agent: Option<Agent>,
    kubeadm: Option<Kubeadm>,
    checks: Checks,
    now_ms: i64,
}

/// An API server on an empty or foreign etcd would make every kubelet stop its pods.
fn check_members(members: &[(String, Seen)]) -> Result<(), RecoverError> {
    let serving = members.iter().find_map(|(_, seen)| seen.living());
    let is_other = |seen: &Seen| {
        matches!(seen, Seen::Serving(_))
            && seen.living().map(|data| data.cluster_id) != serving.map(|data| data.cluster_id)
    };
    if serving.is_some() && !members.iter().any(|(_, seen)| is_other(seen)) {
        return Ok(());
    }
    let seen =
        Vec::from_iter(members.iter().map(|(url, seen)| format!("{url}: {seen}"))).join("; ");
    Err(RecoverError::Unfit(format!(
        "this node has no member of etcd, and its --etcd-servers do not all belong to a working cluster of this vault ({seen}): recover etcd's nodes first"
    )))
}

impl ApiServerRecovery {
    /// Asks the members, and makes the plan.
    ///
    /// # Errors
    /// This machine cannot run the node, or etcd does not serve.
    pub async fn plan(
        vault: &mut Vault,
        selected: Noted<Selected>,
        mut node: Node,
        request: &Request,
    ) -> Result<Noted<ApiServerRecovery>, RecoverError> {
        if request.goes_back || request.keeps_survivor {
            let text = "this node has no member of etcd, so it cannot choose the data: do that on one of etcd's nodes";
            return Err(RecoverError::Unfit(text.to_owned()));
        }
        let (selected, of_state, (state, contents)) =
            timelines::read_state(vault, selected, false).await?;
        let (agent, kubeadm, checks) = node.complete(vault, request, (&state, &contents)).await?;
        let (urls, [ca, cert, key]) =
            node.prepared.layout().etcd_of_api_server().unwrap_or_default();
        let login = node.login(&urls, ca.and_then(|ca| Some([ca, cert?, key?])), agent.as_ref());
        let prober = Prober { login: &login, contents: &contents };
        let members =
            join_all(urls.iter().map(async |url| (url.clone(), prober.member(url).await))).await;
        check_members(&members)?;

        let prepared = &mut node.prepared;
        let mut plan = Plan {
            node: prepared.name.clone(),
            peer_urls: Vec::new(),
            files_from: files_from(prepared),
            vault: state_from(vault, &selected, state.revision()),
            is_of_file: request.is_of_file(),
            revision: state.revision(),
            members: members.into_iter().map(|(url, seen)| (url, seen.to_string())).collect(),
            way: Way::Files,
            reason: "etcd serves on other machines, and its data stays as it is".to_owned(),
            is_needed: node.unfinished.is_some() || !prepared.works(request.now_ms).await,
            steps: Vec::new(),
            files: Vec::new(),
            removed_files: prepared.files.removed.iter().cloned().collect(),
        };
        let of_node = if plan.is_needed {
            prepared.add_keys(vault.chain(), &contents, &node.all, false).await?;
            plan.files =
                planned_files(prepared, agent.as_ref().and_then(|agent| agent.binary.as_ref()))?;
            plan.steps = prepared.steps_around(Vec::new(), &checks, agent.as_ref(), false);
            prepared.caveats.iter().cloned().chain(checks.caveats()).collect()
        } else {
            prepared.caveats_of_agent(agent.as_ref()).await
        };
        let recovery =
            ApiServerRecovery { plan, node, agent, kubeadm, checks, now_ms: request.now_ms };
        let noted = Noted::new(recovery).with(of_state.when_restored(false)).with(of_node);
        Ok(noted.answered_by(&request.answers()))
    }

    /// Carries it out.
    ///
    /// # Errors
    /// A step has failed. Running the recovery again continues it.
    pub async fn execute(mut self, mandate: Mandate<'_>) -> Result<Report, RecoverError> {
        let mut steps = Steps::begin(&mut self.node, self.now_ms, mandate);
        let (node, agent) = (&mut self.node.prepared, self.agent.as_ref());
        steps.pull_images(node, &self.checks, self.kubeadm.as_ref()).await?;
        steps.replace_files(node, agent, false).await?;
        steps.start().await?;
        steps.done("started");
        steps.finish(node, agent).await?;

        steps.end()
    }
}
