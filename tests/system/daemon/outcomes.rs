//! Exit code 0 means that a command has given the state that was asked for.

use super::logged::*;
use super::recorded::{configured, files, messages};
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, Options, run};
use holdfast_tests::site::Site;
use holdfast_tests::workload::eventually;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The exit code of a command on the vault, and the kinds of its caveats that are no notes.
async fn ended(site: &Site, line: &str) -> (i32, Vec<String>) {
    let config = site.path("agent.yaml").display().to_string();
    let target = site.path("result").display().to_string();
    let line = format!("{line} --config {config} -o json").replace("RESULT", &target);
    let output = site.run(&Vec::from_iter(line.split(' '))).await;
    let document: Value = serde_json::from_str(&output.out).expect(&output.err);
    assert_eq!(document["ok"], output.code == 0, "{document}");
    let is_written = output.code != 1 && !line.contains("--dry-run");
    assert_eq!(Path::new(&target).exists(), is_written, "{line}: {document}");
    assert_eq!(document["kind"] == "refused", output.code == 1, "{document}");
    assert_eq!(output.err.contains(" --accept-partial\n"), output.code == 1, "{}", output.err);
    drop((std::fs::remove_file(&target), std::fs::remove_dir_all(&target)));
    let caveats =
        document["caveats"].as_array().unwrap().iter().filter(|it| it["weight"] != "note");
    (output.code, caveats.map(|it| it["kind"].as_str().unwrap().to_owned()).collect())
}

/// Both commands that write a state out must end like this with these options.
async fn assert_ends(site: &Site, options: &str, code: i32, kinds: &[&str]) {
    for command in ["restore --data-dir RESULT", "vault export --to RESULT"] {
        let line = format!("{command} {options}");
        assert_eq!(
            ended(site, line.trim()).await,
            (code, Vec::from_iter(kinds.iter().map(|it| it.to_string()))),
            "{line}"
        );
    }
}

/// `--time` for a moment after all that has happened, and before all that follows.
async fn time_flag() -> String {
    let time = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() + 2).unwrap();
    eventually(async || (jiff::Timestamp::now() > time).then_some(()).ok_or("early".to_owned()))
        .await;
    format!("--time {time}")
}

fn stored(site: &Site) -> Vec<PathBuf> {
    files(&site.path("vault"), "").into_keys().collect()
}

#[tokio::test]
async fn a_hole_in_the_log_stops_a_restore_until_it_is_accepted_or_the_state_is_named() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (mut agent, mut listings) = (active(&site).await, Vec::new());
    for value in ["old", "lost", "new"] {
        agent.stored(write(&etcd.client(), [put("key", value, 0)]).await).await;
        listings.push(stored(&site));
    }
    let later = time_flag().await;
    drop(agent);
    assert_ends(&site, "", 0, &[]).await;
    let is_log = |path: &&PathBuf| path.components().any(|part| part.as_os_str() == "log");
    let lost = listings[1].iter().filter(is_log).filter(|path| !listings[0].contains(path));
    lost.for_each(|path| std::fs::remove_file(path).unwrap());

    assert_ends(&site, "", 1, &["log_hole"]).await;
    assert_ends(&site, &later, 1, &["log_hole"]).await;
    assert_ends(&site, "--accept-partial", 3, &["log_hole"]).await;
    assert_ends(&site, "--revision 3", 0, &[]).await;
    assert_eq!(ended(&site, "restore --data-dir RESULT --dry-run").await.0, 1);
    let read = site.run(&site.on_vault(&["get", "key"])).await;
    assert_eq!((read.code, &*read.out), (3, "old"), "{}", read.err);
    assert!(read.err.contains("`--revision 3` chooses this state"), "{}", read.err);
    assert_eq!(site.run(&site.on_vault(&["diff", "@2", "now"])).await.code, 2);
}

#[tokio::test]
async fn a_time_is_in_doubt_between_other_users_and_in_a_gap_but_not_after_the_last_revision() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (first, client) = (site.snapshots().await[0]["number"].clone(), etcd.client());
    let mut agent = active(&site).await;
    agent.stored(write(&client, [put("key", "logged", 0)]).await).await;
    let logged = time_flag().await;
    agent.stored(write(&client, [put("key", "last", 0)]).await).await;
    assert_ends(&site, &logged, 0, &[]).await;
    etcd.ctl(&["user", "add", "later", "--no-password"]);
    site.back_up().await;
    drop(agent);
    assert_ends(&site, &logged, 1, &["users_changed"]).await;
    assert_ends(&site, "--revision 3", 1, &["users_changed"]).await;
    assert_ends(&site, &format!("--revision 3 --snapshot {first}"), 0, &[]).await;
    site.succeed(&site.on_vault(&["get", "key", "--revision", "3"])).await;

    write(&client, [put("key", "unseen", 0)]).await;
    let in_gap = time_flag().await;
    assert_ends(&site, &in_gap, 0, &[]).await;
    contents::compact(&client, write(&client, [put("key", "typo", 0)]).await).await.unwrap();
    site.back_up().await;
    assert_ends(&site, &in_gap, 1, &["time_in_gap"]).await;
}

