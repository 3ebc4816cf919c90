//! Tests a state by restoring it in a private directory, without using the network, and reports the
//! result with times. It is selected and written as in a restore.
//!
//! | step | level | what is verified |
//! |---|---|---|
//! | open | L0 | every object that the restore needs exists and has the right size |
//! | rebuild | L1, L2 | frames have the right digests, decrypt and decompress; data is correct |
//! | check | L3 | bolt structure, etcd's schema, WAL and .snap; no revision is missing |
//! | log | L4 | the revision log gave every revision after the snapshot that it should |
//! | hash | L5 | HashKV of the restored database equals the source's |
//! | boot | L6 | a server starts on it and answers a linearizable read |
//! | compare | L5 | the server's HashKV, key count, and a sample of records read through its API |
//! | serve | L6 | a write is accepted, under the source's quota if that is known |
//! | decode | L7 | Kubernetes data: every object decodes, and every encrypted value opens |
//! | API server | L7 | if one is given and can be isolated, it lists the pods and reads a Secret |
//!
//! Frames without live records are not read; `vault check` reads them.
//!
//! A drill needs neither the source cluster nor its machines, and writes only the report into the
//! vault. A failed level is part of the report; an error means that the drill could not run. The
//! server runs without authentication, so it listens only on unix sockets in the sandbox, which no
//! other user can reach. While the drill runs, the sandbox contains the data unencrypted.

mod age;
mod api_server;
mod audit;
mod booted;
mod census;
mod history;
mod kubernetes;
mod observed;
mod offline;
mod page;
mod report;
mod served;
mod unrecorded;

use holdfast_policies::outcome::{Caveat, Kind, Noted};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use holdfast_core::disk::free_bytes;
use holdfast_core::versions::too_old_warning;
use holdfast_policies::duration;
use holdfast_vault::agents;
use holdfast_vault::chain::Chain;
use holdfast_vault::format::{ObjectId, ReportId};
use holdfast_vault::snapshot::ReadOptions;
use holdfast_vault::vault::Vault;

pub use age::DataAge;
pub use api_server::{Served, run_probe_if_requested};
pub use audit::{
    Audit, Day, DayResult, DrillLog, DrillResult, PastDrill, Period, PeriodError, Stretch, utc_date,
};
pub use census::Objects;
pub use history::{History, SnapshotTime, stored_reports};
pub use kubernetes::KubernetesOptions;
pub use observed::Reports;
pub use page::{page, page_of_error, page_of_period, recovery_plot};
pub use report::{DrillReport, DrillStep, Failure, Level, NO_CHECKSUM, Recorded};

use crate::node::control_plane::coverage::Coverage;
use crate::node::server::{ServerError, ServerProgram, ServerVersion, version_of};
use crate::read::select::Selected;
use crate::read::state::StateReader;
use crate::support::sandbox::Sandbox;

/// The member's name in the sandbox.
const NAME: &str = "drill";

/// Options of a drill.
#[derive(Debug, Clone)]
pub struct DrillRequest {
    /// What to restore.
    pub selected: Noted<Selected>,
    /// The etcd to start.
    pub server: ServerProgram,
    /// The parent directory of the sandbox, which holds the whole database unencrypted.
    pub parent: PathBuf,
    /// Number of records to compare one by one.
    pub sample: usize,
    /// Random seed of the sample.
    pub sample_seed: u64,
    /// Time limit for the server's first linearizable read.
    pub boot_deadline: Duration,
    /// Options for reading the vault.
    pub read: ReadOptions,
    /// Whether to write the report and the verified level into the vault.
    pub record: bool,
    /// Whether the vault has a newer state. Then a failed drill of that one still counts.
    pub is_of_older_state: bool,
    /// The age from which the data is overdue; `None`: as the agent's schedule says.
    pub max_age: Option<Duration>,
    /// What it uses for Kubernetes data.
    pub kubernetes: KubernetesOptions,
}

impl DrillRequest {
    /// A drill of a snapshot with the defaults: 500 records compared, a time limit of five minutes,
    /// report recorded.
    pub fn new(snapshot: u64, server: impl Into<ServerProgram>, parent: &Path) -> DrillRequest {
        DrillRequest {
            selected: Noted::new(Selected { number: snapshot, ..Selected::default() }),
            server: server.into(),
            parent: parent.to_owned(),
            sample: 500,
            sample_seed: snapshot,
            boot_deadline: Duration::from_secs(300),
            read: ReadOptions::default(),
            record: true,
            is_of_older_state: false,
            max_age: None,
            kubernetes: KubernetesOptions::default(),
        }
    }
}

