//! What the revision log, the backups and the replicas tell each other. None of it is saved: a new
//! process finds the same in the vault and in etcd.

use super::Place;
use super::spool::LogSpool;
use crate::context::Context;
use crate::report::problems::{Alarm, Kind};

use bytes::Bytes;
use holdfast_vault::access::Access;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::sync::watch::Sender;
use tokio::time::Instant;

/// The values that the log shares with the rest of the agent.
#[derive(Debug, Default)]
pub struct LogLink {
    pub(super) role: Sender<Role>,
    pub(super) incident: Sender<Option<Incident>>,
    /// The newest log object that this agent has stored, and its last revision.
    pub(crate) stored_place: Sender<Option<(Place, i64)>>,
    /// The moment up to which the stored log has all writes, whichever agent has stored them.
    pub(super) complete_at: Sender<Option<Instant>>,
    /// Whether the vault's store has not taken the log for a while.
    pub(super) is_store_away: Sender<bool>,
    /// Whether the vault has lost something that its newest state needs.
    pub(crate) has_loss: Sender<bool>,
    /// Whether another cluster writes the log, or this agent is finding that out.
    pub(super) has_rival: Sender<bool>,
    /// Whether another agent writes the log without the lease, as during NOSPACE.
    pub(crate) has_writer_without_lease: Sender<bool>,
    /// etcd's cluster id and raft term, as the watch last saw them.
    pub(super) source: Sender<(u64, u64)>,
    /// The timeline of the last watch, and the revision after which it began.
    pub(crate) watched_after: Sender<Option<(Bytes, i64)>>,
    /// The revision up to which a backup needs the log.
    pub(super) wanted: Sender<i64>,
    /// The revision up to which the log is stored.
    pub(crate) stored: Sender<i64>,
    pub(crate) sealed: Sender<Option<Sealed>>,
    pub(crate) backup_wanted: Notify,
    /// Asks for a look at what the other agents have found.
    pub(crate) look_wanted: Notify,
    /// A command on this machine may have found damage.
    pub(crate) check_wanted: Sender<()>,
    pub(crate) is_in_backup: Sender<bool>,
    /// When the last completed backup began, or 0. The state lags while jobs follow each other.
    pub(crate) last_backup_ms: Sender<i64>,
}

/// Who writes the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// No writer is known: there is no log, or no quorum.
    #[default]
    Undecided,
    Standby,
    Active,
}

/// A fault of the log that only a snapshot of the whole database puts right.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Incident {
    pub(crate) text: String,
    /// The snapshot must have at least this revision.
    pub(crate) revision: i64,
    /// The timeline that etcd no longer continues.
    pub(crate) left_timeline: Option<Bytes>,
}

/// The newest log object that this agent has sealed.
#[derive(Debug, Clone)]
pub(crate) struct Sealed {
    pub(crate) place: Place,
    /// The time up to which the log is complete with this object; 0: it gives no recovery point.
    pub(crate) complete_ms: i64,
    /// Its last revision.
    pub(crate) through: i64,
    /// The revision at which the last gap ended.
    pub(crate) unbroken_after: i64,
    pub(crate) access: Arc<Access>,
    pub(crate) spool: Arc<LogSpool>,
}

impl Incident {
    pub(crate) fn until(revision: i64, text: String) -> Incident {
        Incident { text, revision, left_timeline: None }
    }

    pub(crate) fn alarm(&self) -> Alarm {
        Alarm::new(Kind::LogIncident, &self.text)
    }
}

fn has_left_timeline(incident: &Option<Incident>) -> bool {
    incident.as_ref().is_some_and(|open| open.left_timeline.is_some())
}

impl LogLink {
    pub(crate) fn role(&self) -> Role {
        *self.role.borrow()
    }

    /// Whether the vault may hold the history of another cluster.
    pub(crate) fn is_outsider(&self) -> bool {
        self.has_rival() || has_left_timeline(&self.incident())
    }

    pub(crate) fn has_rival(&self) -> bool {
        *self.has_rival.borrow()
    }

    pub(crate) fn incident(&self) -> Option<Incident> {
        self.incident.borrow().clone()
    }

    pub(super) async fn incident_closed(&self) {
        drop(self.incident.subscribe().wait_for(Option::is_none).await);
    }

    /// Raises an alarm, and has the whole database read.
    pub(crate) fn report(&self, context: &Context, mut new: Incident) {
        let alarm = new.alarm();
        self.incident.send_modify(|open| {
            match open.take().filter(|_| new.left_timeline.is_none()) {
                Some(old) if old.left_timeline.is_some() => new = old,
                Some(old) => new.revision = new.revision.max(old.revision),
                None => {}
            }
            *open = Some(new);
        });
        context.set_alarms(|kind| kind == alarm.kind, [alarm.clone()]);
    }

    /// Closes an incident, unless another one has happened since.
    pub(crate) fn close(&self, incident: &Incident) {
        self.incident.send_if_modified(|open| open.take_if(|open| open == incident).is_some());
    }

    /// Has the log sealed early, and waits until it is stored up to `revision`. `false`: etcd has
    /// left the timeline, so the watch records nothing.
    pub(crate) async fn flush(&self, revision: i64) -> bool {
        self.wanted.send_replace(revision);
        let (mut stored, mut incident) = (self.stored.subscribe(), self.incident.subscribe());
        tokio::select! {
            biased;
            _ = stored.wait_for(|stored| *stored >= revision) => true,
            _ = incident.wait_for(has_left_timeline) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_flush_waits_through_a_gap_but_not_for_a_timeline_that_etcd_has_left() {
        let (link, gap) = (LogLink::default(), Incident::until(3, String::new()));
        link.stored.send_replace(5);
        link.incident.send_replace(Some(gap.clone()));
        let mut waiting = Box::pin(link.flush(6));
        assert_eq!((&mut waiting).now_or_never(), None);
        link.incident.send_replace(Some(Incident { left_timeline: Some(Bytes::new()), ..gap }));
        assert_eq!(waiting.now_or_never(), Some(false));
        assert_eq!(link.flush(5).now_or_never(), Some(true));
    }
}
