//! restore, defrag and migrate: upstream's server boots on the files that our tool has written,
//! with equal contents.

use crate::member::{Member, copy_folder};
use crate::snapshots::snapshot;
use crate::tools::{Output, Tool, ours, theirs, words};
use holdfast_core::datadir::db_path;
use holdfast_peers::{BUNDLED, any_etcd};
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;

/// Boots a version of etcd on a data directory, and runs commands on it with upstream's tool.
fn ask(version: &str, data_dir: &Path, lines: &[&str]) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    copy_folder(data_dir, &folder.path().join("data"));
    let member = Member::start_on(version, folder, &[]);
    let ask = |line: &&str| {
        let mut all = vec![format!("--endpoints={}", member.endpoint())];
        all.extend(words(line));
        theirs(Tool::Ctl, version, &all, b"", &[])
    };
    lines.iter().map(|line| format!("{:?}", (ask(line).code, ask(line).text()))).collect()
}

const CONTENTS: [&str; 4] =
    ["get '' --prefix -w fields", "lease list", "user list", "endpoint hashkv"];

/// The output without the member's ports.
fn plain(output: &[String]) -> Vec<String> {
    output
        .iter()
        .map(|text| {
            let port = text.find("127.0.0.1:").map(|at| text[at..at + 15].to_owned());
            port.map_or(text.clone(), |port| text.replace(&port, "HERE"))
        })
        .collect()
}

#[test]
#[ignore = "needs upstream's etcd"]
fn a_restored_member_boots_with_equal_contents() {
    let folder = tempfile::tempdir().unwrap();
    let path = snapshot(folder.path(), "3.6");
    for (case, more) in [("plain", ""), ("bumped", "--bump-revision 1000 --mark-compacted")] {
        let cluster = "--name m --initial-cluster m=http://127.0.0.1:23800 \
                       --initial-advertise-peer-urls http://127.0.0.1:23800";
        let line = |to: &Path| {
            let (from, to) = (path.display(), to.display());
            words(&format!("snapshot restore '{from}' --data-dir '{to}' {cluster} {more}"))
        };
        let (own, other) = (
            folder.path().join(format!("own-{case}")),
            folder.path().join(format!("other-{case}")),
        );
        let output = ours(Tool::Utl, &line(&own), b"", &[]);
        assert_eq!((output.code, output.text()), (0, String::new()), "{output:?}");
        let upstream = theirs(Tool::Utl, "3.6", &line(&other), b"", &[]);
        assert_eq!((upstream.code, upstream.text()), (0, String::new()));
        let (ours_holds, theirs_holds) =
            (ask("3.6", &own, &CONTENTS), ask("3.6", &other, &CONTENTS));
        assert_eq!(plain(&ours_holds), plain(&theirs_holds), "{case}");
        let again = ours(Tool::Utl, &line(&own), b"", &[]);
        let want = format!("Error: data-dir \"{}\" not empty or could not be read", own.display());
        assert_eq!((again.code, again.errors()), (1, vec![want]));
    }
    // A log in a directory of its own, and a snapshot without its digest.
    let bytes = std::fs::read(&path).unwrap();
    let bare = folder.path().join("bare.db");
    std::fs::write(&bare, &bytes[..bytes.len() - 32]).unwrap();
    let (data, wal) = (folder.path().join("data"), folder.path().join("wal"));
    let line = format!(
        "snapshot restore '{}' --data-dir '{}' --wal-dir '{}'",
        bare.display(),
        data.display(),
        wal.display()
    );
    let refused = ours(Tool::Utl, &words(&line), b"", &[]);
    let want = "Error: snapshot missing hash but --skip-hash-check=false";
    assert_eq!((refused.code, refused.errors()), (1, vec![want.to_owned()]));
    assert!(!data.exists() && !wal.exists(), "nothing is left behind");
    let output = ours(Tool::Utl, &words(&format!("{line} --skip-hash-check")), b"", &[]);
    assert_eq!(output.code, 0, "{output:?}");
    copy_folder(&wal, &data.join("member/wal"));
    assert!(ask("3.6", &data, &["get a"])[0].contains("a\\n3"));
}

