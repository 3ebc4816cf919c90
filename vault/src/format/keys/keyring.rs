//! The seeds that are open in this process, by id.
//!
//! An object is opened only with the seeds that it names; others are never tried.

use super::{DataSeed, IndexSeed, Seed};
use crate::format::SeedId;
use crate::proto::SeedKind;
use std::collections::BTreeMap;

/// Open seeds. An agent that may write but not read has index seeds and the data seed of its own
/// run.
#[derive(Debug, Clone, Default)]
pub struct Keyring {
    data: BTreeMap<SeedId, DataSeed>,
    index: BTreeMap<SeedId, IndexSeed>,
}

impl Keyring {
    /// An empty keyring.
    pub fn new() -> Keyring {
        Keyring::default()
    }

    /// Adds a seed. It replaces one with the same id and kind.
    pub fn insert(&mut self, seed: Seed) {
        let id = seed.id();
        match seed.kind() {
            SeedKind::Data => {
                DataSeed::from_seed(seed).map(|seed| self.data.insert(id, seed));
            }
            SeedKind::Index => {
                IndexSeed::from_seed(seed).map(|seed| self.index.insert(id, seed));
            }
            SeedKind::Unspecified => {}
        }
    }

    /// The same without the data seeds.
    pub(crate) fn index_only(self) -> Keyring {
        Keyring { data: BTreeMap::new(), ..self }
    }

    /// Adds the seeds of another keyring.
    pub fn extend_from(&mut self, other: &Keyring) {
        self.data.extend(other.data.clone());
        self.index.extend(other.index.clone());
    }

    /// Forgets the seeds that are not wanted.
    pub fn retain(&mut self, is_wanted: impl Fn(&SeedId) -> bool) {
        self.data.retain(|id, _| is_wanted(id));
        self.index.retain(|id, _| is_wanted(id));
    }

    /// The seed of this id, of either kind.
    pub(crate) fn seed(&self, id: &SeedId) -> Option<Seed> {
        let data = self.data(id).map(DataSeed::seed);
        data.or_else(|| self.index(id).map(IndexSeed::seed)).cloned()
    }

    /// The data seed of this id.
    pub fn data(&self, id: &SeedId) -> Option<&DataSeed> {
        self.data.get(id)
    }

    /// The index seed of this id.
    pub fn index(&self, id: &SeedId) -> Option<&IndexSeed> {
        self.index.get(id)
    }
}
