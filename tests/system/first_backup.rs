//! `holdfast backup` and `holdfast config init`, and the commands that a new user runs next.

use crate::daemon::logged::{active, prepare, put, reconfigure, write};
use crate::daemon::running::{Agent, configure};
use crate::tutorial::on_terminal;
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::{Cluster, Etcd, Options};
use holdfast_tests::pki::Pki;
use holdfast_tests::site::Site;
use holdfast_tests::workload::until;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::Arc;

pub(crate) const TO: &str = "--to vault --keys keys.yaml";
pub(crate) const FROM: &str = "--from vault --keys keys.yaml";

/// A user in the directory of a site.
pub(crate) struct User {
    pub(crate) site: Site,
    variables: Vec<(&'static str, String)>,
}

impl User {
    pub(crate) fn of(etcd: &Etcd) -> User {
        User { site: Site::on_disk(), variables: vec![("ETCDCTL_ENDPOINTS", etcd.endpoint())] }
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = holdfast_tests::holdfast::command(&Vec::from_iter(line.split(' ')));
        command.current_dir(self.site.path("")).env("XDG_STATE_HOME", self.site.path("user"));
        command.env_remove("COLUMNS").envs(self.variables.clone());
        command
    }

    #[track_caller]
    pub(crate) fn expect(&self, line: &str, code: i32, words: &str) -> String {
        let output = self.command(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && text.contains(words), "{line}\n{text}");
        text
    }
}

#[tokio::test]
async fn only_init_creates_a_vault_or_a_key_and_it_overwrites_nothing() {
    let etcd = Etcd::start(any_etcd()).await;
    let user = User::of(&etcd);
    let (line, path) = ("backup --to new --keys new.yaml", |name| user.site.path(name));
    user.expect(line, 1, "add --init");
    user.expect("backup --to new --keys new/key --init", 1, "inside the vault");
    user.expect(&format!("{line} --init --name a/b"), 2, "letters");
    assert!(!path("new").exists() && !path("new.yaml").exists());

    user.expect(&format!("{line} --init --name dc01"), 0, "Keep a copy of the key");
    assert_eq!(path("new.yaml").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let key = fs::read(path("new.yaml")).unwrap();
    user.expect(&format!("{line} --init"), 0, "cluster dc01");
    user.expect(&format!("{line} --init --name dc02"), 1, "has a vault already");
    user.expect("backup --to new --keys lost.yaml --init", 1, "no new key would open");
    assert!(!path("lost.yaml").exists());

    // As after an --init that was killed.
    fs::remove_dir_all(path("new/c")).unwrap();
    user.expect(&format!("{line} --init"), 1, "no cluster");
    fs::remove_dir_all(path("user")).unwrap();
    user.expect(&format!("{line} --init --debug --command-timeout 6h"), 0, "Created a vault");

    fs::remove_dir_all(path("new")).unwrap();
    user.expect(line, 1, "is no longer at");
    let refusal = user.expect(&format!("{line} --init"), 1, "is no longer at");
    let forget = refusal.split_once("first run: ").unwrap().1;
    holdfast_peers::run(Command::new("sh").args(["-c", forget]));
    user.expect(&format!("{line} --init"), 0, "Created a vault");
    assert_eq!(fs::read(path("new.yaml")).unwrap(), key);
}

#[tokio::test]
async fn scripts_get_json_or_silence_but_always_a_new_recovery_key() {
    let etcd = Etcd::start(any_etcd()).await;
    let user = User::of(&etcd);
    let json = |line: &str, code| {
        let output = user.command(&format!("{line} -o json")).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap()
    };
    let init = "vault init --keys keys.yaml --recovery --quiet";
    user.expect(&format!("{init} --to printed"), 0, "recoveryRecipient: ");
    let created = json(&format!("{init} --to vault"), 0);
    fs::write(user.site.path("paper"), created["recovery_key"].as_str().unwrap()).unwrap();
    user.expect("vault stats --from vault --recovery-key-file paper", 0, "total");

    assert_eq!(user.expect(&format!("backup {TO} --quiet"), 0, ""), "");
    let unreachable = format!("backup {TO} --endpoints unix:///missing --dial-timeout 1s");
    assert_eq!(json(&unreachable, 1)["kind"], "etcd_unreachable");
    assert_eq!(json("backup --to missing --keys keys.yaml", 1)["kind"], "no_vault");
    let lines = ["pin 2 --reason why", "unpin 2", "keys", "rewrap", "pack", "copy --to copy"];
    for line in lines {
        assert_eq!(json(&format!("vault {line} {FROM}"), 0)["ok"], true, "{line}");
    }
    user.expect(&format!("config init --config - {TO} --quiet"), 0, "revisionLog");

    let on_full_disk = |line: String| {
        let full = || fs::File::options().write(true).open("/dev/full").unwrap();
        user.command(&line).stdout(full()).stderr(full()).status().unwrap().code()
    };
    assert_eq!(on_full_disk(format!("backup {TO}")), Some(0));
    assert_eq!(on_full_disk(format!("vault prune {FROM} --keep-last 1")), Some(0));
    let plan = json(&format!("vault prune {FROM} --dry-run"), 0);
    assert_eq!(plan["snapshots"].as_array().unwrap().len(), 1, "{plan}");
    assert_eq!(on_full_disk(format!("{init} --to unprinted")), Some(1));
}

#[tokio::test]
async fn the_users_state_notices_a_vault_that_was_rolled_back() {
    let etcd = Etcd::start(any_etcd()).await;
    let user = User::of(&etcd);
    user.expect(&format!("backup {TO} --init"), 0, "snapshot 2");
    holdfast_peers::run(
        Command::new("cp").args(["-a", "vault", "old"]).current_dir(user.site.path("")),
    );
    user.expect(&format!("backup {TO}"), 0, "snapshot 3");
    fs::remove_dir_all(user.site.path("vault")).unwrap();
    fs::rename(user.site.path("old"), user.site.path("vault")).unwrap();
    user.expect(&format!("backup {TO}"), 1, "rolled back");
}

#[tokio::test]
async fn the_same_tls_flags_give_a_backup_and_a_daemon_that_ignores_variables() {
    let pki = Arc::new(Pki::new());
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_tls(&pki)).await;
    let (mut user, pair) = (User::of(&etcd), pki.client("root"));
    let flags = format!("{TO} --cert {} --key {}", pair.cert.display(), pair.key.display());
    user.expect(&format!("backup {flags} --insecure-skip-tls-verify --init --name dc01"), 0, "");
    user.expect(&format!("backup {flags}"), 1, "certificate");
    user.variables.push(("ETCDCTL_CACERT", pki.ca().display().to_string()));
    user.expect(&format!("backup {flags} --dial-timeout 30500ms --command-timeout=2m"), 0, "");

    let init = format!("config init --config agent.yaml {flags}");
    user.expect(&init, 0, "holdfast agent --config agent.yaml");
    user.expect(&init, 1, "was not changed");
    let names = ["ETCDCTL_ENDPOINTS", "ETCDCTL_CERT", "ETCDCTL_DIAL_TIMEOUT", "HOLDFAST_KEYS"];
    user.variables = names.map(|name| (name, "unix:///wrong".to_owned())).into();
    assert!(!user.expect("backup --config agent.yaml", 0, "cluster dc01").contains("INFO"));
    for flag in ["--endpoints unix:///wrong", "--dial-timeout 3s", "--keys other"] {
        user.expect(&format!("backup --config agent.yaml {flag}"), 2, "--to");
    }
    let has_name = |(_, page): (u16, String)| page.contains(",name=\"dc01\"} 1");
    let mut agent = Agent::start(&user.site, &[]);
    agent.wait("the name", |agent| agent.page("/metrics").is_some_and(has_name)).await;
}

#[tokio::test]
async fn a_password_is_taken_as_etcdctl_takes_it_and_is_never_shown() {
    let etcd = Etcd::start(any_etcd()).await;
    let mut user = User::of(&etcd);
    for line in ["user add root --new-user-password s3:cret", "auth enable"] {
        user.expect(&format!("ctl --dial-timeout 1m --command-timeout 1m {line}"), 0, "");
    }
    fs::write(user.site.path("password"), "s3:cret\r\n").unwrap();
    user.expect(&format!("backup {TO} --init --user root"), 1, "needs a password");
    for login in ["root:s3:cret", "root --password s3:cret", "root --password-file password"] {
        user.expect(&format!("backup {TO} --init --user {login}"), 0, "snapshot");
    }
    user.variables.push(("ETCDCTL_USER", "root:s3:cret".to_owned()));
    user.expect(&format!("backup {TO} --user root:wrong"), 1, "password");
    let printed = [
        user.expect(&format!("backup {TO} --log-level trace"), 0, "snapshot"),
        user.expect("backup --help", 0, "--user"),
        user.expect(&format!("config init --config - {TO}"), 1, "--password-file"),
    ];
    assert!(!printed.concat().contains("s3:cret"));
}

#[tokio::test]
async fn a_backup_with_flags_leaves_an_agents_policy_deadlines_and_replica_alone() {
    let etcd = Etcd::start(any_etcd()).await;
    let mut user = User::of(&etcd);
    prepare(&user.site, &etcd).await;
    user.expect(&format!("vault copy {FROM} --to replica"), 0, "");
    configure(&user.site, "", "  replicas: [replica]\n");
    user.site.back_up().await;
    let deadline = |user: &User| {
        let output = user.command(&format!("status {FROM} -o json")).output().unwrap();
        let status: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        status["agent"]["overdue_ms"].as_i64()
    };
    reconfigure(&user.site, "recoveryPoint: 1s", "recoveryPoint: 1s\n  window: 3d");
    let agent = active(&user.site).await;
    until("a deadline", || deadline(&user).is_some()).await;
    drop(agent);

    user.variables.push(("HOLDFAST_CONFIG", "missing.yaml".to_owned()));
    let log = user.expect(&format!("backup {TO} --log-level info"), 0, "Round complete");
    assert!(!log.contains("Prune"), "{log}");
    user.expect("backup --to replica --keys keys.yaml", 1, "is a replica");
    user.variables.pop();
    assert!(deadline(&user).is_some());
    let plan = user.expect(&format!("vault prune {FROM} --dry-run"), 0, "the newest 100");
    assert!(!plan.contains("hourly"), "{plan}");
    user.expect(&format!("config init --config new.yaml {TO}"), 0, "Wrote new.yaml");

    reconfigure(&user.site, "[replica]", "[./vault]");
    let log = user.expect("backup --config agent.yaml", 0, "this is the vault itself");
    assert!(log.contains("DEBUG"), "log.level counts: {log}");
}

#[tokio::test]
async fn every_reader_takes_a_file_and_fits_the_terminal() {
    let etcd = Etcd::start(any_etcd()).await;
    let user = User::of(&etcd);
    for value in ["old-value", "new-value"] {
        write(&etcd.client(), [put("/colour", value, 0)]).await;
    }
    etcd.save_snapshot(&etcd.client(), &user.site.path("s.db")).await.unwrap();
    for (line, code, words) in [
        ("get /colour --revision 2", 0, "old-value"),
        ("ls", 0, "/colour"),
        ("log /colour", 0, "update"),
        ("diff @2 now", 1, "~ /colour"),
        ("snapshots", 0, "never"),
        ("vault export --to copy.db", 0, "copy.db"),
        ("restore --name copy --data-dir data --peer-url http://127.0.0.1:2380", 0, "Restored"),
    ] {
        user.expect(&format!("{line} --file s.db"), code, words);
    }
    let data = user.site.path("data");
    let restored = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data)).await;
    for near in [".", "data/member"] {
        let line = "restore --file s.db --name a --peer-url http://127.0.0.1:2380 --dry-run";
        user.expect(&format!("{line} --data-dir {near}"), 1, "one level away");
    }
    User::of(&restored).expect("ctl --dial-timeout 1m --command-timeout 1m get /colour", 0, "new-");

    user.expect(&format!("backup {TO} --init --name dc01"), 0, "");
    user.expect(&format!("drill {FROM} --report page.html -o json"), 0, "\"dc01\"");
    assert!(fs::read_to_string(user.site.path("page.html")).unwrap().contains("dc01"));
    for line in ["snapshots", "status", "drill", "vault keys", "vault prune --dry-run", "ls -h"] {
        let line = format!("{line} {FROM}");
        let is_wide = |row: &str| row.chars().count() > 70 && row.trim().contains(' ');
        let text = on_terminal(user.command(&line), 70);
        assert!(text.len() > 200 && !text.lines().any(is_wide), "{text}");
        assert!(user.expect(&line, 0, "").lines().any(is_wide), "{line}");
    }
}

#[tokio::test]
async fn a_backup_of_a_member_without_a_quorum_is_not_called_current() {
    let mut cluster = Cluster::start(Options::new(any_etcd()), 2).await;
    let user = User::of(&cluster.members[0]);
    write(&cluster.client(), [put("a", "", 0)]).await;
    cluster.members[1].kill().await;
    user.expect(&format!("backup {TO} --init"), 3, "had no quorum");
    user.expect(&format!("status {FROM}"), 1, "had no quorum");
    cluster.members[1].boot().await;
    cluster.members[0].wait_ready().await;
    user.expect(&format!("backup {TO}"), 0, "");
    user.expect(&format!("status {FROM}"), 0, "");
}
