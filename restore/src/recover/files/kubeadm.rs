//! Lets kubeadm make what a node lacks, what holds an old address, and what has expired.
//!
//! Its phases write into a private folder in memory, so nothing changes while they run.

use std::net::IpAddr;

use futures::future::try_join_all;
use holdfast_core::wire::{Field, Reader};
use holdfast_policies::outcome::Kind;
use serde_yaml::Value;

use super::findings::expired_ca;
use super::prepare::{Identity, Prepared};
use crate::node::control_plane::certificate::{Certificate, Kubeconfig, in_file};
use crate::node::control_plane::files::{Files, private_file};
use crate::node::control_plane::layout::{ADMIN, AUTHORITIES, KUBELET_CONFIG, PKI};
use crate::recover::contents::{CONFIG_MAPS, Contents};
use crate::recover::machine::addresses::{Addresses, route_to};
use crate::recover::machine::probe::host_and_port;
use crate::recover::machine::services::{run, run_with};
use crate::recover::machine::settings::replace_word;
use crate::recover::machine::stage::Stage;
use crate::recover::{RecoverError, failed};
use crate::support::text;

/// A certificate with less time left is made again.
const RENEW_MS: i64 = 7 * 86_400_000;
/// The certificates that kubeadm signs, and whether each holds the node's address. The last four
/// are for stacked etcd.
const LEAVES: [(&str, bool); 7] = [
    ("apiserver", true),
    ("apiserver-kubelet-client", false),
    ("front-proxy-client", false),
    ("apiserver-etcd-client", false),
    ("etcd/server", true),
    ("etcd/peer", true),
    ("etcd/healthcheck-client", false),
];
const KUBECONFIGS: [&str; 5] =
    ["admin", "super-admin", "controller-manager", "scheduler", "kubelet"];
const PODS: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];
/// The link to the certificate that kubelet renews by itself.
const KUBELET_CERTIFICATE: &str = "/var/lib/kubelet/pki/kubelet-client-current.pem";

/// The bytes of each field with this number in a protobuf message.
fn fields(message: &[u8], number: u64) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new(message);
    std::iter::from_fn(move || reader.next_field().ok()?).filter_map(move |found| match found {
        (own, Field::Bytes(bytes)) if own == number => Some(bytes),
        _ => None,
    })
}

/// An entry of a ConfigMap in the vault's state.
pub(crate) fn config_map(
    node: &Prepared,
    contents: &Contents,
    key: &str,
    entry: &str,
) -> Option<Vec<u8>> {
    let stored = contents.config_maps.get(key.as_bytes())?;
    let plain = node.keys().iter().find_map(|it| it.decrypt(key.as_bytes(), stored));
    let object = fields(plain.as_deref().unwrap_or(stored).strip_prefix(b"k8s\0")?, 2).next()?;
    let found = fields(object, 2).find(|pair| fields(pair, 1).next() == Some(entry.as_bytes()))?;
    Some(fields(found, 2).next()?.to_vec())
}

/// The path of the container runtime's socket.
pub(crate) fn runtime_socket(node: &Prepared) -> String {
    let named = node.layout().kubelet.and_then(|kubelet| {
        kubelet.setting(&node.files, "container-runtime-endpoint", "containerRuntimeEndpoint")
    });
    named.map_or("/run/containerd/containerd.sock".into(), |it| it.replace("unix://", ""))
}

/// kubeadm with the cluster's configuration.
pub(crate) struct Kubeadm {
    cluster: Value,
    address: IpAddr,
}

