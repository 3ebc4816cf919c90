//! How a node runs etcd and Kubernetes, as its files say.

use std::path::Path;

use holdfast_policies::document::{Node, read_document};
use holdfast_vault::proto::{NodeFiles, OmittedFile};

use super::files::{FileSet, Files, matching, resolve};
use super::rancher::Server;
use super::unit::{self, Unit, is_enabled, is_packaged};
use crate::node::Command;

/// Where kubelet reads static pods.
pub(crate) const MANIFESTS: &str = "/etc/kubernetes/manifests";
/// Where kubeadm keeps certificates, unless its configuration names another folder.
pub const PKI: &str = "/etc/kubernetes/pki";
/// The kubeconfig of the cluster's administrator.
pub(crate) const ADMIN: &str = "/etc/kubernetes/admin.conf";
/// What kubeadm cannot make again, below that folder. The last two are for stacked etcd.
pub const AUTHORITIES: [&str; 8] = [
    "ca.crt",
    "ca.key",
    "sa.key",
    "sa.pub",
    "front-proxy-ca.crt",
    "front-proxy-ca.key",
    "etcd/ca.crt",
    "etcd/ca.key",
];
/// With which a node of k3s or rke2 proves its name.
pub(crate) const NODE_PASSWORD: &str = "/etc/rancher/node/password";
/// kubelet's configuration, as kubeadm writes it.
pub(crate) const KUBELET_CONFIG: &str = "/var/lib/kubelet/config.yaml";
/// Its flags.
pub(crate) const KUBELET_FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";
/// The other files with its settings.
pub(crate) const KUBELET_FILES: [&str; 4] = [
    "/var/lib/kubelet/instance-config.yaml",
    "/etc/default/kubelet",
    "/etc/sysconfig/kubelet",
    "/etc/systemd/system/kubelet.service.d",
];
/// The static pods of Kubernetes itself.
pub(crate) const KUBERNETES: [&str; 3] =
    ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
/// The services that provide a control-plane endpoint, and their configuration files.
const BALANCERS: [(&str, &str); 2] =
    [("haproxy", "/etc/haproxy/haproxy.cfg"), ("keepalived", KEEPALIVED)];
pub(crate) const KEEPALIVED: &str = "/etc/keepalived/keepalived.conf";
/// The bundled server's unit.
const BUNDLED: &str = "holdfast-server";
/// With these, the paths in etcd's flags are not the host's.
const CONTAINER_TOOLS: [&str; 5] = ["docker", "docker-compose", "podman", "nerdctl", "ctr"];
/// How kubeadm's packages start kubelet. An agent in a pod does not see their unit.
const PACKAGED_KUBELET: &str = "\
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
EnvironmentFile=-/etc/sysconfig/kubelet
ExecStart=kubelet --config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS";

/// The programs of a node.
#[derive(Debug, Clone, Default)]
pub struct Layout {
    /// The containers of its static pods, with their manifests.
    pub pods: Vec<(String, Command)>,
    /// The manifests that define one of those pods again, as an editor's backup does. kubelet may
    /// run either.
    pub duplicates: Vec<String>,
    /// Its member of etcd.
    pub etcd: Option<Etcd>,
    /// `k3s` or `rke2`, which run etcd by themselves.
    pub distribution: Option<&'static str>,
    /// The settings of that distribution.
    pub server: Option<Server>,
    /// kubelet, if it runs pods of the control plane.
    pub kubelet: Option<Service>,
    /// The folder of the static pods.
    pub manifests: String,
    /// haproxy and keepalived, if systemd runs them beside an API server.
    pub balancers: Vec<Service>,
}

/// A program that systemd runs.
#[derive(Debug, Clone)]
pub struct Service {
    /// Its unit, without `.service`.
    pub unit: String,
    /// Its settings.
    pub command: Command,
    /// The files that hold them.
    pub paths: Vec<String>,
    /// The patterns of further files that it reads, such as `/etc/keepalived/conf.d/*.conf`.
    pub includes: Vec<String>,
}

