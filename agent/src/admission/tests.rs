//! Random facts, and what must hold for each of them.

use super::facts::Answers;
use super::*;
use crate::report::state::{AgentState, ClusterMark};
use holdfast_policies::history::Evidence;
use holdfast_restore::recover::leader::{Occupant, Occupied};
use holdfast_vault::format::{Entropy, SeededEntropy};
use holdfast_vault::proto::{self, CatalogueEntry, Claim, Commit, LogEpoch, RevisionLog, Timeline};

const OWN: u64 = 0xa;
const OTHER: u64 = 0xb;
const TAKEN_MS: i64 = 1000;
const EPOCH: u64 = 5;

/// Each answer is drawn from the same few values that the rules compare.
struct Dice(SeededEntropy);

impl Dice {
    fn pick<T, const N: usize>(&mut self, choices: [T; N]) -> T {
        let mut byte = [0];
        self.0.fill(&mut byte);
        choices.into_iter().nth(usize::from(byte[0]) % N).unwrap()
    }

    fn coin(&mut self) -> bool {
        self.pick([false, true])
    }

    fn rarely(&mut self) -> bool {
        self.pick([false, false, false, false, true])
    }

    fn text(&mut self) -> Option<String> {
        self.rarely().then(|| "a sign".to_owned())
    }

    fn mark(&mut self) -> ClusterMark {
        let mark =
            ClusterMark::new(&[self.pick([1, 2])], self.pick([OWN, OTHER]), self.pick([0, 7]));
        ClusterMark { epoch: self.pick([0, EPOCH]), is_twin: self.coin(), ..mark }
    }

    fn state(&mut self) -> AgentState {
        AgentState {
            followed: self.coin().then(|| self.mark()),
            refused: self.rarely().then(|| self.mark()),
            unrelated: self.rarely().then(|| self.mark()),
            ..AgentState::default()
        }
    }

    fn source(&mut self) -> Source {
        Source {
            is_whole: !self.rarely(),
            is_linearizable: !self.rarely(),
            has_waited: self.rarely(),
            key_count: self.pick([0, 100]),
            compact_revision: self.pick([0, 90]),
            has_given_data: self.coin(),
            is_restored: self.coin(),
            moment: self.pick([None, Some((2, 0)), Some((9, TAKEN_MS))]),
            is_of_vault: self.coin(),
            lost_after_ms: self.pick([None, None, Some(TAKEN_MS - 1), Some(TAKEN_MS)]),
        }
    }

    fn members(&mut self) -> Members {
        let has_outvoted = self.rarely();
        Members {
            has_outvoted,
            may_be_ahead: has_outvoted && self.coin(),
            is_undecided: self.rarely(),
            has_source_in_majority: !self.rarely(),
            silent: self.text().map_or_else(|| Ok(Vec::from_iter(self.rarely().then_some(3))), Err),
        }
    }

    fn answers(&mut self, head: &Commit) -> Answers {
        let (etcd_cluster_id, key_count) =
            (self.pick([OWN, OTHER, OTHER]), self.pick([0, 100, 100]));
        let stored =
            proto::Facts { etcd_cluster_id, key_count, revision: 50, ..proto::Facts::default() };
        let occupant = self.pick([None, Some(OWN), Some(OTHER)]);
        let occupant = self.pick([Occupant::Closed, Occupant::Cluster(occupant)]);
        let old = Occupied { name: "old".to_owned(), url: "http://old".to_owned(), occupant };
        let (twin, keys) = (
            self.pick([Twin::Certain, Twin::Possible]),
            self.pick([OldKeys::Differs, OldKeys::Lacks, OldKeys::Unreadable]),
        );
        let relation =
            self.pick([Relation::Forked, Relation::Forked, Relation::Empty, Relation::Foreign]);
        Answers {
            stored: Some(if self.rarely() { proto::Facts::default() } else { stored }),
            lease: Some(self.text().map_or_else(|| Ok(self.coin()), Err)),
            twin_sign: Some(self.text().map(twin)),
            writer_sign: Some(self.text()),
            is_full: Some(self.pick([None, Some(true), Some(false), Some(false)])),
            has_unknown_processes: Some(self.coin()),
            is_refused_by_any: Some(self.rarely()),
            cluster: Some(Cluster::new(head, OWN, 7)),
            is_start_unchecked: Some(self.rarely()),
            loss_of_log: Some(self.text()),
            compacted_end: Some(self.pick([None, Some(50), Some(80)])),
            members: Some(self.members()),
            vote: Some(self.members()),
            is_behind: Some(self.coin()),
            restart: Some(self.pick([Restart::Excluded, Restart::Unknown, Restart::OnOldDisks])),
            old_keys: Some(self.text().map_or(OldKeys::Continues, keys)),
            sample: Some((Evidence::default(), self.coin())),
            relation: Some((relation, "it differs".to_owned())),
            old_members: Some(Vec::from_iter(self.coin().then_some(old))),
        }
    }

