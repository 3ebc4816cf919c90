//! Which keys are looked for, and what their values say about deletions.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use holdfast_core::record::KeyValue;
use holdfast_kube::deletions::{Version, recorded_release};
use holdfast_kube::layout::{Layout, Place, VOLUMES};
use holdfast_kube::state::Reader;
use holdfast_kube::{Lifecycle, Object, ReadError};
use holdfast_vault::log::Writes;

use super::{Past, check_count};
use crate::read::browse::{KeyEntry, Keys, get, scan};
use crate::read::point::PointError;
use crate::read::select::Selected;

/// Up to so many keys are looked up by the indexes. An object has three possible keys.
const MAX_LOOKED_UP: usize = 12;

type KeyTest = dyn Fn(&[u8]) -> bool + Send + Sync;

/// Some keys.
#[derive(Clone)]
pub enum Wanted {
    /// These.
    Among(Arc<BTreeSet<Box<[u8]>>>),
    /// Those that pass a test.
    Matching(Arc<KeyTest>),
}

/// Reads values as objects or, without a reader, as plain values.
#[derive(Clone)]
pub(super) struct Values(pub(super) Option<Reader>);

pub(super) type Versions = BTreeMap<Box<[u8]>, Version>;

impl Wanted {
    /// These keys.
    pub fn among(keys: impl IntoIterator<Item = impl Into<Box<[u8]>>>) -> Wanted {
        Wanted::Among(Arc::new(keys.into_iter().map(Into::into).collect()))
    }

    /// The objects whose folder, namespace and name pass a test.
    pub fn objects(
        layout: &Layout,
        test: impl Fn([&str; 3]) -> bool + Send + Sync + 'static,
    ) -> Wanted {
        let layout = layout.clone();
        Wanted::Matching(Arc::new(move |key| layout.parts(key).is_some_and(&test)))
    }

    /// Whether a key is among them.
    pub fn has(&self, key: &[u8]) -> bool {
        match self {
            Wanted::Among(keys) => keys.contains(key),
            Wanted::Matching(test) => test(key),
        }
    }

    /// The keys, if they are few enough to be looked up.
    pub(super) fn few(&self) -> Option<&BTreeSet<Box<[u8]>>> {
        match self {
            Wanted::Among(keys) if keys.len() <= MAX_LOOKED_UP => Some(keys),
            _ => None,
        }
    }

    /// At least these writes of them.
    pub(crate) fn keys(&self, writes: Writes) -> Keys {
        let own = self.clone();
        match self.few().filter(|keys| keys.len() == 1).and_then(BTreeSet::first) {
            Some(key) => Keys::Exact(key.to_vec()),
            None => {
                Keys::Chosen(Arc::new(move |key| if own.has(key) { writes } else { Writes::None }))
            }
        }
    }
}

/// A key up to the end of its first word, such as `/apisix` of `/apisix/routes/1`.
pub(crate) fn first_word(key: &[u8]) -> &[u8] {
    let start = key.iter().position(u8::is_ascii_alphabetic).unwrap_or(0);
    let word = key[start..].iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
    &key[..(start + word).max(1).min(key.len())]
}

impl Values {
    /// A plain key's namespace is its first word.
    pub(super) fn place(&self, key: &[u8]) -> Place {
        let object = self.0.as_ref().and_then(|reader| reader.layout.place(key));
        object.unwrap_or_else(|| Place::new("", &first_word(key).escape_ascii().to_string(), ""))
    }

    /// The value must be whole if it is read as an object.
    pub(super) fn version(&self, entry: &KeyEntry, lifecycle: Lifecycle) -> Version {
        let version = Version {
            revision: entry.mod_revision,
            created: entry.create_revision,
            number: entry.version,
            is_going: lifecycle == Lifecycle::Terminating,
            is_unreadable: lifecycle == Lifecycle::Encrypted,
            has_lease: entry.lease != 0,
            ..Version::default()
        };
        let Some(Reader { keyring, .. }) = &self.0 else { return version };
        let object = Object::read(&entry.key, &entry.value, entry.mod_revision, keyring);
        let lacks_key = object.as_ref().is_err_and(ReadError::lacks_key);
        Version { lacks_key, ..version }.with_object(object.ok().as_ref())
    }

    /// Whether a value may be terminating, or be a volume. This is quicker than reading it.
    fn may_matter(&self, &KeyValue { key, value, .. }: &KeyValue<'_>) -> bool {
        let is_terminating = |plain: &[u8]| Lifecycle::of(plain) == Lifecycle::Terminating;
        let Some(Reader { layout, keyring }) = &self.0 else { return is_terminating(value) };
        layout
            .parts(key)
            .is_some_and(|parts| parts[0] == VOLUMES || recorded_release(parts).is_some())
            || keyring.open(key, value).is_ok_and(|plain| is_terminating(&plain))
    }
}

impl Past<'_> {
    /// The wanted keys of a state. With `deleted`, it has to give only those keys, the terminating
    /// ones and the volumes.
    pub(super) async fn versions(
        &self,
        state: &Selected,
        wanted: &Wanted,
        deleted: Option<HashSet<Box<[u8]>>>,
    ) -> Result<Versions, PointError> {
        let read =
            |values: &Values, entry: &KeyEntry| values.version(entry, Lifecycle::of(&entry.value));
        if let Some(keys) = wanted.few() {
            let look = async |key: &[u8]| get(&mut self.chain.clone(), state, key).await;
            let entries = futures::future::try_join_all(keys.iter().map(|key| look(key))).await?;
            let pair = |entry: KeyEntry| (entry.key[..].into(), read(&self.values, &entry));
            return Ok(entries.into_iter().flatten().map(pair).collect());
        }
        let deleted = deleted.filter(|_| matches!(wanted, Wanted::Matching(_)));
        let (values, wanted) = (self.values.clone(), wanted.clone());
        let take = move |versions: &mut Versions, record: &KeyValue<'_>, is_tombstone: bool| {
            if !wanted.has(record.key) {
                return Ok(());
            }
            let is_needed =
                |keys: &HashSet<_>| keys.contains(record.key) || values.may_matter(record);
            match !is_tombstone && deleted.as_ref().is_none_or(is_needed) {
                true => versions.insert(record.key.into(), read(&values, &KeyEntry::of(record))),
                false => versions.remove(record.key),
            };
            check_count(versions.len() / 2)
        };
        Ok(scan(self.chain, state, Versions::new(), take).await?)
    }
}
