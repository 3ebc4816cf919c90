//! Whether the cluster whose history a newcomer would displace still lives. Unlike the revision
//! log, these signs also show where only cron jobs write to the vault.

use super::take::MemberSnapshot;
use super::{Round, RoundError};
use crate::etcd::survey::client_config;
use holdfast_api::client::Roster;
use holdfast_restore::recover::leader::{self, Occupant};
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::proto::{CatalogueEntry, Facts};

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
            None => Ok(self.answering_member(&facts, taken).await),
            sign => Ok(sign),
        }
    }

    async fn answering_member(&self, facts: &Facts, taken: &MemberSnapshot) -> Option<String> {
        let members = Roster::ask(taken.client.any(), false).await.map(|it| it.members);
        let members = members.unwrap_or_default();
        let is_replacement = leader::has_recorded_address(&members, &facts.members);
        let mut own = Vec::from_iter(members.into_iter().flat_map(|it| it.client_urls));
        own.extend(self.config.etcd.endpoints.iter().cloned());
        let tls = client_config(&self.config.etcd).ok().and_then(|client| client.tls);
        let found = leader::occupied(&facts.members, &own, tls.as_ref()).await;
        let is_predecessor = |occupant: &Occupant| match occupant {
            Occupant::Cluster(Some(id)) => *id == facts.etcd_cluster_id,
            Occupant::Cluster(None) => true,
            // Beside a recovered node, that is a new installation which has yet to join.
            Occupant::Closed => !is_replacement,
        };
        let member = found.into_iter().find(|found| is_predecessor(&found.occupant))?;
        let (name, url) = (member.name.escape_debug(), member.url.escape_debug());
        Some(format!("its member {name} answers at {url}"))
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
