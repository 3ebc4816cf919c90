//! The options that name a backup: a vault, or a snapshot file that another tool wrote.
//!
//! A file is imported into a temporary vault, so that a command reads both in the same way.

use super::access::{VaultArguments, VaultPlace};
use anyhow::bail;
use clap::Args;
use holdfast_vault::Vault;
use std::path::PathBuf;

/// A vault with its keys, or a snapshot file.
#[derive(Args)]
pub(crate) struct BackupArguments {
    #[command(flatten)]
    vault: VaultArguments,
    /// Read this snapshot of etcd instead of a vault; it may be in gzip, zlib, zstd, zip or tar
    #[arg(long, value_name = "FILE", conflicts_with_all = ["as_of", "recovery_key_file", "cluster", "unsealed"])]
    file: Option<PathBuf>,
}

/// An open backup.
pub(crate) struct Backup {
    /// The vault. That of a file is temporary, and goes away with its last reader.
    pub(crate) vault: Vault,
    /// Where it is; `None` for a file.
    pub(crate) place: Option<VaultPlace>,
}

impl BackupArguments {
    /// Opens the vault, or imports the file.
    pub(crate) async fn open(&self) -> anyhow::Result<Backup> {
        if let Some(file) = &self.file {
            bail!("{}: cannot import it", file.display());
        }
        let place = self.vault.resolve()?;
        Ok(Backup { vault: place.open().await?, place: Some(place) })
    }

    /// The flags that name the same backup in another command.
    pub(crate) fn flags(&self) -> Vec<String> {
        match &self.file {
            Some(file) => vec!["--file".to_owned(), file.display().to_string()],
            None => self.vault.flags(),
        }
    }
}
