//! What a user gets who leaves every option out.

use crate::daemon::logged::{active, printed, put, reconfigure, write};
use crate::daemon::running::{DEFAULTS, cluster, configure};
use crate::first_backup::{FROM, TO, User};
use holdfast_api::client::probe;
use holdfast_api::etcdserverpb::MemberAddRequest;
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Cluster, Etcd, Options, client_config};
use holdfast_tests::pki::Pki;
use holdfast_tests::site::{Login, Site};
use holdfast_tests::workload::eventually;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

async fn revision(etcd: &Etcd) -> i64 {
    etcd.status().await.header.unwrap().revision
}

#[tokio::test]
async fn an_undo_raises_the_revision_if_the_undone_data_has_served() {
    for has_wal_dir in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let wal_dir = format!("--wal-dir={}", folder.path().join("wal").display());
        let flags = Vec::from_iter(has_wal_dir.then_some(wal_dir.as_str()));
        let mut etcd = Etcd::start_with(Options::new(any_etcd()).with_flags(&flags)).await;
        let (user, data_dir) = (User::of(&etcd), etcd.data_dir().display().to_string());
        user.expect(&format!("backup {TO} --init"), 0, "");
        write(&etcd.client(), [put("only in the WAL", "perhaps", 0)]).await;
        let before = contents::read(&etcd.client()).await.unwrap();
        etcd.kill().await;
        let restore = [&["restore", FROM, "--data-dir", &data_dir][..], &flags].concat().join(" ");
        let undo = format!("undo --data-dir {data_dir}");

        user.expect(&restore, 0, "raised the revision");
        assert!(!user.expect(&undo, 0, "").contains("Raised"), "nobody has seen that restore");
        user.expect(&restore, 0, "");
        etcd.boot().await;
        let served = revision(&etcd).await;
        etcd.kill().await;
        user.expect(&restore, 0, "");
        etcd.boot().await;
        let served = served.max(revision(&etcd).await);
        etcd.kill().await;
        // Neither a damaged database nor a member that has not run yet hides what was served.
        fs::write(etcd.database(), "damaged").unwrap();
        (0..2).for_each(|_| drop(user.expect(&undo, 0, "Raised its revision")));
        etcd.boot().await;
        let after = contents::read(&etcd.client()).await.unwrap();
        assert!(after.records == before.records && after.revision > served, "{after:?}");
        etcd.kill().await;
        user.expect(&undo, 1, "no restore to undo");
    }
}

#[tokio::test]
async fn backups_go_on_although_all_keys_were_overwritten_since_a_restore_or_an_undo() {
    for is_undone in [false, true] {
        let mut etcd = Etcd::start(any_etcd()).await;
        let (user, data_dir) = (User::of(&etcd), etcd.data_dir().display().to_string());
        write(&etcd.client(), [put("leader", "first", 0)]).await;
        user.expect(&format!("backup {TO} --init"), 0, "");
        etcd.kill().await;
        user.expect(&format!("restore {FROM} --data-dir {data_dir}"), 0, "");
        etcd.boot().await;
        if is_undone {
            etcd.kill().await;
            user.expect(&format!("undo --data-dir {data_dir}"), 0, "Raised");
            etcd.boot().await;
        }
        let overwritten = write(&etcd.client(), [put("leader", "second", 0)]).await;
        contents::compact(&etcd.client(), overwritten).await.unwrap();
        user.expect(&format!("backup {TO}"), 0, "");
    }
}

#[tokio::test]
async fn a_killed_undo_goes_on_with_the_revision_and_takes_no_earlier_restore_back() {
    let mut etcd = Etcd::start(any_etcd()).await;
    let (user, data_dir) = (User::of(&etcd), etcd.data_dir().to_owned());
    user.expect(&format!("backup {TO} --init"), 0, "");
    etcd.kill().await;
    user.expect(&format!("restore {FROM} --data-dir {}", data_dir.display()), 0, "");
    etcd.boot().await;
    write(&etcd.client(), [put("since the first restore", "", 0)]).await;
    etcd.kill().await;
    // What the undo of a second restore leaves, if it is killed after its renames.
    let note = r#"{"revision": 7000000000000, "wal_dir": null}"#;
    fs::write(data_dir.join("member/holdfast-served.json"), note).unwrap();
    user.expect(&format!("undo --data-dir {}", data_dir.display()), 0, "An interrupted undo");
    etcd.boot().await;
    let found = contents::read(&etcd.client()).await.unwrap();
    assert!(found.records.len() == 1 && found.revision > 7_000_000_000_000, "{found:?}");
}