impl Kubeadm {
    /// Completes the files of a kubeadm node; `None`: this is none.
    pub(crate) async fn complete(
        node: &mut Prepared,
        identity: &Identity,
        contents: &Contents,
        now_ms: i64,
    ) -> Result<Option<Kubeadm>, RecoverError> {
        let stored = config_map(node, contents, CONFIG_MAPS[0], "ClusterConfiguration");
        let stored: Option<Value> = stored.and_then(|it| serde_yaml::from_slice(&it).ok());
        let layout = node.layout();
        let is_stacked = layout.etcd.as_ref().is_none_or(|etcd| etcd.unit.is_none())
            && !node.is_memberless()
            && stored.as_ref().is_none_or(|it| it["etcd"]["external"].is_null());
        if layout.api_server().is_none() && (stored.is_none() || !is_stacked) {
            return Ok(None);
        }
        let mut cluster = match stored.filter(Value::is_mapping) {
            Some(cluster) => cluster,
            None => Kubeadm::guess(node).await?,
        };
        // The documentation's address only selects the default route.
        let address =
            match identity.address.or(Addresses::of(&node.files, &layout).all().first().copied()) {
                Some(address) => address,
                None => route_to([192, 0, 2, 1].into())?,
            };
        // The endpoint may be the address that this node has lost.
        if let Some(Value::String(endpoint)) = cluster.get_mut("controlPlaneEndpoint") {
            for old in &node.old_addresses {
                *endpoint = replace_word(endpoint, &old.to_string(), &address.to_string());
            }
        }
        let (kubeadm, stage) = (Kubeadm { cluster, address }, Stage::create()?);
        kubeadm.add_manifests(&stage, node, is_stacked).await?;
        let config = node.layout().kubelet.and_then(|kubelet| kubelet.command.file("config"));
        if config.as_deref() == Some(KUBELET_CONFIG) && !node.files.has(KUBELET_CONFIG) {
            let config = config_map(node, contents, CONFIG_MAPS[1], "kubelet");
            let missing = || RecoverError::Unfit(format!("{KUBELET_CONFIG} is missing"));
            node.files.rewrite(KUBELET_CONFIG, config.ok_or_else(missing)?);
        }
        kubeadm.add_certificates(&stage, node, is_stacked, now_ms).await?;
        Ok(Some(kubeadm))
    }

    /// What the node's files tell of a configuration that the vault does not have.
    async fn guess(node: &Prepared) -> Result<Value, RecoverError> {
        let version = run(&["kubeadm", "version", "-o", "short"]).await?;
        let layout = node.layout();
        let api = layout.api_server().cloned().unwrap_or_default();
        let server =
            Kubeconfig::read(&node.files, ADMIN).map(|it| it.server.replace("https://", ""));
        let is_own = |server: &String| {
            let host = host_and_port(&format!("https://{server}")).and_then(|it| it.0.parse().ok());
            host.is_some_and(|it| {
                node.old_addresses.contains(&it)
                    || Addresses::of(&node.files, &layout).all().contains(&it)
            })
        };
        let is_old = super::checks::minor(&version).is_some_and(|minor| minor < 31);
        serde_yaml::to_value(serde_json::json!({
            "apiVersion": if is_old { "kubeadm.k8s.io/v1beta3" } else { "kubeadm.k8s.io/v1beta4" },
            "kind": "ClusterConfiguration",
            "kubernetesVersion": version.trim(),
            "controlPlaneEndpoint": server.filter(|it| !is_own(it)).unwrap_or_default(),
            "networking": {"serviceSubnet": api.flag("service-cluster-ip-range")},
        }))
        .map_err(failed)
    }

    /// The version of Kubernetes that the vault's state ran on.
    pub(crate) fn version(&self) -> &str {
        self.cluster["kubernetesVersion"].as_str().unwrap_or_default()
    }

    /// Writes a configuration for this node, and returns its path.
    fn configuration(
        &self,
        stage: &Stage,
        node: &Prepared,
        cluster: &Value,
    ) -> Result<String, RecoverError> {
        let port = node.layout().api_server().and_then(|it| it.flag("secure-port")?.parse().ok());
        let init = serde_json::json!({
            "apiVersion": cluster["apiVersion"].as_str(),
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": self.address, "bindPort": port.unwrap_or(6443)},
            "nodeRegistration": {
                "name": node.name,
                "criSocket": format!("unix://{}", runtime_socket(node)),
            },
        });
        let [init, cluster] = [serde_yaml::to_string(&init), serde_yaml::to_string(cluster)];
        let text = format!("{}---\n{}", init.map_err(failed)?, cluster.map_err(failed)?);
        stage.write("kubeadm.yaml", text.as_bytes())
    }

