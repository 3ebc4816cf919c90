//! The log of one history never continues a snapshot of another, though their revisions fit.
//!
//! In each test a member goes back to a copy of its data directory and writes other things.

use super::logged::*;
use super::recorded::{configured, json, on_vault};
use super::running::Agent;
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, run};
use holdfast_tests::site::Site;
use std::process::Command;

/// The keys that the lost history writes, in revisions 3 to 7.
const LOST: [&str; 5] = ["a", "b", "c", "d", "e"];

/// A member at revision 2 again, and a vault whose log has the lost history.
async fn rolled_back() -> (Etcd, Site) {
    rolled_back_after(async |etcd, _| write_again(etcd, &["lost"; LOST.len()]).await).await
}

async fn rolled_back_after(lose: impl AsyncFnOnce(&Etcd, &Site)) -> (Etcd, Site) {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    etcd.stop().await;
    run(Command::new("cp").arg("-a").arg(etcd.data_dir()).arg(site.path("copy")));
    etcd.boot().await;
    let mut agent = active(&site).await;
    lose(&etcd, &site).await;
    agent.stored(contents::revision(&etcd.client()).await.unwrap()).await;
    drop(agent);
    etcd.kill().await;
    std::fs::remove_dir_all(etcd.data_dir()).unwrap();
    std::fs::rename(site.path("copy"), etcd.data_dir()).unwrap();
    etcd.boot().await;
    (etcd, site)
}

/// Writes the keys of the lost history again, in the same revisions, with these values.
async fn write_again(etcd: &Etcd, values: &[&str]) {
    for (key, value) in LOST.iter().cycle().zip(values) {
        write(&etcd.client(), [put(key, value, 0)]).await;
    }
}

/// Backs up. The newest state, and what `status` promises, must then be etcd's.
async fn assert_only_the_new_history(etcd: &Etcd, site: &Site) {
    site.back_up().await;
    let state = State::of(etcd).await;
    state.assert_restored(site, &[]).await;
    let status = json(site, "status").await;
    assert_eq!(status["stores"][0]["revision"], state.contents.revision, "{status:#}");
}

#[tokio::test]
async fn a_shorter_history_does_not_get_the_rest_of_the_lost_one() {
    let (etcd, site) = rolled_back().await;
    write_again(&etcd, &["new", "new"]).await;
    assert_only_the_new_history(&etcd, &site).await;
    assert_eq!(printed(&site, "get a --revision 3").await, "new");
    let lost = on_vault(&site, "get a --revision 6").await;
    assert_eq!(lost.out, "lost");
    assert!(lost.err.contains("Note: this is revision 6 of an earlier history"));
}

#[tokio::test]
async fn an_equal_last_record_proves_nothing_to_an_agent_without_its_state() {
    let (etcd, site) = rolled_back().await;
    write_again(&etcd, &["new", "lost", "lost"]).await;
    std::fs::remove_dir_all(site.path("state")).unwrap();
    std::fs::create_dir(site.path("state")).unwrap();
    assert_only_the_new_history(&etcd, &site).await;
}

#[tokio::test]
async fn a_history_of_the_same_length_has_its_own_earlier_revisions() {
    let (etcd, site) = rolled_back().await;
    write_again(&etcd, &["lost", "new", "lost", "lost", "lost"]).await;
    assert_only_the_new_history(&etcd, &site).await;
    assert_eq!(printed(&site, "get b --revision 5").await, "new");
}

#[tokio::test]
async fn a_longer_history_has_its_own_earlier_revisions() {
    let (etcd, site) = rolled_back().await;
    write_again(&etcd, &["new"; 8]).await;
    assert_only_the_new_history(&etcd, &site).await;
    assert_eq!(printed(&site, "get c --revision 6").await, "new");
}

#[tokio::test]
async fn a_compacted_history_without_the_lost_keys_is_told_apart() {
    let (etcd, site) = rolled_back().await;
    write(&etcd.client(), [put("brief", "", 0)]).await;
    let revision = write(&etcd.client(), [delete("brief")]).await;
    contents::compact(&etcd.client(), revision).await.unwrap();
    assert_only_the_new_history(&etcd, &site).await;
}

#[tokio::test]
async fn a_single_backup_of_the_same_history_is_continued() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let client = etcd.client();
    active(&site).await.stored(write(&client, [put("logged", "", 0)]).await).await;
    write(&client, [delete("logged")]).await;
    site.back_up().await;
    let revision = write(&client, [put("after the backup", "", 0)]).await;
    active(&site).await.stored(revision).await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
    let intervals = &json(&site, "status").await["stores"][0]["restorable"];
    assert_eq!(intervals.as_array().unwrap().len(), 1, "{intervals:#}");
}

async fn write_early(etcd: &Etcd, value: &str) {
    write(&etcd.client(), [put("early", value, 0)]).await;
    write_again(etcd, &["equal"; 39]).await;
}

/// A rollback after which only the key `early` differs, and the 39 writes after it do not. The new
/// history goes on to revision 44.
async fn hidden_rollback(ends_with_snapshot: bool) -> (Etcd, Site) {
    let lose = async |etcd: &Etcd, site: &Site| {
        write_early(etcd, "lost").await;
        if ends_with_snapshot {
            site.back_up().await;
        }
    };
    let (etcd, site) = rolled_back_after(lose).await;
    write_early(&etcd, "new").await;
    write_again(&etcd, &["later"; 2]).await;
    (etcd, site)
}

