//! Reads everything again. That the API server took an object proves little: controllers may delete
//! it a moment later, and its pods may never start.
//!
//! The last reading comes no sooner than ten seconds after the writes, or `--wait` if that is
//! shorter. Later changes go unnoticed.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use super::cluster::get;
use super::execute::{Progress, Setback, repeated};
use super::overwrite::{replaced_values, set_managers};
use super::plan::{Action, Plan, Step};
use super::present::Present;
use super::report::Verdict;
use super::storage::volume_of;
use super::{AT_ONCE, MANAGER, OVERWRITER, fields, rules, versions};
use crate::Object;
use crate::print::title;

/// The time that controllers get to object.
pub(crate) const PAUSE: Duration = Duration::from_secs(10);

impl Plan<'_> {
    pub(super) async fn verify(
        &self,
        progress: &mut [Progress],
        tell: &dyn Fn(&str),
    ) -> Vec<Verdict> {
        let began = Instant::now();
        if progress.iter().any(|it| it.is_ours) {
            tell("Reading everything again after a pause.");
            let mut unready = Vec::from_iter(0..self.steps.len());
            let mut has_told = false;
            while !unready.is_empty() && began.elapsed() < self.context.options.wait {
                sleep(Duration::from_secs(1)).await;
                let verdicts = self.check_all(&unready, progress).await;
                let pairs = unready.into_iter().zip(verdicts);
                unready = pairs
                    .filter(|it| matches!(it.1, Verdict::NotReady(_)))
                    .map(|it| it.0)
                    .collect();
                if let Some(first) =
                    unready.first().filter(|_| !has_told && began.elapsed() > PAUSE)
                {
                    tell(&format!("Waiting until {} is ready.", title(&self.steps[*first].place)));
                    has_told = true;
                }
            }
            sleep_until(began + PAUSE.min(self.context.options.wait.max(Duration::from_secs(2))))
                .await;
        }
        let mut verdicts = self.check_all(&Vec::from_iter(0..self.steps.len()), progress).await;
        let uids = self.new_uids(progress);
        for of_roots in [false, true] {
            if of_roots
                && !self.context.options.keep_going
                && verdicts.iter().any(|it| matches!(it, Verdict::Failed(_)))
            {
                break;
            }
            let all = self.steps.iter().zip(&mut verdicts).zip(&*progress);
            let ours = all.filter_map(|(it, progress)| progress.is_ours.then_some(it));
            let due = ours.filter(|(step, verdict)| {
                step.is_root() == of_roots
                    && matches!(
                        verdict,
                        Verdict::Restored(_) | Verdict::NotReady(_) | Verdict::Changed(_)
                    )
            });
            let each = due.map(async |(step, verdict)| {
                let is_changed = matches!(verdict, Verdict::Changed(_));
                let released = repeated(async || self.release(step, &uids, is_changed).await).await;
                if let Err(setback) = released {
                    *verdict = Verdict::Failed(format!(
                        "it exists, but lacks its field managers: {}",
                        setback.reason()
                    ));
                }
            });
            futures::stream::iter(each).buffer_unordered(AT_ONCE).collect::<()>().await;
        }
        verdicts
    }

    async fn check_all(&self, places: &[usize], progress: &[Progress]) -> Vec<Verdict> {
        let checks = places.iter().map(async |at| {
            let checked =
                repeated(async || self.check(&self.steps[*at], &progress[*at]).await).await;
            checked.unwrap_or_else(|it| {
                Verdict::Failed(format!("it cannot be read again: {}", it.reason()))
            })
        });
        futures::stream::iter(checks).buffered(AT_ONCE).collect().await
    }

    async fn check(&self, step: &Step, progress: &Progress) -> Result<Verdict, Setback> {
        match (&step.action, &progress.setback) {
            (Action::Skip(reason), _) => return Ok(Verdict::Skipped(reason)),
            (_, Some(setback)) => return Ok(Verdict::Failed(setback.reason().to_owned())),
            _ => {}
        }
        let live = get(self.client, &step.path()).await?;
        let live =
            live.filter(|it| Some(it.uid()) == progress.uid.as_deref() && !it.is_terminating());
        Ok(match live {
            None if step.is_adopted => Verdict::Skipped("its controller has replaced it"),
            None if progress.is_ours => Verdict::Failed("it was deleted again".to_owned()),
            None => Verdict::Failed("it was deleted meanwhile; run the command again".to_owned()),
            Some(live) if !progress.is_ours => self
                .shortfall(step, &live)
                .map_or_else(|| Verdict::Kept(progress.differences.clone()), Verdict::NotReady),
            Some(live) => self.judge(step, progress, &self.context.old(step)?, &live),
        })
    }

    /// Why an object that is kept does not stand for the old one. Someone may have created it after
    /// the plan was made.
    fn shortfall(&self, step: &Step, live: &Object) -> Option<String> {
        let old = self.context.old(step).ok();
        let present = Present::of(&self.context, &step.place, old.as_ref(), live);
        if step.kept().is_some_and(|seen| seen.uid == present.uid) {
            return step.shortfall.clone().or(present.unready);
        }
        let volume =
            old.as_ref().and_then(volume_of).filter(|_| !self.context.accepts_empty_volumes());
        let other_claim = volume.filter(|volume| present.volume.as_ref() != Some(volume));
        let other_claim =
            other_claim.map(|volume| format!("it is another PVC, without {}", title(&volume)));
        other_claim.or_else(|| self.context.replacement(step, &present)).or(present.unready)
    }

    /// What became of an object that this run or an earlier one has written.
    fn judge(&self, step: &Step, progress: &Progress, old: &Object, live: &Object) -> Verdict {
        let change = match &progress.written {
            Some(written) => written.reversal(live),
            None => replaced_values(old, live),
        };
        if let Some(change) = change {
            return Verdict::Changed(change);
        }
        rules::unready(old, live).or_else(|| versions::unfinished_rollout(old, live)).map_or_else(
            || Verdict::Restored(fields::differences(&self.context.served(&step.place, old), live)),
            Verdict::NotReady,
        )
    }

    /// Gives the fields back to their old managers. Otherwise their next server-side apply would
    /// conflict with ours. An object that someone has changed since keeps its present managers.
    async fn release(
        &self,
        step: &Step,
        uids: &BTreeMap<String, Option<String>>,
        is_changed: bool,
    ) -> Result<(), Setback> {
        let old = self.context.old(step)?;
        let live = if is_changed { get(self.client, &step.path()).await? } else { None };
        let mut managers = live.as_ref().unwrap_or(&old).list("/metadata/managedFields").to_vec();
        managers.retain(|it| it["manager"] != MANAGER && it["manager"] != OVERWRITER);
        let mut text = Value::from(managers).to_string();
        for uid in old.owners().iter().filter_map(|it| it["uid"].as_str()) {
            if let Some(Some(new)) = uids.get(uid) {
                text = text.replace(uid, new);
            }
        }
        let managers = serde_json::from_str(&text).unwrap_or_default();
        match set_managers(self.client, &step.path(), managers, None).await {
            Err(error) if error.code != 404 || !step.is_adopted => Err(error.into()),
            _ => Ok(()),
        }
    }
}
