//! Finds out what the admission of a backup depends on, and carries out its doubts and refusals.

use super::old_keys::{compacted_end, compare_old_keys};
use super::recognition::Recognition;
use super::take::Target;
use super::{Backup, BackupError, MemberSnapshot};
use crate::admission::{
    Admission, Agent, Cluster, Doubt, Examination, Facts, Processes, Refusal, Request, Wait, admit,
};
use crate::config::RUN_DATA_DIR;
use crate::etcd::member::{Candidate, Choice, NoMember};
use crate::etcd::member_data::VaultEnd;
use crate::etcd::survey::client_config;
use crate::log::{Role, rival};
use crate::report::health::keeps_schedule;
use crate::report::hooks::{self, Event};
use crate::report::problems::{Alarm, Kind};
use crate::report::state::ClusterMark;
use holdfast_api::client::{Client, Roster};
use holdfast_policies::duration::millis;
use holdfast_restore::evidence::is_refused;
use holdfast_restore::recover::leader::{self, Occupied};
use holdfast_vault::Vault;
use holdfast_vault::proto;

/// An admission that lets a backup go on.
#[derive(Default)]
pub(super) struct Granted {
    /// Why the snapshot needs a timeline of its own.
    pub(super) differs: Option<String>,
    pub(super) doubt: Option<Doubt>,
    /// Whether the cluster that a new timeline displaces cannot win the vault back.
    pub(super) is_confirmed: bool,
}

/// A snapshot, and what its admissions have found out about it.
pub(super) struct Examined<'a> {
    pub(super) taken: &'a MemberSnapshot,
    pub(super) processes: Processes,
    /// The revision after which the snapshot differs from the vault, and why.
    pub(super) fork: (i64, String),
    /// Whether its member has failed to compare its start with the vault.
    pub(super) is_unchecked: bool,
    recognition: Option<Recognition>,
}

impl Examined<'_> {
    pub(super) fn new(taken: &MemberSnapshot, processes: Processes) -> Examined<'_> {
        Examined {
            taken,
            processes,
            fork: Default::default(),
            is_unchecked: false,
            recognition: None,
        }
    }

    async fn recognition(&mut self, vault: &mut Vault) -> Result<&Recognition, BackupError> {
        let known = match self.recognition.take() {
            Some(known) => known,
            None => Recognition::collect(vault, self.taken).await?,
        };
        Ok(self.recognition.insert(known))
    }
}

