//! Finds out before anything is changed whether this machine can run the node: programs, versions,
//! images, files, addresses, ports.

use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::Path;

use holdfast_core::versions::EtcdVersion;

use super::RecoverError;
use super::kubeadm::{ADMIN, runtime_socket};
use super::prepare::{Prepared, addresses, is_local};
use super::probe::host_and_port;
use super::services::{Services, installed, processes, run};
use crate::node::control_plane::certificate::{Kubeconfig, in_file};
use crate::node::control_plane::files::Files;
use crate::node::control_plane::layout::Etcd;
use crate::node::server::{ServerProgram, version_of};
use crate::support::text;

/// The minor version in a text such as `Kubernetes v1.34.3`.
pub(super) fn minor(text: &str) -> Option<u32> {
    text.rsplit_once("v1.")?.1.split('.').next()?.parse().ok()
}

/// What the checks have found.
#[derive(Debug, Clone, Default)]
pub(super) struct Checks {
    problems: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The images that the runtime does not have.
    pub(super) missing_images: Vec<String>,
    /// The version of the etcd that will run.
    pub(super) etcd_version: Option<EtcdVersion>,
}

impl Checks {
    /// # Errors
    /// All problems, in one message.
    pub(super) async fn run(
        node: &Prepared,
        etcd: &Etcd,
        now_ms: i64,
    ) -> Result<Checks, RecoverError> {
        let (mut checks, services) = (Checks::default(), Services::of(&node.layout()));
        if installed("systemctl").is_none() {
            checks.problems.push("systemctl is not installed".to_owned());
        }
        if services.has_kubelet {
            checks.kubelet(node).await;
            checks.endpoint(node);
        }
        checks.etcd_program(etcd).await;
        checks.files(node, etcd, now_ms);
        checks.ports(node, etcd, &services);
        match checks.problems.is_empty() {
            true => Ok(checks),
            false => Err(RecoverError::Unfit(checks.problems.join("; "))),
        }
    }

    async fn kubelet(&mut self, node: &Prepared) {
        let layout = node.layout();
        let wanted = layout.api_server().and_then(|it| minor(&it.image));
        match (run(&["kubelet", "--version"]).await.map(|it| minor(&it)), wanted) {
            (Err(error), _) => self.problems.push(format!("kubelet does not run ({error})")),
            (Ok(Some(own)), Some(wanted)) if own > wanted || own + 3 < wanted => {
                self.problems.push(format!(
                    "kubelet is 1.{own}, but the control plane is 1.{wanted}: install that version"
                ));
            }
            _ => {}
        }
        let socket = runtime_socket(&node.files);
        if let Err(error) = UnixStream::connect(&socket) {
            self.problems.push(format!("no container runtime answers at {socket} ({error})"));
            return;
        }
        let images = Vec::from_iter(layout.pods.iter().map(|(_, command)| command.image.clone()));
        match missing_images(&socket, images).await {
            Some(missing) => self.missing_images = missing,
            None => self.warnings.push("without crictl or ctr, the images were not checked".into()),
        }
    }

    fn endpoint(&mut self, node: &Prepared) {
        let server = Kubeconfig::read(&node.files, ADMIN).and_then(|it| host_and_port(&it.server));
        let Some((host, _)) = server else { return };
        let found = addresses(&host);
        let list = Vec::from_iter(found.iter().map(ToString::to_string)).join(", ");
        self.warnings.extend(match &found[..] {
            [] => Some(format!("the control-plane endpoint {host} does not resolve here")),
            [only] if is_local(*only) && !node.old_addresses.is_empty() && host == list => Some(
                "the cluster has no control-plane endpoint, so its workers still call the old \
                 address: change `server` in /etc/kubernetes/kubelet.conf on each"
                    .to_owned(),
            ),
            _ if found.iter().copied().any(is_local) => None,
            _ => Some(format!(
                "the control-plane endpoint {host} leads to {list}, which is not this machine; that \
                 must be a load balancer or a node that works"
            )),
        });
    }

    async fn etcd_program(&mut self, etcd: &Etcd) {
        self.etcd_version = etcd.command.version().filter(|it| it.check_target().is_ok());
        if etcd.unit.is_none() {
            return;
        }
        let program = Path::new(&etcd.command.program);
        let server = match etcd.command.runs("holdfast") {
            true => ServerProgram::in_holdfast(program),
            false => ServerProgram::from(program),
        };
        match version_of(&server).await {
            Ok(found) => self.etcd_version = Some(found.version),
            Err(_) if !program.is_file() && installed(&etcd.command.program).is_none() => {
                self.problems.push(format!("{} is not installed", program.display()));
            }
            Err(_) => self.warnings.push(format!("{} tells no version", program.display())),
        }
    }

