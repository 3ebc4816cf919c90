//! `holdfast kube revert`: undoes an edit of one object in the running cluster.

use super::super::contract::Output;
use super::super::point::PointArguments;
use super::cluster::ClusterArguments;
use super::undelete::commands_for_needs;
use super::{Source, SourceArguments, is_secret};
use crate::cli::consent::{self, Consent};
use crate::cli::document::Document;
use anyhow::{Context, bail, ensure};
use clap::Args;
use holdfast_kube::client::Client;
use holdfast_kube::layout::Place;
use holdfast_kube::print::{plain, title};
use holdfast_kube::resources::Resource;
use holdfast_kube::revert::{Live, Revert, Verdict};
use holdfast_kube::secrecy::Secrecy;
use holdfast_kube::selection::Selection;
use holdfast_kube::undelete::{self, Action, LostVolumes, Options, Plan};
use holdfast_kube::{Object, State};
use holdfast_policies::outcome::{Caveat, Failure, Kind, Outcome};
use holdfast_restore::objects::edits::{self, Edit};
use holdfast_restore::point::{self, Points};
use holdfast_restore::revert::newest_point;
use holdfast_restore::select::{Selected, Selector};
use holdfast_restore::text;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Arguments of `holdfast kube revert`.
#[derive(Args)]
#[command(
    after_help = "Without a moment, the object returns to the version before its last edit. \
    Changes of the status, and what controllers write on their own, are no edits.\n\
    Exit code 0: the object has that version, 1: it has not."
)]
pub(crate) struct RevertArguments {
    /// TYPE NAME or TYPE/NAME
    #[arg(required = true, num_args = 1..=2, value_name = "OBJECT")]
    object: Vec<String>,
    /// Its namespace
    #[arg(short, long, value_name = "NAME", default_value = "default")]
    namespace: String,
    /// Undo only the edits up to this revision, and refuse if the object was edited after it
    #[arg(long, value_name = "REVISION", requires = "revision")]
    through: Option<i64>,
    /// Show the values of Secrets, Helm releases, and encrypted or sensitive objects
    #[arg(long)]
    show_secrets: bool,
    /// How long to wait for the revision log to get the last edit, and how long to watch whether a
    /// controller changes the object back
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = holdfast_policies::duration::parse)]
    wait: Duration,
    /// Write the old version although the cluster lacks something that its pods use
    #[arg(long)]
    keep_going: bool,
    /// With `empty`, write it although its pods would start without the files of their volumes
    #[arg(long, value_name = "WHAT", value_parser = ["empty"])]
    lost_volumes: Option<String>,
    /// Print the diff and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    which: PointArguments,
    #[command(flatten)]
    cluster: ClusterArguments,
    #[command(flatten)]
    source: SourceArguments,
}

/// One object in a backup.
struct Subject<'a> {
    source: Source,
    resource: &'a Resource,
    place: Place,
}

/// What the operator is shown.
struct Proposal<'a> {
    revert: Revert<'a>,
    /// Whether the cluster has what that version needs.
    plan: Plan<'a>,
    /// The revision of the version that returns.
    revision: i64,
    /// The edit that is undone, unless a moment was chosen.
    edit: Option<Edit>,
    /// A revision with the present version, if the backup has that.
    saved: Option<i64>,
    /// Whether the diff hides the values.
    is_secret: bool,
}

