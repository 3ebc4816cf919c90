//! Follows a node's programs to the files that they read: from units and static pods, through
//! flags, variables and mounts, into the configuration files that name further ones.
//!
//! The agent stores what this finds on its disk. A recovery checks the same among the files that it
//! plans to write.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use holdfast_policies::document::{Node, read_document, read_text};
use holdfast_vault::format::MAX_FILES;

use super::collect::AGENT_UNIT;
use super::files::{Files, is_below, matches_wildcard, resolve};
use super::layout::{
    AUTHORITIES, Etcd, KUBELET_CONFIG, KUBELET_FILES, KUBELET_FLAGS, KUBERNETES, Layout,
    NODE_PASSWORD, PKI, Service, manifests_in,
};
use crate::node::Command;

/// How deep folders, and files that name files, are followed.
pub(super) const DEEPEST: usize = 8;
/// A file here may let haproxy listen on a shared address that the node does not have.
pub(crate) const SYSCTLS: &str = "/etc/sysctl.d";
/// The most entries of a folder that counts as configuration.
const SMALL_FOLDER: usize = 64;
/// The endings of flags whose value is a file to be read.
const INPUTS: [&str; 6] = ["file", "config", "certificate", "-key", "-ca", "config-dir"];
/// The words in flags whose value is written, or read only at the first start.
const OUTPUTS: [&str; 9] =
    ["log", "logfile", "pid", "pidfile", "lock", "write", "output", "bootstrap", "state"];
/// The fields by which configuration files name further files.
const REFERENCES: [&str; 18] = [
    // Admission, authorization and egress of the API server.
    "path",
    "kubeConfigFile",
    "staticManifestsDir",
    "caBundle",
    "clientCert",
    "clientKey",
    "caFile",
    // A kubeconfig.
    "certificate-authority",
    "client-certificate",
    "client-key",
    "tokenFile",
    // kubelet.
    "clientCAFile",
    "tlsCertFile",
    "tlsPrivateKeyFile",
    "resolvConf",
    // registries.yaml.
    "ca_file",
    "cert_file",
    "key_file",
];
/// What belongs to the machine, its packages or its running programs.
const SYSTEM: [&str; 31] = [
    "/bin",
    "/dev",
    "/lib",
    "/lib64",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/tmp",
    "/usr/bin",
    "/usr/lib",
    "/usr/libexec",
    "/usr/local/share",
    "/usr/sbin",
    "/usr/share",
    "/var/run",
    "/etc/ca-certificates",
    "/etc/group",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/pki/ca-trust",
    "/etc/pki/tls",
    "/etc/resolv.conf",
    "/etc/shadow",
    "/etc/ssl/certs",
    "/etc/ssl/private",
    "/etc/systemd",
];
/// The folders among them that also hold the operator's certificates and keys.
const TLS_FOLDERS: [&str; 3] = ["/etc/pki/tls", "/etc/ssl/certs", "/etc/ssl/private"];
/// Where a mounted file or folder counts as configuration, and the folders there that do not.
const CONFIGURATION: [&str; 4] = ["/etc/", "/opt/", "/srv/", "/usr/local/etc/"];
const SHARED_FOLDERS: [&str; 4] = ["/etc/pki", "/etc/ssl", "/etc/default", "/etc/sysconfig"];
/// How the certificates begin that kubelet renews by itself. A recovery issues a new one.
const ROTATED: [&str; 2] = ["/kubelet-client-current", "/kubelet-server-current"];

/// How much a file matters, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// It lies beside a file that matters.
    Nearby,
    /// It is not put back, because the data brings it.
    Reference,
    /// It counts if it is there.
    Optional,
    /// It is in `controlPlane.paths`.
    Listed,
    /// A CA's key: a new machine needs certificates from it.
    Signing,
    /// A program beside the control plane, such as kube-vip, does not start without it.
    Auxiliary,
    /// The control plane does not start without it.
    Required,
}

/// The files and folders of a node.
pub(crate) struct Needs<'a> {
    files: &'a dyn Files,
    data_dirs: Vec<String>,
    pub(crate) paths: BTreeMap<String, Need>,
    /// The folders that matter even without a stored file.
    pub(super) folders: BTreeSet<String>,
    /// The logs that a pod mounts as a `File`. It starts only if they exist.
    pub(crate) logs: BTreeSet<String>,
}

fn extension(path: &str) -> &str {
    Path::new(path).extension().and_then(|end| end.to_str()).unwrap_or_default()
}

