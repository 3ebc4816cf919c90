//! `holdfast vault copy`: copies a cluster's part of a vault to another store.

use crate::cli::access::{VaultArguments, given};
use crate::cli::consent::{self, Consent};
use crate::cli::creation;
use crate::cli::document::Document;
use crate::cli::place::{
    check_outside, check_unused_for_copy, is_own_vault, real_address, remember_disk,
};
use crate::cli::progress::Progress;
use clap::Args;
use holdfast_agent::vaults::VaultPlace;
use holdfast_agent::vaults::damage::of_unreadable;
use holdfast_policies::outcome::{Answer, Kind, Outcome};
use holdfast_restore::text;
use holdfast_vault::agents::recorded_damage;
use holdfast_vault::copy::{CopyMode, CopyReport};
use holdfast_vault::hidden::LogSearch;
use holdfast_vault::{Store, Vault, nodes};
use serde_json::json;
use std::ffi::OsString;

/// Arguments of `holdfast vault copy`.
#[derive(Args)]
pub(crate) struct CopyArguments {
    /// The other store. If agent.yaml does not name it, variables such as REPLICA1_AWS_REGION
    /// give it settings of its own
    #[arg(long, value_name = "URL")]
    to: OsString,
    /// Read everything in the other store and replace what is lost or damaged; delete nothing.
    /// Without this, missing objects are added, and those that were pruned here are deleted there
    #[arg(long)]
    heal: bool,
    #[command(flatten)]
    vault: VaultArguments,
}

pub(super) async fn copy(arguments: &CopyArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let (source, address) = (arguments.vault.resolve(outcome)?, given(&arguments.to)?);
    let is_other = real_address(&address) != real_address(&source.place.address);
    anyhow::ensure!(is_other, "--to is the vault itself: {address}");
    let keys = source.key_file.as_deref();
    keys.map_or(Ok(()), |keys| check_outside(keys, std::slice::from_ref(&address)))?;
    let store_number =
        source.configured.as_ref().and_then(|vault| vault.store_number(&address)).unwrap_or(1);
    let place = VaultPlace { address, store_number, ..source.place.clone() };
    let mut vault = source.open(outcome).await?;
    let hidden = crate::cli::access::VaultPlace::hidden(&vault, LogSearch::Missing).await;
    outcome.take(hidden.answered_by(&[Answer::Inventory]));
    let config = source.config.as_ref();
    let is_new = creation::is_empty(&place).await?;
    if is_new {
        check_unused_for_copy(&place.address, config, vault.access().cluster())?;
    }
    consent::permit(outcome, Consent::Implied)?;
    let target = place.store(!arguments.heal)?;
    let progress = Progress::reading("Copying", vault.store(), 0);
    // Either store may be the one that a check has found damaged.
    for store in [vault.store(), &target] {
        target.damage().report(recorded_damage(vault.chain(), store).await);
    }
    let mode = if arguments.heal { CopyMode::Heal } else { CopyMode::Mirror };
    let (names, head) = (vault.access().names(), vault.head());
    let is_of_replica = vault.store().exists(&names.replica()).await?;
    // A store that lacks no commit, or is refilled from a replica, may be the vault.
    let is_behind = !is_of_replica && !target.exists(&names.commit(head.era, head.number)).await?;
    let report = vault.copy_to(&target, mode).await?;
    if !arguments.heal && (is_new || is_behind) && !is_own_vault(&place.address, config) {
        vault.mark_replica(&target).await?;
        remember_disk(&place.address);
    }
    // A backup in the copy must keep what every node keeps. A vault knows its nodes better.
    if !source.is_past() {
        match arguments.heal || is_of_replica {
            true => nodes::copy_missing(vault.access(), &target).await?,
            false => nodes::copy(vault.access(), &target).await?,
        }
    }
    drop(progress);
    if arguments.heal {
        note_later_commits(&vault, &target, outcome).await?;
    } else if !source.is_past() {
        let lost = of_unreadable(vault.chain(), &report.unavailable);
        super::check::record(&vault, &lost, Vec::new(), outcome).await;
    }
    print_shortfalls(&report, outcome);
    outln!(
        "Copied {} ({}) to {}, up to commit {}; deleted {} there",
        text::count(report.copied, "object"),
        text::bytes(report.copied_bytes),
        target.address(),
        vault.head().number,
        text::count(report.deleted, "object")
    );
    if arguments.heal {
        outcome.extend_shown(super::healed::print(&vault, &place, &report.unavailable).await);
    }
    Ok(Document::object(json!({
        "to": target.address(),
        "commit": vault.head().number,
        "copied": report.copied,
        "copied_bytes": report.copied_bytes,
        "deleted": report.deleted,
    })))
}

fn print_shortfalls(report: &CopyReport, outcome: &Outcome) {
    for name in &report.unavailable {
        super::print_damage(format!("{name}: neither store has a sound copy"), outcome);
    }
    for name in &report.unsound_packs {
        let text = format!("{name} in the copy, so its log objects stay there; use --heal");
        super::print_damage(text, outcome);
    }
    for epoch in &report.shorter_epochs {
        let text = format!(
            "the copy has its own version of part {epoch} of the revision log, and may lack the \
             last revisions of that part. To get them, copy to an empty place"
        );
        outcome.add(Kind::LogForked, text);
    }
    if let Some(denied) = &report.denied {
        outcome.add(Kind::CopyHasMore, format!("pruned objects stay in the copy: {denied}"));
    }
}

async fn note_later_commits(
    vault: &Vault,
    healed: &Store,
    outcome: &Outcome,
) -> anyhow::Result<()> {
    let (era, number) = (vault.head().era, vault.head().number);
    if healed.exists(&vault.access().names().commit(era, number + 1)).await? {
        let text = format!(
            "this copy ends at commit {number}, so later objects were neither read nor repaired; \
             run `holdfast vault check` on {}",
            healed.address()
        );
        outcome.add(Kind::CopyHasMore, text);
    }
    Ok(())
}