/// A drill that could not run. This says nothing about the snapshot.
#[derive(Debug, thiserror::Error)]
pub enum DrillError {
    /// The server binary cannot be used.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// The kube-apiserver binary cannot be used.
    #[error(
        "cannot use {program} as a kube-apiserver: {reason}; correct --api-server, or \
         drill.apiServerBinary in the agent's configuration"
    )]
    ApiServer {
        /// The binary.
        program: PathBuf,
        /// Why.
        reason: String,
    },
    /// The API server's encryption configuration cannot be used.
    #[error(transparent)]
    Keys(#[from] crate::objects::keys::KeyFileError),
    /// The sandbox cannot be created.
    #[error("cannot create the drill's sandbox in {parent}: {source}")]
    Sandbox {
        /// Where.
        parent: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// There is not enough disk space for the sandbox.
    #[error(
        "not enough disk space for the drill: {parent} has {free} free, about {need} are needed; \
         choose another directory"
    )]
    Space {
        /// Where.
        parent: PathBuf,
        /// Free space.
        free: String,
        /// Needed space.
        need: String,
    },
    /// There is no such snapshot.
    #[error("there is no snapshot {0}; `holdfast snapshots` lists the existing ones")]
    NoSnapshot(u64),
    /// The server's version is not supported.
    #[error(transparent)]
    Version(#[from] holdfast_core::versions::VersionError),
    /// The system returns no random bytes.
    #[error("cannot read random bytes from the system: {0}")]
    Entropy(String),
}

/// Restores a snapshot into a sandbox, starts a server on it, compares the data, and reports.
/// The caveats are those of the selection, and what a drill that has passed falls short of.
///
/// # Errors
/// See [`DrillError`]. A snapshot that fails is not an error: see [`DrillReport::failure`].
#[holdfast_vault::boxed]
pub async fn drill(
    vault: &mut Vault,
    request: &DrillRequest,
) -> Result<Noted<DrillReport>, DrillError> {
    if vault.chain().catalogue().get(request.selected.peek().number).is_none() {
        return Err(DrillError::NoSnapshot(request.selected.peek().number));
    }
    let version = version_of(&request.server).await?;
    version.version.check_target()?;
    let given = request.kubernetes.read().await?;
    let sandbox = Sandbox::create(&request.parent)
        .map_err(|source| DrillError::Sandbox { parent: request.parent.clone(), source })?;
    let id = ReportId::random(&mut **vault.access().entropy());
    let started_ms = vault.access().clock().now_ms();
    let age = data_age(vault, request, started_ms).await;
    let mut run = DrillRun {
        request,
        version: &version,
        given: &given,
        sandbox: &sandbox,
        began: Instant::now(),
        report: empty_report(id, request, started_ms, &version),
        age,
        caveats: request.selected.caveats().to_vec(),
    };
    run.report.file = vault.store().is_temporary().then(|| vault.store().address().to_owned());
    if let Err(failure) = run.test_levels(vault).await? {
        tracing::error!(snapshot = request.selected.peek().number, %failure, "the drill failed");
        run.report.failure = Some(failure);
    }
    let DrillRun { mut report, mut caveats, .. } = run;
    for (path, error) in sandbox.remove() {
        let text = format!(
            "cannot remove a sandbox, which may hold the database unencrypted: {error}. Delete {}",
            path.display()
        );
        caveats.push(Caveat::new(Kind::SandboxLeft, text));
    }
    if report.file.is_none() {
        report.opened_by = vault.access().opened_by();
    }
    report.finished_ms = vault.access().clock().now_ms();
    if request.record {
        let mut message = report.with_checks(request, vault.chain());
        message.report_id = ObjectId::from(id).to_bytes();
        message.steps.extend(age.into_iter().flat_map(DataAge::entries));
        let recording = async {
            let earlier = Reports::default().update(vault.chain()).await;
            let earlier = earlier.map_err(|error| error.to_string())?;
            message.standing = earlier.standing(vault.chain(), report.finished_ms);
            message.standing_through = vault.head().number;
            message.is_first = vault.chain().reports().is_empty();
            // The report is worth more than what it takes over.
            let records = agents::read(vault.access()).await.unwrap_or_default();
            message.unrecorded = unrecorded::unrecorded(&records, &earlier);
            vault.chain().check_head().await.map_err(|error| error.to_string())?;
            vault.report(&message).await.map_err(|error| error.to_string())
        };
        report.recorded = match recording.await {
            Ok(number) => Recorded::InCommit(number),
            Err(error) => Recorded::Failed(error),
        };
    }
    Ok(Noted::new(report).with(caveats))
}

/// The age of the selected state. A snapshot file does not record when it was taken.
async fn data_age(vault: &Vault, request: &DrillRequest, now_ms: i64) -> Option<DataAge> {
    if vault.store().is_temporary() {
        return None;
    }
    let newest_ms = vault.chain().catalogue().latest()?.moment_ms();
    let limit_ms = match request.max_age {
        Some(max_age) => Some(duration::millis(max_age)),
        None => age::limit_ms(vault).await,
    };
    // An older state is old by choice. It counts as overdue only if the newest snapshot is.
    let limit_ms = limit_ms.filter(|limit_ms| {
        !request.is_of_older_state || now_ms.saturating_sub(newest_ms) > *limit_ms
    });
    DataAge::of_state(vault, request.selected.peek(), limit_ms, now_ms)
}

