//! `holdfast drill`: tests a snapshot by restoring it.

use super::access::VaultPlace;
use super::contract::Output;
use super::document::Document;
use super::input::{Backup, InputArguments};
use super::output::{self, takes_stdout};
use super::point::PointArguments;
use super::progress::Progress;
use super::vault::check::{is_hiding, record, tell_agent};
use super::{consent, now_ms, runtime};
use anyhow::{Context, ensure};
use clap::Args;
use holdfast_agent::config::Config;
use holdfast_agent::daemon::socket::notify_of_findings;
use holdfast_agent::vaults::damage;
use holdfast_policies::health::{Check, Observation, Subject};
use holdfast_policies::outcome::{Caveat, Kind, Noted, Outcome};
use holdfast_restore::drill::{
    DrillReport, DrillRequest, History, KubernetesOptions, NO_CHECKSUM, Recorded, drill, page,
    page_of_error,
};
use holdfast_restore::point::{self, Points};
use holdfast_restore::readiness::Findings;
use holdfast_restore::select::Selected;
use holdfast_restore::server::ServerProgram;
use holdfast_vault::Vault;
use holdfast_vault::hidden::LogSearch;
use holdfast_vault::ownership::create_private_folders;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Arguments of `holdfast drill`.
#[derive(Args)]
pub(crate) struct DrillArguments {
    #[command(flatten)]
    backup: InputArguments,
    #[command(flatten)]
    which: PointArguments,
    /// The etcd binary to start instead of the bundled server; a name without a slash is looked up
    /// in PATH
    #[arg(long, value_name = "FILE")]
    server: Option<PathBuf>,
    /// A kube-apiserver binary to start on the restored member, in a network namespace of its own
    /// [default: drill.apiServerBinary of the agent's configuration, else none]
    #[arg(long, value_name = "FILE")]
    api_server: Option<PathBuf>,
    /// The API server's EncryptionConfiguration; the drill fails unless it opens every value
    /// [default: drill.encryptionConfig of the agent's configuration, else the stored files' keys]
    #[arg(long, value_name = "FILE")]
    encryption_config: Option<PathBuf>,
    /// Also write the report as one HTML page, with the restorable times and the past drills
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Directory for the sandbox [default: the system's temporary directory if it is writable, else
    /// the agent's drill.directory]; it holds the whole database unencrypted while the drill runs
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
    /// Number of records to read from the server and compare one by one
    #[arg(long, default_value_t = 500)]
    sample: usize,
    /// Time limit for the server's first linearizable read, and for the API server's
    /// first answer
    #[arg(long, value_name = "DURATION", default_value = "300s", value_parser = super::duration_or_number::<1>)]
    boot_deadline: Duration,
    /// Greatest allowed age of the newest data, such as 8d [default: from the agent's schedule, or
    /// 25h if that is unknown]
    #[arg(long, value_name = "DURATION", value_parser = holdfast_policies::duration::parse)]
    max_age: Option<Duration>,
    /// Do not write the report into the vault (for read-only access)
    #[arg(long)]
    no_record: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

impl DrillArguments {
    /// The flags, or else the agent's configuration.
    fn kubernetes(&self, config: Option<&Config>) -> KubernetesOptions {
        let usual = configured(config);
        KubernetesOptions {
            encryption_config: self.encryption_config.clone().or(usual.encryption_config),
            api_server: self.api_server.clone().or(usual.api_server),
            ..usual
        }
    }

    fn request(&self, selected: Noted<Selected>, config: Option<&Config>) -> DrillRequest {
        let parent = self.directory.clone().unwrap_or_else(|| default_directory(config));
        let server = ServerProgram::named_or_bundled(self.server.as_deref());
        let usual = DrillRequest::new(selected.peek().number, server, &parent);
        DrillRequest {
            selected,
            sample: self.sample,
            boot_deadline: self.boot_deadline,
            max_age: self.max_age,
            kubernetes: self.kubernetes(config),
            ..usual
        }
    }

    fn write_page(&self, page: &str) -> anyhow::Result<()> {
        self.report.iter().try_for_each(|file| write_page(file, page))
    }
}

/// Writes the page of `--report`, but over no other kind of file.
pub(super) fn write_page(file: &Path, page: &str) -> anyhow::Result<()> {
    if takes_stdout(file)? {
        let mut out = output::data();
        // A failure is recorded, and decides the exit code.
        let _ = out.write_all(page.as_bytes()).and_then(|()| out.flush());
        return Ok(());
    }
    ensure!(
        !is_other_file(file),
        "{} exists and is not a report of a drill; give --report another file",
        file.display()
    );
    std::fs::write(file, page)
        .with_context(|| format!("cannot write the report {}", file.display()))
}

/// Whether a file has something else than a page, such as a snapshot or keys.
fn is_other_file(path: &Path) -> bool {
    const PAGE: &[u8] = b"<!doctype html";
    let mut start = Vec::new();
    let read = |file: std::fs::File| file.take(PAGE.len() as u64).read_to_end(&mut start);
    path.is_file()
        && std::fs::File::open(path).and_then(read).is_ok_and(|count| count > 0)
        && !start.eq_ignore_ascii_case(PAGE)
}

/// What the agent's drills use for Kubernetes data.
pub(super) fn configured(config: Option<&Config>) -> KubernetesOptions {
    let connect = super::access::connect();
    match config.and_then(|config| config.drill.as_ref()) {
        Some(drill) => drill.kubernetes(connect),
        None => KubernetesOptions { connect_kms: Some(connect), ..KubernetesOptions::default() },
    }
}

/// Where sandboxes are created without `--directory`. The temporary directory comes first, since
/// the caller may lack access to the agent's.
pub(super) fn default_directory(config: Option<&Config>) -> PathBuf {
    let temporary = std::env::temp_dir();
    let directory = match config.filter(|_| tempfile::tempfile_in(&temporary).is_err()) {
        Some(Config { drill: Some(drill), .. }) => drill.directory.clone(),
        Some(config) => config.state_directory.join("drills"),
        None => return temporary,
    };
    // If this fails, so does the first use, with a message that names the directory.
    let _ = create_private_folders(&directory);
    directory
}

pub(crate) fn run(arguments: &DrillArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    // If this process is killed, the page of an earlier drill must not stand for this one.
    if let Some(file) = &arguments.report
        && !takes_stdout(file)?
    {
        write_page(file, &page_of_error("It has begun and has not ended.", now_ms()))?;
    }
    let runtime = runtime()?;
    let result = runtime.block_on(prove_unless_stopped(arguments, outcome));
    // Nothing that a stopped drill still computes is of use.
    runtime.shutdown_background();
    result.inspect_err(|error| {
        // The drill's error is the one to tell.
        let _ = arguments.write_page(&page_of_error(&super::describe(error), now_ms()));
        // Exit code 1 would say that the backup has failed its drill.
        if let Some(Stopped(signal)) = error.downcast_ref() {
            consent::show(outcome);
            output::release();
            std::process::exit(holdfast_server::run::end_by_signal(signal.as_raw_value()).into());
        }
    })
}

#[derive(Debug)]
struct Stopped(SignalKind);

impl std::fmt::Display for Stopped {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the drill was stopped by a signal, and has proven nothing")
    }
}

/// Dropping a drill removes its sandbox, which holds the database unencrypted.
async fn prove_unless_stopped(
    arguments: &DrillArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let signal = tokio::select! {
        result = Box::pin(prove(arguments, outcome)) => return result,
        _ = interrupt.recv() => SignalKind::interrupt(),
        _ = terminate.recv() => SignalKind::terminate(),
    };
    Err(anyhow::Error::msg(Stopped(signal)))
}

async fn prove(arguments: &DrillArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let imports = arguments.directory.clone().unwrap_or_else(std::env::temp_dir);
    let Backup { mut vault, place, has_checksum } =
        arguments.backup.open_for_drill(&arguments.which, &imports, outcome).await?;
    let config = place.as_ref().and_then(|place| place.config.as_ref());
    let agent = config.map(|config| config.state_directory.clone());
    let is_replica = match &place {
        Some(place) => place.is_replica(&vault).await?,
        None => false,
    };
    let is_present = place.as_ref().is_some_and(|place| !place.is_past());
    let (selected, hidden) = tokio::join!(
        arguments.which.select(vault.chain()),
        VaultPlace::hidden(&vault, LogSearch::Whole)
    );
    let is_hiding = is_hiding(&hidden);
    outcome.take(hidden.answered_by(&arguments.which.answers()));
    let records_damage = !arguments.no_record && is_present;
    let is_recorded = records_damage && !is_replica;
    let newest = vault.chain().catalogue().latest().map(|newest| newest.number);
    let wanted = newest.filter(|_| arguments.which.is_default());
    if selected.is_err() {
        report_damage(&mut vault, wanted, agent.as_deref(), records_damage, outcome).await;
    }
    let selected = selected?;
    outcome.extend(selected.caveats().to_vec());
    consent::show(outcome);
    let is_newest = arguments.which.is_default()
        || Points::find(vault.chain()).await.is_ok_and(|points| points.is_newest(selected.peek()));
    let number = selected.peek().number;
    let request = DrillRequest {
        record: is_recorded && !is_hiding,
        is_of_older_state: !is_newest,
        ..arguments.request(selected, config)
    };
    let total = point::open(&mut vault, request.selected.peek())
        .await
        .map_or(0, |reader| reader.fetch_bytes());
    let progress = Progress::reading("Restoring", vault.store(), total);
    let mut report = outcome.take(drill(&mut vault, &request).await?);
    report
        .notes
        .extend(is_replica.then(|| "this store is a replica, which takes no report".into()));
    report.notes.extend((!has_checksum).then(|| NO_CHECKSUM.to_owned()));
    report.lacks_checksum = !has_checksum;
    drop(progress);
    if is_recorded && !matches!(report.recorded, Recorded::InCommit(_)) {
        record(&vault, &[], report.observations(&request, vault.chain()), outcome).await;
    }
    if !report.passed() {
        // An earlier snapshot and the log stand in for a broken one.
        let suspect = damage::suspected_by(&report).or(wanted.filter(|newest| *newest != number));
        report_damage(&mut vault, suspect, agent.as_deref(), records_damage, outcome).await;
    }
    if let (Some(directory), Recorded::InCommit(_)) = (agent, &report.recorded) {
        // Without this, the agent notices the report a little later.
        notify_of_findings(&directory).await;
    }
    // A drill of a chosen state, or of a file, says nothing about the backups as a whole.
    if is_present && (arguments.which.is_default() || arguments.which.is_latest()) {
        outcome.extend(report.overdue());
        if report.passed() {
            outcome.extend(Findings::losses(&vault, now_ms()).await);
        }
    }
    present(arguments, &vault, report, outcome).await
}

/// Prints the report, and writes its page.
async fn present(
    arguments: &DrillArguments,
    vault: &Vault,
    mut report: DrillReport,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    let mut objections = outcome.caveats();
    objections.retain(|caveat| !caveat.is_note());
    match arguments.output {
        Output::Json => {}
        Output::Table if vault.cluster_name().is_empty() => outln!("{report}"),
        Output::Table => outln!("{report}\n  cluster {}", vault.cluster_name()),
    }
    outcome.extend_shown(report.notes.iter().map(|note| Caveat::new(Kind::NotCovered, note)));
    outcome.extend_shown(report.failure.iter().map(|it| Caveat::new(Kind::CheckFailed, it)));
    if let Recorded::Failed(_) = report.recorded {
        outcome.extend_shown([Caveat::new(Kind::NotRecorded, &report.recorded)]);
    }
    if arguments.report.is_some() {
        let mut history = History::read(vault).await;
        let failed = |it: &Caveat| Observation::failed(Check::Stores, Subject::Cluster, it.text());
        history.observations.extend(objections.iter().map(failed));
        arguments.write_page(&page(&report, &history))?;
    }
    report.notes.extend(objections.iter().map(Caveat::line));
    let mut fields = serde_json::to_value(&report)?;
    fields["cluster_name"] = vault.cluster_name().into();
    Ok(Document::object(fields))
}

/// Tells the agents of damage in `snapshot` and in the log of the newest state. The drill's
/// own failure is the result, whatever happens here.
async fn report_damage(
    vault: &mut Vault,
    snapshot: Option<u64>,
    state: Option<&Path>,
    is_recorded: bool,
    outcome: &Outcome,
) {
    if state.is_none() && !is_recorded {
        return;
    }
    let mut damaged = Vec::new();
    if let Some(number) = snapshot {
        damaged.extend(damage::search(vault, number).await.unwrap_or_default());
    }
    let searched = snapshot.and_then(|number| damage::located(number, &damaged));
    if let Ok(points) = Points::find(vault.chain()).await {
        // Selecting it reads its log.
        drop(points.newest().await);
        damaged.extend(damage::of_log(vault.chain(), &points.restorable.log));
    }
    if is_recorded {
        record(vault, &damaged, Vec::from_iter(searched), outcome).await;
    }
    tell_agent(state, &damaged, outcome).await;
}
