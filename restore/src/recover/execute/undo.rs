//! Puts this node back as it was before its last recovery. The other nodes are not touched.

mod raise;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use holdfast_core::bootstrap::read_cluster_buckets;
use holdfast_core::buckets::MEMBERS;
use holdfast_core::datadir;
use holdfast_policies::outcome::{Caveat, Kind, Noted, Outcome, Permit};

use self::raise::PendingRaise;
use crate::member::plan::BumpChoice;
use crate::member::swap::{self, DurableOps, Place, SwapError, Undone};
use crate::node::control_plane::collect::AGENT_UNIT;
use crate::node::control_plane::files::Disk;
use crate::recover::decide::Way;
use crate::recover::files::journal::{self, Journal, Move, State, Swaps};
use crate::recover::machine::services::{run, start_unit, stop_unit};
use crate::recover::{RecoverError, failed};
use crate::support::text;

const STILL_A_MEMBER: &str = "The cluster that this node had joined still counts it as a member: \
    undo there too, or remove it with `holdfast ctl member remove`.";

const OTHERS_JOINED: &str = "Undo on each node that has joined since, too.";

const ONE_OF_SEVERAL: &str = "The data that is back is of one member of several. It serves only \
    if most members have their old data, so put that back on each node that has joined since.";

/// Whether the stopped member in this data directory has others beside it.
fn has_fellows(data_dir: &Path) -> bool {
    let facts = read_cluster_buckets(&datadir::db_path(data_dir));
    facts.is_ok_and(|facts| facts.buckets.entries(MEMBERS).count() > 1)
}

/// What remains on other nodes, given whether the data before and after the undo has any.
fn caveat_of_others(had_fellows: bool, has_fellows: bool) -> Option<Caveat> {
    let text = if has_fellows { ONE_OF_SEVERAL } else { OTHERS_JOINED };
    (had_fellows || has_fellows).then(|| Caveat::new(Kind::OtherMembers, text))
}

/// The result of undoing a restore.
pub struct UndoneRestore {
    /// What was renamed; `None` if an earlier undo was killed after that.
    pub swap: Option<Undone>,
    /// The new revision of the data that is back.
    pub raised_to: Option<i64>,
}

impl std::fmt::Display for UndoneRestore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.swap {
            Some(swap) => write!(f, "{swap}")?,
            None => f.write_str("An interrupted undo has put the previous data directory back")?,
        }
        self.raised_to.iter().try_for_each(|to| write!(f, "\n{}", raised_text(*to)))
    }
}

fn raised_text(revision: i64) -> String {
    format!("Raised its revision to {revision}, so that watching clients read again")
}

/// Takes back the last swap, and hands on what its member, or a `later` one, has served.
fn undo_swap(
    place: &Place,
    later: Option<PendingRaise>,
    now_ms: i64,
) -> Result<(Undone, Option<PendingRaise>), SwapError> {
    let last = swap::Journal::read(&place.journal_path())?.done.pop();
    let (aside, log) = last.map_or((None, None), |done| (done.aside, done.log));
    let pending = PendingRaise::left_by(&place.data_dir, log.map(|log| log.dir), later);
    if let Some((pending, aside)) = pending.as_ref().zip(aside) {
        let is_member = place.target != place.data_dir;
        pending.hand_to(&if is_member { aside } else { aside.join("member") });
    }
    Ok((swap::undo(place, &mut DurableOps, now_ms)?, pending))
}

/// Raises the revision if this run, or one that was killed, has found that necessary.
async fn raise(
    data_dir: &Path,
    pending: Option<PendingRaise>,
    bump: BumpChoice,
    now_ms: i64,
) -> Noted<Option<i64>> {
    match pending.or_else(|| PendingRaise::read(data_dir)) {
        Some(pending) => pending.raise(data_dir, bump, now_ms).await,
        None => Noted::new(None),
    }
}

/// Puts back the data directory that the last restore has replaced.
///
/// # Errors
/// See [`SwapError`].
pub async fn undo_restore(
    place: &Place,
    bump: BumpChoice,
    now_ms: i64,
    _: &Permit,
) -> Result<Noted<UndoneRestore>, SwapError> {
    place.check_not_running()?;
    let had_fellows = has_fellows(&place.data_dir);
    swap::recover(place, &mut DurableOps)?;
    let is_swapped = PendingRaise::read(&place.data_dir).is_some();
    let (swap, pending) =
        (!is_swapped).then(|| undo_swap(place, None, now_ms)).transpose()?.unzip();
    let others = caveat_of_others(had_fellows, has_fellows(&place.data_dir));
    let raised = raise(&place.data_dir, pending.flatten(), bump, now_ms).await;
    Ok(raised.map(|raised_to| UndoneRestore { swap, raised_to }).with(others))
}

/// The last recovery on this node.
pub struct Undo {
    journal: Journal,
}

impl std::fmt::Display for Undo {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let journal = &self.journal;

