//! A cluster that has lost its data becomes the vault's newest state only by `--take-over`.

use crate::causes::Cause;
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::restores::{Choice, Kind};
use crate::site;
use crate::status::Status;
use crate::verdict::Owed;

impl Life {
    pub(crate) async fn wipe(&mut self, number: usize) -> Checked {
        self.end_rehearsal();
        if !self.production.has_agent() {
            self.back_up(0).await?;
        }
        let has_first_history = !self.has(Cause::NewHistory);
        let (data_dir, disk) = (self.production.data_dir(), self.site.path("lost disk"));
        let mut ran = Vec::new();
        if !number.is_multiple_of(2) {
            ran = self.production.stop_agents().await;
            self.production
                .agents
                .iter()
                .for_each(|agent| site::remove(self.site.path(&agent.name)));
        }
        self.kill_etcd().await;
        site::remove(&disk);
        std::fs::rename(&data_dir, &disk).expect("the folder is ours");
        self.causes.extend([Cause::Wiped, Cause::NewHistory]);
        self.production.boot(&mut self.model).await;
        if has_first_history {
            self.production.repeat_first_write(&mut self.model).await;
        }
        self.start_agents(&ran).await;
        // The second time it may have passed the vault's revision, and compacted that.
        for writes in [1, number] {
            self.production.write(&mut self.model, writes).await;
            self.production.compact(&self.model, 1).await;
            self.check_refused().await?;
        }
        match number % 3 {
            0 => self.replace(Kind::Newest, number / 6).await?,
            1 => {
                self.kill_etcd().await;
                site::remove(&data_dir);
                std::fs::rename(&disk, &data_dir).expect("the folder is ours");
                self.boot().await?;
            }
            _ => {
                self.note_new_history();
                self.production.copy = None;
                let output = self.production.agents[0].once(&self.site, &["--take-over"]).await;
                self.check_owed(&output, Owed::Success)?;
            }
        }
        self.production.before_restore = None;
        Ok(())
    }

    async fn check_refused(&self) -> Checked {
        const RULE: &str = "an emptied cluster is backed up";
        for (node, agent) in self.production.agents.iter().enumerate() {
            if node > 0 && !agent.is_running() {
                continue;
            }
            let output = agent.once(&self.site, &[]).await;
            if output.has_result() {
                return fail(RULE, output.text);
            }
            self.true_cause(output.error())?;
        }
        let newest =
            async |status: &Status| self.try_out(&Choice::newest(0, &status.store(0))).await;
        match self.while_unchanged(newest).await?.first() {
            Some(state) if self.production.states.contains(state) => {
                fail(RULE, format!("a restore gives its revision {}", self.model.revision(*state)))
            }
            _ => Ok(()),
        }
    }
}
