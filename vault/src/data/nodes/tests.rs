//! The decisions about nodes, without a store.

use super::*;
use crate::data::agent_policy::AgentPolicy;
use crate::proto::{Commit, LogPosition, RevisionLog, Status};
use holdfast_policies::clocks::Clocks;
use holdfast_policies::health::Outcome;
use holdfast_policies::retention::{SnapshotFact, evaluate};
use proptest::prelude::*;

const DAY: Duration = Duration::from_secs(86_400);
const DAY_MS: i64 = 86_400_000;
const REPLICA: &str = "s3://copies/prod";

fn nodes(settings: impl IntoIterator<Item = Settings>) -> Nodes {
    let node = |(id, settings)| Node {
        id,
        host: format!("cp-{id}"),
        state_directory: "/state".into(),
        settings,
        ..Node::default()
    };
    Nodes { present: (1..).zip(settings).map(node).collect(), ..Nodes::default() }
}

fn daily(daily: u32) -> RetentionPolicy {
    RetentionPolicy { last: 1, hourly: 0, daily, weekly: 0, monthly: 0, ..Default::default() }
}

fn zone(name: &str) -> Zone {
    name.parse().expect("a time zone")
}

fn stating(retention: RetentionPolicy, name: &str) -> Settings {
    Settings { retention: Some(retention), zone: Some(zone(name)), ..Settings::default() }
}

fn logging(days: Option<u32>) -> Settings {
    Settings { has_log: true, window: days.map(|days| DAY * days), ..Settings::default() }
}

fn head(retention: RetentionPolicy, window_days: i64) -> Commit {
    let policy = AgentPolicy { retention, zone: zone("Asia/Tokyo"), ..AgentPolicy::default() };
    let log = RevisionLog { window_ms: window_days * DAY_MS, ..RevisionLog::default() };
    Commit { agent_policy: Some(policy.to_proto()), revision_log: Some(log), ..Commit::default() }
}

fn any_settings() -> impl Strategy<Value = Settings> {
    let zones = prop::sample::select(vec!["UTC", "Europe/Berlin", "Pacific/Auckland"]);
    (1..4u32, 0..9u32, 0..9u32, 0..4u32, 0..3u32, zones).prop_map(
        |(last, hourly, days, weekly, within, name)| {
            let within = (within > 0).then(|| DAY * within);
            stating(RetentionPolicy { last, hourly, weekly, within, ..daily(days) }, name)
        },
    )
}

proptest! {
    #[test]
    fn the_policy_keeps_exactly_what_any_node_keeps(
        all in prop::collection::vec(any_settings(), 1..4),
        hours in prop::collection::btree_set(0..600i64, 1..60),
    ) {
        let fact = |(number, hour): (u64, &i64)| SnapshotFact {
            number,
            time_ms: hour * 3_600_000,
            revision: 0,
            proven_level: None,
            timeline: Vec::new(),
            restorable: true,
            pin: None,
        };
        let facts = Vec::from_iter((1..).zip(&hours).map(fact));
        let kept = |policies: Vec<(Zone, RetentionPolicy)>| {
            let clocks = Clocks::single(600 * 3_600_000);
            let verdicts =
                policies.iter().flat_map(|(zone, rules)| evaluate(&facts, rules, clocks, zone));
            BTreeSet::from_iter(verdicts.filter(|one| one.is_kept()).map(|one| one.number))
        };
        let stated = all.iter().filter_map(|node| node.zone.clone().zip(node.retention.clone()));
        let expected = kept(stated.collect());
        prop_assert_eq!(kept(nodes(all).policy(&head(daily(99), 1)).retention), expected);
    }
}

#[test]
fn a_node_that_states_nothing_follows_the_others_or_else_the_head() {
    let head = head(daily(30), 1);
    let retention = |all: Vec<Settings>| nodes(all).policy(&head).retention;
    let in_berlin = Settings { zone: Some(zone("Europe/Berlin")), ..Settings::default() };
    assert_eq!(retention(vec![Settings::default()]), [(zone("Asia/Tokyo"), daily(30))]);
    assert_eq!(retention(vec![in_berlin.clone()]), [(zone("Europe/Berlin"), daily(30))]);
    let smaller = stating(daily(2), "UTC");
    assert_eq!(retention(vec![Settings::default(), smaller.clone()]), [(zone("UTC"), daily(2))]);
    assert_eq!(
        retention(vec![in_berlin, smaller]),
        [(zone("Europe/Berlin"), daily(2)), (zone("UTC"), daily(2))]
    );
}

