//! Plans the recovery of each stored node on an empty machine, to tell `status` and drills whether
//! the vault alone is enough.

use std::net::IpAddr;

use holdfast_core::versions::EtcdVersion;
use holdfast_vault::chain::Chain;
use holdfast_vault::proto::{Facts, NodeFiles};

use super::findings::{Finding, ForStatus, has_excluded_settings, of_files};
use super::prepare::{Prepared, is_pattern};
use crate::node::control_plane::certificate::in_file;
use crate::node::control_plane::collect::exclusions;
use crate::node::control_plane::coverage::{Coverage, Expiry, StoredNodes, find_keys};
use crate::node::control_plane::exclude;
use crate::node::control_plane::files::{Disk, FileSet, Files};
use crate::node::control_plane::layout::{Etcd, Layout, MANIFESTS, host_of};
use crate::node::control_plane::needs::{Need, Needs};
use crate::recover::machine::probe::host_and_port;

/// A certificate that ends within this time is reported.
const SOON_MS: i64 = 30 * 86_400_000;

type Stored<'a> = (&'a NodeFiles, Layout);

impl Coverage {
    /// For a snapshot with these facts; `None` if it has neither Kubernetes data nor files. A drill
    /// has tried the stored keys on the values and gives the ids of those that are `lacking`; else
    /// their names count.
    pub async fn find(
        chain: &Chain,
        facts: &Facts,
        lacking: Option<Vec<String>>,
        now_ms: i64,
    ) -> Option<Coverage> {
        let stores_files = !chain.current_files().is_empty();
        if !facts.kubernetes && !stores_files {
            return None;
        }
        let (nodes, mut ids) = (StoredNodes::read(chain).await, facts.encryption_key_ids.clone());
        match lacking.filter(|_| stores_files) {
            Some(lacking) => ids = lacking,
            // A key that cannot be looked for counts as missing.
            None => drop(find_keys(chain, &mut ids, |key, id| key.has_id(id)).await),
        }
        Some(Coverage { stores_files, ..Coverage::judge(&nodes, facts, &ids, now_ms) })
    }

