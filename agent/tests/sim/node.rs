//! A machine with its clock, its state directory and its agent.

use super::etcd::Etcd;
use super::grpc::Wire;
use super::schedule::Outage;
use super::stores::Line;
use super::world::{ADDRESSES, Outside};
use super::{Trace, lock};
use crate::support::files;
use crate::support::kms::KMS;
use holdfast_agent::config::{Config, Timings};
use holdfast_agent::daemon::main_loop::{AgentPages, Signals};
use holdfast_agent::daemon::run::{Parts, Started};
use holdfast_agent::env::{Env, WallClock};
use holdfast_agent::report::state::{AgentState, Lock};
use holdfast_vault::clock::Clock;
use holdfast_vault::format::SeededEntropy;
use holdfast_vault::{Store, StoreOptions};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::Instant;
use tracing::Instrument;

/// The time of day at which a run begins.
pub(super) const START_MS: i64 = 1_800_000_000_000;

/// The files of a state directory.
pub(super) type Files = Vec<(PathBuf, Vec<u8>)>;

/// The simulated time, and by how much this clock is wrong.
pub(super) struct SimClock {
    began: Instant,
    pub(super) error_ms: AtomicI64,
}

impl SimClock {
    pub(super) fn new(trace: &Trace) -> Arc<SimClock> {
        Arc::new(SimClock { began: trace.began, error_ms: AtomicI64::new(0) })
    }
}

impl Clock for SimClock {
    fn now_ms(&self) -> i64 {
        START_MS + self.boot_ms() + self.error_ms.load(Ordering::Relaxed)
    }

    fn boot_ms(&self) -> i64 {
        self.began.elapsed().as_millis().try_into().unwrap()
    }
}

pub(super) struct Node {
    pub(super) number: usize,
    pub(super) clock: Arc<SimClock>,
    pub(super) process: Option<Process>,
    config: Config,
    etcd: Arc<Mutex<Etcd>>,
    /// Another cluster that its agent reaches.
    pub(super) neighbour: Option<Arc<Mutex<Etcd>>>,
    _folder: tempfile::TempDir,
}

pub(super) struct Process {
    pub(super) pages: AgentPages,
    pub(super) lines: Vec<Arc<Line>>,
    pub(super) started: Instant,
    pub(super) terminate: mpsc::Sender<()>,
    is_cut: Arc<AtomicBool>,
    threads: Arc<Mutex<Vec<JoinHandle<()>>>>,
    main: JoinHandle<()>,
}

