//! `holdfast kube`. `history` needs only an etcd. The others run beside a real kube-apiserver with
//! controllers, but without kubelets: `tests/recovery.py` has the scenario with running pods.

mod changes;
mod clients;
mod harm;
mod history;
mod reading;
mod revert;
mod stale;
mod timeline;
mod undelete;

use crate::daemon::logged::{active, prepare, put, write};
use crate::daemon::recorded::{messages, on_vault};
use crate::daemon::running::Agent;
use holdfast_tests::etcd::{BUNDLED, Etcd, free_ports, run};
use holdfast_tests::kubernetes::ApiServer;
use holdfast_tests::pki::Pki;
use holdfast_tests::site::{CommandOutput, Site};
use holdfast_tests::workload::eventually;
use serde_json::{Value, json};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/objects");
const ENCRYPTION: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n\
    resources: [{resources: [secrets], providers: [{secretbox: {keys: \
    [{name: box, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}}]}]\n";

/// A cluster with the namespace `shop`, and a vault with its revision log.
struct Cluster<'s> {
    api: ApiServer,
    agent: Agent<'s>,
    site: &'s Site,
    etcd: Etcd,
    pki: Pki,
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn start_api_server(site: &Site, etcd: &Etcd, pki: &Pki) -> ApiServer {
    let encryption = format!("--encryption-provider-config={}", site.path("api.yaml").display());
    ApiServer::start(&etcd.endpoint(), pki, free_ports().client, &[&encryption])
}

impl<'s> Cluster<'s> {
    async fn empty(site: &'s Site) -> Cluster<'s> {
        let (etcd, pki) = (Etcd::start(BUNDLED).await, Pki::new());
        std::fs::write(site.path("api.yaml"), ENCRYPTION).unwrap();
        prepare(site, &etcd).await;
        let agent = active(site).await;
        let api = start_api_server(site, &etcd, &pki).with_controllers();
        Cluster { api, agent, site, etcd, pki }
    }

    async fn start(site: &'s Site) -> Cluster<'s> {
        let cluster = Cluster::empty(site).await;
        cluster.open_shop().await;
        cluster
    }

    /// Also does what kubelets and an operator would.
    async fn open_shop(&self) {
        self.kubectl(&format!("apply -f {DATA}/namespace.yaml"));
        self.until(
            &format!("apply --server-side --field-manager installer -n shop -f {DATA}/shop.yaml"),
            "",
        )
        .await;
        self.patch("db/orders --subresource status", &json!({"status": {"externalId": "db-17"}}));
        let uid = self.get("db/orders -n shop")["metadata"]["uid"].take();
        let owner = json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "orders", "uid": uid, "controller": true});
        self.patch("secret/orders-login", &json!({"metadata": {"ownerReferences": [owner]}}));
        self.until("get -n shop sa/default", "default").await;
        self.patch("sa/default", &json!({"imagePullSecrets": [{"name": "registry"}]}));
        for (job, phase, end) in
            [("migrate", "Succeeded", "Complete"), ("failed", "Failed", "Failed")]
        {
            let pod =
                self.until(&format!("get -n shop pods -l job-name={job} -o name"), "pod/").await;
            self.patch(
                &format!("{} --subresource status", pod.trim()),
                &json!({"status": {"phase": phase}}),
            );
            self.until(&format!("get -n shop job/{job} --no-headers"), end).await;
        }
        self.kubectl("set image -n shop deploy/web c=example:2");
        self.until("rollout history -n shop deploy/web", "\n2 ").await;
        self.until("get -n shop pvc/data-db-0 -o yaml", "phase: Bound").await;
        self.until("get -n shop pvc/data-db-0 -o yaml", "kind: StatefulSet").await;
        self.until("get -n shop secret/app-token -o yaml", "  token: ").await;
    }

    fn kubectl(&self, line: &str) -> String {
        run(&mut self.api.kubectl(&words(line)))
    }

    fn get(&self, line: &str) -> Value {
        serde_json::from_str(&self.kubectl(&format!("get {line} -o json --show-managed-fields")))
            .unwrap()
    }

    fn patch(&self, object: &str, patch: &Value) {
        self.kubectl(&format!("patch -n shop {object} --type merge -p {patch}"));
    }

    /// Repeats a kubectl command until it succeeds and prints a text.
    async fn until(&self, line: &str, text: &str) -> String {
        eventually(async || {
            let output = self.api.kubectl(&words(line)).output().unwrap();
            let (out, err) =
                (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
            let has_it = output.status.success() && out.contains(text);
            has_it
                .then(|| out.to_string())
                .ok_or_else(|| format!("kubectl {line}: no {text:?} in {out}{err}"))
        })
        .await
    }

    /// Waits until the vault has all writes so far, and returns their last revision.
    async fn stored(&mut self) -> i64 {
        let revision = self
            .etcd
            .client()
            .serving()
            .await
            .unwrap()
            .0
            .linearizable_header()
            .await
            .unwrap()
            .revision;
        self.agent.stored(revision).await;
        revision
    }

    /// The arguments of `holdfast kube`, with the API server's keys.
    fn line(&self, line: &str) -> String {
        format!("kube {line} --encryption-config {}", self.site.path("api.yaml").display())
    }

    async fn kube(&self, line: &str) -> CommandOutput {
        on_vault(self.site, &self.line(line)).await
    }
}

/// Puts a state of the vault in the place of etcd's data, and backs up.
async fn restore_in_place(site: &Site, etcd: &mut Etcd, options: &str) {
    etcd.kill().await;
    let options = format!("--peer-url {} {options}", etcd.peer_url());
    let restored = site.restore("restored", "3.6", &words(options.trim())).await;
    std::fs::remove_dir_all(etcd.data_dir()).unwrap();
    run(std::process::Command::new("mv").arg(restored).arg(etcd.data_dir()));
    etcd.boot().await;
    site.back_up().await;
}

/// Backs up, after etcd has forgotten all writes that the vault lacks.
async fn back_up_after_a_gap(site: &Site, etcd: &Etcd) {
    write(&etcd.client(), [put("later", "", 0)]).await;
    let revision = write(&etcd.client(), [put("later", "", 0)]).await;
    holdfast_tests::contents::compact(&etcd.client(), revision).await.unwrap();
    site.back_up().await;
}

/// The standard output of a command that must succeed.
fn out(output: CommandOutput) -> String {
    assert!(output.succeeded, "{}{}", output.out, messages(&output));
    output.out
}

/// All that a command prints, which must succeed.
fn success(output: &CommandOutput) -> String {
    assert!(output.succeeded, "{}", everything(output));
    everything(output)
}

fn everything(output: &CommandOutput) -> String {
    format!("{}{}", output.out, messages(output))
}

/// All that a command prints, which must fail.
fn failure(output: &CommandOutput) -> String {
    assert!(!output.succeeded, "{}", output.out);
    everything(output)
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}