    fn facts<'a>(&mut self, state: &'a AgentState) -> Facts<'a> {
        let (timeline_id, parent_id) = (vec![2].into(), vec![1].into());
        let timeline = Timeline {
            timeline_id,
            parent_id,
            is_confirmed: self.rarely(),
            since_number: 3,
            ..Timeline::default()
        };
        let epoch = LogEpoch { epoch: EPOCH, timeline_id: vec![2].into(), ..LogEpoch::default() };
        let claim = Claim { etcd_cluster_id: self.pick([OWN, OTHER]), ..Claim::default() };
        let head = Commit {
            timeline: Some(timeline),
            epoch: EPOCH,
            revision_log: self
                .coin()
                .then(|| RevisionLog { epochs: vec![epoch], ..RevisionLog::default() }),
            source: self
                .coin()
                .then(|| proto::Facts { etcd_cluster_id: OWN, ..proto::Facts::default() }),
            claim: self.rarely().then_some(claim),
            ..Commit::default()
        };
        let newest = CatalogueEntry {
            number: 7,
            revision: 50,
            taken_ms: TAKEN_MS,
            record_count: 100,
            ..CatalogueEntry::default()
        };
        let agent = Agent {
            takes_over: self.rarely(),
            is_for_reclaim: self.rarely(),
            is_in_appliance: self.coin(),
            has_log: self.coin(),
            is_undecided: self.coin(),
            has_rival: self.rarely(),
            has_left_timeline: self.rarely(),
            is_on_schedule: self.coin(),
        };
        let answers = self.answers(&head);
        Facts { state, head, newest: Some(newest), is_fallback: false, agent, answers }
    }
}

