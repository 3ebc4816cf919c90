//! Reads everything again. That the API server took an object proves little: controllers may delete
//! it a moment later, and its pods may never start.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until};

use super::AT_ONCE;
use super::cluster::get;
use super::execute::{Progress, Setback, repeated};
use super::plan::{Action, Plan, Step};
use super::report::Outcome;
use super::rules::{self, PLACEHOLDER};
use crate::client::Method;
use crate::print::title;

/// The time that controllers get to object.
const PAUSE: Duration = Duration::from_secs(10);

impl Plan<'_> {
    pub(super) async fn verify(
        &self,
        progress: &mut [Progress],
        tell: &dyn Fn(&str),
    ) -> Vec<Outcome> {
        let began = Instant::now();
        if progress.iter().any(|it| it.is_ours) {
            tell("Reading everything again after a pause.");
            let mut unready = Vec::from_iter(0..self.steps.len());
            let mut has_told = false;
            while !unready.is_empty() && began.elapsed() < self.options.wait {
                sleep(Duration::from_secs(1)).await;
                let outcomes = self.check_all(&unready, progress).await;
                let pairs = unready.into_iter().zip(outcomes);
                unready = pairs
                    .filter(|it| matches!(it.1, Outcome::NotReady(_)))
                    .map(|it| it.0)
                    .collect();
                if let Some(first) =
                    unready.first().filter(|_| !has_told && began.elapsed() > PAUSE)
                {
                    tell(&format!("Waiting until {} is ready.", title(&self.steps[*first].place)));
                    has_told = true;
                }
            }
            sleep_until(began + PAUSE.min(self.options.wait.max(Duration::from_secs(2)))).await;
        }
        let mut outcomes = self.check_all(&Vec::from_iter(0..self.steps.len()), progress).await;
        let uids = self.new_uids(progress);
        for of_roots in [false, true] {
            if of_roots
                && !self.options.keep_going
                && outcomes.iter().any(|it| matches!(it, Outcome::Failed(_)))
            {
                break;
            }
            let all = self.steps.iter().zip(&mut outcomes).zip(&*progress);
            let ours = all.filter_map(|(it, progress)| progress.is_ours.then_some(it));
            let due = ours.filter(|(step, outcome)| {
                step.is_root == of_roots
                    && matches!(outcome, Outcome::Restored(_) | Outcome::NotReady(_))
            });
            let each = due.map(async |(step, outcome)| {
                if let Err(setback) = repeated(async || self.release(step, &uids).await).await {
                    *outcome = Outcome::Failed(format!(
                        "it exists, but lacks its field managers: {}",
                        setback.reason()
                    ));
                }
            });
            futures::stream::iter(each).buffer_unordered(AT_ONCE).collect::<()>().await;
        }
        outcomes
    }

    async fn check_all(&self, places: &[usize], progress: &[Progress]) -> Vec<Outcome> {
        let checks = places.iter().map(async |at| {
            let checked =
                repeated(async || self.check(&self.steps[*at], &progress[*at]).await).await;
            checked.unwrap_or_else(|it| {
                Outcome::Failed(format!("it cannot be read again: {}", it.reason()))
            })
        });
        futures::stream::iter(checks).buffered(AT_ONCE).collect().await
    }

    async fn check(&self, step: &Step, progress: &Progress) -> Result<Outcome, Setback> {
        match (&step.action, &progress.setback) {
            (Action::Skip(reason), _) => return Ok(Outcome::Skipped(reason)),
            (_, Some(setback)) => return Ok(Outcome::Failed(setback.reason().to_owned())),
            _ => {}
        }
        let live = get(self.client, &step.path()).await?;
        let live =
            live.filter(|it| Some(it.uid()) == progress.uid.as_deref() && !it.is_terminating());
        Ok(match live {
            None if progress.is_ours => Outcome::Failed("it was deleted again".to_owned()),
            None => Outcome::Failed("it was deleted meanwhile; run the command again".to_owned()),
            Some(live) if !progress.is_ours => self
                .old(step)
                .ok()
                .and_then(|old| self.shortfall(&old, &live))
                .or_else(|| step.earlier_volume.clone())
                .map_or_else(|| Outcome::Kept(progress.differences.clone()), Outcome::NotReady),
            Some(live) => {
                let old = self.old(step)?;
                rules::unready(&old, &live).map_or_else(
                    || Outcome::Restored(self.differences(step, &old, &live)),
                    Outcome::NotReady,
                )
            }
        })
    }

    /// Gives the fields back to their old managers. Otherwise their next server-side apply would
    /// conflict with ours.
    async fn release(
        &self,
        step: &Step,
        uids: &BTreeMap<String, Option<String>>,
    ) -> Result<(), Setback> {
        let old = self.old(step)?;
        let mut managers = old.list("/metadata/managedFields").to_vec();
        managers.retain(|it| it["manager"] != super::MANAGER && it["manager"] != super::OVERWRITER);
        let mut text = Value::from(managers).to_string();
        for uid in old.owners().iter().filter_map(|it| it["uid"].as_str()) {
            if let Some(Some(new)) = uids.get(uid) {
                text = text.replace(uid, new);
            }
        }
        // An empty list would change nothing; one empty entry clears it.
        let managers = serde_json::from_str::<Value>(&text)
            .ok()
            .filter(|_| text != "[]")
            .unwrap_or(json!([{}]));
        let patch =
            json!({"metadata": {"managedFields": managers, "annotations": {PLACEHOLDER: null}}});

        // Under another manager, since an empty map of annotations would count as its field.
        let path = step.path() + "?fieldManager=holdfast";
        self.client.call(Method::PATCH, &path, Some(&patch)).await?;
        Ok(())
    }
}
