//! Finds the initial cluster of a member without data: in DNS, or in another etcd (v3 discovery).
//!
//! | source | name | content |
//! |---|---|---|
//! | DNS | `_etcd-server-ssl[-NAME]._tcp.DOMAIN` | SRV records of members with https |
//! | | `_etcd-server[-NAME]._tcp.DOMAIN` | the same with http |
//! | etcd | `/_etcd/registry/TOKEN/_config/size` | the number of founders, set by the operator |
//! | | `/_etcd/registry/TOKEN/members/ID` | `name=url,…`, written by each member |
//!
//! In etcd the founders are the members that registered first, so all of them get the same list.

use std::time::Duration;

use holdfast_api::client::{Client, ClientConfig, ClientError, Credentials, Pem, Tls};
use holdfast_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use holdfast_api::etcdserverpb::{PutRequest, RangeRequest};
use holdfast_core::ids;
use serde_json::json;

use crate::config::{Config, Discovery, DiscoveryService};
use crate::dns;
use crate::log::Logger;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The values that stand for `--initial-cluster` and `--initial-cluster-token`.
pub(crate) async fn initial_cluster(
    config: &Config,
    logger: &Logger,
) -> Result<(String, String), String> {
    let token = config.initial_cluster_token.clone();
    match &config.discovery {
        Discovery::Off => Ok((config.initial_cluster.clone(), token)),
        Discovery::Dns { domain, name } => Ok((from_dns(config, domain, name).await?, token)),
        Discovery::Service(service) => {
            Ok((from_service(config, service, logger).await?, service.token.clone()))
        }
    }
}

fn own_urls(config: &Config) -> Vec<String> {
    config.advertise_peer_urls.iter().map(ToString::to_string).collect()
}

async fn from_dns(config: &Config, domain: &str, name: &str) -> Result<String, String> {
    let suffix = if name.is_empty() { String::new() } else { format!("-{name}") };
    let (own, mut members, mut seen, mut is_listed) =
        (own_urls(config), Vec::new(), Vec::new(), false);
    for (service, scheme) in [("etcd-server-ssl", "https"), ("etcd-server", "http")] {
        let record = format!("_{service}{suffix}._tcp.{domain}");
        let found = dns::services(&record).await;
        seen.push(format!(
            "{record}: {}",
            found.as_ref().map_or_else(Clone::clone, |it| it.join(", "))
        ));
        for address in found.unwrap_or_default() {
            let url = format!("{scheme}://{address}");
            let is_own = dns::equivalent(&url, &own).await.is_some();
            is_listed |= is_own;
            // The others publish their real names when they start.
            members.push(format!("{}={url}", if is_own { &config.name } else { &address }));
        }
    }
    if !is_listed {
        return Err(format!(
            "no SRV record leads to --initial-advertise-peer-urls={} ({})",
            own.join(","),
            seen.join("; ")
        ));
    }
    Ok(members.join(","))
}

/// What the discovery service says at the moment.
enum Registry {
    Complete(String),
    Waiting { missing: usize },
    Unusable(String),
}

async fn from_service(
    config: &Config,
    service: &DiscoveryService,
    logger: &Logger,
) -> Result<String, String> {
    let client = Client::lazy(client_config(service)?).map_err(|error| error.to_string())?;
    let mut logged = None;
    loop {
        match register(&client, config, &service.token).await {
            Ok(Registry::Complete(members)) => return Ok(members),
            Ok(Registry::Unusable(why)) => return Err(why),
            Ok(Registry::Waiting { missing }) => {
                if logged.replace(missing) != Some(missing) {
                    logger.info(
                        "waiting for more members to register for discovery",
                        &[("missing", json!(missing))],
                    );
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Err(error) => {
                logger.warn(
                    "cannot use the discovery service; will retry",
                    &[("error", json!(error.to_string()))],
                );
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Reads the founders, and enters this member if there is room for it.
async fn register(client: &Client, config: &Config, token: &str) -> Result<Registry, ClientError> {
    let folder = format!("/_etcd/registry/{}", token.trim_matches('/'));
    let size_key = format!("{folder}/_config/size");
    let request = RangeRequest { key: size_key.clone().into(), ..Default::default() };
    let size = client.check("Range", client.kv().range(request).await)?;
    let size =
        size.kvs.first().and_then(|kv| str::from_utf8(&kv.value).ok()?.trim().parse::<u16>().ok());
    let Some(size) = size.filter(|size| *size > 0) else {
        return Ok(Registry::Unusable(format!(
            "the discovery service has no cluster size; set it with: etcdctl put {size_key} 3"
        )));
    };
    let first = RangeRequest {
        key: format!("{folder}/members/").into(),
        range_end: format!("{folder}/members0").into(),
        sort_target: SortTarget::Create.into(),
        sort_order: SortOrder::Ascend.into(),
        limit: size.into(),
        ..Default::default()
    };
    let founders = client.check("Range", client.kv().range(first).await)?.kvs;
    let key = format!("{folder}/members/{:x}", ids::member_id(&own_urls(config), token));
    let is_founder = founders.iter().any(|kv| kv.key == key.as_bytes());
    Ok(match (usize::from(size).saturating_sub(founders.len()), is_founder) {
        (0, true) => {
            let members: Vec<_> =
                founders.iter().map(|kv| String::from_utf8_lossy(&kv.value)).collect();
            Registry::Complete(members.join(","))
        }
        (0, false) => Registry::Unusable(format!(
            "the cluster is full: {size} other members have registered for this discovery token; use `member add`"
        )),
        (missing, true) => Registry::Waiting { missing },
        (missing, false) => {
            let put = PutRequest {
                key: key.into(),
                value: config.initial_cluster_from_name().into(),
                ..Default::default()
            };
            client.check("Put", client.kv().put(put).await)?;
            Registry::Waiting { missing: missing - 1 }
        }
    })
}

fn client_config(service: &DiscoveryService) -> Result<ClientConfig, String> {
    let file = |path: &String| Pem::File(path.into());
    let is_https = service.endpoints.iter().any(|it| it.starts_with("https://"));
    let mut tls = match (service.skip_verify, service.cacert.is_empty()) {
        (true, _) => Some(Tls::unverified()),
        (false, false) => Some(Tls::new(file(&service.cacert))),
        _ if service.insecure_transport && !is_https && service.cert.is_empty() => None,
        _ => return Err("discovery over TLS needs --discovery-cacert".to_owned()),
    };
    if let Some(tls) = tls.as_mut().filter(|_| !service.cert.is_empty()) {
        tls.identity = Some((file(&service.cert), file(&service.key)));
    }
    let (user, password) = service.login();
    Ok(ClientConfig {
        tls,
        credentials: (!user.is_empty()).then(|| Credentials::new(user, password)),
        connect_timeout: service.dial_timeout,
        request_timeout: service.request_timeout,
        // Servers close connections that are pinged more often.
        keep_alive_interval: service.keepalive_time.max(Duration::from_secs(10)),
        keep_alive_timeout: service.keepalive_timeout,
        ..ClientConfig::new(&service.endpoints)
    })
}
