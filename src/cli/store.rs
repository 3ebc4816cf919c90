//! `holdfast store doctor`: checks an object store with the same conformance suite as the tests.

use super::access::{CredentialsArgument, DEFAULT_CONFIG};
use super::contract::Output;
use super::{runtime, table::Table};
use crate::cli::document::Document;
use clap::{Args, Subcommand};
use holdfast_agent::config::credentials::Credentials;
use holdfast_agent::daemon::preflight::caveat_of;
use holdfast_policies::outcome::Outcome;
use holdfast_vault::store::doctor::{self, DoctorReport, Purpose, Verdict};
use holdfast_vault::{Store, StoreOptions};
use std::ffi::OsString;

/// Commands for an object store.
#[derive(Subcommand)]
pub(crate) enum StoreCommand {
    /// Check that a store behaves as a vault needs it; writes and removes a few objects below
    /// doctor/
    Doctor(DoctorArguments),
}

#[derive(Args)]
pub(crate) struct DoctorArguments {
    /// The store's address: file:///path, s3://bucket/prefix, az://container/prefix or
    /// gs://bucket/prefix
    url: OsString,
    /// Ask only for what a replica needs
    #[arg(long)]
    replica: bool,
    #[command(flatten)]
    credentials: CredentialsArgument,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

pub(crate) fn run(command: StoreCommand, outcome: &Outcome) -> anyhow::Result<Document> {
    let StoreCommand::Doctor(arguments) = command;
    let options = StoreOptions { create: true, ..StoreOptions::default() };
    let address = super::access::given(&arguments.url)?;
    let config = super::target::path_in("HOLDFAST_CONFIG").unwrap_or_else(|| DEFAULT_CONFIG.into());
    let usual = config.parent().map(Credentials::beside).unwrap_or_default();
    let store = Store::at(&address, &arguments.credentials.or(usual)?.environment(), options)?;
    let token = super::random_token()?;
    let now = super::now_ms();
    let purpose = if arguments.replica { Purpose::Replica } else { Purpose::Vault };
    let report = runtime()?.block_on(doctor::examine_for(purpose, &store, &token, now));
    if arguments.output == Output::Table {
        print(&report, purpose);
    }
    let checks = report.outcomes.iter();
    outcome.extend_shown(
        checks.filter_map(|it| caveat_of(it.verdict, [it.check, &it.detail, it.advice])),
    );
    Ok(Document::object(serde_json::to_value(&report)?))
}

fn print(report: &DoctorReport, purpose: Purpose) {
    let mut table = Table::new(&["check", "result", "details", "what to do"]);
    for outcome in &report.outcomes {
        let verdict = match outcome.verdict {
            Verdict::Pass => "pass",
            Verdict::Warn => "warn",
            Verdict::Fail => "FAIL",
        };
        table.add_row([outcome.check, verdict, &outcome.detail, outcome.advice]);
    }
    outln!("{}\n{table}", report.address);
    let verdict = match (purpose, report.is_fit()) {
        (Purpose::Vault, true) => "This store can hold a vault.",
        (Purpose::Replica, true) => "This store can hold a replica.",
        (Purpose::Vault, false) if report.is_fit_for_replica() => {
            "Do not keep a vault in this store: see the failed checks. It can hold a replica."
        }
        (Purpose::Vault, false) => "Do not keep a vault in this store: see the failed checks.",
        (Purpose::Replica, false) => "Do not keep a replica in this store: see the failed checks.",
    };
    outln!("{verdict}");
}
