//! `holdfast ctl` passes over a first endpoint that cannot serve, and logs in again when its token
//! has expired.

use holdfast_api::etcdserverpb::{
    AuthenticateRequest, LeaseTimeToLiveRequest, MemberAddRequest, RangeRequest,
};
use holdfast_peers::{any_etcd, signal};
use holdfast_tests::etcd::{Cluster, Etcd, Options};
use holdfast_tests::holdfast::{command, succeed};
use holdfast_tests::seed;
use holdfast_tests::workload::{eventually, until};
use std::process::Stdio;

/// Writes, reads and takes a lease, with `first` before the endpoint that serves.
fn assert_served(first: &Etcd, second: &Etcd) {
    let endpoints = format!("{},{}", first.endpoint(), second.endpoint());
    let fixed = ["ctl", "--endpoints", &endpoints, "--command-timeout", "60s"];
    let ctl = |words: &[&str]| succeed(&[&fixed[..], words].concat());
    ctl(&["put", "key", "value"]);
    let found = ctl(&["get", "key", "-w", "fields"]);
    assert!(found.contains("\"Version\" : 1\n"), "it was written once: {found}");
    assert!(ctl(&["lease", "grant", "60"]).contains("granted"));
    assert_eq!(ctl(&["del", "key"]), "1\n");
}

#[tokio::test]
async fn a_frozen_first_endpoint_is_passed_over() {
    let (frozen, serving) = tokio::join!(Etcd::start(any_etcd()), Etcd::start(any_etcd()));
    signal("STOP", frozen.process());
    assert_served(&frozen, &serving);
}

#[tokio::test]
async fn a_first_endpoint_that_is_a_learner_is_passed_over() {
    let options = Options::new(any_etcd()).with_flags(&["--strict-reconfig-check=false"]);
    let mut cluster = Cluster::start(options, 2).await;
    cluster.elect(0).await;
    let (mut learner, voter) = (cluster.members.remove(1), cluster.members.remove(0));
    voter.ctl(&["member", "remove", &format!("{:x}", learner.id().await)]);
    learner.kill().await;
    std::fs::remove_dir_all(learner.data_dir()).unwrap();
    let add = MemberAddRequest { peer_urls: vec![learner.peer_url()], is_learner: true };
    voter.client().cluster().member_add(add).await.unwrap();
    learner.flags().push("--initial-cluster-state=existing".to_owned());
    learner.spawn();
    eventually(async || {
        let status = learner.status().await;
        (status.is_learner && status.leader != 0).then_some(()).ok_or(status)
    })
    .await;
    assert_served(&learner, &voter);
}

#[tokio::test]
async fn a_lock_is_kept_and_released_after_its_token_has_expired() {
    let folder = tempfile::tempdir().unwrap();
    let [key, held, done] = ["key", "held", "done"].map(|name| folder.path().join(name));
    std::fs::write(&key, "a key that signs the tokens of this test").unwrap();
    let tokens = format!("--auth-token=jwt,sign-method=HS256,priv-key={},ttl=3s", key.display());
    let options = Options::new(any_etcd()).with_flags(&[&tokens, "--bcrypt-cost=4"]);
    let etcd = Etcd::start_with(options).await;
    seed::authentication(&etcd.client()).await.unwrap();
    let ((name, password), endpoint) = (seed::ROOT, etcd.endpoint());
    let fixed = ["ctl", "--endpoints", &endpoint, "--user", name, "--password", password];
    let script = "touch held; until [ -e done ] || [ ! -e held ]; do sleep 0.05; done";
    let mut lock =
        command(&[&fixed[..], &["lock", "--ttl=12", "l", "--", "sh", "-c", script]].concat());
    lock.current_dir(folder.path()).stdout(Stdio::null());
    let mut lock = tokio::process::Command::from(lock).kill_on_drop(true).spawn().unwrap();
    until("the lock is held", || held.exists()).await;

    // This token is younger than that of the lock.
    let login = AuthenticateRequest { name: name.into(), password: password.into() };
    let token = etcd.client().auth().authenticate(login).await.unwrap().into_inner().token;
    let is_accepted = async || {
        let mut request =
            tonic::Request::new(RangeRequest { key: "l".into(), ..Default::default() });
        request.metadata_mut().insert("token", token.parse().unwrap());
        etcd.client().kv().range(request).await.is_ok()
    };
    assert!(is_accepted().await);
    eventually(async || (!is_accepted().await).then_some(()).ok_or("the token is valid")).await;

    let root = etcd.client_as(name, password);
    let keys = RangeRequest { key: "l/".into(), range_end: "l0".into(), ..Default::default() };
    let id = root.kv().range(keys).await.unwrap().into_inner().kvs[0].lease;
    let mut last = i64::MAX;
    eventually(async || {
        let lease =
            root.lease().lease_time_to_live(LeaseTimeToLiveRequest { id, keys: false }).await;
        let ttl = lease.unwrap().into_inner().ttl;
        assert!(ttl >= 0, "the lock's lease has ended");
        (ttl > std::mem::replace(&mut last, ttl)).then_some(()).ok_or("it is not renewed")
    })
    .await;

    std::fs::write(done, "").unwrap();
    assert!(lock.wait().await.unwrap().success());
    assert_eq!(succeed(&[&fixed[..], &["get", "l/", "--prefix"]].concat()), "");
}
