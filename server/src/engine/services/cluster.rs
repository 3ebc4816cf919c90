//! The Cluster service: lists and changes the members.

use holdfast_api::etcdserverpb as pb;
use holdfast_api::etcdserverpb::cluster_server::Cluster;
use holdfast_core::auth::Identity;
use holdfast_core::ids;
use holdfast_core::membership::{Member, MemberRequest, ReconfigError};
use http::{Method, StatusCode};
use tonic::{Request, Response, Status};

use crate::config::MemberUrl;
use crate::engine::apply_thread::member_status;
use crate::engine::handle::Handle;
use crate::engine::machine::status;
use crate::engine::peer_requests::{NOT_A_LEARNER, PROMOTE_PATH};
use crate::grpc::{Refusal, metadata};
use crate::locks::read;
use crate::peer::Call;

/// How much of the leader's log a learner must have to be promoted: as upstream.
const READY_PERCENT: u128 = 90;

impl Handle {
    /// Members as clients see them.
    pub(in crate::engine) fn members(&self) -> Vec<pb::Member> {
        read(&self.inner.cluster).members().map(to_proto).collect()
    }

    /// Upstream's responses about members have no revision.
    fn bare_header(&self) -> pb::ResponseHeader {
        self.header_at(0)
    }

    pub(in crate::engine) fn check_admin(&self, identity: &Identity) -> Result<(), Status> {
        read(&self.inner.shared.auth).check_admin(identity).map_err(status)
    }

    async fn change(&self, request: MemberRequest) -> Result<Vec<pb::Member>, Status> {
        self.check_change(&request)?;
        self.change_members(|id| request.to_conf_change(id)).await?;
        Ok(self.members())
    }

    /// Promotes a learner that has caught up, which only the leader knows. `None` on a follower.
    pub(in crate::engine) async fn promote_as_leader(&self, id: u64) -> Result<Option<()>, Status> {
        if self.confirm_leadership().await?.is_none() {
            return Ok(None);
        }
        let (request, metrics) = (MemberRequest::Promote(id), &self.inner.metrics);
        read(&self.inner.cluster).check(&request).map_err(member_status)?;
        let progress = self.raft_status().await?.progress;
        let matched = |id| progress.iter().find(|it| it.0 == id).map(|it| u128::from(it.1.matched));
        let Some(own) = matched(self.inner.member_id) else { return Ok(None) };
        if matched(id).unwrap_or(0) * 100 < own * READY_PERCENT {
            metrics
                .counter_with(
                    "etcd_server_learner_promote_failures",
                    &[Refusal::LearnerNotReady.text()],
                )
                .inc();
            return Err(Refusal::LearnerNotReady.into());
        }
        self.change(request).await?;
        metrics.counter("etcd_server_learner_promote_successes").inc();
        Ok(Some(()))
    }

    /// Upstream's checks before it proposes a change (`--strict-reconfig-check`).
    fn check_change(&self, request: &MemberRequest) -> Result<(), Status> {
        let (cluster, strict) = (read(&self.inner.cluster), self.inner.limits.strict_reconfig);
        let result = match request {
            _ if !strict => Ok(()),
            MemberRequest::Promote(_) => cluster.may_promote(),
            MemberRequest::Add(member) => cluster.may_add(member, &self.inner.peers),
            MemberRequest::Remove(id) => cluster.may_remove(*id, &self.inner.peers),
            MemberRequest::Update(_) => Ok(()),
        };
        result.map_err(|error| match error {
            ReconfigError::NotEnoughStarted => Refusal::MemberNotEnoughStarted.into(),
            ReconfigError::Unhealthy => Refusal::Unhealthy.into(),
        })
    }
}

/// The leader's answer to a forwarded promotion; `None` if it should be asked again.
fn promotion_outcome(response: &http::Response<bytes::Bytes>) -> Result<Option<()>, Status> {
    let text = String::from_utf8_lossy(response.body());
    let refusal = match response.status() {
        StatusCode::OK => return Ok(Some(())),
        StatusCode::SERVICE_UNAVAILABLE => return Ok(None),
        StatusCode::NOT_FOUND => Refusal::MemberNotFound,
        _ if text.contains(Refusal::LearnerNotReady.text()) => Refusal::LearnerNotReady,
        _ if text.contains(NOT_A_LEARNER) => Refusal::MemberNotLearner,
        _ => Refusal::Other(format!("the leader refused the promotion: {}", text.trim())),
    };
    Err(refusal.into())
}

fn to_proto(member: &Member) -> pb::Member {
    pb::Member {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}

/// The URLs as given, if each is a valid member URL.
fn checked_urls(urls: Vec<String>) -> Result<Vec<String>, Status> {
    if urls.is_empty() || urls.iter().any(|url| MemberUrl::parse(url).is_err()) {
        return Err(Refusal::MemberBadURLs.into());
    }
    Ok(urls)
}

#[tonic::async_trait]
impl Cluster for Handle {
    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        // Checked before the user is, as in upstream.
        let mut peer_urls = checked_urls(request.get_ref().peer_urls.clone())?;
        peer_urls.sort_unstable();
        let identity = self.identity(&request).await?;
        self.check_admin(&identity)?;
        let request = request.into_inner();
        let seconds = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let seconds = seconds.map_or(0, |since| since.as_secs());
        let id = ids::added_member_id(&peer_urls, &self.inner.cluster_token, seconds);
        let member = Member { id, peer_urls, is_learner: request.is_learner, ..Member::default() };
        let new = to_proto(&member);
        let members = self.change(MemberRequest::Add(member)).await?;
        let header = Some(self.bare_header());
        Ok(Response::new(pb::MemberAddResponse { header, member: Some(new), members }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        let identity = self.identity(&request).await?;
        self.check_admin(&identity)?;
        let members = self.change(MemberRequest::Remove(request.into_inner().id)).await?;
        Ok(Response::new(pb::MemberRemoveResponse { header: Some(self.bare_header()), members }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let identity = self.identity(&request).await?;
        self.check_admin(&identity)?;
        let pb::MemberUpdateRequest { id, peer_urls } = request.into_inner();
        // Upstream accepts any text here, but no member can reach one without a valid URL.
        let is_known = read(&self.inner.cluster).member(id).is_some();
        let peer_urls = if is_known { checked_urls(peer_urls)? } else { peer_urls };
        let member = Member { id, peer_urls, ..Member::default() };
        let members = self.change(MemberRequest::Update(member)).await?;
        Ok(Response::new(pb::MemberUpdateResponse { header: Some(self.bare_header()), members }))
    }

    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let identity = self.identity(&request).await?;
        read(&self.inner.shared.auth).check_authenticated(&identity).map_err(status)?;
        if request.into_inner().linearizable {
            self.wait_until_current().await?;
        }
        let (header, members) = (Some(self.bare_header()), self.members());
        Ok(Response::new(pb::MemberListResponse { header, members }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        let identity = self.identity(&request).await?;
        self.check_admin(&identity)?;
        let id = request.get_ref().id;
        let path = format!("{PROMOTE_PATH}{id}");
        let mut call = Call { method: Method::POST, path: &path, ..Call::default() };
        let token = metadata::token(request.metadata().as_ref()).and_then(|it| it.parse().ok());
        call.headers.extend(token.map(|token| (http::header::AUTHORIZATION, token)));
        self.ask_leader(
            || self.promote_as_leader(id),
            &call,
            |response| promotion_outcome(&response),
        )
        .await?;
        self.wait_until_current().await?;
        let members = self.members();
        Ok(Response::new(pb::MemberPromoteResponse { header: Some(self.bare_header()), members }))
    }
}
