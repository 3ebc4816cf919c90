//! `holdfast salvage` as a command: its refusals, its exit codes, and its backups. tests/salvage.py
//! has the kinds of damage, and tests/runbooks.py has `recover`.

use holdfast_bolt::{Db, Meta};
use holdfast_core::buckets::{AUTH_USERS, LEASE};
use holdfast_core::database::read_small;
use holdfast_core::hashkv::HashScope;
use holdfast_peers::any_etcd;
use holdfast_restore::check::{hashkv_of, open_database};
use holdfast_tests::etcd::Etcd;
use holdfast_tests::{contents, holdfast, seed};
use std::fs;
use tempfile::TempDir;

struct Member {
    etcd: Etcd,
    folder: TempDir,
}

impl Member {
    async fn start() -> Member {
        let member =
            Member { etcd: Etcd::start(any_etcd()).await, folder: TempDir::new().unwrap() };
        std::os::unix::fs::symlink(member.etcd.data_dir(), member.folder.path().join("data"))
            .unwrap();
        member
    }

    /// Runs a command line, and expects the exit code and a text in its output.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, text: &str) {
        let line = line.replace("ENDPOINTS", &format!("--endpoints={}", self.etcd.endpoint()));
        let mut command = holdfast::command(&Vec::from_iter(line.split(' ')));
        let output = command
            .current_dir(&self.folder)
            .env("XDG_STATE_HOME", self.folder.path())
            .output()
            .unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && printed.contains(text), "{line}: {printed}");
    }

    fn change_database(&self, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(self.etcd.database()).unwrap();
        change(&mut bytes);
        fs::write(self.etcd.database(), bytes).unwrap();
    }
}

#[tokio::test]
async fn a_vault_and_the_wal_give_the_hash_of_a_member_without_a_database() {
    let mut member = Member::start().await;
    member.expect("ctl ENDPOINTS put before backup", 0, "OK");
    member.expect("backup ENDPOINTS --to ./vault --keys keys.yaml --init", 0, "");
    let client = member.etcd.client();
    let revision = seed::records(&client).await.unwrap();
    let hash = contents::hashes(&client, 0).await.unwrap()[0].2;
    member.expect("salvage data", 1, "is in use");
    member.etcd.stop().await;
    member.change_database(Vec::clear);

    let line = "salvage data --from ./vault --keys keys.yaml --to out.db";
    member.expect(line, 0, "the backup has the same history, up to revision 2");
    let db = open_database(&member.folder.path().join("out.db")).unwrap();
    let marks = holdfast_core::meta::CompactionMarks::read(&read_small(&db).unwrap()).unwrap();
    assert_eq!(
        hashkv_of(&db, HashScope { revision, compact_revision: marks.effective() }).unwrap(),
        hash
    );
    member.expect(line, 1, "already exists");
    member.expect("salvage data --to data/out.db", 1, "nothing is written into");
    member.expect("salvage vault", 1, "give etcd's --data-dir");
    member.expect("salvage data/member/snap/db", 4, "NOTHING TO SAVE");
}

#[tokio::test]
async fn a_backup_that_goes_further_is_named_and_the_result_is_written() {
    let mut member = Member::start().await;
    member.expect("ctl ENDPOINTS put color green", 0, "OK");
    member.etcd.stop().await;
    crate::backups::copy_folder(member.etcd.data_dir(), &member.folder.path().join("old"));
    member.etcd.boot().await;
    member.expect("ctl ENDPOINTS put color red", 0, "OK");
    member.expect("ctl ENDPOINTS snapshot save later.db", 0, "");
    member.expect("salvage old --file later.db --to out.db", 3, "To get its revision 3 instead");
    member.expect("get color --file out.db", 0, "green");
}

#[tokio::test]
async fn a_partial_result_names_the_object_and_needs_its_flag() {
    let mut member = Member::start().await;
    member.expect(r#"ctl ENDPOINTS put /registry/ex.io/ws/shop/one {"kind":"Widget"}"#, 0, "OK");
    member.etcd.stop().await;
    member.change_database(|bytes| {
        while let Some(at) = bytes.windows(7).position(|part| part == b"Widget\"") {
            bytes[at + 6] = b'!';
        }
    });
    member.expect("salvage data", 0, "records have wrong bytes: 1");
    let line = "salvage data/member/snap/db --to out.db";
    member.expect(line, 3, "ex.io/ws shop/one: the value looks damaged");
    member.expect(&format!("{line} --accept-partial -o json"), 3, r#""written": "out.db""#);
}

#[tokio::test]
async fn a_file_is_read_without_its_free_list_and_other_damage_names_salvage() {
    let mut member = Member::start().await;
    member.expect("ctl ENDPOINTS put color green", 0, "OK");
    member.etcd.stop().await;
    member.change_database(|bytes| {
        let meta = *Db::open(&bytes[..]).unwrap().meta();
        let wrong = Meta { freelist: meta.root.root, txid: meta.txid + 1, ..meta }.encode_page(0);
        bytes[..wrong.len()].copy_from_slice(&wrong);
    });
    member.expect("salvage data", 0, "the free list is wrong");
    member.expect("get color --file data/member/snap/db", 0, "green");
    member.change_database(|bytes| bytes[8192..].fill(0));
    member.expect("get color --file data/member/snap/db", 1, "holdfast salvage");
}

#[tokio::test]
async fn neither_the_source_of_a_restore_nor_another_cluster_changes_a_sound_member() {
    let (mut member, other) = (Member::start().await, Member::start().await);
    for (one, key) in [(&member, "production"), (&other, "staging")] {
        one.expect(&format!("ctl ENDPOINTS put {key} 1"), 0, "OK");
        (0..20).for_each(|_| one.expect("ctl ENDPOINTS put leader same", 0, "OK"));
        one.expect("ctl ENDPOINTS snapshot save source.db", 0, "");
    }
    member.etcd.stop().await;
    let foreign = other.folder.path().join("source.db");
    member.expect(&format!("salvage data --file {}", foreign.display()), 0, "of another history");

    fs::remove_dir_all(member.etcd.data_dir()).unwrap();
    member.expect(
        &format!("utl snapshot restore source.db --data-dir {}", member.etcd.data_dir().display()),
        0,
        "",
    );
    member.etcd.boot().await;
    for words in ["lease grant 1000", "user add hired --no-password", "put later 1"] {
        member.expect(&format!("ctl ENDPOINTS {words}"), 0, "");
    }
    member.etcd.stop().await;
    member.expect("salvage data --file source.db --to out.db", 0, "none found");
    let small = read_small(&open_database(&member.folder.path().join("out.db")).unwrap()).unwrap();
    assert_eq!([LEASE, AUTH_USERS].map(|name| small.entries(name).count()), [1, 1]);
}
