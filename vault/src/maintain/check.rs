//! Checks a vault. L0: all objects exist; L1: their bytes are those that were written; L2: all
//! objects open and match the indexes. Only a restore proves L3 and higher.
//!
//! The check covers every object that the chain refers to, including the root, wraps and commits. A
//! finding names the object, the part, and the snapshots that need it. A check writes nothing.
//! Segments and spilled buckets are read piece by piece, so memory is bounded by a few frames.

mod body;
mod chain;
mod log;
mod objects;
mod stream;

use crate::chain::ChainError;
use crate::data::log::Log;
use crate::data::restorable::GIVEN_UP;
use crate::data::vault::Vault;
use crate::format::ObjectId;
use body::BodyEntry;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// How much to check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// All objects exist and have the recorded size.
    L0,
    /// Their SHA-256 matches the recorded one.
    L1,
    /// They open and decompress, and their records match the indexes and bodies.
    L2,
}

/// What to check.
#[derive(Debug, Clone)]
pub struct CheckOptions {
    /// How much to check.
    pub level: Level,
    /// Check only these snapshots and what they need; empty: everything that exists.
    pub snapshots: BTreeSet<u64>,
}

/// Something that is wrong in the vault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckFinding {
    /// The object's name in the store.
    pub object: String,
    /// What is wrong, and in which part.
    pub detail: String,
    /// Snapshots that cannot be restored because of this.
    pub snapshots: Vec<u64>,
}

/// The result of a check.
#[derive(Debug, Clone, Default)]
pub struct CheckReport {
    /// All problems that were found.
    pub findings: Vec<CheckFinding>,
    /// Number of objects checked.
    pub objects: usize,
    /// Bytes read.
    pub read_bytes: u64,
    /// Snapshots without any problem.
    pub sound: Vec<u64>,
    /// The log, with the damage that was found in it; `None`: only snapshots were checked.
    pub log: Option<Log>,
}

impl Vault {
    /// Checks the vault at its current head. An object that cannot be opened because a key is
    /// missing gives an error, not a finding.
    #[crate::boxed]
    pub async fn check(&mut self, options: &CheckOptions) -> Result<CheckReport, ChainError> {
        self.refresh().await?;
        let mut checker = Checker {
            vault: self,
            level: options.level,
            report: CheckReport::default(),
            lost_sealing_keys: BTreeSet::new(),
            bodies: BTreeMap::new(),
            needed_by: BTreeMap::new(),
        };
        let kept = checker.vault.chain().catalogue().numbers();
        let wanted =
            |number: &u64| options.snapshots.is_empty() || options.snapshots.contains(number);
        let chosen: BTreeSet<u64> = kept.iter().copied().filter(wanted).collect();
        if options.snapshots.is_empty() {
            checker.root().await?;
            checker.wraps().await?;
            checker.commits().await?;
            if let Some(lost) = checker.vault.chain().lost_head().await {
                checker.add_finding(&lost.name, lost.detail, Vec::new());
            }
            let log = Log::list(checker.vault.chain()).await?;
            checker.log(&log).await?;
            checker.report.log = Some(log);
        }
        checker.gaps();
        checker.objects(&chosen, options.snapshots.is_empty()).await?;
        for (name, number) in checker.vault.chain().given_up() {
            if chosen.contains(&number) {
                checker.report.findings.retain(|finding| finding.object != name);
                checker.add_finding(&name, GIVEN_UP.to_owned(), vec![number]);
            }
        }
        let mut report = checker.report;
        let broken: BTreeSet<u64> =
            report.findings.iter().flat_map(|finding| finding.snapshots.iter().copied()).collect();
        report.sound = chosen.difference(&broken).copied().collect();
        Ok(report)
    }
}

struct Checker<'a> {
    vault: &'a Vault,
    level: Level,
    report: CheckReport,
    /// Sealing keys without any wrap. The objects sealed under them are reported without a read.
    lost_sealing_keys: BTreeSet<Bytes>,
    /// Segments and spilled buckets as bodies describe them, by object id.
    bodies: BTreeMap<ObjectId, BodyEntry>,
    /// Which snapshots' bodies list an object.
    needed_by: BTreeMap<ObjectId, Vec<u64>>,
}

impl Checker<'_> {
    fn add_finding(&mut self, object: &str, detail: String, snapshots: Vec<u64>) {
        self.report.findings.push(CheckFinding { object: object.to_owned(), detail, snapshots });
    }

    fn all(&self) -> Vec<u64> {
        self.vault.chain().catalogue().numbers().into_iter().collect()
    }

    /// Adds a finding for each of these listed objects that the store does not return.
    async fn find_unavailable(
        &mut self,
        names: Vec<String>,
        snapshots: &[u64],
    ) -> Result<(), ChainError> {
        for (name, condition) in self.vault.store().unavailable(names).await? {
            let reason = condition.fault().unwrap_or_default();
            let detail = reason.strip_prefix(&format!("{name}: ")).unwrap_or(reason);
            self.add_finding(&name, detail.to_owned(), snapshots.to_vec());
        }
        Ok(())
    }

    /// Reads an object whole. A lost or unavailable object becomes a finding.
    async fn read(
        &mut self,
        name: &str,
        limit: u64,
        snapshots: &[u64],
    ) -> Result<Option<Bytes>, ChainError> {
        self.report.objects += 1;
        match self.vault.store().get(name, limit).await {
            Ok(bytes) => {
                self.report.read_bytes += bytes.len() as u64;
                Ok(Some(bytes))
            }
            Err(error) => {
                let Some(detail) = error.fault() else { return Err(error.into()) };
                self.add_finding(name, detail, snapshots.to_vec());
                Ok(None)
            }
        }
    }
}
