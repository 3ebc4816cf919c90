//! A shorter way to handle a whole stream. If the member has the revision and the compaction
//! revision of the newest snapshot, one digest over its records shows whether they are the
//! snapshot's records.
//!
//! If they are not, the records are compared one by one. That also happens once in every
//! `etcd.wholeReading`, and HashKV is asked for again then; docs/adr/0005 says why.

use super::facts::{self, DatabaseCounts, StreamFacts};
use super::{Round, RoundError};
use crate::etcd::member::Choice;
use crate::snapshot::whole::{Outline, ReaderError, Unchanged, holds_the_same};
use crate::stop::Stop;
use holdfast_bolt::Db;
use holdfast_restore::spool::Spool;
use holdfast_vault::proto::Facts;
use holdfast_vault::snapshot::SameSource;
use holdfast_vault::vault::Vault;
use std::sync::Arc;

/// The snapshot without changes, or the database and its outline, which must be read.
pub(super) type Comparison = Result<Arc<Unchanged>, (Db<Spool>, Outline)>;

impl Round<'_> {
    /// Checks whether the database has exactly the records of the newest snapshot in `vault`.
    pub(super) async fn compare_with_newest(
        &self,
        vault: Option<&Vault>,
        spool: Spool,
        (choice, stream): (&Choice, &StreamFacts),
        stop: &Stop,
    ) -> Result<Comparison, RoundError> {
        let (db, outline) = blocking(move || {
            let db = Db::open(spool)?;
            let outline = Outline::read(&db)?;
            Ok((db, outline))
        })
        .await?;
        let Some(vault) = vault else { return Ok(Err((db, outline))) };
        let (revision, compacted) = (outline.database.revision, outline.compact_revision());
        let snapshot = vault.same_source(revision, compacted, self.damaged).await?;
        let Some(snapshot) = snapshot else { return Ok(Err((db, outline))) };
        let stop = stop.clone();
        let (db, snapshot, same) = blocking(move || {
            let same = holds_the_same(&db, &snapshot.facts, &stop)?;
            Ok((db, snapshot, same))
        })
        .await?;
        if !same {
            tracing::debug!(revision, "The records differ from those of the newest snapshot.");
            return Ok(Err((db, outline)));
        }
        let number = snapshot.differences.number;
        tracing::info!(
            revision,
            same_as = number,
            "The member has the same records as the newest snapshot."
        );
        let facts = unchanged_facts(&outline, &snapshot, choice, stream);
        Ok(Ok(Arc::new(Unchanged { outline, snapshot, facts })))
    }
}

fn unchanged_facts(
    outline: &Outline,
    snapshot: &SameSource,
    choice: &Choice,
    stream: &StreamFacts,
) -> Facts {
    let counted = DatabaseCounts {
        database: &outline.database,
        compact_revision: outline.compact_revision(),
        key_count: snapshot.facts.key_count,
        source_bytes: stream.bytes,
    };
    facts::facts(choice, &counted, stream)
}

/// Runs `work` on a thread that may block.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ReaderError> + Send + 'static,
) -> Result<T, RoundError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| RoundError::Thread(error.to_string()))?.map_err(RoundError::Database)
}
