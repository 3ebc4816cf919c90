//! The data directory: its lock, the record, and what the member's files hold.

use crate::decide::{OwnUsers, StoredUsers};
use crate::settings::Settings;
use crate::state::{Data, Disk, Peer, Record, VERSION};
use anyhow::{Context, bail, ensure};
use holdfast_agent::config::RUN_RECORD_FILE as RECORD_FILE;
use holdfast_core::buckets::{AUTH_ROLES, AUTH_USERS, SmallBuckets};
use holdfast_core::disk::free_bytes;
use holdfast_core::meta::Meta;
use holdfast_restore::recover::stopped::StoppedMember;
use holdfast_restore::salvage::Report;
use holdfast_restore::state::StateReader;
use holdfast_restore::swap::{self, DurableOps, Place};
use holdfast_vault::ownership::{create_private_folders, replace_file};
use std::fs::{self, File, TryLockError};
use std::io::{ErrorKind, Read};
use std::path::PathBuf;

const LOCK_FILE: &str = "holdfast-run.lock";
const MAX_RECORD_BYTES: u64 = 1 << 20;

/// Keeps a second `holdfast run` out of the data directory for as long as the file is open.
pub(crate) fn lock(settings: &Settings) -> anyhow::Result<File> {
    let dir = &settings.server.data_dir;
    let file = create_private_folders(dir).and_then(|()| File::create(dir.join(LOCK_FILE)));
    let file = file.with_context(|| format!("cannot write in {}", dir.display()))?;
    if let Err(TryLockError::WouldBlock) = file.try_lock() {
        bail!("another `holdfast run` uses {}", dir.display());
    }
    Ok(file)
}

/// The record, if there is one. A damaged one may have had a promise, so it retires the data.
pub(crate) fn read_record(settings: &Settings, blank: &Record) -> anyhow::Result<Option<Record>> {
    let (path, mut bytes) = (settings.server.data_dir.join(RECORD_FILE), Vec::new());
    match File::open(&path).and_then(|file| file.take(MAX_RECORD_BYTES).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let json: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    ensure!(
        json["version"].as_u64() <= Some(VERSION.into()),
        "a newer version of holdfast has written {}",
        path.display()
    );
    Ok(Some(serde_json::from_value(json).unwrap_or_else(|_| {
        tracing::error!(path = %path.display(), "The file is damaged, so the data does not start.");
        Record { is_retired: true, ..blank.clone() }
    })))
}

pub(crate) fn write_record(settings: &Settings, record: &Record) -> anyhow::Result<()> {
    let path = settings.server.data_dir.join(RECORD_FILE);
    replace_file(&path, &serde_json::to_vec_pretty(record)?)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// The place of a new member, after an interrupted swap was finished or taken back.
pub(crate) fn place(settings: &Settings) -> anyhow::Result<Place> {
    swap::recover(&Place::within(&settings.server.data_dir)?, &mut DurableOps)?;
    Ok(Place::within(&settings.server.data_dir)?)
}

/// Reads all of the member's files, and compares them with the vault's state if that is given.
pub(crate) async fn examine(
    settings: &Settings,
    record: &Record,
    vault: Option<&StateReader>,
) -> anyhow::Result<Disk> {
    let place = place(settings)?;
    let Some(member) = StoppedMember::read(&settings.dirs(), vault).await? else {
        // With a --data-dir that is one level off, the data only seems to be lost.
        place.check_level()?;
        return Ok(Disk::Empty);
    };
    let (report, (members, applied_index)) = (member.report(), member.members_and_index());
    // Upstream's etcd leaves an empty database if its start as a learner fails.
    if report.ids.is_none() && report.is_consistent() && (report.revision, applied_index) <= (1, 0)
    {
        return Ok(Disk::Empty);
    }
    let is_hidden = |stored: i64| {
        record.unchecked.is_some_and(|own| own.revision < stored)
            && member.compact_revision() > stored
    };
    let (is_partial, candidate) = (!is_whole(report), member.candidate(""));
    let without_log = || report.ids.is_none().then(|| "there is no WAL".to_owned());
    let [applied, at_end] = member.small_buckets();
    let mut data = Data {
        cluster_id: report.ids.map_or(record.cluster_id, |ids| ids.cluster_id),
        member_id: report.ids.unwrap_or_default().node_id,
        revision: report.revision,
        applied_index,
        members: members.into_iter().map(Peer::from).collect(),
        damage: report.damage.first().cloned().or_else(without_log),
        is_partial,
        differs: match vault {
            Some(state) if !is_partial => member.differences(state).await? > 0,
            _ => false,
        },
        is_hidden: vault.is_some_and(|state| is_hidden(state.revision())),
        unconfirmed: candidate.unconfirmed.map(|end| (end.revision, end.raft_index)),
        bound: (candidate.bound.revision, candidate.bound.raft_index),
        last_entry: candidate.last_entry,
        auth_revision: Some(applied.auth_revision()),
        lacks_users: false,
    };
    if let Some(state) = vault.filter(|_| !is_partial) {
        let stored = state.small_buckets().await?;
        let own = OwnUsers {
            auth_revision: at_end.auth_revision(),
            is_enabled: at_end.is_auth_enabled(),
            are_equal: have_same_users(applied, &stored) || have_same_users(at_end, &stored),
        };
        let users =
            StoredUsers::of(&stored, Meta::read(&stored).map_or(0, |meta| meta.consistent_index));
        users.judge(&own, record.unchecked, state.revision(), &mut data);
    }
    Ok(Disk::Holds(data))
}

fn have_same_users(one: &SmallBuckets, other: &SmallBuckets) -> bool {
    one.auth_revision() == other.auth_revision()
        && [AUTH_USERS, AUTH_ROLES].iter().all(|name| one.entries(name).eq(other.entries(name)))
}

/// Whether a salvage is a true state with all that the files hold.
pub(crate) fn is_whole(report: &Report) -> bool {
    report.is_consistent() && report.lost_entries == 0
}

/// The data that was moved aside. Only a person deletes it, and no later recovery uses it.
pub(crate) fn moved_aside(settings: &Settings) -> Vec<PathBuf> {
    let is_aside = |entry: &fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        ["member.holdfast-", "member.before-join-"].iter().any(|start| name.starts_with(start))
    };
    let entries = fs::read_dir(&settings.server.data_dir).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(entries.filter(is_aside).map(|entry| entry.path()));
    paths.retain(|path| path.is_dir());
    paths.sort();
    paths
}

/// Whether the data that was moved aside matters beside the free space.
pub(crate) fn is_crowded(settings: &Settings) -> bool {
    let folders =
        moved_aside(settings).into_iter().flat_map(|dir| [dir.join("snap"), dir.join("wal")]);
    let files = folders.flat_map(fs::read_dir).flatten().flatten();
    let bytes: u64 = files.flat_map(|file| file.metadata()).map(|metadata| metadata.len()).sum();
    free_bytes(&settings.server.data_dir).is_some_and(|free| free / 2 < bytes)
}
