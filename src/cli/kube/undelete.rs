//! `holdfast kube undelete`: creates deleted objects again in the running cluster.

use super::super::now_ms;
use super::super::point::PointArguments;
use super::super::progress::Progress;
use super::super::recover::confirm;
use super::super::store::Output;
use super::cluster::ClusterArguments;
use super::{ScopeArguments, SourceArguments, parse_since};
use anyhow::ensure;
use clap::{Args, ValueEnum};
use holdfast_kube::client::Client;
use holdfast_kube::deletions::{Pause, Period};
use holdfast_kube::print::plain;
use holdfast_kube::selection::Selection;
use holdfast_kube::undelete::{self, Exclusion, Options, Plan};
use holdfast_restore::objects::choice::Choice;
use holdfast_restore::objects::deleted::undelete_command;
use holdfast_restore::objects::search::{Search, When};
use holdfast_restore::past::Past;
use holdfast_restore::point::Points;
use holdfast_restore::text;
use holdfast_vault::chain::Chain;
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::process::ExitCode;
use std::time::Duration;

const UNRECORDED: &str = "the backup does not have this deletion, so it may lack what was changed \
    or created after its newest state";

/// Arguments of `holdfast kube undelete`.
#[derive(Args)]
#[command(
    after_help = "Without a moment, each object returns as it was just before its deletion began.\n\
    Exit code 0: everything is back and as ready as it was, 1: something is not."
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
        Ok(match (self.since, self.deletion) {
            (Some(since_ms), _) => {
                let until_ms = self.until.unwrap_or_else(now_ms);
                let [since, until] = [since_ms, until_ms].map(text::time);
                ensure!(since_ms <= until_ms, "--since is {since}, which is after {until}");
                errln!("Looking for deletions from {since} to {until}.");
                When::Between(Period { since_ms, until_ms })
            }
            (None, Some(revision)) if self.which.is_default() => When::Deletion(revision),
            (None, Some(revision)) => {
                When::DeletionIn(revision, self.which.select(chain).await?.into())
            }
            (None, None) if self.which.is_default() => When::Last,
            (None, None) => When::Moment(self.which.select(chain).await?.into()),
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
    let (client, source) = (arguments.cluster.client()?, arguments.source.open().await?);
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
    let mut plan =
        Plan::make(&choice.state, &choice.roots, client, arguments.options(search, &choice))
            .await?;
    let loss = search.loss(&choice, &plan, client).await?;

    // Objects of these names exist, but they may be empty shells of the deleted ones.
    let may_be_shell = !plan.writes() && !plan.is_blocked() && loss.is_none();
    let earlier = match may_be_shell && !choice.undone.is_empty() {
        true => Some(search.before(choice.undone.clone(), None, None).await?),
        false => None,
    };
    let mut chosen = &choice;
    if let Some(earlier) = &earlier {
        let other =
            Plan::make(&earlier.state, &earlier.roots, client, arguments.options(search, earlier))
                .await?;
        if plan.is_ready() || other.writes() || other.is_blocked() || !other.is_ready() {
            (plan, chosen) = (other, earlier);
        }
    }
    drop(progress);
    plan.check_exclusions()?;
    plan.warn_of_unsaved(search.past.end().revision - 1);

    search.doubt(&search.past.damage());
    let caveat = match loss {
        _ if earlier.is_some() && plan.writes() => Some(Caveat::Undone),
        Some(_) => Some(Caveat::Emptied),
        None => search.is_blind.get().then_some(Caveat::Blind),
    };
    plan.warnings.extend(search.warnings.take().into_iter().chain(loss));
    if matches!(search.when, When::Last) && chosen.has_unrecorded(&plan) {
        plan.warnings.push(UNRECORDED.to_owned());
    }
    arguments
        .output
        .say(format_args!("From revision {} {}.", chosen.state.revision, chosen.reason));
    match chosen.nearby(&plan) {
        Some((text, period)) => {
            let words = [period, arguments.source.flags(), arguments.cluster.flags()].concat();
            let command = undelete_command(&words);
            plan.warnings.push(format!("{text}. To undo all of that time: {command}"));
        }
        None => arguments.output.say(format_args!(
            "The backup shows nothing else that is missing since a deletion within {} minutes.",
            Pause::NEARBY.ms / 60_000
        )),
    }
    arguments.output.say(format_args!("Into {destination}.\n{plan}"));
    carry_out(arguments, &plan, &plain(client.config().server()), chosen, caveat).await
}

/// Why a plan is not taken at its word.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Caveat {
    /// The objects were created again after their deletion, so it is only shown.
    Undone,
    /// The backup may lack the deletion, so an empty plan proves nothing.
    Blind,
    /// What was named exists, but has lost objects that the plan does not have.
    Emptied,
}

async fn carry_out(
    arguments: &UndeleteArguments,
    plan: &Plan<'_>,
    server: &str,
    choice: &Choice,
    caveat: Option<Caveat>,
) -> anyhow::Result<ExitCode> {
    let (revision, warnings) = (choice.state.revision, &plan.warnings);
    let mut result = json!({"revision": revision, "server": server, "warnings": warnings, "plan": plan.to_json()});
    let mut is_whole = !plan.is_blocked();
    if !plan.writes() && is_whole && caveat == Some(Caveat::Blind) {
        is_whole = false;
        arguments.output.say(
            "Nothing of this state is missing, but the backup may lack the deletion that you mean. \
             If it has a moment before that, choose it with --time or --revision.",
        );
    } else if !plan.writes() && caveat == Some(Caveat::Emptied) {
        is_whole = false;
        arguments
            .output
            .say("Nothing was changed: what you named exists, but not all that it had.");
    } else if !plan.writes() {
        arguments.output.say(match (is_whole, plan.is_ready()) {
            (true, true) => "Nothing is missing, so nothing was changed.",
            (true, false) => {
                "Nothing is missing, but not all of it is ready. `kubectl describe` says why."
            }
            (false, _) => "Nothing was changed.",
        });
        is_whole &= plan.is_ready();
    } else if plan.lacks_rights {
        arguments
            .output
            .say("Nothing was changed. Use another kubeconfig, or --keep-going for the rest.");
    } else if caveat == Some(Caveat::Undone) {
        is_whole = false;
        let advice = &choice.advice;
        arguments.output.say(format_args!(
            "Nothing was changed: what you named was created again after that deletion. To carry \
             out this plan all the same, {advice}."
        ));
    } else if !arguments.dry_run {
        confirm("Go on?", arguments.yes)?;
        let report = plan.execute(&|line| errln!("{}", plain(line))).await;
        arguments.output.say(format_args!("\n{report}"));
        (is_whole, result["result"]) = (report.is_whole(), report.to_json());
    }
    result["ok"] = is_whole.into();
    if arguments.output == Output::Json {
        println!("{result:#}");
    }
    Ok(if is_whole { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
