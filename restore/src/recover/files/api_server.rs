//! Asks this node's API server whether Kubernetes works.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_kube::client::{ApiError, Connection, Method, Settings, Trust};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::prepare::Prepared;
use crate::node::Command;
use crate::node::control_plane::certificate::Kubeconfig;
use crate::node::control_plane::files::Files;
use crate::node::control_plane::layout::ADMIN;
use crate::recover::machine::addresses::{Addresses, is_local};
use crate::recover::machine::services::wait_for;
use crate::recover::{RecoverError, failed};

/// The most pages of 500 Secrets that are read.
const MAX_PAGES: usize = 20;
const ONE_POD: &str = "/api/v1/pods?limit=1";
const ROLE: &str = "node-role.kubernetes.io/control-plane";

/// The lease that a node's kubelet renews.
pub(crate) fn kubelet_lease(node: &str) -> String {
    format!("kube-node-lease/leases/{node}")
}

/// Where this machine reaches a program of Kubernetes that runs on it.
pub(crate) fn bound_address(command: &Command) -> IpAddr {
    let bound = command.flag("bind-address").and_then(|text| text.parse::<IpAddr>().ok());
    bound.filter(|address| !address.is_unspecified()).unwrap_or([127, 0, 0, 1].into())
}

fn settings_of(admin: &Kubeconfig) -> Settings {
    Settings {
        identity: Some(Zeroizing::new([&admin.certificate[..], b"\n", &admin.key].concat())),
        connect_timeout: Duration::from_secs(2),
        timeout: Duration::from_secs(15),
        ..Settings::new(Trust::Authorities(admin.authority.to_vec()))
    }
}

/// A client with an administrator's rights.
pub(crate) struct ApiServer {
    own: Connection,
    /// Where the other nodes call it.
    pub(crate) endpoint: Connection,
}

impl ApiServer {
    /// The one that a connection leads to.
    pub(crate) fn at(own: Connection) -> ApiServer {
        ApiServer { endpoint: own.clone(), own }
    }

    /// The one in a kubeconfig, as that is now.
    pub(crate) fn in_file(files: &dyn Files, path: &str) -> Result<ApiServer, String> {
        let admin = Kubeconfig::read(files, path).ok_or(format!("{path} cannot be read"))?;
        let own = Connection::new(&admin.server, &settings_of(&admin));
        Ok(ApiServer::at(own.map_err(|error| error.to_string())?))
    }

    /// `None`: the node runs no API server.
    pub(crate) fn of(node: &Prepared) -> Result<Option<ApiServer>, RecoverError> {
        let layout = node.layout();
        let Some(command) = layout.api_server() else { return Ok(None) };
        let missing = || RecoverError::Unfit(format!("{ADMIN} cannot be read"));
        let admin = Kubeconfig::read(&node.files, ADMIN).ok_or_else(missing)?;
        let mut settings = settings_of(&admin);
        let endpoint = Connection::new(&admin.server, &settings).map_err(failed)?;
        let port = command.flag("secure-port").unwrap_or("6443");
        let is_own = |address| {
            is_local(address) && Addresses::of(&node.files, &layout).all().contains(&address)
        };
        let own = match command.flag("advertise-address") {
            // A shared address may lead to another node. Every API server has this name.
            Some(address) if address.parse().is_ok_and(|address| !is_own(address)) => {
                settings.server_name = Some("kubernetes.default.svc".to_owned());
                let port = port.parse().map_err(failed)?;
                format!("https://{}", SocketAddr::new(bound_address(command), port))
            }
            Some(address) if address.contains(':') => format!("https://[{address}]:{port}"),
            Some(address) => format!("https://{address}:{port}"),
            None => admin.server.clone(),
        };
        Ok(Some(ApiServer { own: Connection::new(&own, &settings).map_err(failed)?, endpoint }))
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value, String> {
        self.own.call(Method::GET, path, None).await.map_err(at(path))
    }

    pub(crate) async fn lists_pods(&self) -> Result<(), String> {
        self.own.list_metadata(ONE_POD).await.map(drop).map_err(at(ONE_POD))
    }

    /// etcd's revision, by a list of pods.
    pub(crate) async fn revision(&self) -> Result<i64, String> {
        let list = self.own.list_metadata(ONE_POD).await.map_err(at(ONE_POD))?;
        let version =
            list["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok());
        version.ok_or(format!("{ONE_POD} has no resourceVersion"))
    }

    /// Returns how many it has read.
    pub(crate) async fn reads_secrets(&self) -> Result<usize, String> {
        self.count("secrets", MAX_PAGES).await
    }

    /// Lists a resource of the core group, in pages of 500.
    pub(crate) async fn count(&self, resource: &str, max_pages: usize) -> Result<usize, String> {
        let (mut count, mut next) = (0, String::new());
        for _ in 0..max_pages {
            let token = String::from_iter(url::form_urlencoded::byte_serialize(next.as_bytes()));
            let path = format!("/api/v1/{resource}?limit=500&continue={token}");
            let page = self.own.list_metadata(&path).await.map_err(at(&path))?;
            count += page["items"].as_array().map_or(0, Vec::len);
            page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut next);
            if next.is_empty() {
                break;
            }
        }
        Ok(count)
    }

    pub(crate) async fn answers_at_endpoint(&self) -> Result<(), String> {
        self.endpoint.list_metadata(ONE_POD).await.map(drop).map_err(at(ONE_POD))
    }

    /// When a lease was last renewed.
    pub(crate) async fn renewal(&self, lease: &str) -> Result<Value, String> {
        let found = self.get(&format!("/apis/coordination.k8s.io/v1/namespaces/{lease}")).await?;
        Ok(found["spec"]["renewTime"].clone())
    }

    /// Whether kubelet, which has this machine's clock, has renewed its lease within a minute.
    pub(crate) async fn hears_kubelet(&self, node: &str, now_ms: i64) -> bool {
        let renewed = self.renewal(&kubelet_lease(node)).await.unwrap_or_default();
        let renewed = renewed.as_str().and_then(|it| it.parse::<jiff::Timestamp>().ok());
        renewed.is_some_and(|it| it.as_millisecond() > now_ms - 60_000)
    }

    /// Waits until a lease is renewed after `known`. A restored one looks as if its holder ran.
    pub(crate) async fn wait_renewed(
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
    pub(crate) async fn mark_if_new(&self, name: &str, began_ms: i64) -> Result<(), String> {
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
        let path = format!("/api/v1/nodes/{name}");
        self.own.call(Method::PATCH, &path, Some(&patch)).await.map(drop).map_err(at(&path))
    }
}

/// Describes a failed request for a path.
fn at(path: &str) -> impl Fn(ApiError) -> String {
    move |error| match error.code {
        0 => error.message,
        code => format!("{path}: {code} {error}"),
    }
}
