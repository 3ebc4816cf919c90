//! Works out the files that this node must have, in memory.
//!
//! On a machine that has its control plane, its own files count, and the vault adds what is
//! missing. On a new one the vault's replace what packages have installed. They are always the
//! newest ones, so that all nodes agree; only encryption keys are taken from older versions.

use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};

use holdfast_vault::chain::Chain;
use holdfast_vault::proto::NodeFiles;

use super::contents::Contents;
use super::probe::host_and_port;
use super::settings::{self, replace_word};
use super::{RecoverError, failed};
use crate::node::control_plane::certificate::Certificate;
use crate::node::control_plane::coverage::{find_keys, keys_of};
use crate::node::control_plane::encrypted::{Example, ids_of};
use crate::node::control_plane::files::{Disk, FileSet, Files, Planned};
use crate::node::control_plane::layout::{
    KUBELET_FILES, KUBELET_FLAGS, Layout, MANIFESTS, server_token,
};
use crate::support::origin::Origin;
use holdfast_kube::encryption::{Key, keys_in};
use holdfast_kube::providers::{Providers, completed};

/// Who this machine is.
#[derive(Debug, Clone)]
pub struct Identity {
    /// Its host name.
    pub host: String,
    /// The node that it is to be; `None`: its files or its host name tell.
    pub name: Option<String>,
    /// Its address; `None`: the old one if it has that, else that of its default route.
    pub address: Option<IpAddr>,
}

/// The node as it is to be.
#[derive(Debug, Clone)]
pub struct Prepared {
    /// The disk, and what is to be written.
    pub files: Planned,
    /// The links to be made, and their targets.
    pub links: Vec<(String, String)>,
    /// The host name.
    pub host: String,
    /// The node's name.
    pub name: String,
    /// What it is recovered from.
    pub origin: Origin,
    /// The vault's files that were used.
    pub stored: Option<NodeFiles>,
    /// Whether the machine has a control plane of its own.
    pub is_installed: bool,
    /// Whether the files were those of a node with another name.
    pub is_renamed: bool,
    /// The addresses that it no longer has.
    pub old_addresses: Vec<IpAddr>,
    /// What the operator should know.
    pub warnings: Vec<String>,
    /// The warning among them that the node gets no agent.
    pub no_backups: Option<String>,
}

/// Whether an interface of this machine has the address.
pub(super) fn is_local(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// The addresses of a host name or an address.
pub(super) fn addresses(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|it| it.ip()).collect()
}

/// The address from which this machine would send to another. Nothing is sent.
pub(super) fn route_to(other: IpAddr) -> Result<IpAddr, RecoverError> {
    let any: IpAddr = if other.is_ipv4() { [0_u8; 4].into() } else { [0_u8; 16].into() };
    let socket =
        UdpSocket::bind((any, 0)).and_then(|it| it.connect((other, 9)).and(it.local_addr()));
    let unknown =
        |_| RecoverError::Unfit("cannot tell this machine's address: give --address".into());
    socket.map(|it| it.ip()).map_err(unknown)
}

/// The addresses at which others reach a node's etcd and API server.
pub(super) fn advertised(layout: &Layout) -> Vec<IpAddr> {
    let etcd = layout.etcd.iter().map(|etcd| &etcd.command);
    let urls = etcd.flat_map(|it| [it.peer_urls(), it.client_urls()].concat());
    let api = layout.api_server().and_then(|it| Some(it.flag("advertise-address")?.to_owned()));
    let hosts = api.into_iter().chain(urls.filter_map(|url| Some(host_and_port(&url)?.0)));
    let mut found: Vec<IpAddr> = hosts.filter_map(|host| host.parse().ok()).collect();
    found.retain(|it| !it.is_loopback() && !it.is_unspecified());
    found.dedup();
    found
}

fn layout_of(node: &NodeFiles) -> Layout {
    Layout::find(&FileSet::of(node), &node.node)
}

/// The stored files of this node, or else of one that can serve as a pattern.
fn choose<'n>(all: &'n [NodeFiles], name: &str, is_named: bool) -> Option<&'n NodeFiles> {
    let short = |name: &str| name.split('.').next().unwrap_or(name).to_lowercase();
    let has_address = |node: &&NodeFiles| {
        let (layout, flags) = (layout_of(node), FileSet::of(node).text(KUBELET_FLAGS));
        // Unless it is told a name, kubelet takes the host's.
        let keeps_name = flags.is_none_or(|it| it.contains("--hostname-override"));
        !is_named && keeps_name && advertised(&layout).into_iter().any(is_local)
    };
    let is_pattern = |node: &&NodeFiles| {
        let layout = layout_of(node);
        layout.distribution.is_some() || layout.etcd.is_some_and(|etcd| etcd.unit.is_none())
    };
    let nodes = || all.iter().rev();
    let own = nodes().find(|node| node.node == name);
    let similar = || nodes().find(|node| short(&node.node) == short(name));
    own.or_else(similar).or_else(|| nodes().find(has_address)).or_else(|| nodes().find(is_pattern))
}

