//! Finds the cluster and the user of a context in kubeconfig files. As for kubectl, the first file
//! that has a name decides what it means, and paths are relative to their file.

use std::io::Read;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use holdfast_policies::document::{LONGEST_BYTES, Node, read_document};
use reqwest::header::{HeaderMap, HeaderValue};
use reqwest::{Certificate, Identity, Proxy, Url};
use zeroize::Zeroizing;

use super::Connection;
use super::credentials::Credentials;

/// A kubeconfig cannot be used. The message shows none of its secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot use the kubeconfig {file}: {reason}")]
pub struct KubeconfigError {
    file: PathBuf,
    reason: String,
}

/// A cluster or a user, and the file that has it.
#[derive(Clone)]
pub(super) struct Section {
    root: Arc<Node>,
    /// Such as `user`, and its position in the file's `users`; `None`: the whole file.
    entry: Option<(&'static str, usize)>,
    file: PathBuf,
}

/// One context. It has no `Debug`.
#[derive(Clone)]
pub struct Kubeconfig {
    /// The context's name.
    pub context: String,
    pub(super) cluster: Section,
    pub(super) user: Section,
}

fn read(path: &Path) -> std::io::Result<Zeroizing<Vec<u8>>> {
    let file = std::fs::File::open(path)?;
    let size = usize::try_from(file.metadata()?.len().min(LONGEST_BYTES)).unwrap_or(0);
    let mut content = Zeroizing::new(Vec::with_capacity(size + 1));
    file.take(LONGEST_BYTES + 1).read_to_end(&mut content)?;
    Ok(content)
}

impl Section {
    pub(super) fn field(&self, name: &str) -> &Node {
        let own = |(kind, at): (&str, usize)| {
            self.root.field(&format!("{kind}s")).items()[at].field(kind)
        };
        self.entry.map_or(&*self.root, own).field(name)
    }

    pub(super) fn wrong(&self, reason: impl std::fmt::Display) -> KubeconfigError {
        KubeconfigError { file: self.file.clone(), reason: reason.to_string() }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.field(name).scalar().filter(|it| !it.is_empty())
    }

    pub(super) fn path(&self, relative: &str) -> PathBuf {
        self.file.parent().unwrap_or(Path::new("")).join(relative)
    }

    /// The content of `NAME-data`, or else of the file `NAME`.
    pub(super) fn content(
        &self,
        name: &str,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, KubeconfigError> {
        if let Some(encoded) = self.text(&format!("{name}-data")) {
            let encoded = Zeroizing::new(encoded.replace(['\r', '\n', ' '], ""));
            let decoded = base64::engine::general_purpose::STANDARD.decode(&*encoded);
            return decoded
                .map(|it| Some(it.into()))
                .map_err(|_| self.wrong(format!("{name}-data is not base64")));
        }
        let Some(path) = self.text(name).map(|it| self.path(it)) else { return Ok(None) };
        read(&path)
            .map(Some)
            .map_err(|error| self.wrong(format!("{name} {}: {error}", path.display())))
    }
}

impl Kubeconfig {
    /// Reads a context, or else the current one. Files that do not exist are passed over, unless
    /// none does.
    ///
    /// # Errors
    /// See [`KubeconfigError`].
    pub fn load(files: &[PathBuf], context: Option<&str>) -> Result<Kubeconfig, KubeconfigError> {
        let mut all = Vec::new();
        for file in files {
            let wrong = |reason: String| KubeconfigError { file: file.clone(), reason };
            let content = match read(file) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                other => other.map_err(|error| wrong(error.to_string()))?,
            };
            let root = read_document(&content).map_err(|error| wrong(error.to_string()))?.root;
            all.push(Section { root: root.into(), entry: None, file: file.clone() });
        }
        let Some(first) = all.first() else {
            let reason = "it does not exist; name another with --kubeconfig".to_owned();
            return Err(KubeconfigError {
                file: files.first().cloned().unwrap_or_default(),
                reason,
            });
        };
        let find = |kind: &'static str, name: &str| {
            let found = all.iter().find_map(|it| {
                let mut entries = it.field(&format!("{kind}s")).items().iter();
                let at = entries.position(|entry| entry.field("name").scalar() == Some(name))?;
                Some(Section { entry: Some((kind, at)), ..it.clone() })
            });
            found.ok_or_else(|| first.wrong(format!("it has no {kind} {name:?}")))
        };
        let name = context.or_else(|| all.iter().find_map(|it| it.text("current-context")));
        let name = name
            .ok_or_else(|| first.wrong("it has no current context; choose one with --context"))?;
        let context = find("context", name)?;
        let nobody = Ok(Section { root: Node::Null.into(), ..first.clone() });
        Ok(Kubeconfig {
            context: name.to_owned(),
            cluster: find("cluster", context.text("cluster").unwrap_or_default())?,
            user: context.text("user").map_or(nobody, |user| find("user", user))?,
        })
    }

