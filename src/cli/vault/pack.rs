//! `holdfast vault pack`: switches a vault to packs, and packs its log.

use crate::cli::access::VaultArguments;
use crate::cli::consent::{self, Consent};
use crate::cli::document::Document;
use crate::cli::progress::Progress;
use clap::Args;
use holdfast_agent::vaults::packing;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::text;
use holdfast_vault::log::PackReport;
use serde_json::json;

/// Arguments of `holdfast vault pack`.
#[derive(Args)]
#[command(after_help = "Upgrade all agents first, and every machine that restores: versions \
    without packs refuse the vault afterwards. From then on the agent packs by itself. \
    Nothing is deleted here; a later prune compares the log objects with their packs and deletes them.")]
pub(crate) struct PackArguments {
    /// Do not ask before the vault is switched to packs
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    vault: VaultArguments,
}

pub(super) async fn pack(arguments: &PackArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let place = arguments.vault.resolve(outcome)?;
    let mut vault = place.open_to_write(outcome).await?;
    if !vault.head().packs_log {
        outln!(
            "Versions of Holdfast without packs will neither back up to {} nor restore from it. \
             This cannot be undone.",
            vault.store().address()
        );
        consent::permit(outcome, Consent::unless(arguments.yes, "Are all agents upgraded?"))?;
        if let Some(number) = vault.begin_packs().await? {
            outln!("The vault packs its revision log from commit {number} on.");
        }
    }
    let (options, mut all) = (packing::options(place.configured.as_ref()), PackReport::default());
    let progress = Progress::reading("Packing", vault.store(), 0);
    loop {
        all += vault.pack(&options).await?;
        if !all.has_more {
            break;
        }
    }
    drop(progress);
    match all.packs {
        0 => outln!("There is nothing to pack: the log after the newest snapshot stays as it is."),
        packs => outln!(
            "Packed {} ({}) into {} ({}). A prune deletes the log objects after a day.",
            text::count(all.objects, "log object"),
            text::bytes(all.object_bytes),
            text::count(packs, "pack"),
            text::bytes(all.pack_bytes)
        ),
    }
    Ok(Document::object(json!({
        "objects": all.objects,
        "object_bytes": all.object_bytes,
        "packs": all.packs,
        "pack_bytes": all.pack_bytes,
    })))
}
