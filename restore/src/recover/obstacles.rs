//! What keeps a node from running with its planned files, on any machine. A recovery refuses for
//! these, and `status` does not promise one.

use std::collections::BTreeSet;

use holdfast_kube::providers::Providers;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::prepare::Prepared;
use super::probe::host_and_port;
use crate::node::control_plane::certificate::in_file;
use crate::node::control_plane::files::Files;
use crate::node::control_plane::layout::{Etcd, Layout};
use crate::node::control_plane::needs::{Need, Needs};
use crate::node::control_plane::unit::{OWN_UNITS, Unit};
use crate::support::text;

/// kubespray keeps the certificates here, and installs kubelet without a package.
const KUBESPRAY_PKI: &str = "/etc/kubernetes/ssl";

/// One of them.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// A file.
    Missing(String, Need),
    /// A setting or a certificate, with what to do.
    Fault(String),
}

pub(super) fn obstacles(node: &Prepared, now_ms: i64) -> Vec<Obstacle> {
    let (files, layout) = (&node.files, node.layout());
    let mut needs = Needs::of(files, &layout).paths;
    needs.retain(|path, need| *need >= Need::Signing && !files.exists(path));
    let mut faults = Vec::from_iter(
        layout.ca_files(files).iter().filter_map(|path| expired_ca(files, path, now_ms)),
    );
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
        faults.extend(of_settings(etcd).chain(of_certificates(node, etcd, &layout, now_ms)));
    }
    faults.dedup();
    let missing = needs.into_iter().map(|(path, need)| Obstacle::Missing(path, need));
    missing.chain(faults.into_iter().map(Obstacle::Fault)).collect()
}

/// The files with a mistake, which a running program does not notice.
pub(super) fn invalid_files(node: &Prepared) -> Vec<(String, String)> {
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

/// The files of etcd that only root may read, if etcd runs as another user. Any wider access may
/// come through a group or an ACL, which the vault does not know.
fn unreadable_files(node: &Prepared, layout: &Layout) -> Vec<(String, String)> {
    let Some(Etcd { unit: Some(name), user, command, .. }) = &layout.etcd else {
        return Vec::new();
    };
    let unit = Unit::find(&node.files, name, &node.host).unwrap_or_default();
    if ["", "root", "0"].contains(&&**user) || unit.may_read_all {
        return Vec::new();
    }
    let is_closed = |path: &String| {
        node.files.read(path).is_ok_and(|file| file.uid == 0 && file.mode & 0o044 == 0)
    };
    let flags = command.flags.keys().filter(|flag| flag.ends_with("-file"));
    let closed = BTreeSet::from_iter(flags.filter_map(|flag| command.file(flag)).filter(is_closed));
    let fault = format!("only root may read it, but etcd runs as {}", user.escape_debug());
    closed.into_iter().map(|path| (path, fault.clone())).collect()
}

pub(super) fn expired_ca(files: &dyn Files, path: &str, now_ms: i64) -> Option<String> {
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