#[test]
fn a_damaged_snapshot_is_not_restored() {
    let folder = tempfile::tempdir().unwrap();
    let path = snapshot(folder.path(), any_etcd());
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[9000] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    let to = folder.path().join("to");
    let line = format!("snapshot restore '{}' --data-dir '{}'", path.display(), to.display());
    let output = ours(Tool::Utl, &words(&line), b"", &[]);
    assert!(output.code == 1 && output.err.starts_with("Error: expected sha256"), "{output:?}");
    assert!(!to.exists());
    let cluster = format!("{line} --skip-hash-check --initial-cluster default=http://127.0.0.1:9");
    let output = ours(Tool::Utl, &words(&cluster), b"", &[]);
    assert!(output.err.contains("missing from --initial-advertise-peer-urls"), "{output:?}");
}

#[test]
#[ignore = "needs upstream's etcd"]
fn a_defragmented_and_a_migrated_member_boot() {
    let member = Member::start("3.6");
    let run = |line: &str| {
        let mut all = vec![format!("--endpoints={}", member.endpoint())];
        all.extend(words(line));
        ours(Tool::Ctl, &all, b"", &[]).good()
    };
    for number in 0..40 {
        run(&format!("put k{} {}", number % 5, "x".repeat(4000)));
    }
    run("compaction 40 --physical");
    let in_use = format!("defrag --data-dir '{}'", member.data_dir().display());
    let output = ours(Tool::Utl, &words(&in_use), b"", &[]);
    assert!(output.code == 1 && output.err.contains("in use"), "{output:?}");
    let folder = member.stop();
    let data = folder.path().join("data");
    let db = data.join("member/snap/db");
    let (size, want) = (db.metadata().unwrap().len(), ask("3.6", &data, &CONTENTS));
    let line = format!("defrag --data-dir '{}'", data.display());
    let output = ours(Tool::Utl, &words(&line), b"", &[]);
    assert_eq!((output.code, output.text()), (0, String::new()));
    assert!(output.err.starts_with("finished defragmenting directory"), "{output:?}");
    assert!(db.metadata().unwrap().len() < size, "{size}");
    assert_eq!(plain(&ask("3.6", &data, &CONTENTS)), plain(&want));
    let migrate = |version: &str| {
        let line = format!("migrate --data-dir '{}' --target-version {version}", data.display());
        ours(Tool::Utl, &words(&line), b"", &[])
    };
    let version = || {
        let line = words(&format!("snapshot status '{}' -w json", db.display()));
        theirs(Tool::Utl, "3.6", &line, b"", &[]).good()
    };
    for (to, stored) in [("3.6", "3.6.0"), ("3.5", ""), ("3.7", "3.7.0"), ("3.6", "3.6.0")] {
        let output = migrate(to);
        assert_eq!(output.code, 0, "{output:?}");
        assert!(version().contains(&format!("\"version\":\"{stored}\"")), "{to}: {}", version());
    }
    assert_eq!(migrate("3.8").code, 1);
    assert_eq!(plain(&ask("3.6", &data, &CONTENTS)), plain(&want));
    assert_eq!(std::fs::read_dir(data.join("member/snap")).unwrap().count(), 1, "no file is left");
}

/// Our tool accepts the same directories as upstream's, and keeps their permissions.
#[test]
#[ignore = "needs upstream's etcd"]
fn a_member_is_restored_into_any_empty_directory() {
    let folder = tempfile::tempdir().unwrap();
    let path = snapshot(folder.path(), "3.6");
    let restore = |tool: &dyn Fn(&[String]) -> Output, to: &Path, more: &str| {
        let (from, to) = (path.display(), to.display());
        tool(&words(&format!("snapshot restore '{from}' --data-dir '{to}'{more}")))
    };
    let own = |line: &[String]| ours(Tool::Utl, line, b"", &[]);
    let upstreams = |line: &[String]| theirs(Tool::Utl, "3.6", line, b"", &[]);
    for (name, tool) in [("own", &own as &dyn Fn(&[String]) -> Output), ("other", &upstreams)] {
        let disk = folder.path().join(format!("{name}-disk"));
        std::fs::create_dir(&disk).unwrap();
        std::fs::set_permissions(&disk, Permissions::from_mode(0o750)).unwrap();
        let link = folder.path().join(format!("{name}-link"));
        symlink(&disk, &link).unwrap();
        let output = restore(tool, &link, "");
        assert_eq!(output.code, 0, "{name}: {output:?}");
        assert!(link.is_symlink() && disk.join("member/snap/db").exists(), "{name}");
        assert_eq!(disk.metadata().unwrap().permissions().mode() & 0o777, 0o750, "{name}");
        assert_eq!(std::fs::read_dir(&disk).unwrap().count(), 1, "{name}: nothing else is there");
        assert_eq!(restore(tool, &link, "").code, 1, "{name}: it is not empty any more");
    }
    assert!(ask("3.6", &folder.path().join("own-disk"), &["get a"])[0].contains("a\\n3"));

    // The root of a volume holds `lost+found`. It is accepted for the data and for the log.
    let (data, wal) = (folder.path().join("data"), folder.path().join("wal"));
    for volume in [&data, &wal] {
        std::fs::create_dir_all(volume.join("lost+found")).unwrap();
    }
    let apart = format!(" --wal-dir '{}'", wal.display());
    let output = restore(&own, &data, &apart);
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(std::fs::read_dir(&wal).unwrap().count(), 2);
    let again = restore(&own, &folder.path().join("more"), &apart);
    assert_eq!(again.errors(), [format!("Error: wal-dir \"{}\" exists", wal.display())]);
    let nowhere = folder.path().join("nowhere");
    symlink(folder.path().join("gone"), &nowhere).unwrap();
    let output = restore(&own, &nowhere, "");
    assert!(output.code == 1 && output.err.contains("create that directory first"), "{output:?}");
}

