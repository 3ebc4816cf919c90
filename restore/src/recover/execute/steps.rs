//! The steps of a recovery that do not depend on etcd's data: images, files, units, and the wait
//! for Kubernetes.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use holdfast_policies::duration::millis;
use holdfast_policies::outcome::{Kind, Outcome};

use super::failures::Watch;
use super::{Mandate, Progress, Report};
use crate::member::swap::{DirectoryOps, DurableOps};
use crate::node::control_plane::collect::AGENT_UNIT;
use crate::node::control_plane::files::{FileSet, Files, matches_wildcard};
use crate::node::control_plane::layout::{ADMIN, KUBERNETES};
use crate::node::control_plane::needs::{Need, Needs, SYSCTLS};
use crate::recover::decide::Way;
use crate::recover::files::api_server::{ApiServer, bound_address, kubelet_lease};
use crate::recover::files::checks::{Checks, missing_images};
use crate::recover::files::folders;
use crate::recover::files::installation::Agent;
use crate::recover::files::journal::{self, Journal, State, destination};
use crate::recover::files::kubeadm::{Kubeadm, runtime_socket};
use crate::recover::files::prepare::Prepared;
use crate::recover::look::survey::Node;
use crate::recover::machine::services::{
    Services, installed, processes, run, start_unit, stop_unit, wait_for,
};
use crate::recover::plan::planned_files;
use crate::recover::{RecoverError, cannot};
use crate::support::text;

/// How long etcd, and then the API server, may take to serve. kubelet waits up to five minutes
/// before it starts a pod that has failed.
pub(crate) const START: Duration = Duration::from_secs(330);
/// How long a load balancer may take to notice the node.
const ENDPOINT: Duration = Duration::from_secs(30);
/// How long kubelet may take to register its Node, and a controller to start.
const REGISTRATION: Duration = Duration::from_secs(90);

/// A recovery under way.
pub(crate) struct Steps<'a> {
    pub(crate) services: Services,
    pub(crate) journal: Journal,
    pub(crate) report: Report,
    pub(crate) outcome: &'a Outcome,
    pub(crate) progress: Progress<'a>,
    pub(crate) watch: Watch<'a>,
    /// The units of the endpoint that must be started.
    balancers: Vec<String>,
    began_ms: i64,
    step_began: Instant,
}

/// Writes a node's folders, files and links, after the journal has kept what they replace.
pub(crate) fn write_files(node: &mut Prepared, journal: &mut Journal) -> Result<(), RecoverError> {
    folders::make(node, journal)?;
    let (disk, corrected) = (&node.files.disk, journal.corrected(&node.files.disk));
    let removed: Vec<_> =
        node.files.removed.iter().map(|path| destination(disk, path)).collect::<Result<_, _>>()?;
    journal.protect(&Vec::from_iter(
        planned_files(node, None)?.into_iter().map(|file| file.path).chain(removed.clone()),
    ))?;
    for path in removed {
        DurableOps.remove_file(&path).map_err(cannot("remove", &path))?;
    }
    for (path, target) in &node.links {
        journal::link(target, &destination(disk, path)?)?;
    }
    for file in node.files.writes.0.values() {
        journal::write(disk, file, &destination(disk, &file.path)?)?;
    }
    let stored = node.stored.iter().flat_map(|stored| &stored.files).map(|file| &file.path);
    journal.note_contents(disk, stored.filter(|path| !corrected.contains(*path)));
    (node.links, node.files.writes) = (Vec::new(), FileSet::default());
    node.files.removed.clear();
    journal.save()
}

/// Copies this program to where the agent's unit expects it, if nothing is there.
pub(crate) fn install_binary(
    node: &Prepared,
    agent: Option<&Agent>,
    journal: &mut Journal,
) -> Result<(), RecoverError> {
    let Some(agent @ Agent { binary: Some(path), .. }) = agent else { return Ok(()) };
    let to = destination(&node.files.disk, path)?;
    journal.protect(std::slice::from_ref(&to))?;
    agent.install_binary(&to)
}

