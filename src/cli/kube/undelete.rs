//! `holdfast kube undelete`: creates deleted objects again in the running cluster.

use super::super::contract::Output;
use super::super::now_ms;
use super::super::point::PointArguments;
use super::cluster::ClusterArguments;
use super::{ScopeArguments, Source, SourceArguments, parse_since};
use crate::cli::consent::{self, Consent};
use crate::cli::document::Document;
use anyhow::ensure;
use clap::{Args, ValueEnum};
use holdfast_kube::State;
use holdfast_kube::client::Client;
use holdfast_kube::deletions::{Pause, Period};
use holdfast_kube::print::{plain, title};
use holdfast_kube::selection::Selection;
use holdfast_kube::undelete::{self, Exclusion, Options, Plan, Report};
use holdfast_policies::outcome::{Caveat, Failure, Kind, Outcome};
use holdfast_restore::objects::choice::Choice;
use holdfast_restore::objects::deleted::{naming, undelete_command};
use holdfast_restore::objects::search::{Search, SearchError, When};
use holdfast_restore::past::Past;
use holdfast_restore::point::{Points, lost_head};
use holdfast_restore::text;
use holdfast_vault::Vault;
use serde_json::json;
use std::cell::Cell;
use std::time::Duration;

/// The most commands that are printed for one purpose.
const MAX_COMMANDS: usize = 10;
const EMPTIED: &str = "what you named exists, but not all that it had";
const LEFT_OUT: &str = "something of that time is still missing, and returns only by name; \
    --exclude accepts that";
const BLIND: &str = "nothing of this state is missing, but the backup may lack the deletion that you \
    mean. If it has a moment before that, choose it with --time or --revision";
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
    async fn when(&self, vault: &Vault, outcome: &Outcome) -> anyhow::Result<When> {
        self.which.refuse_future(vault.chain()).await?;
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
                When::DeletionIn(revision, self.which.read(vault, outcome).await?.into())
            }
            (None, None) if self.which.is_default() => When::Last,
            (None, None) => When::Moment(self.which.read(vault, outcome).await?.into()),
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

    /// Whether the result depends on the cluster's last changes.
    fn needs_newest(&self) -> bool {
        self.overwrite || self.deletion.is_none() && !self.which.is_numbered()
    }

    /// The flags that name the same backup and cluster in another command.
    fn flags(&self) -> Vec<String> {
        [self.source.flags(), self.cluster.flags()].concat()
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

pub(super) async fn run(
    arguments: &UndeleteArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    let selection = arguments.selection()?;
    let client = arguments.cluster.client()?;
    let mut source = arguments.source.open(&arguments.which, outcome).await?;
    consent::show(outcome);
    let is_current = arguments.needs_newest()
        && arguments.cluster.wait_for_log(&mut source, &client, arguments.wait).await?;
    let (chain, reader) = (source.vault.chain(), &source.reader);
    let (points, of_opening) = (Points::find(chain).await?, outcome.caveats().len());
    let search = Search {
        selection: &selection,
        helm_release: arguments.helm_release.clone(),
        when: arguments.when(&source.vault, outcome).await?,
        past: Past::new(chain, &points, Some(reader)),
        reader,
        outcome,
        is_current,
        is_blind: Cell::default(),
    };
    if let When::Last | When::Deletion(_) | When::DeletionIn(..) = search.when {
        source.warn_if_old(search.past.end().served.until_ms, outcome);
    }
    if let When::Last | When::Between(_) = search.when {
        outcome.extend(lost_head(chain).await);
    }
    let run = Run { arguments, source: &source, search, client, of_opening };
    let progress = source.progress();
    let chosen = run.choose().await.inspect_err(|_| run.search.report_damage(None));
    let (choice, newest, destination) = chosen?;
    let request = choice.request(arguments.options(&run.search, &choice), newest.as_ref());
    let plan = outcome.take(Plan::of(&choice.state, &choice.roots, &run.client, request).await?);
    let loss = run.search.loss(&choice, &plan, &run.client).await;
    run.search.report_damage(Some(&choice));
    let loss = loss?;
    drop(progress);
    plan.check_exclusions()?;
    run.weigh(&choice, &plan, loss);
    run.print_plan(&choice, &plan, &destination);
    Ok(run.finish(&choice, &plan).await)
}

/// One undelete.
struct Run<'a> {
    arguments: &'a UndeleteArguments,
    source: &'a Source,
    search: Search<'a>,
    client: Client,
    /// The number of caveats from before the search, which the field `warnings` leaves out.
    of_opening: usize,
}

