//! What `kube log` and `kube diff` leave out, on objects that the test writes as JSON.

use super::*;
use crate::daemon::recorded::{Recorded, json as printed_json};
use crate::daemon::running::configure;

#[tokio::test]
async fn of_a_secret_only_harmless_fields_are_shown() {
    let secret = |mark: &str| {
        let annotations = json!({"objectset.rio.cattle.io/applied": format!("H4sIAAAA{mark}"),
            "kapp.k14s.io/original-diff-md5": format!("9f{mark}"), "pin": mark,
            "kubectl.kubernetes.io/last-applied-configuration": format!("{{\"a\":\"{mark}\"}}"),
            "meta.helm.sh/release-name": "blog"});
        let metadata = json!({"name": "db", "namespace": "lab", "annotations": annotations,
            "labels": {"app": "blog", "checksum": mark}, "future": mark});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "type": "Opaque",
            "metadata": metadata, "data": {"type": mark}, "futureData": {"name": mark}});
        put("/registry/secrets/lab/db", &secret.to_string(), 0)
    };
    let mut log = Recorded::start().await;
    let (first, _) = log.write([secret("zq1")]).await;
    log.write([secret("zq2")]).await;
    for line in [format!("kube diff @{first} now"), "kube log secret/db -n lab -p".to_owned()] {
        let shown = on_vault(&log.site, &line).await.out;
        assert!(!shown.contains("zq"), "{shown}");
        assert_has(&shown, &["pin: \"*** (after)\"", "release-name: blog", "app: blog", "Opaque"]);
        assert_has(&on_vault(&log.site, &format!("{line} --show-secrets")).await.out, &["9fzq2"]);
    }
    assert_has(&out(on_vault(&log.site, "kube get secret/db -n lab -o yaml").await), &["9fzq2"]);
}

#[tokio::test]
async fn diffs_hide_what_the_console_calls_secret_and_nothing_else() {
    let mut log = Recorded::start().await;
    configure(&log.site, "", "  sensitivePrefixes: [/registry/configmaps/lab/bank, /bank/]\n");
    log.site.back_up().await;
    let versions = |mark: &str| {
        let map = |name: &str, text: String| {
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"text": text},
                "metadata": {"name": name, "namespace": "lab"}});
            put(&format!("/registry/configmaps/lab/{name}"), &map.to_string(), 0)
        };
        let secret = format!("zq{mark}");
        let hidden = ["bank", "sh.helm.release.v1.blog.v1"].map(|name| map(name, secret.clone()));
        hidden.into_iter().chain([map("open", format!("plain{mark}")), put("/bank/a", &secret, 0)])
    };
    let (first, _) = log.write(versions("1")).await;
    log.write(versions("2")).await;
    let diff = on_vault(&log.site, &format!("kube diff @{first} now")).await.out;
    let logged = on_vault(&log.site, "kube log cm/bank -n lab -p").await.out;
    let plain = on_vault(&log.site, &format!("diff @{first} now /bank/ -p")).await.out;
    let all = format!("{diff}{logged}{plain}");
    assert!(!all.contains("zq"), "{all}");
    assert_has(&diff, &["text: plain2", "lab/bank", "blog.v1"]);
    assert_has(&logged, &["*** (after)"]);
    assert_has(&plain, &["a sensitive value"]);
}

#[tokio::test]
async fn log_leaves_out_changes_of_the_status() {
    let (mut log, mut revisions) = (Recorded::start().await, Vec::new());
    for (size, ready, finalizers) in
        [(1, 0, "a"), (1, 1, "a"), (2, 0, "a"), (2, 1, "b"), (2, 2, "b"), (2, 3, "b")]
    {
        let metadata = json!({"name": "db", "namespace": "lab", "finalizers": [finalizers]});
        let object = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata,
            "spec": {"replicas": size}, "status": {"readyReplicas": ready}});
        let write = put("/registry/statefulsets/lab/db", &object.to_string(), 0);
        revisions.push(log.write([write]).await.0);
    }
    let listed = async |options: &str| {
        let all = printed_json(&log.site, &format!("kube log sts/db -n lab {options}")).await;
        assert_eq!(all.to_string().contains("readyReplicas"), options == "-p");
        Vec::from_iter(all.as_array().unwrap().iter().map(|it| it["revision"].as_i64().unwrap()))
    };
    assert_eq!(listed("-p").await.len(), 6);
    assert_eq!(listed("-p --no-status").await, [3, 2, 0].map(|at| revisions[at]));
    assert_eq!(listed("--no-status --limit 2").await, [3, 2].map(|at| revisions[at]));
}
