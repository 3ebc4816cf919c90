//! k3s and rke2 make their data directory themselves. For them a recovery puts the token and the
//! configuration back, writes the snapshot, and leaves the last steps to the operator.

use std::fmt;

use holdfast_policies::document::read_document;
use holdfast_vault::Vault;
use holdfast_vault::access::sha256;
use holdfast_vault::chain::Chain;
use holdfast_vault::format::hex;
use serde::Serialize;

use super::checks::Checks;
use super::contents::{BOOTSTRAP, Contents};
use super::installation::Agent;
use super::journal::{Journal, State, destination};
use super::plan::{PlannedFile, files_from, planned_files, print_files, source_title, state_from};
use super::prepare::Prepared;
use super::steps::{install_binary, write_files};
use super::survey::{Node, Request};
use super::{RecoverError, cannot, failed, file, lineages};
use crate::member::plan::{BumpChoice, BumpDecision};
use crate::node::control_plane::coverage::StoredNodes;
use crate::node::control_plane::files::{FileSet, Files};
use crate::node::control_plane::layout::{NODE_PASSWORD, Service};
use crate::node::control_plane::rancher::Server;
use crate::node::control_plane::redaction::is_printable;
use crate::node::control_plane::unit::Unit;
use crate::node::reset_command;
use crate::read::point;
use crate::read::select::Selected;
use crate::read::state::StateReader;
use crate::support::note::WARNING;
use crate::support::shell::shell_line;
use crate::support::text;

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
    /// What the operator should know.
    pub warnings: Vec<String>,
}

/// A plan with all that carrying it out needs.
pub struct Preparation {
    /// The plan.
    pub plan: DistributionPlan,
    node: Node,
    agent: Option<Agent>,
    now_ms: i64,
    /// The state, the file for it and the revision that it is raised to; `None` for a join.
    snapshot: Option<(StateReader, String, Option<i64>)>,
}

/// The reset with the unit's flags and variables, since they decide the member's address and where
/// the data is. `server` would make it fail, and secrets are not printed.
fn reset(node: &Prepared, server: &Server, snapshot: &str) -> String {
    let unit = Unit::find(&node.files, &server.service.unit, &node.host).unwrap_or_default();
    let prefix = format!("{}_", server.name.to_uppercase());
    let is_kept = |name: &str, value: &str| {
        !["server", "s", "t", "URL", "etcd-s3"].contains(&name)
            && (value.is_empty()
                || name.starts_with("secrets-encryption")
                || is_printable(name, value))
    };
    let variables = unit.variables.iter().filter(|(name, value)| {
        name.strip_prefix(&prefix).is_some_and(|name| is_kept(name, value))
    });
    let mut line = Vec::from_iter(
        variables
            .map(|(name, value)| format!("{name}={}", shell_line(std::slice::from_ref(value)))),
    );
    line.push(reset_command(server.name, &server.path("token"), snapshot));
    for words in unit.words.chunk_by(|_, next| !next.starts_with('-')).skip(1) {
        let flag = words[0].trim_start_matches('-');
        let (name, value) =
            flag.split_once('=').unwrap_or((flag, words.get(1).map_or("", String::as_str)));
        line.extend(is_kept(name, value).then(|| shell_line(words)));
    }
    line.join(" ")
}

