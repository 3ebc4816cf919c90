//! The member's process: takes one step after another, until its server has stopped.
//!
//! If no quorum remains at SIGTERM, the member stores a snapshot with the writes that the vault
//! lacks, and exits with 1 if that fails. Replicas get that snapshot only after the next start.

use crate::authentication;
use crate::backups::Backups;
use crate::child::{RESTART_PAUSE, termination};
use crate::commands;
use crate::comparison;
use crate::context::Context;
use crate::decide::{Confirmation, IF_DAMAGED, Step, View};
use crate::founder;
use crate::history;
use crate::join::{self, Learner};
use crate::server;
use crate::settings::{MAX_MEMBERS, Settings};
use crate::sidecar::{Sidecar, report_alarm};
use crate::state::{
    Comparison, Data, Disk, MemberState, Promise, Record, Server, Source, Start, VERSION,
};
use crate::status::{Phase, Status};
use crate::support::describe;
use crate::survey;
use crate::volume;
use anyhow::{Context as _, bail, ensure};
use holdfast_agent::log::upload_spool;
use holdfast_agent::stop::Stop;
use holdfast_agent::vaults::verify::verify;
use holdfast_restore::grow::GrowError;
use holdfast_server::run::supervised::{Standby, Supervisor};
use holdfast_vault::snapshot::SnapshotOptions;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, mpsc};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

/// The pause between two surveys. It grows while they give the same step.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// The longest pause after steps that have failed. Each may have read the whole vault.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(30);
/// The most comparisons with other processes that are remembered.
const MAX_COMPARED: usize = 2 * MAX_MEMBERS;
/// How long the agent may take to store the end of its log, beyond `shutdownGrace`.
const AGENT_STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a member that stops waits for the vault to open.
const LAST_WRITES_TIMEOUT: Duration = Duration::from_secs(20);

struct Member {
    context: Rc<Context>,
    /// `None` once the server has the ports.
    standby: Option<Standby>,
    stop_server: Rc<Notify>,
    server_end: mpsc::Sender<server::End>,
    confirmation: Confirmation,
    /// The step of the last survey.
    step: Option<Step>,
    /// Whether `run.rootPasswordFile` has had its effect.
    has_checked_auth: bool,
    /// Whether the disk has refused its record. The agent takes no backup on an unchecked one.
    has_unsaved_record: bool,
    /// When the comparisons that have failed are repeated, and the pause before that.
    compare_again: Option<(Instant, Duration)>,
}

/// Why the process ends.
enum End {
    Signal,
    /// The decision has stopped the server. `true`: in order to go back to a moment.
    Stop(bool),
    Server(server::End),
}

pub(crate) async fn run(settings: Settings) -> anyhow::Result<()> {
    let termination = termination()?;
    let mut state = MemberState {
        version: VERSION,
        name: settings.server.name.clone(),
        installation: settings.installation.clone(),
        configured: settings.configured.clone(),
        client_urls: settings.member().client_urls,
        process_id: getrandom::u64()?,
        ..MemberState::default()
    };
    state.record = state.entered(0, &[]);
    let status = Arc::new(Status::new(state));
    let supervisor: Arc<dyn Supervisor> = status.clone();
    let standby = Standby::open(&settings.server, &supervisor).await?;
    let context = Rc::new(Context::new(settings, status, standby.peers()));
    commands::listen(&context);
    let (sidecar, (server_end, mut ended)) = (Sidecar::start(context.clone()), mpsc::channel(1));
    let mut member = Member {
        context: context.clone(),
        standby: Some(standby),
        stop_server: Rc::default(),
        server_end,
        confirmation: Confirmation::default(),
        step: None,
        has_checked_auth: false,
        has_unsaved_record: false,
        compare_again: None,
    };
    let end = tokio::select! {
        end = member.take_steps() => end,
        () = termination => End::Signal,
        Some(end) = ended.recv() => End::Server(end),
    };

    context.status.announce(Phase::Stopping, "stops");
    let is_signal = matches!(end, End::Signal);
    let grace = if is_signal { context.settings.agent.shutdown_grace } else { Duration::ZERO };
    sidecar.stop(grace + AGENT_STOP_TIMEOUT).await;
    match end {
        End::Server(server::End::Failed(cause)) => {
            show_failure(&context, &supervisor, &cause).await
        }
        End::Server(end) => retire_if_proven(&context, &end).await,
        _ if context.status.get().state.server == Server::Stopped => Ok(()),
        End::Signal | End::Stop(_) => {
            member.stop_server.notify_one();
            match ended.recv().await {
                Some(server::End::Failed(cause)) => bail!(cause),
                Some(server::End::LostEntries) => bail!("its WAL has lost entries"),
                _ => {}
            }
            if is_signal || matches!(end, End::Stop(true)) {
                store_last_writes(&context)
                    .await
                    .context("the last writes are only on the disk")?;
            }
            Ok(())
        }
    }
}

