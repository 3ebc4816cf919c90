//! `holdfast vault export`: writes a snapshot as an unencrypted file or stream.

use crate::cli::access::VaultArguments;
use crate::cli::point::PointArguments;
use crate::cli::progress::Progress;
use anyhow::{Context, bail};
use clap::Args;
use holdfast_restore::export::{Destination, ExportError, Exported};
use holdfast_restore::fetch::{self, FetchError};
use holdfast_restore::point;
use holdfast_vault::snapshot::ReadOptions;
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
    #[command(flatten)]
    which: PointArguments,
    #[command(flatten)]
    vault: VaultArguments,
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
    let mut vault = arguments.vault.resolve()?.open().await?;
    let selected = arguments.which.select(vault.chain()).await?;
    let reader = point::open(&mut vault, &selected).await?;
    let selection = format!("snapshot {}: {}", selected.number, selected.reason);
    let progress_line = || Progress::reading("Exporting", vault.store(), reader.fetch_bytes());
    let Some(stream) = stream else {
        println!("{selection}");
        let options = ReadOptions::default();
        let progress = progress_line();
        let exported = fetch::export(&reader, &arguments.to, selected.trim_to, options).await?;
        drop(progress);
        println!("{exported}");
        return Ok(ExitCode::SUCCESS);
    };
    eprintln!("{selection}");
    let folder = std::env::temp_dir();
    let progress = progress_line();
    let exported = fetch::export_into(&reader, &folder, stream, selected.trim_to).await;
    drop(progress);
    match exported {
        Ok(exported) => {
            eprintln!("{}", Exported { path: arguments.to.clone(), ..exported });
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
