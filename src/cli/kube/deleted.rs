//! `holdfast kube deleted`: lists deletions, oldest first, each with the command that undoes it.

use super::super::contract::Output;
use super::super::deleted::{print_end, unseen_word, when};
use super::{SourceArguments, parse_since};
use crate::cli::document::Document;
use crate::cli::output::data as output;
use crate::cli::point::PointArguments;
use clap::Args;
use holdfast_kube::deletions::{Deletion, Mark, Timeline, Trace, group};
use holdfast_kube::print::{plain, title, type_name};
use holdfast_policies::outcome::Outcome;
use holdfast_restore::objects::deleted::{self, Filter, Listing, is_terminating, summary};
use holdfast_restore::past::Past;
use holdfast_restore::point::{Points, lost_head};
use holdfast_restore::text;
use serde_json::{Value, json};
use std::io::Write;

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

pub(super) async fn run(
    arguments: &DeletedArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    let source = arguments.source.open(&PointArguments::default(), outcome).await?;
    outcome.extend(lost_head(source.vault.chain()).await);
    let (chain, progress) = (source.vault.chain(), source.progress());
    let points = Points::find(chain).await?;
    let past = Past::new(chain, &points, Some(&source.reader));
    let since_ms = arguments.since.unwrap_or(0);
    let timeline = deleted::read(&past, &source.reader, since_ms).await?;
    drop(progress);
    let filter = Filter { since_ms, namespace: arguments.namespace.as_deref(), all: arguments.all };
    let deletions = group(timeline.traces());
    let Listing { shown, routine, runs } =
        outcome.take(Listing::new(&past, &timeline, &deletions, filter));
    let entries = List { arguments, past: &past, timeline: &timeline, runs }.print(&shown)?;
    if shown.is_empty() {
        source.check_is_kubernetes(points.newest().await?.peek()).await?;
        errln!("No deletions found.");
    }
    if routine > 0 {
        errln!("Not shown: {} by controllers; --all lists them.", text::count(routine, "deletion"));
    }
    print_end(&past);
    Ok(Document::plain(entries))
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
    /// Prints the table, or gives the entries for JSON.
    fn print(&self, deletions: &[&Deletion<'_>]) -> std::io::Result<Value> {
        let (mut out, mut entries) = (output(), Vec::new());
        let mut runs = self
            .runs
            .iter()
            .flat_map(|run| {
                let (namespace, source) =
                    (self.arguments.namespace.as_deref(), &self.arguments.source);
                let command = deleted::command_for_all(run, namespace, &source.flags());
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
                if let Some(command) = deleted::retain_command(deletion, volume) {
                    line(&command)?;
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
        out.flush().map(|()| entries.into())
    }

    fn command(&self, deletion: &Deletion<'_>) -> String {
        deleted::command(self.past, deletion, &self.arguments.source.flags())
    }

    fn as_json(&self, deletion: &Deletion<'_>, volumes: &[&str], all: Option<&str>) -> Value {
        let object = |Trace { place, .. }: &Trace| json!({"type": type_name(&place.folder), "namespace": place.namespace, "name": place.name});
        let with_state = |trace: &Trace| {
            let mut own = object(trace);
            own["state"] = trace.fate().name().into();
            own
        };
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
            "deleted": Value::from_iter(deletion.root_traces().map(with_state)),
            "deleted_with_them": Value::from_iter(taken.copied().map(with_state)),
            "command": self.command(deletion),
            "command_for_all": all,
        })
    }
}