impl Subject<'_> {
    /// A state, and the object in it as an API server would return it.
    async fn at(&self, selected: &Selected) -> anyhow::Result<(State, Option<Object>)> {
        let Source { vault, reader } = &self.source;
        let subject = (self.resource, &self.place);
        let state = edits::surroundings(vault.chain(), selected, reader, subject).await?;
        let view = state.view(&state.resource(&self.place.folder), None);
        let object = state.get(&self.place).map(|entry| view(&entry)).transpose()?;
        Ok((state, object))
    }

    async fn newest(&self) -> anyhow::Result<(State, Option<Object>)> {
        let _progress = self.source.progress();
        // Its version is compared with the cluster's, so damage that hides a later one shows.
        self.at(point::select(self.source.vault.chain(), None).await?.peek()).await
    }

    /// The state that an old version is judged by: the chosen one, or that of its revision.
    async fn needs_of(
        &self,
        old: &Object,
        (chosen, revision): (Option<Selected>, i64),
    ) -> anyhow::Result<Option<State>> {
        if undelete::used_by(old).is_empty() {
            return Ok(None);
        }
        let (Source { vault, reader }, _progress) = (&self.source, self.source.progress());
        let selected = match chosen {
            Some(selected) => selected,
            // The vault may have that version, but no longer the whole state of its revision.
            // Nothing is written from this state.
            None => match point::select(vault.chain(), Some(Selector::Revision(revision))).await {
                Ok(selected) => selected.peek().clone(),
                Err(_) => point::select(vault.chain(), None).await?.peek().clone(),
            },
        };
        Ok(Some(edits::with_needs(vault.chain(), &selected, reader, old).await?))
    }

    /// The state that the options name, unless they name none.
    async fn choose(
        &mut self,
        arguments: &RevertArguments,
        client: &Client,
        outcome: &Outcome,
    ) -> anyhow::Result<Option<Selected>> {
        let RevertArguments { which, cluster, wait, .. } = arguments;
        if which.is_default() {
            return Ok(None);
        }
        which.refuse_future(self.source.vault.chain()).await?;
        let newest = newest_point(self.source.vault.chain()).await?;
        if newest.is_some_and(|newest| which.reaches_beyond(newest)) {
            cluster.wait_for_log(&mut self.source, client, *wait).await?;
        }
        Ok(Some(outcome.take(which.select_whole(&self.source.vault).await?)))
    }

    /// The version before the last edit, if the backup has all versions since.
    async fn last_edit(
        &self,
        arguments: &RevertArguments,
        newest: &State,
        live: &Live<'_>,
        is_current: bool,
    ) -> anyhow::Result<Edit> {
        let name = title(&self.place);
        let none = format!("the backup has no version of {name}");
        ensure!(newest.get(&self.place).is_some(), Failure::NotFound.because(none));
        ensure!(
            is_current,
            Failure::Refused.because(format!(
                "the backup lacks the present version of {name}, so its last edit is not known. \
                 Run `holdfast backup` and try again. This command returns to the backup's newest \
                 state ({}), and so also takes back any revert since then: {}",
                text::time(newest.time_ms),
                arguments.command(&self.place, (newest.revision, None))
            ))
        );
        let (Source { vault, reader }, _progress) = (&self.source, self.source.progress());
        let edit = edits::last_edit((vault.chain(), reader), newest, &self.place, live.controllers);
        edit.await.with_context(|| format!("cannot revert {name}"))
    }

    /// Refuses if the object was edited after the revision `through`, unless it is as `old` again.
    async fn check_unedited(
        &self,
        (chosen, old): (&Selected, &Object),
        through: i64,
        live: &Live<'_>,
    ) -> anyhow::Result<()> {
        let (chain, name) = (self.source.vault.chain(), title(&self.place));
        let written = live.object.text("/metadata/resourceVersion").parse().unwrap_or(i64::MAX);
        let newest = newest_point(chain).await?.map_or(0, |newest| newest.revision);
        ensure!(
            through <= written.max(newest) || chosen.is_from_earlier_history(chain),
            Failure::NotFound.because(format!("--through {through} is above the newest revision"))
        );
        if written <= through && !chosen.is_from_earlier_history(chain)
            || !live.controllers.is_edit(old, &live.object)
        {
            return Ok(());
        }
        let points = Points::find(chain).await?;
        let state = match points.in_history_of(Selector::Number(chosen.number), through).await {
            Err(_) if chosen.is_from_earlier_history(chain) => {
                points.at_revision(through, None).await
            }
            state => state,
        };
        let state =
            state.with_context(|| format!("cannot tell whether {name} was edited since; to undo any edits, leave --through out"))?;
        let is_same = |then: Object| {
            then.uid() == live.object.uid() && !live.controllers.is_edit(&then, &live.object)
        };
        ensure!(
            self.at(state.peek()).await?.1.is_some_and(is_same),
            Failure::Refused.because(format!(
                "nothing was changed: {name} was edited after revision {through}. To undo those \
                 edits too, leave --through out"
            ))
        );
        Ok(())
    }

    /// Whether one of the versions that a revert compares is secret.
    async fn is_secret(&self, states: [&State; 2], edit: Option<&Edit>, outcome: &Outcome) -> bool {
        let secrecy = self.source.secrecy(true, outcome).await;
        let is_hidden = |state| is_secret(secrecy.as_ref(), state, &self.place).unwrap_or(true);
        let was_hidden = |(secrecy, edit): (&Secrecy, &Edit)| {
            secrecy.of(&edit.stored.key, &edit.stored.value, Some(&edit.before.json)).is_some()
        };
        states.into_iter().any(is_hidden) || secrecy.as_ref().zip(edit).is_some_and(was_hidden)
    }

    /// The newest state, and its version of the object. Waits for a log that is written.
    async fn catch_up(
        &mut self,
        live: &Object,
        wait: Duration,
    ) -> anyhow::Result<(State, Option<Object>)> {
        let began = Instant::now();
        loop {
            let (state, stored) = self.newest().await?;
            let is_current = stored.as_ref().is_some_and(|stored| edits::is_current(stored, live));
            let is_logged =
                self.source.has_log() && self.source.age_warning(state.time_ms).is_none();
            if is_current || !is_logged || began.elapsed() >= wait {
                return Ok((state, stored));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            self.source.vault.refresh().await?;
        }
    }
}