impl Prepared {
    /// Combines the disk with the vault's files. `is_new`: an interrupted run has found no control
    /// plane here.
    pub(super) fn new(
        disk: Disk,
        identity: &Identity,
        all: &[NodeFiles],
        is_new: bool,
    ) -> Result<Prepared, RecoverError> {
        let host = identity.host.clone();
        let own = Layout::find(&disk, &host);
        // A packaged etcd that nobody has configured listens on localhost.
        let is_configured = |etcd: &crate::node::control_plane::layout::Etcd| {
            etcd.command.peer_urls() != ["http://localhost:2380"] || all.is_empty()
        };
        let is_installed = !is_new
            && (own.etcd.as_ref().is_some_and(is_configured)
                || disk.has(&format!("{}/ca.key", own.pki()))
                || own.distribution.is_some_and(|it| disk.has(&server_token(it))));
        let in_pod = own.etcd.as_ref().filter(|etcd| etcd.unit.is_none());
        let member = in_pod.and_then(|etcd| Some(etcd.command.name()?.to_owned()));
        let given = identity.name.clone().or(member);
        let name = given.clone().unwrap_or_else(|| host.to_lowercase());
        let stored = choose(all, &name, given.is_some()).cloned();
        let mut node = Prepared {
            files: Planned { disk, writes: FileSet::default() },
            links: Vec::new(),
            host,
            name,
            stored,
            is_installed,
            is_renamed: false,
            old_addresses: Vec::new(),
            warnings: Vec::new(),
            no_backups: None,
            origin: Origin::Vault,
        };
        node.add_stored(is_new)?;
        node.adapt(identity)?;
        Ok(node)
    }

    /// How the node will run.
    pub fn layout(&self) -> Layout {
        Layout::find(&self.files, &self.host)
    }

    fn add_stored(&mut self, is_interrupted: bool) -> Result<(), RecoverError> {
        let Some(stored) = &self.stored else { return Ok(()) };
        let (files, layout) = (FileSet::of(stored), layout_of(stored));
        let etcd_ca = layout.etcd.as_ref().and_then(|etcd| etcd.client_files(&files));
        for path in
            [format!("{}/ca.crt", layout.pki())].into_iter().chain(etcd_ca.map(|[ca, ..]| ca))
        {
            let keys = |files: &dyn Files| {
                let all = Certificate::all_in(&files.content(&path).unwrap_or_default());
                Vec::from_iter(all.into_iter().map(|it| it.public_key))
            };
            let (theirs, ours) = (keys(&files), keys(&self.files.disk));
            let is_known = !is_interrupted && !theirs.is_empty() && !ours.is_empty();
            if is_known && !ours.iter().any(|it| theirs.contains(it)) {
                return Err(RecoverError::Unfit(format!(
                    "{path} is not the CA that the vault has for {}, so this \
                     vault belongs to another cluster. Check --from and --cluster; if this \
                     machine's cluster is of no use, stop it and move its files away",
                    stored.node
                )));
            }
        }
        for file in stored.files.iter().filter(|file| !file.is_for_reference) {
            // A file that a crash has left empty is as good as none.
            let is_there = self.files.disk.content(&file.path).is_some_and(|it| !it.is_empty());
            if !self.is_installed || !is_there {
                self.files.put(file.clone());
            }
        }
        Ok(())
    }

    /// The files that name the node's address.
    fn with_address(&self, layout: &Layout) -> Vec<String> {
        let kubelet = KUBELET_FILES.iter().chain([&KUBELET_FLAGS]).map(|it| (*it).to_owned());
        let kubelet = kubelet.flat_map(|path| [self.files.entries(&path), vec![path]].concat());
        let etcd = layout.etcd.iter().flat_map(|etcd| etcd.paths.clone());
        let agent = self.stored.iter().map(|stored| stored.agent_config.clone());
        self.files.entries(MANIFESTS).into_iter().chain(kubelet).chain(etcd).chain(agent).collect()
    }

