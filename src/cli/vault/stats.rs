//! `holdfast vault stats`: what a store holds of a cluster, by kind.

use crate::cli::access::VaultArguments;
use crate::cli::contract::Output;
use crate::cli::document::Document;
use crate::cli::table::Table;
use clap::Args;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::text;
use holdfast_vault::stats::{Amount, Stats};
use serde_json::{Value, json};

/// Arguments of `holdfast vault stats`.
#[derive(Args)]
#[command(after_help = "This lists every object of the cluster in the store. It does not count \
    the old versions that a versioned bucket keeps.")]
pub(crate) struct StatsArguments {
    #[command(flatten)]
    vault: VaultArguments,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

pub(super) async fn stats(
    arguments: &StatsArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    let vault = arguments.vault.resolve(outcome)?.open(outcome).await?;
    let (stats, packs_log) = (Stats::of(vault.chain()).await?, vault.head().packs_log);
    if arguments.output == Output::Json {
        let kinds = stats.kinds.iter().map(|(kind, amount)| (kind.id().into(), as_json(amount)));
        let kinds = Value::Object(kinds.collect());
        let all = json!({"kinds": kinds, "total": as_json(&stats.total()), "packs_log": packs_log});
        return Ok(Document::object(all));
    }
    let header = &["kind", "objects", "size", "added in the last day"];
    let mut table = Table::new(header).with_numeric(&["objects", "size", "added in the last day"]);
    let rows = stats.kinds.iter().map(|(kind, amount)| (kind.id().replace('_', " "), *amount));
    for (name, amount) in rows.chain([("total".to_owned(), stats.total())]) {
        let (size, added) = (text::bytes(amount.bytes), text::bytes(amount.last_day_bytes));
        table.add_row([name, amount.objects.to_string(), size, added]);
    }
    outln!("{table}");
    if !packs_log && !vault.head().log_epochs().is_empty() {
        outln!("{}", super::PACK_ADVICE);
    }
    Ok(Document::none())
}

fn as_json(amount: &Amount) -> Value {
    json!({"objects": amount.objects, "bytes": amount.bytes, "last_day_bytes": amount.last_day_bytes})
}
