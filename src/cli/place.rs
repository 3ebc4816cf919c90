//! Checks a place before anything is written to it. Paths are compared without their links.
//!
//! No key goes into a vault, and no new vault appears where this machine remembers another, as
//! below the mount point of a missing disk.

use super::access::default_config;
use super::target::user_state_directory;
use anyhow::bail;
use holdfast_agent::Config;
use holdfast_agent::report::state::{AgentState, STATE_FILE};
use holdfast_policies::outcome::Failure;
use holdfast_restore::control_plane::files::Disk;
use holdfast_restore::plan::shell_line;
use holdfast_restore::swap::is_mount_point;
use holdfast_vault::format::{ClusterId, ROOT_NAME};
use holdfast_vault::ownership::create_private_folders;
use holdfast_vault::store::Address;
use std::path::{Path, PathBuf};

fn real_path(path: &Path) -> std::io::Result<PathBuf> {
    Disk::own().locate(&std::path::absolute(path)?.to_string_lossy())
}

/// One text for all addresses of a place.
pub(super) fn real_address(address: &Address) -> String {
    let real = if let Address::Local(folder) = address { real_path(folder).ok() } else { None };
    real.map_or_else(|| address.to_string(), |folder| Address::Local(folder).to_string())
}

/// The link to the state directory of this user's backups to a place.
fn link_of(address: &Address) -> anyhow::Result<PathBuf> {
    user_state_directory(&format!("place {}", real_address(address)))
}

/// Refuses a file with a key or plain data inside one of these stores, or inside any other vault.
pub(super) fn check_outside(file: &Path, stores: &[Address]) -> anyhow::Result<()> {
    let real = real_path(file)?;
    let is_vault = |folder: &&Path| folder.join(ROOT_NAME).is_file() && folder.join("c").is_dir();
    let mut around = real.ancestors().find(is_vault).map(Path::to_owned);
    for store in stores {
        if let Address::Local(folder) = store
            && real.starts_with(real_path(folder)?)
        {
            around = Some(folder.clone());
        }
    }
    let Some(folder) = around else { return Ok(()) };
    bail!(Failure::Refused.because(format!(
        "{} is inside the vault {}, so whoever reads that or a copy could read it; choose \
         another place",
        file.display(),
        Address::Local(folder)
    )))
}

/// Lets [`check_unused`] find the `state` of backups to `address` under any of its names.
pub(super) fn remember(address: &Address, state: &Path) {
    if let Ok(link) = link_of(address)
        && !link.exists()
    {
        drop(std::fs::remove_file(&link));
        drop(std::os::unix::fs::symlink(state, link));
    }
}

/// The state files and directories that record this machine's backups to `address`.
fn records_of(address: &Address, config: Option<&Config>) -> Vec<PathBuf> {
    let (real, default) = (real_address(address), default_config().ok().flatten());
    let is_its_agent = |config: &&Config| {
        config.has_file()
            && config.vault.address().is_ok_and(|own| real_address(&own) == real)
            && AgentState::load(&config.state_directory).is_ok_and(|state| state.witness.is_some())
    };
    let agents = config.into_iter().chain(&default).filter(is_its_agent);
    let of_user = [address.to_string(), real.clone()].map(|url| user_state_directory(&url));
    let of_user = of_user.into_iter().chain([link_of(address)]).flatten();
    let all = agents.map(|config| config.state_directory.join(STATE_FILE)).chain(of_user);
    let mut all = Vec::from_iter(all.filter_map(|path| path.canonicalize().ok()));
    all.sort();
    all.dedup();
    all
}

/// Whether this machine backs up to `address`, or is configured to.
pub(super) fn is_own_vault(address: &Address, config: Option<&Config>) -> bool {
    let configured = config.and_then(|config| config.vault.address().ok());
    configured.is_some_and(|own| real_address(&own) == real_address(address))
        || !records_of(address, config).is_empty()
}

/// Refuses an address without a vault, if this machine has backed up to it.
pub(super) fn check_unused(address: &Address, config: Option<&Config>) -> anyhow::Result<()> {
    refuse_remembered(address, &records_of(address, config))
}

/// The same for the first copy of `cluster` to an address. It may refill its own vault, and a copy
/// may begin anew unless the disk of the last one is missing.
pub(super) fn check_unused_for_copy(
    address: &Address,
    config: Option<&Config>,
    cluster: ClusterId,
) -> anyhow::Result<()> {
    let (mut records, cluster) = (records_of(address, config), cluster.to_string());
    let is_of_cluster = |record: &PathBuf| {
        let of_agent = AgentState::load(&record.with_file_name("")).ok().and_then(|it| it.witness);
        record.join(&cluster).exists() || of_agent.is_some_and(|seen| seen.cluster == cluster)
    };
    records.retain(|record| !is_of_cluster(record));
    let is_unmounted = |link: &PathBuf| link.read_link().is_ok_and(|disk| !is_mount_point(&disk));
    records.extend(disk_link_of(address).ok().filter(is_unmounted));
    refuse_remembered(address, &records)
}

/// The link to the mount point of the disk on which this user has made a copy.
fn disk_link_of(address: &Address) -> anyhow::Result<PathBuf> {
    user_state_directory(&format!("disk {}", real_address(address)))
}

/// Notes which disk a copy is on. A user without a state directory does without.
pub(super) fn remember_disk(address: &Address) -> Option<()> {
    let Address::Local(folder) = address else { return None };
    let (real, link) = (real_path(folder).ok()?, disk_link_of(address).ok()?);
    let disk = real.ancestors().find(|it| it.parent().is_some() && is_mount_point(it))?;
    create_private_folders(&link.with_file_name("")).ok()?;
    drop(std::fs::remove_file(&link));
    std::os::unix::fs::symlink(disk, link).ok()
}

fn refuse_remembered(address: &Address, records: &[PathBuf]) -> anyhow::Result<()> {
    if records.is_empty() {
        return Ok(());
    }
    let paths = records.iter().map(|path| path.to_string_lossy().into_owned());
    let forget = shell_line(&Vec::from_iter(["rm".into(), "-r".into()].into_iter().chain(paths)));
    bail!(Failure::NoVault.because(format!(
        "the vault that earlier backups used is no longer at {address}. Check that its disk is \
         mounted, or see docs/runbooks/stolen-credentials.md. To forget it and create \
         another, first run: {forget}"
    )))
}
