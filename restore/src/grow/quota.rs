//! The quota of a new member. The NOSPACE alarm of one member stops the writes of all, so a
//! newcomer must not have less room than the others.

use holdfast_api::etcdserverpb::StatusResponse;
use holdfast_policies::outcome::{Caveat, Kind};

use crate::node::DEFAULT_QUOTA;
use crate::support::text;

const DEFAULT_BYTES: i64 = DEFAULT_QUOTA.cast_signed();

/// The size and the quota of a cluster's database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize)]
pub struct ClusterQuota {
    /// The largest of the members' databases.
    pub database_bytes: u64,
    /// The largest quota, negative for no limit; `None` if no member tells it, as with etcd 3.5.
    pub bytes: Option<i64>,
}

/// A quota for comparing: no limit is the largest.
fn room(quota: i64) -> u64 {
    u64::try_from(quota).unwrap_or(u64::MAX)
}

fn words(quota: i64) -> String {
    u64::try_from(quota).map_or_else(|_| "unlimited".to_owned(), text::bytes)
}

impl ClusterQuota {
    pub(super) fn of(statuses: &[StatusResponse]) -> ClusterQuota {
        let quotas = statuses.iter().map(|it| it.db_size_quota).filter(|quota| *quota != 0);
        ClusterQuota {
            database_bytes: statuses.iter().map(|it| it.db_size.unsigned_abs()).max().unwrap_or(0),
            bytes: quotas.max_by_key(|quota| room(*quota)),
        }
    }

    /// The value for `--quota-backend-bytes`, unless the default is right or nothing is known.
    pub fn flag_value(&self) -> Option<i64> {
        self.bytes.filter(|quota| *quota != DEFAULT_BYTES)
    }

    /// What the operator should know about a member with the quota `given`, or else the cluster's.
    pub fn caveat(&self, given: Option<i64>) -> Option<Caveat> {
        let own = given.or(self.bytes).unwrap_or(DEFAULT_BYTES);
        let (shown, size) = (words(own), text::bytes(self.database_bytes));
        if room(own) <= self.database_bytes {
            let text = format!(
                "the new member's quota is {shown}, and the database has {size} already: a write \
                 through this member will stop the writes of all; raise its --quota-backend-bytes"
            );
            return Some(Caveat::new(Kind::QuotaTooSmall, text));
        }
        let text = match self.bytes {
            Some(theirs) if theirs != own => Some(format!(
                "the new member's quota is {shown} as given, but the cluster's is {}; the lowest \
                 quota stops the writes of all members",
                words(theirs)
            )),
            None if given.is_none() => Some(format!(
                "the cluster's quota is unknown, since its members do not report it; the new member \
                 gets {shown} unless you give it their --quota-backend-bytes"
            )),
            _ => None,
        };
        text.map(|text| Caveat::new(Kind::NewMemberSettings, text))
    }

    /// Whether the database is too large for a member that is given no quota.
    pub(super) fn needs_a_given_one(&self) -> bool {
        self.bytes.is_none() && self.database_bytes >= room(DEFAULT_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(db_size: i64, quotas: &[i64]) -> ClusterQuota {
        let status =
            |quota: &i64| StatusResponse { db_size, db_size_quota: *quota, ..Default::default() };
        ClusterQuota::of(&quotas.iter().map(status).collect::<Vec<_>>())
    }

    #[test]
    fn newcomer_gets_the_largest_quota_and_is_warned_of_any_other() {
        let large = cluster(3 << 30, &[0, 8 << 30, 4 << 30]);
        assert_eq!((large.flag_value(), large.caveat(None)), (Some(8 << 30), None));
        assert!(large.caveat(Some(4 << 30)).unwrap().text().contains("the cluster's is 8"));
        assert!(large.caveat(Some(1 << 30)).unwrap().text().contains("will stop the writes"));
        assert_eq!(
            [1, 4].map(|size| large.caveat(Some(size << 30)).unwrap().stops()),
            [true, false]
        );
        assert_eq!(cluster(1, &[8 << 30, -1]).flag_value(), Some(-1));
        assert_eq!(cluster(1, &[DEFAULT_BYTES]).flag_value(), None);
        let silent = cluster(1, &[0]);
        assert!(
            silent.caveat(None).unwrap().text().contains("unknown") && !silent.needs_a_given_one()
        );
        assert_eq!(silent.caveat(Some(8 << 30)), None);
        assert!(cluster(3 << 30, &[0]).needs_a_given_one());
    }
}
