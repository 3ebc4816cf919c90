//! Ends every command: prints its caveats, its last line and its JSON, and gives the exit code.

use super::contract::{Contract, Role};
use super::document::{Body, Document, Items};
use super::output::{self, Stream};
use super::{consent, describe, failure};
use holdfast_policies::outcome::{Caveat, Failure, Outcome, Refused};
use holdfast_restore::plan::shell_line;
use serde_json::json;
use std::io::{ErrorKind, Write};
use zeroize::{Zeroize, Zeroizing};

/// Prints how the command has ended, and returns its exit code.
pub(crate) fn finish(contract: Contract, outcome: &Outcome, ended: anyhow::Result<Document>) -> u8 {
    let Document { body, failure: error } =
        ended.unwrap_or_else(|error| Document::none().failed_with(Some(error)));
    let (codes, kind) = (contract.role.codes(), error.as_ref().map(failure::kind_of));
    let code = outcome.exit_code(kind, codes);
    if code != 0 {
        output::release();
    }
    let message = error.as_ref().map(|it| holdfast_agent::config::sandbox::explain(describe(it)));
    let has_failed_to_write = !contract.role.changes() && output::stdout_failure().is_some();
    if contract.is_json && !output::is_held() && !output::has_data() {
        let failure = (code != 0).then(|| (kind.unwrap_or(Failure::Shortfall), message.as_deref()));
        if let Err(unread) = print_json(body, &outcome.caveats(), failure) {
            errln!("holdfast: {unread}");
            return outcome.exit_code(Some(Failure::Output), codes);
        }
    }

    let is_refusal = error.as_ref().is_some_and(|error| error.is::<Refused>());
    // The steps of a change may have pushed the plan's caveats off the screen.
    if contract.role.changes() && !contract.is_dry_run && error.is_none() {
        outcome.repeat();
    }
    let has_warned = consent::show(outcome);
    // What a command has changed stays, whether or not anybody could read of it.
    let lost = output::stdout_failure().filter(|_| contract.is_json || !contract.role.changes());
    if let Some(lost) = lost.filter(|_| code == 0 || has_failed_to_write) {
        if lost.kind() == ErrorKind::BrokenPipe {
            return outcome.exit_code(Some(Failure::BrokenPipe), codes);
        }
        output::release();
        errln!("holdfast: cannot write to standard output: {lost}");
        return outcome.exit_code(Some(Failure::Output), codes);
    }
    match (kind, message) {
        _ if is_refusal => {
            errln!(
                "holdfast: nothing was changed, because of the warnings above. To go on anyway:"
            );
            Stream::Error.line(&format!("  {}", way_on(std::env::args_os().skip(1))));
        }
        // The report of a check names its problems itself.
        (None, _) if contract.role == Role::Checks && !has_warned => {}
        (None | Some(Failure::Differences), _) if outcome.falls_short() => {
            errln!(
                "holdfast: this falls short of what was asked for; see above (exit code {code})"
            );
        }
        (Some(Failure::Differences | Failure::BrokenPipe), _) | (_, None) => {}
        (_, Some(message)) => errln!("holdfast: {message}"),
    }
    code
}

/// `failure`: its kind and message, unless the exit code is 0. Fails if a list cannot be read.
fn print_json(
    body: Body,
    caveats: &[Caveat],
    failure: Option<(Failure, Option<&str>)>,
) -> Result<(), String> {
    let (mut is_open, mut unread) = (false, None);
    let mut fields = match (body, failure) {
        (Body::Plain(value), _) => {
            print(&format!("{value:#}"));
            return Ok(());
        }
        (Body::Object(fields), _) => fields,
        (Body::Streamed(fields, name, items), _) => {
            let error = begin_with_list(name, items).err();
            (is_open, unread) = (true, error.filter(|_| output::stdout_failure().is_none()));
            fields
        }
        (_, Some((_, Some(_)))) => json!({}),
        _ => return Ok(()),
    };
    let unread = unread.as_ref().map(describe);
    let failure = unread.as_deref().map(|text| (Failure::Output, Some(text))).or(failure);
    (fields["ok"], fields["caveats"]) = (json!(failure.is_none()), json!(caveats));
    if let Some((kind, message)) = failure {
        fields["kind"] = json!(kind);
        if let Some(message) = message.filter(|_| fields["error"].is_null()) {
            fields["error"] = json!(message);
        }
    }
    // A document with a new recovery key fits, so that no copy of the key is left behind.
    let mut text = Zeroizing::new(String::with_capacity(16 << 10));
    let _ = std::fmt::Write::write_fmt(&mut *text, format_args!("{fields:#}"));
    if let Some(serde_json::Value::String(key)) = fields.get_mut("recovery_key") {
        key.zeroize();
    }
    if is_open {
        text.replace_range(..1, "\n  ],");
    }
    print(&text);
    unread.map_or(Ok(()), Err)
}

/// The list comes first, so that `ok` can still say whether it is whole.
fn begin_with_list(name: &str, items: Items) -> anyhow::Result<()> {
    let (mut out, mut separator) = (output::data(), "");
    write!(out, "{{\n  {}: [", json!(name))?;
    items(&mut |item| write!(out, "{}\n    {item}", std::mem::replace(&mut separator, ",")))?;
    Ok(out.flush()?)
}

/// Prints the JSON for a command line that cannot be parsed.
pub(super) fn print_usage_error(message: &str) {
    drop(print_json(Body::None, &[], Some((Failure::Usage, Some(message)))));
}

fn print(document: &str) {
    let (mut out, _) = output::data().into_parts();
    // A failure is recorded, and decides the exit code.
    let _ = writeln!(out, "{document}").and_then(|()| out.flush());
}

/// This command line with `--accept-partial`, and without passwords and pipes.
fn way_on(arguments: impl Iterator<Item = std::ffi::OsString>) -> String {
    let repeatable = |flag: &str, value: &str| match (flag, value.split_once(':')) {
        ("--password", _) => "PASSWORD".to_owned(),
        ("--user", Some((name, _))) => format!("{name}:PASSWORD"),
        _ => super::repeated_path(value.as_ref()),
    };
    let mut words = vec!["holdfast".to_owned()];
    for word in arguments {
        let word = word.to_string_lossy();
        words.push(match word.split_once('=').filter(|_| word.starts_with("--")) {
            Some((flag, value)) => format!("{flag}={}", repeatable(flag, value)),
            None => repeatable(&words[words.len() - 1], &word),
        });
    }
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    words.insert(end, "--accept-partial".to_owned());
    shell_line(&words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_on_has_neither_a_password_nor_a_pipe() {
        let line = |words: &str| way_on(words.split(' ').map(Into::into));
        assert_eq!(
            line("revert --user root:sesame --password=sesame --keys /dev/fd/63 -- -key"),
            "holdfast revert --user root:PASSWORD --password=PASSWORD --keys FILE --accept-partial -- -key"
        );
        assert!(!line("revert k --password sesame --user=root:sesame").contains("sesame"));
    }
}
