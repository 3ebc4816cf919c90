//! `holdfast vault prune`: prints the plan with a reason for each snapshot, then carries it out.

use crate::cli::access::VaultArguments;
use crate::cli::consent::{self, Consent};
use crate::cli::document::Document;
use crate::cli::table::Table;
use anyhow::Context;
use clap::Args;
use holdfast_agent::config::Config;
use holdfast_agent::report::notes;
use holdfast_agent::report::state::AgentState;
use holdfast_agent::vaults::damage::of_unreadable;
use holdfast_agent::vaults::findings;
use holdfast_agent::vaults::manual_prune::{Choice, Request, with_configuration};
use holdfast_policies::duration;
use holdfast_policies::outcome::{Failure, Kind, Outcome, Permit};
use holdfast_policies::retention::{self, KeepReason, RetentionDecision, RetentionPolicy};
use holdfast_restore::evidence::damaged_objects;
use holdfast_restore::fetch::candidate;
use holdfast_restore::text;
use holdfast_vault::nodes::{self, Nodes};
use holdfast_vault::prune::{Plan, PruneOptions, PruneReport};
use holdfast_vault::restorable::{Restorable, Scope};
use holdfast_vault::vault::Vault;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// Arguments of `holdfast vault prune`.
#[derive(Args)]
pub(crate) struct PruneArguments {
    #[command(flatten)]
    vault: VaultArguments,
    #[command(flatten)]
    keep: KeepArguments,
    /// Print the plan without changing anything; read access is enough
    #[arg(long = "dry-run")]
    plan_only: bool,
    /// How long unneeded objects are kept before they are deleted, such as 6h, or 0s on a full
    /// disk; a running restore that takes longer fails [default: the agent's setting, else 72h]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_retention)]
    grace: Option<Duration>,
    /// Also delete objects that were uploaded but never committed; lists the whole store, so run it
    /// at most weekly
    #[arg(long)]
    orphans: bool,
}

/// The snapshots to keep. These options override all policies for this run. Without them: what this
/// configuration or any present node keeps, else the newest 24, 24 hourly, 7 daily, 5 weekly, 12
/// monthly.
#[derive(Args)]
pub(crate) struct KeepArguments {
    /// Keep the newest N snapshots [default: 24]
    #[arg(long, value_name = "N")]
    keep_last: Option<u32>,
    /// Keep the newest snapshot of each of the last N hours that have one
    #[arg(long, value_name = "N")]
    keep_hourly: Option<u32>,
    /// Keep the newest snapshot of each of the last N days that have one
    #[arg(long, value_name = "N")]
    keep_daily: Option<u32>,
    /// Keep the newest snapshot of each of the last N weeks that have one
    #[arg(long, value_name = "N")]
    keep_weekly: Option<u32>,
    /// Keep the newest snapshot of each of the last N months that have one
    #[arg(long, value_name = "N")]
    keep_monthly: Option<u32>,
    /// Keep the newest snapshot of each of the last N years that have one
    #[arg(long, value_name = "N")]
    keep_yearly: Option<u32>,
    /// Keep the revision log this far back, 1min to 400d, for this run only [default: the longest
    /// window of any node]
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_retention)]
    keep_log: Option<Duration>,
}

impl KeepArguments {
    fn request(&self) -> Request {
        let flags = [
            self.keep_last,
            self.keep_hourly,
            self.keep_daily,
            self.keep_weekly,
            self.keep_monthly,
            self.keep_yearly,
        ];
        let [last, hourly, daily, weekly, monthly, yearly] = flags.map(Option::unwrap_or_default);
        // Options that keep nothing are refused, as such a section of a configuration is.
        let keeps_any = flags.iter().flatten().any(|count| *count > 0);
        let last = if keeps_any { self.keep_last.unwrap_or(retention::RECENT) } else { last };
        let (within, lineages) = (None, RetentionPolicy::default().lineages);
        let policy =
            RetentionPolicy { last, within, hourly, daily, weekly, monthly, yearly, lineages };
        let retention = flags.iter().any(Option::is_some).then_some(policy);
        Request { retention, log_window: self.keep_log, ..Request::default() }
    }
}

impl PruneArguments {
    fn request(&self) -> Request {
        Request { grace: self.grace, orphans: self.orphans, ..self.keep.request() }
    }
}