    /// Puts this machine's address and name in the place of the old ones.
    fn adapt(&mut self, identity: &Identity) -> Result<(), RecoverError> {
        if let Some(address) = identity.address.filter(|it| !is_local(*it)) {
            return Err(RecoverError::Unfit(format!("{address} is no address of this machine")));
        }
        let layout = self.layout();
        let is_old = |it: &IpAddr| identity.address.map_or(!is_local(*it), |new| new != *it);
        for old in advertised(&layout).into_iter().filter(is_old) {
            let new = identity.address.map_or_else(|| route_to(old), Ok)?;
            if new.is_ipv4() != old.is_ipv4() {
                return Err(RecoverError::Unfit(format!("{new} cannot take the place of {old}")));
            }
            for path in self.with_address(&layout) {
                self.replace_in(&path, &old.to_string(), &new.to_string());
            }
            self.old_addresses.push(old);
        }
        let Some(etcd) = &layout.etcd else { return Ok(()) };
        let old = etcd.command.name().unwrap_or_default().to_owned();
        let flags = self.files.text(KUBELET_FLAGS).unwrap_or_default();
        let keeps_name = etcd.unit.is_some() || flags.contains(&format!("override={old}"));
        let is_own = self.is_installed
            || self.stored.as_ref().is_some_and(|it| {
                advertised(&layout_of(it)).into_iter().any(is_local) || etcd.unit.is_some()
            });
        if identity.name.is_none() && keeps_name && is_own {
            self.name = old;
        } else if etcd.unit.is_none() {
            self.is_renamed = old != self.name;
            settings::set(&mut self.files, &self.host, ("name", &self.name))?;
            self.replace_in(KUBELET_FLAGS, &old, &self.name.clone());
            let is_host =
                self.name == self.host.to_lowercase() || self.is_installed && !self.is_renamed;
            if !is_host && !flags.contains("--hostname-override") {
                let start = "KUBELET_KUBEADM_ARGS=\"";
                let named = format!("{start}--hostname-override={} ", self.name);
                self.files.rewrite(KUBELET_FLAGS, flags.replacen(start, &named, 1));
            }
        } else {
            self.name = old;
        }
        Ok(())
    }

    fn replace_in(&mut self, path: &str, old: &str, new: &str) {
        if let Some(text) = self.files.text(path) {
            let changed = replace_word(&text, old, new);
            if changed != *text {
                self.files.rewrite(path, changed);
            }
        }
    }

    /// The API server's keys on this node.
    pub(super) fn keys(&self) -> Vec<Key> {
        let content = self.layout().encryption_file().and_then(|path| self.files.content(&path));
        content.map(|it| keys_in(&it)).unwrap_or_default()
    }

    /// Adds the keys that the vault's state needs, and those with which `others` write. Returns the
    /// ids of the needed ones that no file has.
    pub(super) async fn add_keys(
        &mut self,
        chain: &Chain,
        contents: &Contents,
        others: &[NodeFiles],
    ) -> Result<Vec<String>, RecoverError> {
        let (layout, own) = (self.layout(), self.keys());
        if layout.api_server().is_none() {
            return Ok(Vec::new());
        }
        let opens = |key: &Key, it: &&Example| it.opens_with(key);
        let is_closed = |it: &&Example| it.id.is_some() && !own.iter().any(|key| opens(key, it));
        let mut closed = Vec::from_iter(contents.examples.iter().filter(is_closed));
        let path = layout.encryption_file();
        let Some((content, path)) = path.as_ref().and_then(|it| self.files.content(it)).zip(path)
        else {
            return Ok(ids_of(closed));
        };
        if let Some(fault) = Providers::of(&content).fault() {
            self.warnings
                .push(format!("the API server will not start until {path} is corrected: {fault}"));
        }
        let mut more = find_keys(chain, &mut closed, opens).await.map_err(failed)?;
        for key in others.iter().flat_map(keys_of).filter(|key| key.is_first) {
            if !own.contains(&key) && !more.contains(&key) {
                more.push(key);
            }
        }
        let values = contents.examples.iter().map(|it| (&*it.folder, &*it.key, &*it.value));
        let Some(text) = completed(&content, &mut more, values) else { return Ok(ids_of(closed)) };
        let providers = Providers::of(text.as_bytes());
        closed.extend(contents.examples.iter().filter(|it| {
            providers.to_add(&it.folder, &it.key, &it.value).is_some_and(|key| key.plugin.is_some())
        }));
        let open = contents.examples.iter().filter(|it| closed.iter().all(|own| own.id != it.id));
        let lacking = BTreeSet::from_iter(
            open.filter_map(|it| providers.lacking(&it.folder, &it.key, &it.value)),
        );
        self.warnings.extend(
            lacking.iter().map(|it| {
                format!("the API server will not read all objects until {path} lists {it}")
            }),
        );
        if !more.is_empty() {
            self.files.rewrite(&path, text.as_bytes());
            let ids = BTreeSet::from_iter(more.iter().map(|key| key.id.as_str()));
            let ids = Vec::from_iter(ids).join(", ");
            self.warnings.push(format!(
                "{path} gets older keys or providers for reading: {ids}. Remove them only after \
                 every object that needs them was written again"
            ));
        }
        Ok(ids_of(closed))
    }
}