/// After the server has ended by itself.
async fn retire_if_proven(context: &Context, end: &server::End) -> anyhow::Result<()> {
    // `holdfast member leave` gets its answer first.
    let _turn = context.turn.lock().await;
    let state = context.status.get().state;
    let reason = match end {
        server::End::LostEntries => "its WAL has lost entries",
        _ if state.record.has_left => "it has left the cluster",
        // After the restart, only a quorum's member list shows a removal.
        _ => {
            tracing::warn!("The server has ended, as if it had been removed.");
            return Ok(());
        }
    };
    context.status.announce(Phase::Recovering, format!("will not use its data: {reason}"));
    context.save(state.retired(state.record.promise.clone()))
}

/// Keeps the pages and the socket open for a moment, so that a person can see it and answer.
async fn show_failure(
    context: &Context,
    supervisor: &Arc<dyn Supervisor>,
    cause: &str,
) -> anyhow::Result<()> {
    let text = format!(
        "has a server that fails: {cause}. If its data is at fault, run `holdfast member join`"
    );
    context.status.update(|current| (current.server, current.state.disk) = (None, Disk::Unknown));
    context.status.announce(Phase::Failing, &text);
    let _standby = Standby::open(&context.settings.server, supervisor).await?;
    tokio::join!(sleep(RESTART_PAUSE), report_alarm(context, format!("it {text}")));
    drop(context.turn.lock().await);
    Ok(())
}

/// The server takes writes after its agent has stopped. While a quorum remains, the others have
/// those too.
async fn store_last_writes(context: &Context) -> anyhow::Result<()> {
    context.status.update(|current| current.serves_clients = false);
    let (view, settings) = (survey::members(context).await, &context.settings);
    let server = context.status.get().server.filter(|_| view.serving().next().is_none());
    let Some(server) = server else { return Ok(()) };
    let record = context.status.get().state.record;
    let Some(data) = server.last_data(settings, &record).await? else { return Ok(()) };
    let opened = timeout(LAST_WRITES_TIMEOUT, Backups::open(settings)).await;
    let mut backups = opened.ok().context("the store gives no answer")??;
    let stored = backups.state().await?;
    ensure!(
        !stored.has_data || stored.cluster_id == data.cluster_id,
        "the vault has another cluster"
    );
    let is_behind = |backups: &Backups| {
        // Changes of users raise no revision, and only a snapshot has them.
        let index = if data.auth_revision > Some(1) { data.applied_index } else { 0 };
        (backups.position().1, backups.raft_index()) < (data.revision, index)
    };
    if is_behind(&backups) {
        // After a compaction, or if only users differ, the vault would take old data.
        if let Some(start) = view.own.record.unchecked {
            // Other voters could not show later that they have users from after their start.
            let has_same_users = data.auth_revision <= Some(start.auth_revision.max(1));
            ensure!(
                (has_same_users || data.is_sole_voter())
                    && start.revision >= stored.revision
                    && backups.users().await?.were_in(start, false),
                "it is not known whether its data continues the vault's"
            );
            // Otherwise the next check would compare that start with this snapshot.
            context.save(Record {
                unchecked: None,
                logged_epoch: None,
                ..context.status.get().state.record
            })?;
        }
        let ids = (data.cluster_id, data.member_id);
        let known = backups.vault.head().number;
        let outcome =
            backups.store(settings, &settings.dirs().db(), ids, SnapshotOptions::default()).await;
        if outcome.is_err() {
            // Another member may have been faster. But what is new may also be this member's own
            // damaged snapshot, or that of a recovery.
            let mut now = Backups::of(backups.vault).await;
            if is_behind(&now) || now.state().await?.cluster_id != data.cluster_id {
                return outcome;
            }
            verify(&mut now.vault, known + 1, &Stop::default()).await?;
        }
    }
    tracing::info!(revision = data.revision, "The vault has this member's last write.");
    Ok(())
}

