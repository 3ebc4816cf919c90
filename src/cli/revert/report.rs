//! What `revert` prints: the plan, the result, and both as JSON.

use super::super::browse::{key_json, printable};
use super::super::contract::Output;
use super::super::describe;
use super::Run;
use crate::cli::legacy::written;
use crate::cli::output::data as output;
use anyhow::bail;
use holdfast_restore::browse::patch;
use holdfast_restore::revert::{Action, Plan, Step, Written};
use holdfast_restore::text;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::Write;

/// The keys of each action that a list names.
const MAX_LISTED: u64 = 20;

/// Each action with its sign, its words in the summary, and the remark on a key.
const ACTIONS: [(Action, char, &str, &str); 9] = [
    (Action::Create, '+', "to create", ""),
    (Action::Update, '~', "to update", ""),
    (Action::Delete, '-', "to delete", ""),
    (Action::Keep, ' ', "made since and kept (--prune deletes them)", "  (made since: kept)"),
    (Action::Exists, '!', "left with another value", "  (skipped: it exists with another value)"),
    (Action::LeaseEnded, '!', "skipped for an ended lease", "  (skipped: its lease has ended)"),
    (Action::Leased, '!', "skipped for a new lease", "  (skipped: a client holds it with a lease)"),
    (Action::Blocked, '!', "blocked by a lease", "  (blocked: a client holds it with a lease)"),
    (Action::Unchanged, ' ', "unchanged", ""),
];

/// What has happened after the plan.
#[derive(Default)]
pub(super) struct Report {
    pub(super) resume: Option<String>,
    pub(super) undo: Option<String>,
    pub(super) written: Written,
    /// The keys that still differ; `None`: they were not compared.
    differing: Option<u64>,
    is_reached: bool,
}

