//! `holdfast join` and `holdfast grow` when something is in the way: they check first, say what
//! they wait for, and a join leaves nothing behind.

use super::joining::{Running, words};
use super::{options, put};
use holdfast_api::etcdserverpb as pb;
use holdfast_tests::etcd::{BUNDLED, Cluster, Etcd, free_ports};
use holdfast_tests::holdfast;
use holdfast_tests::workload::eventually;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The machine of a new member.
struct Newcomer {
    folder: TempDir,
    peer_url: String,
    client_url: String,
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

impl Newcomer {
    fn new() -> Newcomer {
        let (ports, folder) = (free_ports(), TempDir::new().unwrap());
        Newcomer { folder, peer_url: url(ports.peer), client_url: url(ports.client) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn join(&self, name: &str, member: &Etcd) -> String {
        let Newcomer { peer_url, client_url, .. } = self;
        let (endpoint, data) = (member.endpoint(), self.path("data"));
        format!(
            "join --endpoints {endpoint} --name {name} --peer-url {peer_url} \
             --client-url {client_url} --data-dir {}",
            data.display()
        )
    }
}

/// All files below a folder, with their content.
fn files(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        found.push((path.clone(), std::fs::read(&path).unwrap_or_default()));
        found.extend(if path.is_dir() { files(&path) } else { Vec::new() });
    }
    found.sort();
    found
}

fn members(member: &Etcd) -> usize {
    member.ctl(&["member", "list"]).lines().count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_are_found_before_the_cluster_is_changed() {
    let (first, new) = (Etcd::start_with(options()).await, Newcomer::new());
    let line = new.join("new", &first);
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    std::fs::write(new.path("file"), "").unwrap();
    for (flag, says) in [
        (format!("--listen-metrics-urls=http://{}", taken.local_addr().unwrap()), "already in use"),
        (format!("--listen-client-http-urls={}", new.peer_url), "already in use"),
        (format!("--wal-dir={}", new.path("file/wal").display()), "cannot write in"),
        ("--auto-tls --advertise-client-urls=https://127.0.0.1:1".to_owned(), "needs --cacert"),
        ("--force-new-cluster".to_owned(), "would split the cluster"),
        ("--quota-backend-bytes=1".to_owned(), "will stop the writes of all"),
    ] {
        let refusal = holdfast::refuse(&words(&format!("{line} -- {flag}")));
        assert!(refusal.contains(says) && !refusal.contains("added as"), "{refusal}");
    }
    let alarm = pb::AlarmRequest { action: 1, member_id: first.id().await, alarm: 1 };
    first.client().maintenance().alarm(alarm).await.unwrap();
    let refusal = holdfast::refuse(&words(&line));
    assert!(refusal.contains("NOSPACE") && !refusal.contains("did not become"), "{refusal}");
    assert_eq!(members(&first), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_join_leaves_the_cluster_and_the_directories_as_they_were() {
    let (first, new) = (Etcd::start_with(options()).await, Newcomer::new());
    for file in ["data/member/snap/note", "disk/lost+found/1", "disk/old.wal"] {
        std::fs::create_dir_all(new.path(file).parent().unwrap()).unwrap();
        std::fs::write(new.path(file), file).unwrap();
    }
    let line = format!("{} -- --wal-dir={}", new.join("new", &first), new.path("disk").display());
    let before = files(new.folder.path());
    for (flag, says) in [
        (format!("--listen-peer-urls={}", url(free_ports().peer)), "has not connected to"),
        (format!("--listen-client-urls={}", url(free_ports().client)), "at its client URL"),
        ("--auth-token=jwt,sign-method=RS256,priv-key=/nowhere".to_owned(), "/nowhere"),
    ] {
        let refusal = holdfast::refuse(&words(&format!("{line} {flag}")));
        assert!(refusal.contains(says) && refusal.contains("learner is removed"), "{refusal}");
        assert_eq!((members(&first), &files(new.folder.path())), (1, &before));
    }
    let fresh = Newcomer::new();
    let unreadable = "-- --auth-token=jwt,sign-method=RS256,priv-key=/nowhere";
    holdfast::refuse(&words(&format!("{} {unreadable}", fresh.join("fresh", &first))));
    assert!(!fresh.path("data").exists(), "the join has created it");
    Running::start(&line).prints("The member has joined").await;
    assert!(new.path("disk/lost+found/1").exists() && !new.path("disk/old.wal").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joins_take_turns_and_get_the_clusters_quota() {
    let first = Etcd::start_with(options().with_flags(&["--quota-backend-bytes=9000000000"])).await;
    let (one, other) = (Newcomer::new(), Newcomer::new());
    let mut from_variables = holdfast::command(&["join", "--endpoints", &first.endpoint()]);
    from_variables.env("ETCD_NAME", "other").env("ETCD_DATA_DIR", other.path("named/too"));
    from_variables.env("ETCD_INITIAL_ADVERTISE_PEER_URLS", &other.peer_url);
    from_variables.env("ETCD_ADVERTISE_CLIENT_URLS", &other.client_url);
    from_variables.env("ETCD_QUOTA_BACKEND_BYTES", "8000000000");
    let joins = [Running::start(&one.join("one", &first)), Running::of(from_variables)];
    for (join, new, quota) in [(&joins[0], &one, "9000000000"), (&joins[1], &other, "8000000000")] {
        let printed = join.prints("The member has joined").await;
        assert_eq!(printed.contains("but the cluster's is"), quota != "9000000000", "{printed}");
        let status = ["ctl", "--endpoints", &new.client_url, "endpoint", "status", "-w", "json"];
        assert!(holdfast::succeed(&status).contains(quota));
        join.prints(&format!("ETCD_QUOTA_BACKEND_BYTES={quota}")).await;
    }
    assert!(members(&first) == 3 && other.path("named/too/member").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_names_the_member_that_it_waits_for_and_then_goes_on() {
    let (cluster, new) = (Cluster::start(options(), 3).await, Newcomer::new());
    cluster.elect(0).await;
    holdfast_peers::signal("STOP", cluster.members[2].process());
    let join = Running::start(&new.join("new", &cluster.members[0]));
    join.prints("member m3").await;
    holdfast_peers::signal("CONT", cluster.members[2].process());
    join.prints("The member has joined").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_join_keeps_others_out_and_spares_data_that_arrives() {
    let (first, new) = (Etcd::start_with(options()).await, Newcomer::new());
    let add = pb::MemberAddRequest { peer_urls: vec![url(free_ports().peer)], is_learner: true };
    let added = first.client().cluster().member_add(add).await.unwrap().into_inner();
    let mut join = Running::start(&new.join("new", &first));
    join.prints("waiting for learner").await;
    assert!(holdfast::refuse(&words(&new.join("new", &first))).contains("another join is using"));
    std::fs::create_dir_all(new.path("data/member/snap")).unwrap();
    std::fs::write(new.path("data/member/snap/note"), "restored").unwrap();
    let before = files(new.folder.path());
    first.ctl(&["member", "remove", &format!("{:x}", added.member.unwrap().id)]);
    assert!(!join.0.wait().await.unwrap().success());
    join.prints("has changed while the join waited").await;
    assert_eq!((members(&first), files(new.folder.path())), (1, before));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_stays_on_the_disk_that_is_mounted_in_the_member_directory() {
    let (first, new) = (Etcd::start_with(options()).await, Newcomer::new());
    for dir in ["data/member", "disk"] {
        std::fs::create_dir_all(new.path(dir)).unwrap();
    }
    std::fs::write(new.path("disk/old.wal"), "old").unwrap();
    std::os::unix::fs::symlink(new.path("disk"), new.path("data/member/wal")).unwrap();
    holdfast::succeed(&words(&format!("{} --then-stop", new.join("new", &first))));
    assert!(new.path("disk/0000000000000000-0000000000000000.wal").exists());
    assert!(!new.path("disk/old.wal").exists() && new.path("data/member/wal").is_symlink());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificate_of_root_is_enough_with_a_follower_as_the_endpoint() {
    let pki = std::sync::Arc::new(holdfast_tests::pki::Pki::new());
    let cluster = Cluster::start(options().with_tls(&pki), 2).await;
    cluster.elect(0).await;
    for line in ["user add root --no-password", "user grant-role root root", "auth enable"] {
        cluster.members[0].ctl(&words(line));
    }
    let (mut new, root) = (Newcomer::new(), pki.client("root"));
    for url in [&mut new.peer_url, &mut new.client_url] {
        *url = url.replace("http", "https");
    }
    let (ca, mut flags) = (pki.ca(), holdfast_tests::etcd::tls_flags(&pki));
    flags.retain(|flag| !flag.ends_with("cert-auth"));
    let (ca, cert, key) = (ca.display(), root.cert.display(), root.key.display());
    let line = new.join("new", &cluster.members[1]);
    let line = format!("{line} --cacert {ca} --cert {cert} --key {key} {}", flags.join(" "));
    Running::start(&line).prints("The member has joined").await;
}

/// A member that restarts before it has the database knows nobody, and answers the leader where
/// that says it is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_introduces_itself_by_the_membership_and_not_by_its_flag() {
    let mut first = Etcd::start_with(options()).await;
    put(&first, "key", 0).await;
    first.stop().await;
    first.flags().push(format!("--initial-advertise-peer-urls={}", url(free_ports().peer)));
    first.boot().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer_urls = vec![format!("http://{}", listener.local_addr().unwrap())];
    let add = pb::MemberAddRequest { peer_urls, is_learner: true };
    first.client().cluster().member_add(add).await.unwrap();
    let named = eventually(async || {
        use tokio::io::AsyncBufReadExt;
        let mut head = tokio::io::BufReader::new(listener.accept().await?.0).lines();
        while let Some(line) = head.next_line().await?.filter(|line| !line.is_empty()) {
            if let Some(urls) = line.strip_prefix("x-peerurls: ") {
                return Ok(urls.to_owned());
            }
        }
        Err(std::io::Error::other("a probe names no URL"))
    });
    assert_eq!(named.await, first.peer_url());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grow_gives_no_vote_to_a_member_that_listens_elsewhere() {
    let (first, new) = (Etcd::start(BUNDLED).await, Newcomer::new());
    let Newcomer { peer_url, client_url, .. } = &new;
    first.ctl(&["member", "add", "new", "--learner", "--peer-urls", peer_url]);
    let server = |listen: &str| {
        Running::start(&format!(
            "server --name new --data-dir {} --initial-cluster default={},new={peer_url} \
             --initial-cluster-state existing --initial-advertise-peer-urls {peer_url} \
             --listen-peer-urls {listen} --listen-client-urls {client_url} \
             --advertise-client-urls {client_url}",
            new.path("data").display(),
            first.peer_url()
        ))
    };
    let mut elsewhere = server(&url(free_ports().peer));
    elsewhere.prints("ready to serve client requests").await;
    // The learner comes first.
    let grow = format!("grow --endpoints {client_url},{} --add new={peer_url}", first.endpoint());
    assert!(holdfast::refuse(&words(&grow)).contains("cannot be reached at its peer URL"));
    elsewhere.0.kill().await.unwrap();
    let right = server(peer_url);
    right.prints("ready to serve client requests").await;
    assert!(holdfast::succeed(&words(&grow)).contains("new: promoted"));
}
