//! The objects of a cluster at one revision, or some of them. Only their keys are in memory: a
//! value is read and decoded when it is needed.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use serde_json::Value;

use crate::keyring::Keyring;
use crate::layout::{DEFINITIONS, Layout, Place};
use crate::object::{Object, ReadError};
use crate::resources::{Resource, Resources};
use crate::served;

/// What turns keys and values into objects.
#[derive(Clone, Default)]
pub struct Reader {
    /// Where they are.
    pub layout: Layout,
    /// What opens them.
    pub keyring: Arc<Keyring>,
}

/// Where a value is.
#[derive(Debug, Clone, Copy)]
pub struct Slot {
    /// The revision that wrote it.
    pub revision: i64,
    /// Its first byte in the [`Values`].
    pub offset: u64,
    /// Its length.
    pub length: usize,
}

/// Keeps the values.
pub trait Values: Send + Sync {
    /// One of them.
    ///
    /// # Errors
    /// Those of a disk.
    fn read(&self, slot: Slot) -> std::io::Result<Vec<u8>>;
}

/// The slot of each etcd key.
pub type Index = BTreeMap<Box<[u8]>, Slot>;

/// The objects.
pub struct State {
    /// Its revision.
    pub revision: i64,
    /// Its time in milliseconds since 1970, from which ages are counted.
    pub time_ms: i64,
    /// Built-in resources, those of its definitions, and those of its other folders.
    pub resources: Resources,
    reader: Reader,
    index: Index,
    values: Box<dyn Values>,
}

/// A key of a state.
#[derive(Clone, Copy)]
pub struct Entry<'s> {
    /// The folder of its resource.
    pub folder: &'s str,
    /// Empty if it belongs to none.
    pub namespace: &'s str,
    /// Its name.
    pub name: &'s str,
    /// The whole key.
    pub key: &'s [u8],
    slot: Slot,
    state: &'s State,
}

impl Entry<'_> {
    /// Where it is.
    pub fn place(&self) -> Place {
        Place::new(self.folder, self.namespace, self.name)
    }

    /// The revision that wrote it.
    pub fn revision(&self) -> i64 {
        self.slot.revision
    }

    /// Its object.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn object(&self) -> Result<Object, ReadError> {
        Object::read(self.key, &self.value()?, self.slot.revision, &self.state.reader.keyring)
    }

    /// Its key, and its value as etcd has it.
    ///
    /// # Errors
    /// The temporary file fails.
    pub fn stored(&self) -> std::io::Result<(&[u8], Vec<u8>)> {
        Ok((self.key, self.state.values.read(self.slot)?))
    }

    /// Its kind and metadata.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn metadata(&self) -> Result<Object, ReadError> {
        let keyring = &self.state.reader.keyring;
        Object::read_metadata(self.key, &self.value()?, self.slot.revision, keyring)
    }

    /// Whether both have the same stored bytes. Equal revisions may be of two histories.
    pub fn has_same_value(&self, other: &Entry<'_>) -> bool {
        self.slot.length == other.slot.length
            && self.value().is_ok_and(|own| other.value() == Ok(own))
    }

    fn value(&self) -> Result<Vec<u8>, ReadError> {
        self.state.values.read(self.slot).map_err(|error| ReadError::Storage(error.to_string()))
    }
}

impl State {
    /// The state at a revision and a time.
    pub fn new(at: (i64, i64), reader: Reader, index: Index, values: Box<dyn Values>) -> State {
        let ((revision, time_ms), mut resources) = (at, Resources::built_in().clone());
        let mut state =
            State { revision, time_ms, resources: resources.clone(), reader, index, values };
        for definition in state.entries(DEFINITIONS, None).filter_map(|it| it.object().ok()) {
            resources.add(Resource::of_definition(&definition));
        }
        let mut folder = "";
        for entry in state.all() {
            if std::mem::replace(&mut folder, entry.folder) != entry.folder
                && resources.in_folder(folder).is_none()
            {
                let (is_namespaced, example) = (!entry.namespace.is_empty(), entry.metadata().ok());
                resources.add(Resource::of_folder(folder, is_namespaced, example.as_ref()));
            }
        }
        state.resources = resources;
        state
    }

