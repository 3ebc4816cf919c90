//! Reads only the changes since the newest snapshot, from a member of Holdfast's own server.
//!
//! The changes apply only to the newest snapshot whose records were listed. If a member does not
//! offer changes, the same round reads the whole database. If its answer failed, the next round
//! does.

use super::facts::{self, DatabaseCounts, StreamFacts};
use super::take::{Content, MemberSnapshot, Target};
use super::{Round, RoundError};
use crate::etcd::hash;
use crate::snapshot::changes::{self, Changed, ChangesError, ChangesResult, ReceivedChanges};
use crate::snapshot::whole::ReaderError;
use crate::stop::Stop;
use holdfast_core::database::{DatabaseError, DatabaseFacts, KeyFacts};
use holdfast_core::revision::Revision;
use holdfast_policies::duration;
use holdfast_vault::proto::{Facts, HashKv};
use holdfast_vault::vault::Vault;
use std::sync::Arc;
use std::time::{Duration, Instant};

impl Round<'_> {
    /// Asks the chosen member for the records that `vault` does not have; `None`: its whole
    /// database must be read.
    pub(super) async fn take_changes(
        &self,
        vault: &Vault,
        target: &Target,
    ) -> Result<Option<MemberSnapshot>, RoundError> {
        let began = Instant::now();
        let Some(naming) = vault.naming(&self.damaged()).await? else { return Ok(None) };
        let (number, before) = (naming.number(), naming.facts());
        let member = target.client.member(&target.choice.endpoint)?;
        let spool = (self.config.spool_directory(), self.config.spool.size_limit.bytes());
        let asked = changes::ask(member, naming, spool, self.deadlines());
        match self.timed("changes", asked).await? {
            ChangesResult::NotOffered(reason) => {
                tracing::debug!(
                    reason,
                    "The member offers no changes; reading its whole database."
                );
                Ok(None)
            }
            ChangesResult::Received(answered) => {
                let taken =
                    self.changed(target.clone(), *answered, (number, before), began.elapsed());
                taken.await.map(Some)
            }
        }
    }

    async fn changed(
        &self,
        target: Target,
        answered: ReceivedChanges,
        (number, before): (u64, Facts),
        elapsed: Duration,
    ) -> Result<MemberSnapshot, RoundError> {
        let answer = &answered.answer;
        let trailer = &answer.trailer;
        let last = Revision::new(trailer.last_main, trailer.last_sub);
        let key = KeyFacts {
            records: trailer.records,
            tombstones: trailer.tombstones,
            size_bytes: trailer.live_bytes,
            last: (last.main > 0).then_some(last),
        };
        let database = DatabaseFacts::of(&answer.small, key);
        let database = database
            .map_err(|error: DatabaseError| RoundError::Database(ReaderError::Database(error)))?;
        let (revision, compacted) = (database.revision, database.meta.marks.effective());
        let stream = StreamFacts {
            bytes: answer.received_bytes,
            sha256: answer.sha256,
            storage_version: answer.header.storage_version.clone(),
            milliseconds: duration::millis(elapsed),
            taken_ms: answered.answered_ms,
        };
        let asked = self
            .timed("hash", hash::ask(&target.client, &target.choice, (revision, compacted)))
            .await;
        let counted = DatabaseCounts {
            database: &database,
            compact_revision: compacted,
            key_count: trailer.keys,
            source_bytes: answer.header.database_bytes,
        };
        let facts = facts::facts(&target.choice, &counted, &stream);
        let computed = HashKv {
            revision: trailer.hash_revision,
            compact_revision: trailer.hash_compact_revision,
            hash: trailer.hash,
        };
        let scope = |hash: &HashKv| (hash.revision, hash.compact_revision);
        let differences = answered.differences(number).ok_or_else(|| {
            let reason = "its totals have no digest".to_owned();
            RoundError::Changes(ChangesError::Malformed { reason })
        })?;
        tracing::info!(
            revision,
            received_bytes = answer.received_bytes,
            named = answered.names,
            equal = trailer.equal,
            records = trailer.records,
            spooled = answer.is_spooled(),
            "Received the changes since the newest snapshot."
        );
        let changed = Changed {
            differences,
            facts,
            before,
            asked: asked.filter(|asked| scope(asked) == scope(&computed)),
            computed,
            sensitive_prefixes: self.config.vault.sensitive_prefixes(),
            answered,
        };
        let content = Content::Changes(Arc::new(changed));
        Ok(MemberSnapshot::of(target, content, &stream, Stop::default()))
    }
}
