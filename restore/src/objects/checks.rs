//! Looks for what a plan leaves missing although the operator would expect it back.

use std::collections::BTreeSet;

use holdfast_kube::State;
use holdfast_kube::client::Client;
use holdfast_kube::deletions::{Holders, Period, group, is_short_lived};
use holdfast_kube::layout::Place;
use holdfast_kube::print::title;
use holdfast_kube::undelete::{Action, Options, Plan};
use holdfast_policies::outcome::{Caveat, Kind};

use super::choice::Choice;
use super::search::{Search, SearchError, When, owned};
use super::state::Draft;
use crate::read::past::Window;
use crate::read::select::Selected;

impl Search<'_> {
    /// A name means its last deletion, also if an object of that name was created since. But if the
    /// cluster has lost something of that later object, the backup lacks the last deletion, or it
    /// took only a part. The newest state then stays the choice.
    ///
    /// Also gives the newest state, if it was read or an overwrite needs it.
    pub async fn follow_reused_names(
        &self,
        choice: Choice,
        client: &Client,
        options: Options,
    ) -> Result<(Choice, Option<State>), SearchError> {
        let needs_newest = options.overwrite;
        if !choice.undone.is_empty() {
            // This plan only looks. The one that is carried out has its own caveats.
            let later = Plan::make(&choice.state, &choice.roots, client, options).await?;
            let later = later.peek();
            let has_lost = later.is_blocked()
                || later.steps.iter().any(|step| step.action.writes())
                || self.loss(&choice, later, client).await?.is_some();
            if !has_lost {
                let first = choice.undone.first();
                for gap in self.past.gaps_after(first) {
                    self.weigh(gap, first.map(|trace| trace.began));
                }
                let mut earlier = self.before(choice.undone, None, None).await?;
                earlier.was_created_again = true;
                return Ok((earlier, Some(choice.state)));
            }
        }
        Ok((choice, if needs_newest { Some(self.newest_state().await?.0) } else { None }))
    }

    async fn newest_state(&self) -> Result<(State, Selected), SearchError> {
        let (chain, newest) = (self.past.chain, self.past.newest().await?);
        let draft = Draft::read(chain, &newest, self.reader, Box::new(|key| key[0] != "events"));
        Ok((draft.await?.finish(chain, &newest, self.reader)?, newest))
    }

    /// The warning if a named object that the plan keeps, or one that it creates, has lost a part.
    pub async fn loss(
        &self,
        choice: &Choice,
        plan: &Plan<'_>,
        client: &Client,
    ) -> Result<Option<String>, SearchError> {
        // A broad selection means the objects that match, not what is in them.
        let is_named = self.selection.has_names() || self.helm_release.is_some();
        // What the present objects of those names have lost was looked for before an earlier
        // deletion was chosen.
        let is_present = matches!(self.when, When::Last) && !choice.was_created_again;
        let named = if is_named && is_present { &choice.roots[..] } else { &[] };
        let holders = Holders::new(plan, named, &choice.state);
        let mut losses = match self.when {
            When::Moment(_) => return Ok(None),
            // A namespace returns from its first deletion, without what only a later one took.
            When::Between(period) => choice.parts_in(period, plan),
            _ => Vec::new(),
        };
        if holders.places().next().is_some() {
            let window = match holders.has_existing() {
                true => self.past.newest_window(),
                false => Window { period: Period::ALWAYS, compares_states: false },
            };
            let wanted = self.related(holders.places());
            let all = self.past.search(&wanted, window, |all| holders.all_end_in(all)).await?;
            if holders.has_existing() && !holders.all_end_in(&all) {
                let beginning = self.past.beginning(0);
                self.doubt(beginning.map(|text| Caveat::new(Kind::SnapshotsOnly, text)), None);
            }
            // If nothing is gone, the plan of their own deletion shows what that took.
            let with_own = !choice.deletions.is_empty();
            losses.extend(owned(holders.losses(&group(all.traces()), with_own)));
        }
        let is_left = |action: &Action| matches!(action, Action::Keep(_) | Action::Skip(_));
        let planned = plan.steps.iter().filter(|step| !is_left(&step.action));
        let planned = BTreeSet::from_iter(planned.map(|step| &step.place));
        losses.retain(|trace| !planned.contains(&trace.place) && !plan.excludes(&trace.place));
        Ok(choice.loss(losses, client).await)
    }

    /// Refuses a series if the cluster has lost matching objects since the backup's last state.
    pub async fn check_is_newest(
        &self,
        series: &Choice,
        client: &Client,
        options: Options,
    ) -> Result<(), SearchError> {
        if !matches!(self.when, When::Last)
            || self.selection.has_names()
            || series.deletions.is_empty()
        {
            return Ok(());
        }
        let (state, newest) = self.newest_state().await?;
        let gone = series.deletions.iter().filter(|trace| !trace.is_back());
        let gone = BTreeSet::from_iter(gone.map(|trace| &trace.place));
        let is_made =
            |place: &Place| state.object(place).is_some_and(|own| own.controller().is_some());
        let mut roots = self.roots_in(&state)?;
        roots
            .retain(|root| !gone.contains(root) && !is_short_lived(&root.folder) && !is_made(root));
        let plan = Plan::make(&state, &roots, client, options).await?;
        let roots = BTreeSet::from_iter(&roots);
        let missing =
            plan.peek().steps.iter().find(|step| step.is_missing() && roots.contains(&step.place));
        let Some(missing) = missing.map(|step| title(&step.place)) else { return Ok(()) };
        let [own, before] = [self.past.mark_after(&newest), series.deletions[0].began]
            .map(|write| self.past.options_before(write).join(" "));
        Err(SearchError::Refused(format!(
            "{missing} is missing too, and the backup does not have its deletion yet. Add {own} for \
             what is missing since the backup's last state, or {before} to include the deletion \
             before that"
        )))
    }
}
