//! The steps that add one member, for `grow` and for `join`.
//!
//! Invariants:
//! - Each wait has a time limit and tells the narrator its reason.
//! - An error that waiting cannot cure ends the wait at once.
//! - If the result of a change is unknown, the member list is read before it is repeated.

use std::time::Duration;

use futures::future::join_all;
use holdfast_api::client::{Client, ClientError};
use holdfast_api::etcdserverpb::alarm_request::AlarmAction;
use holdfast_api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, Member, MemberAddRequest, MemberPromoteRequest,
    MemberRemoveRequest, StatusResponse,
};
use holdfast_core::ids;
use tokio::time::{Instant, sleep, timeout};

use super::health::{self, EqualHash, Problem, ReachableMember, Tolerance};
use super::narrator::Narrator;
use super::peer_url;
use super::plan::{check_wanted, display_name, is_same};
use super::{
    ClusterQuota, GrowError, GrowEvent, GrowRequest, NewMember, Reach, StartError, members,
};

/// Pause between two requests while waiting.
const PAUSE: Duration = Duration::from_millis(250);
/// How long the voters may take to connect to a running member. They try once a second.
const REACH_WITHIN: Duration = Duration::from_secs(15);
/// The same for a host name. Two DNS caches in a row may each keep an old answer for 30 seconds.
const REACH_NAME_WITHIN: Duration = Duration::from_secs(75);
/// How long a member may take to tell its quota.
const STATUS_WITHIN: Duration = Duration::from_secs(3);

pub(super) struct Steps<'a> {
    pub(super) request: &'a GrowRequest,
    pub(super) client: Client,
    pub(super) narrator: Narrator,
    pub(super) tolerance: Tolerance,
}

/// A wait with its time limit.
struct Wait<'a> {
    narrator: &'a Narrator,
    seconds: u64,
    end: Instant,
}

impl Wait<'_> {
    /// Pauses before the next attempt. False if the time is up.
    async fn goes_on(&self, reason: String) -> bool {
        self.narrator.waiting_for(reason);
        sleep(PAUSE).await;
        Instant::now() < self.end
    }

    /// Pauses because the cluster cannot take a change yet.
    async fn for_health(&self, reason: String) -> Result<(), GrowError> {
        let goes_on = self.goes_on(format!("a healthy cluster: {reason}")).await;
        if goes_on { Ok(()) } else { Err(GrowError::Unhealthy { seconds: self.seconds, reason }) }
    }

    /// Pauses because a learner has yet to do `what`.
    async fn for_member(
        &self,
        name: &str,
        what: &'static str,
        last: String,
    ) -> Result<(), GrowError> {
        let goes_on = self.goes_on(format!("{name} to {what}: {last}")).await;
        let (name, seconds) = (name.to_owned(), self.seconds);
        if goes_on { Ok(()) } else { Err(GrowError::Late { name, what, seconds, last }) }
    }
}

/// Connects to the cluster.
pub(super) async fn connect(
    request: &GrowRequest,
    narrator: &Narrator,
) -> Result<Client, GrowError> {
    narrator.waiting_for(format!("an answer from {}", request.client.endpoints.join(", ")));
    Ok(Client::connect(request.client.clone()).await?)
}

impl<'a> Steps<'a> {
    pub(super) fn new(request: &'a GrowRequest, client: Client, narrator: Narrator) -> Steps<'a> {
        Steps { request, client, narrator, tolerance: Tolerance::default() }
    }

    fn wait(&self, limit: Duration) -> Wait<'_> {
        Wait { narrator: &self.narrator, seconds: limit.as_secs(), end: Instant::now() + limit }
    }

    /// The members, as a quorum confirms them.
    pub(super) async fn members(&self) -> Result<Vec<Member>, GrowError> {
        self.ask("the list of members, which needs a quorum", || members(&self.client)).await
    }

    pub(super) async fn cluster_id(&self) -> Result<u64, GrowError> {
        Ok(self.ask("a member that serves", || self.client.serving()).await?.1.cluster_id)
    }

    /// Repeats a call until the cluster answers it.
    async fn ask<T, Answer: Future<Output = Result<T, ClientError>>>(
        &self,
        what: &str,
        call: impl Fn() -> Answer,
    ) -> Result<T, GrowError> {
        let wait = self.wait(self.request.deadlines.healthy);
        loop {
            self.narrator.waiting_for(what);
            match call().await {
                Ok(answer) => return Ok(answer),
                Err(error) => wait.for_health(passing(error)?).await?,
            }
        }
    }

    /// What the voters that answer say about their databases.
    pub(super) async fn quota(&self, all: &[Member]) -> ClusterQuota {
        ClusterQuota::of(&self.statuses(all).await)
    }