    /// Has the container runtime download the control plane's images.
    pub(crate) async fn pull_images(&self, node: &Prepared) -> Result<(), RecoverError> {
        let stage = Stage::create()?;
        let config = self.configuration(&stage, node, &self.cluster)?;
        run(&["kubeadm", "config", "images", "pull", "--config", &config]).await.map(drop)
    }

    async fn add_manifests(
        &self,
        stage: &Stage,
        node: &mut Prepared,
        is_stacked: bool,
    ) -> Result<(), RecoverError> {
        let layout = node.layout();
        let is_missing = |name: &&&str| match **name {
            "etcd" => is_stacked && layout.etcd.is_none(),
            name => layout.pod(name).is_none(),
        };
        for name in PODS.iter().filter(is_missing) {
            let config = self.configuration(stage, node, &self.cluster)?;
            let phase =
                name.strip_prefix("kube-").map_or(["etcd", "local"], |it| ["control-plane", it]);
            let words =
                ["kubeadm", "init", "phase", phase[0], phase[1], "--dry-run", "--config", &config];
            run_with(&words, &[("KUBEADM_INIT_DRYRUN_DIR", stage.path.as_ref())]).await?;
            let file = format!("{name}.yaml");
            node.files.put(stage.made(&file, &format!("{}/{file}", layout.manifests))?);
            node.note(
                Kind::NodeFiles,
                [format!("{file} is kubeadm's own, without any edits made by hand")],
            );
        }
        Ok(())
    }

    /// The phases `certs` and `kubeconfig` that are needed.
    fn due(&self, node: &Prepared, is_stacked: bool, now_ms: i64) -> [Vec<&'static str>; 2] {
        let (files, pki) = (&node.files, node.layout().pki());
        let own = Addresses::of(files, &node.layout()).all();
        let lasts = |path: &str| in_file(files, path).filter(|it| it.until_ms > now_ms + RENEW_MS);
        let is_stale = |(name, has_address): &&(&str, bool)| {
            let is_for_old = |it: &Certificate| {
                !own.is_empty() && !own.iter().any(|own| it.is_for(&own.to_string()))
            };
            !files.has(&format!("{pki}/{name}.key"))
                || lasts(&format!("{pki}/{name}.crt"))
                    .is_none_or(|it| *has_address && is_for_old(&it))
        };
        let leaves = LEAVES.iter().take(if is_stacked { 7 } else { 3 }).filter(is_stale);
        // kubelet's outlasts /etc/kubernetes, and may be from a cluster that was installed anew.
        let trusted =
            Certificate::all_in(&files.content(&format!("{pki}/ca.crt")).unwrap_or_default());
        let is_due = |name: &&str| {
            let path = format!("/etc/kubernetes/{name}.conf");
            let host = Kubeconfig::read(files, &path).and_then(|it| host_and_port(&it.server));
            let address = host.and_then(|it| it.0.parse().ok());
            (files.has(&path) || *name != "super-admin")
                && (lasts(&path).is_none_or(|it| *name == "kubelet" && it.is_foreign_to(&trusted))
                    || *name == "kubelet" && node.is_renamed
                    || address.is_some_and(|it| node.old_addresses.contains(&it)))
        };
        [leaves.map(|it| it.0).collect(), KUBECONFIGS.into_iter().filter(is_due).collect()]
    }

