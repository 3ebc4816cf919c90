//! The plan of a recovery: the way, every file that is written, and what the operator should know.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use holdfast_api::client::Client;
use holdfast_core::meta::Restored;
use holdfast_policies::choice::Holder;
use holdfast_policies::outcome::{Caveat, Kind, Noted};
use holdfast_vault::Vault;
use holdfast_vault::proto::NodeFiles;
use serde::Serialize;

use crate::grow::{MemberStart, NewMember};
use crate::member::plan::{
    Host, KEPT, PlannedSnapshot, RestorePlan, RestoreRequest, Served, need_bytes,
};
use crate::node::Command;
use crate::node::EtcdManifest;
use crate::node::control_plane::files::Files;
use crate::node::control_plane::layout::{KUBERNETES, Layout};
use crate::node::control_plane::needs::{Need, Needs};
use crate::read::point;
use crate::read::select::Selected;
use crate::recover::decide::{Decision, Seen, Way};
use crate::recover::files::api_server::ApiServer;
use crate::recover::files::checks::{Checks, duplicate, minor};
use crate::recover::files::installation::Agent;
use crate::recover::files::journal::destination;
use crate::recover::files::prepare::Prepared;
use crate::recover::look::agreement;
use crate::recover::look::file;
use crate::recover::look::survey::Survey;
use crate::recover::machine::probe::connection;
use crate::recover::machine::services::{Services, processes};
use crate::recover::{RecoverError, failed};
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
    /// The files that are removed.
    pub removed_files: Vec<String>,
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
    pub(super) served: Served,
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
    /// Completes the files for the way that was chosen, and makes the plan.
    ///
    /// # Errors
    /// A key is missing, the disk is too small, or a setting cannot be changed.
    pub async fn plan(
        mut self,
        vault: &Vault,
        decision: Decision,
    ) -> Result<Noted<Recovery>, RecoverError> {
        let decision = self.with_damage(decision)?;
        let way = decision.way;
        let stays = way == Way::Keep && matches!(self.situation.local, Seen::Serving(_));
        let member =
            decision.endpoints.first().cloned().or_else(|| stays.then(|| self.local_url()));
        // Earlier files may have the quota that ends an alarm.
        if let Some(url) = member.filter(|_| !stays || self.node.prepared.files_at_ms.is_none())
            && let Some(alarm) = self.alarm(url, Some(&decision)).await
        {
            return Err(RecoverError::Unfit(alarm));
        }
        let mut caveats = self.of_state.when_restored(self.restores(way));
        caveats.extend(decision.caveats.iter().cloned().chain(self.check_data(way).await?));
        let is_needed = self.node.unfinished.is_some()
            || !stays
            || !self.node.prepared.works(self.request.now_ms).await;
        if is_needed {
            self.add_keys(vault, way).await?;
        }
        if is_needed && (way != Way::Keep || self.situation.is_placed) {
            self.set_members(&decision)?;
        }
        let is_of_file = self.request.is_of_file();
        let held = self.damage.as_ref().map_or(0, |damage| damage.highest);
        let served = point::served(vault.chain(), &self.selected).await;
        let served = served.including(held).including(file::highest_seen(&self.situation));
        let restore = self.restore_plan(vault, served, way)?;
        let node = &self.node.prepared;
        let binary = self.agent.as_ref().and_then(|agent| agent.binary.as_ref());
        let restarts_etcd = !stays || node.changes_etcd();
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
            removed_files: node.files.removed.iter().filter(|_| is_needed).cloned().collect(),
        };
        if let Some(damage) = &self.damage {
            plan.members[0].1 = damage.to_string();
        }
        if is_needed {
            plan.files = planned_files(node, binary)?;
            plan.steps = self.steps(&decision, &restore, restarts_etcd);
            caveats.extend(self.caveats_of_change(way, &restore));
        } else {
            caveats.extend(node.caveats_of_agent(self.agent.as_ref()).await);
            caveats.extend(agreement::lacking(&self.situation));
        }
        caveats.extend(file::unused(&self.situation, way).filter(|_| is_of_file));
        let answers = self.request.answers();
        let recovery = Recovery { plan, survey: self, decision, restore, served, restarts_etcd };
        Ok(Noted::new(recovery).with(caveats).answered_by(&answers))
    }

    /// Whether the node gets the vault's state, from this run or from the one that it continues.
    fn restores(&self, way: Way) -> bool {
        let earlier = self.node.unfinished.as_ref().and_then(|run| run.way);
        let is_continued = way == Way::Keep && self.situation.is_placed;
        way == Way::Restore || is_continued && matches!(earlier, Some((Way::Restore, _)))
    }

    /// A decision from the situation alone does not know that this node's files are damaged.
    fn with_damage(&self, decision: Decision) -> Result<Decision, RecoverError> {
        let starts_on_data = decision.way == Way::Keep || decision.keeps_data;
        Ok(if starts_on_data && self.damage.is_some() { self.decide(&[])? } else { decision })
    }

    /// Refuses a way that gives up a member's writes, or goes on with wrong records.
    async fn check_data(&self, way: Way) -> Result<Vec<Caveat>, RecoverError> {
        let (of_records, questions) = (self.check_records(way).await, self.questions(way));
        // One flag answers all questions, so all are asked at once.
        if of_records.is_err() || questions.iter().any(|(holder, _)| *holder == Holder::Member) {
            let questions = questions.into_iter().map(|(_, text)| text);
            let all = of_records.err().map(|error| error.to_string()).into_iter().chain(questions);
            return Err(RecoverError::Unfit(Vec::from_iter(all).join(".\n")));
        }
        // What a store has against a restore is among the caveats of the state.
        let of_stores = questions.into_iter().filter(|_| way != Way::Restore);
        let mut all =
            Vec::from_iter(of_stores.map(|(_, it)| Caveat::new(Kind::NewerThanMember, it)));
        all.extend([self.partial_salvage(way), of_records?].into_iter().flatten());
        if way == Way::Survivor {
            all.extend(self.caveats_of_survivor());
        } else {
            self.forget_rescued();
        }
        Ok(all)
    }

    /// A cluster with an alarm answers reads, and refuses every write. A restart does not help.
    /// A `planned` join ends the CORRUPT alarm of a member that does not stay.
    pub(super) async fn alarm(&self, url: String, planned: Option<&Decision>) -> Option<String> {
        let config = connection(&self.login, &url);
        let errors = Client::lazy(config).ok()?.members()[0].status().await.ok()?.errors;
        let join = planned.filter(|decision| decision.way == Way::Join);
        let is_replaced =
            |id: u64| join.is_some_and(|join| join.members.iter().all(|member| member.id != id));
        let will_end = |error: &str| {
            let id = error.trim_matches(|letter: char| !letter.is_ascii_digit()).parse::<u64>();
            error.contains("CORRUPT") && id.is_ok_and(|id| id != 0 && is_replaced(id))
        };
        let alarm =
            errors.iter().find(|error| error.contains("alarm:") && !will_end(error))?.trim();
        Some(format!(
            "etcd refuses writes ({alarm}). For NOSPACE, follow docs/runbooks/nospace.md; for \
             CORRUPT, docs/runbooks/diverged-member.md"
        ))
    }

    async fn add_keys(&mut self, vault: &Vault, way: Way) -> Result<(), RecoverError> {
        let serves = |name: &str| {
            self.situation
                .others
                .iter()
                .any(|other| other.name == name && other.seen.related().is_some())
        };
        let has_written = |node: &&NodeFiles| match way {
            Way::Restore => false,
            // The data may be newer than the vault's, and than the files.
            _ if self.node.prepared.files_at_ms.is_some() => true,
            _ => way == Way::Join && Layout::of(node).member_name().is_some_and(serves),
        };
        let others = Vec::from_iter(self.node.all.iter().filter(has_written).cloned());
        // With another way, the data may no longer need a key that the vault's does.
        let must_have_all = way == Way::Restore && !self.request.accepts_missing_keys;
        self.node.prepared.add_keys(vault.chain(), &self.contents, &others, must_have_all).await
    }

    pub(super) fn new_member(&self) -> NewMember {
        let own = self.situation.own.clone();
        NewMember { name: own.name, peer_urls: own.peer_urls, client_urls: own.client_urls }
    }

    fn set_members(&mut self, decision: &Decision) -> Result<(), RecoverError> {
        if decision.way != Way::Keep {
            self.node.prepared.check_single_etcd_manifest()?;
        }
        let own = self.new_member();
        let mut others = decision.members.clone();
        others.retain(|it| !crate::recover::decide::shares_url(&it.peer_urls, &own.peer_urls));
        let cluster = MemberStart::of(&own, 0, &others).initial_cluster;
        self.node.prepared.set_cluster(&cluster)
    }

    /// That of a restore from the vault. The other ways take the new member's identity from it.
    fn restore_plan(
        &self,
        vault: &Vault,
        served: Served,
        way: Way,
    ) -> Result<RestorePlan, RecoverError> {
        let (own, facts) = (self.new_member(), self.state.reader.facts());
        let mut host = Host::inspect(self.place.clone(), self.request.now_ms).map_err(failed)?;
        let need = need_bytes(&self.state.size());
        let short = match way {
            Way::Join | Way::Survivor => host.free_bytes.filter(|free| *free < need),
            Way::Keep | Way::Restore | Way::Files => None,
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
            bump: self.request.bump,
            restored: Some(Restored {
                vault: Some(vault.access().cluster().to_string()),
                lost_after_ms: vault.chain().catalogue().latest().map(|newest| newest.taken_ms),
                ..Restored::default()
            }),
            prove_hash: true,
            ..RestoreRequest::default()
        };
        let (vault, selected, size) = (vault.store().address(), &self.selected, self.state.size());
        let snapshot = PlannedSnapshot { vault, selected, facts: &facts, served, size };
        RestorePlan::for_node(&snapshot, &request, &host).map_err(failed)
    }

    fn steps(
        &self,
        decision: &Decision,
        restore: &RestorePlan,
        restarts_etcd: bool,
    ) -> Vec<String> {
        let (dir, mut steps) = (self.place.data_dir.display(), Vec::new());
        let aside = if self.dirs().db().exists() { "; the old data is moved aside" } else { "" };
        match decision.way {
            Way::Keep | Way::Files => {}
            Way::Restore => {
                steps.push(format!("restore revision {} into {dir}{aside}", restore.revision));
            }
            Way::Survivor => {
                steps.push(format!("make a new cluster from the data in {dir}{aside}"));
            }
            Way::Join => {
                let remove = |it: &holdfast_api::etcdserverpb::Member| {
                    format!("remove member {} ({:x}, {})", it.name, it.id, it.peer_urls.join(", "))
                };
                steps.extend(decision.removed.iter().map(remove));
                let aside = if decision.keeps_data { "" } else { aside };
                steps.push(format!("join {} as a learner{aside}", decision.endpoints.join(", ")));
            }
        }
        self.node.prepared.steps_around(steps, &self.checks, self.agent.as_ref(), restarts_etcd)
    }

    fn caveats_of_change(&self, way: Way, restore: &RestorePlan) -> Vec<Caveat> {
        let node = &self.node.prepared;
        let mut all = Vec::from_iter(node.caveats.iter().cloned().chain(self.checks.caveats()));
        all.extend(restore.quota.caveat(restore.database_bytes).filter(|_| way != Way::Keep));
        let (layout, was) =
            (node.layout(), self.kubeadm.as_ref().and_then(|it| minor(it.version())));
        if let Some((now, was)) = layout.api_server().and_then(|it| minor(&it.image)).zip(was)
            && now != was
        {
            let text = format!(
                "the {}'s data is of Kubernetes 1.{was}, the manifests of 1.{now}",
                node.origin
            );
            all.push(Caveat::new(Kind::NodeUnfinished, text));
        }
        if self.contents.is_kubernetes
            && layout.api_server().is_none()
            && way != Way::Keep
            && way != Way::Join
        {
            let text = "afterwards, run `holdfast recover --stop` and then `holdfast recover` on each \
                 API server that has kept running: it caches the old data";
            all.push(Caveat::new(Kind::FurtherNode, text));
        }
        if matches!(way, Way::Restore | Way::Survivor) && restore.bump.to.is_none() {
            all.push(Caveat::new(Kind::AsRequested, KEPT));
        }
        all
    }
}