impl Member {
    async fn take_steps(&mut self) -> End {
        let context = self.context.clone();
        let (mut pause, mut retry_pause) = (MIN_PAUSE, MIN_PAUSE * 5);
        loop {
            let last = self.step.take();
            let outcome = {
                let _turn = context.turn.lock().await;
                Box::pin(self.turn()).await
            };
            pause = match outcome {
                Ok(ControlFlow::Break(end)) => return end,
                Ok(ControlFlow::Continue(())) if self.step == last => MAX_PAUSE.min(pause * 3 / 2),
                Ok(ControlFlow::Continue(())) => MIN_PAUSE,
                Err(error) => {
                    let mut text =
                        format!("cannot go on, and will try again: {}", describe(&error));
                    if volume::is_crowded(&context.settings) {
                        text.push_str(". `holdfast member clean` makes room");
                    } else if matches!(self.step, Some(Step::Compare | Step::Found(_))) {
                        text = format!("{text}. {IF_DAMAGED}");
                    }
                    context.status.announce(Phase::Failing, text);
                    retry_pause = MAX_RETRY_PAUSE.min(retry_pause * 3 / 2);
                    retry_pause
                }
            };
            let _ = timeout(pause, context.wake.notified()).await;
        }
    }

    /// One survey, and its step.
    async fn turn(&mut self) -> anyhow::Result<ControlFlow<End>> {
        let context = self.context.clone();
        let (status, own) = (&context.status, context.status.get().state);
        if own.server == Server::Stopped && own.disk == Disk::Unknown {
            self.open_volume(&own).await?;
        }
        if self.compare_again.is_some_and(|(due, _)| due <= Instant::now()) {
            status
                .update(|current| current.state.compared.retain(|_, old| old.failure().is_none()));
        }
        let (view, step) = survey::next_step(&context).await;
        // A new position is no reason to survey more often.
        self.step = Some(if let Step::Serve(_) = step { Step::Serve(None) } else { step.clone() });
        if !self.confirmation.allows(&view, &step) {
            return Ok(ControlFlow::Continue(()));
        }
        self.take(&view, &step).await
    }

