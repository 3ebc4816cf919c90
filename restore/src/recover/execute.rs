//! Carries out the plan of a recovery.
//!
//! The files come before the data, so that a machine that boots in between starts no empty cluster.
//! Each step can be repeated.

use std::path::Path;
use std::time::{Duration, Instant};

use holdfast_api::client::{Client, ClientConfig};
use holdfast_api::etcdserverpb::{Member, MemberListRequest};
use holdfast_policies::duration::millis;
use holdfast_vault::snapshot::ReadOptions;
use serde::Serialize;

use super::api_server::{ApiServer, kubelet_lease};
use super::checks::missing_images;
use super::decide::{Other, Way, has_other_data, shares_url};
use super::journal::{self, Journal, State, Swaps, destination};
use super::kubeadm::runtime_socket;
use super::plan::{Recovery, planned_files};
use super::prepare::Prepared;
use super::probe::host_and_port;
use super::services::{Services, installed, run, wait_for};
use super::{RecoverError, agreement, failed, local, settings};
use crate::database::rebuild::RebuildSpec;
use crate::grow::{self, GrowDeadlines, GrowRequest, MemberStart, StartError, Starter};
use crate::member::plan::{BumpChoice, BumpDecision};
use crate::node::control_plane::collect::AGENT_UNIT;
use crate::node::control_plane::files::FileSet;
use crate::node::control_plane::unit::is_enabled;

/// How long etcd, and then the API server, may take to serve. kubelet waits up to five minutes
/// before it starts a pod that has failed.
const START: Duration = Duration::from_secs(330);
/// How long a member waits for the others.
const QUORUM: Duration = Duration::from_secs(45);
/// How long a load balancer may take to notice the node.
const ENDPOINT: Duration = Duration::from_secs(30);

const OTHER_PASSWORD: &str = "etcd serves, but refuses the agent's password: its users are those \
    of the restored snapshot. Set the present password with `holdfast ctl user passwd`, logged in \
    with the one of that time, which `holdfast files extract --time` may have";

/// The result of a recovery.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Outcome {
    /// Milliseconds per step.
    pub steps: Vec<(String, i64)>,
    /// What does not work yet; empty if all does.
    pub pending: Vec<String>,
    /// The nodes that are no members yet.
    pub remaining: Vec<String>,
    /// What could not be checked.
    pub warnings: Vec<String>,
}

/// Is told when a step has ended, and how long it took; and of events within a step.
pub type Progress<'a> = &'a (dyn Fn(&str, Option<i64>) + Sync);

struct Run<'a> {
    recovery: Recovery,
    services: Services,
    journal: Journal,
    outcome: Outcome,
    began: Instant,
    progress: Progress<'a>,
}

/// Writes a node's files and links, after the journal has kept what they replace.
pub(super) fn write_files(node: &mut Prepared, journal: &mut Journal) -> Result<(), RecoverError> {
    journal.protect(&Vec::from_iter(planned_files(node, None)?.into_iter().map(|it| it.path)))?;
    let disk = &node.files.disk;
    for (path, target) in &node.links {
        journal::link(target, &destination(disk, path)?)?;
    }
    for file in node.files.writes.0.values() {
        journal::write(disk, file, &destination(disk, &file.path)?)?;
    }
    (node.links, node.files.writes) = (Vec::new(), FileSet::default());
    Ok(())
}

impl Recovery {
    /// What `--join` on another node takes for this one.
    pub fn own_host(&self) -> String {
        let host = self.plan.peer_urls.first().and_then(|url| host_and_port(url));
        host.map_or_else(|| self.plan.node.clone(), |it| it.0)
    }

    /// Carries it out.
    ///
    /// # Errors
    /// A step has failed. Running the recovery again continues it.
    pub async fn execute(mut self, progress: Progress<'_>) -> Result<Outcome, RecoverError> {
        let node = &mut self.survey.node;
        let services = Services::of(&node.prepared.layout());
        let journal = node.unfinished.take().unwrap_or_else(|| {
            let mut journal = Journal::next(Path::new(journal::FOLDER), self.survey.request.now_ms);
            journal.had_control_plane = node.prepared.is_installed;
            journal.had_agent = is_enabled(&node.prepared.files.disk, AGENT_UNIT);
            let is_new = |unit: &String| !is_enabled(&node.prepared.files.disk, unit);
            journal.new_unit = services.etcd_unit.clone().filter(is_new);
            journal
        });
        let (outcome, began) = (Outcome::default(), Instant::now());
        let mut run = Run { recovery: self, services, journal, outcome, began, progress };
        run.pull_images().await?;
        run.replace().await?;
        if run.start_etcd().await? {
            run.finish().await?;
        }
        run.journal.state = State::Finished;
        run.journal.save()?;
        Ok(run.outcome)
    }
}

