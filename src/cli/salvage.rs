//! `holdfast salvage`: says what is wrong with a member's files, and saves what they hold.

use super::access::DEFAULT_CONFIG;
use super::consent;
use super::contract::Output;
use super::document::Document;
use super::input::InputArguments;
use super::point::PointArguments;
use super::progress::Progress;
use super::runtime;
use anyhow::{Context, ensure};
use clap::Args;
use holdfast_policies::choice::{Candidate, served_after};
use holdfast_policies::outcome::{Answer, Failure, Kind, Outcome};
use holdfast_restore::export::{Destination, Exported};
use holdfast_restore::plan::shell_line;
use holdfast_restore::salvage::{self, Backup, MemberFiles, Report, Verdict};
use holdfast_restore::state::StateReader;
use std::path::PathBuf;

/// Arguments of `holdfast salvage`.
#[derive(Args)]
#[command(
    after_help = "Exit code 0: the result is exact. 3: it is partial, or later writes are missing. \
    4: there is nothing to save. 1: the command has failed or refused.",
    mut_arg("file", |file| file.help("An earlier snapshot of this cluster, to fill holes with")),
    mut_arg("config", |config| config.help("The agent's configuration, to fill holes from its vault"))
)]
pub(crate) struct SalvageArguments {
    /// etcd's data directory, or a database file. It is only read
    path: PathBuf,
    /// Write the result to this new file, as a snapshot for `recover --file`, etcdutl or k3s
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Write it although something is lost or doubtful
    #[arg(long, requires = "to")]
    accept_partial: bool,
    /// etcd's --wal-dir, if it has one
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    backup: InputArguments,
}

pub(crate) fn run(arguments: &SalvageArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    errln!(
        "First keep etcd from restarting (`holdfast recover --stop`, or stop its unit): each start \
         can overwrite what could be saved.\n"
    );
    let files = MemberFiles::open(&arguments.path, arguments.wal_dir.as_deref())?;
    arguments.check_destination()?;
    let backup =
        arguments.has_backup().then(|| runtime()?.block_on(arguments.read_backup(outcome)));
    let (backup, newer) = backup.transpose()?.unzip();
    consent::show(outcome);

    let progress = Progress::start("Salvaging", files.progress(arguments.to.is_some()));
    let salvaged = files.salvage(backup)?;
    let (report, is_empty) = (&salvaged.report, salvaged.report.verdict() == Verdict::Nothing);
    outcome.extend_shown(salvage::caveats(report));
    let known = report.later_backup.unwrap_or(report.revision);
    let newer = newer.filter(|_| !is_empty).unwrap_or_default();
    if let Some(Candidate { bound, text, .. }) = served_after(&newer, known) {
        let text = format!("the cluster has reached revision {}: {text}", bound.revision);
        outcome.add(Kind::LaterWrites, text);
    }
    // The report is a result too, so a file that is held back is no refusal.
    let permit = outcome.permit().ok();
    let to = arguments.to.as_deref().filter(|_| !is_empty).zip(permit.as_ref());
    let written = to.map(|(to, permit)| salvage::write(&salvaged, to, permit)).transpose()?;
    drop(progress);

    if arguments.output == Output::Table {
        outln!("{}", salvage::as_text(report));
    }
    outln!("{}", arguments.next_steps(report, permit.is_some(), written.as_ref()));
    let mut fields = salvage::as_json(report);
    fields["written"] = serde_json::json!(to.map(|(to, _)| to.to_string_lossy()));
    let failure = is_empty.then(|| Failure::NothingToSave.because("there is nothing to save"));
    Ok(Document::object(fields).failed_with(failure))
}

impl SalvageArguments {
    fn has_backup(&self) -> bool {
        !self.backup.flags().is_empty()
    }

    fn check_destination(&self) -> anyhow::Result<()> {
        let Some(to) = &self.to else { return Ok(()) };
        let is_file = matches!(Destination::inspect(to)?, Destination::File(_));
        ensure!(is_file, Failure::Refused.because("--to needs the name of a new file"));
        super::place::check_outside(to, &[])?;
        let folder = std::path::absolute(to)?.with_file_name("").canonicalize();
        let folder = folder.with_context(|| format!("cannot write {}", to.display()))?;
        for input in [&self.path].into_iter().chain(&self.wal_dir) {
            let (is_inside, input) = (folder.starts_with(input.canonicalize()?), input.display());
            let text = format!("nothing is written into {input}: give --to a file outside of it");
            ensure!(!is_inside, Failure::Refused.because(text));
        }
        Ok(())
    }

    /// The backup, and what may hold more.
    async fn read_backup(&self, outcome: &Outcome) -> anyhow::Result<(Backup, Vec<Candidate>)> {
        let mut opened = self.backup.open_for_salvage(outcome).await?;
        let (source, newest) = ((&opened.vault, opened.place.as_ref()), PointArguments::default());
        let (selected, newer) = super::newer::select_among(source, &newest).await?;
        // The backup only fills holes, so any of its revisions will do.
        let selected = outcome.take(selected.answered_by(&[Answer::Revision]));
        let state = StateReader::open(&mut opened.vault, &selected).await?;
        let total = state.reader.fetch_bytes();
        let _progress = Progress::reading("Reading the backup", opened.vault.store(), total);
        Ok((salvage::backup_of(&state, &std::env::temp_dir()).await?, newer))
    }

    fn next_steps(&self, report: &Report, may_write: bool, written: Option<&Exported>) -> String {
        let verdict = report.verdict();
        let backup = match report.later_backup.filter(|_| verdict != Verdict::Nothing) {
            Some(later) => {
                let words = [vec!["holdfast".into(), "recover".into()], self.backup.flags()];
                format!(
                    "The backup is newer than this result. To get its revision {later} instead:\n  {}\n",
                    shell_line(&words.concat())
                )
            }
            None if verdict == Verdict::Exact || self.has_backup() => String::new(),
            None => format!(
                "A backup may give more: add --file SNAPSHOT, or --config {DEFAULT_CONFIG}.\n"
            ),
        };
        let to = if self.to.is_some() { "" } else { " --to rescued.db" };
        backup
            + &match (written, verdict) {
                (Some(written), _) => {
                    let words = ["holdfast", "recover", "--file", &written.path.to_string_lossy()];
                    format!(
                        "{written}\nTo bring this node back:\n  {}",
                        shell_line(&words.map(str::to_owned))
                    )
                }
                (None, Verdict::Exact) if may_write => format!("To save it, add{to}"),
                (None, Verdict::Exact | Verdict::Partial) => {
                    format!("Nothing was written. To save it, add{to} --accept-partial")
                }
                (None, Verdict::Nothing) if self.has_backup() => {
                    "Nothing was written. Restore the backup itself, with `holdfast recover`."
                        .into()
                }
                (None, Verdict::Nothing) => {
                    "Nothing was written. If this is an archive, unpack it first.".into()
                }
            }
    }
}
