//! The second check: what `status`, `vault check` and a drill call ok is true.

use crate::causes::Cause;
use crate::cluster::Cluster;
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::reads::Way;
use crate::restores::{Choice, Kind, NEVER_HAD, NO_WRITE, Point};
use crate::status::Status;
use crate::step::below;
use crate::verdict::Owed;
use holdfast_tests::objects::Random;
use holdfast_tests::recorder;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The agents work while a check runs. It is repeated this often if the stores change meanwhile.
const ATTEMPTS: usize = 5;

impl Life {
    /// Asks for some state of some store, and compares `vault check` with what was lost.
    pub(crate) async fn check_promises(&self, mut random: Random) -> Checked {
        let store = usize::from(random.below(4) == 0).min(self.site.stores.len() - 1);
        let (kind, number) = (Kind::any(below(&mut random, 7)), below(&mut random, 1 << 20));
        let way = Way::any(below(&mut random, 6));
        self.while_unchanged(async |status| {
            status.problems.iter().try_for_each(|problem| self.true_cause(problem).map(drop))?;
            if !status.is_ok && status.problems.is_empty() {
                return fail(
                    "`status` does not exit with 0, but names no problem",
                    format!("{status:?}"),
                );
            }
            if status.is_ok && status.store(0).revision.is_none() {
                return fail("status is ok, but names nothing to restore", format!("{status:?}"));
            }
            self.ask(way, &self.choose(status, store, kind, number).await?).await?;
            self.check_vault(store).await
        })
        .await
    }

    /// Runs a check. Its failure counts unless the stores changed after `status` was asked.
    pub(crate) async fn while_unchanged<T>(
        &self,
        check: impl AsyncFn(&Status) -> Checked<T>,
    ) -> Checked<T> {
        for _ in 1..ATTEMPTS {
            let before = self.status().await;
            match check(&before).await {
                Err(failure) if [NEVER_HAD, NO_WRITE].contains(&&*failure.rule) => {
                    return Err(failure);
                }
                Err(failure) if self.status().await != before => {
                    self.site.note(&format!("  the stores changed meanwhile: {}", failure.rule));
                }
                result => return result,
            }
        }
        check(&self.status().await).await
    }

    /// Whether a pack in the same store has taken the place of a log object.
    async fn is_packed(&self, store: &Path, object: &Path) -> bool {
        let vault = recorder::open(store, self.site.path("keys.yaml").as_ref()).await;
        let name = object.strip_prefix(store).expect("it is in this store").to_string_lossy();
        let place = vault.access().names().parse_log(&name).expect("it is a log object");
        vault.chain().packs().of(place).is_some_and(|pack| {
            store.join(&pack.name).metadata().is_ok_and(|file| file.len() == pack.object.size_bytes)
        })
    }

    /// If `vault check` passes, no needed object is lost. If it fails, one was.
    pub(crate) async fn check_vault(&self, store: usize) -> Checked {
        let from = &self.site.stores[store];
        let folder = self.site.folder_of(store).expect("the store exists");
        let output = self.holdfast(&["vault", "check", "--from", from]).await;
        self.check_owed(&output, Owed::unless(self.has(Cause::Loss)))?;
        if !self.has(Cause::Loss) || !output.succeeded {
            return Ok(());
        }
        let is_lost = |path: &&PathBuf| {
            path.starts_with(&folder) && std::fs::metadata(path).map_or(0, |facts| facts.len()) == 0
        };
        for hole in self.holes.iter().filter(is_lost) {
            if self.is_packed(&folder, hole).await {
                continue;
            }
            self.check_success(&output, "the log has a hole", &hole.display().to_string())?;
        }
        for (number, revision) in self.snapshots(store).await? {
            let point = Point::Snapshot { number, revision };
            if self.export(&Choice { store, point, is_promised: false }).await?.is_none() {
                self.check_success(&output, "a snapshot is broken", &format!("number {number}"))?;
            }
        }
        Ok(())
    }

    /// A drill passes on what is promised, and then the same restore gives the drilled revision.
    pub(crate) async fn drill(&mut self, number: usize, is_outside: bool) -> Checked {
        let store = (number % 2).min(self.site.stores.len() - 1);
        let drill = async |status: &Status| {
            let choice = self.choose(status, store, Kind::any(number / 2), number).await?;
            let flags = choice.flags(self);
            let mut args = vec!["drill", "-o", "json"];
            args.extend(flags.iter().map(String::as_str));
            let output = match is_outside {
                true => self.site.run_outside(&args).await,
                false => self.holdfast(&args).await,
            };
            self.site.note(&format!("  {}: passed: {}", args.join(" "), output.succeeded));
            if !output.succeeded {
                // A daemon may have repaired the damage already.
                let is_lasting = flags.is_empty() && !self.clusters().any(Cluster::has_agent);
                if is_lasting && self.status().await.is_ok {
                    return fail("status is ok after a failed drill", output.text);
                }
                // It also fails if a restore works but gives less than the vault should hold.
                let has_cause =
                    self.owed(&choice) != Owed::Success || self.has_any(&[Cause::Loss, Cause::Gap]);
                return self.check_owed(&output, Owed::unless(has_cause)).map(|()| false);
            }
            let report: Value = serde_json::from_str(&output.out).expect("a drill prints JSON");
            let choice = Choice { is_promised: true, ..choice };
            let mut states = self.try_out(&choice).await?;
            states.retain(|state| report["revision"] == self.model.revision(*state));
            if states.is_empty() {
                return fail("a drill proves another state than the restore gives", output.text);
            }
            self.judge(&choice, &output, &states, None).map(|()| true)
        };
        if !self.while_unchanged(drill).await? {
            self.causes.insert(Cause::FailedDrill);
        }
        Ok(())
    }
}