#[tokio::test]
async fn a_member_is_not_restored_beside_its_cluster_and_returns_with_its_revision() {
    let mut cluster = Cluster::start(Options::new(any_etcd()), 3).await;
    let first = &cluster.members[0];
    let (user, data_dir) = (User::of(first), first.data_dir().display().to_string());
    let member = format!("--peer-url {} --data-dir {data_dir}", first.peer_url());
    let restore = format!("restore {FROM} {member}");
    user.expect(&format!("backup {TO} --init"), 0, "");
    cluster.elect(1).await;
    // A member tells whether it has a leader also to one who cannot log in.
    first.ctl(&["user", "add", "root:secret"]);
    first.ctl(&["auth", "enable"]);
    cluster.members[0].kill().await;
    user.expect(&restore, 1, "serves with a leader");
    let copy = "--name copy --peer-url http://127.0.0.1:2380 --data-dir copy";
    let at_its_address = format!("--client-url {}", cluster.members[0].endpoint());
    user.expect(&format!("restore {FROM} {copy} {at_its_address}"), 1, "serves with a leader");
    user.expect(&format!("restore {FROM} {copy}"), 0, "");

    cluster.members[1].kill().await;
    let has_no_leader = async || {
        let text = user.command(&format!("{restore} --dry-run")).output().unwrap();
        text.status.success().then_some(()).ok_or("the last member still has a leader")
    };
    eventually(has_no_leader).await;
    cluster.members[2].kill().await;
    user.expect(&restore, 0, "");
    cluster.members[0].boot().await;
    cluster.members[0].kill().await;
    user.expect(&format!("undo --data-dir {data_dir}"), 3, "restart all clients");
}

#[tokio::test]
async fn a_member_that_takes_no_login_from_here_may_be_serving() {
    let pki = Arc::new(Pki::new());
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_tls(&pki)).await;
    let (user, pair) = (User::of(&etcd), pki.client("root"));
    let (cert, key) = (pair.cert.display(), pair.key.display());
    let login = format!("--cacert {} --cert {cert} --key {key}", pki.ca().display());
    user.expect(&format!("backup {TO} {login} --init"), 0, "");
    let restore = format!("restore {FROM} --name default --peer-url http://a:2380 --data-dir d");
    user.expect(&restore, 1, "does not accept a login");
    user.expect(&format!("{restore} --cert-file {cert} --key-file {key}"), 1, "with a leader");
    let copy =
        format!("{} --cert-file {cert} --key-file {key}", restore.replace("default", "copy"));
    user.expect(&copy, 0, "--trusted-ca-file /PATH/TO/ca.crt --client-cert-auth");
}

/// The objects that describe the vault's snapshots.
fn bodies(user: &User) -> Vec<PathBuf> {
    let list = |folder| fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
    Vec::from_iter(list(user.site.path("vault/c")).flat_map(|it| list(it.join("body"))))
}