impl Node {
    pub(super) fn new(number: usize, etcd: &Arc<Mutex<Etcd>>, outside: &Outside) -> Node {
        // In memory, where an fsync costs nothing.
        let folder = tempfile::tempdir_in("/dev/shm").unwrap();
        fs::write(folder.path().join("keys.yaml"), KMS).unwrap();
        fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o700)).unwrap();
        let text = format!(
            "etcd: {{endpoints: ['{}']}}\n\
             vault: {{url: '{}', replicas: {:?}, encryptionConfig: keys.yaml}}\n\
             schedule: {{rounds: '*/10 * * * *', jitter: 1min, longestRetry: 2min}}\n\
             retention: {{last: 3}}\ncare: {{onNoSpace: {}}}\ndrill: false\nstateDirectory: state\n{}",
            lock(etcd).client_url(number),
            ADDRESSES[0],
            &ADDRESSES[1..outside.stores.len()],
            outside.schedule.reclaims,
            if outside.schedule.has_hooks(number) {
                "hooks: {url: 'http://192.0.2.9/'}"
            } else {
                ""
            }
        );
        let config = Config::parse(text, &folder.path().join("agent.yaml")).unwrap();
        let name = format!("cp-{number}");
        let config =
            Config { host: name.clone(), machine: name, timings: Timings::USUAL, ..config };
        let (clock, etcd) = (SimClock::new(&outside.trace), etcd.clone());
        let node =
            Node { number, clock, process: None, config, etcd, neighbour: None, _folder: folder };
        node.replace_disk(&Files::new());
        node
    }

    pub(super) fn state_directory(&self) -> &std::path::Path {
        &self.config.state_directory
    }

    pub(super) fn disk(&self) -> Files {
        let regular = files(self.state_directory()).into_iter().filter(|path| path.is_file());
        regular.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }

    pub(super) fn replace_disk(&self, files: &Files) {
        let _ = fs::remove_dir_all(self.state_directory());
        fs::create_dir(self.state_directory()).unwrap();
        // The agent would derive its id from the real machine.
        let state = AgentState { agent_id: self.number as u64 + 1, ..AgentState::default() };
        state.save(self.state_directory()).unwrap();
        for (path, bytes) in files {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.main.is_finished())
    }

    /// Nothing that the process does from now on has an effect.
    pub(super) async fn kill(&mut self) {
        let Some(process) = self.process.take() else { return };
        process.is_cut.store(true, Ordering::Relaxed);
        process.lines.iter().for_each(|line| line.set(Some(Outage::Refuses)));
        let (disk, mut threads) = (self.disk(), std::mem::take(&mut *lock(&process.threads)));
        threads.push(process.main);
        threads.iter().for_each(JoinHandle::abort);
        for thread in threads {
            assert!(!thread.await.is_err_and(|error| error.is_panic()));
        }
        self.replace_disk(&disk);
    }

    pub(super) async fn start(&mut self, outside: &Outside) {
        let span = tracing::error_span!("agent", n = self.number);
        let (trace, etcd, is_cut) = (outside.trace.clone(), self.etcd.clone(), Arc::default());
        let line = |store| {
            Arc::new(Line::new(store, &trace, outside.schedule.delay_ms, next(&outside.seeds)))
        };
        let lines = Vec::from_iter(outside.stores.iter().map(line));
        let threads = Arc::<Mutex<Vec<_>>>::default();
        let (own_lines, own_threads, own_span) = (lines.clone(), threads.clone(), span.clone());
        let (seeds, kms) = (outside.seeds.clone(), outside.kms.clone());
        let env = Env {
            clock: WallClock(self.clock.clone()),
            entropy: Arc::new(move || Box::new(SeededEntropy::new(next(&seeds)))),
            stores: Arc::new(move |address, _, options| {
                let address = address.to_string();
                let line = &own_lines[ADDRESSES.iter().position(|it| *it == address).unwrap()];
                let options = StoreOptions { jitter_seed: Some(1), ..options };
                Ok(Store::with_backend(line.clone(), &address, options))
            }),
            kms: Arc::new(move |_| kms.clone()),
            threads: Arc::new(move |thread| {
                lock(&own_threads).push(spawn_local((thread.work)().instrument(own_span.clone())));
                Ok(())
            }),
        };
        let mut config = self.config.clone();
        let neighbour = self.neighbour.clone();
        config.etcd.network =
            Some(Arc::new(Wire { etcd, neighbour, trace, is_cut: Arc::clone(&is_cut) }));
        config
            .hooks
            .iter_mut()
            .for_each(|it| it.network = Some(Arc::new(outside.receiver.clone())));
        let parts = Parts { env: env.clone(), ..Parts::new(env.kms) };
        let held = Arc::new(Lock::take(self.state_directory()).unwrap());
        let started = Started::with(&config, &parts, &held).await.unwrap();
        let (pages, (terminate, signal)) = (started.pages(), mpsc::channel(1));
        let mut signals = Signals { terminate: signal, hangup: mpsc::channel(1).1 };
        let run = async move { drop(started.run(&mut signals, config.care).await) };
        let (main, started) = (spawn_local(Box::pin(run).instrument(span)), Instant::now());
        self.process = Some(Process { pages, lines, started, terminate, is_cut, threads, main });
    }
}

fn next(seeds: &AtomicU64) -> u64 {
    seeds.fetch_add(1, Ordering::Relaxed)
}
