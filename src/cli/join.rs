//! `holdfast join`: adds this machine to a running cluster, and goes on as its member.
//!
//! The process becomes the bundled server, and a thread beside it has it promoted and compares its
//! data. Whatever can be checked is checked before the cluster is changed.

use super::consent::{self, Consent};
use super::document::Document;
use super::grow::EtcdArguments;
use super::output::Stream;
use super::progress::{self, Progress};
use super::restore::member::TlsArguments;
use super::{Ended, now_ms, runtime, server};
use anyhow::{Context, anyhow, bail};
use clap::Args;
use holdfast_core::bootstrap::MemberDirs;
use holdfast_policies::outcome::{Caveat, Failure, Kind, Outcome};
use holdfast_restore::grow::join::Join;
use holdfast_restore::grow::{ClusterQuota, GrowError, GrowEvent, MemberStart, NewMember};
use holdfast_restore::node::Node;
use holdfast_restore::plan::shell_line;
use holdfast_restore::start::{
    Certificate, ClientTls, PLACEHOLDER, TlsFiles, default_client_urls, is_https,
};
use holdfast_server::config::Config;
use holdfast_server::config::variables::{
    UNIT_SETTINGS, Variables, as_variables, of_unit, with_absolute_paths,
};
use holdfast_server::engine::EngineBoot;
use holdfast_server::listen::check_ports;
use holdfast_server::log::Logger;
use holdfast_server::member::Member;
use holdfast_server::metrics::Metrics;
use holdfast_server::run::{Boot, Started};
use holdfast_server::tls::ServerTls;
use serde_json::json;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::oneshot;

/// The data directory if nothing names one.
const DATA_DIR: &str = "/var/lib/etcd";

/// Arguments of `holdfast join`.
#[derive(Args)]
pub(crate) struct JoinArguments {
    #[command(flatten)]
    etcd: EtcdArguments,
    /// Name of the new member
    #[arg(long, env = "ETCD_NAME")]
    name: String,
    /// URL at which the other members reach this machine; can be repeated
    #[arg(
        long = "peer-url",
        value_name = "URL",
        required = true,
        value_delimiter = ',',
        env = "ETCD_INITIAL_ADVERTISE_PEER_URLS"
    )]
    peer_urls: Vec<String>,
    /// URL at which clients reach this machine [default: the peer URL with port 2379]
    #[arg(
        long = "client-url",
        value_name = "URL",
        value_delimiter = ',',
        env = "ETCD_ADVERTISE_CLIENT_URLS"
    )]
    client_urls: Vec<String>,
    /// Data directory; data of an earlier member is moved aside within it [default: that of
    /// holdfast-server.service if /etc/default/holdfast-server exists, else /var/lib/etcd]
    #[arg(long, value_name = "DIR", env = "ETCD_DATA_DIR")]
    data_dir: Option<String>,
    /// Print the plan without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Stop the server when it has joined, so that a unit can take over
    #[arg(long)]
    then_stop: bool,
    #[command(flatten)]
    tls: TlsArguments,
    /// Further flags of the server; see `holdfast server --help`
    #[arg(last = true, value_name = "SERVER_FLAG")]
    server_flags: Vec<String>,
}

impl JoinArguments {
    /// The new member. Its certificate may be among the options, the server's flags or the
    /// variables.
    fn member(&self, variables: &Variables) -> anyhow::Result<NewMember> {
        let (peer_urls, mut client_urls) = (self.peer_urls.clone(), self.client_urls.clone());
        super::urls::check_peer_urls(&peer_urls, &client_urls, &self.etcd.endpoints)?;
        let settings = as_variables(&variables.completed(&self.server_flags));
        let tls = match self.tls.has_client_certificate() || settings.has_client_tls() {
            true => ClientTls::Given,
            false => ClientTls::of_cluster(&self.etcd.endpoints),
        };
        if client_urls.is_empty() && tls != ClientTls::Unused && !is_https(&peer_urls) {
            client_urls = default_client_urls(&peer_urls, tls);
        }
        Ok(NewMember { name: self.name.clone(), peer_urls, client_urls })
    }
}

/// What the server's command line is made of.
struct Launch<'a> {
    arguments: &'a JoinArguments,
    variables: Variables,
    /// The configuration of `holdfast-server.service`, if it has one.
    unit: Option<Box<Config>>,
    tls: TlsFiles,
}