#[tokio::test]
async fn a_copy_needs_take_over_while_the_cluster_of_a_cron_job_shows_life() {
    let cases =
        [(true, false, false), (true, true, true), (false, true, false), (false, false, false)];
    for (answers, has_stored, loses_body) in cases {
        let mut production = Etcd::start(any_etcd()).await;
        let user = User::of(&production);
        write(&production.client(), [put("owner", "production", 0)]).await;
        user.expect(&format!("backup {TO} --init"), 0, "");
        let member = "--name staging --peer-url http://127.0.0.1:2380 --data-dir staging";
        user.expect(&format!("restore {FROM} {member}"), 0, "");
        if has_stored {
            let earlier = bodies(&user);
            write(&production.client(), [put("order", "1", 0)]).await;
            user.expect(&format!("backup {TO}"), 0, "");
            let lost =
                bodies(&user).into_iter().filter(|body| loses_body && !earlier.contains(body));
            lost.for_each(|body| fs::remove_file(body).unwrap());
        }
        let data_dir = user.site.path("staging");
        let staging = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
        if !answers {
            production.kill().await;
        }
        let (vault, keys) = (user.site.path("vault"), user.site.keys());
        let backup = format!("backup --to {} --keys {}", vault.display(), keys.display());
        let other = User::of(&staging);
        if answers || has_stored {
            other.expect(&backup, 1, if has_stored { "after this one was" } else { "answers at" });
            other.expect(&format!("{backup} --take-over"), 0, "");
        }
        other.expect(&backup, 0, "");
    }
}

/// The copy writes until its raft index has passed the vault's, so that it looks like a later
/// state.
#[tokio::test]
async fn a_busy_copy_needs_take_over_also_if_snapshots_are_lost() {
    const UNREADABLE: &str = "none of its snapshots can be read";
    for (kept, bump, sign) in
        [(1, "", "answers at"), (0, "", UNREADABLE), (0, " --bump none", UNREADABLE)]
    {
        let production = Etcd::start(any_etcd()).await;
        let user = User::of(&production);
        write(&production.client(), [put("owner", "production", 0)]).await;
        user.expect(&format!("backup {TO} --init"), 0, "");
        let first = Vec::from_iter(bodies(&user).into_iter().take(kept));
        write(&production.client(), [put("order", "1", 0)]).await;
        user.expect(&format!("backup {TO}"), 0, "");
        let member = "--name staging --peer-url http://127.0.0.1:2380 --data-dir staging";
        user.expect(&format!("restore {FROM} {member}{bump}"), 0, "");
        let lost = bodies(&user).into_iter().filter(|body| !first.contains(body));
        lost.for_each(|body| fs::remove_file(body).unwrap());

        let data_dir = user.site.path("staging");
        let staging = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
        for _ in 0..20 {
            write(&staging.client(), [put("test", "1", 0)]).await;
        }
        let (vault, keys) = (user.site.path("vault"), user.site.keys());
        let backup = format!("backup --to {} --keys {}", vault.display(), keys.display());
        User::of(&staging).expect(&backup, 1, sign);
        user.expect(&format!("backup {TO}"), 0, "");
    }
}

/// The copy is made with etcdutl, so it has no record of its restore.
#[tokio::test]
async fn the_newest_address_is_asked_also_if_its_snapshot_is_lost() {
    for kept in [1, 0] {
        let mut first = Etcd::start(any_etcd()).await;
        let user = User::of(&first);
        write(&first.client(), [put("owner", "production", 0)]).await;
        user.expect(&format!("backup {TO} --init"), 0, "");
        let earlier = Vec::from_iter(bodies(&user).into_iter().take(kept));
        user.expect("ctl snapshot save copy.db", 0, "");
        first.stop().await;

        let moved =
            Etcd::start_with(Options::new(any_etcd()).with_data_dir(first.data_dir())).await;
        let (vault, keys) = (user.site.path("vault"), user.site.keys());
        let backup = format!("backup --to {} --keys {}", vault.display(), keys.display());
        write(&moved.client(), [put("order", "1", 0)]).await;
        User::of(&moved).expect(&backup, 0, "");
        let lost = bodies(&user).into_iter().filter(|body| !earlier.contains(body));
        lost.for_each(|body| fs::remove_file(body).unwrap());

        user.expect("utl snapshot restore copy.db --data-dir staging", 0, "");
        let data_dir = user.site.path("staging");
        let staging = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
        for _ in 0..20 {
            write(&staging.client(), [put("test", "1", 0)]).await;
        }
        let sign = if kept == 0 { "nothing was stored".to_owned() } else { moved.endpoint() };
        User::of(&staging).expect(&backup, 1, &sign);
    }
}

