//! `holdfast join`: adds this machine to a running cluster, and goes on as its member.
//!
//! The process becomes the bundled server. Another thread has it promoted and compares its data.

use super::grow::EtcdArguments;
use super::progress::{self, Progress};
use super::restore::member::TlsArguments;
use super::{now_ms, runtime, server};
use anyhow::bail;
use clap::Args;
use holdfast_core::bootstrap::MemberDirs;
use holdfast_restore::grow::join::Join;
use holdfast_restore::grow::{GrowError, GrowEvent, MemberStart, NewMember};
use holdfast_restore::node::Node;
use holdfast_restore::plan::shell_line;
use holdfast_server::config::{self, Config, Mode};
use holdfast_server::engine::EngineBoot;
use holdfast_server::log::Logger;
use holdfast_server::metrics::Metrics;
use holdfast_server::run::{Boot, Started};
use holdfast_server::tls::ServerTls;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Arguments of `holdfast join`.
#[derive(Args)]
pub(crate) struct JoinArguments {
    #[command(flatten)]
    etcd: EtcdArguments,
    /// Name of the new member
    #[arg(long)]
    name: String,
    /// URL at which the other members reach this machine; can be repeated
    #[arg(long = "peer-url", value_name = "URL", required = true, value_delimiter = ',')]
    peer_urls: Vec<String>,
    /// URL at which clients reach this machine [default: the peer URL with port 2379]
    #[arg(long = "client-url", value_name = "URL", value_delimiter = ',')]
    client_urls: Vec<String>,
    /// Data directory; data of an earlier member is moved aside within it
    #[arg(long, value_name = "DIR", default_value = "/var/lib/etcd")]
    data_dir: String,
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

pub(crate) fn run(arguments: &JoinArguments) -> anyhow::Result<ExitCode> {
    server::restart_with_purge_delay(0);
    let JoinArguments { name, peer_urls, client_urls, data_dir, server_flags, .. } = arguments;
    let member = NewMember {
        name: name.clone(),
        peer_urls: peer_urls.clone(),
        client_urls: client_urls.clone(),
    };
    let tls = arguments.tls.files(Node::inspect(Path::new("/")).tls());
    let command = |start: &MemberStart| {
        [start.command_with("server", data_dir, &tls), server_flags.clone()].concat()
    };
    let alone = MemberStart::of(&member, 0, &[]);
    if tls.missing(peer_urls, &alone.client_urls()).is_some() {
        bail!(
            "the URLs are https, but there are no certificates in /etc/kubernetes/pki/etcd: give --cert-file, \
               --key-file and --trusted-ca-file, and the same with --peer-"
        );
    }
    let environment = environment(&command(&alone));
    let config = check_server(&command(&alone), &environment)?;
    let dirs = MemberDirs::new(&config.data_dir, config.wal_dir.as_deref());
    let runtime = runtime()?;
    let join = runtime.block_on(Join::plan(arguments.etcd.config()?, member, &dirs, now_ms()))?;
    println!("{join}\n");
    if arguments.dry_run {
        return Ok(ExitCode::SUCCESS);
    }
    let (id, start) = runtime.block_on(join.add(&mut |event| println!("  {event}")))?;
    let command = command(&start);
    let later = shell_line(&command);
    let (done, joining) = oneshot::channel();
    std::thread::spawn(move || {
        drop(done.send(runtime.block_on(finish(join, id, dirs.snap(), later))));
    });
    let boot = Box::new(JoiningMember { joining, then_stop: arguments.then_stop });
    Ok(holdfast_server::run::run(&command, &environment, boot))
}

/// The bundled server, with what happens when joining has ended.
struct JoiningMember {
    joining: oneshot::Receiver<Result<(), GrowError>>,
    then_stop: bool,
}

#[async_trait::async_trait]
impl Boot for JoiningMember {
    async fn boot(
        self: Box<Self>,
        config: Arc<Config>,
        logger: Logger,
        metrics: Metrics,
    ) -> Result<Started, String> {
        let mut started = Box::new(EngineBoot).boot(config, logger, metrics).await?;
        let mut ended = started.ended;
        started.ended = Box::pin(async move {
            let joined = tokio::select! {
                end = &mut ended => return end.and(Err("it was removed while joining".to_owned())),
                joined = self.joining => joined.map_err(|error| error.to_string())?,
            };
            match joined {
                _ if self.then_stop => return joined.map_err(|error| error.to_string()),
                Ok(()) => println!("It serves until this process is stopped."),
                // Once it has a vote, stopping it could cost the cluster its quorum.
                Err(error) => eprintln!("error: {error}\nThe server keeps running."),
            }
            ended.await
        });
        Ok(started)
    }
}

/// This process's variables, without those that the server would refuse beside these flags.
fn environment(command: &[String]) -> Vec<(String, String)> {
    let variable = |flag: &str| format!("ETCD_{}", flag.to_uppercase().replace('-', "_"));
    let given: Vec<String> = command
        .iter()
        .filter_map(|word| word.strip_prefix("--")?.split('=').next())
        .map(variable)
        .collect();
    let mut variables = server::environment();
    // The server's usual lines would push the progress off the screen.
    if std::io::stderr().is_terminal() && std::env::var_os("ETCD_LOG_LEVEL").is_none() {
        variables.push(("ETCD_LOG_LEVEL".to_owned(), "warn".to_owned()));
    }
    variables.retain(|(name, _)| !given.contains(name));
    variables
}

/// Finds mistakes in the server's flags and certificates before the cluster is changed.
fn check_server(
    command: &[String],
    environment: &[(String, String)],
) -> anyhow::Result<Box<Config>> {
    let names_file = |word: &String| word.trim_start_matches('-').starts_with("config-file");
    if command.iter().any(names_file)
        || environment.iter().any(|(name, _)| name == "ETCD_CONFIG_FILE")
    {
        bail!(
            "a configuration file would replace the flags that make the server join; give its settings as flags after --"
        );
    }
    let Mode::Member(config) = config::read(&command[1..], environment).mode? else {
        bail!("the flags after -- do not start a server; see `holdfast server --help`");
    };
    for tls in [&config.client_tls, &config.peer_tls].into_iter().filter(|tls| !tls.is_empty()) {
        ServerTls::new(tls)?;
    }
    Ok(config)
}

async fn finish(join: Join, id: u64, snap_dir: PathBuf, command: String) -> Result<(), GrowError> {
    let total = join.database_bytes;
    let mut bar = Some(Progress::start("Receiving", move || (largest_file(&snap_dir), total)));
    let mut report = |event: GrowEvent| {
        if matches!(event, GrowEvent::Promoted { .. }) {
            bar.take();
        }
        progress::hide();
        println!("  {event}");
    };
    join.finish(id, &mut report).await?;
    println!("\nThe member has joined. From now on, start it with:\n  holdfast {command}");
    Ok(())
}

/// The size of the database that is arriving, or has arrived.
fn largest_file(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|it| it.len()).max().unwrap_or(0)
}
