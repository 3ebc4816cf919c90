//! `holdfast vault export`: writes a snapshot as an unencrypted file or stream.

use crate::cli::consent::{self, Consent};
use crate::cli::document::Document;
use crate::cli::input::{Backup, InputArguments};
use crate::cli::newer;
use crate::cli::output;
use crate::cli::place::check_outside;
use crate::cli::point::{PointArguments, take_state};
use crate::cli::progress::Progress;
use anyhow::{Context, bail};
use clap::Args;
use holdfast_policies::outcome::{Failure, Outcome, Permit};
use holdfast_restore::export::{Destination, ExportError, Exported};
use holdfast_restore::fetch::{self, FetchError};
use holdfast_restore::plan::{BumpChoice, BumpDecision};
use holdfast_restore::point;
use holdfast_restore::state::StateReader;
use serde_json::json;
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::PathBuf;

/// Arguments of `holdfast vault export`.
#[derive(Args)]
pub(crate) struct ExportArguments {
    /// The new file, or `-` for standard output; existing files are never replaced. For standard
    /// output, the snapshot is first written to an unnamed file in TMPDIR
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// How far to raise the revision: auto, none, or a number to add. An archive keeps its history
    /// only with none
    #[arg(long, default_value = "auto")]
    bump: BumpChoice,
    #[command(flatten)]
    which: PointArguments,
    #[command(flatten)]
    backup: InputArguments,
}

pub(super) async fn export(
    arguments: &ExportArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    // Checked first, because opening the vault can take a while.
    let destination = Destination::inspect(&arguments.to)?;
    match destination {
        Destination::Output if io::stdout().is_terminal() => {
            bail!(
                "a snapshot is binary data and is not printed to a terminal: use `--to - > \
                  snapshot.db`"
            )
        }
        Destination::Output => _ = output::takes_stdout("-".as_ref())?,
        Destination::File(ref file) => check_outside(file, &[])?,
        Destination::Stream(_) => {}
    }
    let Backup { mut vault, place, .. } =
        arguments.backup.open_for(&arguments.which, outcome).await?;
    let selected = newer::select((&vault, place.as_ref()), &arguments.which).await?;
    let selected = take_state(selected, &vault, outcome);
    let state = StateReader::open(&mut vault, &selected).await?;
    let served = point::served(vault.chain(), &selected).await;
    let bump = BumpDecision::for_file(arguments.bump, state.revision(), &served)?;
    let raised = bump
        .to
        .map(|to| format!("\nrevision raised to {to} ({})", bump.reason))
        .unwrap_or_default();
    if matches!(destination, Destination::Stream(_)) {
        output::reserve_stdout();
    }
    outln!("snapshot {}: {}{raised}", selected.number, selected.reason);
    if let Some(note) = selected.log.as_ref().and_then(point::note_on_leases) {
        outln!("{note}");
    }
    let permit = consent::permit(outcome, Consent::Implied)?;
    let progress = Progress::reading("Exporting", vault.store(), state.reader.fetch_bytes());
    let exported = write(&state, destination, bump.to, &permit).await?;
    drop(progress);
    outln!("{}", Exported { path: arguments.to.clone(), ..exported });
    Ok(Document::object(json!({
        "file": arguments.to.to_string_lossy(),
        "snapshot": selected.number,
        "revision": state.revision(),
        "raised_to": bump.to,
    })))
}

async fn write(
    state: &StateReader,
    destination: Destination,
    bump_to: Option<i64>,
    _: &Permit,
) -> anyhow::Result<Exported> {
    let stream = match destination {
        Destination::File(path) => return Ok(fetch::export(state, &path, bump_to).await?),
        Destination::Output => File::from(io::stdout().as_fd().try_clone_to_owned()?),
        Destination::Stream(path) => {
            let opened = File::options().write(true).open(&path);
            opened.with_context(|| format!("cannot write to {}", path.display()))?
        }
    };
    match fetch::export_into(state, &std::env::temp_dir(), stream, bump_to).await {
        Err(FetchError::Export(ExportError::Path { source, .. }))
            if source.kind() == io::ErrorKind::BrokenPipe =>
        {
            Err(Failure::BrokenPipe.because(source).into())
        }
        exported => Ok(exported?),
    }
}