/// etcdutl gives a copy with the same peer URL and token the id of its source.
#[tokio::test]
async fn a_copy_with_the_same_cluster_id_needs_take_over_but_a_renamed_member_does_not() {
    let mut production = Etcd::start(any_etcd()).await;
    let user = User::of(&production);
    let (vault, keys) = (user.site.path("vault"), user.site.keys());
    let backup = format!("backup --to {} --keys {}", vault.display(), keys.display());
    write(&production.client(), [put("owner", "production", 0)]).await;
    user.expect(&format!("backup {TO} --init"), 0, "");
    // Its old URL still leads to it, and each backup begins without a state.
    let renamed = production.endpoint().replace("127.0.0.1", "localhost");
    production.stop().await;
    production.flags().push(format!("--advertise-client-urls={renamed}"));
    production.boot().await;
    write(&production.client(), [put("order", "1", 0)]).await;
    User::of(&production).expect(&format!("{backup} --endpoints {renamed}"), 0, "");

    user.expect("ctl snapshot save copy.db", 0, "");
    let peer = production.peer_url();
    let member = format!("--initial-cluster default={peer} --initial-advertise-peer-urls {peer}");
    let token = format!("--initial-cluster-token {}", Options::new(any_etcd()).token);
    user.expect(
        &format!("utl snapshot restore copy.db --data-dir staging {member} {token}"),
        0,
        "",
    );
    let data_dir = user.site.path("staging");
    let staging = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
    for _ in 0..20 {
        write(&staging.client(), [put("test", "1", 0)]).await;
    }
    let other = User::of(&staging);
    other.expect(&backup, 1, "it has the same id");
    production.kill().await;
    other.expect(&backup, 1, "may only pause");
    other.expect(&format!("{backup} --take-over"), 0, "");
}

/// The vault's cluster had the CA 0, and a second member. A copy is restored under the first one's
/// name, while the server at that member's address has begun to refuse its certificate.
#[tokio::test]
async fn a_server_that_refuses_the_agent_counts_as_the_earlier_cluster() {
    const SECOND: &str = "https://127.0.0.1:2";
    let pkis = [(); 2].map(|()| Arc::new(Pki::new()));
    for (shown, peer_url) in [(0, "https://127.0.0.1:1"), (1, SECOND)] {
        let options = Options::new(any_etcd());
        let (mut old, site) = (Etcd::start_with(options.with_tls(&pkis[0])).await, Site::on_disk());
        write(&old.client(), [put("owner", "production", 0)]).await;
        let add = MemberAddRequest { peer_urls: vec![SECOND.to_owned()], is_learner: true };
        old.client().cluster().member_add(add).await.unwrap();
        site.configure_agent(&old, Login { pki: Some(&pkis[0]), ..Login::default() });
        configure(&site, &format!("controlPlane:\n  paths: [{}]\n", pkis[0].ca().display()), "");
        site.init().await;
        site.back_up().await;
        old.kill().await;
        let data_dir = site.restore("rebuilt", "3.6", &["--peer-url", peer_url]).await;

        let pair = pkis[shown].server();
        old.flags().extend([
            format!("--cert-file={}", pair.cert.display()),
            format!("--key-file={}", pair.key.display()),
            format!("--trusted-ca-file={}", pkis[1].ca().display()),
        ]);
        old.spawn();
        let login = client_config(vec![old.endpoint()], Some(&pkis[1]));
        eventually(async || probe::certificates(&login, &old.endpoint()).await).await;

        let options = Options::new(any_etcd()).with_data_dir(&data_dir).with_tls(&pkis[0]);
        let (rebuilt, node) = (Etcd::start_with(options).await, site.neighbour());
        node.configure_agent(&rebuilt, Login { pki: Some(&pkis[0]), ..Login::default() });
        let config = node.path("agent.yaml").display().to_string();
        let ran = node.run(&["backup", "--config", &config]).await;
        assert!(ran.code == 1 && ran.err.contains("answers at"), "{peer_url}\n{}", ran.err);

        old.kill().await;
        let again = node.run(&["backup", "--config", &config]).await;
        assert_eq!(again.code, 1, "a restart of the earlier cluster lets no copy in");
    }
}