/// If root changes a member's files by hand, the member's own user must still be able to use them.
#[test]
#[ignore = "needs root"]
fn rewritten_files_keep_their_owner() {
    assert_files_stay_usable("3.6", (12_345, 12_345));
}

#[test]
fn rewritten_files_keep_their_permissions() {
    assert_files_stay_usable(BUNDLED, owner_of(tempfile::tempdir().unwrap().path()));
}

fn assert_files_stay_usable(version: &str, owner: (u32, u32)) {
    let member = Member::start(version);
    let endpoint = format!("--endpoints={}", member.endpoint());
    let save = |to: &Path| {
        let mut line = words(&format!("snapshot save '{}'", to.display()));
        line.push(endpoint.clone());
        ours(Tool::Ctl, &line, b"", &[])
    };
    let backups = tempfile::tempdir().unwrap();
    let (target, link) = (backups.path().join("s.db"), backups.path().join("latest.db"));
    let give = |path: &Path| chown(path, Some(owner.0), Some(owner.1)).unwrap();
    give(backups.path());
    save(&target).good();
    assert_eq!((owner_of(&target), mode_of(&target)), (owner, 0o600));
    std::fs::set_permissions(&target, Permissions::from_mode(0o640)).unwrap();
    symlink("s.db", &link).unwrap();
    save(&link).good();
    assert!(link.is_symlink(), "it still leads to the file");
    assert_eq!((owner_of(&target), mode_of(&target)), (owner, 0o640), "as the last one");
    for place in ["/dev/null", "/dev/stdout", "/tmp"] {
        let output = save(Path::new(place));
        assert!(
            output.code != 0 && output.err.contains("not a regular file"),
            "{place}: {output:?}"
        );
    }

    let folder = member.stop();
    let data = folder.path().join("data");
    let db = data.join("member/snap/db");
    for path in [&data, &data.join("member"), &data.join("member/snap"), &db] {
        give(path);
    }
    for line in ["defrag", "migrate --target-version 3.5", "migrate --target-version 3.6"] {
        let line = format!("{line} --data-dir '{}'", data.display());
        let output = ours(Tool::Utl, &words(&line), b"", &[]);
        assert_eq!(output.code, 0, "{output:?}");
        assert_eq!((owner_of(&db), mode_of(&db)), (owner, 0o600), "{line}");
    }
    let restored = backups.path().join("restored");
    let (from, to) = (target.display(), restored.display());
    let line = format!("snapshot restore '{from}' --data-dir '{to}'");
    assert_eq!(ours(Tool::Utl, &words(&line), b"", &[]).code, 0);
    let wal = restored.join("member/wal/0000000000000000-0000000000000000.wal");
    for path in [&restored, &restored.join("member"), &db_path(&restored), &wal] {
        assert_eq!(owner_of(path), owner, "{}", path.display());
    }
}

fn owner_of(path: &Path) -> (u32, u32) {
    let metadata = path.metadata().unwrap();
    (metadata.uid(), metadata.gid())
}

fn mode_of(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}
