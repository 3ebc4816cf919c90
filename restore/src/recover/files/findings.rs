//! What may keep a node from running, and what that means for `status` and for `recover`.

use std::collections::BTreeSet;

use holdfast_kube::providers::Providers;
use holdfast_policies::outcome::Kind;
use holdfast_vault::proto::{NodeFiles, OmittedFile};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::prepare::Prepared;
use crate::node::control_plane::certificate::in_file;
use crate::node::control_plane::collect::exclusions;
use crate::node::control_plane::exclude;
use crate::node::control_plane::files::{FileSet, Files};
use crate::node::control_plane::layout::{Etcd, Layout, is_of_old_agent, omitted_files};
use crate::node::control_plane::needs::{Need, Needs};
use crate::node::control_plane::unit::{OWN_UNITS, Unit};
use crate::recover::machine::probe::host_and_port;
use crate::support::text;

/// kubespray keeps the certificates here, and installs kubelet without a package.
const KUBESPRAY_PKI: &str = "/etc/kubernetes/ssl";

/// A finding about a node.
#[derive(Debug, PartialEq)]
pub(crate) enum Finding {
    /// The agent could not store a file.
    Omitted(OmittedFile),
    /// An agent of release d1d8821 has stored the files.
    OldAgent,
    /// The operator has left a file out.
    Excluded(String),
    /// A program needs a file that will not be there.
    Missing(String, Need, Absence),
    /// A setting or a certificate is wrong; with what to do.
    Fault(String),
    /// The same, but a file that the operator has left out may correct it.
    PossibleFault(String),
    /// A file has a mistake that a running program does not notice.
    Invalid(String, String),
    /// The API server also uses another etcd.
    SecondEtcd,
    /// A pod needs this AppArmor profile.
    AppArmor(String),
    /// This script or shell starts etcd.
    Wrapper(String),
    /// The API server calls these URLs, at which nothing of the node's own files answers.
    Proxy(String),
    /// This machine cannot run the node.
    Machine(String),
    /// This machine cannot run k3s or rke2 yet.
    Prerequisite(String),
    /// Something on this machine that the operator should check.
    Doubt(Kind, String),
}

/// Why a file is missing.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    Unexplained,
    /// [`Finding::Omitted`] says why.
    Omitted,
    Excluded,
    ExternalCa,
}

/// What a finding means for the promise that the vault alone is enough.
pub(crate) enum ForStatus {
    Nothing,
    /// The operator keeps it elsewhere. That is no alarm.
    NotCovered,
    Missing,
}

/// What a finding means for a recovery.
#[derive(PartialEq, Eq)]
pub(crate) enum ForRecover {
    Nothing,
    Caveat(Kind),
    /// A note beside printed steps, and a refusal to carry them out.
    Unfinishable,
    Refusal,
}

impl Finding {
    pub(crate) fn weight(&self) -> (ForStatus, ForRecover) {
        use {ForRecover as Recover, ForStatus as Status};
        let unchecked = Recover::Caveat(Kind::NodeUnchecked);
        match self {
            Finding::Omitted(file) if file.is_vault_key => (Status::Nothing, unchecked),
            Finding::Omitted(_) => (Status::Missing, unchecked),
            Finding::Invalid(..) => (Status::Missing, Recover::Caveat(Kind::NodeUnfit)),
            Finding::OldAgent | Finding::Wrapper(_) => (Status::NotCovered, unchecked),
            Finding::Excluded(_)
            | Finding::SecondEtcd
            | Finding::AppArmor(_)
            | Finding::Proxy(_) => (Status::NotCovered, Recover::Nothing),
            Finding::Missing(_, need, absence) => (
                match absence {
                    Absence::Unexplained => Status::Missing,
                    Absence::Omitted => Status::Nothing,
                    Absence::Excluded | Absence::ExternalCa => Status::NotCovered,
                },
                match need {
                    Need::Required => Recover::Refusal,
                    // kubeadm has asked for it already if a certificate is due.
                    Need::Signing => Recover::Nothing,
                    _ => unchecked,
                },
            ),
            Finding::Fault(_) => (Status::Missing, Recover::Refusal),
            Finding::PossibleFault(_) | Finding::Machine(_) => (Status::Nothing, Recover::Refusal),
            Finding::Prerequisite(_) => (Status::Nothing, Recover::Unfinishable),
            Finding::Doubt(kind, _) => (Status::Nothing, Recover::Caveat(*kind)),
        }
    }

