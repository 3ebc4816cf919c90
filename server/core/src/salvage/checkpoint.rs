//! The buckets other than `key`, as they were at one entry of the log.
//!
//! Each commit writes the root bucket to another page, with the smallest buckets inline. So a file
//! has several versions of them, and the WAL brings an older one up to date.

use holdfast_bolt::{Bucket, Db, PageSource};

use super::log::Log;
use super::scan::MAX_REVISION;
use crate::auth::Auth;
use crate::buckets::{self, AUTH, AUTH_ROLES, AUTH_USERS, Entries, KEY, META, SmallBuckets};
use crate::database::SMALL_BUCKETS_LIMIT_BYTES;
use crate::lease::{LeaseConfig, Leases};
use crate::membership::Member;
use crate::meta::{CompactionMarks, Meta};
use crate::rebuilt::CLUSTER_VERSION;
use crate::versions::V3_6;
use crate::wire::{Field, Reader};

/// The most bytes of the buckets `meta` and `members`, which are read for every version.
const SUMMARY_BYTES: usize = 64 << 10;
/// etcd has ten.
const MAX_BUCKETS: usize = 64;

/// One version of the root bucket.
#[derive(Debug, Clone, Copy)]
pub(super) struct Root {
    pub(super) page: u64,
    pub(super) index: u64,
    /// 0 before etcd 3.5.
    pub(super) term: u64,
    pub(super) marks: CompactionMarks,
    /// The page of the bucket `key`; `None` if that is empty.
    pub(super) records: Option<u64>,
    /// Whether the WAL does not speak against it. A restored file has its old cluster's too.
    pub(super) fits_log: bool,
}

impl Root {
    pub(super) fn read<S: PageSource>(db: &Db<S>, log: &Log) -> Option<Root> {
        // etcd creates its buckets in whatever leaf it takes for the root.
        let (mut cursor, mut count) = (db.root().cursor(), 0);
        while let Some(entry) = cursor.next().ok()? {
            count += 1;
            if !entry.is_bucket || count > MAX_BUCKETS {
                return None;
            }
        }
        let read = |name| entries(&db.bucket(name).ok()??, &mut { SUMMARY_BYTES });
        let mut small = SmallBuckets::default();
        *small.create(META) = read(META)?;
        let Meta { marks, consistent_index: index, term, .. } = Meta::read(&small).ok()?;
        let records = db.bucket(KEY).ok()??;
        let is_empty = records.is_inline() && records.cursor().next().ok()?.is_none();
        let is_member = log.metadata.zip(read(buckets::MEMBERS)).is_none_or(|(ids, members)| {
            members.contains_key(crate::ids::hex(ids.node_id).as_bytes())
        });
        let has_term = log.term_at(index).is_some_and(|logged| [0, logged].contains(&term));
        (marks.effective() < MAX_REVISION && index < MAX_REVISION.cast_unsigned()).then(|| Root {
            page: db.meta().root.root,
            index,
            term,
            marks,
            records: (!is_empty).then(|| records.page()),
            fits_log: log.runs.is_empty() || is_member && has_term,
        })
    }
}

#[derive(Debug, Clone)]
pub(super) struct Checkpoint {
    /// The last entry that it contains.
    pub(super) index: u64,
    pub(super) small: SmallBuckets,
    /// The buckets that cannot be read, and are empty here.
    pub(super) lost: Vec<Vec<u8>>,
    /// Whether users or roles have pages of their own, which may be of another version.
    pub(super) has_user_pages: bool,
    /// Whether entries before `index` are missing in it.
    pub(super) is_outdated: bool,
}

impl Checkpoint {
    /// That of a cluster before its first entry.
    pub(super) fn empty() -> Checkpoint {
        Checkpoint {
            index: 0,
            small: SmallBuckets::empty(),
            lost: Vec::new(),
            has_user_pages: false,
            is_outdated: false,
        }
    }

    /// For a database without any version of its root bucket.
    pub(super) fn unknown() -> Checkpoint {
        Checkpoint { lost: vec![AUTH.into(), buckets::LEASE.into()], ..Checkpoint::empty() }
    }

    /// Whether it has the lease, or may have had it.
    pub(super) fn knows_lease(&self, id: i64, log: &Log) -> bool {
        self.has_lease(id) || log.revoked.get(&id).is_some_and(|index| *index <= self.index)
    }

    pub(super) fn has_lease(&self, id: i64) -> bool {
        self.small.get(buckets::LEASE, &buckets::Lease::bucket_key(id)).is_some()
    }

    pub(super) fn read<S: PageSource>(db: &Db<S>, index: u64) -> Checkpoint {
        let mut read = Checkpoint { index, ..Checkpoint::empty() };
        let mut budget = SMALL_BUCKETS_LIMIT_BYTES;
        for (name, bucket) in db.buckets().flatten().filter(|(name, _)| name != KEY) {
            read.has_user_pages |= name.starts_with(AUTH) && !bucket.is_inline();
            match entries(&bucket, &mut budget).filter(|entries| is_valid(&name, entries)) {
                Some(entries) => *read.small.create(&name) = entries,
                None => read.lost.push(name),
            }
        }
        if read.lacks_users() {
            // Nobody could log in.
            read.small.create(AUTH).clear();
        }
        read
    }

    pub(super) fn is_before_3_6(&self) -> bool {
        let version =
            self.small.get(buckets::CLUSTER, CLUSTER_VERSION).map(String::from_utf8_lossy);
        version.is_some_and(|text| text.parse().is_ok_and(|version| V3_6 > version))
    }

    pub(super) fn lacks_leases(&self) -> bool {
        self.lost.iter().any(|name| name == buckets::LEASE)
    }

    pub(super) fn lacks_users(&self) -> bool {
        self.lost.iter().any(|name| name.starts_with(AUTH))
    }
}

fn entries<S: PageSource>(bucket: &Bucket<'_, S>, budget: &mut usize) -> Option<Entries> {
    let (mut cursor, mut entries) = (bucket.cursor(), Entries::new());
    while let Some(entry) = cursor.next().ok()? {
        *budget = budget.checked_sub(entry.key.len() + entry.value.len())?;
        if entry.is_bucket || entry.key.is_empty() {
            return None;
        }
        entries.insert(entry.key.to_vec(), entry.value.to_vec());
    }
    Some(entries)
}

/// Whether the entries are those of this bucket, and not of another that had the page before.
fn is_valid(name: &[u8], entries: &Entries) -> bool {
    let mut all = entries.iter().map(|(key, value)| (key.as_slice(), value.as_slice()));
    let only = |bucket| all.clone().filter(move |_| name == bucket);
    match name {
        buckets::LEASE => Leases::restore(LeaseConfig::default(), all).is_ok(),
        buckets::ALARM => crate::alarm::Alarms::restore(all.map(|(key, _)| key)).is_ok(),
        buckets::MEMBERS => all.all(|(_, json)| Member::from_json(json).is_ok()),
        buckets::MEMBERS_REMOVED => all.all(|(key, _)| key.iter().all(u8::is_ascii_hexdigit)),
        AUTH_USERS | AUTH_ROLES if !all.clone().all(begins_with_name) => false,
        _ => Auth::restore(only(AUTH), only(AUTH_USERS), only(AUTH_ROLES)).is_ok(),
    }
}

fn begins_with_name((name, message): (&[u8], &[u8])) -> bool {
    matches!(Reader::new(message).next_field(), Ok(Some((1, Field::Bytes(own)))) if own == name)
}
