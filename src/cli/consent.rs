//! Gets the permit for a change: asks the user, or refuses.
//!
//! `--yes` answers only the command's own question. A caveat that stops the work is accepted by a
//! person at the prompt, or by `--accept-partial`.

use super::output::{self, Stream};
use super::terminal::fit;
use anyhow::ensure;
use holdfast_policies::outcome::{Failure, Outcome, Permit};
use std::io::{BufRead, IsTerminal, Read, Write};

/// What a command does before its first change.
#[derive(Debug, Clone, Copy)]
pub(super) enum Consent<'a> {
    /// It asks this question.
    Ask(&'a str),
    /// It has no question of its own, but asks a person about a caveat that stops it.
    Implied,
    /// `--yes` or `--dry-run`: it asks nothing.
    Unattended,
}

impl<'a> Consent<'a> {
    /// Asks the question, unless `--yes` has answered it.
    pub(super) fn unless(yes: bool, question: &'a str) -> Consent<'a> {
        if yes { Consent::Unattended } else { Consent::Ask(question) }
    }
}

/// Prints the caveats that were not printed yet; whether one is more than a note.
pub(super) fn show(outcome: &Outcome) -> bool {
    let new = outcome.show();
    new.iter().for_each(|caveat| errln!("{}", caveat.line()));
    new.iter().any(|caveat| !caveat.is_note())
}

/// Prints the caveats so far, and allows the change. A dry run calls this too, and stops after it.
pub(super) fn permit(outcome: &Outcome, consent: Consent<'_>) -> anyhow::Result<Permit> {
    show(outcome);
    let is_attended = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
    match (outcome.permit(), consent) {
        (Ok(permit), Consent::Ask(question)) => {
            ensure!(agrees(question)?, Failure::Refused.because("nothing was changed"));
            Ok(permit)
        }
        (Ok(permit), _) => Ok(permit),
        (Err(refused), Consent::Ask(_) | Consent::Implied) if is_attended => {
            let own = if let Consent::Ask(question) = consent { question } else { "Go on?" };
            if agrees(&format!("The result may not be what you asked for. {own}"))? {
                outcome.accept(&refused);
            }
            Ok(outcome.permit()?)
        }
        (Err(refused), _) => Err(refused.into()),
    }
}

fn agrees(question: &str) -> anyhow::Result<bool> {
    Ok(["y", "yes"].contains(&&*ask(&format!("{question} [y/N]"))?.to_lowercase()))
}

/// Reads a line from the terminal.
pub(super) fn ask(question: &str) -> anyhow::Result<String> {
    ensure!(
        std::io::stdin().is_terminal(),
        Failure::Refused.because("nothing was changed: there is no terminal to ask on; give --yes")
    );
    output::release();
    write!(Stream::Error, "\n{} ", fit(std::io::stderr(), question.to_owned()))?;
    let mut line = String::new();
    std::io::stdin().lock().take(4096).read_line(&mut line)?;
    Ok(line.trim().to_owned())
}
