//! The settings of a server of k3s or rke2: its configuration files, then the variables and flags
//! of its unit.

use holdfast_policies::document::{Node, read_document};

use super::files::{Files, is_below};
use super::layout::{KUBERNETES, Service, server_unit};
use super::unit::{Unit, is_enabled};
use crate::node::Command;

const ENCRYPTION_FILE: &str = "cred/encryption-config.json";

/// A server of k3s or rke2.
#[derive(Debug, Clone)]
pub struct Server {
    /// `k3s` or `rke2`.
    pub name: &'static str,
    /// Its unit and all its settings.
    pub service: Service,
}

impl Server {
    pub(super) fn find(files: &dyn Files, host: &str) -> Option<Server> {
        let all = ["rke2", "k3s"].into_iter().filter_map(|name| Server::read(files, name, host));
        all.max_by_key(|Server { service, .. }| {
            (files.runs_unit(&service.unit), is_enabled(files, &service.unit))
        })
    }

    fn read(files: &dyn Files, name: &'static str, host: &str) -> Option<Server> {
        let unit = Unit::find(files, server_unit(name), host).unwrap_or_default();
        let with_unit = |mut command: Command| {
            command.add_variables(&format!("{}_", name.to_uppercase()), &unit.variables);
            command.add_words(unit.words.clone());
            Command { executables: unit.executables.clone(), ..command }
        };
        let main = config_of(name, &with_unit(Command::default()));
        let mut configs = files.entries(&format!("{main}.d"));
        configs.retain(|path| matches!(path.rsplit('.').next(), Some("yaml" | "yml")));
        configs.splice(..0, files.has(&main).then_some(main));

        let mut command = Command::default();
        for content in configs.iter().filter_map(|path| files.content(path)) {
            add_settings(&mut command, &content);
        }
        let (command, paths) = (with_unit(command), [unit.paths.clone(), configs].concat());
        let server =
            Server { name, service: Service::new(server_unit(name).to_owned(), command, paths) };
        (!unit.paths.is_empty() || files.has(&server.path("token"))).then_some(server)
    }

    fn data_dir(&self) -> String {
        let named = ["data-dir", "d"].iter().find_map(|flag| self.service.command.file(flag));
        named.unwrap_or_else(|| format!("/var/lib/rancher/{}", self.name))
    }

    /// A path below `server` in its data directory.
    pub fn path(&self, below: &str) -> String {
        format!("{}/server/{below}", self.data_dir())
    }

    /// A path below `agent` there.
    pub(crate) fn agent_path(&self, below: &str) -> String {
        format!("{}/agent/{below}", self.data_dir())
    }

    /// The folders that belong to one cluster, and that it makes again from that cluster's data.
    pub(crate) fn own_folders(&self) -> [String; 3] {
        ["db", "tls", "cred"].map(|name| self.path(name))
    }

    pub(crate) fn owns(&self, path: &str) -> bool {
        is_below(path, &self.own_folders())
    }

    /// Whether a file in those folders is one that it makes itself.
    pub(crate) fn makes(&self, path: &str) -> bool {
        let starts = ["etcd/", "client-", "serv", "request-header-", "kube-"];
        starts.iter().any(|start| path.starts_with(&self.path(&format!("tls/{start}"))))
            || path.starts_with(&self.path("cred/")) && path.ends_with(".kubeconfig")
            || path == self.path(ENCRYPTION_FILE)
    }

    /// Whether it writes this manifest or this setting of kubelet at each start.
    pub(super) fn writes(&self, path: &str) -> bool {
        let name = path.rsplit('/').next().unwrap_or(path);
        let pods = KUBERNETES.iter().chain(&["etcd", "cloud-controller-manager", "kube-proxy"]);
        let is_pod = |pod: &&str| name.strip_suffix(".yaml") == Some(pod);
        let of_kubelet = [&format!("00-{}-defaults.conf", self.name), "10-cli-config.conf"];
        self.name == "rke2" && pods.into_iter().any(is_pod)
            || of_kubelet.contains(&name)
            || name == "20-cli-config-dir"
    }

    /// The operator's files for containerd and kubelet.
    pub(super) fn templates(&self, files: &dyn Files) -> Vec<String> {
        let mut all = files.entries(&self.agent_path("etc/containerd"));
        all.retain(|path| path.ends_with(".tmpl") || path.ends_with(".toml.d"));
        all.extend(files.entries(&self.agent_path("etc/kubelet.conf.d")));
        all.retain(|path| !self.writes(path));
        all
    }

    /// The main file of its configuration. It also reads the folder with `.d` after that name.
    pub(crate) fn config(&self) -> String {
        config_of(self.name, &self.service.command)
    }

    /// The administrator's kubeconfig, which it writes at each start.
    pub(crate) fn kubeconfig(&self) -> String {
        let flags = ["write-kubeconfig", "o", "kubeconfig-output"];
        let named = flags.iter().find_map(|flag| self.service.command.file(flag));
        named.unwrap_or_else(|| format!("/etc/rancher/{0}/{0}.yaml", self.name))
    }

    /// The port at which other servers join.
    pub(crate) fn join_port(&self) -> &str {
        let flag = |name| self.service.command.flag(name);
        let default = if self.name == "rke2" { "9345" } else { "6443" };
        flag("supervisor-port").or_else(|| flag("https-listen-port")).unwrap_or(default)
    }

    /// Whether a setting such as `disable-etcd` is on.
    pub(crate) fn has(&self, switch: &str) -> bool {
        self.service.command.flags.get(switch).is_some_and(|value| value != "false")
    }

    /// The operator's own EncryptionConfiguration. Unlike the distribution's, it is not in etcd.
    pub(crate) fn own_encryption_file(&self) -> Option<String> {
        let flags = ["kube-apiserver-arg.encryption-provider-config", "encryption-provider-config"];
        let named = flags.iter().find_map(|flag| self.service.command.file(flag));
        named.filter(|path| !self.makes(path))
    }

    pub(super) fn encryption_file(&self) -> String {
        self.own_encryption_file().unwrap_or_else(|| self.path(ENCRYPTION_FILE))
    }

    /// What keeps its data, if that is not its embedded etcd.
    pub fn other_datastore(&self, files: &dyn Files) -> Option<&'static str> {
        match self.service.command.flag("datastore-endpoint") {
            Some(endpoint) if endpoint.starts_with("http") => Some("an external etcd"),
            Some(_) => Some("an SQL database, which is no etcd"),
            None if files.has(&self.path("db/etcd/member/snap/db")) => None,
            None => files.has(&self.path("db/state.db")).then_some("SQLite, which is no etcd"),
        }
    }
}

fn config_of(name: &str, command: &Command) -> String {
    let named = ["config", "c", "config-file"].iter().find_map(|flag| command.file(flag));
    named.unwrap_or_else(|| format!("/etc/rancher/{name}/config.yaml"))
}

/// A later file replaces a list, unless its key ends in `+`.
fn add_settings(command: &mut Command, content: &[u8]) {
    let Ok(document) = read_document(content) else { return };
    let Node::Map(entries) = &document.root else { return };
    for entry in entries {
        command.flags.retain(|flag, _| flag.split('.').next() != Some(&entry.key));
        if let Node::Bool(is_on) = entry.value {
            command.set(&entry.key, &is_on.to_string());
        }
        for value in entry.value.items().iter().chain([&entry.value]).filter_map(Node::scalar) {
            command.set(entry.key.trim_end_matches('+'), value);
        }
    }
}
