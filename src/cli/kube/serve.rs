//! `holdfast kube serve`: a read-only API server for one moment, and a kubeconfig for it.

use super::super::point::PointArguments;
use super::super::random_token;
use super::SourceArguments;
use crate::cli::{consent, output};
use anyhow::Context;
use clap::Args;
use holdfast_kube::State;
use holdfast_kube::selection::Selection;
use holdfast_kube::serve::Server;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::plan::shell_line;
use holdfast_restore::text;
use std::ffi::OsString;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use tokio::signal::unix::{SignalKind, signal};

/// Arguments of `holdfast kube serve`.
#[derive(Args)]
pub(crate) struct ServeArguments {
    /// Run this command with KUBECONFIG set, and end with it [default: serve until Ctrl-C]
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// The kubeconfig to create; it must not exist, and is removed at the end [default: a
    /// temporary file]
    #[arg(long, value_name = "FILE")]
    write_kubeconfig: Option<PathBuf>,
    /// The port on 127.0.0.1 [default: a free one]
    #[arg(long)]
    port: Option<u16>,
    #[command(flatten)]
    which: PointArguments,
    #[command(flatten)]
    source: SourceArguments,
}

/// A file that is removed when this is dropped.
struct Temporary(PathBuf);

impl Temporary {
    fn create(path: PathBuf, content: &str) -> anyhow::Result<Temporary> {
        let failed = format!("cannot create the kubeconfig {}", path.display());
        let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
        let (mut file, own) = (file.context(failed.clone())?, Temporary(path));
        file.write_all(content.as_bytes()).context(failed)?;
        Ok(own)
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        drop(std::fs::remove_file(&self.0));
    }
}

async fn read(arguments: &ServeArguments, outcome: &Outcome) -> anyhow::Result<State> {
    let source = arguments.source.open(&arguments.which, outcome).await?;
    let selected = arguments.which.read(&source.vault, outcome).await?;
    let state = source.state(&selected, &Selection::default()).await?;
    if arguments.which.is_default() {
        source.warn_if_old(state.time_ms, outcome);
    }
    if state.all().next().is_none() {
        source.check_is_kubernetes(&selected).await?;
    }
    Ok(state)
}

/// Gives the exit code of the command that it has run.
pub(super) async fn run(arguments: &ServeArguments, outcome: &Outcome) -> anyhow::Result<u8> {
    let port = arguments.port.unwrap_or(0);
    let server = async {
        Server::bind(port).await.with_context(|| format!("cannot listen on 127.0.0.1:{port}"))
    };
    let (server, state) = futures::try_join!(server, read(arguments, outcome))?;
    let [interrupt, terminate, hangup] =
        [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()].map(signal);
    let (mut interrupt, mut terminate, mut hangup) = (interrupt?, terminate?, hangup?);
    let usual = std::env::temp_dir().join(format!("holdfast-{}.kubeconfig", random_token()?));
    let path = std::path::absolute(arguments.write_kubeconfig.as_ref().unwrap_or(&usual))?;
    let config = Temporary::create(
        path,
        &server.kubeconfig(&format!("holdfast-revision-{}", state.revision)),
    )?;
    let (objects, time) = (text::count(state.all().count(), "object"), text::time(state.time_ms));
    consent::show(outcome);
    errln!("Serving {objects} of revision {} ({time}), read-only.", state.revision);
    let client = async {
        let Some((program, rest)) = arguments.command.split_first() else {
            let path = config.0.display().to_string();
            let mut out = output::data();
            writeln!(out, "export KUBECONFIG={}", shell_line(&[path]))
                .and_then(|()| out.flush())?;
            errln!("Run that line in another terminal. Ctrl-C ends the server.");
            interrupt.recv().await;
            return Ok(0);
        };
        // Ctrl-C reaches the command too, which may be a shell that goes on.
        let mut command = tokio::process::Command::new(program);
        let status =
            command.args(rest).env("KUBECONFIG", &config.0).kill_on_drop(true).status().await;
        let status = status.with_context(|| format!("cannot run {}", program.display()))?;
        Ok(status.code().and_then(|it| u8::try_from(it).ok()).unwrap_or(1))
    };
    let stopped = u8::from(!arguments.command.is_empty());
    tokio::select! {
        never = server.run(state, Box::new(|problem| errln!("holdfast: {problem}"))) => match never {},
        ended = client => ended,
        _ = terminate.recv() => Ok(stopped),
        _ = hangup.recv() => Ok(stopped),
    }
}
