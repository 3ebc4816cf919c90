//! Starts the member: opens the data directory, starts the threads and connects them.
//!
//! Invariants:
//! - Nothing is served before all threads are connected.
//! - A failure before that ends the start with its reason.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use holdfast_core::bootstrap::MemberDirs;
use holdfast_core::disk::FileSystem;
use holdfast_core::mvcc::{AutoCompaction, ByRevision, Periodic};
use holdfast_core::raft::{MemoryLog, Node};
use holdfast_core::snap::SnapFiles;
use holdfast_core::wal::Wal;
use tokio::sync::watch;

use super::applied::AppliedIndex;
use super::apply_thread::{ApplyThread, CompactionSettings, Reply, Work};
use super::background::BackgroundTasks;
use super::backpressure::{Backpressure, PENDING_LIMITS};
use super::commit_thread::{CommitMetrics, CommitThread};
use super::corruption;
use super::gauges::{WalMetrics, register_gauges};
use super::handle::{Handle, Inner, Limits};
use super::identity::Authenticator;
use super::joining::{StartMode, start_mode};
use super::leases;
use super::machine::StateMachine;
use super::opening::{Opened, open};
use super::periodic;
use super::raft_thread::{Input, RaftSettings, RaftThread};
use super::raft_view::RaftView;
use super::receiving::PeerInbox;
use super::rejoining;
use super::request_ids::RequestIds;
use super::request_metrics::RequestMetrics;
use super::services::services;
use super::slow_requests::SlowRequestLog;
use super::snapshots::Snapshots;
use super::threads::{ThreadMonitor, Threads};
use super::versions;
use super::waiters::Waiters;
use super::watching::WatchRegistry;
use crate::config::{Compaction, Config};
use crate::listen::handler;
use crate::locks::read;
use crate::log::Logger;
use crate::member::Member;
use crate::metrics::Metrics;
use crate::peer::{Admitted, Local, PeerClient, Transport};
use crate::run::{Boot, Started};

/// Upstream's default of `--quota-backend-bytes`.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;
/// A removed member runs this much longer, to answer the request that removed it.
const AFTER_REMOVAL: Duration = Duration::from_secs(1);

/// Starts the bundled etcd engine.
#[derive(Debug, Default)]
pub struct EngineBoot;

#[async_trait::async_trait]
impl Boot for EngineBoot {
    async fn boot(
        self: Box<Self>,
        config: Arc<Config>,
        logger: Logger,
        metrics: Metrics,
    ) -> Result<Started, String> {
        let client = PeerClient::new(&config);
        let mode = start_mode(&config, &client, &logger).await?;
        let is_restart = matches!(mode, StartMode::Restart(_));
        let (settings, log, timer) =
            (Arc::clone(&config), logger.clone(), Box::new(WalMetrics::new(&metrics)));
        let opening =
            tokio::task::spawn_blocking(move || open(&settings, mode, &log, timer, random_u64()?));
        let opened = opening.await.map_err(|error| error.to_string())??;
        if is_restart && config.gates.enabled("InitialCorruptCheck") {
            corruption::check_at_start(
                opened.store.handle(),
                &opened.cluster,
                &client,
                config.request_timeout(),
                &logger,
            )
            .await?;
        }
        let monitor = ThreadMonitor::new();
        let (links, ends) =
            ThreadLinks::new(&config, &opened, client, &logger, &metrics, &monitor)?;
        let removed = links.removed.subscribe();
        let (handle, threads) = start_threads(&config, opened, links, ends, &monitor)?;
        register_gauges(&handle, &metrics);
        Ok(started(&config, handle, threads, removed, &logger, &monitor))
    }
}

/// Channels and shared state that connect the threads and the RPC handlers.
struct ThreadLinks {
    raft: Sender<Input>,
    work: Sender<Work>,
    background: BackgroundTasks,
    view: Arc<RaftView>,
    applied: Arc<AppliedIndex>,
    authenticator: Arc<Authenticator>,
    watching: WatchRegistry,
    waiters: Waiters<Reply>,
    request_metrics: RequestMetrics,
    slow_requests: SlowRequestLog,
    started_at: Instant,
    peers: Transport,
    /// Whether the member was removed from its cluster.
    removed: watch::Sender<bool>,
    logger: Logger,
    metrics: Metrics,
}

