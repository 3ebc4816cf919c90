//! `holdfast kube undelete`: creates deleted objects again in the running cluster.

use super::super::now_ms;
use super::super::point::{PointArguments, print_warnings, warn_of_earlier_history};
use super::super::progress::Progress;
use super::super::recover::confirm;
use super::super::store::Output;
use super::cluster::ClusterArguments;
use super::{ScopeArguments, SourceArguments};
use anyhow::ensure;
use clap::{Args, ValueEnum};
use futures::future::LocalBoxFuture;
use holdfast_kube::print::plain;
use holdfast_kube::selection::Selection;
use holdfast_kube::undelete::{self, Exclusion, Options, Plan};
use holdfast_restore::objects::deletions::Past;
use holdfast_restore::objects::losses::Losses;
use holdfast_restore::objects::search::{Caller, Choice, Search, SearchError};
use holdfast_restore::point::Points;
use holdfast_restore::select::Selected;
use holdfast_vault::chain::Chain;
use serde_json::json;
use std::any::Any;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

/// Arguments of `holdfast kube undelete`.
#[derive(Args)]
#[command(
    after_help = "Without a moment, each object returns as it was just before its deletion began.\n\
    Exit code 0: everything is back and as ready as it was, 1: something is not."
)]
pub(crate) struct UndeleteArguments {
    /// TYPE NAME... or TYPE/NAME...; with --selector or --all, only TYPE[,TYPE] or nothing. The
    /// namespace is "default" unless -n or -A is given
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
    /// The deletion that began in this revision, as `holdfast kube deleted` prints it
    #[arg(long, value_name = "REVISION", conflicts_with_all =
        ["objects", "ScopeArguments", "all", "helm_release", "PointArguments"])]
    deletion: Option<i64>,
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
    fn search<'a>(&'a self, selection: &'a Selection, past: Past<'a>) -> Search<'a> {
        let (helm_release, has_moment) = (self.helm_release.clone(), !self.which.is_default());
        Search { caller: self, selection, helm_release, deletion: self.deletion, has_moment, past }
    }

    /// Standard output belongs to the JSON document, if there is one.
    fn say(&self, text: impl std::fmt::Display) {
        match self.output {
            Output::Json => errln!("{text}"),
            Output::Table => outln!("{text}"),
        }
    }
}

impl Caller for UndeleteArguments {
    fn select<'a>(&'a self, chain: &'a Chain) -> LocalBoxFuture<'a, Result<Selected, SearchError>> {
        Box::pin(async {
            self.which.select(chain).await.map_err(|error| SearchError::Given(error.into()))
        })
    }