        write!(
            f,
            "This undoes the recovery of {}: it puts the node's files back",
            text::time(journal.began_ms)
        )?;
        match journal.way {
            Some((Way::Join, _)) => f.write_str(", and its data."),
            Some(_) => f.write_str(", and its data. What was written since then is moved aside."),
            None => f.write_str("."),
        }
    }
}

impl Undo {
    /// # Errors
    /// There is nothing to undo.
    pub fn last() -> Result<Noted<Undo>, RecoverError> {
        let text = "there is no recovery to undo on this machine; for a restore, give --data-dir";
        let mut journal =
            Journal::last(Path::new(journal::FOLDER))?.ok_or(RecoverError::Unfit(text.into()))?;
        let spared = journal
            .spare_new_keys(&Disk::own())
            .into_iter()
            .map(|path| format!("{path} was changed since, and stays: the data may need its keys"));
        let edited = journal
            .edited(&Disk::own())
            .into_iter()
            .map(|(path, _)| format!("{path} was changed since; that change is undone too"));
        let caveats =
            Vec::from_iter(spared.chain(edited).map(|text| Caveat::new(Kind::NodeFiles, text)));
        Ok(Noted::new(Undo { journal }).with(caveats))
    }

    /// Stops the node, puts its data and its files back, and starts what ran before. A run that
    /// is killed can be repeated. Returns what was done, a sentence each.
    ///
    /// # Errors
    /// A step has failed.
    pub async fn execute(
        self,
        (bump, now_ms): (BumpChoice, i64),
        outcome: &Outcome,
        _: &Permit,
    ) -> Result<Vec<String>, RecoverError> {
        let mut journal = self.journal;
        journal.state = State::Undoing;
        // The operator may have carried out the printed steps.
        journal.spares_etcd &= !journal.moves.iter().any(Move::is_done);
        journal.save()?;
        let services = journal.services.clone();
        for (unit, before) in &journal.units {
            if unit != AGENT_UNIT && !services.units().contains(&unit.as_str()) || !before.is_active
            {
                stop_unit(unit).await?;
            }
            if !before.is_enabled {
                // The recovery may not have got as far as its file.
                drop(run(&["systemctl", "disable", unit]).await);
            }
        }
        services.stop(!journal.spares_etcd).await?;
        let mut said = put_data_back(&mut journal, (bump, now_ms), outcome).await?;
        let (files, kept) =
            (text::count(journal.put_back()?, "file"), journal.folder.join("undone"));
        said.push(format!(
            "Undid the changes to {files}. The recovery's own are in {}",
            kept.display()
        ));
        if !journal.units.is_empty() {
            run(&["systemctl", "daemon-reload"]).await?;
        }
        for (unit, before) in &journal.units {
            if before.is_enabled {
                run(&["systemctl", "enable", unit]).await?;
            }
            if before.is_active {
                start_unit(unit).await?;
                said.extend((unit != AGENT_UNIT).then(|| format!("Started {unit}.")));
            }
        }
        journal.state = State::Undone;
        journal.save()?;
        Ok(said)
    }
}

/// Takes back the moves and the swaps of a recovery. Returns what was done, a sentence each.
async fn put_data_back(
    journal: &mut Journal,
    (bump, now_ms): (BumpChoice, i64),
    outcome: &Outcome,
) -> Result<Vec<String>, RecoverError> {
    let (mut dirs, mut said) = (BTreeMap::new(), Vec::new());
    // k3s and rke2 move the data directory, or the folder above it.
    for (one, below) in journal.moves.iter().flat_map(|one| [(one, ""), (one, "etcd")]) {
        let dir = PathBuf::from_iter(one.from.join(below).components());
        let pending = PendingRaise::left_by(&dir, None, None).filter(|_| one.is_done());
        pending.iter().for_each(|it| it.hand_to(&one.to.join(below).join("member")));
        dirs.entry(dir).or_insert(pending);
    }
    let swapped = journal.data_dirs();
    let had_fellows = dirs.keys().chain(swapped.keys()).any(|dir| has_fellows(dir));
    journal.undo_moves()?;
    for (dir, before) in swapped.iter().filter(|(dir, _)| dir.with_file_name("").exists()) {
        let (place, mut pending) = (|| Place::inspect(dir).map_err(failed), None);
        swap::recover(&place()?, &mut DurableOps).map_err(failed)?;
        while Swaps::of(&place()?)?.follows(before) {
            let (undone, left) = undo_swap(&place()?, pending, now_ms).map_err(failed)?;
            said.push(undone.to_string());
            pending = left;
        }
        dirs.insert(dir.clone(), pending);
    }
    outcome.extend(journal.way.and_then(|(way, _)| match way {
        Way::Join => Some(Caveat::new(Kind::OtherMembers, STILL_A_MEMBER)),
        _ => caveat_of_others(had_fellows, dirs.keys().any(|dir| has_fellows(dir))),
    }));
    for (dir, pending) in dirs {
        said.extend(outcome.take(raise(&dir, pending, bump, now_ms).await).map(raised_text));
    }
    Ok(said)
}