    fn files(&mut self, node: &Prepared, etcd: &Etcd, now_ms: i64) {
        let layout = node.layout();
        let tls = etcd.command.tls();
        let sides =
            [(tls.client, etcd.command.client_urls()), (tls.peer, etcd.command.peer_urls())];
        let mut needed = Vec::from_iter(layout.encryption_file());
        for (files, urls) in sides.into_iter().filter_map(|(files, urls)| Some((files?, urls))) {
            let cert = files.cert.display().to_string();
            let paths = [files.cert, files.key].into_iter().chain(files.trusted_ca);
            needed.extend(paths.map(|path| path.display().to_string()));
            let Some(found) = in_file(&node.files, &cert) else { continue };
            let mut hosts = urls.iter().filter_map(|url| Some(host_and_port(url)?.0));
            if found.until_ms < now_ms {
                self.problems.push(format!("{cert} expired {}", text::time(found.until_ms)));
            } else if !hosts.any(|host| found.is_for(&host)) && !node.old_addresses.is_empty() {
                self.problems
                    .push(format!("{cert} is not for this machine's address: make a new one"));
            }
        }
        let omitted = node.stored.iter().flat_map(|stored| &stored.omitted);
        for file in omitted.filter(|it| !node.files.has(&it.path) && !needed.contains(&it.path)) {
            self.warnings.push(format!("{} is not in the vault: {}", file.path, file.reason));
        }
        needed.sort();
        needed.dedup();
        let missing = needed.into_iter().filter(|path| !node.files.has(path));
        self.problems.extend(missing.map(|path| format!("{path} is missing: put your copy there")));
        if etcd.command.data_dir().is_none_or(|dir| dir.is_relative()) {
            self.problems.push("etcd's settings name no absolute data directory".to_owned());
        }
        if etcd.command.flag("force-new-cluster").is_some_and(|it| it != "false")
            || etcd
                .command
                .flags
                .get("force-new-cluster")
                .is_some_and(|it| it.is_empty() && etcd.unit.is_none())
        {
            self.problems.push(format!("remove force-new-cluster from {}", etcd.paths.join(", ")));
        }
    }

    fn ports(&mut self, node: &Prepared, etcd: &Etcd, services: &Services) {
        let is_etcd = |it: &crate::node::Command| match etcd.unit {
            Some(_) => it.runs("etcd") || it.program == etcd.command.program,
            None => services.is_etcd_pod(it),
        };
        let urls = [etcd.command.peer_urls(), etcd.command.client_urls()].concat();
        let mut places = Vec::from_iter(urls.iter().filter_map(|url| host_and_port(url)));
        for (host, _) in
            places.iter().take(1).filter(|it| !addresses(&it.0).into_iter().any(is_local))
        {
            self.problems
                .push(format!("{host}, in etcd's peer URL, does not lead to this machine"));
        }
        places.retain(|_| processes(is_etcd).is_empty());
        if let Some(api) = node.layout().api_server()
            && processes(|it| it.runs("kube-apiserver")).is_empty()
        {
            let port = api.flag("secure-port").and_then(|it| it.parse().ok()).unwrap_or(6443);
            places.push((api.flag("bind-address").unwrap_or("0.0.0.0").to_owned(), port));
        }
        for (host, port) in places {
            let is_taken = || {
                let bound = TcpListener::bind((host.as_str(), port));
                bound.is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse)
            };
            // kubelet may have started its pod just now.
            if is_taken() && processes(|it| is_etcd(it) || it.runs("kube-apiserver")).is_empty() {
                self.problems.push(format!("another program listens on port {port}"));
            }
        }
    }
}

/// Those of `images` that the runtime does not have; `None` if there is no program to ask it with.
pub(super) async fn missing_images(socket: &str, mut images: Vec<String>) -> Option<Vec<String>> {
    let endpoint = format!("unix://{socket}");
    let listed = match run(&["crictl", "--runtime-endpoint", &endpoint, "images", "-o", "json"])
        .await
    {
        Ok(listed) => listed,
        Err(_) => run(&["ctr", "-a", socket, "-n", "k8s.io", "images", "ls", "-q"]).await.ok()?,
    };
    let known = Vec::from_iter(listed.split(|it: char| it.is_whitespace() || it == '"'));
    // The runtime completes a short name with its default registry.
    let is_there = |image: &String| {
        let end = image.rsplit_once('@').map_or(format!("/{image}"), |it| format!("@{}", it.1));
        known.iter().any(|it| it == image || it.ends_with(&end))
    };
    images.retain(|image| !is_there(image));
    Some(images)
}
