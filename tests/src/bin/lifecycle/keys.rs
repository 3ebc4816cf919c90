//! The fourth check: a backup that succeeded opens with the present key file alone. Also the steps
//! that change the key file.

use crate::causes::{self, Cause};
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::site::FOREIGN_KEY;
use crate::verdict::Owed;
use std::time::{Duration, Instant};

/// How often the operator asks whether the replica still needs an old key.
const KEY_QUESTIONS: usize = 10;
const PAUSE: Duration = Duration::from_millis(200);

impl Life {
    /// Reads the newest snapshot as a machine that has only the address and the key file.
    pub(crate) async fn check_opens(&self) -> Checked {
        const RULE: &str = "a backup succeeds, but does not open with the key file";
        let catalogue = self.catalogue().await.or_else(|text| fail(RULE, text))?;
        let Some(newest) = catalogue.keys().last() else { return fail(RULE, "no snapshot") };
        let output = self.site.run_outside(&["ls", &format!("--snapshot={newest}")]).await;
        // A backup from the log does not read the older segments, so it can miss their loss.
        let lacks_segment = self.has(Cause::Loss) && output.error().contains("/seg/");
        // A daemon may have taken the next snapshot, and pruned this one.
        if output.succeeded || lacks_segment || !self.still_lists(*newest).await {
            return Ok(());
        }
        if output.has_result() {
            return self.check_owed(&output, Owed::unless(self.has(Cause::Diverged)));
        }
        fail(RULE, output.text)
    }

    async fn still_lists(&self, snapshot: i64) -> bool {
        self.catalogue().await.ok().is_none_or(|listed| listed.contains_key(&snapshot))
    }

    /// Rotates the key with `vault rewrap`.
    pub(crate) async fn rotate(&mut self, restarts: bool) -> Checked {
        self.keys.insert(0, self.keys[0] + 1);
        self.install_keys(restarts).await;
        self.succeed(&["vault", "rewrap"]).await?;
        for _ in 0..if self.production.has_agent() { KEY_QUESTIONS } else { 1 } {
            let keys = self.holdfast(&["vault", "keys"]).await;
            self.check_owed(&keys, Owed::unless(self.has_any(&[Cause::Loss, Cause::Promotion])))?;
            if keys.succeeded && !keys.out.contains("still needed") {
                self.remove_old_keys(false).await;
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Kubernetes' steps: add the new key below, move it first, write the data again, and remove
    /// the old key. The operator heeds `status`, but knows nothing of `vault rewrap`.
    pub(crate) async fn rotate_as_kubernetes(&mut self, number: usize) -> Checked {
        let restarts = number / 2 % 2 == 1;
        self.keys.push(self.keys[0] + 1);
        self.install_keys(restarts).await;
        self.keys.rotate_right(1);
        self.install_keys(restarts).await;
        self.production.write(&mut self.model, 1).await;
        let end = Instant::now() + self.deadline;
        loop {
            self.back_up(number % 2).await?;
            self.await_backups().await?;
            let Some(objection) = self.objection_to_removal().await else { break };
            self.site.note(&format!("  an old key stays: {objection}"));
            // A vault with a missing commit cannot be rewrapped.
            if self.has(Cause::Loss) {
                return Ok(());
            }
            if Instant::now() >= end {
                return fail("backups do not end the need for an old key", objection);
            }
            // Only a node that names the replica must be able to reach it.
            self.back_up(0).await?;
        }
        self.remove_old_keys(restarts).await;
        self.check_opens().await?;
        self.production.write(&mut self.model, 1).await;
        self.back_up(number % 2).await
    }

    async fn objection_to_removal(&self) -> Option<String> {
        let names_keys =
            |text: &String| causes::named_in(text).any(|cause| cause == Cause::Rotation);
        if let Some(problem) = self.status().await.problems.into_iter().find(names_keys) {
            return Some(problem);
        }
        let keys = self.holdfast(&["vault", "keys"]).await;
        keys.out.contains("still needed by a replica").then_some(keys.text)
    }

    /// Overwrites the key file by mistake, and puts it back after a backup.
    pub(crate) async fn overwrite_keys(&mut self, node: usize) -> Checked {
        self.end_rehearsal();
        self.causes.insert(Cause::ForeignKeys);
        self.is_logging = false;
        self.site.write_keys(&[FOREIGN_KEY]);
        self.production.write(&mut self.model, 1).await;
        self.try_backup(node).await?;
        if self.catalogue().await.is_ok() {
            return fail("a key file that never opened the vault gets its data keys", "");
        }
        self.site.write_keys(&self.keys);
        self.back_up(node).await
    }

    async fn remove_old_keys(&mut self, restarts: bool) {
        self.site.note("  the old keys are not needed, and are removed");
        self.keys.truncate(1);
        self.install_keys(restarts).await;
    }

    async fn install_keys(&mut self, restarts: bool) {
        self.causes.insert(Cause::Rotation);
        self.site.write_keys(&self.keys);
        if restarts {
            let ran = self.production.stop_agents().await;
            self.start_agents(&ran).await;
            self.is_logging = false;
        }
    }
}
