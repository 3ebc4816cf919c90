//! One of the two servers. It sends the call of a step and returns the complete answer as text,
//! without values that always differ (ids of cluster and member, ports, sizes, tokens).

mod accounts;
mod answers;
mod contests;
mod upkeep;

use super::layout::Layout;
use super::steps::{Call, Who};
use super::watches::Watches;
use crate::bundled::services::{page, until};
use answers::Answer;
pub use answers::{describe_error, is_refusal};
use holdfast_api::etcdserverpb as pb;
use holdfast_api::etcdserverpb::kv_client::KvClient;
use holdfast_api::etcdserverpb::lease_client::LeaseClient;
use holdfast_api::etcdserverpb::maintenance_client::MaintenanceClient;
use holdfast_api::etcdserverpb::watch_client::WatchClient;
use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd, Options};
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

/// The timeout for a call.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Low limits, which the sequences reach.
const FLAGS: [&str; 3] = ["--max-txn-ops=6", "--max-request-bytes=4000", "--bcrypt-cost=4"];

pub struct Side {
    cluster: Cluster,
    channels: Vec<Channel>,
    /// To the member that gets the next call.
    channel: Channel,
    /// Values of this server only, and the text that replaces them.
    own: Vec<(String, &'static str)>,
    member: u64,
    tokens: BTreeMap<&'static str, String>,
    pub watches: Watches,
    /// The revision in the last answer.
    pub revision: i64,
    /// The create revision that the last campaign returned.
    pub campaign: i64,
}

/// Waits until the cluster has set its version, which happens shortly after a start.
async fn wait_for_version(channel: &Channel) {
    let validate = pb::DowngradeRequest { action: 0, version: "3.5.0".to_owned() };
    until("the cluster has a version", async || {
        MaintenanceClient::new(channel.clone()).downgrade(validate.clone()).await.is_ok()
    })
    .await;
}

impl Side {
    pub async fn start(layout: &Layout) -> Side {
        let options = Options::new(BUNDLED).with_flags(&FLAGS);
        let options = Options { peer_delay_ms: layout.peer_delay_ms, ..options };
        let cluster = Cluster::of(&options, &layout.versions).await;
        let connect =
            |member: &Etcd| Endpoint::from_shared(member.endpoint()).unwrap().connect_lazy();
        let channels: Vec<Channel> = cluster.members.iter().map(connect).collect();
        let channel = channels[0].clone();
        wait_for_version(&channel).await;
        if layout.is_cluster() {
            cluster.elect(layout.leader).await;
        }
        let header = cluster.members[0].status().await.header.unwrap();
        let mut own = vec![(header.cluster_id.to_string(), "CLUSTER")];
        for member in &cluster.members {
            let id = member.id().await;
            own.extend([(id.to_string(), "MEMBER"), (format!("{id:x}"), "MEMBER")]);
            own.extend([(member.endpoint(), "CLIENTS"), (member.peer_url(), "PEERS")]);
        }
        Side {
            cluster,
            channels,
            own,
            member: header.member_id,
            tokens: BTreeMap::new(),
            watches: Watches::new(WatchClient::new(channel.clone())),
            channel,
            revision: header.revision,
            campaign: 0,
        }
    }

    /// Stops the servers.
    pub async fn stop(mut self) {
        for member in &mut self.cluster.members {
            member.kill().await;
        }
    }

    /// Sends the next calls to this member, once it has applied all that was answered so far.
    pub async fn turn_to(&mut self, member: usize) {
        self.channel = self.channels[member].clone();
        let is_current = async || {
            let asked = "readyz/linearizable_read";
            self.channels.len() == 1
                || page(&self.cluster.members[member], asked).await.contains(" 200 ")
        };
        until("the member has caught up", is_current).await;
    }

    /// Replaces the values that only this server has.
    pub fn comparable(&self, mut text: String) -> String {
        for (own, instead) in &self.own {
            text = text.replace(own, instead);
        }
        // A cluster has had more elections. A header without a term stays one.
        let mut parts = text.split("raft_term: ");
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |text, part| match part.strip_prefix('0') {
            Some(_) => text + part,
            None => text + "TERM" + part.trim_start_matches(|it: char| it.is_ascii_digit()),
        })
    }

    /// A request with the caller's token.
    pub fn request<T>(&self, who: Who, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let token = match who {
            Who::Anonymous => None,
            Who::User(name) => self.tokens.get(name).map(String::as_str),
            Who::InvalidToken => Some("impostor.1"),
        };
        if let Some(token) = token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        request
    }

    fn describe<T: Answer>(
        &mut self,
        answer: Result<Response<T>, Status>,
        strip: impl FnOnce(&mut T),
    ) -> String {
        match answer {
            Err(status) => describe_error(&status),
            Ok(answer) => {
                let mut answer = answer.into_inner();
                if let Some(header) = answer.header() {
                    self.revision = self.revision.max(header.revision);
                }
                strip(&mut answer);
                format!("{answer:?}")
            }
        }
    }

