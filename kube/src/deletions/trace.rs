//! The deletion of one key, followed back to the last version before it.

use std::sync::LazyLock;

use serde_json::Value;

use super::kinds::{
    REPLACED, destroyed_with, has_manual_addresses, is_container, is_finished_pod, is_going,
    is_inside, is_release_record, is_scaled_down_pod, is_uninstalled, part_of, release_of,
};
use super::mark::Mark;
use crate::Object;
use crate::layout::{CLAIMS, NODES, Place};
use crate::undelete::present::content_digest;
use crate::undelete::{is_unfinished, volume_of};

/// Stands for the controller of an APIService that the API server makes by itself.
const API_SERVER: &str = "the API server";

/// The taints with which the Cluster Autoscaler and Karpenter mark a Node that they remove.
const SCALE_DOWN_TAINTS: [&str; 2] = ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"];

/// What one write of a key says about its deletion.
#[derive(Debug, Clone, Default)]
pub struct Version {
    /// The revision of the write.
    pub revision: i64,
    /// The revision in which the key was created.
    pub created: i64,
    /// The count of its writes, from 1.
    pub number: i64,
    /// Whether its deletion has begun.
    pub is_going: bool,
    /// Whether the value cannot be decrypted or decoded.
    pub is_unreadable: bool,
    /// Whether that is for want of the API server's key.
    pub lacks_key: bool,
    /// Whether it is a plain key that ends with a lease.
    pub has_lease: bool,
    /// Set if it was read as an object.
    pub relations: Option<Box<Relations>>,
}

/// What ties an object to others.
#[derive(Debug, Clone, Default)]
pub struct Relations {
    pub(super) uid: String,
    pub(super) owners: Vec<String>,
    /// The kind of the owner that manages it.
    controller: Option<String>,
    /// The namespace and name of the Helm release that it belongs to or records.
    pub release: Option<(String, String)>,
    /// Set if it is a record of Helm: the status of that version.
    pub(super) record: Option<String>,
    is_uninstalled: bool,
    /// Whether an `undelete` had created it and not finished.
    pub is_unfinished: bool,
    pub(super) had_finished: bool,
    /// It is a Node that an autoscaler was removing.
    pub(super) is_scaled_away: bool,
    /// It has addresses of a Service that no controller has written.
    has_manual_addresses: bool,
    /// The Service whose hand-written addresses it has, or the account whose token it is.
    pub(super) part_of: Option<Place>,
    pub(super) volume: Option<Place>,
    /// Set for a volume whose disk is destroyed along with this claim.
    pub destroyed_with: Option<Place>,
    /// It is a volume whose claim has gone.
    pub(super) is_released: bool,
    /// The UID of the claim that a volume is reserved for.
    pub(super) claim_uid: String,
    /// The digest of what another object must have to count as this one.
    pub(super) content_digest: Option<u64>,
    /// What the newest state has under its name, if it has anything.
    pub(super) successor_fate: Option<Fate>,
    /// The UID of that other object, if it was created with this one's content.
    pub(super) restored_as: Option<String>,
    /// Its labels.
    pub labels: Value,
}

/// The deletion of one key, as far as its writes have been read.
#[derive(Debug, Clone, Default)]
pub struct Trace {
    /// The key.
    pub key: Box<[u8]>,
    /// The object. A plain key has no folder, and the beginning of the key as its namespace.
    pub place: Place,
    /// The first write that is known to belong to the deletion.
    pub began: Mark,
    /// The last one.
    pub ended: Mark,
    /// Whether its key is gone. Otherwise it is still terminating.
    pub is_gone: bool,
    /// The earliest version that was read.
    pub version: Option<Version>,
    /// Whether there is no earlier version to look for.
    pub is_complete: bool,
    /// Whether it is the record in which Helm noted that it uninstalls a release.
    pub is_uninstall: bool,
    /// The write that created the key again.
    pub successor: Option<Mark>,
    /// Whether the newest state has the key, and its deletion has not begun.
    pub exists: bool,
    /// Whether an `undelete` has created it again, and has not finished.
    pub is_unfinished: bool,
    /// Whether it is a claim that exists again, but not with its volume.
    pub lacks_volume: bool,
    /// Whether a restore of the cluster has brought the object back.
    pub is_undone: bool,
    /// Set if no write shows its beginning. `began` then follows the last state that has it.
    pub unseen: Option<GoneIn>,
}