#[tokio::test]
async fn this_machine_knows_a_vault_that_was_rolled_back_and_the_sheet_of_another() {
    let (etcd, site, other) = (Etcd::start(any_etcd()).await, Site::on_disk(), Site::on_disk());
    prepare(&site, &etcd).await;
    let early = time_flag().await;
    site.back_up().await;
    let (between, before) = (time_flag().await, stored(&site));
    write(&etcd.client(), [put("key", "new", 0)]).await;
    site.back_up().await;
    let after = time_flag().await;
    assert_ends(&site, &between, 0, &[]).await;

    let created = other.init().await;
    let fingerprint = created.split("fingerprint  ").nth(1).unwrap().lines().next().unwrap();
    let keys = std::fs::read_to_string(site.keys()).unwrap();
    let sheet = format!("# Vault {}\n# Fingerprint {fingerprint}\n{keys}", other.url());
    std::fs::write(site.path("sheet.yaml"), sheet).unwrap();
    let with_sheet = format!("--keys {}", site.path("sheet.yaml").display());
    assert_ends(&site, &with_sheet, 1, &["other_fingerprint"]).await;

    let added = stored(&site).into_iter().filter(|path| !before.contains(path));
    added
        .chain(before.iter().filter(|it| it.to_string_lossy().contains("/status")).cloned())
        .for_each(|path| std::fs::remove_file(path).unwrap());
    assert_ends(&site, "", 1, &["rolled_back"]).await;
    assert_ends(&site, "--revision 2", 0, &[]).await;

    let [early, after] = [early, after].map(|flag| flag.replace("--time ", ""));
    let unchanged = stored(&site);
    for (line, code) in [
        (&*format!("diff {early} {early}"), 0),
        (&format!("diff {early} {after}"), 2),
        (&format!("diff {after} {early}"), 2),
        ("snapshots", 3),
        ("vault check", 1),
        ("vault prune --keep-last 1 --grace 0s", 1),
        ("vault pin 2 --reason later", 1),
    ] {
        let output = configured(&site, line).await;
        assert_eq!(output.code, code, "{line}: {}", messages(&output));
        assert!(output.err.contains("was rolled back"), "{line}: {}", output.err);
    }
    let commits = |all: Vec<PathBuf>| {
        all.iter().filter(|it| it.to_string_lossy().contains("/commit/")).count()
    };
    assert_eq!(commits(stored(&site)), commits(unchanged));
}

#[tokio::test]
async fn a_revision_that_two_snapshots_have_gets_the_users_of_the_named_one() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("key", "logged", 0)]).await).await;
    drop(agent);
    etcd.ctl(&["user", "add", "later", "--no-password"]);
    site.back_up().await;
    let numbers = Vec::from_iter(site.snapshots().await.iter().map(|it| it["number"].to_string()));
    for (number, users) in [(&numbers[0], ""), (numbers.last().unwrap(), "later")] {
        let options = ["--revision", "3", "--snapshot", number];
        let data_dir = site.restore(&format!("from-{number}"), "3.6", &options).await;
        let restored = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
        assert_eq!(restored.ctl(&["user", "list"]).trim(), users);
    }
}

#[tokio::test]
async fn a_check_or_a_pin_of_a_snapshot_that_is_not_there_fails() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let number = site.snapshots().await[0]["number"].clone();
    let unknown = configured(&site, "vault check --snapshot 99").await;
    assert!(unknown.code == 1 && unknown.err.contains("no snapshot 99"), "{}", unknown.err);
    let segments = stored(&site).into_iter().filter(|it| it.to_string_lossy().contains("/seg/"));
    segments.for_each(|path| std::fs::remove_file(path).unwrap());
    assert_eq!(configured(&site, &format!("vault check --snapshot {number}")).await.code, 1);
    let pin = configured(&site, &format!("vault pin {number} --reason upgrade")).await;
    assert!(pin.code == 1 && pin.err.contains("cannot be restored"), "{}", messages(&pin));
}