    /// `key_ids`: those that the data needs and that no stored file has.
    pub(crate) fn judge(
        nodes: &StoredNodes,
        facts: &Facts,
        key_ids: &[String],
        now_ms: i64,
    ) -> Coverage {
        let mut found = Coverage::default();
        for (node, error) in &nodes.unreadable {
            found.missing.push(format!("the files of {node} ({error})"));
        }
        let mut all = Vec::from_iter(nodes.current.iter().map(|node| (node, Layout::of(node))));
        let has_left = |(node, layout): &Stored<'_>| {
            // Without all its settings, its name is not known.
            let name = layout.member_name().filter(|_| {
                node.lacking().next().is_none()
                    || layout.etcd.as_ref().is_some_and(Etcd::is_configured)
            });
            name.is_some_and(|name| facts.members.iter().all(|member| member.name != name))
        };
        if !all.iter().all(has_left) {
            all.retain(|node| !has_left(node));
        }
        all.iter().for_each(|(node, _)| found.rehearse(node, facts, now_ms));
        found.add_members(&all, facts);
        found.add_kubernetes(&all, facts, key_ids);
        if facts
            .server_version
            .parse()
            .is_ok_and(|version: EtcdVersion| version.check_target().is_err())
        {
            found.missing.push(format!(
                "a version of etcd that Holdfast restores; this is {}",
                facts.server_version
            ));
        }
        found.nodes.sort();
        found.expiring.sort();
        Coverage { recoverable: found.missing.is_empty() && found.not_covered.is_empty(), ..found }
    }

    fn lacks(&mut self, what: String, is_intended: bool) {
        let list = if is_intended { &mut self.not_covered } else { &mut self.missing };
        if !list.contains(&what) {
            list.push(what);
        }
    }

    fn rehearse(&mut self, stored: &NodeFiles, facts: &Facts, now_ms: i64) {
        let mut node =
            Prepared::combine(Disk::empty(), host_of(stored), Some(stored.clone()), None, None);
        // Their packages count as installed.
        let balancers = Layout::of(stored).balancers.into_iter().flat_map(|service| service.paths);
        balancers
            .filter_map(|path| FileSet::of(stored).0.remove(&path))
            .for_each(|file| node.files.put(file));
        let (name, layout, mut all) = (&stored.node, node.layout(), of_files(&node, now_ms));
        self.nodes.push(name.clone());
        let unchangeable = node.set_cluster("new=https://new:2380").err();
        all.extend(unchangeable.map(|error| Finding::fault(&node, error.to_string())));
        if let Some((urls, _)) = layout.etcd_of_api_server().filter(|_| layout.etcd.is_none())
            && (!node.is_memberless() || urls.iter().all(|url| is_local_proxy(url, facts)))
        {
            all.push(Finding::Proxy(urls.join(",")));
        }
        for finding in all {
            match finding.weight().0 {
                ForStatus::Nothing => {}
                ForStatus::NotCovered => self.lacks(finding.lack(name), true),
                ForStatus::Missing => self.lacks(finding.lack(name), false),
            }
        }
        self.expiring.extend(expiring(stored, &layout, now_ms));
    }

    /// Each member needs its own settings, unless those of another can be adapted.
    fn add_members(&mut self, all: &[Stored<'_>], facts: &Facts) {
        if all.iter().all(|(_, layout)| layout.is_empty())
            || all.iter().any(|(_, layout)| is_pattern(layout))
        {
            return;
        }
        for member in
            facts.members.iter().filter(|member| !member.learner && !member.name.is_empty())
        {
            let is_its = |Etcd { command, .. }: &Etcd| {
                let is_known = |url: &String| {
                    member.client_urls.iter().any(|own| own == url.trim_end_matches('/'))
                };
                command.name() == Some(&member.name) && command.client_urls().iter().any(is_known)
            };
            if !all.iter().any(|(_, layout)| layout.etcd.as_ref().is_some_and(is_its)) {
                let name = member.name.escape_debug();
                self.not_covered.push(format!(
                    "the settings of the member {name} (run `holdfast setup` on its machine)"
                ));
            }
        }
    }

    fn add_kubernetes(&mut self, all: &[Stored<'_>], facts: &Facts, key_ids: &[String]) {
        let is_excluded =
            |path: &str| all.iter().any(|(node, _)| exclude::is_excluded(path, &exclusions(node)));
        let manifest = format!("{MANIFESTS}/kube-apiserver.yaml");
        let is_unknown = !all.is_empty() && all.iter().all(|(_, layout)| layout.is_empty());
        let why = if is_unknown {
            " (the nodes' layout is unknown, so only etcd's data is covered)"
        } else {
            ""
        };
        if facts.kubernetes
            && all
                .iter()
                .all(|(_, layout)| layout.api_server().is_none() && layout.server.is_none())
        {
            self.lacks(
                format!("the CAs and the API server's manifest{why}"),
                is_excluded(&manifest),
            );
        } else if is_unknown {
            self.lacks(
                format!("the unit or the manifest of etcd{why}"),
                all.iter().any(|(node, _)| has_excluded_settings(node)),
            );
        }
        let uses_vault_key = |(node, layout): &Stored<'_>| {
            node.omitted.iter().any(|file| {
                file.is_vault_key && Some(&file.path) == layout.encryption_file().as_ref()
            })
        };
        let key_file =
            all.iter().rev().find_map(|(_, layout)| layout.encryption_file()).unwrap_or(manifest);
        for id in key_ids.iter().filter(|_| !all.iter().any(uses_vault_key)) {
            self.lacks(format!("the API server's key {id}"), is_excluded(&key_file));
            self.lacking_keys.push(id.clone());
        }
    }
}

/// A recovery asks etcd before it starts anything, so nothing would answer at such a URL.
fn is_local_proxy(url: &String, facts: &Facts) -> bool {
    let is_loopback = |host: &str| {
        host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
    };
    host_and_port(url).is_some_and(|(host, _)| is_loopback(&host))
        && !facts.members.iter().any(|member| member.client_urls.contains(url))
}

fn expiring(node: &NodeFiles, layout: &Layout, now_ms: i64) -> Vec<Expiry> {
    let files = FileSet::of(node);
    let needs = Needs::of(&files, layout).paths;
    let expiry = |path: &String| {
        let until_ms = in_file(&files, path)?.until_ms;
        (until_ms < now_ms + SOON_MS).then(|| Expiry {
            until_ms,
            node: node.node.clone(),
            path: path.clone(),
        })
    };
    let is_agent_file =
        |path: &str| files.text(&node.agent_config).is_some_and(|text| text.contains(path));
    files
        .0
        .keys()
        .filter(|path| needs.get(*path) != Some(&Need::Nearby) || is_agent_file(path))
        .filter_map(expiry)
        .collect()
}