/// What the newest state has of a deleted object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// Nothing has its name.
    Missing,
    /// The object, or another with its content.
    Back,
    /// Another object with other content, or a claim without its volume.
    Replaced,
    /// Another object, which cannot be compared, since one of the two cannot be read.
    Unknown,
}

/// Where an object has gone unseen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GoneIn {
    /// In revisions that the backup lacks.
    Gap,
    /// At a restore of the cluster.
    Restore,
}

impl Fate {
    /// Its word in lists.
    pub fn name(self) -> &'static str {
        match self {
            Fate::Missing => "missing",
            Fate::Back => "back",
            Fate::Replaced => "replaced",
            Fate::Unknown => "unknown",
        }
    }
}

impl Version {
    /// Adds what the object in its value says; `None` if that cannot be read.
    #[must_use]
    pub fn with_object(self, object: Option<&Object>) -> Version {
        Version {
            is_going: object.map_or(self.is_going, is_going),
            is_unreadable: object.is_none(),
            has_lease: false,
            relations: object.map(|object| Relations::of(object).into()),
            ..self
        }
    }

    /// Whether both are versions of one object. Two histories can give one revision to two
    /// objects, and a migration gives an object a new one, so there the UIDs decide.
    pub fn is_of_same_object(&self, other: &Version, is_same_history: bool) -> bool {
        match (&self.relations, &other.relations) {
            (Some(own), Some(others)) if !is_same_history => own.uid == others.uid,
            _ => self.created == other.created,
        }
    }
}

impl Relations {
    fn of(object: &Object) -> Relations {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let is_usual = |owner: &&Value| !is_scaled_down_pod(object, owner);
        let is_automatic = !object.label("kube-aggregator.kubernetes.io/automanaged").is_empty();
        let controller = object.controller().filter(is_usual).map(|owner| text(&owner["kind"]));
        let owners = object.owners().iter().filter(is_usual);
        Relations {
            uid: object.uid().to_owned(),
            owners: owners.map(|owner| text(&owner["uid"])).collect(),
            controller: controller.or_else(|| is_automatic.then(|| API_SERVER.to_owned())),
            release: release_of(object),
            record: is_release_record(object).then(|| object.label("status").to_owned()),
            is_uninstalled: is_uninstalled(object),
            is_unfinished: is_unfinished(object),
            had_finished: is_finished_pod(object),
            is_scaled_away: object
                .list("/spec/taints")
                .iter()
                .any(|taint| SCALE_DOWN_TAINTS.iter().any(|key| taint["key"] == *key)),
            has_manual_addresses: has_manual_addresses(object),
            part_of: part_of(object),
            volume: volume_of(object),
            destroyed_with: destroyed_with(object),
            is_released: ["Released", "Failed"].contains(&object.text("/status/phase")),
            claim_uid: object.text("/spec/claimRef/uid").to_owned(),
            content_digest: content_digest(object),
            successor_fate: None,
            restored_as: None,
            labels: object.json["metadata"]["labels"].clone(),
        }
    }
}

impl Trace {
    /// Begins with the write that removed the key.
    pub fn new(key: &[u8], place: Place, ended: Mark) -> Trace {
        Trace { key: key.into(), place, began: ended, ended, is_gone: true, ..Trace::default() }
    }

    /// Begins with the last version of an object that is still terminating.
    pub fn terminating(key: &[u8], place: Place, history: usize, last: &Version) -> Trace {
        let written = Mark::new(history, last.revision, None);
        let mut trace = Trace { is_gone: false, ..Trace::new(key, place, written) };
        trace.go_back(written, written, last.clone());
        trace
    }

    /// Takes the version that the key had just before the write `next`, and the mark of that
    /// version. `next` is the beginning so far, or else that of the gap which hides it.
    pub fn go_back(&mut self, next: Mark, written: Mark, version: Version) {
        // A gap may hide that the name has gone to another object.
        if self.version.as_ref().is_some_and(|later| later.created != version.created) {
            self.is_complete = true;
            return;
        }
        if version.is_going {
            (self.began, self.unseen) = (written, None);
        } else if next != self.began {
            self.unseen = (next.revision != self.began.revision).then_some(GoneIn::Gap);
            self.began = next;
        }
        self.is_complete = !version.is_going || version.number == 1;
        self.is_uninstall |= version.relations.as_ref().is_some_and(|own| own.is_uninstalled);
        self.version = Some(version);
    }

