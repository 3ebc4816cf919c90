//! Asks this node's API server whether Kubernetes works.

use std::time::Duration;

use reqwest::{Certificate, Client, Identity, Method};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::kubeadm::ADMIN;
use super::prepare::Prepared;
use super::services::wait_for;
use super::{RecoverError, failed};
use crate::node::control_plane::certificate::Kubeconfig;

/// The server decrypts each object, but sends only its name.
const NAMES_ONLY: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
/// The most pages of 500 Secrets that are read.
const MOST_PAGES: usize = 20;
/// The largest answer that is read.
const MOST_BYTES: usize = 256 << 20;
const ROLE: &str = "node-role.kubernetes.io/control-plane";

/// The lease that a node's kubelet renews.
pub(super) fn kubelet_lease(node: &str) -> String {
    format!("kube-node-lease/leases/{node}")
}

/// A client with an administrator's rights.
pub(crate) struct ApiServer {
    client: Client,
    own: String,
    /// Where the other nodes call it.
    pub(super) endpoint: String,
}

impl ApiServer {
    /// The one at `url`, for which `client` has the credentials.
    pub(crate) fn at(url: &str, client: Client) -> ApiServer {
        ApiServer { client, own: url.to_owned(), endpoint: url.to_owned() }
    }

    /// `None`: the node runs no API server.
    pub(super) fn of(node: &Prepared) -> Result<Option<ApiServer>, RecoverError> {
        let layout = node.layout();
        let Some(command) = layout.api_server() else { return Ok(None) };
        let missing = || RecoverError::Unfit(format!("{ADMIN} cannot be read"));
        let admin = Kubeconfig::read(&node.files, ADMIN).ok_or_else(missing)?;
        let pem = Zeroizing::new([&admin.certificate[..], b"\n", &admin.key].concat());
        let client = Client::builder()
            .tls_certs_only(Certificate::from_pem_bundle(&admin.authority).map_err(failed)?)
            .identity(Identity::from_pem(&pem).map_err(failed)?)
            .no_proxy()
            .connect_timeout(Duration::from_secs(2))
            .timeout(Duration::from_secs(15));
        let port = command.flag("secure-port").unwrap_or("6443");
        let own = match command.flag("advertise-address") {
            Some(address) if address.contains(':') => format!("https://[{address}]:{port}"),
            Some(address) => format!("https://{address}:{port}"),
            None => admin.server.clone(),
        };
        Ok(Some(ApiServer { client: client.build().map_err(failed)?, own, endpoint: admin.server }))
    }

    async fn call(&self, url: &str, accept: &str, patch: Option<Value>) -> Result<Value, String> {
        let describe = |error: reqwest::Error| {
            let causes =
                std::iter::successors(Some(&error as &dyn std::error::Error), |it| it.source());
            format!("{url}: {}", causes.last().map(ToString::to_string).unwrap_or_default())
        };
        let method = if patch.is_some() { Method::PATCH } else { Method::GET };
        let mut request = self.client.request(method, url).header("accept", accept);
        if let Some(patch) = patch {
            request = request.header("content-type", "application/merge-patch+json");
            request = request.body(patch.to_string());
        }
        let (mut answer, mut body) = (request.send().await.map_err(describe)?, Vec::new());
        while let Some(part) = answer.chunk().await.map_err(describe)?
            && body.len() < MOST_BYTES
        {
            body.extend(part);
        }
        let value: Value = serde_json::from_slice(&body).unwrap_or_default();
        match answer.status().is_success() {
            true => Ok(value),
            false => Err(format!("{url}: {} {}", answer.status(), value["message"])),
        }
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value, String> {
        self.call(&format!("{}{path}", self.own), "application/json", None).await
    }

    pub(super) async fn lists_pods(&self) -> Result<(), String> {
        self.call(&format!("{}/api/v1/pods?limit=1", self.own), NAMES_ONLY, None).await.map(drop)
    }

    /// Returns how many it has read.
    pub(super) async fn reads_secrets(&self) -> Result<usize, String> {
        self.count("secrets", MOST_PAGES).await
    }

    /// Lists a resource of the core group, in pages of 500.
    pub(crate) async fn count(&self, resource: &str, most_pages: usize) -> Result<usize, String> {
        let (mut count, mut next) = (0, String::new());
        for _ in 0..most_pages {
            let token = String::from_iter(url::form_urlencoded::byte_serialize(next.as_bytes()));
            let url = format!("{}/api/v1/{resource}?limit=500&continue={token}", self.own);
            let page = self.call(&url, NAMES_ONLY, None).await?;
            count += page["items"].as_array().map_or(0, Vec::len);
            page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
            if next.is_empty() {
                break;
            }
        }
        Ok(count)
    }

    pub(super) async fn answers_at_endpoint(&self) -> Result<(), String> {
        self.call(&format!("{}/api/v1/pods?limit=1", self.endpoint), NAMES_ONLY, None)
            .await
            .map(drop)
    }

    /// When a lease was last renewed.
    pub(super) async fn renewal(&self, lease: &str) -> Result<Value, String> {
        let found = self.get(&format!("/apis/coordination.k8s.io/v1/namespaces/{lease}")).await?;
        Ok(found["spec"]["renewTime"].clone())
    }

    /// Whether kubelet, which has this machine's clock, has renewed its lease within a minute.
    pub(super) async fn hears_kubelet(&self, node: &str, now_ms: i64) -> bool {
        let renewed = self.renewal(&kubelet_lease(node)).await.unwrap_or_default();
        let renewed = renewed.as_str().and_then(|it| it.parse::<jiff::Timestamp>().ok());
        renewed.is_some_and(|it| it.as_millisecond() > now_ms - 60_000)
    }

    /// Waits until a lease is renewed after `known`. A restored one looks as if its holder ran.
    pub(super) async fn wait_renewed(
        &self,
        (who, lease): (&str, &str),
        known: &Value,
    ) -> Result<(), RecoverError> {
        let renewed = async || match self.renewal(lease).await? == *known {
            true => Err(format!("it does not renew the lease {lease}")),
            false => Ok(()),
        };
        wait_for(who, Duration::from_secs(90), renewed).await
    }

    /// Gives a Node that kubelet has registered anew the label and the taint of a control plane.
    pub(super) async fn mark_if_new(&self, name: &str, began_ms: i64) -> Result<(), String> {
        let node = self.get(&format!("/api/v1/nodes/{name}")).await?;
        let created = node["metadata"]["creationTimestamp"].as_str().and_then(|it| it.parse().ok());
        let is_new = |it: jiff::Timestamp| it.as_millisecond() > began_ms - 60_000;
        if !node["metadata"]["labels"][ROLE].is_null() || !created.is_some_and(is_new) {
            return Ok(());
        }
        let mut taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
        taints.push(json!({"key": ROLE, "effect": "NoSchedule"}));
        let labels =
            json!({ROLE: "", "node.kubernetes.io/exclude-from-external-load-balancers": ""});
        let version = &node["metadata"]["resourceVersion"];
        let patch = json!({
            "metadata": {"labels": labels, "resourceVersion": version},
            "spec": {"taints": taints},
        });
        let url = format!("{}/api/v1/nodes/{name}", self.own);
        self.call(&url, "application/json", Some(patch)).await.map(drop)
    }
}
