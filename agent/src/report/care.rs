//! The findings of the class "etcd needs care", which fail neither `/healthz` nor the heartbeat.

use super::shared::CurrentState;
use holdfast_policies::health::{Check, Outcome};
use holdfast_vault::care::{Finding, Severity};

/// What a finding is about.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Alarm,
    Space,
    Forecast,
    Compaction,
    Room,
    Members,
    Divergence,
    Certificate,
    Disk,
    Elections,
    Reclaim,
}

impl Kind {
    /// Its name in the vault, in metrics and in alerts.
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn finding(self, subject: &str, severity: Severity, text: &str) -> Finding {
        Finding::new(&self.name(), subject, severity, text)
    }

    pub(crate) fn has(self, found: &Finding) -> bool {
        found.kind == self.name()
    }
}

impl CurrentState {
    /// The last examination's findings, and the stored certificates of the control plane that
    /// expire. `None`: this agent does not examine etcd.
    pub(crate) fn care_findings(&self) -> Option<Vec<Finding>> {
        let stored = self.state.learned.iter();
        let stored = stored
            .filter(|seen| (seen.check, seen.outcome) == (Check::Certificates, Outcome::Failed));
        let stored =
            stored.map(|seen| Kind::Certificate.finding("stored", Severity::Warning, &seen.text));
        Some(self.care.as_ref()?.findings.iter().cloned().chain(stored).collect())
    }

    /// At a stop, forgets the free disk space and the findings, which nobody keeps current. The
    /// active agent's findings stay for its successor. Gives whether the agent's record in the
    /// vault had any of what was forgotten.
    pub(crate) fn withdraw_care(&mut self, is_active: bool) -> bool {
        let report = self.care.take_if(|_| !is_active);
        self.room.take().is_some() || report.is_some_and(|report| report.needs().count() > 0)
    }

    /// The findings for the hooks. `None` while an empty list would end the findings of an earlier
    /// process that have not been read yet.
    pub(crate) fn care_for_hooks(&self) -> Option<Vec<Finding>> {
        let is_known = |found: &Finding| found.severity > Severity::Unknown;
        self.care_findings().filter(|all| self.has_adopted_care || all.iter().any(is_known))
    }
}
