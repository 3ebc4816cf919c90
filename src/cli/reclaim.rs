//! `holdfast reclaim`: gives etcd's space back, and ends the alarm NOSPACE.

use super::access::{CredentialsArgument, connect};
use super::care::{ClusterArguments, Target};
use super::consent::{self, Consent};
use super::document::Document;
use super::failure;
use super::{now_ms, runtime};
use anyhow::{Context, anyhow};
use clap::Args;
use holdfast_agent::care::reclaim::{Backup, Error, Plan, Reclaim};
use holdfast_agent::daemon::jobs::BackupRequest;
use holdfast_agent::daemon::run::run_once;
use holdfast_agent::report::state::Lock;
use holdfast_agent::snapshot::BackupReport;
use holdfast_agent::{Config, Parts, vaults};
use holdfast_policies::outcome::{Kind, Outcome};
use holdfast_vault::agents;
use serde_json::json;

const NO_VAULT: &str =
    "without a vault there is no backup, and during NOSPACE no lock against other runs";

/// Arguments of `holdfast reclaim`.
#[derive(Args)]
#[command(
    after_help = "It deletes no key. Exit code 1: a step has failed or is risky, or etcd is still full."
)]
pub(crate) struct ReclaimArguments {
    /// Print the plan and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// Do without the configured vault. The history that is compacted is then lost
    #[arg(long)]
    no_backup: bool,
    #[command(flatten)]
    credentials: CredentialsArgument,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub(crate) fn run(arguments: &ReclaimArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let Target { mut inspector, mut config, .. } = arguments.cluster.resolve()?;
    let spool = config.as_ref().map(|config| config.spool_directory().to_owned());
    let spool = spool.filter(|path| path.is_dir()).unwrap_or_else(std::env::temp_dir);
    config.take_if(|_| arguments.no_backup);
    if let Some(vault) = config.as_mut().map(|config| &mut config.vault) {
        vault.credentials = arguments.credentials.or(vault.credentials.clone())?;
    }
    runtime()?.block_on(async {
        let mut backup = None;
        if let Some(config) = &config {
            let vault = vaults::open(config, &super::access::env(), None).await;
            let vault = vault.context("cannot take a backup first (--no-backup does without)")?;
            inspector.learn_rooms(&agents::read(vault.access()).await?, now_ms());
            backup = Some(Backup::new(config, vault, back_up(config)));
        }
        let mut reclaim = Reclaim::new(inspector, spool, &|step| outln!("{step}"), outcome);
        let unchanged = |why: Error| {
            failure::reword(&anyhow!(why), |why| format!("nothing was changed: {why}"))
        };
        let plan = outcome.take(reclaim.plan().await.map_err(unchanged)?);
        let steps = print(&plan, backup.is_some());
        if plan.frees_space() && backup.is_none() {
            outcome.add(Kind::ReclaimUnchecked, NO_VAULT);
        }
        let carried_out = async {
            // Without a step, the run only checks that etcd has room.
            let asks_nothing = arguments.yes || arguments.dry_run || steps.is_empty();
            let permit = consent::permit(outcome, Consent::unless(asks_nothing, "Go on?"))?;
            if arguments.dry_run && !steps.is_empty() {
                return anyhow::Ok(None);
            }
            let summary = reclaim.run(&plan, backup, &permit).await.map_err(|why| anyhow!(why))?;
            outln!("{summary}.");
            // Without a daemon, `status` would go on showing what the first backup has found.
            if let Some(config) = config.as_ref().filter(|_| !steps.is_empty())
                && Lock::take(&config.state_directory).map(drop).is_ok()
                && let Err(error) = back_up(config).await
            {
                let text = format!("`holdfast status` is outdated until the next backup: {error}");
                outcome.add(Kind::StatusOutdated, text);
            }
            Ok(Some(summary))
        };
        let ended = carried_out.await;
        let fields =
            json!({"steps": steps, "live_data": plan.live_data, "result": ended.as_ref().ok()});
        Ok(Document::object(fields).failed_with(ended.err()))
    })
}

async fn back_up(config: &Config) -> Result<BackupReport, Error> {
    let (_never, signals) = tokio::sync::mpsc::channel(1);
    match run_once(config.clone(), Parts::new(connect()), signals, BackupRequest::Reclaim).await? {
        holdfast_agent::RunEnd::Backup(report) => Ok(*report),
        holdfast_agent::RunEnd::Stopped => Err("the backup was stopped".into()),
    }
}

/// Prints the plan, and gives its steps.
fn print(plan: &Plan, has_vault: bool) -> Vec<String> {
    let mut steps = plan.steps();
    if plan.frees_space() && has_vault {
        steps.insert(0, "Take a backup.".to_owned());
    }
    outln!("{}", if steps.is_empty() { "There is too little to reclaim." } else { "Plan:" });
    for (number, step) in (1..).zip(&steps) {
        outln!("  {number}. {step}");
    }
    plan.live_data.iter().filter(|_| !steps.is_empty()).for_each(|text| outln!("{text}."));
    steps
}
