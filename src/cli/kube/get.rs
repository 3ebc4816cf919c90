//! `holdfast kube get`: prints objects of one moment.

use super::super::point::PointArguments;
use super::{Problems, ScopeArguments, SourceArguments, check_types};
use crate::cli::document::Document;
use crate::cli::output::data as output;
use anyhow::ensure;
use clap::Args;
use holdfast_kube::State;
use holdfast_kube::print::jsonpath::Path;
use holdfast_kube::print::{Format, Options, Printer, title};
use holdfast_kube::selection::Target;
use holdfast_kube::selector::Selector;
use holdfast_kube::undelete::portable;
use holdfast_policies::outcome::{Failure, Kind, Outcome};
use std::collections::BTreeSet;

/// Arguments of `holdfast kube get`.
#[derive(Args)]
pub(crate) struct GetArguments {
    /// TYPE[,TYPE] [NAME...] or TYPE/NAME..., in the namespace "default" unless -n or -A is given
    #[arg(required = true, value_name = "OBJECTS")]
    objects: Vec<String>,
    #[command(flatten)]
    scope: ScopeArguments,
    /// Only objects with these fields, such as spec.nodeName=worker1
    #[arg(long, value_name = "SELECTOR")]
    field_selector: Option<Selector>,
    /// wide, name, yaml, json, jsonpath=TEMPLATE or custom-columns=HEADING:PATH,...
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
    /// Leave out what the cluster gave each object (UID, owners, status), for `kubectl apply`
    #[arg(long, requires = "output")]
    export: bool,
    /// Order the objects by this field, such as .metadata.creationTimestamp
    #[arg(long, value_name = "PATH")]
    sort_by: Option<Path>,
    /// Print no headings
    #[arg(long)]
    no_headers: bool,
    /// Add a column with the labels
    #[arg(long)]
    show_labels: bool,
    /// Keep managedFields in YAML and JSON
    #[arg(long)]
    show_managed_fields: bool,
    #[command(flatten)]
    which: PointArguments,
    #[command(flatten)]
    source: SourceArguments,
}

pub(super) async fn run(arguments: &GetArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let mut selection = arguments.scope.selection(&arguments.objects, Some("default"))?;
    selection.fields = arguments.field_selector.clone().unwrap_or_default();
    let source = arguments.source.open(&arguments.which, outcome).await?;
    let selected = arguments.which.read(&source.vault, outcome).await?;
    let state = source.state(&selected, &selection).await?;
    if arguments.which.is_default() {
        source.warn_if_old(state.time_ms, outcome);
    }
    let targets = selection.targets(&state.resources)?;
    let options = Options {
        format: arguments.output.clone().unwrap_or_default(),
        is_single: selection.has_names() && targets.len() == 1,
        has_namespaces: selection.namespace.is_none(),
        has_types: targets.iter().any(|it| it.resource != targets[0].resource),
        no_headers: arguments.no_headers,
        has_labels: arguments.show_labels,
        has_managed_fields: arguments.show_managed_fields,
        sort_by: arguments.sort_by.clone(),
        now_ms: state.time_ms,
    };
    let is_table = matches!(options.format, Format::Table | Format::Wide | Format::Name);
    let (mut out, is_single) = (output(), options.is_single);
    let (mut printer, mut problems, mut count) =
        (Printer::new(&mut out, options), Problems::new(outcome, !is_table), 0);
    let mut unset: Option<BTreeSet<&str>> = None;
    for target in &targets {
        let view = state.view(&target.resource, None);
        for entry in target.entries(&state).filter(|it| selection.may_match(it)) {
            let read = problems.check(&entry.place(), view(&entry));
            if let Some(own) = read.as_ref().map(|it| selection.fields.lacking_fields(it)) {
                unset = Some(unset.map_or_else(|| own.clone(), |all| &all & &own));
            }
            let Some(mut object) = read.filter(|it| selection.matches(it)) else { continue };
            if arguments.export {
                object.json = portable(&object);
            }
            printer.push(&target.resource, object)?;
            count += 1;
        }
    }
    for field in unset.unwrap_or_default() {
        let text = format!("none of these objects has the field {field}, so it counts as empty");
        outcome.add(Kind::AsRequested, text);
    }
    if count == 0 && problems.unreadable == 0 {
        source.check_is_kubernetes(&selected).await?;
    }
    if count > 0 || !is_single {
        printer.finish()?;
    }
    problems.finish()?;
    check_found(&targets, &state)?;
    check_types(&targets, &state.resources)?;

    let revision = state.revision;
    match targets.iter().find_map(|it| it.namespace.as_ref()) {
        _ if count > 0 => {}
        Some(namespace) => {
            errln!("No resources found in the namespace {namespace:?} at revision {revision}.");
        }
        None => errln!("No resources found at revision {revision}."),
    }
    Ok(Document::none())
}

fn check_found(targets: &[Target], state: &State) -> anyhow::Result<()> {
    let missing = targets.iter().filter_map(Target::place).filter(|it| state.get(it).is_none());
    let missing = Vec::from_iter(missing.map(|it| title(&it))).join(", ");
    let message = format!(
        "not found at revision {}: {missing}; `holdfast kube log` tells when an object existed",
        state.revision
    );
    ensure!(missing.is_empty(), Failure::NotFound.because(message));
    Ok(())
}
