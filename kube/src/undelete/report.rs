//! A plan and its result, for people and as JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};

use super::plan::{Action, Plan, Step};
use crate::layout::Place;
use crate::print::{plain, title, type_name};

const VOLUMES: &str = "The contents of volumes are not in etcd: a PVC gets back its volume, but not files that were lost.";

/// What became of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It is back. Since then these fields have changed, or the cluster has changed them.
    Restored(Vec<String>),
    /// It is back, but does not work as it did.
    NotReady(String),
    /// It existed and was not changed. It differs in these fields.
    Kept(Vec<String>),
    /// It is not needed.
    Skipped(&'static str),
    /// It is not back, or not whole.
    Failed(String),
}

/// What an undelete has done.
#[derive(Debug, Clone)]
pub struct Report {
    /// Each object, with notes.
    pub objects: Vec<(Place, Outcome, Vec<String>)>,
}

/// One object: a word for what happens, and what there is to say.
struct Line<'a> {
    place: &'a Place,
    word: &'static str,
    details: Vec<String>,
}

fn differing(fields: &[String]) -> Option<String> {
    (!fields.is_empty()).then(|| format!("differs from the backup in {}", fields.join(", ")))
}

fn line<'a>(
    place: &'a Place,
    (word, detail): (&'static str, Option<String>),
    notes: &[String],
) -> Line<'a> {
    Line { place, word, details: detail.into_iter().chain(notes.iter().cloned()).collect() }
}

/// Skipped objects are only counted, by reason and type.
fn write(f: &mut fmt::Formatter<'_>, lines: &[Line<'_>]) -> fmt::Result {
    let mut skipped = BTreeMap::<&str, BTreeMap<String, usize>>::new();
    let mut counts = Vec::<(&str, usize)>::new();
    for Line { place, word, details } in lines {
        match counts.iter_mut().find(|it| it.0 == *word) {
            Some((_, count)) => *count += 1,
            None => counts.push((word, 1)),
        }
        match &details[..] {
            [reason] if word.starts_with("skip") => {
                *skipped.entry(reason).or_default().entry(type_name(&place.folder)).or_default() +=
                    1;
            }
            [] => writeln!(f, "  {word:<9}  {}", title(place))?,
            _ => writeln!(f, "  {word:<9}  {}: {}", title(place), plain(&details.join("; ")))?,
        }
    }
    let word = counts.iter().find(|it| it.0.starts_with("skip")).map_or("", |it| it.0);
    for (reason, types) in skipped {
        let types = Vec::from_iter(types.iter().map(|(name, count)| format!("{name} ({count})")));
        writeln!(f, "  {word:<9}  {}: {reason}", plain(&types.join(", ")))?;
    }
    write!(
        f,
        "In all: {}.",
        Vec::from_iter(counts.iter().map(|(word, count)| format!("{word} {count}"))).join(", ")
    )
}

fn as_json(lines: &[Line<'_>]) -> Value {
    let one = |Line { place, word, details }: &Line<'_>| {
        json!({"type": type_name(&place.folder), "namespace": place.namespace, "name": place.name,
            "status": word.to_lowercase().replace(' ', "-"), "details": details})
    };
    lines.iter().map(one).collect()
}

impl Plan<'_> {
    fn lines(&self) -> Vec<Line<'_>> {
        let words = |action: &Action| match action {
            Action::Create => ("create", None),
            Action::CreateAfter(reason) => ("create", Some(format!("waits first, since {reason}"))),
            Action::Finish => ("finish", Some("an earlier run began with it".to_owned())),
            Action::Overwrite => ("overwrite", None),
            Action::Keep(fields) => ("keep", differing(fields)),
            Action::Skip(reason) => ("skip", Some((*reason).to_owned())),
            Action::Blocked(reason) => ("BLOCKED", Some(reason.clone())),
        };
        let words = |step: &Step| match &step.unready {
            Some(reason) if !step.action.writes() => ("NOT READY", Some(reason.clone())),
            _ => words(&step.action),
        };
        self.steps.iter().map(|step| line(&step.place, words(step), &step.notes)).collect()
    }

    /// Whether it writes to the cluster.
    pub fn writes(&self) -> bool {
        self.steps.iter().any(|step| step.action.writes())
    }

    /// Whether the objects that are back already work as they did.
    pub fn is_ready(&self) -> bool {
        self.steps.iter().all(|step| step.unready.is_none() || step.action.writes())
    }

    /// Whether some object cannot be created.
    pub fn is_blocked(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, Action::Blocked(_)))
    }

    /// Each object with what happens to it.
    pub fn to_json(&self) -> Value {
        as_json(&self.lines())
    }
}

impl fmt::Display for Plan<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write(f, &self.lines())?;
        if self.is_blocked() && !self.options.keep_going {
            write!(
                f,
                "\nWorkloads are held back while something else in their namespace is blocked."
            )?;
        }
        self.warnings.iter().try_for_each(|warning| write!(f, "\nWARNING: {warning}"))?;
        if self.writes() {
            write!(f, "\n{VOLUMES}")?;
        }
        Ok(())
    }
}

impl Report {
    fn lines(&self) -> Vec<Line<'_>> {
        let words = |outcome: &Outcome| match outcome {
            Outcome::Restored(fields) => ("restored", differing(fields)),
            Outcome::NotReady(reason) => ("NOT READY", Some(reason.clone())),
            Outcome::Kept(fields) => ("kept", differing(fields)),
            Outcome::Skipped(reason) => ("skipped", Some((*reason).to_owned())),
            Outcome::Failed(reason) => ("FAILED", Some(reason.clone())),
        };
        self.objects
            .iter()
            .map(|(place, outcome, notes)| line(place, words(outcome), notes))
            .collect()
    }

    /// Whether everything is back, and as ready as it was.
    pub fn is_whole(&self) -> bool {
        !self.objects.iter().any(|it| matches!(it.1, Outcome::Failed(_) | Outcome::NotReady(_)))
    }

    /// Each object with what became of it.
    pub fn to_json(&self) -> Value {
        as_json(&self.lines())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write(f, &self.lines())?;
        let has_failed = self.objects.iter().any(|it| matches!(it.1, Outcome::Failed(_)));
        f.write_str(match (has_failed, self.is_whole()) {
            (true, _) => "\nNot everything is back. Remove the cause and run the same command again: it goes on from here.",
            (false, false) => "\nEverything exists again, but not all of it is ready. `kubectl describe` says why.",
            (false, true) => "",
        })
    }
}