    /// Sends a call and returns the answer as text.
    pub async fn make(&mut self, who: Who, call: &Call) -> String {
        let made = tokio::time::timeout(TIMEOUT, self.dispatch(who, call)).await;
        self.comparable(made.unwrap_or_else(|_| "no answer in time".to_owned()))
    }

    async fn dispatch(&mut self, who: Who, call: &Call) -> String {
        match call {
            Call::Account(account) => self.account(who, account).await,
            Call::Contest(contest) => self.contest(who, contest).await,
            Call::Range(_) | Call::Put(_) | Call::Delete(_) | Call::Txn(_) | Call::Compact(_) => {
                self.keys(who, call).await
            }
            Call::Grant(_)
            | Call::GrantBriefly(_)
            | Call::Revoke(_)
            | Call::TimeToLive(_)
            | Call::Leases
            | Call::KeepAlive(_) => self.leases(who, call).await,
            Call::Watch(stream, create) => {
                let opening = self.request(who, ());
                self.watches.create(*stream, opening.metadata(), create.clone()).await;
                String::new()
            }
            Call::Cancel(stream, id) => {
                self.watches.cancel(*stream, *id).await;
                String::new()
            }
            _ => self.upkeep(who, call).await,
        }
    }

    async fn keys(&mut self, who: Who, call: &Call) -> String {
        let mut kv = KvClient::new(self.channel.clone());
        match call {
            Call::Range(range) => {
                let answer = kv.range(self.request(who, range.clone())).await;
                self.describe(answer, |_| {})
            }
            Call::Put(put) => {
                let answer = kv.put(self.request(who, put.clone())).await;
                self.describe(answer, |_| {})
            }
            Call::Delete(delete) => {
                let answer = kv.delete_range(self.request(who, delete.clone())).await;
                self.describe(answer, |_| {})
            }
            Call::Txn(txn) => {
                let answer = kv.txn(self.request(who, txn.clone())).await;
                self.describe(answer, |_| {})
            }
            Call::Compact(compact) => {
                let answer = kv.compact(self.request(who, *compact)).await;
                self.describe(answer, |_| {})
            }
            _ => unreachable!("{call:?}"),
        }
    }

    async fn leases(&mut self, who: Who, call: &Call) -> String {
        let mut lease = LeaseClient::new(self.channel.clone());
        match call {
            Call::Grant(grant) => {
                let answer = lease.lease_grant(self.request(who, *grant)).await;
                self.describe(answer, |_| {})
            }
            Call::GrantBriefly(grant) => {
                let answer = lease.lease_grant(self.request(who, *grant)).await;
                let id = answer.as_ref().map_or(grant.id, |answer| answer.get_ref().id);
                let granted = self.describe(answer, |_| {});
                let revoke = pb::LeaseRevokeRequest { id };
                let answer = lease.lease_revoke(self.request(who, revoke)).await;
                let text = format!("{granted}, then {}", self.describe(answer, |_| {}));
                if grant.id == 0 { text.replace(&id.to_string(), "CHOSEN") } else { text }
            }
            Call::Revoke(id) => {
                let revoke = pb::LeaseRevokeRequest { id: *id };
                let answer = lease.lease_revoke(self.request(who, revoke)).await;
                self.describe(answer, |_| {})
            }
            Call::TimeToLive(ask) => {
                let answer = lease.lease_time_to_live(self.request(who, *ask)).await;
                self.describe(answer, |answer| {
                    answer.keys.sort();
                    // The remaining time differs a little between the servers.
                    if (answer.granted_ttl - 60..=answer.granted_ttl).contains(&answer.ttl) {
                        answer.ttl = answer.granted_ttl;
                    }
                })
            }
            Call::Leases => {
                let answer = lease.lease_leases(self.request(who, pb::LeaseLeasesRequest {})).await;
                self.describe(answer, |answer| answer.leases.sort_by_key(|lease| lease.id))
            }
            Call::KeepAlive(ids) => {
                let ids = ids.clone().into_iter().map(|id| pb::LeaseKeepAliveRequest { id });
                let requests = self.request(who, futures::stream::iter(ids));
                match lease.lease_keep_alive(requests).await {
                    Err(status) => describe_error(&status),
                    Ok(answers) => self.kept_alive(answers.into_inner()).await,
                }
            }
            _ => unreachable!("{call:?}"),
        }
    }

    async fn kept_alive(
        &mut self,
        mut answers: tonic::Streaming<pb::LeaseKeepAliveResponse>,
    ) -> String {
        let mut text = String::new();
        loop {
            match answers.message().await {
                Ok(None) => return text,
                Ok(Some(answer)) => {
                    text.push_str(&self.describe(Ok(Response::new(answer)), |_| {}));
                }
                Err(status) => return text + &describe_error(&status),
            }
        }
    }
}