impl Prepared {
    /// For a node that works, and is left as it is: what its backups lack.
    pub(super) async fn caveats_of_agent(&self, agent: Option<&Agent>) -> Vec<Caveat> {
        let is_of_agent =
            |it: &&Caveat| matches!(it.kind(), Kind::AgentLost | Kind::AgentNotStarted);
        match agent {
            Some(agent) => Vec::from_iter(agent.stoppage(&self.files.disk).await),
            None => self.caveats.iter().filter(is_of_agent).cloned().collect(),
        }
    }

    /// A second manifest would start etcd with the old members or another data directory.
    pub(super) fn check_single_etcd_manifest(&self) -> Result<(), RecoverError> {
        let runs_etcd = |path: &&String| {
            let containers = Command::of_pod(&self.files.content(path).unwrap_or_default());
            containers.iter().flatten().any(|command| command.runs("etcd"))
        };
        let duplicates = self.layout().duplicates;
        duplicates
            .iter()
            .find(runs_etcd)
            .map_or(Ok(()), |path| Err(RecoverError::Unfit(duplicate(path))))
    }

    /// Whether a file changes that etcd reads, now or afterwards.
    fn changes_etcd(&self) -> bool {
        let of_etcd = [
            Needs::of_etcd(&self.files, &self.layout()),
            Needs::of_etcd(&self.files.disk, &self.present_layout()),
        ];
        let is_etcds = |path| {
            of_etcd.iter().flat_map(|needs| needs.at_least(Need::Optional)).any(|own| own == path)
        };
        self.files.changed().any(is_etcds)
    }

