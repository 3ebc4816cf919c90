//! Plans a restore: decides every step and its reason before anything is changed.
//!
//! [`RestorePlan::make`] is a pure function of the snapshot's facts, the operator's options and the
//! state of this host. The plan can be printed. [`super::restore`] carries out the plan and nothing
//! else.

mod joining;
mod print;

use std::path::PathBuf;

use holdfast_core::disk::free_bytes;
use holdfast_core::ids;
use holdfast_core::membership::{Founding, InitialClusterError};
use holdfast_core::meta::Restored;
use holdfast_core::versions::{EtcdVersion, V3_4, VersionError};
use holdfast_policies::outcome::Noted;
use holdfast_vault::format::hex;
use holdfast_vault::proto::Facts;
use serde::Serialize;

use crate::database::inspect::stored_revision;
use crate::database::leases::ENDED_TTL_SECONDS;
use crate::member::swap::Place;
use crate::node::EtcdManifest;
use crate::node::start::{ClientTls, PLACEHOLDER, Start, TlsFiles, default_client_urls, is_https};
use crate::read::select::Selected;
use crate::read::state::StateSize;
use crate::support::text;

pub use crate::database::bump::{BumpChoice, BumpDecision, BumpError, InvalidBump, Served};
pub use crate::node::quota::Quota;
pub use crate::support::shell::{shell_line, shell_word};
pub use joining::Joining;
pub(crate) use joining::joining_flags;
pub(crate) use print::KEPT;

const DISK_MAY_FILL: &str = "the disk may be too small; if it gets full, the restore stops and the \
    existing member stays unchanged";

/// Space for the log: one preallocated WAL segment, and as much again for the first minutes.
const LOG_BYTES: u64 = 2 * 64_000_000;

/// The operator's options.
#[derive(Debug, Clone, Default)]
pub struct RestoreRequest {
    /// The data directory to create.
    pub data_dir: PathBuf,
    /// The member's name.
    pub name: String,
    /// URLs at which other members will reach it.
    pub peer_urls: Vec<String>,
    /// URLs at which clients will reach it, for the printed command only. If empty, port 2379 at
    /// the peer URL's host.
    pub client_urls: Vec<String>,
    /// Its certificates, for the printed command only.
    pub tls: TlsFiles,
    /// The manifest of this machine's etcd pod.
    pub manifest: Option<EtcdManifest>,
    /// The cluster token; `None` for a random one, so that old members cannot rejoin.
    pub token: Option<String>,
    /// The etcd version that will use the data directory; `None` for the source's version.
    pub target: Option<EtcdVersion>,
    /// How far to raise the revision.
    pub bump: BumpChoice,
    /// Whether to compare HashKV of the restored database with the source's. The raised revision is
    /// not part of the comparison.
    pub prove_hash: bool,
    /// What the new cluster remembers of its restore.
    pub restored: Option<Restored>,
    /// The flags with which `vault export` gives the same state.
    pub export_flags: Vec<String>,
}

/// The state of this host, and a random token.
#[derive(Debug, Clone)]
pub struct Host {
    /// The data directory and what exists there now.
    pub place: Place,
    /// Free space there in bytes; `None` if unknown.
    pub free_bytes: Option<u64>,
    /// The revision of the member that is there now; 0: none, or unknown.
    pub revision: i64,
    /// This machine's clock, milliseconds since 1970.
    pub now_ms: i64,
    /// A new random token.
    pub random_token: String,
}

/// The parts of a snapshot that a plan needs.
#[derive(Debug, Clone)]
pub struct PlannedSnapshot<'a> {
    /// The vault's address, without credentials.
    pub vault: &'a str,
    /// The selected snapshot, and why it was selected.
    pub selected: &'a Selected,
    /// Facts about the source.
    pub facts: &'a Facts,
    /// What is known of the served revisions.
    pub served: Served,
    /// The size of the selected state.
    pub size: StateSize,
}