#[tokio::test]
async fn the_last_deletion_is_in_doubt_while_the_log_is_behind() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let (mut agent, client) = (active(&site).await, etcd.client());
    write(&client, [put("key", "old", 0)]).await;
    agent.stored(write(&client, [delete("key")]).await).await;
    drop(agent);
    write(&client, [put("key", "new", 0)]).await;
    let revision = write(&client, [delete("key")]).await;
    let revert = configured(&site, "revert key --before-delete --yes --wait 0s").await;
    assert!(revert.code == 1 && revert.err.contains("give --revision 3"), "{}", messages(&revert));
    assert_eq!(contents::revision(&client).await.unwrap(), revision);
}

#[tokio::test]
async fn a_salvage_of_an_old_disk_falls_short_if_this_machine_knows_of_later_writes() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    etcd.stop().await;
    let (old, before) = (site.path("old"), stored(&site));
    let member = etcd.database().ancestors().nth(3).unwrap().to_owned();
    run(std::process::Command::new("cp").arg("-a").args([&member, &old]));
    etcd.boot().await;
    write(&etcd.client(), [put("key", "new", 0)]).await;
    site.back_up().await;
    let added = stored(&site).into_iter().filter(|path| !before.contains(path));
    added.for_each(|path| std::fs::remove_file(path).unwrap());
    let salvage = configured(&site, &format!("salvage {}", old.display())).await;
    assert!(
        salvage.code == 3 && salvage.err.contains("reached revision 3"),
        "{}",
        messages(&salvage)
    );
}

#[tokio::test]
async fn a_database_file_is_in_doubt_if_the_wal_beside_it_goes_on() {
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    write(&etcd.client(), [put("key", "old", 0)]).await;
    etcd.stop().await;
    let database = etcd.database().display().to_string();
    let (old, get) = (std::fs::read(&database).unwrap(), ["get", "key", "--file", &database]);
    etcd.boot().await;
    write(&etcd.client(), [put("key", "new", 0)]).await;
    etcd.stop().await;
    assert_eq!(site.succeed(&get).await.out, "new");

    std::fs::write(&database, old).unwrap();
    let read = site.run(&get).await;
    assert_eq!((read.code, &*read.out), (3, "old"), "{}", read.err);
    let to = site.path("result").display().to_string();
    let refusal = site.refuse(&["vault", "export", "--file", &database, "--to", &to]).await;
    assert!(refusal.contains("holdfast salvage"), "{refusal}");
}

#[tokio::test]
async fn a_diff_is_in_doubt_if_the_log_cannot_be_listed() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    let mut agent = active(&site).await;
    agent.stored(write(&etcd.client(), [put("key", "logged", 0)]).await).await;
    drop(agent);
    let line = site.on_vault(&["diff", "latest", "latest"]);
    site.succeed(&line).await;
    let object = super::recorded::files(&site.path("vault"), "/log/").pop_first().unwrap().0;
    std::os::unix::fs::symlink(".", object.with_file_name("loop")).unwrap();
    let diff = site.run(&line).await;
    assert!(diff.code == 2 && diff.err.contains("may have later changes"), "{}", messages(&diff));
}

#[tokio::test]
async fn a_missing_path_a_malformed_pattern_and_a_key_inside_the_vault_are_refused() {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    let check = async |keys: &str, section: &str, line: &str| {
        let text = format!(
            "etcd: {{endpoints: ['{}']}}\nvault: {{url: '{}', encryptionConfig: {keys}}}\n\
             stateDirectory: state\n{section}",
            etcd.endpoint(),
            site.url()
        );
        std::fs::write(site.path("agent.yaml"), text).unwrap();
        let line = format!("{line} {}", site.path("agent.yaml").display());
        let output = site.run(&Vec::from_iter(line.split(' '))).await;
        (output.code, output.out + &output.err)
    };
    assert_eq!(check("keys.yaml", "care: {dataDir: .}", "config check").await.0, 0);
    for (section, words) in [
        ("care: {dataDir: mistyped}", "care.dataDir"),
        ("controlPlane: {root: mistyped, node: a}", "controlPlane.root"),
        ("run: {rootPasswordFile: mistyped}", "run.rootPasswordFile"),
        ("run: {serverBinary: ./mistyped}", "run.serverBinary"),
        ("controlPlane: {root: ., node: a, exclude: ['/pki/{a,b}.key']}", "no valid pattern"),
    ] {
        let (code, text) = check("keys.yaml", section, "config check").await;
        assert!(code == 1 && text.contains(words), "{section}: {text}");
    }
    std::os::unix::fs::symlink("vault", site.path("share")).unwrap();
    let (code, text) = check("share/keys.yaml", "", "backup --init --config").await;
    assert!(code == 1 && text.contains("is inside the vault"), "{text}");
    assert!(!site.path("vault/keys.yaml").exists());
}
