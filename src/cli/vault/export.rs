//! `holdfast vault export`: writes a snapshot as an unencrypted file or stream.

use crate::cli::input::{Backup, InputArguments};
use crate::cli::newer::{Chosen, print_last_lines};
use crate::cli::now_ms;
use crate::cli::point::PointArguments;
use crate::cli::progress::Progress;
use anyhow::{Context, bail};
use clap::Args;
use holdfast_restore::export::{Destination, ExportError, Exported};
use holdfast_restore::fetch::{self, FetchError};
use holdfast_restore::plan::{BumpChoice, BumpDecision};
use holdfast_restore::point;
use holdfast_restore::state::StateReader;
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::process::ExitCode;

/// Arguments of `holdfast vault export`.
#[derive(Args)]
pub(crate) struct ExportArguments {
    /// The new file, or `-` for standard output; existing files are never replaced. For standard
    /// output, the snapshot is first written to an unnamed file in TMPDIR
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
    /// How far to raise the revision: auto, none, or a number to add. For a tool that does not
    /// raise it when it restores the file, such as k3s
    #[arg(long, default_value = "none")]
    bump: BumpChoice,
    #[command(flatten)]
    which: PointArguments,
    #[command(flatten)]
    backup: InputArguments,
}

pub(super) async fn export(arguments: &ExportArguments) -> anyhow::Result<ExitCode> {
    // Checked first, because opening the vault can take a while.
    let stream = match Destination::inspect(&arguments.to)? {
        Destination::File(_) => None,
        Destination::Output if io::stdout().is_terminal() => {
            bail!(
                "a snapshot is binary data and is not printed to a terminal: use `--to - > \
                  snapshot.db`"
            )
        }
        Destination::Output => Some(File::from(io::stdout().as_fd().try_clone_to_owned()?)),
        Destination::Stream(path) => {
            let opened = File::options().write(true).open(&path);
            Some(opened.with_context(|| format!("cannot write to {}", path.display()))?)
        }
    };
    let Backup { mut vault, place, .. } = arguments.backup.open_to_restore().await?;
    let Chosen { selected, objections } =
        Chosen::select((&vault, place.as_ref()), &arguments.which).await?;
    let state = StateReader::open(&mut vault, &selected).await?;
    let mark = match arguments.bump {
        BumpChoice::Auto => point::high_water(vault.chain(), &selected).await,
        _ => Default::default(),
    };
    let bump = BumpDecision::decide(
        arguments.bump,
        state.revision(),
        (&mark, now_ms()),
        state.reader.facts().kubernetes,
    )?;
    let raised = bump
        .to
        .map(|to| format!("\nrevision raised to {to} ({})", bump.reason))
        .unwrap_or_default();
    let selection = format!("snapshot {}: {}{raised}", selected.number, selected.reason);
    let progress_line =
        || Progress::reading("Exporting", vault.store(), state.reader.fetch_bytes());
    let Some(stream) = stream else {
        outln!("{selection}");

        let progress = progress_line();
        let exported = fetch::export(&state, &arguments.to, bump.to).await?;
        drop(progress);
        outln!("{exported}");
        print_last_lines(&objections, state.revision());
        return Ok(ExitCode::SUCCESS);
    };
    errln!("{selection}");
    let folder = std::env::temp_dir();
    let progress = progress_line();
    let exported = fetch::export_into(&state, &folder, stream, bump.to).await;
    drop(progress);
    match exported {
        Ok(exported) => {
            errln!("{}", Exported { path: arguments.to.clone(), ..exported });
            print_last_lines(&objections, state.revision());
            Ok(ExitCode::SUCCESS)
        }
        // The reader closed the pipe: exit with SIGPIPE's code.
        Err(FetchError::Export(ExportError::Path { source, .. }))
            if source.kind() == io::ErrorKind::BrokenPipe =>
        {
            Ok(ExitCode::from(141))
        }
        Err(error) => Err(error.into()),
    }
}
