//! Answers an agent's requests from the model of etcd.

use super::etcd::Etcd;
use super::{Trace, lock};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use holdfast_api::client::Network;
use holdfast_api::etcdserverpb::watch_request::RequestUnion;
use holdfast_api::etcdserverpb::*;
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use prost::Message;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::body::Body;

/// The encoded messages of an answer.
type Messages = BoxStream<'static, Result<Vec<u8>, Status>>;

/// One process's way to its cluster.
#[derive(Debug, Clone)]
pub(super) struct Wire {
    pub(super) etcd: Arc<Mutex<Etcd>>,
    /// Another cluster in the same network.
    pub(super) neighbour: Option<Arc<Mutex<Etcd>>>,
    pub(super) trace: Trace,
    /// Whatever is left of a process that has ended reaches nobody.
    pub(super) is_cut: Arc<AtomicBool>,
}

impl Network for Wire {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        Box::pin(self.clone().answer(request))
    }
}

impl Wire {
    async fn answer(mut self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (head, mut body) = request.into_parts();
        let (url, call) = (head.uri.to_string(), head.uri.path().rsplit('/').next().unwrap());
        // No call of an agent has a second message.
        let message = body.frame().await.map(|frame| frame.unwrap().into_data().unwrap());
        sleep(Duration::from_millis(1)).await;
        self.trace.add((&url, &message));
        if let Some(other) = self.neighbour.take().filter(|it| lock(it).member_at(&url).is_some()) {
            self.etcd = other;
        }
        let mut etcd = lock(&self.etcd);
        let member = etcd.member_at(&url).filter(|_| !self.is_cut.load(Ordering::Relaxed));
        let member = member.ok_or_else(|| Status::unavailable("connection refused"))?;
        let Some(message) = message else {
            return Ok(Response::new(Body::new(etcd.metrics(member))));
        };
        etcd.expire_leases();
        let answer = match call {
            "Watch" => Ok(self.watch(&etcd, member, read(&message))),
            "Snapshot" => Ok(stream::iter(etcd.snapshot())
                .map(|blob| Ok(SnapshotResponse { blob, ..Default::default() }.encode_to_vec()))
                .boxed()),
            _ => unary(&mut etcd, member, call, &message).map(|it| stream::iter([Ok(it)]).boxed()),
        };
        Ok(answer.map_or_else(Status::into_http, respond))
    }

    /// It ends with the member's process.
    fn watch(&self, etcd: &Etcd, member: usize, request: WatchRequest) -> Messages {
        let Some(RequestUnion::CreateRequest(create)) = request.request_union else { panic!() };
        let empty = WatchResponse { header: etcd.header(member), ..WatchResponse::default() };
        let created = WatchResponse { created: true, ..empty.clone() };
        let (process, wire) = (etcd.started_ms[member], self.clone());
        let mut changed = etcd.changed.subscribe();
        let next = move |from: i64| {
            let etcd = lock(&wire.etcd);
            let (history, header) = (&etcd.disk.history, etcd.header(member));
            let answer = if etcd.started_ms[member] != process {
                Err(Status::unavailable("the connection was closed"))
            } else if from < history.compacted {
                Ok(WatchResponse {
                    canceled: true,
                    compact_revision: history.compacted,
                    ..empty.clone()
                })
            } else if from <= history.revision {
                Ok(WatchResponse { header, events: history.events_from(from), ..empty.clone() })
            } else {
                changed.mark_unchanged();
                return Err(changed.clone());
            };
            Ok((answer, history.revision + 1))
        };
        let events = stream::unfold((create.start_revision, next), async |(from, mut next)| {
            loop {
                match next(from) {
                    Ok((answer, from)) => return Some((answer, (from, next))),
                    Err(mut changed) => changed.changed().await.ok()?,
                }
            }
        });
        stream::iter([Ok(created)]).chain(events).map(|it| Ok(it?.encode_to_vec())).boxed()
    }
}

fn read<T: Message + Default>(message: &[u8]) -> T {
    T::decode(&message[5..]).unwrap()
}