/// All decisions for a restore.
#[derive(Debug, Clone, Serialize)]
pub struct RestorePlan {
    /// The vault's address.
    pub vault: String,
    /// The snapshot's number.
    pub snapshot: u64,
    /// Why this snapshot was selected.
    pub reason: String,
    /// When it was taken, milliseconds since 1970.
    pub taken_ms: i64,
    /// The revision that is restored, before it is raised.
    pub revision: i64,
    /// Records above this revision are dropped.
    pub trim_to: Option<i64>,
    /// Records in the snapshot.
    pub records: u64,
    /// The source's version, if known.
    pub source_version: String,
    /// The etcd version that the files are written for.
    #[serde(serialize_with = "as_text")]
    pub target: EtcdVersion,
    /// Whether and how far the revision is raised.
    pub bump: BumpDecision,
    /// The new member.
    pub member: PlannedMember,
    /// Its data directory.
    pub place: Place,
    /// The new name of an existing directory.
    pub moved_aside: Option<PathBuf>,
    /// Whether HashKV is compared with the source's.
    pub prove_hash: bool,
    /// Time to live of created leases in seconds.
    pub made_up_ttl_seconds: i64,
    /// What the new cluster remembers of its restore.
    #[serde(skip)]
    pub restored: Option<Restored>,
    /// About how large the database will be, in bytes.
    pub database_bytes: u64,
    /// The quota that it must fit into.
    pub quota: Quota,
    /// Upper estimate of the disk space that is needed, in bytes.
    pub need_bytes: u64,
    /// Free disk space in bytes.
    pub free_bytes: Option<u64>,
    /// What is copied unchanged.
    pub carried: Vec<String>,
    /// What gets a new value.
    pub rewritten: Vec<String>,
    /// What is left out.
    pub dropped: Vec<String>,
    /// What the operator should know.
    pub notes: Vec<String>,
    /// The command that starts etcd on it.
    pub command: Vec<String>,
    /// How kubelet starts it, if it does.
    pub kubelet: Option<String>,
    /// How other members join.
    pub joining: Joining,
}

/// The new member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PlannedMember {
    /// Its name.
    pub name: String,
    /// Its id, in hex.
    pub id: String,
    /// URLs at which other members reach it.
    pub peer_urls: Vec<String>,
    /// URLs at which clients reach it.
    pub client_urls: Vec<String>,
    /// The new cluster's id, in hex.
    pub cluster_id: String,
    /// The cluster token.
    pub token: String,
}

/// A restore that cannot be planned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The name, URLs or token are invalid.
    #[error(transparent)]
    Member(#[from] InitialClusterError),
    /// The peer URL is missing.
    #[error("a member needs a peer URL: give --peer-url https://HOST:2380")]
    NoPeerUrl,
    /// The name is missing.
    #[error("a member needs a name: give --name")]
    NoName,
    /// The token is empty.
    #[error("the cluster token is empty; a restored cluster needs a new, unique one")]
    NoToken,
    /// The target version is not supported.
    #[error(transparent)]
    Version(#[from] VersionError),
    /// The target version is unknown.
    #[error(
        "the snapshot's etcd version ({found:?}) is unknown or not supported: give the etcd that \
         will be started, with --server PATH or --target VERSION"
    )]
    NoTarget {
        /// The version in the snapshot.
        found: String,
    },
    /// The bump does not give a valid higher revision.
    #[error(transparent)]
    Bump(#[from] BumpError),
    /// There is not enough disk space.
    #[error(
        "not enough disk space: {data_dir} has {free} free, the restore needs about {need}; free some \
         space or restore to another disk"
    )]
    Space {
        /// The data directory.
        data_dir: PathBuf,
        /// Free space.
        free: String,
        /// Needed space.
        need: String,
    },
    /// The random number generator of the system failed.
    #[error("cannot read random bytes for the cluster token from the system: {0}")]
    Entropy(String),
}

