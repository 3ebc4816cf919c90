//! The server process: from the command line to a serving member, until a signal ends it.
//!
//! Invariants:
//! - `ready to serve client requests` is logged only when clients are served.
//! - After SIGTERM or SIGINT the process ends by that signal, as upstream does, so that its parent
//!   sees the reason. Process 1 cannot, and exits with 128 plus the number.
//! - There are no child processes.

mod advice;
mod announce;
pub mod supervised;

use crate::config::{self, Config, ConfigError, LogConfig, Mode, Notice};
use crate::grpc::{Gate, GateConfig, RpcMetrics, Services};
use crate::http::{Access, Pages, PagesConfig, PeerPages};
use crate::listen::{Handler, Handlers, Listeners, Running, handler, make_certificates};
use crate::log::{Level, Logger, messages};
use crate::member::Member;
use crate::metrics::{Metrics, Runtime};
use crate::version;
use futures::future::BoxFuture;
use serde_json::json;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use supervised::{Port, Supervisor, with_pages};
use tokio::signal::unix::{SignalKind, signal};

/// Time that running calls get to end after a signal.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// A started member.
pub struct Started {
    /// The member's state, for pages and checks.
    pub member: Arc<dyn Member>,
    /// Its gRPC services.
    pub services: Services,
    /// Answers other members: raft messages and forwarded requests.
    pub peers: Handler,
    /// Hands the leadership to another member, if this one has it. Awaited after a signal.
    pub hand_over: BoxFuture<'static, ()>,
    /// Resolves when the member has joined its cluster and may serve clients.
    pub ready: BoxFuture<'static, ()>,
    /// Resolves when the member stops by itself; with the reason if it failed.
    pub ended: BoxFuture<'static, Result<(), String>>,
    /// Stops the member and closes the log and the database.
    pub stop: Box<dyn FnOnce() -> BoxFuture<'static, ()> + Send>,
}

/// Starts a member.
#[async_trait::async_trait]
pub trait Boot: Send {
    /// Starts the member. The listeners are bound; peers are told to come back later.
    ///
    /// # Errors
    /// Why it cannot start, for the log.
    async fn boot(
        self: Box<Self>,
        config: Arc<Config>,
        logger: Logger,
        metrics: Metrics,
    ) -> Result<Started, String>;
}

/// Runs the server; `arguments` start with the program's name.
pub fn run(arguments: &[String], environment: &[(String, String)], boot: Box<dyn Boot>) -> u8 {
    let reading = config::read(arguments.get(1..).unwrap_or_default(), environment);
    let arguments = &config::without_secrets(arguments);
    let config = match reading.mode {
        Ok(Mode::Help(text)) => {
            print(io::stderr(), config::USAGE);
            print(io::stdout(), &format!("{text}\n"));
            return 0;
        }
        Ok(Mode::Version) => {
            print(io::stdout(), &version::lines());
            return 0;
        }
        Err(ConfigError::CommandLine(why)) => {
            print(io::stderr(), &format!("{why}\n{}", config::USAGE));
            return 2;
        }
        Err(error @ ConfigError::Url { .. }) => {
            print(io::stderr(), &format!("{error}\n"));
            return 1;
        }
        Err(error) => {
            let logger = open_log(reading.log.as_ref());
            log_config_error(&logger, arguments, &reading.notices, &error);
            return 1;
        }
        Ok(Mode::Member(config)) => *config,
    };
    let logger = open_log(reading.log.as_ref());
    log_notices(&logger, &reading.notices);
    logger.info("Running: ", &[("args", json!(arguments))]);
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            logger.log(
                Level::Fatal,
                "cannot start the async runtime",
                &[("error", json!(error.to_string()))],
            );
            return 1;
        }
    };
    let outcome = runtime.block_on(async {
        // Installed first, so that a signal also ends a start in progress.
        let mut signals =
            Signals::new().map_err(|error| EndReason::Start(format!("signals: {error}")))?;
        serve(config, arguments, &logger, boot, None, signals.next(&logger)).await
    });
    runtime.shutdown_timeout(STOP_TIMEOUT);
    match outcome {
        Ok(None) => 0,
        Ok(Some(number)) => end_by_signal(number),
        Err(end) => {
            end.log(&logger);
            1
        }
    }
}

