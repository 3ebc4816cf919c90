//! Compares the data of one member with that of another, or with the vault, for `holdfast run`.

use super::continuity::{Continuity, HistoryEnd};
use super::survey;
use super::users::{self, Users};
use crate::config::EtcdConfig;
use holdfast_api::client::{ClientError, Member, Roster};
use holdfast_api::etcdserverpb as proto;
use holdfast_vault::Vault;
use holdfast_vault::log::Log;
use holdfast_vault::snapshot::SnapshotError;

/// The connection to a member of `roster` that serves.
async fn reach(
    config: &EtcdConfig,
    roster: &Roster,
    member: &proto::Member,
) -> Result<Member, String> {
    let settings = survey::settings(config).map_err(|error| error.to_string())?;
    let (member, _) = roster.reach(member, &settings, &[]).await.map_err(|why| why.to_string())?;
    member.linearizable_header().await.map_err(|error| error.to_string())?;
    Ok(member)
}

/// Whether two members agree on authentication, and on the names of users and roles. etcd shows no
/// passwords, and its versions list the same grants differently.
///
/// # Errors
/// Why that is not known.
pub async fn have_same_users(
    config: &EtcdConfig,
    [one, other]: [&proto::Member; 2],
) -> Result<bool, String> {
    let roster = Roster::new(0, vec![one.clone(), other.clone()]);
    let ask = async |member| {
        let member = reach(config, &roster, member).await?;
        // Reading the auth revision before and after the names shows a change in between.
        let asking = async {
            let first = Users::ask(&member).await?;
            Ok::<_, ClientError>((first, users::names(&member).await?, Users::ask(&member).await?))
        };
        asking.await.map_err(|error| error.to_string())
    };
    let [before, theirs, after] = [ask(one).await?, ask(other).await?, ask(one).await?];
    if before == after { Ok(theirs == after) } else { Err("they are being changed".to_owned()) }
}

/// The end of what a vault is known to have stored, even if damage keeps a restore from it.
#[derive(Debug)]
pub struct VaultEnd {
    records: HistoryEnd,
    /// The last revision of the log or of the newest snapshot, whichever is later.
    pub revision: i64,
    /// Why the log may have had more.
    pub loss: Option<String>,
}

impl VaultEnd {
    /// Reads the end of a vault. `has_log`: whether a revision log is configured.
    ///
    /// # Errors
    /// The store or the KMS has failed.
    pub async fn read(vault: &Vault, has_log: bool) -> Result<VaultEnd, SnapshotError> {
        let log = Log::list_ends(vault.chain()).await?;
        let (mut records, last) = HistoryEnd::of(vault, &log).await?;
        let latest = vault.chain().catalogue().latest().cloned().unwrap_or_default();
        let is_overtaken = records.snapshot.is_some();
        let records = records.snapshot.take().map_or(records, |snapshot| *snapshot);
        let mut runs = log.runs().iter().filter(|run| run.listed.timeline_id == latest.timeline_id);
        let stored = runs.rfind(|run| !run.numbers.is_empty());
        let stored = stored.map(|run| (run.epoch(), run.numbers.end - 1));
        let readable = last.map(|last| (last.position.epoch, last.position.number));
        // A log that is still written may have gone beyond the newest snapshot in its lost object.
        let loss = stored.filter(|_| stored > readable && (has_log || !is_overtaken)).map(
            |(epoch, number)| {
                let name = vault.access().names().log(epoch, number);
                format!("the last object of the revision log is lost or damaged: {name}")
            },
        );
        Ok(VaultEnd { revision: records.revision, records, loss })
    }

    /// Whether a member that has compacted this far can show that it has the last record.
    pub fn is_comparable(&self, compact_revision: i64) -> bool {
        compact_revision <= self.revision && self.has_last_record()
    }

    /// Whether the vault's last record is known. Damage can hide it, for example.
    pub fn has_last_record(&self) -> bool {
        !self.records.digest().is_empty()
    }

    /// Whether a member has these last records.
    ///
    /// # Errors
    /// Why the member does not tell.
    pub async fn continuity(
        &self,
        config: &EtcdConfig,
        member: &proto::Member,
    ) -> Result<Continuity, String> {
        let member = reach(config, &Roster::new(0, Vec::new()), member).await?;
        self.records.ask(&member).await.map_err(|error| error.to_string())
    }
}
