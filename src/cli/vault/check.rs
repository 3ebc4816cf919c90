//! `holdfast vault check`: verifies the stored data, up to level L3.

use crate::cli::access::{VaultArguments, VaultPlace};
use crate::cli::document::Document;
use crate::cli::drill::default_directory;
use crate::cli::intervals;
use crate::cli::progress::Progress;
use anyhow::Context;
use clap::Args;
use holdfast_agent::daemon::socket::notify_of_findings;
use holdfast_agent::vaults::damage::{self, DamagedObject};
use holdfast_agent::vaults::findings;
use holdfast_policies::health::{Check, Observation, Subject};
use holdfast_policies::outcome::{Caveat, Failure, Kind, Noted, Outcome};
use holdfast_restore::check::{check_snapshot, faults_line};
use holdfast_restore::text;
use holdfast_vault::check::{CheckOptions, CheckReport, Level};
use holdfast_vault::hidden::LogSearch;
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::snapshot::ReadOptions;
use holdfast_vault::vault::Vault;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Arguments of `holdfast vault check`.
#[derive(Args)]
pub(crate) struct CheckArguments {
    #[command(flatten)]
    vault: VaultArguments,
    /// 0: objects exist; 1: also their digests are right; 2: also they decrypt and decompress; 3:
    /// also each snapshot gives a sound database
    #[arg(long, value_name = "0-3", default_value_t = 2, value_parser = clap::value_parser!(u8).range(0..=3))]
    level: u8,
    /// Only check this snapshot and the objects it needs; can be repeated
    #[arg(long = "snapshot", value_name = "N")]
    snapshots: Vec<u64>,
    /// Directory for the databases of level 3 [default: the system's temporary directory if it is
    /// writable, else the agent's drill.directory]; holds one at a time, unencrypted
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
}

pub(crate) async fn check(
    arguments: &CheckArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    let place = arguments.vault.resolve(outcome)?;
    let state = place.config.as_ref().map(|config| config.state_directory.clone());
    let mut vault = place.open(outcome).await?;
    let level = match arguments.level {
        0 => Level::L0,
        1 => Level::L1,
        _ => Level::L2,
    };
    let chosen: BTreeSet<u64> = arguments.snapshots.iter().copied().collect();
    if let Some(number) = chosen.iter().find(|it| vault.chain().catalogue().get(**it).is_none()) {
        let text = format!("there is no snapshot {number}; `holdfast snapshots` lists them");
        anyhow::bail!(Failure::NotFound.because(text));
    }
    let objects = vault.chain().state().objects().values();
    let stored = objects.map(|extant| extant.object.size_bytes).sum();
    // The size of single snapshots is unknown until their bodies are read.
    let total = if level > Level::L0 && chosen.is_empty() { stored } else { 0 };
    let progress = Progress::reading("Checking", vault.store(), total);
    let report = vault.check(&CheckOptions { level, snapshots: chosen }).await?;
    drop(progress);
    print(&report, level);
    outcome.extend_shown(report.findings.iter().map(|found| {
        Caveat::new(Kind::CheckFailed, format!("{}: {}", found.object, found.detail))
    }));
    print_restorable(&vault, &report, outcome).await;
    let mut damaged = damage::of_findings(vault.chain(), &report.findings);
    let mut of_log =
        Vec::from_iter(report.log.iter().flat_map(|log| damage::of_log(vault.chain(), log)));
    of_log.retain(|one| damaged.iter().all(|known| known.id != one.id));
    damaged.extend(of_log);
    let hidden = VaultPlace::hidden(&vault, LogSearch::Whole).await;
    if is_hiding(&hidden) {
        let text = "it is not certain that the store shows all objects of the vault";
        outcome.extend_shown([Caveat::new(Kind::CheckFailed, text)]);
    }
    outcome.take(hidden);
    let is_recorded = !place.is_past() && !place.is_replica(&vault).await?;
    let (mut known, mut found) = Default::default();
    if is_recorded && level > Level::L0 {
        (known, found) = findings::examine(&mut vault, &[]).await.unwrap_or_default();
    }
    if !place.is_past() {
        record(&vault, &damaged, found, outcome).await;
    }
    if tell_agent(state.as_deref(), &damaged, outcome).await {
        outln!(
            "Left a note of {} for this node's agent. While it runs, it stores again what the \
             newest state needs.",
            text::count(damaged.len(), "damaged object")
        );
    }
    let mut broken = Vec::new();
    for number in report.sound.iter().filter(|_| arguments.level == 3) {
        let folder =
            arguments.directory.clone().unwrap_or_else(|| default_directory(place.config.as_ref()));
        let is_sound = check_structure(&mut vault, *number, &folder).await?;
        broken.extend((!is_sound).then_some(*number));
        if is_recorded && (!is_sound || known.broken.contains(number)) {
            record(&vault, &[], vec![rebuilt(&vault, *number, is_sound)], outcome).await;
        }
    }
    outcome.extend_shown(broken.iter().map(|number| {
        Caveat::new(Kind::CheckFailed, format!("snapshot {number} gives no sound database"))
    }));
    Ok(Document::object(as_json(&report, arguments.level, &broken)))
}

