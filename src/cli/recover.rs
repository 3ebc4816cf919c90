//! `holdfast recover`, `holdfast files restore`, and `holdfast undo` of either.

mod transcript;

use super::access::{VaultArguments, VaultPlace};
use super::consent::ask;
use super::contract::Output;
use super::legacy::confirm;
use super::point::parse_past_time;
use super::source::SourceArguments;
use super::{describe, now_ms, runtime};
use crate::cli::legacy::ExitCode;
use anyhow::{anyhow, bail, ensure};
use clap::Args;
use holdfast_agent::Config;
use holdfast_agent::config::machine;
use holdfast_agent::etcd::survey::client_config;
use holdfast_agent::log::rival::evidence_of_busy_cluster;
use holdfast_policies::choice::Holder;
use holdfast_policies::moment::Moment;
use holdfast_restore::control_plane::files::{Disk, secret};
use holdfast_restore::control_plane::layout::Layout;
use holdfast_restore::plan::shell_line;
use holdfast_restore::recover::decide::Refusal;
use holdfast_restore::recover::distribution::Preparation;
use holdfast_restore::recover::elsewhere::{NewerState, check_silence};
use holdfast_restore::recover::execute::{Outcome, Progress};
use holdfast_restore::recover::installation::Supply;
use holdfast_restore::recover::memberless::ApiServerRecovery;
use holdfast_restore::recover::plan::{Plan, Recovery};
use holdfast_restore::recover::prepare::Identity;
use holdfast_restore::recover::services::Services;
use holdfast_restore::recover::survey::{Node, Request, Survey};
use holdfast_restore::recover::{RecoverError, journal, undo};
use holdfast_restore::{Origin, text};
use holdfast_vault::Vault;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::IsTerminal;
use std::net::IpAddr;
use transcript::Transcript;

/// The exit code if steps remain.
const UNFINISHED: u8 = 3;

/// Arguments of `holdfast recover`.
#[derive(Args)]
#[command(
    after_help = "Exit code 0: the node works. 3: this command has done its part, and says what remains. 1: it has failed or refused."
)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(crate) struct RecoverArguments {
    /// Join the cluster that this node has recovered: its name, address or client URL
    #[arg(long, value_name = "NODE", conflicts_with_all = ["snapshot", "revision", "time", "before_delete", "before_delete_prefix"])]
    join: Option<String>,
    /// These members give no answer because they are lost, or stopped until they join
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    lost: Vec<String>,
    /// Without a quorum, continue from this node's data although the vault's differs or is newer
    #[arg(long, conflicts_with_all = ["join", "snapshot", "revision", "time", "before_delete", "before_delete_prefix"])]
    survivor: bool,
    /// Replace this node's files by those that the vault has from this time [default: the
    /// machine's own files, or else the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_past_time, conflicts_with_all = ["stop", "file"])]
    files_at: Option<Moment>,
    #[arg(skip)]
    keeps_data: bool,
    /// On k3s and rke2, also carry out the steps that are otherwise printed
    #[arg(long, conflicts_with = "stop")]
    finish: bool,
    /// Do not ask; this does not stand for --lost
    #[arg(short, long)]
    yes: bool,
    /// Look, check and print the plan, and change nothing
    #[arg(long, alias = "plan-only")]
    dry_run: bool,
    /// Only stop kubelet, the API server and etcd on this node, so that another can go back in time
    #[arg(long, conflicts_with_all = ["join", "lost", "survivor"])]
    stop: bool,
    /// The node that this machine is to be [default: from its files, or its host name]
    #[arg(long)]
    name: Option<String>,
    /// This machine's address [default: the node's old one if it has that, else its route's]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Restore although the API server will lack the key of some encrypted objects, or has
    /// another CA than the data
    #[arg(long)]
    accept_missing_keys: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    source: SourceArguments,
}

/// Arguments of `holdfast files restore`.
#[derive(Args)]
pub(crate) struct FilesArguments {
    /// Put back the newest kept version from at or before this time
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    time: Moment,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    /// Look, check and print the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(flatten)]
    vault: VaultArguments,
}

/// That is a recovery with earlier files, which may only keep the data.
pub(super) fn restore_files(
    FilesArguments { time, yes, dry_run, output, vault }: FilesArguments,
) -> anyhow::Result<ExitCode> {
    run(
        &RecoverArguments {
            files_at: Some(time),
            keeps_data: true,
            yes,
            dry_run,
            output,
            source: SourceArguments::newest(vault),
            join: None,
            lost: Vec::new(),
            survivor: false,
            finish: false,
            stop: false,
            name: None,
            address: None,
            accept_missing_keys: false,
        },
        crate::cli::legacy::outcome(),
    )
}