pub(crate) async fn prune(
    arguments: &PruneArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    let request = arguments.request();
    request.check().map_err(|refusal| Failure::Refused.because(refusal))?;
    let place = arguments.vault.resolve(outcome)?;
    let config = place.config.clone();
    let mut vault = place.open_to_write(outcome).await?;
    vault.chain().check_writable()?;
    let nodes = present_nodes(&vault, config.as_ref()).await?;
    let choice = Choice::among(&nodes, vault.head(), &request, config.as_ref())
        .map_err(|refusal| Failure::Refused.because(refusal))?;
    print_policy(&choice);
    nodes.disagreements().iter().for_each(|text| outcome.add(Kind::PruneRemark, text));
    let mut history = vault.history().await?;
    let pins = std::mem::take(&mut history.pins);
    let (mut options, stronger) = choice.options(&request, config.as_ref(), history);
    if !stronger.is_empty() {
        let text = format!(
            "the agent's policy has become weaker. This prune also keeps what it asked \
             for earlier: {}. If you made that change, confirm it with the --keep options and \
             --grace, or with `retention` in this machine's configuration. If not, see \
             SECURITY.md",
            stronger.join("; ")
        );
        outcome.add(Kind::PruneRemark, text);
    }
    let state = config.as_ref().map(|config| config.state_directory.as_path());
    options.broken = broken_snapshots(&mut vault, state).await?;
    if !options.broken.is_empty() {
        let numbers = Vec::from_iter(options.broken.iter().map(u64::to_string));
        outln!("Broken, so not counted by the retention rules: snapshot {}", numbers.join(", "));
    }
    let plan = vault.plan_prune(&options).await?;
    print_plan(&vault, &plan);
    for pin in plan.verdicts.iter().filter(|it| !it.is_kept()).filter_map(|it| pins.get(&it.number))
    {
        if pin.expires_ms == 0 || pin.expires_ms > plan.clocks.now_ms() {
            let (number, reason) = (pin.snapshot, &pin.reason);
            let text = format!("snapshot {number} goes because its pin {reason:?} was removed");
            outcome.add(Kind::PruneRemark, text);
        }
    }
    let snapshots = Vec::from_iter(plan.verdicts.iter().map(|verdict| {
        let (decision, reason) = decision(verdict);
        json!({"number": verdict.number, "decision": decision, "reason": reason})
    }));
    let mut fields = json!({"dry_run": arguments.plan_only, "snapshots": snapshots});
    let permit = consent::permit(outcome, Consent::Unattended)?;
    let mut stopped = plan.objects.stopped.as_ref().map(ToString::to_string);
    if !arguments.plan_only {
        let report = execute(&mut vault, options, &nodes, &permit).await?;
        print_report(&report, outcome);
        let damaged = of_unreadable(vault.chain(), &report.damaged);
        super::check::record(&vault, &damaged, Vec::new(), outcome).await;
        fields["removed"] = json!(report.forgotten);
        fields["marked"] = json!(report.condemned);
        fields["deleted"] = json!(report.swept);
        fields["freed_bytes"] = json!(report.freed_bytes);
        stopped = report.stopped;
    }
    let refusal =
        stopped.map(|why| Failure::Refused.because(format!("nothing was changed: {why}")));
    Ok(Document::object(fields).failed_with(refusal))
}

async fn execute(
    vault: &mut Vault,
    mut options: PruneOptions,
    nodes: &Nodes,
    _: &Permit,
) -> anyhow::Result<PruneReport> {
    let mut report = vault.prune(&options).await?;
    if options.grace.configured.is_zero() && report.condemned + report.expired > 0 {
        // Without a grace period, the objects marked by the first run can be deleted at once.
        // Orphans were already searched for.
        options.orphans = false;
        let swept = vault.prune(&options).await?;
        report.retained = swept.retained;
        report.swept += swept.swept;
        report.freed_bytes += swept.freed_bytes;
        report.hidden_bytes += swept.hidden_bytes;
    }
    if report.stopped.is_none() {
        nodes.sweep(vault.access()).await;
    }
    Ok(report)
}

/// The nodes of the vault, with this machine's configuration as one of them.
async fn present_nodes(vault: &Vault, config: Option<&Config>) -> anyhow::Result<Nodes> {
    let nodes = nodes::read(vault.access(), crate::cli::now_ms()).await?;
    let Some(config) = config else { return Ok(nodes) };
    let agent_id = AgentState::load(&config.state_directory).map_or(0, |state| state.agent_id);
    Ok(with_configuration(nodes, config, agent_id))
}

fn print_policy(choice: &Choice) {
    let Choice { policy, source, .. } = choice;
    let others = choice.other_zones();
    let others =
        others.map(|other| format!(" Also keeping {} in {}.", other.retention, other.zone));
    outln!(
        "Keeping {}; days are counted in {}.{} This policy comes from {source}.",
        policy.retention,
        policy.zone,
        others.collect::<String>()
    );
}

