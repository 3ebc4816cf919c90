//! The apply and the commit thread with a disk that writes only when the test lets it.

use std::sync::atomic::AtomicBool;
use std::sync::mpsc;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::thread::JoinHandle;

use holdfast_api::etcdserverpb::{
    CompactionRequest, InternalRaftRequest, PutRequest, RangeRequest, RequestHeader,
};
use holdfast_bolt::StoreOptions;
use holdfast_core::backend::{Backend, Base, BaseRead, Change, MemoryBase, SizeBytes};
use holdfast_core::buckets::{KEY, SmallBuckets};
use holdfast_core::membership::ClusterConfig;
use holdfast_core::versions::NEWEST_TAKEN_OVER;
use prost::Message;

use super::*;
use crate::engine::backpressure::{PENDING_LIMITS, PendingLimits};
use crate::engine::commit_thread::{CommitEnd, CommitMetrics, CommitThread};
use crate::engine::database::Database;
use crate::engine::machine::tests::empty;
use crate::log::{Format, Level};
use crate::metrics::Metrics;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than any test.
const NEVER: Duration = Duration::from_secs(24 * 3_600);

/// Blocks layers until the test lets them pass, and records them.
#[derive(Debug, Default)]
struct Gate {
    state: Mutex<GateState>,
    moved: Condvar,
}

#[derive(Debug, Default)]
struct GateState {
    is_open: bool,
    /// Number of layers that may pass.
    allowed: usize,
    layers: Vec<Layer>,
}

/// What a layer contained.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Layer {
    records_put: usize,
    records_deleted: usize,
    bytes: usize,
}

impl Gate {
    fn lock(&self) -> MutexGuard<'_, GateState> {
        self.state.lock().unwrap()
    }

    fn open(&self) {
        self.lock().is_open = true;
        self.moved.notify_all();
    }

    fn let_one_pass(&self) {
        self.lock().allowed += 1;
        self.moved.notify_all();
    }

    fn pass(&self, layer: Layer) {
        let mut state = self.lock();
        state.layers.push(layer);
        self.moved.notify_all();
        while !state.is_open && state.allowed == 0 {
            state = self.moved.wait(state).unwrap();
        }
        state.allowed = state.allowed.saturating_sub(1);
    }

    /// Waits for layer number `number` and returns it.
    fn layer(&self, number: usize) -> Layer {
        let wait = self.moved.wait_timeout_while(self.lock(), TIMEOUT, |s| s.layers.len() < number);
        wait.unwrap().0.layers[number - 1]
    }
}

/// A disk behind a gate.
#[derive(Debug)]
struct Gated(MemoryBase, Arc<Gate>);

impl Base for Gated {
    fn read(&self) -> Result<Arc<dyn BaseRead>, BackendError> {
        self.0.read()
    }

    fn write(&self, buckets: &[Arc<[u8]>], changes: &[Change]) -> Result<(), BackendError> {
        let of = |is_put: bool| {
            let mine =
                |change: &&Change| *change.bucket == *KEY && change.value.is_some() == is_put;
            changes.iter().filter(mine).count()
        };
        let bytes = |change: &Change| change.value.as_ref().map_or(0, bytes::Bytes::len);
        let bytes = changes.iter().map(bytes).sum();
        self.1.pass(Layer { records_put: of(true), records_deleted: of(false), bytes });
        self.0.write(buckets, changes)
    }

    fn size(&self) -> Result<SizeBytes, BackendError> {
        self.0.size()
    }
}

/// Settings of the threads.
#[derive(Clone, Copy)]
struct TestSettings {
    compaction: CompactionSettings,
    commit_interval: Duration,
    commit_changes: usize,
    limits: PendingLimits,
    consistent_index: u64,
}

impl Default for TestSettings {
    /// Nothing happens on a timer.
    fn default() -> TestSettings {
        TestSettings {
            compaction: CompactionSettings { batch: 7, pause: NEVER },
            commit_interval: NEVER,
            commit_changes: usize::MAX,
            limits: PENDING_LIMITS,
            consistent_index: 0,
        }
    }
}