impl RevertArguments {
    fn options(&self) -> Options {
        Options {
            keep_going: self.keep_going,
            lost_volumes: self.lost_volumes.as_ref().map(|_| LostVolumes::Empty),
            ..Options::default()
        }
    }

    /// This command, for the edits after one revision and through another.
    fn command(&self, place: &Place, revisions: (i64, Option<i64>)) -> String {
        edits::command(place, revisions, &[self.cluster.flags(), self.source.flags()].concat())
    }
}

pub(super) async fn run(
    arguments: &RevertArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    let selection = Selection::parse(&arguments.object, Some(arguments.namespace.clone()))?;
    let client = arguments.cluster.client()?;
    let source = arguments.source.open(&arguments.which, outcome).await?;
    consent::show(outcome);
    let (resource, place) = one_object(&source, &selection).await?;
    let (name, mut subject) = (title(&place), Subject { source, resource: &resource, place });

    let chosen = subject.choose(arguments, &client, outcome).await?;
    let (state, stored) = match &chosen {
        Some(selected) => subject.at(selected).await?,
        None => subject.newest().await?,
    };
    let roots = std::slice::from_ref(&subject.place);
    let destination = arguments.cluster.destination(&client, &state, roots).await?;
    let absent = format!(
        "the backup has no {name} at revision {}; `holdfast kube log` tells when it existed",
        state.revision
    );
    ensure!(stored.is_some() || chosen.is_none(), Failure::NotFound.because(absent));
    let (failed, version) =
        (|| format!("cannot revert {name}"), stored.as_ref().map(Object::api_version));
    let live =
        Live::read(&client, &resource, &subject.place, version).await.with_context(failed)?;
    let (newest, last) = subject.catch_up(&live.object, arguments.wait).await?;
    let is_current = last.as_ref().is_some_and(|last| edits::is_current(last, &live.object));
    let is_saved =
        is_current || last.is_some_and(|last| !live.controllers.is_edit(&last, &live.object));
    let (old, revision, edit) = if let Some((selected, stored)) = chosen.as_ref().zip(stored) {
        if let Some(through) = arguments.through {
            subject.check_unedited((selected, &stored), through, &live).await?;
        }
        (stored, state.revision, None)
    } else {
        let edit = subject.last_edit(arguments, &newest, &live, is_current).await?;
        if edit.is_revert() {
            return Ok(already_reverted(arguments, &subject.place, &edit, &client));
        }
        (edit.before.clone(), edit.revision - 1, Some(edit))
    };
    ensure!(
        old.api_version() == live.object.api_version(),
        "{}: it was stored in another API version; choose the moment with --revision {revision}",
        failed()
    );
    let reason = edit.as_ref().map_or_else(|| text::time(state.time_ms), describe);
    outln!("From revision {revision} ({reason}).\nInto {destination}.");
    let needs = subject.needs_of(&old, (chosen, revision)).await?;
    let revert = live.plan(old).await.with_context(failed)?;
    let judged =
        revert.judge(needs.as_ref().unwrap_or(&state), &subject.place, arguments.options());
    let earlier = outcome.caveats().len();
    let plan = outcome.take(judged.await.with_context(failed)?);
    let is_secret = !arguments.show_secrets
        && subject.is_secret([&state, &newest], edit.as_ref(), outcome).await;
    let saved = is_saved.then_some(newest.revision);
    let proposal = Proposal { revert, plan, revision, edit, saved, is_secret };
    proposal.weigh(outcome);
    let caveats = outcome.caveats();
    let warnings = Vec::from_iter(caveats.iter().skip(earlier).map(Caveat::text));
    let mut fields = json!({"server": client.config().server(), "warnings": warnings});
    let done = carry_out(arguments, (&subject.place, proposal), &mut fields, outcome).await;
    Ok(Document::object(fields).failed_with(done.err()))
}

