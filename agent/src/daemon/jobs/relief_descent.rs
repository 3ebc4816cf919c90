//! Compares a relief chain with the cluster's own chain, record by record.

use holdfast_core::buckets::{AUTH, AUTH_ROLES, AUTH_USERS};
use holdfast_core::record::KeyValue;
use holdfast_policies::history::descent::{Descent, KeySpace};
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::snapshot::{ReadOptions, SnapshotError, SnapshotReader};
use std::cmp::Ordering;
use std::collections::HashMap;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The results of comparisons, by the bodies of both snapshots. Each has read two whole databases.
#[derive(Default)]
pub(super) struct Comparisons(HashMap<[bytes::Bytes; 2], Descent>);

impl Comparisons {
    /// More results are not kept.
    const LIMIT: usize = 4096;

    /// Why the vault's newest snapshot may not continue the newest of `relief`; `None`: it does.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn doubt(
        &mut self,
        vault: &mut Vault,
        relief: &mut Vault,
    ) -> Result<Option<String>, Failure> {
        let latest = |vault: &Vault| vault.chain().catalogue().latest().cloned();
        let (newest, end) = latest(vault).zip(latest(relief)).ok_or("there is no snapshot")?;
        if newest.revision < end.revision {
            return Ok(Some(format!("the cluster is at revision {}", newest.revision)));
        }
        let earlier = relief.reader(end.number).await?;
        if lacks_users(&vault.reader(newest.number).await?, &earlier).await? {
            return Ok(Some("the cluster lacks its changes of users or roles".to_owned()));
        }
        // Compactions have removed the least from the first snapshot that has reached the chain.
        let first = (vault.chain().catalogue().entries())
            .find(|entry| entry.lineage_id == newest.lineage_id && entry.revision >= end.revision)
            .map_or(newest.number, |entry| entry.number);
        let descent = match self.descent(vault, first, &earlier).await {
            Err(_) if first != newest.number => self.descent(vault, newest.number, &earlier).await,
            descent => descent,
        };
        Ok(match descent? {
            Descent::Descends => None,
            Descent::Unknown(keys) => Some(format!(
                "the cluster lacks {} of it, and a compaction hides whether that is by deletion",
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
    let reading = tokio::task::spawn_blocking(move || {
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

/// A change of users or roles raises no revision of the keys, but has a counter of its own.
async fn lacks_users(
    later: &SnapshotReader,
    earlier: &SnapshotReader,
) -> Result<bool, SnapshotError> {
    let digests = |reader: &SnapshotReader| {
        let filled = reader.buckets().iter().filter(|bucket| bucket.entry_count > 0);
        let users = filled.filter(|bucket| [AUTH_USERS, AUTH_ROLES].contains(&&bucket.name[..]));
        Vec::from_iter(users.map(|bucket| bucket.sha256.clone()))
    };
    let is_login_lost = earlier.facts().auth_enabled && !later.facts().auth_enabled;
    Ok(match auth_revision(later).await?.cmp(&auth_revision(earlier).await?) {
        Ordering::Greater => false,
        _ => is_login_lost || digests(later) != digests(earlier),
    })
}

async fn auth_revision(reader: &SnapshotReader) -> Result<u64, SnapshotError> {
    let Some(auth) = reader.buckets().iter().find(|bucket| bucket.name == AUTH) else {
        return Ok(0);
    };
    let entries = reader.bucket(auth).await?;
    let revision = entries.iter().find(|entry| entry.key == b"authRevision"[..]);
    Ok(revision.and_then(|entry| entry.value[..].try_into().ok()).map_or(0, u64::from_be_bytes))
}