    async fn take(&mut self, view: &View, step: &Step) -> anyhow::Result<ControlFlow<End>> {
        let context = self.context.clone();
        let status = &context.status;
        match step {
            Step::ReadVault => {}
            Step::Serve(checked) => self.serve(view, *checked).await?,
            Step::Wait(what) => status.announce(Phase::Waiting, format!("waits for {what}")),
            Step::Ask(question) | Step::Diverged(question) => {
                let has_diverged = matches!(step, Step::Diverged(_));
                self.note(|state| state.record.has_diverged |= has_diverged);
                status.update(|current| current.state.has_majority = false);
                status.announce(Phase::Asking, format!("needs a person: {question}"));
            }
            Step::Idle => status.announce(
                Phase::Left,
                "has left the cluster; `holdfast member join` brings it back",
            ),
            Step::Start(start) => self.start_on_data(&view.own, *start).await?,
            Step::Unchecked(start) => self.note(|state| state.set_unchecked(Some(*start))),
            Step::Checked(processes) => {
                status.update(|current| current.state.checked_with.clone_from(processes));
                self.note(|state| state.set_unchecked(None));
                context.history.set(None);
            }
            Step::CompareWith(name) => self.compare_with(view, name).await,
            Step::Stop => {
                let goes_back = view.order().is_some_and(|(_, order)| order.source.is_moment());
                return Ok(ControlFlow::Break(End::Stop(goes_back)));
            }
            Step::Retire(reason) => {
                status.announce(Phase::Recovering, format!("will not use its data: {reason}"));
                context.save(view.own.retired(None))?;
            }
            Step::Remove(id) => {
                status.announce(Phase::Joining, format!("removes the unused entry {id:x}"));
                join::remove(&context, view, *id).await?;
            }
            Step::Join(joining) => {
                status.announce(Phase::Joining, "joins as a learner");
                let learner = join::add(&context, view, joining).await?;
                let (cluster_id, member_id) = (joining.cluster_id, learner.id);
                self.start(Data { cluster_id, member_id, ..Data::default() }, Some(learner)).await;
            }
            Step::Promise(timeline) => {
                let promise =
                    Promise { timeline: timeline.clone(), nonce: getrandom::u64()?, order: None };
                context.save(view.own.retired(Some(promise)))?;
                status.announce(Phase::Recovering, "agrees to a new cluster");
            }
            Step::Compare => {
                self.compare(view).await.or_else(|error| self.skip_comparison(view, error))?;
            }
            Step::Found(foundation) => {
                // A failure may have changed the files, or may come from a change in them.
                let founded = founder::found(&context, &view.own, foundation).await;
                status.update(|current| current.state.compared_with = None);
                founded.or_else(|error| volume::place(&context.settings).and(Err(error)))?;
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    async fn open_volume(&self, own: &MemberState) -> anyhow::Result<()> {
        let Context { settings, status, .. } = &*self.context;
        status.announce(Phase::Starting, "checks its files");
        let blank = own.entered(0, &[]);
        let record = volume::read_record(settings, &blank)?.unwrap_or(blank);
        status.update(|current| current.state.record = record.clone());
        let disk = volume::examine(settings, &record, None).await?;
        if let Disk::Holds(data) = &disk {
            data.damage.iter().for_each(|damage| tracing::error!(damage, "The data is damaged."));
        }
        status.update(|current| (current.state.disk, current.state.compared_with) = (disk, None));
        Ok(())
    }

    /// The spool may have revisions that damaged files lack. If it adds some to the vault, all
    /// members compare again.
    async fn compare(&self, view: &View) -> anyhow::Result<()> {
        let Context { settings, status, .. } = &*self.context;
        status.announce(Phase::Recovering, "compares its data with the vault");
        let mut backups = Backups::open(settings).await?;
        let (position, stored) = (backups.position(), backups.state().await?);
        upload_spool(&settings.agent.state_directory, &backups.vault).await?;
        let state = match view.own.data() {
            Some(data) if stored.has_data && data.cluster_id == stored.cluster_id => {
                Some(backups.read(Source::Vault).await?.1)
            }
            _ => None,
        };
        let disk = volume::examine(settings, &view.own.record, state.as_ref()).await?;
        status.update(|current| {
            (current.state.disk, current.state.compared_with) = (disk, Some(position));
        });
        Ok(())
    }

    /// A damaged vault must not hold up a start. No recovery accepts the revision that is noted.
    fn skip_comparison(&self, view: &View, error: anyhow::Error) -> anyhow::Result<()> {
        if view.own.usable().is_none() {
            return Err(error);
        }
        tracing::warn!(error = describe(&error), "Cannot compare its data with the vault.");
        let skipped = view.vault().map(|vault| (vault.timeline.clone(), -1));
        self.context.status.update(|current| current.state.compared_with = skipped);
        Ok(())
    }

    /// Changes its record even if the disk is full, which must not make the member unready.
    fn note(&mut self, change: impl FnOnce(&mut MemberState)) {
        let status = &self.context.status;
        let before = status.get().state.record;
        status.update(|current| change(&mut current.state));
        let record = status.get().state.record;
        if record != before || self.has_unsaved_record {
            let failure = self.context.save(record).err();
            if let Some(error) = failure.as_ref().filter(|_| !self.has_unsaved_record) {
                tracing::error!(error = describe(error), "Cannot write the member's record.");
            }
            self.has_unsaved_record = failure.is_some();
        }
    }

    /// After a failure, the decision goes on to another member.
    async fn compare_with(&mut self, view: &View, name: &str) {
        let Context { status, wake, .. } = &*self.context;
        let Some(Ok(other)) = view.others.get(name) else { return };
        if !view.own.is_ready {
            status.announce(Phase::Waiting, format!("waits for the comparison with {name}"));
        }
        let url = view.roster().get(&other.name).map(ToString::to_string).unwrap_or_default();
        let result = match comparison::is_equal(&self.context, other, &url).await {
            Ok(true) => Comparison::Equal,
            Ok(false) => Comparison::Differs,
            Err(error) => {
                let reason = describe(&error);
                tracing::warn!(member = name, reason, "Cannot compare the data.");
                // The pauses grow, because each attempt may hash two databases.
                let pause = self.compare_again.map_or(MIN_PAUSE * 5, |(_, last)| last * 3 / 2);
                let pause = pause.min(MAX_RETRY_PAUSE);
                self.compare_again = Some((Instant::now() + pause, pause));
                Comparison::Impossible(reason)
            }
        };
        status.update(|current| {
            let compared = &mut current.state.compared;
            if compared.len() >= MAX_COMPARED {
                compared.retain(|id, _| view.members().any(|member| member.process_id == *id));
            }
            compared.insert(other.process_id, result);
        });
        wake.notify_one();
    }

    async fn serve(&mut self, view: &View, checked: Option<Start>) -> anyhow::Result<()> {
        self.note(|state| state.record.has_diverged = false);
        let Context { settings, status, .. } = &*self.context;
        if let Some(checked) = checked {
            status.update(|current| current.state.last_checked = checked);
        }
        let current = status.get();
        if current.state.record.has_left {
            // `holdfast member leave` was interrupted before the entry was removed.
            self.context.save(Record { has_left: false, ..current.state.record.clone() })?;
        }
        let Some(server) = current.server else { return Ok(()) };
        if let Some(file) = &settings.agent.run.root_password_file
            && !self.has_checked_auth
            && !server.is_auth_enabled(settings).await?
        {
            authentication::enable(&settings.agent.etcd, file)
                .await
                .context("run.rootPasswordFile")?;
        }
        self.has_checked_auth = true;
        if current.state.record.cluster_id == 0 {
            // The data is from a server that ran without `holdfast run`.
            let cluster_id = view.own.data().map_or(0, |data| data.cluster_id);
            self.context.save(Record { cluster_id, ..status.get().state.record })?;
        }
        status.update(|current| current.state.has_majority = true);
        status.announce(Phase::Serving, "serves");
        Ok(())
    }

    async fn start_on_data(&mut self, own: &MemberState, start: Start) -> anyhow::Result<()> {
        self.context.status.announce(Phase::Starting, "starts on its data");
        self.context.save(Record { unchecked: Some(start), ..own.record.clone() })?;
        self.context.status.update(|current| current.state.last_checked = start);
        self.start(own.data().cloned().unwrap_or_default(), None).await;
        Ok(())
    }

    async fn start(&mut self, data: Data, learner: Option<Learner>) {
        let Some(standby) = self.standby.take() else { return };
        standby.close().await;
        let (context, is_joining) = (self.context.clone(), learner.is_some());
        context.status.update(|current| {
            let state = &mut current.state;
            (state.server, state.disk, state.is_joining, state.floor) =
                (Server::Running, Disk::Unknown, is_joining, None);
        });
        let flag = learner.as_ref().map(|learner| learner.flag.clone());
        let (own, stop, end) = (context.clone(), self.stop_server.clone(), self.server_end.clone());
        spawn_local(async move {
            end.send(server::serve(&own, (data, flag), stop.notified()).await).await
        });
        let own = context.clone();
        spawn_local(async move { history::check(&own).await });
        let Some(learner) = learner else { return };
        spawn_local(async move {
            match learner.finish(&context).await {
                Ok(()) => {}
                Err(error @ GrowError::HashDiffers { .. }) => {
                    // It counts in this process even if the disk does not take it.
                    let difference = Some(error.to_string());
                    context.status.update(|current| current.state.record.difference = difference);
                    if let Err(error) = context.save(context.status.get().state.record) {
                        let error = describe(&error);
                        tracing::error!(error, "A restart will forget that the data differs.");
                    }
                }
                Err(error) => tracing::warn!(%error, "The join is not complete."),
            }
            context.status.update(|current| current.state.is_joining = false);
            context.wake.notify_one();
        });
    }
}