impl Host {
    /// Reads the free disk space and the revision at `place`, and creates a random token.
    ///
    /// # Errors
    /// The system returns no random bytes.
    pub fn inspect(place: Place, now_ms: i64) -> Result<Host, PlanError> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).map_err(|error| PlanError::Entropy(error.to_string()))?;
        let directory =
            if place.data_dir.exists() { Some(&*place.data_dir) } else { place.data_dir.parent() };
        let free_bytes = directory.and_then(free_bytes);
        let (revision, random_token) =
            (stored_revision(&place.data_dir), format!("holdfast-{}", hex(&random)));
        Ok(Host { place, free_bytes, revision, now_ms, random_token })
    }
}

impl RestorePlan {
    /// Makes the plan.
    ///
    /// # Errors
    /// See [`PlanError`]. Disk space is an error only if it is certainly too small.
    pub fn make(
        snapshot: &PlannedSnapshot<'_>,
        request: &RestoreRequest,
        host: &Host,
    ) -> Result<Noted<RestorePlan>, PlanError> {
        let plan = RestorePlan::for_node(snapshot, request, host)?;
        Ok(Noted::new(plan).with(print::startup_problems(&host.place, request)))
    }

    /// The plan for a recovery, in which the node's own settings name the directories.
    pub(crate) fn for_node(
        snapshot: &PlannedSnapshot<'_>,
        request: &RestoreRequest,
        host: &Host,
    ) -> Result<RestorePlan, PlanError> {
        let PlannedSnapshot { vault, selected, facts, served, size } = snapshot;
        let target = target(request, facts)?;
        check_data_version(facts, target)?;
        let founding = founding(request, host)?;
        let revision = selected.revision(facts.revision);
        let served = served.including(host.revision);
        let bump = BumpDecision::decide(request.bump, revision, &served, host.now_ms)?;
        let (need_bytes, quota) = (need_bytes(size), Quota::of(request.manifest.as_ref(), facts));
        let place = host.place.clone();
        // The least space that is certainly needed. The plan shows `need_bytes`, an upper estimate.
        let least_bytes = size.database_bytes / 2;
        if let Some(free) = host.free_bytes.filter(|free| *free < least_bytes) {
            let (free, need) = (text::bytes(free), text::bytes(need_bytes));
            return Err(PlanError::Space { data_dir: place.data_dir, free, need });
        }
        let member = PlannedMember::of(request, &founding, facts);
        let command = start_command("etcd", &member, &place, &as_closed(&request.tls, facts));
        let command = quota.add_to(&command, size.database_bytes);
        let mut notes = selected.notes.clone();
        notes.extend(request.tls.missing(&member.peer_urls, &member.client_urls));
        notes.extend(print::notes(facts, request));
        if host.free_bytes.is_some_and(|free| free < need_bytes) {
            notes.push(DISK_MAY_FILL.to_owned());
        }
        // The size is an estimate. The result has the caveat if the quota is too small.
        notes.extend(quota.caveat(size.database_bytes).map(|caveat| caveat.text().to_owned()));
        let kubelet = joining::kubelet(request, &member, &place);
        let joining = Joining::make(&member, &facts.members, &request.tls);
        let moved_aside = place.occupied.then(|| place.aside(host.now_ms));
        Ok(RestorePlan {
            vault: (*vault).to_owned(),
            snapshot: selected.number,
            reason: selected.reason.clone(),
            taken_ms: facts.taken_ms,
            revision,
            trim_to: selected.trim_to,
            records: facts.record_count,
            source_version: facts.server_version.clone(),
            target,
            member,
            place,
            moved_aside,
            prove_hash: request.prove_hash,
            made_up_ttl_seconds: ENDED_TTL_SECONDS,
            restored: request.restored.clone(),
            database_bytes: size.database_bytes,
            quota,
            need_bytes,
            free_bytes: host.free_bytes,
            carried: print::carried(facts, size),
            rewritten: print::rewritten(&bump),
            dropped: print::dropped(facts),
            bump,
            notes,
            command,
            kubelet,
            joining,
        })
    }