/// `check` gives whether a case has met its condition, which some must.
fn for_all(check: impl Fn(&Facts<'_>, &Source) -> bool) {
    let mut dice = Dice(SeededEntropy::new(1));
    let met = (0..10_000).filter(|_| {
        let (state, source) = (dice.state(), dice.source());
        check(&dice.facts(&state), &source)
    });
    assert!(met.count() >= 5);
}

fn begins_timeline(facts: &Facts<'_>, source: &Source) -> Option<bool> {
    match admit(facts, Request::Fork(source, "it differs")) {
        Admission::NewTimeline { is_confirmed, .. } => Some(is_confirmed),
        _ => None,
    }
}

#[test]
fn a_take_over_is_never_refused_and_needs_only_a_quorum() {
    for_all(|facts, source| {
        if !facts.agent.takes_over {
            return false;
        }
        let goes_on = |request| matches!(admit(facts, request), Admission::Continue { .. });
        assert!(goes_on(Request::Read(None)) || facts.is_full().unwrap().is_none());
        assert!(goes_on(Request::StoreShrunk(7, 50)));
        let says_nothing_of_start = source.has_waited && *facts.is_start_unchecked().unwrap();
        assert_eq!(goes_on(Request::Store(source, None)), !says_nothing_of_start);
        assert_eq!(begins_timeline(facts, source), source.is_linearizable.then_some(true));
        true
    });
}

#[test]
fn a_log_that_may_follow_an_outvoted_member_is_no_sign_of_another_cluster() {
    for_all(|facts, source| {
        let Agent { has_rival, has_left_timeline, .. } = facts.agent;
        let is_here = facts.vote().unwrap().has_outvoted
            && facts.has_stored_id().unwrap()
            && facts.lease().unwrap() == &Ok(true)
            && !(has_rival || has_left_timeline)
            && facts.state.followed.is_none()
            && facts.state.refused.is_none();
        let answer = admit(facts, Request::Fork(source, "it differs"));
        assert!(!is_here || !matches!(answer, Admission::Refuse(Refusal::StillWritten { .. })));
        is_here && facts.writer_sign().unwrap().is_some()
    });
}

#[test]
fn a_cluster_with_the_stored_id_does_not_get_in_by_failing_to_answer() {
    for_all(|facts, source| {
        let is_mute = facts.is_full().unwrap().is_none()
            && facts.has_stored_id().unwrap()
            && facts.state.followed.is_none()
            && !(facts.agent.takes_over || facts.agent.is_for_reclaim)
            && !facts.vote().unwrap().has_outvoted;
        assert!(!is_mute || begins_timeline(facts, source).is_none());
        is_mute
    });
}

#[test]
fn a_timeline_begins_by_itself_only_for_a_fork_that_a_majority_confirms() {
    for_all(|facts, source| {
        let begins = !facts.agent.takes_over && begins_timeline(facts, source).is_some();
        if begins {
            let (own, vote) = (&facts.cluster().unwrap().mark, facts.vote().unwrap());
            assert!(source.is_linearizable && facts.relation().unwrap().0 == Relation::Forked);
            assert!(facts.head.claim.is_none() && !own.is_cluster_of(facts.state.refused.as_ref()));
            assert!(!vote.may_be_ahead && (vote.has_source_in_majority || !vote.is_undecided));
            assert!(
                vote.silent == Ok(Vec::new()) || facts.stored().unwrap().etcd_cluster_id != OWN
            );
        }
        begins
    });
}

#[test]
fn only_a_cluster_that_was_never_lost_wins_the_vault_back() {
    for_all(|facts, source| {
        let wins = !facts.agent.takes_over && begins_timeline(facts, source) == Some(true);
        if wins {
            let followed = facts.state.followed.clone().unwrap();
            let seen = ClusterMark { epoch: 0, is_twin: false, ..followed };
            assert_eq!(seen, ClusterMark::new(&[1], OWN, 7));
            assert!(!facts.head.timeline.as_ref().unwrap().is_confirmed);
        }
        wins
    });
}

#[test]
fn a_copy_gets_past_a_server_that_refuses_it_only_after_a_recovery_of_the_newest_state() {
    for_all(|facts, source| {
        let stored = facts.stored().unwrap();
        let is_copy =
            source.is_restored && facts.state.followed.is_none() && !facts.agent.takes_over;
        let old = facts.old_members().unwrap().first().map(|old| &old.occupant);
        if !is_copy || stored.etcd_cluster_id == OWN || begins_timeline(facts, source).is_none() {
            return false;
        }
        let is_recovered = source.lost_after_ms == Some(TAKEN_MS);
        if stored.etcd_cluster_id == OTHER {
            assert!(!matches!(old, Some(Occupant::Cluster(None | Some(OTHER)))), "it answers");
            assert_ne!(source.moment, Some((2, 0)), "it has stored something since the restore");
        }
        let is_unknown = old == Some(&Occupant::Closed) || stored.etcd_cluster_id == 0;
        assert!(is_recovered || !is_unknown);
        is_unknown
    });
}

#[test]
fn a_refused_cluster_writes_no_log() {
    for_all(|facts, _| {
        let was_refused = facts.state.was_refused(&facts.cluster().unwrap().mark);
        let request = Request::Log { is_doubted: false, is_compacted: false, has_log: true };
        assert_eq!(admit(facts, request) != CONTINUE, was_refused);
        was_refused
    });
}

#[test]
fn the_log_and_reclaim_need_nothing_that_only_a_backup_knows() {
    for_all(|facts, _| {
        let Answers {
            stored, twin_sign, is_refused_by_any, has_unknown_processes, cluster, ..
        } = facts.answers.clone();
        let answers = Answers {
            stored,
            twin_sign,
            is_refused_by_any,
            has_unknown_processes,
            cluster,
            ..Answers::default()
        };
        let facts = Facts { answers, head: facts.head.clone(), newest: None, ..*facts };
        let log = Request::Log { is_doubted: true, is_compacted: true, has_log: false };
        for answer in [admit(&facts, log), admit(&facts, Request::Reclaim)] {
            assert!(!matches!(answer, Admission::Ask(_) | Admission::Examine(_)), "{answer:?}");
        }
        true
    });
}
