//! Sealed log objects on their way to the store: one file each, named `<epoch>-<number>`.
//!
//! The files outlast the process. If one cannot be written, its object waits in memory and the
//! spool counts as full, so a full disk does not stop the log while the store works. The same holds
//! if it would take the room that the member of `holdfast run` needs.
//!
//! The newest object stays as `<epoch>-<number>.stored` after its upload. So the folder has either
//! the last object that this agent has sealed, or no `.stored` file.
//!
//! The newest stored objects can stay in memory. If the store goes away, a replica that lacks them
//! could get them nowhere else, and the log after a hole is of no use to it.

use crate::etcd::needed_room;
use bytes::Bytes;
use holdfast_core::datadir::db_path;
use holdfast_core::disk::free_bytes;
use holdfast_vault::format::{Header, MAX_LOG_BYTES, ObjectName, has_sound_trailer};
use holdfast_vault::log::{Place, SealedLog};
use holdfast_vault::ownership::{create_private_folders, replace_file};
use holdfast_vault::proto::{LogEpoch, ObjectKind};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tokio::sync::watch;

/// A file takes at least a block of the disk.
const BLOCK_BYTES: u64 = 4096;

/// Ends the name of the newest object's file once that is stored.
const STORED: &str = "stored";

/// How much of the stored log stays in memory.
const KEPT_BYTES: u64 = 8 << 20;

/// An object that is not stored yet.
#[derive(Debug, Clone, Default)]
pub(super) struct Waiting {
    /// Its last revision and the time up to which it is complete; `None` after a restart.
    pub(super) end: Option<(i64, i64)>,
    size: u64,
    in_memory: Option<Bytes>,
}

#[derive(Debug, Default)]
struct Queue {
    objects: BTreeMap<Place, Waiting>,
    bytes: u64,
    kept: BTreeMap<Place, Bytes>,
    kept_bytes: u64,
    /// The object whose file has the ending [`STORED`].
    stored: Option<Place>,
}

/// The spool of one cluster.
#[derive(Debug)]
pub(crate) struct LogSpool {
    folder: PathBuf,
    limit: u64,
    /// etcd's database, if that is on the same disk.
    database: Option<PathBuf>,
    queue: watch::Sender<Queue>,
}

/// The waiting objects in a spool's folder, with their lengths.
pub(super) fn list(folder: &Path) -> io::Result<Vec<(Place, u64)>> {
    list_ending(folder, "")
}

fn list_ending(folder: &Path, ending: &str) -> io::Result<Vec<(Place, u64)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        let parts = name.to_str().and_then(|name| name.strip_suffix(ending)?.split_once('-'));
        if let Some(place) =
            parts.and_then(|(epoch, number)| epoch.parse().ok().zip(number.parse().ok()))
        {
            found.push((place, entry.metadata()?.len()));
        }
    }
    Ok(found)
}

/// The bytes of an object in a spool's folder; `None`: it is not there, or is damaged.
pub(super) fn read_file(folder: &Path, place: Place) -> Option<Bytes> {
    read_sound(&path(folder, place))
}

fn read_sound(file: &Path) -> Option<Bytes> {
    let mut bytes = Vec::new();
    File::open(file).ok()?.take(MAX_LOG_BYTES).read_to_end(&mut bytes).ok()?;
    has_sound_trailer(&bytes).then(|| bytes.into())
}

fn path(folder: &Path, (epoch, number): Place) -> PathBuf {
    folder.join(format!("{epoch}-{number}"))
}

impl LogSpool {
    /// Finds what earlier processes have left.
    pub(super) fn open(folder: &Path, limit: u64) -> io::Result<LogSpool> {
        create_private_folders(folder)?;
        let (database, queue) = Default::default();
        let spool = LogSpool { folder: folder.to_owned(), limit, database, queue };
        for (place, size) in list(folder)? {
            spool.insert(place, Waiting { size, ..Waiting::default() });
        }
        let mut stored = list_ending(folder, &format!(".{STORED}"))?;
        stored.sort_unstable();
        stored.into_iter().for_each(|(place, _)| spool.replace_stored(Some(place)));
        Ok(spool)
    }