impl Service {
    pub(super) fn new(unit: String, command: Command, paths: Vec<String>) -> Service {
        Service { unit, command, paths, includes: Vec::new() }
    }

    fn kubelet(unit: Unit) -> Service {
        let command = unit.command();
        let drop_ins = command.file("config-dir").map(|folder| format!("{folder}/*.conf"));
        Service {
            includes: Vec::from_iter(drop_ins),
            ..Service::new(unit.name, command, unit.paths)
        }
    }

    /// haproxy or keepalived. Their flags name files, or folders of `.cfg` files, and those may
    /// have lines such as `include more/*.conf`.
    fn balancer(files: &dyn Files, unit: Unit, default: &str) -> Service {
        let command = unit.command();
        let mut named = ["f", "use-file"].map(|flag| command.urls(flag)).concat();
        named.retain(|path| path.starts_with('/'));
        if named.is_empty() {
            named.push(default.to_owned());
        }
        let mut service = Service::new(unit.name, command, unit.paths);
        for path in named.iter().map(|path| resolve("/", path)) {
            let text = files.text(&path).unwrap_or_default();
            let included = text
                .lines()
                .filter_map(|line| {
                    line.trim().strip_prefix("include")?.split_whitespace().next_back()
                })
                .map(|pattern| resolve(&path, pattern));
            let in_folder = (!files.has(&path)).then(|| format!("{path}/*.cfg"));
            service.includes.extend(included.chain(in_folder));
            service.paths.push(path);
        }
        service.paths.extend(service.includes.iter().flat_map(|pattern| matching(files, pattern)));
        service
    }

    /// A setting of kubelet, by the names of its flag and of its field in the configuration.
    pub(crate) fn setting(&self, files: &dyn Files, flag: &str, field: &str) -> Option<String> {
        let drop_ins = self.command.file("config-dir").map(|folder| files.entries(&folder));
        let in_file = |path: String| {
            let document = read_document(&files.content(&path)?).ok()?;
            Some(document.root.field(field).scalar()?.to_owned()).filter(|value| !value.is_empty())
        };
        let mut paths = drop_ins.into_iter().flatten().rev().chain(self.command.file("config"));
        self.command.flag(flag).map(str::to_owned).or_else(|| paths.find_map(in_file))
    }
}

/// kubelet reads every file in its folder that is not hidden. A server writes its own pods again.
pub(crate) fn manifests_in(
    files: &dyn Files,
    folder: &str,
    server: Option<&Server>,
) -> Vec<String> {
    let mut paths = files.entries(folder);
    paths.retain(|path| !path.contains("/.") && !server.is_some_and(|server| server.writes(path)));
    paths
}

/// Removes the manifests that define a pod again, and returns them. The file that is named after
/// the pod counts, else the first.
fn take_duplicates(pods: &mut Vec<(String, Command)>) -> Vec<String> {
    let is_duplicate = |(path, Command { pod, .. }): &&(String, Command)| {
        let same = pods.iter().filter(|(_, other)| other.pod == *pod).map(|(path, _)| path);
        let own_name = format!("/{}.yaml", pod[1]);
        !pod[1].is_empty() && same.min_by_key(|path| !path.ends_with(&own_name)) != Some(path)
    };
    let mut duplicates =
        Vec::from_iter(pods.iter().filter(is_duplicate).map(|(path, _)| path.clone()));
    duplicates.dedup();
    pods.retain(|(path, _)| !duplicates.contains(path));
    duplicates
}

/// The host name of a stored node.
pub(crate) fn host_of(node: &NodeFiles) -> &str {
    if is_of_old_agent(node) { &node.node } else { &node.host }
}

/// Whether an agent of release d1d8821 has stored the node. That stores no host name, no folders,
/// no scripts, and few of the files that settings name.
pub fn is_of_old_agent(node: &NodeFiles) -> bool {
    node.host.is_empty()
}