impl Launch<'_> {
    fn command(&self, start: &MemberStart) -> Vec<String> {
        // The unit's directories count only together, and only if no other is named.
        let given = self.arguments.data_dir.as_deref();
        let unit =
            self.unit.as_ref().filter(|unit| given.is_none_or(|it| unit.data_dir == Path::new(it)));
        let of_unit = unit.map(|unit| unit.data_dir.to_string_lossy());
        let data_dir = given.or(of_unit.as_deref()).unwrap_or(DATA_DIR);
        let mut command = start.command_with("server", data_dir, &self.tls);
        if let Some(wal_dir) = unit.and_then(|unit| unit.wal_dir.as_ref())
            && self.variables.get("ETCD_WAL_DIR").is_none()
        {
            command.push(format!("--wal-dir={}", wal_dir.display()));
        }
        self.variables.correct(&mut command);
        command.extend(self.arguments.server_flags.iter().cloned());
        self.variables.allow_auto_tls(&mut command, PLACEHOLDER);
        command
    }

    /// Finds mistakes in the server's flags and certificates.
    fn check(&self, alone: &MemberStart, outcome: &Outcome) -> anyhow::Result<Box<Config>> {
        let command = self.command(alone);
        if command.iter().any(|word| word.starts_with(PLACEHOLDER)) {
            bail!(Failure::Configuration.because(
                "the URLs are https, but there are no certificates in /etc/kubernetes/pki/etcd: \
                 give --cert-file, --key-file and --trusted-ca-file, and the same with --peer-"
            ));
        }
        if [&as_variables(&command), &self.variables]
            .iter()
            .any(|it| it.get("ETCD_CONFIG_FILE").is_some())
        {
            bail!(Failure::Configuration.because(
                "a configuration file would replace the flags that make the server join; give its \
                 settings as flags after --"
            ));
        }
        let config = self.variables.beside(&command).config(&command[1..])?;
        if config.force_new_cluster || self.unit.as_ref().is_some_and(|unit| unit.force_new_cluster)
        {
            bail!(Failure::Refused.because(format!("force-new-cluster is set by a flag, a variable or {UNIT_SETTINGS}; at its next start \
                 the member would split the cluster")));
        }
        for tls in [&config.client_tls, &config.peer_tls].into_iter().filter(|tls| !tls.is_empty())
        {
            ServerTls::new(tls)?;
        }
        for (name, value) in self.variables.overridden(&command) {
            let text = format!("{name} is not used; the value is {value}");
            outcome.add(Kind::NewMemberSettings, text);
        }
        Ok(config)
    }

    /// The join as it begins with `start`, and the server's command line for it.
    fn finishing(
        &self,
        join: &Arc<Join>,
        (id, start): (u64, MemberStart),
        config: &Config,
    ) -> (Finishing, Vec<String>) {
        let quota_bytes = join.quota.flag_value().filter(|_| config.quota_backend_bytes == 0);
        let command = self.command(&MemberStart { quota_bytes, ..start });
        let finishing = Finishing {
            join: Arc::clone(join),
            id,
            snap_dir: MemberDirs::new(&config.data_dir, config.wal_dir.as_deref()).snap(),
            printed: with_absolute_paths(self.variables.completed(&command)),
            has_variables: self.variables.set_any_flag(),
        };
        (finishing, command)
    }
}

/// A quota that is not the cluster's, and a `unit` that would start another member. With
/// `then_stop` the unit takes over at once, so its settings are a step that remains.
fn caveats(
    config: &Config,
    quota: &ClusterQuota,
    unit: Option<&Config>,
    then_stop: bool,
) -> Vec<Caveat> {
    let given = Some(config.quota_backend_bytes).filter(|bytes| *bytes != 0);
    let mut all = Vec::from_iter(quota.caveat(given));
    let Some(unit) = unit else { return all };
    let kind = if then_stop { Kind::UnitDiffers } else { Kind::NewMemberSettings };
    if (&unit.data_dir, &unit.wal_dir) != (&config.data_dir, &config.wal_dir) {
        let text = format!(
            "{UNIT_SETTINGS} gives the unit other directories than these; correct it \
             before you start the unit"
        );
        all.push(Caveat::new(kind, text));
    }
    if let Some(bytes) = given.or(quota.flag_value()).filter(|it| *it != unit.quota_backend_bytes) {
        let text = format!(
            "{UNIT_SETTINGS} lacks ETCD_QUOTA_BACKEND_BYTES={bytes}; add it before you start \
             the unit"
        );
        all.push(Caveat::new(kind, text));
    }
    all
}

