//! The section `revisionLog:`.

use super::Size;
use serde::Deserialize;
use std::time::Duration;

pub(super) const LONGEST_WINDOW: Duration = Duration::from_secs(400 * 86_400);

/// How the revisions between snapshots are kept.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct RevisionLogConfig {
    /// The time between two log objects while etcd is written to.
    #[serde(with = "holdfast_policies::duration")]
    pub recovery_point: Duration,
    /// How far back every revision can be restored.
    #[serde(with = "holdfast_policies::duration")]
    pub window: Duration,
    /// How much may wait in the state directory while the store is away.
    pub spool_limit: Size,
}

impl Default for RevisionLogConfig {
    fn default() -> Self {
        RevisionLogConfig {
            recovery_point: Duration::from_secs(5),
            window: holdfast_vault::nodes::DEFAULT_WINDOW,
            spool_limit: Size::from_bytes(2 << 30),
        }
    }
}

impl RevisionLogConfig {
    /// The time between two log objects while nothing is written. They tell an idle cluster from an
    /// agent that has stopped.
    pub fn heartbeat(&self) -> Duration {
        self.recovery_point.max(Duration::from_secs(60).min(self.recovery_point * 12))
    }

    /// The age at which the end of the log needs attention.
    pub fn overdue(&self) -> Duration {
        self.recovery_point.max(Duration::from_secs(60)) * 3
    }

    pub(crate) fn check(&self) -> Result<(), (&'static str, String)> {
        if !(1..=600).contains(&self.recovery_point.as_secs()) {
            return Err(("revisionLog.recoveryPoint", "1s to 10m".to_owned()));
        }
        if !(60..=LONGEST_WINDOW.as_secs()).contains(&self.window.as_secs()) {
            return Err((
                "revisionLog.window",
                "1min to 400d; above 35d the vault must pack its log".to_owned(),
            ));
        }
        Ok(())
    }
}
