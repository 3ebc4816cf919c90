//! Says whether a restore would work: [`drill`] tries one in a sandbox, and [`readiness`] judges by
//! what the vault records.

pub mod accepted;
pub mod drill;
pub mod evidence;
mod objections;
pub mod promise;
pub mod readiness;
