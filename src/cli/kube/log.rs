//! `holdfast kube log`: lists the changes of an object, newest first.

use super::super::contract::Output;
use super::{Problems, SourceArguments, parse_since};
use crate::cli::document::Document;
use crate::cli::output;
use crate::cli::point::PointArguments;
use anyhow::{Context, bail};
use clap::Args;
use holdfast_kube::Object;
use holdfast_kube::print::{diff, plain, title};
use holdfast_kube::secrecy::Secrecy;
use holdfast_kube::selection::Selection;
use holdfast_policies::outcome::{Failure, Outcome};
use holdfast_restore::browse::{KeyChange, KeyHistory, Keys};
use holdfast_restore::objects::history::{Step, Version, changes_only_status};
use holdfast_restore::objects::object;
use holdfast_restore::point::{Points, lost_head};
use holdfast_restore::text;
use serde_json::json;
use std::io::Write;
use std::num::NonZeroUsize;

/// Arguments of `holdfast kube log`.
#[derive(Args)]
pub(crate) struct LogArguments {
    /// TYPE NAME or TYPE/NAME
    #[arg(required = true, num_args = 1..=2, value_name = "OBJECT")]
    object: Vec<String>,
    /// Its namespace
    #[arg(short, long, value_name = "NAME", default_value = "default")]
    namespace: String,
    /// Show what each change did, as a diff
    #[arg(short, long)]
    patch: bool,
    /// Show the values of Secrets, Helm releases, and encrypted or sensitive objects
    #[arg(long, requires = "patch")]
    show_secrets: bool,
    /// Leave out changes of the status
    #[arg(long)]
    no_status: bool,
    /// Only changes in this time, such as 2h, or after this time
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<i64>,
    /// Stop after this many changes
    #[arg(long, value_name = "N")]
    limit: Option<NonZeroUsize>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    source: SourceArguments,
}

/// Where a change stands in the list.
#[derive(Clone, Copy)]
struct Position {
    count: usize,
    /// The cluster was restored since.
    is_earlier: bool,
    /// A restore lies between it and the line above.
    is_last_of_history: bool,
}

pub(super) async fn run(arguments: &LogArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let selection = Selection::parse(&arguments.object, Some(arguments.namespace.clone()))?;
    let source = arguments.source.open(&PointArguments::default(), outcome).await?;
    outcome.extend(lost_head(source.vault.chain()).await);
    let targets = source.targets(&selection).await?;
    let place = targets.first().filter(|_| targets.len() == 1).and_then(|it| it.place());
    let place = place.context("name one object, as TYPE/NAME")?;
    let (chain, mut problems) = (source.vault.chain(), Problems::new(outcome, arguments.patch));
    let restorable = Points::find(chain).await?.restorable;
    if let Some(last) = restorable.spans.last() {
        source.warn_if_old(last.end().time_ms, outcome);
    }
    let secrecy = source.secrecy(arguments.patch && !arguments.show_secrets, outcome).await;
    let (since_ms, mut hidden) = (arguments.since.unwrap_or(0), Vec::new());
    for key in source.reader.layout.keys(&place) {
        let mut history = KeyHistory::new(chain, &restorable, Keys::Exact(key)).with_values();
        let mut next = async || -> anyhow::Result<Option<Version>> {
            let Some(change) = history.next().await? else { return Ok(None) };
            let read = (!change.deleted).then(|| object(&source.reader, &change.entry));
            Ok(Some((change, read.and_then(|read| problems.check(&place, read)))))
        };
        let Some(first) = next().await? else {
            hidden.extend(history.caveats(since_ms, None));
            continue;
        };
        let (mut current, mut count) = (Some(first), 0);
        let present =
            chain.catalogue().latest().map(|it| it.timeline_id.to_vec()).unwrap_or_default();
        let (mut later, mut last, mut out) = (present.clone(), None, output::data());
        let limit = arguments.limit.map_or(usize::MAX, NonZeroUsize::get);
        while let Some(version) = current.filter(|it| it.0.served_ms.1 >= since_ms)
            && count < limit
        {
            current = next().await?;
            if arguments.no_status && changes_only_status(&version, current.as_ref()) {
                continue;
            }
            let timeline = &version.0.timeline;
            let at = Position {
                count,
                is_earlier: *timeline != present,
                is_last_of_history: *timeline != later,
            };
            print(&mut out, (arguments, secrecy.as_ref()), at, (&version, current.as_ref()))?;
            out.flush()?;
            (count, later) = (count + 1, version.0.timeline.clone());
            last = Some(version.0);
        }
        if arguments.output == Output::Json {
            super::super::log::end_list(count == 0)?;
        }
        outcome.extend(history.caveats(since_ms, last.as_ref().filter(|_| count == limit)));
        problems.finish()?;
        return Ok(Document::none());
    }
    outcome.extend(hidden);
    bail!(Failure::NotFound.because(format!("the vault holds no change of {}", title(&place))))
}

fn print(
    out: &mut impl Write,
    (arguments, secrecy): (&LogArguments, Option<&Secrecy>),
    Position { count, is_earlier, is_last_of_history }: Position,
    (version @ (change, after), earlier): (&Version, Option<&Version>),
) -> std::io::Result<()> {
    let Step { kind, follows, writers, before, is_comparable } = Step::new(version, earlier);
    let shown = |object: &Object| {
        let mut object = object.clone();
        if let Some(fields) = object.json.as_object_mut().filter(|_| arguments.no_status) {
            fields.remove("status");
        }
        object
    };
    let diff = (arguments.patch && is_comparable).then(|| {
        let [before, after] = [before, after.as_ref()].map(|object| object.map(shown));
        let is_secret = |(KeyChange { entry, .. }, object): &Version| {
            secrecy?.of(&entry.key, &entry.value, object.as_ref().map(|object| &object.json))
        };
        let hides = is_secret(version).or(earlier.and_then(is_secret)).is_some();
        diff::unified(before.as_ref(), after.as_ref(), hides)
    });
    let kind = kind.word();
    let revision = change.entry.mod_revision;
    if arguments.output == Output::Json {
        let entry = json!({"revision": revision, "time_ms": change.time_ms, "change": kind,
            "managers": writers, "follows_previous": follows, "before_restore": is_earlier,
            "diff": diff});
        return write!(out, "{}\n{entry}", if count == 0 { "[" } else { "," });
    }
    if count == 0 {
        writeln!(out, "{:>10}  {:<20}  {:<9}  MANAGER", "REVISION", "TIME", "CHANGE")?;
    }
    if is_last_of_history {
        writeln!(out, "before the cluster's history was replaced:")?;
    }
    let time = change.time_ms.map_or_else(|| "-".to_owned(), text::time);
    let writers = if writers.is_empty() { "-".to_owned() } else { writers.join(", ") };
    writeln!(out, "{revision:>10}  {time:<20}  {kind:<9}  {}", plain(&writers))?;
    write!(out, "{}", diff.unwrap_or_default())?;
    if !follows {
        writeln!(out, "{:>10}  (the vault lacks the changes before this one)", "")?;
    }
    Ok(())
}
