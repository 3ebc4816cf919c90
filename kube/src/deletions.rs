//! One account of what was deleted. Everything here is pure.
//!
//! ```text
//! Timeline     a Trace for each deleted key, and the breaks in what the backup knows
//!  └ group        puts each object with the namespace, definition, owner or release that took it
//!    ├ choice     the deletions that a command means
//!    │  └ Moments    the revision from which each object returns
//!    └ losses     what an object that exists has lost
//! ```
//!
//! Kubernetes deletes in steps: an object gets a `deletionTimestamp`, controllers remove what
//! belongs to it, and its key goes last. A deletion begins with the first of these writes.

pub mod choice;
mod group;
mod kinds;
mod losses;
mod mark;
mod moments;
#[cfg(test)]
mod tests;
mod timeline;
mod trace;
mod watch;

pub use group::{Deletion, Root, group};
pub use kinds::{REPLACED, is_container, is_going, is_inside, is_short_lived, recorded_release};
pub(crate) use kinds::{
    destroyed_with, has_manual_addresses, is_finished_pod, is_release_record, is_scaled_down_pod,
    release_of,
};
pub use losses::Holders;
pub use mark::{Distance, Mark, Pause, Period};
pub use moments::Moments;
pub use timeline::{Break, Breaks, Timeline};
pub use trace::Fate;
pub use trace::{GoneIn, Relations, Trace, Version};
pub use watch::Watch;
