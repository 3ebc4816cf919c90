//! Builds the command line that starts a member, ready to be pasted into a shell.
//!
//! It meets etcd's requirements: listen URLs must have IP addresses, not host names; each https URL
//! needs a certificate; and without client URLs etcd would listen on localhost only, where other
//! machines' API servers and `holdfast grow` cannot reach it.

use std::path::{Path, PathBuf};

use serde::Serialize;

/// The port of clients if no client URL is given.
const CLIENT_PORT: &str = "2379";

/// The TLS files for clients or for peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Certificate {
    /// The certificate.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CA that signs the certificates of clients or peers; `None` accepts connections without a
    /// certificate.
    pub trusted_ca: Option<PathBuf>,
}

/// What a command has in place of the directory of certificates that are not known.
pub const PLACEHOLDER: &str = "/PATH/TO/";

/// A member's TLS files, if known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TlsFiles {
    /// For clients (`--cert-file` …).
    pub client: Option<Certificate>,
    /// For other members (`--peer-cert-file` …).
    pub peer: Option<Certificate>,
}

/// A member to be started.
#[derive(Debug, Clone, Copy)]
pub struct Start<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its data directory.
    pub data_dir: &'a str,
    /// The directory of its write-ahead log, if it is outside the data directory.
    pub wal_dir: Option<&'a Path>,
    /// URLs at which other members reach it.
    pub peer_urls: &'a [String],
    /// URLs at which clients reach it.
    pub client_urls: &'a [String],
    /// `--initial-cluster`.
    pub initial_cluster: &'a str,
    /// `--initial-cluster-token`; `None` for a member that joins.
    pub token: Option<&'a str>,
    /// Its certificates.
    pub tls: &'a TlsFiles,
}

impl TlsFiles {
    /// The files that kubeadm writes below `pki` (`/etc/kubernetes/pki/etcd`).
    pub fn kubeadm(pki: &Path) -> TlsFiles {
        let pair = |name: &str| Certificate {
            cert: pki.join(format!("{name}.crt")),
            key: pki.join(format!("{name}.key")),
            trusted_ca: Some(pki.join("ca.crt")),
        };
        TlsFiles { client: Some(pair("server")), peer: Some(pair("peer")) }
    }

    /// A hint about missing files for these URLs; `None` if nothing is missing.
    pub fn missing(&self, peer_urls: &[String], client_urls: &[String]) -> Option<String> {
        let flags: Vec<&str> = [
            (client_urls, &self.client, "--cert-file, --key-file and --trusted-ca-file"),
            (peer_urls, &self.peer, "--peer-cert-file, --peer-key-file and --peer-trusted-ca-file"),
        ]
        .into_iter()
        .filter(|(urls, files, _)| is_https(urls) && files.is_none())
        .map(|(_, _, flags)| flags)
        .collect();
        (!flags.is_empty()).then(|| {
            format!(
                "the URLs are https, but there are no certificates in /etc/kubernetes/pki/etcd: \
                 replace /PATH/TO/… by your files, or give {}",
                flags.join(", and ")
            )
        })
    }
}

impl Start<'_> {
    /// The command and its arguments.
    pub fn command(&self, program: &str) -> Vec<String> {
        let mut command = vec![program.to_owned()];
        let mut add = |flag: &str, value: &str| command.extend([flag.to_owned(), value.to_owned()]);
        add("--name", self.name);
        add("--data-dir", self.data_dir);
        if let Some(wal_dir) = self.wal_dir {
            add("--wal-dir", &wal_dir.to_string_lossy());
        }
        add("--listen-peer-urls", &listen_urls(self.peer_urls, false));
        add("--initial-advertise-peer-urls", &self.peer_urls.join(","));
        add("--initial-cluster", self.initial_cluster);
        match self.token {
            Some(token) => add("--initial-cluster-token", token),
            None => add("--initial-cluster-state", "existing"),
        }
        if !self.client_urls.is_empty() {
            add("--listen-client-urls", &listen_urls(self.client_urls, true));
            add("--advertise-client-urls", &self.client_urls.join(","));
        }
        if is_https(self.client_urls) {
            command.extend(tls_flags("", self.tls.client.as_ref(), "server"));
        }
        if is_https(self.peer_urls) {
            command.extend(tls_flags("peer-", self.tls.peer.as_ref(), "peer"));
        }
        command
    }
}

/// What speaks for serving a new member's clients with TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientTls {
    /// Nothing.
    Unused,
    /// The member's source or cluster has TLS.
    Inherited,
    /// The member was given a certificate for its clients.
    Given,
}

impl ClientTls {
    /// For a member of a cluster with these client URLs, or for a copy of it.
    pub fn of_cluster<'a>(urls: impl IntoIterator<Item = &'a String>) -> ClientTls {
        let has_tls = urls.into_iter().any(|url| url.starts_with("https://"));
        if has_tls { ClientTls::Inherited } else { ClientTls::Unused }
    }
}

