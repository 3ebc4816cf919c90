//! How a node runs etcd and Kubernetes, as its files say.

use std::path::Path;

use holdfast_policies::document::{Node, read_document};

use super::files::{Files, resolve};
use super::unit::{Unit, is_enabled};
use crate::node::Command;

/// Where kubelet reads static pods.
pub const MANIFESTS: &str = "/etc/kubernetes/manifests";
/// Where kubeadm keeps certificates, unless its configuration names another folder.
pub const PKI: &str = "/etc/kubernetes/pki";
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
pub const NODE_PASSWORD: &str = "/etc/rancher/node/password";
/// kubelet's configuration, as kubeadm writes it.
pub const KUBELET_CONFIG: &str = "/var/lib/kubelet/config.yaml";
/// Its flags.
pub const KUBELET_FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";
/// The other files with its settings.
pub const KUBELET_FILES: [&str; 4] = [
    "/var/lib/kubelet/instance-config.yaml",
    "/etc/default/kubelet",
    "/etc/sysconfig/kubelet",
    "/etc/systemd/system/kubelet.service.d",
];

/// The programs of a node.
#[derive(Debug, Clone, Default)]
pub struct Layout {
    /// The containers of its static pods, with their manifests.
    pub pods: Vec<(String, Command)>,
    /// Its member of etcd.
    pub etcd: Option<Etcd>,
    /// `k3s` or `rke2`, which run etcd by themselves.
    pub distribution: Option<&'static str>,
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
        // kubelet reads every file there that is not hidden.
        let manifests = files.entries(MANIFESTS).into_iter().filter(|path| !path.contains("/."));
        let containers = |path: String| {
            let found = files.content(&path).and_then(|content| Command::of_pod(&content).ok());
            found.into_iter().flatten().map(move |command| (path.clone(), command))
        };
        let pods: Vec<_> = manifests.flat_map(containers).collect();
        let runs_etcd = |(path, command): &&(String, Command)| {
            command.runs("etcd") || *path == format!("{MANIFESTS}/etcd.yaml")
        };
        let in_pod = pods.iter().find(runs_etcd).map(|(path, command)| Etcd {
            command: command.clone(),
            unit: None,
            user: String::new(),
            paths: vec![path.clone()],
        });
        let is_installed = |name: &&str| {
            files.has(&server_token(name)) || Unit::find(files, server_unit(name), host).is_some()
        };
        let distribution = ["k3s", "rke2"].into_iter().find(is_installed);
        let etcd = in_pod.or_else(|| Etcd::of_unit(files, host).filter(|_| distribution.is_none()));
        Layout { pods, distribution: distribution.filter(|_| etcd.is_none()), etcd }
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
        let command = self.api_server()?;
        Some(command.host_path(command.flag(flag)?).to_string_lossy().into_owned())
    }

    /// The API server's EncryptionConfiguration.
    pub fn encryption_file(&self) -> Option<String> {
        self.api_file("encryption-provider-config")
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

/// The file with the server token of k3s or rke2.
pub fn server_token(distribution: &str) -> String {
    format!("/var/lib/rancher/{distribution}/server/token")
}

/// The unit of a server of k3s or rke2.
pub fn server_unit(distribution: &str) -> &'static str {
    if distribution == "rke2" { "rke2-server" } else { "k3s" }
}

impl Etcd {
    fn of_unit(files: &dyn Files, host: &str) -> Option<Etcd> {
        // Our package installs its unit everywhere.
        let is_bundled = is_enabled(files, "holdfast-server")
            || !is_enabled(files, "etcd") && files.has("/etc/default/holdfast-server");
        let unit = Unit::find(files, if is_bundled { "holdfast-server" } else { "etcd" }, host)?;
        let (mut command, mut paths) = (Command::new(unit.words, &unit.variables), unit.paths);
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
