//! A plan holds only for the cluster that it has seen. These tests change the cluster while the
//! command waits for its answer.

use super::*;
use std::io::{Read, Write};
use std::process::Stdio;

impl Cluster<'_> {
    /// Runs `holdfast kube` in a terminal, and agrees to its plan once `meanwhile` has run. Gives
    /// what it prints afterwards, which must be a failure.
    async fn fails_after(&self, line: &str, meanwhile: impl AsyncFnOnce(&Self)) -> String {
        let line = format!("{line} --wait 1s --kubeconfig {}", self.api.kubeconfig().display());
        let arguments = self.site.on_vault(&words(&self.line(&line))).join(" ");
        let line = format!("stty cols 500; {} {arguments}", holdfast_peers::holdfast().display());
        let mut script = self.site.command_of("script".as_ref(), &["-qec", &line, "/dev/null"]);
        script.env("HOLDFAST_LOG", "warn").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = script.spawn().unwrap();
        let (mut keyboard, mut screen) = child.stdin.take().zip(child.stdout.take()).unwrap();
        let (mut plan, mut byte) = (Vec::new(), [0]);
        while !plan.ends_with(b"Go on? [y/N]") {
            assert_eq!(screen.read(&mut byte).unwrap(), 1, "{}", String::from_utf8_lossy(&plan));
            plan.extend(byte);
        }
        meanwhile(self).await;
        keyboard.write_all(b"y\n").unwrap();
        let report = std::io::read_to_string(screen).unwrap();
        assert!(!child.wait().unwrap().success(), "{report}");
        report
    }

    /// A StatefulSet with one pod, and its claim `data-NAME-0`.
    async fn database(&self, name: &str) {
        self.bound_claim("default", &format!("data-{name}-0")).await;
        let template = json!({"metadata": {"name": "data"}, "spec": claim_spec()});
        self.workload("StatefulSet", name, json!({"volumeClaimTemplates": [template]}));
        self.becomes(&format!("sts/{name}"), ".status.replicas", "1").await;
    }

    fn empty_claim(&self, name: &str) {
        self.create(&json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"name": name}, "spec": claim_spec()}));
    }
}

fn claim_spec() -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn no_workload_starts_on_a_claim_that_the_plan_has_not_seen() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    for name in ["made", "taken", "stopped"] {
        cluster.database(name).await;
    }
    cluster.kubectl("create deploy reader --image example");
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "data-made-0"}});
    cluster.merge("deploy/reader", &json!({"spec": {"template": {"spec": {"volumes": [volume]}}}}));
    let revision = cluster.stored().await;
    cluster.each(&[
        "scale sts/stopped --replicas 0",
        "delete sts/made sts/taken deploy/reader --cascade=foreground",
        "delete pvc/data-made-0",
    ]);
    cluster.stored().await;

    let line = format!("undelete sts/made deploy/reader --revision {revision} --keep-going");
    let sync = async |cluster: &Cluster<'_>| cluster.empty_claim("data-made-0");
    let report = cluster.fails_after(&line, sync).await;
    assert_has(&report, &["it is another PVC", "data-made-0 has changed since the plan was made"]);
    let delete = async |cluster: &Cluster<'_>| cluster.each(&["delete pvc/data-taken-0"]);
    let line = format!("undelete sts/taken --revision {revision}");
    let report = cluster.fails_after(&line, delete).await;
    assert_has(&report, &["has changed since the plan was made"]);
    assert_eq!(cluster.field("sts,deploy", ".items[*].metadata.name"), "stopped");

    let delete = async |cluster: &Cluster<'_>| cluster.each(&["delete pvc/data-stopped-0"]);
    let report = cluster.fails_after("revert sts/stopped", delete).await;
    assert_has(&report, &["data-stopped-0 has changed since the plan was made"]);
    let kubeconfig = cluster.api.kubeconfig();
    let revert = format!("revert sts/stopped -y --wait 1s --kubeconfig {}", kubeconfig.display());
    let refused = failure(&cluster.kube(&format!("{revert} --keep-going")).await);
    assert_has(&refused, &["--lost-volumes empty"]);
    assert_eq!(cluster.field("sts/stopped", ".spec.replicas"), "0");
    assert_has(
        &success(&cluster.kube(&format!("{revert} --lost-volumes empty")).await),
        &["WITHOUT"],
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kube-apiserver"]
async fn an_edit_after_the_plan_is_not_overwritten_even_after_a_warning() {
    let site = Site::on_disk();
    let mut cluster = Cluster::empty(&site).await;
    cluster.kubectl("create cm settings --from-literal a=first");
    let revision = cluster.stored().await;
    let set = |value: &str| json!({"data": {"a": value}});
    cluster.agent.signal("STOP");
    cluster.merge("cm/settings", &set("unsaved"));
    let line = format!("undelete cm/settings --revision {revision} --overwrite");
    let edit = async |cluster: &Cluster<'_>| cluster.merge("cm/settings", &set("later"));
    let report = cluster.fails_after(&line, edit).await;
    assert_has(&report, &["it has changed since the plan was made"]);
    assert_eq!(cluster.field("cm/settings", ".data.a"), "later");
}
