//! `holdfast recover`, `holdfast files restore`, and `holdfast undo` of either.

mod transcript;

use super::access::{VaultArguments, VaultPlace};
use super::consent::{self, Consent, ask};
use super::document::Document;
use super::output::Stream;
use super::point::parse_past_time;
use super::source::SourceArguments;
use super::{failure, now_ms, runtime};
use anyhow::{bail, ensure};
use clap::Args;
use holdfast_agent::Config;
use holdfast_agent::config::machine;
use holdfast_agent::etcd::survey::client_config;
use holdfast_agent::log::rival::evidence_of_busy_cluster;
use holdfast_policies::choice::{Candidate, Holder};
use holdfast_policies::moment::Moment;
use holdfast_policies::outcome::{Caveat, Failure, Kind, Noted, Outcome, Permit};
use holdfast_restore::control_plane::files::{Disk, secret};
use holdfast_restore::control_plane::layout::Layout;
use holdfast_restore::plan::BumpChoice;
use holdfast_restore::plan::shell_line;
use holdfast_restore::recover::decide::Refusal;
use holdfast_restore::recover::distribution::Preparation;
use holdfast_restore::recover::elsewhere::check_silence;
use holdfast_restore::recover::execute::{Mandate, Report};
use holdfast_restore::recover::installation::Supply;
use holdfast_restore::recover::memberless::ApiServerRecovery;
use holdfast_restore::recover::plan::{Plan, Recovery};
use holdfast_restore::recover::prepare::Identity;
use holdfast_restore::recover::services::Services;
use holdfast_restore::recover::survey::{Node, Request, Survey};
use holdfast_restore::recover::{RecoverError, journal, undo};
use holdfast_restore::select::Selected;
use holdfast_restore::{Origin, text};
use holdfast_vault::Vault;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::IsTerminal;
use std::net::IpAddr;
use transcript::Transcript;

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
    #[arg(long)]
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
    /// How far to raise a new cluster's revision: auto, none, or a number to add
    #[arg(long, default_value = "auto", conflicts_with_all = ["join", "stop"])]
    bump: BumpChoice,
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
    #[command(flatten)]
    vault: VaultArguments,
}

/// That is a recovery with earlier files, which may only keep the data.
pub(super) fn restore_files(
    FilesArguments { time, yes, dry_run, vault }: FilesArguments,
    outcome: &Outcome,
) -> anyhow::Result<Document> {
    run(
        &RecoverArguments {
            files_at: Some(time),
            keeps_data: true,
            yes,
            dry_run,
            source: SourceArguments::newest(vault),
            join: None,
            lost: Vec::new(),
            survivor: false,
            finish: false,
            stop: false,
            name: None,
            address: None,
            accept_missing_keys: false,
            bump: BumpChoice::Auto,
        },
        outcome,
    )
}

/// One run, and the JSON document that it prints at its end, however that comes.
struct Run<'a> {
    arguments: &'a RecoverArguments,
    outcome: &'a Outcome,
    /// The vault's caveats that matter only if its state is restored, until a plan weighs them.
    unweighed: Vec<Caveat>,
    report: Value,
    began_ms: i64,
    transcript: Transcript,
    /// The host name of each member.
    hosts: BTreeMap<String, String>,
}

pub(crate) fn run(arguments: &RecoverArguments, outcome: &Outcome) -> anyhow::Result<Document> {
    let report = json!({"changed": false, "plan": null, "unconfirmed": [], "error": null});
    let mut run = Run {
        arguments,
        outcome,
        unweighed: Vec::new(),
        report,
        began_ms: now_ms(),
        transcript: Transcript::default(),
        hosts: BTreeMap::new(),
    };
    let error = runtime()?.block_on(run.recover()).err();
    outcome.extend(run.unweighed);
    run.transcript.end(outcome, error.as_ref());
    run.report["took_ms"] = json!(now_ms() - run.began_ms);
    Ok(Document::object(run.report).failed_with(error))
}