fn steps(
    node: &Prepared,
    server: &Server,
    snapshot: Option<&str>,
    join: Option<&str>,
) -> Vec<String> {
    let (program, Service { unit, paths, command, .. }) = (server.name, &server.service);
    let start = format!("systemctl daemon-reload; systemctl enable {unit}; systemctl start {unit}");
    let Some(snapshot) = snapshot else {
        let Some(target) = join else {
            return vec![format!("systemctl daemon-reload; systemctl restart {unit}")];
        };
        let (port, database) =
            (if program == "rke2" { 9345 } else { 6443 }, shell_line(&[server.path("db")]));
        return vec![
            format!("systemctl stop {unit}"),
            format!("mv {database} {database}.before-join   # if it is there"),
            format!(
                "# in /etc/rancher/{program}/config.yaml and the unit: no cluster-init, but \
                 `server: https://{target}:{port}` and `token-file: {}`",
                server.path("token")
            ),
            start,
        ];
    };
    let document = |path: &str| read_document(&node.files.content(path)?).ok();
    let names_server = |path: &&str| {
        document(path).is_some_and(|file| file.root.field("server").scalar().is_some())
    };
    let files = Vec::from_iter(paths.iter().map(String::as_str).filter(names_server)).join(", ");
    let mut steps = vec![format!("systemctl stop {unit}   # here, and on every other server")];
    if !files.is_empty() {
        steps.push(format!(
            "# remove `server:` from {files}: {program} refuses the next step with it"
        ));
    } else if ["server", "s", "url"].iter().any(|flag| command.flag(flag).is_some()) {
        steps.push(format!(
            "# remove the server to join from the flags or variables of {unit}.service"
        ));
    }
    steps.extend([reset(node, server, snapshot), start]);
    steps
}

/// The key under which the data keeps what this token opens. In its long form,
/// `K10<digest>::server:<password>`, only the password counts.
fn bootstrap_key(token: &str) -> Vec<u8> {
    let long =
        token.trim().strip_prefix("K10").and_then(|it| it.split_once("::")?.1.split_once(':'));
    let password = long.map_or(token.trim(), |it| it.1);
    format!("{BOOTSTRAP}{}", hex(&sha256(password.as_bytes())[..6])).into_bytes()
}

/// Gives the node the token that opens the data. An installer leaves a new one, and that of an
/// earlier moment may have been rotated since.
async fn choose_token(
    node: &mut Prepared,
    chain: &Chain,
    contents: &Contents,
    path: &str,
) -> Result<(), RecoverError> {
    let fits = |files: &dyn Files| {
        let is_wanted = |key| contents.bootstrap.is_empty() || contents.bootstrap.contains(&key);
        files.text(path).is_some_and(|token| is_wanted(bootstrap_key(&token)))
    };
    if fits(&node.files) {
        return Ok(());
    }
    let stored = StoredNodes::newest(chain, |it| fits(&FileSet::of(it))).await.map_err(failed)?;
    let Some(token) = stored.current.last().and_then(|it| FileSet::of(it).read(path).ok()) else {
        return Err(RecoverError::Unfit(format!(
            "{} the {path} that opens this data: put your copy there",
            node.origin.nobody_has()
        )));
    };
    node.files.put(token);
    // The installer has made a new password too, and the cluster knows the node by its old one.
    let password = node.stored.as_ref().and_then(|it| FileSet::of(it).read(NODE_PASSWORD).ok());
    password.into_iter().for_each(|file| node.files.put(file));
    node.warnings.push(format!(
        "{path} becomes the one that opens this data; a `token` in the configuration or the unit \
         must be the same"
    ));
    Ok(())
}

/// Warns of what must fit this node and its cluster, and cannot be checked from here.
fn check_identity(prepared: &mut Prepared, server: &Server, request: &Request) {
    let (program, token) = (server.name, server.path("token"));
    prepared.warnings.extend(request.join.iter().map(|target| {
        format!("{token} must be the same as on {target}: compare them before you start {program}")
    }));
    if prepared.stored.as_ref().is_some_and(|it| it.node != prepared.name) {
        // Another node's password would take its name.
        prepared.files.writes.0.remove(NODE_PASSWORD);
        prepared
            .warnings
            .push("the configuration is another node's: check names and addresses".into());
    }
}

