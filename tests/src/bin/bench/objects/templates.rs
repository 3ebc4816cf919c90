//! Makes any number of real Kubernetes objects.
//!
//! A kube-apiserver stores one object of each kind. The others are copies of these bytes, in which
//! names, UIDs and random texts are replaced by others of the same length.

use crate::cluster::SEED;
use crate::figures::Result;
use holdfast_tests::contents::{self, Contents};
use holdfast_tests::etcd::{Etcd, free_ports, run};
use holdfast_tests::kubernetes::ApiServer;
use holdfast_tests::objects::{Object, Random};
use holdfast_tests::pki::Pki;
use serde_json::{Value, json};
use std::path::Path;

/// Applications in a namespace.
pub(super) const APPLICATIONS: u64 = 30;
/// Pods of an application.
pub(super) const PODS: u64 = 4;
/// Objects in a namespace.
pub(super) const PER_NAMESPACE: u64 = APPLICATIONS * (PODS + SINGLE.len() as u64);

const NAMESPACE: &str = "team-99999";
const APPLICATION: &str = "app-999999";
const NUMBER: &str = "n999999";
const RANDOM: &str = "ffffffffffffffff";

/// The kinds, in the order of application.yaml.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Namespace,
    Deployment,
    ReplicaSet,
    Pod,
    Service,
    ConfigMap,
    Secret,
    Widget,
    Lease,
}

/// The folder of each kind in etcd.
const FOLDERS: [&str; 9] = [
    "namespaces",
    "deployments",
    "replicasets",
    "pods",
    "services/specs",
    "configmaps",
    "secrets",
    "bench.example.com/widgets",
    "leases",
];

/// An application has one of each.
const SINGLE: [Kind; 6] = [
    Kind::Deployment,
    Kind::ReplicaSet,
    Kind::Service,
    Kind::ConfigMap,
    Kind::Secret,
    Kind::Widget,
];

/// Identifies a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Id {
    pub(super) kind: Kind,
    pub(super) application: u64,
    /// Tells the pods of an application apart.
    pub(super) number: u64,
}

impl Id {
    pub(super) fn of(kind: Kind, application: u64) -> Id {
        Id { kind, application, number: 0 }
    }

    /// The objects that an application begins with.
    pub(super) fn all_of(application: u64) -> impl Iterator<Item = Id> {
        let pods = (0..PODS).map(move |number| Id { kind: Kind::Pod, application, number });
        SINGLE.into_iter().map(move |kind| Id::of(kind, application)).chain(pods)
    }

    pub(super) fn namespace(self) -> String {
        format!("team-{:05}", self.application / APPLICATIONS)
    }

    /// The name of its application.
    pub(super) fn name(self) -> String {
        format!("app-{:06}", self.application)
    }

    /// The same for each object with the same `kind` of this application, but for its pods.
    fn random(self, kind: usize, version: u64) -> Random {
        let number = if kind == Kind::Pod as usize { self.number } else { 0 };
        let mix = |seed, part| Random::new(seed ^ part).next();
        Random::new([kind as u64, self.application, number, version].into_iter().fold(SEED, mix))
    }
}

/// What a copy replaces.
#[derive(Clone, Copy)]
enum Field {
    Namespace,
    Application,
    Number,
    Random,
    /// The UID of the object of this kind.
    Uid(usize),
}

/// A stored object, and the offset of each field in its value.
struct Template {
    key: String,
    value: Vec<u8>,
    fields: Vec<(usize, Field)>,
}

/// What a kube-apiserver has stored.
pub(super) struct Templates {
    /// Its own objects, and the definition of widgets.
    base: Vec<Object>,
    active: Vec<Template>,
    /// The namespace and the pod differ from the active ones.
    terminating: Vec<Template>,
}

impl Templates {
    /// Runs an API server, and uses `folder` for a file.
    pub(super) async fn create(folder: &Path, pki: &Pki) -> Result<Templates> {
        let etcd = Etcd::start("3.6").await;
        let mut server = ApiServer::start(&etcd.endpoint(), pki, free_ports().client, &[]);
        let path = folder.join("manifest.yaml");
        let file = path.to_string_lossy();
        std::fs::write(&path, definition().to_string())?;
        run(&mut server.kubectl(&["create", "-f", &file]));
        server.wait_for(&["get", "widgets"]);
        server.wait_for(&["get", "namespace", "kube-node-lease"]);
        let base = contents::read(&etcd.client()).await?.records.into_values();
        let base = base.filter(|record| record.lease == 0).map(|record| Object {
            key: String::from_utf8_lossy(&record.key).into_owned(),
            value: record.value.to_vec(),
        });
        let (base, mut uids) = (base.collect(), Vec::<String>::new());
        for manifest in include_str!("application.yaml").split("---\n") {
            let manifest = manifest
                .replace("OWNER", uids.last().map_or("", String::as_str))
                .replace("POD", &pod().to_string())
                .replace("HEX64", &RANDOM.repeat(4))
                .replace("HEX2048", &RANDOM.repeat(128));
            std::fs::write(&path, &manifest)?;
            let create = ["create", "-f", &file, "-o", "jsonpath={.metadata.uid}"];
            uids.push(run(&mut server.kubectl(&create)));
            if uids.len() == 1 {
                run(&mut server.kubectl(&["create", "serviceaccount", "default", "-n", NAMESPACE]));
            }
            if manifest.contains("\nstatus:") {
                let mut patch = server.kubectl(&["patch", "-f", &file, "--patch-file", &file]);
                run(patch.args(["--subresource=status", "--type=merge", "--field-manager=status"]));
            }
        }
        let active = Template::all(&contents::read(&etcd.client()).await?, &uids)?;
        // Without a kubelet and controllers, neither deletion ends.
        run(&mut server.kubectl(&["delete", "pods", "--all", "-n", NAMESPACE, "--wait=false"]));
        run(&mut server.kubectl(&["delete", "namespace", NAMESPACE, "--wait=false"]));
        let terminating = Template::all(&contents::read(&etcd.client()).await?, &uids)?;
        Ok(Templates { base, active, terminating })
    }

