//! `holdfast kube undelete`: creates deleted objects again in the running cluster.

use super::super::now_ms;
use super::super::point::{PointArguments, print_warnings};
use super::super::recover::confirm;
use super::super::store::Output;
use super::{ScopeArguments, Source, SourceArguments};
use anyhow::{bail, ensure};
use clap::{Args, ValueEnum};
use holdfast_kube::State;
use holdfast_kube::client::{Client, Kubeconfig};
use holdfast_kube::deletions::{Trace, is_record_of};
use holdfast_kube::layout::Place;
use holdfast_kube::print::{plain, title};
use holdfast_kube::selection::{Selection, Target};
use holdfast_kube::undelete::{self, Identity, Options, Plan};
use holdfast_restore::objects::deletions::Past;
use holdfast_restore::objects::moment::Moment;
use holdfast_restore::point::Points;
use holdfast_restore::text;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const CLUSTER: &str = "The cluster";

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
    /// Give objects that exist their old content; never volumes, claims, pods or Jobs
    #[arg(long)]
    overwrite: bool,
    /// What to do for a claim whose PersistentVolume is gone [default: do not create the claim]
    #[arg(long, value_enum, value_name = "WHAT")]
    lost_volumes: Option<LostVolumes>,
    /// Create workloads even if other objects of their namespace cannot be created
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
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    which: PointArguments,
    /// The kubeconfig [default: $KUBECONFIG, else ~/.kube/config, else /etc/kubernetes/admin.conf]
    #[arg(long, help_heading = CLUSTER, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Its context [default: the current one]
    #[arg(long, help_heading = CLUSTER, value_name = "NAME")]
    context: Option<String>,
    /// Go on although the cluster is not known to be the one that the backup comes from
    #[arg(long, help_heading = CLUSTER)]
    other_cluster: bool,
    #[command(flatten)]
    source: SourceArguments,
}

#[derive(Clone, Copy, ValueEnum)]
enum LostVolumes {
    /// Create the PersistentVolume again, with the policy Retain, for a disk that still exists
    Recreate,
    /// Let the claim ask for a new, empty volume
    Empty,
}

impl UndeleteArguments {
    fn client(&self) -> anyhow::Result<Client> {
        let listed = std::env::var_os("KUBECONFIG").filter(|it| !it.is_empty());
        let own = std::env::home_dir().unwrap_or_default().join(".kube/config");
        let admin = PathBuf::from("/etc/kubernetes/admin.conf");
        let files = match (&self.kubeconfig, listed) {
            (Some(file), _) => vec![file.clone()],
            (None, Some(list)) => std::env::split_paths(&list).collect(),
            (None, None) => vec![if !own.exists() && admin.exists() { admin } else { own }],
        };
        Ok(Client::new(Kubeconfig::load(&files, self.context.as_deref())?)?)
    }

    fn options(&self) -> Options {
        Options {
            overwrite: self.overwrite,
            lost_volumes: self.lost_volumes.map(|it| match it {
                LostVolumes::Recreate => undelete::LostVolumes::Recreate,
                LostVolumes::Empty => undelete::LostVolumes::Empty,
            }),
            drop_unknown_fields: self.drop_unknown_fields,
            keep_going: self.keep_going,
            wait: self.wait,
            now_ms: now_ms(),
        }
    }

    /// Standard output belongs to the JSON document, if there is one.
    fn say(&self, text: impl std::fmt::Display) {
        match self.output {
            Output::Json => eprintln!("{text}"),
            Output::Table => println!("{text}"),
        }
    }

