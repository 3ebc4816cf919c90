//! The options that name a backup: a vault, or a snapshot file that another tool wrote.
//!
//! A file is imported into a temporary vault, so that a command reads both in the same way.

use super::access::{VaultArguments, VaultPlace};
use super::point::PointArguments;
use anyhow::bail;
use clap::Args;
use holdfast_agent::snapshot::import::{Import, import};
use holdfast_policies::outcome::{Answer, Failure, Outcome};
use holdfast_restore::text;
use holdfast_vault::Vault;
use std::path::{Path, PathBuf};

/// A vault with its keys, or a snapshot file.
#[derive(Args)]
pub(crate) struct InputArguments {
    #[command(flatten)]
    vault: VaultArguments,
    #[command(flatten)]
    file: FileArgument,
}

/// `--file`, for a command that has [`VaultArguments`].
#[derive(Args, Default)]
pub(crate) struct FileArgument {
    /// Read this snapshot of etcd instead of a vault, without keys or a configuration. It may be
    /// in gzip, zlib, zstd, zip or tar, as k3s, RKE, k0s, kops and OpenShift write it
    #[arg(long, value_name = "FILE", conflicts_with_all = ["as_of", "recovery_key_file", "cluster", "unsealed"])]
    file: Option<PathBuf>,
}

/// An open backup.
pub(crate) struct Backup {
    /// The vault. That of a file is temporary, and goes away with its last reader.
    pub(crate) vault: Vault,
    /// Where it is; `None` for a file.
    pub(crate) place: Option<VaultPlace>,
    /// Only a file may lack one.
    pub(crate) has_checksum: bool,
}

#[derive(Clone, Copy)]
enum Purpose<'a> {
    Inventory,
    Salvage,
    Read(&'a PointArguments),
    Drill(&'a PointArguments),
}

impl InputArguments {
    /// Opens the vault, or imports the file, for a command that lists what it holds.
    pub(crate) async fn open(&self, outcome: &Outcome) -> anyhow::Result<Backup> {
        self.open_in(&std::env::temp_dir(), Purpose::Inventory, outcome).await
    }

    /// Opens it for a salvage, which fills holes from any of its revisions.
    pub(crate) async fn open_for_salvage(&self, outcome: &Outcome) -> anyhow::Result<Backup> {
        self.open_in(&std::env::temp_dir(), Purpose::Salvage, outcome).await
    }

    /// Opens it for a command that reads the state `which`, or the history up to it.
    pub(crate) async fn open_for(
        &self,
        which: &PointArguments,
        outcome: &Outcome,
    ) -> anyhow::Result<Backup> {
        self.open_in(&std::env::temp_dir(), Purpose::Read(which), outcome).await
    }

    /// Opens it for a drill of the state `which`, with the temporary files in `directory`.
    pub(crate) async fn open_for_drill(
        &self,
        which: &PointArguments,
        directory: &Path,
        outcome: &Outcome,
    ) -> anyhow::Result<Backup> {
        self.open_in(directory, Purpose::Drill(which), outcome).await
    }

    async fn open_in(
        &self,
        directory: &Path,
        purpose: Purpose<'_>,
        outcome: &Outcome,
    ) -> anyhow::Result<Backup> {
        if let Some(Import { vault, has_checksum, .. }) =
            self.file.import(&self.vault, directory, outcome).await?
        {
            return Ok(Backup { vault, place: None, has_checksum });
        }
        let mut place = self.vault.resolve(outcome)?;
        place.is_drilled = matches!(purpose, Purpose::Drill(_));
        let vault = match purpose {
            Purpose::Inventory => place.open(outcome).await?,
            Purpose::Salvage => outcome.take(
                place.open_vault().await?.answered_by(&[Answer::Inventory, Answer::Revision]),
            ),
            Purpose::Read(which) | Purpose::Drill(which) => place.open_for(which, outcome).await?,
        };
        Ok(Backup { vault, place: Some(place), has_checksum: true })
    }

    /// The flags that name the same backup in another command.
    pub(crate) fn flags(&self) -> Vec<String> {
        self.file.flags().unwrap_or_else(|| self.vault.flags())
    }
}

impl FileArgument {
    /// Imports the file if one is given, and prints what it holds.
    pub(crate) async fn import(
        &self,
        vault: &VaultArguments,
        directory: &Path,
        outcome: &Outcome,
    ) -> anyhow::Result<Option<Import>> {
        let Some(path) = &self.file else { return Ok(None) };
        if let Some(flag) = vault.typed_flag() {
            let text = format!("--file is read without a vault: leave out {flag}");
            bail!(Failure::Configuration.because(text));
        }
        let imported = outcome.take(import(path, directory).await?);
        errln!("{}", summary(path, &imported));
        Ok(Some(imported))
    }

    /// The option as flags again, for any working directory; `None` if it is not given.
    pub(crate) fn flags(&self) -> Option<Vec<String>> {
        let path = self.file.as_ref()?;
        let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
        Some(vec!["--file".to_owned(), path.display().to_string()])
    }

    /// Whether a file is given.
    pub(crate) fn is_given(&self) -> bool {
        self.file.is_some()
    }
}

pub(super) fn summary(path: &Path, Import { vault, packing, has_checksum }: &Import) -> String {
    let entry = vault.chain().catalogue().latest().cloned().unwrap_or_default();
    let name = packing.name.as_ref().map(|name| format!("{name} in ")).unwrap_or_default();
    let checksum = match has_checksum {
        true => "its SHA-256 is right",
        false => "it has no SHA-256, so a damaged value would not be noticed",
    };
    format!(
        "Read {name}{}: revisions {} to {}; {checksum}. The file was last modified {}.",
        path.display(),
        entry.compact_revision.max(1),
        entry.revision,
        text::time(entry.taken_ms)
    )
}
