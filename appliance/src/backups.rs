//! What a member reads from the vault, and the snapshots that it stores without its agent.

use crate::decide::{StoredUsers, VaultState};
use crate::settings::Settings;
use crate::state::{Data, MemberState, Source};
use crate::support::{describe, now_ms};
use anyhow::{anyhow, bail};
use holdfast_agent::log::{last_spooled_revision, upload_spool};
use holdfast_agent::report::state::AgentState;
use holdfast_agent::snapshot::import::source_of_member;
use holdfast_agent::stop::Stop;
use holdfast_agent::vaults::candidates::{Collected, Places, collect};
use holdfast_agent::vaults::{self, OpenError, VaultPlace, verify::verify};
use holdfast_policies::choice::Holder;
use holdfast_policies::outcome::{Caveat, Kind, Noted};
use holdfast_restore::candidates::{DefaultState, find_default_state, prefer_whole};
use holdfast_restore::fetch::{FetchError, small_buckets};
use holdfast_restore::select::{Selected, Selector};
use holdfast_restore::state::StateReader;
use holdfast_restore::{point, text, users};
use holdfast_vault::format::hex;
use holdfast_vault::proto::{Claim, Facts, Member};
use holdfast_vault::snapshot::{Outcome, SnapshotOptions};
use holdfast_vault::{Vault, VaultError};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// A replica that is away must not hold up a recovery.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(5);

/// An open vault.
pub(crate) struct Backups {
    pub(crate) vault: Vault,
    /// Its default state, or why there is none.
    newest: Result<DefaultState, String>,
}

/// Opens the vault as the agent does, so a store that was rolled back is refused.
pub(crate) async fn open_vault(settings: &Settings) -> anyhow::Result<Vault> {
    let witness = AgentState::load(&settings.agent.state_directory).unwrap_or_default().witness;
    Ok(vaults::open(&settings.agent, &settings.env, witness.as_ref()).await?)
}

/// A vault without data may have been lost and created again. Then a replica has the backups.
async fn used_replica(settings: &Settings) -> anyhow::Result<Option<String>> {
    let config = &settings.agent.vault;
    let replicas = VaultPlace::configured(config, &settings.env)?.replicas(config)?;
    for replica in &replicas {
        let finding = match replica.open(replica.options()).await {
            Err(_) if replica.is_unused_folder() => {
                format!("may have backups on a missing disk ({})", replica.first_copy_advice())
            }
            Err(OpenError::Vault(VaultError::NoVault { .. })) => continue,
            Ok(copy) if copy.chain().catalogue().is_empty() => continue,
            Ok(_) => "has backups; to restore those, name it as vault.url".to_owned(),
            Err(error) => format!("may have backups: {error}"),
        };
        return Ok(Some(format!("the replica {} {finding}", replica.address)));
    }
    Ok(None)
}

/// The claim of the cluster that a member belongs to.
pub(crate) fn claim(member: &MemberState, cluster_id: u64, replaced_ids: &[u64]) -> Claim {
    let listed = member.usable().into_iter().flat_map(Data::roster);
    let roster = BTreeMap::from_iter(listed.chain(&member.configured));
    Claim {
        installation: member.installation.clone(),
        etcd_cluster_id: cluster_id,
        replaced_cluster_ids: replaced_ids.to_vec(),
        lost_cluster_ids: Vec::new(),
        members: Vec::from_iter(roster.into_iter().map(|(name, url)| Member {
            name: name.clone(),
            peer_urls: vec![url.clone()],
            ..Member::default()
        })),
    }
}

impl Backups {
    pub(crate) async fn open(settings: &Settings) -> anyhow::Result<Backups> {
        Ok(Backups::of(open_vault(settings).await?).await)
    }

    pub(crate) async fn of(vault: Vault) -> Backups {
        let newest = find_default_state(&vault).await.map_err(|error| error.to_string());
        Backups { vault, newest }
    }

    pub(crate) fn has_data(&self) -> bool {
        !self.vault.chain().catalogue().is_empty()
            || self.vault.head().high_water.is_some_and(|mark| mark.revision > 0)
    }

