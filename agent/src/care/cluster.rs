//! What the members have answered. No input or output happens here.

use crate::etcd::member::alarmed_members;
pub(crate) use crate::etcd::needed_room;
use crate::etcd::scrape::Scrape;
use holdfast_api::etcdserverpb::{Member, StatusResponse};
use holdfast_restore::text;
use std::collections::BTreeSet;

/// The shares of the quota, in percent, from which space is a warning and is urgent.
pub(super) const HIGH: u64 = 75;
pub(super) const URGENT: u64 = 85;

/// What to do about a member that is not known.
pub(super) const GIVE_URL: &str =
    "if it runs, give its own URL with --endpoints, or correct its --advertise-client-urls";

/// All members, in the order of their ids.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cluster {
    pub(super) members: Vec<MemberState>,
    /// The members that differ from the majority or, if there is no majority, from any other.
    pub(super) differing: Vec<u64>,
    /// Whether all voters have given hashes that can be compared.
    pub(super) is_hashed: bool,
    /// The revision of etcd's last compaction; 0: none.
    pub(super) compact_revision: i64,
    /// Whether no member by itself has answered a linearizable read, but the endpoint has.
    pub(super) serves_at_endpoint: bool,
}

#[derive(Debug, Clone)]
pub(super) struct MemberState {
    pub(super) listed: Member,
    /// Whether it has a client URL of its own. Without one, a missing answer proves nothing.
    pub(super) is_addressable: bool,
    pub(super) status: Result<StatusResponse, String>,
    /// Whether it has answered a linearizable read.
    pub(super) serves: bool,
    pub(super) metrics: Result<Scrape, String>,
    /// The backend quota in bytes. `None`: it is not known. 0: there is no limit.
    pub(super) quota: Option<u64>,
    /// The free bytes on its disk.
    pub(super) room: Option<u64>,
    /// Whether `room` was measured lately. If not, the disk may have filled up since.
    pub(super) is_room_recent: bool,
}

/// How near the fullest member is to its quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    #[default]
    Low,
    High,
    Urgent,
    NoSpace,
}

/// `part` as a percentage of `whole`; 0 if `whole` is 0.
pub(super) fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100).checked_div(whole).unwrap_or(0)
}

impl MemberState {
    pub(super) fn file_bytes(&self) -> u64 {
        self.status.as_ref().map_or(0, |status| status.db_size.unsigned_abs())
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.status.as_ref().map_or(0, |status| status.db_size_in_use.unsigned_abs())
    }

    /// The database file's size in percent of the quota; 0 if there is no known quota.
    pub(super) fn percent(&self) -> u64 {
        percent(self.file_bytes(), self.quota.unwrap_or(0))
    }

    pub(super) fn leader(&self) -> u64 {
        self.status.as_ref().map_or(0, |status| status.leader)
    }

    /// Whether the member serves no client while it defragments, as is true of upstream's etcd.
    pub(super) fn blocks(&self) -> bool {
        !self.metrics.as_ref().is_ok_and(|metrics| metrics.is_bundled)
    }

    /// Whether it may be sound, although it was not reached.
    pub(super) fn is_unknown(&self) -> bool {
        self.status.is_err() && !self.is_addressable && !self.listed.name.is_empty()
    }

    /// Why it does not count for the quorum.
    pub(super) fn silence(&self) -> Option<String> {
        match &self.status {
            Err(reason) if self.is_unknown() => Some(format!("{self} is not known: {reason}")),
            Err(reason) => Some(format!("{self} does not answer: {reason}")),
            Ok(status) if status.leader == 0 => Some(format!("{self} has no leader")),
            Ok(_) => (!self.serves).then(|| format!("{self} answers no linearizable read")),
        }
    }
}

impl std::fmt::Display for MemberState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.listed.id, self.listed.name.as_bytes()) {
            (id, []) => write!(f, "member {id:x}"),
            (id, name) => write!(f, "member {} ({id:x})", text::printable(name)),
        }
    }
}

impl Cluster {
    pub(super) fn voters(&self) -> impl Iterator<Item = &MemberState> {
        self.members.iter().filter(|member| !member.listed.is_learner)
    }

    pub(super) fn get(&self, id: u64) -> Option<&MemberState> {
        self.members.iter().find(|member| member.listed.id == id)
    }

    /// The names of these members, for a message. A member may have been removed meanwhile.
    pub(super) fn names(&self, ids: impl IntoIterator<Item = u64>) -> String {
        let name = |id| self.get(id).map_or_else(|| format!("member {id:x}"), ToString::to_string);
        Vec::from_iter(ids.into_iter().map(name)).join(", ")
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.members.iter().flat_map(|member| &member.status)
    }

    /// The members with this alarm. A member that is cut off may remember one that has ended.
    pub(super) fn alarmed(&self, alarm: &'static str) -> BTreeSet<u64> {
        let has_leader = self.statuses().any(|status| status.leader != 0);
        let current = self.statuses().filter(|status| status.leader != 0 || !has_leader);
        current.flat_map(|status| alarmed_members(&status.errors, alarm)).collect()
    }

    pub(super) fn revision(&self) -> i64 {
        self.statuses().filter_map(|status| Some(status.header?.revision)).max().unwrap_or(0)
    }

    pub(super) fn fullest(&self) -> Option<&MemberState> {
        let answering = self.members.iter().filter(|member| member.status.is_ok());
        answering.max_by_key(|member| (member.percent(), member.file_bytes()))
    }

    pub(super) fn pressure(&self) -> Pressure {
        match self.fullest().map_or(0, MemberState::percent) {
            _ if !self.alarmed("NOSPACE").is_empty() => Pressure::NoSpace,
            URGENT.. => Pressure::Urgent,
            HIGH.. => Pressure::High,
            _ => Pressure::Low,
        }
    }
}

#[cfg(test)]
impl Cluster {
    /// Three sound members with a quota of 1000 MiB. The sizes are in MiB.
    pub(super) fn example(file: i64, used: i64) -> Cluster {
        let member = |id| MemberState {
            listed: Member { id, name: format!("m{id}"), ..Member::default() },
            is_addressable: true,
            status: Ok(StatusResponse {
                leader: 1,
                version: "3.6.16".to_owned(),
                db_size: file << 20,
                db_size_in_use: used << 20,
                ..StatusResponse::default()
            }),
            serves: true,
            metrics: Ok(Scrape::default()),
            quota: Some(1000 << 20),
            room: Some(u64::MAX),
            is_room_recent: true,
        };
        Cluster { members: (1..=3).map(member).collect(), ..Cluster::default() }
    }

    pub(super) fn with(mut self, change: impl Fn(&mut StatusResponse)) -> Cluster {
        self.members.iter_mut().flat_map(|member| &mut member.status).for_each(change);
        self
    }
}