/// The other ends of [`ThreadLinks`].
struct LinkEnds {
    inbox: Receiver<Input>,
    to_apply: Receiver<Work>,
    /// The background thread and the watch thread, which are running already.
    threads: [JoinHandle<()>; 2],
}

impl ThreadLinks {
    fn new(
        config: &Arc<Config>,
        opened: &Opened,
        client: PeerClient,
        logger: &Logger,
        metrics: &Metrics,
        monitor: &ThreadMonitor,
    ) -> Result<(ThreadLinks, LinkEnds), String> {
        let ((raft, inbox), (work, to_apply)) = (mpsc::channel(), mpsc::channel());
        let failed = |error: std::io::Error| format!("cannot start a thread: {error}");
        let (background, background_thread) =
            BackgroundTasks::start(raft.clone(), logger.clone(), metrics.clone())
                .map_err(failed)?;
        let monitor = monitor.clone();
        let (watching, watch_thread) = WatchRegistry::start(opened.store.handle(), move |error| {
            monitor.record_end(Err(error));
        })
        .map_err(failed)?;
        let (ids, removed) = (opened.wal.metadata(), watch::Sender::new(false));
        let recipient = Box::new(PeerInbox {
            raft: raft.clone(),
            removed: removed.clone(),
            config: Arc::clone(config),
            ids,
            snap_dir: opened.dirs.snap(),
            logger: logger.clone(),
            metrics: metrics.clone(),
        });
        let local = Local::new(config, ids, client, recipient, logger.clone(), metrics.clone());
        let links = ThreadLinks {
            raft,
            work,
            background,
            view: Arc::new(RaftView::new(opened.term, opened.committed)),
            applied: Arc::new(AppliedIndex::new(opened.snapshot_index)),
            authenticator: Arc::new(Authenticator::new(&config.auth_token, config.auth_token_ttl)?),
            watching,
            waiters: Waiters::new(),
            request_metrics: RequestMetrics::new(metrics),
            slow_requests: SlowRequestLog::new(
                config.warning_apply,
                (ids.cluster_id, ids.node_id),
                logger.clone(),
                metrics,
            ),
            started_at: Instant::now(),
            peers: Transport::new(local),
            removed,
            logger: logger.clone(),
            metrics: metrics.clone(),
        };
        links.request_metrics.set_key_count(opened.keys);
        links.peers.admission().set(Admitted::Checked(BTreeSet::new()));
        links.peers.connect(opened.named_members.iter());
        links.peers.follow(&read(&opened.cluster));
        Ok((links, LinkEnds { inbox, to_apply, threads: [background_thread, watch_thread] }))
    }
}

/// Starts the raft, apply and commit threads.
fn start_threads(
    config: &Config,
    opened: Opened,
    links: ThreadLinks,
    ends: LinkEnds,
    monitor: &ThreadMonitor,
) -> Result<(Handle, Threads), String> {
    let LinkEnds { inbox, to_apply, threads: [background_thread, watch_thread] } = ends;
    let (logger, metrics) = (&links.logger, &links.metrics);
    let (commits, to_commit) = mpsc::channel();
    let (tell_written, written) = mpsc::sync_channel(1);
    let inner = inner(config, &opened, &links);
    let raft_thread = raft_thread(config, (opened.node, opened.wal, &opened.dirs), inbox, &links)?;
    let snapshots = snapshots(config, &opened.dirs, opened.snapshot_index, &links);
    let defragmenting = Arc::new(AtomicBool::new(false));
    let commit_thread = CommitThread {
        orders: to_commit,
        written: tell_written,
        defragmenting: Arc::clone(&defragmenting),
        backend: opened.store.backend().clone(),
        database: Arc::clone(&opened.database),
        logger: logger.clone(),
        metrics: CommitMetrics::new(metrics),
    };
    let (authenticator, request_metrics) =
        (Arc::clone(&links.authenticator), links.request_metrics.clone());
    let machine =
        StateMachine { store: opened.store, shared: opened.shared, authenticator, request_metrics };

    let apply_thread = ApplyThread {
        machine,
        cluster: opened.cluster,
        work: to_apply,
        raft: links.raft.clone(),
        commits,
        to_self: links.work.clone(),
        watching: links.watching.clone(),
        database: opened.database,
        peers: links.peers,
        waiters: links.waiters.clone(),
        applied: Arc::clone(&links.applied),
        snapshots,
        background: links.background,
        consistent_index: opened.consistent_index,
        lowered_at: opened.consistent_index,
        compaction: compaction(config),
        logger: logger.clone(),
        slow_requests: links.slow_requests.clone(),
        metrics: metrics.clone(),
        commit_interval: config.backend_batch_interval,
        commit_changes: config.backend_batch_limit,
        started_at: links.started_at,
    };
    let backpressure = Backpressure { limits: PENDING_LIMITS, defragmenting, written };
    let commit_thread = monitor.spawn("commit", move || commit_thread.run())?;
    let threads = Threads {
        raft_thread: monitor.spawn("raft", move || raft_thread.run())?,
        apply_thread: monitor.spawn("apply", move || apply_thread.run(&backpressure))?,
        rest: vec![commit_thread, background_thread, watch_thread],
        raft: links.raft,
        work: links.work,
        watching: links.watching,
    };
    Ok((Handle { inner: Arc::new(inner) }, threads))
}

