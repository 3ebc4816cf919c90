//! Carries out the plan of a recovery.
//!
//! The files come before the data, so that a machine that boots in between starts no empty cluster.
//! Each step can be repeated.

pub mod distribution;
pub(super) mod failures;
pub mod memberless;
pub(super) mod steps;
pub mod undo;

use std::time::Duration;

use holdfast_api::client::Client;
use holdfast_api::etcdserverpb::Member;
use holdfast_policies::outcome::{Kind, Outcome, Permit};
use serde::Serialize;

use self::steps::{START, Steps, write_files};
use crate::database::rebuild::RebuildSpec;
use crate::grow::{self, GrowDeadlines, GrowRequest, MemberStart, StartError, Starter};
use crate::member::plan::BumpDecision;
use crate::recover::decide::{Other, Way, has_other_data, shares_url};
use crate::recover::look::agreement;
use crate::recover::look::damage::Damage;
use crate::recover::look::local;
use crate::recover::machine::probe::{connection, host_and_port, with_endpoints};
use crate::recover::machine::services::wait_for;
use crate::recover::plan::Recovery;
use crate::recover::{RecoverError, failed};

/// How long a member waits for the others.
const QUORUM: Duration = Duration::from_secs(45);

const OTHER_PASSWORD: &str = "etcd serves, but refuses the agent's password: its users are those \
    of the restored snapshot. Set the present password with `holdfast ctl user passwd`, logged in \
    with the one of that time, which `holdfast files extract --time` may have";

/// What a recovery has done. What it has not is among the caveats.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Report {
    /// Milliseconds per step.
    pub steps: Vec<(String, i64)>,
    /// The nodes that are no members yet.
    pub remaining: Vec<String>,
    /// The administrator's kubeconfig, if this node's API server answers.
    pub kubeconfig: Option<String>,
}

/// Is told when a step has ended, and how long it took; and of events within a step.
pub type Progress<'a> = &'a (dyn Fn(&str, Option<i64>) + Sync);

/// What a recovery is carried out with.
#[derive(Clone, Copy)]
pub struct Mandate<'a> {
    /// Allows the change.
    pub permit: &'a Permit,
    /// Gets what does not work, or cannot be checked.
    pub outcome: &'a Outcome,
    /// Is told of each step.
    pub progress: Progress<'a>,
}

struct Run<'a> {
    permit: &'a Permit,
    recovery: Recovery,
    steps: Steps<'a>,
    /// Why the joining member does not run. `grow` passes on only a text.
    failure: Option<RecoverError>,
}

impl Recovery {
    /// What `--join` on another node takes for this one.
    pub fn own_host(&self) -> String {
        let host = self.plan.peer_urls.first().and_then(|url| host_and_port(url));
        host.map_or_else(|| self.plan.node.clone(), |it| it.0)
    }

    /// The time of its files, which the other nodes need too.
    pub fn files_at_ms(&self) -> Option<i64> {
        self.survey.node.prepared.files_at_ms
    }

    /// Carries it out.
    ///
    /// # Errors
    /// A step has failed. Running the recovery again continues it.
    pub async fn execute(mut self, mandate: Mandate<'_>) -> Result<Report, RecoverError> {
        let mut steps = Steps::begin(&mut self.survey.node, self.survey.request.now_ms, mandate);
        let survey = &self.survey;
        steps.pull_images(&survey.node.prepared, &survey.checks, survey.kubeadm.as_ref()).await?;
        let mut run = Run { permit: mandate.permit, recovery: self, steps, failure: None };
        run.replace().await?;
        if run.start_etcd().await? {
            let survey = &run.recovery.survey;
            run.steps.finish(&survey.node.prepared, survey.agent.as_ref()).await?;
        }
        run.steps.end()
    }
}