/// Whether a file takes effect by lying in its folder, and the control plane runs without it: a
/// drop-in, or a further static pod.
pub(crate) fn is_addition(layout: &Layout, path: &str) -> bool {
    let folder = resolve(path, ".");
    let is_core =
        KUBERNETES.iter().chain(&["etcd"]).any(|name| path.ends_with(&format!("/{name}.yaml")));
    // kubelet also reads the folders below this one.
    let drop_ins = layout.kubelet.as_ref().and_then(|kubelet| kubelet.command.file("config-dir"));
    extension(&folder) == "d"
        || extension(path) == "conf" && is_below(path, drop_ins.as_slice())
        || folder == layout.manifests && !is_core
        || layout.includes().any(|pattern| matches_wildcard(pattern, path))
}

impl<'a> Needs<'a> {
    fn new(files: &'a dyn Files, layout: &Layout) -> Needs<'a> {
        let data_dirs = layout.data_dirs();
        Needs {
            files,
            paths: BTreeMap::new(),
            folders: data_dirs.iter().cloned().collect(),
            logs: BTreeSet::new(),
            data_dirs,
        }
    }

    /// Those of the node's member of etcd alone.
    pub(crate) fn of_etcd(files: &'a dyn Files, layout: &Layout) -> Needs<'a> {
        let mut needs = Needs::new(files, layout);
        layout.etcd.iter().for_each(|etcd| needs.etcd(etcd));
        needs
    }

    /// Those of one load balancer.
    pub(crate) fn of_balancer(
        files: &'a dyn Files,
        layout: &Layout,
        service: &Service,
    ) -> Needs<'a> {
        let mut needs = Needs::new(files, layout);
        needs.balancer(service);
        needs
    }

    /// Those of all its programs.
    pub(crate) fn of(files: &'a dyn Files, layout: &Layout) -> Needs<'a> {
        let mut needs = Needs::of_etcd(files, layout);
        for service in
            layout.kubelet.iter().chain(layout.server.iter().map(|server| &server.service))
        {
            needs.program(&service.paths, &service.command, Need::Required);
        }
        layout.balancers.iter().for_each(|service| needs.balancer(service));
        for path in files.entries(SYSCTLS).iter().filter(|_| !layout.balancers.is_empty()) {
            if files.text(path).is_some_and(|text| text.contains("ip_nonlocal_bind")) {
                needs.add(path, Need::Optional);
            }
        }
        if layout.kubelet.is_some() {
            needs.tree(&layout.manifests, Need::Optional, 1);
            needs.static_pods(layout);
            needs.kubeadm(layout);
        }
        if let Some(server) = &layout.server {
            needs.folders.insert(layout.manifests.clone());
            let manifests = manifests_in(files, &layout.manifests, Some(server));
            for path in manifests.iter().chain(&server.templates(files)) {
                needs.tree(path, Need::Optional, 1);
            }
            needs.static_pods(layout);
            needs.add(&server.path("token"), Need::Required);
            needs.add(&server.encryption_file(), Need::Reference);
            needs.add(NODE_PASSWORD, Need::Optional);
            let command = &server.service.command;
            let registries = command
                .file("private-registry")
                .unwrap_or_else(|| format!("/etc/rancher/{}/registries.yaml", server.name));
            needs.add(&registries, Need::Optional);
            needs.named_in(&registries, command, Need::Auxiliary, 1);
        }
        needs
    }

    /// The paths that matter at least this much.
    pub(crate) fn at_least(&self, least: Need) -> impl Iterator<Item = &String> {
        self.paths.iter().filter(move |(_, need)| **need >= least).map(|(path, _)| path)
    }

    fn etcd(&mut self, etcd: &Etcd) {
        self.program(&etcd.paths, &etcd.command, Need::Required);
        // Without its CA's key, an installer would make a new CA.
        for ca in ["trusted-ca-file", "peer-trusted-ca-file"]
            .iter()
            .filter_map(|flag| etcd.command.file(flag))
        {
            let stem = ca.rsplit_once('.').map_or(&*ca, |(stem, _)| stem);
            for key in [format!("{stem}.key"), format!("{stem}-key.pem")] {
                self.nearby(&key, 0, |_| true);
            }
            let folder = resolve(&ca, ".");
            if folder.contains("etcd") {
                self.nearby(&folder, 1, |path| ["crt", "key", "pem"].contains(&extension(path)));
            }
        }
    }

    fn balancer(&mut self, Service { unit, command, paths, .. }: &Service) {
        self.program(&[], command, Need::Auxiliary);
        paths.iter().for_each(|path| self.tree(path, Need::Auxiliary, 0));
        let words =
            Vec::from_iter(paths.iter().flat_map(|path| words_of_balancer(self.files, path)));
        self.named_by_balancer(&words);
        self.nearby(&format!("/etc/{unit}"), 2, |_| true);
    }

    fn static_pods(&mut self, layout: &Layout) {
        let root = layout.kubelet.as_ref().and_then(|kubelet| kubelet.command.file("root-dir"));
        let root = root.as_deref().unwrap_or("/var/lib/kubelet");
        for (path, command) in layout.pods.iter().filter(|(path, _)| !path.contains(AGENT_UNIT)) {
            let is_core = KUBERNETES.iter().chain(&["etcd"]).any(|name| command.runs(name));
            match KUBERNETES.iter().any(|name| command.runs(name)) {
                true => self.program(std::slice::from_ref(path), command, Need::Required),
                false => self.program(&[], command, Need::Auxiliary),
            }
            if let Some(profile) = &command.seccomp_profile {
                let need = if is_core { Need::Required } else { Need::Auxiliary };
                self.add(&format!("{root}/seccomp/{profile}"), need);
            }
        }
    }

    /// What kubeadm reads when it renews certificates or upgrades the node.
    fn kubeadm(&mut self, layout: &Layout) {
        self.tree(&layout.pki(), Need::Optional, 2);
        self.folders.insert(PKI.to_owned());
        let mut kubeconfigs = self.files.entries("/etc/kubernetes");
        kubeconfigs.retain(|path| extension(path) == "conf");
        let kubelet = KUBELET_FILES.into_iter().chain([KUBELET_CONFIG, KUBELET_FLAGS]);
        for path in kubeconfigs.iter().map(String::as_str).chain(kubelet) {
            self.tree(path, Need::Optional, 1);
        }
        self.nearby("/etc/kubernetes/patches", 1, |_| true);
        self.nearby("/etc/kubernetes/kubeadm-config.yaml", 0, |_| true);
        let authorities = AUTHORITIES.iter().take(if layout.is_stacked() { 8 } else { 6 });
        for name in authorities.filter(|_| layout.api_server().is_some()) {
            let need = if name.ends_with("ca.key") { Need::Signing } else { Need::Required };
            self.add(&format!("{}/{name}", layout.pki()), need);
        }
    }

    /// A program with the files that hold its settings. `need` is that of its inputs.
    fn program(&mut self, settings: &[String], command: &Command, need: Need) {
        settings.iter().for_each(|path| self.add(path, need));
        command.executables.iter().for_each(|path| self.script(path));
        let flags = command.flags.iter().map(|flag| (flag, true));
        let mut outputs = self.data_dirs.clone();
        for ((name, value), is_flag) in
            flags.chain(command.path_variables.iter().map(|variable| (variable, false)))
        {
            // As in `CERT,KEY:NAMES`.
            let values = value.split(',').filter_map(|part| part.split(':').next());
            // A secret of S3 may begin with a slash.
            for path in values
                .filter(|_| !name.ends_with("secret-key"))
                .filter_map(|value| on_host(command, value))
            {
                if is_output(name) {
                    self.folder(resolve(&path, "."));
                    outputs.push(path);
                } else if is_flag && INPUTS.iter().any(|end| name.ends_with(end)) {
                    self.input(&path, command, need, DEEPEST);
                } else if self.is_configuration(&path) && !name.ends_with("-dir") {
                    self.input(&path, command, Need::Optional, DEEPEST);
                }
            }
        }
        command.mounts.iter().for_each(|(_, source)| self.mount(command, source, &outputs, need));
    }

    /// A `hostPath` volume. Outside of /etc, a folder that the pod may write to holds its data.
    fn mount(&mut self, command: &Command, source: &Path, outputs: &[String], need: Need) {
        let path = resolve("/", &source.to_string_lossy());
        let kind = command.volume_types.get(source).map_or("", String::as_str);
        let is_writable = command.read_only.iter().all(|(_, own)| own != source);
        let is_data = !path.starts_with("/etc/") && is_writable;
        let is_written = is_log(&path)
            || is_writable && names_log(&path)
            || outputs.iter().any(|output| is_below(output, &[&path]));
        let is_program =
            self.files.content(&path).is_some_and(|content| content.starts_with(b"\x7fELF"));
        if is_written && kind == "File" && !is_systems(&path) {
            self.folder(resolve(&path, "."));
            self.logs.insert(path);
            return;
        }
        if !is_written && !is_systems(&path) && !is_program {
            let has_file_name = ["conf", "cfg", "yaml", "json", "sh"].contains(&extension(&path));
            if kind == "File" || kind.is_empty() && has_file_name {
                self.add(&path, need);
            } else if CONFIGURATION.iter().any(|start| path.starts_with(start)) {
                match self.files.has(&path) {
                    true => self.add(&path, Need::Optional),
                    false if is_data => {}
                    false => self.nearby(&path, 2, |_| true),
                }
            }
        }
        self.folder(path);
    }

    fn folder(&mut self, path: String) {
        self.folders.extend(Some(path).filter(|path| !is_below(path, &SYSTEM)));
    }

    /// A file that a program reads, or a folder of such files.
    fn input(&mut self, path: &str, command: &Command, need: Need, depth: usize) {
        let is_known = self.paths.get(path).is_some_and(|known| *known >= need);
        if is_known && depth < DEEPEST || ROTATED.iter().any(|name| path.contains(name)) {
            return;
        }
        self.tree(path, need, 3);
        for file in self.files.entries(path).iter().map(String::as_str).chain([path]) {
            self.named_in(file, command, need, depth);
        }
    }

    fn named_in(&mut self, path: &str, command: &Command, need: Need, depth: usize) {
        let content =
            self.files.content(path).filter(|content| depth > 0 && !content.starts_with(b"-----"));
        let Some(Ok(document)) = content.map(|content| read_document(&content)) else { return };
        let is_admission = document.root.field("kind").scalar() == Some("AdmissionConfiguration");
        let mut nodes = vec![&document.root];
        while let Some(node) = nodes.pop() {
            nodes.extend(node.items());
            let Node::Map(entries) = node else { continue };
            nodes.extend(entries.iter().map(|entry| &entry.value));
            for entry in entries.iter().filter(|entry| REFERENCES.contains(&&*entry.key)) {
                let Some(value) = entry.value.scalar().filter(|value| !value.is_empty()) else {
                    continue;
                };
                let relative = (!value.starts_with('/')).then(|| resolve(path, value));
                let Some(next) = relative.or_else(|| on_host(command, value)) else { continue };
                let is_certain = match &*entry.key {
                    "path" => is_admission,
                    "caBundle" => value.starts_with('/'),
                    "resolvConf" => !is_below(&next, &SYSTEM),
                    _ => true,
                };
                if is_certain || self.is_configuration(&next) {
                    self.input(
                        &next,
                        command,
                        if is_certain { need } else { Need::Optional },
                        depth - 1,
                    );
                }
            }
        }
    }

    /// The configurations of haproxy and keepalived are lines of keywords and values. Any text file
    /// whose path stands there is stored. Only certificates have relative paths.
    fn named_by_balancer(&mut self, words: &[String]) {
        let below = |base: &str, name: &str| {
            let folder = words.windows(2).find(|pair| pair[0] == base).map_or("", |pair| &pair[1]);
            let path = resolve(&format!("{folder}/{base}"), name);
            (!path.contains(['@', '$']) && !is_ca_bundle(&path)).then_some(path)
        };
        for pair in words.windows(2) {
            let (keyword, value) = (&*pair[0], &*pair[1]);
            match keyword {
                "crt" => below("crt-base", value).iter().for_each(|path| self.certificate(path)),
                "crt-list" => {
                    let Some(list) = below("crt-base", value) else { continue };
                    self.add(&list, Need::Auxiliary);
                    for name in words_of_balancer(self.files, &list) {
                        let listed = below("crt-base", &name).filter(|path| self.files.has(path));
                        listed.iter().for_each(|path| self.certificate(path));
                    }
                }
                "ca-file" | "crl-file" => {
                    below("ca-base", value)
                        .iter()
                        .for_each(|path| self.tree(path, Need::Auxiliary, 1));
                }
                _ if value.starts_with('/')
                    && !is_output(keyword)
                    && self.is_configuration(value) =>
                {
                    self.add(value, Need::Optional);
                }
                _ => {}
            }
        }
    }

    /// A certificate of haproxy, or a folder of them. Its key may lie beside it.
    fn certificate(&mut self, path: &str) {
        self.tree(path, Need::Auxiliary, 1);
        for name in [path, path.rsplit_once('.').map_or(path, |(stem, _)| stem)] {
            self.add(&format!("{name}.key"), Need::Optional);
        }
    }

    /// Whether it is a text file, and neither the system's nor a log.
    fn is_configuration(&self, path: &str) -> bool {
        let is_text = |content: bytes::Bytes| !content.contains(&0) || read_text(&content).is_ok();
        let may_be_log = is_log(path) || names_log(path) && !path.starts_with("/etc/");
        !is_systems(path) && !may_be_log && self.files.content(path).is_some_and(is_text)
    }

    /// A script that the operator has written. Other programs are installed, not stored.
    pub(super) fn script(&mut self, path: &str) {
        let has_interpreter =
            || self.files.content(path).is_some_and(|content| content.starts_with(b"#!"));
        if self.is_configuration(path)
            && (["sh", "py"].contains(&extension(path)) || has_interpreter())
        {
            self.add(path, Need::Optional);
        }
    }

    /// The configuration in a small folder.
    fn nearby(&mut self, path: &str, depth: usize, test: fn(&str) -> bool) {
        if is_below(path, &self.data_dirs)
            || is_below(path, &SYSTEM)
            || SHARED_FOLDERS.contains(&path)
        {
            return;
        }
        let entries = self.visible_entries(path);
        if entries.is_empty()
            && test(path)
            && !self.paths.contains_key(path)
            && self.is_configuration(path)
        {
            self.add(path, Need::Nearby);
        } else if depth > 0 && entries.len() <= SMALL_FOLDER {
            entries.iter().for_each(|entry| self.nearby(entry, depth - 1, test));
        }
    }

    /// A file, or all files in a folder.
    pub(super) fn tree(&mut self, path: &str, need: Need, depth: usize) {
        self.add(path, need);
        if need > Need::Optional && !self.files.has(path) {
            self.folder(path.to_owned());
        }
        for entry in self.visible_entries(path).iter().filter(|_| depth > 0) {
            if self.paths.len() < 2 * MAX_FILES {
                self.tree(entry, Need::Optional, depth - 1);
            }
        }
    }

    /// Editors keep hidden files while they work.
    fn visible_entries(&self, folder: &str) -> Vec<String> {
        let mut entries = self.files.entries(folder);
        entries.retain(|entry| !entry[folder.len()..].starts_with("/."));
        entries
    }

    pub(super) fn add(&mut self, path: &str, need: Need) {
        let known = self.paths.entry(resolve("/", path)).or_insert(need);
        *known = need.max(*known);
    }
}

/// The words of a balancer's configuration, without comments. `map(/a,b)` has three.
pub(crate) fn words_of_balancer(files: &dyn Files, path: &str) -> Vec<String> {
    let text = files.text(path).unwrap_or_default();
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('!'));
    let is_gap = |letter: char| letter.is_whitespace() || "\"'(),".contains(letter);
    let words = lines.filter_map(|line| line.split('#').next()).flat_map(|line| line.split(is_gap));
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Whether the name of a flag or keyword says that its file is written.
fn is_output(name: &str) -> bool {
    name.split(['-', '.', '_']).any(|word| OUTPUTS.contains(&word))
}

/// Whether a file belongs to the machine or its packages.
fn is_systems(path: &str) -> bool {
    is_below(path, &SYSTEM) && (!is_below(path, &TLS_FOLDERS) || is_ca_bundle(path))
}

/// The public CAs, as the distributions install them.
fn is_ca_bundle(path: &str) -> bool {
    ["/ca-certificates.crt", "/certs/ca-bundle.crt", "/pki/tls/cert.pem"]
        .iter()
        .any(|end| path.ends_with(end))
}

/// A pod that ships logs mounts them read-only, as it does its settings.
fn is_log(path: &str) -> bool {
    is_below(path, &["/var/log"]) || extension(path) == "log" || path.contains(".log.")
}

fn names_log(path: &str) -> bool {
    path.split(['/', '.']).any(|part| part == "log" || part == "logs")
}

/// Where an absolute path in a program's settings lies on the host; `None` if it is in its image.
fn on_host(command: &Command, path: &str) -> Option<String> {
    let is_mounted = command.mounts.iter().any(|(inside, _)| is_below(path, &[inside]));
    (path.starts_with('/') && (command.image.is_empty() || is_mounted))
        .then(|| resolve("/", &command.host_path(path).to_string_lossy()))
}
