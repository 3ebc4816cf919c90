//! The addresses on which a child etcd listens: loopback ports, or unix sockets in a private
//! directory.
//!
//! ```text
//! <directory>/          mode 0700, owned by us; the server's working directory
//!     client.sock       the clients' API
//!     peer.sock         the peers' API, which returns the whole database without authentication
//! ```
//!
//! With sockets the server does not listen on TCP at all, so only the directory's owner can reach
//! it. The server gets socket names relative to its working directory, because its peer listener
//! accepts no other paths. We connect by the directory's absolute path, or through our open handle
//! of the directory if that path is too long for a socket address.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_api::client::MOST_SOCKET_PATH_BYTES;

use super::ServerError;

pub(crate) const CLIENT_SOCKET: &str = "client.sock";
const PEER_SOCKET: &str = "peer.sock";

/// The advertised URL of a server without TCP, since etcd accepts no socket there. Nothing can
/// connect to port 0, and a single member never tries.
pub(crate) const UNREACHABLE_URL: &str = "http://127.0.0.1:0";

/// Where a server listens.
#[derive(Debug, Clone)]
pub enum Listens {
    /// On 127.0.0.1, where every user of this machine can reach it.
    Loopback(Ports),
    /// On unix sockets that only their owner can reach. Only for a single member.
    Sockets(Sockets),
}

/// Two loopback ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    /// For clients.
    pub client: u16,
    /// For other members.
    pub peer: u16,
}

/// A private directory for sockets. The client URL is valid until this is dropped.
#[derive(Debug, Clone)]
pub struct Sockets {
    directory: PathBuf,
    open: Arc<File>,
    /// The end of the sockets' names.
    suffix: &'static str,
}

impl From<Ports> for Listens {
    fn from(ports: Ports) -> Listens {
        Listens::Loopback(ports)
    }
}

impl From<[u16; 2]> for Ports {
    fn from([client, peer]: [u16; 2]) -> Ports {
        Ports { client, peer }
    }
}

impl Sockets {
    /// Uses a directory that only our user can enter.
    ///
    /// # Errors
    /// [`ServerError::File`], also if other users can enter the directory.
    pub(crate) fn in_directory(directory: &Path) -> Result<Sockets, ServerError> {
        let file = |source| ServerError::File { path: directory.to_owned(), source };
        let directory = std::path::absolute(directory).map_err(file)?;
        let open = File::open(&directory).map_err(file)?;
        let meta = open.metadata().map_err(file)?;
        let ours = meta.uid() == rustix::process::geteuid().as_raw();
        if !meta.is_dir() || !ours || meta.mode() & 0o077 != 0 {
            return Err(file(io::Error::other(
                "a directory for a server's sockets must belong to this user and have mode 0700",
            )));
        }
        Ok(Sockets { directory, open: Arc::new(open), suffix: "" })
    }

    /// For etcd 3.4, which accepts only socket names of the form `host:port`. Clients use a link
    /// with the usual name.
    pub(crate) fn with_port_in_names(self) -> Result<Sockets, ServerError> {
        let (suffix, path) = (":0", self.directory.join(CLIENT_SOCKET));
        symlink(format!("{CLIENT_SOCKET}{suffix}"), &path)
            .map_err(|source| ServerError::File { path, source })?;
        Ok(Sockets { suffix, ..self })
    }

    /// The directory.
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    fn client_url(&self) -> String {
        let path = self.directory.join(CLIENT_SOCKET);
        match path.to_str() {
            Some(path) if path.len() <= MOST_SOCKET_PATH_BYTES => format!("unix://{path}"),
            // A shorter path to the same directory.
            _ => format!("unix:///proc/self/fd/{}/{CLIENT_SOCKET}", self.open.as_raw_fd()),
        }
    }
}

impl Listens {
    /// The URL for clients in this process.
    pub(super) fn client_url(&self, tls: bool) -> String {
        match self {
            Listens::Loopback(ports) => loopback(ports.client, tls),
            Listens::Sockets(sockets) => sockets.client_url(),
        }
    }

    /// The peer URL that the server gets.
    pub(super) fn peer_url(&self, tls: bool) -> String {
        match self {
            Listens::Loopback(ports) => loopback(ports.peer, tls),
            Listens::Sockets(_) => UNREACHABLE_URL.to_owned(),
        }
    }

    /// The flags for all addresses.
    pub(super) fn flags(&self, tls: bool) -> [(&'static str, String); 4] {
        let (listen_client, client, listen_peer) = match self {
            Listens::Loopback(_) => {
                let client = self.client_url(tls);
                (client.clone(), client, self.peer_url(tls))
            }
            Listens::Sockets(Sockets { suffix, .. }) => (
                format!("unix://{CLIENT_SOCKET}{suffix}"),
                UNREACHABLE_URL.to_owned(),
                format!("unix://{PEER_SOCKET}{suffix}"),
            ),
        };
        [
            ("--listen-client-urls", listen_client),
            ("--advertise-client-urls", client),
            ("--listen-peer-urls", listen_peer),
            ("--initial-advertise-peer-urls", self.peer_url(tls)),
        ]
    }
}

fn loopback(port: u16, tls: bool) -> String {
    format!("{}://127.0.0.1:{port}", if tls { "https" } else { "http" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn sockets_need_a_private_directory_and_get_short_paths() {
        let root = tempfile::tempdir().unwrap();
        fs::set_permissions(root.path(), fs::Permissions::from_mode(0o700)).unwrap();
        let near = Sockets::in_directory(root.path()).unwrap().client_url();
        assert_eq!(near, format!("unix://{}/client.sock", root.path().display()));
        let far = root.path().join("d".repeat(100));
        fs::create_dir(&far).unwrap();
        fs::set_permissions(&far, fs::Permissions::from_mode(0o750)).unwrap();
        let error = Sockets::in_directory(&far).unwrap_err().to_string();
        assert!(error.contains("0700"), "{error}");
        fs::set_permissions(&far, fs::Permissions::from_mode(0o700)).unwrap();
        let sockets = Sockets::in_directory(&far).unwrap();
        let url = sockets.client_url();
        let path = url.strip_prefix("unix://").unwrap();
        assert!(path.len() <= MOST_SOCKET_PATH_BYTES, "{url}");
        fs::write(far.join(CLIENT_SOCKET), b"here").unwrap();
        assert_eq!(fs::read(path).unwrap(), b"here");
    }
}
