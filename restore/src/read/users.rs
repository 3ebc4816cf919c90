//! Says whether a state has the users that the cluster had then.
//!
//! The log has only keys, so a state between two snapshots gets the users, the roles and the switch
//! for authentication of one of them. That is right only if both have the same.

use holdfast_core::buckets::{AUTH, SmallBuckets};
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::chain::Chain;
use holdfast_vault::proto::CatalogueEntry;
use holdfast_vault::snapshot::SnapshotReader;

use super::select::Selected;

/// So many snapshots are tried on the other side of the state, since some may be damaged.
const NEIGHBOURS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Users {
    is_enabled: bool,
    /// Every change raises it, except that authentication is switched on.
    auth_revision: u64,
}

/// The doubt if the users differ in the snapshots before and after the state.
#[holdfast_vault::boxed]
pub async fn doubt(chain: &Chain, selected: &Selected) -> Option<Caveat> {
    let base = chain.catalogue().get(selected.number)?;
    let revision = selected.revision(base.revision);
    let others = chain.catalogue().entries().filter(|other| other.timeline_id == base.timeline_id);
    let others: Vec<&CatalogueEntry> = match selected.trim_to {
        Some(_) => others.rev().filter(|other| other.revision <= revision).collect(),
        None if selected.is_after_snapshot => others
            .filter(|other| other.number > base.number && other.revision >= revision)
            .collect(),
        None => return None,
    };
    for other in others.into_iter().take(NEIGHBOURS) {
        let Some(theirs) = read(chain, other.number).await else { continue };
        // A base that cannot be read fails the restore itself.
        let own = read(chain, base.number).await?;
        return (own != theirs).then(|| {
            let switch = |users: Users| if users.is_enabled { "on" } else { "off" };
            let (base, other) = (base.number, other.number);
            let text = format!(
                "revision {revision} gets the users and roles of snapshot {base}, with \
                 authentication {}. Snapshot {other}, on its other side, has others, with \
                 authentication {}, and the vault does not know when they changed. Choose with \
                 `--revision {revision} --snapshot {base}`, or take all of `--snapshot {other}`",
                switch(own),
                switch(theirs)
            );
            Caveat::new(Kind::UsersChanged, text)
        });
    }
    None
}

async fn read(chain: &Chain, number: u64) -> Option<Users> {
    let reader = SnapshotReader::open(&mut chain.clone(), number).await.ok()?;
    let mut small = SmallBuckets::default();
    for bucket in reader.buckets().iter().filter(|bucket| bucket.name == AUTH) {
        for entry in reader.bucket(bucket).await.ok()? {
            small.put(AUTH, &entry.key, entry.value.to_vec());
        }
    }
    Some(Users { is_enabled: small.is_auth_enabled(), auth_revision: small.auth_revision() })
}
