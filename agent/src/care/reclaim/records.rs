//! Counts a member's records. Its status cannot tell history from live data, and a plan must not
//! depend on a vault that may be old or absent.

use super::Error;
use crate::care::cluster::needed_room;
use crate::config::EtcdConfig;
use crate::env::WallClock;
use crate::etcd::stream::{self, Deadlines};
use holdfast_api::client::Member;
use holdfast_api::etcdserverpb::SnapshotRequest;
use holdfast_bolt::Db;
use holdfast_core::buckets::KEY;
use holdfast_core::disk::free_bytes;
use holdfast_core::record::{KeyValue, Record};
use holdfast_restore::spool::{Spool, SpoolWriter};
use holdfast_restore::text;
use holdfast_restore::usage::Tally;
use std::path::Path;

/// Streams the database into an encrypted file in `directory`, which may be on the member's disk.
#[holdfast_vault::boxed(?Send)]
pub(super) async fn count(
    etcd: &EtcdConfig,
    member: &Member,
    directory: &Path,
) -> Result<Tally, Error> {
    let needed = needed_room(0).saturating_add(member.status().await?.db_size.unsigned_abs());
    if let Some(free) = free_bytes(directory).filter(|free| *free < needed) {
        let [free, needed] = [free, needed].map(text::bytes);
        return Err(format!(
            "{} has {free} free, and reading the database needs {needed}; spool.directory, or \
             without a configuration TMPDIR, chooses another place",
            directory.display()
        )
        .into());
    }
    let spool = SpoolWriter::create(directory, needed)?;
    let blobs =
        member.check("Snapshot", member.maintenance().snapshot(SnapshotRequest {}).await)?;
    let deadlines = Deadlines { stall: etcd.stall_timeout, whole: etcd.snapshot_timeout };
    let received = stream::receive(blobs, spool, deadlines, &WallClock::default()).await?;
    holdfast_vault::blocking::run(|| tally(received.spool)).await?
}

fn tally(spool: Spool) -> Result<Tally, Error> {
    let (db, mut tally) = (Db::open(spool)?, Tally::default());
    let bucket = db.bucket(KEY)?.ok_or("the database has no bucket `key`")?;
    let mut cursor = bucket.cursor();
    while let Some(entry) = cursor.next()? {
        let record = Record::parse(entry.key, entry.value)?;
        let content = KeyValue { mod_revision: record.at.revision.main, ..record.key_value()? };
        tally.add(&content, record.at.tombstone)?;
    }
    Ok(tally)
}
