//! The steps of a recovery that concern one stopped member, for a caller that runs etcd itself.

use std::path::Path;
use std::sync::Arc;

use holdfast_bolt::FileDisk;
use holdfast_core::bootstrap::MemberDirs;
use holdfast_core::buckets::SmallBuckets;
use holdfast_core::database::{DatabaseFacts, KeyFacts};
use holdfast_core::datadir;
use holdfast_core::disk::FileSystem;
use holdfast_core::membership::Member;
use holdfast_core::meta::{CompactionMarks, Meta};
use holdfast_policies::choice::{Candidate, Holder, Position, Quality};

use super::local;
pub use super::local::make_room;
pub use super::root_user::enable_authentication;
use super::survivor;
use crate::database::rebuild::{Rebuild, RebuildSpec};
use crate::read::fetch::blocking;
use crate::read::state::StateReader;
use crate::recover::{RecoverError, failed};
use crate::salvage::{self, Backup, MemberFiles, Report, Salvaged};

/// The state in a member's files. No server can start on them while this exists.
pub struct StoppedMember {
    files: Arc<MemberFiles>,
    /// With the unconfirmed entries, unless the vault has other records in their place.
    pub(crate) whole: Arc<Salvaged>,
    pub(crate) confirmed: Arc<Salvaged>,
    /// In how many records `confirmed` differs from the vault's state, if that is known.
    differences: Option<usize>,
}

/// What helps to read a member.
#[derive(Clone, Copy)]
pub(crate) struct Reference<'a> {
    pub(crate) state: &'a StateReader,
    /// Where that state is written, if it must fill holes.
    pub(crate) folder: &'a Path,
    /// Whether a sound member stays as it is, although it differs from that state.
    pub(crate) is_member_chosen: bool,
}

impl StoppedMember {
    /// Reads the files; `None` if there are none. If they are damaged, `vault` fills their holes.
    ///
    /// # Errors
    /// They are in use or cannot be read, which says nothing about their content.
    pub async fn read(
        dirs: &MemberDirs,
        vault: Option<&StateReader>,
    ) -> Result<Option<StoppedMember>, RecoverError> {
        // Opened first, because a folder without permission looks empty.
        let files = StoppedMember::open(dirs).await?.with_opaque_values();
        if let Some(obstacle) = files.other_obstacle() {
            return Err(RecoverError::Unfit(obstacle.to_string()));
        }
        if !local::has_files(dirs) {
            return Ok(None);
        }
        let folder = &std::env::temp_dir();
        let reference = vault.map(|state| Reference { state, folder, is_member_chosen: false });
        StoppedMember::examine(files, reference).await.map(Some)
    }

    pub(crate) async fn open(dirs: &MemberDirs) -> Result<MemberFiles, RecoverError> {
        let dirs = dirs.clone();
        blocking(move || MemberFiles::of_member(&dirs).map_err(failed)).await
    }

