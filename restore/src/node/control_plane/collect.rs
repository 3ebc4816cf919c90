//! Chooses and reads the files of a node that its agent stores.
//!
//! A file that the node needs and that cannot be stored is listed with the reason. The vault's keys
//! and the store's credentials are recognised by content, so no copy of them is stored either.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use holdfast_policies::document::{Node, read_document};
use holdfast_vault::format::{MAX_FILES, MAX_FILES_BYTES, is_plain_path};
use holdfast_vault::proto::{NodeFile, NodeFiles, OmittedFile};
use zeroize::Zeroizing;

use super::files::{Disk, FileSet, Files, NOT_A_FILE, resolve, secret};
use super::layout::{
    KUBELET_CONFIG, KUBELET_FILES, KUBELET_FLAGS, Layout, MANIFESTS, NODE_PASSWORD, server_token,
    server_unit,
};
use super::unit::{OWN_UNITS, Unit};
use crate::node::Command;
use holdfast_kube::encryption::keys_in;

/// The agent's unit.
pub const AGENT_UNIT: &str = "holdfast-agent";
/// How deep folders, and files that name files, are followed.
const DEEPEST: usize = 8;
/// The endings of flags whose value is a file to be read.
const INPUTS: [&str; 5] = ["file", "config", "certificate", "-key", "-ca"];
/// The fields by which configurations of admission, authorization and webhooks name further files.
const REFERENCES: [&str; 10] = [
    "path",
    "kubeConfigFile",
    "certificate-authority",
    "client-certificate",
    "client-key",
    "tokenFile",
    "caBundle",
    "clientCert",
    "clientKey",
    "caFile",
];

/// What to collect.
pub struct Wanted {
    /// The node's file system.
    pub disk: Disk,
    /// Its host name.
    pub host: String,
    /// Its name in the vault; `None`: that of its etcd pod, else the host name.
    pub node: Option<String>,
    /// Further files and folders.
    pub paths: Vec<String>,
    /// Files and folders that are left out without a word.
    pub exclude: Vec<String>,
    /// The agent's configuration, and then the files that it names.
    pub agent_files: Vec<String>,
    /// The content of the vault's key file.
    pub key_file: Zeroizing<Vec<u8>>,
    /// The secrets of the stores.
    pub credentials: Vec<Zeroizing<Vec<u8>>>,
}

/// How much a file matters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    Required,
    IfThere,
    /// If it is there; it is not put back, because a package or the data itself brings it.
    Reference,
}

struct Collector<'a> {
    wanted: &'a Wanted,
    keys: Vec<Zeroizing<Vec<u8>>>,
    files: FileSet,
    omitted: BTreeMap<String, OmittedFile>,
    bytes: usize,
}

/// Reads the node's files.
pub fn collect(wanted: &Wanted, now_ms: i64) -> NodeFiles {
    let layout = Layout::find(&wanted.disk, &wanted.host);
    let keys = keys_in(&wanted.key_file).into_iter().map(|it| it.secret().as_bytes().to_vec());
    let (files, omitted) = Default::default();
    let keys = keys.map(Zeroizing::new).collect();
    let mut found = Collector { wanted, keys, files, omitted, bytes: 0 };
    found.kubeadm(&layout);
    if let Some(etcd) = layout.etcd.as_ref().filter(|etcd| etcd.unit.is_some()) {
        etcd.paths.iter().for_each(|path| found.settings(path));
        found.named_by(&etcd.command);
    }
    layout.distribution.into_iter().for_each(|name| found.distribution(name));
    let agent_config = found.agent();
    wanted.paths.iter().for_each(|path| found.tree(path, Need::Required, DEEPEST));
    let in_pod = layout.etcd.as_ref().filter(|etcd| etcd.unit.is_none());
    let member = in_pod.and_then(|etcd| Some(etcd.command.name()?.to_owned()));
    let (users, groups) = (wanted.disk.accounts("/etc/passwd"), wanted.disk.accounts("/etc/group"));
    let name = |table: &[(String, u32)], id| {
        table.iter().find(|it| it.1 == id).map(|it| it.0.clone()).unwrap_or_default()
    };
    let with_owner = |file: NodeFile| NodeFile {
        user: name(&users, file.uid),
        group: name(&groups, file.gid),
        ..file
    };
    NodeFiles {
        node: wanted.node.clone().or(member).unwrap_or_else(|| wanted.host.to_lowercase()),
        taken_ms: now_ms,
        files: found.files.0.into_values().map(with_owner).collect(),
        omitted: found.omitted.into_values().take(MAX_FILES).collect(),
        agent_config,
    }
}