    /// The statuses of the voters that answer.
    pub(super) async fn statuses(&self, all: &[Member]) -> Vec<StatusResponse> {
        let asked = all.iter().filter(|member| !member.is_learner);
        let asked =
            asked.map(|member| timeout(STATUS_WITHIN, health::reach(self.request, all, member)));
        let answers = join_all(asked).await.into_iter().flatten().flatten();
        answers.map(|(_, status)| status).collect()
    }

    /// The new member's entry in the member list, and the whole list. Adds the member if necessary,
    /// once the cluster is healthy and has no other learner. `may_have_added` is called with true
    /// before each attempt, and with false if the cluster has certainly refused it.
    pub(super) async fn ensure_added(
        &self,
        wanted: &NewMember,
        may_have_added: impl Fn(bool),
    ) -> Result<(Member, Vec<Member>), GrowError> {
        let deadlines = self.request.deadlines;
        let (turn, mut wait) = (self.wait(deadlines.appear), self.wait(deadlines.healthy));
        loop {
            let all = self.members().await?;
            if let Some(found) = all.iter().find(|member| is_same(member, wanted)) {
                return Ok((found.clone(), all));
            }
            if let Some(other) = all.iter().find(|member| member.is_learner) {
                let (member, id) = (display_name(other), ids::hex(other.id));
                let reason = format!(
                    "learner {member} at {} to get its vote; if it is not joining any more, remove \
                     it with `holdfast ctl member remove {id}`",
                    other.peer_urls.join(", ")
                );
                if !turn.goes_on(reason).await {
                    return Err(GrowError::OtherLearner { member });
                }
                wait = self.wait(deadlines.healthy);
                continue;
            }
            check_wanted(wanted, &[], &all)?;
            self.wait_healthy().await?;
            may_have_added(true);
            self.narrator.waiting_for("the cluster to add the learner");
            let add = MemberAddRequest { peer_urls: wanted.peer_urls.clone(), is_learner: true };
            let answer = self.client.cluster().member_add(add).await;
            match self.client.check("MemberAdd", answer) {
                Ok(answer) => {
                    let id = ids::hex(answer.member.map_or(0, |member| member.id));
                    self.narrator.report(GrowEvent::Added { name: wanted.name.clone(), id });
                }
                Err(error) => {
                    let text = error.to_string();
                    may_have_added(
                        !["too many learner", "already exists"].iter().any(|it| text.contains(it)),
                    );
                    wait.for_health(passing(error)?).await?;
                }
            }
        }
    }

    /// Removes the member that `is_meant` finds, if `may_remove`. Returns it if it stays.
    pub(super) async fn remove(
        &self,
        is_meant: impl Fn(&Member) -> bool,
        may_remove: impl Fn(&Member) -> bool,
    ) -> Result<Option<Member>, GrowError> {
        let wait = self.wait(self.request.deadlines.healthy);
        loop {
            let found = self.members().await?.into_iter().find(&is_meant);
            let Some(Member { id, is_learner, .. }) = found.clone().filter(&may_remove) else {
                return Ok(found);
            };
            let what = if is_learner { "learner" } else { "member" };
            self.narrator.waiting_for(format!("the cluster to remove the {what}"));
            let answer = self.client.cluster().member_remove(MemberRemoveRequest { id }).await;
            if let Err(error) = self.client.check("MemberRemove", answer) {
                wait.for_health(passing(error)?).await?;
            }
        }
    }

    /// The member with this id, and the other voters.
    async fn find(&self, wanted: &NewMember, id: u64) -> Result<(Member, Vec<Member>), GrowError> {
        let mut others = self.members().await?;
        let Some(found) = others.iter().find(|member| member.id == id).cloned() else {
            let reason = "it was removed from the cluster meanwhile".to_owned();
            return Err(GrowError::Wanted { name: wanted.name.clone(), reason });
        };
        others.retain(|member| {
            member.id != id && !member.is_learner && !self.tolerance.absent.contains(&member.id)
        });
        Ok((found, others))
    }

    /// Waits until the member has told the cluster its name. `check` fails if it has ended.
    pub(super) async fn wait_joined(
        &self,
        wanted: &NewMember,
        id: u64,
        mut check: impl AsyncFnMut() -> Result<(), StartError>,
    ) -> Result<(), GrowError> {
        let (wait, name) = (self.wait(self.request.deadlines.appear), &wanted.name);
        while self.find(wanted, id).await?.0.name.is_empty() {
            check().await.map_err(|source| GrowError::Start { name: name.clone(), source })?;
            let last = "it has not started, or is still receiving the database";
            wait.for_member(name, "join", last.to_owned()).await?;
        }
        self.narrator.report(GrowEvent::Appeared { name: name.clone() });
        Ok(())
    }

