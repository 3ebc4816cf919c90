//! A vault on a disk that is full or mounted read-only. The disk is real but small, in a mount
//! namespace of its own.

use crate::support::{
    Etcd, check_all, local_store, options, prune_all_but_newest, read_inline, snapshot,
};
use holdfast_vault::chain::ChainError;
use holdfast_vault::snapshot::SnapshotOptions;
use holdfast_vault::vault::Vault;
use holdfast_vault::{Store, StoreError};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// The variable with the disk's path, set in the process that has mounted it.
const MOUNTED: &str = "HOLDFAST_TEST_DISK";

/// A disk in memory that only this process has mounted.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// The disk of this test. `None`: the test has passed in another process, which had the disk.
    fn new(mib: u64) -> Option<SmallDisk> {
        let folder = tempfile::tempdir().unwrap();
        let place = format!("{MOUNTED}={}", folder.path().display());
        let order =
            format!("mount -t tmpfs -o size={mib}m none \"${MOUNTED}\" && exec \"$0\" \"$@\"");
        let wrapper =
            [&place, "unshare", "--user", "--map-root-user", "--mount", "sh", "-c", &order];
        let mounted = || SmallDisk(std::env::var_os(MOUNTED).unwrap().into());
        (!holdfast_peers::passed_in_child(&wrapper)).then(mounted)
    }

    fn mount_read_only(&self) {
        let mut mount = Command::new("mount");
        assert!(mount.args(["-o", "remount,ro"]).arg(&self.0).status().unwrap().success());
    }

    fn store(&self) -> Store {
        local_store(&self.0.join("vault"))
    }

    /// Writes until the disk is full.
    fn fill(&self) {
        let mut ballast = std::fs::File::create(self.0.join("ballast")).unwrap();
        while ballast.write(&[1; 512]).is_ok_and(|written| written > 0) {}
    }

    /// How many bytes can be written now.
    fn free(&self) -> usize {
        let path = self.0.join("probe");
        let mut probe = std::fs::File::create(&path).unwrap();
        let mut free = 0;
        while let Ok(written @ 1..) = probe.write(&[1; 512]) {
            free += written;
        }
        std::fs::remove_file(path).unwrap();
        free
    }
}

/// Writes new records, which are not compressed, and takes a snapshot.
async fn back_up(vault: &mut Vault, etcd: &mut Etcd) -> u64 {
    for key in 0..40 {
        etcd.put(&format!("/registry/secrets/k{key}"), 4_000);
    }
    etcd.compact(etcd.revision);
    let options = SnapshotOptions { inline: true, ..SnapshotOptions::default() };
    snapshot(vault, etcd, &options).await.number
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces"]
async fn a_prune_on_a_full_disk_frees_space() {
    let Some(disk) = SmallDisk::new(6) else { return };
    let mut vault = Vault::init(disk.store(), options(1)).await.unwrap();
    let mut etcd = Etcd::new();
    for _ in 0..4 {
        back_up(&mut vault, &mut etcd).await;
    }
    // No object is condemned long enough yet. The error says what to do.
    let waits = prune_all_but_newest(Duration::from_secs(3_600));
    vault.prune(&waits).await.unwrap();
    disk.fill();
    // A prune by hand.
    let mut vault = Vault::open(disk.store(), options(2)).await.unwrap();
    let refused = vault.prune(&waits).await.unwrap_err();
    assert!(matches!(refused, ChainError::NothingDue { waiting: 1.., .. }), "{refused}");
    assert!(refused.to_string().contains("--grace 0s"), "{refused}");

    let before = disk.free();
    assert!(before < 4_096, "{before} bytes are free");
    let report = vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
    let freed = disk.free();
    assert!(report.swept > 0 && freed > 200_000, "{freed} bytes are free: {report:?}");
    let number = back_up(&mut vault, &mut etcd).await;
    assert_eq!(read_inline(&mut vault, number).await.unwrap().0, etcd.plain());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces"]
async fn a_vault_on_a_read_only_disk_can_be_read_and_checked() {
    let Some(disk) = SmallDisk::new(16) else { return };
    let mut vault = Vault::init(disk.store(), options(1)).await.unwrap();
    let mut etcd = Etcd::new();
    back_up(&mut vault, &mut etcd).await;
    let newest = back_up(&mut vault, &mut etcd).await;
    disk.mount_read_only();

    let mut vault = Vault::open(disk.store(), options(2)).await.unwrap();
    assert_eq!(read_inline(&mut vault, newest).await.unwrap().0, etcd.plain());
    assert!(vault.check(&check_all()).await.unwrap().findings.is_empty());
    let pruning = prune_all_but_newest(Duration::ZERO);
    let plan = vault.plan_prune(&pruning).await.unwrap();
    assert_eq!(plan.verdicts.iter().filter(|verdict| !verdict.is_kept()).count(), 1);
    let refused = vault.prune(&pruning).await.unwrap_err();
    assert!(matches!(refused, ChainError::Store(StoreError::Denied { .. })), "{refused}");
}
