//! Many clusters at once, for `holdfast fleet` and the console. Nothing is written to a store.
//!
//! ```text
//! search       search.rs    the vaults below each address, and the clusters in them
//!  └ open      keys.rs      with the key file that fits
//!    └ check   reading.rs   as `holdfast status` does; between two checks, a cheap refresh
//!      └ line  line.rs      one for all copies of a cluster; pure
//! ```
//! `monitor.rs` gives each address and each copy its own task, so a slow store delays no other.

mod keys;
mod line;
mod monitor;
mod reading;
mod search;

pub use keys::{Keys, OpenVault};
pub use line::{CopySummary, Line, State, headline};
pub use monitor::{Fleet, Location, Source, Timings};

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
