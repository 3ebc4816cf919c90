//! k3s and rke2 make their data directory themselves. For them a recovery puts the token and the
//! configuration back, and writes the snapshot. One list of `actions` has the rest. It is printed
//! for the operator, or `finish` carries it out.

mod actions;
mod finish;
mod guards;
mod identity;

use std::fmt;

use holdfast_core::meta::Restored;
use holdfast_policies::outcome::{Kind, Noted, Permit};
use holdfast_vault::Vault;
use holdfast_vault::proto::Member;
use serde::Serialize;

use super::steps::{install_binary, write_files};
use crate::database::export::Export;
use crate::database::inspect::stored_revision;
use crate::member::plan::BumpDecision;
use crate::node::control_plane::collect::AGENT_UNIT;
use crate::node::control_plane::rancher::Server;
use crate::read::fetch::finish_export;
use crate::read::point;
use crate::read::select::Selected;
use crate::read::state::StateReader;
use crate::recover::decide::Way;
use crate::recover::files::checks::Checks;
use crate::recover::files::installation::Agent;
use crate::recover::files::journal::{Journal, State, destination};
use crate::recover::look::survey::{Node, Request};
use crate::recover::look::timelines;
use crate::recover::machine::services::Services;
use crate::recover::plan::{
    PlannedFile, files_from, planned_files, print_files, source_title, state_from,
};
use crate::recover::{RecoverError, cannot, failed};
use crate::support::text;
use actions::Action;

/// What will be prepared, and what the operator does then.
#[derive(Debug, Clone, Serialize)]
pub struct DistributionPlan {
    /// `k3s` or `rke2`.
    pub distribution: &'static str,
    /// Where the node's files come from.
    pub files_from: String,
    /// The vault's state.
    pub vault: String,
    /// Whether that is a snapshot file.
    pub is_of_file: bool,
    /// Its revision.
    pub revision: i64,
    /// The files that are written.
    pub files: Vec<PlannedFile>,
    /// The files that are removed.
    pub removed_files: Vec<String>,
    /// The steps that are left to the operator.
    pub steps: Vec<String>,
}

/// A plan with all that carrying it out needs.
pub struct Preparation {
    /// The plan.
    pub plan: DistributionPlan,
    node: Node,
    server: Server,
    agent: Option<Agent>,
    checks: Checks,
    actions: Vec<Action>,
    /// How the node gets its data, and the least revision that it then has; `None`: it keeps its
    /// own.
    way: Option<(Way, i64)>,
    /// The URL of the server to join.
    join: Option<String>,
    /// Those in the vault's state.
    members: Vec<Member>,
    goes_back: bool,
    now_ms: i64,
    /// See [`Restored::lost_after_ms`].
    lost_after_ms: Option<i64>,
    /// The state, the file for it and the revision that it is raised to; `None` without a reset.
    snapshot: Option<(StateReader, String, Option<i64>)>,
}

/// The way and the revision of an interrupted run whose data stays, because the server may have
/// taken writes. If the vault has more by now, only a server that `works` can have given it that.
fn placed(run: &Journal, way: (Way, i64), request: &Request, works: bool) -> Option<(Way, i64)> {
    let is_newest = !run.goes_back && !request.goes_back;
    run.way.filter(|own| run.is_placed && (*own == way || own.0 == way.0 && is_newest && works))
}

/// The way, its actions, and the snapshot file that they need. `revision` is the vault's.
async fn choose_actions(
    Node { prepared, unfinished, .. }: &mut Node,
    server: &Server,
    request: &Request,
    revision: i64,
) -> (Option<(Way, i64)>, Vec<Action>, Option<String>) {
    if request.keeps_data {
        return (None, vec![Action::Restart], None);
    }
    let restores = request.join.is_none();
    let way = if restores { (Way::Restore, revision) } else { (Way::Join, 0) };
    let works = guards::works(prepared, server).await;
    if let Some(placed) = unfinished.as_ref().and_then(|run| placed(run, way, request, works)) {
        prepared.note(
            Kind::NodeUnchecked,
            restores.then(|| {
                format!("an earlier run has restored revision {}, and this one goes on", placed.1)
            }),
        );
        return (Some(placed), vec![Action::Stop, Action::Start], None);
    }
    let time = text::file_time(request.now_ms);
    // An earlier run may have had the same second.
    let endings = [String::new()].into_iter().chain((2..1000).map(|number| format!("-{number}")));
    let paths = Vec::from_iter(endings.map(|end| server.path(&format!("holdfast-{time}{end}.db"))));
    let free = paths.iter().find(|path| !prepared.files.exists(path)).unwrap_or(&paths[0]);
    let path = restores.then(|| free.clone());
    (Some(way), actions::to_replace(prepared, server, path.as_deref(), &time), path)
}

/// k3s and rke2 do not raise the revision, so the snapshot file has the higher one.
async fn bump_to(
    vault: &Vault,
    selected: &Selected,
    (revision, data_dir): (i64, &str),
    request: &Request,
) -> Result<Option<i64>, RecoverError> {
    let served = point::served(vault.chain(), selected).await;
    let served = served.including(stored_revision(data_dir.as_ref()));
    Ok(BumpDecision::decide(request.bump, revision, &served, request.now_ms).map_err(failed)?.to)
}

