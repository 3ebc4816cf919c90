//! Checks the revision log: every object up to the last of its epoch exists, opens, and names the
//! one before it.

use super::{Checker, Level};
use crate::access::Access;
use crate::chain::ChainError;
use crate::format::OpenedLog;
use crate::log::Run;
use futures::StreamExt;

impl Checker<'_> {
    pub(super) async fn log(&mut self) -> Result<(), ChainError> {
        let (access, level) = (self.vault.access(), self.level);
        for listed in self.vault.head().log_epochs() {
            let Run { epoch, numbers, .. } = Run::find(access, listed).await?;
            let mut reads = futures::stream::iter(numbers.clone())
                .map(|number| read(access, level, epoch, number))
                .buffered(6);
            let mut previous = None;
            for number in numbers {
                self.report.objects += 1;
                let before = previous.take();
                let fault = match reads.next().await {
                    Some(Ok(Some(log))) => {
                        self.report.read_bytes += log.size_bytes();
                        previous = Some(log.position);
                        (before.is_some() && before != log.message.previous)
                            .then(|| "it does not follow the object before it".to_owned())
                    }
                    Some(Err(ChainError::Damaged { detail, .. })) => Some(detail),
                    Some(Err(ChainError::Store(error))) if error.is_loss() => error.loss(),
                    Some(Err(error))
                        if error.is_loss() || self.lost_seeds.contains(&listed.data_seed_id) =>
                    {
                        Some(error.to_string())
                    }
                    Some(Err(error)) => return Err(error),
                    Some(Ok(None)) | None => None,
                };
                if let Some(fault) = fault {
                    let detail = format!("{fault}; revisions up to the next snapshot may be lost");
                    self.add_finding(&access.names().log(epoch, number), detail, Vec::new());
                }
            }
        }
        Ok(())
    }
}

async fn read(
    access: &Access,
    level: Level,
    epoch: u64,
    number: u64,
) -> Result<Option<OpenedLog>, ChainError> {
    if level == Level::L0 {
        access.store().head(&access.names().log(epoch, number)).await?;
        return Ok(None);
    }
    let log = access.read_log(epoch, number).await?;
    if level == Level::L2 {
        access.log_records(&log).await?;
    }
    Ok(Some(log))
}
