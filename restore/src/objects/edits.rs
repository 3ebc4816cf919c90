//! Finds the version of an object before its last edit.
//!
//! What must hold: a version is called that only if the vault has every write from it to the
//! object that the cluster has now. Otherwise the operator is told what is missing, and chooses.

use holdfast_kube::layout::{ACCOUNTS, DEFINITIONS, NAMESPACES, Place, VOLUMES};
use holdfast_kube::resources::Resource;
use holdfast_kube::revert::{Controllers, MANAGER};
use holdfast_kube::state::Reader;
use holdfast_kube::{Object, ReadError, State, Unknown, undelete};
use holdfast_vault::chain::Chain;

use super::deleted::{kube_command, naming};
use super::object;
use super::state::{Draft, find};
use crate::read::browse::{BrowseError, KeyChange, KeyEntry, KeyHistory, Keys};
use crate::read::point::{PointError, Points};
use crate::read::select::Selected;

/// Why the version before the last edit is not known.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    /// The vault cannot be read.
    #[error(transparent)]
    Browse(#[from] BrowseError),
    /// What the vault holds cannot be found out.
    #[error(transparent)]
    Point(#[from] PointError),
    /// A version cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// An edit may be in a field that cannot be read.
    #[error("{0}; use a newer Holdfast")]
    Unknown(Unknown),
    /// The object is as it was created.
    #[error(
        "it was not edited since it was created, except by controllers; if it has replaced another \
         object, choose that one with --time or --revision"
    )]
    Unedited,
    /// The history begins after the last edit.
    #[error("the backup has no edit of it; choose an earlier version with --time or --revision")]
    Forgotten,
    /// There may have been several edits since the version that this revision has.
    #[error(
        "the backup lacks some of its changes, so its last edit is not known. The newest version \
         with another content is that of --revision {0}"
    )]
    Gap(i64),
}

/// An edit.
pub struct Edit {
    /// The object before it.
    pub before: Object,
    /// The same as etcd had it.
    pub stored: KeyEntry,
    /// Its revision.
    pub revision: i64,
    /// Its time, if the log has it.
    pub time_ms: Option<i64>,
    /// The field managers that made it.
    pub managers: Vec<String>,
}

impl Edit {
    /// Whether `kube revert` has made it.
    pub fn is_revert(&self) -> bool {
        self.managers.iter().any(|manager| manager == MANAGER)
    }
}

/// A state with one object, its definition, and the objects that tell one cluster from another.
///
/// # Errors
/// See [`BrowseError`].
pub async fn surroundings(
    chain: &Chain,
    selected: &Selected,
    reader: &Reader,
    (resource, place): (&Resource, &Place),
) -> Result<State, BrowseError> {
    let namespaces = ["kube-system", "default", &place.namespace];
    let others = [
        Place::new(ACCOUNTS, &place.namespace, "default"),
        Place::new(DEFINITIONS, "", &resource.qualified(&resource.plural)),
        place.clone(),
    ];
    let mut draft = Draft::default();
    for place in namespaces.map(|name| Place::new(NAMESPACES, "", name)).iter().chain(&others) {
        if let Some(entry) = find(chain, selected, reader, place).await? {
            draft.put(&entry.key, entry.mod_revision, &entry.value)?;
        }
    }
    draft.finish(chain, selected, reader)
}

/// A state with what the pods of a workload use, and the volumes.
///
/// # Errors
/// See [`BrowseError`].
pub async fn with_needs(
    chain: &Chain,
    selected: &Selected,
    reader: &Reader,
    workload: &Object,
) -> Result<State, BrowseError> {
    let used = std::collections::HashSet::<Place>::from_iter(undelete::used_by(workload));
    let namespace = workload.namespace().to_owned();
    let is_wanted = move |[folder, own, name]: [&str; 3]| {
        folder == VOLUMES || own == namespace && used.contains(&Place::new(folder, own, name))
    };
    Draft::read(chain, selected, reader, Box::new(is_wanted)).await?.finish(chain, selected, reader)
}

/// Whether no edit can lie between two versions, although other writes may.
fn is_same_generation(earlier: &Object, later: &Object) -> bool {
    let generation = |object: &Object| object.json["metadata"]["generation"].as_i64();
    earlier.uid() == later.uid()
        && generation(earlier).is_some_and(|own| Some(own) == generation(later))
        && !Controllers::default().is_edit(earlier, later)
}

/// Whether a stored version has all edits of the cluster's object.
pub fn is_current(stored: &Object, live: &Object) -> bool {
    undelete::is_current(stored, live)
}

/// A revision that can be chosen, and at which the key was as a change left it.
pub fn selectable(chain: &Chain, change: &KeyChange) -> i64 {
    let own = change.entry.mod_revision;
    let mut snapshots = chain.catalogue().entries();
    let holder =
        snapshots.find(|entry| entry.timeline_id == change.timeline && entry.revision >= own);
    holder.filter(|_| change.time_ms.is_none()).map_or(own, |entry| own.max(entry.compact_revision))
}

/// The last edit up to the version that `newest` has of an object.
///
/// # Errors
/// See [`EditError`].
pub async fn last_edit(
    (chain, reader): (&Chain, &Reader),
    newest: &State,
    place: &Place,
    controllers: Controllers,
) -> Result<Edit, EditError> {
    let entry = newest.get(place).ok_or(EditError::Forgotten)?;
    let served = newest.served(&newest.resource(&place.folder), None);
    let read = |change: &KeyChange| {
        let version = served(object(reader, &change.entry)?);
        version.unknown.first().cloned().map_or(Ok(version), |it| Err(EditError::Unknown(it)))
    };
    let points = Points::find(chain).await?;
    let key = Keys::Exact(entry.key.to_vec());
    let mut history = KeyHistory::new(chain, &points.restorable, key).with_values();
    let mut later = loop {
        match history.next().await? {
            Some(change) if change.entry.mod_revision > entry.revision() => {}
            Some(change) if change.entry.mod_revision == entry.revision() => break change,
            _ => return Err(EditError::Forgotten),
        }
    };
    let (mut after, mut has_gap) = (read(&later)?, false);
    while later.entry.version > 1 {
        let is_same_life = |earlier: &KeyChange| {
            earlier.timeline == later.timeline
                && earlier.entry.create_revision == later.entry.create_revision
        };
        let earlier = history.next().await?.filter(is_same_life).ok_or(EditError::Forgotten)?;
        let before = read(&earlier)?;
        has_gap |= earlier.entry.version + 1 != later.entry.version
            && !is_same_generation(&before, &after);
        if controllers.is_edit(&before, &after) {
            if has_gap {
                return Err(EditError::Gap(selectable(chain, &earlier)));
            }
            let (revision, managers) = (later.entry.mod_revision, after.writers(Some(&before)));
            let (stored, time_ms) = (earlier.entry, later.time_ms);
            return Ok(Edit { before, stored, revision, time_ms, managers });
        }
        (later, after) = (earlier, before);
    }
    Err(if has_gap { EditError::Forgotten } else { EditError::Unedited })
}

/// The command that undoes the edits of an object after one revision and through another. The
/// `flags` name their history, the backup and the cluster.
pub fn command(place: &Place, (revision, through): (i64, Option<i64>), flags: &[String]) -> String {
    let mut words = naming(&[place]);
    words.extend(["--revision".to_owned(), revision.to_string()]);
    words.extend(through.iter().flat_map(|end| ["--through".to_owned(), end.to_string()]));
    kube_command("revert", &[&words, flags].concat())
}
