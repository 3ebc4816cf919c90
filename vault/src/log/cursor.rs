//! Follows the log from a revision on, across epochs, as far as no revision is missing.

use super::Run;
use crate::access::Access;
use crate::chain::ChainError;
use crate::format::{OpenedLog, OwnedRecord};
use crate::proto::LogPosition;
use futures::StreamExt;
use futures::stream::BoxStream;
use std::sync::Arc;

/// Objects that are requested at the same time.
const AHEAD: usize = 6;

/// A place in the log of one lineage.
pub struct LogCursor {
    access: Arc<Access>,
    runs: Vec<Run>,
    reached: i64,
    /// How many of the epochs, from the newest down, were tried at this revision.
    tried: usize,
    objects: BoxStream<'static, Result<OpenedLog, ChainError>>,
    previous: Option<LogPosition>,
    obstacle: Option<String>,
}

impl LogCursor {
    /// A cursor whose first revision is the one above `after`.
    pub fn new(access: Arc<Access>, runs: Vec<Run>, after: i64) -> LogCursor {
        let objects = futures::stream::empty().boxed();
        LogCursor {
            access,
            runs,
            reached: after,
            tried: 0,
            objects,
            previous: None,
            obstacle: None,
        }
    }

    /// The last revision of the objects that were returned.
    pub fn reached(&self) -> i64 {
        self.reached
    }

    /// After the last object: what hides later revisions; `None`: the log ends here.
    pub fn obstacle(&self) -> Option<&str> {
        self.obstacle.as_deref()
    }

    /// The next object. It may begin with revisions that were returned before, or have none.
    #[crate::boxed]
    pub async fn next(&mut self) -> Result<Option<OpenedLog>, ChainError> {
        loop {
            match self.objects.next().await {
                Some(Ok(log)) if log.message.after_revision > self.reached => {
                    let reason = log.message.gap.map(|gap| format!(": {}", gap.reason));
                    self.obstacle = Some(
                        self.missing(log.message.after_revision) + &reason.unwrap_or_default(),
                    );
                }
                Some(Ok(log)) => {
                    let previous = self.previous.replace(log.position.clone());
                    if previous.is_some() && previous != log.message.previous {
                        let name = self.access.names().log(log.position.epoch, log.position.number);
                        return Err(ChainError::Damaged {
                            name,
                            detail: "it does not follow the object before it".to_owned(),
                        });
                    }
                    if log.through() > self.reached {
                        (self.reached, self.tried, self.obstacle) = (log.through(), 0, None);
                    }
                    return Ok(Some(log));
                }
                // It may have had no revision that is needed; the next one shows that.
                Some(Err(error)) if error.is_loss() => {
                    (self.obstacle, self.previous) = (Some(error.to_string()), None);
                    continue;
                }
                Some(Err(error)) => return Err(error),
                None => {}
            }
            if !self.try_next_epoch().await? {
                return Ok(None);
            }
        }
    }

    /// The next object with its new records up to revision `through`; `None` after that revision.
    pub async fn next_records(
        &mut self,
        through: i64,
    ) -> Result<Option<(OpenedLog, Vec<OwnedRecord>)>, ChainError> {
        let after = self.reached;
        if after >= through {
            return Ok(None);
        }
        let Some(log) = self.next().await? else { return Ok(None) };
        let mut records = self.access.log_records(&log).await?;
        records.retain(|record| after < record.revision.0 && record.revision.0 <= through);
        Ok(Some((log, records)))
    }

    fn missing(&self, last: i64) -> String {
        format!("revisions {} to {last} are missing in the log", self.reached + 1)
    }

    async fn try_next_epoch(&mut self) -> Result<bool, ChainError> {
        self.previous = None;
        self.objects = futures::stream::empty().boxed();
        let Some(run) = self.runs.iter().rev().nth(self.tried) else { return Ok(false) };
        self.tried += 1;
        if run.after_revision > self.reached {
            self.obstacle = Some(self.missing(run.after_revision));
            return Ok(true);
        }
        let (access, epoch, reached) = (self.access.clone(), run.epoch, self.reached);
        let start = run.partition_point(&access, |log| log.through() <= reached).await?;
        let read = move |number| {
            let access = access.clone();
            async move { access.read_log(epoch, number).await }
        };
        self.objects =
            futures::stream::iter(start..run.numbers.end).map(read).buffered(AHEAD).boxed();
        Ok(true)
    }
}
