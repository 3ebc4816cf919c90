//! Begins a new cluster: builds its first member, commits that to the vault with the claim, and
//! only then puts it in the place of the old data.

use crate::authentication;
use crate::backups::{Backups, claim};
use crate::context::Context;
use crate::decide::Foundation;
use crate::settings::Settings;
use crate::state::{Disk, LastRecovery, MemberState, Record, Source};
use crate::status::Phase;
use crate::support::now_ms;
use crate::volume;
use anyhow::{Context as _, bail, ensure};
use holdfast_agent::config::{RestoreFrom, VaultConfig};
use holdfast_agent::log::rival::{evidence_of_any_cluster, evidence_of_busy_cluster};
use holdfast_agent::snapshot::import::import;
use holdfast_agent::vaults::VaultPlace;
use holdfast_agent::vaults::verify::damaged_objects;
use holdfast_core::datadir;
use holdfast_core::membership::Founding;
use holdfast_policies::outcome::Outcome;
use holdfast_restore::plan::{BumpChoice, BumpDecision, Host, Served};
use holdfast_restore::rebuild::RebuildSpec;
use holdfast_restore::recover::stopped::{StoppedMember, build_empty};
use holdfast_restore::restore::build_member;
use holdfast_restore::start::is_https;
use holdfast_restore::swap::{DurableOps, Workspace};
use holdfast_restore::{point, text};
use holdfast_vault::proto::Claim;
use holdfast_vault::snapshot::{ReadOptions, SnapshotOptions};
use std::collections::BTreeSet;
use std::path::Path;

/// The member that is being built.
struct Build<'a> {
    settings: &'a Settings,
    foundation: &'a Foundation,
    founding: &'a Founding,
    dir: &'a Path,
    outcome: &'a Outcome,
}

pub(crate) async fn found(
    context: &Context,
    own: &MemberState,
    foundation: &Foundation,
) -> anyhow::Result<()> {
    let announce = |activity| context.status.announce(Phase::Recovering, activity);
    let settings = &context.settings;
    announce("builds the new cluster");
    let mut backups = Backups::open(settings).await?;
    check_no_rival(settings, &mut backups, foundation.is_stranger).await?;
    // Meanwhile the log may have got an object that was late.
    let mut backups = Backups::of(backups.vault).await;
    ensure!(backups.position() == foundation.vault, "the vault has changed since the decision");

    let (place, member) = (volume::place(settings)?, settings.member());
    let token = Host::inspect(place.clone(), now_ms())?.random_token;
    let founding = Founding::single(&member.name, &member.peer_urls, &token)?;
    let workspace = Workspace::prepare(&place, &mut DurableOps)?;
    let outcome = &Outcome::new(foundation.accepts_partial);
    let build =
        Build { settings, foundation, outcome, founding: &founding, dir: workspace.build_dir() };
    let is_recovery = backups.has_data() || foundation.source == Source::Survivor;
    let origin = match (foundation.source, &settings.agent.run.restore_from) {
        (Source::Survivor, _) => build.continue_survivor(&mut backups, own).await?,
        _ if is_recovery => build.restore(&mut backups).await?,
        (_, Some(from)) => build.copy(from).await.context("run.restoreFrom")?,
        (_, None) => {
            build_empty(RebuildSpec::new(founding.clone(), settings.target_version()), build.dir)?;
            "no data".to_owned()
        }
    };

    authentication::enable_in_files(settings, build.dir).context("run.rootPasswordFile")?;

    announce("stores the new cluster in the vault");
    let text = format!("{} began a new cluster with {origin}", own.name);
    let cluster_id = founding.cluster_id();
    let mut lost_cluster_ids =
        backups.vault.head().claim.clone().unwrap_or_default().lost_cluster_ids;
    if foundation.has_lost_members {
        lost_cluster_ids.push(backups.state().await?.cluster_id);
    }
    lost_cluster_ids.retain(|id| foundation.replaced_ids.contains(id));
    // The snapshot shares objects with the last one. Only a restore of that has just read them all.
    let is_read = foundation.source == Source::Vault && !foundation.is_chosen;
    let damaged = if is_read { BTreeSet::new() } else { damaged_objects(&backups.vault).await? };
    let options = SnapshotOptions {
        new_timeline: Some(text.clone()),
        is_confirmed: true,
        claim: Some(Claim { lost_cluster_ids, ..claim(own, cluster_id, &foundation.replaced_ids) }),
        damaged,
        ..SnapshotOptions::default()
    };
    backups
        .store(settings, &datadir::db_path(build.dir), (cluster_id, founding.local().id), options)
        .await?;

    announce("has claimed the vault, and puts the new data in place");
    context.status.update(|current| current.state.disk = Disk::Unknown);
    if let Some(aside) = workspace.swap_in(&mut DurableOps, now_ms())? {
        tracing::info!(path = %aside.display(), "Moved the old data aside.");
    }
    tracing::warn!("{text}.");
    let text = format!("{text}. Any later writes are lost, and the revision was raised");
    let doubts = outcome.caveats().into_iter().filter(|caveat| !caveat.is_note());
    let doubts = Vec::from_iter(doubts.map(|doubt| doubt.text().to_owned()));
    let last_recovery = (is_recovery || !doubts.is_empty()).then(|| LastRecovery {
        time_ms: now_ms(),
        text,
        is_unreported: true,
        doubts,
    });
    context.save(Record { last_recovery, ..own.entered(cluster_id, &foundation.replaced_ids) })
}