    /// Whether the options mean the key with this folder, namespace and name, whatever its labels.
    fn covers(
        &self,
        selection: &Selection,
        targets: Vec<Target>,
    ) -> impl Fn([&str; 3]) -> bool + Send + Sync + use<> {
        let (selection, release) = (selection.clone(), self.helm_release.clone());
        move |parts| {
            selection.covers(&targets, parts)
                && release.as_ref().is_none_or(|it| is_record_of(it, parts))
        }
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
    let (client, source) = (arguments.client()?, arguments.source.open().await?);
    let (state, roots, reason) = choose(arguments, &source, &selection).await?;
    let (context, server) = (plain(&client.config().context), plain(client.config().server()));
    let doubt = match undelete::identity(&client, &state, &roots).await? {
        Identity::Same => None,
        Identity::Other => {
            Some("is not the cluster of this backup: its namespace kube-system has another UID")
        }
        Identity::Unknown => {
            Some("may not be the cluster of this backup: the user can read nothing that tells")
        }
    };
    if let Some(doubt) = doubt.filter(|_| !arguments.other_cluster) {
        bail!(
            "{server} (context {context}) {doubt}. Choose another with --context, or give --other-cluster"
        );
    }
    let plan = Plan::make(&state, &roots, &client, arguments.options()).await?;
    arguments.say(format_args!(
        "From revision {} ({}), {reason}.\nInto {server} (context {context}), which {}.\n{plan}",
        state.revision,
        text::time(state.time_ms),
        doubt.unwrap_or("is the cluster of this backup")
    ));
    let mut result = json!({"revision": state.revision, "server": server, "warnings": plan.warnings, "plan": plan.to_json()});
    let mut is_whole = !plan.is_blocked();
    if !plan.steps.iter().any(|it| it.action.writes()) {
        arguments.say(if is_whole {
            "Nothing is missing, so nothing was changed."
        } else {
            "Nothing was changed."
        });
    } else if !arguments.dry_run {
        confirm("Go on?", arguments.yes)?;
        let report = plan.execute(&|line| eprintln!("{}", plain(line))).await;
        arguments.say(format_args!("\n{report}"));
        (is_whole, result["result"]) = (report.is_whole(), report.to_json());
    }
    result["ok"] = is_whole.into();
    if arguments.output == Output::Json {
        println!("{result:#}");
    }
    Ok(if is_whole { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The state, the objects to begin with, and why it is that state.
async fn choose(
    arguments: &UndeleteArguments,
    source: &Source,
    selection: &Selection,
) -> anyhow::Result<(State, Vec<Place>, String)> {
    let chain = source.vault.chain();
    let points = Points::find(chain).await?;
    let past = Past { chain, points: &points, reader: &source.reader };
    let is_given = !arguments.which.is_default();
    let targets = if is_given { Vec::new() } else { source.targets(selection).await? };
    let progress = source.progress();
    let found = match arguments.deletion {
        Some(revision) => Some(past.before_deletion(revision).await?),
        None if is_given => None,
        None if selection.has_names() => Some(
            past.before_deletion_of(&Vec::from_iter(targets.iter().filter_map(Target::place)))
                .await?,
        ),
        None => {
            let has_labels = |it: &Trace| {
                selection.labels.is_empty()
                    || it
                        .relations
                        .as_ref()
                        .is_some_and(|it| selection.labels.matches_labels(&it.labels))
            };
            let is_meant = |it: &Trace| {
                has_labels(it) && (arguments.helm_release.is_none() || it.is_uninstall())
            };
            past.before_last_series(arguments.covers(selection, targets), is_meant).await?
        }
    };
    drop(progress);
    if let Some(moment) = found {
        print_warnings(&moment.selected);
        return Ok((past.state(&moment).await?, moment.roots.into_keys().collect(), moment.reason));
    }
    let reason = if is_given {
        "the moment that was given"
    } else {
        "the newest state: the vault knows of no such deletion"
    };
    let moment = Moment {
        selected: arguments.which.select(chain).await?,
        reason: reason.to_owned(),
        roots: [].into(),
    };
    let state = past.state(&moment).await?;
    let targets = selection.targets(&state.resources)?;
    if let Some(missing) =
        targets.iter().filter_map(Target::place).find(|it| state.get(it).is_none())
    {
        bail!("{} did not exist at revision {}", title(&missing), state.revision);
    }
    let covers = arguments.covers(selection, targets);
    let roots = state
        .all()
        .filter(|it| covers([it.folder, it.namespace, it.name]) && selection.may_match(it));
    let roots = Vec::from_iter(roots.map(|it| it.place()));
    ensure!(
        !roots.is_empty(),
        "nothing matches at revision {}, {reason}; `holdfast kube deleted` lists what was deleted",
        state.revision
    );
    Ok((state, roots, moment.reason))
}
