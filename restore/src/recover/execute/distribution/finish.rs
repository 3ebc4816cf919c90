//! Carries out the steps for a server of k3s or rke2.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Preparation;
use super::actions::{Action, RESET_FILE};
use super::identity::{name_of, node_of, own_name};
use crate::member::swap::{DirectoryOps, DurableOps};
use crate::node::control_plane::layout::{Layout, host_of};
use crate::recover::decide::Way;
use crate::recover::execute::failures::excerpt_of;
use crate::recover::execute::steps::Steps;
use crate::recover::execute::{Mandate, Report};
use crate::recover::files::api_server::ApiServer;
use crate::recover::files::journal::{Journal, Move, destination};
use crate::recover::machine::addresses::{Addresses, route_to};
use crate::recover::machine::services::{processes, run, wait_for};
use crate::recover::{RecoverError, cannot};
use crate::support::shell::shell_line;

/// How long a server may take to reset or to start. rke2 first downloads its images.
const TIMEOUT: Duration = Duration::from_secs(900);

impl Preparation {
    /// What `--join` on another server takes for this one.
    pub fn own_host(&self) -> String {
        let node = &self.node.prepared;
        let named = Addresses::of(&node.files, &node.layout()).all().first().copied();
        // The documentation's address only selects the default route.
        let address = named.or_else(|| route_to([192, 0, 2, 1].into()).ok());
        address.map_or_else(|| node.host.clone(), |address| address.to_string())
    }

    /// Writes the files, and carries out the steps. Call [`Preparation::check_finish`] first.
    ///
    /// # Errors
    /// A step has failed. Running the recovery again continues it.
    pub async fn finish(mut self, mandate: Mandate<'_>) -> Result<Report, RecoverError> {
        // A reset outlives a run that is killed.
        let is_reset = |shell: &crate::node::Command| {
            shell.flag("c").is_some_and(|script| script.starts_with("env -i sh -c "))
        };
        let has_ended =
            async || processes(is_reset).is_empty().then_some(()).ok_or("it runs".into());
        wait_for("the end of an earlier reset", TIMEOUT, has_ended).await?;
        let mut steps = Steps::begin(&mut self.node, self.now_ms, mandate);
        self.write_snapshot(&mut steps.journal).await?;
        for action in std::mem::take(&mut self.actions) {
            action.note(&mut steps.journal);
            match action {
                Action::Stop | Action::Restart => {
                    steps.replace_files(&mut self.node.prepared, self.agent.as_ref(), true).await?;
                    if matches!(action, Action::Restart) {
                        self.start(&mut steps).await?;
                    }
                }
                Action::MoveAside(moves) => {
                    (steps.journal.way, steps.journal.is_placed) = (self.way, false);
                    steps.journal.goes_back = self.goes_back;
                    steps.journal.save()?;
                    moves.iter().try_for_each(Move::make)?;
                    steps.done("moved db, tls and cred aside");
                }
                Action::Reset { line, .. } => self.reset(&mut steps, &line).await?,
                Action::Start => {
                    self.clean_up(&steps.journal)?;
                    steps.journal.is_placed = true;
                    steps.journal.save()?;
                    self.start(&mut steps).await?;
                }
                Action::BackUp => steps.back_up(self.agent.as_ref()).await,
            }
        }
        if matches!(self.way, Some((Way::Restore, _))) {
            steps.report.remaining = self.other_servers();
        }
        steps.end()
    }

    /// The state may be that of an earlier reset, with one member.
    fn other_servers(&self) -> Vec<String> {
        let stored = self.node.all.iter().filter(|node| Layout::of(node).server.is_some());
        let named = stored.map(|node| name_of(&Layout::of(node), host_of(node)));
        let mut all = BTreeSet::from_iter(named);
        all.extend(self.members.iter().map(|member| node_of(member).to_owned()));
        all.remove(&own_name(&self.node.prepared));
        all.into_iter().collect()
    }

    async fn reset(&self, steps: &mut Steps<'_>, line: &str) -> Result<(), RecoverError> {
        // The pods that it starts could keep a pipe open.
        let log = steps.journal.folder.join("reset.log");
        let script = format!("{line} >{} 2>&1; exit", shell_line(&[log.display().to_string()]));
        if run(&["sh", "-c", &script]).await.is_err() {
            return Err(RecoverError::Program {
                command: format!("{} server --cluster-reset", self.server.name),
                said: format!("the end of {}:\n{}", log.display(), excerpt_of(&log).trim_end()),
            });
        }
        steps.done("restored");
        Ok(())
    }

    /// Deletes the secrets for the reset, and the unencrypted snapshot files of all runs.
    fn clean_up(&self, journal: &Journal) -> Result<(), RecoverError> {
        let reset_file =
            destination(&self.node.prepared.files.disk, &self.server.path(RESET_FILE))?;
        let start = reset_file.with_file_name("holdfast-").display().to_string();
        let snapshots = journal.written().filter(|path| path.to_string_lossy().starts_with(&start));
        snapshots
            .chain([&reset_file])
            .try_for_each(|path| DurableOps.remove_file(path).map_err(cannot("remove", path)))
    }

    async fn start(&self, steps: &mut Steps<'_>) -> Result<(), RecoverError> {
        let (unit, path) = (&self.server.service.unit, self.server.kubeconfig());
        steps.start().await?;
        steps.done("started");
        let is_active =
            async || run(&["systemctl", "is-active", unit]).await.map_err(|_| "it starts".into());
        if self.server.has("disable-apiserver") {
            // It is ready only when a server with an API server has joined.
            let text = "this server runs only etcd: go on with one that runs the API server";
            steps.leave([text]);
            return Ok(());
        }
        steps.watch.during(wait_for(&format!("{unit}.service"), TIMEOUT, is_active)).await??;
        let lists_pods = async || {
            let api = ApiServer::in_file(&self.node.prepared.files.disk, &path)?;
            Ok((api.revision().await?, api))
        };
        let waiting = wait_for("the API server to list pods", TIMEOUT, lists_pods);
        let (revision, api) = steps.watch.during(waiting).await??;
        if self.way.is_some_and(|(_, least)| revision < least) {
            steps.journal.is_placed = false;
            steps.journal.save()?;
            steps.services.stop(true).await?;
            return Err(RecoverError::Unfit(format!(
                "{} has revision {revision}, so it does not use the restored data. It is stopped \
                 again",
                self.server.name
            )));
        }
        steps.done("the API server lists pods");
        steps.read_secrets(&api).await;
        steps.report.kubeconfig = Some(path);
        Ok(())
    }
}