/// One run, and the JSON document that it prints at its end, however that comes.
struct Run<'a> {
    arguments: &'a RecoverArguments,
    report: Value,
    began_ms: i64,
    transcript: Transcript,
    /// The host name of each member.
    hosts: BTreeMap<String, String>,
}

pub(crate) fn run(
    arguments: &RecoverArguments,
    outcome: &holdfast_policies::outcome::Outcome,
) -> anyhow::Result<ExitCode> {
    let report = json!({"changed": false, "plan": null, "unconfirmed": [], "error": null});
    let mut run = Run {
        arguments,
        report,
        began_ms: now_ms(),
        transcript: Transcript::default(),
        hosts: BTreeMap::new(),
    };
    let ended = runtime()?.block_on(run.recover());
    ended.as_ref().err().into_iter().for_each(|error| run.transcript.note(&describe(error)));
    if arguments.output == Output::Json {
        run.report["error"] = json!(ended.as_ref().err().map(describe));
        run.report["took_ms"] = json!(now_ms() - run.began_ms);
        crate::cli::legacy::set(run.report);
    }
    ended
}

pub(super) fn undo(yes: bool) -> anyhow::Result<ExitCode> {
    let (_lock, last) = (journal::lock()?, undo::Undo::last()?);
    outln!("{last}");
    confirm("Go on?", yes)?;
    let transcript = Transcript::begin()?;
    let said = runtime()?
        .block_on(last.execute(now_ms()))
        .inspect_err(|error| transcript.note(&error.to_string()))?;
    transcript.print(std::io::stdout(), said.join("\n"));
    Ok(ExitCode::SUCCESS)
}

