//! Whether the cluster whose history a newcomer would displace still lives. Unlike the revision
//! log, these signs also show where only cron jobs write to the vault.

use super::take::MemberSnapshot;
use super::{Round, RoundError};
use crate::etcd::certificates::Link;
use crate::etcd::survey::client_config;
use futures::future::join_all;
use holdfast_api::client::{Client, ClientConfig, Roster, probe};
use holdfast_restore::control_plane::coverage::StoredNodes;
use holdfast_restore::recover::leader::{self, Occupant, Occupied};
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::proto::{CatalogueEntry, Member};
use tokio::time::timeout;

/// What shows that the earlier cluster lives.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sign {
    /// Nothing does.
    Absent,
    /// A server that may be one of its members. The backup waits until that is settled.
    Possible(String),
    /// The newcomer is refused until a person chooses it.
    Certain(String),
}

/// A server at the address of a recorded member.
struct Neighbour {
    found: Occupied,
    /// The newcomer's certificate is from a CA in the stored nodes' files, and this server's is not.
    has_other_ca: bool,
    /// The newcomer has the peer address of another recorded member, which is therefore gone. A
    /// name proves nothing of the kind: a copy may have any name.
    has_lost_peer: bool,
}

impl Neighbour {
    /// A closed server with another CA is either a new installation that has yet to join, or the
    /// earlier cluster after a change of its CA.
    fn sign(&self, cluster_id: u64) -> Sign {
        let Occupied { name, url, occupant } = &self.found;
        let (name, url) = (name.escape_debug(), url.escape_debug());
        match occupant {
            Occupant::Cluster(Some(id)) if *id != cluster_id => Sign::Absent,
            Occupant::Closed if self.has_other_ca && self.has_lost_peer => Sign::Absent,
            Occupant::Closed if self.has_other_ca => Sign::Possible(format!(
                "a server with another CA answers at {url}, where the vault's cluster had its \
                 member {name}. Backups go on once it has joined or stopped. If it is not that \
                 cluster, run `holdfast backup --take-over`"
            )),
            _ => Sign::Certain(format!("its member {name} answers at {url}")),
        }
    }
}

impl Round<'_> {
    /// The strongest sign of life of the cluster that has stored the vault's newest snapshot, if
    /// that is another one than `taken` is from.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn sign_of_predecessor(
        &self,
        vault: &Vault,
        taken: &MemberSnapshot,
    ) -> Result<Sign, RoundError> {
        let (facts, own_id) = (vault.newest_facts().await?, taken.choice.status.cluster_id);
        // An empty etcd that was backed up by mistake has no claim to the vault.
        let is_empty = facts.key_count == 0 && taken.restored().is_none();
        if is_empty || [0, own_id].contains(&facts.etcd_cluster_id) {
            return Ok(Sign::Absent);
        }
        // What this agent has stored itself shows no other writer.
        let own = self.state.followed.as_ref().and(self.state.snapshot.as_ref());
        let newest = vault.chain().catalogue().latest();
        let newest = newest.filter(|newest| own.is_none_or(|own| own.number != newest.number));
        let moment = taken.restored().and_then(|restored| restored.moment);
        if let Some(stored) = newest.zip(moment).and_then(stored_since) {
            return Ok(Sign::Certain(stored));
        }
        let neighbours = self.neighbours(vault, &facts.members, taken).await?;
        let signs = neighbours.iter().map(|neighbour| neighbour.sign(facts.etcd_cluster_id));
        Ok(signs.max().unwrap_or(Sign::Absent))
    }

    async fn neighbours(
        &self,
        vault: &Vault,
        recorded: &[Member],
        taken: &MemberSnapshot,
    ) -> Result<Vec<Neighbour>, RoundError> {
        let login = client_config(&self.config.etcd)?;
        // A new client reads the certificates again, as those of the neighbours will.
        let client = Client::lazy(login.at(&taken.choice.endpoint))?;
        let members = Roster::ask(client.any(), false).await.map(|it| it.members);
        let members = members.unwrap_or_default();
        let peers = Vec::from_iter(members.iter().flat_map(|it| it.peer_urls.clone()));
        let mut own = Vec::from_iter(members.into_iter().flat_map(|it| it.client_urls));
        own.extend(self.config.etcd.endpoints.iter().cloned());
        let mut neighbours = Vec::new();
        for found in leader::occupied(recorded, &own, login.tls.as_ref()).await {
            let mut others = recorded.iter().filter(|old| old.name != found.name);
            neighbours.push(Neighbour {
                has_lost_peer: others.any(|old| leader::share_an_address(&peers, &old.peer_urls)),
                has_other_ca: found.occupant == Occupant::Closed
                    && has_other_authority(vault, &login, &own, &found.url).await,
                found,
            });
        }
        Ok(neighbours)
    }
}

/// Whether a CA among the nodes' files in the vault has issued the certificate of this cluster,
/// which serves at `own`, and none of them has issued that of the server at `url`.
async fn has_other_authority(
    vault: &Vault,
    login: &ClientConfig,
    own: &[String],
    url: &str,
) -> bool {
    let Ok(stored) = StoredNodes::usable(vault.chain()).await else { return false };
    let files = stored.current.iter().flat_map(|node| &node.files);
    let authorities = Vec::from_iter(files.flat_map(|file| Link::of_pem(&file.content)));
    let has_stored_issuer = async |url: &str| {
        let shown = timeout(login.connect_timeout, probe::certificates(login, url)).await;
        let chain = Vec::from_iter(shown.ok()?.ok()?.iter().filter_map(|der| Link::of_der(der)));
        let is_issued = |link| authorities.iter().any(|authority| authority.has_issued(link));
        (!chain.is_empty()).then(|| chain.iter().any(is_issued))
    };
    let own = own.iter().filter(|own| own.starts_with("https:")).map(|own| has_stored_issuer(own));
    join_all(own).await.contains(&Some(true)) && has_stored_issuer(url).await == Some(false)
}

/// The restore may have read a replica that lagged, and its machine's clock may have been wrong. So
/// both the commit and the time must be later.
fn stored_since((newest, (commit, time_ms)): (&CatalogueEntry, (u64, i64))) -> Option<String> {
    (newest.number > commit && newest.taken_ms > time_ms).then(|| {
        let (number, time) = (newest.number, text::time(newest.taken_ms));
        format!("it took snapshot {number} at {time}, after this one was restored")
    })
}
