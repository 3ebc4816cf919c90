//! A plan and its result, for people and as JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};

use super::plan::{Action, ORPHANED, Plan, Step, doomed};
use crate::layout::Place;
use crate::print::{plain, title, type_name};

/// The most objects of one type that get a line each for the same remark.
const MAX_NAMED: usize = 5;
const VOLUMES: &str = "The contents of volumes are not in etcd: a PVC gets back its volume, but not files that were lost.";

/// What became of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// It is back. Since then these fields have changed, or the cluster has changed them.
    Restored(Vec<String>),
    /// It is back, but does not work as it did.
    NotReady(String),
    /// It was written, but does not have the wanted content.
    Changed(String),
    /// It is a volume that was at risk, and has the policy Retain now.
    Retained(String),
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
    pub objects: Vec<(Place, Verdict, Vec<String>)>,
    pub(super) is_verbose: bool,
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

impl Line<'_> {
    fn write(&self, f: &mut fmt::Formatter<'_>, subject: &str) -> fmt::Result {
        let colon = if self.details.is_empty() { "" } else { ": " };
        let details = self.details.join("; ");
        writeln!(f, "  {:<9}  {}{colon}{}", self.word, plain(subject), plain(&details))
    }

    /// How many objects of its type with the same text are named. More are counted.
    fn most_named(&self) -> usize {
        match self.word {
            "overwrite" => usize::MAX,
            _ if self.details.is_empty() => 1,
            _ => MAX_NAMED,
        }
    }
}

/// Gathers the lines with equal keys, in the order of their first ones.
fn grouped<'l, 'a, K: Ord>(
    lines: impl IntoIterator<Item = &'l Line<'a>>,
    key: impl Fn(&'l Line<'a>) -> K,
) -> Vec<Vec<&'l Line<'a>>> {
    let (mut groups, mut positions) = (Vec::<Vec<_>>::new(), BTreeMap::new());
    for line in lines {
        let position = *positions.entry(key(line)).or_insert(groups.len());
        groups.resize_with(groups.len().max(position + 1), Vec::new);
        groups[position].push(line);
    }
    groups
}

/// Counts by type what needs no attention. Skipped objects share a line for each reason.
fn summarize(f: &mut fmt::Formatter<'_>, lines: &[Line<'_>]) -> fmt::Result {
    let count =
        |same: &[&Line<'_>]| format!("{} ({})", type_name(&same[0].place.folder), same.len());
    let (skipped, others): (Vec<_>, Vec<_>) =
        lines.iter().partition(|line| line.word.starts_with("skip") && line.details.len() == 1);
    for same in grouped(others, |line| (line.word, &line.place.folder, &line.details)) {
        let first = same[0];
        if same.len() <= first.most_named() {
            same.iter().try_for_each(|line| line.write(f, &title(line.place)))?;
        } else if first.details.is_empty() {
            first.write(f, &count(&same))?;
        } else {
            first.write(f, &format!("{} and {} more", title(first.place), same.len() - 1))?;
        }
    }
    for same in grouped(skipped, |line| &line.details) {
        let types = grouped(same.iter().copied(), |line| &line.place.folder);
        same[0].write(f, &Vec::from_iter(types.iter().map(|same| count(same))).join(", "))?;
    }
    Ok(())
}

fn write(f: &mut fmt::Formatter<'_>, lines: &[Line<'_>], is_verbose: bool) -> fmt::Result {
    match is_verbose {
        true => lines.iter().try_for_each(|line| line.write(f, &title(line.place)))?,
        false => summarize(f, lines)?,
    }
    let words = grouped(lines, |line| line.word);
    let counts = words.iter().map(|same| format!("{} {}", same[0].word, same.len()));
    write!(f, "In all: {}.", Vec::from_iter(counts).join(", "))
}

fn as_json(lines: &[Line<'_>]) -> Value {
    let one = |Line { place, word, details }: &Line<'_>| {
        json!({"type": type_name(&place.folder), "namespace": place.namespace, "name": place.name,
            "status": word.to_lowercase().replace(' ', "-"), "details": details})
    };
    lines.iter().map(one).collect()
}

