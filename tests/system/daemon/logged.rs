//! What the tests of the revision log share.

use super::running::{Agent, QUICK, configure};
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::request_op::Request;
use holdfast_api::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseTimeToLiveRequest, PutRequest, TxnRequest,
};
use holdfast_api::txn::step;
use holdfast_peers::any_etcd;
use holdfast_tests::contents::{self, Contents};
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::site::{Login, Site};
use std::collections::BTreeMap;

pub(crate) const ACTIVE: &str = "holdfast_log_active";
pub(crate) const INCIDENTS: &str = "holdfast_log_incidents_total";
pub(crate) const FROM_LOG: &str = "holdfast_log_snapshots_total";
pub(crate) const STORED: &str = "holdfast_log_revision";

pub(crate) fn recovery_point(store: &Site) -> String {
    format!("holdfast_store_recovery_point_timestamp_seconds{{store=\"{}\"}}", store.url())
}

/// Creates the vault with a first snapshot, and switches the log on.
pub(crate) async fn prepare(site: &Site, etcd: &Etcd) {
    write(&etcd.client(), [put("first", "1", 0)]).await;
    prepare_empty(site, etcd).await;
}

/// Like [`prepare`], without writing a key first.
pub(crate) async fn prepare_empty(site: &Site, etcd: &Etcd) {
    switch_log_on(site, etcd);
    site.init().await;
    site.back_up().await;
}

/// Writes the agent's configuration.
pub(crate) fn switch_log_on(site: &Site, etcd: &Etcd) {
    site.configure_agent(etcd, Login::default());
    configure(site, &format!("{QUICK}revisionLog:\n  recoveryPoint: 1s\n"), "");
}

/// Replaces a text in the agent's configuration.
pub(crate) fn reconfigure(site: &Site, old: &str, new: &str) {
    let text = std::fs::read_to_string(site.path("agent.yaml")).unwrap();
    assert!(text.contains(old), "{text}");
    std::fs::write(site.path("agent.yaml"), text.replace(old, new)).unwrap();
}

pub(crate) async fn active(site: &Site) -> Agent<'_> {
    let mut agent = Agent::start(site, &[]);
    agent.until(ACTIVE, |active| active == 1.0).await;
    agent
}

impl Agent<'_> {
    /// Waits until it has stored a revision.
    pub(crate) async fn stored(&mut self, revision: i64) {
        self.until(STORED, |stored| stored >= revision as f64).await;
    }

    /// Waits until `/healthz` has this status and this text.
    pub(crate) async fn says(&mut self, status: u16, text: &str) {
        let says = |(found, page): (u16, String)| found == status && page.contains(text);
        self.wait(text, |agent| agent.page("/healthz").is_some_and(says)).await;
    }

    pub(crate) async fn logged(&mut self, text: &str) {
        self.wait(text, |agent| agent.log().contains(text)).await;
    }
}

pub(crate) fn put(key: &str, value: &str, lease: i64) -> Request {
    Request::RequestPut(PutRequest {
        key: key.into(),
        value: value.into(),
        lease,
        ..Default::default()
    })
}

pub(crate) fn delete(key: &str) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest { key: key.into(), ..Default::default() })
}

/// One transaction; gives its revision.
pub(crate) async fn write(client: &Client, steps: impl IntoIterator<Item = Request>) -> i64 {
    let request =
        TxnRequest { success: steps.into_iter().map(step).collect(), ..Default::default() };
    client.kv().txn(request).await.unwrap().into_inner().header.unwrap().revision
}

pub(crate) async fn grant(client: &Client, ttl: i64) -> i64 {
    client.lease().lease_grant(LeaseGrantRequest { ttl, id: 0 }).await.unwrap().into_inner().id
}

/// The keys of a cluster, and the granted time of each lease that they have.
pub(crate) struct State {
    pub(crate) contents: Contents,
    pub(crate) leases: BTreeMap<i64, i64>,
}

impl State {
    pub(crate) async fn of(etcd: &Etcd) -> State {
        let (client, mut leases) = (etcd.client(), BTreeMap::new());
        let contents = contents::read(&client).await.unwrap();
        leases.extend(
            contents.records.values().map(|record| (record.lease, 0)).filter(|(id, _)| *id != 0),
        );
        for (id, ttl) in &mut leases {
            *ttl = client
                .lease()
                .lease_time_to_live(LeaseTimeToLiveRequest { id: *id, keys: false })
                .await
                .unwrap()
                .into_inner()
                .granted_ttl;
        }
        State { contents, leases }
    }

    /// Restores with these options, starts upstream's etcd on it, and compares.
    pub(crate) async fn assert_restored(&self, site: &Site, options: &[&str]) {
        let data_dir =
            site.restore("restored", "3.6", &[&["--bump", "none"], options].concat()).await;
        let mut etcd = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
        let found = State::of(&etcd).await;
        assert_eq!(self.contents.differences(&found.contents), [""; 0], "{options:?}");
        assert_eq!(
            (found.contents.revision, &found.leases),
            (self.contents.revision, &self.leases),
            "{options:?}"
        );
        etcd.kill().await;
        std::fs::remove_dir_all(data_dir).unwrap();
    }

    pub(crate) async fn assert_restored_by_revision(&self, site: &Site) {
        self.assert_restored(site, &["--revision", &self.contents.revision.to_string()]).await;
    }
}

/// The standard output of a command on the vault, whatever its exit code.
pub(crate) async fn printed(site: &Site, line: &str) -> String {
    site.run(&site.on_vault(&line.split(' ').collect::<Vec<_>>())).await.out
}

/// Moves the clock of the site's programs by this many seconds.
pub(crate) fn shift_clock(site: &mut Site, seconds: i64, store: StoreClock) {
    let mut variables = vec![
        ("LD_PRELOAD", faketime()),
        ("FAKETIME", format!("{seconds:+}")),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
    ];
    if matches!(store, StoreClock::Right) {
        variables.push(("NO_FAKE_STAT", "1".into()));
    }
    site.set_environment(&variables);
}

/// The clock of a vault in a directory, which is that of its files.
#[derive(Clone, Copy)]
pub(crate) enum StoreClock {
    Right,
    Shifted,
}

/// The path of libfaketime.
pub(crate) fn faketime() -> String {
    let find = ["-c", "ls /usr/lib/*/faketime/libfaketimeMT.so.1"];
    holdfast_tests::etcd::run(std::process::Command::new("sh").args(find)).trim().to_owned()
}