    /// The API server's address.
    pub fn server(&self) -> &str {
        self.cluster.text("server").unwrap_or_default()
    }

    /// A connection with these credentials.
    pub(super) fn client(&self, credentials: &Credentials) -> Result<Connection, KubeconfigError> {
        let (cluster, user) = (&self.cluster, &self.user);
        let mut url =
            Url::parse(self.server()).map_err(|error| cluster.wrong(format!("server: {error}")))?;
        let mut client = reqwest::Client::builder()
            .user_agent(concat!("holdfast/", env!("CARGO_PKG_VERSION")))
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(Duration::from_secs(10))
            .timeout(Duration::from_secs(65))
            .default_headers(self.headers(credentials, url.scheme() == "https")?);
        if let Some(pem) = cluster.content("certificate-authority")? {
            let authorities = Certificate::from_pem_bundle(&pem).ok().filter(|it| !it.is_empty());
            client = client.tls_certs_only(
                authorities.ok_or_else(|| cluster.wrong("certificate-authority is not PEM"))?,
            );
        } else if cluster.text("insecure-skip-tls-verify") == Some("true") {
            client = client.tls_danger_accept_invalid_certs(true);
        }
        if let Some(pem) = &credentials.identity {
            let identity = Identity::from_pem(pem);
            client = client.identity(
                identity.map_err(|_| user.wrong("the client's certificate and key are not PEM"))?,
            );
        }
        if let Some(proxy) = cluster.text("proxy-url") {
            client = client.proxy(
                Proxy::all(proxy)
                    .map_err(|_| cluster.wrong("proxy-url is not a proxy's address"))?,
            );
        } else if matches!(url.host_str(), Some("127.0.0.1" | "localhost" | "[::1]")) {
            client = client.no_proxy();
        }
        if let Some(name) = cluster.text("tls-server-name") {
            let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            let addresses = (host, url.port_or_known_default().unwrap_or(443)).to_socket_addrs();
            let addresses = addresses.map_err(|error| cluster.wrong(format!("server: {error}")))?;
            // An address in a URL is called without being looked up.
            if name.parse::<std::net::IpAddr>().is_ok() && url.host_str() != Some(name) {
                return Err(cluster.wrong("tls-server-name must be a name, not an address"));
            }
            client = client.resolve_to_addrs(name, &Vec::from_iter(addresses));
            url.set_host(Some(name))
                .map_err(|error| cluster.wrong(format!("tls-server-name: {error}")))?;
        }
        let client =
            client.build().map_err(|error| cluster.wrong(super::ApiError::local(&error)))?;
        let url = url.as_str().trim_end_matches('/').to_owned();
        Ok(Connection { http: client, url, server: self.server().to_owned() })
    }

    fn headers(
        &self,
        credentials: &Credentials,
        is_private: bool,
    ) -> Result<HeaderMap, KubeconfigError> {
        let user = &self.user;
        let groups =
            user.field("as-groups").items().iter().map(|it| ("impersonate-group", it.scalar()));
        let single = [
            (
                "authorization",
                credentials.authorization.as_deref().map(String::as_str).filter(|_| is_private),
            ),
            ("impersonate-user", user.text("as")),
            ("impersonate-uid", user.text("as-uid")),
        ];
        let mut headers = HeaderMap::new();
        for (name, value) in single.into_iter().chain(groups) {
            let Some(value) = value else { continue };
            let wrong =
                |_| user.wrong(format!("the value for the header {name} has a control character"));
            let mut value = HeaderValue::from_str(value).map_err(wrong)?;
            value.set_sensitive(true);
            headers.append(name, value);
        }
        Ok(headers)
    }
}