async fn one_object(
    source: &Source,
    selection: &Selection,
) -> anyhow::Result<(Arc<Resource>, Place)> {
    let targets = source.targets(selection).await?;
    let target = targets.first().filter(|_| targets.len() == 1);
    let named = target.and_then(|target| Some((target.resource.clone(), target.place()?)));
    named.context("name one object, as TYPE/NAME")
}

/// The answer to a repeated command. It must not take the first one back.
fn already_reverted(
    arguments: &RevertArguments,
    place: &Place,
    edit: &Edit,
    client: &Client,
) -> Document {
    let undo = arguments.command(place, (edit.revision - 1, Some(edit.revision)));
    outln!("The last edit of {} was a revert, so nothing was changed.", title(place));
    outln!("To take that revert back: {undo}");
    Document::object(json!({"server": client.config().server(), "warnings": [], "diff": "",
        "revision": edit.revision, "undo": undo, "status": "unchanged"}))
}

fn describe(Edit { time_ms, managers, .. }: &Edit) -> String {
    let time = time_ms.map(|time_ms| format!(" at {}", text::time(time_ms))).unwrap_or_default();
    let by = if managers.is_empty() { "" } else { " by " };
    format!("before the edit{by}{}{time}", plain(&managers.join(", ")))
}

impl Proposal<'_> {
    fn weigh(&self, outcome: &Outcome) {
        let writes = self.revert.writes();
        // If they are all that differs, nothing of the old version returns.
        let kept = if writes { Kind::LeftToOwner } else { Kind::NotAllBack };
        for (field, controller) in self.revert.left_to_controllers() {
            outcome
                .add(kept, format!("{field} keeps its present value, since {controller} sets it"));
        }
        for note in self.plan.steps.iter().flat_map(|step| &step.notes) {
            outcome.add(Kind::AsRequested, note);
        }
        let overridden = self.revert.overridden().join(", ");
        if !overridden.is_empty() {
            let text = format!("a default or an admission webhook overrides {overridden}");
            outcome.add(Kind::NotAllBack, text);
        }
        if self.revert.allocates_address() {
            outcome.add(Kind::LeftToOwner, "it gets a new cluster IP, which is not the one shown");
        }
        if self.edit.is_some() && writes && self.revert.is_of_metadata() {
            outcome.add(
                Kind::AsRequested,
                "the last edit changed only labels or annotations; `holdfast kube log --no-status` \
                 lists earlier ones",
            );
        }
        if self.saved.is_none() && writes {
            outcome.add(
                Kind::ContentUnsaved,
                "the backup lacks the present version, which this would replace. Run `holdfast \
                 backup`, and then this command again",
            );
        }
    }
}

