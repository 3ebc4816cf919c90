//! `holdfast snapshots`: lists the snapshots of a vault, how far each was verified, and which of
//! them do not restore.

use super::contract::Output;
use super::document::Document;
use super::input::{Backup, InputArguments};
use super::{intervals, runtime, table::Table};
use clap::Args;
use holdfast_policies::level;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::evidence::failed_snapshots;
use holdfast_restore::fetch::candidate;
use holdfast_restore::text;
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::restorable::{Interval, Restorable, Scope};
use holdfast_vault::vault::Vault;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Arguments of `holdfast snapshots`.
#[derive(Args)]
pub(crate) struct SnapshotsArguments {
    #[command(flatten)]
    backup: InputArguments,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

pub(crate) fn run(arguments: &SnapshotsArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    runtime()?.block_on(async {
        let Backup { vault, place, .. } = arguments.backup.open(outcome).await?;
        if let Some(place) = &place {
            place.report_damage(&vault);
        }
        let found = Found::look(&vault).await;
        if arguments.output == Output::Table {
            print(&vault, &found);
            let has_log = !vault.head().log_epochs().is_empty();
            let lines = match &found.intervals {
                Ok(intervals) if has_log => intervals::lines(intervals),
                Ok(_) => Vec::new(),
                Err(error) => vec![format!("unknown: {error}")],
            };
            lines.iter().for_each(|line| outln!("Restorable: {line}"));
        }
        Ok(Document::plain(as_json(&vault, &found)))
    })
}

/// What the store can restore.
struct Found {
    /// The snapshots that do not restore, with the reason.
    broken: BTreeMap<u64, String>,
    /// Those of them that restore again when the store returns their objects.
    unavailable: BTreeSet<u64>,
    /// Those of them that have all their objects, but that the keys do not open.
    locked: BTreeSet<u64>,
    /// The revisions that restore, or why that is not known.
    intervals: Result<Vec<Interval>, String>,
    /// Whether all objects of the snapshots were looked for. A chain with a gap names no segments.
    is_complete: bool,
}

impl Found {
    async fn look(vault: &Vault) -> Found {
        let chain = vault.chain();
        let mut broken = BTreeMap::new();
        let mut locked = BTreeMap::new();
        let look = async {
            // A view of the past would list every version of the findings.
            if vault.store().past_ms().is_none() {
                broken = failed_snapshots(chain, super::now_ms()).await?;
            }
            locked = vault.locked_snapshots().await?;
            let found = Restorable::of(chain, Scope::All).await?;
            let intervals = found.intervals();
            broken.extend(found.broken);
            anyhow::Ok(intervals)
        };
        let intervals = look.await.map_err(|error| error.to_string());
        // The account keeps what a look has found before it failed.
        for (number, condition) in chain.broken_snapshots() {
            locked.remove(&number);
            broken.extend(condition.fault().map(|reason| (number, reason.to_owned())));
        }
        let is_complete = intervals.is_ok() && chain.gaps().is_empty();
        let unavailable = chain.unavailable_snapshots();
        broken.extend(locked.clone());
        Found { broken, unavailable, locked: locked.into_keys().collect(), intervals, is_complete }
    }

    fn condition(&self, number: u64) -> &'static str {
        match self.broken.contains_key(&number) {
            true if self.unavailable.contains(&number) => "unavailable",
            true if self.locked.contains(&number) => "no_key",
            true => "broken",
            false if self.is_complete => "restorable",
            false => "unknown",
        }
    }

    /// A line for each cause, with the snapshots that it breaks.
    fn print_causes(&self) {
        let mut causes = BTreeMap::<&str, Vec<String>>::new();
        for (number, reason) in &self.broken {
            causes.entry(reason).or_default().push(number.to_string());
        }
        for (reason, numbers) in causes {
            outln!("Cannot restore snapshot {}: {reason}", numbers.join(", "));
        }
    }
}

fn as_json(vault: &Vault, found: &Found) -> Value {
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
            "source_version": entry.etcd_version(),
            "pinned": pin.map(|pin| pin.reason.as_str()),
            "condition": found.condition(entry.number),
            "damage": found.broken.get(&entry.number),
        })
    };
    Value::Array(vault.snapshots().into_iter().map(entry).collect())
}

fn print(vault: &Vault, found: &Found) {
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
            match found.broken.contains_key(&entry.number) {
                true => found.condition(entry.number).replace('_', " ").to_uppercase(),
                false => proven(entry),
            },
            entry.etcd_version().to_owned(),
            remark,
        ]);
    }
    if snapshots.is_empty() {
        outln!("{} has no snapshot yet; `holdfast backup` takes one", vault.store().address());
    } else {
        outln!("{table}");
        found.print_causes();
        let sound = snapshots.iter().filter(|entry| !found.broken.contains_key(&entry.number));
        let levels = sound.filter_map(|entry| entry.proven_level.checked_sub(1));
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
