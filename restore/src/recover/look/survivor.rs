//! Compares this node's records with the vault's, before a recovery keeps or continues them.
//!
//! Both come in the order of their revisions. A record that only one side has counts unless a
//! compaction explains it.
//!
//! If the member has compacted beyond the vault's revision, a missing record looks like a deleted
//! one.

use std::collections::HashSet;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::{AlarmType, SnapshotRequest};
use holdfast_core::buckets::{ALARM, Alarm};
use holdfast_core::hashkv::RecordSource;
use holdfast_core::meta::CompactionMarks;
use holdfast_core::record::KeyValue;
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::access::sha256;
use holdfast_vault::snapshot::{ReadOptions, RecordStream};

use super::local::{Copy, sandbox_beside};
use super::survey::Survey;
use crate::read::fetch::blocking;
use crate::read::state::StateReader;
use crate::recover::contents::History;
use crate::recover::decide::{Data, Seen, Way};
use crate::recover::machine::probe::connection;
use crate::recover::{RecoverError, cannot, failed};
use crate::salvage::{MemberFiles, Salvaged};
use crate::support::text;

/// How long a member may pause while it sends its snapshot.
const STALL: Duration = Duration::from_secs(30);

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

/// In how many records a member differs from the vault's state, as far as both go.
pub(crate) async fn differences(
    own: &Arc<Salvaged>,
    state: &StateReader,
) -> Result<usize, RecoverError> {
    let marks = CompactionMarks::read(&own.small).map_err(failed)?;
    let compacted = (marks.effective(), state.reader.entry().compact_revision);
    let (through, own) = (state.revision().min(own.report.revision), own.clone());
    let mut stream = state.reader.records(ReadOptions::default());
    blocking(move || {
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
        let scanned = own.scan(&mut |record| {
            let at = (record.at.revision.main, record.at.revision.sub);
            if at.0 <= through {
                take(Some(Entry::of(at, record.at.tombstone, record.raw_value)));
            }
            Ok(())
        });
        take(None);
        scanned.map_err(failed).and(stored)?;
        Ok(found.total(through))
    })
    .await
}

impl Survey {
    /// Refuses to keep or continue data that is corrupt. Returns a warning if that is not known, or
    /// if `--survivor` has chosen the data.
    pub(crate) async fn check_records(&self, way: Way) -> Result<Option<Caveat>, RecoverError> {
        let (local, origin) = (&self.situation.local, self.node.prepared.origin);
        let is_given = self.request.keeps_data || self.situation.is_placed;
        let Some(data) = local.data().filter(|_| !is_given) else { return Ok(None) };
        let is_same = data.cluster_id == self.contents.cluster_id;
        if way != Way::Survivor && !(way == Way::Keep && is_same && data.history == History::Same) {
            return Ok(None);
        }
        let serves = matches!(local, Seen::Serving(_));
        let snapshot = match serves {
            true => self.snapshot().await.map(Some),
            false => Ok(None),
        };
        let not_compared = |error| {
            let text = format!(
                "only a sample of this node's records was compared with the {origin}'s: {error}"
            );
            Caveat::new(Kind::MemberNotCompared, text)
        };
        let fault = match snapshot {
            Ok(snapshot) => self.fault_of(data, snapshot).await,
            Err(error) => return Ok(Some(not_compared(error))),
        };
        if self.request.keeps_survivor {
            let damaged = |fault: Option<_>| fault.map(|it| Caveat::new(Kind::SurvivorDamaged, it));
            return Ok(fault.map_or_else(|error| Some(not_compared(error)), damaged));
        }
        let Some(fault) = fault? else { return Ok(None) };
        let advice = match way {
            _ if serves => {
                "To salvage or replace it, run `holdfast recover --stop` and then this again"
            }
            Way::Keep => "If another member has a quorum, give --join with its name",
            _ => "Recover on another survivor",
        };
        Err(RecoverError::Unfit(format!(
            "{fault}, so it is not continued. {advice}, or choose: --revision {} restores the \
             {origin}'s data; --survivor continues from this node's all the same, revision {}",
            self.state.revision(),
            data.revision
        )))
    }

    /// What is wrong with the records of this node's `snapshot`, or else of its files.
    async fn fault_of(
        &self,
        data: &Data,
        snapshot: Option<Arc<Salvaged>>,
    ) -> Result<Option<String>, RecoverError> {
        let (is_same, serves) = (data.cluster_id == self.contents.cluster_id, snapshot.is_some());
        let (count, own) = match snapshot {
            Some(own) => (if is_same { differences(&own, &self.state).await? } else { 0 }, own),
            None => {
                let dirs = self.dirs();
                let copy = Copy::if_in_use(&dirs).await?;
                let member = self.rescue(copy.as_ref().map_or(&dirs, |copy| &copy.dirs)).await?;
                let count = if is_same { member.differences(&self.state).await } else { Ok(0) };
                member.unlock();
                (count?, member.confirmed.clone())
            }
        };
        let id = own.report.ids.map_or(data.member_id, |ids| ids.node_id);
        let corrupt = Alarm { member_id: id, kind: AlarmType::Corrupt as u64 };
        let is_marked =
            id != 0 && own.small.entries(ALARM).any(|(key, _)| Alarm::decode(key) == Ok(corrupt));
        Ok(match count {
            _ if is_marked => Some("etcd has marked this node's data CORRUPT".to_owned()),
            0 if serves && own.report.contradicts_tree => {
                Some("this node's database lacks revisions".to_owned())
            }
            0 => None,
            _ => Some(format!(
                "this node's data differs from the {}'s in {}",
                self.node.prepared.origin,
                text::count(count, "record")
            )),
        })
    }

    /// A copy of the files of a member that takes writes would be torn.
    async fn snapshot(&self) -> Result<Arc<Salvaged>, RecoverError> {
        let sandbox = sandbox_beside(&self.dirs())?;
        let client = Client::lazy(connection(&self.login, &self.local_url())).map_err(failed)?;
        let size = client.members()[0].status().await.map_err(failed)?.db_size.unsigned_abs();
        // The member must not run out of space.
        if holdfast_core::disk::free_bytes(sandbox.path()).is_some_and(|free| free / 2 < size) {
            return Err(RecoverError::Unfit("its disk has no room for a snapshot".to_owned()));
        }
        let path = sandbox.path().join("db");
        let mut file = std::fs::File::create(&path).map_err(cannot("create", &path))?;
        let answer = client.maintenance().snapshot(SnapshotRequest {}).await;
        let mut stream = client.check("Snapshot", answer).map_err(failed)?;
        while let Some(part) =
            tokio::time::timeout(STALL, stream.message()).await.map_err(failed)?.map_err(failed)?
        {
            file.write_all(&part.blob).map_err(cannot("write", &path))?;
        }
        let read = blocking(move || MemberFiles::open(&path, None)?.salvage(None));
        read.await.map(Arc::new).map_err(failed)
    }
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
