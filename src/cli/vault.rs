//! `holdfast vault …`: creates, checks, prunes and inspects a vault.

pub(super) mod check;
mod copy;
mod export;
mod healed;
mod keys;
mod pack;
mod prune;
mod stats;

use super::access::{KeyArguments, VaultArguments, VaultPlace};
use super::consent::{self, Consent};
use super::contract::Output;
use super::creation::{PacksArgument, create};
use super::runtime;
use crate::cli::document::Document;
use anyhow::Context;
use clap::{Args, Subcommand};
use holdfast_policies::duration::{self, DurationError};
use holdfast_policies::moment::{Direction, Moment};
use holdfast_policies::outcome::{Answer, Caveat, Failure, Kind, Outcome};
use holdfast_vault::VaultError;
use holdfast_vault::hidden::LogSearch;
use holdfast_vault::keys::RecoveryKey;
use holdfast_vault::vault::Vault;
use jiff::{Timestamp, tz::TimeZone};
use serde_json::{Value, json};
use std::ffi::OsString;

/// For a vault with a log that is not packed.
pub(super) const PACK_ADVICE: &str = "The revision log is not packed. Once all agents are \
    upgraded, `holdfast vault pack` makes it smaller and allows a window of up to 400 days.";

/// Commands for a vault.
#[derive(Subcommand)]
pub(crate) enum VaultCommand {
    /// Create a vault and print its fingerprint
    Init(InitArguments),
    /// Verify the stored data
    Check(check::CheckArguments),
    /// Remove the snapshots that the retention policy does not keep, and delete unneeded objects
    Prune(prune::PruneArguments),
    /// Switch the vault to packs, which hold the revision log in fewer and smaller objects
    Pack(pack::PackArguments),
    /// Show what is stored, by kind, and how much was added in the last day
    Stats(stats::StatsArguments),
    /// Keep a snapshot regardless of the retention policy
    Pin(PinArguments),
    /// Remove a pin
    Unpin(UnpinArguments),
    /// Create a recovery key: print its secret half, to be kept on paper, and its recipient for
    /// agent.yaml
    RecoveryKey(keys::RecoveryKeyArguments),
    /// List the keys and how much data each opens
    Keys(keys::KeysArguments),
    /// Switch the vault to the first key in the key file
    Rewrap(keys::RewrapArguments),
    /// Write a snapshot to an unencrypted file that etcdutl can restore
    Export(export::ExportArguments),
    /// Copy the vault to another store, bring a copy up to date, or heal a store from a copy
    Copy(copy::CopyArguments),
}

pub(crate) fn run(command: VaultCommand, outcome: &Outcome) -> anyhow::Result<Document> {
    runtime()?.block_on(async {
        match command {
            VaultCommand::Init(arguments) => init(&arguments, outcome).await,
            VaultCommand::Check(arguments) => check::check(&arguments, outcome).await,
            VaultCommand::Prune(arguments) => prune::prune(&arguments, outcome).await,
            VaultCommand::Pack(arguments) => pack::pack(&arguments, outcome).await,
            VaultCommand::Stats(arguments) => stats::stats(&arguments, outcome).await,
            VaultCommand::Pin(arguments) => pin(&arguments, outcome).await,
            VaultCommand::Unpin(arguments) => unpin(&arguments, outcome).await,
            VaultCommand::RecoveryKey(arguments) => keys::recovery_key(&arguments),
            VaultCommand::Keys(arguments) => keys::keys(&arguments, outcome).await,
            VaultCommand::Rewrap(arguments) => keys::rewrap(&arguments, outcome).await,
            VaultCommand::Copy(arguments) => copy::copy(&arguments, outcome).await,
            VaultCommand::Export(arguments) => export::export(&arguments, outcome).await,
        }
    })
}

/// Prints a line of a report about damage that the command has met.
fn print_damage(text: impl std::fmt::Display, outcome: &Outcome) {
    outln!("DAMAGED {text}");
    outcome.extend_shown([Caveat::new(Kind::DamageRemains, format!("damaged {text}"))]);
}

