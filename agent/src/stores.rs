//! Keeps the replicas and the node's files up to date, and watches what each store can restore.

pub(crate) mod files;
pub(crate) mod findings;
pub(crate) mod locks;
pub(crate) mod monitor;
pub(crate) mod nodes;
mod promise;
mod repair;
pub(crate) mod replica;
mod stand_in;

/// Whether the daily check of a store's whole revision log is due. Other checks see only its end.
fn is_daily_check_due(last_ms: i64, now_ms: i64) -> bool {
    !(0..86_400_000).contains(&now_ms.saturating_sub(last_ms))
}
