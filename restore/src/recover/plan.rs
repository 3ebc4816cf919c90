//! The plan of a recovery: the way, every file that is written, and what the operator should know.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use holdfast_api::client::{Client, ClientConfig};
use holdfast_core::disk::free_bytes;
use holdfast_vault::Vault;
use holdfast_vault::proto::HighWater;
use serde::Serialize;

use super::api_server::ApiServer;
use super::checks::minor;
use super::decide::{Decision, Seen, Way};
use super::journal::destination;
use super::prepare::Prepared;
use super::services::Services;
use super::survey::Survey;
use super::{RecoverError, agreement, failed, file, settings, survivor};
use crate::grow::{MemberStart, NewMember};
use crate::member::plan::{Host, PlannedSnapshot, RestorePlan, RestoreRequest, need_bytes};
use crate::node::EtcdManifest;
use crate::node::control_plane::files::Files;
use crate::read::point;
use crate::read::select::Selected;
use crate::support::note::{Note, WARNING};
use crate::support::text;

/// What will be done, for people and programs.
#[derive(Debug, Clone, Serialize)]
pub struct Plan {
    /// The node's name.
    pub node: String,
    /// The peer URLs of its member.
    pub peer_urls: Vec<String>,
    /// Where its files come from.
    pub files_from: String,
    /// The vault's state.
    pub vault: String,
    /// Whether that is a snapshot file.
    pub is_of_file: bool,
    /// Its revision.
    pub revision: i64,
    /// What was seen of each member, this node's first.
    pub members: Vec<(String, String)>,
    /// The way.
    pub way: Way,
    /// Why, and what is lost.
    pub reason: String,
    /// Whether anything is to be done.
    pub is_needed: bool,
    /// The steps.
    pub steps: Vec<String>,
    /// The files and links that are written.
    pub files: Vec<PlannedFile>,
    /// What the operator should know.
    pub warnings: Vec<String>,
}

/// A file or a link that is written.
#[derive(Debug, Clone, Serialize)]
pub struct PlannedFile {
    /// Its path, with the links in its folders resolved.
    pub path: PathBuf,
    /// Whether one is there, which is kept for an undo.
    pub replaces: bool,
}

/// A plan with all that carrying it out needs.
pub struct Recovery {
    /// The plan.
    pub plan: Plan,
    /// What it was made from.
    pub survey: Survey,
    pub(super) decision: Decision,
    pub(super) restore: RestorePlan,
    pub(super) high_water: HighWater,
    /// False if etcd serves, and none of its files changes.
    pub(super) restarts_etcd: bool,
}

/// The paths that a node's files, links and `more` are written to.
pub(super) fn planned_files(
    node: &Prepared,
    more: Option<&String>,
) -> Result<Vec<PlannedFile>, RecoverError> {
    let paths = node.files.writes.0.keys().chain(node.links.iter().map(|it| &it.0)).chain(more);
    let planned = |path: &String| {
        let path = destination(&node.files.disk, path)?;
        Ok(PlannedFile { replaces: path.symlink_metadata().is_ok(), path })
    };
    paths.map(planned).collect()
}

impl Survey {
    /// The warning that the recovered node will have no agent, if that is so.
    pub fn no_backups(&self) -> Option<&str> {
        self.node.prepared.no_backups.as_deref()
    }

