//! The deletions of some keys in some time, and the places where the backup lacks writes.

use std::collections::BTreeMap;

use super::kinds::{is_inside, recorded_version};
use super::mark::Mark;
use super::trace::{Fate, GoneIn, Relations, Trace, Version};
use crate::layout::{Place, VOLUMES};

/// Where one state of the backup does not lead to the next: a gap in the log, or a restore.
#[derive(Debug, Clone, Copy)]
pub struct Break {
    /// The revision after the last state before it, with that state's time.
    pub from: Mark,
    /// The earliest state after it.
    pub resumes: Mark,
    /// The revision of the snapshot that has that state.
    pub snapshot: i64,
    /// Whether writes may be lacking. Before a restore, only the log shows that none are.
    pub lacks_writes: bool,
}

/// All that interrupts a backup. A stretch is the part between two breaks.
#[derive(Debug, Clone, Default)]
pub struct Breaks {
    /// The earliest state of all.
    pub first: Mark,
    /// Oldest first.
    pub all: Vec<Break>,
}

/// What was deleted.
#[derive(Debug, Default)]
pub struct Timeline {
    /// In the order of their beginnings.
    traces: Vec<Trace>,
    /// From when on it has the deletions; 0: from the backup's beginning.
    pub since_ms: i64,
    /// The volumes of the newest state whose disks go with their claims: claim, its UID, volume.
    doomed: Vec<(Place, String, Place)>,
    /// Those of them whose claims have gone, each after its claim's namespace.
    released: Vec<(String, Place)>,
    /// How many volumes of the newest state cannot be read.
    unreadable_volumes: usize,
    /// The objects of the newest state among those that were looked for by name or deleted.
    newest: BTreeMap<Box<[u8]>, Version>,
}

impl Break {
    /// Which sort it is.
    pub fn cause(&self) -> GoneIn {
        if self.from.history == self.resumes.history { GoneIn::Gap } else { GoneIn::Restore }
    }

    /// The first state that lies after it. After a restore that kept the revision, etcd's history
    /// reaches back before the break.
    pub fn end(&self) -> Mark {
        let is_later = self.resumes.revision >= self.from.revision;
        if is_later { self.resumes } else { Mark { revision: self.snapshot, ..self.resumes } }
    }

    /// The trace of a key that had this version before the break, and is gone or replaced after it.
    /// `remaining` are the objects that the break has added or changed.
    pub fn trace(&self, key: &[u8], place: Place, version: Version, remaining: &[Place]) -> Trace {
        let mut trace = Trace::new(key, place, self.from);
        trace.go_back(self.from, Mark::new(self.from.history, version.revision, None), version);
        trace.unseen = trace.has_whole_version().then_some(self.cause());
        // No write shows an uninstall here. An upgrade leaves a record with a higher number.
        if let Some((release, number)) = recorded_version(trace.place.parts()) {
            let is_upgrade = |other: &Place| {
                other.namespace == trace.place.namespace
                    && recorded_version(other.parts())
                        .is_some_and(|(name, higher)| name == release && higher > number)
            };
            let is_upgraded = remaining.iter().any(is_upgrade);
            let relations = trace.version.as_mut().and_then(|own| own.relations.as_mut());
            match relations.and_then(|own| own.record.as_mut()) {
                Some(status) if is_upgraded => "superseded".clone_into(status),
                Some(status) => trace.is_uninstall |= status != "superseded",
                None => {}
            }
        }
        trace
    }
}

impl Breaks {
    /// The number of the stretch that has the state before a write.
    pub fn stretch(&self, write: Mark) -> usize {
        self.all.partition_point(|one| one.from < write)
    }

    /// The write itself if the backup has the state before it, or else the nearest earlier one.
    pub fn with_state_before(&self, mut write: Mark) -> Mark {
        while let Some(Break { from, resumes, .. }) = self.all[..self.stretch(write)].last()
            && write <= *resumes
        {
            // A restored history begins with the writes of the one before it.
            write = Mark { history: from.history, ..write }.min(*from);
            if write == *from {
                return *from;
            }
        }
        write
    }
}