/// An error after the first change is no refusal, whatever its cause. `change` gets its message.
fn after_change(error: RecoverError, change: impl FnOnce(String) -> String) -> anyhow::Error {
    let error = failure::reword(&error.into(), change);
    match failure::kind_of(&error) {
        Failure::Refused => Failure::Other.because(error).into(),
        _ => error,
    }
}

pub(super) fn undo(yes: bool, bump: BumpChoice, outcome: &Outcome) -> anyhow::Result<Document> {
    let _lock = journal::lock()?;
    let last = outcome.take(undo::Undo::last()?);
    outln!("{last}");
    let permit = consent::permit(outcome, Consent::unless(yes, "Go on?"))?;
    let transcript = Transcript::begin()?;
    let done = runtime()?.block_on(last.execute((bump, now_ms()), outcome, &permit));
    let (steps, error) = match done {
        Ok(steps) => (steps, None),
        Err(error) => (Vec::new(), Some(after_change(error, |message| message))),
    };
    steps.iter().for_each(|step| transcript.print(Stream::for_people(), step));
    transcript.end(outcome, error.as_ref());
    Ok(Document::object(json!({"changed": true, "steps": steps})).failed_with(error))
}

fn texts<'a>(caveats: impl IntoIterator<Item = &'a Caveat>) -> Value {
    caveats.into_iter().map(Caveat::text).collect()
}

