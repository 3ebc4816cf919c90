//! A member with some of its threads missing: the test acts in their place.

use super::*;
use crate::config::{self, Mode};
use crate::engine::machine::Answer;
use crate::engine::raft_thread::{Content, Peers, Proposal};
use crate::grpc::Services;
use crate::log::{Format, Level};
use bytes::Bytes;
use futures::FutureExt;
use holdfast_api::etcdserverpb::{AlarmRequest, AlarmType, InternalRaftRequest};
use holdfast_api::health::health_check_response::ServingStatus;
use holdfast_api::health::{HealthCheckRequest, HealthCheckResponse};
use holdfast_core::auth::Identity;
use holdfast_core::raft::{Entry, Message as PeerMessage};
use holdfast_core::raftpb::{ConfChange, ConfChangeKind, EntryKind};
use http_body_util::{BodyExt, Full};
use prost::Message;
use tonic::body::Body;
use tower::Service;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A newly created member, and the receiving ends of its threads' channels.
struct Parts {
    config: Arc<Config>,
    opened: Opened,
    links: ThreadLinks,
    inbox: Receiver<Input>,
    work: Receiver<Work>,
    _folder: tempfile::TempDir,
}

fn logger() -> Logger {
    Logger::new(Level::Fatal, Format::Json, Vec::new())
}

fn parts(flags: &[&str]) -> Parts {
    let folder = tempfile::tempdir().unwrap();
    let mut arguments = vec![format!("--data-dir={}", folder.path().join("data").display())];
    arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
    let Ok(Mode::Member(config)) = config::read(&arguments, &[]).mode else {
        panic!("{arguments:?}")
    };
    let (config, metrics) = (Arc::<Config>::from(config), Metrics::new());
    let founding =
        holdfast_core::membership::Founding::parse(&config.initial_cluster, &config.name, "token")
            .unwrap();
    let opened = open(&config, StartMode::Found(founding), &logger(), Box::new(()), 7).unwrap();
    // It never runs, so no peer is dialled.
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let (entered, client) = (runtime.enter(), PeerClient::new(&config));
    let (links, ends) =
        ThreadLinks::new(&config, &opened, client, &logger(), &metrics, &ThreadMonitor::new())
            .unwrap();
    drop(entered);
    runtime.shutdown_background();
    Parts { config, opened, links, inbox: ends.inbox, work: ends.to_apply, _folder: folder }
}

/// A transport that connects to nobody.
pub(in crate::engine) fn transport() -> Transport {
    parts(&[]).links.peers
}

impl<F: Fn(PeerMessage) + Send> Peers for F {
    fn send(&self, message: PeerMessage) -> bool {
        self(message);
        true
    }

    fn is_reachable(&self, _: u64) -> bool {
        true
    }
}

impl Parts {
    fn handle(&self) -> Handle {
        Handle { inner: Arc::new(inner(&self.config, &self.opened, &self.links)) }
    }
}

/// The health service's answer to a client's request.
async fn health(services: &Services) -> ServingStatus {
    let frame = [&[0; 5], &HealthCheckRequest::default().encode_to_vec()[..]].concat();
    let request = http::Request::post("/grpc.health.v1.Health/Check")
        .header("content-type", "application/grpc")
        .body(Body::new(Full::new(Bytes::from(frame)).map_err(|never| match never {})))
        .unwrap();
    let response = services.routes.clone().call(request).await.unwrap();
    let answer = response.into_body().collect().await.unwrap().to_bytes();
    HealthCheckResponse::decode(&answer[5..]).unwrap().status()
}