impl Timeline {
    /// Makes one account from traces that several histories and snapshots may give of one deletion.
    /// `newest` has the keys of the traces that exist at the end of `history`, and its volumes.
    pub fn new(
        mut traces: Vec<Trace>,
        since_ms: i64,
        history: usize,
        newest: impl IntoIterator<Item = (Place, Box<[u8]>, Version)>,
    ) -> Timeline {
        let mut timeline = Timeline { since_ms, ..Timeline::default() };
        for (place, key, version) in newest {
            timeline.unreadable_volumes +=
                usize::from(place.folder == VOLUMES && version.is_unreadable);
            if let Some(own) = &version.relations
                && let Some(claim) = &own.destroyed_with
            {
                timeline
                    .released
                    .extend(own.is_released.then(|| (claim.namespace.clone(), place.clone())));
                timeline.doomed.push((claim.clone(), own.claim_uid.clone(), place));
            }
            timeline.newest.insert(key, version);
        }
        traces.sort_unstable_by(|a, b| (&a.key, a.ended, a.began).cmp(&(&b.key, b.ended, b.began)));
        // In place, since a deleted prefix may have very many keys.
        for own in traces.chunk_by_mut(|a, b| a.key == b.key) {
            let mut lives = Vec::new();
            for trace in &mut *own {
                merge(&mut lives, std::mem::take(trace));
            }
            let newest = timeline.newest.get(&lives[0].key);
            link(&mut lives, history, newest);
            own[..lives.len()].swap_with_slice(&mut lives);
        }
        // The traces that were merged into others have left empty places.
        traces.retain(|trace| !trace.key.is_empty());
        traces.sort_unstable_by(|a, b| (a.began, &a.key).cmp(&(b.began, &b.key)));
        timeline.traces = traces;
        timeline
    }

    /// The keys whose newest objects differ from deleted ones, each with the indexes of its traces.
    pub fn replaced_keys(&self) -> BTreeMap<Box<[u8]>, Vec<usize>> {
        let mut keys = BTreeMap::<_, Vec<_>>::new();
        for (at, trace) in self.traces.iter().enumerate() {
            if trace.fate() == Fate::Replaced && !trace.lacks_volume {
                keys.entry(trace.key.clone()).or_default().push(at);
            }
        }
        keys
    }

    /// Takes the first version of such a key. An object that was created with the old content, and
    /// edited later, is no replacement. One that only got it for a while is.
    pub fn note_creation(&mut self, traces: &[usize], version: &Version) {
        for at in traces {
            let Some(trace) = self.traces.get_mut(*at) else { continue };
            let newest = self.newest.get(&trace.key).and_then(|own| own.relations.as_ref());
            let old = trace.version.as_mut().and_then(|own| own.relations.as_mut());
            if let Some(((old, earlier), newest)) = old.zip(version.relations.as_ref()).zip(newest)
                && (&earlier.uid, earlier.content_digest) == (&newest.uid, old.content_digest)
            {
                (old.successor_fate, old.restored_as) =
                    (Some(Fate::Back), Some(newest.uid.clone()));
            }
        }
    }

    /// The UIDs of those objects, each after that of the deleted one.
    pub fn restored(&self) -> impl Iterator<Item = (String, String)> {
        let all = self.traces.iter().map(Trace::relations);
        all.filter_map(|own| Some((own.uid.clone(), own.restored_as.clone()?)))
    }

    /// The deletions that no restore has undone, in the order of their beginnings.
    pub fn traces(&self) -> impl DoubleEndedIterator<Item = &Trace> + Clone {
        self.traces.iter().filter(|trace| !trace.is_undone)
    }

    /// All deletions, in the same order.
    pub fn with_undone(&self) -> impl Iterator<Item = &Trace> {
        self.traces.iter()
    }

    /// Whether the newest state has a key that was looked for by name.
    pub fn has(&self, key: &[u8]) -> bool {
        self.newest.contains_key(key)
    }

    /// Whether it has all deletions in this time before a write.
    pub fn covers(&self, write: Mark, before_ms: i64) -> bool {
        self.since_ms <= (write.served.since_ms - before_ms).max(0)
    }

