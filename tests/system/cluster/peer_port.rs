//! Bad input on the peer ports of the test's own cluster, and peers with wrong certificates.

use super::{exists, options, put};
use holdfast_core::raft::stream::{Encoder, StreamKind};
use holdfast_core::raft::{Entry, Message, MessageKind, Snapshot};
use holdfast_core::raftpb::{EntryKind, SnapshotMetadata};
use holdfast_core::v2store::{V2Membership, encode_membership};
use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd};
use holdfast_tests::objects::Random;
use holdfast_tests::pki::Pki;
use holdfast_tests::workload::{Workload, until};
use prost::Message as _;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Speaks to one member in the name of another.
#[derive(Clone, Copy)]
struct Sender<'a> {
    target: &'a Etcd,
    cluster: u64,
    from: u64,
    to: u64,
    term: u64,
}

impl Sender<'_> {
    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.target.peer_url().trim_start_matches("http://")).await.unwrap()
    }

    /// Sends a request that announces `length` bytes.
    async fn begin(&self, request: &str, body: &[u8], length: usize) -> TcpStream {
        let (mut stream, Sender { cluster, from, to, .. }) = (self.connect().await, self);
        let head = format!(
            "{request} HTTP/1.1\r\nHost: x\r\nX-Etcd-Cluster-ID: {cluster:x}\r\nX-Server-From: {from:x}\r\n\
                            X-Raft-To: {to:x}\r\nContent-Length: {length}\r\n\r\n"
        );
        stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
        stream
    }

    async fn status(&self, request: &str, body: &[u8]) -> u16 {
        status_of(self.begin(request, body, body.len()).await).await
    }

    fn message(&self, kind: MessageKind) -> Message {
        Message { from: self.from, term: self.term, ..Message::new(kind, self.to) }
    }

    async fn post(&self, message: Message) -> u16 {
        self.status("POST /raft", &message.encode().encode_to_vec()).await
    }

    fn snapshot(&self, index: u64) -> Message {
        let mut metadata = SnapshotMetadata { index, term: self.term, ..Default::default() };
        metadata.conf_state.voters = vec![self.from, self.to];
        let data = encode_membership(&V2Membership::default()).into();
        Message {
            snapshot: Some(Box::new(Snapshot { data, metadata })),
            ..self.message(MessageKind::Snapshot)
        }
    }
}

async fn status_of(mut stream: TcpStream) -> u16 {
    let mut line = [0; 12];
    stream.read_exact(&mut line).await.unwrap();
    str::from_utf8(&line[9..]).unwrap().parse().unwrap()
}

async fn send_garbage(sender: Sender<'_>) {
    let mut random = Random::new(sender.to % 4);
    for length in (1..400).step_by(13) {
        let bytes: Vec<u8> = (0..length).map(|_| random.next().to_le_bytes()[0]).collect();
        sender.connect().await.write_all(&bytes).await.unwrap();
        for request in [
            "POST /raft",
            "POST /raft/snapshot",
            "POST /leases",
            "POST /leases/internal",
            "GET /members/hashkv",
            "POST /members/promote/x",
        ] {
            assert!(sender.status(request, &bytes).await >= 400, "{request}");
        }
    }
    for kind in [EntryKind::Normal, EntryKind::ConfChange, EntryKind::ConfChangeV2] {
        let entries = vec![Entry::proposal(kind, "not a request".into())];
        assert_eq!(
            sender.post(Message { entries, term: 0, ..sender.message(MessageKind::Propose) }).await,
            400
        );
    }
    assert_eq!(status_of(sender.begin("POST /raft", b"", 1 << 40).await).await, 400);
}

/// Each of these heartbeats would stop the member if raft got it.
async fn send_foreign(sender: Sender<'_>) {
    let fatal =
        Message { term: 1 << 20, commit: 1 << 40, ..sender.message(MessageKind::Heartbeat) };
    let other_cluster = Sender { cluster: 7, ..sender };
    assert_eq!(other_cluster.post(fatal.clone()).await, 412);
    assert_eq!(sender.post(Message { to: 7, ..fatal.clone() }).await, 400);
    assert_eq!(sender.post(Message { from: 7, ..fatal.clone() }).await, 400);
    let bytes = fatal.encode().encode_to_vec();
    for cut in 0..bytes.len() {
        sender.begin("POST /raft", &bytes[..cut], bytes.len()).await;
    }
    let stream = format!("GET /raft/stream/message/{:x}", sender.from);
    assert_eq!(other_cluster.status(&stream, b"").await, 412);
    assert_eq!(Sender { to: 7, ..sender }.status(&stream, b"").await, 412);
    assert_eq!(sender.status("GET /raft/stream/msgapp/7", b"").await, 404);
    // This takes the place of the real peer's stream, which must come back.
    assert_eq!(sender.status(&stream, b"").await, 200);
}