/// Both threads, and what they are connected to.
struct TestThreads {
    work: mpsc::Sender<Work>,
    raft: Receiver<Input>,
    waiters: Waiters<Reply>,
    applied: Arc<AppliedIndex>,
    backend: Backend,
    base: MemoryBase,
    gate: Arc<Gate>,
    background: BackgroundTasks,
    defragmenting: Arc<AtomicBool>,
    last: u64,
    applying: Option<JoinHandle<Result<(), ApplyEnd>>>,
    committing: Option<JoinHandle<Result<(), CommitEnd>>>,
    _folder: tempfile::TempDir,
}

fn cluster() -> Cluster {
    let config = ClusterConfig {
        local_id: 1,
        cluster_id: 2,
        server_version: NEWEST_TAKEN_OVER,
        max_learners: 1,
    };
    Cluster::load(config, &SmallBuckets::empty(), None).unwrap().0
}

impl TestThreads {
    /// Starts the threads after `first` has queued its work.
    #[expect(clippy::too_many_lines, reason = "one line per field")]
    fn start(settings: TestSettings, first: impl FnOnce(&mut TestThreads)) -> TestThreads {
        let folder = tempfile::tempdir().unwrap();
        let (base, gate) = (MemoryBase::new(), Arc::new(Gate::default()));
        let backend = Backend::new(Box::new(Gated(base.clone(), gate.clone()))).unwrap();
        let logger = Logger::new(Level::Fatal, Format::Json, Vec::new());
        let ((work, to_apply), (to_raft, raft)) = (mpsc::channel(), mpsc::channel());
        let (background, _) =
            BackgroundTasks::start(to_raft.clone(), logger.clone(), Metrics::new()).unwrap();
        let (commits, orders) = mpsc::channel();
        let (tell_written, written) = mpsc::sync_channel(1);
        let defragmenting = Arc::new(AtomicBool::new(false));
        let backpressure =
            Backpressure { limits: settings.limits, defragmenting: defragmenting.clone(), written };
        let snapshots = Snapshots::new(
            u64::MAX,
            0,
            folder.path().to_owned(),
            background.clone(),
            to_raft.clone(),
        );
        let (waiters, applied) = (Waiters::new(), Arc::new(AppliedIndex::default()));
        let database =
            Arc::new(Database::open(&folder.path().join("db"), StoreOptions::default()).unwrap());
        let machine = empty(&backend);
        let apply_thread = ApplyThread {
            metrics: Metrics::new(),
            watching: WatchRegistry::start(machine.store.handle(), drop).unwrap().0,
            machine,
            cluster: Arc::new(RwLock::new(cluster())),
            work: to_apply,
            raft: to_raft,
            commits,
            background: background.clone(),
            to_self: work.clone(),
            database: database.clone(),
            peers: crate::engine::boot::tests::transport(),
            waiters: waiters.clone(),
            applied: applied.clone(),
            snapshots,
            consistent_index: settings.consistent_index,
            lowered_at: 0,
            compaction: settings.compaction,
            slow_requests: SlowRequestLog::new(NEVER, (2, 1), logger.clone(), &Metrics::new()),
            logger: logger.clone(),
            commit_interval: settings.commit_interval,
            commit_changes: settings.commit_changes,
            started_at: Instant::now(),
        };

        let commit_thread = CommitThread {
            orders,
            written: tell_written,
            defragmenting: defragmenting.clone(),
            backend: backend.clone(),
            database,
            logger,
            metrics: CommitMetrics::new(&Metrics::new()),
        };
        let mut threads = TestThreads {
            work,
            raft,
            waiters,
            applied,
            backend,
            base,
            gate,
            background,
            defragmenting,
            last: 0,
            applying: None,
            committing: None,
            _folder: folder,
        };
        first(&mut threads);
        threads.applying = Some(std::thread::spawn(move || apply_thread.run(&backpressure)));
        threads.committing = Some(std::thread::spawn(move || commit_thread.run()));
        threads
    }

    fn entry(&mut self, request: InternalRaftRequest) -> Entry {
        self.last += 1;
        let header = Some(RequestHeader { id: self.last, ..RequestHeader::default() });
        let data = InternalRaftRequest { header, ..request }.encode_to_vec();
        let entry = Entry::proposal(EntryKind::Normal, data.into());
        Entry { index: self.last, term: 1, ..entry }
    }

