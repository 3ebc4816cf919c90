//! What each step does to the clusters, the agents and the stores.

use crate::agent::Agent;
use crate::causes::Cause;
use crate::clients::check_watch;
use crate::cluster::{self, Cluster};
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::model::Deletion;
use crate::policy::{Policy, Promised};
use crate::restores::{Choice, Kind, NEVER_HAD, PEER_URL};
use crate::site::{self, Output};
use crate::status::Status;
use crate::step::{Action, NODES, Step};
use crate::verdict::Owed;
use std::process::Command;
use std::time::Duration;

/// A little more than the shortest `revisionLog.window`.
const PAST_WINDOW: Duration = Duration::from_secs(62);

impl Life {
    pub(crate) async fn take(&mut self, Step { action, number }: Step) -> Checked {
        let (node, production, model) = (number % NODES, &mut self.production, &mut self.model);
        match action {
            Action::Write => production.write(model, number).await,
            Action::Churn => self.churn().await,
            Action::Delete => self.delete_much().await,
            Action::Compact => self.compact(number).await,
            Action::Start => production.agents[node].start(&self.site).await,
            Action::Stop => drop(production.stop_agents().await),
            Action::Kill => {
                production.write(model, 1).await;
                production.agents[node].kill();
                self.is_logging = false;
            }
            Action::Once => self.back_up(node).await?,
            Action::RestoreNewest => self.replace(Kind::Newest, number).await?,
            Action::RestoreRevision => self.replace(Kind::Revision, number).await?,
            Action::RestoreTime => self.replace(Kind::Time, number).await?,
            Action::RestoreSnapshot => self.replace(Kind::Snapshot, number).await?,
            Action::RestoreBeforeDelete => self.replace(Kind::BeforeDelete, number).await?,
            Action::Undo => self.undo().await?,
            Action::Copy => self.copy().await,
            Action::Force => self.force().await,
            Action::ForceCopy => self.force_copy(number).await,
            Action::Rehearse => self.rehearse(number).await?,
            Action::EndRehearsal => self.end_rehearsal(),
            Action::TakeOver => self.take_over().await?,
            Action::Rotate => self.rotate(number.is_multiple_of(2)).await?,
            Action::Prune => self.prune().await?,
            Action::PruneLog => {
                tokio::time::sleep(PAST_WINDOW).await;
                self.prune().await?;
            }
            Action::Lose => self.lose(0, number).await?,
            Action::LoseInReplica => self.lose(1, number).await?,
            Action::Promote => self.promote().await?,
            Action::Clock => self.set_clock(number),
            Action::Drill => self.drill(number, false).await?,
            Action::DrillOutside => self.drill(number, true).await?,
            Action::Wipe => self.wipe(number).await?,
            Action::EditFile => self.edit_file(node).await?,
            Action::LoseFile => self.lose_file(node).await?,
            Action::Configure => self.reconfigure(node, Policy::any(number / NODES)).await?,
            Action::Later => self.pass_time(number).await?,
            Action::PruneByFlags => self.prune_by_flags(number).await?,
            Action::RotateAsKubernetes => self.rotate_as_kubernetes(number).await?,
            Action::OverwriteKeys => self.overwrite_keys(node).await?,
            Action::Expire => self.expire(number).await?,
            Action::Archive => self.archive(number).await?,
            Action::LoseAny => self.lose_any(number).await?,
            Action::Fill => self.fill(number).await?,
            Action::Diverge => self.diverge(number).await?,
            Action::Users => self.change_users(number).await?,
            Action::Gap => self.leave_gap(number).await?,
            Action::Hole => self.leave_hole(number).await?,
            Action::RollBack => self.roll_back(number).await?,
            Action::LosePinned => self.lose_pinned().await?,
            Action::Lock => self.lock(number).await?,
        }
        Ok(())
    }

    async fn churn(&mut self) {
        self.causes.insert(Cause::Gap);
        self.production.churn(&mut self.model).await;
    }

    async fn delete_much(&mut self) {
        let deletion = self.production.delete_much(&mut self.model).await;
        self.model.deletion = Some(Deletion { is_logged: self.is_logging, ..deletion });
    }

    /// Compacts all but so many revisions.
    pub(crate) async fn compact(&mut self, kept: usize) {
        self.causes.insert(Cause::Gap);
        self.production.compact(&self.model, kept).await;
    }

