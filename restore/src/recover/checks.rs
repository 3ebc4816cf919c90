//! Finds out before anything is changed whether this machine can run the node: programs, versions,
//! images, files, addresses, ports.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::Path;

use holdfast_core::versions::EtcdVersion;

use super::RecoverError;
use super::addresses::{addresses, is_local, is_virtual};
use super::journal::destination;
use super::kubeadm::{ADMIN, runtime_socket};
use super::obstacles::{Obstacle, invalid_files, obstacles};
use super::prepare::Prepared;
use super::probe::host_and_port;
use super::services::{Services, installed, processes, run};
use crate::node::Command;
use crate::node::control_plane::certificate::Kubeconfig;
use crate::node::control_plane::files::Files;
use crate::node::control_plane::layout::{Etcd, omitted_files};
use crate::node::control_plane::needs::{Need, words_of_balancer};
use crate::node::control_plane::unit::Unit;
use crate::node::server::{ServerProgram, version_of};

/// The minor version in a text such as `Kubernetes v1.34.3`.
pub(super) fn minor(text: &str) -> Option<u32> {
    text.rsplit_once("v1.")?.1.split('.').next()?.parse().ok()
}

/// What to say of a manifest that defines a pod again.
pub(super) fn duplicate(path: &str) -> String {
    format!(
        "{path} defines the same pod as another manifest, and kubelet may run either: move it out of that directory"
    )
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
    pub(super) async fn run(node: &Prepared, now_ms: i64) -> Result<Checks, RecoverError> {
        let (mut checks, layout) = (Checks::default(), node.layout());
        if layout.server.is_none() && installed("systemctl").is_none() {
            checks.problems.push("systemctl is not installed".to_owned());
        }
        if let Some(kubelet) = &layout.kubelet {
            checks.kubelet(node, &kubelet.command).await;
            checks.endpoint(node);
        }
        match &layout.etcd {
            // Asking it for a version could start etcd.
            Some(etcd) if etcd.is_wrapped(&node.files) => checks.warnings.push(format!(
                "{} starts etcd, and what it sets is not known: check the plan's data directory, and that etcd is installed",
                etcd.command.program
            )),
            Some(etcd) => checks.etcd_program(etcd).await,
            None => {}
        }
        checks.users(node).await;
        checks.files(node, now_ms);
        if layout.server.is_none() {
            checks.ports(node);
        }
        match checks.problems.is_empty() {
            true => Ok(checks),
            false => Err(RecoverError::Unfit(checks.problems.join("; "))),
        }
    }

    async fn kubelet(&mut self, node: &Prepared, command: &Command) {
        let (layout, program) =
            (node.layout(), if command.runs("kubelet") { &command.program } else { "kubelet" });
        let wanted = layout.api_server().and_then(|it| minor(&it.image));
        match (run(&[program, "--version"]).await.map(|it| minor(&it)), wanted) {
            (Err(error), _) => self.problems.push(format!("kubelet does not run ({error})")),
            (Ok(Some(own)), Some(wanted)) if own > wanted || own + 3 < wanted => {
                self.problems.push(format!(
                    "kubelet is 1.{own}, but the control plane is 1.{wanted}: install kubelet, kubeadm and kubectl 1.{wanted} by hand"
                ));
            }
            _ => {}
        }
        let socket = runtime_socket(node);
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
            [only] if is_virtual(&node.files, &node.layout(), *only) => None,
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

    /// Without its owner, a file keeps the old number, which the next new user may get.
    async fn users(&mut self, node: &Prepared) {
        let is_absent = async |user: &str| {
            let is_number = user.parse::<u32>().is_ok();
            !(user.is_empty() || is_number || installed("id").is_none())
                && run(&["id", "--", user]).await.is_err()
        };
        let layout = node.layout();
        let unit = layout.etcd.and_then(|etcd| Unit::find(&node.files, &etcd.unit?, &node.host));
        if let Some(Unit { name, user, has_dynamic_user: false, .. }) = &unit
            && is_absent(user).await
        {
            let user = user.escape_debug();
            self.problems.push(format!("{name}.service runs as {user}: create that user"));
        }
        let mut users =
            BTreeSet::from_iter(node.files.writes.0.values().map(|file| file.user.clone()));
        for path in layout.balancers.iter().flat_map(|service| &service.paths) {
            let words = words_of_balancer(&node.files, path);
            users.extend(
                words
                    .windows(2)
                    .filter(|pair| pair[0] == "script_user")
                    .map(|pair| pair[1].clone()),
            );
        }
        for user in users {
            if is_absent(&user).await {
                self.warnings.push(format!(
                    "this machine lacks the user {}: create it first, or its files get another owner and its scripts do not run",
                    user.escape_debug()
                ));
            }
        }
    }

    fn files(&mut self, node: &Prepared, now_ms: i64) {
        let (found, omitted) =
            (obstacles(node, now_ms), node.stored.iter().flat_map(omitted_files));
        for file in omitted.filter(|file| !node.files.has(&file.path)) {
            self.warnings.push(format!("{} is not in the vault: {}", file.path, file.reason));
        }
        for obstacle in found {
            match obstacle {
                Obstacle::Missing(path, Need::Required) => {
                    self.problems.push(format!("{path} is missing: put your copy there"));
                }
                // kubeadm has asked for it already if a certificate is due.
                Obstacle::Missing(_, Need::Signing) => {}
                Obstacle::Missing(path, _) => self.warnings.push(format!("{path} is missing")),
                Obstacle::Fault(text) => self.problems.push(text),
            }
        }
        self.warnings.extend(invalid_files(node).into_iter().map(|(path, fault)| {
            format!("the node will not start until {path} is corrected: {fault}")
        }));
        let is_link = |path: &&String| {
            destination(&node.files.disk, path).is_ok_and(|real| real.is_symlink())
        };
        self.warnings.extend(
            node.files
                .writes
                .0
                .keys()
                .filter(is_link)
                .map(|path| format!("the link {path} becomes a plain file")),
        );
        self.warnings.extend(node.layout().duplicates.iter().map(|path| duplicate(path)));
        self.problems.extend(super::folders::absent_mounts(node));
    }

    fn ports(&mut self, node: &Prepared) {
        let layouts = [node.layout(), node.present_layout()];
        let is_etcd = |process: &Command| {
            layouts.iter().any(|layout| match &layout.etcd {
                Some(Etcd { unit: Some(_), command, .. }) => {
                    process.runs("etcd") || process.program == command.program
                }
                _ => Services::of(layout).is_etcd_pod(process),
            })
        };
        let urls = layouts[0]
            .etcd
            .iter()
            .flat_map(|etcd| [etcd.command.peer_urls(), etcd.command.client_urls()]);
        let urls = Vec::from_iter(urls.flatten());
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
