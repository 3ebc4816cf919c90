//! Reads a store as `holdfast status` and `holdfast restore` would on an empty machine.

use super::dice::Dice;
use super::history::{Change, History};
use super::world::{ADDRESSES, Outside};
use crate::support::kms::{KMS, Kms};
use holdfast_api::mvccpb::KeyValue;
use holdfast_restore::point;
use holdfast_restore::readiness::Findings;
use holdfast_vault::clock::Clock;
use holdfast_vault::format::SeededEntropy;
use holdfast_vault::keys::{Providers, Sealing, parse_encryption_config};
use holdfast_vault::log::{LogTail, Until};
use holdfast_vault::restorable::Restorable;
use holdfast_vault::snapshot::{ReadOptions, SnapshotError};
use holdfast_vault::{SnapshotReader, Store, StoreOptions, Vault, VaultOptions, blocking};
use prost::Message;
use std::sync::Arc;

type Error = Box<dyn std::error::Error>;

impl Outside {
    /// Without the faults of the agents' connections.
    pub(super) fn directly(&self, store: usize) -> (Store, VaultOptions) {
        let keys = parse_encryption_config(KMS).unwrap();
        let kms = &mut |_: &_| Arc::new(Kms::default()) as _;
        let options = VaultOptions {
            clock: self.clock.clone(),
            entropy: Box::new(SeededEntropy::new(0)),
            ..VaultOptions::new(Providers::from_config(&keys, Sealing::Required, kms))
        };
        let objects = self.stores[store].clone();
        (Store::with_backend(objects, ADDRESSES[store], StoreOptions::default()), options)
    }

    pub(super) async fn open(&self, store: usize) -> Result<Vault, Error> {
        let (store, options) = self.directly(store);
        Ok(Vault::open(store, options).await?)
    }

    /// What `status` objects to.
    pub(super) async fn status(&self, vault: &Vault) -> Vec<String> {
        let now_ms = self.clock.now_ms();
        let found = Findings::of(vault, now_ms).await.evaluate(now_ms, None);
        let problems = found.problems.into_iter().map(|problem| problem.text);
        problems.chain((!found.recoverable).then(|| "not recoverable".to_owned())).collect()
    }
}

/// What a restore gives by default.
pub(super) async fn newest(vault: &mut Vault) -> Result<History, Error> {
    let selected = point::select(vault.chain(), None).await?;
    read(&point::open(vault, selected.peek()).await?).await
}

/// Any state that is called restorable.
pub(super) async fn any(
    vault: &mut Vault,
    stored: &Restorable,
    dice: &mut Dice,
) -> Result<Option<History>, Error> {
    let Restorable { spans, log, .. } = stored;
    if spans.is_empty() {
        return Ok(None);
    }
    let span = &spans[dice.index(spans.len())];
    let later = dice.below((span.route.through - span.base.revision).unsigned_abs() + 1);
    let until = Until::Revision(span.base.revision + later.cast_signed());
    let tail = LogTail::find(log, vault.chain(), &span.base, until).await?;
    read(&vault.reader(span.base.number).await?.with_tail((later > 0).then_some(tail)))
        .await
        .map(Some)
}

async fn read(reader: &SnapshotReader) -> Result<History, Error> {
    let revision = reader.tail().map_or(reader.entry().revision, |tail| tail.through);
    let mut records = reader.records(ReadOptions { threads: 1, ..ReadOptions::default() });
    let changes = blocking::run(move || {
        let mut changes = Vec::new();
        while let Some(record) = records.next()? {
            let kv = KeyValue::decode(record.value).unwrap();
            changes.push(Change::new(record.main, record.sub, record.tombstone, kv));
        }
        records.finish()?;
        Ok::<_, SnapshotError>(changes)
    });
    Ok(History::new(changes.await??, revision))
}
