//! `holdfast kube deleted`: lists deletions, oldest first, each with the command that undoes it.

use super::super::browse::{output, written};
use super::super::store::Output;
use super::{SourceArguments, parse_since};
use clap::Args;
use holdfast_kube::deletions::{Deletion, GoneIn, Mark, group};
use holdfast_kube::layout::{NAMESPACES, Place};
use holdfast_kube::print::{plain, release_title, title, type_name};
use holdfast_restore::objects::deletions::{Past, Since};
use holdfast_restore::objects::moment::{GUESSED, is_guessed, listed};
use holdfast_restore::plan::shell_line;
use holdfast_restore::point::Points;
use holdfast_restore::text;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;

/// The most objects that a line names.
const NAMED: usize = 2;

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
    let past = Past::new(chain, &points, &source.reader);
    let since = Since { time_ms: arguments.since.unwrap_or(0), revision: 0 };
    let found = past.deletions(since, listed, |_| false).await?;
    drop(progress);
    let mut warnings = found.warnings(Mark::default());
    warnings.extend(past.damage());
    let unreadable = found.traces.iter().filter(|it| it.is_unreadable()).count();
    warnings.extend((unreadable > 0).then(|| {
        format!(
            "{} cannot be read, so owners and Helm releases may be unknown; `holdfast kube log` \
             says why",
            text::count(unreadable, "deleted object")
        )
    }));
    let mut deletions = group(found.traces);
    // A release that is back may have fewer records, or other ones.
    let mut later = BTreeSet::new();
    for deletion in deletions.iter_mut().rev() {
        let Some(release) = deletion.release.clone() else { continue };
        if !later.insert(release) || deletion.has_record_back {
            deletion.roots.iter_mut().for_each(|it| it.is_back = true);
        }
    }
    if let Some(namespace) = &arguments.namespace {
        let is_own = |it: &Place| {
            it.namespace == *namespace || it.folder == NAMESPACES && it.name == *namespace
        };
        deletions.retain(|it| it.places().any(is_own));
    }
    let (shown, routine): (Vec<_>, Vec<_>) =
        deletions.iter().partition(|it| arguments.all || !it.is_routine);
    written(print(arguments, &past, &shown))?;
    warnings.extend(shown.iter().any(|it| is_guessed(&it.roots)).then(|| GUESSED.to_owned()));
    let end = points.restorable.spans.last().map(|it| it.end());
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
    warnings.dedup();
    for warning in warnings {
        errln!("WARNING: {warning}");
    }
    if let Some(end) = end {
        errln!("The backup reaches revision {} ({}).", end.revision, text::time(end.time_ms));
    }
    Ok(ExitCode::SUCCESS)
}

fn print(
    arguments: &DeletedArguments,
    past: &Past<'_>,
    deletions: &[&Deletion],
) -> std::io::Result<()> {
    let (mut out, flags) = (output(), arguments.source.flags());
    if arguments.output == Output::Json {
        writeln!(
            out,
            "{:#}",
            Value::from_iter(deletions.iter().map(|it| as_json(it, &command(it, past, &flags))))
        )?;
        return out.flush();
    }
    for deletion in deletions {
        let time = deletion
            .began
            .time_ms
            .map_or(format!("revision {}", deletion.began.revision), text::time);
        writeln!(out, "{time:<20}  {}", summary(deletion))?;
        for place in deletion.places().filter(|_| arguments.objects) {
            writeln!(out, "{:<20}    {}", "", title(place))?;
        }
        if !deletion.is_routine {
            writeln!(out, "{:<20}  {}", "", plain(&command(deletion, past, &flags)))?;
        }
    }
    out.flush()
}

fn summary(deletion: &Deletion) -> String {
    let named = deletion.roots.iter().take(NAMED).map(|it| title(&it.place));
    let (mut text, rest) = match &deletion.release {
        Some((namespace, name)) => (release_title(namespace, name), deletion.places().count()),
        None => (Vec::from_iter(named.clone()).join(", "), deletion.places().count() - named.len()),
    };
    if rest > 0 {
        text += &format!(" and {}", text::count(rest, "object"));
    }
    text += match deletion.unseen() {
        Some(GoneIn::Gap) => " (after this time, in a gap of the log)",
        Some(GoneIn::Restore) => " (gone since the cluster was restored)",
        None => "",
    };
    match &deletion.roots {
        roots if roots.iter().all(|it| it.is_back) => text + " (exists again)",
        roots if roots.iter().any(|it| !it.is_gone) && deletion.release.is_none() => {
            text + " (still terminating)"
        }
        _ => text,
    }
}

/// A name means its newest deletion, so an older one is named by its revision. All that went in one
/// gap has the same revision, and is named along with the state before it.
fn command(deletion: &Deletion, past: &Past<'_>, flags: &[String]) -> String {
    let is_newest = deletion.roots.iter().all(|it| !it.is_back && !it.was_unfinished);
    let in_namespace = |namespace: &str| {
        ["-n", namespace]
            .map(str::to_owned)
            .into_iter()
            .filter(|_| !namespace.is_empty())
            .collect::<Vec<_>>()
    };
    let names = match &deletion.release {
        Some((namespace, name)) => {
            [vec!["--helm-release".to_owned(), name.clone()], in_namespace(namespace)].concat()
        }
        None => {
            let places = || deletion.roots.iter().map(|it| &it.place);
            let names = places().map(|it| format!("{}/{}", type_name(&it.folder), it.name));
            names.chain(places().take(1).flat_map(|it| in_namespace(&it.namespace))).collect()
        }
    };
    let revision = deletion.began.revision;
    let words = match deletion.unseen() {
        Some(GoneIn::Restore) if is_newest && deletion.release.is_none() => names,
        Some(_) => {
            [names, past.options_for(Mark { revision: revision - 1, ..deletion.began })].concat()
        }
        None if is_newest && deletion.roots.len() == 1 => names,
        None => vec!["--deletion".to_owned(), revision.to_string()],
    };
    format!("holdfast kube undelete {}", shell_line(&[&words, flags].concat()))
}

fn as_json(deletion: &Deletion, command: &str) -> Value {
    let object = |it: &Place| json!({"type": type_name(&it.folder), "namespace": it.namespace, "name": it.name});
    json!({
        "revision": deletion.began.revision,
        "time_ms": deletion.began.time_ms,
        "summary": summary(deletion),
        "by_controller": deletion.is_routine,
        "unseen": deletion.unseen().map(|it| if it == GoneIn::Gap { "gap" } else { "restore" }),
        "deleted": Value::from_iter(deletion.roots.iter().map(|it| object(&it.place))),
        "deleted_with_them": Value::from_iter(deletion.others.iter().map(object)),
        "command": command,
    })
}
