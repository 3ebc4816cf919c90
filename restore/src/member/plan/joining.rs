//! How kubelet starts the restored member, and which flags the other members need to join it.
//!
//! An etcd with an empty data directory creates the cluster in its flags. On the first
//! control-plane node, kubeadm's manifest lists only that node. If that node is started with an
//! empty directory, it creates a second, empty cluster.

use holdfast_vault::proto::Member;
use serde::Serialize;

use super::{PlannedMember, RestoreRequest, shell_line};
use crate::member::swap::Place;
use crate::node::start::TlsFiles;

/// How other members join the restored one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Joining {
    /// The command that adds the members that the source had.
    pub grow: Option<Vec<String>>,
    /// Name and `--initial-cluster` of each, in the order of joining.
    pub clusters: Vec<(String, String)>,
}

/// `a=https://10.0.0.1:2380,a=…` for each URL of one member.
pub(super) fn cluster_of(name: &str, peer_urls: &[String]) -> String {
    peer_urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}

/// The flags of a joining member, as written in a manifest.
pub(crate) fn joining_flags(initial_cluster: &str) -> String {
    format!("--initial-cluster={initial_cluster} --initial-cluster-state=existing")
}

impl Joining {
    /// Instructions for the source's members except the restored one.
    pub(super) fn make(member: &PlannedMember, before: &[Member], tls: &TlsFiles) -> Joining {
        let mut cluster = cluster_of(&member.name, &member.peer_urls);
        let mut others: Vec<&Member> = before
            .iter()
            .filter(|other| other.name != member.name && !other.peer_urls.is_empty())
            .filter(|other| !other.name.is_empty() && !other.learner)
            .filter(|other| other.peer_urls.iter().all(|url| !member.peer_urls.contains(url)))
            .collect();
        others.sort_by(|one, other| one.name.cmp(&other.name));
        // Under a new name and address it is a copy, which must not draw in production's members.
        let is_same = |old: &Member| {
            old.name == member.name
                || old.peer_urls.iter().any(|url| member.peer_urls.contains(url))
        };
        if others.is_empty() || !before.iter().any(is_same) {
            let clusters = vec![("another machine".to_owned(), format!("{cluster},NAME=PEER_URL"))];
            return Joining { grow: None, clusters };
        }
        let mut clusters = Vec::new();
        let mut grow = ["holdfast", "grow"].map(str::to_owned).to_vec();
        let mut add = |flag: &str, value: String| grow.extend([flag.to_owned(), value]);
        if let Some(url) = member.client_urls.first() {
            add("--endpoints", url.clone());
            if url.starts_with("https://") {
                let files = tls.client.as_ref();
                let file = |path: Option<&std::path::PathBuf>, name: &str| {
                    let unknown = || format!("/PATH/TO/{name}");
                    path.map_or_else(unknown, |path| path.to_string_lossy().into_owned())
                };
                let ca = files.and_then(|files| files.trusted_ca.as_ref());
                add("--cacert", file(ca, "ca.crt"));
                add("--cert", file(files.map(|files| &files.cert), "client.crt"));
                add("--key", file(files.map(|files| &files.key), "client.key"));
            }
        }
        for other in others {
            let joins = cluster_of(&other.name, &other.peer_urls);
            cluster = format!("{cluster},{joins}");
            clusters.push((other.name.clone(), cluster.clone()));
            other.peer_urls.iter().for_each(|url| add("--add", format!("{}={url}", other.name)));
        }
        Joining { grow: Some(grow), clusters }
    }

    /// The command that grows the cluster again, for a shell.
    pub(crate) fn grow_line(&self) -> Option<String> {
        self.grow.as_deref().map(shell_line)
    }

    /// The lines for the printed plan.
    pub(super) fn lines(&self) -> Vec<String> {
        if self.clusters.is_empty() {
            return Vec::new();
        }
        let mut lines = vec![
            "others       An etcd with an empty data directory and only itself in --initial-cluster \
             creates a second, empty cluster (kubeadm's first node is set up so). Add each member \
             with `holdfast grow` first. Its unit or etcd.yaml then needs:"
                .to_owned(),
        ];
        lines.extend(
            self.clusters
                .iter()
                .map(|(name, all)| format!("             {name}: {}", joining_flags(all))),
        );
        lines
    }
}

/// How kubelet starts the restored member; `None` if kubelet does not run it.
pub(super) fn kubelet(
    request: &RestoreRequest,
    member: &PlannedMember,
    place: &Place,
) -> Option<String> {
    let manifest = request.manifest.as_ref()?;
    let data_dir = manifest.data_dir()?;
    if data_dir != place.data_dir && data_dir != request.data_dir {
        return None;
    }
    let path = manifest.path.to_string_lossy().into_owned();
    let mut text = if manifest.in_place {
        format!(
            "kubelet starts it from {path}: move that file away before the restore, and back \
             afterwards, so that etcd does not start on an incomplete directory"
        )
    } else {
        let target = manifest.kubelet_dir.join("etcd.yaml").to_string_lossy().into_owned();
        let line = shell_line(&["mv".to_owned(), path, target]);
        format!("{line}   (kubelet then starts etcd; the manifest needs no change)")
    };
    if manifest.name() != Some(&member.name) || manifest.peer_urls() != member.peer_urls {
        text.push_str(&format!(
            "; but first change its --name and --initial-advertise-peer-urls to {} and {}",
            member.name,
            member.peer_urls.join(",")
        ));
    }
    Some(text)
}
