//! Writes a first configuration from what a node's files say about its etcd.

use holdfast_restore::control_plane::files::Files;
use holdfast_restore::control_plane::layout::Layout;

/// The name of the key file beside it.
pub const KEY_FILE: &str = "encryption.yaml";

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
    let (kind, endpoint, login) = match (&layout.etcd, layout.distribution) {
        (Some(etcd), _) => {
            let kind = etcd.unit.as_ref().map_or("kubeadm".into(), |it| format!("{it}.service"));
            let endpoint = etcd.local_url().ok_or("etcd's settings name no client URL")?;
            let login = etcd.client_files(files).filter(|_| endpoint.starts_with("https:"));
            (kind, endpoint, login)
        }
        (None, Some(name)) => {
            let path = |file| format!("/var/lib/rancher/{name}/server/tls/etcd/{file}");
            let login = ["server-ca.crt", "client.crt", "client.key"].map(path);
            (name.to_owned(), "https://127.0.0.1:2379".to_owned(), Some(login))
        }
        (None, None) => {
            return Err("found neither kubeadm's etcd, k3s, rke2 nor a unit of etcd here".into());
        }
    };
    let fields = ["caFile", "certFile", "keyFile"].into_iter().zip(login.into_iter().flatten());
    let login: String =
        fields.map(|(name, path)| ["  ", name, ": ", &quoted(&path), "\n"].concat()).collect();
    let cluster = cluster.map(|it| format!("  clusterId: {}\n", quoted(it))).unwrap_or_default();
    let (endpoint, url) = (quoted(&endpoint), quoted(url));
    let text = format!(
        "\
# Written by `holdfast setup`. etc/agent.yaml in the release shows every field.
etcd:
  endpoints: [{endpoint}]
{login}vault:
  url: {url}
{cluster}  encryptionConfig: {KEY_FILE}
# Stores this node's certificate authorities, manifests and keys, so that `holdfast recover` works
# on new machines. That makes the vault's key worth the whole cluster.
controlPlane: {{}}
revisionLog: {{}}
drill:
  schedule: \"30 4 * * *\"
listen: 127.0.0.1:9979
"
    );
    Ok(Detected { kind, text })
}
