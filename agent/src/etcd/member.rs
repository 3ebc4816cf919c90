//! Chooses the member that gives the snapshot, with a reason for each endpoint. No input or output
//! happens here.
//!
//! - A learner, an outvoted member, a member with a CORRUPT alarm and a member of another cluster
//!   are never asked.
//! - A voting follower is preferred to the leader, which has more work.
//! - A member that lags is asked only if there is no quorum, and the reason says so.
//! - Between equal members the order of the configuration decides.
//! - A member whose last stream failed is asked after the others, and only once in a backup.

use crate::etcd::failures::{FailedMember, RUNBOOK};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// How many log entries a member may have left to apply and still count as caught up. Upstream
/// promotes a learner at 90 % of the leader's log. A busy cluster writes a thousand entries in
/// about a second.
pub(crate) const LAG_LIMIT_ENTRIES: u64 = 1_000;

/// An endpoint and its answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    /// As configured, without credentials.
    pub endpoint: String,
    /// The member's status, or the error.
    pub status: Result<MemberStatus, String>,
}

/// The parts of a member's Status that the decision needs.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberStatus {
    /// Cluster id.
    pub cluster_id: u64,
    /// Member id.
    pub member_id: u64,
    /// The leader's id; 0: none.
    pub leader_id: u64,
    /// Its store's revision.
    pub revision: i64,
    /// Its raft term.
    pub raft_term: u64,
    /// The highest index that it knows to be committed.
    pub raft_index: u64,
    /// The highest index that it has applied.
    pub applied_index: u64,
    /// Whether it is a learner, which has no vote.
    pub learner: bool,
    /// The errors in its status.
    pub errors: Vec<String>,
    /// Its server version.
    pub version: String,
    /// Its quota; 0: it does not say.
    pub quota_bytes: i64,
}

/// The answers of all endpoints.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Survey {
    /// In the order of the configuration.
    pub probes: Vec<Probe>,
    /// Members with a CORRUPT alarm. An id of 0 means that the alarm names no member.
    pub corrupt: BTreeSet<u64>,
    /// Members whose stream failed in an earlier backup.
    pub failed: Vec<FailedMember>,
    /// Members whose stream failed in this backup, with the error.
    pub tried: BTreeMap<u64, String>,
    /// Two endpoints whose clusters have the same id, but other leaders and other members.
    pub split: Option<[String; 2]>,
    /// The revision of a linearizable read; `None`: there is no quorum.
    pub quorum_revision: Option<i64>,
}

/// The chosen member, and why the others were not chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice {
    /// The member to ask.
    pub endpoint: String,
    /// Its status.
    pub status: MemberStatus,
    /// Why it was chosen.
    pub reason: String,
    /// The other endpoints: first those that could be asked next, in that order, then those that
    /// are never asked.
    pub others: Vec<Candidate>,
}

/// An endpoint that was not chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// As configured.
    pub endpoint: String,
    /// Whether it could be asked instead.
    pub usable: bool,
    /// Why it was not chosen.
    pub reason: String,
}

/// Why no member can be asked.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoMember {
    /// The endpoints belong to different clusters.
    #[error(
        "the endpoints belong to different clusters: {}; correct etcd.endpoints",
        list_clusters(.0)
    )]
    TwoClusters(Vec<(String, u64)>),
    /// Two clusters have the same id, as when old members run again after `--force-new-cluster`.
    #[error("the endpoints belong to different clusters with the same id: {} and {} have other \
         leaders and other members; stop the old members, or correct etcd.endpoints", .0[0], .0[1])]
    Split([String; 2]),
    /// All members are down, learners, corrupt or lagging.
    #[error("no member can give a snapshot: {}", reasons(.0))]
    NoneUsable(Vec<Candidate>),
}

/// The preference for a member; the first one is the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Follower,
    Leader,
    /// Its last stream failed.
    FailedBefore,
    /// Used only if there is no quorum.
    NoQuorum,
    Excluded,
}

