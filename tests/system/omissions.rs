//! What a backup leaves out is said: keys of the v2 API, and revisions that the database has lost.

use crate::daemon::logged::{prepare, put, reconfigure, write};
use crate::daemon::recorded::{Damage, MEMBER, files, json, messages, on_vault, warnings};
use holdfast_peers::{any_etcd, program, run};
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::pki::Pki;
use holdfast_tests::site::{Login, Site};
use std::process::Command;
use std::sync::Arc;

/// Runs a backup, and checks whether it and `status` say `words`. If so, the backup falls short
/// with the warning `short`.
async fn assert_reported(site: &Site, (words, short): (&str, &str), expected: bool) {
    let backup = if expected { site.back_up_short(short).await } else { site.back_up().await };
    let said = messages(&backup) + &backup.out;
    assert_eq!(said.contains(words), expected, "{said}");
    let status = json(site, "status").await;
    assert_eq!(status["problems"].to_string().contains(words), expected, "{status:#}");
    assert_eq!(status["ok"], !expected, "{status:#}");
}

async fn assert_v2_reported(site: &Site, expected: bool) {
    assert_reported(site, ("etcd.ignoreV2Keys", "v2 API"), expected).await;
    let config = site.path("agent.yaml").display().to_string();
    let check = site.run(&["config", "check", "--connect", "-o", "json", &config]).await;
    assert_eq!(check.code, i32::from(expected), "{}", check.out);
    assert!(!check.out.contains("not known"), "{}", check.out);
    assert_eq!(check.out.contains("v2 API"), expected, "{}", check.out);
}

#[tokio::test]
#[ignore = "needs upstream's etcd"]
async fn v2_keys_are_reported_until_they_are_deleted_or_ignored() {
    for pki in [None, Some(Arc::new(Pki::new()))] {
        let options = pki.iter().fold(Options::new("3.5"), Options::with_tls);
        let (mut etcd, site) = (Etcd::start_with(options).await, Site::on_disk());
        write(&etcd.client(), [put("key", "", 0)]).await;
        site.configure_agent(&etcd, Login { pki: pki.as_deref(), user: None });
        site.init().await;
        assert_v2_reported(&site, false).await;

        etcd.stop().await;
        etcd.flags().push("--enable-v2".to_owned());
        etcd.boot().await;
        let v2 = |line: &str| {
            let mut command = Command::new(program("etcdctl", "3.5"));
            command.env("ETCDCTL_API", "2").args(["--timeout=60s", "--total-timeout=60s"]);
            if let Some(pki) = &pki {
                let pair = pki.client("root");
                command.arg("--ca-file").arg(pki.ca());
                command.arg("--cert-file").arg(pair.cert).arg("--key-file").arg(pair.key);
            }
            run(command.args(["--no-sync", "--endpoints", &etcd.endpoint()]).args(line.split(' ')));
        };
        assert_v2_reported(&site, false).await;
        v2("set /service/pg/config x");
        assert_v2_reported(&site, true).await;
        if pki.is_some() {
            reconfigure(&site, "etcd:\n", "etcd:\n  serverName: localhost\n");
        } else {
            let (user, line) =
                (crate::first_backup::User::of(&etcd), "backup --to new --keys new.yaml");
            user.expect(&format!("{line} --init"), 3, "--ignore-v2-keys");
            user.expect(&format!("{line} --ignore-v2-keys"), 0, "snapshot 3");
        }
        // Its directories stay.
        v2("rm /service/pg/config");
        assert_v2_reported(&site, false).await;
        v2("set /service/pg/config x");
        reconfigure(&site, "etcd:\n", "etcd:\n  ignoreV2Keys: true\n");
        assert_v2_reported(&site, false).await;
    }
}

/// Renames the compaction marks in the database, so that the compacted records look lost.
fn forget_compaction(etcd: &Etcd) {
    const MARK: &[u8] = b"CompactRev";
    let mut bytes = std::fs::read(etcd.database()).unwrap();
    while let Some(at) = bytes.windows(MARK.len()).position(|part| part == MARK) {
        bytes[at] = b'K';
    }
    std::fs::write(etcd.database(), bytes).unwrap();
}

#[tokio::test]
async fn revisions_that_a_database_has_lost_are_an_alarm_and_fail_a_drill() {
    const LOST: &str = "lacks records of 2 revisions from 3 to 4";
    let (mut etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    prepare(&site, &etcd).await;
    reconfigure(&site, "revisionLog:\n  recoveryPoint: 1s\n", "");
    for value in ["3", "4", "5"] {
        write(&etcd.client(), [put("key", value, 0)]).await;
    }
    etcd.ctl(&["compact", "--physical", "5"]);
    etcd.stop().await;
    let database = etcd.database().display().to_string();
    site.succeed(&["drill", "--file", &database]).await;
    forget_compaction(&etcd);
    let drill = site.run(&["drill", "-o", "json", "--file", &database]).await;
    assert!(!drill.succeeded && drill.out.contains(LOST), "{}", drill.out);

    etcd.boot().await;
    reconfigure(&site, "etcd:\n", "etcd:\n  wholeReading: 0s\n");
    assert_reported(&site, (LOST, "has lost records"), true).await;
    // A backup that is due to read only changes does not end the alarm.
    reconfigure(&site, "  wholeReading: 0s\n", "");
    assert_reported(&site, (LOST, "has lost records"), true).await;
    assert_eq!(json(&site, "drill --no-record").await["failure"]["level"], "L3");
    let export = format!("vault export --to {}", site.path("export.db").display());
    let plan = format!("restore --dry-run {MEMBER} --data-dir {}", site.path("plan").display());
    for line in [export, plan] {
        let output = on_vault(&site, &line).await;
        let said = warnings(&output);
        assert!(output.code == 1 && said.contains("has later writes"), "{}", messages(&output));
    }
    // The choice of the whole snapshot keeps the caveats of the newest one.
    let commits = files(&site.path("vault"), "/commit/");
    let lost = Damage::Lost.to(commits.keys().next_back().unwrap());
    let said = messages(&on_vault(&site, "get first").await);
    assert!(said.contains("lacks records") && said.contains("WARNING: c/"), "{said}");
    drop(lost);
    let data_dir = site.path("restored");
    let lacking = site.snapshots().await.pop().unwrap()["number"].clone();
    let line = format!("restore --snapshot {lacking} {MEMBER} --data-dir {}", data_dir.display());
    let restore = on_vault(&site, &line).await;
    assert!(restore.succeeded && restore.out.contains(LOST), "{}", restore.out);

    etcd.ctl(&["compact", "--physical", "5"]);
    assert_reported(&site, (LOST, "has lost records"), false).await;
    assert!(on_vault(&site, "drill").await.succeeded);
    let export = format!("vault export --to {}", site.path("later.db").display());
    let said = messages(&on_vault(&site, &export).await);
    assert!(said.contains("gives all of revision 2"), "a compaction ends no loss: {said}");
}
