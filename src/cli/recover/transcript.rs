//! The output of a run that changes the machine. The run goes on if its terminal is lost, and its
//! result can then be read in a file.

use crate::cli::output::Stream;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::recover::journal::FOLDER;
use holdfast_vault::ownership::create_private_folders;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

/// The default only prints.
#[derive(Default)]
pub(super) struct Transcript(Option<File>);

impl Transcript {
    pub(super) fn begin() -> io::Result<Transcript> {
        signal_hook::flag::register(signal_hook::consts::SIGHUP, Arc::default())?;
        let folder = Path::new(FOLDER);
        // A full disk must not keep an undo from running.
        Ok(Transcript(
            create_private_folders(folder)
                .and_then(|()| File::create(folder.join("last-run.log")))
                .ok(),
        ))
    }

    /// Writes to the file what the command prints at its end.
    pub(super) fn end(&self, outcome: &Outcome, error: Option<&anyhow::Error>) {
        outcome.caveats().iter().for_each(|caveat| self.note(&caveat.line()));
        error.inspect(|error| self.note(&crate::cli::describe(error)));
    }

    fn note(&self, text: &str) {
        if let Some(mut file) = self.0.as_ref() {
            let _ = writeln!(file, "{text}");
        }
    }

    pub(super) fn print(&self, stream: Stream, text: impl Display) {
        let text = text.to_string();
        self.note(&text);
        stream.sentence(text);
    }
}
