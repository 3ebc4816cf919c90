//! `holdfast kube revert`: undoes an edit of one object in the running cluster.

use super::super::contract::Output;
use super::super::point::PointArguments;
use super::cluster::ClusterArguments;
use super::undelete::commands_for_needs;
use super::{Source, SourceArguments};
use crate::cli::legacy::ExitCode;
use crate::cli::legacy::confirm;
use anyhow::{Context, bail, ensure};
use clap::Args;
use holdfast_kube::layout::Place;
use holdfast_kube::print::{plain, title};
use holdfast_kube::resources::Resource;
use holdfast_kube::revert::{Live, MANAGER, Outcome, Revert};
use holdfast_kube::selection::Selection;
use holdfast_kube::undelete::{self, Action, LostVolumes, Options, Plan};
use holdfast_kube::{Object, State};
use holdfast_restore::objects::edits::{self, Edit};
use holdfast_restore::point;
use holdfast_restore::select::{Selected, Selector};
use holdfast_restore::text;
use serde_json::{Value, json};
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
    /// Show the values of a Secret in the diff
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
    /// The command that takes the revert back, if the backup has the present version.
    undo: Option<String>,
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
        let selected = crate::cli::legacy::outcome()
            .take(point::select(self.source.vault.chain(), None).await?);
        self.at(&selected).await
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
            None => match point::select(vault.chain(), Some(Selector::Revision(revision))).await {
                Ok(selected) => selected.legacy(),
                Err(_) => point::select(vault.chain(), None).await?.legacy(),
            },
        };
        Ok(Some(edits::with_needs(vault.chain(), &selected, reader, old).await?))
    }

    /// The newest state, and whether it has the cluster's version. Waits for a log that is written.
    async fn catch_up(&mut self, live: &Object, wait: Duration) -> anyhow::Result<(State, bool)> {
        let began = Instant::now();
        loop {
            let (state, stored) = self.newest().await?;
            let is_current = stored.is_some_and(|stored| edits::is_current(&stored, live));
            let is_logged = !self.source.vault.head().log_epochs().is_empty()
                && self.source.age_warning(state.time_ms).is_none();
            if is_current || !is_logged || began.elapsed() >= wait {
                return Ok((state, is_current));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            self.source.vault.refresh().await?;
        }
    }
}

impl RevertArguments {
    /// This command, for the version at a revision.
    fn command(&self, place: &Place, revision: i64) -> String {
        let state = vec!["--revision".to_owned(), revision.to_string()];
        edits::command(place, &[state, self.cluster.flags(), self.source.flags()].concat())
    }
}