    /// Whether the node has its files, and Kubernetes works on it.
    pub(super) async fn works(&self, now_ms: i64) -> bool {
        let layout = self.layout();
        let api = async {
            let Some(api) = ApiServer::of(self).ok()? else { return Some(()) };
            api.lists_pods().await.and(api.reads_secrets().await).ok()?;
            api.answers_at_endpoint().await.ok()?;
            api.hears_kubelet(&self.name, now_ms).await.then_some(())
        };
        let is_down = |name: &&str| {
            layout.pod(name).is_some() && processes(|process| process.runs(name)).is_empty()
        };
        // A program outlives its settings and its certificates, but only until its next start.
        let needs = Needs::of(&self.files, &layout);
        let matters = |path: &String| {
            path.starts_with("/etc/kubernetes/") || needs.paths.get(path) >= Some(&Need::Signing)
        };
        let is_due = |path: &String| {
            self.files_at_ms.is_some() || matters(path) && !self.files.disk.has(path)
        };
        !self.files.changed().any(is_due) && !KUBERNETES.iter().any(is_down) && api.await.is_some()
    }

    /// All steps of a plan, given those that put the data in place.
    pub(super) fn steps_around(
        &self,
        data: Vec<String>,
        checks: &Checks,
        agent: Option<&Agent>,
        restarts_etcd: bool,
    ) -> Vec<String> {
        let (layout, images) = (self.layout(), checks.missing_images.join(", "));
        let (services, has_api) = (Services::of(&layout), layout.api_server().is_some());
        let stopped = [
            (services.has_kubelet, "kubelet"),
            (has_api, "the API server"),
            (restarts_etcd, "etcd"),
        ];
        let stopped =
            Vec::from_iter(stopped.iter().filter(|part| part.0).map(|part| part.1)).join(", ");
        let balancers = layout.balancers.iter().map(|service| service.unit.as_str());
        let started = Vec::from_iter(balancers.chain(services.units())).join(", ");
        let wait = if layout.etcd.is_some() { ", and wait until etcd serves" } else { "" };
        let before = [
            (!images.is_empty()).then(|| format!("download {images}")),
            (!stopped.is_empty()).then(|| format!("stop {stopped}")),
            self.displaced_unit()
                .map(|unit| format!("disable {unit}.service, which the node did not run")),
            self.files.changed().next().map(|_| "write the files below".to_owned()),
        ];
        let after = [
            Some(format!("start {started}{wait}")),
            has_api.then(|| "wait until the API server lists pods and reads Secrets".to_owned()),
            agent.map(|_| "take a snapshot and start the agent".to_owned()),
        ];
        before.into_iter().flatten().chain(data).chain(after.into_iter().flatten()).collect()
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
        Some(stored) if node.is_installed && node.files_at_ms.is_none() => {
            format!("this machine's; what it lacks from {stored}")
        }
        Some(stored) => stored,
        None => "this machine's".to_owned(),
    }
}