fn raft_thread(
    config: &Config,
    (node, wal, dirs): (Node<MemoryLog>, Wal<FileSystem>, &MemberDirs),
    inbox: Receiver<Input>,
    links: &ThreadLinks,
) -> Result<RaftThread, String> {
    Ok(RaftThread {
        node,
        wal,
        inbox,
        apply: links.work.clone(),
        peers: Box::new(links.peers.clone()),
        waiters: links.waiters.clone(),
        logger: links.logger.clone(),
        view: Arc::clone(&links.view),
        background: links.background.clone(),
        snaps: SnapFiles::new(FileSystem, &dirs.snap()),
        settings: raft_settings(config),
        next_context: random_u64()?,
        metrics: links.metrics.clone(),
    })
}

fn compaction(config: &Config) -> CompactionSettings {
    CompactionSettings {
        batch: config.compaction_batch_limit,
        pause: config.compaction_sleep_interval,
    }
}

fn raft_settings(config: &Config) -> RaftSettings {
    RaftSettings {
        tick: config.heartbeat,
        // Two ticks are left for the heartbeat of a leader that exists already.
        head_start: if config.initial_election_tick_advance {
            config.election_ticks().saturating_sub(3)
        } else {
            0
        },
        pre_vote: config.pre_vote,
        catch_up_entries: config.snapshot_catchup_entries,
        kept_segments: kept(config.max_wals),
        kept_snapshots: kept(config.max_snapshots),
    }
}

fn snapshots(config: &Config, dirs: &MemberDirs, last: u64, links: &ThreadLinks) -> Snapshots {
    let (background, raft) = (links.background.clone(), links.raft.clone());
    Snapshots::new(config.snapshot_count, last, dirs.snap(), background, raft)
}

/// Converts `--max-wals` and `--max-snapshots`: 0 keeps all files.
fn kept(flag: u64) -> usize {
    if flag == 0 { usize::MAX } else { usize::try_from(flag).unwrap_or(usize::MAX) }
}

/// What all RPC handlers share.
fn inner(config: &Config, opened: &Opened, links: &ThreadLinks) -> Inner {
    let metadata = opened.wal.metadata();
    Inner {
        member_id: metadata.node_id,
        cluster_id: metadata.cluster_id,
        ids: RequestIds::new(metadata.node_id, unix_ms()),
        waiters: links.waiters.clone(),
        raft: links.raft.clone(),
        work: links.work.clone(),
        view: Arc::clone(&links.view),
        applied: Arc::clone(&links.applied),
        store: opened.store.handle(),
        shared: Arc::clone(&opened.shared),
        cluster: Arc::clone(&opened.cluster),
        authenticator: Arc::clone(&links.authenticator),
        watching: links.watching.clone(),
        limits: limits(config),
        peers: links.peers.clone(),
        metrics: links.metrics.clone(),
        lease_term: Mutex::default(),
        started_at: links.started_at,
        cluster_token: config.initial_cluster_token.clone(),
        progress_interval: config.watch_progress_notify_interval,
        bcrypt_cost: config.bcrypt_cost,
        serving: watch::Sender::new(true),
        database: Arc::clone(&opened.database),
        defragmenting: tokio::sync::Mutex::new(()),
        stops_serving_on_defrag: config.gates.enabled("StopGRPCServiceOnDefrag"),
        request_metrics: links.request_metrics.clone(),
        slow_requests: links.slow_requests.clone(),
    }
}

