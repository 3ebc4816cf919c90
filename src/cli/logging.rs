//! Logs on standard error, as text or JSON.
//!
//! Flags take precedence over the agent's configuration. Without either, only warnings and errors
//! are logged.

use super::waits::Watcher;
use clap::{Args, ValueEnum};
use holdfast_agent::config::{LogConfig, LogFormat};
use std::io::IsTerminal;
use std::sync::OnceLock;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

type Lines = Box<dyn Layer<Registry> + Send + Sync>;

/// Log level and format.
#[derive(Clone, Default, Args)]
#[command(next_help_heading = "Logging")]
pub(crate) struct LogArguments {
    /// Format of log lines [default: as in the agent's configuration, else text]
    #[arg(long, global = true, value_enum, env = "HOLDFAST_LOG_FORMAT")]
    log_format: Option<Format>,
    /// Log level (error, warn, info, debug, trace) or a filter such as `holdfast_vault=debug`
    #[arg(long, global = true, value_name = "FILTER", env = "HOLDFAST_LOG")]
    log_level: Option<String>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    Text,
    Json,
}

/// Starts logging. An invalid filter is replaced by `info`, and logged. `configured` comes from
/// the agent's configuration; only then may it be called again.
pub(crate) fn start(arguments: &LogArguments, configured: Option<&LogConfig>) {
    static RUNNING: OnceLock<reload::Handle<Lines, Registry>> = OnceLock::new();
    let default = configured.map_or("warn", |config| &config.level);
    let wanted = arguments.log_level.as_deref().unwrap_or(default);
    let (filter, complaint) = match EnvFilter::try_new(wanted) {
        Ok(filter) => (filter, None),
        Err(error) => (EnvFilter::new("info"), Some(error.to_string())),
    };
    let format = arguments.log_format.unwrap_or(match configured.map(|config| config.format) {
        Some(LogFormat::Json) => Format::Json,
        Some(LogFormat::Text) | None => Format::Text,
    });
    let lines = tracing_subscriber::fmt::layer().with_writer(super::progress::log_writer);
    // In a file or a log collector, colour codes would stand between a field's name and its value.
    let lines =
        lines.with_ansi(std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none());
    let lines = match format {
        Format::Text => lines.with_target(false).and_then(filter).boxed(),
        Format::Json => lines.json().flatten_event(true).and_then(filter).boxed(),
    };
    if let Some(running) = RUNNING.get() {
        // It fails only if there is no log any more.
        let _ = running.reload(lines);
    } else if configured.is_some() {
        let (lines, running) = reload::Layer::new(lines);
        tracing_subscriber::registry().with(lines).with(Watcher).init();
        RUNNING.get_or_init(|| running);
    } else {
        tracing_subscriber::registry().with(lines).with(Watcher).init();
    }
    if let Some(complaint) = complaint {
        tracing::info!(filter = wanted, %complaint, "invalid log filter; using `info`");
    }
}