impl Run<'_> {
    pub(super) fn print_plan(&self) -> anyhow::Result<()> {
        let Plan { range, etcd_revision, .. } = &self.plan;
        outln!(
            "Plan for {}{} in {}, from revision {etcd_revision} back to {}:",
            if range.is_prefix { "the prefix " } else { "" },
            if range.key.is_empty() { "\"\"".into() } else { printable(&range.key) },
            self.connection.endpoints,
            self.revision
        );
        let limit = if self.arguments.dry_run { u64::MAX } else { MAX_LISTED };
        if self.arguments.output == Output::Table || !self.arguments.dry_run {
            self.list(&self.plan, limit, |action| action != Action::Unchanged)?;
        }
        let counts = ACTIONS.iter().map(|(action, _, words, _)| (self.plan.count(*action), words));
        let counts = counts.filter(|(count, _)| *count > 0);
        let parts = Vec::from_iter(counts.map(|(count, words)| format!("{count} {words}")));
        outln!("{}", if parts.is_empty() { "No keys.".to_owned() } else { parts.join(", ") + "." });
        Ok(())
    }

    /// Prints at most `limit` keys of each action. Keys and values are data, and are not wrapped.
    fn list(&self, plan: &Plan, limit: u64, shows: fn(Action) -> bool) -> anyhow::Result<()> {
        let mut out: Box<dyn Write> = match self.arguments.output {
            Output::Json => Box::new(std::io::stderr()),
            Output::Table => Box::new(output()),
        };
        let (mut counts, mut left_out) = (BTreeMap::<Action, u64>::new(), 0);
        for step in plan.steps() {
            let step = step?;
            let row = ACTIONS.iter().find(|(action, ..)| *action == step.action && shows(*action));
            let Some((_, sign, _, remark)) = row else { continue };
            let count = counts.entry(step.action).or_default();
            *count += 1;
            if *count > limit {
                left_out += 1;
                continue;
            }
            written(writeln!(out, "  {sign} {}{remark}", printable(step.key())))?;
            for line in self.patch(&step).unwrap_or_default().lines() {
                written(writeln!(out, "      {line}"))?;
            }
        }
        if left_out > 0 {
            written(writeln!(out, "  and {left_out} more; --dry-run lists all"))?;
        }
        Ok(written(out.flush())?)
    }

    fn patch(&self, step: &Step) -> Option<String> {
        let is_shown = self.arguments.patch && step.action.writes();
        is_shown.then(|| patch(step.live.as_ref(), step.wanted.as_ref()))
    }

    /// Says whether etcd has the wanted state, by a plan that was made after all writes.
    pub(super) fn judge(&self, after: &Plan, report: &mut Report) -> anyhow::Result<()> {
        let (blocked, skipped) = (after.count(Action::Blocked), after.skipped());
        let (differing, revision) = (after.writes() + blocked, self.revision);
        (report.differing, report.is_reached) = (Some(differing), after.is_reached());
        let existing = after.count(Action::Exists);
        if after.is_reached() {
            let mut text = format!("etcd has the state of revision {revision}");
            let exceptions = [
                (skipped, "with a lease"),
                (existing, "with another value"),
                (after.count(Action::Keep), "made since"),
            ];
            let exceptions = exceptions.iter().filter(|(count, _)| *count > 0);
            for ((count, what), joint) in exceptions.zip([", except for", " and", " and"]) {
                text = format!("{text}{joint} {} {what}", text::count(*count, "key"));
            }
            outln!("{text}.");
            return Ok(());
        }
        if differing == 0 && existing > 0 {
            bail!("no key is as in revision {revision}: --only-missing changes no key that exists");
        }
        if differing == 0 {
            bail!(
                "no key is as in revision {revision}: a key with a lease belongs to its client, \
                 which must write it again"
            );
        }
        if self.plan.writes() > 0 {
            outln!("Not reverted:");
            self.list(after, MAX_LISTED, |action| action.writes() || action == Action::Blocked)?;
        }
        let too_large = report.written.too_large;
        let causes = [
            (
                after.writes().saturating_sub(too_large),
                "changed by another client since the plan (stop that client, and revert again)",
            ),
            (too_large, "too large for etcd (raise its --max-request-bytes)"),
            (blocked, "held with a lease (revert again when that has ended)"),
        ];
        let causes = causes.iter().filter(|(count, _)| *count > 0);
        let causes = causes.map(|(count, cause)| format!("{} {cause}", text::count(*count, "key")));
        bail!(
            "etcd does not have the state of revision {revision}: {}",
            Vec::from_iter(causes).join("; ")
        )
    }

    /// One document. Its keys are streamed, because there may be millions.
    pub(super) fn print_json(
        &self,
        report: &Report,
        error: Option<&anyhow::Error>,
    ) -> anyhow::Result<()> {
        let count = |(action, ..): &(Action, char, &str, &str)| {
            Some((json!(action).as_str()?.to_owned(), json!(self.plan.count(*action))))
        };
        let head = json!({
            "ok": report.is_reached,
            "error": error.map(describe),
            "dry_run": self.arguments.dry_run,
            "revision": self.revision,
            "etcd_revision": self.plan.etcd_revision,
            "counts": Map::from_iter(ACTIONS.iter().filter_map(count)),
            "resume": report.resume,
            "undo": report.undo,
            "written": report.written.keys,
            "conflicts": report.written.conflicts,
            "differing": report.differing,
        });
        let (head, mut out, mut separator) = (head.to_string(), output(), "");
        written(write!(out, "{},\"keys\":[", head.strip_suffix('}').unwrap_or(&head)))?;
        for step in self.plan.steps() {
            let step = step?;
            if step.action != Action::Unchanged {
                let mut fields = key_json(step.key());
                fields.insert("action".to_owned(), json!(step.action));
                fields.extend(self.patch(&step).map(|text| ("patch".to_owned(), json!(text))));
                written(write!(out, "{separator}\n{}", Value::Object(fields)))?;
                separator = ",";
            }
        }
        Ok(written(writeln!(out, "\n]}}").and_then(|()| out.flush()))?)
    }
}
