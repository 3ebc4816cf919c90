//! Compares a fallback chain with the cluster's own chain, record by record.

use crate::vaults::candidates::Failure;
use holdfast_core::buckets::{AUTH, AUTH_ROLES, AUTH_USERS};
use holdfast_core::record::KeyValue;
use holdfast_policies::history::descent::{Descent, KeySpace};
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::snapshot::{ReadOptions, SnapshotReader};
use std::collections::HashMap;

const USERS: [&[u8]; 2] = [AUTH_USERS, AUTH_ROLES];
/// The buckets of users and roles, and `auth`, whose revision tells equal users of two moments
/// apart.
const ALL_AUTH: [&[u8]; 3] = [AUTH, AUTH_USERS, AUTH_ROLES];

/// The results of comparisons, by the bodies of both snapshots. Each has read two whole databases.
#[derive(Default)]
pub(super) struct Comparisons(HashMap<[bytes::Bytes; 2], Descent>);

impl Comparisons {
    /// The most results that are kept.
    const LIMIT: usize = 4096;

    /// Why the vault's newest snapshot may not continue the newest of `fallback`; `None`: it does.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn doubt(
        &mut self,
        vault: &mut Vault,
        fallback: &mut Vault,
    ) -> Result<Option<String>, Failure> {
        let latest = |vault: &Vault| vault.chain().catalogue().latest().cloned();
        let (newest, end) = latest(vault).zip(latest(fallback)).ok_or("there is no snapshot")?;
        if newest.revision < end.revision {
            return Ok(Some(format!("the cluster is at revision {}", newest.revision)));
        }
        let earlier = fallback.reader(end.number).await?;
        // Of the snapshots that have reached the fallback chain's revision, the first has lost the
        // least to compactions.
        let first = (vault.chain().catalogue().entries())
            .find(|entry| entry.timeline_id == newest.timeline_id && entry.revision >= end.revision)
            .map_or(newest.number, |entry| entry.number);
        if !has_same_users(&vault.reader(newest.number).await?, &earlier, &USERS)
            && !vault
                .reader(first)
                .await
                .is_ok_and(|then| has_same_users(&then, &earlier, &ALL_AUTH))
        {
            return Ok(Some("the cluster has other users or roles".to_owned()));
        }
        let descent = match self.descent(vault, first, &earlier).await {
            Err(_) if first != newest.number => self.descent(vault, newest.number, &earlier).await,
            descent => descent,
        };
        Ok(match descent? {
            Descent::Contains => None,
            Descent::Unknown(keys) => Some(format!(
                "a compaction hides whether the cluster has changed or lost {} of it",
                text::count(keys, "key")
            )),
            _ => Some("the cluster has other records up to that revision".to_owned()),
        })
    }

    async fn descent(
        &mut self,
        vault: &mut Vault,
        snapshot: u64,
        earlier: &SnapshotReader,
    ) -> Result<Descent, Failure> {
        let later = vault.reader(snapshot).await?;
        let bodies = [earlier, &later].map(|reader| reader.entry().body_id.clone());
        if let Some(known) = self.0.get(&bodies) {
            return Ok(*known);
        }
        let end = earlier.entry().revision;
        let keys = key_space(&later, end.max(later.entry().compact_revision)).await?;
        let descent = keys.descent_from(&key_space(earlier, end).await?);
        if self.0.len() >= Self::LIMIT {
            self.0.clear();
        }
        self.0.insert(bodies, descent);
        Ok(descent)
    }
}

async fn key_space(reader: &SnapshotReader, revision: i64) -> Result<KeySpace, Failure> {
    let mut stream = reader.records(ReadOptions::default());
    let reading = holdfast_vault::blocking::run(move || {
        let mut keys = KeySpace::at(revision);
        while let Some(record) = stream.next()? {
            let content = KeyValue::decode(record.value).unwrap_or_default();
            // The record that raises a restored cluster's revision has no key.
            if record.tombstone || content.key.is_empty() {
                keys.delete(content.key, record.main);
            } else {
                let numbers = [content.create_revision, record.main, content.version];
                keys.put(content.key, numbers, content.lease, content.value);
            }
        }
        stream.finish()?;
        Ok(keys)
    });
    reading.await?
}

/// etcd keeps no history of users and roles, so only equal ones prove anything.
fn has_same_users(one: &SnapshotReader, other: &SnapshotReader, buckets: &[&[u8]]) -> bool {
    let users = |reader: &SnapshotReader| {
        let filled = reader.buckets().iter().filter(|bucket| bucket.entry_count > 0);
        let named = filled.filter(|bucket| buckets.contains(&&bucket.name[..]));
        (reader.facts().auth_enabled, Vec::from_iter(named.map(|bucket| bucket.sha256.clone())))
    };
    users(one) == users(other)
}