/// Whether the result of [`VaultPlace::hidden`] leaves it possible that objects are hidden.
pub(crate) fn is_hiding(hidden: &Noted<()>) -> bool {
    hidden.caveats().iter().any(|caveat| caveat.kind() != Kind::OtherChain)
}

async fn print_restorable(vault: &Vault, report: &CheckReport, outcome: &Outcome) {
    let log = report.log.clone();
    let Some(log) = log.filter(|log| log.objects() > 0 || log.packs().iter().next().is_some())
    else {
        return;
    };
    vault.chain().damage().adopt_findings(report.findings.iter().map(|one| one.object.clone()));
    match Restorable::with_listing(vault.chain(), Scope::All, async { Ok(log) }).await {
        Ok(found) => {
            intervals::lines(&found.intervals()).iter().for_each(|it| outln!("Restorable: {it}"));
        }
        Err(error) => {
            let text = format!("cannot tell which revisions can be restored: {error}");
            outcome.add(Kind::LogUnread, text);
        }
    }
}

/// `broken`: the snapshots whose objects are sound, but give no sound database.
fn as_json(report: &CheckReport, level: u8, broken: &[u64]) -> serde_json::Value {
    let objects = report.findings.iter().map(|finding| {
        json!({"object": finding.object, "detail": finding.detail, "snapshots": finding.snapshots})
    });
    let databases = broken.iter().map(|number| {
        json!({"object": null, "detail": "it gives no sound database", "snapshots": [number]})
    });
    let sound = report.sound.iter().filter(|number| !broken.contains(number));
    json!({
        "level": level,
        "objects": report.objects,
        "read_bytes": report.read_bytes,
        "sound_snapshots": Vec::from_iter(sound),
        "damaged": Vec::from_iter(objects.chain(databases)),
    })
}

fn rebuilt(vault: &Vault, number: u64, is_sound: bool) -> Observation {
    let (subject, at) = (Subject::Snapshot(number), damage::stamp(vault.chain()));
    if is_sound {
        return Observation::passed(Check::Rebuild, subject, at);
    }
    let text = format!("snapshot {number} gives no sound database; take another one, and drill it");
    Observation { at, ..Observation::failed(Check::Rebuild, subject, text) }
}

/// Writes damage and other results into the vault, where all agents and `status` find them.
pub(crate) async fn record(
    vault: &Vault,
    damaged: &[DamagedObject],
    mut found: Vec<Observation>,
    outcome: &Outcome,
) {
    found.extend(damaged.iter().map(DamagedObject::observation));
    if !found.is_empty()
        && let Err(error) = findings::record(vault.chain(), found).await
    {
        let text = format!(
            "cannot record the result in the vault, so agents and `status` on other machines do \
             not learn of it. Run this again where an agent runs. {error}"
        );
        outcome.add(Kind::NotRecorded, text);
    }
}

/// Leaves a note about damaged objects for this node's agent; `false`: none was left.
pub(crate) async fn tell_agent(
    state: Option<&Path>,
    damaged: &[DamagedObject],
    outcome: &Outcome,
) -> bool {
    let Some(directory) = state.filter(|one| one.is_dir() && !damaged.is_empty()) else {
        return false;
    };
    if let Err(error) = holdfast_agent::report::notes::leave_note(directory, damaged) {
        let path = directory.display();
        let text =
            format!("{path}: cannot write the note about damaged objects for the agent: {error}");
        outcome.add(Kind::NotRecorded, text);
        return false;
    }
    notify_of_findings(directory).await;
    true
}

fn print(report: &CheckReport, level: Level) {
    for finding in &report.findings {
        let numbers: Vec<String> = finding.snapshots.iter().map(u64::to_string).collect();
        let needed = match numbers.len() {
            0 if ["/log/", "/pack/"].iter().any(|folder| finding.object.contains(folder)) => {
                "part of the revision log".to_owned()
            }
            0 => "no snapshot needs it".to_owned(),
            _ => format!("needed by snapshot {}", numbers.join(", ")),
        };
        outln!("DAMAGED {}: {} ({needed})", finding.object, finding.detail);
    }
    let meaning = holdfast_policies::level::meaning(level as u32);
    outln!(
        "Checked {} at level {level:?} ({meaning}), read {}: {}, {}",
        text::count(report.objects, "object"),
        text::bytes(report.read_bytes),
        text::count(report.findings.len(), "damaged object"),
        text::count(report.sound.len(), "sound snapshot"),
    );
}

async fn check_structure(vault: &mut Vault, number: u64, folder: &Path) -> anyhow::Result<bool> {
    let reader = vault.reader(number).await?;
    let progress = Progress::reading("Restoring", vault.store(), reader.fetch_bytes());
    let checked = check_snapshot(reader, folder, ReadOptions::default()).await;
    drop(progress);
    let checked = checked.with_context(|| format!("snapshot {number}"))?;
    let hash = match checked.hash_equal {
        Some(true) => "HashKV equals the source's",
        Some(false) => "HashKV DIFFERS from the source's",
        None => "the source returned no HashKV to compare with",
    };
    let faults = faults_line(&checked.findings);
    match &faults {
        None => outln!("snapshot {number}: L3, the restored database is sound; {hash}"),
        Some(faults) => outln!("DAMAGED snapshot {number}: {faults}; {hash}"),
    }
    Ok(faults.is_none() && checked.hash_equal != Some(false))
}
