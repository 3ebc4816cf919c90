//! What `revert` prints: the plan, the result, and both as JSON.

use super::super::browse::{key_json, printable};
use super::super::contract::Output;
use super::Run;
use crate::cli::document::Document;
use crate::cli::output::Stream;
use anyhow::bail;
use holdfast_policies::outcome::{Failure, Kind};
use holdfast_restore::browse::patch;
use holdfast_restore::revert::{Action, Plan, Scope, Step, Written};
use holdfast_restore::text;
use serde_json::{Map, Value, json};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::io::{BufWriter, Write};

/// The keys of each action that a list names.
const MAX_LISTED: u64 = 20;

/// Each action with its sign, its words in the summary, and the remark on a key.
const ACTIONS: [(Action, char, &str, &str); 9] = [
    (Action::Create, '+', "to create", ""),
    (Action::Update, '~', "to update", ""),
    (Action::Delete, '-', "to delete", ""),
    (Action::Keep, ' ', "made since and kept (--prune deletes them)", "  (made since: kept)"),
    (Action::Exists, '!', "left with another value", "  (skipped: it exists with another value)"),
    (Action::WrittenSince, '!', "written since", "  (skipped: it was written since)"),
    (Action::Leased, '!', "skipped for a lease", "  (skipped: it had a lease, or has one)"),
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
        let Scope { range, through, .. } = &self.plan.scope;
        outln!(
            "Plan for {}{} in {}, from revision {} back to {}:",
            if range.is_prefix { "the prefix " } else { "" },
            if range.key.is_empty() { "\"\"".into() } else { printable(&range.key) },
            self.connection.endpoints,
            through.unwrap_or(self.plan.etcd_revision),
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
        let mut out = BufWriter::new(Stream::for_people());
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
            writeln!(out, "  {sign} {}{remark}", printable(step.key()))?;
            for line in
                patch_of(&step, self.arguments.patch, &self.sensitive).unwrap_or_default().lines()
            {
                writeln!(out, "      {line}")?;
            }
        }
        if left_out > 0 {
            writeln!(out, "  and {left_out} more; --dry-run lists all")?;
        }
        Ok(out.flush()?)
    }

    /// The key or the prefix, in a sentence.
    pub(super) fn keys(&self) -> String {
        let range = &self.plan.scope.range;
        match (range.is_prefix, printable(&range.key)) {
            (true, prefix) if prefix.is_empty() => "the keys".to_owned(),
            (true, prefix) => format!("the keys that begin with {prefix}"),
            (false, key) => key.into_owned(),
        }
    }

    /// What is true after a revert that has succeeded, or else the opposite.
    fn claim(&self, holds: bool) -> String {
        let (Scope { range, through, .. }, revision) = (&self.plan.scope, self.revision);
        let (keys, not) = (self.keys(), if holds { "" } else { " not" });
        let all = if holds || !range.is_prefix { "" } else { " all" };
        let verb = if range.is_prefix { "are" } else { "is" };
        let writes = if self.arguments.deleted { "deletions" } else { "writes" };
        match *through {
            None => format!("{keys} {verb}{not}{all} as in revision {revision}"),
            Some(last) => {
                format!("the {writes} of {keys} {} are{not}{all} undone", self.revisions(last))
            }
        }
    }

    /// When the event was that ends with this revision.
    pub(super) fn revisions(&self, last: i64) -> String {
        let first = self.revision + 1;
        match last.cmp(&first) {
            Ordering::Equal => format!("in revision {last}"),
            Ordering::Greater => format!("in revisions {first} to {last}"),
            Ordering::Less => format!("between revision {} and the restored {last}", self.revision),
        }
    }

    /// Says whether etcd has the wanted state, by a plan that was made after all writes.
    pub(super) fn judge(&self, after: &Plan, report: &mut Report) -> anyhow::Result<()> {
        (report.differing, report.is_reached) = (Some(after.differing()), after.is_reached());
        let (leased, existing) = (after.count(Action::Leased), after.count(Action::Exists));
        if after.is_reached() {
            let mut text = self.claim(true);
            if after.scope.range.is_prefix || after.scope.through.is_some() {
                text.replace_range(..1, "T");
            }
            let exceptions = [
                (leased, "with a lease"),
                (existing, "with another value"),
                (after.count(Action::Keep), "made since"),
            ];
            let exceptions = exceptions.iter().filter(|(count, _)| *count > 0);
            for ((count, what), joint) in exceptions.zip([", except for", " and", " and"]) {
                text = format!("{text}{joint} {} {what}", text::count(*count, "key"));
            }
            outln!("{text}.");
            if leased > 0 {
                let keys = text::count(leased, "key");
                let text = format!("{keys} with a lease must be written by clients");
                self.outcome.add(Kind::LeftToOwner, text);
            }
            return Ok(());
        }
        if self.plan.writes() > 0 && after.differing() > 0 {
            outln!("Not reverted:");
            self.list(after, MAX_LISTED, |action| {
                action.writes() || matches!(action, Action::Blocked | Action::WrittenSince)
            })?;
        }
        let too_large = report.written.too_large;
        let causes = [
            (
                after.writes().saturating_sub(too_large),
                "changed by another client since the plan (stop that client, and revert again)",
            ),
            (too_large, "too large for etcd (raise its --max-request-bytes)"),
            (after.count(Action::Blocked), "held with a lease (revert again when that has ended)"),
            (
                after.count(Action::WrittenSince),
                "written since (to replace such a key, revert it alone and without --through)",
            ),
            (existing, "with another value (--only-missing changes no key that exists)"),
            (leased, "with a lease (its client must write it again)"),
        ];
        let causes = causes.iter().filter(|(count, _)| *count > 0);
        let causes = causes.map(|(count, cause)| format!("{} {cause}", text::count(*count, "key")));
        let causes = Vec::from_iter(causes).join("; ");
        bail!(Failure::Shortfall.because(format!("{}: {causes}", self.claim(false))))
    }

    /// One document. Its keys are streamed, because there may be millions.
    pub(super) fn into_document(self, report: &Report) -> Document {
        let count = |(action, ..): &(Action, char, &str, &str)| {
            Some((json!(action).as_str()?.to_owned(), json!(self.plan.count(*action))))
        };
        let head = json!({
            "reached": report.is_reached,
            "error": null,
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
        let (plan, has_patches, sensitive) = (self.plan, self.arguments.patch, self.sensitive);
        Document::streamed(
            head,
            "keys",
            Box::new(move |print| {
                for step in plan.steps() {
                    let step = step?;
                    if step.action != Action::Unchanged {
                        let mut fields = key_json(step.key());
                        fields.insert("action".to_owned(), json!(step.action));
                        fields.extend(
                            patch_of(&step, has_patches, &sensitive)
                                .map(|text| ("patch".to_owned(), json!(text))),
                        );
                        print(Value::Object(fields))?;
                    }
                }
                Ok(())
            }),
        )
    }
}

fn patch_of(step: &Step, is_wanted: bool, sensitive: &[Vec<u8>]) -> Option<String> {
    (is_wanted && step.action.writes())
        .then(|| patch([step.live.as_ref(), step.wanted.as_ref()], sensitive))
}