/// Snapshots that drills, checks or this machine's agent found to be broken. They do not count for
/// a retention rule, so that they do not replace a good snapshot.
pub(super) async fn broken_snapshots(
    vault: &mut Vault,
    state: Option<&Path>,
) -> anyhow::Result<BTreeSet<u64>> {
    let mut noted = Vec::new();
    if let Some(directory) = state.filter(|directory| directory.is_dir()) {
        noted = notes::noted(directory).context(
            "cannot read which snapshots the agent has found broken; run this as the agent's user",
        )?;
    }
    let verdict = findings::examine(vault, &noted).await?.0;
    vault.chain().damage().adopt_findings(damaged_objects(vault.chain(), &verdict));
    let mut broken = verdict.broken;
    // What `status` finds by itself. The prune reports a store that cannot be read.
    let found = Restorable::of(vault.chain(), Scope::All).await;
    broken.extend(found.iter().flat_map(|found| found.broken.keys()));
    Ok(broken)
}

fn print_plan(vault: &Vault, plan: &Plan) {
    let mut table =
        Table::new(&["snapshot", "taken", "decision", "reason", "needs", "only it needs"])
            .with_optional(&["needs", "only it needs"]);
    for verdict in &plan.verdicts {
        let entry = vault.chain().catalogue().get(verdict.number);
        let pinned = plan.pinned.iter().find(|bytes| bytes.number == verdict.number);
        let (needed, only) = pinned.map_or((0, 0), |bytes| (bytes.needed_bytes, bytes.only_bytes));
        let (decision, reason) = decision(verdict);
        table.add_row([
            verdict.number.to_string(),
            text::time(entry.map_or(0, |entry| candidate(entry).taken_ms)),
            decision.to_owned(),
            reason,
            text::bytes(needed),
            text::bytes(only),
        ]);
    }
    outln!("{table}");
    let objects = &plan.objects;
    outln!(
        "{} ({}) will be marked for deletion; {} will be deleted; {} waiting for the grace period to \
         end",
        text::count(objects.condemn.len(), "object"),
        text::bytes(objects.condemn.iter().map(|object| object.sealed_bytes).sum()),
        objects.sweep.len(),
        objects.waiting.len(),
    );
    if let ((count @ 1.., bytes), (expiring, expiring_bytes)) = (plan.log, plan.expiring_log) {
        outln!(
            "The revision log has {} ({}); {expiring} ({}) will expire, and the prune after this \
             one deletes them",
            text::count(count, "object"),
            text::bytes(bytes),
            text::bytes(expiring_bytes)
        );
    }
    if vault.chain().packs().iter().next().is_some() {
        outln!(
            "Log objects are deleted too, once they have been in a pack for a day or the grace period"
        );
    }
}

/// What happens to a snapshot, and why.
fn decision(verdict: &RetentionDecision) -> (&'static str, String) {
    let join = |reasons: Vec<String>| reasons.join("; ");
    match &verdict.outcome {
        retention::Outcome::Keep(reasons) if reasons[..] == [KeepReason::EarlierPolicy] => {
            ("keep", "the policy of another time zone, or an earlier policy, keeps it".to_owned())
        }
        retention::Outcome::Keep(reasons) => {
            ("keep", join(reasons.iter().map(ToString::to_string).collect()))
        }
        retention::Outcome::Forget(reasons) => {
            ("forget", join(reasons.iter().map(ToString::to_string).collect()))
        }
    }
}

