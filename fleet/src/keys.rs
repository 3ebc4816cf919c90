//! The key files of a fleet, and the choice of one for each cluster.
//!
//! The files are not merged. A recovery takes one file, so the verdict must hold for one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use holdfast_agent::env::ConnectKms;
use holdfast_agent::vaults::KeyFiles;
use holdfast_agent::vaults::sheet::Sheet;
use holdfast_policies::outcome::{Kind, Outcome};
use holdfast_vault::access::AccessError;
use holdfast_vault::chain::ChainError;
use holdfast_vault::keys::{KeyName, Providers, Sealing, WrapError};
use holdfast_vault::{Vault, VaultError, VaultOptions, hidden};

use crate::Location;
use crate::search::Failure;

/// The most files in a folder of keys.
const MAX_FILES: usize = 20_000;

/// The provider's kind, its name and the key id of a wrap.
pub(crate) type WrapName = [String; 3];

/// All keys that were given.
#[derive(Debug, Default)]
pub struct Keys {
    files: Vec<KeyFile>,
    /// The YAML files that cannot be read. Each may be the sheet of a cluster that is gone.
    pub(crate) unusable: Vec<Failure>,
}

#[derive(Debug)]
struct KeyFile {
    providers: Providers,
    names: Vec<KeyName>,
    /// The flags that give it to another command.
    flags: Vec<String>,
    sheet: Option<Sheet>,
    /// `None`: it is a recovery key, or `--unsealed`.
    path: Option<PathBuf>,
}

/// An open copy of a cluster.
#[derive(Debug)]
pub struct OpenVault {
    /// The vault.
    pub vault: Vault,
    /// The flags with which another command opens the same, in any working directory.
    pub flags: Vec<String>,
}

impl Keys {
    /// Adds a key file, or all in a folder. Other files in the folder give a note.
    pub fn add_path(
        &mut self,
        path: &Path,
        connect: &ConnectKms,
        outcome: &Outcome,
    ) -> anyhow::Result<()> {
        let files = |path| KeyFiles { encryption_config: Some(path), ..KeyFiles::default() };
        if !path.is_dir() {
            return self.add(&files(path.to_owned()), connect, outcome);
        }
        let entries = path.read_dir().with_context(|| format!("cannot read {}", path.display()))?;
        let paths = entries.take(MAX_FILES + 1).map(|entry| Ok(entry?.path()));
        let mut paths = paths.collect::<std::io::Result<Vec<_>>>()?;
        ensure!(paths.len() <= MAX_FILES, "{} has more than {MAX_FILES} files", path.display());
        let is_hidden = |name: &std::ffi::OsStr| name.as_encoded_bytes().starts_with(b".");
        paths.retain(|path| !path.file_name().is_some_and(is_hidden));
        paths.sort();
        let before = self.files.len();
        for path in paths {
            let is_yaml = path.extension().is_some_and(|end| end == "yaml" || end == "yml");
            let address = path.display().to_string();
            let added = match path.is_file() {
                true => self.add(&files(path), connect, outcome),
                false => Err(anyhow!("{address} is not a regular file")),
            };
            let Err(error) = added else { continue };
            outcome.add(Kind::KeyFileSkipped, format!("left out of the keys: {error}"));
            // The error can quote the file, so no page shows it.
            let reason = "this key file or recovery sheet cannot be read".to_owned();
            self.unusable.extend(is_yaml.then_some(Failure { address, reason }));
        }
        ensure!(self.files.len() > before, "{} has no key file that can be read", path.display());
        Ok(())
    }

    /// Adds keys that are used together.
    pub fn add(
        &mut self,
        files: &KeyFiles,
        connect: &ConnectKms,
        outcome: &Outcome,
    ) -> anyhow::Result<()> {
        let providers = files.providers(connect)?;
        files.exposures().for_each(|text| outcome.add(Kind::KeyFileExposed, text));
        let mut flags = Vec::new();
        let paths =
            [("--keys", &files.encryption_config), ("--recovery-key-file", &files.recovery_key)];
        for (flag, path) in paths {
            if let Some(path) = path {
                flags.extend([flag.to_owned(), std::path::absolute(path)?.display().to_string()]);
            }
        }
        flags.extend((files.sealing == Sealing::None).then(|| "--unsealed".to_owned()));
        let sheet = files.encryption_config.as_deref().and_then(Sheet::read);
        let path = files.encryption_config.clone();
        self.files.push(KeyFile { names: providers.names(), providers, flags, sheet, path });
        Ok(())
    }