    /// Waits until `reach`, given a running learner and the voters, confirms its peer URL.
    pub(super) async fn wait_reachable(
        &self,
        wanted: &NewMember,
        id: u64,
        reach: impl AsyncFn(&Member, &[Member]) -> Reach,
    ) -> Result<(), GrowError> {
        let limit = reach_within(&wanted.peer_urls);
        let (mut wait, name) = (self.wait(limit), wanted.name.clone());
        let end = wait.end + self.request.deadlines.appear;
        loop {
            let (member, voters) = self.find(wanted, id).await?;
            if !member.is_learner {
                return Ok(());
            }
            self.narrator.waiting_for(format!("an answer at the peer URL of {name}"));
            match reach(&member, &voters).await {
                Reach::Confirmed => return Ok(()),
                Reach::Unknown => break,
                Reach::Failed(why)
                    if wait.goes_on(format!("{name} to be reachable: {why}")).await => {}
                Reach::Failed(reason) => {
                    let all_up = health::check_members(
                        self.request,
                        &voters,
                        &self.tolerance,
                        &self.narrator,
                    );
                    if Instant::now() >= end || all_up.await.is_ok() {
                        return Err(GrowError::Unreachable { name, reason });
                    }
                    // A voter that is down connects to nobody.
                    self.wait_healthy().await?;
                    wait = self.wait(limit);
                }
            }
        }
        self.narrator.report(GrowEvent::PeerUrlUnchecked { name });
        Ok(())
    }

    /// Waits until a learner answers at its client URL, where its data is compared after the vote.
    async fn wait_serving(&self, wanted: &NewMember, id: u64) -> Result<(), GrowError> {
        // Client URLs that are not given usually have the host of the peer URLs.
        let given =
            if wanted.client_urls.is_empty() { &wanted.peer_urls } else { &wanted.client_urls };
        let (short, long) =
            (self.wait(reach_within(given)), self.wait(self.request.deadlines.catch_up));
        let name = wanted.name.clone();
        while let (learner @ Member { is_learner: true, .. }, voters) =
            self.find(wanted, id).await?
        {
            self.narrator.waiting_for(format!("an answer at the client URL of {name}"));
            let answer = health::reach(self.request, &voters, &learner).await;
            let reason = match answer {
                Ok(_) => break,
                // Upstream's learners refuse a login.
                Err(Problem::Passing(text)) if text.contains("not supported for learner") => break,
                Err(Problem::Passing(reason)) => reason,
                Err(Problem::Lasting(reason)) => {
                    return Err(GrowError::NotServing { name, reason });
                }
            };
            // A member that is still receiving the database has opened its port.
            let urls = wanted.client_urls.iter().chain(&learner.client_urls);
            let wait = if peer_url::any_is_open(urls).await { &long } else { &short };
            if !wait.goes_on(format!("{name} to serve clients: {reason}")).await {
                return Err(GrowError::NotServing { name, reason });
            }
        }
        Ok(())
    }

    /// The leader, if it can be reached. A follower cannot pass a caller's certificate on to it.
    async fn leader(&self, voters: &[Member]) -> Option<Client> {
        let id = self.client.serving().await.ok()?.0.status().await.ok()?.leader;
        let leader = voters.iter().find(|voter| voter.id == id)?;
        let reachable = health::reach(self.request, voters, leader);
        Client::of([reachable.await.ok()?.0.member])
    }

    pub(super) async fn promote(&self, wanted: &NewMember, id: u64) -> Result<(), GrowError> {
        self.wait_serving(wanted, id).await?;
        let (wait, name) = (self.wait(self.request.deadlines.catch_up), &wanted.name);
        let mut reported = 0;
        while let (learner @ Member { is_learner: true, .. }, voters) =
            self.find(wanted, id).await?
        {
            self.narrator.waiting_for(format!("the cluster to promote {name}"));
            let client = self.leader(&voters).await.unwrap_or_else(|| self.client.clone());
            let answer = client.cluster().member_promote(MemberPromoteRequest { id }).await;
            let Err(error) = client.check("MemberPromote", answer) else { break };
            let last = passing(error)?;
            if let Some((applied, of)) = self.progress(&learner, &voters).await
                && applied > reported
            {
                reported = applied;
                self.narrator.report(GrowEvent::CatchingUp { name: name.clone(), applied, of });
            }
            wait.for_member(name, "catch up", last).await?;
        }
        self.narrator.report(GrowEvent::Promoted { name: name.clone() });
        Ok(())
    }