/// Chooses a member.
///
/// # Errors
/// [`NoMember`].
pub fn choose(survey: &Survey) -> Result<Choice, NoMember> {
    one_cluster(survey)?;
    if let Some(split) = &survey.split {
        return Err(NoMember::Split(split.clone()));
    }
    let newest = survey.statuses().map(|answer| answer.raft_index).max().unwrap_or(0);
    let mut ranked: Vec<(Rank, &Probe, String)> = survey
        .probes
        .iter()
        .map(|probe| {
            let (rank, reason) = survey.rank(probe, newest);
            (rank, probe, reason)
        })
        .collect();
    // Without a quorum, the member that has applied the most entries is the best one. Otherwise the
    // configured order stays.
    ranked.sort_by_key(|(rank, probe, _)| {
        let answer = probe.status.as_ref().ok().filter(|_| *rank == Rank::NoQuorum);
        let applied = answer.map_or(0, |answer| answer.applied_index);
        let has_failed = answer.is_some_and(|answer| survey.previous_failure(answer).is_some());
        (*rank, has_failed, u64::MAX - applied)
    });
    let others = |ranked: &[(Rank, &Probe, String)]| {
        let candidates = ranked.iter().map(|(rank, probe, reason)| Candidate {
            endpoint: probe.endpoint.clone(),
            usable: *rank < Rank::Excluded,
            reason: reason.clone(),
        });
        candidates.collect::<Vec<_>>()
    };
    match ranked.split_first() {
        Some(((rank, Probe { endpoint, status: Ok(answer) }, reason), rest))
            if *rank < Rank::Excluded =>
        {
            let (endpoint, status) = (endpoint.clone(), answer.clone());
            Ok(Choice { endpoint, status, reason: reason.clone(), others: others(rest) })
        }
        _ => Err(NoMember::NoneUsable(others(&ranked))),
    }
}

impl Survey {
    fn statuses(&self) -> impl Iterator<Item = &MemberStatus> {
        self.probes.iter().filter_map(|probe| probe.status.as_ref().ok())
    }

    /// Whether a stream that ended at `revision` and `raft_index` contains everything that was
    /// committed before the members were asked.
    pub fn is_reached(&self, choice: &Choice, revision: i64, raft_index: u64) -> bool {
        let newest = self.statuses().map(|answer| answer.raft_index).max().unwrap_or(u64::MAX);
        let has_all = raft_index >= newest || choice.status.applied_index >= newest;
        has_all && self.quorum_revision.is_some_and(|quorum| revision >= quorum)
    }

    /// An alarm that concerns the whole cluster.
    pub fn alarm(&self) -> Option<&'static str> {
        self.corrupt.contains(&0).then_some(
            "the cluster has a CORRUPT alarm that names no member: any member may be \
                damaged, and so may this snapshot; compare them with `etcdctl endpoint hashkv \
                --cluster`",
        )
    }

    /// The alarms for all of etcd's CORRUPT alarms.
    pub(crate) fn alarms(&self) -> Vec<String> {
        let named = self.corrupt.iter().filter(|id| **id != 0).map(|id| {
            format!(
                "etcd has marked member {id:x} CORRUPT, and refuses all writes; follow {RUNBOOK}"
            )
        });
        self.alarm().map(str::to_owned).into_iter().chain(named).collect()
    }

    fn previous_failure(&self, answer: &MemberStatus) -> Option<&FailedMember> {
        self.failed.iter().find(|failed| failed.is(answer.member_id))
    }

    fn rank(&self, probe: &Probe, newest: u64) -> (Rank, String) {
        let answer = match &probe.status {
            Ok(answer) => answer,
            Err(reason) => return (Rank::Excluded, reason.clone()),
        };
        if answer.learner {
            return (Rank::Excluded, "it is a learner, which may be far behind".to_owned());
        }
        if self.corrupt.contains(&answer.member_id) {
            return (Rank::Excluded, "it has a CORRUPT alarm".to_owned());
        }
        if let Some(failure) = self.previous_failure(answer).filter(|one| one.is_outvoted()) {
            return (Rank::Excluded, failure.reason.clone());
        }
        if let Some(reason) = self.tried.get(&answer.member_id) {
            return (Rank::Excluded, reason.clone());
        }
        let behind = newest.saturating_sub(answer.applied_index);
        let Some(quorum) = self.quorum_revision else {
            let reason =
                format!("there is no quorum; it has applied index {}", answer.applied_index);
            return (Rank::NoQuorum, reason);
        };
        let missing = quorum.saturating_sub(answer.revision);
        if behind > LAG_LIMIT_ENTRIES || missing > LAG_LIMIT_ENTRIES.cast_signed() {
            let reason = format!("it is {behind} log entries and {missing} revisions behind");
            return (Rank::Excluded, reason);
        }
        if answer.leader_id == 0 {
            return (Rank::Excluded, "it has no leader".to_owned());
        }
        if let Some(failure) = self.previous_failure(answer) {
            return (Rank::FailedBefore, format!("its last stream failed: {}", failure.reason));
        }
        if answer.leader_id == answer.member_id {
            return (Rank::Leader, "it is the leader, which is asked last".to_owned());
        }
        (Rank::Follower, "it is a voting follower that has caught up".to_owned())
    }
}

/// Finds members with a CORRUPT alarm in the errors of a Status; 0 means that the alarm names none.
/// Unlike the call `Alarm`, this needs no quorum.
pub fn corrupt_members(errors: &[String]) -> impl Iterator<Item = u64> {
    alarmed_members(errors, "CORRUPT")
}