/// A failed write changes nothing, as in upstream.
fn print(mut to: impl io::Write, text: &str) {
    let _ = to.write_all(text.as_bytes());
}

/// Ends the process by the signal that it has handled. Where that is impossible, returns the exit
/// code that a shell would report for the signal.
pub fn end_by_signal(number: i32) -> u8 {
    // The kernel drops the signals that process 1 sends to itself; the emulation would then crash.
    if std::process::id() != 1 {
        let _ = signal_hook::low_level::emulate_default_handler(number);
    }
    128_u8.saturating_add(u8::try_from(number).unwrap_or(0))
}

/// Opens the configured log. If that fails, logs the error and everything else to standard error.
fn open_log(config: Option<&LogConfig>) -> Logger {
    let Some(config) = config else { return Logger::before_configuration() };
    match config.open() {
        Ok(outputs) => {
            let logger = Logger::new(config.level, config.format, outputs);
            if config.wants_compression() {
                let text = "compressing old log files is not supported";
                logger.warn(text, &[("flag", json!("--log-rotation-config-json"))]);
            }
            logger
        }
        Err(error) => {
            let logger = Logger::before_configuration();
            let fields = [("error", json!(error.to_string()))];
            logger.error("cannot open a log output; logging to standard error", &fields);
            logger
        }
    }
}

fn log_notices(logger: &Logger, notices: &[Notice]) {
    for notice in notices {
        let fields: Vec<(&str, serde_json::Value)> =
            notice.fields.iter().map(|(name, value)| (*name, value.clone())).collect();
        logger.log(notice.level, &notice.message, &fields);
    }
}

fn log_config_error(
    logger: &Logger,
    arguments: &[String],
    notices: &[Notice],
    error: &ConfigError,
) {
    log_notices(logger, notices);
    if let ConfigError::Shadowed { variable } = error {
        let fields = [("environment-variable", json!(variable))];
        logger.log(Level::Fatal, &error.to_string(), &fields);
        return;
    }
    logger.info("Running: ", &[("args", json!(arguments))]);
    let why = [("error", json!(error.to_string()))];
    logger.warn(messages::BAD_FLAGS, &why);
    if *error == ConfigError::NoAdvertisedClientUrls {
        logger.warn("advertise client URLs are not set", &why);
    }
}

/// Why the process ends without a signal.
enum EndReason {
    /// The member cannot start.
    Start(String),
    /// The member was running and has failed.
    Running(String),
}

impl EndReason {
    /// Logs the last line: what happened and what to do.
    fn log(&self, logger: &Logger) {
        let (message, why) = match self {
            EndReason::Start(why) => ("discovery failed", why),
            EndReason::Running(why) => ("the member failed", why),
        };
        let mut fields = vec![("error", json!(why))];
        fields.extend(advice::for_error(why).map(|advice| ("advice", json!(advice))));
        logger.log(Level::Fatal, message, &fields);
    }
}

/// Serves until the member stops by itself, or until `stop` gives a value, which is returned.
async fn serve<T>(
    mut config: Config,
    arguments: &[String],
    logger: &Logger,
    boot: Box<dyn Boot>,
    supervisor: Option<&Arc<dyn Supervisor>>,
    stop: impl Future<Output = T>,
) -> Result<Option<T>, EndReason> {
    let mut stop = std::pin::pin!(stop);
    announce::prepare(&mut config, logger);
    make_certificates(&mut config, logger).map_err(|error| EndReason::Start(error.to_string()))?;
    let listeners = Listeners::bind(&config, logger).await;
    let listeners = listeners.map_err(|error| EndReason::Start(error.to_string()))?;
    announce::log_configuration(&config, logger);
    let metrics = Metrics::new();
    announce::set_constant_metrics(&config, &metrics);
    let config = Arc::new(config);
    let peer_port = Arc::new(OnceLock::new());
    let peers = with_pages(peer_handler(Arc::clone(&peer_port)), supervisor, Port::Peer);
    let mut running = listeners.serve(&config, &peers, logger);
    let booting = boot.boot(config.clone(), logger.clone(), metrics.clone());
    let mut started = tokio::select! {
        started = booting => started.map_err(EndReason::Start)?,
        cause = &mut stop => return Ok(Some(cause)),
    };
    let mut handlers = handlers(&config, &started, logger, &metrics, arguments);
    handlers.metrics = with_pages(handlers.metrics, supervisor, Port::Metrics);
    supervisor.inspect(|supervisor| supervisor.started(started.member.clone()));
    let _ = peer_port.set((PeerPages::new(started.member.clone()), started.peers));
    running.serve_metrics(&handlers);
    let early_end = tokio::select! {
        () = started.ready => None,
        cause = &mut stop => Some(Ok(Some(cause))),
        ended = &mut started.ended => Some(ended.map(|()| None).map_err(EndReason::Start)),
    };
    if let Some(outcome) = early_end {
        end(running, started.stop).await;
        return outcome;
    }
    announce::log_serving(&config, &*started.member, logger);
    running.serve_clients(&handlers);
    supervisor.inspect(|supervisor| supervisor.serves_clients());
    // If this fails, systemd notices it by its own timeout.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    let outcome = tokio::select! {
        cause = &mut stop => {
            started.hand_over.await;
            Ok(Some(cause))
        }
        ended = started.ended => ended.map(|()| None).map_err(EndReason::Running),
    };
    end(running, started.stop).await;
    outcome
}

