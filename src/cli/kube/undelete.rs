//! `holdfast kube undelete`: creates deleted objects again in the running cluster.

use super::super::contract::Output;
use super::super::now_ms;
use super::super::point::PointArguments;
use super::super::progress::Progress;
use super::cluster::ClusterArguments;
use super::{ScopeArguments, SourceArguments, parse_since};
use crate::cli::legacy::ExitCode;
use crate::cli::legacy::confirm;
use anyhow::ensure;
use clap::{Args, ValueEnum};
use holdfast_kube::client::Client;
use holdfast_kube::deletions::{Pause, Period};
use holdfast_kube::print::{plain, title};
use holdfast_kube::selection::Selection;
use holdfast_kube::undelete::{self, Exclusion, Options, Plan, Report};
use holdfast_restore::objects::choice::Choice;
use holdfast_restore::objects::deleted::{naming, undelete_command};
use holdfast_restore::objects::search::{Search, When};
use holdfast_restore::past::Past;
use holdfast_restore::point::Points;
use holdfast_restore::text;
use holdfast_vault::chain::Chain;
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// The most commands that are printed for one purpose.
const MAX_COMMANDS: usize = 10;
const EMPTIED: &str = "What you named exists, but not all that it had.";
const LEFT_OUT: &str = "Something of that time is still missing, and returns only by name; \
    --exclude accepts that.";
const BLIND: &str = "Nothing of this state is missing, but the backup may lack the deletion that you \
    mean. If it has a moment before that, choose it with --time or --revision.";
const UNRECORDED: &str = "the backup does not have this deletion, so it may lack what was changed \
    or created after its newest state";

/// Arguments of `holdfast kube undelete`.
#[derive(Args)]
#[command(
    after_help = "Without a moment, each object returns as it was just before its deletion began.\n\
    Exit code 0: everything is back and as ready as it was, 1: something is not, or another object has replaced it."
)]
pub(crate) struct UndeleteArguments {
    /// TYPE NAME... or TYPE/NAME...; with --selector, --all or --since, also TYPE[,TYPE] or
    /// nothing. The namespace is "default" unless -n or -A is given
    #[arg(value_name = "OBJECTS")]
    objects: Vec<String>,
    #[command(flatten)]
    scope: ScopeArguments,
    /// All objects of the types: the last that were deleted, or those of the chosen moment
    #[arg(long, conflicts_with = "selector")]
    all: bool,
    /// A Helm release, with its objects and its history
    #[arg(long, value_name = "NAME", conflicts_with_all = ["objects", "selector", "all", "all_namespaces"])]
    helm_release: Option<String>,
    /// The deletion that began in this revision, as `holdfast kube deleted` prints it; with
    /// --snapshot, in the history of that snapshot
    #[arg(long, value_name = "REVISION", conflicts_with_all =
        ["objects", "ScopeArguments", "all", "helm_release", "revision", "time", "before_delete",
        "before_delete_prefix"])]
    deletion: Option<i64>,
    /// What was deleted from this time on, such as 09:00 or 30m; in all namespaces, unless objects
    /// are named or -n is given
    #[arg(long, value_name = "TIME", value_parser = parse_since, conflicts_with_all = ["deletion", "PointArguments"])]
    since: Option<i64>,
    /// The end of that time [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_since, requires = "since")]
    until: Option<i64>,
    /// Leave out types or objects, with their dependents: jobs,secrets or deploy/web; repeatable
    #[arg(long, value_name = "TYPE[/NAME]", value_delimiter = ',')]
    exclude: Vec<Exclusion>,
    /// Give the named objects their old content if they exist; never volumes, PVCs, pods or Jobs
    #[arg(long)]
    overwrite: bool,
    /// What to do for a PVC whose PersistentVolume is gone [default: do not create the PVC]
    #[arg(long, value_enum, value_name = "WHAT")]
    lost_volumes: Option<LostVolumes>,
    /// Create all that can be created, although rights or other objects are missing
    #[arg(long)]
    keep_going: bool,
    /// Create objects even if this version or the cluster does not know all of their fields
    #[arg(long)]
    drop_unknown_fields: bool,
    /// How long to keep trying an object, and how long to wait until everything is ready
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = holdfast_policies::duration::parse)]
    wait: Duration,
    /// Print the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    /// List every object, not only counts and what needs attention
    #[arg(short, long)]
    verbose: bool,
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

#[derive(Clone, Copy, ValueEnum)]
enum LostVolumes {
    /// Create the PersistentVolume again, with the policy Retain, for a disk that still exists
    Recreate,
    /// Let the PVC take a new volume, or a free one of its class
    Empty,
}