pub(super) async fn run(arguments: &RevertArguments) -> anyhow::Result<ExitCode> {
    let selection = Selection::parse(&arguments.object, Some(arguments.namespace.clone()))?;
    let (client, source) = (arguments.cluster.client()?, arguments.source.open_to_restore().await?);
    let targets = source.targets(&selection).await?;
    let target = targets.first().filter(|_| targets.len() == 1);
    let named = target.and_then(|target| Some((&*target.resource, target.place()?)));
    let (resource, place) = named.context("name one object, as TYPE/NAME")?;
    let (name, mut subject) = (title(&place), Subject { source, resource, place });

    let (is_chosen, chain) = (!arguments.which.is_default(), subject.source.vault.chain());
    arguments.which.refuse_future(chain).await?;
    let chosen = if is_chosen {
        Some(crate::cli::legacy::outcome().take(arguments.which.select(chain).await?))
    } else {
        None
    };
    let (state, stored) = match &chosen {
        Some(selected) => subject.at(selected).await?,
        None => subject.newest().await?,
    };
    let roots = std::slice::from_ref(&subject.place);
    let destination = arguments.cluster.destination(&client, &state, roots).await?;
    ensure!(
        stored.is_some() || !is_chosen,
        "the backup has no {name} at revision {}; `holdfast kube log` tells when it existed",
        state.revision
    );
    let (failed, version) =
        (|| format!("cannot revert {name}"), stored.as_ref().map(Object::api_version));
    let live = Live::read(&client, resource, &subject.place, version).await.with_context(failed)?;
    let (newest, is_current) = subject.catch_up(&live.object, arguments.wait).await?;
    let undo = is_current.then(|| arguments.command(&subject.place, newest.revision));
    let (old, revision, edit) = match stored.filter(|_| is_chosen) {
        Some(stored) => (stored, state.revision, None),
        None if is_current => {
            let (chain, _progress) = (subject.source.vault.chain(), subject.source.progress());
            let (backup, place) = ((chain, &subject.source.reader), &subject.place);
            let edit = edits::last_edit(backup, &newest, place, live.controllers).await;
            let edit = edit.with_context(failed)?;
            (edit.before.clone(), edit.revision - 1, Some(edit))
        }
        None if newest.get(&subject.place).is_none() => {
            bail!("the backup has no version of {name}")
        }
        None => bail!(
            "the backup lacks the present version of {name}, so its last edit is not known. Run \
             `holdfast backup` and try again, or return to the backup's newest state ({}) with: {}",
            text::time(newest.time_ms),
            arguments.command(&subject.place, newest.revision)
        ),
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
    let options = Options {
        keep_going: arguments.keep_going,
        lost_volumes: arguments.lost_volumes.as_ref().map(|_| LostVolumes::Empty),
        ..Options::default()
    };
    let judged = revert.judge(needs.as_ref().unwrap_or(&state), &subject.place, options);
    let plan = judged.await.with_context(failed)?;
    let proposal = Proposal { revert, plan, revision, edit, undo };
    let mut result = carry_out(arguments, &name, proposal).await?;
    result["server"] = client.config().server().into();
    if arguments.output == Output::Json {
        crate::cli::legacy::set(result.clone());
    }
    Ok(if result["ok"] == true { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn describe(Edit { time_ms, managers, .. }: &Edit) -> String {
    let time = time_ms.map(|time_ms| format!(" at {}", text::time(time_ms))).unwrap_or_default();
    let by = if managers.is_empty() { "" } else { " by " };
    format!("before the edit{by}{}{time}", plain(&managers.join(", ")))
}

impl Proposal<'_> {
    fn warnings(&self) -> Vec<String> {
        let left = self.revert.left_to_controllers().into_iter();
        let mut warnings = Vec::from_iter(left.map(|(field, controller)| {
            format!("{field} keeps its present value, since {controller} sets it")
        }));
        warnings.extend(
            self.plan.steps.iter().flat_map(|step| &step.notes).chain(&self.plan.warnings).cloned(),
        );
        let overridden = self.revert.overridden();
        if !overridden.is_empty() {
            let fields = overridden.join(", ");
            warnings.push(format!("a default or an admission webhook overrides {fields}"));
        }
        if self.revert.allocates_address() {
            warnings.push("it gets a new cluster IP, which is not the one shown".to_owned());
        }
        match self.edit.as_ref().filter(|_| self.revert.writes()) {
            Some(edit) if edit.managers.iter().any(|manager| manager == MANAGER) => {
                warnings.push("the last edit was a revert, and this takes it back".to_owned());
            }
            Some(_) if self.revert.is_of_metadata() => warnings.push(
                "the last edit changed only labels or annotations; `holdfast kube log --no-status` \
                 lists earlier ones"
                    .to_owned(),
            ),
            _ => {}
        }
        if self.undo.is_none() && self.revert.writes() {
            warnings.push(
                "the backup lacks the present version; to be able to return to it, run `holdfast \
                 backup` first"
                    .to_owned(),
            );
        }
        warnings
    }
}

/// Refuses a version whose pods lack something. The disks at risk are saved first.
async fn check_needs(
    arguments: &RevertArguments,
    name: &str,
    plan: &Plan<'_>,
) -> anyhow::Result<()> {
    for (place, reason) in plan.risks() {
        outln!("RETAIN {}: {reason}", title(place));
    }
    if plan.risks().next().is_some() && !arguments.dry_run {
        confirm("Set the policy Retain?", arguments.yes)?;
        let report = plan.retain(&|line| errln!("{}", plain(line))).await;
        outln!("{report}");
        ensure!(report.is_whole(), "cannot revert {name}: a disk is still at risk");
    }
    if let Some(Action::Blocked(reason)) = plan.steps.first().map(|step| &step.action) {
        let flags = [arguments.source.flags(), arguments.cluster.flags()].concat();
        let commands =
            commands_for_needs(plan, &flags).into_iter().map(|line| format!("\n  {line}"));
        bail!("cannot revert {name}: {}{}", plain(reason), String::from_iter(commands));
    }
    Ok(())
}

/// Shows the plan, asks, writes and watches. Gives the JSON document.
async fn carry_out(
    arguments: &RevertArguments,
    name: &str,
    proposal: Proposal<'_>,
) -> anyhow::Result<Value> {
    let (warnings, revert) = (proposal.warnings(), proposal.revert);
    let diff = if revert.writes() { revert.diff(arguments.show_secrets) } else { String::new() };
    if !diff.is_empty() {
        let revision = proposal.revision;
        outln!("--- {name} now\n+++ {name} @{revision}\n{}", diff.trim_end());
    }
    warnings.iter().for_each(|warning| outln!("WARNING: {warning}"));
    check_needs(arguments, name, &proposal.plan).await?;
    let mut result = json!({"revision": proposal.revision, "diff": diff, "warnings": warnings,
        "undo": proposal.undo});
    let (status, is_ok) = if !revert.writes() {
        outln!(
            "{}",
            match warnings.is_empty() {
                true => "It has that content already, so nothing was changed.",
                false => "Nothing was changed.",
            }
        );
        ("unchanged", warnings.is_empty())
    } else if arguments.dry_run {
        ("planned", revert.overridden().is_empty())
    } else {
        confirm("Go on?", arguments.yes)?;
        if let Err(reason) = proposal.plan.check_needs_again().await {
            bail!("cannot revert {name}: {}", plain(&reason));
        }
        proposal.undo.iter().for_each(|undo| outln!("To take it back: {undo}"));
        let is_whole = revert.overridden().is_empty();
        let applied = revert.write().await.with_context(|| format!("cannot revert {name}"))?;
        errln!("Written. Watching whether it stays.");
        let outcome = applied.watch(arguments.wait).await;
        match outcome.with_context(|| format!("{name} was written, but cannot be read again"))? {
            Outcome::Reverted => {
                if let Err(error) = applied.release().await {
                    errln!("WARNING: its old field managers are not back: {error}");
                }
                let except = if is_whole { "" } else { ", except for what the cluster overrides" };
                outln!("Reverted {name}{except}.");
                ("reverted", is_whole)
            }
            Outcome::Lost(reason) => {
                outln!(
                    "FAILED: {name} was written, but {reason}.\nCorrect the value at its source, \
                     or stop that controller first."
                );
                result["reason"] = reason.into();
                ("changed", false)
            }
        }
    };
    (result["status"], result["ok"]) = (status.into(), is_ok.into());
    Ok(result)
}
