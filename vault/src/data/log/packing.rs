//! Merges log objects into packs.
//!
//! Packing only adds: each pack is read back and compared, and one commit names them all. A prune
//! deletes the originals later. What follows the newest snapshot is not packed, so the newest state
//! needs no pack.
//!
//! Secrets stay uncompressed, so for a cluster that encrypts all resources packs save requests, but
//! few bytes.

use super::listing::Run;
use super::objects::Log;
use super::packed::{PackReader, take_through};
use super::packs::Pack;
use crate::chain::access::AccessError;
use crate::chain::state::object_id;
use crate::chain::{Chain, ChainError, Draft};
use crate::data::vault::Vault;
use crate::format::{
    FrameClass, LiveHash, NewObject, ObjectContext, OpenedLog, OwnedRecord, PackBuilder, Record,
    SealingKeyId,
};
use crate::proto::action::Kind;
use crate::proto::{LogObject, ObjectKind};
use bytes::Bytes;
use futures::StreamExt;
use prost::Message;
use std::ops::Range;
use std::sync::Arc;

/// The most packs in one commit.
const PACKS_AT_ONCE: usize = 64;
/// A pack is cut after this time. Its loss costs the revisions up to the next snapshot.
const LONGEST_PACK_MS: i64 = 90 * 60_000;

/// Gives the key of a record's value, and says whether the record is sensitive.
pub type Describe = dyn Fn(&[u8]) -> (&[u8], bool) + Send + Sync;

/// How to pack.
pub struct PackOptions {
    /// What the vault cannot know of a record. One that was sensitive stays so.
    pub describe: Box<Describe>,
    /// The level of compression.
    pub zstd_level: i32,
    /// Objects wait until the first of them is this old, so that frequent backups do not leave
    /// many small packs.
    pub wait_ms: i64,
}

/// The result of packing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PackReport {
    /// The packs that were added.
    pub packs: usize,
    /// Their bytes.
    pub pack_bytes: u64,
    /// The log objects that they hold.
    pub objects: u64,
    /// The bytes of those.
    pub object_bytes: u64,
    /// Whether it has stopped at its limit, so that another call may find more.
    pub has_more: bool,
}

impl std::ops::AddAssign for PackReport {
    /// Adds the result of the next call.
    fn add_assign(&mut self, next: PackReport) {
        self.packs += next.packs;
        self.pack_bytes += next.pack_bytes;
        self.objects += next.objects;
        self.object_bytes += next.object_bytes;
        self.has_more = next.has_more;
    }
}

/// The digest of a log object and its records, as far as a pack keeps them.
pub(crate) fn fingerprint(object: &OpenedLog, records: &[OwnedRecord]) -> [u8; 32] {
    let (position, mut hash) = (Some(object.position.clone()), LiveHash::new());
    let message = LogObject { position, key_index: Bytes::new(), ..object.message.clone() };
    hash.update(&Record { main: 0, sub: 0, tombstone: false, value: &message.encode_to_vec() });
    records.iter().for_each(|record| hash.update(&record.as_record()));
    hash.finish()
}

impl PackReader {
    /// Reads all of the pack, and gives the fingerprint of each log object.
    pub(crate) async fn fingerprints(&self) -> Result<Vec<[u8; 32]>, ChainError> {
        let numbers = self.pack().numbers();
        let (records, mut taken) = (self.records(numbers.clone()).await?, 0);
        let of = |number| {
            let object = self.object(number);
            let own = take_through(&records[taken..], object.through());
            taken += own.len();
            fingerprint(&object, &own)
        };
        Ok(numbers.map(of).collect())
    }
}

/// The pack that is being filled.
#[derive(Default)]
struct Open {
    builder: PackBuilder,
    fingerprints: Vec<[u8; 32]>,
    object_bytes: u64,
}

/// Stores packs.
struct Packer<'a> {
    chain: &'a Chain,
    log: Log,
    options: &'a PackOptions,
    /// Each with the bytes of its log objects.
    stored: Vec<(Arc<Pack>, u64)>,
}

impl Vault {
    /// Makes this cluster pack its log. Versions without packs cannot open it afterwards. Returns
    /// the commit; `None`: it does so already.
    pub async fn begin_packs(&mut self) -> Result<Option<u64>, ChainError> {
        self.chain().check_head().await?;
        let draft = Draft { begins_packs: true, ..Draft::of(Kind::Pack, 0, "switched on") };
        self.small_commit(|chain| Ok((!chain.head().packs_log).then(|| draft.clone()))).await
    }

    /// Packs what is due, oldest first, if this cluster packs its log.
    #[crate::boxed]
    pub async fn pack(&mut self, options: &PackOptions) -> Result<PackReport, ChainError> {
        let operation = self.begin_operation();
        self.refresh().await?;
        if !self.head().packs_log {
            return Ok(PackReport::default());
        }
        self.chain().check_writable()?;
        let log = Log::list_ends(self.chain()).await?.with_bundles();
        let mut packer =
            Packer { chain: self.chain(), log: log.clone(), options, stored: Vec::new() };
        for run in log.runs().iter().filter(|run| !run.lacks_data_key) {
            for numbers in log.unpacked(run.epoch(), run.numbers.clone()) {
                packer.pack(run, numbers).await?;
            }
        }
        let stored = packer.stored;
        if stored.is_empty() {
            return Ok(PackReport::default());
        }
        self.chain().check_head().await?;
        let mut report = PackReport::default();
        let draft = |chain: &Chain| {
            let (others, mut draft) = (chain.packs(), Draft::of(Kind::Pack, 0, ""));
            report =
                PackReport { has_more: stored.len() >= PACKS_AT_ONCE, ..PackReport::default() };
            for (pack, object_bytes) in &stored {
                // Another agent may have packed the same objects, and a prune let them expire.
                if others.among(pack.range.epoch, pack.numbers()).next().is_none()
                    && !chain.head().has_expired(pack.last())
                {
                    draft.added.push(pack.object.clone());
                    report.packs += 1;
                    report.pack_bytes += pack.object.size_bytes;
                    report.objects += pack.numbers().end - pack.numbers().start;
                    report.object_bytes += object_bytes;
                }
            }
            Ok((report.packs > 0).then_some(draft))
        };
        self.small_commit_in(operation, draft).await?;
        Ok(report)
    }
}