    /// The last object that this agent has sealed, unless that was never on its disk.
    pub(super) fn newest(&self) -> Option<Place> {
        let queue = self.queue.borrow();
        queue.objects.keys().next_back().copied().max(queue.stored)
    }

    fn stored_path(&self, place: Place) -> PathBuf {
        self.path(place).with_extension(STORED)
    }

    fn replace_stored(&self, mut place: Option<Place>) {
        self.queue.send_if_modified(|queue| {
            std::mem::swap(&mut queue.stored, &mut place);
            place.take_if(|earlier| queue.stored == Some(*earlier));
            false
        });
        // A file that stays does no harm: a replica with later objects shows it to be outdated.
        let _ = place.map(|earlier| fs::remove_file(self.stored_path(earlier)));
    }

    /// Leaves room for the member with this data directory, if they share a disk.
    pub(super) fn beside(mut self, data_dir: Option<&Path>) -> LogSpool {
        let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
        self.database = data_dir.filter(|path| device(path) == device(&self.folder)).map(db_path);
        self
    }

    fn crowds_member(&self) -> bool {
        self.database.as_ref().is_some_and(|database| {
            let needed = needed_room(fs::metadata(database).map_or(0, |file| file.len()));
            free_bytes(&self.folder).is_some_and(|free| free < needed)
        })
    }

    /// After a rollback, another writer may have begun an epoch under the number of a spooled one.
    /// The spooled objects would hide that writer's. `host` is this machine.
    pub(super) fn drop_foreign(&self, epochs: &[LogEpoch], host: &str) {
        let name = ObjectName { kind: ObjectKind::Log, id: None };
        let spooled: Vec<Place> = self.queue.borrow().objects.keys().copied().collect();
        for places in spooled.chunk_by(|a, b| a.0 == b.0) {
            let epoch = places[0].0;
            let Some(listed) = epochs.iter().find(|one| one.epoch == epoch) else { continue };
            let key = places
                .iter()
                .find_map(|place| Header::parse(&self.read(*place)?, name).ok()?.data_key);
            // Objects without records name no data key, so the host decides for them.
            if key.map_or(listed.host_name() != host, |key| key.to_bytes() != listed.data_key_id) {
                tracing::warn!(
                    epoch,
                    "Dropping spooled objects of an epoch that the vault has lost."
                );
                self.remove_epoch(epoch);
            }
        }
    }

    fn path(&self, place: Place) -> PathBuf {
        path(&self.folder, place)
    }

    fn insert(&self, place: Place, mut waiting: Waiting) {
        waiting.size = waiting.size.next_multiple_of(BLOCK_BYTES);
        self.queue.send_modify(|queue| {
            queue.bytes += waiting.size;
            queue.objects.insert(place, waiting);
        });
    }

    /// Adds an object, also beyond the limit: the writer waits with [`LogSpool::has_room`].
    pub(super) fn push(&self, sealed: SealedLog, complete_ms: i64) -> Place {
        let SealedLog { position, bytes } = sealed;
        let (place, size) = ((position.epoch, position.number), bytes.len() as u64);
        let is_written = !self.crowds_member()
            && replace_file(&self.path(place), &bytes)
                .inspect_err(
                    |error| tracing::warn!(%error, "Cannot write to the revision log's spool."),
                )
                .is_ok();
        if !is_written {
            self.replace_stored(None);
        }
        let in_memory = (!is_written).then_some(bytes);
        self.insert(
            place,
            Waiting { end: Some((position.through_revision, complete_ms)), size, in_memory },
        );
        place
    }

