//! The member that a restore creates, from the flags. What no flag gives comes from the manifest of
//! this machine's etcd, or else from the members that the snapshot records.

use anyhow::{bail, ensure};
use clap::Args;
use holdfast_core::bootstrap::read_cluster_buckets;
use holdfast_core::buckets::MEMBERS;
use holdfast_core::membership::Member as Stored;
use holdfast_policies::outcome::{Caveat, Failure, Kind, Noted};
use holdfast_restore::node::{EtcdManifest, Node};
use holdfast_restore::start::{Certificate, ClientTls, TlsFiles, default_client_urls, is_https};
use holdfast_vault::proto::Member as Recorded;
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};

/// Heading of the member's options in the help.
const MEMBER: &str = "Member (default: as in kubeadm's etcd.yaml, or in the snapshot)";
/// Heading of the options for certificates.
const TLS: &str = "Certificates in the printed command (default: kubeadm's)";

/// The member to create. The options are named as in etcd.
#[derive(Args, Debug, Default)]
pub(crate) struct MemberArguments {
    /// The data directory to create; an existing member is renamed, never deleted
    #[arg(long, help_heading = MEMBER, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Directory for the write-ahead log, if etcd is started with --wal-dir
    #[arg(long, help_heading = MEMBER, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// The new member's name
    #[arg(long, help_heading = MEMBER)]
    name: Option<String>,
    /// URL at which other members will reach it; can be repeated
    #[arg(
        long = "peer-url",
        help_heading = MEMBER,
        visible_alias = "initial-advertise-peer-urls",
        value_name = "URL",
        value_delimiter = ','
    )]
    peer_urls: Vec<String>,
    /// URL at which clients will reach it, for the printed command [default: the peer URL's host,
    /// port 2379, with TLS if the source had it]
    #[arg(
        long = "client-url",
        help_heading = MEMBER,
        visible_alias = "advertise-client-urls",
        value_name = "URL",
        value_delimiter = ','
    )]
    client_urls: Vec<String>,
    /// Manifest of the static pod that runs etcd, if it is not in /etc/kubernetes, /root or /tmp
    #[arg(long, help_heading = MEMBER, value_name = "FILE")]
    manifest: Option<PathBuf>,
    #[command(flatten)]
    tls: TlsArguments,
}

/// A member's certificates, for the printed command. The options are named as in etcd.
#[derive(Args, Debug, Default)]
pub(crate) struct TlsArguments {
    /// Server certificate for client connections
    #[arg(long, help_heading = TLS, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, help_heading = TLS, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    /// CA certificate that verifies clients
    #[arg(long, help_heading = TLS, value_name = "FILE")]
    trusted_ca_file: Option<PathBuf>,
    /// Certificate for connections between members
    #[arg(long, help_heading = TLS, value_name = "FILE", requires = "peer_key_file")]
    peer_cert_file: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, help_heading = TLS, value_name = "FILE", requires = "peer_cert_file")]
    peer_key_file: Option<PathBuf>,
    /// CA certificate that verifies other members
    #[arg(long, help_heading = TLS, value_name = "FILE")]
    peer_trusted_ca_file: Option<PathBuf>,
}

/// The member to create, complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub(super) data_dir: PathBuf,
    pub(super) wal_dir: Option<PathBuf>,
    pub(super) name: String,
    pub(super) peer_urls: Vec<String>,
    pub(super) client_urls: Vec<String>,
    pub(super) tls: TlsFiles,
    /// The manifest for this data directory, if there is one.
    pub(super) manifest: Option<EtcdManifest>,
    /// The values that came from the manifest, written as flags.
    pub(super) from_manifest: Vec<String>,
}

impl TlsArguments {
    /// Whether a certificate for clients is among the options.
    pub(crate) fn has_client_certificate(&self) -> bool {
        self.cert_file.is_some()
    }

