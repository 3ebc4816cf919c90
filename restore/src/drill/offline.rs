//! The part of a drill without a server: opens the snapshot, restores it, and checks the restored
//! member (L0 to L3, and L5 by HashKV).
//!
//! Each step returns the level that failed. Only the sandbox is written.

use super::report::Level;
use super::{DrillRun, LevelResult, NAME, fail, served};
use crate::check::{faults_line, hashkv_of, open_database};
use crate::fetch::blocking;
use crate::rebuild::RebuildSpec;
use crate::restore::{BuiltMember, RestoreError, build_member, source_hash};
use crate::server::UNREACHABLE_URL;
use crate::text;
use holdfast_core::check::check_member;
use holdfast_core::hashkv::HashScope;
use holdfast_core::membership::Founding;
use holdfast_vault::snapshot::SnapshotReader;
use holdfast_vault::vault::Vault;
use std::time::Instant;

impl DrillRun<'_> {
    /// L0: all objects that a restore needs exist.
    pub(super) async fn open(&mut self, vault: &mut Vault) -> LevelResult<SnapshotReader> {
        let opened = vault.reader(self.request.snapshot).await;
        let reader = opened.map_err(|error| fail(served::failed_level(&error), error))?;
        let objects = served::objects_exist(vault, &reader).await;
        let objects = objects.map_err(|reason| fail(Level::L0, reason))?;
        self.reached(Level::L0);
        self.step("open", &format!("{} found", text::count(objects, "object")));
        Ok(reader)
    }

    /// L1 and L2. Also builds the member for the later levels.
    pub(super) async fn rebuild(&mut self, reader: &SnapshotReader) -> LevelResult<BuiltMember> {
        let token = format!("drill-{}", self.report.id);
        let founding = Founding::single(NAME, &[UNREACHABLE_URL.to_owned()], &token);
        let founding = founding.map_err(|error| fail(Level::L3, error))?;
        let spec = RebuildSpec {
            sample: self.request.sample,
            sample_seed: self.request.sample_seed,
            authentication_off: true,
            ..RebuildSpec::new(founding, self.version.version)
        };
        let built = build_member(reader, &self.sandbox.data_dir(), spec, self.request.read).await;
        let built = built.map_err(|error| match &error {
            RestoreError::Fetch(crate::fetch::FetchError::Snapshot(cause)) => {
                fail(served::failed_level(cause), &error)
            }
            _ => fail(Level::L3, error),
        })?;
        let rebuilt = &built.rebuilt;
        self.report.records = rebuilt.counts.records;
        self.report.size_bytes = rebuilt.summary.size_bytes;
        self.reached(Level::L2);
        if !built.verified.digest_compared && !built.verified.facts.is_from_log() {
            self.note("could not compare the source's digest, because members had different data");
        }
        if !rebuilt.created_leases.is_empty() {
            let leases = text::count(rebuilt.created_leases.len(), "missing lease");
            self.note(&format!("created {leases} for live keys"));
        }
        if built.verified.facts.auth_enabled {
            self.note(
                "authentication was switched off in the sandbox; users and roles are unchanged",
            );
        }
        self.step("rebuild", &text::count(rebuilt.counts.records, "record"));
        Ok(built)
    }

    /// L3: structure, schema, WAL and .snap.
    pub(super) async fn check(&mut self, built: &BuiltMember) -> LevelResult {
        self.began = Instant::now();
        let data_dir = self.sandbox.data_dir();
        let findings = blocking(move || Ok::<_, RestoreError>(check_member(&data_dir))).await;
        let findings = findings.map_err(|error| fail(Level::L3, error))?;
        if let Some(faults) = faults_line(&findings) {
            return Err(fail(Level::L3, faults));
        }
        let facts = &built.verified.facts;
        let small = (facts.lease_count, facts.user_count, facts.role_count);
        let found =
            served::small_counts(&built.database).map_err(|error| fail(Level::L3, error))?;
        let created = built.rebuilt.created_leases.len() as u64;
        if found != (small.0 + created, small.1, small.2) {
            return Err(fail(
                Level::L3,
                format!(
                    "the numbers of leases, users and roles are {found:?} after the restore, but \
                     {small:?} were backed up and {created} missing leases were created"
                ),
            ));
        }
        self.reached(Level::L3);
        self.step("check structure", "bolt, schema, WAL and .snap are sound");
        Ok(())
    }

    /// L5 without a server: compares HashKV of the restored database with the source's. Returns
    /// HashKV for the revisions that the server will use.
    pub(super) async fn hash(&mut self, built: &BuiltMember) -> LevelResult<u32> {
        self.began = Instant::now();
        let (revision, compact_revision) = (built.rebuilt.revision, built.rebuilt.compact_revision);
        let scope = HashScope { revision, compact_revision };
        let expected = source_hash(&built.verified.facts);
        let database = built.database.clone();
        let hashed = blocking(move || {
            let db = open_database(&database)?;
            let of = |revision, compact_revision| {
                hashkv_of(&db, HashScope { revision, compact_revision })
            };
            let theirs = expected.map(|one| of(one.revision, one.compact_revision)).transpose()?;
            let ours = match expected {
                Some(one)
                    if (one.revision, one.compact_revision)
                        == (scope.revision, scope.compact_revision) =>
                {
                    theirs
                }
                _ => None,
            };
            Ok::<_, RestoreError>((
                theirs,
                ours.map_or_else(|| of(scope.revision, scope.compact_revision), Ok)?,
            ))
        })
        .await;
        let (theirs, ours) = hashed.map_err(|error| fail(Level::L5, error))?;
        match (expected, theirs) {
            (Some(expected), Some(found)) if expected.hash != found => {
                return Err(fail(
                    Level::L5,
                    format!(
                        "HashKV at revision {} is {found:08x} in the restored database, but {:08x} in \
                         the source",
                        expected.revision, expected.hash
                    ),
                ));
            }
            (Some(expected), _) => {
                let detail = format!(
                    "{:08x} at revision {}, equal to the source's",
                    expected.hash, expected.revision
                );
                self.step("compare HashKV", &detail);
            }
            (None, _) => {
                self.note("cannot verify L5, because the source returned no HashKV");
            }
        }
        Ok(ours)
    }
}