/// The files that a node's agent could not store. Release d1d8821 also lists etcd's data directory.
pub(crate) fn omitted_files(node: &NodeFiles) -> impl Iterator<Item = &OmittedFile> {
    let data_dirs = Layout::of(node).data_dirs();
    node.omitted.iter().filter(move |file| !data_dirs.contains(&file.path))
}

/// A node's member of etcd.
#[derive(Debug, Clone)]
pub struct Etcd {
    /// Its settings.
    pub command: Command,
    /// Its unit; `None`: it is a static pod.
    pub unit: Option<String>,
    /// The user of that unit; empty for root.
    pub user: String,
    /// The files that hold its settings.
    pub paths: Vec<String>,
}

impl Layout {
    /// Reads it from the files of the machine `host`.
    pub fn find(files: &dyn Files, host: &str) -> Layout {
        let kubelet =
            Unit::find_or(files, "kubelet", host, Some(PACKAGED_KUBELET)).map(Service::kubelet);
        let named = kubelet
            .as_ref()
            .and_then(|kubelet| kubelet.setting(files, "pod-manifest-path", "staticPodPath"));
        let named = named
            .map(|folder| resolve("/", &folder))
            .filter(|folder| !files.entries(folder).is_empty());
        let folder = named.unwrap_or_else(|| MANIFESTS.to_owned());
        let containers = |path: String| {
            let found = files.content(&path).and_then(|content| Command::of_pod(&content).ok());
            found.into_iter().flatten().map(move |command| (path.clone(), command))
        };
        let read_pods = |folder: &str, server| {
            let mut pods = Vec::from_iter(
                manifests_in(files, folder, server).into_iter().flat_map(containers),
            );
            (take_duplicates(&mut pods), pods)
        };
        let (duplicates, pods) = read_pods(&folder, None);
        let runs_etcd = |(path, command): &&(String, Command)| {
            command.runs("etcd") || *path == format!("{folder}/etcd.yaml")
        };
        let in_pod = pods.iter().find(runs_etcd).map(|(path, command)| Etcd {
            command: command.clone(),
            unit: None,
            user: String::new(),
            paths: vec![path.clone()],
        });
        let has_api_server = pods.iter().any(|(_, command)| command.runs(KUBERNETES[0]));
        let has_pods = has_api_server || in_pod.is_some();
        let server = Server::find(files, host).filter(|_| !has_pods);
        let ((duplicates, pods), folder) = match &server {
            Some(server) => {
                let folder = server.agent_path("pod-manifests");
                (read_pods(&folder, Some(server)), folder)
            }
            None => ((duplicates, pods), folder),
        };
        let has_endpoint = has_api_server || server.is_some();
        let balancer = |(name, config): &(&str, &str)| {
            let is_used = has_endpoint && (files.runs_unit(name) || is_enabled(files, name));
            Some(Service::balancer(
                files,
                Unit::find(files, name, host).filter(|_| is_used)?,
                config,
            ))
        };
        Layout {
            etcd: in_pod.or_else(|| Etcd::of_units(files, host).filter(|_| server.is_none())),
            distribution: server.as_ref().map(|server| server.name),
            kubelet: kubelet.filter(|_| has_pods),
            balancers: BALANCERS.iter().filter_map(balancer).collect(),
            manifests: folder,
            server,
            pods,
            duplicates,
        }
    }

    /// Reads it from what the vault has of a node.
    pub fn of(node: &NodeFiles) -> Layout {
        Layout::find(&FileSet::of(node), host_of(node))
    }

    /// The units without which it has no control plane.
    pub(crate) fn services(&self) -> Vec<Service> {
        let etcd = self.etcd.clone().and_then(|Etcd { unit, command, paths, .. }| {
            Some(Service::new(unit?, command, paths))
        });
        let server = self.server.as_ref().map(|server| server.service.clone());
        [etcd, self.kubelet.clone(), server].into_iter().flatten().collect()
    }

    /// The patterns of the files that kubelet and the balancers read beside their settings.
    pub(crate) fn includes(&self) -> impl Iterator<Item = &String> {
        self.kubelet.iter().chain(&self.balancers).flat_map(|service| &service.includes)
    }

