//! Names of earlier releases, for programs written against them. Holdfast does not use them.

use super::{Deletion, Mark, Relations, Trace, is_container, is_inside};
use crate::layout::Place;

/// Whether no time rules out that `later` is at most `limit_ms` after `earlier`.
pub fn may_be_near(earlier: Mark, later: Mark, limit_ms: i64) -> bool {
    match earlier.history == later.history {
        true => later.served.since_ms.saturating_sub(earlier.served.until_ms) <= limit_ms,
        false => earlier.history > later.history,
    }
}

/// Whether the times prove that `later` is at most `limit_ms` after `earlier`. Both must be of one
/// history.
pub fn must_be_near(earlier: Mark, later: Mark, limit_ms: i64) -> bool {
    earlier.time_ms.and(later.time_ms).is_some()
        && later.served.until_ms.saturating_sub(earlier.served.since_ms) <= limit_ms
}

/// Whether `later` counts as at most `limit_ms` after `earlier`. Where the times leave that open,
/// each revision counts as 100 ms.
pub fn is_near(earlier: Mark, later: Mark, limit_ms: i64) -> bool {
    may_be_near(earlier, later, limit_ms)
        && (earlier.history != later.history
            || must_be_near(earlier, later, limit_ms)
            || later.revision - earlier.revision <= limit_ms / 100)
}

impl Trace {
    fn known_relations(&self) -> Option<&Relations> {
        self.version.as_ref()?.relations.as_deref()
    }

    /// Whether nothing has its name, although it is wanted. See [`Deletion::missing`].
    pub fn is_still_missing(&self) -> bool {
        !self.exists && self.is_open()
    }

    /// The object's UID, if a value of it could be read.
    pub fn uid(&self) -> Option<&str> {
        self.known_relations().map(|relations| relations.uid.as_str())
    }

    /// Whether it is the record in which Helm noted that it uninstalls a release.
    pub fn is_uninstall(&self) -> bool {
        self.is_uninstall
    }

    /// Whether it is a pod that had run to its end.
    pub fn had_finished(&self) -> bool {
        self.relations().had_finished
    }

    /// The Service whose hand-written addresses it has, or the account whose token it is.
    pub fn part_of(&self) -> Option<&Place> {
        self.relations().part_of.as_ref()
    }

    /// The Helm release that it belongs to or records, as its namespace and name.
    pub fn release(&self) -> Option<&(String, String)> {
        self.relations().release.as_ref()
    }
}

impl<'t> Deletion<'t> {
    /// All its objects, the roots first.
    pub fn places(&self) -> impl Iterator<Item = &'t Place> {
        self.root_traces().map(|root| &root.place).chain(self.taken().map(|(_, place)| place))
    }

    /// The objects that went with a root, each beside that root.
    pub fn taken(&self) -> impl Iterator<Item = (&'t Trace, &'t Place)> {
        let roots = self.roots.iter();
        roots.flat_map(|root| root.taken.iter().map(|&taken| (root.trace, &taken.place)))
    }

    /// Whether it took a part of the namespace, the definition or the release that went in `whole`.
    pub fn has_taken_from(&self, whole: &Trace) -> bool {
        if whole.is_uninstall {
            let is_lost =
                |root: &Trace| !root.is_back() && !root.is_uninstall && !root.is_routine();
            return self
                .root_traces()
                .any(|root| is_lost(root) && root.release() == whole.release());
        }
        is_container(&whole.place.folder)
            && self.places().any(|place| is_inside(&whole.place, place.parts()))
    }
}
