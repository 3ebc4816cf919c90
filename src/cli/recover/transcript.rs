//! The output of a run that changes the machine. The run goes on if its terminal is lost, and its
//! result can then be read in a file.

use crate::cli::terminal::fit;
use holdfast_restore::recover::journal::FOLDER;
use holdfast_vault::ownership::create_private_folders;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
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

    /// Writes a line only to the file.
    pub(super) fn note(&self, text: &str) {
        if let Some(mut file) = self.0.as_ref() {
            let _ = writeln!(file, "{text}");
        }
    }

    pub(super) fn print(&self, mut stream: impl Write + AsFd, text: impl Display) {
        let text = text.to_string();
        self.note(&text);
        let fitted = fit(&stream, text);
        let _ = writeln!(stream, "{fitted}");
    }
}
