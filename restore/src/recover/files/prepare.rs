//! Works out the files that this node must have, in memory: it chooses a stored node, and gives its
//! files this machine's address and name, and the keys that the data needs.
//!
//! The operator must handle two aescbc secrets under one name, and `identity` with a custom
//! `--etcd-prefix`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::chain::Chain;
use holdfast_vault::proto::NodeFiles;

use super::journal::Journal;
use crate::node::control_plane::coverage::{find_keys, keys_of};
use crate::node::control_plane::encrypted::{Example, ids_of};
use crate::node::control_plane::files::{Disk, Files, Planned};
use crate::node::control_plane::layout::{KUBELET_FLAGS, Layout, host_of, manifests_in};
use crate::recover::contents::Contents;
use crate::recover::machine::addresses::{Addresses, is_local, route_to};
use crate::recover::machine::settings::{self, replace_word};
use crate::recover::{RecoverError, failed};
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
    /// The name of its Node; without Kubernetes, that of its member.
    pub name: String,
    /// What it is recovered from.
    pub origin: Origin,
    /// The vault's files that were used.
    pub stored: Option<NodeFiles>,
    /// Whether the machine has a control plane of its own.
    pub is_installed: bool,
    /// The time as of which the vault's files replace the machine's, if the operator has chosen
    /// one.
    pub files_at_ms: Option<i64>,
    /// Whether the files were those of a node with another name.
    pub is_renamed: bool,
    /// The addresses that it no longer has.
    pub old_addresses: Vec<IpAddr>,
    /// What was found while its files were worked out.
    pub(crate) caveats: Vec<Caveat>,
}

/// Whether a stored node or its host has this name, with any domain.
pub(crate) fn is_called(node: &NodeFiles, name: &str) -> bool {
    let short = |name: &str| name.split('.').next().unwrap_or(name).to_lowercase();
    [&*node.node, host_of(node)].into_iter().any(|own| short(own) == short(name))
}

fn has_local_address(node: &NodeFiles) -> bool {
    Addresses::of_stored(node).all().into_iter().any(is_local)
}

/// kubelet's `--hostname-override`.
fn name_override(layout: &Layout) -> Option<&str> {
    layout.kubelet.as_ref()?.command.flag("hostname-override")
}

/// Whether the files of this layout can be adapted for any other node of its cluster.
pub(crate) fn is_pattern(layout: &Layout) -> bool {
    layout.distribution.is_some() || layout.is_stacked()
}

/// The stored files of this machine, or else those of a node that can serve as a pattern.
pub(crate) fn choose<'n>(
    all: &'n [NodeFiles],
    disk: &Disk,
    identity: &Identity,
) -> Option<&'n NodeFiles> {
    let in_pod = Layout::find(disk, &identity.host).etcd.filter(|etcd| etcd.unit.is_none());
    let given = identity.name.as_deref().or(in_pod.as_ref().and_then(|etcd| etcd.command.name()));
    let name = given.map_or_else(|| identity.host.to_lowercase(), str::to_owned);
    let tests: [&dyn Fn(&NodeFiles) -> bool; 5] = [
        &|node| node.node == name,
        &|node| is_called(node, &name),
        &|node| Layout::of(node).member_name() == Some(&name),
        &|node| given.is_none() && has_local_address(node),
        &|node| is_pattern(&Layout::of(node)),
    ];
    tests.iter().find_map(|test| all.iter().rfind(|node| test(node)))
}

impl Prepared {
    /// Combines the disk with a node's stored files. It asks nothing but `disk`. `unfinished` is
    /// the journal of a run that was interrupted.
    pub(crate) fn combine(
        disk: Disk,
        host: &str,
        stored: Option<NodeFiles>,
        files_at_ms: Option<i64>,
        unfinished: Option<&Journal>,
    ) -> Prepared {
        let mut node = Prepared {
            files: Planned::on(disk),
            links: Vec::new(),
            host: host.to_owned(),
            name: host.to_lowercase(),
            stored,
            is_installed: false,
            files_at_ms,
            is_renamed: false,
            old_addresses: Vec::new(),
            caveats: Vec::new(),
            origin: Origin::Vault,
        };
        node.add_stored(unfinished);
        node
    }

    /// Adds a caveat for each text.
    pub(crate) fn note(&mut self, kind: Kind, texts: impl IntoIterator<Item = String>) {
        self.caveats.extend(texts.into_iter().map(|text| Caveat::new(kind, text)));
    }

    /// How the node will run.
    pub fn layout(&self) -> Layout {
        Layout::find(&self.files, &self.host)
    }

