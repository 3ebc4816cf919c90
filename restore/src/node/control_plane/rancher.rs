//! The settings of a server of k3s or rke2: its configuration files, then the variables and flags
//! of its unit.

use holdfast_policies::document::{Node, read_document};

use super::files::Files;
use super::layout::{Service, server_unit};
use super::unit::{Unit, is_enabled};
use crate::node::Command;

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
        let started = with_unit(Command::default());
        let named = ["config", "c", "config-file"].iter().find_map(|flag| started.file(flag));
        let main = named.unwrap_or_else(|| format!("/etc/rancher/{name}/config.yaml"));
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

    /// A path below `server` in its data directory.
    pub fn path(&self, below: &str) -> String {
        let named = ["data-dir", "d"].iter().find_map(|flag| self.service.command.file(flag));
        let top = named.unwrap_or_else(|| format!("/var/lib/rancher/{}", self.name));
        format!("{top}/server/{below}")
    }

    /// The operator's own EncryptionConfiguration. Unlike the distribution's, it is not in etcd.
    pub(crate) fn own_encryption_file(&self) -> Option<String> {
        let flags = ["kube-apiserver-arg.encryption-provider-config", "encryption-provider-config"];
        flags.iter().find_map(|flag| self.service.command.file(flag))
    }

    pub(super) fn encryption_file(&self) -> String {
        self.own_encryption_file().unwrap_or_else(|| self.path("cred/encryption-config.json"))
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

/// A later file replaces a list, unless its key ends in `+`.
fn add_settings(command: &mut Command, content: &[u8]) {
    let Ok(document) = read_document(content) else { return };
    let Node::Map(entries) = &document.root else { return };
    for entry in entries {
        command.flags.retain(|flag, _| flag.split('.').next() != Some(&entry.key));
        for value in entry.value.items().iter().chain([&entry.value]).filter_map(Node::scalar) {
            command.set(entry.key.trim_end_matches('+'), value);
        }
    }
}