/// Arguments of `holdfast vault init`.
#[derive(Args)]
pub(crate) struct InitArguments {
    /// The vault's address: file:///path, s3://bucket/prefix, az://container/prefix or
    /// gs://bucket/prefix [default: from the agent's configuration]
    url: Option<OsString>,
    /// The same address as an option
    #[arg(long, value_name = "URL", conflicts_with = "url")]
    to: Option<OsString>,
    /// Create and print a recovery key; kept on paper, it opens the vault if all other keys are
    /// lost
    #[arg(long, conflicts_with = "recovery_key_file")]
    recovery: bool,
    /// Write the vault's root object again if it is lost or damaged, from its encrypted copy in the
    /// chain of commits
    #[arg(long, conflicts_with = "recovery")]
    rebuild_root: bool,
    /// Add a cluster to an existing vault, with its own data keys and its own chain of commits
    #[arg(long, conflicts_with = "rebuild_root")]
    add_cluster: bool,
    /// Succeed also if the vault exists already, provided that the keys open it
    #[arg(long, conflicts_with_all = ["rebuild_root", "add_cluster"])]
    if_missing: bool,
    /// A name for the cluster, to be used with --cluster
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    packs: PacksArgument,
    #[command(flatten)]
    keys: KeyArguments,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

async fn rebuild_root(arguments: &InitArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let place = arguments
        .keys
        .resolve(arguments.url.as_deref().or(arguments.to.as_deref()), outcome)?
        .place;
    consent::permit(outcome, Consent::Implied)?;
    let vault = Vault::rebuild_root(place.store(false)?, place.options()).await?;
    outln!("Wrote the root object at {} again.", vault.store().address());
    outcome.take(
        VaultPlace::hidden(&vault, LogSearch::Missing).await.answered_by(&[Answer::Inventory]),
    );
    outln!("  fingerprint  {}: compare it with your copy", vault.fingerprint());
    outln!("  An older copy may have that of the id alone: {}", vault.id_fingerprint());
    Ok(Document::object(identity(&vault, false)))
}

async fn init(arguments: &InitArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    if arguments.rebuild_root {
        return rebuild_root(arguments, outcome).await;
    }
    let mut resolved =
        arguments.keys.resolve(arguments.url.as_deref().or(arguments.to.as_deref()), outcome)?;
    if !arguments.if_missing {
        return create_cluster(arguments, &resolved, arguments.name.clone(), outcome).await;
    }
    // The next run must select the cluster that this one creates.
    if let (Some(name), Some(selected)) = (&arguments.name, &resolved.place.cluster) {
        anyhow::ensure!(
            name == selected,
            Failure::Configuration.because(format!(
                "--name is {name}, but --cluster or vault.clusterId selects {selected}"
            ))
        );
    }
    resolved.place.cluster = arguments.name.clone().or(resolved.place.cluster);
    let vault = match resolved.open(outcome).await {
        Ok(vault) => vault,
        // No cluster is ever created with a given id.
        Err(error) if resolved.place.options().cluster.is_some() => return Err(error),
        Err(_) => {
            match create_cluster(arguments, &resolved, resolved.place.cluster.clone(), outcome)
                .await
            {
                Err(error) if matches!(error.downcast_ref(), Some(VaultError::Exists { .. })) => {
                    resolved
                        .open(outcome)
                        .await
                        .context("a vault exists already, but does not open")?
                }
                created => return created,
            }
        }
    };
    outln!("A vault exists already at {}, and the keys open it", vault.store().address());
    print_identity(&vault);
    Ok(Document::object(identity(&vault, false)))
}

fn identity(vault: &Vault, is_created: bool) -> Value {
    json!({
        "vault": vault.store().address(),
        "created": is_created,
        "cluster": vault.access().cluster().to_string(),
        "name": vault.cluster_name(),
        "fingerprint": vault.fingerprint(),
        "encrypted": !vault.is_unsealed(),
    })
}

fn print_identity(vault: &Vault) {
    outln!("  cluster      {}", vault.access().cluster());
    if !vault.cluster_name().is_empty() {
        outln!("  name         {}", vault.cluster_name());
    }
    outln!("  fingerprint  {}", vault.fingerprint());
}

/// Creates a vault with its first cluster, or adds a cluster.
async fn create_cluster(
    arguments: &InitArguments,
    resolved: &VaultPlace,
    name: Option<String>,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    let mut place = resolved.place.clone();
    let recovery = arguments.recovery.then(keys::new_recovery);
    let recipient = recovery.as_ref().map(RecoveryKey::recipient);
    let configured = place.providers.recipient();
    place.providers = place.providers.with_recipient(recipient);
    // Checked before the vault's folder is created, so that a refused command leaves nothing
    // behind.
    let unsealed = place.providers.unsealed();
    place.providers.check_wraps(unsealed)?;
    let options = arguments.packs.options(&place, name);
    let vault = if arguments.add_cluster {
        let vault = Vault::add_cluster(place.store(false)?, options).await?;
        outln!("Added a cluster to the vault at {}", vault.store().address());
        vault
    } else {
        let keys = resolved.key_file.as_deref();
        let vault = create(&place, options, (resolved.config.as_ref(), keys), outcome).await?;
        outln!("Created a vault at {}", vault.store().address());
        vault
    };
    print_identity(&vault);
    outln!(
        "Keep the fingerprint and a copy of the keys away from this machine and from the store. Without \
         the keys no restore is possible; `holdfast restore --fingerprint` checks that the vault is yours."
    );
    let mut fields = identity(&vault, true);
    if let Some(recovery) = &recovery {
        keys::give_recovery(recovery, arguments.output, &mut fields).context(
            "the vault is created, but its recovery key is lost. Make another one with `holdfast \
             vault recovery-key`",
        )?;
        if let Some(old) = configured {
            let old = old.key_id();
            let text =
                format!("the configuration still names the recovery key {old}. Replace that line");
            outcome.add(Kind::RecoveryKeyDiffers, text);
        }
    }
    if vault.is_unsealed() {
        outln!(
            "This vault is NOT ENCRYPTED: anyone who can read the store can read the cluster's secrets."
        );
    }
    Ok(Document::object(fields))
}

/// Arguments of `holdfast vault pin`.
#[derive(Args)]
pub(crate) struct PinArguments {
    /// The snapshot's number
    snapshot: u64,
    /// Why the snapshot is kept
    #[arg(long)]
    reason: String,
    /// When the pin ends, such as 2027-01-01, "2027-01-01 15:00" or "30 days" [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_future_time)]
    until: Option<Moment>,
    #[command(flatten)]
    vault: VaultArguments,
}

/// Parses a time in the future, in this machine's time zone.
fn parse_future_time(text: &str) -> anyhow::Result<Moment> {
    let moment = Moment::read(text, Timestamp::now(), &TimeZone::system(), Direction::Ahead)?;
    // A time of day may end in `p.m.`.
    let is_ambiguous = duration::has_bare_m(text) && !text.contains(':') && !text.contains(".m");
    anyhow::ensure!(!is_ambiguous, DurationError::Ambiguous { read: text.to_owned() });
    Ok(moment)
}

async fn pin(arguments: &PinArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let place = arguments.vault.resolve(outcome)?;
    let mut vault = place.open_to_write(outcome).await?;
    // What the agent has noted may be readable only for its user, and a pin harms nothing.
    if prune::broken_snapshots(&mut vault, None).await?.contains(&arguments.snapshot) {
        let text = format!(
            "snapshot {} cannot be restored; `holdfast vault check` says why",
            arguments.snapshot
        );
        outcome.add(Kind::SnapshotBroken, text);
        consent::permit(outcome, Consent::Unattended)?;
    }
    let until = arguments.until.as_ref().map_or(0, |until| until.timestamp().as_millisecond());
    let number = vault.pin(arguments.snapshot, &arguments.reason, until).await?;
    let end = arguments.until.as_ref().map(|until| format!(" until {until}")).unwrap_or_default();
    outln!("Pinned snapshot {}{end} (commit {number})", arguments.snapshot);
    let until_ms = arguments.until.is_some().then_some(until);
    Ok(Document::object(
        json!({"snapshot": arguments.snapshot, "commit": number, "until_ms": until_ms}),
    ))
}

/// Arguments of `holdfast vault unpin`.
#[derive(Args)]
pub(crate) struct UnpinArguments {
    /// The snapshot's number
    snapshot: u64,
    #[command(flatten)]
    vault: VaultArguments,
}

async fn unpin(arguments: &UnpinArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let mut vault = arguments.vault.resolve(outcome)?.open_to_write(outcome).await?;
    let number = vault.unpin(arguments.snapshot).await?;
    outln!("Unpinned snapshot {} (commit {number})", arguments.snapshot);
    Ok(Document::object(json!({"snapshot": arguments.snapshot, "commit": number})))
}