struct DrillRun<'a> {
    request: &'a DrillRequest,
    version: &'a ServerVersion,
    given: &'a kubernetes::Given,
    sandbox: &'a Sandbox,
    began: Instant,
    report: DrillReport,
    age: Option<DataAge>,
    caveats: Vec<Caveat>,
}

type LevelResult<T = ()> = Result<T, Failure>;

impl DrillRun<'_> {
    /// Tests all levels in order. The inner error is the level that failed.
    async fn test_levels(&mut self, vault: &mut Vault) -> Result<LevelResult, DrillError> {
        let reader = match self.open(vault).await {
            Ok(reader) => reader,
            Err(failure) => return Ok(Err(failure)),
        };
        let facts = reader.reader.facts();
        crate::member::plan::check_data_version(&facts, self.version.version)?;
        let too_old = too_old_warning(&facts.server_version);
        self.caveats.extend(too_old.map(|text| Caveat::new(Kind::CheckFailed, text)));
        self.check_space(&reader)?;
        Ok(self.verify(vault.chain(), &reader).await)
    }

    async fn verify(&mut self, chain: &Chain, reader: &StateReader) -> LevelResult {
        let built = self.rebuild(reader).await?;
        let rebuilt_ms = self.elapsed_ms();

        self.check(reader, &built).await?;

        // Its failure is that of L7, so the levels below are tested first.
        let decoded = self.decode(chain, &built.database).await;
        let lacking = decoded
            .as_ref()
            .ok()
            .map(|it| it.iter().flat_map(|it| it.census.lacking_keys()).collect());
        let facts = reader.reader.facts();
        if self.report.file.is_none() {
            self.report.control_plane =
                Coverage::find(chain, &facts, lacking, self.report.started_ms).await;
        } else if facts.kubernetes {
            self.note("a recovery also needs the node's CAs and keys");
        }
        self.log(reader)?;
        let offline = self.hash(&built).await?;
        let boot_began = Instant::now();
        let server = self.boot(reader).await?;
        let boot_ms = millis(boot_began.elapsed());
        self.report.recovery_ms = Some(rebuilt_ms.saturating_add(boot_ms));
        let result = self.compare(&built, &server, offline).await;
        let log = server.log_tail();
        if result.is_err() && !log.is_empty() {
            self.note(&format!("the end of the server's log: {log}"));
        }
        let result = match result.and(decoded) {
            Ok(Some(decoded)) => self.prove_objects(chain, &decoded).await,
            other => other.map(drop),
        };
        self.began = Instant::now();
        let graceful = server.stop(Duration::from_secs(20)).await;
        self.step(
            "stop",
            if graceful { "stopped by SIGTERM" } else { "did not stop in time and was killed" },
        );
        result
    }

    fn check_space(&self, reader: &StateReader) -> Result<(), DrillError> {
        let need = crate::member::plan::need_bytes(&reader.size());
        match free_bytes(&self.request.parent) {
            Some(free) if free < need => Err(DrillError::Space {
                parent: self.request.parent.clone(),
                free: crate::support::text::bytes(free),
                need: crate::support::text::bytes(need),
            }),
            _ => Ok(()),
        }
    }

    fn reached(&mut self, level: Level) {
        assert!(self.report.level <= Some(level), "levels only rise");
        self.report.level = Some(level);
    }

    fn elapsed_ms(&self) -> u64 {
        self.report.steps.iter().map(|step| step.milliseconds).sum()
    }

    fn note(&mut self, text: &str) {
        self.report.notes.push(text.to_owned());
    }

    /// Records a step that began at the end of the previous one.
    fn step(&mut self, name: &str, detail: &str) {
        let now = Instant::now();
        let milliseconds = millis(now.duration_since(std::mem::replace(&mut self.began, now)));
        let (name, detail) = (name.to_owned(), detail.to_owned());
        self.report.steps.push(DrillStep { name, milliseconds, detail });
    }
}

fn empty_report(
    id: ReportId,
    request: &DrillRequest,
    started_ms: i64,
    version: &ServerVersion,
) -> DrillReport {
    let host = rustix::system::uname();
    DrillReport {
        id: id.to_string(),
        snapshot: request.selected.peek().number,
        file: None,
        revision: 0,
        started_ms,
        finished_ms: started_ms,
        level: None,
        failure: None,
        steps: Vec::new(),
        recovery_ms: None,
        server: format!("etcd {}", version.text),
        records: 0,
        size_bytes: 0,
        sampled: 0,
        host: host.nodename().to_string_lossy().into_owned(),
        opened_by: Vec::new(),
        control_plane: None,
        kubernetes: None,
        notes: Vec::new(),
        lacks_checksum: false,
        recorded: Recorded::No,
    }
}

fn fail(level: Level, reason: impl std::fmt::Display) -> Failure {
    Failure { level, reason: reason.to_string() }
}

fn millis(span: Duration) -> u64 {
    duration::millis(span).unsigned_abs()
}
