//! How to reach a cluster: endpoints, TLS, credentials, deadlines.
//!
//! What must hold: no `Debug` of anything here shows a password or a private key, and both are
//! wiped from memory when dropped.

use super::error::ClientError;
use super::network::Network;
use super::socket;
use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use zeroize::Zeroizing;

/// Default limit for the size of a response. It is large because etcd sends a whole range in one
/// message.
pub const DEFAULT_MAX_MESSAGE_BYTES: usize = 512 << 20;
const MAX_PEM_BYTES: u64 = 4 << 20;

/// How to reach a cluster.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// Client URLs, `https://host:port`, `http://host:port` or `unix:///path`; at least one.
    /// Without a scheme: https if `tls` is set, else http.
    pub endpoints: Vec<String>,
    /// Required for https.
    pub tls: Option<Tls>,
    /// User and password, if authentication is on.
    pub credentials: Option<Credentials>,
    /// How long connecting may take, TLS included.
    pub connect_timeout: Duration,
    /// How long an ordinary call may take. For Snapshot it is the time until the first bytes.
    pub request_timeout: Duration,
    /// How long a call that reads a whole database may take (Defragment, Hash, HashKV).
    pub walk_timeout: Duration,
    /// Whether [`ClientConfig::at`] leaves the certificates out for an http URL.
    pub allows_plain_urls: bool,
    /// Largest accepted response.
    pub max_message_bytes: usize,
    /// Whether a call tries again until its deadline while no endpoint can be reached. Command-line
    /// tools set it; a daemon has its own retries.
    pub waits_for_connection: bool,
    /// How often a connection with calls under way is pinged. Go's servers close connections that
    /// are pinged more often than every 5 s.
    pub keep_alive_interval: Duration,
    /// How long the answer to a ping may take. After that the connection counts as broken.
    pub keep_alive_timeout: Duration,
    /// `None`: this machine's sockets.
    pub network: Option<Arc<dyn Network>>,
}

impl ClientConfig {
    /// These endpoints, without TLS and credentials, with 5 s to connect, 10 s for a call and 10
    /// minutes for one that reads a whole database.
    pub fn new<S: Into<String>>(endpoints: impl IntoIterator<Item = S>) -> Self {
        ClientConfig {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            tls: None,
            credentials: None,
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(10),
            walk_timeout: Duration::from_secs(600),
            allows_plain_urls: false,
            max_message_bytes: DEFAULT_MAX_MESSAGE_BYTES,
            waits_for_connection: false,
            keep_alive_interval: Duration::from_secs(30),
            keep_alive_timeout: Duration::from_secs(10),
            network: None,
        }
    }

    /// The same settings for one other endpoint.
    #[must_use]
    pub fn at(&self, url: &str) -> Self {
        let mut config = ClientConfig { endpoints: vec![url.to_owned()], ..self.clone() };
        config.tls.take_if(|_| {
            self.allows_plain_urls && (url.starts_with("http:") || url.starts_with("unix:"))
        });
        config
    }

    /// With TLS.
    #[must_use]
    pub fn with_tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// With a user and password.
    #[must_use]
    pub fn with_credentials(mut self, user: &str, password: &str) -> Self {
        self.credentials = Some(Credentials::new(user, password));
        self
    }
}

/// Certificates.
#[derive(Debug, Clone)]
pub struct Tls {
    /// The CAs that sign the servers' certificates.
    pub ca: Pem,
    /// The client's certificate and its private key, if the servers require one.
    pub identity: Option<(Pem, Pem)>,
    /// The expected name in the servers' certificates. Without it, the endpoint's host.
    pub server_name: Option<String>,
    /// Whether any server certificate is accepted. See [`Tls::unverified`].
    pub takes_any_server: bool,
}

impl Tls {
    /// With a CA only, for servers that require no client certificate.
    pub fn new(ca: Pem) -> Self {
        Tls { ca, identity: None, server_name: None, takes_any_server: false }
    }

    /// Accepts any server certificate, so a man in the middle can read and change everything. Use
    /// it only for an option whose name says so.
    pub fn unverified() -> Self {
        Tls { takes_any_server: true, ..Tls::new(Pem::text("")) }
    }

    /// The usual three files.
    pub fn from_files(
        ca: impl Into<PathBuf>,
        cert: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Self {
        Tls {
            ca: Pem::File(ca.into()),
            identity: Some((Pem::File(cert.into()), Pem::File(key.into()))),
            server_name: None,
            takes_any_server: false,
        }
    }
}

/// PEM text, or the path of its file.
#[derive(Clone)]
pub enum Pem {
    /// A file.
    File(PathBuf),
    /// The text.
    Text(Zeroizing<Vec<u8>>),
}

impl Pem {
    /// From PEM text.
    pub fn text(pem: impl Into<Vec<u8>>) -> Self {
        Pem::Text(Zeroizing::new(pem.into()))
    }

    /// The text.
    ///
    /// # Errors
    /// The file cannot be read, or is too large.
    pub fn read(&self) -> Result<Zeroizing<Vec<u8>>, ClientError> {
        match self {
            Pem::Text(text) => Ok(text.clone()),
            Pem::File(path) => {
                read_pem(path).map_err(|source| ClientError::Pem { path: path.clone(), source })
            }
        }
    }
}

fn read_pem(path: &Path) -> std::io::Result<Zeroizing<Vec<u8>>> {
    // With room for a key, no copy of it is left behind.
    let mut bytes = Zeroizing::new(Vec::with_capacity(64 << 10));
    match std::fs::File::open(path)?.take(MAX_PEM_BYTES + 1).read_to_end(&mut bytes)? as u64 {
        ..=MAX_PEM_BYTES => Ok(bytes),
        _ => Err(std::io::Error::other("it is larger than 4 MiB")),
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Pem::File(path) => f.debug_tuple("File").field(path).finish(),
            Pem::Text(text) => write!(f, "Text({} bytes)", text.len()),
        }
    }
}

