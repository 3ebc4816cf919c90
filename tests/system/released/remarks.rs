//! A golden vault of release d02cac12, with all that it stores in texts and observations.
//!
//! `tests/data/released/record-log.sh` made it, with a clock that was 1,000 days behind the
//! store's. After snapshot 3, etcd lost revisions 5 and 6. The commands may object to both, so
//! these tests judge only their data.

use super::logs::{states, unpack};
use super::{assert_contains, read_json};
use crate::daemon::logged::printed;
use crate::daemon::quota::with_quota;
use crate::daemon::recorded::{configured, json};
use holdfast_agent::report::state::AgentState;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::{Login, Site};
use holdfast_vault::care::{Report, Room};
use holdfast_vault::{Vault, agents};

const NAME: &str = "d02cac12-remarks";

async fn open(site: &Site) -> Vault {
    holdfast_tests::recorder::open(&site.path("vault"), &site.keys()).await
}

/// The first missing revision of a snapshot, and the last snapshot from before the loss.
async fn loss(vault: &mut Vault, number: u64) -> (Option<i64>, u64) {
    let facts = vault.reader(number).await.unwrap().facts();
    (facts.first_missing_revision(), facts.whole_snapshot())
}

#[tokio::test]
async fn snapshots_and_the_log_keep_the_skew_of_their_clock() {
    let site = unpack(NAME);
    let vault = open(&site).await;
    let (snapshots, epochs) = (vault.snapshots(), vault.head().log_epochs());
    assert_eq!((snapshots.len(), epochs.len()), (3, 1));
    assert!(snapshots.iter().all(|entry| entry.etcd_version() == "3.6.16"));
    assert_eq!(epochs[0].host_name(), "cp1");
    for skew in snapshots.iter().map(|entry| entry.clock_skew()).chain([epochs[0].clock_skew()]) {
        assert!(skew.unwrap().ahead_ms.abs_diff(-1000 * 86_400_000) < 60_000, "{skew:?}");
    }
}

#[tokio::test]
async fn missing_revisions_stay_marked_and_all_other_records_are_read() {
    let site = unpack(NAME);
    let mut vault = open(&site).await;
    assert_eq!(loss(&mut vault, 3).await, (None, 0));
    assert_eq!(loss(&mut vault, 6).await, (Some(5), 3));
    let states = states(&site, "stored");
    let newest = format!("--revision {}", states[1].contents.revision);
    assert_eq!(states[0].contents.records.len(), 8);
    for (state, choice) in states.iter().zip(["--snapshot 3", &newest]) {
        for (key, record) in &state.contents.records {
            let line = format!("get {} {choice}", key.escape_ascii());
            assert!(printed(&site, &line).await.as_bytes() == record.value, "{line}");
        }
    }
}

#[tokio::test]
async fn care_records_are_read() {
    let site = unpack(NAME);
    let then = &read_json(&site.path("status.json"))["care"];
    assert_eq!(then["findings"][0]["kind"], "space");
    // `status` no longer shows findings of this age.
    let vault = open(&site).await;
    let report = Report::of(vault.read_status().await.known().unwrap()).unwrap();
    let findings = serde_json::to_value(Vec::from_iter(report.needs())).unwrap();
    assert_contains(&findings, &then["findings"], "findings");
    assert_eq!(then["checked_ms"], report.time_ms);
    let sample = report.samples.last().unwrap();
    assert!(sample.quota_bytes == 4 << 20 && sample.file_bytes > 3_200_000, "{sample:?}");
    let records = agents::read(vault.access()).await.unwrap();
    let room = records.iter().find_map(|record| Room::of(record.content.as_ref().unwrap()));
    assert_eq!(room.map(|room| room.member), Some(0x77d3_0ea1_5428_0a1c));
}

#[tokio::test]
async fn drills_keep_the_age_of_their_data() {
    let site = unpack(NAME);
    let then = &read_json(&site.path("drills.json"))["drills"];
    assert!(then[0]["is_data_overdue"] == false && then[1]["is_data_overdue"] == true);
    let now = json(&site, "drills --since 2024-04-09 --until 2024-04-14").await;
    assert_contains(&now["drills"], then, "drills");
}

#[tokio::test]
async fn the_policies_of_two_nodes_add_up() {
    let site = unpack(NAME);
    let (then, now) = (read_json(&site.path("status.json")), json(&site, "status").await);
    let (then, now) = (&then["policy"], &now["policy"]);
    assert_eq!(then["nodes"].as_array().unwrap().len(), 2);
    for field in ["grace_ms", "window_ms"] {
        assert_eq!(now[field], then[field], "{field}");
    }
    // A node's last contact, and so the order, comes from the time of its copied file.
    for (list, name) in [("nodes", "id"), ("retention", "time_zone")] {
        for mut then in then[list].as_array().unwrap().clone() {
            then.as_object_mut().unwrap().remove("last_contact_ms");
            let now = now[list].as_array().unwrap().iter().find(|now| now[name] == then[name]);
            assert_contains(now.unwrap_or_else(|| panic!("{then} is gone")), &then, list);
        }
    }
}

#[tokio::test]
async fn the_state_of_the_agents_is_read_whole_and_continued() {
    let site = unpack(NAME);
    let load = |folder| AgentState::load(&site.path(folder)).unwrap();
    for folder in ["state", "other"] {
        let mut then = read_json(&site.path(folder).join("agent.json"));
        // Each backup asks the members for its own verdicts on contested records.
        assert!(then.as_object_mut().unwrap().remove("verdicts").is_some());
        assert_contains(&serde_json::to_value(load(folder)).unwrap(), &then, folder);
    }
    let before = load("state");

    // After this compaction, only the vault knows of the loss.
    let etcd = Etcd::start_with(with_quota().with_data_dir(&site.path("data"))).await;
    etcd.ctl(&["compact", "--physical", "9"]);
    site.configure_agent(&etcd, Login::default());
    let said = configured(&site, "agent --once").await.err;
    let after = load("state");
    let number = after.snapshot.unwrap().number;
    assert!(number > 6 && after.agent_id == before.agent_id, "{said}");
    assert_eq!(loss(&mut open(&site).await, number).await, (None, 3));
}
