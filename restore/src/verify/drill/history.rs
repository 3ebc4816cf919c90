//! What a vault says beside one drill: the earlier drills, and the times that can be restored.

use holdfast_vault::proto::{CatalogueEntry, ObjectKind, Report};
use holdfast_vault::restorable::Restorable;
use holdfast_vault::vault::Vault;

/// The surroundings of a drill, for its page.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// Where the backup is.
    pub source: String,
    /// The cluster's id in the vault.
    pub cluster: String,
    /// The reports that the vault keeps.
    pub drills: Vec<Report>,
    /// The time of each snapshot.
    pub snapshots: Vec<SnapshotTime>,
    /// The first and the last time of each stretch in which the log gives every moment.
    pub logged: Vec<(i64, i64)>,
    /// What hides a newer state, or why the times are unknown.
    pub problem: Option<String>,
}

/// A snapshot on the axis of time.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotTime {
    /// Its number.
    pub number: u64,
    /// When it was taken.
    pub taken_ms: i64,
    /// Whether it needs an object that is lost.
    pub is_broken: bool,
}

impl History {
    /// Lists the store and reads the reports.
    #[holdfast_vault::boxed]
    pub async fn read(vault: &Vault) -> History {
        let source = vault.store().address().to_string();
        let known = History {
            source,
            cluster: vault.access().cluster().to_string(),
            drills: stored_reports(vault).await,
            ..History::default()
        };
        let found = match Restorable::find(vault.chain()).await {
            Ok(found) => found,
            Err(error) => return History { problem: Some(error.to_string()), ..known },
        };
        let time = |entry: &CatalogueEntry| SnapshotTime {
            number: entry.number,
            taken_ms: entry.moment_ms(),
            is_broken: found.broken.contains_key(&entry.number),
        };
        let snapshots = vault.chain().catalogue().entries().map(time).collect();
        let mut logged: Vec<(i64, i64)> = Vec::new();
        for span in &found.spans {
            let (from, until) = (span.base.moment_ms(), span.end().time_ms);
            match logged.last_mut() {
                Some(last) if (last.0..=last.1).contains(&from) => last.1 = last.1.max(until),
                _ => logged.extend((from < until).then_some((from, until))),
            }
        }
        History { snapshots, logged, problem: found.problem, ..known }
    }
}

/// Reads all reports; the vault keeps a few dozen. A report that cannot be read is skipped.
pub async fn stored_reports(vault: &Vault) -> Vec<Report> {
    let mut reports = Vec::new();
    for (id, extant) in vault.chain().state().live() {
        if extant.object.kind() != ObjectKind::Report {
            continue;
        }
        match vault.access().read_message::<Report>(&extant.object).await {
            Ok((report, _)) => reports.push(report),
            Err(error) => tracing::warn!(
                %id, %error,
                "Skipping a drill report that cannot be read."
            ),
        }
    }
    reports
}
