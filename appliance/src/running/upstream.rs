//! Asks upstream's etcd. Its metrics and its member list need neither a quorum nor a login.

use super::{Answer, READ_TIMEOUT};
use crate::state::{Data, Peer};
use crate::support::describe;
use anyhow::Context;
use holdfast_agent::config::EtcdConfig;
use holdfast_agent::etcd::survey::connect;
use holdfast_api::etcdserverpb::{AuthStatusRequest, StatusRequest};
use holdfast_core::membership::Member;
use holdfast_server::run::supervised::Peers;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const WATCH_EVERY: Duration = Duration::from_secs(10);

/// A running etcd.
pub(crate) struct Upstream {
    pub(crate) peers: Peers,
    pub(crate) metrics_url: String,
    pub(crate) peer_url: String,
    /// Its ids, and its position at the start.
    pub(crate) data: Data,
}

impl Upstream {
    async fn get(&self, url: &str, path: &str) -> Option<Vec<u8>> {
        Some(timeout(READ_TIMEOUT, self.peers.get(url, path)).await.ok()?.ok()?.to_vec())
    }

    /// Ends when its metrics have not answered for so long. The attempts are counted, since the
    /// whole machine may have been paused.
    pub(crate) async fn until_silent(&self, limit: Duration) {
        let mut silent = Duration::ZERO;
        while silent < limit {
            sleep(WATCH_EVERY).await;
            let answers = self.get(&self.metrics_url, "/metrics").await.is_some();
            silent = if answers { Duration::ZERO } else { silent + WATCH_EVERY + READ_TIMEOUT };
        }
    }

    /// Without a quorum.
    pub(crate) async fn data(&self) -> Option<Answer> {
        let page = String::from_utf8(self.get(&self.metrics_url, "/metrics").await?).ok()?;
        let number = |name: &str| {
            let text = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
            // Large numbers have an exponent.
            format!("{:.0}", text.trim().parse::<f64>().ok()?).parse::<u64>().ok()
        };
        // Another program may have got the port first.
        number(&format!("etcd_server_id{{server_id=\"{:x}\"}}", self.data.member_id))?;
        let listed: Vec<serde_json::Value> =
            serde_json::from_slice(&self.get(&self.peer_url, "/members").await?).ok()?;
        let members = listed.iter().map(|entry| Member::from_json(entry.to_string().as_bytes()));
        let revision = number("etcd_debugging_mvcc_current_revision")?.try_into().ok()?;
        // This is 0 until the first entry is applied.
        let applied_index = number("etcd_server_proposals_applied_total")?;
        let data = Data {
            cluster_id: self.data.cluster_id,
            member_id: self.data.member_id,
            revision: self.data.revision.max(revision),
            applied_index: self.data.applied_index.max(applied_index),
            auth_revision: number("etcd_debugging_auth_revision"),
            members: members.map(|member| member.map(Peer::from)).collect::<Result<_, _>>().ok()?,
            ..Data::default()
        };
        let has_quorum =
            number("etcd_server_has_leader")? == 1 && number("etcd_server_is_learner")? == 0;
        Some(Answer { data, has_quorum, is_leader: number("etcd_server_is_leader")? == 1 })
    }

    pub(super) async fn ask(&self) -> Option<Answer> {
        let has_read = self.get(&self.metrics_url, "/readyz/linearizable_read").await.is_some();
        let answer = self.data().await?;
        Some(Answer { has_quorum: answer.has_quorum && has_read, ..answer })
    }
}

pub(super) async fn is_auth_enabled(etcd: &EtcdConfig) -> anyhow::Result<bool> {
    // A wrong password must not hide the answer.
    let client = connect(&EtcdConfig { user: None, password_file: None, ..etcd.clone() })?;
    let refusals = ["user name is empty", "permission denied", "user name not found"];
    match client.auth().auth_status(AuthStatusRequest {}).await {
        Err(status) if refusals.iter().any(|text| status.message().ends_with(text)) => Ok(true),
        answer => Ok(client.check("AuthStatus", answer)?.enabled),
    }
}

pub(super) async fn alarms(etcd: &EtcdConfig) -> Vec<String> {
    let asking = async {
        let client = connect(etcd)?;
        let answer = client.maintenance().status(StatusRequest {}).await;
        anyhow::Ok(client.check("Status", answer)?.errors)
    };
    match timeout(READ_TIMEOUT * 2, asking).await.context("timed out").flatten() {
        Ok(errors) => errors.into_iter().filter(|error| error.contains("alarm")).collect(),
        Err(error) => vec![format!("etcd's alarms are not known: {}", describe(&error))],
    }
}