    /// The files that were given as options. `known` supplies a side for which there are none.
    pub(crate) fn files(&self, known: TlsFiles) -> TlsFiles {
        let side = |cert: &Option<PathBuf>, key: &Option<PathBuf>, ca: &Option<PathBuf>| {
            let (cert, key) = cert.clone().zip(key.clone())?;
            Some(Certificate { cert, key, trusted_ca: ca.clone() })
        };
        let client = side(&self.cert_file, &self.key_file, &self.trusted_ca_file);
        let peer = side(&self.peer_cert_file, &self.peer_key_file, &self.peer_trusted_ca_file);
        TlsFiles { client: client.or(known.client), peer: peer.or(known.peer) }
    }
}

impl MemberArguments {
    /// The data directory, which must be known before the vault is opened.
    pub(crate) fn data_dir(&self, node: &Node) -> anyhow::Result<PathBuf> {
        self.data_dir
            .clone()
            .map_or_else(|| Ok(self.member(node, &[])?.peek().data_dir.clone()), Ok)
    }

    /// The recorded member that is meant: the one with this name or peer URL, or else the only one.
    fn find<'a>(&self, recorded: &'a [Recorded]) -> Option<&'a Recorded> {
        let found = match (&self.name, recorded) {
            (Some(name), _) => recorded.iter().find(|member| member.name == *name),
            (None, [only]) => Some(only),
            (None, _) => recorded.iter().find(|member| member.peer_urls == self.peer_urls),
        };
        found.filter(|member| !member.name.is_empty())
    }

    /// The typed client URLs, or else the `known` ones unless they ignore a typed certificate.
    fn client_urls(&self, known: Vec<String>, peer_urls: &[String]) -> Vec<String> {
        match &self.client_urls[..] {
            [] if self.tls.has_client_certificate() && !is_https(&known) => {
                default_client_urls(peer_urls, ClientTls::Given)
            }
            [] => known,
            urls => urls.to_vec(),
        }
    }

    /// Combines the options with the manifest found on `node`, and with the `recorded` members.
    ///
    /// # Errors
    /// A required value is not given, and neither of them has it.
    pub(crate) fn member(
        &self,
        node: &Node,
        recorded: &[Recorded],
    ) -> anyhow::Result<Noted<Member>> {
        let named = self.manifest.as_deref().map(EtcdManifest::read).transpose()?;
        let found = named.or_else(|| node.manifest.clone());
        // A restore into another directory does not replace this machine's member.
        let manifest = found.clone().filter(|manifest| {
            self.data_dir.is_none() || manifest.data_dir().as_deref() == self.data_dir.as_deref()
        });
        let (mut from_manifest, mut missing) = (Vec::new(), Vec::new());
        let mut text = |flag: &str, given: Option<String>, default: Option<String>| {
            if given.is_none() {
                match &default {
                    Some(value) => from_manifest.push(format!("{flag} {value}")),
                    None => missing.push(flag.to_owned()),
                }
            }
            given.or(default).unwrap_or_default()
        };
        let source = manifest.as_ref();
        let path = |path: &Path| path.to_string_lossy().into_owned();
        let list = |urls: Vec<String>| Some(urls.join(",")).filter(|urls| !urls.is_empty());
        text(
            "--data-dir",
            self.data_dir.as_deref().map(path),
            source.and_then(|it| it.data_dir()).as_deref().map(path),
        );
        let manifest_name = source.and_then(|source| Some(source.name()?.to_owned()));
        let old = self.find(recorded).filter(|_| source.is_none());
        let name = self.name.clone().or_else(|| Some(old?.name.clone()));
        let name = text("--name", name, manifest_name);
        let manifest_urls = source.and_then(|source| list(source.peer_urls()));
        let old = old.filter(|_| self.peer_urls.is_empty());
        let peer_urls = list(old.map_or(&self.peer_urls, |old| &old.peer_urls).clone());
        let peer_urls = text("--peer-url", peer_urls, manifest_urls);
        if let Some((old, data_dir)) = old.zip(self.data_dir.as_deref()) {
            check_known(old, data_dir)?;
        }
        if !missing.is_empty() {
            if recorded.len() > 1 && self.name.is_none() {
                let names = Vec::from_iter(recorded.iter().map(|member| member.name.as_str()));
                let names = names.join(", ").escape_debug().to_string();
                bail!("--name missing: the snapshot has several members. Choose one of {names}");
            }
            bail!("{}", explain_missing(&missing, found.as_ref(), node));
        }
        let data_dir = self.data_dir.clone().or_else(|| source.and_then(|it| it.data_dir()));
        let wal_dir = self.wal_dir.clone().or_else(|| {
            let wal_dir = source.and_then(|it| it.wal_dir())?;
            from_manifest.push(format!("--wal-dir {}", wal_dir.display()));
            Some(wal_dir)
        });
        let peer_urls: Vec<String> = peer_urls.split(',').map(str::to_owned).collect();
        let known = old.map(|old| old.client_urls.clone()).or(source.map(|it| it.client_urls()));
        let client_urls = self.client_urls(known.unwrap_or_default(), &peer_urls);
        let caveats = caveats(found.as_ref().filter(|_| manifest.is_none()), &peer_urls);
        let member = Member {
            data_dir: data_dir.unwrap_or_default(),
            wal_dir,
            name,
            peer_urls,
            client_urls,
            tls: self.tls.files(known_tls(source, node)),
            manifest,
            from_manifest,
        };
        Ok(Noted::new(member).with(caveats))
    }
}

