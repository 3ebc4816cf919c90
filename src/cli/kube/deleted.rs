//! `holdfast kube deleted`: lists deletions, oldest first, each with the command that undoes it.

use super::super::browse::{output, written};
use super::super::deleted::{print_end, remarks, unseen_word, when};
use super::super::store::Output;
use super::{SourceArguments, parse_since};
use clap::Args;
use holdfast_kube::deletions::{Deletion, GoneIn, Mark, Pause, Timeline, Trace, choice, group};
use holdfast_kube::layout::NAMESPACES;
use holdfast_kube::print::{plain, release_title, title, type_name};
use holdfast_restore::objects::choice::{GUESSED, period_options};
use holdfast_restore::objects::search::listed;
use holdfast_restore::past::{Past, Window};
use holdfast_restore::plan::shell_line;
use holdfast_restore::point::Points;
use holdfast_restore::text;
use serde_json::{Value, json};
use std::io::Write;
use std::process::ExitCode;

/// The most objects that a line names.
const NAMED: usize = 2;
const RETAIN: &str = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#;

/// Arguments of `holdfast kube deleted`.
#[derive(Args)]
pub(crate) struct DeletedArguments {
    /// Only deletions in this time, such as 1d, or after this time [default: all that the vault
    /// knows]
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<i64>,
    /// Only deletions that took something from this namespace
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Also list what controllers delete in their daily work, such as replaced pods
    #[arg(long)]
    all: bool,
    /// Name every object
    #[arg(long)]
    objects: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    source: SourceArguments,
}

pub(super) async fn run(arguments: &DeletedArguments) -> anyhow::Result<ExitCode> {
    let source = arguments.source.open().await?;
    let (chain, progress) = (source.vault.chain(), source.progress());
    let points = Points::find(chain).await?;
    let past = Past::new(chain, &points, Some(&source.reader));
    let since_ms = arguments.since.unwrap_or(0);
    let timeline = past.search(&listed(&source.reader), Window::since(since_ms), |_| true).await?;
    drop(progress);
    let mut warnings = past.gaps(Window::since(since_ms).period);
    warnings.extend(past.damage());
    let unreadable = timeline.traces().filter(|trace| trace.is_unreadable()).count();
    warnings.extend((unreadable > 0).then(|| {
        format!(
            "{} cannot be read, so owners and Helm releases may be unknown; `holdfast kube log` \
             says why",
            text::count(unreadable, "deleted object")
        )
    }));
    let is_recent = |deletion: &&Deletion<'_>| {
        deletion.traces().any(|trace| trace.ended.served.until_ms >= since_ms)
    };
    let is_wanted = |deletion: &&Deletion<'_>| {
        let is_inside = |Trace { place, .. }: &Trace| {
            let own = if place.folder == NAMESPACES { &place.name } else { &place.namespace };
            arguments.namespace.as_ref().is_none_or(|namespace| own == namespace)
        };
        let is_at_risk = || !timeline.volumes_at_risk(deletion.traces()).is_empty();
        deletion.traces().any(is_inside) && (is_recent(deletion) || is_at_risk())
    };
    let deletions = group(timeline.traces());
    let (shown, routine): (Vec<_>, Vec<_>) = deletions
        .iter()
        .filter(is_wanted)
        .partition(|deletion| arguments.all || !deletion.is_routine);
    // The period of a run must not reach back to deletions that are not listed.
    let recent = Vec::from_iter(shown.iter().copied().filter(is_recent));
    let list = List { arguments, past: &past, timeline: &timeline, runs: choice::runs(&recent) };
    written(list.print(&shown))?;
    let is_guessed = |deletion: &&Deletion<'_>| Pause::SERIES.is_guessed(deletion.root_traces());
    warnings.extend(shown.iter().any(is_guessed).then(|| GUESSED.to_owned()));
    if shown.is_empty() {
        source.check_is_kubernetes(&points.newest().await?).await?;
        errln!("No deletions found.");
    }
    if !routine.is_empty() {
        errln!(
            "Not shown: {} by controllers; --all lists them.",
            text::count(routine.len(), "deletion")
        );
    }
    print_end(&past, warnings);
    Ok(ExitCode::SUCCESS)
}

/// What a list of deletions is printed from.
struct List<'a> {
    arguments: &'a DeletedArguments,
    past: &'a Past<'a>,
    timeline: &'a Timeline,
    /// The deletions that lie close together.
    runs: Vec<Vec<&'a Deletion<'a>>>,
}

