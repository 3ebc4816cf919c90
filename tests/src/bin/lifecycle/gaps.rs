//! Periods of which the revision log knows nothing, because no agent ran or an object is lost.

use crate::causes::Cause;
use crate::expected::TOLERANCE_MS;
use crate::failure::Checked;
use crate::life::Life;
use crate::model::Moment;
use crate::reads::Way;
use crate::restores::{Choice, Point};
use crate::status::Status;
use std::time::Duration;

impl Life {
    /// Makes sure that an agent writes the log of production.
    pub(crate) async fn follow(&mut self) -> Checked {
        self.end_rehearsal();
        if !self.production.has_agent() {
            self.start_agents(&[0]).await;
            self.await_backups().await?;
            self.note_moment();
        }
        Ok(())
    }

    /// One write, in a log object of its own.
    pub(crate) async fn write_logged(&mut self) -> Checked {
        self.production.write(&mut self.model, 1).await;
        self.await_backups().await
    }

    /// Asks for the state of a moment, if the clock has allowed to note it.
    pub(crate) async fn ask_for_time(&self, moment: Option<Moment>, way: usize) -> Checked {
        let Some(moment) = moment else { return Ok(()) };
        let is_promised = !self.has_pruned && !self.has_any(&[Cause::Loss, Cause::Clock]);
        let choice = Choice { store: 0, point: Point::Time(moment), is_promised };
        self.while_unchanged(async |_: &Status| self.ask(Way::any(way), &choice).await).await
    }

    /// Notes a moment so long after the last write that the state before it is a wrong answer.
    async fn note_distinct_moment(&mut self) -> Option<Moment> {
        let written_ms = self.model.states[self.production.state() - 1].until_ms;
        let wait_ms = written_ms.min(self.model.now_ms()) + TOLERANCE_MS + 1 - self.model.now_ms();
        tokio::time::sleep(Duration::from_millis(wait_ms.try_into().unwrap_or(0))).await;
        self.note_moment()
    }

    /// etcd is written while no agent follows it, and perhaps compacted. Then an agent or a single
    /// backup goes on, and the operator asks for a time in between.
    pub(crate) async fn leave_gap(&mut self, number: usize) -> Checked {
        self.follow().await?;
        let ran = self.production.stop_agents().await;
        self.is_logging = false;
        self.production.write(&mut self.model, 1).await;
        let moment = self.note_distinct_moment().await;
        self.production.write(&mut self.model, 2).await;
        if !number.is_multiple_of(2) {
            self.compact(0).await;
        }
        match (number / 2).is_multiple_of(2) {
            true => self.start_agents(&ran).await,
            false => self.back_up(0).await?,
        }
        self.await_backups().await?;
        self.ask_for_time(moment, number / 4).await
    }

    /// The vault loses a log object between two others, while no agent can repair it. With an odd
    /// number a later snapshot has the newest state, so that only the time of the hole is lost.
    pub(crate) async fn leave_hole(&mut self, number: usize) -> Checked {
        self.follow().await?;
        let before = self.objects_of_kind("log");
        self.write_logged().await?;
        let mut lost = self.objects_of_kind("log");
        lost.retain(|object| !before.contains(object));
        let moment = self.note_distinct_moment().await;
        self.write_logged().await?;
        let ran = self.production.stop_agents().await;
        self.is_logging = false;
        if !number.is_multiple_of(2) {
            self.compact(0).await;
            self.back_up(0).await?;
            // The backup has packed the log.
            lost.extend(self.objects_of_kind("pack").pop());
        }
        let damage = self.remove_data(&lost, Way::any(number / 2));
        if !number.is_multiple_of(2) && number / 12 % 2 == 1 {
            self.ask_for_time(moment, number / 2).await?;
        }
        self.check_damage(damage).await?;
        self.start_agents(&ran).await;
        Ok(())
    }
}
