//! The part of a drill without a server: opens the snapshot, restores it, and checks the restored
//! member (L0 to L4, and L5 by HashKV).
//!
//! Each step returns the level that failed. Only the sandbox is written.

use super::report::{Failure, HASH_STEP, LOG_STEP, Level, OVERDUE_STEP};
use super::{DataAge, DrillRun, LevelResult, NAME, fail, served};
use crate::database::rebuild::RebuildSpec;
use crate::member::check::faults_line;
use crate::member::restore::{BuiltMember, RestoreError, build_member};
use crate::node::server::UNREACHABLE_URL;
use crate::read::fetch::{FetchError, blocking, small_buckets};
use crate::read::state::StateReader;
use crate::support::text;
use holdfast_core::buckets::LEASE;
use holdfast_core::check::check_member;
use holdfast_core::membership::Founding;
use holdfast_policies::outcome::Weight;

use holdfast_vault::vault::Vault;
use std::time::Instant;

impl DrillRun<'_> {
    /// L0: all objects that a restore needs exist.
    pub(super) async fn open(&mut self, vault: &mut Vault) -> LevelResult<StateReader> {
        let selected = self.request.selected.peek();
        let opened = crate::read::point::open(vault, selected).await;
        let reader = opened.map_err(|error| fail(served::failed_level(&error), error))?;
        let objects = served::objects_exist(vault, &reader).await;
        let objects = objects.map_err(|reason| fail(Level::L0, reason))?;
        self.reached(Level::L0);
        let age = self.age.map(|age| format!("; the data is {age} old")).unwrap_or_default();
        self.step("open", &format!("{} found{age}", text::count(objects, "object")));
        if let Some(limit_ms) = self.age.filter(DataAge::is_overdue).and_then(|age| age.limit_ms) {
            let limit = text::span(limit_ms);
            self.step(OVERDUE_STEP, &format!("the limit is {limit}; run `holdfast status`"));
        }
        let state = StateReader::new(reader, selected.trim_to).await;
        let state = state.map_err(|error| failure(&error.into()))?;
        self.report.revision = state.revision();
        Ok(state)
    }

    /// L1 and L2. Also builds the member for the later levels.
    pub(super) async fn rebuild(&mut self, reader: &StateReader) -> LevelResult<BuiltMember> {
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
        let built = built.map_err(|error| failure(&error))?;
        let verified = &built.copied.verified;
        let rebuilt = &built.rebuilt;
        self.report.records = rebuilt.counts.records;
        self.report.size_bytes = rebuilt.summary.size_bytes;
        self.reached(Level::L2);
        if !verified.digest_compared && !verified.facts.is_from_log() {
            self.note("could not compare the source's digest, because members had different data");
        }
        if !rebuilt.created_leases.is_empty() {
            let leases = text::count(rebuilt.created_leases.len(), "missing lease");
            self.note(&format!("created {leases} for live keys"));
        }
        if verified.facts.auth_enabled {
            self.note(
                "authentication was switched off in the sandbox; users and roles are unchanged",
            );
        }
        self.step("rebuild", &text::count(rebuilt.counts.records, "record"));
        Ok(built)
    }

    /// L3: structure, schema, WAL and .snap; no revision is missing.
    pub(super) async fn check(&mut self, state: &StateReader, built: &BuiltMember) -> LevelResult {
        self.began = Instant::now();
        let data_dir = self.sandbox.data_dir();
        let findings = blocking(move || Ok::<_, RestoreError>(check_member(&data_dir))).await;
        let findings = findings.map_err(|error| fail(Level::L3, error))?;
        if let Some(faults) = faults_line(&findings) {
            return Err(fail(Level::L3, faults));
        }
        if let Some(missing) = built.rebuilt.missing {
            let advice = "its member is damaged, so use an earlier backup or one of another member";
            return Err(fail(Level::L3, format!("{missing}; {advice}")));
        }
        let facts = &built.copied.verified.facts;
        let mut small = (facts.lease_count, facts.user_count, facts.role_count);
        if state.reader.tail().is_some() {
            let logged =
                small_buckets(&state.reader).await.map_err(|error| fail(Level::L3, error))?;
            small.0 = logged.entries(LEASE).count() as u64;
        }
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

    /// L4: the log has lost nothing that belongs to the state.
    pub(super) fn log(&mut self, state: &StateReader) -> LevelResult {
        let mut caveats = self.request.selected.caveats().iter();
        if let Some(loss) = caveats.find(|caveat| caveat.kind().weight() == Weight::Loss) {
            return Err(fail(Level::L4, loss.text()));
        }
        match state.reader.tail() {
            Some(tail) => {
                self.reached(Level::L4);
                self.step(
                    LOG_STEP,
                    &format!("revisions {} to {} without a gap", tail.after + 1, tail.through),
                );
            }
            None => self.note(
                "L4 does not apply: the revision log adds nothing to this state (L4 checks that log)",
            ),
        }
        Ok(())
    }

    /// L5 without a server: compares HashKV with the source's. Returns HashKV for the revisions
    /// that the server will use.
    pub(super) async fn hash(&mut self, built: &BuiltMember) -> LevelResult<u32> {
        self.began = Instant::now();
        let (revision, compact_revision) = (built.rebuilt.revision, built.rebuilt.compact_revision);
        let equal = built.compare_hash().await.map_err(|error| match error {
            RestoreError::HashDiffers { revision, expected, found } => fail(
                Level::L5,
                format!(
                    "HashKV at revision {revision} is {found:08x} in the restored database, but \
         {expected:08x} in the source"
                ),
            ),
            other => fail(Level::L5, other),
        })?;
        let ours = match equal
            .filter(|one| (one.revision, one.compact_revision) == (revision, compact_revision))
        {
            Some(same) if built.copied.hashes.is_none() => same.hash,
            _ => built
                .hash(revision, compact_revision)
                .await
                .map_err(|error| fail(Level::L5, error))?,
        };
        match equal {
            Some(one) => self.step(
                HASH_STEP,
                &format!("{:08x} at revision {}, equal to the source's", one.hash, one.revision),
            ),
            None if self.report.file.is_some() => {
                self.note("L5 does not apply: a file has no HashKV of its cluster to compare with (L5 compares HashKV)");
            }
            None => self.note(
                "cannot verify L5, because the source returned no HashKV (L5 compares HashKV)",
            ),
        }
        Ok(ours)
    }
}

fn failure(error: &RestoreError) -> Failure {
    match error {
        RestoreError::Fetch(FetchError::Snapshot(cause)) => {
            fail(served::failed_level(cause), error)
        }
        _ => fail(Level::L3, error),
    }
}
