//! `--file`: snapshots that other tools wrote, in the forms that they write. etcd's HashKV says
//! whether the data came through. tests/runbooks.py and tests/recovery.py have `recover --file`.

use holdfast_peers::{VERSIONS, any_etcd, each_etcd, run};
use holdfast_tests::etcd::Etcd;
use holdfast_tests::{contents, holdfast, seed};
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};
use tempfile::TempDir;

/// A folder with the snapshot `s.db`.
struct Files {
    folder: TempDir,
    etcd: Etcd,
    revision: i64,
    hash: u32,
}

impl Files {
    async fn of(version: &str) -> Files {
        let (folder, etcd) = (TempDir::new().unwrap(), Etcd::start(version).await);
        let client = etcd.client();
        let revision = seed::records(&client).await.unwrap();
        let hash = contents::hashes(&client, 0).await.unwrap()[0].2;
        etcd.save_snapshot(&client, &folder.path().join("s.db")).await.unwrap();
        fs::create_dir(folder.path().join("temporary")).unwrap();
        Files { folder, etcd, revision, hash }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn shell(&self, script: &str) {
        run(Command::new("bash").args(["-euc", script]).current_dir(&self.folder));
    }

    /// Variables that name a vault do not count, and no file stays behind.
    fn drill(&self, args: &[&str]) -> Output {
        let mut command = holdfast::command(&["drill", "--sample", "20", "--file"]);
        command.args(args).current_dir(&self.folder).env("TMPDIR", self.path("temporary"));
        for name in ["FROM", "KEYS", "CONFIG", "CREDENTIALS"] {
            command.env(format!("HOLDFAST_{name}"), self.path("absent"));
        }
        let output = command.output().unwrap();
        assert_eq!(fs::read_dir(self.path("temporary")).unwrap().count(), 0, "{args:?}");
        output
    }

    /// Expects etcd's revision and HashKV, and returns standard error.
    fn passes(&self, name: &str) -> String {
        let Output { status, stdout, stderr } = self.drill(&[name, "-o", "json"]);
        let (out, err) = (String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap());
        assert!(status.success(), "{name}: {out}{err}");
        let report: Value = serde_json::from_str(&out).unwrap();
        assert_eq!((&report["file"], &report["revision"]), (&name.into(), &self.revision.into()));
        assert_eq!((&report["level"], &report["recorded"]), (&"L6".into(), &"no".into()));
        assert!(out.contains(&format!("HashKV {:08x}", self.hash)), "{name}: {out}");
        assert!(out.contains("L5 does not apply") && !out.contains("the source's"), "{out}");
        err
    }

    fn refuses(&self, args: &[&str], reason: &str) {
        let Output { status, stdout, stderr } = self.drill(args);
        let err = String::from_utf8(stderr).unwrap();
        assert!(status.code() == Some(1) && stdout.is_empty(), "{args:?}: {status}: {err}");
        assert!(err.contains(reason), "{args:?}: {err}");
    }
}

#[tokio::test]
async fn a_snapshot_and_a_bare_database_of_each_version_give_its_hash() {
    for version in each_etcd(&VERSIONS) {
        let mut files = Files::of(version).await;
        assert!(files.passes("s.db").contains("its SHA-256 is right"));
        assert!(files.drill(&["s.db", "--report", "page.html"]).status.success());
        let page = fs::read_to_string(files.path("page.html")).unwrap();
        assert!(page.contains("no hash to compare with"), "{page}");
        let database = files.etcd.database().display().to_string();
        files.refuses(&[&database], "a running etcd has this database open");
        files.etcd.stop().await;
        assert!(files.passes(&database).contains("it has no SHA-256"));
        assert!(files.drill(&[&database, "--report", "page.html"]).status.success());
        let unchecked = fs::read_to_string(files.path("page.html")).unwrap();
        assert_eq!([page, unchecked].map(|it| it.matches("no checksum to").count()), [0, 2]);
        files.refuses(&["s.db", "--report", "s.db"], "s.db exists and is not a report");
        files.passes("s.db");
        fs::write(files.path("keys.yaml"), "resources: []").unwrap();
        files.refuses(&["s.db", "--report", "keys.yaml"], "keys.yaml exists and is not a report");
    }
}

#[tokio::test]
async fn packed_snapshots_are_recognised_by_content() {
    let files = Files::of(any_etcd()).await;
    files.shell(
        "mkdir -p k0s/pki; cp s.db k0s/etcd-snapshot.db; echo 'x^2' >k0s/pki/ca.crt
        tar -czf k0s/image.tar.gz s.db; ln -s etcd-snapshot.db k0s/link
        tar -czf k0s.zip -C k0s .; gzip <s.db >kops.db
        tar -cPf paths --format=pax --transform \"s|.*|$PWD/outside/$(printf %0150d 0)|\" s.db
        head -c -32 s.db >no-hash; touch -d tomorrow no-hash",
    );
    let snapshot = fs::read(files.path("s.db")).unwrap();
    fs::write(files.path("zstd"), zstd::encode_all(&snapshot[..], 1).unwrap()).unwrap();
    assert!(files.passes("k0s.zip").contains("Read ./etcd-snapshot.db in k0s.zip"));
    for name in ["kops.db", "paths", "no-hash", "zstd"] {
        files.passes(name);
    }
    assert!(!files.path("outside").exists());
}

/// A zip that is written to a pipe has the sizes after each entry, like those of k3s and RKE.
#[tokio::test]
#[ignore = "needs Python"]
async fn zip_and_zlib_of_another_implementation_are_read() {
    let files = Files::of(any_etcd()).await;
    files.shell(
        "python3 -c 'if True:
            import sys, zipfile, zlib
            data = open(\"s.db\", \"rb\").read()
            open(\"zlib\", \"wb\").write(zlib.compress(data))
            with zipfile.ZipFile(sys.stdout.buffer, \"w\", zipfile.ZIP_DEFLATED) as rke:
                rke.writestr(\"/etc/kubernetes/night.rkestate\", \"{}\")
                with rke.open(\"/backup/night\", \"w\", force_zip64=True) as entry:
                    entry.write(data)
            with zipfile.ZipFile(\"stored\", \"w\") as stored:
                stored.writestr(\"../s.db\", data)
        ' | cat >rke; tar -czf nested rke; head -c -10 rke >cut",
    );
    for name in ["rke", "zlib", "stored", "nested"] {
        files.passes(name);
    }
    files.refuses(&["cut"], "the archive is truncated or damaged");
}

#[tokio::test]
async fn what_is_no_sound_snapshot_is_refused_with_its_reason() {
    let files = Files::of(any_etcd()).await;
    files.shell(
        r"touch empty; mkfifo pipe; seq 999 >text; cp s.db second.db
        printf 'SQLite format 3\0' >kine-state-backup.db; printf '\3757zXZ\0' >xz
        head -c 20480 s.db >short; head -c -7 s.db >short-hash
        (head -c -32 s.db; head -c 32 text) >wrong-hash
        gzip <s.db | head -c -4 >short.gz; tar -c s.db | head -c 30000 >short.tar
        cp text $'a\e[2Jb'; tar -czf none text a?[2Jb; tar -cf several s.db text second.db
        tar -czf kine text kine-state-backup.db; gzip <s.db | gzip | gzip | gzip | gzip >deep
        truncate -s 40G huge; tar -cSf bomb huge s.db; rm huge
        (head -c 8192 s.db; tail -c +8193 s.db | head -c -32 | tr '\0-\377' x) >pages",
    );
    for (name, reason) in [
        ("absent", "absent: cannot read it: No such file"),
        ("temporary", "this is a directory"),
        ("empty", "the file is empty"),
        ("pipe", "not a regular file"),
        ("text", "this is no snapshot of etcd"),
        ("xz", "written by xz"),
        ("kine-state-backup.db", "this is a database of SQLite"),
        ("kine", "kine-state-backup.db is a database of SQLite"),
        ("short", "the database file is truncated"),
        ("short-hash", "25 bytes follow the database"),
        ("wrong-hash", "the SHA-256 at its end does not match"),
        ("pages", "is damaged"),
        ("short.gz", "the archive is truncated or damaged"),
        ("short.tar", "it ends within s.db"),
        ("none", r"has no snapshot of etcd; it has text, a\u{1b}[2Jb"),
        ("several", "several snapshots, s.db and second.db"),
        ("deep", "more than 4 layers"),
        ("bomb", "when it is unpacked"),
    ] {
        files.refuses(&[name], reason);
    }
    files.refuses(&["s.db", "--from", "vault"], "leave out --from");
    files.refuses(&["s.db", "--keys", "keys.yaml"], "leave out --keys");
}

#[tokio::test]
async fn revisions_since_the_compaction_can_be_chosen_but_no_time() {
    let files = Files::of(any_etcd()).await;
    let drilled = files.drill(&["s.db", "--before-delete", "tombstone/after", "-o", "json"]);
    let report: Value = serde_json::from_slice(&drilled.stdout).unwrap();
    assert_eq!(report["revision"], files.revision - 1, "{report}");
    assert!(drilled.status.success(), "{report}");
    files.refuses(&["s.db", "--revision", "2"], "the file has the revisions");
    files.refuses(&["s.db", "--snapshot", "9"], "there is no snapshot 9; the file has");
    files.refuses(&["s.db", "--before-delete", "never"], "the file holds no deletion");
    files.refuses(&["s.db", "--snapshot", "the vault"], "`the vault` is not a snapshot");
    files.refuses(&["s.db", "--time", "1 minute ago"], "a snapshot file has no times");
}

/// The reserve is 64 MiB.
#[tokio::test]
#[ignore = "needs user namespaces"]
async fn a_small_disk_is_not_filled() {
    let files = Files::of(any_etcd()).await;
    files.shell("gzip -k s.db");
    for (name, reason) in [("s.db.gz", "not enough disk space"), ("s.db", "has no room")] {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--mount", "sh", "-c"]);
        command.arg(r#"mount -t tmpfs -o size=64m none temporary && exec "$0" "$@""#);
        command.arg(holdfast_peers::holdfast()).current_dir(&files.folder);
        let output = command.args(["drill", "--directory", "temporary", "--file", name]).output();
        let err = String::from_utf8(output.unwrap().stderr).unwrap();
        assert!(err.contains(reason), "{err}");
    }
}