    /// The name of its member of etcd, which may differ from that of its Node.
    pub(crate) fn member_name(&self) -> Option<&str> {
        self.etcd.as_ref()?.command.name()
    }

    /// Whether etcd and the API server are both static pods.
    pub(crate) fn is_stacked(&self) -> bool {
        self.api_server().is_some() && self.etcd.as_ref().is_some_and(|etcd| etcd.unit.is_none())
    }

    /// The directories of etcd's data and write-ahead log.
    pub(crate) fn data_dirs(&self) -> Vec<String> {
        let own = self
            .etcd
            .iter()
            .flat_map(|etcd| ["data-dir", "wal-dir"].map(|flag| etcd.command.file(flag)));
        own.flatten().chain(self.server.as_ref().map(|server| server.path("db"))).collect()
    }

    /// The file with the server token of k3s or rke2.
    pub(crate) fn token(&self) -> Option<String> {
        Some(self.server.as_ref()?.path("token"))
    }

    /// The certificates of the CAs of Kubernetes and of etcd.
    pub(crate) fn ca_files(&self, files: &dyn Files) -> Vec<String> {
        let of_member = self.etcd.as_ref().and_then(|etcd| etcd.client_files(files));
        let of_etcd = of_member.map(|[ca, ..]| ca).or_else(|| self.api_file("etcd-cafile"));
        [format!("{}/ca.crt", self.pki())].into_iter().chain(of_etcd).collect()
    }

    /// The endpoints that the API server calls, and its CA, certificate and key for them.
    pub fn etcd_of_api_server(&self) -> Option<(Vec<String>, [Option<String>; 3])> {
        let login =
            ["etcd-cafile", "etcd-certfile", "etcd-keyfile"].map(|flag| self.api_file(flag));
        Some((self.api_server()?.urls("etcd-servers"), login)).filter(|(urls, _)| !urls.is_empty())
    }

    /// The static pod's container that runs this program.
    pub fn pod(&self, program: &str) -> Option<&Command> {
        self.pods.iter().map(|(_, command)| command).find(|command| command.runs(program))
    }

    /// The API server.
    pub fn api_server(&self) -> Option<&Command> {
        self.pod("kube-apiserver")
    }

    /// The path on the host in a flag of the API server.
    fn api_file(&self, flag: &str) -> Option<String> {
        self.api_server()?.file(flag)
    }

    /// The API server's EncryptionConfiguration.
    pub fn encryption_file(&self) -> Option<String> {
        let of_server = || Some(self.server.as_ref()?.encryption_file());
        self.api_file("encryption-provider-config").or_else(of_server)
    }

    /// The folder with kubeadm's certificates.
    pub fn pki(&self) -> String {
        let file = self.api_file("kubelet-client-certificate");
        file.map_or(PKI.to_owned(), |file| resolve(&file, "."))
    }

    /// Whether it runs nothing that is known here.
    pub fn is_empty(&self) -> bool {
        self.etcd.is_none() && self.api_server().is_none() && self.distribution.is_none()
    }
}

/// The file with the server token of k3s or rke2, unless `data-dir` is set.
pub(crate) fn server_token(distribution: &str) -> String {
    format!("/var/lib/rancher/{distribution}/server/token")
}

/// The unit of a server of k3s or rke2.
pub(crate) fn server_unit(distribution: &str) -> &'static str {
    if distribution == "rke2" { "rke2-server" } else { "k3s" }
}

impl Etcd {
    /// Of several units, the one that runs, else the one that would after a boot.
    fn of_units(files: &dyn Files, host: &str) -> Option<Etcd> {
        let mut names = unit::names(files, "etcd");
        // That is a second cluster, for the Events of Kubernetes.
        names.remove("etcd-events");
        let ranked = |name: &str| {
            let etcd = Etcd::of_unit(files, name, host)?;
            let has_settings = !etcd.paths.iter().all(|path| is_packaged(path));
            let rank = [files.runs_unit(name), is_enabled(files, name), has_settings];
            let counts = match name {
                "etcd" => !CONTAINER_TOOLS.iter().any(|tool| etcd.command.runs(tool)),
                // Our package installs its unit everywhere.
                BUNDLED => rank.contains(&true),
                _ => etcd.command.runs("etcd") && rank[..2].contains(&true),
            };
            counts.then_some((rank, etcd))
        };
        let all = names.iter().rev().map(String::as_str).chain([BUNDLED]).filter_map(ranked);
        all.max_by_key(|(rank, _)| *rank).map(|(_, etcd)| etcd)
    }

