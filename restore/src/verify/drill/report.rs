//! The result of a drill, as text, JSON and protobuf message.

use std::collections::BTreeSet;
use std::fmt;

use holdfast_policies::level::{explained, legend};
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::format::{ObjectId, ReportId};
use holdfast_vault::proto;
use serde::Serialize;

use super::Objects;
use super::kubernetes::some_of;
use crate::node::control_plane::coverage::Coverage;
use crate::support::text;

/// The name of the step that proves L4.
pub(super) const LOG_STEP: &str = "revision log";
/// The name of the step that compares with the source for L5.
pub(super) const HASH_STEP: &str = "compare HashKV";
/// The name of the step in which a kube-apiserver runs.
pub(super) const API_SERVER_STEP: &str = "API server";
/// The name of a step that only a drill of overdue data has.
pub(super) const OVERDUE_STEP: &str = "overdue data";

/// The note for a file without a SHA-256.
pub const NO_CHECKSUM: &str = "L1 and L2 do not apply: the file has no SHA-256, so a changed value would not be noticed \
     (these levels compare checksums)";

/// Verification levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum Level {
    /// Objects exist.
    L0,
    /// The digests of the encrypted bytes are right.
    L1,
    /// Objects decrypt and decompress, and contain what was backed up.
    L2,
    /// The restored database has a sound bolt structure and follows etcd's schema.
    L3,
    /// The revision log after the snapshot has no gaps.
    L4,
    /// HashKV equals the source's, and the served data equals the backup.
    L5,
    /// A server starts on the data and serves reads and writes.
    L6,
    /// Every Kubernetes object of a known kind decodes, and every encrypted value opens. If a
    /// kube-apiserver was started, it has served them.
    L7,
}

/// The result of a drill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DrillReport {
    /// Its id, in hex.
    pub id: String,
    /// The snapshot.
    pub snapshot: u64,
    /// The file that it was imported from; `None` for a vault's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The restored revision; 0 if the drill failed before it was known.
    pub revision: i64,
    /// When it began and ended, milliseconds since 1970.
    pub started_ms: i64,
    /// See `started_ms`.
    pub finished_ms: i64,
    /// The highest level that was verified, with all below it that apply; `None` if none was.
    pub level: Option<Level>,
    /// The level that failed, and why; `None` if the drill passed.
    pub failure: Option<Failure>,
    /// Duration and details of each step.
    pub steps: Vec<DrillStep>,
    /// Milliseconds from the start to the first linearizable read, without the checks in between;
    /// `None` if the drill failed before.
    pub recovery_ms: Option<u64>,
    /// The server that was started.
    pub server: String,
    /// Restored records.
    pub records: u64,
    /// Size of the restored database in bytes.
    pub size_bytes: u64,
    /// Records compared one by one.
    pub sampled: u64,
    /// This machine's name.
    pub host: String,
    /// Provider and key id that opened each sealing key.
    pub opened_by: Vec<String>,
    /// Whether the vault alone is enough for the control plane.
    pub control_plane: Option<Coverage>,
    /// The objects, if the data is that of Kubernetes.
    pub kubernetes: Option<Objects>,
    /// What could not be verified, and other remarks.
    pub notes: Vec<String>,
    /// Whether the backup is a file without a SHA-256.
    #[serde(skip)]
    pub lacks_checksum: bool,
    /// Whether the report was written into the vault.
    pub recorded: Recorded,
}

/// Whether a report was written into the vault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Recorded {
    /// It was not requested.
    No,
    /// In the commit of this number.
    InCommit(u64),
    /// It could not be written; keep this report.
    Failed(String),
}

/// Why a drill failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Failure {
    /// The level that was not reached.
    pub level: Level,
    /// What happened.
    pub reason: String,
}

/// One step of a drill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DrillStep {
    /// Its name.
    pub name: String,
    /// How long it took.
    pub milliseconds: u64,
    /// Its result.
    pub detail: String,
}

impl Level {
    /// Its number.
    pub fn number(self) -> u32 {
        self as u32
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "L{}", self.number())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "level {} failed: {} {}", self.level, self.reason, legend(self.level.number()))
    }
}

impl DrillReport {
    /// Whether no level failed.
    pub fn passed(&self) -> bool {
        self.failure.is_none()
    }

    /// The level, and for L7 whether an API server had a part in it.
    pub(super) fn reach(&self) -> String {
        match (self.level, self.kubernetes.as_ref().and_then(|it| it.api_server.as_ref())) {
            (Some(Level::L7), Some(_)) => format!("{}, with an API server", explained(7)),
            (Some(Level::L7), None) => format!("{}, without an API server", explained(7)),
            (Some(level), _) => explained(level.number()),
            (None, _) => "nothing".to_owned(),
        }
    }

    /// The objection to overdue data, for a drill that was asked about the present.
    pub fn overdue(&self) -> Option<Caveat> {
        let text = "the restored data is overdue. Run `holdfast backup`; give --max-age if backups \
                    are meant to be that rare, or --snapshot N to test an archive";
        self.has_step(OVERDUE_STEP).then(|| Caveat::new(Kind::Overdue, text))
    }