impl UndeleteArguments {
    async fn when(&self, chain: &Chain) -> anyhow::Result<When> {
        self.which.refuse_future(chain).await?;
        Ok(match (self.since, self.deletion) {
            (Some(since_ms), _) => {
                let until_ms = self.until.unwrap_or_else(now_ms);
                let [since, until] = [since_ms, until_ms].map(text::time);
                ensure!(since_ms <= until_ms, "--since is {since}, which is after {until}");
                errln!("Looking for deletions from {since} to {until}.");
                When::Between(Period { since_ms, until_ms })
            }
            (None, Some(revision)) if self.which.is_default() => When::Deletion(revision),
            (None, Some(revision)) => When::DeletionIn(
                revision,
                crate::cli::legacy::outcome().take(self.which.select(chain).await?).into(),
            ),
            (None, None) if self.which.is_default() => When::Last,
            (None, None) => When::Moment(
                crate::cli::legacy::outcome().take(self.which.select(chain).await?).into(),
            ),
        })
    }

    fn selection(&self) -> anyhow::Result<Selection> {
        let selection = self.scope.selection(&self.objects, Some("default"))?;
        let is_broad = self.all || self.scope.selector.is_some();
        let has_other = is_broad || self.helm_release.is_some() || self.deletion.is_some();
        ensure!(
            selection.has_names() != has_other || self.since.is_some() && !has_other,
            "name the objects, as in namespace/shop, or else give --since, --selector, --all, \
             --helm-release or --deletion; `holdfast kube deleted` prints such commands"
        );
        match self.since.is_some() && !selection.has_names() && self.helm_release.is_none() {
            true => self.scope.selection(&self.objects, None),
            false => Ok(selection),
        }
    }

    fn options(&self, search: &Search<'_>, choice: &Choice) -> Options {
        Options {
            has_names: search.selection.has_names(),
            overwrite: self.overwrite,
            repeat_advice: matches!(search.when, When::Last).then(|| choice.advice.clone()),
            lost_volumes: self.lost_volumes.map(|it| match it {
                LostVolumes::Recreate => undelete::LostVolumes::Recreate,
                LostVolumes::Empty => undelete::LostVolumes::Empty,
            }),
            drop_unknown_fields: self.drop_unknown_fields,
            keep_going: self.keep_going,
            exclude: self.exclude.clone(),
            is_verbose: self.verbose,
            wait: self.wait,
            now_ms: now_ms(),
        }
    }
}

pub(super) async fn run(arguments: &UndeleteArguments) -> anyhow::Result<ExitCode> {
    let selection = arguments.selection()?;
    let (client, source) = (arguments.cluster.client()?, arguments.source.open_to_restore().await?);
    let (chain, reader) = (source.vault.chain(), &source.reader);
    let points = Points::find(chain).await?;
    let search = Search {
        selection: &selection,
        helm_release: arguments.helm_release.clone(),
        when: arguments.when(chain).await?,
        past: Past::new(chain, &points, Some(reader)),
        reader,
        warnings: RefCell::default(),
        is_blind: Cell::default(),
    };
    let age = source.age_warning(search.past.end().served.until_ms);
    if let (When::Last | When::Deletion(_) | When::DeletionIn(..), Some(text)) = (&search.when, age)
    {
        search.warn_if(true, &text);
    }
    let result = undelete(arguments, &search, &client).await;
    // A plan takes the warnings that it shows.
    search.warnings.take().iter().for_each(|text| errln!("WARNING: {text}"));
    result
}