    /// Whether none was added.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub(crate) fn sheets(&self) -> impl Iterator<Item = &Sheet> {
        self.files.iter().filter_map(|file| file.sheet.as_ref())
    }

    /// The key files that fit none of these wraps. A sheet is left out, since it names its vault.
    pub(crate) fn unused<'a>(&self, wraps: impl Iterator<Item = &'a WrapName>) -> Vec<&Path> {
        let (mut by_name, mut by_id) = (BTreeSet::new(), BTreeSet::new());
        for [kind, name, key_id] in wraps {
            by_name.insert((kind.as_str(), name.as_str()));
            by_id.insert((kind.as_str(), key_id.as_str()));
        }
        let is_used = |own: &KeyName| match &own.key_id {
            Some(key_id) => by_id.contains(&(own.kind.as_str(), key_id)),
            None => by_name.contains(&(own.kind.as_str(), &own.name)),
        };
        let unused = |file: &&KeyFile| file.sheet.is_none() && !file.names.iter().any(is_used);
        self.files.iter().filter(unused).filter_map(|file| file.path.as_deref()).collect()
    }

    /// Opens a cluster with the file that opens most of it. A refusal names the key that is needed,
    /// so only files with that key are tried.
    pub(crate) async fn open(&self, location: &Location) -> anyhow::Result<OpenVault> {
        let is_own = |file: &&KeyFile| {
            file.sheet.as_ref().is_some_and(|sheet| sheet.address == location.address())
        };
        let mut file = self.files.iter().find(is_own).or(self.files.first()).context("no keys")?;
        let mut tried: Vec<&KeyFile> = Vec::new();
        let opened = loop {
            let errors = match file.open(location).await {
                Ok(opened) => break opened,
                Err(VaultError::Chain(ChainError::Keys(AccessError::Locked {
                    errors, ..
                }))) => errors,
                Err(error) => return Err(file.explain(location, error).await),
            };
            tried.push(file);
            let next = self.files.iter().find(|other| {
                errors.iter().any(|(_, error)| other.may_open(error))
                    && !tried.iter().any(|known| std::ptr::eq(*known, *other))
            });
            file = next.ok_or_else(|| locked(&errors))?;
        };
        let lacking = file.lacking_sealing_keys(&opened.vault);
        let others = self.files.iter().filter(|_| lacking > 0);
        let best = others.min_by_key(|other| other.lacking_sealing_keys(&opened.vault));
        match best.filter(|best| best.lacking_sealing_keys(&opened.vault) < lacking) {
            Some(best) => Ok(best.open(location).await.unwrap_or(opened)),
            None => Ok(opened),
        }
    }
}

fn locked(errors: &[(String, WrapError)]) -> anyhow::Error {
    let mut keys = Vec::new();
    for (_, error) in errors {
        keys.push(match error {
            WrapError::NoProvider { needed, .. } | WrapError::WrongKey { needed, .. } => {
                needed.to_string()
            }
            WrapError::UnencryptedSealingKey { .. } => "--unsealed".to_owned(),
            other => return anyhow!("{other}"),
        });
    }
    anyhow!("none of the given keys opens it; it needs {}", keys.join(", or "))
}

impl KeyFile {
    fn options(&self, location: &Location) -> VaultOptions {
        VaultOptions {
            cluster: Some(location.cluster),
            ..VaultOptions::new(self.providers.clone())
        }
    }

    /// The usual advice for a missing vault is to create one, which would do harm here.
    async fn explain(&self, location: &Location, error: VaultError) -> anyhow::Error {
        if error.may_be_loss()
            && let Ok(Some(hidden)) =
                hidden::search(&location.store, &|| self.options(location)).await
        {
            return anyhow!("the vault does not open: {hidden}");
        }
        match error {
            VaultError::NoVault { .. } => anyhow!("the vault has vanished"),
            error => error.into(),
        }
    }

    async fn open(&self, location: &Location) -> Result<OpenVault, VaultError> {
        let store = location.store.clone().keeping_small_objects();
        let vault = Vault::open(store, self.options(location)).await?;
        let own = ["--from", location.address(), "--cluster", &location.cluster.to_string()]
            .map(str::to_owned);
        Ok(OpenVault { vault, flags: [&own[..], &self.flags, &location.flags].concat() })
    }

    fn may_open(&self, refusal: &WrapError) -> bool {
        match refusal {
            WrapError::NoProvider { needed, .. }
            | WrapError::WrongKey { needed, .. }
            | WrapError::Service { needed, .. } => {
                let id = needed.key_id.as_deref().unwrap_or_default();
                self.has(needed.kind.as_str(), &needed.name, id)
            }
            WrapError::UnencryptedSealingKey { .. } => self.providers.unsealed(),
            _ => false,
        }
    }

    /// A KMS plugin is known only by its name.
    fn has(&self, kind: &str, name: &str, key_id: &str) -> bool {
        self.names.iter().any(|own| {
            own.kind.as_str() == kind
                && own.key_id.as_ref().map_or(own.name == name, |own| own == key_id)
        })
    }

    fn lacking_sealing_keys(&self, vault: &Vault) -> usize {
        let lacking = vault.head().sealing_keys.iter().filter(|key| {
            let mut wraps = key.wraps.iter();
            !wraps.any(|wrap| self.has(&wrap.provider_kind, &wrap.provider_name, &wrap.key_id))
        });
        lacking.count()
    }
}