    /// How it runs before the recovery.
    pub(crate) fn present_layout(&self) -> Layout {
        Layout::find(&self.files.disk, &self.host)
    }

    /// Whether it is an API server whose etcd runs on other machines.
    pub fn is_memberless(&self) -> bool {
        let layout = self.layout();
        let had_member = self.stored.iter().any(|stored| Layout::of(stored).etcd.is_some())
            || self.files.has(&format!("{}/etcd/peer.crt", layout.pki()));
        let is_external =
            layout.etcd_of_api_server().is_some_and(|(urls, _)| urls != ["https://127.0.0.1:2379"]);
        layout.etcd.is_none() && !had_member && is_external
    }

    /// The files that name the node's address.
    fn with_address(&self, layout: &Layout) -> Vec<String> {
        let services = layout.services().into_iter().chain(layout.balancers.clone());
        let settings = services
            .flat_map(|service| service.paths.into_iter().chain(service.command.file("config")));
        let mounted = layout
            .pods
            .iter()
            .flat_map(|(_, command)| &command.mounts)
            .filter_map(|(_, source)| source.to_str());
        let mounted = mounted
            .filter(|path| {
                ["/keepalived.conf", "/haproxy.cfg"].iter().any(|name| path.ends_with(name))
            })
            .map(str::to_owned);
        let agent = self.stored.iter().map(|stored| stored.agent_config.clone());
        manifests_in(&self.files, &layout.manifests, layout.server.as_ref())
            .into_iter()
            .chain(settings)
            .chain(agent)
            .chain(mounted)
            .collect()
    }

    /// Puts this machine's address and name in the place of the old ones.
    pub(crate) fn adapt(mut self, identity: &Identity) -> Result<Prepared, RecoverError> {
        if let Some(address) = identity.address.filter(|it| !is_local(*it)) {
            return Err(RecoverError::Unfit(format!("{address} is no address of this machine")));
        }
        let layout = self.layout();
        let own = Addresses::of(&self.files, &layout);
        let given = |old: &IpAddr| identity.address.filter(|new| new.is_ipv4() == old.is_ipv4());
        if let Some((new, old)) = identity.address.zip(own.all().first())
            && own.all().iter().all(|old| given(old).is_none())
        {
            return Err(RecoverError::Unfit(format!("{new} cannot take the place of {old}")));
        }
        let is_absent = |old: &IpAddr| given(old).map_or(!is_local(*old), |new| new != *old);
        // The machine's own files may have the new address already, beside stored ones with the
        // old.
        let (lost, stored) = (own.lost(is_absent), self.stored.as_ref().map(Addresses::of_stored));
        let stale = stored.unwrap_or_default().lost(is_absent);
        for old in own.all().into_iter().filter(|old| lost.contains(old) || stale.contains(old)) {
            let new = given(&old).map_or_else(|| route_to(old), Ok)?;
            for path in self.with_address(&layout) {
                if lost.contains(&old) || self.files.writes.has(&path) {
                    self.replace_in(&path, &old.to_string(), &new.to_string());
                }
            }
            self.old_addresses.push(old);
        }
        let provider_id = layout
            .kubelet
            .as_ref()
            .and_then(|kubelet| kubelet.setting(&self.files, "provider-id", "providerID"));
        self.note(
            Kind::NodeUnfinished,
            provider_id.filter(|_| !self.is_installed).map(|id| {
                format!(
                    "kubelet keeps the provider id {id}; correct it if that is the lost machine's"
                )
            }),
        );
        match layout.api_server() {
            Some(_) => self.adapt_names(identity, &layout)?,
            None => {
                self.name = layout
                    .member_name()
                    .or(identity.name.as_deref())
                    .unwrap_or(&self.name)
                    .to_owned();
            }
        }
        Ok(self)
    }