fn respond(messages: Messages) -> Response<Body> {
    let frames = messages.chain(stream::iter([Err(Status::ok(""))])).map(|message| {
        Ok::<_, Status>(match message {
            Ok(bytes) => {
                let length = u32::try_from(bytes.len()).unwrap().to_be_bytes();
                Frame::data(Bytes::from([&[0], &length[..], &bytes].concat()))
            }
            Err(status) => Frame::trailers(status.into_http::<()>().into_parts().0.headers),
        })
    });
    Response::new(Body::new(StreamBody::new(frames)))
}

fn unary(etcd: &mut Etcd, member: usize, call: &str, message: &[u8]) -> Result<Vec<u8>, Status> {
    let header = etcd.header(member);
    let is_local = match call {
        "Range" => read::<RangeRequest>(message).serializable,
        _ => ["Status", "MemberList", "HashKV", "Defragment"].contains(&call),
    };
    if etcd.leader.is_none() && !is_local {
        return Err(Status::unavailable("etcdserver: no leader"));
    }
    // Most answers begin with their header, and may have nothing else.
    let done = LeaseRevokeResponse { header }.encode_to_vec();
    Ok(match call {
        "Range" => etcd.range(member, &read(message))?.encode_to_vec(),
        "Status" => etcd.status(member).encode_to_vec(),
        "MemberList" => MemberListResponse { header, members: etcd.members() }.encode_to_vec(),
        "AuthStatus" => {
            AuthStatusResponse { header, enabled: false, auth_revision: 1 }.encode_to_vec()
        }
        "HashKV" => {
            let hash_revision = etcd.readable(read::<HashKvRequest>(message).revision)?;
            let history = &etcd.disk.history;
            let (hash, compact_revision) = (history.hash(hash_revision), history.compacted);
            HashKvResponse { header, hash, compact_revision, hash_revision }.encode_to_vec()
        }
        "Compact" => etcd.compact(read::<CompactionRequest>(message).revision).map(|()| done)?,
        "Defragment" => {
            etcd.disk.free_bytes[member] = 0;
            done
        }
        "MoveLeader" => {
            etcd.elect((read::<MoveLeaderRequest>(message).target_id & 15).try_into().unwrap());
            done
        }
        "Alarm" => {
            assert_eq!(
                read::<AlarmRequest>(message).action(),
                alarm_request::AlarmAction::Deactivate
            );
            etcd.disk.is_full = etcd.disk.free_bytes.iter().any(|free| *free > 0);
            done
        }
        "LeaseRevoke" => {
            etcd.revoke(read::<LeaseRevokeRequest>(message).id);
            done
        }
        "UserList" | "RoleList" => done,
        _ => lease(etcd, header, call, message)?,
    })
}

fn lease(
    etcd: &mut Etcd,
    header: Option<ResponseHeader>,
    call: &str,
    message: &[u8],
) -> Result<Vec<u8>, Status> {
    Ok(match call {
        "LeaseGrant" => {
            let LeaseGrantRequest { id, ttl } = read(message);
            let id = etcd.grant(id, ttl)?;
            LeaseGrantResponse { header, id, ttl, ..Default::default() }.encode_to_vec()
        }
        "LeaseKeepAlive" => {
            let LeaseKeepAliveRequest { id } = read(message);
            LeaseKeepAliveResponse { header, id, ttl: etcd.renew(id) }.encode_to_vec()
        }
        "LeaseTimeToLive" => {
            let LeaseTimeToLiveRequest { id, .. } = read(message);
            let (granted_ttl, ttl) = etcd.disk.leases.get(&id).map_or((0, -1), |(granted, end)| {
                (*granted, (*end - Instant::now()).as_secs().cast_signed())
            });
            LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys: vec![] }.encode_to_vec()
        }
        "LeaseLeases" => {
            let leases = etcd.disk.leases.keys().map(|&id| LeaseStatus { id }).collect();
            LeaseLeasesResponse { header, leases }.encode_to_vec()
        }
        _ => panic!("the model lacks the call {call}"),
    })
}
