//! A cluster of one member with its agents. Every write to it also goes to the model.

use crate::agent::Agent;
use crate::model::{Deletion, Model};
use crate::site::Site;
use crate::step::NODES;
use crate::users::Users;
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::DeleteRangeRequest;
use holdfast_api::mvccpb::KeyValue;
use holdfast_tests::contents::{self, Contents};
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::objects::Object;
use holdfast_tests::seed::ROOT;
use holdfast_tests::workload::eventually;

const QUOTA_BYTES: usize = 4 << 20;
const LARGE_VALUE_BYTES: usize = 32 << 10;
/// Large writes between two compactions.
const PERIOD: usize = 10;
/// Fewer than etcd allows in a transaction.
const DELETED_KEYS: usize = 120;

pub(crate) struct Cluster {
    pub(crate) agents: [Agent; NODES],
    pub(crate) etcd: Etcd,
    pub(crate) client: Client,
    /// Its states since etcd was last started, oldest first.
    pub(crate) states: Vec<usize>,
    /// Its state when the last restore replaced it.
    pub(crate) before_restore: Option<usize>,
    /// An older copy of its data directory.
    pub(crate) copy: Option<String>,
}

/// Starts a member under the small quota that all members have.
pub(crate) async fn start_member(version: &str, data_dir: &str) -> Etcd {
    start_with_quota(version, data_dir, QUOTA_BYTES).await
}

/// Starts a restored member with the quota of the start command that the restore has printed.
pub(crate) async fn start_restored(version: &str, data_dir: &str, printed: &str) -> Etcd {
    let mut values = printed.rsplit("--quota-backend-bytes ");
    let quota = values.find_map(|rest| rest.split_whitespace().next()?.parse().ok());
    start_with_quota(version, data_dir, quota.unwrap_or(QUOTA_BYTES)).await
}

async fn start_with_quota(version: &str, data_dir: &str, quota_bytes: usize) -> Etcd {
    let quota = format!("--quota-backend-bytes={quota_bytes}");
    // A member alone elects itself after this time.
    let flags = [&quota, "--heartbeat-interval=20", "--election-timeout=200", "--bcrypt-cost=4"];
    Etcd::start_with(Options::new(version).with_flags(&flags).with_data_dir(data_dir.as_ref()))
        .await
}

/// A client that logs in if the member asks for it.
pub(crate) fn client(etcd: &Etcd) -> Client {
    etcd.client_as(ROOT.0, ROOT.1)
}

pub(crate) async fn read(client: &Client) -> Contents {
    eventually(async || contents::read(client).await).await
}

impl Cluster {
    pub(crate) async fn new(name: &str, etcd: Etcd, site: &Site, model: &mut Model) -> Cluster {
        let agents = std::array::from_fn(|node| Agent::new(format!("{name}-{node}"), site));
        let client = client(&etcd);
        let users = Users::read(&client).await;
        let states = vec![model.begin(read(&client).await, users, model.now_ms())];
        let mut cluster =
            Cluster { agents, etcd, client, states, before_restore: None, copy: None };
        cluster.release_locks(model).await;
        cluster.configure(site);
        cluster
    }

    pub(crate) fn configure(&self, site: &Site) {
        for (node, agent) in self.agents.iter().enumerate() {
            agent.configure(site, &self.etcd.endpoint(), node);
        }
    }

    pub(crate) fn data_dir(&self) -> String {
        self.etcd.data_dir().display().to_string()
    }

    pub(crate) fn state(&self) -> usize {
        *self.states.last().expect("a cluster has a first state")
    }

    pub(crate) fn running(&self) -> impl Iterator<Item = &Agent> {
        self.agents.iter().filter(|agent| agent.is_running())
    }

    pub(crate) fn has_agent(&self) -> bool {
        self.running().next().is_some()
    }

    /// Stops all agents, and gives the nodes on which one ran.
    pub(crate) async fn stop_agents(&mut self) -> Vec<usize> {
        let ran = (0..NODES).filter(|node| self.agents[*node].is_running()).collect();
        for agent in &mut self.agents {
            agent.stop().await;
        }
        ran
    }

    /// Starts etcd on whatever its data directory holds now, and gives that.
    pub(crate) async fn boot(&mut self, model: &mut Model) -> Contents {
        let from_ms = model.now_ms();
        model.end(self.state());
        self.etcd.boot().await;
        self.client = client(&self.etcd);
        let found = read(&self.client).await;
        self.states = vec![model.begin(found.clone(), Users::read(&self.client).await, from_ms)];
        self.release_locks(model).await;
        found
    }