    /// Names the Node. Its member keeps its own name, unless kubeadm has named it after the Node.
    fn adapt_names(&mut self, identity: &Identity, layout: &Layout) -> Result<(), RecoverError> {
        let (host, told) = (self.host.to_lowercase(), name_override(layout));
        let stored =
            self.stored.as_ref().filter(|_| !self.is_installed || self.present_layout().is_empty());
        let old = told.or(stored.map(host_of)).unwrap_or(&host).to_lowercase();
        let is_own = stored.is_none_or(|node| is_called(node, &host) || has_local_address(node));
        self.name = match identity.name.as_deref() {
            Some(name) if layout.member_name() == Some(name) => old.clone(),
            Some(name) => name.to_owned(),
            None if is_own && told.is_some() => old.clone(),
            None => host.clone(),
        };
        self.is_renamed = old != self.name;
        if self.is_renamed && layout.is_stacked() && (!is_own || layout.member_name() == Some(&old))
        {
            settings::set(&mut self.files, &self.host, ("name", &self.name))?;
        }
        let flag = format!("--hostname-override={}", self.name);
        if let Some(told) = told.filter(|_| self.is_renamed) {
            for path in layout.kubelet.iter().flat_map(|kubelet| &kubelet.paths) {
                self.replace_in(path, &format!("--hostname-override={told}"), &flag);
            }
        } else if told.is_none() && self.name != host {
            let (flags, start) =
                (self.files.text(KUBELET_FLAGS).unwrap_or_default(), "KUBELET_KUBEADM_ARGS=\"");
            self.files.rewrite(KUBELET_FLAGS, flags.replacen(start, &format!("{start}{flag} "), 1));
        }
        if !name_override(&self.layout()).unwrap_or(&host).eq_ignore_ascii_case(&self.name) {
            return Err(RecoverError::Unfit(format!(
                "cannot tell how to give kubelet {flag}: give this machine the host name {old}"
            )));
        }
        Ok(())
    }

    /// Even the first member gets the state `existing`: if it loses its data again, it then stops,
    /// and does not begin an empty cluster.
    pub(crate) fn set_cluster(&mut self, initial_cluster: &str) -> Result<(), RecoverError> {
        settings::set(&mut self.files, &self.host, ("initial-cluster", initial_cluster))?;
        settings::set(&mut self.files, &self.host, ("initial-cluster-state", "existing"))
    }

    pub(crate) fn replace_in(&mut self, path: &str, old: &str, new: &str) {
        if let Some(text) = self.files.text(path) {
            let changed = replace_word(&text, old, new);
            if changed != *text {
                self.files.rewrite(path, changed);
            }
        }
    }

    /// The API server's keys on this node.
    pub(crate) fn keys(&self) -> Vec<Key> {
        let content = self.layout().encryption_file().and_then(|path| self.files.content(&path));
        content.map(|it| keys_in(&it)).unwrap_or_default()
    }

    /// Adds the keys that the vault's state needs, and those with which `others` write. A key that
    /// no file has is a caveat, or an error if it `must_have_all`.
    pub(crate) async fn add_keys(
        &mut self,
        chain: &Chain,
        contents: &Contents,
        others: &[NodeFiles],
        must_have_all: bool,
    ) -> Result<(), RecoverError> {
        let missing = self.add_stored_keys(chain, contents, others).await?.join(", ");
        if missing.is_empty() {
            return Ok(());
        }
        let file = self.layout().encryption_file();
        let file =
            file.unwrap_or_else(|| "an --encryption-provider-config of the API server".into());
        let text = format!(
            "the {}'s data has values that were encrypted with {missing}, and {} that key in a \
             form that `recover` can add; add it to {file}",
            self.origin,
            self.origin.nobody_has()
        );
        if must_have_all {
            return Err(RecoverError::Unfit(format!("{text}, or give --accept-missing-keys")));
        }
        self.note(Kind::ApiKeyMissing, [text]);
        Ok(())
    }

    /// Whether the API server's keys are the operator's. k3s and rke2 keep their own in etcd.
    pub(crate) fn has_own_keys(&self) -> bool {
        let layout = self.layout();
        layout.api_server().is_some()
            || layout.server.is_some_and(|server| server.own_encryption_file().is_some())
    }

    /// Returns the ids of the needed keys that no file has.
    async fn add_stored_keys(
        &mut self,
        chain: &Chain,
        contents: &Contents,
        others: &[NodeFiles],
    ) -> Result<Vec<String>, RecoverError> {
        let (layout, own) = (self.layout(), self.keys());
        if !self.has_own_keys() {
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
        self.note(
            Kind::NodeUnfinished,
            lacking.iter().map(|it| {
                format!("the API server will not read all objects until {path} lists {it}")
            }),
        );
        if !more.is_empty() {
            self.files.rewrite(&path, text.as_bytes());
            let ids = BTreeSet::from_iter(more.iter().map(|key| key.id.as_str()));
            let ids = Vec::from_iter(ids).join(", ");
            self.note(Kind::NodeFiles, [format!("{path} gets older keys or providers for reading: {ids}. Remove them only after \
                 every object that needs them was written again")]);
        }
        Ok(ids_of(closed))
    }
}