fn limits(config: &Config) -> Limits {
    Limits {
        request_bytes: config.max_request_bytes,
        txn_ops: config.max_txn_ops,
        quota_bytes: match config.quota_backend_bytes {
            0 => DEFAULT_QUOTA_BYTES,
            // A negative value turns the quota off.
            given => u64::try_from(given).unwrap_or(0),
        },
        strict_reconfig: config.strict_reconfig_check,
        request_timeout: config.request_timeout(),
        election: config.election,
    }
}

fn started(
    config: &Arc<Config>,
    handle: Handle,
    threads: Threads,
    removed: watch::Receiver<bool>,
    logger: &Logger,
    monitor: &ThreadMonitor,
) -> Started {
    let mut tasks = vec![
        tokio::spawn(rejoining::check_history(handle.clone(), logger.clone())),
        tokio::spawn(versions::sync_versions(handle.clone(), logger.clone())),
        tokio::spawn(leases::keep_expiring(handle.clone())),
        tokio::spawn(periodic::purge_old_files(handle.clone())),
    ];
    tasks.extend(corruption_checks(config, &handle, logger));
    if let Some(compaction_policy) = compaction_policy(config, handle.inner.store.revision()) {
        let compacting = periodic::auto_compact(handle.clone(), compaction_policy, logger.clone());
        tasks.push(tokio::spawn(compacting));
    }
    let (own, settings, log) = (handle.clone(), Arc::clone(config), logger.clone());
    let ready = Box::pin(async move { periodic::publish(&own, &settings, &log).await });
    let ended = Box::pin(ended(monitor.failure(), removed, logger.clone()));
    let (own, log) = (handle.clone(), logger.clone());
    let hand_over = Box::pin(async move { own.hand_over(&log).await });
    let own = handle.clone();
    let peers = handler(move |request| own.clone().answer_peer(request));
    let inner = Arc::clone(&handle.inner);
    let stop: Box<dyn FnOnce() -> BoxFuture<'static, ()> + Send> = Box::new(move || {
        Box::pin(async move {
            tasks.iter().for_each(tokio::task::JoinHandle::abort);
            inner.applied.close();
            inner.peers.close();
            let _ = tokio::task::spawn_blocking(move || threads.stop()).await;
        })
    });
    Started {
        services: services(&handle, config.max_receive_bytes()),
        member: Arc::new(handle) as Arc<dyn Member>,
        peers,
        hand_over,
        ready,
        ended,
        stop,
    }
}

/// Waits until a thread fails or the member is removed.
async fn ended(
    failure: impl Future<Output = String>,
    mut removed: watch::Receiver<bool>,
    logger: Logger,
) -> Result<(), String> {
    tokio::select! {
        why = failure => return Err(why),
        _ = removed.wait_for(|is_removed| *is_removed) => {}
    }
    let advice = "to bring this machine back, add it as a new member with an empty data directory";
    logger.warn(
        "the member has been permanently removed from the cluster",
        &[("advice", advice.into())],
    );
    tokio::time::sleep(AFTER_REMOVAL).await;
    Ok(())
}

/// Starts the corruption checks that are configured.
fn corruption_checks(
    config: &Config,
    handle: &Handle,
    logger: &Logger,
) -> Vec<tokio::task::JoinHandle<()>> {
    let mut tasks = Vec::new();
    let every = config.corrupt_check_time;
    if !every.is_zero() {
        let checking = corruption::check_periodically(handle.clone(), every, logger.clone());
        tasks.push(tokio::spawn(checking));
    }
    if config.gates.enabled("CompactHashCheck") {
        let every = config.compact_hash_check_time;
        let checking = corruption::check_compactions(handle.clone(), every, logger.clone());
        tasks.push(tokio::spawn(checking));
    }
    tasks
}

fn compaction_policy(config: &Config, revision: i64) -> Option<AutoCompaction> {
    match config.auto_compaction {
        Compaction::Off => None,
        Compaction::Periodic(retention) => {
            Some(AutoCompaction::Periodic(Periodic::new(retention, Duration::ZERO, revision)))
        }
        Compaction::Revisions(retention) => {
            Some(AutoCompaction::ByRevision(ByRevision::new(retention, Duration::ZERO)))
        }
    }
}

fn random_u64() -> Result<u64, String> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).map_err(|error| format!("no randomness: {error}"))?;
    Ok(u64::from_ne_bytes(bytes))
}

fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
pub(super) mod tests;