    /// The bytes of an object; `None`: it has left the spool, or is damaged.
    pub(crate) fn read(&self, place: Place) -> Option<Bytes> {
        // Memory is tried after the file, because an object is kept before its file is removed.
        self.read_waiting(place)
            .or_else(|| self.queue.borrow().kept.get(&place).cloned())
            .or_else(|| read_sound(&self.stored_path(place)))
    }

    fn read_waiting(&self, place: Place) -> Option<Bytes> {
        let in_memory = self.queue.borrow().objects.get(&place)?.in_memory.clone();
        in_memory.or_else(|| read_file(&self.folder, place))
    }

    /// Keeps an object readable after its removal, until newer ones take its room.
    pub(super) fn keep(&self, place: Place, bytes: &[u8]) {
        let size = |bytes: &[u8]| (bytes.len() as u64).next_multiple_of(BLOCK_BYTES);
        self.queue.send_modify(|queue| {
            queue.kept_bytes += size(bytes);
            queue.kept.insert(place, Bytes::copy_from_slice(bytes));
            while queue.kept_bytes > KEPT_BYTES
                && let Some((_, oldest)) = queue.kept.pop_first()
            {
                queue.kept_bytes -= size(&oldest);
            }
        });
    }

    /// Takes an object out of the queue after its upload.
    pub(super) fn mark_stored(&self, place: Place) {
        let is_kept = self.newest() == Some(place)
            && fs::rename(self.path(place), self.stored_path(place)).is_ok();
        self.replace_stored(is_kept.then_some(place));
        self.dequeue(place);
    }

    pub(super) fn remove(&self, place: Place) {
        self.replace_stored(None);
        self.dequeue(place);
    }

    /// Removes the newest object first, so that a crash leaves none without its predecessors.
    pub(super) fn remove_epoch(&self, epoch: u64) {
        let own = (epoch, 0)..=(epoch, u64::MAX);
        let places = Vec::from_iter(self.queue.borrow().objects.range(own).map(|(at, _)| *at));
        places.into_iter().rev().for_each(|place| self.remove(place));
    }

    fn dequeue(&self, place: Place) {
        // A file that stays is uploaded again by the next process, which changes nothing.
        let _ = fs::remove_file(self.path(place));
        self.queue.send_modify(|queue| {
            queue.bytes -= queue.objects.remove(&place).map_or(0, |waiting| waiting.size);
        });
    }

    pub(super) fn bytes(&self) -> u64 {
        self.queue.borrow().bytes
    }

    async fn until(&self, holds: impl Fn(&Queue) -> bool) {
        drop(self.queue.subscribe().wait_for(holds).await);
    }

    /// Waits for the oldest object.
    pub(super) async fn oldest(&self) -> (Place, Waiting) {
        loop {
            self.until(|queue| !queue.objects.is_empty()).await;
            if let Some((place, waiting)) = self.queue.borrow().objects.first_key_value() {
                return (*place, waiting.clone());
            }
        }
    }

    pub(super) async fn has_room(&self) {
        self.until(|queue| {
            queue
                .objects
                .last_key_value()
                .is_none_or(|(_, last)| last.in_memory.is_none() && queue.bytes < self.limit)
        })
        .await;
    }

