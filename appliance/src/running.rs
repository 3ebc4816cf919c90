//! What a running server tells, whether it is the bundled one or upstream's etcd.

mod upstream;

pub(crate) use upstream::Upstream;

use crate::settings::Settings;
use crate::state::{Data, Peer, Record};
use crate::volume;
use holdfast_server::member::Member;
use std::sync::Arc;
use std::time::Duration;

/// How long a quorum may take to confirm a read.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// A server that has opened its files.
#[derive(Clone)]
pub(crate) enum Running {
    Bundled(Arc<dyn Member>),
    Upstream(Arc<Upstream>),
}

/// What a server says about itself.
pub(crate) struct Answer {
    pub(crate) data: Data,
    /// Whether it is a voter, and a quorum has confirmed a read since the question was asked.
    pub(crate) has_quorum: bool,
    pub(crate) is_leader: bool,
}

fn data_of(member: &dyn Member) -> Data {
    let position = member.position();
    Data {
        cluster_id: position.cluster_id,
        member_id: position.member_id,
        revision: position.revision,
        applied_index: member.applied_index(),
        auth_revision: Some(member.auth_revision()),
        members: Vec::from_iter(member.members().into_iter().map(|member| Peer {
            id: member.id,
            name: member.name,
            peer_urls: member.peer_urls,
            is_learner: member.is_learner,
        })),
        ..Data::default()
    }
}

impl Running {
    /// Its data is no older than the read. `None`: it gives no answer.
    pub(crate) async fn ask(&self) -> Option<Answer> {
        let member = match self {
            Running::Bundled(member) => member,
            Running::Upstream(upstream) => return upstream.ask().await,
        };
        let leader = *member.leader().borrow();
        let has_quorum = leader != 0
            && matches!(tokio::time::timeout(READ_TIMEOUT, member.read(false)).await, Ok(Ok(())))
            && !member.is_learner();
        let data = data_of(&**member);
        Some(Answer { has_quorum, is_leader: leader == data.member_id, data })
    }

    /// Once it has stopped: its data.
    pub(crate) async fn last_data(
        &self,
        settings: &Settings,
        record: &Record,
    ) -> anyhow::Result<Option<Data>> {
        Ok(match self {
            Running::Bundled(member) => Some(data_of(&**member)),
            Running::Upstream(_) => volume::examine(settings, record, None).await?.into_data(),
        })
    }

    /// Whether that member has connected to it. Upstream's etcd does not tell, so with that server
    /// a learner can be promoted although one voter cannot reach it.
    pub(crate) fn is_dialled_by(&self, id: u64) -> bool {
        match self {
            Running::Bundled(member) => member.is_dialled_by(id),
            Running::Upstream(_) => true,
        }
    }

    pub(crate) async fn is_auth_enabled(&self, settings: &Settings) -> anyhow::Result<bool> {
        match self {
            Running::Bundled(member) => Ok(member.is_auth_enabled()),
            Running::Upstream(_) => upstream::is_auth_enabled(&settings.agent.etcd).await,
        }
    }

    pub(crate) async fn alarms(&self, settings: &Settings) -> Vec<String> {
        match self {
            Running::Bundled(member) => Vec::from_iter(member.alarms().iter().map(|alarm| {
                format!("{} on member {:x}", alarm.alarm().as_str_name(), alarm.member_id)
            })),
            Running::Upstream(_) => upstream::alarms(&settings.agent.etcd).await,
        }
    }
}