    /// The revision of a state, and the time up to which it is complete.
    pub(crate) fn point(&self, selected: &Selected) -> (i64, i64) {
        let entry =
            self.vault.chain().catalogue().get(selected.number).cloned().unwrap_or_default();
        let logged_ms = selected.log.as_ref().map_or(0, |log| log.time_ms.max(log.complete_ms));
        (selected.revision(entry.revision), logged_ms.max(entry.taken_ms))
    }

    /// Its timeline and its newest revision.
    pub(crate) fn position(&self) -> (String, i64) {
        let timeline = self.vault.head().timeline.clone().unwrap_or_default().timeline_id;
        (
            hex(&timeline),
            self.newest.as_ref().map_or(0, |newest| self.point(newest.selected.peek()).0),
        )
    }

    pub(crate) fn raft_index(&self) -> u64 {
        let (catalogue, newest) = (self.vault.chain().catalogue(), self.newest.as_ref());
        let entry = newest
            .map_or(catalogue.latest(), |newest| catalogue.get(newest.selected.peek().number));
        entry.map_or(0, |entry| entry.raft_index)
    }

    /// Those of its newest state.
    pub(crate) async fn users(&mut self) -> anyhow::Result<StoredUsers> {
        let unreadable = StoredUsers { raft_index: self.raft_index(), ..StoredUsers::default() };
        let Ok(newest) = &self.newest else { return Ok(unreadable) };
        let read = async {
            let reader = self.vault.reader(newest.selected.peek().number).await?;
            let source = reader.facts().etcd_member_id;
            Ok(StoredUsers {
                source,
                ..StoredUsers::of(&small_buckets(&reader).await?, unreadable.raft_index)
            })
        };
        match read.await {
            Err(FetchError::Snapshot(error)) if error.is_lost_or_unavailable() => Ok(unreadable),
            read => Ok(read?),
        }
    }

    /// Fails if no claim could be committed, or if the newest commits are lost.
    pub(crate) async fn state(&self) -> anyhow::Result<VaultState> {
        let mut state = self.readable_state().await?;
        state.unwritable.take().map_or(Ok(state), |reason| Err(anyhow!(reason)))
    }

    pub(crate) async fn readable_state(&self) -> anyhow::Result<VaultState> {
        let chain = self.vault.chain();
        let checked = async {
            chain.check_writable()?;
            anyhow::Ok(chain.check_head().await?)
        };
        let unwritable = checked.await.err().as_ref().map(describe);
        let ((timeline, revision), claim) = (self.position(), self.vault.head().claim.as_ref());
        let members = claim.into_iter().flat_map(|claim| &claim.members);
        let members = members
            .filter_map(|member| Some((member.name.clone(), member.peer_urls.first()?.clone())));
        Ok(VaultState {
            timeline,
            revision,
            raft_index: self.raft_index(),
            has_data: self.has_data(),
            cluster_id: match claim {
                Some(claim) => claim.etcd_cluster_id,
                None => self.vault.newest_facts().await?.etcd_cluster_id,
            },
            damage: self.newest.as_ref().err().filter(|_| self.has_data()).cloned(),
            unwritable,
            doubt: None,
            candidates: Vec::new(),
            installation: claim.map(|claim| claim.installation.clone()),
            replaced_ids: claim.map(|claim| claim.replaced_cluster_ids.clone()).unwrap_or_default(),
            members: members.collect(),
        })
    }

    async fn collect(
        &self,
        settings: &Settings,
        newest: &DefaultState,
    ) -> anyhow::Result<Collected> {
        let (config, vault) = (&settings.agent, &self.vault);
        let own = VaultPlace::configured(&config.vault, &settings.env)?;
        let replicas = own.replicas(&config.vault)?;
        let places = Places::new(&own, &replicas, REPLICA_TIMEOUT);
        let spooled = last_spooled_revision(&config.state_directory, vault);
        collect(vault, &places, async { anyhow::Ok(newest.clone()) }, spooled).await
    }