#[test]
fn a_recorded_policy_that_is_unusable_keeps_no_rules() {
    let mut head = head(daily(30), 1);
    head.agent_policy.iter_mut().for_each(|policy| policy.time_zone = "Mars/Olympus".into());
    assert_eq!(nodes([Settings::default()]).policy(&head).retention, []);
    assert_eq!(nodes([stating(daily(2), "UTC")]).policy(&head).retention.len(), 1);
}

#[test]
fn the_longest_stated_window_holds_whatever_the_head_records() {
    let days = |stated: &[Option<u32>], recorded| {
        let all = nodes(stated.iter().copied().map(logging));
        all.policy(&head(daily(1), recorded)).window_ms.map(|ms| ms / DAY_MS)
    };
    assert_eq!(days(&[None, Some(30), Some(3)], 0), Some(30));
    assert_eq!(days(&[None, Some(3)], 30), Some(3));
    assert_eq!(days(&[None], 30), Some(30));
    assert_eq!(days(&[None], 0), Some(1));
    assert_eq!(days(&[Some(400)], 1), Some(35), "the vault does not pack its log");
    assert_eq!(nodes([Settings::default()]).policy(&Commit::default()).window_ms, None);
}

#[test]
fn an_unreadable_record_is_a_doubt_unless_it_is_ones_own() {
    let mut all = nodes([logging(Some(3))]);
    all.unreadable.push(UnreadableNode { id: 7, reason: "it is damaged".into() });
    assert!(all.doubt().is_some_and(|doubt| doubt.contains("it is damaged")));
    assert_eq!(all.policy(&head(daily(1), 30)).window_ms, Some(30 * DAY_MS));
    assert_eq!(all.with(Node { id: 7, ..Node::default() }).doubt(), None);
}

#[test]
fn only_stated_settings_disagree() {
    let texts = |all: Vec<Settings>| {
        Vec::from_iter(nodes(all).disagreements().iter().map(ToString::to_string))
    };
    let utc = stating(daily(7), "UTC");
    assert!(texts(vec![utc.clone(), logging(Some(3)), logging(None), utc.clone()]).is_empty());
    assert_eq!(
        texts(vec![utc, stating(daily(7), "Europe/Berlin")]),
        [
            "nodes disagree on schedule.timeZone: Europe/Berlin on cp-2 (/state); UTC on cp-1 (/state)"
        ]
    );
}

#[test]
fn a_replica_is_neglected_if_neither_the_writer_nor_a_running_daemon_names_it() {
    let naming = Settings { replicas: [REPLICA.to_owned()].into(), ..Settings::default() };
    let mut all = nodes([naming, Settings::default()]);
    all.read_ms = 1000;
    all.present[0].copied.insert(REPLICA.to_owned(), 5);
    let by = |agent| Status { agent, ..Status::default() };
    let outcome = |all: &Nodes, commit, status: &Status| {
        all.replicas_behind("/vault", commit, Some(status)).pop().map(|found| found.outcome)
    };
    assert_eq!(outcome(&all, 5, &by(2)), None, "it has the newest snapshot");
    assert_eq!(outcome(&all, 6, &by(2)), Some(Outcome::Failed));
    assert_eq!(outcome(&all, 6, &by(1)), None, "the writer has its own alarm");
    assert_eq!(outcome(&all, 6, &by(9)), Some(Outcome::Unknown), "an earlier version writes");
    let with_log = Status { log_end: Some(LogPosition::default()), ..by(2) };
    assert_eq!(outcome(&all, 5, &with_log), Some(Outcome::Failed));
    assert_eq!(all.replicas_behind(REPLICA, 6, Some(&by(2))), [], "it has been promoted");
    all.present[0].lease_ms = 1000;
    assert_eq!(outcome(&all, 6, &with_log), None);
    all.read_ms += 1;
    assert_eq!(outcome(&all, 6, &with_log), Some(Outcome::Failed));
}
