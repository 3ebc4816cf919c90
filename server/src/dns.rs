//! Name lookups: addresses by the system's resolver, SRV and PTR records by `/etc/resolv.conf`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hickory_resolver::Resolver;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use tokio::net::lookup_host;

use crate::config::MemberUrl;

const TIMEOUT: Duration = Duration::from_secs(5);

/// The addresses of `host:port`; none if the lookup fails.
pub(crate) async fn addresses(address: String) -> Vec<SocketAddr> {
    tokio::time::timeout(TIMEOUT, lookup_host(address))
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect()
}

/// The first of `candidates` that is `url`, or else one that leads to the same address.
pub(crate) async fn equivalent<'a>(url: &str, candidates: &'a [String]) -> Option<&'a String> {
    if let Some(same) = candidates.iter().find(|it| *it == url) {
        return Some(same);
    }
    let url = MemberUrl::parse(url).ok().filter(|url| url.socket().is_none())?;
    for candidate in candidates {
        let Ok(other) = MemberUrl::parse(candidate) else { continue };
        if other.socket().is_none()
            && (other.is_secure(), other.port()) == (url.is_secure(), url.port())
        {
            let own = addresses(url.address()).await;
            if addresses(other.address()).await.iter().any(|it| own.contains(it)) {
                return Some(candidate);
            }
        }
    }
    None
}

/// `host:port` of each SRV record of a name, sorted.
pub(crate) async fn services(name: &str) -> Result<Vec<String>, String> {
    let name = Name::from_str_relaxed(name).map_err(|error| error.to_string())?;
    let target = |record| match record {
        RData::SRV(srv) => Some(format!("{}:{}", host(&srv.target), srv.port)),
        _ => None,
    };
    let mut found: Vec<String> =
        lookup(name, RecordType::SRV).await?.into_iter().filter_map(target).collect();
    found.sort();
    Ok(found)
}

/// The names of an address; none if the lookup fails.
pub(crate) async fn names(address: IpAddr) -> Vec<String> {
    let name = |record| if let RData::PTR(name) = record { Some(host(&name.0)) } else { None };
    lookup(address.into(), RecordType::PTR).await.into_iter().flatten().filter_map(name).collect()
}

fn host(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_owned()
}

async fn lookup(name: Name, kind: RecordType) -> Result<Vec<RData>, String> {
    let resolver =
        Resolver::builder_tokio().and_then(|it| it.build()).map_err(|error| error.to_string())?;
    let found = resolver.lookup(name, kind).await.map_err(|error| error.to_string())?;
    Ok(found.answers().iter().map(|record| record.data.clone()).collect())
}