impl List<'_> {
    fn print(&self, deletions: &[&Deletion<'_>]) -> std::io::Result<()> {
        let (mut out, mut entries) = (output(), Vec::new());
        let mut runs = self
            .runs
            .iter()
            .flat_map(|run| {
                let command = self.command_for_all(run);
                run.iter().enumerate().map(move |(at, deletion)| {
                    (*deletion, command.clone(), (at + 1 == run.len()).then_some(run.len()))
                })
            })
            .peekable();
        for deletion in deletions {
            let run = runs.next_if(|(own, ..)| std::ptr::addr_eq(*own, *deletion));
            let volumes = self.timeline.volumes_at_risk(deletion.traces());
            let volumes = Vec::from_iter(volumes.into_iter().map(|volume| &*volume.name));
            if self.arguments.output == Output::Json {
                entries.push(self.as_json(deletion, &volumes, run.as_ref().map(|own| &*own.1)));
                continue;
            }
            writeln!(out, "{:<20}  {}", when(deletion.began()), summary(deletion))?;
            let mut line = |text: &str| writeln!(out, "{:<20}  {}", "", plain(text));
            for trace in deletion.traces().filter(|_| self.arguments.objects) {
                line(&format!("  {}", title(&trace.place)))?;
            }
            for volume in volumes {
                line(&format!("AT RISK: the disk of volume {volume} goes with its PVC"))?;
                // Without an earlier version there is no plan, which would do this.
                if !deletion.root_traces().all(Trace::has_whole_version) {
                    line(&shell_line(
                        &["kubectl", "patch", "pv", volume, "-p", RETAIN].map(str::to_owned),
                    ))?;
                }
            }
            if !deletion.is_routine {
                line(&self.command(deletion))?;
            }
            if let Some((_, command, Some(count))) = run {
                writeln!(
                    out,
                    "These {count} deletions lie close together. To undo them all:\n  {command}"
                )?;
            }
        }
        if self.arguments.output == Output::Json {
            writeln!(out, "{:#}", Value::from(entries))?;
        }
        out.flush()
    }

    fn command_for_all(&self, run: &[&Deletion<'_>]) -> String {
        let marks = run.iter().flat_map(|deletion| deletion.root_traces()).map(|trace| trace.began);
        let namespace = in_namespace(self.arguments.namespace.as_deref().unwrap_or_default());
        undelete_command(
            &[period_options(marks), namespace, self.arguments.source.flags()].concat(),
        )
    }

    /// A name means its newest deletion, so an older one is named by its revision. All that went in
    /// one gap has the same revision, and is named along with the state before it.
    fn command(&self, deletion: &Deletion<'_>) -> String {
        let is_newest = deletion
            .roots
            .iter()
            .all(|root| root.successor().is_none() && !root.trace.relations().is_unfinished);
        let names = match deletion.release() {
            Some((namespace, name)) => {
                [vec!["--helm-release".to_owned(), name.clone()], in_namespace(namespace)].concat()
            }
            None => {
                let places = deletion.root_traces().map(|trace| &trace.place);
                let names =
                    places.map(|place| format!("{}/{}", type_name(&place.folder), place.name));
                names.chain(in_namespace(&deletion.roots[0].trace.place.namespace)).collect()
            }
        };
        let words = match deletion.unseen() {
            Some(GoneIn::Restore) if is_newest && deletion.release().is_none() => names,
            Some(_) => [names, self.past.options_before(deletion.began())].concat(),
            None if is_newest && deletion.roots.len() == 1 => names,
            None => vec!["--deletion".to_owned(), deletion.began().revision.to_string()],
        };
        undelete_command(&[words, self.arguments.source.flags()].concat())
    }

    fn as_json(&self, deletion: &Deletion<'_>, volumes: &[&str], all: Option<&str>) -> Value {
        let object = |Trace { place, .. }: &Trace| json!({"type": type_name(&place.folder), "namespace": place.namespace, "name": place.name});
        let (Mark { revision, time_ms, .. }, taken) =
            (deletion.began(), deletion.roots.iter().flat_map(|root| &root.taken));
        json!({
            "revision": revision,
            "time_ms": time_ms,
            "summary": summary(deletion),
            "by_controller": deletion.is_routine,
            "unseen": deletion.unseen().map(unseen_word),
            "terminating": is_terminating(deletion),
            "volumes_at_risk": volumes,
            "deleted": Value::from_iter(deletion.root_traces().map(object)),
            "deleted_with_them": Value::from_iter(taken.copied().map(object)),
            "command": self.command(deletion),
            "command_for_all": all,
        })
    }
}

/// The command line with these words.
pub(super) fn undelete_command(words: &[String]) -> String {
    format!("holdfast kube undelete {}", shell_line(words))
}

fn in_namespace(namespace: &str) -> Vec<String> {
    if namespace.is_empty() { Vec::new() } else { vec!["-n".to_owned(), namespace.to_owned()] }
}

/// The record that `helm uninstall --keep-history` leaves does not count.
fn is_terminating(deletion: &Deletion<'_>) -> bool {
    deletion.release().is_none() && deletion.root_traces().any(|trace| !trace.is_gone)
}

fn summary(deletion: &Deletion<'_>) -> String {
    let named = Vec::from_iter(deletion.root_traces().take(NAMED).map(|trace| title(&trace.place)));
    let count = deletion.traces().count();
    let (mut text, rest) = match deletion.release() {
        Some((namespace, name)) => (release_title(namespace, name), count),
        None => (named.join(", "), count - named.len()),
    };
    if rest > 0 {
        text += &format!(" and {}", text::count(rest, "object"));
    }
    text += &remarks(deletion);
    if is_terminating(deletion) {
        text += " (still terminating)";
    }
    text
}