/// The client URL of a member for which none is typed: its first peer URL with the port for
/// clients. It opens nothing to the network that TLS has kept, or should keep, closed.
pub fn default_client_urls(peer_urls: &[String], tls: ClientTls) -> Vec<String> {
    let url = peer_urls.iter().find_map(|url| {
        let (scheme, host, _) = parts(url)?;
        let needs_tls = tls == ClientTls::Given || tls == ClientTls::Inherited && !is_loopback(url);
        Some(format!("{}://{host}:{CLIENT_PORT}", if needs_tls { "https" } else { scheme }))
    });
    url.into_iter().collect()
}

/// Whether only this machine reaches a URL.
pub fn is_loopback(url: &str) -> bool {
    parts(url).is_some_and(|(_, host, _)| {
        let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
        host == "localhost" || address.is_ok_and(|address| address.is_loopback())
    })
}

/// Scheme, host and port of a URL.
fn parts(url: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let (host, port) = rest.trim_end_matches('/').rsplit_once(':')?;
    ["http", "https"].contains(&scheme).then_some((scheme, host, port))
}

/// Whether any of these URLs has TLS.
pub fn is_https(urls: &[String]) -> bool {
    urls.iter().any(|url| url.starts_with("https://"))
}

/// The listen URLs for these advertised URLs. `local` adds the loopback address, which the tools
/// and the API server of a kubeadm node use.
pub fn listen_urls(urls: &[String], local: bool) -> String {
    let mut found: Vec<String> = Vec::new();
    let mut add = |url: String| {
        if !found.contains(&url) {
            found.push(url);
        }
    };
    for url in urls {
        let Some((scheme, host, port)) = parts(url) else {
            add(url.clone());
            continue;
        };
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        match bare.parse::<std::net::IpAddr>() {
            Ok(address) if local && !address.is_loopback() && !address.is_unspecified() => {
                add(format!("{scheme}://{host}:{port}"));
                add(format!("{scheme}://127.0.0.1:{port}"));
            }
            Err(_) if host != "localhost" => add(format!("{scheme}://0.0.0.0:{port}")),
            _ => add(format!("{scheme}://{host}:{port}")),
        }
    }
    found.join(",")
}

fn tls_flags(side: &str, files: Option<&Certificate>, name: &str) -> Vec<String> {
    let unknown = || Certificate {
        cert: format!("{PLACEHOLDER}{name}.crt").into(),
        key: format!("{PLACEHOLDER}{name}.key").into(),
        trusted_ca: Some(format!("{PLACEHOLDER}ca.crt").into()),
    };
    let Certificate { cert, key, trusted_ca } = files.cloned().unwrap_or_else(unknown);
    let file =
        |flag: &str, path: &Path| [format!("--{side}{flag}"), path.to_string_lossy().into_owned()];
    let mut flags: Vec<String> = Vec::new();
    flags.extend(file("cert-file", &cert));
    flags.extend(file("key-file", &key));
    if let Some(ca) = trusted_ca {
        flags.extend(file("trusted-ca-file", &ca));
        flags.push(format!("--{side}client-cert-auth"));
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listen_urls_of(urls: &[&str], local: bool) -> String {
        listen_urls(&urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>(), local)
    }

    #[test]
    fn listen_urls_have_addresses_instead_of_host_names() {
        for (urls, local, want) in [
            (&["https://cp1.example.com:2380"][..], false, "https://0.0.0.0:2380"),
            (&["http://localhost:2379"], true, "http://localhost:2379"),
            (&["https://10.0.0.1:2379"], true, "https://10.0.0.1:2379,https://127.0.0.1:2379"),
            (&["https://10.0.0.1:2380/"], false, "https://10.0.0.1:2380"),
            (&["http://127.0.0.1:1"], true, "http://127.0.0.1:1"),
            (&["https://[fd00::1]:2379"], false, "https://[fd00::1]:2379"),
            (&["https://a:1", "https://b:1"], false, "https://0.0.0.0:1"),
            (&["unix:///run/etcd.sock"], true, "unix:///run/etcd.sock"),
        ] {
            assert_eq!(listen_urls_of(urls, local), want, "{urls:?}");
        }
    }

    #[test]
    fn default_client_url_is_the_peer_host_with_port_2379() {
        let default =
            |url: &str| default_client_urls(&[url.to_owned()], ClientTls::Unused).join(",");
        assert_eq!(default("https://10.0.0.1:2380"), "https://10.0.0.1:2379");
        assert_eq!(default("http://[fd00::1]:2380"), "http://[fd00::1]:2379");
        let given = default_client_urls(&["http://localhost:1".to_owned()], ClientTls::Given);
        assert_eq!(given, ["https://localhost:2379"]);
        assert_eq!(default("unix:///run/etcd.sock"), "");
    }

    #[test]
    fn missing_certificates_give_a_hint() {
        let https = ["https://10.0.0.1:2380".to_owned()];
        let known = TlsFiles::kubeadm(Path::new("/etc/kubernetes/pki/etcd"));
        assert_eq!(known.missing(&https, &https), None);
        let hint = TlsFiles::default().missing(&https, &https).unwrap();
        assert!(hint.contains("--cert-file") && hint.contains("--peer-cert-file"), "{hint}");
        assert_eq!(TlsFiles::default().missing(&["http://a:1".to_owned()], &[]), None);
    }
}
