//! Writes a first configuration from what a node's files say about its etcd.

use super::draft::Draft;
use holdfast_restore::control_plane::files::Files;
use holdfast_restore::control_plane::layout::Layout;

/// The name of the key file, which lies beside the configuration.
pub(crate) const KEY_FILE: &str = "encryption.yaml";

/// What a client of k0s's etcd needs. Of k0s, only etcd's data is backed up.
const K0S_LOGIN: [&str; 3] = [
    "/var/lib/k0s/pki/etcd/ca.crt",
    "/var/lib/k0s/pki/apiserver-etcd-client.crt",
    "/var/lib/k0s/pki/apiserver-etcd-client.key",
];
const MICROK8S_FLAGS: &str = "/var/snap/microk8s/current/args/kube-apiserver";
const LOCAL_ETCD: &str = "https://127.0.0.1:2379";
const BY_HAND: &str = "write /etc/holdfast/agent.yaml with `holdfast config init`, and run this again. \
    docs/reference/layouts.md has the settings for OpenShift, Talos and containers";

/// A configuration for a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Detected {
    /// What runs etcd, in words.
    pub kind: String,
    /// The text of agent.yaml.
    pub text: String,
}

/// A text in quotes, as YAML and systemd read it.
pub fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The configuration for the vault at `url`, and for one of its clusters if it has several.
///
/// # Errors
/// The node runs no etcd that is known here.
pub fn detect(
    files: &dyn Files,
    host: &str,
    (url, cluster): (&str, Option<&str>),
) -> Result<Detected, String> {
    let layout = Layout::find(files, host);
    let (kind, endpoints, login) = find_etcd(files, &layout)?;
    let mut draft = Draft { has_control_plane: !layout.is_empty(), ..Draft::default() };
    let has_tls = endpoints.iter().any(|url| url.starts_with("https:"));
    draft.etcd.set("endpoints", Some(endpoints));
    for (name, path) in ["caFile", "certFile", "keyFile"].into_iter().zip(login) {
        draft.etcd.set(name, path.filter(|_| has_tls));
    }
    draft.vault.set("url", Some(url));
    draft.vault.set("clusterId", cluster);
    draft.vault.set("encryptionConfig", Some(KEY_FILE));
    Ok(Detected { kind, text: draft.for_daemon() })
}

/// What runs etcd, its endpoints, and the CA, certificate and key of a client.
type Found = (String, Vec<String>, [Option<String>; 3]);

fn find_etcd(files: &dyn Files, layout: &Layout) -> Result<Found, String> {
    if let Some(etcd) = &layout.etcd {
        let kind = etcd.unit.as_ref().map_or("kubeadm".into(), |unit| format!("{unit}.service"));
        let endpoint =
            etcd.local_url().ok_or(format!("etcd's settings name no client URL; {BY_HAND}"))?;
        return Ok((
            kind,
            vec![endpoint],
            etcd.client_files(files).map(|paths| paths.map(Some)).unwrap_or_default(),
        ));
    }
    if let Some((endpoints, login)) = layout.etcd_of_api_server() {
        return Ok(("an API server with external etcd".to_owned(), endpoints, login));
    }
    if let Some(server) = &layout.server {
        if let Some(store) = server.other_datastore(files) {
            return Err(format!(
                "{} keeps its data in {store}. See docs/reference/layouts.md",
                server.name
            ));
        }
        let login = ["server-ca.crt", "client.crt", "client.key"]
            .map(|file| Some(server.path(&format!("tls/etcd/{file}"))));
        return Ok((server.name.to_owned(), vec![LOCAL_ETCD.to_owned()], login));
    }
    if K0S_LOGIN.iter().all(|path| files.has(path)) {
        let kind = "k0s. Only etcd's data is backed up, so keep a copy of /var/lib/k0s/pki";
        return Ok((
            kind.to_owned(),
            vec![LOCAL_ETCD.to_owned()],
            K0S_LOGIN.map(|path| Some(path.to_owned())),
        ));
    }
    if files.text(MICROK8S_FLAGS).is_some_and(|flags| flags.contains("kine.sock")) {
        return Err(
            "microk8s keeps its data in dqlite, which is no etcd. See docs/reference/layouts.md"
                .to_owned(),
        );
    }
    Err(format!("found neither kubeadm's pods, k3s, rke2, k0s nor a unit of etcd here; {BY_HAND}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_restore::control_plane::files::{FileSet, private_file};

    fn detected(files: &[(&str, &str)]) -> Result<String, String> {
        let mut all = FileSet::default();
        files.iter().for_each(|(path, content)| all.put(private_file(path, *content)));
        detect(&all, "cp1", ("s3://backups", None)).map(|found| found.text)
    }

    #[test]
    fn other_datastores_are_named_and_k0s_gets_no_claim_on_its_files() {
        let k3s = [
            ("/var/lib/rancher/k3s/server/token", ""),
            ("/var/lib/rancher/k3s/server/db/state.db", ""),
        ];
        assert!(detected(&k3s[..1]).unwrap().contains("controlPlane"));
        assert!(detected(&k3s).unwrap_err().contains("SQLite, which is no etcd"));
        assert!(
            detected(&[(MICROK8S_FLAGS, "--etcd-servers=unix://kine.sock")])
                .unwrap_err()
                .contains("no etcd")
        );
        let k0s = detected(&K0S_LOGIN.map(|path| (path, ""))).unwrap();
        assert!(k0s.contains(K0S_LOGIN[2]) && !k0s.contains("controlPlane"), "{k0s}");
    }
}
