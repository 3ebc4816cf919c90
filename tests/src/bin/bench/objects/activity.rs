//! The writes of a cluster's day, and the deletions that `kube deleted` must find in them.

use super::templates::{APPLICATIONS, Id, Kind, PER_NAMESPACE, PODS, Templates};
use crate::cluster::SEED;
use crate::figures::Result;
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::DeleteRangeRequest;
use holdfast_tests::contents;
use holdfast_tests::objects::Random;
use holdfast_tests::recorder::Recorder;
use serde_json::Value;
use std::collections::BTreeMap;

/// The first namespaces have the deletions by people, and no other writes.
pub(super) const QUIET_NAMESPACES: u64 = 3;
/// Leases that are renewed in each log object.
const RENEWALS: u64 = 7;
/// Pods that are updated in each log object.
const UPDATES: u64 = 3;
/// One in this many log objects replaces a pod: one a minute.
const REPLACED_IS_ONE_IN: u64 = 12;

/// For the name of each deleted object: whether a controller did it, and how many went with it.
pub(super) type Deletions = BTreeMap<String, (bool, u64)>;

/// A cluster and the writer of its log.
pub(super) struct Activity<'a> {
    templates: &'a Templates,
    client: Client,
    pub(super) recorder: Recorder,
    random: Random,
    applications: u64,
    /// The number of the pod that has taken the place of an application's first, second, … one.
    replaced: BTreeMap<(u64, u64), u64>,
    /// The pod whose key goes in the next log object.
    terminating: Option<Id>,
    /// The log objects so far.
    pub(super) objects: u64,
    pub(super) deletions: Deletions,
}

impl<'a> Activity<'a> {
    pub(super) fn new(
        templates: &'a Templates,
        client: Client,
        recorder: Recorder,
        namespaces: u64,
    ) -> Activity<'a> {
        Activity {
            templates,
            client,
            recorder,
            random: Random::new(SEED),
            applications: namespaces * APPLICATIONS,
            replaced: BTreeMap::new(),
            terminating: None,
            objects: 0,
            deletions: Deletions::new(),
        }
    }

    /// Writes log objects with what controllers and kubelets do.
    pub(super) async fn write(&mut self, objects: u64) -> Result<()> {
        for left in (0..objects).rev() {
            self.objects += 1;
            if let Some(pod) = self.terminating.take() {
                let name = self.delete(pod).await?;
                self.deletions.insert(name, (true, 0));
            }
            let mut ids = Vec::from_iter((0..RENEWALS).map(|node| Id::of(Kind::Lease, node)));
            ids.extend((0..UPDATES).map(|_| self.any_pod().0));
            let (templates, version) = (self.templates, self.objects + 1);
            contents::put(&self.client, ids.iter().map(|id| templates.active(*id, version)), 1)
                .await?;
            if self.objects % REPLACED_IS_ONE_IN == 1 && left > 0 {
                let ((old, place), number) = (self.any_pod(), PODS + self.objects);
                self.replaced.insert((old.application, place), number);
                let both = [templates.terminating(old), templates.active(Id { number, ..old }, 1)];
                contents::put(&self.client, both.into_iter(), 1).await?;
                self.terminating = Some(old);
            }
            self.record().await?;
        }
        Ok(())
    }

    /// A pod that runs, and its place in its application.
    fn any_pod(&mut self) -> (Id, u64) {
        let first = QUIET_NAMESPACES * APPLICATIONS;
        let application = first + self.random.below(self.applications - first);
        let place = self.random.below(PODS);
        let number = self.replaced.get(&(application, place)).copied().unwrap_or(place);
        (Id { kind: Kind::Pod, application, number }, place)
    }

    /// Deletes the first namespace with all that is in it.
    pub(super) async fn delete_namespace(&mut self) -> Result<()> {
        let namespace = Id::of(Kind::Namespace, 0);
        self.begin_deletion(namespace).await?;
        self.delete_all((0..APPLICATIONS).flat_map(Id::all_of)).await?;
        let name = self.delete(namespace).await?;
        self.deletions.insert(name, (false, PER_NAMESPACE));
        self.record().await
    }

    /// Deletes a Deployment in the second namespace, with its ReplicaSet and its pods.
    pub(super) async fn delete_deployment(&mut self) -> Result<()> {
        let name = self.delete(Id::of(Kind::Deployment, APPLICATIONS)).await?;
        let is_owned = |id: &Id| matches!(id.kind, Kind::ReplicaSet | Kind::Pod);
        self.delete_all(Id::all_of(APPLICATIONS).filter(is_owned)).await?;
        self.deletions.insert(name, (false, 1 + PODS));
        self.record().await
    }

    /// Deletes a Secret in the third namespace.
    pub(super) async fn delete_secret(&mut self) -> Result<()> {
        let name = self.delete(Id::of(Kind::Secret, 2 * APPLICATIONS)).await?;
        self.deletions.insert(name, (false, 0));
        self.record().await
    }

    async fn delete_all(&self, ids: impl Iterator<Item = Id>) -> Result<()> {
        for id in ids {
            if id.kind == Kind::Pod {
                self.begin_deletion(id).await?;
            }
            self.delete(id).await?;
        }
        Ok(())
    }

    async fn begin_deletion(&self, id: Id) -> Result<()> {
        contents::put(&self.client, [self.templates.terminating(id)].into_iter(), 1).await?;
        Ok(())
    }

    /// Deletes the key, and returns the object's name.
    async fn delete(&self, id: Id) -> Result<String> {
        let key = self.templates.active(id, 1).key;
        let request = DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
        self.client.kv().delete_range(request).await?;
        Ok(key.rsplit('/').next().unwrap_or_default().to_owned())
    }

    async fn record(&mut self) -> Result<()> {
        self.recorder.record(contents::revision(&self.client).await?).await;
        Ok(())
    }

    /// Fails unless the output of `kube deleted --all -o json` has exactly what was deleted.
    pub(super) fn check(&self, listed: &Value) -> Result<()> {
        let mut missing = self.deletions.clone();
        for deletion in listed.as_array().into_iter().flatten() {
            let others = deletion["deleted_with_them"].as_array().map_or(0, Vec::len);
            let found = (deletion["by_controller"] == true, others as u64);
            let expected = match deletion["deleted"].as_array().map(Vec::as_slice) {
                Some([root]) => root["name"].as_str().and_then(|name| missing.remove(name)),
                _ => None,
            };
            if expected != Some(found) {
                return Err(format!("kube deleted lists {deletion}; expected: {expected:?}").into());
            }
        }
        match missing.keys().next() {
            Some(name) => Err(format!("kube deleted does not list {name}").into()),
            None => Ok(()),
        }
    }
}