    /// The keys of the key file that have opened the backup.
    pub(super) fn keys_used(&self) -> BTreeSet<&str> {
        let lines = self.opened_by.iter();
        lines.map(|line| line.split_once(" by ").map_or(&**line, |(_, key)| key)).collect()
    }

    pub(super) fn has_step(&self, name: &str) -> bool {
        self.steps.iter().any(|step| step.name == name)
    }

    /// The message that is stored in the vault.
    pub fn to_proto(&self, id: ReportId, is_of_older_state: bool) -> proto::Report {
        let report_id = ObjectId::from(id).to_bytes();
        proto::Report { report_id, is_of_older_state, ..self.message() }
    }

    /// The same without an id.
    pub(super) fn message(&self) -> proto::Report {
        let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        proto::Report {
            snapshot: self.snapshot,
            revision: self.revision,
            started_ms: self.started_ms,
            finished_ms: self.finished_ms,
            level: self.level.map_or(0, Level::number),
            passed: self.passed(),
            failure: self.failure.as_ref().map(Failure::to_string).unwrap_or_default(),
            steps: self
                .steps
                .iter()
                .map(|step| proto::Step {
                    name: step.name.clone(),
                    milliseconds: signed(step.milliseconds),
                    detail: step.detail.clone(),
                })
                .collect(),
            recovery_ms: self.recovery_ms.map_or(0, signed),
            server: self.server.clone(),
            opened_by: self.opened_by.clone(),
            signature: None,
            record_count: self.records,
            sampled_records: self.sampled,
            host: self.host.clone(),
            lacks_files: self.control_plane.as_ref().is_some_and(Coverage::is_incomplete),
            lacking_key_ids: self
                .control_plane
                .iter()
                .filter(|coverage| coverage.stores_files)
                .flat_map(|coverage| coverage.lacking_keys.clone())
                .collect(),
            ..proto::Report::default()
        }
    }
}

impl fmt::Display for DrillReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = self.file.clone().unwrap_or_else(|| format!("snapshot {}", self.snapshot));
        let level = self.reach();
        match &self.failure {
            None => {
                let lacks = self.control_plane.as_ref().filter(|coverage| coverage.is_incomplete());
                let lacks = lacks.map(|_| "the control plane cannot be recovered".to_owned());
                let but = lacks.or_else(|| self.unproven()).map(|text| format!(", BUT {text}"));
                writeln!(
                    f,
                    "Drill of {what} PASSED: verified up to {level}{}",
                    but.unwrap_or_default()
                )?;
            }
            Some(failure) => {
                writeln!(f, "Drill of {what} FAILED: {failure}\n  verified up to: {level}")?;
            }
        }
        for step in &self.steps {
            let (seconds, rest) = (step.milliseconds / 1000, step.milliseconds % 1000);
            writeln!(f, "  {:<22} {seconds:>4}.{rest:03} s  {}", step.name, step.detail)?;
        }
        if let Some(recovery_ms) = self.recovery_ms {
            writeln!(
                f,
                "  recovery time          {:>4}.{:03} s  to the first linearizable read of {}",
                recovery_ms / 1000,
                recovery_ms % 1000,
                text::bytes(self.size_bytes)
            )?;
        }
        writeln!(
            f,
            "  {}, {} compared one by one, on {}",
            text::count(self.records, "record"),
            self.sampled,
            self.server
        )?;
        self.keys_used().iter().try_for_each(|opened| writeln!(f, "  opened with: {opened}"))?;
        if let Some(objects) = self.kubernetes.as_ref().filter(|it| !it.kinds.is_empty()) {
            let mut kinds = Vec::from_iter(&objects.kinds);
            kinds.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
            let kinds = kinds.into_iter().map(|(kind, count)| format!("{count} {kind}"));
            writeln!(f, "  objects: {}", some_of(kinds, ", "))?;
            for (id, count) in &objects.decrypted {
                let origin = objects.keys_from.as_deref().unwrap_or_default();
                writeln!(f, "  {} opened with {id}, from {origin}", text::count(*count, "value"))?;
            }
        }
        if let Some(coverage) = &self.control_plane {
            writeln!(f, "  the control plane {}", coverage.summary())?;
            coverage.expiry(self.finished_ms).iter().try_for_each(|it| writeln!(f, "  {it}"))?;
        }
        self.notes.iter().try_for_each(|note| writeln!(f, "  note: {note}"))?;
        match &self.recorded {
            Recorded::No if self.file.is_some() => write!(f, "  this report is kept nowhere"),
            recorded => write!(f, "  {recorded}"),
        }
    }
}

impl fmt::Display for Recorded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Recorded::No => write!(f, "this report was not written into the vault"),

            Recorded::InCommit(number) => {
                write!(f, "this report was written into the vault, commit {number}")
            }
            Recorded::Failed(why) => {
                write!(f, "this report could NOT be written into the vault, so keep it: {why}")
            }
        }
    }
}