impl Plan<'_> {
    /// A summary does not repeat for each object that it waits for its namespace or owner.
    fn lines(&self, is_summary: bool) -> Vec<Line<'_>> {
        let doomed = doomed(&self.steps);
        let follows = |step: &Step, reason: &str| {
            step.advice.is_none()
                && (reason == ORPHANED || step.containers().any(|place| doomed.contains(&place)))
        };
        let words = |step: &Step| match &step.action {
            Action::CreateAfter(reason) if is_summary && follows(step, reason) => ("create", None),
            Action::Create => ("create", None),
            Action::CreateAfter(reason) => {
                ("create", Some(format!("waits first, since {}", step.with_advice(reason))))
            }
            Action::Finish => ("finish", Some("an earlier run began with it".to_owned())),
            Action::Overwrite => ("overwrite", None),
            Action::Keep(fields) => ("keep", differing(fields)),
            Action::Skip(reason) => ("skip", Some((*reason).to_owned())),
            Action::Blocked(reason) => ("BLOCKED", Some(reason.clone())),
        };
        let words = |step: &Step| match step.unready() {
            Some(reason) => ("NOT READY", Some(reason.clone())),
            _ => words(step),
        };
        let risks =
            self.risks.iter().map(|it| line(&it.place, ("RETAIN", Some(it.describe())), &[]));
        risks
            .chain(self.steps.iter().map(|step| line(&step.place, words(step), &step.notes)))
            .collect()
    }

    /// Whether it writes to the cluster.
    pub fn writes(&self) -> bool {
        !self.risks.is_empty() || self.steps.iter().any(|step| step.action.writes())
    }

    /// Whether the objects that are back already work as they did.
    pub fn is_ready(&self) -> bool {
        self.steps.iter().all(|step| step.unready().is_none())
    }

    /// Whether some object cannot be created.
    pub fn is_blocked(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, Action::Blocked(_)))
    }

    /// Each object with what happens to it.
    pub fn to_json(&self) -> Value {
        as_json(&self.lines(false))
    }
}

impl fmt::Display for Plan<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write(f, &self.lines(!self.context.options.is_verbose), self.context.options.is_verbose)?;
        if !self.context.options.is_verbose && self.steps.len() > 1 {
            f.write_str(" -v lists every object.")?;
        }
        let holds_back =
            |step: &Step| matches!(step.action, Action::Blocked(_)) && step.lacks.is_none();
        if self.steps.iter().any(holds_back) && !self.context.options.keep_going {
            write!(
                f,
                "\nWorkloads are held back while something else in their namespace is blocked."
            )?;
        }

        if !self.risks.is_empty() {
            f.write_str("\nWhat is marked RETAIN can be destroyed at any moment until this plan is carried out.")?;
        }
        if self.writes() {
            write!(f, "\n{VOLUMES}")?;
        }
        Ok(())
    }
}

impl Report {
    fn lines(&self) -> Vec<Line<'_>> {
        let words = |verdict: &Verdict| match verdict {
            Verdict::Restored(fields) => ("restored", differing(fields)),
            Verdict::NotReady(reason) => ("NOT READY", Some(reason.clone())),
            Verdict::Changed(reason) => ("CHANGED", Some(reason.clone())),
            Verdict::Retained(advice) => ("retained", Some(advice.clone())),
            Verdict::Kept(fields) => ("kept", differing(fields)),
            Verdict::Skipped(reason) => ("skipped", Some((*reason).to_owned())),
            Verdict::Failed(reason) => ("FAILED", Some(reason.clone())),
        };
        self.objects
            .iter()
            .map(|(place, verdict, notes)| line(place, words(verdict), notes))
            .collect()
    }

    /// Whether everything is back, and as ready as it was.
    pub fn is_whole(&self) -> bool {
        !self
            .has(|it| matches!(it, Verdict::Failed(_) | Verdict::NotReady(_) | Verdict::Changed(_)))
    }

    fn has(&self, test: impl Fn(&Verdict) -> bool) -> bool {
        self.objects.iter().any(|(_, verdict, _)| test(verdict))
    }

    /// Each object with what became of it.
    pub fn to_json(&self) -> Value {
        as_json(&self.lines())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write(f, &self.lines(), self.is_verbose)?;
        let has_failed = self.has(|it| matches!(it, Verdict::Failed(_)));
        let has_changed = self.has(|it| matches!(it, Verdict::Changed(_)));
        f.write_str(match (has_failed, self.is_whole()) {
            (true, _) => "\nNot everything is back. Remove the cause and run the same command again: it goes on from here.",
            (false, false) if has_changed => "\nNot everything has its old content. Stop what changes it, and run the command again with --overwrite.",
            (false, false) => "\nEverything exists again, but not all of it is ready. The lines above, or `kubectl describe`, say why.",
            (false, true) => "",
        })
    }
}