/// Refuses a version whose pods lack something. The disks at risk are saved first.
async fn check_needs(
    arguments: &RevertArguments,
    name: &str,
    plan: &Plan<'_>,
    outcome: &Outcome,
) -> anyhow::Result<()> {
    for (place, reason) in plan.risks() {
        outln!("RETAIN {}: {reason}", title(place));
    }
    if plan.risks().next().is_some() && !arguments.dry_run {
        let permit =
            consent::permit(outcome, Consent::unless(arguments.yes, "Set the policy Retain?"))?;
        let report = plan.retain(&permit, &|line| errln!("{}", plain(line))).await;
        outln!("{report}");
        ensure!(report.is_whole(), "cannot revert {name}: a disk is still at risk");
    }
    if let Some(Action::Blocked(reason)) = plan.steps.first().map(|step| &step.action) {
        let flags = [arguments.source.flags(), arguments.cluster.flags()].concat();
        let commands =
            commands_for_needs(plan, &flags).into_iter().map(|line| format!("\n  {line}"));
        let text =
            format!("cannot revert {name}: {}{}", plain(reason), String::from_iter(commands));
        bail!(Failure::Refused.because(text));
    }
    Ok(())
}

/// Shows the plan, asks, writes and watches. Adds what it has done to the JSON `fields`.
async fn carry_out(
    arguments: &RevertArguments,
    (place, proposal): (&Place, Proposal<'_>),
    fields: &mut Value,
    outcome: &Outcome,
) -> anyhow::Result<()> {
    let Proposal { revert, plan, revision, saved, is_secret, .. } = proposal;
    let name = &title(place);
    let diff = if revert.writes() { revert.diff(is_secret) } else { String::new() };
    if !diff.is_empty() {
        outln!("--- {name} now\n+++ {name} @{revision}\n{}", diff.trim_end());
    }
    (fields["revision"], fields["diff"], fields["undo"]) =
        (json!(revision), json!(diff), Value::Null);
    check_needs(arguments, name, &plan, outcome).await?;
    if !revert.writes() {
        fields["status"] = "unchanged".into();
        match outcome.falls_short() {
            true => outln!("Nothing was changed."),
            false => outln!("It has that content already, so nothing was changed."),
        }
        return Ok(());
    }
    let permit =
        consent::permit(outcome, Consent::unless(arguments.yes || arguments.dry_run, "Go on?"))?;
    if arguments.dry_run {
        fields["status"] = "planned".into();
        return Ok(());
    }
    if let Err(reason) = plan.check_needs_again().await {
        bail!(Failure::Refused.because(format!("cannot revert {name}: {}", plain(&reason))));
    }
    let is_whole = revert.overridden().is_empty();
    let mut applied =
        revert.write(&permit).await.with_context(|| format!("cannot revert {name}"))?;
    errln!("Written. Watching whether it stays.");
    let verdict = applied.watch(arguments.wait).await;
    let released = match verdict {
        Ok(Verdict::Reverted) => applied.release().await,
        _ => Ok(()),
    };
    if let Some(saved) = saved {
        let undo = arguments.command(place, (saved, applied.revision()));
        outln!("To take it back: {undo}");
        fields["undo"] = undo.into();
    }
    match verdict.with_context(|| format!("{name} was written, but cannot be read again"))? {
        Verdict::Reverted => {
            if let Err(error) = released {
                outcome
                    .add(Kind::NotAllBack, format!("its old field managers are not back: {error}"));
            }
            let except = if is_whole { "" } else { ", except for what the cluster overrides" };
            outln!("Reverted {name}{except}.");
            fields["status"] = "reverted".into();
        }
        Verdict::Lost(reason) => {
            let text = format!("{name} was written, but {reason}");
            outln!(
                "FAILED: {text}.\nCorrect the value at its source, or stop that controller first."
            );
            outcome.extend_shown([Caveat::new(Kind::NotAllBack, text)]);
            (fields["status"], fields["reason"]) = ("changed".into(), reason.into());
        }
    }
    Ok(())
}
