//! Keeps an example of the live values of each of the API server's keys, while records pass.

use std::collections::HashMap;
use std::path::Path;

use holdfast_core::database::DatabaseRecords;
use holdfast_core::hashkv::RecordSource;
use holdfast_vault::access::sha256;

use super::encryption::Key;
use super::key_ids::{LIMIT, MARK, key_id};
use crate::check::open_database;

/// A value that the API server has encrypted.
#[derive(Debug, Clone)]
pub struct Encrypted {
    /// The id of its key.
    pub id: String,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl Encrypted {
    /// Whether this key opens it.
    pub fn opens_with(&self, key: &Key) -> bool {
        key.opens(&self.key, &self.value)
    }
}

/// The last value under each id.
#[derive(Default)]
pub struct Examples {
    last: Vec<Encrypted>,
    /// For the digest of each etcd key with an encrypted value, its place in `last`.
    uses: HashMap<[u8; 32], usize>,
}

impl Examples {
    /// Takes the next record; a deletion has an empty value.
    pub fn add(&mut self, key: &[u8], value: &[u8]) {
        let Some(id) = value.starts_with(MARK).then(|| key_id(value)).flatten() else {
            if !self.uses.is_empty() {
                self.uses.remove(&sha256(key));
            }
            return;
        };
        let at = self.last.iter().position(|it| it.id == id).unwrap_or(self.last.len());
        let example = Encrypted { id, key: key.to_vec(), value: value.to_vec() };
        match self.last.get_mut(at) {
            Some(known) => *known = example,
            None if at < LIMIT => self.last.push(example),
            None => return,
        }
        self.uses.insert(sha256(key), at);
    }

    /// Those whose id a live value has.
    pub fn finish(self) -> Vec<Encrypted> {
        let is_used = |(at, _): &(usize, Encrypted)| self.uses.values().any(|it| it == at);
        self.last.into_iter().enumerate().filter(is_used).map(|it| it.1).collect()
    }
}

/// Examples of the live values in a database that none of `keys` opens.
///
/// # Errors
/// The database cannot be read.
pub fn unopened(database: &Path, keys: &[Key]) -> Result<Vec<Encrypted>, String> {
    let db = open_database(database).map_err(|error| error.to_string())?;
    let mut examples = Examples::default();
    let scanned = DatabaseRecords::new(&db).scan(&mut |record| {
        let content = record.key_value()?;
        let opens = |key: &Key| key.opens(content.key, content.value);
        let is_closed = content.value.starts_with(MARK) && !keys.iter().any(opens);
        examples.add(content.key, if is_closed { content.value } else { &[] });
        Ok(())
    });
    scanned.map(|()| examples.finish()).map_err(|error| error.to_string())
}