    /// Whether a script or a shell starts it, which may set what its unit does not show.
    pub(crate) fn is_wrapped(&self, files: &dyn Files) -> bool {
        let is_script =
            files.content(&self.command.program).is_some_and(|content| content.starts_with(b"#!"));
        self.unit.is_some()
            && (is_script
                || ["sh", "bash", "dash", "env"].iter().any(|shell| self.command.runs(shell)))
    }

    /// False for the etcd of a new package, which has only the default URLs on localhost.
    pub(crate) fn is_configured(&self) -> bool {
        self.command.peer_urls() != ["http://localhost:2380"]
            || self.command.client_urls() != ["http://localhost:2379"]
    }

    fn of_unit(files: &dyn Files, name: &str, host: &str) -> Option<Etcd> {
        let unit = Unit::find(files, name, host)?;
        let (mut command, mut paths) = (unit.command(), unit.paths);
        if let Some(path) = command.flag("config-file").map(str::to_owned) {
            command.flags = files.content(&path).map(|it| settings_in(&it)).unwrap_or_default();
            command.flags.insert("config-file".to_owned(), path.clone());
            paths.push(path);
        }
        for (flag, default) in [
            ("name", "default"),
            ("initial-advertise-peer-urls", "http://localhost:2380"),
            ("advertise-client-urls", "http://localhost:2379"),
        ] {
            command.flags.entry(flag.to_owned()).or_insert_with(|| default.to_owned());
        }
        Some(Etcd { command, unit: Some(unit.name), user: unit.user, paths })
    }

    /// The URL for clients on the same machine.
    pub fn local_url(&self) -> Option<String> {
        let mut listening = self.command.urls("listen-client-urls").into_iter();
        let own = listening.find(|url| url.contains("://127.0.0.1:"));
        // Only kubeadm's certificates are sure to have that address.
        let own = own.filter(|url| self.unit.is_none() || url.starts_with("http:"));
        own.or_else(|| self.command.client_urls().into_iter().next())
    }

    /// The authority, certificate and key that a client of this member can use.
    pub fn client_files(&self, files: &dyn Files) -> Option<[String; 3]> {
        let (text, tls) = (|path: &Path| path.to_string_lossy().into_owned(), self.command.tls());
        let own = tls.client?;
        let ca = text(own.trusted_ca.as_ref().unwrap_or(&own.cert));
        let kubeadm = ["crt", "key"].map(|end| resolve(&ca, &format!("healthcheck-client.{end}")));
        let is_there = kubeadm.iter().all(|path| files.has(path));
        let [cert, key] = if is_there { kubeadm } else { [text(&own.cert), text(&own.key)] };
        Some([ca, cert, key])
    }
}

/// The settings in etcd's configuration file, by the names of its flags.
fn settings_in(content: &[u8]) -> std::collections::BTreeMap<String, String> {
    let Ok(document) = read_document(content) else { return Default::default() };
    let sections = [
        (&document.root, ""),
        (document.root.field("client-transport-security"), ""),
        (document.root.field("peer-transport-security"), "peer-"),
    ];
    let settings = sections.into_iter().flat_map(|(section, prefix)| {
        let entries = if let Node::Map(entries) = section { &entries[..] } else { &[] };
        let pairs = entries.iter().filter_map(|it| Some((&it.key, it.value.scalar()?)));
        pairs.map(move |(key, value)| (format!("{prefix}{key}"), value.to_owned()))
    });
    settings.collect()
}
