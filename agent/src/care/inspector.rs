//! Asks all members, which it takes from MemberList. It adds nothing to etcd's raft log but its
//! logins, so it keeps its connections while they work.

use super::certificates::Certificate;
use super::cluster::{Cluster, MemberState, Pressure, percent};
use super::local::Local;
use crate::config::{CareConfig, Config, EtcdConfig};
use crate::etcd::continuity::compact_revision;
use crate::etcd::scrape::Scrape;
use crate::etcd::voters::{Voter, Voters};
use crate::etcd::{survey, vote};
use futures::future::join_all;
use holdfast_api::client::{Client, ClientConfig, ClientError, Member, Roster};
use holdfast_api::etcdserverpb::{self as proto, StatusResponse};
use holdfast_restore::control_plane::files::Disk;
use holdfast_restore::node::DEFAULT_QUOTA;
use holdfast_vault::agents::AgentRecord;
use holdfast_vault::care::Room;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

/// The most ports whose certificates are read.
const MAX_PORTS: usize = 64;

/// Why the members cannot be examined.
#[derive(Debug)]
pub(super) enum Unexamined {
    /// etcd does not answer, or refuses.
    Unreachable(String),
    /// The endpoint is a proxy.
    Proxy(String),
}

impl Unexamined {
    fn of(error: &ClientError) -> Unexamined {
        match error {
            ClientError::Proxy { .. } => Unexamined::Proxy(error.to_string()),
            _ => Unexamined::Unreachable(error.to_string()),
        }
    }

    pub(super) fn reason(&self) -> &str {
        let (Unexamined::Unreachable(reason) | Unexamined::Proxy(reason)) = self;
        reason
    }
}

/// The connections to a cluster.
pub struct Inspector {
    pub(super) etcd: EtcdConfig,
    care: CareConfig,
    disk: Disk,
    client: Option<Client>,
    pub(super) reached: BTreeMap<u64, Member>,
    /// The free disk space that agents on other machines report, and whether each figure is recent.
    rooms: Vec<(Room, bool)>,
    /// The free disk space of this machine's member and the database's size, as last measured.
    own_room: Option<(Room, u64)>,
    /// The result of the last inspection.
    last: Cluster,
}

impl Inspector {
    /// `config` tells where the node's files are.
    pub fn new(etcd: EtcdConfig, care: CareConfig, config: Option<&Config>) -> Inspector {
        let disk = config.map_or_else(Disk::own, Config::node_disk);
        let (client, reached, rooms, own_room, last) = Default::default();
        Inspector { etcd, care, disk, client, reached, rooms, own_room, last }
    }

