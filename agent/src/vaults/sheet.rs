//! Reads what a recovery sheet says about its vault, in the comments that `holdfast setup` writes.

use holdfast_policies::document::read_text;
use std::path::{Path, PathBuf};

/// The cluster that a recovery sheet names.
#[derive(Debug)]
pub struct Sheet {
    /// The file.
    pub path: PathBuf,
    /// The vault's address.
    pub address: String,
    /// The cluster's fingerprint.
    pub fingerprint: String,
    /// The cluster, if the vault held several.
    pub cluster: Option<String>,
}

impl Sheet {
    /// Reads a recovery sheet; `None` if the file is a plain key file, or cannot be read.
    pub fn read(path: &Path) -> Option<Sheet> {
        let bytes = super::read(path).ok()?;
        let text = read_text(&bytes).ok()?;
        let lines = || text.lines().map(|line| Vec::from_iter(line.split_whitespace()));
        let field = |name: &str| {
            lines().find_map(|words| match words[..] {
                ["#", own, value] if own == name => Some(value.to_owned()),
                _ => None,
            })
        };
        let cluster = lines().find_map(|words| match words[..] {
            ["#", "holdfast", "recover", .., "--cluster", cluster] => Some(cluster.to_owned()),
            _ => None,
        });
        let (address, fingerprint) = (field("Vault")?, field("Fingerprint")?);
        Some(Sheet { path: path.to_owned(), address, fingerprint, cluster })
    }
}
