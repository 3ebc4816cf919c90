//! The Kubernetes objects of the demo's cluster, as an API server would store them.

use holdfast_tests::objects::{Object, Random};
use serde_json::{Value, json};

/// The namespace that every cluster has, in protobuf.
pub(crate) fn system_namespace() -> Object {
    // The envelope with version and kind, and in it an object whose metadata is a name.
    let value = b"k8s\0\n\x0f\n\x02v1\x12\x09Namespace\x12\x0f\n\x0d\n\x0bkube-system";
    Object { key: "/registry/namespaces/kube-system".to_owned(), value: value.to_vec() }
}

/// Version `version` of Deployment number `index`.
pub(crate) fn deployment(index: u64, version: u64) -> Object {
    let (name, namespace) = (format!("app-{index}"), format!("team-{}", index % 40));
    let mut random = Random::new(index);
    let uid = format!("{:016x}{:016x}", random.next(), random.next());
    let setting = |number| json!({"name": format!("SETTING_{number}"), "value": format!("{:016x}", random.next())});
    let env = Value::from_iter((0..=index % 50).map(setting));
    let container =
        json!({"name": "app", "image": format!("example.com/{name}:v{version}"), "env": env});
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let object = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": namespace, "uid": uid, "generation": version},
        "spec": {"replicas": 2, "selector": {"matchLabels": labels}, "template": template},
    });
    let key = format!("/registry/deployments/{namespace}/{name}");
    Object { key, value: object.to_string().into_bytes() }
}
