//! `holdfast doctor`: what needs care in the running etcd.

use super::care::{self, ClusterArguments, Target};
use super::contract::Output;
use super::document::Document;
use super::{access, now_ms, runtime};
use clap::Args;
use holdfast_agent::care::Doctor;
use holdfast_agent::{Config, vaults};
use holdfast_policies::outcome::{Caveat, Failure, Kind, Outcome};
use holdfast_restore::text;
use holdfast_vault::care::{Report, Severity};
use holdfast_vault::{agents, status};
use std::time::Duration;

/// How long the vault may delay the answer.
const VAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `holdfast doctor`.
#[derive(Args)]
#[command(after_help = "Exit code 0: nothing that could be checked needs care. 1: otherwise.")]
pub(crate) struct DoctorArguments {
    /// Also compare the members' data by HashKV. Upstream's members block their writes meanwhile,
    /// one at a time
    #[arg(long)]
    hash: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    cluster: ClusterArguments,
}

pub(crate) fn run(arguments: &DoctorArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let Target { inspector, config, is_configured } = arguments.cluster.resolve()?;
    let (mut doctor, runtime) = (Doctor::new(inspector, access::env().clock), runtime()?);
    let report = runtime.block_on(async {
        if let Some(config) = config.filter(|_| is_configured) {
            // Without the vault, more is not known.
            drop(tokio::time::timeout(VAULT_TIMEOUT, learn(&mut doctor, &config)).await);
        }
        doctor.examine_once(arguments.hash).await
    });
    // A thread may still wait for a file server.
    runtime.shutdown_background();
    if arguments.output == Output::Table {
        print(&report);
    }
    outcome.extend_shown(report.needs().map(|found| Caveat::new(Kind::CheckFailed, found)));
    let silence = doctor.silence().map(|why| Failure::EtcdUnreachable.because(why));
    Ok(Document::object(care::as_json(&report)).failed_with(silence))
}

/// Takes over what only the agents can know.
async fn learn(doctor: &mut Doctor, config: &Config) -> anyhow::Result<()> {
    let vault = vaults::open(config, &access::env(), None).await?;
    doctor.inspector.learn_rooms(&agents::read(vault.access()).await?, now_ms());
    doctor.adopt(Report::of(&status::read(vault.access()).await?).unwrap_or_default());
    Ok(())
}

fn print(report: &Report) {
    match report.needs().next() {
        None => outln!("Found nothing in etcd that needs care."),
        Some(_) => outln!("etcd needs care:"),
    }
    report.needs().for_each(|found| outln!("  {}", care::item(found)));
    let unknown = report.findings.iter().filter(|found| found.severity == Severity::Unknown);
    for (place, found) in unknown.enumerate() {
        outln!("{}  {}", if place == 0 { "Not known:\n" } else { "" }, care::item(found));
    }
    if let Some(now) = report.samples.last().filter(|last| last.time_ms == report.time_ms) {
        let quota = format!(" of {}", text::bytes(now.quota_bytes));
        let quota = if now.quota_bytes > 0 { &quota } else { "" };
        outln!("The largest database has {}{quota}.", text::bytes(now.file_bytes));
    }
}