    pub(crate) async fn start_agents(&mut self, nodes: &[usize]) {
        for node in nodes {
            self.production.agents[*node].start(&self.site).await;
        }
    }

    pub(crate) async fn kill_etcd(&mut self) {
        self.production.etcd.kill().await;
        self.causes.insert(Cause::Outage);
        self.is_logging = false;
    }

    /// Production's data may no longer continue what the vault holds.
    pub(crate) fn note_new_history(&mut self) {
        self.causes.insert(Cause::NewHistory);
        (self.is_known, self.is_contested) = (false, true);
        self.history_began = self.model.states.len();
        // The deletion may be in a history that is no longer the newest.
        self.model.deletion.iter_mut().for_each(|deletion| deletion.is_logged = false);
    }

    /// Restores in place of production. Its agents keep running.
    pub(crate) async fn replace(&mut self, kind: Kind, number: usize) -> Checked {
        // This also shows that the member will accept a write.
        let trial = async |status: &Status| {
            self.try_out(&self.choose(status, 0, kind, number).await?).await
        };
        if self.while_unchanged(trial).await?.is_empty() {
            return Ok(());
        }
        self.kill_etcd().await;
        let (data_dir, peer_url) = (self.production.data_dir(), self.production.etcd.peer_url());
        let restore = async |status: &Status| {
            let choice = self.choose(status, 0, kind, number).await?;
            self.restore(&choice, &data_dir, &peer_url, number.is_multiple_of(2)).await
        };
        let (output, seen) = (self.while_unchanged(restore).await?, self.production.state());
        if output.is_some() {
            self.production.before_restore = Some(seen);
            self.note_new_history();
        }
        self.boot().await?;
        self.resume_watch(seen, output.filter(|_| number.is_multiple_of(2))).await
    }

    /// A client has `seen` a state of production, whose data this command has then replaced.
    async fn resume_watch(&self, seen: usize, output: Option<Output>) -> Checked {
        let Some(output) = output else { return Ok(()) };
        check_watch(&self.production.client, &self.model.states[seen].contents, &output).await
    }

    /// Starts production's etcd, which must serve a state that it had before.
    pub(crate) async fn boot(&mut self) -> Checked {
        let found = self.production.boot(&mut self.model).await;
        self.site.note(&format!("  etcd serves revision {}", found.revision));

        // One of them is the state that was just added.
        if self.model.matching(&found).len() < 2 {
            self.model.states.pop();
            return fail(NEVER_HAD, self.model.nearest(&found));
        }
        Ok(())
    }

    async fn undo(&mut self) -> Checked {
        let Some(before) = self.production.before_restore.take() else { return Ok(()) };
        self.kill_etcd().await;
        let data_dir = self.production.data_dir();
        let (seen, keeps_revision) = (self.production.state(), self.model.states.len() % 3 == 2);
        let mut args = vec!["undo", "--data-dir", &data_dir];
        args.extend(keeps_revision.then_some("--bump=none"));
        let command = |more: &[&str]| self.command(&[&args, more].concat());
        let output = self.change(command, &data_dir, Owed::Success).await?;
        self.note_new_history();
        let found = self.production.boot(&mut self.model).await;
        let expected = &self.model.states[before].contents;
        if found.records != expected.records || keeps_revision && found != *expected {
            let text = output.map(|output| output.text).unwrap_or_default();
            return fail("undo does not bring the cluster back", text);
        }
        self.resume_watch(seen, output.filter(|_| !keeps_revision)).await
    }

    async fn copy(&mut self) {
        self.kill_etcd().await;
        let (from, to) = (self.production.data_dir(), self.production.data_dir() + ".copy");
        site::remove(&to);
        holdfast_peers::run(Command::new("cp").args(["-a", "--sparse=always", &from, &to]));
        self.production.copy = Some(to);
        self.production.boot(&mut self.model).await;
    }

    async fn force_copy(&mut self, writes: usize) {
        let Some(copy) = self.production.copy.take() else { return };
        if !writes.is_multiple_of(2) {
            self.production.agents.iter_mut().for_each(Agent::kill);
        }
        self.kill_etcd().await;
        site::remove(self.production.data_dir());
        std::fs::rename(copy, self.production.data_dir()).expect("the folder is ours");
        self.production.before_restore = None;
        self.force().await;
        self.production.write(&mut self.model, writes).await;
    }