    /// Whether the backup has a version from before the deletion.
    pub fn has_whole_version(&self) -> bool {
        self.version.as_ref().is_some_and(|version| !version.is_going)
    }

    /// Whether its value was found, and cannot be read.
    pub fn is_unreadable(&self) -> bool {
        self.version.as_ref().is_some_and(|version| version.is_unreadable)
    }

    /// Whether a key of its name was created later.
    pub fn is_back(&self) -> bool {
        self.successor.is_some()
    }

    /// Its relations, which are empty if no value could be read.
    pub fn relations(&self) -> &Relations {
        static NONE: LazyLock<Relations> = LazyLock::new(Relations::default);
        self.version.as_ref().and_then(|version| version.relations.as_deref()).unwrap_or(&NONE)
    }

    /// Its volume, if it is a claim that had one.
    pub fn volume(&self) -> Option<&Place> {
        self.relations().volume.as_ref()
    }

    /// Whether it is one of Helm's records of a release.
    pub(super) fn is_release_record(&self) -> bool {
        self.relations().record.is_some()
    }

    /// What has become of it.
    pub fn fate(&self) -> Fate {
        match self.exists {
            false => Fate::Missing,
            true if self.lacks_volume => Fate::Replaced,
            true if self.is_unreadable() && !self.is_undone => Fate::Unknown,
            true => self.relations().successor_fate.unwrap_or(Fate::Back),
        }
    }

    /// Whether it is not back, although it is wanted. Pods and Helm's records, for example, have
    /// successors with other names, and a volume that Kubernetes destroys is part of its claim.
    pub(super) fn is_open(&self) -> bool {
        self.fate() != Fate::Back
            && !self.is_routine()
            && !self.is_release_record()
            && self.relations().destroyed_with.is_none()
    }

    /// The release that it uninstalls.
    pub fn uninstalled(&self) -> Option<&(String, String)> {
        self.relations().release.as_ref().filter(|_| self.is_uninstall)
    }

    /// Whether it is the namespace, the definition or the Helm release of another object.
    pub fn holds(&self, other: &Trace) -> bool {
        is_inside(&self.place, other.place.parts())
            || self.is_uninstall && self.relations().release == other.relations().release
    }

    /// Whether its controller, Helm or its lease removes such a key in the normal course of things,
    /// and nothing is lost with it. An operator may keep its only key in a Secret that it owns.
    pub fn is_routine(&self) -> bool {
        let is_unique = self.relations().controller.as_ref().is_some_and(|kind| {
            !["Pod", API_SERVER].contains(&kind.as_str())
                && !REPLACED.contains(&&*self.place.folder)
        });
        self.is_automatic() && (!is_unique || self.fate() == Fate::Back)
    }

    /// Whether a controller, Helm or a lease may have removed it on purpose.
    pub fn is_automatic(&self) -> bool {
        let (own, folder) = (self.relations(), &*self.place.folder);
        // No controller makes a claim's files again, and those of a pod's own claim do not last.
        own.controller.as_ref().is_some_and(|kind| folder != CLAIMS || kind == "Pod")
            || ["services/endpoints", "endpointslices"].contains(&folder)
                && !own.has_manual_addresses
            || own.record.as_ref().is_some_and(|status| status != "deployed") && !self.is_uninstall
            || self.version.as_ref().is_some_and(|version| version.has_lease)
    }

    /// Whether it is automatic only because it has a controller, and may have been deleted by hand.
    pub fn is_ambiguous(&self) -> bool {
        self.relations().controller.is_some()
            && self.unseen.is_none()
            && !self.place.namespace.is_empty()
            && self.place.folder != CLAIMS
            && !REPLACED.contains(&&*self.place.folder)
    }

    /// Whether it is listed by itself, and never as one of several objects.
    pub(super) fn stands_alone(&self) -> bool {
        self.is_uninstall || is_container(&self.place.folder) || self.place.folder == NODES
    }
}
