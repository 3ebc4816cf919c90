//! Whether the cluster whose history a newcomer would displace still lives. Unlike the revision
//! log, these signs also show where only cron jobs write to the vault.

use super::take::MemberSnapshot;
use super::{Round, RoundError};
use crate::etcd::certificates::Link;
use crate::etcd::survey::client_config;
use futures::future::join_all;
use holdfast_api::client::{ClientConfig, Roster, probe};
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
        let (facts, own_id) = (vault.newest_facts().await?, taken.choice.status.cluster_id);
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
            None => Ok(self.answering_member(vault, &facts, taken).await),
            sign => Ok(sign),
        }
    }

    async fn answering_member(
        &self,
        vault: &Vault,
        facts: &Facts,
        taken: &MemberSnapshot,
    ) -> Option<String> {
        let members = Roster::ask(taken.client.any(), false).await.map(|it| it.members);
        let members = members.unwrap_or_default();
        let is_replacement = members.iter().any(|new| {
            facts.members.iter().any(|old| {
                old.name == new.name || leader::share_an_address(&new.peer_urls, &old.peer_urls)
            })
        });
        let mut own = Vec::from_iter(members.into_iter().flat_map(|it| it.client_urls));
        own.extend(self.config.etcd.endpoints.iter().cloned());
        let login = client_config(&self.config.etcd).ok()?;
        for Occupied { name, url, occupant } in
            leader::occupied(&facts.members, &own, login.tls.as_ref()).await
        {
            let is_predecessor = match occupant {
                Occupant::Cluster(id) => id.is_none_or(|id| id == facts.etcd_cluster_id),
                // Beside a recovered node, that may be a new installation which has yet to join.
                // Beside a copy, it may be the old cluster after a change of its CA.
                Occupant::Closed => {
                    !is_replacement || !has_other_authority(vault, &login, &own, &url).await
                }
            };
            if is_predecessor {
                let (name, url) = (name.escape_debug(), url.escape_debug());
                return Some(format!("its member {name} answers at {url}"));
            }
        }
        None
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