    fn options(&self, selection: &Selection) -> Options {
        Options {
            has_names: selection.has_names(),
            overwrite: self.overwrite,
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

    fn progress(&self, chain: &Chain) -> Box<dyn Any> {
        Box::new(Progress::reading("Reading", chain.access().store(), 0))
    }

    fn announce(&self, chain: &Chain, selected: &Selected) {
        print_warnings(selected);
        warn_of_earlier_history(chain, selected);
    }

    fn warn(&self, text: &str) {
        errln!("WARNING: {text}");
    }
}

pub(super) async fn run(arguments: &UndeleteArguments) -> anyhow::Result<ExitCode> {
    let selection = arguments.scope.selection(&arguments.objects, Some("default"))?;
    let is_broad = arguments.all || arguments.scope.selector.is_some();
    ensure!(
        selection.has_names()
            != (is_broad || arguments.helm_release.is_some() || arguments.deletion.is_some()),
        "name the objects, as in namespace/shop, or else give --selector, --all, --helm-release or \
         --deletion; `holdfast kube deleted` prints such commands"
    );
    let (client, source) = (arguments.cluster.client()?, arguments.source.open().await?);
    let chain = source.vault.chain();
    let points = Points::find(chain).await?;
    let past = Past::new(chain, &points, &source.reader);
    let search = arguments.search(&selection, past);
    let tell = |_: &_| search.past.damage().iter().for_each(|it| errln!("WARNING: {it}"));
    let mut choice = search.choose().await.inspect_err(tell)?;
    let destination = arguments.cluster.destination(&client, &choice.state, &choice.roots).await?;
    search.check_is_newest(&choice, &client).await?;
    search.check_no_later_state(&choice, &client).await.inspect_err(tell)?;
    let end = points.restorable.spans.last().filter(|_| arguments.which.is_default());
    choice.warnings.extend(end.and_then(|it| source.age_warning(it.end().time_ms)));

    let mut plan =
        Plan::make(&choice.state, &choice.roots, &client, arguments.options(&selection)).await?;

    let Losses { since, mut along, mut doubts } = search.losses(&choice, &plan).await?;
    doubts.retain(|it| !choice.warnings.contains(it));
    choice.is_blind |= !doubts.is_empty();
    choice.warnings.extend(doubts);
    let mut taken = choice.loss(since, &client).await;
    // Objects of these names exist, but they may be empty shells of the deleted ones.
    let may_be_shell = !plan.writes() && !plan.is_blocked() && taken.is_none();
    let earlier = match choice.undone.take().filter(|_| may_be_shell) {
        Some(moment) => Some(search.before(moment).await?),
        None => None,
    };
    let mut earlier = earlier.as_ref();
    if let Some(Choice { state, roots, .. }) = earlier {
        let other = Plan::make(state, roots, &client, arguments.options(&selection)).await?;
        if plan.is_ready() || other.writes() || other.is_blocked() || !other.is_ready() {
            plan = other;
        } else {
            earlier = None;
        }
    }
    plan.check_exclusions()?;
    let chosen @ Choice { state, time, reason, .. } = earlier.unwrap_or(&choice);
    plan.warnings.extend(choice.warnings.iter().cloned());
    if arguments.which.is_default() && earlier.is_none() {
        plan.warnings.extend(choice.unseen_warning(&plan));
    }

    if taken.is_none() {
        // One plan covers one deletion, and another of the names may have had its own.
        let planned = BTreeSet::from_iter(plan.steps.iter().map(|it| &it.place));
        along.retain(|it| !planned.contains(&it.place));
        taken = choice.loss(along, &client).await;
    }
    plan.warnings.extend(taken.clone());
    let damage = search.past.damage();
    let is_blind = choice.is_blind || !damage.is_empty();
    plan.warnings.extend(damage);
    arguments.say(format_args!(
        "From revision {} ({time}), {reason}.\nInto {destination}.\n{plan}",
        state.revision
    ));
    let caveat = match earlier {
        Some(&Choice { has_additions, .. }) if plan.writes() => {
            Some(Caveat::Undone { has_additions })
        }
        _ if taken.is_some() => Some(Caveat::Emptied),
        _ => is_blind.then_some(Caveat::Blind),
    };
    carry_out(arguments, &plan, &plain(client.config().server()), chosen, caveat).await
}

/// Why a plan is not taken at its word.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Caveat {
    /// The objects were created again after their deletion, so it is only shown.
    Undone { has_additions: bool },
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
    let (revision, warnings) =
        (choice.state.revision, [&choice.printed[..], &plan.warnings].concat());
    let mut result = json!({"revision": revision, "server": server, "warnings": warnings, "plan": plan.to_json()});
    let mut is_whole = !plan.is_blocked();
    if !plan.writes() && is_whole && caveat == Some(Caveat::Blind) {
        is_whole = false;
        arguments.say(
            "Nothing of this state is missing, but the backup may lack the deletion that you mean. \
             If it has a moment before that, choose it with --time or --revision.",
        );
    } else if !plan.writes() && caveat == Some(Caveat::Emptied) {
        is_whole = false;
        arguments.say("Nothing was changed: what you named exists, but not all that it had.");
    } else if !plan.writes() {
        arguments.say(match (is_whole, plan.is_ready()) {
            (true, true) => "Nothing is missing, so nothing was changed.",
            (true, false) => {
                "Nothing is missing, but not all of it is ready. `kubectl describe` says why."
            }
            (false, _) => "Nothing was changed.",
        });
        is_whole &= plan.is_ready();
    } else if plan.lacks_rights {
        arguments.say("Nothing was changed. Use another kubeconfig, or --keep-going for the rest.");
    } else if let Some(Caveat::Undone { has_additions }) = caveat {
        is_whole = false;
        let advice = match has_additions {
            true => format!("give --deletion {} instead of the names", revision + 1),
            false => format!("add {}", choice.options),
        };
        arguments.say(format_args!(
            "Nothing was changed: what you named was created again after that deletion. To carry \
             out this plan all the same, {advice}."
        ));
    } else if !arguments.dry_run {
        confirm("Go on?", arguments.yes)?;
        let report = plan.execute(&|line| errln!("{}", plain(line))).await;
        arguments.say(format_args!("\n{report}"));
        (is_whole, result["result"]) = (report.is_whole(), report.to_json());
    }
    result["ok"] = is_whole.into();
    if arguments.output == Output::Json {
        println!("{result:#}");
    }
    Ok(if is_whole { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