    pub(super) async fn emptied(&self) {
        self.until(|queue| queue.objects.is_empty()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use holdfast_vault::proto::LogPosition;

    const OBJECT: &[u8] = include_bytes!("../../../vault/tests/golden/ledger.bin");

    fn push(spool: &LogSpool, number: u64) -> Place {
        spool.push(
            SealedLog {
                position: LogPosition { epoch: 2, number, ..LogPosition::default() },
                bytes: OBJECT.into(),
            },
            0,
        )
    }

    #[test]
    fn objects_outlast_the_process_in_order_and_within_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        let spool = LogSpool::open(folder.path(), 2 * BLOCK_BYTES).unwrap();
        let (first, second) = (push(&spool, 9), push(&spool, 10));
        fs::write(spool.path(second), &OBJECT[1..]).unwrap();
        let spool = LogSpool::open(folder.path(), 2 * BLOCK_BYTES).unwrap();
        assert_eq!(spool.has_room().now_or_never(), None);
        assert_eq!(spool.oldest().now_or_never().unwrap().0, first);
        assert_eq!((spool.read(first), spool.read(second)), (Some(OBJECT.into()), None));
        spool.remove(first);
        assert_eq!(spool.has_room().now_or_never(), Some(()));
    }

    #[test]
    fn the_next_process_knows_the_last_sealed_object_or_none() {
        let folder = tempfile::tempdir().unwrap();
        let reopened = || LogSpool::open(folder.path(), u64::MAX).unwrap();
        let spool = reopened();
        for place in [push(&spool, 9), push(&spool, 10)] {
            spool.mark_stored(place);
            assert_eq!(reopened().newest(), Some((2, 10)));
        }
        spool.mark_stored(push(&spool, 11));
        assert_eq!((reopened().read((2, 11)), reopened().bytes()), (Some(OBJECT.into()), 0));
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        // The disk does not take the next one.
        fs::create_dir_all(spool.path((2, 12)).join("in the way")).unwrap();
        push(&spool, 12);
        fs::remove_dir_all(spool.path((2, 12))).unwrap();
        assert_eq!(reopened().newest(), None);
    }

    #[test]
    fn the_member_keeps_the_room_for_a_copy_of_its_database() {
        let folder = tempfile::tempdir().unwrap();
        let spool = LogSpool::open(folder.path(), u64::MAX).unwrap().beside(Some(folder.path()));
        let database = db_path(folder.path());
        fs::create_dir_all(database.parent().unwrap()).unwrap();
        assert!(!spool.crowds_member());
        let free = free_bytes(folder.path()).unwrap();
        File::create(database).unwrap().set_len(free * 2).unwrap();
        let position = holdfast_vault::proto::LogPosition::default();
        let place = spool.push(SealedLog { position, bytes: OBJECT.into() }, 0);
        assert!(spool.read(place).is_some() && !spool.path(place).exists());
        assert_eq!(spool.has_room().now_or_never(), None);
    }

    #[test]
    fn the_newest_stored_objects_are_kept_and_take_no_room_from_waiting_ones() {
        let folder = tempfile::tempdir().unwrap();
        let spool = LogSpool::open(folder.path(), BLOCK_BYTES).unwrap();
        let half = vec![7; usize::try_from(KEPT_BYTES / 2).unwrap()];
        for number in 1..=3 {
            spool.keep(push(&spool, number), &half);
            spool.remove((2, number));
        }
        let kept = [1, 2, 3].map(|number| spool.read((2, number)).is_some_and(|one| one == half));
        assert_eq!(kept, [false, true, true]);
        assert_eq!((spool.bytes(), spool.has_room().now_or_never()), (0, Some(())));
    }

    #[test]
    fn objects_are_dropped_if_another_writer_has_their_epoch() {
        for (epoch, host, stays) in [(2, "own", true), (3, "other", true), (2, "other", false)] {
            let folder = tempfile::tempdir().unwrap();
            let spool = LogSpool::open(folder.path(), u64::MAX).unwrap();
            let place = push(&spool, 1);
            spool.drop_foreign(
                &[LogEpoch { epoch, host: host.into(), ..LogEpoch::default() }],
                "own",
            );
            assert_eq!(spool.path(place).exists(), stays, "{epoch} {host}");
        }
    }

    #[test]
    fn without_a_disk_one_object_waits_in_memory() {
        let folder = tempfile::tempdir().unwrap();
        let spool = LogSpool::open(folder.path(), u64::MAX).unwrap();
        folder.close().unwrap();
        let place = push(&spool, 1);
        assert_eq!(
            (spool.read(place), spool.has_room().now_or_never()),
            (Some(OBJECT.into()), None)
        );
        spool.remove(place);
        assert_eq!(spool.has_room().now_or_never(), Some(()));
    }
}