/// Fails if the data directory has a cluster in which no member has the recorded peer URL. Then the
/// directory or the backup is the wrong one, or the member has moved. Damaged data tells nothing.
fn check_known(recorded: &Recorded, data_dir: &Path) -> anyhow::Result<()> {
    let Ok(present) = read_cluster_buckets(&data_dir.join("member/snap/db")) else { return Ok(()) };
    let members = present.buckets.entries(MEMBERS).flat_map(|(_, json)| Stored::from_json(json));
    let urls = Vec::from_iter(members.flat_map(|member| member.peer_urls));
    ensure!(
        urls.is_empty() || recorded.peer_urls.iter().any(|url| urls.contains(url)),
        Failure::Refused.because(format!(
"the data directory belongs to another cluster, or its member has moved. The snapshot's \
         member is at {}, but {} knows only {}. Check the directory and the vault. To replace that \
         data, give --name and --peer-url",
        recorded.peer_urls.join(", ").escape_debug(),
        data_dir.display(),
        urls.join(", ").escape_debug())));
    Ok(())
}

/// The certificates that the manifest names, or else kubeadm's.
fn known_tls(manifest: Option<&EtcdManifest>, node: &Node) -> TlsFiles {
    let (named, kubeadm) =
        (manifest.map(|manifest| manifest.tls()).unwrap_or_default(), node.tls());
    TlsFiles { client: named.client.or(kubeadm.client), peer: named.peer.or(kubeadm.peer) }
}

/// Why etcd may not start. `unused`: this machine's manifest, if it is for another directory.
fn caveats(unused: Option<&EtcdManifest>, peer_urls: &[String]) -> Vec<Caveat> {
    let foreign = peer_urls.iter().filter_map(|url| foreign_address(url));
    let texts = unused.and_then(other_directory).into_iter().chain(foreign);
    texts.map(|text| Caveat::new(Kind::MemberSettings, text)).collect()
}

fn other_directory(manifest: &EtcdManifest) -> Option<String> {
    Some(format!(
        "the etcd pod of {} uses the directory {} of this machine, so it will not start on the \
         restored data; leave out --data-dir to restore there",
        manifest.path.display(),
        manifest.data_dir()?.display()
    ))
}

/// Says if a URL has an IP address that no interface of this machine has.
fn foreign_address(url: &str) -> Option<String> {
    let address: SocketAddr = url.split_once("://")?.1.trim_end_matches('/').parse().ok()?;
    let error = UdpSocket::bind((address.ip(), 0)).err()?;
    (error.kind() == ErrorKind::AddrNotAvailable).then(|| {
        format!(
            "{} is no address of this machine, so other members may not reach this one at {url}",
            address.ip()
        )
    })
}