    fn put(&mut self, key: &str, bytes: usize) -> Entry {
        let put = PutRequest { key: key.into(), value: vec![7; bytes], ..PutRequest::default() };
        self.entry(InternalRaftRequest { put: Some(put), ..Default::default() })
    }

    /// Sends committed entries.
    fn commit(&self, entries: Vec<Entry>) {
        self.work.send(Work::Committed(entries)).unwrap();
    }

    /// Puts one key this many times.
    fn put_records(&mut self, count: usize) {
        let entries = (0..count).map(|_| self.put("k", 1)).collect();
        self.commit(entries);
    }

    /// Compacts at the newest revision and returns the request's id.
    fn compact(&mut self, physical: bool) -> u64 {
        let compaction = CompactionRequest { revision: self.last as i64 + 1, physical };
        let entry =
            self.entry(InternalRaftRequest { compaction: Some(compaction), ..Default::default() });
        self.commit(vec![entry]);
        self.last
    }

    /// Starts a compaction. The receiver tells when its deletions are on disk.
    fn compact_physically(&mut self) -> oneshot::Receiver<()> {
        let waiting = self.waiters.register(self.last + 1);
        self.compact(true);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        match runtime.block_on(waiting.answer()) {
            Some((Ok(Answer::Compacting(on_disk, _)), _)) => on_disk,
            _ => panic!("the compaction is not accepted"),
        }
    }

    fn wait_for_index(&self, index: u64) {
        let deadline = Instant::now() + TIMEOUT;
        while self.applied.index() < index {
            assert!(Instant::now() < deadline, "entry {index} is not applied");
            std::thread::yield_now();
        }
    }

    /// Waits until everything applied is in the file. A flush that meets a running write is
    /// postponed to the next timed freeze, which never comes in these tests, so the flush is
    /// repeated.
    fn flush(&self) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let (done, mut flushed) = oneshot::channel();
            self.work.send(Work::Flush(done)).unwrap();
            for _ in 0..20 {
                if flushed.try_recv().is_ok() {
                    return;
                }
                std::thread::sleep(Duration::from_millis(1));
            }
            assert!(Instant::now() < deadline, "the changes never reached the file");
        }
    }

    /// Number of records in the file once everything applied is there.
    fn records(&self) -> usize {
        self.flush();
        let mut records = 0;
        let mut count = |_: &[u8], _: &[u8]| {
            records += 1;
            std::ops::ControlFlow::Continue(())
        };
        self.base.read().unwrap().scan(KEY, &[], None, &mut count).unwrap();
        records
    }

    /// Number of records once it differs from `before`.
    fn records_after(&self, before: usize) -> usize {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let now = self.records();
            if now != before {
                return now;
            }
            assert!(Instant::now() < deadline, "there are still {before} records");
        }
    }

    /// Waits until all submitted background tasks are done and their results applied.
    fn finish_background_tasks(&self) {
        let (done, is_done) = mpsc::channel();
        assert!(self.background.submit(move || done.send(()).unwrap()));
        is_done.recv_timeout(TIMEOUT).unwrap();
        self.records();
    }
}

impl Drop for TestThreads {
    fn drop(&mut self) {
        self.gate.open();
        let _ = self.work.send(Work::Stop);
        if let (Some(applying), Some(committing)) = (self.applying.take(), self.committing.take()) {
            let ended = (applying.join(), committing.join());
            assert!(std::thread::panicking() || matches!(ended, (Ok(Ok(())), Ok(Ok(())))));
        }
    }
}