impl Run<'_> {
    fn say(&self, text: impl Display) {
        self.transcript.print(Stream::for_people(), text);
    }

    /// `place`: `None` for a file.
    fn request(&self, place: Option<&VaultPlace>) -> anyhow::Result<Request> {
        let arguments = self.arguments;
        let (name, address) = (arguments.name.clone(), arguments.address);
        Ok(Request {
            identity: Identity { host: machine::host(), name, address },
            join: arguments.join.clone(),
            goes_back: !arguments.source.which.is_default(),
            keeps_survivor: arguments.survivor,
            keeps_data: arguments.keeps_data,
            accepts_missing_keys: arguments.accept_missing_keys,
            bump: arguments.bump,
            supply: place.map(supply).transpose()?,
            now_ms: self.began_ms,
        })
    }

    async fn recover(&mut self) -> anyhow::Result<()> {
        let (arguments, _lock) = (self.arguments, journal::lock()?);
        if arguments.stop {
            return self.stop().await;
        }
        let (source, directory) = (&arguments.source, std::env::temp_dir());
        let Some(file) = source.file.import(&source.vault, &directory, self.outcome).await? else {
            let (place, vault) = source.open_noted(self.outcome).await?;
            let vault = self.sort_caveats(vault);
            return self.recover_from(vault, Some(place)).await;
        };
        if file.packing.others > 0 {
            let text = format!(
                "the archive also has {}. These are not used: unpack what this node lacks yourself",
                file.packing.list_of_others()
            );
            self.outcome.add(Kind::FileUnused, text);
        }
        self.recover_from(file.vault, None).await
    }

    /// A vault that has lost its end concerns the state, and the files of a chosen time. It must
    /// not keep a node from joining the cluster that has accepted the loss.
    fn sort_caveats(&mut self, vault: Noted<Vault>) -> Vault {
        let mut noted = Noted::new(());
        let vault = noted.take(vault);
        for caveat in noted.caveats().iter().cloned() {
            let is_of_end = matches!(caveat.kind(), Kind::RolledBack | Kind::HiddenObjects);
            match is_of_end && self.arguments.files_at.is_none() {
                true => self.unweighed.push(caveat),
                false => self.outcome.extend([caveat]),
            }
        }
        vault
    }

    /// The state, and what may hold a newer one.
    async fn select(
        &self,
        (vault, place): (&Vault, Option<&mut VaultPlace>),
        node: &Node,
    ) -> anyhow::Result<(Noted<Selected>, Vec<Candidate>)> {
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
    ) -> anyhow::Result<()> {
        let (arguments, mut request) = (self.arguments, self.request(place.as_ref())?);
        super::point::refuse_future(arguments.files_at.as_ref(), vault.chain()).await?;
        if let Some(time) = &arguments.files_at {
            errln!("The files are those as of {time}");
            time.notes.iter().for_each(|note| errln!("  {note}"));
        }
        let files_at_ms = arguments.files_at.as_ref().map(|time| time.timestamp().as_millisecond());
        let mut node = Node::read_at(&vault, &request.identity, files_at_ms).await?;
        let (selected, objections) = self.select((&vault, place.as_mut()), &node).await?;
        let selected = selected.with(self.unweighed.clone());
        let config = place.as_ref().and_then(|place| place.config.as_ref());
        match config.map(|config| client_config(&config.etcd)).transpose() {
            Ok(client) => node.offer_login(client.and_then(|client| client.credentials)),
            // A new machine may get the password file only with the recovery.
            Err(error) => {
                let text = format!("the login of the agent is not used: {error}");
                self.outcome.add(Kind::NodeUnchecked, text);
            }
        }
        if let Some(moment_ms) = arguments.source.which.moment_ms(vault.chain(), selected.peek()) {
            node.warn_of_changes(vault.chain(), moment_ms).await;
        }
        if let Some(program) = node.prepared.layout().distribution {
            let prepared =
                Preparation::plan(&mut vault, selected, (node, program), &request).await?;
            let prepared = self.take_plan(prepared);
            if arguments.finish {
                return self.finish((vault, place), prepared, files_at_ms).await;
            }
            return self.prepare(prepared).await;
        }
        if node.prepared.is_memberless() {
            let recovery = ApiServerRecovery::plan(&mut vault, selected, node, &request).await?;
            let recovery = self.take_plan(recovery);
            self.show(&recovery.plan);
            if let Some(permit) = self.permit(recovery.plan.is_needed)? {
                let report = self.carry_out(&permit, async |it| recovery.execute(it).await).await?;
                self.conclude(&report);
            }
            return Ok(());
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
        let recovery = self.take_plan(survey.plan(&vault, decision).await?);
        self.show(&recovery.plan);
        match self.permit(recovery.plan.is_needed)? {
            Some(permit) => self.execute(recovery, &permit).await,
            None => Ok(()),
        }
    }

    fn take_plan<T>(&mut self, planned: Noted<T>) -> T {
        self.unweighed.clear();
        self.outcome.take(planned)
    }

    fn report_plan(&mut self, plan: Value) {
        self.report["plan"] = plan;
        self.report["plan"]["warnings"] = texts(&self.outcome.caveats());
    }

    fn show(&mut self, plan: &Plan) {
        self.report_plan(json!(plan));
        match self.arguments.source.verbose || self.arguments.keeps_data {
            true => self.say(format_args!("\n{plan}")),
            false => self.say(format_args!("{plan:#}")),
        }
    }

    /// Refuses for a caveat, also in a dry run or if nothing is to be done. `None` in those two.
    fn permit(&mut self, is_needed: bool) -> anyhow::Result<Option<Permit>> {
        let is_due = is_needed && !self.arguments.dry_run;
        let consent = Consent::unless(self.arguments.yes || !is_due, "Go on?");
        let permit = consent::permit(self.outcome, consent)?;
        if matches!(consent, Consent::Ask(_)) {
            self.began_ms = now_ms();
        }
        Ok(is_due.then_some(permit))
    }

    async fn recover_member(
        &mut self,
        (mut vault, place): (Vault, Option<VaultPlace>),
        survey: Survey,
        mut lost: Vec<String>,
    ) -> anyhow::Result<()> {
        let (arguments, origin) = (self.arguments, Origin::of(vault.chain()));
        let refused = |refusal: Refusal| {
            anyhow::Error::from(Failure::Refused.because(refusal.message(origin)))
        };
        let decided = survey.decide(&lost);
        if let Err(Refusal::Unconfirmed { names, .. }) = &decided {
            self.report["unconfirmed"] = json!(names);
            lost.extend(names.iter().cloned());
        }
        let decision = survey.decide(&lost).map_err(refused)?;
        let mut recovery = self.take_plan(survey.plan(&vault, decision.clone()).await?);
        self.show(&recovery.plan);
        let (permit, has_asked) = match decided {
            Err(Refusal::Unconfirmed { names, .. })
                if !arguments.dry_run && std::io::stdin().is_terminal() =>
            {
                consent::show(self.outcome);
                confirm_lost(&names)?;
                let consent = if arguments.yes { Consent::Unattended } else { Consent::Implied };
                (Some(consent::permit(self.outcome, consent)?), true)
            }
            Err(refusal) => return Err(refused(refusal)),
            Ok(_) => (self.permit(recovery.plan.is_needed)?, !arguments.yes),
        };
        if has_asked && permit.is_some() {
            self.began_ms = now_ms();
            recovery.survey.ask_members(&mut vault).await?;
            let now = recovery.survey.decide(&lost).map_err(refused)?;
            ensure!(
                now.does_the_same_as(&decision),
                Failure::Refused.because(
                    "nothing was changed: the members have changed meanwhile; run this again"
                )
            );
        }
        if let Some(place) = place.filter(|place| !place.is_past()) {
            let log = place.config.and_then(|config| config.revision_log).unwrap_or_default();
            let evidence = evidence_of_busy_cluster(log, &mut vault);
            check_silence(&recovery.survey.situation, decision.way, evidence).await?;
        }
        match permit {
            Some(permit) => self.execute(recovery, &permit).await,
            None => Ok(()),
        }
    }

    /// From here on, the machine is changed.
    fn begin(&mut self) -> anyhow::Result<()> {
        (self.transcript, self.report["changed"]) = (Transcript::begin()?, json!(true));
        Ok(())
    }

    /// Prints each step, and the result.
    async fn carry_out(
        &mut self,
        permit: &Permit,
        work: impl AsyncFnOnce(Mandate<'_>) -> Result<Report, RecoverError>,
    ) -> anyhow::Result<Report> {
        self.begin()?;
        let (transcript, began_ms, outcome) = (&self.transcript, self.began_ms, self.outcome);
        transcript.print(Stream::Error, "");
        let progress = |step: &str, _| {
            let time = text::seconds(now_ms() - began_ms);
            transcript.print(Stream::Error, format_args!("{time:>9}  {step}"));
        };
        let planned = outcome.caveats().len();
        let mandate = Mandate { permit, outcome, progress: &progress };
        let report = Box::pin(work(mandate)).await.map_err(|error| {
            let earlier =
                if self.arguments.keeps_data { "an earlier --time" } else { "--files-at TIME" };
            let has_log = matches!(error, RecoverError::Failing { .. });
            after_change(error, |message| match has_log {
                true => format!(
                    "{message}Correct the cause and run this again; your changes stay. For earlier \
                     files (see `holdfast files diff`), give {earlier}. \
                     `holdfast undo` puts the node back"
                ),
                false => format!(
                    "{message}. Run this again to go on, or `holdfast undo` to put the node back"
                ),
            })
        })?;
        let caveats = outcome.caveats();
        (self.report["outcome"], self.report["next_command"]) = (json!(report), Value::Null);
        self.report["outcome"]["pending"] = texts(caveats.iter().filter(|it| !it.is_note()));
        self.report["outcome"]["warnings"] = texts(&caveats[planned..]);
        let took = text::seconds(now_ms() - began_ms);
        match outcome.falls_short() {
            false => self.say(format_args!("\nThis node works again, after {took}.")),
            true => self.say(format_args!("\nThe steps have ended, after {took}.")),
        }
        Ok(report)
    }

    fn conclude(&self, report: &Report) {
        if let Some(path) = &report.kubeconfig {
            self.say(format_args!("To use kubectl here: export KUBECONFIG={path}"));
        }
    }

    async fn execute(&mut self, recovery: Recovery, permit: &Permit) -> anyhow::Result<()> {
        let (own, files_at_ms) = (recovery.own_host(), recovery.files_at_ms());
        let report = self.carry_out(permit, async |it| recovery.execute(it).await).await?;
        self.name_next_command(&report, own, files_at_ms)?;
        self.conclude(&report);
        Ok(())
    }

    /// `own`: what `--join` takes for this node.
    fn name_next_command(
        &mut self,
        report: &Report,
        own: String,
        files_at_ms: Option<i64>,
    ) -> anyhow::Result<()> {
        let files_at = files_at_ms.map(jiff::Timestamp::from_millisecond).transpose()?;
        if !report.remaining.is_empty() && !self.arguments.keeps_data {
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
                report.remaining.iter().map(|name| self.hosts.get(name).unwrap_or(name).as_str()),
            )
            .join(", ");
            let copy = if file.is_given() { ", with a copy of the file" } else { "" };
            let order = if report.remaining.len() > 1 { ", one after the other" } else { "" };
            self.say(format_args!("Next, on {names}{copy}{order}:\n  {next}"));
            let cleanup = [
                (!file.is_given()).then_some("holdfast files forget NAME"),
                report.kubeconfig.as_ref().map(|_| "kubectl delete node NAME"),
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
    ) -> anyhow::Result<()> {
        self.report_plan(json!(preparation.plan));
        let steps = preparation.plan.steps.join("\n  ");
        self.say(format_args!(
            "\n{}\n\nThen it does what these steps do:\n  {steps}",
            preparation.plan
        ));
        preparation.check_finish().await?;
        let permit = self.permit(true)?;
        if permit.is_some() && !self.arguments.yes {
            preparation.check_finish().await?;
        }
        if let Some(place) = place.filter(|place| !place.is_past() && preparation.resets()) {
            let log = place.config.and_then(|config| config.revision_log).unwrap_or_default();
            if let Some(sign) = evidence_of_busy_cluster(log, &mut vault).await? {
                bail!(Failure::Refused.because(format!(
                    "nothing was changed: the cluster lives: {sign}. Give --join, or run `holdfast \
                     recover --stop` on each of its servers"
                )));
            }
        }
        let Some(permit) = permit else { return Ok(()) };
        let own = preparation.own_host();
        let report = self.carry_out(&permit, async |it| preparation.finish(it).await).await?;
        self.name_next_command(&report, own, files_at_ms)?;
        self.conclude(&report);
        Ok(())
    }

    async fn prepare(&mut self, preparation: Preparation) -> anyhow::Result<()> {
        self.report_plan(json!(preparation.plan));
        self.say(format_args!("\n{}", preparation.plan));
        let steps = preparation.plan.steps.join("\n  ");
        let text =
            format!("{} needs the printed steps, or --finish", preparation.plan.distribution);
        match self.permit(true)? {
            Some(permit) => {
                self.begin()?;

                let written = preparation.execute(&permit).await;
                written.map_err(|error| after_change(error, |message| message))?;
                self.say(format_args!("\nThe files are written. These steps remain:\n  {steps}"));
            }
            None => self.say(format_args!("\nThen these steps remain:\n  {steps}")),
        }
        self.outcome.add(Kind::NodeUnfinished, text);
        Ok(())
    }

    async fn stop(&mut self) -> anyhow::Result<()> {
        let layout = Layout::find(&Disk::own(), &machine::host());
        let services = Services::of(&layout);
        let units = services.units().join(" ");
        ensure!(
            !units.is_empty(),
            Failure::NotFound.because("this machine has neither a manifest nor a unit of etcd")
        );
        self.say(format_args!("This stops {units}, and the control plane's pods on this node."));
        if self.permit(true)?.is_some() {
            self.report["changed"] = json!(true);
            services.stop(true).await?;
            self.say(format_args!(
                "Stopped, until it joins, boots, or you run `systemctl start {units}`."
            ));
        }
        Ok(())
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
        address: (!place.is_past()).then(|| place.place.address.clone()),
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
    let is_confirmed = typed == names.iter().map(String::as_str).collect();
    ensure!(is_confirmed, Failure::Refused.because("nothing was changed"));
    Ok(())
}