/// A user and password.
#[derive(Clone)]
pub struct Credentials {
    /// User.
    pub user: String,
    /// Password.
    pub password: Zeroizing<String>,
}

impl Credentials {
    /// A user and password.
    pub fn new(user: &str, password: &str) -> Self {
        Credentials { user: user.to_owned(), password: Zeroizing::new(password.to_owned()) }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

/// Splits a list of endpoints at its commas. Spaces and empty items are ignored. A socket's path is
/// used literally, with its commas and spaces.
pub(super) fn split(endpoints: &[String]) -> Vec<&str> {
    let mut all = Vec::new();
    for text in endpoints {
        match socket::path(text) {
            Some(_) => all.push(&**text),
            None => all.extend(text.split(',').map(str::trim).filter(|item| !item.is_empty())),
        }
    }
    all
}

/// An endpoint's URL with its scheme, checked against the TLS setting.
pub(super) fn normalise(text: &str, with_tls: bool) -> Result<String, ClientError> {
    let bad = |reason: &str| ClientError::BadEndpoint {
        endpoint: text.rsplit('@').next().unwrap_or_default().to_owned(),
        reason: reason.to_owned(),
    };
    if let Some(path) = socket::path(text) {
        let reason = if with_tls {
            Some("certificates are given, but a unix socket does not use TLS".to_owned())
        } else {
            socket::fault(path)
        };
        return reason.map_or_else(|| Ok(text.to_owned()), |reason| Err(bad(&reason)));
    }
    let full = match (text.contains("://"), with_tls) {
        (true, _) => text.to_owned(),
        (false, true) => format!("https://{text}"),
        (false, false) => format!("http://{text}"),
    };
    let full = with_usual_host(&full);
    let url = url::Url::parse(&full).map_err(|error| bad(&error.to_string()))?;
    match (url.scheme(), with_tls) {
        ("https", true) | ("http", false) => {}
        ("https", false) => return Err(bad("https needs certificates: give at least the CA")),
        ("http", true) => return Err(bad("certificates are given, but the scheme is http")),
        _ => return Err(bad("the scheme must be http, https or unix")),
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(bad("a URL must not contain a user or password: set them separately"));
    }
    if url.host_str().is_none_or(str::is_empty) || url.port().is_none() {
        return Err(bad("give host and port, for example https://10.0.0.1:2379"));
    }
    if url.path() != "/" || url.query().is_some() {
        return Err(bad("an endpoint must not have a path"));
    }
    Ok(full.trim_end_matches('/').to_owned())
}

/// etcdctl takes a missing host for this machine, and allows brackets around any host.
fn with_usual_host(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    match rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, port)) if !host.contains(':') => format!("{scheme}://{host}{port}"),
        None if rest.starts_with(':') => format!("{scheme}://127.0.0.1{rest}"),
        _ => url.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_get_a_scheme_and_wrong_ones_are_explained() {
        assert_eq!(normalise("127.0.0.1:2379", false).unwrap(), "http://127.0.0.1:2379");
        assert_eq!(normalise("cp1:2379", true).unwrap(), "https://cp1:2379");
        assert_eq!(normalise("https://[::1]:2379/", true).unwrap(), "https://[::1]:2379");
        for text in [":2379", "http://:2379", "[127.0.0.1]:2379", "http://[127.0.0.1]:2379"] {
            assert_eq!(normalise(text, false).unwrap(), "http://127.0.0.1:2379");
        }
        let socket = "unix:///run/a folder/etcd.sock";
        assert_eq!(normalise(socket, false).unwrap(), socket);
        for (text, tls, reason) in [
            ("https://cp1:2379", false, "CA"),
            ("http://cp1:2379", true, "scheme is http"),
            ("unix:///run/etcd.sock", true, "a unix socket does not use TLS"),
            ("unix://etcd.sock", false, "unix:///path"),
            ("ftp://cp1:2379", false, "http, https or unix"),
            ("http://cp1", false, "host and port"),
            ("http://cp1:2379/v3", false, "must not have a path"),
            ("http://cp1:99999", false, "port"),
            ("", false, "host"),
        ] {
            let error = normalise(text, tls).unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn endpoint_lists_may_have_spaces_and_a_trailing_comma() {
        let given = [" https://a:1 , b:2,".to_owned(), "unix:///run/a, b".to_owned(), ",".into()];
        assert_eq!(split(&given), ["https://a:1", "b:2", "unix:///run/a, b"]);
        assert!(split(&[" ".to_owned()]).is_empty());
    }

    #[test]
    fn a_password_in_a_url_is_refused_and_not_repeated() {
        let error = normalise("http://root:hunter2@cp1:2379", false).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
    }

    #[test]
    fn debug_shows_no_secret() {
        let mut tls = Tls::new(Pem::text("ca"));
        tls.identity = Some((Pem::text("cert"), Pem::text("hunter2")));
        let config =
            ClientConfig::new(["cp1:2379"]).with_tls(tls).with_credentials("root", "hunter2");
        let shown = format!("{config:?}");
        // Debug prints bytes as numbers.
        assert!(!shown.contains("hunter2") && !shown.contains("104, 117, 110"), "{shown}");
        assert!(shown.contains("root"), "{shown}");
    }
}