/// Messages as they were sent at the cluster's start.
async fn send_old(sender: Sender<'_>) {
    for kind in
        (0..24).filter_map(MessageKind::from_number).filter(|it| *it != MessageKind::Snapshot)
    {
        assert_eq!(
            sender.post(Message { index: 3, log_term: 1, commit: 3, ..sender.message(kind) }).await,
            204,
            "{kind:?}"
        );
    }
}

async fn send_bad_snapshots(sender: Sender<'_>, own: &[u8], foreign: &(Vec<u8>, u64)) {
    assert_eq!(sender.post(sender.snapshot(1 << 30)).await, 400);
    let far = 1 << 30;
    for (database, index) in [
        (&[][..], far),
        (&[7; 20_000], far),
        (&own[..own.len() / 2], far),
        (own, far),
        (&foreign.0, foreign.1),
    ] {
        let mut body = Vec::new();
        Encoder::new(StreamKind::Messages).message(sender.snapshot(index), &mut body);
        body.extend(database);
        assert_eq!(sender.status("POST /raft/snapshot", &body).await, 400);
    }
    let files = std::fs::read_dir(sender.target.database().parent().unwrap()).unwrap();
    let is_leftover = |name: &str| name.starts_with("tmp") && !name.ends_with(".snap");
    assert!(!files.flatten().any(|file| is_leftover(file.file_name().to_str().unwrap())));
}

async fn database(member: &Etcd) -> (Vec<u8>, u64) {
    let file = tempfile::NamedTempFile::new().unwrap();
    member.save_snapshot(&member.client(), file.path()).await.unwrap();
    let mut bytes = std::fs::read(file.path()).unwrap();
    bytes.truncate(bytes.len() - 32);
    (bytes, member.status().await.raft_applied_index)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_replayed_truncated_and_foreign_messages_harm_no_member() {
    let cluster = Cluster::start(options(), 3).await;
    let own = database(&cluster.members[0]).await.0;
    let foreign = database(&Etcd::start(BUNDLED).await).await;
    let load = Workload::start(cluster.members.iter().map(Etcd::client), 2);
    let term = cluster.members[0].status().await.raft_term;
    for (at, target) in cluster.members.iter().enumerate() {
        let header = target.status().await.header.unwrap();
        let from = cluster.members[(at + 1) % 3].id().await;
        let sender =
            Sender { target, cluster: header.cluster_id, from, to: header.member_id, term };
        send_bad_snapshots(sender, &own, &foreign).await;
        send_garbage(sender).await;
        send_old(sender).await;
        send_foreign(sender).await;
        load.advance(50).await;
    }
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_without_a_valid_certificate_are_refused() {
    let (pki, other) = (Arc::new(Pki::new()), Pki::new());
    let options = options().with_tls(&pki).with_flags(&["--peer-cert-allowed-cn=server,elsewhere"]);
    let mut cluster = Cluster::start(options, 3).await;
    cluster.members[2].stop().await;
    put(&cluster.members[0], "secret", 0).await;
    let flags = cluster.members[2].flags().clone();
    for (pair, reason) in [
        (other.server(), "failed to verify certificate"),
        (pki.peer("unlisted", "127.0.0.1"), "client certificate authentication failed"),
        (pki.peer("elsewhere", "10.0.0.2"), "valid for 10.0.0.2, not 127.0.0.1"),
        (pki.expired_client("old"), "expired"),
    ] {
        let outcast = &mut cluster.members[2];
        outcast.flags().extend([
            format!("--peer-cert-file={}", pair.cert.display()),
            format!("--peer-key-file={}", pair.key.display()),
        ]);
        let logged = outcast.log().len();
        outcast.spawn();
        let is_refusal =
            |line: &&str| line.contains("rejected connection on peer") && line.contains(reason);
        until(reason, || cluster.members[0].log().lines().filter(is_refusal).count() >= 8).await;
        cluster.members[2].kill().await;
        assert!(!cluster.members[2].log()[logged..].contains("elected leader"), "{reason}");
    }
    *cluster.members[2].flags() = flags;
    cluster.members[2].boot().await;
    assert!(exists(&cluster.members[2], "secret").await);
}
