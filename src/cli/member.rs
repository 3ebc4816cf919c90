//! `holdfast member`: looks at a member of `holdfast run`, and answers its questions.

use super::consent::{self, Consent};
use super::document::Document;
use super::point::{ahead_of_clock, parse_past_time, refuse_future};
use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use holdfast_agent::Config;
use holdfast_agent::vaults::VaultPlace;
use holdfast_appliance::Source;
use holdfast_appliance::commands::{Ordered, Report, Request, ask};
use holdfast_policies::moment::Moment;
use holdfast_policies::outcome::{Caveat, Kind, Outcome};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a member may be away, fail or ask, before a command stops following it.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// `--config`.
#[derive(Args)]
pub(crate) struct ConfigArgument {
    /// The agent's configuration
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CONFIG", default_value = super::access::DEFAULT_CONFIG)]
    config: PathBuf,
}

impl ConfigArgument {
    pub(super) fn load(&self) -> anyhow::Result<Config> {
        Ok(Config::load(&self.config)?)
    }
}

/// The commands for the member on this machine.
#[derive(Subcommand)]
pub(crate) enum MemberCommand {
    /// Show what the members do or wait for; exit with 0 if this one serves
    Status(ConfigArgument),
    /// Make all members begin a new cluster, by default from the newest data
    Recover(RecoverArguments),
    /// Move this member's data aside, and join the others
    Join(ConfigArgument),
    /// Take this member out of the cluster, before you lower the number of members
    Leave(ConfigArgument),
    /// Delete the old data that this member has moved aside
    Clean(ConfigArgument),
    /// Accept a new vault, or one that was rolled back; this removes agent.json
    ForgetVault(ConfigArgument),
}

/// Arguments of `holdfast member recover`.
#[derive(Args)]
pub(crate) struct RecoverArguments {
    #[command(flatten)]
    config: ConfigArgument,
    /// Members that will never start with their data again. If they are only cut off, you will have
    /// two clusters
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    lost: Vec<String>,
    /// Continue from this member's data, whatever the vault has
    #[arg(long, group = "source")]
    survivor: bool,
    /// Restore the vault's newest state, whatever the members have and whoever wrote it
    #[arg(long, group = "source")]
    restore: bool,
    /// Go back to this revision, also while the cluster serves
    #[arg(long, group = "source")]
    revision: Option<i64>,
    /// Go back to this time, such as "2027-01-31 14:00" or "2 hours ago", also while it serves
    #[arg(long, group = "source", value_parser = parse_past_time)]
    time: Option<Moment>,
    /// Go on although something is lost or doubtful; the exit code is then not 0
    #[arg(long, help_heading = "Scripts")]
    accept_partial: bool,
}

impl RecoverArguments {
    fn source(&self) -> Source {
        match (self.revision, &self.time) {
            (Some(revision), _) => Source::Revision(revision),
            (_, Some(time)) => {
                errln!("--time is {time}");
                Source::Time(time.timestamp().as_millisecond())
            }
            _ if self.survivor => Source::Survivor,
            _ if self.restore => Source::Vault,
            _ => Source::Newest,
        }
    }
}

pub(crate) fn run(command: &MemberCommand, outcome: &Outcome) -> anyhow::Result<Document> {
    let runtime = super::runtime()?;
    let (config, request) = match command {
        MemberCommand::Status(config) => return runtime.block_on(status(config, outcome)),
        MemberCommand::Recover(arguments) => return runtime.block_on(recover(arguments, outcome)),
        MemberCommand::Join(config) => (config, Request::Join),
        MemberCommand::Leave(config) => (config, Request::Leave),
        MemberCommand::Clean(config) => (config, Request::Clean),
        MemberCommand::ForgetVault(config) => (config, Request::ForgetVault),
    };
    let directory = config.load()?.state_directory;
    runtime.block_on(async {
        let answer: String = ask(&directory, &request).await?;
        outln!("{answer}");
        let mut fields = json!({"answer": answer});
        if matches!(request, Request::Join) {
            fields["member"] = json!(follow(&directory).await?);
        }
        Ok(Document::object(fields))
    })
}

async fn status(config: &ConfigArgument, outcome: &Outcome) -> anyhow::Result<Document> {
    let report: Report = ask(&config.load()?.state_directory, &Request::Status).await?;
    outln!("{report}");
    let text = format!("this member does not serve, or has an alarm; it {}", report.activity);
    outcome.extend_shown((!report.serves).then(|| Caveat::new(Kind::CheckFailed, text)));
    Ok(Document::object(json!(report)))
}

async fn recover(arguments: &RecoverArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let source = arguments.source();
    let Config { state_directory: directory, vault, .. } = arguments.config.load()?;
    if let Some(time) = ahead_of_clock(arguments.time.as_ref()) {
        let place = VaultPlace::configured(&vault, &super::access::env())?;
        refuse_future(Some(time), place.open(place.options()).await?.chain()).await?;
    }
    let before: Report = ask(&directory, &Request::Status).await?;
    let order = async |accepts_partial| {
        let (lost, accepts_partial) = (arguments.lost.clone(), Some(accepts_partial));
        let request = Request::Recover { source, lost, accepts_partial };
        anyhow::Ok(outcome.take(ask::<Ordered>(&directory, &request).await?.noted(source)))
    };
    let mut answer = order(arguments.accept_partial).await?;
    consent::permit(outcome, Consent::Implied)?;
    if answer.is_none() {
        answer = order(true).await?;
    }
    let answer = answer.context("the member has not taken the command")?;
    outln!("{answer}");
    let after = follow(&directory).await?;
    ensure!(after.cluster_id != before.cluster_id, "the old cluster serves, and was not replaced");
    after.last_recovery.iter().for_each(|text| outln!("{text}."));
    // The member that has begun the cluster has read the vault again.
    let known = outcome.caveats();
    let new =
        after.last_recovery_doubts.iter().filter(|it| known.iter().all(|own| own.text() != *it));
    new.for_each(|doubt| outcome.add(Kind::RecoveredInPart, doubt));
    Ok(Document::object(json!({"answer": answer, "member": after})))
}

/// Prints the member's steps until it serves. Its process restarts on the way.
async fn follow(directory: &Path) -> anyhow::Result<Report> {
    let (mut shown, mut stalled) = (String::new(), Duration::ZERO);
    loop {
        let began = Instant::now();
        tokio::time::sleep(POLL_INTERVAL).await;
        let problem = match ask::<Report>(directory, &Request::Status).await {
            Ok(report) => {
                if report.activity != shown {
                    outln!("  this member {}", report.activity);
                    shown.clone_from(&report.activity);
                }
                match report.phase.as_str() {
                    _ if report.serves => return Ok(report),
                    "asking" | "failing" | "left" | "serving" => {
                        "see `holdfast member status`".to_owned()
                    }
                    _ => continue,
                }
            }
            Err(error) => error.to_string(),
        };
        stalled += began.elapsed();
        if stalled > STALL_TIMEOUT {
            bail!("the command stays in force, but this member is not ready yet: {problem}");
        }
    }
}
