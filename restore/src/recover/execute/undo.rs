//! Puts this node back as it was before its last recovery. The other nodes are not touched.

use std::path::Path;

use holdfast_core::database::DatabaseFacts;
use holdfast_core::datadir;
use holdfast_policies::outcome::{Caveat, Kind, Noted, Outcome, Permit};

use crate::member::check::open_database;
use crate::member::swap::{self, DurableOps, Place, SwapError, Undone};
use crate::node::control_plane::collect::AGENT_UNIT;
use crate::node::control_plane::files::Disk;
use crate::recover::decide::Way;
use crate::recover::files::journal::{self, Journal, Move, State, Swaps};
use crate::recover::machine::services::{run, start_unit, stop_unit};
use crate::recover::{RecoverError, failed};
use crate::support::text;

const WATCHERS: &str = "The revision goes back, so clients that have watched the recovered \
    cluster see no more changes: restart kubelet on each worker, and the \
    controllers that run in pods.";

const STILL_A_MEMBER: &str = "The cluster that this node had joined still counts it as a member: \
    undo there too, or remove it with `holdfast ctl member remove`.";

const OTHERS_JOINED: &str = "Undo on each node that has joined since, too.";

const ONE_OF_SEVERAL: &str = "The data that is back is of one member of several. It serves only \
    if most members have their old data, so put that back on each node that has joined since.";

/// Whether the stopped member in this data directory has others beside it.
fn has_fellows(data_dir: &Path) -> bool {
    let facts = |db| DatabaseFacts::read(&db).ok();
    let facts = open_database(&datadir::db_path(data_dir)).ok().and_then(facts);
    facts.is_some_and(|facts| facts.members.len() > 1)
}

/// What remains on other nodes, given whether the data before and after the undo has any.
fn caveat_of_others(had_fellows: bool, has_fellows: bool) -> Option<Caveat> {
    let text = if has_fellows { ONE_OF_SEVERAL } else { OTHERS_JOINED };
    (had_fellows || has_fellows).then(|| Caveat::new(Kind::OtherMembers, text))
}

/// Puts back the data directory that the last restore has replaced.
///
/// # Errors
/// See [`SwapError`].
pub fn undo_restore(place: &Place, now_ms: i64, _: &Permit) -> Result<Noted<Undone>, SwapError> {
    place.check_not_running()?;
    let had_fellows = has_fellows(&place.data_dir);
    let undone = swap::undo(place, &mut DurableOps, now_ms)?;
    Ok(Noted::new(undone).with(caveat_of_others(had_fellows, has_fellows(&place.data_dir))))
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
            Some(_) => write!(
                f,
                ", and its data. What was written since then is moved aside.\n{WATCHERS} \
                 Going to the moment before it with `holdfast recover --time` spares you that."
            ),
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
        now_ms: i64,
        outcome: &Outcome,
        _: &Permit,
    ) -> Result<Vec<String>, RecoverError> {
        let mut journal = self.journal;
        journal.state = State::Undoing;
        // The operator may have carried out the printed steps.
        journal.spares_etcd &= !journal.moves.iter().any(Move::is_done);
        journal.save()?;
        let (services, mut said) = (journal.services.clone(), Vec::new());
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
        // k3s and rke2 move the data directory, or the folder above it.
        let moved = journal.moves.iter().flat_map(|one| [one.from.clone(), one.from.join("etcd")]);
        let dirs = Vec::from_iter(journal.data_dirs().into_keys().chain(moved));
        let had_fellows = dirs.iter().any(|dir| has_fellows(dir));
        journal.undo_moves()?;
        for (dir, before) in
            journal.data_dirs().iter().filter(|(dir, _)| dir.with_file_name("").exists())
        {
            let place = || Place::inspect(dir).map_err(failed);
            swap::recover(&place()?, &mut DurableOps).map_err(failed)?;
            while Swaps::of(&place()?)?.follows(before) {
                said.push(
                    swap::undo(&place()?, &mut DurableOps, now_ms).map_err(failed)?.to_string(),
                );
            }
        }
        outcome.extend(journal.way.and_then(|(way, _)| match way {
            Way::Join => Some(Caveat::new(Kind::OtherMembers, STILL_A_MEMBER)),
            _ => caveat_of_others(had_fellows, dirs.iter().any(|dir| has_fellows(dir))),
        }));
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
        said.extend(journal.way.filter(|(way, _)| *way != Way::Join).map(|_| WATCHERS.to_owned()));
        journal.state = State::Undone;
        journal.save()?;
        Ok(said)
    }
}