#[tokio::test]
async fn a_place_keeps_its_role_under_any_name() {
    let etcd = Etcd::start(any_etcd()).await;
    let user = User::of(&etcd);
    let path = |name| user.site.path(name);
    fs::create_dir(path("disk")).unwrap();
    std::os::unix::fs::symlink("disk", path("link")).unwrap();
    user.expect("backup --to link/vault --keys keys.yaml --init", 0, "");
    user.expect("backup --to other --keys disk/vault/keys.yaml --init", 1, "inside the vault");

    let copy = "vault copy --from disk/vault --keys keys.yaml --to copy";
    user.expect(&copy.replace("to copy", "to link/vault"), 1, "the vault itself");
    user.expect("vault export --from link/vault --keys keys.yaml --to disk/vault/db", 1, "inside");
    user.expect(copy, 0, "");
    user.expect("drill --from copy --keys keys.yaml", 0, "takes no report");
    user.expect("backup --to copy --keys keys.yaml", 1, "--take-over");
    user.expect(copy, 0, "");

    fs::remove_dir_all(path("disk/vault")).unwrap();
    for line in ["vault init disk/vault", "backup --init --to disk/vault"] {
        user.expect(&format!("{line} --keys keys.yaml"), 1, "first run: rm -r /");
        assert!(!path("disk/vault").exists());
    }
    user.expect("backup --to other --keys keys.yaml --init", 0, "");
    user.expect("vault copy --from other --keys keys.yaml --to disk/vault", 1, "first run: rm");
    user.expect("vault copy --from copy --keys keys.yaml --to disk/vault", 0, "");
    user.expect("backup --to link/vault --keys keys.yaml", 0, "");
    user.expect("backup --to copy --keys keys.yaml --take-over", 0, "");
    user.expect("backup --to copy --keys keys.yaml", 0, "");
}

#[tokio::test]
async fn an_agent_that_states_no_retention_spares_what_was_there_before() {
    let etcd = Etcd::start(any_etcd()).await;
    let user = User::of(&etcd);
    for _ in 0..26 {
        user.expect(&format!("backup {TO} --init"), 0, "");
    }
    user.expect(&format!("config init --config agent.yaml {TO}"), 0, "");
    user.expect("backup --config agent.yaml", 0, "");
    user.expect(&format!("vault prune {FROM}"), 0, "older than the default policy");
    assert_eq!(user.site.snapshots().await.len(), 27);
    configure(&user.site, "retention: {daily: 7}\n", "");
    user.expect("backup --config agent.yaml", 0, "");
    assert!((24..=25).contains(&user.site.snapshots().await.len()), "a day may have begun");
}

#[tokio::test]
async fn a_daemon_logs_and_drills_unasked_and_backs_up_with_an_ambiguous_retention() {
    let (etcd, site) = cluster(1).await;
    site.init().await;
    site.back_up().await;
    reconfigure(&site, "last: 100", "{last: 1, within: 1m}");
    configure(&site, DEFAULTS, "");
    let config = site.path("agent.yaml").display().to_string();
    for line in [&["config", "check"][..], &["vault", "prune"]] {
        let refused = site.run(&[line, &["--config", &config]].concat()).await;
        assert_eq!(refused.code, 1, "{line:?}");
        assert!((refused.out + &refused.err).contains("minutes or months"), "{line:?}");
    }
    let mut agent = active(&site).await;
    agent.says(503, "nothing is pruned until retention.within").await;
    agent.stored(write(&etcd.client(), [put("key", "", 0)]).await).await;
    let status = printed(&site, "status -o json").await;
    assert!(status.contains(&format!("\"window_ms\": {}", 35 * 86_400_000_i64)), "{status}");
    agent.wait("a drill", |agent| agent.log().contains("Drill passed")).await;
    site.back_up_short("minutes or months").await;
    assert!(site.snapshots().await.iter().any(|first| first["number"] == 2));
}
