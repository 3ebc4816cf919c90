//! Everything that the agent asks of etcd, except for the watch of the revision log.

pub(crate) mod certificates;
pub mod contested;
pub mod continuity;
pub mod failures;
pub mod hash;
pub(crate) mod leases;
pub mod member;
pub mod member_data;
pub mod progress;
pub(crate) mod scrape;
pub mod stream;
pub mod survey;
pub(crate) mod users;
pub(crate) mod v2;
pub(crate) mod vote;
pub(crate) mod voters;

/// The free disk space that a member needs for a copy of its database, and for its WAL meanwhile.
pub(crate) fn needed_room(database_bytes: u64) -> u64 {
    (database_bytes / 5).saturating_mul(6).saturating_add(128 << 20)
}