    /// Salvages the files. The vault's state is written out only if they are damaged or differ from
    /// it, and counts only if it shows damage: a sound member starts without what it would add.
    pub(crate) async fn examine(
        files: MemberFiles,
        reference: Option<Reference<'_>>,
    ) -> Result<StoppedMember, RecoverError> {
        let files = Arc::new(files);
        let alone = StoppedMember::salvage(&files, None, reference).await?;
        let is_sound = alone.report().damage.is_empty();
        let is_settled = |reference: &Reference<'_>| {
            is_sound && (reference.is_member_chosen || alone.differences.unwrap_or(0) == 0)
        };
        let Some(Reference { state, folder, .. }) = reference.filter(|given| !is_settled(given))
        else {
            return Ok(alone);
        };
        let alone = is_sound.then_some(alone);
        let backup = salvage::backup_of(state, folder).await.map_err(failed)?;
        let filled = StoppedMember::salvage(&files, Some(backup), reference).await?;
        Ok(alone.filter(|_| filled.report().damage.is_empty()).unwrap_or(filled))
    }

    async fn salvage(
        files: &Arc<MemberFiles>,
        backup: Option<Backup>,
        reference: Option<Reference<'_>>,
    ) -> Result<StoppedMember, RecoverError> {
        let (own, is_last) = (files.clone(), backup.is_some());
        let whole = Arc::new(blocking(move || own.salvage(backup).map_err(failed)).await?);
        let confirmed = Arc::new(whole.confirmed());
        let mut member =
            StoppedMember { files: files.clone(), whole, confirmed, differences: None };
        let is_compared = is_last || member.report().damage.is_empty();
        let Some(Reference { state, .. }) = reference.filter(|_| is_compared) else {
            return Ok(member);
        };
        // A vault that cannot be read must not keep a person from choosing the member.
        member.differences = survivor::differences(&member.confirmed, state).await.ok();
        let revision = member.confirmed.report.revision;
        if revision < member.whole.report.revision.min(state.revision())
            && survivor::differences(&member.whole, state).await.ok() > member.differences
        {
            let mut confirmed = member.whole.confirmed();
            (confirmed.report.highest_revision, confirmed.report.last_user_change) = (revision, 0);
            member.whole = Arc::new(confirmed);
        }
        Ok(member)
    }

    /// Lets etcd start on the files.
    pub(crate) fn unlock(&self) {
        self.files.unlock();
    }

    /// Keeps etcd from starting again. `false`: the files in `dirs` must be read anew.
    pub(crate) fn lock_if_unchanged(&self, dirs: &MemberDirs) -> bool {
        self.files.lock_if_unchanged(dirs)
    }

    /// How far the state can be trusted. It has no unconfirmed entries.
    pub fn report(&self) -> &Report {
        &self.confirmed.report
    }

    /// The members that it knows, and the index of its last entry. Both are empty if they are
    /// damaged.
    pub fn members_and_index(&self) -> (Vec<Member>, u64) {
        let facts = DatabaseFacts::of(&self.confirmed.small, KeyFacts::default());
        facts.map(|facts| (facts.members, facts.meta.consistent_index)).unwrap_or_default()
    }

    /// The revision up to which it has compacted its history.
    pub fn compact_revision(&self) -> i64 {
        CompactionMarks::read(&self.confirmed.small).map_or(0, |marks| marks.effective())
    }

    /// Its buckets other than the keys: without its unconfirmed entries, and with them.
    pub fn small_buckets(&self) -> [&SmallBuckets; 2] {
        [&self.confirmed.small, &self.whole.small]
    }

    /// What it offers to the choice of a state.
    pub fn candidate(&self, name: &str) -> Candidate {
        let position = |state: &Salvaged| {
            let index = Meta::read(&state.small).map_or(0, |meta| meta.consistent_index);
            Position::new(state.report.revision, index)
        };
        let report = &self.whole.report;
        let mut candidate = Candidate::new(Holder::Member, name, position(&self.confirmed));
        candidate.quality = match report.revision {
            0 => Quality::Unreadable,
            _ if report.is_consistent() => Quality::Exact,
            _ => Quality::Partial,
        };
        candidate.unconfirmed =
            Some(position(&self.whole)).filter(|end| *end != candidate.position);
        candidate.bound = Position::new(report.highest_revision, report.last_user_change);
        candidate.last_entry = report.last_entry;
        candidate
    }

    /// In how many records it differs from `state`, which must be the one that it was read with.
    pub async fn differences(&self, state: &StateReader) -> Result<usize, RecoverError> {
        match self.differences {
            Some(count) => Ok(count),
            None => survivor::differences(&self.confirmed, state).await,
        }
    }

    /// The same member, whose state has the unconfirmed entries too.
    #[must_use]
    pub fn with_unconfirmed(self) -> StoppedMember {
        StoppedMember { confirmed: self.whole.clone(), differences: None, ..self }
    }

    /// Builds the member of a new cluster from it, in an empty directory.
    ///
    /// # Errors
    /// It cannot be written, or the result differs.
    pub async fn build(self, spec: RebuildSpec, dir: &Path) -> Result<(), RecoverError> {
        let dir = dir.to_owned();
        blocking(move || local::build(&self.confirmed, spec, &dir)).await
    }
}

/// Builds a member without keys, in an empty directory.
///
/// # Errors
/// It cannot be written.
pub fn build_empty(spec: RebuildSpec, dir: &Path) -> Result<(), RecoverError> {
    let founding = spec.founding.clone();
    datadir::create_dirs(&FileSystem, dir).map_err(failed)?;
    let disk = FileDisk::create_new(&datadir::db_path(dir)).map_err(failed)?;
    Rebuild::new(disk, SmallBuckets::default(), spec).and_then(Rebuild::finish).map_err(failed)?;
    datadir::write_member(&FileSystem, dir, &founding).map(drop).map_err(failed)
}