    /// Puts these keys in one revision. No two revisions of a sequence have the same value.
    async fn put(&mut self, model: &mut Model, keys: &[String], bytes: usize) {
        self.put_number(model, keys, model.states.len(), bytes).await;
    }

    /// Repeats the first write of the sequence, as an application does in every empty etcd.
    pub(crate) async fn repeat_first_write(&mut self, model: &mut Model) {
        self.put_number(model, &["/registry/pods/default/p1".to_owned()], 1, 1).await;
    }

    async fn put_number(
        &mut self,
        model: &mut Model,
        keys: &[String],
        number: usize,
        bytes: usize,
    ) {
        let (mut next, from_ms) = (model.states[self.state()].contents.clone(), model.now_ms());
        let word = format!("{number:08}");
        let value = bytes::Bytes::from(word.repeat(bytes.div_ceil(word.len())));
        next.revision += 1;
        for key in keys {
            let record = next.records.entry(key.clone().into_bytes()).or_insert(KeyValue {
                key: key.clone().into(),
                create_revision: next.revision,
                ..KeyValue::default()
            });
            (record.value, record.mod_revision) = (value.clone(), next.revision);
            record.version += 1;
        }
        let objects = keys.iter().map(|key| Object { key: key.clone(), value: value.to_vec() });
        let written = contents::put(&self.client, objects, keys.len()).await;
        written.unwrap_or_else(|error| panic!("the source refuses a write: {error}"));
        self.states.push(model.add(self.state(), next, from_ms));
    }

    /// Small writes. They create some keys and change others.
    pub(crate) async fn write(&mut self, model: &mut Model, count: usize) {
        for _ in 0..count {
            let key = format!("/registry/pods/default/p{}", model.states.len() % 17);
            self.put(model, &[key], 1).await;
        }
    }

    /// Writes a quarter more than the quota. After each period it compacts the one before, as the
    /// API server does.
    pub(crate) async fn churn(&mut self, model: &mut Model) {
        for _ in 0..QUOTA_BYTES * 5 / 4 / LARGE_VALUE_BYTES / PERIOD {
            for at in 0..PERIOD {
                let key = format!("/registry/configmaps/default/c{}", at % 2);
                self.put(model, &[key], LARGE_VALUE_BYTES).await;
            }
            self.compact(model, PERIOD).await;
        }
    }

    /// Overwrites one key until etcd has the alarm NOSPACE. It may apply the write that it refuses.
    pub(crate) async fn fill(&mut self, model: &mut Model) {
        while eventually(async || self.client.members()[0].status().await).await.errors.is_empty() {
            let (from_ms, word) = (model.now_ms(), format!("{:08}", model.states.len()));
            let value = word.repeat(LARGE_VALUE_BYTES / word.len()).into();
            let object = Object { key: "/registry/configmaps/default/c0".to_owned(), value };
            drop(contents::put(&self.client, std::iter::once(object), 1).await);
            self.observe(model, from_ms).await;
        }
    }

    /// Compacts all but the last revisions, unless they are compacted already.
    pub(crate) async fn compact(&self, model: &Model, kept: usize) {
        let revision = model.revision(self.state()) - kept as i64;
        if let Err(error) = contents::compact(&self.client, revision.max(1)).await {
            assert!(error.to_string().contains("compacted"), "{error}");
        }
    }

    /// Fills a new namespace, and deletes it with one request.
    pub(crate) async fn delete_much(&mut self, model: &mut Model) -> Deletion {
        let namespace = format!("/registry/pods/n{}", model.states.len());
        let keys: Vec<String> = (0..DELETED_KEYS).map(|at| format!("{namespace}/p{at}")).collect();
        self.put(model, &keys, 1).await;
        let (before, from_ms) = (self.state(), model.now_ms());
        let (key, range_end) = (format!("{namespace}/").into(), format!("{namespace}0").into());
        let request = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
        self.client.kv().delete_range(request).await.expect("the source deletes");
        let mut next = model.states[before].contents.clone();
        next.revision += 1;
        keys.iter().for_each(|key| drop(next.records.remove(key.as_bytes())));
        self.states.push(model.add(before, next, from_ms));
        Deletion { key: keys[0].clone(), before, is_logged: false }
    }

    /// Checks the model itself.
    pub(crate) async fn assert_modelled(&self, model: &Model) {
        let (found, expected) = (read(&self.client).await, &model.states[self.state()].contents);
        assert_eq!(found.revision, expected.revision, "etcd's revision and the model's");
        assert!(found == *expected, "etcd is not as modelled: {:?}", expected.differences(&found));
    }
}