    /// The new single-member cluster.
    ///
    /// # Errors
    /// Never for a plan from [`RestorePlan::make`].
    pub fn founding(&self) -> Result<Founding, InitialClusterError> {
        Founding::single(&self.member.name, &self.member.peer_urls, &self.member.token)
    }
}

impl PlannedMember {
    fn of(request: &RestoreRequest, founding: &Founding, source: &Facts) -> PlannedMember {
        let tls = ClientTls::of_cluster(source.members.iter().flat_map(|old| &old.client_urls));
        PlannedMember {
            name: request.name.clone(),
            id: ids::hex(founding.local().id),
            peer_urls: founding.local().peer_urls.clone(),
            client_urls: match &request.client_urls[..] {
                [] => default_client_urls(&founding.local().peer_urls, tls),
                urls => urls.to_vec(),
            },
            cluster_id: ids::hex(founding.cluster_id()),
            token: founding.token().to_owned(),
        }
    }
}

/// A source with TLS and without passwords was closed only by its clients' certificates, so the
/// command asks for them too.
fn as_closed(tls: &TlsFiles, source: &Facts) -> TlsFiles {
    let had_tls = source.members.iter().any(|old| is_https(&old.client_urls));
    let mut tls = tls.clone();
    if let Some(client) = tls.client.as_mut().filter(|_| had_tls && !source.auth_enabled) {
        client.trusted_ca.get_or_insert_with(|| format!("{PLACEHOLDER}ca.crt").into());
    }
    tls
}

/// The command line that starts etcd as this member.
fn start_command(
    program: &str,
    member: &PlannedMember,
    place: &Place,
    tls: &TlsFiles,
) -> Vec<String> {
    let start = Start {
        name: &member.name,
        data_dir: &place.data_dir.to_string_lossy(),
        wal_dir: place.log_dir.as_deref(),
        peer_urls: &member.peer_urls,
        client_urls: &member.client_urls,
        initial_cluster: &joining::cluster_of(&member.name, &member.peer_urls),
        token: Some(&member.token),
        tls,
    };
    start.command(program)
}

fn target(request: &RestoreRequest, facts: &Facts) -> Result<EtcdVersion, PlanError> {
    if let Some(target) = request.target {
        return Ok(target.check_target()?);
    }
    let versions = [&facts.server_version, &facts.storage_version, &facts.cluster_version];
    let known =
        versions.iter().find_map(|text| text.parse::<EtcdVersion>().ok()?.check_target().ok());
    known.ok_or_else(|| PlanError::NoTarget { found: facts.server_version.clone() })
}

/// Refuses data of 3.5 or later for 3.4. During an upgrade, the data has the cluster's version.
pub(crate) fn check_data_version(facts: &Facts, target: EtcdVersion) -> Result<(), VersionError> {
    let parse = |text: &str| text.parse::<EtcdVersion>().ok();
    // A cluster has version 3.0 until all members have told theirs.
    let cluster = parse(&facts.cluster_version).filter(|version| version.minor > 0);
    match cluster.or_else(|| parse(&facts.server_version)).max(parse(&facts.storage_version)) {
        Some(data) if target == V3_4 && data > target => Err(VersionError::DataTooNew { data }),
        _ => Ok(()),
    }
}

fn founding(request: &RestoreRequest, host: &Host) -> Result<Founding, PlanError> {
    if request.peer_urls.is_empty() {
        return Err(PlanError::NoPeerUrl);
    }
    if request.name.is_empty() {
        return Err(PlanError::NoName);
    }
    let token = request.token.as_ref().unwrap_or(&host.random_token);
    if token.is_empty() {
        return Err(PlanError::NoToken);
    }
    Ok(Founding::single(&request.name, &request.peer_urls, token)?)
}

/// Upper estimate for the database and the write-ahead log.
pub(crate) fn need_bytes(size: &StateSize) -> u64 {
    size.database_bytes + size.database_bytes / 4 + LOG_BYTES
}

fn as_text<S: serde::Serializer>(value: &EtcdVersion, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

#[cfg(test)]
mod tests;
