//! Several members of one cluster.

use super::clients::{client_config, lazy};
use super::{Etcd, Options, free_ports, program};
use crate::contents;
use crate::workload::eventually;
use holdfast_api::client::Client;
use holdfast_api::etcdserverpb as pb;
use holdfast_restore::server::Ports;
use tonic::Status;

/// A running cluster.
pub struct Cluster {
    /// The members, in the order of their names.
    pub members: Vec<Etcd>,
}

impl Cluster {
    /// Starts `count` members and waits until each is ready.
    ///
    /// # Panics
    /// One does not become ready; with the end of its log.
    pub async fn start(options: Options, count: usize) -> Cluster {
        Cluster::of(&options, &vec![options.version.as_str(); count]).await
    }

    /// The same with a version for each member.
    pub async fn of(options: &Options, versions: &[&str]) -> Cluster {
        let scheme = if options.pki.is_some() { "https" } else { "http" };
        let ports: Vec<Ports> = versions.iter().map(|_| free_ports()).collect();
        let names = (1..).map(|number| format!("m{number}"));
        let initial_cluster: Vec<String> = names
            .clone()
            .zip(&ports)
            .map(|(name, ports)| format!("{name}={scheme}://127.0.0.1:{}", ports.peer))
            .collect();
        let initial_cluster = initial_cluster.join(",");
        let mut members: Vec<Etcd> = names
            .zip(ports)
            .zip(versions)
            .map(|((name, ports), version)| {
                Etcd::prepare(
                    &Options { name, version: (*version).to_owned(), ..options.clone() },
                    ports,
                    &initial_cluster,
                )
            })
            .collect();
        for member in members.iter_mut().filter(|_| options.peer_delay_ms > 0) {
            member.delay_peers(options.peer_delay_ms).await;
        }
        members.iter_mut().for_each(Etcd::spawn);
        for member in &mut members {
            member.wait_ready().await;
        }
        Cluster { members }
    }

    /// The position of the leader. All members must be running.
    pub async fn leader(&self) -> usize {
        eventually(async || {
            for (at, member) in self.members.iter().enumerate() {
                if member.status().await.leader == member.id().await {
                    return Ok(at);
                }
            }
            Err("no member leads")
        })
        .await
    }

    /// Makes a member the leader.
    pub async fn elect(&self, at: usize) {
        let target_id = self.members[at].id().await;
        eventually(async || {
            let leader = self.members[self.leader().await].client();
            leader.maintenance().move_leader(pb::MoveLeaderRequest { target_id }).await
        })
        .await;
    }

    /// Replaces the stopped member `id` by an empty one at its addresses: removes it, adds a
    /// learner, and has a follower promote that.
    pub async fn replace(&mut self, at: usize, id: u64, version: &str) {
        let mut member = self.members.remove(at);
        let client = self.members[(self.leader().await + 1) % self.members.len()].client();
        std::fs::remove_dir_all(member.data_dir()).expect("the member's folder");
        (member.spec.program, member.version) = (program(version), version.to_owned());
        member.join(&client, &Vec::from_iter(&self.members), id).await;
        self.members.insert(at, member);
    }

    /// A client of all members.
    ///
    /// # Panics
    /// The cluster has no members.
    pub fn client(&self) -> Client {
        let endpoints = self.members.iter().map(Etcd::endpoint);
        let pki = self.members.first().expect("a cluster has members").pki.as_deref();
        lazy(client_config(endpoints, pki))
    }
}

impl Etcd {
    /// Adds a voter to the cluster of this member and the `others`.
    pub async fn add_member(&self, name: &str, version: &str, others: &[&Etcd]) -> Etcd {
        let (all, ports) = ([&[self], others].concat(), free_ports());
        let urls = all.iter().map(|member| format!("{}={},", member.spec.name, member.peer_url()));
        let initial = format!("{}{name}=http://127.0.0.1:{}", String::from_iter(urls), ports.peer);
        let extra = self.spec.extra.clone();
        let options = Options { name: name.to_owned(), extra, ..Options::new(version) };
        let mut member = Etcd::prepare(&options, ports, &initial);
        member.join(&self.client(), &all, 0).await;
        member
    }

    /// Joins with an empty data directory, in the place of the member `id` if that is listed.
    async fn join(&mut self, client: &Client, others: &[&Etcd], id: u64) {
        let peer_urls = vec![self.peer_url()];
        // A call that fails may have had its effect, so each step looks at the list first.
        let listed = async || {
            let list =
                client.cluster().member_list(pb::MemberListRequest { linearizable: true }).await?;
            Ok::<_, Status>(
                list.into_inner().members.into_iter().find(|it| it.peer_urls == peer_urls),
            )
        };
        let id = eventually(async || {
            let add = pb::MemberAddRequest { peer_urls: peer_urls.clone(), is_learner: true };
            match listed().await? {
                Some(new) if new.id != id => return Ok(new.id),
                Some(_) => {
                    drop(client.cluster().member_remove(pb::MemberRemoveRequest { id }).await?);
                }
                None => drop(client.cluster().member_add(add).await?),
            }
            Err(Status::unknown("it is not listed yet"))
        })
        .await;
        // Upstream's joiner asks one member once, so all must know of it.
        for other in others {
            eventually(async || contents::revision(&other.client()).await).await;
        }
        self.spec.joins = true;
        self.spawn();
        let promoted = async || match listed().await? {
            Some(new) if !new.is_learner => Ok(()),
            _ => client.cluster().member_promote(pb::MemberPromoteRequest { id }).await.map(drop),
        };
        eventually(async || {
            // On a busy machine a joiner may get no answer in time, and then it exits.
            self.restart_if_ended();
            promoted().await.map_err(|status| (status, self.log_tail()))
        })
        .await;
        eventually(async || contents::revision(&self.client()).await).await;
    }

    /// Overwrites bytes in a stopped member's database, `offset` bytes after each `pattern` begins.
    pub fn patch(&self, pattern: &str, offset: usize, new: &[u8]) {
        let mut bytes = std::fs::read(self.database()).expect("the member's database");
        let places = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(pattern.as_bytes()));
        for at in Vec::from_iter(places) {
            bytes[at + offset..][..new.len()].copy_from_slice(new);
        }
        std::fs::write(self.database(), bytes).expect("the member's database");
    }

    /// Makes a stopped member take the entries up to `index` for applied.
    pub fn skip_entries(&self, index: u64) {
        const FIELD: &str = "consistent_index";
        self.patch(FIELD, FIELD.len(), &index.to_be_bytes());
    }
}