async fn undelete(
    arguments: &UndeleteArguments,
    search: &Search<'_>,
    client: &Client,
) -> anyhow::Result<ExitCode> {
    let progress = Progress::reading("Reading", search.past.chain.access().store(), 0);
    let choice = search.choose().await;
    search.doubt(&search.past.damage());
    let choice = choice?;
    let destination = arguments.cluster.destination(client, &choice.state, &choice.roots).await?;
    search.check_is_newest(&choice, client, arguments.options(search, &choice)).await?;
    let options = arguments.options(search, &choice);
    let (choice, newest) = search.follow_reused_names(choice, client, options).await?;
    let request = choice.request(arguments.options(search, &choice), newest.as_ref());
    let mut plan = Plan::of(&choice.state, &choice.roots, client, request).await?;
    let loss = search.loss(&choice, &plan, client).await?;
    drop(progress);
    plan.check_exclusions()?;

    search.doubt(&search.past.damage());
    let doubt = loss.as_ref().map(|_| EMPTIED).or(search.is_blind.get().then_some(BLIND));
    let doubt = doubt.or(plan.left_out().first().map(|_| LEFT_OUT));
    plan.warnings.extend(search.warnings.take().into_iter().chain(loss));
    if matches!(search.when, When::Last) && choice.has_unrecorded(&plan) {
        plan.warnings.push(UNRECORDED.to_owned());
    }
    let replaced = choice.kept_replacements(&plan);
    plan.warnings.extend(replaced.first().map(|first| {
        format!("{} has replaced a deleted object with other content", title(&first.place))
    }));
    let flags = [arguments.source.flags(), arguments.cluster.flags()].concat();
    let (nearby, by_name) = (choice.nearby(&plan), choice.nearby_by_name(&plan));
    outln!("From revision {} {}.", choice.state.revision, choice.reason);
    if nearby.is_none() && by_name.is_none() {
        outln!(
            "The backup shows nothing else that is missing since a deletion within {} minutes.",
            Pause::NEARBY.ms / 60_000
        );
    }
    plan.warnings.extend(nearby.map(|(text, period)| {
        let command = undelete_command(&[period, flags.clone()].concat());
        format!("{text}. To undo all of that time: {command}")
    }));
    plan.warnings.extend(by_name);
    outln!("Into {destination}.\n{plan}");

    let (report, mut is_whole) = carry_out(arguments, &plan, doubt, replaced.is_empty()).await?;
    // A period alone does not ask for what may have gone on purpose, but a type does.
    is_whole &= plan.left_out().is_empty() || !search.selection.has_types();
    let commands = |all: Vec<Vec<String>>| {
        let command = |words| undelete_command(&[words, flags.clone()].concat());
        Vec::from_iter(all.into_iter().take(MAX_COMMANDS).map(command))
    };
    let lacking = commands_for_needs(&plan, &flags);
    let overwrites = commands(choice.overwrites(&plan, &search.past));
    let left_out = commands(choice.commands_by_name(&plan, &search.past));
    for (purpose, commands) in [
        ("To bring back what the blocked workloads need:", &lacking),
        ("To give what was replaced its old content:", &overwrites),
        ("To bring back what may have been deleted on purpose:", &left_out),
    ] {
        if !commands.is_empty() {
            outln!("{purpose}\n  {}", commands.join("\n  "));
        }
    }
    if arguments.output == Output::Json {
        let mut result = json!({"revision": choice.state.revision, "server": plain(client.config().server()),
            "warnings": plan.warnings, "plan": plan.to_json(), "ok": is_whole});
        result["commands"] = [lacking, overwrites, left_out].concat().into();
        if let Some(report) = report {
            result["result"] = report.to_json();
        }
        crate::cli::legacy::set(result.clone());
    }
    Ok(if is_whole { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The commands that bring back what the workloads of a plan lack.
pub(super) fn commands_for_needs(plan: &Plan<'_>, flags: &[String]) -> Vec<String> {
    let command = |place| undelete_command(&[&naming(&[place]), flags].concat());
    plan.lacking().into_iter().take(MAX_COMMANDS).map(command).collect()
}

/// Gives the report if something was written, and whether all is back. `doubt` is why a plan that
/// creates nothing does not prove that.
async fn carry_out(
    arguments: &UndeleteArguments,
    plan: &Plan<'_>,
    doubt: Option<&str>,
    has_chosen_all: bool,
) -> anyhow::Result<(Option<Report>, bool)> {
    let creates = plan.steps.iter().any(|step| step.action.writes());
    let doubt = doubt.filter(|_| !creates);
    let is_replaced = plan.keeps_replacements() || !has_chosen_all;
    let is_whole =
        !plan.is_blocked() && !is_replaced && doubt.is_none() && (creates || plan.is_ready());
    let has_work = creates && !plan.lacks_rights || plan.risks().next().is_some();
    let mut report = None;
    if has_work && !arguments.dry_run {
        confirm("Go on?", arguments.yes)?;
        let tell = |line: &str| errln!("{}", plain(line));
        let done = match plan.lacks_rights {
            true => plan.retain(&tell).await,
            false => plan.execute(&tell).await,
        };
        outln!("\n{done}");
        report = Some(done);
    }
    let changed =
        if report.is_some() { "Nothing else was changed." } else { "Nothing was changed." };
    match doubt {
        _ if plan.lacks_rights => {
            outln!("{changed} Use another kubeconfig, or --keep-going for the rest.");
        }
        Some(doubt) if !plan.is_blocked() => outln!("{doubt} {changed}"),
        _ if has_work => {}
        _ if is_whole => outln!("Nothing is missing, so nothing was changed."),
        _ if plan.is_blocked() => outln!("{changed}"),
        _ if is_replaced => {
            outln!("Not everything is the object that was deleted. {changed}");
        }
        _ => outln!("Nothing is missing, but not all of it is ready. `kubectl describe` says why."),
    }
    let is_whole = is_whole && report.as_ref().is_none_or(Report::is_whole);
    Ok((report, is_whole))
}