    /// The other stores that may have a later state from before this time.
    pub(crate) async fn newer_before(
        &self,
        settings: &Settings,
        time_ms: i64,
    ) -> anyhow::Result<Vec<Caveat>> {
        let Some(newest) = self.newest.as_ref().ok().filter(|it| it.time_ms < time_ms) else {
            return Ok(Vec::new());
        };
        let collected = self.collect(settings, newest).await?;
        let newer = collected.objections().into_iter();
        let newer =
            newer.filter(|it| !matches!(it.holder, Holder::Vault | Holder::IncompleteSnapshot));
        let newer = newer.map(|it| Caveat::new(Kind::NewerElsewhere, &it.text));
        let unread =
            collected.unreachable().map(|it| Caveat::new(Kind::ReplicaUnreadable, &it.text));
        Ok(newer.chain(unread).collect())
    }

    /// Adds what the other stores hold, and [`VaultState::doubt`].
    pub(crate) async fn complete(
        &self,
        settings: &Settings,
        state: VaultState,
    ) -> anyhow::Result<VaultState> {
        let Ok(newest) = &self.newest else {
            return Ok(VaultState { doubt: used_replica(settings).await?, ..state });
        };
        let (config, vault) = (&settings.agent, &self.vault);
        let collected = self.collect(settings, newest).await?;
        if collected.objections().iter().any(|objection| objection.holder == Holder::Spool) {
            upload_spool(&config.state_directory, vault).await?;
            bail!("it has just got the end of the log from this member's spool");
        }
        for store in collected.unreachable() {
            tracing::warn!(reason = store.text, "Cannot read a store, which may be newer.");
        }
        let time_ms = collected.state.time_ms;
        let age = Duration::from_millis(now_ms().saturating_sub(time_ms).max(0).unsigned_abs());
        let is_old = config.run.max_age.is_some_and(|limit| age > limit);
        let doubt =
            is_old.then(|| format!("that is of {}, older than run.maxAge", text::time(time_ms)));
        Ok(VaultState { doubt, candidates: collected.all, ..state })
    }

    /// Opens the state at a moment, or else the newest.
    pub(crate) async fn read(
        &mut self,
        source: Source,
    ) -> anyhow::Result<(Noted<Selected>, StateReader)> {
        let select = async |selector| {
            prefer_whole(
                &self.vault,
                point::select(self.vault.chain(), Some(selector)).await?,
                true,
            )
            .await
        };
        let selected = match source {
            Source::Revision(revision) => select(Selector::Revision(revision)).await?,
            Source::Time(time_ms) => select(Selector::Time(time_ms)).await?,
            _ => self.newest.clone().map_err(|reason| anyhow!(reason))?.selected,
        };
        let state = StateReader::open(&mut self.vault, selected.peek()).await?;
        let users = users::doubt(self.vault.chain(), selected.peek()).await;
        Ok((selected.with(users).answered_by(source.answers()), state))
    }

    /// Stores the database of a stopped member with these cluster and member ids, and reads it
    /// back. Nothing is committed if the vault has got another timeline since it was opened.
    pub(crate) async fn store(
        &mut self,
        settings: &Settings,
        database: &Path,
        ids: (u64, u64),
        mut options: SnapshotOptions,
    ) -> anyhow::Result<()> {
        let complete = |facts: &mut Facts| {
            (facts.etcd_cluster_id, facts.etcd_member_id) = ids;
            facts.server_version = settings.server_version().to_owned();
            facts.quota_bytes = settings.server.quota_backend_bytes.max(0);
        };
        let source = source_of_member(database, &settings.agent.vault, complete).await?;
        options.segment.zstd_level = settings.agent.vault.compression_level;
        options.if_timeline =
            self.vault.head().timeline.clone().map(|timeline| timeline.timeline_id);
        match self.vault.snapshot(source, &options).await? {
            Outcome::Committed(summary) => {
                verify(&mut self.vault, summary.number, &Stop::default()).await?;
                Ok(())
            }
            Outcome::Covered { .. } => Ok(()),
            Outcome::Suspect { .. } => bail!("the member lacks most of the vault's keys"),
            Outcome::Contested(_) => bail!("the member has other versions of the vault's records"),
            Outcome::Late { reason }
            | Outcome::Diverged { reason, .. }
            | Outcome::Unrelated { reason } => bail!(reason),
        }
    }
}