async fn until<T>(mut found: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = found() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out");
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn health_reports_a_running_defragmentation() {
    use ServingStatus::{NotServing, Serving};
    for (gate, meanwhile) in [("true", NotServing), ("false", Serving)] {
        let parts = parts(&[&format!("--feature-gates=StopGRPCServiceOnDefrag={gate}")]);
        let handle = parts.handle();
        let services = services(&handle, 1 << 20);
        assert_eq!(health(&services).await, Serving);
        for outcome in [Ok(()), Err("no room".to_owned())] {
            let of = |handle: Handle| async move { handle.defragment().await };
            let asked = [tokio::spawn(of(handle.clone())), tokio::spawn(of(handle.clone()))];
            for _ in 0..2 {
                let Work::Defragment(done) = until(|| parts.work.try_recv().ok()).await else {
                    panic!("unexpected message");
                };
                assert_eq!(health(&services).await, meanwhile, "{gate}");
                assert!(parts.work.try_recv().is_err(), "two defragmentations at the same time");
                done.send(outcome.clone()).unwrap();
            }
            for asked in asked {
                let result = asked.await.unwrap().map_err(|status| status.message().to_owned());
                assert_eq!(result, outcome);
            }
            assert_eq!(health(&services).await, Serving);
        }
    }
}

/// The next request that the member proposes.
fn proposed(parts: &Parts) -> InternalRaftRequest {
    let Input::Propose(Proposal { content: Content::Request(data), .. }) =
        parts.inbox.recv_timeout(TIMEOUT).unwrap()
    else {
        panic!("unexpected message");
    };
    InternalRaftRequest::decode(data).unwrap()
}

/// Creates a user `root` with the role `root` and turns authentication on.
fn switch_authentication_on(parts: &Parts) {
    let add = |name: &str| holdfast_api::etcdserverpb::AuthUserAddRequest {
        name: name.into(),
        options: Some(holdfast_api::authpb::UserAddOptions { no_password: true }),
        ..Default::default()
    };
    let grant = holdfast_api::etcdserverpb::AuthUserGrantRoleRequest {
        user: "root".into(),
        role: "root".into(),
    };
    let requests = [
        InternalRaftRequest { auth_user_add: Some(add("root")), ..Default::default() },
        InternalRaftRequest { auth_user_grant_role: Some(grant), ..Default::default() },
        InternalRaftRequest { auth_enable: Some(Default::default()), ..Default::default() },
    ];
    let mut auth = crate::locks::write(&parts.opened.shared.auth);
    for request in requests {
        auth.apply(&Identity::default(), &request).unwrap().unwrap();
    }
}

#[tokio::test]
async fn member_raises_alarms_with_server_rights() {
    let parts = parts(&[]);
    let handle = parts.handle();
    for (is_on, user) in [(false, ""), (true, "root")] {
        if is_on {
            switch_authentication_on(&parts);
        }
        for kind in [AlarmType::Nospace, AlarmType::Corrupt] {
            let raising = handle.raise_alarm(kind, handle.inner.member_id);
            let mut raising = std::pin::pin!(raising);
            assert!(raising.as_mut().now_or_never().is_none(), "it must wait for the entry");
            let request = proposed(&parts);
            let (header, own) = (request.header.clone().unwrap(), parts.opened.wal.metadata());
            assert_eq!(header.username, user.as_bytes());
            let alarm = AlarmRequest { action: 1, member_id: own.node_id, alarm: kind as i32 };
            assert_eq!(request.alarm, Some(alarm));
            let identity = Identity { user: header.username, revision: header.auth_revision };
            crate::locks::read(&handle.inner.shared.auth).check_admin(&identity).unwrap();
            parts.links.waiters.answer(header.id, (Ok(Answer::Alarms(Vec::new())), 1));
            assert!(raising.await.is_ok());
        }
    }
}

/// Another voting member.
const OTHER: u64 = 1;

/// The next committed entries.
fn committed(work: &Receiver<Work>) -> Vec<Entry> {
    match work.recv_timeout(TIMEOUT).unwrap() {
        Work::Committed(entries) => entries,
        _ => panic!("unexpected message"),
    }
}

fn changes(entries: &[Entry]) -> Vec<ConfChange> {
    let changes = entries.iter().filter(|entry| entry.kind == EntryKind::ConfChange);
    changes.map(|entry| ConfChange::decode(&entry.data).unwrap()).collect()
}

#[test]
fn sole_voter_serves_reads_locally_until_a_second_voter_joins() {
    let Parts { config, opened, links, inbox, work, _folder } =
        parts(&["--heartbeat-interval=10", "--election-timeout=100"]);
    let own = opened.wal.metadata().node_id;
    let (sent, hears) = mpsc::channel::<(PeerMessage, Option<u64>)>();
    let view = Arc::clone(&links.view);
    let Opened { node, wal, dirs, .. } = opened;
    let mut thread = raft_thread(&config, (node, wal, &dirs), inbox, &links).unwrap();
    let seen = Arc::clone(&view);
    thread.peers = Box::new(move |message| {
        sent.send((message, seen.local_read_index())).unwrap();
    });
    let running = std::thread::spawn(move || thread.run());
    let raft = links.raft.clone();
    let apply = |change: ConfChange| {
        let (answer, members) = mpsc::channel();
        raft.send(Input::MembersChanged(change, answer)).unwrap();
        members.recv_timeout(TIMEOUT).unwrap().voters
    };
    let propose = |id, content| raft.send(Input::Propose(Proposal { id, content })).unwrap();
    // It doesn't lead before the entry that creates the cluster is applied.
    let founding = changes(&committed(&work));
    assert_eq!(founding.len(), 1);
    assert_eq!(view.local_read_index(), None);
    assert_eq!(apply(founding[0].clone()), [own]);
    let first = committed(&work);
    assert!(first[0].data.is_empty() && view.local_read_index() == Some(first[0].index));
    let kind = ConfChangeKind::AddNode;
    let change = ConfChange { id: 5, kind, node_id: OTHER, context: Vec::new() };
    propose(5, Content::Members(change.clone()));
    assert_eq!(changes(&committed(&work)), std::slice::from_ref(&change));
    // The change isn't applied yet: later entries still commit without the other member, which gets
    // no messages.
    propose(6, Content::AsLeader("of an earlier term".into(), first[0].term - 1));
    propose(7, Content::AsLeader("x".into(), first[0].term));
    let behind = committed(&work);
    assert_eq!(behind[0].data, "x");
    assert_eq!(view.local_read_index(), Some(behind[0].index));
    assert!(hears.try_recv().is_err());
    assert_eq!(apply(change), [OTHER, own]);
    let (message, alone) = hears.recv_timeout(TIMEOUT).unwrap();
    assert_eq!(message.to, OTHER);
    assert_eq!(alone, None, "must be off before the first message is sent");
    propose(8, Content::Request("y".into()));
    raft.send(Input::Stop).unwrap();
    running.join().unwrap().unwrap();
    assert!(work.try_recv().is_err(), "committed without the second voter");
}