fn print_report(report: &PruneReport, outcome: &Outcome) {
    if report.stopped.is_some() {
        return;
    }
    if let Some(skew) = &report.skew {
        let text = format!("{skew}; from 10 minutes on, nothing is deleted: set the clock");
        outcome.add(Kind::PruneRemark, text);
    }
    outln!(
        "Removed {}, marked {} for deletion, deleted {} ({} never committed), freed {}",
        text::count(report.forgotten.len(), "snapshot"),
        text::count(report.condemned, "object"),
        text::count(report.swept, "object"),
        report.orphans,
        text::bytes(report.freed_bytes),
    );
    for name in &report.damaged {
        super::print_damage(format!("{name}; run `holdfast vault check`"), outcome);
    }
    for reason in &report.unsound_packs {
        super::print_damage(format!("pack, so its log objects stay: {reason}"), outcome);
    }
    if report.retained > 0 {
        outln!(
            "The store's retention policy still protects {}; a later prune tries again",
            text::count(report.retained, "object")
        );
    }
    if !report.spared.is_empty() {
        let numbers: Vec<String> = report.spared.iter().map(u64::to_string).collect();
        let text = format!(
            "an earlier prune has removed snapshots that this policy keeps: {}. Their \
             objects are not deleted yet. That is harmless if the policy was weaker then, or after \
             backups in quick succession. Otherwise see SECURITY.md",
            numbers.join(", ")
        );
        outcome.add(Kind::PruneRemark, text);
    }
    if report.hidden_bytes > 0 {
        outln!(
            "The bucket keeps old object versions: {} are hidden but not freed",
            text::bytes(report.hidden_bytes)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use holdfast_vault::proto::Commit;
    use holdfast_vault::prune::{AgentPolicy, History};

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        keep: KeepArguments,
    }

    fn config(retention: &str) -> Config {
        let text = format!(
            "etcd: {{endpoints: ['http://127.0.0.1:1']}}\nvault: {{url: /v, encryptionConfig: \
             k}}\nstateDirectory: /s\nprune: {{grace: 5h}}\n{retention}"
        );
        Config::parse(&text, Path::new("agent.yaml")).expect("a configuration")
    }

    /// The choice in a vault without other nodes, whose head records the policy `agent`.
    fn choose(request: &Request, config: Option<&Config>, agent: Option<AgentPolicy>) -> Choice {
        let agent_policy = agent.map(|policy| policy.to_proto());
        let head = Commit { agent_policy, packs_log: true, ..Commit::default() };
        let nodes = config.map(|config| with_configuration(Nodes::default(), config, 0));
        Choice::among(&nodes.unwrap_or_default(), &head, request, config).expect("a policy")
    }

    #[test]
    fn a_shortened_interval_does_not_turn_a_flood_into_a_schedule() {
        #[derive(Parser)]
        struct Line {
            #[command(flatten)]
            arguments: PruneArguments,
        }
        let every = |seconds| AgentPolicy {
            interval: Some(Duration::from_secs(seconds)),
            ..AgentPolicy::default()
        };
        let precautions = |line: &[&str]| {
            let request = Line::parse_from([&["prune"], line].concat()).arguments.request();
            let history = History { policies: vec![every(900), every(1)], ..History::default() };
            let choice = choose(&request, None, Some(every(1)));
            choice.options(&request, None, history).0.precautions
        };
        assert_eq!(precautions(&[]).earlier, [every(900)]);
        let flagged = precautions(&["--keep-last", "5"]);
        assert_eq!(
            (flagged.intervals.first().copied(), flagged.earlier),
            (every(900).interval, vec![])
        );
    }

    #[test]
    fn retention_policy_source_has_an_order_of_precedence() {
        let flags = |line: &[&str]| Flags::parse_from([&["prune"], line].concat()).keep.request();
        let (none, three) = (flags(&[]), flags(&["--keep-last", "3"]));
        let daily = RetentionPolicy { daily: 30, last: 0, hourly: 0, ..RetentionPolicy::default() };
        let agent = AgentPolicy {
            interval: None,
            retention: RetentionPolicy { lineages: Duration::ZERO, ..daily },
            zone: "Europe/Berlin".parse().expect("a zone"),
            grace: Duration::from_secs(60),
        };
        let (bare, written) = (config(""), config("retention: {weekly: 9}\n"));
        for (keep, config, agent, says, source) in [
            (&none, None, None, RetentionPolicy::default().to_string(), "the default"),
            (&none, None, Some(&agent), "30 daily, 5 weekly, 12 monthly".into(), "the agent"),
            (
                &none,
                Some(&bare),
                Some(&agent),
                "30 daily, 5 weekly, 12 monthly".into(),
                "the agent",
            ),
            (
                &none,
                Some(&written),
                Some(&agent),
                "the newest 24, 9 weekly".into(),
                "the configuration",
            ),
            (&three, Some(&written), Some(&agent), "the newest 3".into(), "the flags"),
            (&three, None, Some(&agent), "the newest 3".into(), "the flags"),
        ] {
            let choice = choose(keep, config, agent.cloned());
            assert_eq!(choice.policy.retention.to_string(), says);
            assert!(choice.source.starts_with(source), "{says}: {}", choice.source);
            let configured = config.is_some_and(|config| config.retention.is_some());
            let zone = if agent.is_some() && !configured { "Europe/Berlin" } else { "UTC" };
            assert_eq!(choice.policy.zone.name(), zone, "{says}");
        }
        let choice = choose(&three, None, Some(agent));
        assert_eq!(choice.policy.retention.lineages, Duration::ZERO, "no flag says that");
        assert_eq!(choice.policy.grace, Duration::from_secs(60));
    }
}