fn with_kind(error: SearchError) -> anyhow::Error {
    match error {
        SearchError::Refused(_) => Failure::Refused.because(error).into(),
        SearchError::Unknown(_) => Failure::NotFound.because(error).into(),
        other => other.into(),
    }
}

fn creates(plan: &Plan<'_>) -> bool {
    plan.steps.iter().any(|step| step.action.writes())
}

impl Run<'_> {
    /// What returns, the newest state if the plan needs it, and the cluster in words.
    async fn choose(&self) -> anyhow::Result<(Choice, Option<State>, String)> {
        let Run { arguments, search, client, .. } = self;
        let choice = search.choose().await.map_err(with_kind)?;
        let destination =
            arguments.cluster.destination(client, &choice.state, &choice.roots).await?;
        let options = arguments.options(search, &choice);
        search.check_is_newest(&choice, client, options.clone()).await.map_err(with_kind)?;
        let followed = search.follow_reused_names(choice, client, options).await;
        let (choice, newest) = followed.map_err(with_kind)?;
        Ok((choice, newest, destination))
    }

    /// Adds what the plan may get wrong, and what it leaves missing.
    fn weigh(&self, choice: &Choice, plan: &Plan<'_>, loss: Option<String>) {
        let (search, outcome) = (&self.search, self.search.outcome);
        let is_last = matches!(search.when, When::Last);
        if is_last && creates(plan) && !search.is_current && self.source.has_log() {
            let text = format!(
                "the revision log ends at {}, so the last deletion may have had another content. \
                 Wait for the agent, or {}",
                text::time(search.past.end().served.until_ms),
                choice.advice
            );
            outcome.add(Kind::LogBehind, text);
        }
        search.warn_if(is_last && choice.has_unrecorded(plan), Kind::EarlierState, UNRECORDED);
        for text in choice.deleted_twice(plan, &search.past, &self.arguments.flags()) {
            outcome.add(Kind::DeletedTwice, text);
        }
        let replaced = choice.kept_replacements(plan).first().map(|first| {
            format!("{} has replaced a deleted object with other content", title(&first.place))
        });
        let loss = loss.map(|text| if creates(plan) { text } else { format!("{EMPTIED}: {text}") });
        let left_out = plan.left_out().first().map(|first| format!("{}: {LEFT_OUT}", title(first)));
        let missing = loss.into_iter().chain(replaced).chain(left_out);
        outcome.extend(missing.map(|text| Caveat::new(Kind::NotAllBack, text)));
    }

    fn print_plan(&self, choice: &Choice, plan: &Plan<'_>, destination: &str) {
        let (nearby, by_name) = (choice.nearby(plan), choice.nearby_by_name(plan));
        outln!("From revision {} {}.", choice.state.revision, choice.reason);
        if nearby.is_none() && by_name.is_none() {
            outln!(
                "The backup shows nothing else that is missing since a deletion within {} minutes.",
                Pause::NEARBY.ms / 60_000
            );
        }
        let nearby = nearby.map(|(text, period)| {
            let command = undelete_command(&[period, self.arguments.flags()].concat());
            format!("{text}. To undo all of that time: {command}")
        });
        let others = nearby.into_iter().chain(by_name);
        self.search.outcome.extend(others.map(|text| Caveat::new(Kind::OtherDeletions, text)));
        outln!("Into {destination}.\n{plan}");
    }

    /// Everything after the plan.
    async fn finish(&self, choice: &Choice, plan: &Plan<'_>) -> Document {
        let (search, flags) = (&self.search, self.arguments.flags());
        let caveats = search.outcome.caveats();
        let warnings = Vec::from_iter(caveats.iter().skip(self.of_opening).map(Caveat::text));
        let mut fields = json!({"revision": choice.state.revision, "warnings": warnings,
            "server": plain(self.client.config().server()), "plan": plan.to_json()});
        let done = self.carry_out(plan).await;
        if let Ok(report) = &done {
            self.judge(plan, report.as_ref());
        }
        if let Ok(Some(report)) = &done {
            fields["result"] = report.to_json();
        }
        let commands = |all: Vec<Vec<String>>| {
            let command = |words| undelete_command(&[words, flags.clone()].concat());
            Vec::from_iter(all.into_iter().take(MAX_COMMANDS).map(command))
        };
        let lacking = commands_for_needs(plan, &flags);
        let overwrites = commands(choice.overwrites(plan, &search.past));
        let left_out = commands(choice.commands_by_name(plan, &search.past));
        for (purpose, commands) in [
            ("To bring back what the blocked workloads need:", &lacking),
            ("To give what was replaced its old content:", &overwrites),
            ("To bring back what may have been deleted on purpose:", &left_out),
        ] {
            if !commands.is_empty() {
                outln!("{purpose}\n  {}", commands.join("\n  "));
            }
        }
        fields["commands"] = [lacking, overwrites, left_out].concat().into();
        Document::object(fields).failed_with(done.err())
    }

    /// Gives the report if something was written.
    async fn carry_out(&self, plan: &Plan<'_>) -> anyhow::Result<Option<Report>> {
        let UndeleteArguments { dry_run, yes, .. } = *self.arguments;
        if (!creates(plan) || plan.lacks_rights) && plan.risks().next().is_none() {
            return Ok(None);
        }
        let permit =
            consent::permit(self.search.outcome, Consent::unless(yes || dry_run, "Go on?"))?;
        if dry_run {
            return Ok(None);
        }
        let tell = |line: &str| errln!("{}", plain(line));
        let report = match plan.lacks_rights {
            true => plan.retain(&permit, &tell).await,
            false => plan.execute(&permit, &tell).await,
        };
        outln!("\n{report}");
        Ok(Some(report))
    }

    /// Says whether all is back.
    fn judge(&self, plan: &Plan<'_>, report: Option<&Report>) {
        let outcome = self.search.outcome;
        let shortfall = match () {
            () if plan.lacks_rights => {
                Some("rights are missing. Use another kubeconfig, or --keep-going for the rest")
            }
            () if plan.is_blocked() => Some("what is marked BLOCKED does not return"),
            () if plan.keeps_replacements() => {
                Some("not everything is the object that was deleted")
            }
            () if report.is_some_and(|it| !it.is_whole()) => {
                Some("not everything is back as it was")
            }
            () if creates(plan) => None,
            () if self.search.is_blind.get() => Some(BLIND),
            () if !plan.is_ready() => {
                Some("nothing is missing, but not all of it is ready. `kubectl describe` says why")
            }
            () => None,
        };
        outcome.extend(shortfall.map(|text| Caveat::new(Kind::NotAllBack, text)));
        match report {
            Some(_) if plan.lacks_rights => outln!("Nothing else was changed."),
            Some(_) => {}
            None if plan.writes() || outcome.falls_short() => outln!("Nothing was changed."),
            None => outln!("Nothing is missing, so nothing was changed."),
        }
    }
}

/// The commands that bring back what the workloads of a plan lack.
pub(super) fn commands_for_needs(plan: &Plan<'_>, flags: &[String]) -> Vec<String> {
    let command = |place| undelete_command(&[&naming(&[place]), flags].concat());
    plan.lacking().into_iter().take(MAX_COMMANDS).map(command).collect()
}
