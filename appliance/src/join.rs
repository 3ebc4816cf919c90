//! Changes this member's entry in the cluster that serves, with the steps of `holdfast join`.

use crate::context::Context;
use crate::decide::{Joining, View};
use crate::state::{Disk, LastRecovery, Record};
use crate::support::now_ms;
use crate::volume;
use anyhow::{Context as _, ensure};
use holdfast_agent::config::EtcdConfig;
use holdfast_agent::etcd::survey::client_config;
use holdfast_api::client::{Client, ClientConfig, Roster};
use holdfast_api::etcdserverpb::AlarmRequest;
use holdfast_restore::grow::join::Join;
use holdfast_restore::grow::{self, GrowDeadlines, GrowError, GrowEvent, GrowRequest};
use holdfast_restore::recover::stopped::make_room;
use std::time::Duration;

/// After this time the member decides again, because the cluster may be gone.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// A learner that the cluster has added.
pub(crate) struct Learner {
    join: Join,
    pub(crate) id: u64,
    /// The flag with the members that the cluster has now.
    pub(crate) flag: String,
}

/// The agent's login, for the other members that serve.
fn connection(context: &Context, view: &View) -> anyhow::Result<ClientConfig> {
    let others = Roster::new(0, view.others_serving().map(|(it, data)| it.entry(data)).collect());
    let endpoints = others.members.iter().flat_map(|it| others.urls_of_cluster(it)).collect();
    Ok(client_config(&EtcdConfig { endpoints, ..context.settings.agent.etcd.clone() })?)
}

fn log() -> impl FnMut(GrowEvent) + Send {
    |event| tracing::info!("Membership: {event}.")
}

async fn in_time<T>(change: impl Future<Output = Result<T, GrowError>>) -> anyhow::Result<T> {
    let done = tokio::time::timeout(CHANGE_TIMEOUT, change).await.ok();
    Ok(done.context("the cluster has not taken the change of its members yet; the log says why")??)
}

pub(crate) async fn remove(context: &Context, view: &View, id: u64) -> anyhow::Result<()> {
    let client = connection(context, view)?;
    let request = GrowRequest { client, members: Vec::new(), deadlines: GrowDeadlines::default() };
    in_time(grow::remove(&request, id, &mut log())).await
}

/// A member writes down that an entry is committed only with the next one. If the last member were
/// killed before that, it would wait for the vote of the one that has left.
pub(crate) async fn persist_removal(context: &Context, view: &View) {
    let entry = async {
        let client = Client::lazy(connection(context, view)?)?;
        // This changes nothing, but goes through raft.
        while client.maintenance().alarm(AlarmRequest::default()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        anyhow::Ok(())
    };
    if !matches!(tokio::time::timeout(CHANGE_TIMEOUT, entry).await, Ok(Ok(()))) {
        tracing::warn!("The other members have taken no request since the removal.");
    }
}

/// Adds the learner, and then moves the old data aside.
pub(crate) async fn add(
    context: &Context,
    view: &View,
    joining: &Joining,
) -> anyhow::Result<Learner> {
    let (settings, client) = (&context.settings, connection(context, view)?);
    let dirs = settings.dirs();
    let planned =
        in_time(Join::plan(client, settings.member(), (&dirs, true), now_ms(), &mut log())).await;
    if let Err(error) = &planned
        && matches!(error.downcast_ref(), Some(GrowError::Directory(_)))
        && !joining.keeps_data
        && view.own.data().is_some()
    {
        // The volume may be too small for both. Once the old data is aside, a person can delete it.
        context.status.update(|current| current.state.disk = Disk::Unknown);
        make_room(&volume::place(settings)?, now_ms())?;
    }
    let join = planned?;
    ensure!(
        (join.cluster_id(), join.keeps_data()) == (joining.cluster_id, joining.keeps_data),
        "the cluster at the members' client URLs is not as they have described it"
    );
    let join = join.unattended(joining.absent.clone());
    let permit = holdfast_policies::outcome::Outcome::new(false).permit()?;
    let (id, start) = in_time(join.add(&mut log(), &permit)).await?;
    context.status.update(|current| current.state.disk = Disk::Unknown);
    let Record { replaced_ids, last_recovery, unchecked, .. } = joining.record.clone();
    let last_recovery =
        last_recovery.map(|recovery| LastRecovery { is_unreported: false, ..recovery });
    context.save(Record {
        last_recovery,
        unchecked,
        ..view.own.entered(joining.cluster_id, &replaced_ids)
    })?;
    Ok(Learner { join, id, flag: format!("--initial-cluster={}", start.initial_cluster) })
}

impl Learner {
    /// Beside the running server: has it promoted, and compares its data.
    pub(crate) async fn finish(self, context: &Context) -> Result<(), GrowError> {
        context.status.wait_for(|current| current.server.is_some()).await;
        let server = context.status.get().server;
        let has_dialled = |id| server.as_ref().is_some_and(|server| server.is_dialled_by(id));
        self.join.finish(self.id, has_dialled, &mut log()).await
    }
}