    /// A state in memory, from each key with its revision and its value.
    pub fn of(
        at: (i64, i64),
        reader: Reader,
        entries: impl IntoIterator<Item = (Vec<u8>, i64, Vec<u8>)>,
    ) -> State {
        let (mut index, mut values) = (Index::new(), Vec::new());
        for (key, revision, value) in entries {
            let slot = Slot { revision, offset: values.len() as u64, length: value.len() };
            index.insert(key.into(), slot);
            values.extend(value);
        }
        State::new(at, reader, index, Box::new(values))
    }

    fn entry<'s>(&'s self, key: &'s [u8], slot: Slot) -> Option<Entry<'s>> {
        let [folder, namespace, name] = self.reader.layout.parts(key)?;
        Some(Entry { folder, namespace, name, key, slot, state: self })
    }

    /// All keys, in etcd's order.
    pub fn all(&self) -> impl Iterator<Item = Entry<'_>> {
        self.index.iter().filter_map(|(key, slot)| self.entry(key, *slot))
    }

    /// Those in a folder, and perhaps in one namespace.
    pub fn entries<'s>(
        &'s self,
        folder: &str,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = Entry<'s>> + use<'s> {
        let path = format!("{folder}/{}", namespace.map(|it| format!("{it}/")).unwrap_or_default());
        self.reader.layout.prefixes().iter().flat_map(move |prefix| {
            let start = format!("{prefix}{path}").into_bytes();
            let from = self.index.range::<[u8], _>((Bound::Included(&*start), Bound::Unbounded));
            let within = from.take_while(move |(key, _)| key.starts_with(&start));
            within.filter_map(|(key, slot)| self.entry(key, *slot))
        })
    }

    /// The one at a place.
    pub fn get(&self, place: &Place) -> Option<Entry<'_>> {
        let found = self.reader.layout.keys(place).find_map(|key| self.index.get_key_value(&*key));
        found.and_then(|(key, slot)| self.entry(key, *slot))
    }

    /// The object at a place, if it is there and can be read.
    pub fn object(&self, place: &Place) -> Option<Object> {
        self.get(place)?.object().ok()
    }

    /// The resource of a folder.
    pub fn resource(&self, folder: &str) -> Arc<Resource> {
        let unknown = || Arc::new(Resource::of_folder(folder, true, None));
        self.resources.in_folder(folder).cloned().unwrap_or_else(unknown)
    }

    /// Reads objects of a resource as the API server returns them in a version, or in the preferred
    /// one. Built-in objects, and those that a webhook would convert, keep their stored version.
    pub fn view(
        &self,
        resource: &Resource,
        version: Option<&str>,
    ) -> impl Fn(&Entry<'_>) -> Result<Object, ReadError> + use<> {
        let served = self.served(resource, version);
        move |entry| entry.object().map(&served)
    }

    /// Like [`State::view`], for objects that are read already.
    pub fn served(
        &self,
        resource: &Resource,
        version: Option<&str>,
    ) -> impl Fn(Object) -> Object + use<> {
        let place = Place::new(DEFINITIONS, "", &resource.qualified(&resource.plural));
        let definition = resource.is_custom.then(|| self.object(&place)).flatten();
        let version = version.or(resource.versions.first().map(String::as_str));
        let shown = version.map(|version| Value::from(resource.api_version(version)));
        move |mut object| {
            if let Some(definition) = &definition {
                served::apply_defaults(&mut object, definition);
                if let Some(shown) = &shown
                    && definition.text("/spec/conversion/strategy") != "Webhook"
                {
                    object.json["apiVersion"] = shown.clone();
                }
            }
            object
        }
    }
}

impl Values for Vec<u8> {
    fn read(&self, slot: Slot) -> std::io::Result<Vec<u8>> {
        let rest = usize::try_from(slot.offset).ok().and_then(|start| self.get(start..));
        let value = rest.and_then(|rest| rest.get(..slot.length));
        value.map(<[u8]>::to_vec).ok_or_else(|| std::io::ErrorKind::UnexpectedEof.into())
    }
}
