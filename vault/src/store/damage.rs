//! The one account of damage in a store: which objects are readable, unavailable or lost.
//!
//! A *report* of an agent or a check is only a reason to read an object, because somebody may have
//! put it back. Only this process's own listing or read gives an object its [`Condition`]. A look
//! at the store begins with [`Damage::expire`], and then reads each doubted object once.

use super::digest::has_digest;
use super::{Store, StoreError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// From this number of entries on, the account leaves out objects that a reader merely meets. A log
/// can lose millions, and its readers avoid them without the account.
const MOST_MET: usize = 10_000;

/// Whether an object can be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The store returns the right bytes.
    Readable,
    /// The store has the object, but it is archived or forbidden. It counts as missing for reading
    /// and for the next backup, and as present for deleting. The text names object and cause.
    Unavailable(String),
    /// The object is missing or damaged. The text names object and cause.
    Lost(String),
}

impl Condition {
    /// Why the object cannot be read; `None`: it is readable.
    pub fn fault(&self) -> Option<&str> {
        match self {
            Condition::Readable => None,
            Condition::Unavailable(reason) | Condition::Lost(reason) => Some(reason),
        }
    }

    /// Whether the object is missing or damaged.
    pub fn is_lost(&self) -> bool {
        matches!(self, Condition::Lost(_))
    }
}

/// What is known of the objects of one store. An object without an entry counts as readable.
#[derive(Debug, Default)]
pub struct Damage(Mutex<Account>);

#[derive(Debug, Default)]
struct Account {
    objects: BTreeMap<String, Entry>,
    /// Whether the next look can do without the findings that the store records.
    has_findings: bool,
}

#[derive(Debug, Default)]
struct Entry {
    /// What this process has last found; `None`: the object was only reported.
    condition: Option<Condition>,
    /// Whether the condition was found during the present look.
    is_current: bool,
    is_reported: bool,
    /// Whether all its bytes were compared with its digest.
    was_examined: bool,
}

impl Account {
    fn set(&mut self, name: &str, condition: Condition) -> &mut Entry {
        let entry = self.objects.entry(name.to_owned()).or_default();
        entry.condition = Some(condition);
        entry.is_current = true;
        entry
    }
}

impl Entry {
    fn is_doubted(&self) -> bool {
        self.condition != Some(Condition::Readable)
    }
}

impl Damage {
    /// Adds the names of objects that somebody has found damaged.
    pub fn report(&self, names: impl IntoIterator<Item = String>) {
        let mut account = self.account();
        for name in names {
            let entry = account.objects.entry(name).or_default();
            if !entry.is_doubted() {
                *entry = Entry::default();
            }
            entry.is_reported = true;
        }
    }

    /// Like [`Damage::report`], for a caller that has read the store's recorded findings itself.
    /// The next look does not read them again.
    pub fn adopt_findings(&self, names: impl IntoIterator<Item = String>) {
        self.report(names);
        self.account().has_findings = true;
    }

    /// The objects that were last found unavailable or lost, by name.
    pub fn faults(&self) -> BTreeMap<String, Condition> {
        let account = self.account();
        let doubted = account.objects.iter().filter(|(_, entry)| entry.is_doubted());
        doubted.filter_map(|(name, entry)| Some((name.clone(), entry.condition.clone()?))).collect()
    }

    /// The names of the objects that are reported, unavailable or lost.
    pub(crate) fn doubted(&self) -> BTreeSet<String> {
        let account = self.account();
        let doubted = account.objects.iter().filter(|(_, entry)| entry.is_doubted());
        doubted.map(|(name, _)| name.clone()).collect()
    }

    /// The names of the objects that have failed [`Store::examine`], and that nobody has reported.
    pub(crate) fn unreported(&self) -> Vec<String> {
        let account = self.account();
        let new = account
            .objects
            .iter()
            .filter(|(_, entry)| entry.is_doubted() && entry.was_examined && !entry.is_reported);
        new.map(|(name, _)| name.clone()).collect()
    }

    /// Whether [`Damage::adopt_findings`] was called since the last call of this function.
    pub(crate) fn take_has_findings(&self) -> bool {
        std::mem::take(&mut self.account().has_findings)
    }

    /// Begins a look at the store: earlier reads no longer spare a new one. Also forgets the
    /// objects that are `obsolete`.
    pub(crate) fn expire(&self, obsolete: impl Fn(&str) -> bool) {
        self.account().objects.retain(|name, entry| {
            entry.is_current = false;
            entry.is_doubted() && !obsolete(name)
        });
    }

    /// Records what a check of an object has shown.
    pub(crate) fn note(&self, name: &str, condition: Condition) {
        self.account().set(name, condition);
    }

    /// Forgets an object that was read or written successfully.
    pub(crate) fn clear(&self, name: &str) {
        self.account().objects.remove(name);
    }

    /// Records what a reader has met, while the account has room.
    pub(crate) fn note_met(&self, name: &str, condition: Condition) {
        let mut account = self.account();
        if account.objects.len() < MOST_MET || account.objects.contains_key(name) {
            account.set(name, condition);
        }
    }

    /// The condition of an object, if it was found during the present look.
    fn current(&self, name: &str) -> Option<Condition> {
        self.account().objects.get(name).filter(|entry| entry.is_current)?.condition.clone()
    }

    fn account(&self) -> MutexGuard<'_, Account> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Store {
    /// What is known of this store's objects. Clones of the store share it.
    pub fn damage(&self) -> &Damage {
        &self.damage
    }

    /// Reads an object, compares it with its SHA-256, and records the result.
    pub async fn examine(&self, name: &str, sha256: &[u8]) -> Result<Condition, StoreError> {
        let condition = match has_digest(self, name, sha256).await {
            Ok(true) => Condition::Readable,
            Ok(false) => Condition::Lost(format!("{name} is missing or damaged")),
            Err(error) => error.unavailability(name).ok_or(error)?,
        };
        self.damage.account().set(name, condition.clone()).was_examined = true;
        Ok(condition)
    }

    /// The condition of an object. It is read at most once during a look.
    pub(crate) async fn verify(&self, name: &str, sha256: &[u8]) -> Result<Condition, StoreError> {
        match self.damage.current(name) {
            Some(known) => Ok(known),
            None => self.examine(name, sha256).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::sha256;
    use crate::store::StoreOptions;
    use object_store::memory::InMemory;
    use std::sync::Arc;

    #[tokio::test]
    async fn a_look_reads_an_object_once_and_the_next_look_sees_its_repair() {
        let store = Store::with_backend(Arc::new(InMemory::new()), "m", StoreOptions::default());
        let digest = sha256(b"right");
        store.put("a", "wrong".into()).await.unwrap();
        store.damage().report(["a".to_owned()]);
        assert!(store.damage().faults().is_empty(), "a report alone is no fault");
        for _ in 0..2 {
            assert!(store.verify("a", &digest).await.unwrap().is_lost());
        }
        assert_eq!(store.read_bytes(), 5);

        store.put("a", "right".into()).await.unwrap();
        store.damage().expire(|_| false);
        assert!(store.damage().faults().contains_key("a"), "a fault stands until it is read");
        assert_eq!(store.verify("a", &digest).await.unwrap(), Condition::Readable);
        assert!(store.damage().doubted().is_empty());
    }
}