    /// The applied raft index of a learner and of the member that we are connected to.
    async fn progress(&self, learner: &Member, voters: &[Member]) -> Option<(u64, u64)> {
        let reachable = health::reach(self.request, voters, learner);
        let learner = reachable.await.ok()?.1.raft_applied_index;
        let ours = self.client.serving().await.ok()?.0.status().await.ok()?.raft_applied_index;
        Some((learner, ours))
    }

    pub(super) async fn wait_healthy(&self) -> Result<Vec<ReachableMember>, GrowError> {
        let wait = self.wait(self.request.deadlines.healthy);
        loop {
            let all = self.members().await?;
            match health::check_members(self.request, &all, &self.tolerance, &self.narrator).await {
                Ok(reachable) => return Ok(reachable),
                Err(Problem::Passing(reason)) => wait.for_health(reason).await?,
                Err(Problem::Lasting(reason)) => match self.disarm_removed(&all).await {
                    Ok(true) => wait.for_health(reason).await?,
                    Ok(false) => return Err(GrowError::Blocked(reason)),
                    Err(GrowError::Client(error)) => wait.for_health(passing(error)?).await?,
                    Err(error) => return Err(error),
                },
            }
        }
    }

    /// Ends the CORRUPT alarms of removed members, which etcd keeps. It may have blamed the wrong
    /// member, so the others must have equal data. `false`: that would not help.
    async fn disarm_removed(&self, all: &[Member]) -> Result<bool, GrowError> {
        let call = async |request| {
            self.client.check("Alarm", self.client.maintenance().alarm(request).await)
        };
        let mut alarms = call(AlarmRequest::default()).await.unwrap_or_default().alarms;
        alarms.retain(|alarm| {
            let is_removed = all.iter().all(|member| member.id != alarm.member_id);
            alarm.alarm() == AlarmType::Corrupt && alarm.member_id != 0 && is_removed
        });
        if alarms.is_empty() {
            return Ok(false);
        }
        let tolerance = Tolerance { corrupt: true, ..self.tolerance.clone() };
        let reachable =
            match health::check_members(self.request, all, &tolerance, &self.narrator).await {
                Ok(reachable) => reachable,
                Err(problem) => return Ok(matches!(problem, Problem::Passing(_))),
            };
        if health::compare_data(&reachable).await?.is_ok() {
            for AlarmMember { member_id, alarm } in alarms {
                call(AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm })
                    .await?;
            }
            // A member reports the alarm until it has applied its end.
            join_all(reachable.iter().map(|one| one.member.linearizable_header())).await;
        }
        Ok(true)
    }

    /// Waits until all voters answer, and compares their data.
    pub(super) async fn check_equal_data(&self) -> Result<EqualHash, GrowError> {
        let wait = self.wait(self.request.deadlines.healthy);
        loop {
            let reachable = self.wait_healthy().await?;
            self.narrator.waiting_for("the members to hash their data");
            match health::compare_data(&reachable).await {
                Ok(Ok(hash)) => {
                    self.narrator.report(GrowEvent::Agreed { hash: hash.clone() });
                    return Ok(hash);
                }
                Ok(Err(reason)) => wait.for_health(reason).await?,
                Err(GrowError::Client(error)) => wait.for_health(passing(error)?).await?,
                Err(error) => return Err(error),
            }
        }
    }
}

/// How long a running member may be unreachable at these URLs.
fn reach_within(urls: &[String]) -> Duration {
    let mut urls = urls.iter().filter_map(|url| url::Url::parse(url).ok());
    let needs_dns = urls.any(|url| url.domain().is_some_and(|name| name != "localhost"));
    if needs_dns { REACH_NAME_WITHIN } else { REACH_WITHIN }
}

/// The text of an error after which the call may succeed later, according to etcd's words.
pub(super) fn passing(error: ClientError) -> Result<String, ClientError> {
    const PASSING: [&str; 11] = [
        "in sync with leader",
        "unhealthy cluster",
        "not enough started members",
        "leader changed",
        "no leader",
        "re-configuration",
        // Another join was quicker.
        "too many learner",
        // An earlier call did it, but its answer was lost.
        "can only promote a learner member",
        "member not found",
        // The endpoint is a learner; the client chooses again.
        "not supported for learner",
        "has been compacted",
    ];
    let text = error.to_string();
    let passes = error.is_temporary() && !error.needs_other_settings();
    if passes || PASSING.iter().any(|part| text.contains(part)) { Ok(text) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_host_names_get_time_for_dns_caches() {
        let mut urls = ["http://10.0.0.2:2380", "https://[fd00::2]:2380", "http://localhost:2380"]
            .map(String::from)
            .to_vec();
        assert_eq!(reach_within(&urls), REACH_WITHIN);
        urls.push("https://m2.etcd.test:2380".to_owned());
        assert_eq!(reach_within(&urls), REACH_NAME_WITHIN);
    }
}