pub(crate) fn run(arguments: &JoinArguments, outcome: &Outcome) -> anyhow::Result<Ended> {
    super::memory::return_freed(super::memory::Keep::Requests);
    let variables = Variables(server::environment());
    let member = arguments.member(&variables)?;
    let tls = arguments.tls.files(tls_of(&variables, Node::inspect(Path::new("/")).tls()));
    let unit = match of_unit(Path::new(UNIT_SETTINGS)) {
        Err(_) if arguments.data_dir.is_some() => None,
        unit => unit.context("no --data-dir is given")?,
    };
    let launch = Launch { arguments, variables, unit, tls };
    let config = launch.check(&MemberStart::of(&member, 0, &[]), outcome)?;
    let dirs = MemberDirs::new(&config.data_dir, config.wal_dir.as_deref());
    let (runtime, has_quota) = (runtime()?, config.quota_backend_bytes != 0);
    let report = &mut |event| outln!("  {event}");
    let client = arguments.etcd.config()?;
    if client.tls.is_none()
        && config.advertise_client_urls.iter().all(|url| url.to_string().starts_with("https:"))
    {
        let text = "the member's client URL is https, so comparing its data needs --cacert";
        bail!(Failure::Configuration.because(text));
    }
    let plan = Join::plan(client, member, (&dirs, has_quota), now_ms(), report);
    let join = Arc::new(runtime.block_on(plan)?);
    runtime.block_on(check_ports(&config)).context("the member could not open its ports")?;
    outln!("{join}\n  data directory: {}\n", dirs.data().display());
    outcome.extend(caveats(&config, &join.quota, launch.unit.as_deref(), arguments.then_stop));
    let consent = if arguments.dry_run { Consent::Unattended } else { Consent::Implied };
    let permit = consent::permit(outcome, consent)?;
    let mut fields = json!({
        "name": arguments.name,
        "data_dir": dirs.data().to_string_lossy(),
        "id": null,
        "command": null,
    });
    if arguments.dry_run {
        return Ok(Ended::Own(Ok(Document::object(fields))));
    }
    let failure = match runtime.block_on(join.add(report, &permit)) {
        Err(error) => error.into(),
        Ok(added) => {
            fields["id"] = json!(added.1.id);
            let (finishing, command) = launch.finishing(&join, added, &config);
            fields["command"] = json!(finishing.printed);
            match serve(finishing, &command, &launch, &runtime) {
                Some(0) => return Ok(Ended::Own(Ok(Document::object(fields)))),
                Some(1) => bail!(
                    "the member has joined, but its server has failed; the lines above say why"
                ),
                Some(of_signal) => return Ok(Ended::Tool(of_signal)),
                None if join.has_vote() => bail!(
                    "the member has its vote, but the last check has not passed; the lines above say \
                     why. Until it runs again, the cluster lacks a voter"
                ),
                None => anyhow!("the member has not joined; the lines above say why"),
            }
        }
    };
    progress::hide();
    match runtime.block_on(join.withdraw(report)) {
        Ok(fate) => fate.iter().for_each(|sentence| outln!("{sentence}")),
        Err(error) => errln!(
            "cannot take the join back: {error}\nIf `holdfast ctl member list` shows the learner, \
             remove it, or run this again."
        ),
    }
    Err(failure)
}

/// Runs the server. Returns its exit code, or `None` if it has ended before it had joined.
fn serve(
    finishing: Finishing,
    command: &[String],
    launch: &Launch<'_>,
    runtime: &tokio::runtime::Runtime,
) -> Option<u8> {
    let mut variables = launch.variables.clone();
    // The server's usual lines would push the progress off the screen.
    if std::io::stderr().is_terminal() && variables.get("ETCD_LOG_LEVEL").is_none() {
        variables.0.push(("ETCD_LOG_LEVEL".to_owned(), "warn".to_owned()));
    }
    let ((booted, member), (done, verdict)) = (oneshot::channel(), oneshot::channel());
    let has_joined = Arc::new(AtomicBool::new(false));
    let (joined, then_stop) = (Arc::clone(&has_joined), launch.arguments.then_stop);
    let finish = async move || {
        let Ok(member) = member.await else { return };
        let outcome = finishing.run(member).await;
        joined.store(outcome.is_ok(), Ordering::Relaxed);
        match outcome {
            Ok(()) if !then_stop => outln!("It serves until this process is stopped."),
            // Once it has a vote, stopping it could cost the cluster its quorum.
            Err(error) if !then_stop && !finishing.join.has_no_vote(finishing.id).await => {
                errln!("error: {error}\nThe server keeps running.");
            }
            outcome => drop(done.send(outcome)),
        }
    };
    let ((cancel, cancelled), runtime) = (oneshot::channel::<()>(), runtime.handle().clone());
    let thread = std::thread::spawn(move || {
        drop(runtime.block_on(futures::future::select(Box::pin(finish()), cancelled)));
    });
    let boot = Box::new(JoiningMember { booted, verdict, has_joined: Arc::clone(&has_joined) });
    let code = holdfast_server::run::run(command, &variables.beside(command).0, boot);
    // No promotion may be asked for from here on.
    drop(cancel);
    let _ = thread.join();
    has_joined.load(Ordering::Relaxed).then_some(code)
}