    /// For `status`: what the vault lacks of the node `name`.
    pub(crate) fn lack(&self, name: &str) -> String {
        match self {
            Finding::Omitted(file) => format!("{} of {name} ({})", file.path, file.reason),
            Finding::OldAgent => {
                format!("any file that the older agent of {name} leaves out (upgrade that agent)")
            }
            Finding::Excluded(path) | Finding::Missing(path, _, Absence::Excluded) => {
                format!("your copy of {path} of {name}")
            }
            Finding::Missing(_, _, Absence::ExternalCa) => {
                "new certificates from your external CA".to_owned()
            }
            Finding::Missing(path, ..) => format!("{path} of {name}"),
            Finding::Invalid(path, fault) => format!("a valid {path} of {name} ({fault})"),
            Finding::SecondEtcd => "the second etcd in --etcd-servers-overrides".to_owned(),
            Finding::AppArmor(profile) => {
                format!("the AppArmor profile {} on {name}", profile.escape_debug())
            }
            Finding::Wrapper(program) => {
                format!("whatever {program} on {name} reads before it starts etcd")
            }
            Finding::Proxy(urls) => format!("the etcd or proxy that {name} calls at {urls}"),
            _ => format!("usable settings of {name} ({})", self.advice()),
        }
    }

    /// For `recover`.
    pub(crate) fn advice(&self) -> String {
        match self {
            Finding::Omitted(file) => format!("{} is not in the vault: {}", file.path, file.reason),
            Finding::OldAgent => OLD_AGENT.to_owned(),
            Finding::Missing(path, Need::Required, _) => {
                format!("{path} is missing: put your copy there")
            }
            Finding::Missing(path, ..) => format!("{path} is missing"),
            Finding::Invalid(path, fault) => {
                format!("the node will not start until {path} is corrected: {fault}")
            }
            Finding::Wrapper(program) => format!(
                "{program} starts etcd, and what it sets is not known: check the plan's data \
                 directory, and that etcd is installed"
            ),
            Finding::Fault(text)
            | Finding::PossibleFault(text)
            | Finding::Machine(text)
            | Finding::Prerequisite(text)
            | Finding::Doubt(_, text) => text.clone(),
            _ => format!("it needs {}", self.lack("this node")),
        }
    }

    pub(crate) fn fault(node: &Prepared, text: String) -> Finding {
        match node.stored.as_ref().is_some_and(has_excluded_settings) {
            true => Finding::PossibleFault(text),
            false => Finding::Fault(text),
        }
    }
}

const OLD_AGENT: &str = "an older agent has stored these files, without scripts and without the \
    modes of directories. Every user can enter a new directory, so check those with private keys";

/// The findings about a node's planned files, which hold on any machine.
pub(crate) fn of_files(node: &Prepared, now_ms: i64) -> Vec<Finding> {
    let (layout, mut all) = (node.layout(), Vec::new());
    if let Some(stored) = &node.stored {
        let omitted = omitted_files(stored).filter(|file| !node.files.has(&file.path));
        all.extend(omitted.cloned().map(Finding::Omitted));
        let replaces = !node.is_installed || node.files_at_ms.is_some();
        all.extend((replaces && is_of_old_agent(stored)).then_some(Finding::OldAgent));
        all.extend(stored.excluded.iter().cloned().map(Finding::Excluded));
    }
    all.extend(obstacles(node, &layout, now_ms));
    all.extend(invalid_files(node).into_iter().map(|(path, fault)| Finding::Invalid(path, fault)));
    let overrides = layout.api_server().and_then(|pod| pod.flag("etcd-servers-overrides"));
    all.extend(overrides.map(|_| Finding::SecondEtcd));
    let profiles = layout.pods.iter().filter_map(|(_, pod)| pod.apparmor_profile.clone());
    all.extend(profiles.map(Finding::AppArmor));
    let wrapped = layout.etcd.filter(|etcd| etcd.is_wrapped(&node.files));
    all.extend(wrapped.map(|etcd| Finding::Wrapper(etcd.command.program)));
    all
}