/// The lost value at revision 43 is a state that etcd never had. Ends after the agent's own backup.
async fn assert_agent_finds_the_rollback(mut agent: Agent<'_>, site: &Site) {
    agent.says(503, "by the revision log, but").await;
    let mixed = on_vault(site, "get early --revision 43").await;
    assert!(mixed.code == 3 || mixed.out == "new", "{}{}", mixed.out, mixed.err);
    agent.logged("Read the stored objects back").await;
}

#[tokio::test]
async fn many_equal_last_records_hide_no_rollback_from_an_agent_that_starts() {
    let (etcd, site) = hidden_rollback(false).await;
    assert_agent_finds_the_rollback(active(&site).await, &site).await;
    assert_eq!(printed(&site, "get early --revision 3").await, "new");
    assert_eq!(printed(&site, "get early --revision 43").await, "new");
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

/// An agent whose audit has no result before [`give_spool`].
async fn without_spool(site: &Site) -> Agent<'_> {
    std::fs::write(site.path("obstacle"), "").unwrap();
    let spool = format!("spool: {{directory: {}}}\nrevisionLog:", site.path("obstacle").display());
    reconfigure(site, "revisionLog:", &spool);
    let mut agent = active(site).await;
    agent.logged("The revision log gives no snapshot").await;
    agent
}

fn give_spool(site: &Site) {
    std::fs::remove_file(site.path("obstacle")).unwrap();
    std::fs::create_dir_all(site.path("obstacle")).unwrap();
}

#[tokio::test]
async fn an_audit_without_a_result_is_repeated() {
    let (etcd, site) = hidden_rollback(false).await;
    let agent = without_spool(&site).await;
    give_spool(&site);
    assert_agent_finds_the_rollback(agent, &site).await;
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn a_compaction_before_a_late_audit_hides_no_rollback() {
    let (etcd, site) = hidden_rollback(false).await;
    write(&etcd.client(), [put("early", "overwritten", 0)]).await;
    write_again(&etcd, &["last"]).await;
    let agent = without_spool(&site).await;
    contents::compact(&etcd.client(), 45).await.unwrap();
    give_spool(&site);
    assert_agent_finds_the_rollback(agent, &site).await;
}

#[tokio::test]
async fn a_gap_before_a_late_audit_hides_no_rollback() {
    let (mut etcd, site) = hidden_rollback(false).await;
    let mut agent = without_spool(&site).await;
    agent.stored(44).await;
    agent.signal("STOP");
    etcd.kill().await;
    etcd.boot().await;
    write_again(&etcd, &["missed"; 3]).await;
    contents::compact(&etcd.client(), 47).await.unwrap();
    agent.signal("CONT");
    agent.until(INCIDENTS, |count| count > 0.0).await;
    give_spool(&site);
    // The backup after the gap may begin a timeline before the audit, or after it.
    agent.logged("by the revision log, but").await;
    agent.logged("Read the stored objects back").await;
    let mixed = on_vault(&site, "get early --revision 43").await;
    assert!(mixed.code == 3 && mixed.err.contains("HashKV"), "{}{}", mixed.out, mixed.err);
}

#[tokio::test]
async fn a_backup_before_the_agent_starts_hides_no_rollback() {
    let (_etcd, site) = hidden_rollback(false).await;
    site.back_up().await;
    assert_agent_finds_the_rollback(active(&site).await, &site).await;
}

#[tokio::test]
async fn a_snapshot_at_the_end_of_the_lost_history_hides_no_rollback() {
    let (etcd, site) = hidden_rollback(true).await;
    assert_agent_finds_the_rollback(active(&site).await, &site).await;
    // With one member, a changed record may as well be corrupt, so a person decides.
    site.back_up_short("may have wrong records").await;
    let decided = configured(&site, "backup --take-over").await;
    assert!(decided.succeeded, "{}{}", decided.out, decided.err);
    State::of(&etcd).await.assert_restored(&site, &[]).await;
}

#[tokio::test]
async fn a_take_over_accepts_no_contested_record_that_nobody_has_been_told_of() {
    let (_etcd, site) = hidden_rollback(true).await;
    let first = configured(&site, "backup --take-over").await;
    assert!(first.code == 3 && first.err.contains("may have wrong records"), "{}", first.err);
}

#[tokio::test]
async fn a_disk_from_before_a_compaction_hides_no_rollback() {
    let lose = async |etcd: &Etcd, site: &Site| {
        contents::compact(&etcd.client(), 2).await.unwrap();
        write(&etcd.client(), [put("before the snapshot", "", 0)]).await;
        site.back_up().await;
        write_early(etcd, "lost").await;
    };
    let (etcd, site) = rolled_back_after(lose).await;
    write(&etcd.client(), [put("before the snapshot", "", 0)]).await;
    write_early(&etcd, "new").await;
    let mut agent = active(&site).await;
    agent.says(503, "etcd was rolled back").await;
    agent.logged("Read the stored objects back").await;
    assert_eq!(printed(&site, "get early").await, "new");
}
