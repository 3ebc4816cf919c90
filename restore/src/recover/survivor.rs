//! Compares a survivor's records with the vault's, before they become the cluster and its backup.
//!
//! Both come in the order of their revisions. A record that only one side has counts unless a
//! compaction explains it.

use std::collections::HashSet;

use holdfast_api::etcdserverpb::AlarmType;
use holdfast_core::bootstrap::MemberDirs;
use holdfast_core::database::{DatabaseFacts, DatabaseRecords};
use holdfast_core::hashkv::RecordSource;
use holdfast_core::record::KeyValue;
use holdfast_vault::access::sha256;
use holdfast_vault::snapshot::{ReadOptions, RecordStream};

use super::decide::Data;
use super::local::Copy;
use super::{RecoverError, failed};
use crate::member::check::open_database;
use crate::read::fetch::blocking;
use crate::read::state::StateReader;
use crate::support::origin::Origin;
use crate::support::text;

/// What is compared of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    at: (i64, i64),
    key: [u8; 32],
    /// `None` for a deletion.
    value: Option<[u8; 32]>,
}

impl Entry {
    fn of(at: (i64, i64), is_deletion: bool, record: &[u8]) -> Entry {
        let content = KeyValue::decode(record).unwrap_or_default();
        Entry { at, key: sha256(content.key), value: (!is_deletion).then(|| sha256(content.value)) }
    }
}

/// Counts the records that differ.
#[derive(Default)]
struct Differences {
    /// The compaction revisions of the survivor and of the vault's snapshot.
    compacted: (i64, i64),
    count: usize,
    /// Keys whose last record so far is a compacted one that the survivor lacks.
    absent: HashSet<[u8; 32]>,
}

impl Differences {
    /// Takes the records at the next revision.
    fn add(&mut self, own: Option<Entry>, stored: Option<Entry>) {
        if let Some(entry) = own.or(stored) {
            self.absent.remove(&entry.key);
        }
        match (own, stored) {
            (None, Some(it)) if it.at.0 <= self.compacted.0 => {
                self.absent.extend(it.value.map(|_| it.key));
            }
            (Some(it), None) if it.at.0 <= self.compacted.1 => {}
            _ => self.count += usize::from(own != stored),
        }
    }

    /// `through`: the last revision that was compared. What a later compaction took is unknown.
    fn total(&self, through: i64) -> usize {
        self.count + if self.compacted.0 <= through { self.absent.len() } else { 0 }
    }
}

fn next(stream: &mut RecordStream, through: i64) -> Result<Option<Entry>, RecoverError> {
    let record = stream.next().map_err(failed)?.filter(|it| it.main <= through);
    Ok(record.map(|it| Entry::of((it.main, it.sub), it.tombstone, it.value)))
}

/// Refuses a survivor that is corrupt. `is_same`: it has the vault's history.
pub(super) async fn check(
    dirs: &MemberDirs,
    (data, is_same): (&Data, bool),
    state: &StateReader,
    origin: Origin,
) -> Result<(), RecoverError> {
    let copy = Copy::if_in_use(dirs).await?;
    let path = copy.as_ref().map_or(dirs, |copy| &copy.dirs).db();
    let (revision, compacted) = (state.revision(), state.reader.entry().compact_revision);
    let (mut stream, id) = (state.reader.records(ReadOptions::default()), data.member_id);
    let fault =
        blocking(move || {
            let db = open_database(&path).map_err(failed)?;
            let facts = DatabaseFacts::read(&db).map_err(failed)?;
            let mut alarms = facts.alarms.iter().filter(|it| it.kind == AlarmType::Corrupt as u64);
            if id != 0 && alarms.any(|it| it.member_id == id) {
                return Ok(Some("etcd has marked this node's data CORRUPT".to_owned()));
            }
            let through = if is_same { revision.min(facts.revision) } else { 0 };
            let compacted = (facts.meta.marks.effective(), compacted);
            let mut found = Differences { compacted, ..Differences::default() };
            let mut stored = next(&mut stream, through);
            let mut take = |own: Option<Entry>| {
                while let Ok(Some(it)) = stored
                    && own.is_none_or(|own| it.at <= own.at)
                {
                    stored = next(&mut stream, through);
                    let same = own.filter(|own| own.at == it.at);
                    found.add(same, Some(it));
                    if same.is_some() {
                        return;
                    }
                }
                found.add(own, None);
            };
            let scanned = DatabaseRecords::new(&db).scan(&mut |record| {
                let at = (record.at.revision.main, record.at.revision.sub);
                if at.0 <= through {
                    take(Some(Entry::of(at, record.at.tombstone, record.raw_value)));
                }
                Ok(())
            });
            take(None);
            scanned.map_err(failed).and(stored)?;
            let count = Some(found.total(through)).filter(|count| *count > 0);
            let describe = |count| text::count(count, "record");
            Ok::<_, RecoverError>(count.map(|it| {
                format!("this node's data differs from the {origin}'s in {}", describe(it))
            }))
        });
    let Some(fault) = fault.await? else { return Ok(()) };
    Err(RecoverError::Unfit(format!(
        "{fault}, so it is not continued. Recover on another survivor, or choose: --revision \
         {revision} restores the {origin}'s data; --survivor continues from this node's all the \
         same, revision {}",
        data.revision
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_compaction_explains_a_missing_record() {
        let put = |main, key| Some(Entry { at: (main, 0), key: [key; 32], value: Some([0; 32]) });
        let deleted = |main, key| put(main, key).map(|it| Entry { value: None, ..it });
        for (pairs, through, expected) in [
            (vec![(put(9, 1), put(9, 1))], 9, 0),
            (vec![(put(2, 1), put(2, 2))], 9, 1),
            (vec![(None, put(6, 1)), (put(7, 2), None)], 9, 2),
            (vec![(put(3, 1), None), (None, put(4, 2)), (put(5, 2), put(5, 2))], 9, 0),
            (vec![(None, put(4, 2)), (None, deleted(5, 2))], 9, 0),
            (vec![(None, put(4, 2))], 9, 1),
            (vec![(None, put(4, 2))], 4, 0),
        ] {
            let mut found = Differences { compacted: (5, 3), ..Differences::default() };
            pairs.iter().for_each(|(own, stored)| found.add(*own, *stored));
            assert_eq!(found.total(through), expected, "{pairs:?}");
        }
    }
}