impl Run<'_> {
    /// Stops the node, and replaces its files and its data.
    async fn replace(&mut self) -> Result<(), RecoverError> {
        let Recovery { survey, decision, plan, .. } = &self.recovery;
        let (way, place) = (decision.way, survey.place.clone());
        if way != Way::Survivor {
            survey.forget_rescued();
        }
        if way != Way::Keep {
            self.steps.journal.protect_data(&place)?;
            self.steps.journal.way = Some((way, plan.revision));
            self.steps.journal.goes_back = survey.request.goes_back;
            self.steps.journal.differing.clear();
        }
        let Recovery { survey, restarts_etcd, .. } = &mut self.recovery;
        self.steps
            .replace_files(&mut survey.node.prepared, survey.agent.as_ref(), *restarts_etcd)
            .await?;

        let Recovery { survey, decision, restore, served, .. } = &self.recovery;
        let now_ms = survey.request.now_ms;
        match way {
            Way::Restore => {
                let restored =
                    crate::member::restore::restore(&survey.state, restore, now_ms, self.permit);
                self.steps.outcome.take(restored.await.map_err(failed)?);
                self.steps.done("restored");
            }
            Way::Survivor => {
                let spec = RebuildSpec::new(restore.founding().map_err(failed)?, restore.target);
                let member = survey.rescue(&survey.dirs()).await?;
                survey.forget_rescued();
                let salvaged = match survey.keeps_unconfirmed(&member) {
                    true => member.whole.clone(),
                    false => member.confirmed.clone(),
                };
                let revision = survey.check_as_planned(&salvaged.report)?;
                let bump = BumpDecision::decide(survey.request.bump, revision, served, now_ms);
                let restored = restore.restored.clone();
                let spec = RebuildSpec { bump_to: bump.map_err(failed)?.to, restored, ..spec };
                local::restore(salvaged, spec, place, now_ms).await?;
                self.steps.leave(survey.damage.as_ref().and_then(Damage::pending));
                self.steps.done("made a new cluster");
            }
            Way::Join if !decision.keeps_data => {
                local::make_room(&place, now_ms)?;
                self.steps.done("made room");
            }
            Way::Join | Way::Keep | Way::Files => {}
        }
        Ok(())
    }

    /// Returns whether the member serves.
    async fn start_etcd(&mut self) -> Result<bool, RecoverError> {
        let (decision, survey) = (&self.recovery.decision, &self.recovery.survey);
        let (way, is_alone) = (decision.way, survey.situation.is_placed);
        let mut local = connection(&survey.login, &survey.local_url());
        local.request_timeout = Duration::from_secs(2);
        if way == Way::Join {
            self.join().await?;
        } else {
            self.steps.start().await?;
            self.steps.done("started");
        }
        // A new client does not wait out the pauses between the failed connections of the last.
        let members = async || grow::members(&Client::lazy(local.clone())?).await;
        let may_wait = way == Way::Keep && !is_alone;
        let check = async || match members().await {
            Err(error) if error.to_string().contains("authentication failed") => Ok(None),
            listed => listed.map(Some).map_err(|error| error.to_string()),
        };
        let served = wait_for("etcd to serve", if may_wait { QUORUM } else { START }, check);
        match self.steps.watch.during(served).await? {
            Ok(None) => Err(RecoverError::Unfit(OTHER_PASSWORD.to_owned())),
            Ok(Some(members)) => {
                self.check_data_is_served().await?;
                let known = self.recovery.survey.situation.others.iter().map(|it| it.name.clone());
                self.steps.report.remaining =
                    known.filter(|name| members.iter().all(|it| it.name != *name)).collect();
                self.steps.report.remaining.sort();
                self.steps.report.remaining.dedup();
                self.steps.done("etcd serves");
                if may_wait {
                    self.compare_data(&members).await?;
                    self.steps.outcome.take(self.recovery.survey.lacking_after_start().await);
                }
                let survey = &self.recovery.survey;
                self.steps.leave(survey.alarm(survey.local_url(), None).await);
                Ok(true)
            }
            Err(error) if may_wait => {
                let advice = self.advice_without_quorum();
                self.steps.outcome.add(Kind::NodeUnfinished, format!("{error}; {advice}"));
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// A setting that is not known here may give etcd another directory. A server locks its
    /// database.
    async fn check_data_is_served(&self) -> Result<(), RecoverError> {
        let place = &self.recovery.survey.place;
        if self.steps.journal.way.is_none() || place.check_not_running().is_err() {
            return Ok(());
        }
        self.steps.services.stop(true).await?;
        Err(RecoverError::Unfit(format!(
            "etcd does not use {}, where the data was put, so it is stopped again. Name its real \
             data directory in {}",
            place.data_dir.display(),
            self.recovery.survey.etcd.paths.join(" or ")
        )))
    }

    /// For a member that has started on its own data, and does not serve.
    fn advice_without_quorum(&self) -> String {
        let others = &self.recovery.survey.situation.others;
        match others.iter().find(|it| it.seen.living().is_some()) {
            Some(Other { name, .. }) => format!(
                "{name} has a quorum: if this member does not catch up, replace it with --join {name}"
            ),
            None => {
                "if the others have no quorum either, run this on the next node. If most members \
                run already, their histories may differ: run `holdfast recover --stop` on each \
                node that was left out of a restore"
                    .to_owned()
            }
        }
    }

    /// A member that has started on its own data could not always be compared before. If it stands
    /// alone with other records, it must neither serve them nor be backed up.
    async fn compare_data(&mut self, members: &[Member]) -> Result<(), RecoverError> {
        let survey = &self.recovery.survey;
        let (own, mut differing, mut has_equal) = (survey.local_url(), Vec::new(), false);
        let mut unknown = Vec::new();
        let is_member = |other: &&Other| {
            members.iter().any(|it| !it.is_learner && shares_url(&it.peer_urls, &other.peer_urls))
        };
        for other in survey.situation.others.iter().filter(is_member) {
            match agreement::of_running(&survey.login, [&own, &other.url]).await {
                Some(false) => differing.push(other.name.clone()),
                Some(true) => has_equal = true,
                None => unknown.push(other.name.as_str()),
            }
        }
        let Some(first) = differing.first() else {
            self.steps.outcome.extend(agreement::not_compared(&unknown).filter(|_| !has_equal));
            return Ok(());
        };
        let names = differing.join(", ");
        if has_equal {
            self.steps.outcome.extend([has_other_data(&names)]);
            return Ok(());
        }
        self.steps.journal.differing.clone_from(&differing);
        self.steps.journal.save()?;
        self.steps.services.stop(true).await?;
        Err(RecoverError::Unfit(format!(
            "this node's data differs from that of {names}, so it is stopped again. If theirs is \
             right, give --join {first}"
        )))
    }

    async fn join(&mut self) -> Result<(), RecoverError> {
        let (decision, progress) = (self.recovery.decision.clone(), self.steps.progress);
        let request = GrowRequest {
            client: with_endpoints(&self.recovery.survey.login, decision.endpoints),
            members: vec![self.recovery.survey.new_member()],
            deadlines: GrowDeadlines { appear: Duration::from_secs(900), ..Default::default() },
        };
        let report = &mut |event: grow::GrowEvent| progress(&event.to_string(), None);
        for member in &decision.removed {
            grow::remove(&request, member.id, report).await.map_err(failed)?;
            self.steps.done(&format!("removed member {:x}", member.id));
        }
        if decision.keeps_data {
            self.steps.start().await?;
        }
        let permit = self.permit;
        let grown = grow::grow(&request, self, report, permit).await;
        grown.map_err(|error| self.failure.take().unwrap_or_else(|| failed(error)))?;
        self.steps.done("joined");
        Ok(())
    }
}

impl Starter for Run<'_> {
    async fn start(&mut self, start: &MemberStart) -> Result<(), StartError> {
        let started = async {
            // Another node may have joined since the plan.
            let node = &mut self.recovery.survey.node.prepared;
            node.set_cluster(&start.initial_cluster)?;
            write_files(node, &mut self.steps.journal)?;
            self.steps.start().await
        };
        started.await.map_err(|error| StartError::Other(error.to_string()))
    }

    async fn check(&mut self, _name: &str) -> Result<(), StartError> {
        self.steps
            .watch
            .look()
            .await
            .map_err(|error| StartError::Other(self.failure.insert(error).to_string()))
    }
}
