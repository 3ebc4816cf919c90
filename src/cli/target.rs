//! The options that stand for a configuration: which etcd is backed up to which vault.

use super::access::given;
use super::etcdctl::EtcdctlArguments;
use anyhow::Context;
use clap::Args;
use holdfast_agent::config::draft::{Draft, Section};
use holdfast_api::client::Credentials;
use std::ffi::OsString;
use std::path::PathBuf;

/// The options of `backup` and `config init`.
#[derive(Args)]
pub(super) struct TargetArguments {
    /// The vault's address: a directory, s3://bucket/prefix, az://container/prefix or
    /// gs://bucket/prefix
    #[arg(long, value_name = "URL")]
    pub(super) to: Option<OsString>,
    /// The vault's key file, a Kubernetes EncryptionConfiguration [env: HOLDFAST_KEYS]
    #[arg(long, value_name = "FILE", requires = "to")]
    keys: Option<PathBuf>,
    /// The cluster in the vault, if the vault holds several
    #[arg(long, requires = "to")]
    cluster: Option<String>,
    /// Accept that no backup contains the keys of etcd's v2 API
    #[arg(long, requires = "to")]
    ignore_v2_keys: bool,
    #[command(flatten)]
    etcd: EtcdctlArguments,
}

impl TargetArguments {
    /// The configuration, and etcd's login if its password is in no file.
    pub(super) fn draft(&self) -> anyhow::Result<(Draft, Option<Credentials>)> {
        let address = given(self.to.as_deref().context("give the vault's address with --to")?)?;
        let keys = self.keys.clone().or_else(|| path_in("HOLDFAST_KEYS")).context(
            "give the key file with --keys FILE; for a new vault, `holdfast backup --init` makes it",
        )?;
        super::place::check_outside(&keys, std::slice::from_ref(&address)).context("--keys")?;
        let mut vault = Section::default();
        vault.set("url", Some(address.to_string()));
        vault.set("clusterId", self.cluster.as_deref());
        vault.set_path("encryptionConfig", Some(&keys))?;
        let (mut etcd, login) = self.etcd.section()?;
        etcd.set("ignoreV2Keys", self.ignore_v2_keys.then_some(true));
        Ok((Draft { etcd, vault, ..Draft::default() }, login))
    }
}

/// The path in a variable, unless that is empty.
pub(super) fn path_in(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// This user's state directory for `subject`, such as a vault's address.
pub(super) fn user_state_directory(subject: &str) -> anyhow::Result<PathBuf> {
    let base = path_in("XDG_STATE_HOME").filter(|path| path.is_absolute());
    let base = base.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
    let base = base.context("this user has no home directory: set XDG_STATE_HOME")?;
    let digest = holdfast_vault::access::sha256(subject.as_bytes());
    Ok(base.join("holdfast").join(holdfast_vault::format::hex(&digest[..8])))
}