impl Collector<'_> {
    fn kubeadm(&mut self, layout: &Layout) {
        if layout.pods.is_empty() {
            return;
        }
        // The folders come first, so that no limit keeps the authorities out.
        self.tree(&layout.pki(), Need::IfThere, 2);
        self.tree(MANIFESTS, Need::IfThere, 1);
        layout.pods.iter().for_each(|(_, command)| self.named_by(command));
        for path in self.wanted.disk.entries("/etc/kubernetes") {
            if path.ends_with(".conf") {
                self.file(&path, Need::IfThere);
            }
        }
        self.file(KUBELET_CONFIG, Need::Required);
        self.file(KUBELET_FLAGS, Need::IfThere);
        KUBELET_FILES.iter().for_each(|path| self.tree(path, Need::IfThere, 1));
    }

    fn distribution(&mut self, name: &str) {
        self.file(&server_token(name), Need::Required);
        for file in ["config.yaml", "config.yaml.d", "registries.yaml"] {
            self.tree(&format!("/etc/rancher/{name}/{file}"), Need::IfThere, 1);
        }
        self.file(NODE_PASSWORD, Need::IfThere);
        let keys = format!("/var/lib/rancher/{name}/server/cred/encryption-config.json");
        self.file(&keys, Need::Reference);
        self.unit(server_unit(name));
    }

    /// Returns the path of the agent's configuration.
    fn agent(&mut self) -> String {
        let config = self.wanted.agent_files.first().filter(|path| is_plain_path(path));
        let Some(config) = config else { return String::new() };
        if self.wanted.disk.has(config) {
            self.wanted.agent_files.iter().for_each(|path| self.file(path, Need::IfThere));
            self.unit(AGENT_UNIT);
        } else if let Ok(file) = Disk::own().read(config) {
            // Only the agent's container has it.
            self.add(NodeFile { is_for_reference: true, ..file });
        }
        config.clone()
    }

    fn unit(&mut self, name: &str) {
        let unit = Unit::find(&self.wanted.disk, name, &self.wanted.host).unwrap_or_default();
        // The agent's variables are the store's credentials.
        let is_wanted = |path: &&String| name != AGENT_UNIT || path.starts_with(OWN_UNITS);
        unit.paths.iter().filter(is_wanted).for_each(|path| self.settings(path));
    }

    fn settings(&mut self, path: &str) {
        let is_packaged = path.starts_with("/usr/") || path.starts_with("/lib/");
        self.file(path, if is_packaged { Need::Reference } else { Need::Required });
    }

    /// The files that the flags of a program name, and those that its pod mounts one by one.
    fn named_by(&mut self, command: &Command) {
        let mut logs = Vec::new();
        for (flag, value) in command.flags.iter().filter(|(_, value)| value.starts_with('/')) {
            let path = resolve("/", &command.host_path(value).to_string_lossy());
            let is_mounted = |(inside, _): &(std::path::PathBuf, _)| {
                std::path::Path::new(value).starts_with(inside)
            };
            if flag.split('-').any(|word| word == "log" || word == "pid") {
                logs.push(path);
            } else if command.image.is_empty() || command.mounts.iter().any(is_mounted) {
                let is_input = INPUTS.iter().any(|end| flag.ends_with(end));
                self.file(&path, if is_input { Need::Required } else { Need::IfThere });
                self.named_in(&path, command, DEEPEST);
            }
        }
        for (_, on_host) in &command.mounts {
            let path = resolve("/", &on_host.to_string_lossy());
            let is_machines =
                ["/etc/hosts", "/etc/resolv.conf", "/etc/localtime"].contains(&&*path);
            let is_configuration = path.starts_with("/etc/") || path.starts_with("/opt/");
            if is_configuration && !is_machines && !logs.contains(&path) {
                self.file(&path, Need::IfThere);
            }
        }
    }

    fn named_in(&mut self, path: &str, command: &Command, depth: usize) {
        let Some(Ok(document)) = self.files.content(path).map(|it| read_document(&it)) else {
            return;
        };
        let (mut nodes, mut named) = (vec![&document.root], Vec::new());
        while let Some(node) = nodes.pop() {
            nodes.extend(node.items());
            if let Node::Map(entries) = node {
                nodes.extend(entries.iter().map(|entry| &entry.value));
                named.extend(REFERENCES.iter().filter_map(|name| node.field(name).scalar()));
            }
        }
        for value in named.into_iter().filter(|_| depth > 0) {
            let next = resolve(path, &command.host_path(value).to_string_lossy());
            if !self.files.has(&next) {
                self.file(&next, Need::IfThere);
                self.named_in(&next, command, depth - 1);
            }
        }
    }

    fn tree(&mut self, path: &str, need: Need, depth: usize) {
        let entries = self.wanted.disk.entries(path);
        if entries.is_empty() || depth == 0 {
            return self.file(path, need);
        }
        // Editors keep hidden files while they work.
        for entry in entries.iter().filter(|it| !it[path.len()..].starts_with("/.")) {
            if self.omitted.len() < MAX_FILES {
                self.tree(entry, Need::IfThere, depth - 1);
            }
        }
    }

    fn file(&mut self, path: &str, need: Need) {
        let is_below = |folder: &String| std::path::Path::new(path).starts_with(folder);
        if self.files.has(path) || self.wanted.exclude.iter().any(is_below) {
            return;
        }
        match self.wanted.disk.read(path) {
            Ok(file) => self.add(NodeFile { is_for_reference: need == Need::Reference, ..file }),
            Err(error) => match error.kind() {
                NOT_A_FILE if self.is_readable_folder(path) => {}
                NOT_A_FILE => self.omit(path, "the agent may not read this folder"),
                ErrorKind::NotFound | ErrorKind::NotADirectory if need != Need::Required => {}
                ErrorKind::NotFound => self.omit(path, "the agent does not find it"),
                _ => self.omit(path, &error.to_string()),
            },
        }
    }

    /// Also true of a socket or a device.
    fn is_readable_folder(&self, path: &str) -> bool {
        let listed = self.wanted.disk.locate(path).and_then(std::fs::read_dir);
        !listed.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    }

    fn add(&mut self, file: NodeFile) {
        let text = holdfast_policies::document::read_text(&file.content);
        let text = text.map_or_else(|_| file.content.clone(), |it| secret(it.into_owned()));
        let holds = |secrets: &[Zeroizing<Vec<u8>>]| {
            let mut secrets = secrets.iter().filter(|it| it.len() >= 8);
            secrets.any(|secret| text.windows(secret.len()).any(|part| part == &secret[..]))
        };
        let is_vault_key = !file.content.is_empty() && file.content == self.wanted.key_file[..];
        let reason = match () {
            () if is_vault_key => "it is the vault's key file",
            () if holds(&self.keys) => "it holds a key of the vault",
            () if holds(&self.wanted.credentials) => "it holds the store's credentials",
            () if !is_plain_path(&file.path) => "its name cannot be stored",
            () if self.files.0.len() >= MAX_FILES => "the node has more than 1,000 files",
            () if self.bytes + file.content.len() > MAX_FILES_BYTES => "the node has over 8 MiB",
            () => {
                self.bytes += file.content.len();
                return self.files.put(file);
            }
        };
        self.omit(&file.path, reason);
        self.omitted.entry(file.path).and_modify(|it| it.is_vault_key = is_vault_key);
    }

    fn omit(&mut self, path: &str, reason: &str) {
        let printable = path.replace(char::is_control, "?").chars().take(250).collect::<String>();
        let path = resolve("/", &printable);
        if is_plain_path(&path) {
            let omitted = OmittedFile { path, reason: reason.to_owned(), is_vault_key: false };
            self.omitted.insert(omitted.path.clone(), omitted);
        }
    }
}