impl Preparation {
    /// Makes the plan for a node of `program`.
    ///
    /// # Errors
    /// The token is missing, or the vault cannot be read.
    pub async fn plan(
        vault: &mut Vault,
        selected: Noted<Selected>,
        (mut node, program): (Node, &'static str),
        request: &Request,
    ) -> Result<Noted<Preparation>, RecoverError> {
        if request.keeps_survivor {
            let text = format!(
                "{program} continues from its own data by `{program} server --cluster-reset`"
            );
            return Err(RecoverError::Unfit(text));
        }
        let (selected, of_state, (state, contents)) =
            timelines::read_state(vault, selected, request.goes_back).await?;
        node.check_earlier_files(request, &state.reader.facts(), &contents).await?;
        let (prepared, selected) = (&mut node.prepared, &selected);
        let server = prepared
            .layout()
            .server
            .ok_or_else(|| RecoverError::Unfit(format!("this node does not run {program}")))?;
        let restores = request.join.is_none() && !request.keeps_data;
        let members = state.reader.facts().members;
        identity::choose_token(prepared, vault.chain(), &contents, &server.path("token")).await?;
        identity::warn(prepared, &server, &members, request.join.as_deref());
        let join = request.join.as_ref().map(|target| identity::join_url(&server, target));
        if !request.keeps_data {
            identity::configure(prepared, &server, join.as_deref());
        }
        let agent = Agent::of(prepared, request.supply.as_ref())?;
        let checks = Checks::run(prepared, request.now_ms).await?;
        let writers = if restores { &[][..] } else { &node.all };
        let must_have_all = restores && !request.accepts_missing_keys;
        prepared.add_keys(vault.chain(), &contents, writers, must_have_all).await?;
        prepared.spare_folders_of_server();

        // Nobody has named the lost members. A machine at a new address may be a rehearsal.
        let newest = vault.chain().catalogue().latest();
        let newest = newest.filter(|_| members.iter().any(identity::has_address_of));
        let lost_after_ms = newest.map(|newest| newest.taken_ms);

        let revision = state.revision();
        let bump_to =
            bump_to(vault, selected, (revision, &server.path("db/etcd")), request).await?;
        let (way, mut actions, path) = choose_actions(&mut node, &server, request, revision).await;
        actions.extend(agent.as_ref().map(|_| Action::BackUp));
        let prepared = &node.prepared;
        let mut files = planned_files(prepared, path.as_ref())?;
        let binary = agent.as_ref().and_then(|agent| agent.binary.as_deref());
        let binary = binary.map(|path| destination(&prepared.files.disk, path)).transpose()?;
        files.extend(binary.map(|path| PlannedFile { path, replaces: false }));
        let noted = Noted::new(()).with(of_state.when_restored(restores));
        let noted = noted.with(prepared.caveats.clone()).with(checks.caveats());
        let plan = DistributionPlan {
            distribution: program,
            files_from: files_from(prepared),
            vault: state_from(vault, selected, revision),
            is_of_file: request.is_of_file(),
            revision,
            files,
            removed_files: prepared.files.removed.iter().cloned().collect(),
            steps: actions.iter().flat_map(|action| action.lines(prepared, &server)).collect(),
        };
        Ok(noted.answered_by(&request.answers()).map(|()| Preparation {
            plan,
            node,
            server,
            agent,
            checks,
            actions,
            way,
            join,
            members,
            goes_back: request.goes_back,
            now_ms: request.now_ms,
            lost_after_ms,
            snapshot: path.map(|path| (state, path, bump_to)),
        }))
    }

    /// Writes the files and the snapshot. An undo also takes the printed steps back.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub async fn execute(mut self, _: &Permit) -> Result<(), RecoverError> {
        let unfinished = self.node.unfinished.take();
        let mut journal = Journal::continuing(unfinished, &self.node.prepared, self.now_ms);
        if self.way.is_some() {
            let (node, layout) = (&self.node.prepared, self.node.prepared.layout());
            journal.services = Services::of(&layout);
            let units = layout.balancers.iter().chain([&self.server.service]);
            for unit in units.map(|service| service.unit.as_str()).chain([AGENT_UNIT]) {
                journal.protect_unit(&node.files.disk, unit, false).await;
            }
        }
        write_files(&mut self.node.prepared, &mut journal)?;
        install_binary(&self.node.prepared, self.agent.as_ref(), &mut journal)?;
        self.write_snapshot(&mut journal).await?;
        self.actions.iter().for_each(|action| action.note(&mut journal));
        (journal.way, journal.state) = (self.way, State::Finished);
        journal.save()
    }

    async fn write_snapshot(&self, journal: &mut Journal) -> Result<(), RecoverError> {
        let Some((state, path, bump_to)) = &self.snapshot else { return Ok(()) };
        let to = destination(&self.node.prepared.files.disk, path)?;
        journal.protect(std::slice::from_ref(&to))?;
        let folder = to.with_file_name("");
        std::fs::create_dir_all(folder).map_err(cannot("create the folder of", &to))?;
        let mut small = state.small_buckets().await.map_err(failed)?;
        Restored { lost_after_ms: self.lost_after_ms, ..Restored::default() }.write(&mut small);
        let export = Export::begin(&to, small, state.trim_to).map_err(failed)?;
        finish_export(state, export.for_new_cluster(*bump_to)).await.map(drop).map_err(failed)
    }
}

impl fmt::Display for DistributionPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Files    {}", self.files_from)?;
        writeln!(f, "{:<9}{}", source_title(self.is_of_file), self.vault)?;
        write!(
            f,
            "\n{} makes its data directory itself. No member was asked for its data: one that has \
             survived may have newer writes.",
            self.distribution
        )?;
        print_files(f, &self.files, &self.removed_files)
    }
}