    /// Completes the files for the way that was chosen, and makes the plan.
    ///
    /// # Errors
    /// A key is missing, the disk is too small, or a setting cannot be changed.
    pub async fn plan(
        mut self,
        vault: &Vault,
        decision: Decision,
    ) -> Result<Recovery, RecoverError> {
        let way = decision.way;
        let stays = way == Way::Keep && matches!(self.situation.local, Seen::Serving(_));
        let member =
            decision.endpoints.first().cloned().or_else(|| stays.then(|| self.local_url()));
        if let Some(url) = member
            && let Some(alarm) = self.alarm(url).await
        {
            return Err(RecoverError::Unfit(alarm));
        }
        let is_checked = way == Way::Survivor && !self.request.keeps_survivor;
        if let Some(data) = self.situation.local.data().filter(|_| is_checked) {
            let is_same = data.cluster_id == self.contents.cluster_id;
            survivor::check(&self.dirs(), (data, is_same), &self.state, self.node.prepared.origin)
                .await?;
        }
        let is_needed = way != Way::Keep || self.node.unfinished.is_some() || !self.works().await;
        if is_needed {
            self.add_keys(vault, way).await?;
        }
        if is_needed && (way != Way::Keep || self.situation.is_placed) {
            self.set_members(&decision)?;
        }
        let is_of_file = self.request.is_of_file();
        let high_water = match is_of_file {
            true => file::high_water(&self.state.reader.facts(), Some(&self.situation)),
            false => point::high_water(vault.chain(), &self.selected).await,
        };
        let restore = self.restore_plan(vault, high_water, way)?;
        let node = &self.node.prepared;
        let binary = self.agent.as_ref().and_then(|agent| agent.binary.as_ref());
        let is_etcds = |path: &String| self.etcd.paths.contains(path) || path.contains("/etcd/");
        let restarts_etcd = !stays || node.files.writes.0.keys().any(is_etcds);
        let others =
            self.situation.others.iter().map(|it| (format!("{} at {}", it.name, it.url), &it.seen));
        let members = [("this node".to_owned(), &self.situation.local)].into_iter().chain(others);
        let mut plan = Plan {
            node: node.name.clone(),
            peer_urls: self.situation.own.peer_urls.clone(),
            files_from: files_from(node),
            vault: state_from(vault, &self.selected, restore.revision),
            is_of_file,
            revision: restore.revision,
            members: members.map(|(name, seen)| (name, seen.to_string())).collect(),
            way,
            reason: decision.reason.clone(),
            is_needed,
            steps: Vec::new(),
            files: Vec::new(),
            warnings: decision.warnings.clone(),
        };
        if is_needed {
            plan.files = planned_files(node, binary)?;
            plan.steps = self.steps(&decision, &restore, restarts_etcd);
            plan.warnings.extend(self.warnings(way, &restore));
        } else if let Some(agent) = &self.agent {
            plan.warnings.extend(agent.stoppage().await);
        } else {
            plan.warnings.extend(node.no_backups.clone());
        }
        plan.warnings.extend(agreement::lacking(&self.situation).filter(|_| !is_needed));
        if is_of_file {
            plan.warnings.extend(file::unused(&self.situation, way));
        }
        Ok(Recovery { plan, survey: self, decision, restore, high_water, restarts_etcd })
    }

    /// A cluster with an alarm answers reads, and refuses every write. A restart does not help.
    pub(super) async fn alarm(&self, url: String) -> Option<String> {
        let config = ClientConfig { endpoints: vec![url], ..self.login.clone() };
        let errors = Client::lazy(config).ok()?.members()[0].status().await.ok()?.errors;
        let alarm = errors.iter().find(|it| it.contains("alarm:"))?.trim();
        Some(format!(
            "etcd refuses writes ({alarm}). For NOSPACE, follow docs/runbooks/nospace.md; for \
             CORRUPT, remove that member, run `holdfast ctl alarm disarm`, and recover its node"
        ))
    }

    /// Whether the member serves, and the API server and kubelet with it.
    async fn works(&self) -> bool {
        let api = async {
            let Some(api) = ApiServer::of(&self.node.prepared).ok()? else { return Some(()) };
            api.lists_pods().await.and(api.reads_secrets().await).ok()?;
            api.hears_kubelet(&self.node.prepared.name, self.request.now_ms).await.then_some(())
        };
        let disk = &self.node.prepared.files.disk;
        // A pod outlives its manifest and its certificates, but only until its next start.
        let is_missing = |path: &String| path.starts_with("/etc/kubernetes/") && !disk.has(path);
        matches!(self.situation.local, Seen::Serving(_))
            && !self.node.prepared.files.writes.0.keys().any(is_missing)
            && api.await.is_some()
    }

    async fn add_keys(&mut self, vault: &Vault, way: Way) -> Result<(), RecoverError> {
        let node = &mut self.node.prepared;
        let is_member = |name: &str| {
            self.situation.others.iter().any(|it| it.name == name && it.seen.related().is_some())
        };
        let others = self.node.all.iter().filter(|it| way == Way::Join && is_member(&it.node));
        let others = Vec::from_iter(others.cloned());
        let missing = node.add_keys(vault.chain(), &self.contents, &others).await?.join(", ");
        if missing.is_empty() {
            return Ok(());
        }
        let file = node.layout().encryption_file();
        let file =
            file.unwrap_or_else(|| "an --encryption-provider-config of the API server".into());
        let text = format!(
            "the {}'s data has values that were encrypted with {missing}, and {} that key in a \
             form that `recover` can add; add it to {file}",
            node.origin,
            node.origin.nobody_has()
        );
        // With another way, the data may be newer than the vault's.
        if way == Way::Restore && !self.request.accepts_missing_keys {
            return Err(RecoverError::Unfit(format!("{text}, or give --accept-missing-keys")));
        }
        node.warnings.push(text);
        Ok(())
    }

