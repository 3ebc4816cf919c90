//! Reads the objects of a route in order. Where one is damaged, it asks for another route.

use super::objects::Log;
use super::route::{Obstacle, Position, Route};
use super::stream::{Object, Objects};
use crate::chain::ChainError;
use crate::format::OpenedLog;
use crate::proto::LogPosition;
use futures::StreamExt;

/// A place in the log of one history.
pub struct LogCursor {
    log: Log,
    route: Route,
    at: Position,
    objects: Option<Objects>,
    previous: Option<LogPosition>,
}

impl LogCursor {
    /// A cursor at the beginning of a route.
    pub fn new(log: &Log, route: &Route) -> LogCursor {
        let at = route.start.clone();
        LogCursor { log: log.clone(), route: route.clone(), at, objects: None, previous: None }
    }

    /// The last revision of the objects that were returned.
    pub fn reached(&self) -> i64 {
        self.at.revision
    }

    /// After the last object: what hides later revisions; `None`: the log ends here.
    pub fn obstacle(&self) -> Option<&Obstacle> {
        self.route.obstacle.as_ref()
    }

    /// After the last object: the time up to which the log is complete.
    pub(super) fn complete_ms(&self) -> i64 {
        self.route.complete_ms
    }

    /// The next object with its new records up to revision `through`; `None` after that revision.
    pub async fn next_records(&mut self, through: i64) -> Result<Option<Object>, ChainError> {
        let after = self.reached();
        if after >= through {
            return Ok(None);
        }
        let Some((log, mut records)) = self.next(true).await? else { return Ok(None) };
        records.retain(|record| after < record.revision.0 && record.revision.0 <= through);
        Ok(Some((log, records)))
    }

    /// The next object. It may begin with revisions that were returned before, or have none. All
    /// calls on one cursor must agree in `with_records`.
    #[crate::boxed]
    pub(super) async fn next(&mut self, with_records: bool) -> Result<Option<Object>, ChainError> {
        loop {
            let (log, route) = (&self.log, &self.route);
            let objects = self.objects.get_or_insert_with(|| log.read_route(route, with_records));
            match objects.next().await {
                None => return Ok(None),
                Some(Ok(object)) => return self.accept(&object.0).map(|()| Some(object)),
                Some(Err(error)) if error.is_lost_or_unavailable() => {
                    (self.objects, self.previous) = (None, None);
                    self.route = self.log.route_from(self.at.clone()).await?;
                }
                Some(Err(error)) => return Err(error),
            }
        }
    }

    fn accept(&mut self, log: &OpenedLog) -> Result<(), ChainError> {
        let LogPosition { epoch, number, .. } = log.position;
        let previous = self.previous.replace(log.position.clone());
        let previous =
            previous.filter(|before| (before.epoch, before.number + 1) == (epoch, number));
        if log.message.after_revision > self.reached()
            || previous.is_some() && previous != log.message.previous
        {
            let name = self.log.access.names().log(epoch, number);
            let mut detail = "it does not follow the object before it".to_owned();
            if self.log.bundles.is_some() {
                let folder = self.log.access.names().bundles();
                detail += &format!(". If `holdfast vault check` passes, delete the cache {folder}");
            }
            return Err(ChainError::Damaged { name, detail });
        }
        if log.through() > self.reached() {
            self.at.revision = log.through();
            self.at.digest = log.message.last_record_digest.clone();
        }
        Ok(())
    }
}