    async fn force(&mut self) {
        self.kill_etcd().await;
        self.note_new_history();
        self.production.etcd.flags().push("--force-new-cluster".to_owned());
        let found = self.production.boot(&mut self.model).await;
        self.production.etcd.flags().pop();
        self.site.note(&format!("  etcd serves revision {}", found.revision));
    }

    async fn rehearse(&mut self, number: usize) -> Checked {
        self.end_rehearsal();
        let name = format!("rehearsal{}", self.model.states.len());
        let data_dir = self.site.path(&name);
        let choice = self.choose(&self.status().await, 0, Kind::any(number / 2), number).await?;
        // The other checks judge the promise, at a time when they can repeat the restore.
        let choice = Choice { is_promised: false, ..choice };
        if self.restore(&choice, &data_dir, PEER_URL, number.is_multiple_of(2)).await?.is_none() {
            return Ok(());
        }
        let etcd = cluster::start_member(self.production.etcd.version(), &data_dir).await;
        let mut rehearsal = Cluster::new(&name, etcd, &self.site, &mut self.model).await;
        rehearsal.write(&mut self.model, 1 + number % 5).await;
        rehearsal.agents[0].start(&self.site).await;
        self.rehearsal = Some(rehearsal);
        self.stored = None;
        self.causes.extend([Cause::Rival, Cause::NewHistory]);
        self.is_contested = !self.is_known;
        // While production has no agent, the rehearsal's history may become the newest.
        self.model.deletion.iter_mut().for_each(|deletion| deletion.is_logged = false);
        Ok(())
    }

    pub(crate) fn end_rehearsal(&mut self) {
        if let Some(rehearsal) = self.rehearsal.take() {
            self.model.end(rehearsal.state());
        }
    }

    async fn take_over(&mut self) -> Checked {
        let Some(rehearsal) = &mut self.rehearsal else { return Ok(()) };
        std::mem::swap(&mut self.production, rehearsal);
        self.promised.policies = Default::default();
        self.note_new_history();
        self.is_logging = false;
        let output = self.production.agents[0].once(&self.site, &["--take-over"]).await;
        self.check_owed(&output, Owed::Success)?;
        // The one command must be enough, if an agent goes on writing the history.
        self.is_contested = !self.production.has_agent();
        self.await_backups().await?;
        self.is_contested = true;
        Ok(())
    }

    /// From now on a prune may have removed objects, also lost ones.
    pub(crate) fn note_prune(&mut self) {
        self.has_pruned = true;
        self.holes.clear();
    }

    async fn prune(&mut self) -> Checked {
        self.note_prune();
        self.promised.keep_last(1);
        for line in [&["vault", "pack"][..], &["vault", "prune", "--keep-last=1", "--grace=0s"]] {
            let output = self.holdfast(line).await;
            self.site.note(&format!("  {}", output.out.lines().last().unwrap_or_default()));
            self.check_prune(&output)?;
        }
        Ok(())
    }

    /// Packing and pruning need a true cause for any exit code but 0.
    pub(crate) fn check_prune(&self, output: &Output) -> Checked {
        if output.succeeded {
            return Ok(());
        }
        self.check_owed(output, self.owed_by_backup())?;
        self.true_cause(output.error()).map(drop)
    }

    async fn promote(&mut self) -> Checked {
        if self.site.stores.len() < 2 {
            return Ok(());
        }
        self.end_rehearsal();
        let ran = self.production.stop_agents().await;
        let folder = self.site.folder_of(0).expect("there is a vault");
        let emptied = self.site.stores.remove(0);
        site::remove(&folder);
        self.site.unarchive();
        self.stored = None;
        self.holes.retain(|hole| !hole.starts_with(&folder));
        self.promised = Promised { has_had_retention: true, ..Promised::default() };
        // The vault knows a node's old list of replicas until that node runs again.
        self.causes.extend([Cause::Promotion, Cause::Disagreement]);
        self.is_logging = false;
        self.production.configure(&self.site);
        if self.succeed(&["vault", "copy", "--to", &emptied]).await? {
            self.site.stores.push(emptied);
            self.production.configure(&self.site);
        }
        self.start_agents(&ran).await;
        Ok(())
    }

    pub(crate) fn set_clock(&mut self, number: usize) {
        self.site.set_skew([0, -3600, 3600][number % 3]);
        self.is_clock_right = number.is_multiple_of(3);
        if !self.is_clock_right {
            self.causes.insert(Cause::Clock);
        }
    }
}
