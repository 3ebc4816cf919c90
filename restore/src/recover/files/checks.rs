//! Finds out before anything is changed whether this machine can run the node: programs, versions,
//! images, files, addresses, ports.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::Path;

use holdfast_core::versions::EtcdVersion;
use holdfast_policies::outcome::{Caveat, Kind};

use super::findings::{Finding, ForRecover, of_files};
use super::journal::destination;
use super::kubeadm::runtime_socket;
use super::prepare::Prepared;
use crate::node::Command;
use crate::node::control_plane::certificate::Kubeconfig;
use crate::node::control_plane::files::Files;
use crate::node::control_plane::layout::{ADMIN, Etcd, Service, omitted_files};
use crate::node::control_plane::needs::words_of_balancer;
use crate::node::control_plane::rancher::Server;
use crate::node::control_plane::unit::Unit;
use crate::node::server::{ServerProgram, version_of};
use crate::recover::RecoverError;
use crate::recover::machine::addresses::{addresses, is_local, is_virtual};
use crate::recover::machine::probe::host_and_port;
use crate::recover::machine::services::{Services, installed, processes, run};

/// The kernel settings without which a hardened k3s or rke2 does not start.
const HARDENED: [(&str, &str); 4] = [
    ("vm.overcommit_memory", "1"),
    ("vm.panic_on_oom", "0"),
    ("kernel.panic", "10"),
    ("kernel.panic_on_oops", "1"),
];

/// The minor version in a text such as `Kubernetes v1.34.3`.
pub(crate) fn minor(text: &str) -> Option<u32> {
    text.rsplit_once("v1.")?.1.split('.').next()?.parse().ok()
}

/// What to say of a manifest that defines a pod again.
pub(crate) fn duplicate(path: &str) -> String {
    format!(
        "{path} defines the same pod as another manifest, and kubelet may run either: move it out of that directory"
    )
}

/// What the checks have found.
#[derive(Default)]
pub(crate) struct Checks {
    findings: Vec<(ForRecover, String)>,
    /// The images that the runtime does not have.
    pub(crate) missing_images: Vec<String>,
    /// The version of the etcd that will run.
    pub(crate) etcd_version: Option<EtcdVersion>,
}

impl Checks {
    /// # Errors
    /// All problems, in one message.
    pub(crate) async fn run(node: &Prepared, now_ms: i64) -> Result<Checks, RecoverError> {
        let (mut checks, layout) = (Checks::default(), node.layout());
        if layout.server.is_none() && installed("systemctl").is_none() {
            checks.refuse(["systemctl is not installed".to_owned()]);
        }
        if let Some(kubelet) = &layout.kubelet {
            checks.kubelet(node, &kubelet.command).await;
            checks.endpoint(node);
        }
        // Asking a wrapper for a version could start etcd.
        if let Some(etcd) = layout.etcd.as_ref().filter(|etcd| !etcd.is_wrapped(&node.files)) {
            checks.etcd_program(etcd).await;
        }
        checks.users(node).await;
        checks.files(node, now_ms);
        match &layout.server {
            Some(server) => checks.server(node, server).await,
            None => checks.ports(node),
        }
        checks.refusal(&ForRecover::Refusal).map(|()| checks)
    }

    /// Fails with all findings of this weight.
    pub(crate) fn refusal(&self, weight: &ForRecover) -> Result<(), RecoverError> {
        let found = self.findings.iter().filter(|(own, _)| own == weight);
        let text = Vec::from_iter(found.map(|(_, text)| text.as_str())).join("; ");
        if text.is_empty() { Ok(()) } else { Err(RecoverError::Unfit(text)) }
    }

    pub(crate) fn caveats(&self) -> impl Iterator<Item = Caveat> {
        self.findings.iter().filter_map(|(weight, text)| match weight {
            ForRecover::Caveat(kind) => Some(Caveat::new(*kind, text)),
            ForRecover::Unfinishable => Some(Caveat::new(Kind::NodeUnchecked, text)),
            ForRecover::Nothing | ForRecover::Refusal => None,
        })
    }

    fn add(&mut self, found: impl IntoIterator<Item = Finding>) {
        self.findings.extend(found.into_iter().map(|one| (one.weight().1, one.advice())));
    }

    fn refuse(&mut self, texts: impl IntoIterator<Item = String>) {
        self.add(texts.into_iter().map(Finding::Machine));
    }

    fn warn(&mut self, kind: Kind, texts: impl IntoIterator<Item = String>) {
        self.add(texts.into_iter().map(|text| Finding::Doubt(kind, text)));
    }

    /// What k3s and rke2 need, and check only when they start.
    async fn server(&mut self, node: &Prepared, server: &Server) {
        let (Service { unit, command, .. }, mut lacks) = (&server.service, Vec::new());
        let program = Some(command.program.as_str()).filter(|program| !program.is_empty());
        match program {
            None => lacks.push(format!("{unit}.service is not installed")),
            Some(program) if installed(program).is_none() && !Path::new(program).is_file() => {
                lacks.push(format!("{program} is not installed"));
            }
            Some(_) => {}
        }
        let config = server.config();
        let omitted = node.stored.iter().flat_map(omitted_files).map(|file| &file.path);
        let unknown = omitted.filter(|path| path.starts_with(&config) || path.contains(unit));
        lacks.extend(unknown.filter(|path| !node.files.has(path)).map(|path| {
            format!("{} would run without the settings in {path}: put your copy there", server.name)
        }));
        let profile = command.flag("profile").unwrap_or_default();
        for table in ["passwd", "group"].into_iter().filter(|_| !profile.is_empty()) {
            if run(&["getent", table, "etcd"]).await.is_err() {
                lacks.push(format!(
                    "its profile needs `etcd` in /etc/{table}: run `useradd -rU etcd`"
                ));
            }
        }
        let protects = server.has("protect-kernel-defaults");
        for (name, value) in HARDENED.into_iter().filter(|_| protects || profile.starts_with("cis"))
        {
            let own = std::fs::read_to_string(format!("/proc/sys/{}", name.replace('.', "/")));
            if !own.is_ok_and(|own| own.trim() == value) {
                lacks.push(format!(
                    "it needs the sysctl {name}={value}: set it, also in /etc/sysctl.d"
                ));
            }
        }
        self.add(lacks.into_iter().map(Finding::Prerequisite));
    }