impl Run<'_> {
    /// Standard output belongs to the JSON document, if there is one.
    fn say(&self, text: impl Display) {
        match self.arguments.output {
            Output::Json => self.transcript.print(std::io::stderr(), text),
            Output::Table => self.transcript.print(std::io::stdout(), text),
        }
    }

    /// `place`: `None` for a file.
    fn request(&self, place: Option<&VaultPlace>) -> anyhow::Result<Request> {
        let arguments = self.arguments;
        let (name, address) = (arguments.name.clone(), arguments.address);
        Ok(Request {
            identity: Identity { host: machine::host(), name, address },
            join: arguments.join.clone(),
            has_moment: !arguments.source.which.is_default(),
            keeps_survivor: arguments.survivor,
            keeps_data: arguments.keeps_data,
            accepts_missing_keys: arguments.accept_missing_keys,
            supply: place.map(supply).transpose()?,
            now_ms: self.began_ms,
        })
    }

    async fn recover(&mut self) -> anyhow::Result<ExitCode> {
        let (arguments, _lock) = (self.arguments, journal::lock()?);
        if arguments.stop {
            return self.stop().await;
        }
        let (source, directory) = (&arguments.source, std::env::temp_dir());
        let Some(file) =
            source.file.import(&source.vault, &directory, crate::cli::legacy::outcome()).await?
        else {
            let (place, vault) = source.open(crate::cli::legacy::outcome()).await?;
            return self.recover_from(vault, Some(place)).await;
        };
        if file.packing.others > 0 {
            errln!(
                "The archive also has {}. These are not used: unpack what this node lacks yourself.",
                file.packing.list_of_others()
            );
        }
        self.recover_from(file.vault, None).await
    }

    /// The state, and what may hold a newer one.
    async fn select(
        &self,
        (vault, place): (&Vault, Option<&mut VaultPlace>),
        node: &Node,
    ) -> anyhow::Result<(
        holdfast_policies::outcome::Noted<holdfast_restore::select::Selected>,
        Vec<holdfast_policies::choice::Candidate>,
    )> {
        let source = &self.arguments.source;
        let Some(place) = place else {
            return super::newer::select_among((vault, None), &source.which).await;
        };
        if place.configured.is_none() && !place.is_past() {
            // It names the replicas and the spool.
            let parse = |(path, content): (String, _)| Config::parse(content, path.as_ref()).ok();
            let config = node.agent_config().and_then(parse);
            place.configured = config.as_ref().map(|config| config.vault.clone());
            let is_own =
                |config: &Config| config.vault.store_number(&place.place.address).is_some();
            place.config = place.config.take().or(config.filter(is_own));
        }
        source.select(place, vault).await
    }

    async fn recover_from(
        &mut self,
        mut vault: Vault,
        mut place: Option<VaultPlace>,
    ) -> anyhow::Result<ExitCode> {
        let (arguments, mut request) = (self.arguments, self.request(place.as_ref())?);
        super::point::refuse_future(arguments.files_at.as_ref(), vault.chain()).await?;
        if let Some(time) = &arguments.files_at {
            errln!("The files are those as of {time}");
            time.notes.iter().for_each(|note| errln!("  {note}"));
        }
        let files_at_ms = arguments.files_at.as_ref().map(|time| time.timestamp().as_millisecond());
        let mut node = Node::read_at(&vault, &request.identity, files_at_ms).await?;
        let (selected, objections) = self.select((&vault, place.as_mut()), &node).await?;
        let selected = selected.legacy();
        let config = place.as_ref().and_then(|place| place.config.as_ref());
        match config.map(|config| client_config(&config.etcd)).transpose() {
            Ok(client) => node.offer_login(client.and_then(|client| client.credentials)),
            // A new machine may get the password file only with the recovery.
            Err(error) => errln!("WARNING: the login of the agent is not used: {error}"),
        }
        if let Some(moment_ms) = arguments.source.which.moment_ms(vault.chain(), &selected) {
            node.warn_of_changes(vault.chain(), moment_ms).await;
        }
        if let Some(program) = node.prepared.layout().distribution {
            let prepared =
                Preparation::plan(&mut vault, selected, (node, program), &request).await?;
            if let Some(first) = objections.into_iter().next() {
                let newer = NewerState { revision: first.bound.revision, text: first.text };
                newer.check_distribution(&request, prepared.plan.revision)?;
            }
            if arguments.finish {
                return self.finish((vault, place), prepared, files_at_ms).await;
            }
            return self.prepare(prepared).await;
        }
        if node.prepared.is_memberless() {
            let recovery = ApiServerRecovery::plan(&mut vault, selected, node, &request).await?;
            self.show(&recovery.plan);
            if !self.is_confirmed(&recovery.plan)? {
                return Ok(ExitCode::SUCCESS);
            }
            let outcome = self.carry_out(async |progress| recovery.execute(progress).await).await?;
            return Ok(self.conclude(&outcome));
        }
        (request.join, self.hosts) =
            (request.join.map(|name| node.member_name(&name)), node.hosts());
        let lost = Vec::from_iter(arguments.lost.iter().map(|name| node.member_name(name)));
        let mut survey = Survey::take(&mut vault, selected, node, request).await?;
        survey.consider(objections.into_iter().filter(|other| other.holder != Holder::Vault));
        if !arguments.keeps_data {
            return self.recover_member((vault, place), survey, lost).await;
        }
        let decision = survey.keep_data()?;
        let recovery = survey.plan(&vault, decision).await?;
        self.show(&recovery.plan);
        match self.is_confirmed(&recovery.plan)? {
            true => self.execute(recovery).await,
            false => Ok(ExitCode::SUCCESS),
        }
    }

    fn show(&mut self, plan: &Plan) {
        self.report["plan"] = json!(plan);
        match self.arguments.source.verbose || self.arguments.keeps_data {
            true => self.say(format_args!("\n{plan}")),
            false => self.say(format_args!("{plan:#}")),
        }
    }

    /// False if there is nothing to carry out.
    fn is_confirmed(&mut self, plan: &Plan) -> anyhow::Result<bool> {
        let is_due = plan.is_needed && !self.arguments.dry_run;
        if is_due && !self.arguments.yes {
            confirm("Go on?", false)?;
            self.began_ms = now_ms();
        }
        Ok(is_due)
    }

    async fn recover_member(
        &mut self,
        (mut vault, place): (Vault, Option<VaultPlace>),
        survey: Survey,
        mut lost: Vec<String>,
    ) -> anyhow::Result<ExitCode> {
        let (arguments, origin) = (self.arguments, Origin::of(vault.chain()));
        let refused = |refusal: Refusal| anyhow!(refusal.message(origin));
        let decided = survey.decide(&lost);
        if let Err(Refusal::Unconfirmed { names, .. }) = &decided {
            self.report["unconfirmed"] = json!(names);
            lost.extend(names.iter().cloned());
        }
        let decision = survey.decide(&lost).map_err(refused)?;
        let mut recovery = survey.plan(&vault, decision.clone()).await?;
        self.show(&recovery.plan);
        let has_asked = match decided {
            Err(Refusal::Unconfirmed { names, .. })
                if !arguments.dry_run && std::io::stdin().is_terminal() =>
            {
                confirm_lost(&names)?;
                true
            }
            Err(refusal) => return Err(refused(refusal)),
            Ok(_) if self.is_confirmed(&recovery.plan)? => !arguments.yes,
            Ok(_) => return Ok(ExitCode::SUCCESS),
        };
        if has_asked {
            self.began_ms = now_ms();
            recovery.survey.ask_members(&mut vault).await?;
            let now = recovery.survey.decide(&lost).map_err(refused)?;
            ensure!(
                now.does_the_same_as(&decision),
                "nothing was changed: the members have changed meanwhile; run this again"
            );
        }
        if let Some(place) = place.filter(|place| !place.is_past()) {
            let log = place.config.and_then(|config| config.revision_log).unwrap_or_default();
            let evidence = evidence_of_busy_cluster(log, &mut vault);
            check_silence(&recovery.survey.situation, decision.way, evidence).await?;
        }
        self.execute(recovery).await
    }

    /// From here on, the machine is changed.
    fn begin(&mut self) -> anyhow::Result<()> {
        (self.transcript, self.report["changed"]) = (Transcript::begin()?, json!(true));
        Ok(())
    }

    /// Prints each step, and the result.
    async fn carry_out(
        &mut self,
        work: impl AsyncFnOnce(Progress<'_>) -> Result<Outcome, RecoverError>,
    ) -> anyhow::Result<Outcome> {
        self.begin()?;
        let (transcript, began_ms) = (&self.transcript, self.began_ms);
        transcript.print(std::io::stderr(), "");
        let progress = |step: &str, _| {
            transcript.print(
                std::io::stderr(),
                format_args!("{:>9}  {step}", text::seconds(now_ms() - began_ms)),
            );
        };
        let outcome = Box::pin(work(&progress)).await.map_err(|error| {
            let earlier =
                if self.arguments.keeps_data { "an earlier --time" } else { "--files-at TIME" };
            let has_log = matches!(error, RecoverError::Failing { .. });
            match describe(&error.into()) {
                log if has_log => anyhow!(
                    "{log}Correct the cause and run this again; your changes stay. For earlier \
                     files (see `holdfast files diff`), give {earlier}. \
                     `holdfast undo` puts the node back"
                ),
                error => anyhow!(
                    "{error}. Run this again to go on, or `holdfast undo` to put the node back"
                ),
            }
        })?;
        (self.report["outcome"], self.report["next_command"]) = (json!(outcome), Value::Null);
        let took = text::seconds(now_ms() - began_ms);
        match &outcome.pending[..] {
            [] => self.say(format_args!("\nThis node works again, after {took}.")),
            all => {
                self.say(format_args!("\nNOT FINISHED, after {took}:\n  - {}", all.join("\n  - ")));
            }
        }
        outcome.warnings.iter().for_each(|text| self.say(format_args!("WARNING: {text}")));
        Ok(outcome)
    }

    fn conclude(&self, outcome: &Outcome) -> ExitCode {
        if let Some(path) = &outcome.kubeconfig {
            self.say(format_args!("To use kubectl here: export KUBECONFIG={path}"));
        }
        if outcome.pending.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(UNFINISHED) }
    }

    async fn execute(&mut self, recovery: Recovery) -> anyhow::Result<ExitCode> {
        let (own, lacking) = (recovery.own_host(), recovery.survey.no_backups().map(str::to_owned));
        let files_at_ms = recovery.files_at_ms();
        let outcome = self.carry_out(async |progress| recovery.execute(progress).await).await?;
        lacking.iter().for_each(|text| self.say(format_args!("WARNING: {text}")));
        self.name_next_command(&outcome, own, files_at_ms)?;
        Ok(self.conclude(&outcome))
    }

    /// `own`: what `--join` takes for this node.
    fn name_next_command(
        &mut self,
        outcome: &Outcome,
        own: String,
        files_at_ms: Option<i64>,
    ) -> anyhow::Result<()> {
        let files_at = files_at_ms.map(jiff::Timestamp::from_millisecond).transpose()?;
        if !outcome.remaining.is_empty() && !self.arguments.keeps_data {
            let words = ["holdfast", "recover"].map(str::to_owned).into_iter();
            let source @ SourceArguments { file, .. } = &self.arguments.source;
            let more =
                [("--files-at", files_at.map(|time| time.to_string())), ("--join", Some(own))];
            let words = words
                .chain(file.flags().unwrap_or_else(|| source.flags()))
                .chain(super::given_flags(more))
                .chain(self.arguments.finish.then(|| "--finish".to_owned()));
            let next = shell_line(&Vec::from_iter(words));
            self.report["next_command"] = json!(next);
            let names = Vec::from_iter(
                outcome.remaining.iter().map(|name| self.hosts.get(name).unwrap_or(name).as_str()),
            )
            .join(", ");
            let copy = if file.is_given() { ", with a copy of the file" } else { "" };
            let order = if outcome.remaining.len() > 1 { ", one after the other" } else { "" };
            self.say(format_args!("Next, on {names}{copy}{order}:\n  {next}"));
            let cleanup = [
                (!file.is_given()).then_some("holdfast files forget NAME"),
                outcome.kubeconfig.as_ref().map(|_| "kubectl delete node NAME"),
            ];
            let cleanup = Vec::from_iter(cleanup.into_iter().flatten()).join("; ");
            if !cleanup.is_empty() {
                self.say(format_args!("For a node that will not return: {cleanup}"));
            }
        }
        Ok(())
    }

    async fn finish(
        &mut self,
        (mut vault, place): (Vault, Option<VaultPlace>),
        preparation: Preparation,
        files_at_ms: Option<i64>,
    ) -> anyhow::Result<ExitCode> {
        self.report["plan"] = json!(preparation.plan);
        let steps = preparation.plan.steps.join("\n  ");
        self.say(format_args!(
            "\n{}\n\nThen it does what these steps do:\n  {steps}",
            preparation.plan
        ));
        preparation.check_finish().await?;
        if self.arguments.dry_run {
            return Ok(ExitCode::SUCCESS);
        }
        if !self.arguments.yes {
            confirm("Go on?", false)?;
            self.began_ms = now_ms();
            preparation.check_finish().await?;
        }
        if let Some(place) = place.filter(|place| !place.is_past() && preparation.resets()) {
            let log = place.config.and_then(|config| config.revision_log).unwrap_or_default();
            if let Some(sign) = evidence_of_busy_cluster(log, &mut vault).await? {
                bail!(
                    "nothing was changed: the cluster lives: {sign}. Give --join, or run `holdfast \
                     recover --stop` on each of its servers"
                );
            }
        }
        let own = preparation.own_host();
        let outcome = self.carry_out(async |progress| preparation.finish(progress).await).await?;
        self.name_next_command(&outcome, own, files_at_ms)?;
        Ok(self.conclude(&outcome))
    }

    async fn prepare(&mut self, preparation: Preparation) -> anyhow::Result<ExitCode> {
        self.report["plan"] = json!(preparation.plan);
        self.say(format_args!("\n{}", preparation.plan));
        let steps = preparation.plan.steps.join("\n  ");
        if self.arguments.dry_run {
            self.say(format_args!("\nThen these steps remain:\n  {steps}"));
            return Ok(ExitCode::SUCCESS);
        }
        confirm("Go on?", self.arguments.yes)?;
        self.begin()?;
        preparation.execute().await?;
        self.say(format_args!("\nThe files are written. These steps remain:\n  {steps}"));
        Ok(ExitCode::from(UNFINISHED))
    }

    async fn stop(&mut self) -> anyhow::Result<ExitCode> {
        let layout = Layout::find(&Disk::own(), &machine::host());
        let services = Services::of(&layout);
        let units = services.units().join(" ");
        ensure!(!units.is_empty(), "this machine has neither a manifest nor a unit of etcd");
        self.say(format_args!("This stops {units}, and the control plane's pods on this node."));
        if !self.arguments.dry_run {
            confirm("Go on?", self.arguments.yes)?;
            self.report["changed"] = json!(true);
            services.stop(true).await?;
            self.say(format_args!(
                "Stopped, until it joins, boots, or you run `systemctl start {units}`."
            ));
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// What the agent of a recovered node gets from this command.
fn supply(place: &VaultPlace) -> anyhow::Result<Supply> {
    let keys = place.key_file.as_ref().map(|path| holdfast_agent::vaults::read(path));
    let stores = match &place.configured {
        Some(config) => super::setup::stores_of(config),
        None => vec![place.place.address.clone()],
    };
    let environment = place.place.credentials.environment().without_home(&stores);
    Ok(Supply {
        address: Some(place.place.address.clone()).filter(|_| !place.is_past()),
        keys: keys.transpose()?.map(|keys| secret(&keys[..])),
        credentials: secret(environment.as_file().as_bytes()),
    })
}

fn confirm_lost(names: &[String]) -> anyhow::Result<()> {
    let answer = ask(&format!(
        "No answer from {}. If such a member is only cut off, you will have two clusters.\nIf they are lost, or stopped until they join, type their names:",
        names.join(", ")
    ))?;
    let typed = BTreeSet::from_iter(answer.split([',', ' ']).filter(|it| !it.is_empty()));
    ensure!(typed == names.iter().map(String::as_str).collect(), "nothing was changed");
    Ok(())
}
