//! `holdfast kube diff`: how objects differ between two moments. Exit codes are those of diff(1).

use super::super::point::PointArguments;
use super::{Problems, ScopeArguments, SourceArguments, check_types, is_secret};
use crate::cli::contract::Output;
use crate::cli::document::Document;
use crate::cli::output::data as output;
use anyhow::ensure;
use clap::Args;
use holdfast_kube::deletions::is_short_lived;
use holdfast_kube::layout::Place;
use holdfast_kube::print::{diff, title, type_name};
use holdfast_kube::selection::{Selection, Target};
use holdfast_kube::state::Entry;
use holdfast_kube::{Object, State};
use holdfast_policies::outcome::{Failure, Outcome};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Write;

/// The JSON document is built in memory.
const MAX_JSON_DIFF_BYTES: usize = 64 << 20;

/// Arguments of `holdfast kube diff`.
#[derive(Args)]
#[command(after_help = "Exit code 0: no difference, 1: differences found, 2: error.")]
pub(crate) struct DiffArguments {
    /// The first moment: a time, @REVISION, a snapshot's number, or `now` for the newest state
    #[arg(value_name = "A", value_parser = PointArguments::parse)]
    first: PointArguments,
    /// The second moment
    #[arg(value_name = "B", value_parser = PointArguments::parse)]
    second: PointArguments,
    /// TYPE[,TYPE] [NAME...] or TYPE/NAME... [default: all except events and leases, in all
    /// namespaces]
    #[arg(value_name = "OBJECTS")]
    objects: Vec<String>,
    #[command(flatten)]
    scope: ScopeArguments,
    /// Only list the objects: + added, - removed, ~ changed, ! deleted and created again
    #[arg(long)]
    name_only: bool,
    /// Show the values of Secrets, Helm releases, and encrypted or sensitive objects
    #[arg(long)]
    show_secrets: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    source: SourceArguments,
}

pub(super) async fn run(arguments: &DiffArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let has_names = Selection::parse(&arguments.objects, None)?.has_names();
    let selection =
        arguments.scope.selection(&arguments.objects, has_names.then_some("default"))?;
    let source =
        arguments.source.open(arguments.first.more_open(&arguments.second), outcome).await?;
    let points = [
        arguments.first.read(&source.vault, outcome).await?,
        arguments.second.read(&source.vault, outcome).await?,
    ];
    let states =
        [source.state(&points[0], &selection).await?, source.state(&points[1], &selection).await?];
    if let Some(at) = [&arguments.first, &arguments.second].iter().position(|it| it.is_default()) {
        source.warn_if_old(states[at].time_ms, outcome);
    }
    if states.iter().all(|it| it.all().next().is_none()) {
        source.check_is_kubernetes(&points[1]).await?;
    }
    let places = changed(&selection, &states)?;
    let secrecy = source.secrecy(!arguments.show_secrets, outcome).await;
    let (mut out, mut problems, mut is_same) = (output(), Problems::new(outcome, true), true);
    let (mut objects, mut bytes, [a, b]) = (Vec::new(), 0, states.each_ref().map(|it| it.revision));
    for place in places {
        let read = |it: &State| it.get(&place).map(|entry| problems.check(&place, entry.object()));
        let [before, after] = match states.each_ref().map(read) {
            [Some(None), _] | [_, Some(None)] => continue,
            sides => sides.map(Option::flatten),
        };
        let [old, new] = states.each_ref().map(|it| is_secret(secrecy.as_ref(), it, &place));
        let text = diff::unified(before.as_ref(), after.as_ref(), old? || new?);
        if text.is_empty() || !before.iter().chain(&after).any(|it| selection.matches(it)) {
            continue;
        }
        is_same = false;
        let (name, (sign, word)) = (title(&place), fate(before.as_ref(), after.as_ref()));
        match (arguments.output, arguments.name_only) {
            (Output::Table, true) => writeln!(out, "{sign} {name}")?,
            (Output::Table, false) => {
                write!(out, "--- {name} @{a}\n+++ {name} @{b} ({word})\n{text}")?;
            }
            (Output::Json, name_only) => {
                let text = (!name_only).then_some(text);
                bytes += text.as_ref().map_or(0, String::len);
                ensure!(
                    bytes <= MAX_JSON_DIFF_BYTES,
                    "the diffs are too large for JSON; add --name-only"
                );
                let change = if sign == '!' { "replaced" } else { word };
                objects
                    .push(json!({"type": type_name(&place.folder), "namespace": place.namespace,
                    "name": place.name, "change": change, "diff": text}));
            }
        }
    }
    out.flush()?;
    let found = (!is_same).then(|| Failure::Differences.because("the states differ").into());
    let fields = json!({"first": {"revision": a}, "second": {"revision": b}, "objects": objects});
    Ok(Document::object(fields).failed_with(problems.finish().err().or(found)))
}

/// The selected places whose stored values differ.
fn changed(selection: &Selection, states: &[State; 2]) -> anyhow::Result<BTreeSet<Place>> {
    // A definition may exist on one side only.
    let mut resources = states[0].resources.clone();
    states[1].resources.iter().for_each(|it| resources.add((**it).clone()));
    let targets = selection.targets(&resources)?;
    check_types(&targets, &resources)?;
    for named in targets.iter().filter_map(Target::place) {
        let exists = states.iter().any(|it| it.get(&named).is_some());
        ensure!(exists, "{} existed at neither moment", title(&named));
    }
    let is_wanted = |it: &Entry<'_>| {
        selection.covers(&targets, [it.folder, it.namespace, it.name])
            && (selection.has_types() || !is_short_lived(it.folder))
    };
    let mut places = BTreeSet::new();
    for (entry, place) in states[0].all().filter(is_wanted).map(|it| (it, it.place())) {
        if !states[1].get(&place).is_some_and(|other| entry.has_same_value(&other)) {
            places.insert(place);
        }
    }
    let later = states[1].all().filter(is_wanted).map(|it| it.place());
    places.extend(later.filter(|it| states[0].get(it).is_none()));
    Ok(places)
}

fn fate(before: Option<&Object>, after: Option<&Object>) -> (char, &'static str) {
    match (before, after) {
        (None, _) => ('+', "added"),
        (_, None) => ('-', "removed"),
        (Some(before), Some(after)) if before.uid() != after.uid() => {
            ('!', "deleted and created again")
        }
        _ => ('~', "changed"),
    }
}
