//! `holdfast run`: a member that starts, joins, recovers or waits by itself.
//!
//! ```text
//! init (process.rs)
//!  └ member (member.rs): survey → decide → one step, again and again; the server runs in it
//!     ├ or upstream's etcd (server/upstream.rs)
//!     └ agent (sidecar.rs), once the member has its vote
//! ```
//!
//! Members only read each other's `state`. A recovery goes like this:
//! 1. All answer and the quorum is lost, so each promises never to start its data again.
//! 2. Each compares its data with the vault. From the results all choose the same founder.
//! 3. The founder builds a new cluster, and commits its first snapshot together with its claim.
//!    That succeeds only if the vault still has the timeline that the promises name.
//! 4. The founder starts, and the others join it.
//!
//! No step is resumed after a crash. Before the commit nothing has changed, and after it the vault
//! has all that the next attempt needs.

mod authentication;
mod backups;
mod child;
pub mod commands;
mod comparison;
mod context;
mod decide;
mod founder;
mod history;
mod join;
mod member;
mod process;
mod program;
mod running;
mod server;
mod settings;
mod sidecar;
mod state;
mod status;
mod support;
mod survey;
mod volume;

pub use child::end_with_parent;
pub use process::run;
pub use server::exec_server;
pub use settings::Settings;
pub use state::Source;
pub use support::describe;
