//! `holdfast snapshots`: lists the snapshots of a vault and how far each was verified.

use super::input::{Backup, InputArguments};
use super::store::Output;
use super::{intervals, runtime, table::Table};
use clap::Args;
use holdfast_policies::level;
use holdfast_restore::fetch::candidate;
use holdfast_restore::text;
use holdfast_vault::log::Log;
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::restorable::Restorable;
use holdfast_vault::vault::Vault;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::ExitCode;

/// Arguments of `holdfast snapshots`.
#[derive(Args)]
pub(crate) struct SnapshotsArguments {
    #[command(flatten)]
    backup: InputArguments,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

pub(crate) fn run(arguments: &SnapshotsArguments) -> anyhow::Result<ExitCode> {
    runtime()?.block_on(async {
        let Backup { vault, place, .. } = arguments.backup.open().await?;
        match arguments.output {
            Output::Json => println!("{}", serde_json::to_string_pretty(&as_json(&vault))?),
            Output::Table => {
                print(&vault);
                if let Some(place) = place.filter(|_| !vault.head().log_epochs().is_empty()) {
                    let (chain, suspects) = (vault.chain(), place.suspects(&vault));
                    let found =
                        Restorable::suspecting(chain, Log::list_ends(chain), &suspects).await;
                    let lines = found.map_or_else(
                        |error| vec![format!("unknown: {error}")],
                        |found| intervals::lines(&found.intervals()),
                    );
                    lines.iter().for_each(|line| outln!("Restorable: {line}"));
                }
            }
        }
        Ok(ExitCode::SUCCESS)
    })
}

fn as_json(vault: &Vault) -> Value {
    let pins = &vault.head().pins;
    let entry = |entry: CatalogueEntry| {
        let pin = pins.iter().find(|pin| pin.snapshot == entry.number);
        json!({
            "cluster_name": vault.cluster_name(),
            "number": entry.number,
            "revision": entry.revision,
            "compact_revision": entry.compact_revision,
            "taken_ms": entry.taken_ms,
            "time_ms": entry.time_ms,
            "proven_level": entry.proven_level.checked_sub(1),
            "proven_ms": entry.proven_ms,
            "record_count": entry.record_count,
            "live_bytes": entry.live_bytes,
            "uploaded_bytes": entry.uploaded_bytes,
            "raft_index": entry.raft_index,
            "contested": entry.contested,
            "source_version": entry.source_version,
            "pinned": pin.map(|pin| pin.reason.as_str()),
        })
    };
    Value::Array(vault.snapshots().into_iter().map(entry).collect())
}

fn print(vault: &Vault) {
    let now = super::now_ms();
    let header =
        ["snapshot", "taken", "age", "revision", "records", "size", "added", "proven", "etcd", ""];
    let mut table = Table::new(&header)
        .with_numeric(&["snapshot", "age", "revision", "records", "size", "added"])
        .with_optional(&["etcd", "records", "age", "added"]);
    let pins = &vault.head().pins;
    let snapshots = vault.snapshots();
    for entry in &snapshots {
        let pin = pins.iter().find(|pin| pin.snapshot == entry.number);
        let remark = match pin {
            Some(pin) => format!("pinned: {}", pin.reason),
            None if entry.contested => "members had different data".to_owned(),
            None => String::new(),
        };
        table.add_row([
            entry.number.to_string(),
            text::time(candidate(entry).taken_ms),
            text::span(now - entry.taken_ms),
            entry.revision.to_string(),
            entry.record_count.to_string(),
            text::bytes(entry.live_bytes),
            text::bytes(entry.uploaded_bytes),
            proven(entry),
            entry.source_version.clone(),
            remark,
        ]);
    }
    if snapshots.is_empty() {
        outln!("{} has no snapshot yet; `holdfast backup` takes one", vault.store().address());
    } else {
        outln!("{table}");
        let levels = snapshots.iter().filter_map(|entry| entry.proven_level.checked_sub(1));
        for level in BTreeSet::from_iter(levels) {
            outln!("L{level}: a drill has proven \"{}\".", level::meaning(level));
        }
        if !vault.store().is_temporary() {
            outln!("Cluster {}\n{}", vault.cluster_label(), super::source::head(vault, now));
        }
    }
    if vault.is_unsealed() && !vault.store().is_temporary() {
        outln!(
            "This vault is NOT ENCRYPTED: anyone who can read the store can read the cluster's secrets."
        );
    }
}

fn proven(entry: &CatalogueEntry) -> String {
    match entry.proven_level.checked_sub(1) {
        Some(level) => format!("L{level} {} ago", text::span(super::now_ms() - entry.proven_ms)),
        None => "never".to_owned(),
    }
}
