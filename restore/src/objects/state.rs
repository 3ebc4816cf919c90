//! Reads the objects of a selected state in one pass. Their values go into memory, and what does
//! not fit there into an encrypted temporary file.

use std::collections::{BTreeSet, HashSet};

use holdfast_bolt::PageSource;
use holdfast_kube::State;
use holdfast_kube::layout::Place;
use holdfast_kube::resources::Resources;
use holdfast_kube::selection::{Selection, Target};
use holdfast_kube::state::{Index, Reader, Slot, Values};
use holdfast_vault::chain::Chain;
use zeroize::Zeroizing;

use crate::read::browse::{BrowseError, KeyEntry, get, scan};
use crate::read::past::Wanted;
use crate::read::select::Selected;
use crate::support::spool::{Spool, SpoolWriter};

const MEMORY_BYTES: usize = 16 << 20;
const MOST_KEYS: usize = 4_000_000;
/// Up to so many named objects are looked up by the indexes.
const MOST_LOOKED_UP: usize = 4;

/// A test of folder, namespace and name.
pub type KeyTest = Box<dyn Fn([&str; 3]) -> bool + Send + Sync>;

/// A state that can still be changed.
#[derive(Default)]
pub struct Draft {
    index: Index,
    memory: Zeroizing<Vec<u8>>,
    spool: Option<SpoolWriter>,
}

struct Kept {
    memory: Zeroizing<Vec<u8>>,
    spool: Option<Spool>,
}

impl Values for Kept {
    fn read(&self, slot: Slot) -> std::io::Result<Vec<u8>> {
        match (slot.offset.checked_sub(self.memory.len() as u64), &self.spool) {
            (Some(offset), Some(spool)) => Ok(spool.read_at(offset, slot.length)?.into_owned()),
            _ => self.memory.read(slot),
        }
    }
}

impl Draft {
    /// Reads the keys whose folder, namespace and name pass a test.
    ///
    /// # Errors
    /// See [`BrowseError`].
    pub async fn read(
        chain: &Chain,
        selected: &Selected,
        reader: &Reader,
        is_wanted: KeyTest,
    ) -> Result<Draft, BrowseError> {
        Draft::default().add(chain, selected, Wanted::objects(&reader.layout, is_wanted)).await
    }

    /// Adds keys from a state.
    pub(super) async fn add(
        self,
        chain: &Chain,
        selected: &Selected,
        wanted: Wanted,
    ) -> Result<Draft, BrowseError> {
        scan(chain, selected, self, move |draft, record, is_tombstone| {
            if wanted.has(record.key) {
                match is_tombstone {
                    true => draft.remove(record.key),
                    false => draft.put(record.key, record.mod_revision, record.value)?,
                }
            }
            Ok(())
        })
        .await
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.index.remove(key);
    }

    /// Adds a key, or replaces its value.
    ///
    /// # Errors
    /// The temporary file fails, or there are too many keys.
    pub fn put(&mut self, key: &[u8], revision: i64, value: &[u8]) -> Result<(), BrowseError> {
        let offset =
            self.memory.len() as u64 + self.spool.as_ref().map_or(0, SpoolWriter::size_bytes);
        if self.spool.is_none() && self.memory.len() + value.len() > MEMORY_BYTES {
            self.spool = Some(SpoolWriter::create(&std::env::temp_dir(), u64::MAX)?);
        }
        match &mut self.spool {
            Some(spool) => spool.write(value)?,
            None => append(&mut self.memory, value),
        }
        self.index.insert(key.into(), Slot { revision, offset, length: value.len() });
        (self.index.len() <= MOST_KEYS)
            .then_some(())
            .ok_or(BrowseError::TooMany("4,000,000 objects"))
    }

    /// The state, with the revision and the time of `selected`.
    ///
    /// # Errors
    /// The temporary file fails.
    pub fn finish(
        self,
        chain: &Chain,
        selected: &Selected,
        reader: &Reader,
    ) -> Result<State, BrowseError> {
        let entry = chain.catalogue().get(selected.number);
        let (revision, time_ms) = entry.map_or((0, 0), |it| (it.revision, it.moment_ms()));
        let time_ms = selected.log.as_ref().map_or(time_ms, |tail| tail.time_ms);
        let values =
            Kept { memory: self.memory, spool: self.spool.map(SpoolWriter::finish).transpose()? };
        Ok(State::new(
            (selected.revision(revision), time_ms),
            reader.clone(),
            self.index,
            Box::new(values),
        ))
    }
}

/// A vector that grows by itself would leave copies of Secrets behind, and many more pages.
fn append(memory: &mut Zeroizing<Vec<u8>>, value: &[u8]) {
    let needed = memory.len() + value.len();
    if needed > memory.capacity() {
        let size = [MEMORY_BYTES >> 8, MEMORY_BYTES >> 3].into_iter().find(|it| *it >= needed);
        let mut larger = Zeroizing::new(Vec::with_capacity(size.unwrap_or(MEMORY_BYTES)));
        larger.extend_from_slice(memory);
        *memory = larger;
    }
    memory.extend_from_slice(value);
}

/// The key of an object in a state.
///
/// # Errors
/// See [`BrowseError`].
pub async fn find(
    chain: &Chain,
    selected: &Selected,
    reader: &Reader,
    place: &Place,
) -> Result<Option<KeyEntry>, BrowseError> {
    for key in reader.layout.keys(place) {
        if let Some(entry) = get(&mut chain.clone(), selected, &key).await? {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

/// A state with at least what a selection needs.
///
/// # Errors
/// See [`BrowseError`].
pub async fn read(
    chain: &Chain,
    selected: &Selected,
    reader: &Reader,
    selection: &Selection,
) -> Result<State, BrowseError> {
    let targets = selection.targets(Resources::built_in()).ok().filter(|_| selection.is_built_in());
    let places =
        targets.and_then(|all| all.iter().map(Target::place).collect::<Option<BTreeSet<_>>>());
    if let Some(places) = places {
        return read_places(chain, selected, reader, places).await;
    }
    let draft = Draft::read(chain, selected, reader, Box::new(selection.needs())).await?;
    draft.finish(chain, selected, reader)
}

/// A state with only these objects.
async fn read_places(
    chain: &Chain,
    selected: &Selected,
    reader: &Reader,
    places: BTreeSet<Place>,
) -> Result<State, BrowseError> {
    if places.len() > MOST_LOOKED_UP {
        let draft = Draft::read(chain, selected, reader, Box::new(among(places))).await?;
        return draft.finish(chain, selected, reader);
    }
    let mut draft = Draft::default();
    for place in places {
        if let Some(entry) = find(chain, selected, reader, &place).await? {
            draft.put(&entry.key, entry.mod_revision, &entry.value)?;
        }
    }
    draft.finish(chain, selected, reader)
}

/// Tests the parts of a key.
fn among(places: BTreeSet<Place>) -> impl Fn([&str; 3]) -> bool + Send + Sync {
    let names = HashSet::<String>::from_iter(places.iter().map(|it| it.name.clone()));
    move |[folder, namespace, name]| {
        names.contains(name) && places.contains(&Place::new(folder, namespace, name))
    }
}