    async fn add_certificates(
        &self,
        stage: &Stage,
        node: &mut Prepared,
        is_stacked: bool,
        now_ms: i64,
    ) -> Result<(), RecoverError> {
        let (pki, [leaves, kubeconfigs]) =
            (node.layout().pki(), self.due(node, is_stacked, now_ms));
        let signs = !leaves.is_empty() || !kubeconfigs.is_empty();
        self.stage_authorities(
            stage,
            node,
            &AUTHORITIES[..if is_stacked { 8 } else { 6 }],
            signs,
            now_ms,
        )?;
        let mut cluster = self.cluster.clone();
        cluster["certificatesDir"] = format!("{}/pki", stage.path).into();
        // Names that were added to the certificate by hand stay in it.
        let old = in_file(&node.files, &format!("{pki}/apiserver.crt")).map(|it| it.names);
        let is_kept =
            |name: &String| !name.parse().is_ok_and(|it| node.old_addresses.contains(&it));
        let mut names = cluster["apiServer"]["certSANs"].as_sequence().cloned().unwrap_or_default();
        names.extend(old.into_iter().flatten().filter(is_kept).map(Value::from));
        let own = Addresses::of(&node.files, &node.layout()).all();
        names.extend(own.iter().map(|address| Value::from(address.to_string())));
        cluster["apiServer"]["certSANs"] = names.into();

        let config = self.configuration(stage, node, &cluster)?;
        let phase = async |words: &[&str]| {
            run(&[&["kubeadm", "init", "phase"], words, &["--config", &config]].concat()).await
        };
        let sign = async |name: &&str| phase(&["certs", &name.replace('/', "-")]).await;
        let write =
            async |name: &&str| phase(&["kubeconfig", name, "--kubeconfig-dir", &stage.path]).await;
        futures::try_join!(
            try_join_all(leaves.iter().map(sign)),
            try_join_all(kubeconfigs.iter().map(write))
        )?;
        for file in leaves.iter().flat_map(|name| [format!("{name}.crt"), format!("{name}.key")]) {
            node.files.put(stage.made(&format!("pki/{file}"), &format!("{pki}/{file}"))?);
        }
        for file in kubeconfigs.iter().map(|name| format!("{name}.conf")) {
            node.files.put(stage.made(&file, &format!("/etc/kubernetes/{file}"))?);
        }
        if kubeconfigs.contains(&"kubelet") {
            hand_over_to_kubelet(node, now_ms);
        }
        Ok(())
    }

    /// Without an authority, kubeadm would make a new one that nobody trusts.
    fn stage_authorities(
        &self,
        stage: &Stage,
        node: &Prepared,
        names: &[&str],
        signs: bool,
        now_ms: i64,
    ) -> Result<(), RecoverError> {
        let pki = match node.layout().api_server() {
            Some(_) => node.layout().pki(),
            None => self.cluster["certificatesDir"].as_str().unwrap_or(PKI).to_owned(),
        };
        let mut missing = Vec::new();
        for name in names {
            let path = format!("{pki}/{name}");
            expired_ca(&node.files, &path, now_ms)
                .map_or(Ok(()), |fault| Err(RecoverError::Unfit(fault)))?;
            let Some(content) = node.files.content(&path) else {
                // The keys of authorities may be kept elsewhere if nothing is to be signed.
                missing.extend((signs || !name.ends_with("ca.key")).then_some(path));
                continue;
            };
            stage.write(&format!("pki/{name}"), &content)?;
        }
        if missing.is_empty() {
            return Ok(());
        }
        let external = match missing.iter().all(|path| path.ends_with("ca.key")) {
            true => format!(
                ". With an external CA, put the certificates that it signs for this node in place, also {KUBELET_CERTIFICATE}"
            ),
            false => String::new(),
        };
        Err(RecoverError::Unfit(format!(
            "{} {}; put your copies there{external}",
            node.origin.nobody_has(),
            missing.join(", ")
        )))
    }
}

/// kubeadm's kubeconfig has the certificate in it, where kubelet could not renew it.
fn hand_over_to_kubelet(node: &mut Prepared, now_ms: i64) {
    let path = "/etc/kubernetes/kubelet.conf";
    let (Some(config), Some(text)) = (Kubeconfig::read(&node.files, path), node.files.text(path))
    else {
        return;
    };
    let file = KUBELET_CERTIFICATE.replace("current", &text::file_time(now_ms));
    node.files.put(private_file(&file, [config.certificate, config.key].concat()));
    node.links.push((KUBELET_CERTIFICATE.to_owned(), file));
    let with_link = |line: &str| match line.split_once("-data: ") {
        Some((field, _)) if field.contains("client-") => {
            format!("{field}: {KUBELET_CERTIFICATE}\n")
        }
        _ => line.to_owned(),
    };
    node.files.rewrite(path, text.split_inclusive('\n').map(with_link).collect::<String>());
}