/// Finds the members with this alarm in the errors of a Status; 0 if the alarm names none.
pub(crate) fn alarmed_members(errors: &[String], alarm: &'static str) -> impl Iterator<Item = u64> {
    // Go prints the message with one space or two.
    let raised = errors.iter().filter(move |error| {
        let kind = error.split_once("alarm:").map(|(_, kind)| kind.trim_start());
        kind.is_some_and(|kind| kind.starts_with(alarm))
    });
    raised.map(|error| {
        let id = error.split_once("memberID:").map_or("", |(_, id)| id.trim_start());
        let digits = id.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(id.len());
        id[..digits].parse().unwrap_or(0)
    })
}

fn one_cluster(survey: &Survey) -> Result<(), NoMember> {
    let mut seen = BTreeMap::new();
    for probe in &survey.probes {
        if let Ok(answer) = &probe.status {
            seen.entry(answer.cluster_id).or_insert_with(|| probe.endpoint.clone());
        }
    }
    if seen.len() < 2 {
        return Ok(());
    }
    Err(NoMember::TwoClusters(seen.into_iter().map(|(id, endpoint)| (endpoint, id)).collect()))
}

fn list_clusters(clusters: &[(String, u64)]) -> String {
    let listed = clusters.iter().map(|(endpoint, id)| format!("{endpoint} to {id:x}"));
    listed.collect::<Vec<_>>().join(", ")
}

