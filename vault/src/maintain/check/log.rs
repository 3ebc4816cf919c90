//! Checks the revision log: every object up to the last of its epoch exists, opens, and names the
//! one before it, and every epoch reaches the next.

use super::{Checker, Level};
use crate::chain::ChainError;
use crate::data::log::{Log, Place, Run};
use crate::format::OpenedLog;
use futures::StreamExt;
use futures::future::try_join;
use std::collections::BTreeSet;

const UNLINKED: &str = "it does not follow the object before it";

impl Checker<'_> {
    pub(super) async fn log(&mut self, log: &Log) -> Result<(), ChainError> {
        for run in log.runs() {
            // Packs are checked with the other objects of the chain.
            let numbers = log.unpacked(run.epoch(), run.numbers.clone()).into_iter().flatten();
            let (places, missing): (Vec<Place>, Vec<Place>) = numbers
                .map(|number| (run.epoch(), number))
                .partition(|place| log.size(*place).is_some());
            self.report.objects += places.len() + missing.len();
            for place in missing {
                self.add_log_finding(place, "it is missing");
            }
            if self.level > Level::L0 {
                self.read_run(log, run, places).await?;
                self.pack_ends(log, run).await?;
            } else {
                let names = self.vault.access().names();
                let listed = places.into_iter().map(|(epoch, number)| names.log(epoch, number));
                self.find_unavailable(listed.collect(), &[]).await?;
            }
        }
        // Without its sealing keys, the log's objects were reported above.
        let ends = log.lost_ends(self.vault.chain()).await;
        for (place, fault) in ends.or_else(|error| self.without_sealing_keys(error))? {
            self.add_log_finding(place, &fault);
        }
        let (latest, head) = (self.vault.chain().catalogue().latest(), self.vault.head());
        if let Some(fault) =
            latest.and_then(|one| log.unlisted_after(&one.timeline_id, one.revision))
        {
            let name = self.vault.access().names().commit(head.era, head.number + 1);
            self.report.findings.retain(|finding| finding.object != name);
            self.add_finding(&name, fault, Vec::new());
        }
        Ok(())
    }

    async fn read_run(
        &mut self,
        log: &Log,
        run: &Run,
        places: Vec<Place>,
    ) -> Result<(), ChainError> {
        let (mut reads, mut previous) = (log.read_ahead(places.into_iter()), None::<OpenedLog>);
        while let Some((place, read)) = reads.next().await {
            let before = previous.take().filter(|before| before.position.number + 1 == place.1);
            let fault = match self.open_log(log, read).await {
                Ok(object) => {
                    self.report.read_bytes += object.size_bytes();
                    let follows = before
                        .is_none_or(|before| object.message.previous == Some(before.position));
                    previous = Some(object);
                    (!follows).then(|| UNLINKED.to_owned())
                }
                Err(ChainError::Damaged { detail, .. }) => Some(detail),
                Err(ChainError::Store(error)) if error.is_lost_or_unavailable() => error.fault(),
                Err(error)
                    if error.is_lost_or_unavailable()
                        || self.lost_sealing_keys.contains(&run.listed.data_key_id) =>
                {
                    Some(error.to_string())
                }
                Err(error) => return Err(error),
            };
            if let Some(fault) = fault {
                self.add_log_finding(place, &fault);
            }
        }
        Ok(())
    }

    /// The objects within a pack follow each other, so only its two ends need a check.
    async fn pack_ends(&mut self, log: &Log, run: &Run) -> Result<(), ChainError> {
        let (epoch, all) = (run.epoch(), run.numbers.clone());
        let packs = log.packs().among(epoch, all.clone()).map(|pack| pack.numbers());
        let ends = BTreeSet::from_iter(packs.flat_map(|numbers| [numbers.start, numbers.end]));
        for number in ends.into_iter().filter(|end| (all.start + 1..all.end).contains(end)) {
            let both = try_join(log.summary((epoch, number - 1)), log.summary((epoch, number)));
            let both = both.await.or_else(|error| self.without_sealing_keys(error))?;
            if let (Some(before), Some(object)) = both
                && object.message.previous.as_ref() != Some(&before.position)
            {
                self.add_log_finding((epoch, number), UNLINKED);
            }
        }
        Ok(())
    }

    async fn open_log(
        &self,
        log: &Log,
        read: Result<OpenedLog, ChainError>,
    ) -> Result<OpenedLog, ChainError> {
        let object = read?;
        if self.level == Level::L2 {
            log.open_all(&object).await?;
        }
        Ok(object)
    }

    fn without_sealing_keys<T: Default>(&self, error: ChainError) -> Result<T, ChainError> {
        if self.lost_sealing_keys.is_empty() { Err(error) } else { Ok(T::default()) }
    }

    fn add_log_finding(&mut self, (epoch, number): (u64, u64), fault: &str) {
        let detail = format!("{fault}; revisions up to the next snapshot may be lost");
        self.add_finding(&self.vault.access().names().log(epoch, number), detail, Vec::new());
    }
}
