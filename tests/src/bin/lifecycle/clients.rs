//! The seventh check: what etcd's clients meet after a restore, an export or an undo. A watch that
//! goes on gets each later change or an error, and no key outlives its lease.

use crate::cluster::{self, Cluster};
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::model::Model;
use crate::reads::Way;
use crate::restores::{Choice, Point};
use crate::site::Output;
use futures::StreamExt;
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::{
    LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, WatchCreateRequest,
};
use holdfast_tests::contents::Contents;
use holdfast_tests::crowd;

/// The TTL of a lock's lease, which is revoked at once. It is also that lease's id, plus a number.
const LOCK_SECONDS: i64 = 600;
/// The TTL and the id of a lease that outlasts the sequence.
const SESSION_SECONDS: i64 = 86_400;

/// Resumes a watch of all keys, as a client does whose cache has `seen`.
pub(crate) async fn check_watch(client: &Client, seen: &Contents, output: &Output) -> Checked {
    let (now, mut cache) = (cluster::read(client).await, seen.clone());
    let start_revision = seen.revision + 1;
    let (key, range_end) = (vec![0], vec![0]);
    let create = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
    let mut watch = crowd::watch(client, vec![create]).await.expect("the member serves");
    while cache.revision < now.revision {
        let answer = watch.answers.next().await.expect("the member goes on");
        if answer.canceled {
            return Ok(());
        }
        for event in answer.events {
            let (is_delete, record) = (event.is_delete(), event.kv.unwrap_or_default());
            cache.revision = record.mod_revision;
            match is_delete {
                true => cache.records.remove(&record.key[..]),
                false => cache.records.insert(record.key.to_vec(), record),
            };
        }
    }
    if cache == now {
        return Ok(());
    }
    let detail = format!("it has seen revision {}, and etcd has {}", seen.revision, now.revision);
    fail(format!("a watch misses changes after `{}`", output.name()), detail + "\n" + &output.text)
}

/// A lock must end within its TTL, and a living client must keep its own.
pub(crate) async fn check_leases(client: &Client, found: &Contents, output: &Output) -> Checked {
    for id in found.records.values().map(|record| record.lease).filter(|id| *id != 0) {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let answer = client.lease().lease_time_to_live(request).await;
        let granted = answer.expect("the member serves").get_ref().granted_ttl;
        let has_key = cluster::read(client).await.records.values().any(|it| it.lease == id);
        let is_right = match id {
            SESSION_SECONDS => granted == SESSION_SECONDS,
            _ => !has_key || (1..=LOCK_SECONDS).contains(&granted),
        };
        if !is_right {
            let detail = format!("lease {id} has a TTL of {granted} s\n{}", output.text);
            return fail(format!("a key lacks its lease after `{}`", output.name()), detail);
        }
    }
    Ok(())
}

impl Cluster {
    /// Adds etcd's present state to the model, if it is a new one.
    pub(crate) async fn observe(&mut self, model: &mut Model, from_ms: i64) {
        let found = cluster::read(&self.client).await;
        if found.revision > model.revision(self.state()) {
            self.states.push(model.add(self.state(), found, from_ms));
        }
    }

    async fn put_with_lease(&mut self, model: &mut Model, key: &str, (id, ttl): (i64, i64)) {
        // The session's lease may exist already.
        drop(self.client.lease().lease_grant(LeaseGrantRequest { id, ttl }).await);
        let (from_ms, value) = (model.now_ms(), model.states.len().to_string().into());
        let put = PutRequest { key: key.into(), value, lease: id, ..PutRequest::default() };
        self.client.kv().put(put).await.expect("the source takes a write");
        self.observe(model, from_ms).await;
    }

    /// Revokes the locks, so that none expires while the model does not look.
    pub(crate) async fn release_locks(&mut self, model: &mut Model) {
        let records = model.states[self.state()].contents.records.values();
        let leases = Vec::from_iter(records.map(|record| record.lease));
        for id in leases.into_iter().filter(|id| ![0, SESSION_SECONDS].contains(id)) {
            let from_ms = model.now_ms();
            drop(self.client.lease().lease_revoke(LeaseRevokeRequest { id }).await);
            self.observe(model, from_ms).await;
        }
    }
}

impl Life {
    /// A client takes a lock and ends, beside one that lives. Then the time between is asked for.
    pub(crate) async fn lock(&mut self, number: usize) -> Checked {
        let (production, model) = (&mut self.production, &mut self.model);
        let lock = (LOCK_SECONDS + model.states.len() as i64, LOCK_SECONDS);
        production
            .put_with_lease(model, "/registry/session", (SESSION_SECONDS, SESSION_SECONDS))
            .await;
        production.put_with_lease(model, "/registry/lock", lock).await;
        let point = Point::Revision(model.revision(production.state()));
        production.write(model, 1).await;
        production.release_locks(model).await;
        self.back_up(0).await?;
        let way = if number.is_multiple_of(2) { Way::Export } else { Way::Restore };
        self.ask(way, &Choice { store: 0, point, is_promised: false }).await
    }
}