/// No stored file tells of such a file, and what it sets is not known.
pub(crate) fn has_excluded_settings(node: &NodeFiles) -> bool {
    let (files, layout) = (FileSet::of(node), Layout::of(node));
    let (named, settings) = (Needs::of(&files, &layout).paths, layout.services());
    node.excluded.iter().any(|path| {
        !named.contains_key(path) || settings.iter().any(|service| service.paths.contains(path))
    })
}

fn absence(node: &Prepared, layout: &Layout, path: &str, need: Need) -> Absence {
    // That is how kubeadm sets up a cluster with an external CA.
    let has_external_ca = layout
        .pod("kube-controller-manager")
        .is_some_and(|pod| pod.flag("cluster-signing-key-file").is_none());
    match &node.stored {
        Some(stored) if stored.omitted.iter().any(|file| file.path == path) => Absence::Omitted,
        Some(stored) if exclude::is_excluded(path, &exclusions(stored)) => Absence::Excluded,
        _ if need == Need::Signing && has_external_ca => Absence::ExternalCa,
        _ => Absence::Unexplained,
    }
}

/// Missing files, and faults of settings and certificates.
fn obstacles(node: &Prepared, layout: &Layout, now_ms: i64) -> Vec<Finding> {
    let files = &node.files;
    let mut needs = Needs::of(files, layout).paths;
    let mut faults = Vec::from_iter(
        layout.ca_files(files).iter().filter_map(|path| expired_ca(files, path, now_ms)),
    );
    needs.retain(|_, need| *need >= Need::Signing);
    if let Some(server) = &layout.server {
        let foreign = needs.keys().filter(|path| server.owns(path) && !server.makes(path));
        faults.extend(foreign.map(|path| {
            format!("{path} is in a folder that {} makes anew: keep it elsewhere", server.name)
        }));
        needs.retain(|path, _| !server.owns(path));
    }
    needs.retain(|path, _| !files.exists(path));
    if let Some(kubelet) = &layout.kubelet {
        let is_kubespray = layout.pki() == KUBESPRAY_PKI && !layout.is_stacked();
        let is_configured = ["config", "config-dir", "pod-manifest-path"]
            .iter()
            .any(|flag| kubelet.command.flag(flag).is_some());
        if is_kubespray && Unit::find(files, "kubelet", &node.host).is_none() {
            needs.insert(format!("{OWN_UNITS}/kubelet.service"), Need::Required);
        } else if kubelet.command.runs("kubelet") && !is_configured {
            faults.push("kubelet.service gives kubelet no --config: add its drop-in or its file of variables".to_owned());
        }
    }
    if let Some(etcd) = &layout.etcd {
        faults.extend(of_settings(etcd).chain(of_certificates(node, etcd, layout, now_ms)));
    }
    faults.dedup();
    let missing = needs.into_iter().map(|(path, need)| {
        let absence = absence(node, layout, &path, need);
        Finding::Missing(path, need, absence)
    });
    missing.chain(faults.into_iter().map(|text| Finding::fault(node, text))).collect()
}

/// The files with a mistake, which a running program does not notice.
pub(crate) fn invalid_files(node: &Prepared) -> Vec<(String, String)> {
    let (files, layout) = (&node.files, node.layout());
    let fault = |path: &String| {
        if Some(path) == layout.encryption_file().as_ref() {
            return Providers::of(&files.content(path)?).fault();
        }
        let text =
            files.text(path).filter(|_| matches!(path.rsplit('.').next(), Some("yaml" | "yml")))?;
        let error =
            IgnoredAny::deserialize(serde_yaml::Deserializer::from_str(&text).next()?).err()?;
        Some(format!("it is no YAML at line {}", error.location()?.line()))
    };
    Needs::of(files, &layout)
        .at_least(Need::Required)
        .filter_map(|path| Some((path.clone(), fault(path)?)))
        .chain(unreadable_files(node, &layout))
        .collect()
}