    /// Takes the room on the members' disks from the agents that are not overdue.
    pub fn learn_rooms<'a>(
        &mut self,
        records: impl IntoIterator<Item = &'a AgentRecord>,
        now_ms: i64,
    ) {
        let room = |record: &AgentRecord| {
            Some((Room::of(record.running(now_ms)?)?, record.is_recent(now_ms)))
        };
        self.rooms = records.into_iter().filter_map(room).collect();
    }

    fn timeout(&self) -> Duration {
        self.etcd.request_timeout.max(self.etcd.dial_timeout)
    }

    async fn within<T, E: Display>(
        &self,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, String> {
        let answer = tokio::time::timeout(self.timeout(), call).await;
        let answer = answer.map_err(|_| format!("no answer within {:?}", self.timeout()))?;
        answer.map_err(|error| error.to_string())
    }

    /// The status of a configured endpoint, and the members that it knows.
    async fn list(&mut self) -> Result<(Client, StatusResponse, Roster), Unexamined> {
        self.own_room = None;
        let client = self.client.take().map_or_else(|| survey::connect(&self.etcd), Ok);
        let client = client.map_err(|error| Unexamined::Unreachable(error.to_string()))?;
        let status = client.any().status().await.map_err(|error| Unexamined::of(&error))?;
        let listed = Roster::ask(client.any(), false).await;
        let is_lost = listed.as_ref().is_err_and(ClientError::is_temporary);
        self.client = (!is_lost).then(|| client.clone());
        Ok((client, status, listed.map_err(|error| Unexamined::of(&error))?))
    }

    async fn local(&mut self, listed: Vec<proto::Member>, asked: &StatusResponse) -> Local {
        // No member of a simulation runs on this machine.
        if self.etcd.network.is_some() {
            return Local::default();
        }
        let (disk, data_dir) = (self.disk.clone(), self.care.data_dir.clone());
        let id = asked.header.unwrap_or_default().member_id;
        let find = move || Local::find(&disk, data_dir, &listed, id);
        let local = self.within(holdfast_vault::blocking::run(find)).await.unwrap_or_default();
        self.own_room = local.rooms.first().map(|room| (*room, asked.db_size.unsigned_abs()));
        local
    }

    /// Measures only the room of this machine's member. Asks no other member.
    pub(crate) async fn measure_room(&mut self) {
        if let Ok((_, status, listed)) = self.list().await {
            self.local(listed.members, &status).await;
        }
    }

    /// The free disk space of this machine's member and the database's size; `None` if the last
    /// attempt to measure them failed.
    pub(crate) fn own_room(&self) -> Option<(Room, u64)> {
        self.own_room
    }

    /// Asks only for the statuses again, which is cheap. `true`: the space or an alarm has changed.
    pub(crate) async fn has_news(&mut self) -> bool {
        let gist = |cluster: &Cluster| (cluster.pressure(), cluster.alarmed("CORRUPT"));
        let before = gist(&self.last);
        let ask = async |id| self.within(self.reached.get(&id)?.status()).await.ok();
        let answers = join_all(self.last.members.iter().map(|member| ask(member.listed.id))).await;
        for (member, answer) in self.last.members.iter_mut().zip(answers) {
            member.status = answer.ok_or_else(String::new);
        }
        gist(&self.last) != before
    }

    /// How near the fullest member was to its quota at the last answers.
    pub(crate) fn pressure(&self) -> Pressure {
        self.last.pressure()
    }

    /// The highest revision in the members' last answers.
    pub(crate) fn revision(&self) -> i64 {
        self.last.revision()
    }

    /// Inspects all members. With `hashes`, each member of upstream's etcd in turn blocks its
    /// writes while it hashes.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn inspect(&mut self, hashes: bool) -> Result<Cluster, Unexamined> {
        let (client, asked, roster) = self.list().await?;
        let local = self.local(roster.members.clone(), &asked).await;
        let settings = survey::settings(&self.etcd);
        let settings = settings.map_err(|error| Unexamined::Unreachable(error.to_string()))?;
        let asking =
            roster.members.iter().map(|it| self.ask((&client, &settings), &roster, it, &local));
        let (members, reached): (_, Vec<_>) = join_all(asking).await.into_iter().unzip();
        self.reached = reached.into_iter().flatten().collect();
        let mut cluster = Cluster { members, ..Cluster::default() };
        if cluster.pressure() == Pressure::NoSpace {
            // NOSPACE at about the default quota shows that the member has that quota.
            for member in &mut cluster.members {
                let is_near = (95..110).contains(&percent(member.file_bytes(), DEFAULT_QUOTA));
                member.quota = member.quota.or(is_near.then_some(DEFAULT_QUOTA));
            }
        }
        self.compare(&mut cluster, hashes).await;
        let serving = cluster.voters().find(|member| member.serves).map(|one| one.listed.id);
        let known = Some(self.last.compact_revision).filter(|known| *known <= cluster.revision());
        cluster.compact_revision = known.unwrap_or(0);
        if let Some(member) = serving.and_then(|id| self.reached.get(&id)) {
            let search = compact_revision(member, cluster.compact_revision, cluster.revision());
            cluster.compact_revision =
                self.within(search).await.unwrap_or(cluster.compact_revision);
        } else if asked.leader != 0 && cluster.alarmed("CORRUPT").is_empty() {
            match client.serving().await {
                Ok(_) => cluster.serves_at_endpoint = true,
                Err(refusal) if !refusal.is_temporary() => return Err(Unexamined::of(&refusal)),
                Err(_) => {}
            }
        }
        self.last = cluster.clone();
        Ok(cluster)
    }

    async fn ask(
        &self,
        (client, settings): (&Client, &ClientConfig),
        roster: &Roster,
        listed: &proto::Member,
        local: &Local,
    ) -> (MemberState, Option<(u64, Member)>) {
        let (id, mut is_addressable) = (listed.id, !roster.advertised(listed).is_empty());
        let reaching = async {
            if let Some(known) = self.reached.get(&id).map(|it| it.only(roster.cluster_id, id))
                && let Ok(status) = known.status().await
            {
                return Ok((known, status));
            }
            if listed.name.is_empty() {
                return Err("it was added, but has never started".to_owned());
            }
            roster.reach(listed, settings, client.members()).await.map_err(|unreached| {
                is_addressable = unreached.is_silent;
                unreached.to_string()
            })
        };
        let reached = self.within(reaching).await;
        let member = reached.as_ref().ok().map(|(member, _)| member.clone());
        let status = reached.map(|(_, status)| status);
        // A member whose disk stalls may still give its metrics. A new connection to a load
        // balancer may give another member's.
        let mut urls = Vec::from_iter(member.iter().map(|member| member.endpoint().to_owned()));
        urls.extend(roster.urls(listed).into_iter().take(1).filter(|_| !listed.name.is_empty()));
        urls.dedup();
        let mut metrics = Err("it has no client URL".to_owned());
        for url in &urls {
            if metrics.is_err() {
                metrics = Scrape::ask(&self.etcd, url, id, self.timeout()).await;
            }
        }
        let told = status.as_ref().map_or(0, |status| status.db_size_quota);
        let quota = (told != 0).then(|| told.max(0).unsigned_abs());
        let quota = quota.or(metrics.as_ref().ok().and_then(|metrics| metrics.quota));
        let quota = quota.or(self.care.quota.map(|size| size.bytes())).or(local.quota);
        let mut rooms = local.rooms.iter().map(|room| (*room, true)).chain(self.rooms.clone());
        let found = rooms.find(|(room, _)| room.member == id);
        let is_room_recent = found.is_some_and(|(_, is_recent)| is_recent);
        let room = found.map(|(room, _)| room.free_bytes);
        let listed = listed.clone();
        let state = MemberState {
            listed,
            is_addressable,
            status,
            serves: false,
            metrics,
            quota,
            room,
            is_room_recent,
        };
        (state, Some(id).zip(member))
    }

    async fn compare(&self, cluster: &mut Cluster, hashes: bool) {
        let voter = |state: &MemberState| {
            let (id, leader) = (state.listed.id, state.leader());
            let member = self.reached.get(&id).filter(|_| leader != 0)?.clone();
            Some(Voter { id, is_leader: id == leader, member })
        };
        let ids = cluster.voters().map(|member| member.listed.id).collect();
        let voters = Voters::new(ids, cluster.voters().filter_map(voter).collect(), self.timeout());
        let ballots = if hashes { voters.vote().await } else { voters.read_in_passes(2).await };
        for member in &mut cluster.members {
            member.serves = ballots.iter().any(|ballot| ballot.id == member.listed.id);
        }
        let differing =
            |one: &vote::Ballot| ballots.iter().filter(|other| one.differs(other)).count();
        let most = ballots.iter().map(differing).max().filter(|most| *most > 0);
        cluster.differing =
            ballots.iter().filter(|one| Some(differing(one)) == most).map(|one| one.id).collect();
        cluster.is_hashed = vote::majority(&ballots, 0).len() == voters.ids.len();
    }

    /// The certificates of all ports and of the client's files. They may explain why no member
    /// answers.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn certificates(&self) -> Vec<Certificate> {
        let Ok(config) = survey::client_config(&self.etcd) else { return Vec::new() };
        let mut ports = BTreeSet::new();
        let roster = Roster::new(0, self.last.members.iter().map(|it| it.listed.clone()).collect());
        for listed in &roster.members {
            let reached = self.reached.get(&listed.id).map(|member| member.endpoint().to_owned());
            ports.extend(
                reached
                    .or_else(|| roster.urls(listed).into_iter().next())
                    .map(|url| ("client", url)),
            );
            ports.extend(listed.peer_urls.iter().map(|url| ("peer", url.clone())));
        }
        for client in survey::connect(&self.etcd)
            .iter()
            .filter(|_| self.client.is_none() || roster.members.is_empty())
        {
            ports.extend(client.members().iter().map(|one| ("client", one.endpoint().to_owned())));
        }
        let ports = ports.iter().filter(|(_, url)| url.starts_with("https://")).take(MAX_PORTS);
        let mut all =
            join_all(ports.map(|(role, url)| Certificate::of_port(&config, role, url))).await;
        all.extend(self.etcd.cert_file.as_deref().map(Certificate::of_file));
        all.extend(
            self.etcd.ca_file.as_deref().map(|path| Certificate::of_authorities(path, &all)),
        );
        all
    }
}