    /// The volumes whose disks Kubernetes is trying to destroy, however long ago their claims went.
    /// With a namespace, only those whose claims were in it.
    pub fn released_volumes(&self, namespace: Option<&str>) -> Vec<&Place> {
        let is_wanted = |(own, _): &&(String, Place)| namespace.is_none_or(|wanted| own == wanted);
        self.released.iter().filter(is_wanted).map(|(_, volume)| volume).collect()
    }

    /// How many volumes cannot be read. Whether their disks are at risk is unknown.
    pub fn unreadable_volumes(&self) -> usize {
        self.unreadable_volumes
    }

    /// The volumes that still exist, and whose disks are destroyed if these deletions go on.
    pub fn volumes_at_risk<'t>(&self, traces: impl Iterator<Item = &'t Trace>) -> Vec<&Place> {
        let takers = Vec::from_iter(traces.filter(|own| !own.is_gone || own.volume().is_some()));
        let is_taken = |(claim, uid, volume): &&(Place, String, Place)| {
            takers.iter().any(|trace| {
                // A later claim of the name saves the disk only if the volume has gone over to it.
                let is_left = !trace.is_back() || trace.relations().uid == *uid;
                is_left && trace.place == *claim && trace.volume() == Some(volume)
                    || trace.place == *volume
                    || is_inside(&trace.place, claim.parts())
            })
        };
        self.doomed.iter().filter(is_taken).map(|(.., volume)| volume).collect()
    }
}

/// Adds a trace to the earlier ones of its key.
fn merge(lives: &mut Vec<Trace>, later: Trace) {
    let is_of_same_object = |earlier: &Trace| {
        let is_same_history = earlier.ended.history == later.ended.history;
        match (&earlier.version, &later.version) {
            (Some(one), Some(other)) => one.is_of_same_object(other, is_same_history),
            _ => !is_same_history && earlier.ended.revision == later.ended.revision,
        }
    };
    let Some(at) = lives.iter().rposition(is_of_same_object) else { return lives.push(later) };
    if later.has_whole_version() && later.began.revision != lives[at].began.revision {
        // The object was whole again in between, or the earlier trace was only inferred.
        lives.remove(at);
        lives.push(later);
    } else if lives[at].ended.revision != later.ended.revision || !later.is_gone {
        (lives[at].ended, lives[at].is_gone) = (later.ended, later.is_gone);
    }
}

/// Tells each deletion of a key what has followed it.
fn link(lives: &mut [Trace], history: usize, newest: Option<&Version>) {
    let newest = newest.filter(|version| !version.is_going);
    let is_unfinished =
        newest.and_then(|it| it.relations.as_ref()).is_some_and(|it| it.is_unfinished);
    lives.last_mut().into_iter().for_each(|last| last.is_unfinished = is_unfinished);
    let newest = newest.filter(|_| !is_unfinished);
    let mut successor = newest.map(|version| Mark::new(history, version.created, None));
    for trace in lives.iter_mut().rev() {
        let both = trace.version.as_ref().zip(newest).filter(|_| trace.ended.history < history);
        trace.is_undone = both.is_some_and(|(old, new)| old.is_of_same_object(new, false));
        (trace.successor, trace.exists) = (successor, newest.is_some());
        let both = trace.volume().zip(newest.and_then(|version| version.relations.as_ref()));
        trace.lacks_volume = both.is_some_and(|(old, new)| new.volume.as_ref() != Some(old));
        let own = trace.version.as_mut().and_then(|version| version.relations.as_mut());
        if let Some((old, new)) = own.zip(newest) {
            let differs = |new: &Relations| {
                let digests = old.content_digest.zip(new.content_digest);
                old.uid != new.uid && digests.is_some_and(|(old, new)| old != new)
            };
            old.successor_fate = Some(match &new.relations {
                None => Fate::Unknown,
                Some(new) if differs(new) => Fate::Replaced,
                Some(_) => Fate::Back,
            });
        }
        let created = trace.version.as_ref().map_or(trace.began.revision, |own| own.created);
        successor = Some(Mark::new(trace.began.history, created, None));
    }
}
