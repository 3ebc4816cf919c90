//! What only the leader can answer, the way to it, and handing the leadership over.

use std::time::Duration;

use bytes::Bytes;
use holdfast_core::ids::hex;
use holdfast_core::membership::Connections;
use holdfast_core::raft::{self, NOBODY};
use http::Response;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::handle::Handle;
use super::raft_thread::Input;
use crate::grpc::Refusal;
use crate::locks::read;
use crate::log::Logger;
use crate::peer::Call;

const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Proposals that are on their way to the former leader get this long to be passed on.
const AFTER_HAND_OVER: Duration = Duration::from_millis(50);

impl Handle {
    /// The term in which this member leads, confirmed by a quorum after the call began; everything
    /// committed before is applied by then. `None` if it doesn't lead. A member that was paused or
    /// cut off believes that it leads until it hears otherwise.
    pub(super) async fn confirm_leadership(&self) -> Result<Option<u64>, Status> {
        let Some(term) = self.inner.view.leading_term() else { return Ok(None) };
        self.wait_until_current().await?;
        Ok(self.inner.view.leading_term().filter(|now| *now == term))
    }

    /// Gets an answer from whichever member leads: from `locally`, or by sending `call` and giving
    /// the response to `parse`. Both return `None` to have the question asked again.
    pub(super) async fn ask_leader<T, F>(
        &self,
        locally: impl Fn() -> F,
        call: &Call<'_>,
        parse: impl Fn(Response<Bytes>) -> Result<Option<T>, Status>,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<Option<T>, Status>>,
    {
        let (inner, mut leader) = (&self.inner, self.inner.view.watch_leader());
        let asking = async {
            loop {
                let id = *leader.borrow_and_update();
                let answer = if id == inner.member_id {
                    locally().await?
                } else {
                    let urls = read(&inner.cluster)
                        .member(id)
                        .map(|it| it.peer_urls.clone())
                        .unwrap_or_default();
                    tokio::select! {
                        sent = Box::pin(inner.peers.client().call_any(&urls, call)) => {
                            sent.map_or(Ok(None), &parse)?
                        }
                        _ = leader.changed() => None,
                    }
                };
                match answer {
                    Some(answer) => return Ok(answer),
                    None => sleep(RETRY_PAUSE).await,
                }
            }
        };
        let late =
            |_| if inner.view.leader() == NOBODY { Refusal::NoLeader } else { Refusal::Timeout };
        timeout(inner.limits.request_timeout, asking).await.map_err(late)?
    }

    /// The raft node's state.
    pub(super) async fn raft_status(&self) -> Result<raft::Status, Status> {
        let (answer, status) = oneshot::channel();
        self.inner.raft.send(Input::Status(answer)).map_err(|_| Refusal::Stopped)?;
        Ok(status.await.map_err(|_| Refusal::Stopped)?)
    }

    /// Makes a voter the leader and waits until it is.
    pub(super) async fn transfer_leadership(&self, to: u64) -> Result<(), Status> {
        let mut leader = self.inner.view.watch_leader();
        self.inner.raft.send(Input::Transfer(to)).map_err(|_| Refusal::Stopped)?;
        match timeout(self.inner.limits.request_timeout, leader.wait_for(|id| *id == to)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Refusal::TimeoutDueToLeaderFail.into()),
        }
    }

    /// If this member leads, makes the connected voter with the longest log the leader. Gives up
    /// after an election timeout, when the others would have elected one anyway.
    pub(super) async fn hand_over(&self, logger: &Logger) {
        let transfer = async {
            let voters =
                self.raft_status().await?.progress.into_iter().filter(|(_, it)| !it.is_learner);
            let best = voters
                .filter(|(id, _)| self.inner.peers.is_active(*id))
                .max_by_key(|(_, it)| it.matched);
            if let Some((id, _)) = best {
                self.transfer_leadership(id).await?;
                sleep(AFTER_HAND_OVER).await;
                logger.info(
                    "leadership transfer finished",
                    &[("new-leader-member-id", json!(hex(id)))],
                );
            }
            Ok::<_, Status>(())
        };
        if !matches!(timeout(self.inner.limits.election, transfer).await, Ok(Ok(()))) {
            logger.warn("leadership transfer failed; the other members will hold an election", &[]);
        }
    }
}
