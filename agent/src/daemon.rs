//! The process: [`run`] starts it, [`cycle`] decides which of the [`jobs`] runs when, and the main
//! loop carries that out. The revision log and the replicas run beside the jobs.

mod background;
mod care;
pub mod checks;
pub mod cycle;
pub mod drill;
pub mod jobs;
pub mod main_loop;
pub mod preflight;
mod reclaim;
pub mod reload;
mod restart_audit;
pub mod run;
pub mod socket;
mod summary;
mod users;