impl Packer<'_> {
    fn is_full(&self) -> bool {
        self.stored.len() >= PACKS_AT_ONCE
    }

    /// Those of `numbers` that are due: the newest state does not need them, and they have waited.
    async fn due(&self, run: &Run, mut numbers: Range<u64>) -> Result<Range<u64>, ChainError> {
        let latest = self.chain.catalogue().latest();
        if let Some(latest) = latest.filter(|latest| latest.timeline_id == run.listed.timeline_id) {
            let later = self.log.first_above(run, numbers.clone(), latest.revision).await?;
            numbers.end = later.map_or(numbers.end, |later| later.number());
        }
        // The next writer begins with the last object.
        if run.epoch() == self.chain.head().epoch {
            numbers.end = numbers.end.min(run.numbers.end - 1);
        }
        let until_ms = self.chain.access().clock().now_ms().saturating_sub(self.options.wait_ms);
        let first = self.log.first_where(run, numbers.clone(), &|_| true).await?;
        let first =
            first.filter(|first| self.options.wait_ms == 0 || first.message.sealed_ms <= until_ms);
        Ok(first.map_or(0..0, |first| first.number()..numbers.end))
    }

    /// A lost object is left out, and ends a pack.
    async fn pack(&mut self, run: &Run, numbers: Range<u64>) -> Result<(), ChainError> {
        if self.is_full() {
            return Ok(());
        }
        let (epoch, numbers) = (run.epoch(), self.due(run, numbers).await?);
        let (log, own) = (self.log.clone(), run.clone());
        let places = numbers.filter(move |number| log.may_be_sound(&own, *number));
        let (mut reads, mut open) =
            (self.log.read_ahead(places.map(move |number| (epoch, number))), Open::default());
        while let Some((_, read)) = reads.next().await {
            let (object, records) = match self.with_records(read).await {
                Err(error) if error.is_lost_or_unavailable() => continue,
                read => read?,
            };
            let began_ms = open.builder.first().map_or(i64::MAX, |first| first.sealed_ms);
            if !open.builder.takes(&object)
                || object.message.sealed_ms.saturating_sub(began_ms) > LONGEST_PACK_MS
            {
                self.store(run, std::mem::take(&mut open)).await?;
                if self.is_full() {
                    return Ok(());
                }
            }
            open.add(&object, records, &*self.options.describe);
        }
        self.store(run, open).await
    }

    async fn with_records(
        &self,
        read: Result<OpenedLog, ChainError>,
    ) -> Result<(OpenedLog, Vec<(OwnedRecord, FrameClass)>), ChainError> {
        let (object, access) = (read?, self.chain.access());
        if let Some(key) = object.data_key() {
            access.ensure_listed_key(key).await?;
        }
        let records = object.records_with_classes(&access.keyring()).map_err(AccessError::from)?;
        Ok((object, records))
    }

    /// Seals a pack under the data key of its epoch, uploads it, and reads it back.
    async fn store(&mut self, run: &Run, open: Open) -> Result<(), ChainError> {
        let Open { builder, fingerprints, object_bytes } = open;
        if fingerprints.is_empty() {
            return Ok(());
        }
        let access = self.chain.access();
        let new = NewObject::random(&mut **access.entropy());
        let name = access.names().object(ObjectKind::Pack, new.id());
        let damaged =
            |detail: &str| ChainError::Damaged { name: name.clone(), detail: detail.to_owned() };
        let key = SealingKeyId::from_bytes(&run.listed.data_key_id)
            .map_err(|_| damaged("its epoch has no data key"))?;
        access.ensure_listed_key(key).await?;
        let (object, bytes) = {
            let (index, keyring) =
                (access.current_index_key().ok_or(ChainError::ReadOnly)?, access.keyring());
            let context = ObjectContext { data: keyring.data(&key), ..access.context(&index) };
            let settings = (self.options.zstd_level, access.clock().now_ms());
            builder.seal(&context, new, settings).map_err(AccessError::from)?
        };
        let mut upload = access.store().upload(&name);
        upload.write(&bytes).await?;
        upload.finish().await?;
        drop(bytes);
        let id = object_id(&object).map_err(|detail| damaged(&detail))?;
        let range = object.pack.as_deref().cloned().unwrap_or_default();
        let pack = Arc::new(Pack { id, name: name.clone(), range, object });
        if PackReader::open(access, access.store(), &pack).await?.fingerprints().await?
            != fingerprints
        {
            return Err(damaged("it does not give the log objects that it was made of"));
        }
        self.stored.push((pack, object_bytes));
        Ok(())
    }
}

impl Open {
    fn add(
        &mut self,
        object: &OpenedLog,
        records: Vec<(OwnedRecord, FrameClass)>,
        describe: &Describe,
    ) {
        let (records, classes): (Vec<_>, Vec<_>) = records.into_iter().unzip();
        self.fingerprints.push(fingerprint(object, &records));
        self.object_bytes += object.size_bytes();
        self.builder.add_object(object);
        for (record, class) in records.iter().zip(classes) {
            let (key, is_sensitive) = describe(&record.value);
            self.builder.add_record(
                key,
                is_sensitive || class == FrameClass::Sensitive,
                record.clone(),
            );
        }
    }
}