    async fn kubelet(&mut self, node: &Prepared, command: &Command) {
        let (layout, program) =
            (node.layout(), if command.runs("kubelet") { &command.program } else { "kubelet" });
        let wanted = layout.api_server().and_then(|it| minor(&it.image));
        match (run(&[program, "--version"]).await.map(|it| minor(&it)), wanted) {
            (Err(error), _) => self.refuse([format!("kubelet does not run ({error})")]),
            (Ok(Some(own)), Some(wanted)) if own > wanted || own + 3 < wanted => {
                self.refuse([format!(
                    "kubelet is 1.{own}, but the control plane is 1.{wanted}: install kubelet, kubeadm and kubectl 1.{wanted} by hand"
                )]);
            }
            _ => {}
        }
        let socket = runtime_socket(node);
        if let Err(error) = UnixStream::connect(&socket) {
            self.refuse([format!("no container runtime answers at {socket} ({error})")]);
            return;
        }
        let images = Vec::from_iter(layout.pods.iter().map(|(_, command)| command.image.clone()));
        match missing_images(&socket, images).await {
            Some(missing) => self.missing_images = missing,
            None => self.warn(
                Kind::NodeUnchecked,
                ["without crictl or ctr, the images were not checked".into()],
            ),
        }
    }

    fn endpoint(&mut self, node: &Prepared) {
        let server = Kubeconfig::read(&node.files, ADMIN).and_then(|it| host_and_port(&it.server));
        let Some((host, _)) = server else { return };
        let found = addresses(&host);
        let list = Vec::from_iter(found.iter().map(ToString::to_string)).join(", ");
        let (kind, text) = match &found[..] {
            [] => (
                Kind::NodeUnchecked,
                format!("the control-plane endpoint {host} does not resolve here"),
            ),
            [only] if is_virtual(&node.files, &node.layout(), *only) => return,
            [only] if is_local(*only) && !node.old_addresses.is_empty() && host == list => (
                Kind::AddressChanged,
                "the cluster has no control-plane endpoint, so its workers still call the old \
                 address: change `server` in /etc/kubernetes/kubelet.conf on each"
                    .to_owned(),
            ),
            _ if found.iter().copied().any(is_local) => return,
            _ => (
                Kind::NodeUnchecked,
                format!(
                    "the control-plane endpoint {host} leads to {list}, which is not this machine; \
                 that must be a load balancer or a node that works"
                ),
            ),
        };
        self.warn(kind, [text]);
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
                self.refuse([format!("{} is not installed", program.display())]);
            }
            Err(_) => {
                self.warn(Kind::NodeUnchecked, [format!("{} tells no version", program.display())]);
            }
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
            self.refuse([format!("{name}.service runs as {user}: create that user")]);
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
                let text = format!(
                    "this machine lacks the user {}: create it first, or its files get another \
                     owner and its scripts do not run",
                    user.escape_debug()
                );
                self.warn(Kind::NodeUnfit, [text]);
            }
        }
    }

    fn files(&mut self, node: &Prepared, now_ms: i64) {
        self.add(of_files(node, now_ms));
        let is_link = |path: &&String| {
            destination(&node.files.disk, path).is_ok_and(|real| real.is_symlink())
        };
        self.warn(
            Kind::NodeFiles,
            node.files
                .writes
                .0
                .keys()
                .filter(is_link)
                .map(|path| format!("the link {path} becomes a plain file")),
        );
        self.warn(Kind::NodeUnfit, node.layout().duplicates.iter().map(|path| duplicate(path)));
        self.refuse(super::folders::absent_mounts(node));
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
        let command = layouts[0].etcd.as_ref().map(|etcd| &etcd.command);
        let peer = command.and_then(|it| host_and_port(it.peer_urls().first()?));
        // An advertised URL may be that of a balancer, which runs here too.
        let listening = |command: &Command, (flag, advertised): (&str, Vec<String>)| {
            Some(command.urls(flag)).filter(|urls| !urls.is_empty()).unwrap_or(advertised)
        };
        let urls = command.into_iter().flat_map(|it| {
            [("listen-peer-urls", it.peer_urls()), ("listen-client-urls", it.client_urls())]
                .map(|side| listening(it, side))
        });
        let mut places = Vec::from_iter(urls.flatten().filter_map(|url| host_and_port(&url)));
        if let Some((host, _)) = peer.filter(|it| !addresses(&it.0).into_iter().any(is_local)) {
            self.refuse([format!("{host}, in etcd's peer URL, does not lead to this machine")]);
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
                self.refuse([format!("another program listens on port {port}")]);
            }
        }
    }
}

/// Those of `images` that the runtime does not have; `None` if there is no program to ask it with.
pub(crate) async fn missing_images(socket: &str, mut images: Vec<String>) -> Option<Vec<String>> {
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
