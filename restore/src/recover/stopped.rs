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

pub use super::local::make_room;
use super::{RecoverError, failed, local, survivor};
use crate::database::rebuild::{Rebuild, RebuildSpec};
use crate::read::fetch::blocking;
use crate::read::state::StateReader;
use crate::salvage::{self, Backup, MemberFiles, Report, Salvaged};

/// The state in a member's files. No server can start on them while this exists.
pub struct StoppedMember(Arc<Salvaged>);

impl StoppedMember {
    /// Reads the files; `None` if there are none. If they are damaged, `vault` fills their holes.
    ///
    /// # Errors
    /// They are in use or cannot be read, which says nothing about their content.
    pub async fn read(
        dirs: &MemberDirs,
        vault: Option<&StateReader>,
    ) -> Result<Option<StoppedMember>, RecoverError> {
        let alone = StoppedMember::salvage(dirs.clone(), None).await?;
        let is_damaged = alone.as_ref().is_some_and(|member| !member.report().damage.is_empty());
        let Some(state) = vault.filter(|_| is_damaged) else { return Ok(alone) };
        drop(alone);
        let backup = salvage::backup_of(state, &std::env::temp_dir()).await.map_err(failed)?;
        StoppedMember::salvage(dirs.clone(), Some(backup)).await
    }

    async fn salvage(
        dirs: MemberDirs,
        backup: Option<Backup>,
    ) -> Result<Option<StoppedMember>, RecoverError> {
        blocking(move || {
            // Opened first, because a folder without permission looks empty.
            let files = MemberFiles::of_member(&dirs).map_err(failed)?.with_opaque_values();
            if let Some(obstacle) = files.other_obstacle() {
                return Err(RecoverError::Unfit(obstacle.to_string()));
            }
            let salvaged = local::has_files(&dirs).then(|| files.salvage(backup)).transpose();
            Ok(salvaged.map_err(failed)?.map(Arc::new).map(StoppedMember))
        })
        .await
    }

    /// How far the state can be trusted.
    pub fn report(&self) -> &Report {
        &self.0.report
    }

    /// The members that it knows, and the index of its last entry. Both are empty if they are
    /// damaged.
    pub fn members_and_index(&self) -> (Vec<Member>, u64) {
        let facts = DatabaseFacts::of(&self.0.small, KeyFacts::default());
        facts.map(|facts| (facts.members, facts.meta.consistent_index)).unwrap_or_default()
    }

    /// Whether it has the records of the vault's state, as far as both go.
    ///
    /// # Errors
    /// One of the two cannot be read.
    pub async fn agrees_with(&self, state: &StateReader) -> Result<bool, RecoverError> {
        Ok(survivor::differences(&self.0, state).await? == 0)
    }

    /// Builds the member of a new cluster from it, in an empty directory.
    ///
    /// # Errors
    /// It cannot be written, or the result differs.
    pub async fn build(self, spec: RebuildSpec, dir: &Path) -> Result<(), RecoverError> {
        let dir = dir.to_owned();
        blocking(move || local::build(&self.0, spec, &dir)).await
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
