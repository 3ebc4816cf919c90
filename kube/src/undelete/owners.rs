//! Gives the objects that a plan has created their owners, by the new UIDs. This comes last, since
//! the garbage collector deletes an object whose owner does not exist.

use std::collections::BTreeMap;

use futures::StreamExt;
use serde_json::json;

use super::AT_ONCE;
use super::cluster::{collection, get, member};
use super::execute::{Progress, Setback, repeated};
use super::plan::{Action, Plan, Step};
use crate::client::Method;

impl Plan<'_> {
    /// The new UID for each old one; `None` for an object that is not back.
    pub(super) fn new_uids(&self, progress: &[Progress]) -> BTreeMap<String, Option<String>> {
        let pairs =
            self.steps.iter().zip(progress).filter(|it| !matches!(it.0.action, Action::Skip(_)));
        pairs.map(|(step, progress)| (step.old_uid.clone(), progress.uid.clone())).collect()
    }

    pub(super) async fn set_owners(&self, progress: &mut [Progress]) {
        let uids = self.new_uids(progress);
        let ours = self.steps.iter().zip(progress).filter(|it| it.1.is_ours && it.1.uid.is_some());
        let each = ours.filter(|it| it.0.action != Action::Overwrite && !it.0.is_adopted).map(
            async |(step, progress)| match repeated(async || self.link(step, &uids).await).await {
                Ok(notes) => progress.notes.extend(notes),
                Err(setback) => progress.setback = Some(setback),
            },
        );
        futures::stream::iter(each).buffer_unordered(AT_ONCE).collect::<()>().await;
    }

    /// Adds the owners that exist, and names those that do not.
    async fn link(
        &self,
        step: &Step,
        uids: &BTreeMap<String, Option<String>>,
    ) -> Result<Vec<String>, Setback> {
        let (old, mut notes, mut found) = (self.context.old(step)?, Vec::new(), Vec::new());
        for reference in old.owners() {
            let text = |name: &str| reference[name].as_str().unwrap_or_default();
            let owner = format!("its owner {} {}", text("kind"), text("name"));
            let wanted = uids.get(text("uid")).cloned().unwrap_or(Some(text("uid").to_owned()));
            let Some(wanted) = wanted else {
                if self.context.options.keep_going {
                    notes.push(format!("{owner} is not back"));
                    continue;
                }
                return Err(format!("it exists, but {owner} is not back").into());
            };
            let mut live = None;
            if let Some(resource) =
                self.context.state.resources.of_kind(text("apiVersion"), text("kind"))
            {
                let namespace = if resource.is_namespaced { old.namespace() } else { "" };
                live = get(
                    self.client,
                    &member(&collection(resource, text("apiVersion"), namespace), text("name")),
                )
                .await?;
            }
            match live.filter(|it| it.uid() == wanted && !it.is_terminating()) {
                Some(_) => found.push((reference.clone(), wanted)),
                None => notes.push(format!("{owner} is gone, so it has none")),
            }
        }
        if found.is_empty() {
            return Ok(notes);
        }
        let live =
            get(self.client, &step.path()).await?.ok_or("it was deleted again".to_owned())?;
        // A controller may have adopted it meanwhile.
        let mut owners = live.owners().to_vec();
        for (mut reference, uid) in found {
            let is_rival = reference["controller"] == true && live.controller().is_some();
            reference["uid"] = uid.into();
            if !is_rival && owners.iter().all(|it| it["uid"] != reference["uid"]) {
                owners.push(reference);
            }
        }
        if owners != live.owners() {
            let metadata = json!({"resourceVersion": live.text("/metadata/resourceVersion"), "ownerReferences": owners});
            self.write(Method::PATCH, &step.path(), &json!({"metadata": metadata})).await?;
        }
        Ok(notes)
    }
}