/// The files of etcd that only their owner may read, if etcd runs as another user. Any wider access
/// may come through a group or an ACL, which the vault does not know.
fn unreadable_files(node: &Prepared, layout: &Layout) -> Vec<(String, String)> {
    let Some(Etcd { unit: Some(name), user, command, .. }) = &layout.etcd else {
        return Vec::new();
    };
    let unit = Unit::find(&node.files, name, &node.host).unwrap_or_default();
    if ["", "root", "0"].contains(&&**user) || unit.may_read_all {
        return Vec::new();
    }
    let accounts = node.files.disk.accounts("/etc/passwd");
    let id = accounts.iter().find(|(name, _)| name == user).map(|(_, id)| *id);
    let fault = |path: String| {
        let file = node.files.read(&path).ok().filter(|file| file.mode & 0o044 == 0)?;
        let owner = match (user.parse().ok(), id) {
            _ if file.uid == 0 => "root".to_owned(),
            (None, _) if !file.user.is_empty() => (file.user != *user).then_some(file.user)?,
            (number, id) => (number.or(id)? != file.uid).then(|| format!("user {}", file.uid))?,
        };
        let (owner, user) = (owner.escape_debug(), user.escape_debug());
        Some((path, format!("only {owner} may read it, but etcd runs as {user}")))
    };
    let flags = command.flags.keys().filter(|flag| flag.ends_with("-file"));
    let paths = BTreeSet::from_iter(flags.filter_map(|flag| command.file(flag)));
    paths.into_iter().filter_map(fault).collect()
}

pub(crate) fn expired_ca(files: &dyn Files, path: &str, now_ms: i64) -> Option<String> {
    let ended = in_file(files, path).filter(|certificate| certificate.until_ms < now_ms)?;
    Some(format!(
        "the CA {path} expired {}; if this machine's clock is right, renew it by \
         docs/runbooks/expired-certificates.md",
        text::time(ended.until_ms)
    ))
}

fn of_settings(Etcd { command, unit, paths, .. }: &Etcd) -> impl Iterator<Item = String> {
    let forces =
        command.flags.get("force-new-cluster").is_some_and(|value| match value.is_empty() {
            true => unit.is_none(),
            false => value != "false",
        });
    let is_relative = command.data_dir().is_none_or(|dir| dir.is_relative());
    [
        is_relative
            .then(|| "etcd's settings name no absolute data directory: set data-dir".to_owned()),
        forces.then(|| format!("remove force-new-cluster from {}", paths.join(", "))),
    ]
    .into_iter()
    .flatten()
}

fn of_certificates(node: &Prepared, etcd: &Etcd, layout: &Layout, now_ms: i64) -> Vec<String> {
    let command = &etcd.command;
    let fault = |(side, urls): (&str, Vec<String>)| {
        let Some(path) = command.file(&format!("{side}cert-file")) else {
            let is_automatic = command.flags.contains_key(&format!("{side}auto-tls"));
            let listens = command.urls(if side.is_empty() {
                "listen-client-urls"
            } else {
                "listen-peer-urls"
            });
            let lacks = !is_automatic && listens.iter().any(|url| url.starts_with("https:"));
            return lacks
                .then(|| format!("etcd's settings have https URLs, but no {side}cert-file"));
        };
        // kubeadm renews its own.
        let is_renewed =
            layout.is_stacked() && path.starts_with(&format!("{}/etcd/", layout.pki()));
        let found = in_file(&node.files, &path).filter(|_| !is_renewed)?;
        if found.until_ms < now_ms {
            return Some(format!("{path} expired {}", text::time(found.until_ms)));
        }
        let is_for_node =
            urls.iter().filter_map(|url| host_and_port(url)).any(|(host, _)| found.is_for(&host));
        (!is_for_node && !node.old_addresses.is_empty()).then(|| {
            format!("{path} is not for this machine's address: put a new one and its key there")
        })
    };
    [("", command.client_urls()), ("peer-", command.peer_urls())]
        .into_iter()
        .filter_map(fault)
        .collect()
}