fn explain_missing(missing: &[String], found: Option<&EtcdManifest>, node: &Node) -> String {
    let example = "--name cp1 --data-dir /var/lib/etcd --peer-url https://10.0.0.1:2380";
    let missing = missing.join(", ");
    if let Some(embedded) = &node.embedded {
        return format!("{missing} missing. This machine runs {}", embedded.steps(&[]));
    }
    let why = match found {
        Some(manifest) => format!(
            "{} is for the data directory {}, so its values are not used",
            manifest.path.display(),
            manifest.data_dir().unwrap_or_default().display()
        ),
        None => "no manifest of an etcd pod was found on this machine (give one with --manifest \
                 FILE)"
            .to_owned(),
    };
    format!("{missing} missing: {why}. For example: {example}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str = "spec:
  containers:
  - command: [etcd, --name=cp1, --data-dir=/var/lib/etcd, --wal-dir=/fast/wal,
      --initial-advertise-peer-urls=https://10.0.0.1:2380,
      --advertise-client-urls=https://10.0.0.1:2379]
    image: registry.k8s.io/etcd:3.6.4-0
";

    fn node(manifest: &str) -> (tempfile::TempDir, Node) {
        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("etc/kubernetes/manifests");
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("etcd.yaml"), manifest).unwrap();
        let node = Node::inspect(root.path());
        (root, node)
    }

    #[test]
    fn member_comes_from_the_kubeadm_manifest() {
        let (_root, node) = node(MANIFEST);
        let member = MemberArguments::default().member(&node, &[]).unwrap().peek().clone();
        assert_eq!((&*member.name, &*member.data_dir), ("cp1", Path::new("/var/lib/etcd")));
        assert_eq!(member.wal_dir.as_deref(), Some(Path::new("/fast/wal")));
        assert_eq!(member.peer_urls, ["https://10.0.0.1:2380"]);
        assert_eq!(member.client_urls, ["https://10.0.0.1:2379"]);
        assert_eq!(member.from_manifest.len(), 4);
        let renamed = MemberArguments { name: Some("new".to_owned()), ..Default::default() };
        let member = renamed.member(&node, &[]).unwrap().peek().clone();
        assert_eq!((&*member.name, member.from_manifest.len()), ("new", 3));
    }

    #[test]
    fn manifest_of_another_directory_is_ignored() {
        let (_root, node) = node(MANIFEST);
        let data_dir = Some(PathBuf::from("/srv/copy"));
        let elsewhere = MemberArguments { data_dir: data_dir.clone(), ..Default::default() };
        let error = elsewhere.member(&node, &[]).unwrap_err().to_string();
        assert!(error.contains("--name, --peer-url missing"), "{error}");
        assert!(error.contains("is for the data directory /var/lib/etcd"), "{error}");
        let whole = MemberArguments {
            data_dir,
            name: Some("x".to_owned()),
            peer_urls: vec!["http://127.0.0.1:1".to_owned()],
            ..Default::default()
        };
        let member = whole.member(&node, &[]).unwrap().peek().clone();
        assert_eq!((member.wal_dir, member.manifest, member.from_manifest.len()), (None, None, 0));
    }

    #[test]
    fn member_comes_from_the_snapshot_where_that_is_unambiguous() {
        let old = |name: &str| Recorded {
            name: name.to_owned(),
            peer_urls: vec![format!("http://{name}:2380")],
            ..Recorded::default()
        };
        let chosen = |name: Option<&str>, recorded: &[Recorded]| {
            let (data_dir, name) = (Some("data".into()), name.map(str::to_owned));
            let arguments = MemberArguments { data_dir, name, ..Default::default() };
            let member = arguments.member(&Node::default(), recorded).ok()?.peek().clone();
            Some(format!("{}={}", member.name, member.peer_urls.concat()))
        };
        assert_eq!(chosen(None, &[old("a")]).unwrap(), "a=http://a:2380");
        assert_eq!(chosen(Some("b"), &[old("a"), old("b")]).unwrap(), "b=http://b:2380");
        assert_eq!(chosen(None, &[old("a"), old("b")]), None);
        assert_eq!(chosen(Some("staging"), &[old("a")]), None);
    }

    #[test]
    fn error_without_manifest_shows_example_flags() {
        let error =
            MemberArguments::default().member(&Node::default(), &[]).unwrap_err().to_string();
        assert!(error.starts_with("--data-dir, --name, --peer-url missing"), "{error}");
        assert!(error.contains("--peer-url https://10.0.0.1:2380"), "{error}");
    }
}
