//! Whether the cluster whose history a newcomer would displace still lives. Unlike the revision
//! log, these signs also show where only cron jobs write to the vault.

use super::take::MemberSnapshot;
use super::{Round, RoundError};
use crate::etcd::survey::client_config;
use holdfast_api::client::{Client, Roster};
use holdfast_restore::recover::leader::{self, Occupant, Occupied};
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::proto::{CatalogueEntry, Facts};

const UNREADABLE: &str = "or it may: none of its snapshots can be read to find its members";

impl Round<'_> {
    /// A sign of life of the cluster that has stored the vault's newest snapshot, if that is
    /// another one than `taken` is from.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn sign_of_predecessor(
        &self,
        vault: &Vault,
        taken: &MemberSnapshot,
    ) -> Result<Option<String>, RoundError> {
        let Some(newest) = vault.chain().catalogue().latest() else { return Ok(None) };
        let is_given_up = taken.lost_after_ms() == Some(newest.taken_ms);
        let (facts, own_id) = (vault.newest_facts().await?, taken.choice.status.cluster_id);
        if facts == Facts::default() && (taken.was_restored() || taken.restored().is_some()) {
            return Ok((!is_given_up).then(|| UNREADABLE.to_owned()));
        }
        // An empty etcd that was backed up by mistake has no claim to the vault.
        let is_empty = facts.key_count == 0 && taken.restored().is_none();
        if is_empty || [0, own_id].contains(&facts.etcd_cluster_id) {
            return Ok(None);
        }
        // What this agent has stored itself shows no other writer.
        let own = self.state.followed.as_ref().and(self.state.snapshot.as_ref());
        let is_foreign = own.is_none_or(|own| own.number != newest.number);
        let moment = taken.restored().and_then(|restored| restored.moment).filter(|_| is_foreign);
        if let Some(sign) = moment.and_then(|moment| stored_since(newest, moment)) {
            return Ok(Some(sign));
        }
        let mut found = self.old_addresses(&facts, taken).await?.into_iter();
        let living = found.find(|it| is_member(&it.occupant, facts.etcd_cluster_id, is_given_up));
        Ok(living.map(|Occupied { name, url, .. }| {
            format!("its member {} answers at {}", name.escape_debug(), url.escape_debug())
        }))
    }

    /// What serves at the recorded members' addresses, except at those of this cluster.
    async fn old_addresses(
        &self,
        facts: &Facts,
        taken: &MemberSnapshot,
    ) -> Result<Vec<Occupied>, RoundError> {
        let login = client_config(&self.config.etcd)?;
        // A new client reads the certificates again, as those for the old addresses will.
        let client = Client::lazy(login.at(&taken.choice.endpoint))?;
        let members = Roster::ask(client.any(), false).await.map(|it| it.members);
        let own = members.unwrap_or_default().into_iter().flat_map(|it| it.client_urls);
        let own = Vec::from_iter(own.chain(self.config.etcd.endpoints.iter().cloned()));
        Ok(leader::occupied(&facts.members, &own, &login).await)
    }
}

/// Why a cluster cannot continue a timeline that has no snapshot left to compare it with: it was
/// restored after that timeline began.
pub(super) async fn restored_beside(
    vault: &Vault,
    taken: &MemberSnapshot,
) -> Result<Option<String>, RoundError> {
    let of_vault =
        taken.restored().filter(|it| it.vault == Some(vault.access().cluster().to_string()));
    let times = of_vault.and_then(|it| it.moment).zip(vault.head().lineage.as_ref());
    let is_later = times.is_some_and(|((commit, _), lineage)| commit >= lineage.since_number);
    let is_other = is_later && vault.newest_facts().await? == Facts::default();
    Ok(is_other.then(|| "it was restored after the vault's timeline began".to_owned()))
}

/// Whether the server at a member's address may be of the earlier cluster. One that refuses this
/// agent is that cluster with a new CA, or a new installation. Only an operator can tell.
fn is_member(occupant: &Occupant, cluster_id: u64, is_given_up: bool) -> bool {
    match occupant {
        Occupant::Cluster(id) => id.is_none_or(|id| id == cluster_id),
        Occupant::Closed => !is_given_up,
    }
}

/// The restore may have read a replica that lagged, and its machine's clock may have been wrong. So
/// both the commit and the time must be later.
fn stored_since(newest: &CatalogueEntry, (commit, time_ms): (u64, i64)) -> Option<String> {
    (newest.number > commit && newest.taken_ms > time_ms).then(|| {
        let (number, time) = (newest.number, text::time(newest.taken_ms));
        format!("it took snapshot {number} at {time}, after this one was restored")
    })
}
