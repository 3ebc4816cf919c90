//! Whether the cluster whose history a newcomer would displace still lives. Unlike the revision
//! log, these signs also show where only cron jobs write to the vault.

use super::admission::{cluster_facts, postponed};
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
use holdfast_vault::proto::{CatalogueEntry, Facts};
use tokio::time::timeout;

impl Round<'_> {
    /// A sign of life of the cluster that has stored the vault's newest snapshot, if that is
    /// another one than `taken` is from.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn sign_of_predecessor(
        &self,
        vault: &Vault,
        taken: &MemberSnapshot,
    ) -> Result<Option<String>, RoundError> {
        let (facts, own_id) = (cluster_facts(vault).await?, taken.choice.status.cluster_id);
        // An empty etcd that was backed up by mistake has no claim to the vault.
        let is_empty = facts.key_count == 0 && taken.restored().is_none();
        if is_empty || [0, own_id].contains(&facts.etcd_cluster_id) {
            return Ok(None);
        }
        // What this agent has stored itself shows no other writer.
        let own = self.state.followed.as_ref().and(self.state.snapshot.as_ref());
        let newest = vault.chain().catalogue().latest();
        let newest = newest.filter(|newest| own.is_none_or(|own| own.number != newest.number));
        let moment = taken.restored().and_then(|restored| restored.moment);
        match newest.zip(moment).and_then(stored_since) {
            None => self.answering_member(vault, &facts, taken).await,
            sign => Ok(sign),
        }
    }

    /// A closed server is the earlier cluster, perhaps with a new CA, unless two things show it to
    /// be a new installation: this cluster has the address of another recorded member, and only
    /// this one has the stored CA. A name shows nothing, since a copy may have any.
    async fn answering_member(
        &self,
        vault: &Vault,
        facts: &Facts,
        taken: &MemberSnapshot,
    ) -> Result<Option<String>, RoundError> {
        let login = client_config(&self.config.etcd)?;
        // A new client reads the certificates again, as those for the old addresses will.
        let client = Client::lazy(login.at(&taken.choice.endpoint))?;
        let members = Roster::ask(client.any(), false).await.map(|it| it.members);
        let members = members.unwrap_or_default();
        let peers = Vec::from_iter(members.iter().flat_map(|it| it.peer_urls.clone()));
        let mut own = Vec::from_iter(members.into_iter().flat_map(|it| it.client_urls));
        own.extend(self.config.etcd.endpoints.iter().cloned());
        for Occupied { name, url, occupant } in leader::occupied(&facts.members, &own, &login).await
        {
            let mut others = facts.members.iter().filter(|old| old.name != name);
            let is_predecessor = match occupant {
                Occupant::Cluster(id) => id.is_none_or(|id| id == facts.etcd_cluster_id),
                Occupant::Closed => {
                    !others.any(|old| leader::share_an_address(&peers, &old.peer_urls))
                        || !has_other_authority(vault, &login, &own, &url).await?
                }
            };
            if is_predecessor {
                let (name, url) = (name.escape_debug(), url.escape_debug());
                return Ok(Some(format!("its member {name} answers at {url}")));
            }
        }
        Ok(None)
    }
}

/// Whether a CA among the nodes' files in the vault has issued the certificate of this cluster,
/// which serves at `own`, and none of them has issued that of the server at `url`. What cannot be
/// found out fails this backup only.
async fn has_other_authority(
    vault: &Vault,
    login: &ClientConfig,
    own: &[String],
    url: &str,
) -> Result<bool, RoundError> {
    let stored = StoredNodes::usable(vault.chain()).await?;
    let files = stored.current.iter().flat_map(|node| &node.files);
    let authorities = Vec::from_iter(files.flat_map(|file| Link::of_pem(&file.content)));
    let has_stored_issuer = async |url: &str| {
        let shown = timeout(login.connect_timeout, probe::certificates(login, url)).await;
        let chain = Vec::from_iter(shown.ok()?.ok()?.iter().filter_map(|der| Link::of_der(der)));
        let is_issued = |link| authorities.iter().any(|authority| authority.has_issued(link));
        (!chain.is_empty()).then(|| chain.iter().any(is_issued))
    };
    let own = own.iter().filter(|own| own.starts_with("https:")).map(|own| has_stored_issuer(own));
    let (is_own_stored, other) =
        (join_all(own).await.contains(&Some(true)), has_stored_issuer(url).await);
    match other.filter(|_| is_own_stored || stored.unreadable.is_empty()) {
        Some(is_other_stored) => Ok(is_own_stored && !is_other_stored),
        None => {
            let reason = "cannot compare its CA with the nodes' files in the vault. If it is not the \
                          vault's cluster, run `holdfast backup --take-over`";
            Err(postponed(url.to_owned(), reason.to_owned()))
        }
    }
}

/// The restore may have read a replica that lagged, and its machine's clock may have been wrong. So
/// both the commit and the time must be later.
fn stored_since((newest, (commit, time_ms)): (&CatalogueEntry, (u64, i64))) -> Option<String> {
    (newest.number > commit && newest.taken_ms > time_ms).then(|| {
        let (number, time) = (newest.number, text::time(newest.taken_ms));
        format!("it took snapshot {number} at {time}, after this one was restored")
    })
}