    pub(super) fn new_member(&self) -> NewMember {
        let own = self.situation.own.clone();
        NewMember { name: own.name, peer_urls: own.peer_urls, client_urls: own.client_urls }
    }

    /// Even the first member gets the state `existing`: if it loses its data again, it then stops,
    /// and does not begin an empty cluster.
    fn set_members(&mut self, decision: &Decision) -> Result<(), RecoverError> {
        let own = self.new_member();
        let mut others = decision.members.clone();
        others.retain(|it| !super::decide::shares_url(&it.peer_urls, &own.peer_urls));
        let cluster = MemberStart::of(&own, 0, &others).initial_cluster;
        let Prepared { files, host, .. } = &mut self.node.prepared;
        settings::set(files, host, ("initial-cluster", &cluster))?;
        settings::set(files, host, ("initial-cluster-state", "existing"))
    }

    /// That of a restore from the vault. The other ways take the new member's identity from it.
    fn restore_plan(
        &self,
        vault: &Vault,
        high_water: HighWater,
        way: Way,
    ) -> Result<RestorePlan, RecoverError> {
        let (own, facts) = (self.new_member(), self.state.reader.facts());
        let mut host = Host::inspect(self.place.clone(), self.request.now_ms).map_err(failed)?;
        let need = need_bytes(&self.state.size());
        let beside = self.place.data_dir.parent().and_then(free_bytes);
        let short = match way {
            Way::Join => host.free_bytes.filter(|free| *free < need),
            Way::Survivor => host.free_bytes.min(beside).filter(|free| *free < need * 2),
            Way::Keep | Way::Restore => None,
        };
        if let Some(free) = short {
            let (dir, free) = (self.place.data_dir.display(), text::bytes(free));
            return Err(RecoverError::Unfit(format!("{free} are not enough free space for {dir}")));
        }
        host.free_bytes.take_if(|_| way != Way::Restore);
        let request = RestoreRequest {
            data_dir: self.place.data_dir.clone(),
            name: own.name,
            peer_urls: own.peer_urls,
            client_urls: own.client_urls,
            manifest: Some(EtcdManifest::in_place(
                self.etcd.paths[0].as_ref(),
                self.etcd.command.clone(),
            )),
            target: self.checks.etcd_version,
            prove_hash: true,
            ..RestoreRequest::default()
        };
        let (vault, selected, size) = (vault.store().address(), &self.selected, self.state.size());
        let snapshot = PlannedSnapshot { vault, selected, facts: &facts, high_water, size };
        RestorePlan::make(&snapshot, &request, &host).map_err(failed)
    }

    fn steps(
        &self,
        decision: &Decision,
        restore: &RestorePlan,
        restarts_etcd: bool,
    ) -> Vec<String> {
        let services = Services::of(&self.node.prepared.layout());
        let (dir, images) = (self.place.data_dir.display(), &self.checks.missing_images);
        let stopped = [(services.has_kubelet, "kubelet, the API server"), (restarts_etcd, "etcd")];
        let stopped = Vec::from_iter(stopped.iter().filter(|it| it.0).map(|it| it.1)).join(", ");
        let mut steps =
            Vec::from_iter((!images.is_empty()).then(|| format!("download {}", images.join(", "))));
        steps.extend((!stopped.is_empty()).then(|| format!("stop {stopped}")));
        steps.push("write the files below".to_owned());
        let aside = if self.dirs().db().exists() { "; the old data is moved aside" } else { "" };
        match decision.way {
            Way::Keep => {}
            Way::Restore => {
                steps.push(format!("restore revision {} into {dir}{aside}", restore.revision));
            }
            Way::Survivor => steps.push(format!("make a new cluster from a copy of {dir}{aside}")),
            Way::Join => {
                let remove = |it: &holdfast_api::etcdserverpb::Member| {
                    format!("remove member {} ({:x}, {})", it.name, it.id, it.peer_urls.join(", "))
                };
                steps.extend(decision.removed.iter().map(remove));
                let aside = if decision.keeps_data { "" } else { aside };
                steps.push(format!("join {} as a learner{aside}", decision.endpoints.join(", ")));
            }
        }
        steps.push(format!("start {}, and wait until etcd serves", services.units().join(" and ")));
        let has_api = self.node.prepared.layout().api_server().is_some();
        steps.extend(
            has_api.then(|| "wait until the API server lists pods and reads Secrets".to_owned()),
        );
        steps.extend(self.agent.as_ref().map(|_| "take a snapshot and start the agent".to_owned()));
        steps
    }

