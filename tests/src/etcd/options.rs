//! Options for starting a member: version, TLS, data directory, flags.

use crate::pki::Pki;
use holdfast_peers::{BUNDLED, holdfast, peer};
use holdfast_restore::server::ServerProgram;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Options for starting a member.
#[derive(Clone)]
pub struct Options {
    /// `3.5`, `3.6`, `3.7`, [`BUNDLED`], or the absolute path of another holdfast binary.
    pub version: String,
    /// TLS for clients and peers, with client certificates required.
    pub pki: Option<Arc<Pki>>,
    /// An existing data directory. Without it, the member gets an empty one in a temporary folder.
    pub data_dir: Option<PathBuf>,
    /// Where that folder is made, if not in the system's place for them.
    pub folders: Option<PathBuf>,
    /// Milliseconds that each message between the members of a cluster takes.
    pub peer_delay_ms: u64,
    /// The member's name.
    pub name: String,
    /// The cluster's token.
    pub token: String,
    /// More flags.
    pub extra: Vec<String>,
}

impl Options {
    /// An empty member without TLS.
    pub fn new(version: &str) -> Options {
        Options {
            version: version.to_owned(),
            pki: None,
            data_dir: None,
            folders: None,
            peer_delay_ms: 0,
            name: "default".to_owned(),
            token: "holdfast-tests".to_owned(),
            // A killed process loses nothing that it wrote, so fsync would only slow the tests.
            extra: vec!["--unsafe-no-fsync".to_owned()],
        }
    }

    /// With TLS.
    #[must_use]
    pub fn with_tls(mut self, pki: &Arc<Pki>) -> Options {
        self.pki = Some(Arc::clone(pki));
        self
    }

    /// With more flags.
    #[must_use]
    pub fn with_flags(mut self, flags: &[&str]) -> Options {
        self.extra.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self
    }

    /// On an existing data directory.
    #[must_use]
    pub fn with_data_dir(mut self, path: &Path) -> Options {
        self.data_dir = Some(path.to_owned());
        self
    }
}

/// The server program of a version.
pub(super) fn program(version: &str) -> ServerProgram {
    if version == BUNDLED {
        ServerProgram::in_holdfast(holdfast())
    } else if version.starts_with('/') {
        ServerProgram::in_holdfast(version)
    } else {
        peer(&format!("etcd-{version}")).into()
    }
}

/// The flags for TLS with client certificates.
pub fn tls_flags(pki: &Pki) -> Vec<String> {
    let (server, ca) = (pki.server(), pki.ca());
    let mut flags = vec!["--client-cert-auth".to_owned(), "--peer-client-cert-auth".to_owned()];
    for (flag, path) in [
        ("--cert-file", &server.cert),
        ("--key-file", &server.key),
        ("--trusted-ca-file", &ca),
        ("--peer-cert-file", &server.cert),
        ("--peer-key-file", &server.key),
        ("--peer-trusted-ca-file", &ca),
    ] {
        flags.push(flag.to_owned());
        flags.push(path.display().to_string());
    }
    flags
}