async fn end(running: Running, stop: Box<dyn FnOnce() -> BoxFuture<'static, ()> + Send>) {
    running.stop(STOP_TIMEOUT).await;
    stop().await;
}

fn handlers(
    config: &Config,
    started: &Started,
    logger: &Logger,
    metrics: &Metrics,
    arguments: &[String],
) -> Handlers {
    let rpcs = RpcMetrics::new(metrics, config.extensive_metrics);
    let gate_config = GateConfig {
        election: config.election,
        slow: config.warning_unary_request,
        max_receive_bytes: config.max_receive_bytes(),
    };
    let member = || started.member.clone();
    let gate =
        Gate::new(member(), gate_config, metrics, rpcs, logger.clone(), started.services.clone());
    let pages_config = PagesConfig {
        access: Access::new(config.cors.clone(), config.host_whitelist.clone()),
        gateway: config.enable_grpc_gateway,
        client_cert_auth: config.client_tls.client_cert_auth,
        timeout: config.request_timeout(),
        max_receive_bytes: config.max_receive_bytes(),
        command_line: arguments.to_vec(),
    };
    let handle = tokio::runtime::Handle::current();
    metrics.watch_process(move || {
        let figures = handle.metrics();
        Runtime { tasks: figures.num_alive_tasks(), workers: figures.num_workers() }
    });
    let pages = Pages::new(pages_config, member(), metrics.clone(), logger.clone(), gate.clone());
    let of_metrics = pages.clone();

    Handlers {
        grpc: handler(move |request| {
            let gate = gate.clone();
            async move { gate.call(request).await }
        }),
        pages: handler(move |request| {
            let pages = pages.clone();
            async move { pages.answer(request).await }
        }),
        metrics: handler(move |request| {
            let pages = of_metrics.clone();
            async move { pages.answer_metrics(request).await }
        }),
    }
}

/// The peer port. It answers while the member starts, because members that start together ask each
/// other and would otherwise wait for a timeout.
fn peer_handler(started: Arc<OnceLock<(PeerPages, Handler)>>) -> Handler {
    Arc::new(move |request| {
        let response = match started.get() {
            None => {
                crate::http::error(http::StatusCode::SERVICE_UNAVAILABLE, "the member is starting")
            }
            Some((pages, engine)) => match pages.answer(&request) {
                Some(page) => page,
                None => return engine(request),
            },
        };
        Box::pin(std::future::ready(response))
    })
}

/// Signals that end the process.
struct Signals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

impl Signals {
    fn new() -> std::io::Result<Signals> {
        let terminate = signal(SignalKind::terminate())?;
        Ok(Signals { terminate, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for a signal and returns its number.
    async fn next(&mut self, logger: &Logger) -> i32 {
        let (kind, name) = tokio::select! {
            _ = self.terminate.recv() => (SignalKind::terminate(), "terminated"),
            _ = self.interrupt.recv() => (SignalKind::interrupt(), "interrupt"),
        };
        logger.info(messages::SIGNAL, &[("signal", json!(name))]);
        kind.as_raw_value()
    }
}