#[test]
fn compaction_deletes_one_batch_then_pauses() {
    let mut threads = TestThreads::start(TestSettings::default(), |_| {});
    threads.gate.open();
    threads.put_records(50);
    assert_eq!(threads.records(), 50);
    let mut on_disk = threads.compact_physically();
    assert_eq!(threads.records_after(50), 50 - 7);
    // Without the pause, the next step would have been submitted by now.
    threads.finish_background_tasks();
    assert_eq!(threads.records(), 50 - 7);
    assert_eq!(on_disk.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    threads.put_records(3);
    assert_eq!(threads.records(), 50 - 7 + 3, "puts continue meanwhile");
    let mut refusal = threads.compact_physically();
    assert_eq!(refusal.try_recv(), Err(oneshot::error::TryRecvError::Empty), "it waits too");
}

#[test]
fn compaction_continues_after_each_pause() {
    let pause = Duration::from_millis(20);
    let compaction = CompactionSettings { batch: 7, pause };
    let mut threads =
        TestThreads::start(TestSettings { compaction, ..TestSettings::default() }, |_| {});
    threads.gate.open();
    threads.put_records(50);
    assert_eq!(threads.records(), 50);
    let began = Instant::now();
    threads.compact_physically().blocking_recv().unwrap();
    // Eight steps have seven pauses between them.
    assert!(began.elapsed() >= 7 * pause, "{:?}", began.elapsed());
    assert_eq!(threads.records(), 1);
}

#[test]
fn compaction_starts_later_if_the_background_queue_is_full() {
    let mut threads = TestThreads::start(TestSettings::default(), |_| {});
    threads.gate.open();
    threads.put_records(50);
    let (go_on, may_go_on) = mpsc::channel::<()>();
    assert!(threads.background.submit(move || may_go_on.recv().unwrap()));
    while threads.background.submit(|| {}) {}
    threads.compact(false);
    threads.wait_for_index(51);
    assert_eq!(threads.records(), 50);
    go_on.send(()).unwrap();
    assert_eq!(threads.records_after(50), 50 - 7);
}

#[test]
fn compaction_waits_while_the_disk_is_behind() {
    let mut threads = TestThreads::start(TestSettings::default(), |_| {});
    threads.put_records(10_000);
    threads.compact(false);
    threads.put_records(1);
    threads.wait_for_index(10_002);
    let (done, is_done) = mpsc::channel();
    assert!(threads.background.submit(move || done.send(()).unwrap()));
    is_done.recv_timeout(TIMEOUT).unwrap();
    threads.gate.open();
    assert_eq!(threads.records_after(10_001), 10_001 - 7);
    let first = threads.gate.layer(1);
    assert_eq!((first.records_put, first.records_deleted), (10_001, 0));
}

#[test]
fn changes_are_frozen_on_time_while_entries_keep_coming() {
    let settings = TestSettings { commit_interval: Duration::ZERO, ..TestSettings::default() };
    let threads = TestThreads::start(settings, |threads| {
        for _ in 0..100 {
            threads.put_records(1);
        }
    });
    assert_eq!(threads.gate.layer(1).records_put, 1, "only the first entry");
    threads.wait_for_index(100);
    threads.gate.open();
    assert_eq!(threads.records(), 100);
}

#[test]
fn changes_are_frozen_early_at_the_batch_limit() {
    let mut threads =
        TestThreads::start(TestSettings { commit_changes: 20, ..TestSettings::default() }, |_| {});
    threads.put_records(99);
    threads.wait_for_index(99);
    let first = threads.gate.layer(1);
    assert_eq!(first.records_put, 20);
    threads.gate.let_one_pass();
    assert!(matches!(threads.raft.recv_timeout(TIMEOUT), Ok(Input::Stored(20, _))));
    assert_eq!(stored_index(&threads), 20, "the index is stored with the changes");
    threads.gate.open();
    assert_eq!(threads.records(), 99);
}

/// The consistent index in the file.
fn stored_index(threads: &TestThreads) -> u64 {
    let stored = threads.base.read().unwrap().get(META, CONSISTENT_INDEX).unwrap().unwrap();
    u64::from_be_bytes(stored[..].try_into().unwrap())
}

#[test]
fn entries_in_the_file_are_not_applied_again() {
    // The database has five entries that the log delivers again.
    let settings = TestSettings { consistent_index: 5, ..TestSettings::default() };
    let mut threads = TestThreads::start(settings, |_| {});
    threads.gate.open();
    threads.put_records(5);
    threads.wait_for_index(5);
    assert_eq!((threads.records(), stored_index(&threads)), (0, 5));
    threads.put_records(3);
    threads.wait_for_index(8);
    assert_eq!((threads.records(), stored_index(&threads)), (3, 8));
}

#[test]
fn read_only_entries_without_a_waiter_are_skipped() {
    let mut threads = TestThreads::start(TestSettings::default(), |_| {});
    threads.gate.open();
    let range = |threads: &mut TestThreads| {
        let range = RangeRequest { key: b"k".to_vec(), ..RangeRequest::default() };
        threads.entry(InternalRaftRequest { range: Some(range), ..Default::default() })
    };
    let entries = vec![range(&mut threads), threads.put("k", 1), range(&mut threads)];
    let waiting = threads.waiters.register(3);
    threads.commit(entries);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    assert!(runtime.block_on(waiting.answer()).is_some());
    assert_eq!(threads.records(), 1);
}

#[test]
fn actions_after_a_commit_wait_for_the_disk() {
    let mut threads = TestThreads::start(TestSettings::default(), |_| {});
    threads.put_records(1);
    let (done, mut flushed) = oneshot::channel();
    threads.work.send(Work::Flush(done)).unwrap();
    threads.gate.layer(1);
    assert!(flushed.try_recv().is_err() && threads.raft.try_recv().is_err());
    threads.gate.open();
    flushed.blocking_recv().unwrap();
    assert!(matches!(threads.raft.recv_timeout(TIMEOUT), Ok(Input::Stored(1, _))));
}

#[test]
fn defragmentation_raises_the_pending_limit_until_it_ends() {
    let mut threads = TestThreads::start(TestSettings::default(), |_| {});
    threads.put_records(1);
    let (done, defragmented) = oneshot::channel();
    threads.work.send(Work::Defragment(done)).unwrap();
    threads.gate.layer(1);
    let until = |wanted: bool| {
        let deadline = Instant::now() + TIMEOUT;
        while threads.defragmenting.load(Ordering::Acquire) != wanted {
            assert!(Instant::now() < deadline, "defragmenting is never {wanted}");
            std::thread::yield_now();
        }
    };
    until(true);
    threads.gate.open();
    defragmented.blocking_recv().unwrap().unwrap();
    until(false);
}

/// Large values, and a disk that writes one layer at a time when the test lets it.
#[test]
fn memory_is_bounded_with_large_values_and_a_slow_disk() {
    const VALUE_BYTES: usize = 1 << 20;
    const VALUES: u64 = 288;
    let held = |threads: &TestThreads| threads.backend.pending_bytes();
    let most = PENDING_LIMITS.during_commits;
    let mut threads = TestThreads::start(TestSettings::default(), |_| {});
    let entries =
        (0..VALUES).map(|at| threads.put(&format!("k{}", at % 50), VALUE_BYTES)).collect();
    threads.commit(entries);
    let (mut layers, mut written) = (0, 0);
    while written < VALUES {
        layers += 1;
        let at_the_disk = threads.gate.layer(layers);
        assert!(at_the_disk.bytes < most + 2 * VALUE_BYTES, "{at_the_disk:?}");
        written += at_the_disk.records_put as u64;
        // During the write, applying continues up to the limit or to the last entry.
        let deadline = Instant::now() + TIMEOUT;
        while held(&threads) < most && threads.applied.index() < VALUES {
            assert!(Instant::now() < deadline, "{} held, {written} written", held(&threads));
            std::thread::sleep(Duration::from_millis(1));
        }
        // Time in which applying would pass the limit if nothing held it back.
        std::thread::sleep(Duration::from_millis(20));
        assert!(held(&threads) < most + 2 * VALUE_BYTES, "{} bytes wait", held(&threads));
        if threads.applied.index() == VALUES && written + pending(&threads) == VALUES {
            break;
        }
        threads.gate.let_one_pass();
        // The raft log in memory may drop what the file has.
        let stored = threads.raft.recv_timeout(TIMEOUT).unwrap();
        assert!(matches!(stored, Input::Stored(index, _) if index == written));
    }
    assert!(layers > 6, "{layers} layers for 288 MiB");
    threads.gate.open();
    assert_eq!(threads.records() as u64, VALUES);
}

/// Number of values that are pending.
fn pending(threads: &TestThreads) -> u64 {
    (threads.backend.pending_bytes() >> 20) as u64
}