/// Prints the files, a line for each folder. With `{:#}`, those that replace none are only counted.
pub(super) fn print_files(
    f: &mut fmt::Formatter<'_>,
    files: &[PlannedFile],
    removed: &[String],
) -> fmt::Result {
    removed.iter().try_for_each(|path| write!(f, "\n  remove  {}", path.escape_debug()))?;
    let is_listed = |file: &&PlannedFile| file.replaces || !f.alternate();
    let (listed, counted): (Vec<_>, Vec<_>) = files.iter().partition(is_listed);
    if !counted.is_empty() {
        write!(f, "\n  new     {}; -v lists them", text::count(counted.len(), "file"))?;
    }
    let mut folders = BTreeMap::<_, Vec<_>>::new();
    for PlannedFile { path, replaces } in listed {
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
        let at = if self.peer_urls.is_empty() { "" } else { " at " };
        writeln!(f, "Node     {}{at}{}", self.node, self.peer_urls.join(", "))?;
        writeln!(f, "Files    {}", self.files_from)?;
        writeln!(f, "{:<9}{}", source_title(self.is_of_file), self.vault)?;
        for (at, (name, seen)) in self.members.iter().enumerate() {
            let title = if at == 0 { "Members" } else { "" };
            writeln!(f, "{title:<9}{}: {seen}", name.escape_debug())?;
        }
        let way = match self.way {
            _ if !self.is_needed => "Nothing to do",
            Way::Keep => "Start this node on its own data",
            Way::Files => "Start this node's API server",
            Way::Join => "Join the cluster",
            Way::Survivor => "Continue from this node's data, as a new cluster",
            Way::Restore if self.is_of_file => "Restore from the file, as a new cluster",
            Way::Restore => "Restore from the vault, as a new cluster",
        };
        write!(f, "\n{way}: {}.", self.reason)?;
        for (number, step) in (1..).zip(&self.steps) {
            write!(f, "\n  {number}. {step}")?;
        }
        if !self.files.is_empty() || !self.removed_files.is_empty() {
            write!(f, "\n\nFiles; `holdfast undo` puts back what is replaced:")?;
            print_files(f, &self.files, &self.removed_files)?;
        }
        Ok(())
    }
}