    fn warnings(&self, way: Way, restore: &RestorePlan) -> Vec<String> {
        let node = &self.node.prepared;
        let mut all = [&node.warnings[..], &self.checks.warnings].concat();
        let notes = restore.notes.iter().filter(|_| way != Way::Keep && way != Way::Join);
        let quota = restore.quota.note(restore.database_bytes).filter(|_| way != Way::Keep);
        all.extend(notes.chain(&quota).filter_map(Note::as_warning).map(str::to_owned));
        let (layout, was) =
            (node.layout(), self.kubeadm.as_ref().and_then(|it| minor(it.version())));
        if let Some((now, was)) = layout.api_server().and_then(|it| minor(&it.image)).zip(was)
            && now != was
        {
            all.push(format!(
                "the {}'s data is of Kubernetes 1.{was}, the manifests of 1.{now}",
                node.origin
            ));
        }
        if self.contents.is_kubernetes
            && layout.api_server().is_none()
            && way != Way::Keep
            && way != Way::Join
        {
            all.push("restart the API servers afterwards: they cache the old data".to_owned());
        }
        let mut seen = BTreeSet::new();
        all.retain(|it| seen.insert(it.clone()));
        all
    }
}

/// The state that was selected, for people.
pub(super) fn state_from(vault: &Vault, selected: &Selected, revision: i64) -> String {
    let address = vault.store().address();
    match vault.store().is_temporary() {
        true => format!("{address}, revision {revision}"),
        false => format!("{address}, snapshot {}: {}", selected.number, selected.reason),
    }
}

/// What a plan calls its source: `Vault`, or `Backup` for a file.
pub(super) fn source_title(is_of_file: bool) -> &'static str {
    if is_of_file { "Backup" } else { "Vault" }
}

pub(super) fn files_from(node: &Prepared) -> String {
    let stored = node
        .stored
        .as_ref()
        .map(|it| format!("those of {} in the vault, from {}", it.node, text::time(it.taken_ms)));
    match stored {
        Some(stored) if node.is_installed => format!("this machine's; what it lacks from {stored}"),
        Some(stored) => stored,
        None => "this machine's".to_owned(),
    }
}

/// Prints the files, a line for each folder.
pub(super) fn print_files(f: &mut fmt::Formatter<'_>, files: &[PlannedFile]) -> fmt::Result {
    let mut folders = BTreeMap::<_, Vec<_>>::new();
    for PlannedFile { path, replaces } in files {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        folders.entry((!replaces, path.with_file_name(""))).or_default().push(name);
    }
    folders.iter().try_for_each(|((is_new, folder), names)| {
        let verb = if *is_new { "new" } else { "replace" };
        write!(f, "\n  {verb:<8}{}: {}", folder.display(), names.join(" "))
    })
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Node     {} at {}", self.node, self.peer_urls.join(", "))?;
        writeln!(f, "Files    {}", self.files_from)?;
        writeln!(f, "{:<9}{}", source_title(self.is_of_file), self.vault)?;
        for (at, (name, seen)) in self.members.iter().enumerate() {
            let title = if at == 0 { "Members" } else { "" };
            writeln!(f, "{title:<9}{}: {seen}", name.escape_debug())?;
        }
        let way = match self.way {
            _ if !self.is_needed => "Nothing to do",
            Way::Keep => "Start this node on its own data",
            Way::Join => "Join the cluster",
            Way::Survivor => "Continue from this node's data, as a new cluster",
            Way::Restore if self.is_of_file => "Restore from the file, as a new cluster",
            Way::Restore => "Restore from the vault, as a new cluster",
        };
        write!(f, "\n{way}: {}.", self.reason)?;
        for (number, step) in (1..).zip(&self.steps) {
            write!(f, "\n  {number}. {step}")?;
        }
        if !self.files.is_empty() {
            write!(f, "\n\nFiles; `holdfast undo` puts back what is replaced:")?;
            print_files(f, &self.files)?;
        }
        self.warnings.iter().try_for_each(|warning| write!(f, "\n{WARNING}{warning}"))
    }
}