impl Run<'_> {
    fn done(&mut self, step: &str) {
        let took_ms = millis(std::mem::replace(&mut self.began, Instant::now()).elapsed());
        (self.progress)(step, Some(took_ms));
        self.outcome.steps.push((step.to_owned(), took_ms));
    }

    fn node(&mut self) -> &mut Prepared {
        &mut self.recovery.survey.node.prepared
    }

    async fn pull_images(&mut self) -> Result<(), RecoverError> {
        let survey = &self.recovery.survey;
        let (images, node) = (survey.checks.missing_images.clone(), &survey.node.prepared);
        if images.is_empty() {
            return Ok(());
        }
        let (socket, mut failure) = (runtime_socket(&node.files), None);
        if installed("crictl").is_some() {
            for image in &images {
                let endpoint = format!("unix://{socket}");
                let pulled =
                    run(&["crictl", "--runtime-endpoint", &endpoint, "pull", "--", image]).await;
                failure = pulled.err().or(failure);
            }
        } else if let Some(kubeadm) = &survey.kubeadm {
            let words = kubeadm.pull_command(node)?;
            failure = run(&Vec::from_iter(words.iter().map(String::as_str))).await.err();
        }
        let mut missing = missing_images(&socket, images).await.unwrap_or_default();
        // kubelet tries the others again; the control plane may start without them.
        let layout = node.layout();
        let mut own = layout.etcd.iter().map(|it| &it.command).chain(layout.api_server());
        if own.any(|command| missing.contains(&command.image)) {
            missing.extend(failure.map(|error| format!("({error})")));
            let text = format!("nothing was changed; cannot download {}", missing.join(" "));
            return Err(RecoverError::Unfit(text));
        }
        self.done("downloaded images");
        Ok(())
    }

    /// Stops the node, and replaces its files and its data.
    async fn replace(&mut self) -> Result<(), RecoverError> {
        let Recovery { survey, decision, plan, .. } = &self.recovery;
        let (way, place) = (decision.way, survey.place.clone());
        if way != Way::Keep {
            let now = Swaps::of(&place)?;
            let first = self.journal.swaps.take().map_or(now.clone(), |it| it.0);
            self.journal.swaps = Some((first, now));
            self.journal.way = Some((way, plan.revision));
            self.journal.has_moment = survey.request.has_moment;
            self.journal.differing.clear();
        }
        self.journal.data_dir = Some(place.data_dir.clone());
        self.journal.services = self.services.clone();
        self.journal.save()?;
        self.services.stop(self.recovery.restarts_etcd).await?;
        self.done("stopped");

        if let Some(agent) = &self.recovery.survey.agent
            && let Some(path) = &agent.binary
        {
            let to = destination(&self.recovery.survey.node.prepared.files.disk, path)?;
            self.journal.protect(std::slice::from_ref(&to))?;
            agent.install_binary(&to)?;
        }
        write_files(&mut self.recovery.survey.node.prepared, &mut self.journal)?;
        self.done("wrote the files");

        let Recovery { survey, decision, restore, high_water, .. } = &self.recovery;
        let now_ms = survey.request.now_ms;
        match way {
            Way::Restore => {
                let restored = crate::member::restore::restore(
                    &survey.state,
                    restore,
                    ReadOptions::default(),
                    now_ms,
                );
                restored.await.map_err(failed)?;
                self.done("restored");
            }
            Way::Survivor => {
                let spec = RebuildSpec::new(restore.founding().map_err(failed)?, restore.target);
                let (mark, is_kubernetes) = (*high_water, survey.contents.is_kubernetes);
                let raised = move |revision| {
                    let bump = BumpDecision::decide(
                        BumpChoice::Auto,
                        revision,
                        (&mark, now_ms),
                        is_kubernetes,
                    );
                    Ok(RebuildSpec { bump_to: bump.map_err(failed)?.to, ..spec })
                };
                local::Copy::replayed(&survey.dirs()).await?.restore(place, now_ms, raised).await?;
                self.done("made a new cluster");
            }
            Way::Join if !decision.keeps_data => {
                local::make_room(&place, now_ms)?;
                self.done("made room");
            }
            Way::Join | Way::Keep => {}
        }
        Ok(())
    }

    fn client(&self, endpoints: Vec<String>) -> ClientConfig {
        ClientConfig { endpoints, ..self.recovery.survey.login.clone() }
    }

    /// Returns whether the member serves.
    async fn start_etcd(&mut self) -> Result<bool, RecoverError> {
        let (decision, survey) = (&self.recovery.decision, &self.recovery.survey);
        let (way, is_alone) = (decision.way, survey.situation.is_placed);
        let mut local = self.client(vec![survey.local_url()]);
        local.request_timeout = Duration::from_secs(2);
        if way == Way::Join {
            self.join().await?;
        } else {
            self.services.start().await?;
            self.done("started");
        }
        // A new client does not wait out the pauses between the failed connections of the last.
        let members = async || {
            let client = Client::lazy(local.clone())?;
            let listed =
                client.cluster().member_list(MemberListRequest { linearizable: true }).await;
            client.check("MemberList", listed).map(|list| list.members)
        };
        let may_wait = way == Way::Keep && !is_alone;
        let check = async || match members().await {
            Err(error) if error.to_string().contains("authentication failed") => Ok(None),
            listed => listed.map(Some).map_err(|error| error.to_string()),
        };
        match wait_for("etcd to serve", if may_wait { QUORUM } else { START }, check).await {
            Ok(None) => Err(RecoverError::Unfit(OTHER_PASSWORD.to_owned())),
            Ok(Some(members)) => {
                let known = self.recovery.survey.situation.others.iter().map(|it| it.name.clone());
                self.outcome.remaining =
                    known.filter(|name| members.iter().all(|it| it.name != *name)).collect();
                self.outcome.remaining.sort();
                self.outcome.remaining.dedup();
                self.done("etcd serves");
                if may_wait {
                    self.compare_data(&members).await?;
                }
                let survey = &self.recovery.survey;
                self.outcome.pending.extend(survey.alarm(survey.local_url()).await);
                Ok(true)
            }
            Err(error) if may_wait => {
                let advice = self.advice_without_quorum();
                self.outcome.pending.push(format!("{error}; {advice}"));
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// For a member that has started on its own data, and does not serve.
    fn advice_without_quorum(&self) -> String {
        let others = &self.recovery.survey.situation.others;
        match others.iter().find(|it| it.seen.living().is_some()) {
            Some(Other { name, .. }) => format!(
                "{name} has a quorum: if this member does not catch up, replace it with --join {name}"
            ),
            None => {
                "if the others have no quorum either, run this on the next node. If most members \
                run already, their histories may differ: run `holdfast recover --stop` on each \
                node that was left out of a restore"
                    .to_owned()
            }
        }
    }

    /// A member that has started on its own data could not always be compared before. If it stands
    /// alone with other records, it must neither serve them nor be backed up.
    async fn compare_data(&mut self, members: &[Member]) -> Result<(), RecoverError> {
        let survey = &self.recovery.survey;
        let (own, mut differing, mut has_equal) = (survey.local_url(), Vec::new(), false);
        let mut unknown = Vec::new();
        let is_member = |other: &&Other| {
            members.iter().any(|it| !it.is_learner && shares_url(&it.peer_urls, &other.peer_urls))
        };
        for other in survey.situation.others.iter().filter(is_member) {
            match agreement::of_running(&survey.login, [&own, &other.url]).await {
                Some(false) => differing.push(other.name.clone()),
                Some(true) => has_equal = true,
                None => unknown.push(other.name.as_str()),
            }
        }
        let Some(first) = differing.first() else {
            self.outcome.warnings.extend(agreement::not_compared(&unknown).filter(|_| !has_equal));
            return Ok(());
        };
        let names = differing.join(", ");
        if has_equal {
            self.outcome.pending.push(has_other_data(&names));
            return Ok(());
        }
        self.journal.differing.clone_from(&differing);
        self.journal.save()?;
        self.services.stop(true).await?;
        Err(RecoverError::Unfit(format!(
            "this node's data differs from that of {names}, so it is stopped again. If theirs is \
             right, give --join {first}"
        )))
    }

    async fn join(&mut self) -> Result<(), RecoverError> {
        let (decision, progress) = (self.recovery.decision.clone(), self.progress);
        let request = GrowRequest {
            client: self.client(decision.endpoints),
            members: vec![self.recovery.survey.new_member()],
            deadlines: GrowDeadlines { appear: Duration::from_secs(900), ..Default::default() },
        };
        let report = &mut |event: grow::GrowEvent| progress(&event.to_string(), None);
        for member in &decision.removed {
            grow::remove(&request, member.id, report).await.map_err(failed)?;
            self.done(&format!("removed member {:x}", member.id));
        }
        if decision.keeps_data {
            self.services.start().await?;
        }
        grow::grow(&request, self, report).await.map_err(failed)?;
        self.done("joined");
        Ok(())
    }

    /// Waits for Kubernetes, and starts the backups.
    async fn finish(&mut self) -> Result<(), RecoverError> {
        let (api, mut leases) = (ApiServer::of(self.node())?, Vec::new());
        if let Some(api) = &api {
            wait_for("the API server to list pods", START, async || api.lists_pods().await).await?;
            self.done("the API server lists pods");
            for (who, lease) in self.leases() {
                let known = api.renewal(&lease).await.unwrap_or_default();
                leases.push((who, lease, known));
            }
            match wait_for("the API server to read Secrets", ENDPOINT, async || {
                api.reads_secrets().await
            })
            .await
            {
                Ok(count) => {
                    self.done(&format!(
                        "it reads {}",
                        crate::support::text::count(count, "Secret")
                    ));
                }
                Err(error) => self.outcome.pending.push(error.to_string()),
            }
        }
        let survey = &self.recovery.survey;
        if let Some(agent) = &survey.agent {
            let is_new = matches!(self.journal.way, Some((Way::Restore | Way::Survivor, _)));
            match agent.back_up_and_start(is_new).await {
                Ok(()) => self.done("backups run"),
                Err(error) => self.outcome.pending.push(format!("backups do not run: {error}")),
            }
        }
        let Some(api) = &api else { return Ok(()) };
        let (name, began_ms) = (self.node().name.clone(), self.recovery.survey.request.now_ms);
        let renewed =
            leases.iter().map(|(who, lease, known)| api.wait_renewed((who, lease), known));
        let what = format!("an answer at the control-plane endpoint {}", api.endpoint.server());
        let (mut results, endpoint, marked) = futures::join!(
            futures::future::join_all(renewed),
            wait_for(&what, ENDPOINT, async || api.answers_at_endpoint().await),
            wait_for("the Node", QUORUM, async || api.mark_if_new(&name, began_ms).await)
        );
        results.extend([endpoint, marked]);
        let failures = Vec::from_iter(results.into_iter().filter_map(Result::err));
        if failures.is_empty() {
            self.done("kubelet and the controllers work");
        }
        self.outcome.pending.extend(failures.iter().map(ToString::to_string));
        Ok(())
    }

    /// The programs that show by a lease that they work.
    fn leases(&mut self) -> Vec<(&'static str, String)> {
        let layout = self.node().layout();
        let elects = |name: &&str| {
            layout.pod(name).is_some_and(|it| it.flag("leader-elect") != Some("false"))
        };
        let controllers = ["kube-controller-manager", "kube-scheduler"].into_iter().filter(elects);
        let controllers = controllers.map(|name| (name, format!("kube-system/leases/{name}")));
        controllers.chain([("kubelet", kubelet_lease(&self.node().name))]).collect()
    }
}

impl Starter for Run<'_> {
    async fn start(&mut self, start: &MemberStart) -> Result<(), StartError> {
        let started = async {
            // Another node may have joined since the plan.
            let Prepared { files, host, .. } = self.node();
            settings::set(files, host, ("initial-cluster", &start.initial_cluster))?;
            write_files(&mut self.recovery.survey.node.prepared, &mut self.journal)?;
            self.services.start().await
        };
        started.await.map_err(|error| StartError::Other(error.to_string()))
    }
}