fn reasons(ranked: &[Candidate]) -> String {
    ranked.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.endpoint, self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn member(id: u64, change: impl FnOnce(&mut MemberStatus)) -> Probe {
        let mut answer = MemberStatus {
            cluster_id: 7,
            member_id: id,
            leader_id: 1,
            revision: 5_000,
            raft_index: 9_000,
            applied_index: 9_000,
            ..MemberStatus::default()
        };
        change(&mut answer);
        Probe { endpoint: format!("m{id}"), status: Ok(answer) }
    }

    fn survey(probes: Vec<Probe>) -> Survey {
        Survey { probes, quorum_revision: Some(5_000), ..Survey::default() }
    }

    #[test]
    fn followers_come_before_the_leader_in_the_configured_order() {
        let all = vec![member(1, |_| ()), member(2, |_| ()), member(3, |_| ())];
        let choice = choose(&survey(all)).unwrap();
        assert_eq!(choice.endpoint, "m2");
        let others: Vec<_> = choice.others.iter().map(|one| one.endpoint.as_str()).collect();
        assert_eq!(others, ["m3", "m1"]);
        let alone = choose(&survey(vec![member(1, |_| ())])).unwrap();
        assert!(alone.reason.contains("leader"));
    }

    #[test]
    fn unfit_members_are_refused_with_a_reason() {
        let late = member(2, |answer| answer.applied_index = 7_000);
        let stale = member(3, |answer| answer.revision = 3_000);
        let learner = member(4, |answer| answer.learner = true);
        let lost = member(5, |answer| answer.leader_id = 0);
        let down = Probe { endpoint: "m6".into(), status: Err("connection refused".into()) };
        let bad = member(7, |_| ());
        let mut survey = survey(vec![late, stale, learner, lost, down, bad]);
        survey.corrupt.insert(7);
        let NoMember::NoneUsable(ranked) = choose(&survey).unwrap_err() else { panic!() };
        let message = reasons(&ranked);
        for reason in
            ["2000 log entries", "2000 revisions", "learner", "no leader", "refused", "CORRUPT"]
        {
            assert!(message.contains(reason), "{reason} in {message}");
        }
        survey.probes.push(member(1, |_| ()));
        assert_eq!(
            choose(&survey).unwrap().endpoint,
            "m1",
            "the leader, rather than a bad follower"
        );
    }

    #[test]
    fn a_member_that_failed_is_asked_last_and_once_in_a_backup() {
        let all = vec![member(1, |_| ()), member(2, |_| ()), member(3, |_| ())];
        let mut survey = survey(all);
        let reason = "page 7 is damaged".to_owned();
        survey.failed =
            vec![FailedMember { member_id: "2".into(), reason, ..FailedMember::default() }];
        for (expected, why) in [("m3", "follower"), ("m1", "leader"), ("m2", "page 7")] {
            let choice = choose(&survey).unwrap();
            assert_eq!(choice.endpoint, expected);
            assert!(choice.reason.contains(why), "{}", choice.reason);
            survey.tried.insert(choice.status.member_id, format!("{expected} is silent"));
        }
        let message = choose(&survey).unwrap_err().to_string();
        assert!(["m1", "m2", "m3"].iter().all(|m| message.contains(&format!("{m} is silent"))));
        // The member that failed is asked last without a quorum too.
        survey.tried.clear();
        survey.quorum_revision = None;
        assert_eq!(choose(&survey).unwrap().others.last().unwrap().endpoint, "m2");
    }

    #[test]
    fn corrupt_members_are_found_in_the_errors_of_a_status() {
        let errors = [
            "etcdserver: no leader",
            "memberID:18446744073709551615 alarm:CORRUPT ",
            "memberID:12  alarm:  CORRUPT",
            "memberID:13 alarm:NOSPACE ",
            "alarm:CORRUPT ",
        ];
        let errors = errors.map(str::to_owned);
        assert_eq!(corrupt_members(&errors).collect::<Vec<_>>(), [u64::MAX, 12, 0]);
        // An alarm that names no member excludes none, because this snapshot may be the last one.
        let mut survey = survey(vec![member(1, |_| ())]);
        assert_eq!(survey.alarm(), None);
        survey.corrupt.insert(0);
        assert_eq!(choose(&survey).unwrap().endpoint, "m1");
        assert!(survey.alarm().unwrap().contains("names no member"));
    }

    #[test]
    fn without_a_quorum_the_most_advanced_member_is_chosen() {
        let old = member(2, |answer| (answer.applied_index, answer.leader_id) = (8_000, 0));
        let new = member(3, |answer| (answer.applied_index, answer.leader_id) = (8_900, 0));
        let survey = Survey { quorum_revision: None, ..survey(vec![old, new]) };
        let choice = choose(&survey).unwrap();
        assert_eq!(choice.endpoint, "m3");
        assert!(choice.reason.contains("quorum"));
    }

    #[test]
    fn a_stream_of_a_lagging_member_may_lack_committed_entries() {
        let lags = member(2, |answer| answer.applied_index = 8_990);
        let survey = survey(vec![member(1, |_| ()), lags]);
        let choice = choose(&survey).unwrap();
        assert_eq!(choice.endpoint, "m2");
        assert!(!survey.is_reached(&choice, 5_000, 8_999));
        assert!(!survey.is_reached(&choice, 4_999, 9_000));
        assert!(survey.is_reached(&choice, 5_000, 9_000));
        // Entries that change nothing do not raise the index in its file.
        let applied = self::survey(vec![member(2, |_| ())]);
        let choice = choose(&applied).unwrap();
        assert!(applied.is_reached(&choice, 5_000, 8_998));
        let alone = Survey { quorum_revision: None, ..applied };
        assert!(!alone.is_reached(&choice, 5_000, 9_000));
    }

    #[test]
    fn endpoints_of_two_clusters_are_refused() {
        let other = member(2, |answer| answer.cluster_id = 0xbeef);
        let error = choose(&survey(vec![member(1, |_| ()), other])).unwrap_err().to_string();
        assert!(error.contains("m1 to 7") && error.contains("m2 to beef"), "{error}");
    }

    proptest! {
        #[test]
        fn the_chosen_member_is_never_unfit(
            shapes in proptest::collection::vec(
                (any::<bool>(), 0u64..3, 0i64..3, 0u64..4, any::<bool>()), 0..6),
            quorum in any::<bool>(),
            corrupt in proptest::collection::btree_set(0u64..6, 0..3),
        ) {
            let probes: Vec<Probe> = shapes
                .iter()
                .zip(0u64..)
                .map(|((learner, lag, missing, leader, down), id)| {
                    let mut probe = member(id, |answer| {
                        answer.learner = *learner;
                        answer.applied_index -= lag * 900;
                        answer.revision -= missing * 900;
                        answer.leader_id = *leader;
                    });
                    if *down {
                        probe.status = Err("down".into());
                    }
                    probe
                })
                .collect();
            let quorum_revision = quorum.then_some(5_000);
            let survey = Survey { probes, corrupt, quorum_revision, ..Survey::default() };
            match choose(&survey) {
                Ok(choice) => {
                    prop_assert!(!choice.status.learner);
                    prop_assert!(!survey.corrupt.contains(&choice.status.member_id));
                    prop_assert_eq!(choice.others.len() + 1, survey.probes.len());
                    let is_leader = choice.status.leader_id == choice.status.member_id;
                    if quorum && is_leader {
                        let mut others = choice.others.iter();
                        let follower = others.any(|one| one.reason.contains("follower"));
                        prop_assert!(!follower);
                    }
                    if quorum {
                        prop_assert!(choice.status.revision > 3_000);
                    }
                }
                Err(NoMember::NoneUsable(ranked)) => {
                    prop_assert!(ranked.iter().all(|one| !one.usable));
                    prop_assert_eq!(ranked.len(), survey.probes.len());
                }
                Err(other) => prop_assert!(false, "{}", other),
            }
        }
    }
}