/// Members that were declared lost, or a twin of this installation, may still reach the store. A
/// stranger waits until even an idle cluster would have shown that.
pub(crate) async fn check_no_rival(
    settings: &Settings,
    backups: &mut Backups,
    is_stranger: bool,
) -> anyhow::Result<()> {
    let log = settings.agent.revision_log.unwrap_or_default();
    let evidence = if is_stranger {
        evidence_of_any_cluster(&settings.agent, &mut backups.vault).await?
    } else {
        evidence_of_busy_cluster(log, &mut backups.vault).await?
    };
    match evidence {
        Some(sign) => {
            bail!("a cluster still writes to the vault: {sign}. Stop it, or use another vault")
        }
        None => Ok(()),
    }
}

/// Each way returns where the data is from.
impl Build<'_> {
    fn spec(&self, revision: i64, served: Served) -> anyhow::Result<RebuildSpec> {
        let highest = revision.max(self.foundation.highest_revision).max(self.foundation.vault.1);
        let bump = BumpDecision::decide(BumpChoice::Auto, highest, &served, now_ms())?;
        Ok(RebuildSpec {
            bump_to: bump.to,
            ..RebuildSpec::new(self.founding.clone(), self.settings.target_version())
        })
    }

    async fn continue_survivor(
        &self,
        backups: &mut Backups,
        own: &MemberState,
    ) -> anyhow::Result<String> {
        let state = backups.read(Source::Vault).await.ok().map(|(_, state)| state);
        let member = StoppedMember::read(&self.settings.dirs(), state.as_ref()).await?;
        let member = member.context("its data is gone")?;
        let member =
            if self.foundation.keeps_unconfirmed { member.with_unconfirmed() } else { member };
        let (revision, is_exact) = (member.report().revision, volume::is_whole(member.report()));
        let expected = own.data().map_or(0, |data| data.revision).max(1);
        ensure!(
            revision >= expected && (is_exact || self.foundation.is_chosen),
            "its files no longer give revision {expected}"
        );
        let mark = backups.vault.head().high_water.unwrap_or_default();
        let served = Served { revision: mark.revision, recorded_ms: mark.time_ms };
        member.build(self.spec(revision, served)?, self.dir).await?;
        let what = if is_exact { "its own data" } else { "a partial salvage of its own data" };
        Ok(format!("{what}, revision {revision}"))
    }

    async fn restore(&self, backups: &mut Backups) -> anyhow::Result<String> {
        let (selected, state) = backups.read(self.foundation.source).await?;
        let selected = self.outcome.take(selected);
        if let Err(refused) = self.outcome.permit() {
            let source =
                if self.foundation.source.is_moment() { "again with" } else { "with --restore" };
            bail!(
                "{refused}. To go on anyway, run `holdfast member recover` {source} --accept-partial"
            );
        }
        let (revision, time_ms) = backups.point(&selected);
        let spec = self.spec(revision, point::served(backups.vault.chain(), &selected).await)?;
        build_member(&state, self.dir, spec, ReadOptions::default()).await?.compare_hash().await?;
        let time = selected.trim_to.is_none().then(|| format!(", as of {}", text::time(time_ms)));
        Ok(format!(
            "revision {revision} of {}{}",
            backups.vault.store().address(),
            time.unwrap_or_default()
        ))
    }

    async fn copy(&self, from: &RestoreFrom) -> anyhow::Result<String> {
        let own = self.settings.agent.vault.clone();
        let vault = match &from.file {
            Some(file) => self.outcome.take(import(file, &std::env::temp_dir()).await?).vault,
            None => {
                let config = VaultConfig {
                    url: from.url.clone().unwrap_or_default(),
                    encryption_config: from.encryption_config.clone().or(own.encryption_config),
                    cluster_id: from.cluster_id.clone(),
                    recovery_recipient: None,
                    ..own
                };
                let place = VaultPlace::configured(&config, &self.settings.env)?;
                place.open(place.options()).await?
            }
        };
        let members = vault.newest_facts().await?.members;
        let had_tls = members.iter().any(|old| is_https(&old.client_urls));
        ensure!(
            !had_tls || !self.settings.is_open_by_default,
            "its source served clients with TLS, and this member would serve the network without. \
             Give it certificates, or ask for plain HTTP with --advertise-client-urls"
        );
        self.restore(&mut Backups::of(vault).await).await
    }
}
