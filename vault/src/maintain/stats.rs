//! Counts what a store holds of a cluster, by kind.

use crate::chain::Chain;
use crate::chain::names::Names;
use crate::proto::ObjectKind;
use crate::store::StoreError;
use futures::TryStreamExt;
use std::collections::BTreeMap;

const DAY_MS: i64 = 86_400_000;

/// What an object is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Segments, bodies and spills.
    Snapshots,
    /// Packs of the revision log.
    Packs,
    /// Its single objects, and their bundles.
    LogObjects,
    /// The files of nodes.
    NodeFiles,
    /// The reports of drills.
    Reports,
    /// Commits, ledgers and pages.
    Commits,
    /// Wraps, statuses and all else.
    Other,
}

impl Kind {
    /// Its name in JSON.
    pub fn id(self) -> &'static str {
        match self {
            Kind::Snapshots => "snapshots",
            Kind::Packs => "packs",
            Kind::LogObjects => "log_objects",
            Kind::NodeFiles => "node_files",
            Kind::Reports => "reports",
            Kind::Commits => "commits",
            Kind::Other => "other",
        }
    }

    fn of(names: &Names, name: &str) -> Kind {
        if names.parse_log(name).is_some() || names.parse_bundle(name).is_some() {
            return Kind::LogObjects;
        }
        match names.parse_object(name).map(|(kind, _)| kind) {
            Some(ObjectKind::Segment | ObjectKind::Body | ObjectKind::Spill) => Kind::Snapshots,
            Some(ObjectKind::Pack) => Kind::Packs,
            Some(ObjectKind::Files) => Kind::NodeFiles,
            Some(ObjectKind::Report) => Kind::Reports,
            Some(ObjectKind::Ledger | ObjectKind::Page) => Kind::Commits,
            _ if names.parse_commit(name).is_some() => Kind::Commits,
            _ => Kind::Other,
        }
    }
}

/// Some objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amount {
    /// Their number.
    pub objects: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The bytes of those that the store got in the last 24 hours.
    pub last_day_bytes: u64,
}

/// The kinds of which the store has objects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// The amount of each.
    pub kinds: BTreeMap<Kind, Amount>,
}

impl Stats {
    /// Lists all objects of the cluster, without keeping their names.
    pub async fn of(chain: &Chain) -> Result<Stats, StoreError> {
        let (access, mut stats) = (chain.access(), Stats::default());
        let since_ms = access.clock().now_ms().saturating_sub(DAY_MS);
        let mut listing = access.store().list(&access.names().folder(), None);
        while let Some(object) = listing.try_next().await? {
            let amount = stats.kinds.entry(Kind::of(access.names(), &object.name)).or_default();
            amount.objects += 1;
            amount.bytes += object.size_bytes;
            amount.last_day_bytes +=
                if object.modified_ms > since_ms { object.size_bytes } else { 0 };
        }
        Ok(stats)
    }

    /// All kinds together.
    pub fn total(&self) -> Amount {
        self.kinds.values().fold(Amount::default(), |all, one| Amount {
            objects: all.objects + one.objects,
            bytes: all.bytes + one.bytes,
            last_day_bytes: all.last_day_bytes + one.last_day_bytes,
        })
    }
}
