//! Names of release d1d8821, for programs that were written against it. Holdfast does not use them.

use holdfast_kube::deletions::Mark;

use crate::read::past::Past;
use crate::read::select::Selected;

/// The search for deletions, which is in the module `past`.
pub mod deletions {
    pub use crate::read::past::Past;

    /// Where a search ends.
    #[derive(Debug, Clone, Copy, Default)]
    pub struct Since {
        /// Milliseconds since 1970.
        pub time_ms: i64,
        /// A revision, in each history.
        pub revision: i64,
    }
}

/// The revisions from which objects return, which [`holdfast_kube::deletions::Moments`] chooses.
pub mod later {
    /// For some objects, the revision before which they are taken.
    pub type Limits = std::collections::BTreeMap<holdfast_kube::layout::Place, i64>;
}

/// The choice of a state, which is in [`crate::objects::choice`] and [`crate::objects::search`].
pub mod moment {
    use holdfast_kube::deletions::{
        Pause, Trace, is_container, is_short_lived, must_be_near, recorded_release,
    };
    use holdfast_vault::log::Writes;

    pub use crate::objects::choice::GUESSED;

    /// The writes from which a list of deletions is made, by folder, namespace and name.
    pub fn listed(parts: [&str; 3]) -> Writes {
        match parts[0] {
            folder if is_short_lived(folder) => Writes::None,
            folder if is_container(folder) || recorded_release(parts).is_some() => Writes::All,
            _ => Writes::Deletions,
        }
    }

    /// Whether these deletions count as one only because few revisions lie between them.
    pub fn is_guessed(roots: &[Trace]) -> bool {
        let mut marks = Vec::from_iter(roots.iter().map(|root| root.began));
        marks.sort();
        marks.windows(2).any(|pair| !must_be_near(pair[0], pair[1], Pause::SERIES.ms))
    }
}

impl Past<'_> {
    /// The last write that a state has.
    pub fn mark_of(&self, state: &Selected) -> Mark {
        let next = self.mark_after(state);
        Mark::new(next.history, (next.revision - 1).max(0), None)
    }

    /// The options that choose the state after a write. A later history may have its revision too.
    pub fn options_for(&self, write: Mark) -> Vec<String> {
        self.options_before(Mark { revision: write.revision + 1, ..write })
    }

    /// A warning if the vault lacks the revision after a state.
    pub fn gap_after(&self, state: &Selected) -> Option<String> {
        let next = self.mark_after(state);
        self.gap_warning(|gap| gap.lacks_writes && gap.from == next)
    }
}