impl Backup<'_> {
    /// Asks for an admission. Without a snapshot, a member is chosen as soon as a fact needs one.
    pub(super) async fn admit(
        &self,
        vault: &mut Vault,
        request: Request<'_>,
        mut examined: Option<&mut Examined<'_>>,
    ) -> Result<Granted, BackupError> {
        let mut facts = Facts { agent: self.agent(vault), ..Facts::new(vault, &self.state) };
        let mut member =
            examined.as_ref().map(|it| (it.taken.client.clone(), it.taken.choice.clone()));
        if let Some((_, choice)) = &member {
            self.identify(&mut facts, choice);
        }
        loop {
            match (admit(&facts, request), &member, examined.as_deref_mut()) {
                (Admission::Continue { differs, doubt }, ..) => {
                    return Ok(Granted { differs, doubt, is_confirmed: false });
                }
                (Admission::NewTimeline { reason, is_confirmed }, ..) => {
                    return Ok(Granted { differs: Some(reason), doubt: None, is_confirmed });
                }
                (Admission::Wait(wait), Some((_, choice)), _) => {
                    return Err(postponed(choice, &wait));
                }
                (Admission::Refuse(refusal), Some((_, Choice { status, .. })), _) => {
                    let own = Cluster::new(&facts.head, status.cluster_id, status.raft_term);
                    self.remember(&refusal, own.mark).await?;
                    return Err(refusal.into());
                }
                (Admission::Ask(question), Some((client, _)), _) => {
                    rival::answer::<BackupError>(self.context, vault, client, question, &mut facts)
                        .await?;
                }
                (Admission::Examine(examination), _, Some(examined)) => {
                    self.examine(vault, examined, examination, &mut facts).await?;
                }
                (_, None, _) => {
                    let Target { client, choice, .. } = self.choose().await?;
                    self.identify(&mut facts, &choice);
                    member = Some((client, choice));
                }
                (Admission::Examine(needed), Some(_), None) => {
                    return Err(BackupError::Thread(format!("{needed:?} needs a snapshot")));
                }
            }
        }
    }

    fn agent(&self, vault: &Vault) -> Agent {
        let newest = vault.chain().catalogue().latest().cloned().unwrap_or_default();
        let left = self.link.incident().and_then(|open| open.left_timeline);
        let (backups, now) = (&self.context.backups, self.context.env.clock.now());
        Agent {
            takes_over: self.takes_over,
            is_for_reclaim: self.is_for_reclaim,
            is_in_appliance: std::env::var_os(RUN_DATA_DIR).is_some(),
            has_log: self.config.revision_log.is_some(),
            is_undecided: self.link.role() == Role::Undecided,
            has_rival: self.link.has_rival(),
            has_left_timeline: left == Some(newest.timeline_id),
            is_on_schedule: keeps_schedule(newest.taken_ms, backups, now),
        }
    }

    /// Adds the cluster's identity to `facts`, and whether any agent has refused it. That needs no
    /// request, because the backup has read the other agents' records already.
    fn identify(&self, facts: &mut Facts<'_>, Choice { status, .. }: &Choice) {
        let cluster = Cluster::new(&facts.head, status.cluster_id, status.raft_term);
        let (own, current) = (&cluster.mark, self.context.shared.lock());
        let here = current.state.unrelated.as_ref().filter(|known| known.timeline == own.timeline);
        let is_elsewhere = is_refused(&current.seen.evidence.records, &own.cluster_id, self.now_ms);
        facts.answers.is_refused_by_any = Some(own.is_cluster_of(here) || is_elsewhere);
        facts.answers.cluster = Some(cluster);
    }

    #[holdfast_vault::boxed(?Send)]
    async fn examine(
        &self,
        vault: &mut Vault,
        examined: &mut Examined<'_>,
        examination: Examination,
        facts: &mut Facts<'_>,
    ) -> Result<(), BackupError> {
        let (taken, stored) = (examined.taken, facts.answers.stored.clone().unwrap_or_default());
        let answers = &mut facts.answers;
        match examination {
            Examination::Cluster => self.identify(facts, &taken.choice),
            Examination::Start => {
                examined.is_unchecked = self.stays_unchecked(vault).await;
                answers.is_start_unchecked = Some(examined.is_unchecked);
            }
            Examination::EndOfLog => {
                let end = VaultEnd::read(vault, facts.agent.has_log).await?;
                answers.loss_of_log = Some(end.loss);
            }
            Examination::CompactedEnd => {
                answers.compacted_end = Some(compacted_end(vault, taken).await?);
            }
            Examination::Members => {
                answers.members = Some(self.agreement().await?.members(&taken.choice));
            }
            Examination::Vote => answers.vote = Some(self.vote_on(&taken.choice).await?),
            Examination::Behind => answers.is_behind = Some(self.is_behind(vault, taken).await?),
            Examination::Restart => {
                answers.restart =
                    Some(examined.processes.restart_since(&stored, &self.context.last_processes()));
            }
            Examination::OldKeys => answers.old_keys = Some(compare_old_keys(vault, taken).await?),
            Examination::Sample => {
                let found = examined.recognition(vault).await?;
                answers.sample = Some((found.evidence.clone(), found.is_installed));
            }
            Examination::Relation => {
                let fork = examined.fork.clone();
                let found = examined.recognition(vault).await?;
                answers.relation = Some(found.relation(vault, taken, fork).await?);
            }
            Examination::OldMembers => {
                let stored = facts.head.source.as_ref().unwrap_or(&stored);
                answers.old_members = Some(self.old_members(stored, taken).await?);
            }
        }
        Ok(())
    }

    /// What serves at the addresses of the `stored` members, except at those of this cluster.
    async fn old_members(
        &self,
        stored: &proto::Facts,
        taken: &MemberSnapshot,
    ) -> Result<Vec<Occupied>, BackupError> {
        let (login, choice) = (client_config(&self.config.etcd)?, &taken.choice);
        // A new client reads the certificates again, as those for the old addresses will.
        let client = Client::lazy(login.at(&choice.endpoint))?;
        let listed = Roster::ask(client.any(), false).await.map(|it| it.members);
        let has_same_id = stored.etcd_cluster_id == choice.status.cluster_id;
        let own = listed.iter().flatten().flat_map(|it| it.client_urls.clone());
        let mut own = Vec::from_iter(own);
        let mut members = stored.members.clone();
        members.retain(|old| !has_same_id || !old.client_urls.iter().any(|url| own.contains(url)));
        own.extend(self.config.etcd.endpoints.iter().cloned());
        let mut others = Vec::new();
        for found in leader::occupied(&members, &own, &login).await {
            if !has_same_id || !leader::leads_to(&found.url, client.any(), &login).await? {
                others.push(found);
            }
        }
        // If the member list failed, the addresses found may be this cluster's own members.
        if has_same_id && !others.is_empty() {
            listed?;
        }
        Ok(others)
    }

    /// Keeps a refusal in the agent's state.
    async fn remember(&self, refusal: &Refusal, own: ClusterMark) -> Result<(), BackupError> {
        if let Refusal::Majority(silent) = refusal {
            self.doubt_majority(silent).await?;
        }
        let state = &mut self.context.shared.lock().state;
        if let Refusal::StillWritten { is_twin, .. } = *refusal {
            state.refused = Some(ClusterMark { is_twin, ..own });
        } else if refusal.is_for_loss() {
            state.unrelated = Some(own);
        }
        Ok(())
    }

    /// Keeps the snapshot from before a possible loss of data, and raises an alarm. Both must
    /// outlast a crash: once the new snapshot is committed, no backup finds the loss again. A later
    /// doubt of a backup is the graver one, and replaces the earlier.
    pub(super) async fn raise(
        &self,
        vault: &mut Vault,
        doubt: Option<Doubt>,
        alarms: &mut Vec<Alarm>,
    ) -> Result<(), BackupError> {
        match doubt {
            None => {}
            Some(Doubt::Unproven(text)) => {
                let known = &mut self.context.shared.lock().not_compared;
                *known = Some(Vec::from_iter(known.take().into_iter().chain([text])).join("; "));
            }
            Some(Doubt::Unreadable(text)) => self.keep_suspicion(text),
            Some(Doubt::Loss(number, alarm)) => {
                let kept_ms = millis(self.context.known_policy(vault.chain()).lineages());
                let until_ms = self.now_ms.saturating_add(kept_ms);
                let mut holds = vault.head().holds.iter();
                if !holds.any(|hold| (hold.snapshot, hold.expires_ms) == (number, until_ms)) {
                    vault.hold(number, Vault::SUSPECTED_LOSS, until_ms).await?;
                }
                alarms.retain(|it| !matches!(it.kind, Kind::SnapshotFinding | Kind::LostKeys));
                self.keep_suspicion(alarm.text.clone());
                alarms.push(alarm);
            }
        }
        Ok(())
    }

    /// Keeps `text` as an alarm for the next backup that completes. The hooks also get it as an
    /// event, because they are not told of a second alarm, and a gap in the log is often the first.
    fn keep_suspicion(&self, text: String) {
        hooks::report_event(self.config, &self.context.shared, Event::Shortfall, &text);
        let mut current = self.context.shared.lock();
        current.state.problems.set(Kind::SuspectedLoss, "", [text]);
        if let Err(error) = current.save(&self.config.state_directory) {
            tracing::error!(%error, "Cannot write the state file.");
        }
    }
}

fn postponed(choice: &Choice, wait: &Wait) -> BackupError {
    let (endpoint, reason) = (choice.endpoint.clone(), wait.to_string());
    match wait {
        Wait::Member(_) => BackupError::Late { endpoint, reason },
        Wait::Unknown(_) | Wait::Snapshot => {
            NoMember::NoneUsable(vec![Candidate { endpoint, reason, usable: false }]).into()
        }
    }
}
