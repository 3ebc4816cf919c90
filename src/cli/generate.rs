//! `holdfast generate`: man pages and shell completions, made from the definition of the command
//! line.

use super::document::Document;
use super::output;
use super::{help, reference};
use anyhow::Context;
use clap::Args;
use clap_complete::Shell;
use holdfast_policies::outcome::Outcome;
use std::io::Write;
use std::path::{Path, PathBuf};

/// What to write, and where.
#[derive(Args)]
#[group(required = true, multiple = true)]
pub(crate) struct GenerateArguments {
    /// Write a man page for each command into this directory
    #[arg(long, value_name = "DIRECTORY")]
    man: Option<PathBuf>,
    /// Write the reference of commands, configuration and metrics into this directory
    #[arg(long, value_name = "DIRECTORY")]
    reference: Option<PathBuf>,
    /// Write completions for bash into this file, or - to print them
    #[arg(long, value_name = "FILE")]
    bash_completion: Option<PathBuf>,
    /// Write completions for fish into this file, or - to print them
    #[arg(long, value_name = "FILE")]
    fish_completion: Option<PathBuf>,
    /// Write completions for zsh into this file, or - to print them
    #[arg(long, value_name = "FILE")]
    zsh_completion: Option<PathBuf>,
}

/// Writes all that was asked for.
pub(crate) fn run(arguments: &GenerateArguments, _: &Outcome) -> anyhow::Result<Document> {
    if let Some(directory) = &arguments.man {
        std::fs::create_dir_all(directory)
            .and_then(|()| clap_mangen::generate_to(help::command(), directory))
            .with_context(|| format!("cannot write man pages into {}", directory.display()))?;
    }
    if let Some(directory) = &arguments.reference {
        for (name, text) in reference::pages() {
            std::fs::create_dir_all(directory)
                .and_then(|()| std::fs::write(directory.join(name), text))
                .with_context(|| format!("cannot write {name} into {}", directory.display()))?;
        }
    }
    let files = [
        (Shell::Bash, &arguments.bash_completion),
        (Shell::Fish, &arguments.fish_completion),
        (Shell::Zsh, &arguments.zsh_completion),
    ];
    for (shell, file) in files {
        if let Some(file) = file {
            write_completion(shell, file)?;
        }
    }
    let places = [&arguments.man, &arguments.reference].into_iter().chain(files.map(|it| it.1));
    let written = Vec::from_iter(places.flatten().map(|path| path.to_string_lossy()));
    Ok(Document::object(serde_json::json!({"written": written})))
}

fn write_completion(shell: Shell, file: &Path) -> anyhow::Result<()> {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut help::command(), "holdfast", &mut text);
    if output::takes_stdout(file)? {
        let mut out = output::data();
        return Ok(out.write_all(&text).and_then(|()| out.flush())?);
    }
    std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}