/// The bundled server, which ends when the join gives a verdict.
struct JoiningMember {
    booted: oneshot::Sender<Arc<dyn Member>>,
    verdict: oneshot::Receiver<Result<(), GrowError>>,
    has_joined: Arc<AtomicBool>,
}

#[async_trait::async_trait]
impl Boot for JoiningMember {
    async fn boot(
        self: Box<Self>,
        config: Arc<Config>,
        logger: Logger,
        metrics: Metrics,
    ) -> Result<Started, String> {
        let JoiningMember { booted, verdict, has_joined } = *self;
        let mut started = Box::new(EngineBoot).boot(config, logger, metrics).await?;
        let _ = booted.send(Arc::clone(&started.member));
        let ended = started.ended;
        started.ended = Box::pin(async move {
            tokio::select! {
                end = ended => match has_joined.load(Ordering::Relaxed) {
                    true => end,
                    false => end.and(Err("it was removed while joining".to_owned())),
                },
                Ok(verdict) = verdict => verdict.map_err(|error| error.to_string()),
            }
        });
        Ok(started)
    }
}

/// The part of a join that runs beside the server.
struct Finishing {
    join: Arc<Join>,
    id: u64,
    snap_dir: PathBuf,
    /// The command that starts the member later.
    printed: Vec<String>,
    /// Whether the environment has variables that this command repeats.
    has_variables: bool,
}

impl Finishing {
    async fn run(&self, member: Arc<dyn Member>) -> Result<(), GrowError> {
        let (total, snap_dir) = (self.join.quota.database_bytes, self.snap_dir.clone());
        let mut bar = Some(Progress::start("Receiving", move || (largest_file(&snap_dir), total)));
        let mut report = |event: GrowEvent| {
            if matches!(event, GrowEvent::Promoted { .. }) {
                bar.take();
            }
            progress::hide();
            outln!("  {event}");
        };
        let outcome =
            self.join.finish(self.id, |voter| member.is_dialled_by(voter), &mut report).await;
        if self.join.has_vote() {
            let state = if outcome.is_ok() { "has joined" } else { "has its vote" };
            outln!("\nThe member {state}. From now on, start it with:");
            outln!("  holdfast {}", shell_line(&self.printed));
            if self.has_variables {
                outln!("  (without the ETCD_… variables of this shell: the flags repeat them)");
            }
            outln!("or as holdfast-server.service, with these lines in {UNIT_SETTINGS}:");
            for line in as_variables(&self.printed).lines() {
                Stream::for_people().line(&format!("  {line}"));
            }
        }
        outcome
    }
}

/// The size of the database that is arriving, or has arrived.
fn largest_file(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|it| it.len()).max().unwrap_or(0)
}

/// The certificates that the variables name; `known` supplies a side for which there are none.
fn tls_of(variables: &Variables, known: TlsFiles) -> TlsFiles {
    let side = |prefix: &str| {
        let file = |name: &str| variables.get(&format!("{prefix}{name}_FILE")).map(Into::into);
        Some(Certificate { cert: file("CERT")?, key: file("KEY")?, trusted_ca: file("TRUSTED_CA") })
    };
    TlsFiles { client: side("ETCD_").or(known.client), peer: side("ETCD_PEER_").or(known.peer) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_with_other_settings_is_a_remaining_step_if_it_takes_over() {
        let config =
            |dir: &str| Variables(Vec::new()).config(&[format!("--data-dir={dir}")]).unwrap();
        let (own, other) = (config("/a"), config("/b"));
        let kinds = |unit: &Config, bytes: i64, then_stop: bool| {
            let quota = ClusterQuota { database_bytes: 1, bytes: Some(bytes) };
            Vec::from_iter(caveats(&own, &quota, Some(unit), then_stop).iter().map(Caveat::kind))
        };
        assert_eq!(kinds(&own, 2 << 30, true), []);
        assert_eq!(kinds(&own, 8 << 30, true), [Kind::UnitDiffers]);
        assert_eq!(kinds(&other, 2 << 30, true), [Kind::UnitDiffers]);
        assert_eq!(kinds(&other, 2 << 30, false), [Kind::NewMemberSettings]);
    }
}