    /// A cluster with so many namespaces of applications.
    pub(super) fn cluster(&self, namespaces: u64) -> impl Iterator<Item = Object> {
        let own = (0..namespaces).map(|number| Id::of(Kind::Namespace, number * APPLICATIONS));
        let all = own.chain((0..namespaces * APPLICATIONS).flat_map(Id::all_of));
        self.base.iter().cloned().chain(all.map(|id| self.active(id, 1)))
    }

    /// A version of an object. Versions differ in their random texts.
    pub(super) fn active(&self, id: Id, version: u64) -> Object {
        self.active[id.kind as usize].copy(id, version)
    }

    /// A namespace or a pod whose deletion has begun.
    pub(super) fn terminating(&self, id: Id) -> Object {
        self.terminating[id.kind as usize].copy(id, 1)
    }
}

impl Template {
    /// One of each kind.
    fn all(stored: &Contents, uids: &[String]) -> Result<Vec<Template>> {
        let mut texts = vec![
            (NAMESPACE, Field::Namespace),
            (APPLICATION, Field::Application),
            (NUMBER, Field::Number),
            (RANDOM, Field::Random),
        ];
        texts.extend(uids.iter().enumerate().map(|(kind, uid)| (uid.as_str(), Field::Uid(kind))));
        let template = |folder: &str| {
            let keys = stored.records.iter().map(|it| (String::from_utf8_lossy(it.0), it.1));
            let (key, record) = keys
                .filter(|(key, _)| key.starts_with(&format!("/registry/{folder}/")))
                .find(|(key, _)| key.contains(APPLICATION) || key.ends_with(NAMESPACE))
                .ok_or(format!("the API server has stored nothing in {folder}"))?;
            let (value, mut fields, mut at) = (record.value.to_vec(), Vec::new(), 0);
            while at < value.len() {
                let found = texts.iter().find(|it| value[at..].starts_with(it.0.as_bytes()));
                fields.extend(found.map(|(_, field)| (at, *field)));
                at += found.map_or(1, |(text, _)| text.len());
            }
            Ok(Template { key: key.into_owned(), value, fields })
        };
        FOLDERS.into_iter().map(template).collect()
    }

    fn copy(&self, id: Id, version: u64) -> Object {
        let (namespace, name, number) = (id.namespace(), id.name(), format!("n{:06}", id.number));
        let (mut value, mut random) = (self.value.clone(), id.random(id.kind as usize, version));
        for (at, field) in &self.fields {
            let text = match *field {
                Field::Namespace => &namespace,
                Field::Application => &name,
                Field::Number => &number,
                Field::Random => &format!("{:016x}", random.next()),
                Field::Uid(kind) => &uid(id.random(kind, 0)),
            };
            value[*at..at + text.len()].copy_from_slice(text.as_bytes());
        }
        let key = self.key.replace(NAMESPACE, &namespace).replace(APPLICATION, &name);
        Object { key: key.replace(NUMBER, &number), value }
    }
}

fn uid(mut random: Random) -> String {
    let mut digits = format!("{:016x}{:016x}", random.next(), random.next());
    [20, 16, 12, 8].into_iter().for_each(|at| digits.insert(at, '-'));
    digits
}

fn definition() -> Value {
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.bench.example.com"},
        "spec": {
            "group": "bench.example.com", "scope": "Namespaced",
            "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": schema}}],
        },
    })
}

fn pod() -> Value {
    let probe = json!({"httpGet": {"path": "/healthz", "port": "http"}});
    let setting = |at| json!({"name": format!("SETTING_{at}"), "value": RANDOM});
    json!({
        "nodeName": "worker",
        "containers": [{
            "name": "main", "image": format!("registry.example.com/{NAMESPACE}/{APPLICATION}:v1"),
            "ports": [{"name": "http", "containerPort": 8080}],
            "env": Value::from_iter((0..6).map(setting)),
            "envFrom": [{"secretRef": {"name": APPLICATION}}],
            "resources": {"requests": {"cpu": "100m"}, "limits": {"memory": "256Mi"}},
            "readinessProbe": probe, "livenessProbe": probe,
            "volumeMounts": [{"name": "settings", "mountPath": "/etc/settings"}],
        }],
        "volumes": [{"name": "settings", "configMap": {"name": APPLICATION}}],
    })
}
