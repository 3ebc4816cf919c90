//! Decides what a backup reads, and why. No input or output happens here.
//!
//! Changes that cannot be had, or that do not pass their checks, make the same backup read the
//! whole database.

use std::time::Duration;

/// What is known before a backup.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Situation {
    /// The time since the last whole reading; `None`: there was none, or it lies in the future.
    pub(super) since_whole: Option<Duration>,
    /// `etcd.wholeReading`.
    pub(super) whole_every: Duration,
    pub(super) last_backup_failed: bool,
    /// Only a whole reading shows whether the damage is still there.
    pub(super) has_damaged_member: bool,
    pub(super) takes_over: bool,
    pub(super) log: LogState,
}

/// The revision log, as this agent sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum LogState {
    /// There is none, or another agent writes it.
    #[default]
    NotWritten,
    Written,
    /// The log has missed revisions.
    Interrupted,
    /// etcd has another history.
    Left,
}

/// What a snapshot is made of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// A member's whole database.
    Whole,
    /// The newest snapshot, and the changes from the audited log, if there is one.
    Log,
}

/// What a backup does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) reading: Reading,
    pub(super) reason: &'static str,
    /// Whether the log is compared with a member's HashKV first.
    pub(super) audits_log: bool,
}

pub(super) fn plan(situation: &Situation) -> Plan {
    let (reading, reason) = match (situation.log, situation.since_whole) {
        _ if situation.takes_over => (Reading::Whole, "the cluster takes over the vault"),
        (LogState::Left, _) => (Reading::Whole, "etcd does not continue the revision log"),
        (LogState::Interrupted, _) => (Reading::Whole, "the revision log was interrupted"),
        _ if situation.last_backup_failed => (Reading::Whole, "the last backup failed"),
        _ if situation.has_damaged_member => (Reading::Whole, "a member's database is damaged"),
        (_, None) => (Reading::Whole, "no whole reading is known"),
        (_, Some(since)) if since >= situation.whole_every => {
            (Reading::Whole, "etcd.wholeReading has passed")
        }
        _ => (Reading::Log, "the whole database was read a short time ago"),
    };
    let audits_log = matches!(situation.log, LogState::Written | LogState::Interrupted);
    Plan { reading, reason, audits_log }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_enough_only_while_nothing_is_in_doubt() {
        let (since_whole, whole_every) = (Some(Duration::from_secs(9)), Duration::from_secs(10));
        let calm =
            Situation { since_whole, whole_every, log: LogState::Written, ..Situation::default() };
        let of = |situation| (plan(&situation).reading, plan(&situation).audits_log);
        assert_eq!(of(calm), (Reading::Log, true));
        assert_eq!(of(Situation { log: LogState::NotWritten, ..calm }), (Reading::Log, false));
        assert_eq!(of(Situation { log: LogState::Left, ..calm }), (Reading::Whole, false));
        for doubt in [
            Situation { log: LogState::Interrupted, ..calm },
            Situation { last_backup_failed: true, ..calm },
            Situation { has_damaged_member: true, ..calm },
            Situation { takes_over: true, ..calm },
            Situation { since_whole: None, ..calm },
            Situation { since_whole: Some(whole_every), ..calm },
        ] {
            assert_eq!(of(doubt), (Reading::Whole, true), "{doubt:?}");
        }
    }
}