impl Preparation {
    /// Makes the plan for a node of `program`.
    ///
    /// # Errors
    /// The token is missing, or the vault cannot be read.
    pub async fn plan(
        vault: &mut Vault,
        mut selected: Selected,
        (mut node, program): (Node, &'static str),
        request: &Request,
    ) -> Result<Preparation, RecoverError> {
        if request.keeps_survivor {
            let text = format!(
                "{program} continues from its own data by `{program} server --cluster-reset`"
            );
            return Err(RecoverError::Unfit(text));
        }
        let (state, contents) =
            lineages::read_state(vault, &mut selected, request.has_moment).await?;
        node.check_earlier_files(request, &state.reader.facts(), &contents).await?;
        let (prepared, selected) = (&mut node.prepared, &selected);
        let server = prepared
            .layout()
            .server
            .ok_or_else(|| RecoverError::Unfit(format!("this node does not run {program}")))?;
        let (token, restores) =
            (server.path("token"), request.join.is_none() && !request.keeps_data);
        choose_token(prepared, vault.chain(), &contents, &token).await?;
        check_identity(prepared, &server, request);
        let agent = Agent::of(prepared, request.supply.as_ref())?;
        let checks = Checks::run(prepared, request.now_ms).await?;
        let writers = if restores { &[][..] } else { &node.all };
        prepared
            .add_keys(vault.chain(), &contents, writers, restores && !request.accepts_missing_keys)
            .await?;

        let (revision, is_of_file) = (state.revision(), request.is_of_file());
        let mark = match is_of_file {
            true => file::high_water(&state.reader.facts(), None),
            false => point::high_water(vault.chain(), selected).await,
        };
        let bump = BumpDecision::decide(BumpChoice::Auto, revision, (&mark, request.now_ms), true);
        let time = text::file_time(request.now_ms);
        let path = restores.then(|| server.path(&format!("holdfast-{time}.db")));
        let mut files = planned_files(prepared, path.as_ref())?;
        let binary = agent.as_ref().and_then(|agent| agent.binary.as_deref());
        let binary = binary.map(|path| destination(&prepared.files.disk, path)).transpose()?;
        files.extend(binary.map(|path| PlannedFile { path, replaces: false }));
        let mut steps = steps(prepared, &server, path.as_deref(), request.join.as_deref());
        steps.extend(agent.as_ref().map(|_| "systemctl enable --now holdfast-agent".to_owned()));
        let notes = selected.warnings().map(str::to_owned);
        let plan = DistributionPlan {
            distribution: program,
            files_from: files_from(prepared),
            vault: state_from(vault, selected, revision),
            is_of_file,
            revision,
            files,
            removed_files: prepared.files.removed.iter().cloned().collect(),
            steps,
            warnings: prepared
                .warnings
                .iter()
                .cloned()
                .chain(checks.warnings)
                .chain(notes)
                .collect(),
        };
        let bump_to = bump.map_err(failed)?.to;
        Ok(Preparation {
            plan,
            node,
            agent,
            now_ms: request.now_ms,
            snapshot: path.map(|path| (state, path, bump_to)),
        })
    }

    /// Writes the files and the snapshot.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub async fn execute(mut self) -> Result<(), RecoverError> {
        let node = &mut self.node.prepared;
        let mut journal = Journal::continuing(self.node.unfinished, node, self.now_ms);
        write_files(node, &mut journal)?;
        install_binary(node, self.agent.as_ref(), &mut journal)?;
        if let Some((state, path, bump_to)) = &self.snapshot {
            let to = destination(&node.files.disk, path)?;
            journal.protect(std::slice::from_ref(&to))?;
            std::fs::create_dir_all(to.with_file_name(""))
                .map_err(cannot("create the folder of", &to))?;
            crate::read::fetch::export(state, &to, *bump_to).await.map_err(failed)?;
        }
        journal.state = State::Finished;
        journal.save()
    }
}

impl fmt::Display for DistributionPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Files    {}", self.files_from)?;
        writeln!(f, "{:<9}{}", source_title(self.is_of_file), self.vault)?;
        write!(
            f,
            "\n{} makes its data directory itself, so this only writes files. No member was asked: \
             one that still runs may have newer data.",
            self.distribution
        )?;
        print_files(f, &self.files, &self.removed_files)?;
        self.warnings.iter().try_for_each(|warning| write!(f, "\n{WARNING}{warning}"))
    }
}