impl<'a> Steps<'a> {
    pub(crate) fn begin(node: &mut Node, now_ms: i64, mandate: Mandate<'a>) -> Steps<'a> {
        let Mandate { outcome, progress, .. } = mandate;
        Steps {
            services: Services::of(&node.prepared.layout()),
            journal: Journal::continuing(node.unfinished.take(), &node.prepared, now_ms),
            report: Report::default(),
            outcome,
            progress,
            watch: Watch::of(&node.prepared, progress),
            balancers: Vec::new(),
            began_ms: now_ms,
            step_began: Instant::now(),
        }
    }

    pub(crate) fn done(&mut self, step: &str) {
        let took_ms = millis(std::mem::replace(&mut self.step_began, Instant::now()).elapsed());
        (self.progress)(step, Some(took_ms));
        self.report.steps.push((step.to_owned(), took_ms));
    }

    /// Records what does not work until a person has done something.
    pub(crate) fn leave(&self, problems: impl IntoIterator<Item = impl std::fmt::Display>) {
        problems.into_iter().for_each(|problem| self.outcome.add(Kind::NodeUnfinished, problem));
    }

    pub(crate) fn end(mut self) -> Result<Report, RecoverError> {
        self.journal.state = State::Finished;
        self.journal.save()?;
        Ok(self.report)
    }

    pub(crate) async fn pull_images(
        &mut self,
        node: &Prepared,
        checks: &Checks,
        kubeadm: Option<&Kubeadm>,
    ) -> Result<(), RecoverError> {
        let images = checks.missing_images.clone();
        if images.is_empty() {
            return Ok(());
        }
        let (socket, mut failure) = (runtime_socket(node), None);
        if installed("crictl").is_some() {
            for image in &images {
                let endpoint = format!("unix://{socket}");
                let pulled =
                    run(&["crictl", "--runtime-endpoint", &endpoint, "pull", "--", image]).await;
                failure = pulled.err().or(failure);
            }
        } else if let Some(kubeadm) = kubeadm {
            failure = kubeadm.pull_images(node).await.err();
        }
        let mut missing = missing_images(&socket, images).await.unwrap_or_default();
        // kubelet tries the others again; the control plane may start without them.
        let layout = node.layout();
        let mut own = layout.etcd.iter().map(|etcd| &etcd.command).chain(layout.api_server());
        if own.any(|command| missing.contains(&command.image)) {
            missing.extend(failure.map(|error| format!("({error})")));
            let text = format!("nothing was changed; cannot download {}", missing.join(" "));
            return Err(RecoverError::Unfit(text));
        }
        self.done("downloaded images");
        Ok(())
    }

    /// Stops the node, and writes its files.
    pub(crate) async fn replace_files(
        &mut self,
        node: &mut Prepared,
        agent: Option<&Agent>,
        stops_etcd: bool,
    ) -> Result<(), RecoverError> {
        let (disk, present, displaced) =
            (&node.files.disk, Services::of(&node.present_layout()), node.displaced_unit());
        let layout = node.layout();
        let mut balancers = layout.balancers.clone();
        let is_endpoint_down = match ApiServer::of(node) {
            Ok(Some(api)) if !balancers.is_empty() => api.answers_at_endpoint().await.is_err(),
            _ => false,
        };
        balancers.retain(|service| {
            let needs = Needs::of_balancer(&node.files, &layout, service).paths;
            let is_read = |path: &String| {
                needs.get(path) >= Some(&Need::Optional)
                    || service.includes.iter().any(|pattern| matches_wildcard(pattern, path))
            };
            is_endpoint_down || !disk.runs_unit(&service.unit) || node.files.changed().any(is_read)
        });
        self.balancers = balancers.into_iter().map(|service| service.unit).collect();
        let others = self.balancers.iter().chain(&displaced).map(String::as_str);
        for unit in others.chain(self.services.units()).chain([AGENT_UNIT]) {
            // `recover --stop` may have stopped it for this very recovery.
            let counts_as_active = node.is_installed && present.units().contains(&unit);
            self.journal.protect_unit(disk, unit, counts_as_active).await;
        }
        self.journal.services = self.services.clone();
        self.journal.spares_etcd &= !stops_etcd;
        self.journal.save()?;
        self.services.stop(stops_etcd).await?;
        if present != self.services {
            present.stop(stops_etcd).await?;
        }
        if let Some(unit) = &displaced {
            run(&["systemctl", "disable", unit]).await?;
        }
        for unit in &self.balancers {
            stop_unit(unit).await?;
        }
        self.done("stopped");
        let sysctls = node.files.writes.entries(SYSCTLS);
        write_files(node, &mut self.journal)?;
        for path in sysctls {
            self.leave(run(&["sysctl", "-q", "-p", &path]).await.err());
        }
        install_binary(node, agent, &mut self.journal)?;
        self.done("wrote the files");
        Ok(())
    }

    pub(crate) async fn start(&mut self) -> Result<(), RecoverError> {
        self.watch.begin();
        self.services.start().await?;
        for unit in &self.balancers {
            run(&["systemctl", "enable", unit]).await?;
            start_unit(unit).await?;
        }
        Ok(())
    }

    pub(crate) async fn read_secrets(&mut self, api: &ApiServer) {
        let reads = async || api.reads_secrets().await;
        match wait_for("the API server to read Secrets", ENDPOINT, reads).await {
            Ok(count) => self.done(&format!("it reads {}", text::count(count, "Secret"))),
            Err(error) => self.leave([error]),
        }
    }

    pub(crate) async fn back_up(&mut self, agent: Option<&Agent>) {
        let Some(agent) = agent else { return };
        let is_new = matches!(self.journal.way, Some((Way::Restore | Way::Survivor, _)));
        match agent.back_up_and_start(is_new).await {
            Ok(()) => self.done("backups run"),
            Err(error) => self.outcome.add(Kind::AgentLost, format!("backups do not run: {error}")),
        }
    }

    /// Waits for Kubernetes, and starts the backups.
    pub(crate) async fn finish(
        &mut self,
        node: &Prepared,
        agent: Option<&Agent>,
    ) -> Result<(), RecoverError> {
        let (api, mut leases) = (ApiServer::of(node)?, Vec::new());
        if let Some(api) = &api {
            self.watch.expect(&KUBERNETES[..1]);
            self.watch
                .during(wait_for("the API server to list pods", START, async || {
                    api.lists_pods().await
                }))
                .await??;
            self.done("the API server lists pods");
            self.watch.expect(&KUBERNETES[1..]);
            self.report.kubeconfig = Some(ADMIN.to_owned());
            for (who, lease) in leases_of(node) {
                let known = api.renewal(&lease).await.unwrap_or_default();
                leases.push((who, lease, known));
            }
            self.read_secrets(api).await;
        }
        self.back_up(agent).await;
        let Some(api) = &api else { return Ok(()) };
        let renewed =
            leases.iter().map(|(who, lease, known)| api.wait_renewed((who, lease), known));
        let (what, began_ms) = (
            format!("an answer at the control-plane endpoint {}", api.endpoint.server()),
            self.began_ms,
        );
        let all = futures::future::join4(
            futures::future::join_all(renewed),
            wait_for(&what, ENDPOINT, async || api.answers_at_endpoint().await),
            wait_for("the Node", REGISTRATION, async || {
                api.mark_if_new(&node.name, began_ms).await
            }),
            wait_for("this node's controllers", REGISTRATION, async || controllers_run(node).await),
        );
        let mut failures = match self.watch.during(all).await {
            Ok((leases, endpoint, marked, running)) => leases
                .into_iter()
                .chain([endpoint, marked, running])
                .filter_map(Result::err)
                .collect(),
            Err(failure) => vec![failure],
        };
        match failures.is_empty() {
            true => self.done("kubelet and the controllers work"),
            false => failures.extend(self.watch.restarted_pods()),
        }
        self.leave(failures);
        Ok(())
    }
}

/// The programs that show by a lease that they work.
fn leases_of(node: &Prepared) -> Vec<(&'static str, String)> {
    let layout = node.layout();
    let elects =
        |name: &&str| layout.pod(name).is_some_and(|pod| pod.flag("leader-elect") != Some("false"));
    let controllers = KUBERNETES.into_iter().skip(1).filter(elects);
    let controllers = controllers.map(|name| (name, format!("kube-system/leases/{name}")));
    controllers.chain([("kubelet", kubelet_lease(&node.name))]).collect()
}

/// Another node may hold their leases, so each is asked at its own port.
async fn controllers_run(node: &Prepared) -> Result<(), String> {
    // They sign their own certificates. The request carries no credentials.
    let client = reqwest::Client::builder().tls_danger_accept_invalid_certs(true).no_proxy();
    let client =
        client.timeout(Duration::from_secs(5)).build().map_err(|error| error.to_string())?;
    let layout = node.layout();
    for (name, default_port) in [(KUBERNETES[1], 10257), (KUBERNETES[2], 10259)] {
        let Some(pod) = layout.pod(name) else { continue };
        let port =
            pod.flag("secure-port").and_then(|port| port.parse().ok()).unwrap_or(default_port);
        let url = format!("https://{}/healthz", SocketAddr::new(bound_address(pod), port));
        if processes(|process| process.runs(name)).is_empty() {
            return Err(format!("{name} does not run"));
        }
        // It may refuse an anonymous caller, which also shows that it has started.
        if port != 0
            && !client.get(&url).send().await.is_ok_and(|answer| !answer.status().is_server_error())
        {
            return Err(format!("{name} is not healthy at {url}"));
        }
    }
    Ok(())
}
