//! Complete vaults that released versions wrote. Every later version must restore them.
//!
//! `tests/golden/vaults/<name>/` is a store as it was on disk. `<name>.txt` beside it describes the
//! content of its snapshots: digests of the records and of the small buckets, and whether it is
//! contested. `golden_vaults/scenes.rs` contains the code that made each vault. Each vault must
//! open with its own keys, pass a check up to level L2, match its description, and accept a further
//! commit.
//!
//! To make a missing vault, run this test with HOLDFAST_WRITE_GOLDEN=1. It never overwrites an
//! existing one, because that was released.

#[path = "golden_vaults/scenes.rs"]
mod scenes;

use crate::support::{check_all, read_inline};
use holdfast_vault::vault::Vault;
use holdfast_vault::{Store, StoreOptions};
use scenes::{SCENES, Scene, Setup};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/vaults")
}

fn hex(digest: &[u8]) -> String {
    digest.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

/// A line for the chain and one for each snapshot.
async fn describe(vault: &mut Vault) -> String {
    let head = vault.head();
    let timelines = head.timeline.as_ref().map_or(0, |timeline| timeline.since_number);
    let (pins, holds) = (head.pins.len(), head.holds.len());
    let mut text = format!(
        "head {} floor {} epoch {} lineage since {timelines} pins {pins} holds {holds}\n",
        head.number, head.floor, head.epoch
    );
    if let Some(policy) = vault.agent_policy() {
        let (kept, zone) = (policy.retention, policy.zone);
        writeln!(text, "the agent keeps {kept}, days in {zone}, grace {:?}", policy.grace).unwrap();
    }
    for entry in vault.snapshots() {
        let (records, verified) = read_inline(vault, entry.number).await.unwrap();
        assert_eq!(verified.digest_compared, !entry.contested, "snapshot {}", entry.number);
        let mut digest = Sha256::new();
        for record in &records {
            digest.update(record.rev.0.to_be_bytes());
            digest.update(record.rev.1.to_be_bytes());
            digest.update([u8::from(record.tombstone)]);
            digest.update((record.value.len() as u64).to_be_bytes());
            digest.update(&record.value);
        }
        let reader = vault.reader(entry.number).await.unwrap();
        let mut buckets = Sha256::new();
        for bucket in reader.buckets() {
            buckets.update(&bucket.name);
            for entry in reader.bucket(bucket).await.unwrap() {
                buckets.update((entry.key.len() as u64).to_be_bytes());
                buckets.update(&entry.key);
                buckets.update((entry.value.len() as u64).to_be_bytes());
                buckets.update(&entry.value);
            }
        }
        let spilled = reader.buckets().iter().filter(|bucket| bucket.spill.is_some()).count();
        let classes: BTreeSet<i32> =
            reader.body().segments.iter().map(|segment| segment.class).collect();
        writeln!(
            text,
            "snapshot {} revision {} compacted {} proven {} contested {} classes {classes:?} \
             spilled {spilled} records {} {} buckets {}",
            entry.number,
            entry.revision,
            entry.compact_revision,
            entry.proven_level,
            entry.contested,
            records.len(),
            hex(&digest.finalize()),
            hex(&buckets.finalize()),
        )
        .unwrap();
    }
    for version in crate::node_files::kept(vault).await {
        writeln!(text, "files {version}").unwrap();
    }
    if let Some(claim) = &vault.head().claim {
        writeln!(text, "claim of {} replaces {:?}", claim.installation, claim.replaced_cluster_ids)
            .unwrap();
    }
    if vault.head().packs_log {
        writeln!(text, "packs {}", vault.chain().packs().iter().count()).unwrap();
    }
    text + &describe_log(vault).await
}

async fn describe_log(vault: &Vault) -> String {
    let epochs = vault.head().log_epochs().len();
    if epochs == 0 {
        return String::new();
    }
    let (tail, records) = crate::log::follow(vault, holdfast_vault::log::Until::End).await;
    let digest = hex(&Sha256::digest(
        records.iter().flat_map(|record| record.value.clone()).collect::<Vec<_>>(),
    ));
    format!(
        "log epochs {epochs} through {} time {} gap {} values {digest}\n",
        tail.through,
        tail.time_ms,
        tail.obstacle.is_some()
    )
}

/// Writes the vault of a scene from memory to a folder.
async fn write_vault(scene: &Scene) {
    let setup = Setup::new();
    let mut vault = (scene.create)(setup.clone()).await;
    let text = describe(&mut vault).await;
    let store = setup.store();
    for object in store.list_all("", 10_000).await.unwrap() {
        let bytes = store.get(&object.name, 1 << 24).await.unwrap();
        let path = folder().join(scene.name).join(&object.name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
    std::fs::write(folder().join(format!("{}.txt", scene.name)), text).unwrap();
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for item in std::fs::read_dir(from).unwrap() {
        let item = item.unwrap();
        let target = to.join(item.file_name());
        if item.file_type().unwrap().is_dir() {
            copy(&item.path(), &target);
        } else {
            std::fs::copy(item.path(), target).unwrap();
        }
    }
}

#[tokio::test]
async fn vaults_of_released_versions_restore_and_accept_commits() {
    if std::env::var_os("HOLDFAST_WRITE_GOLDEN").is_some() {
        for scene in SCENES.iter().filter(|scene| !folder().join(scene.name).exists()) {
            write_vault(scene).await;
        }
    }
    for scene in SCENES {
        let name = scene.name;
        let copied = tempfile::tempdir().unwrap();
        copy(&folder().join(name), copied.path());
        let address = copied.path().display().to_string();
        let store = Store::open(&address, StoreOptions::default()).unwrap();
        let mut vault = Vault::open(store, (scene.options)(99)).await.unwrap();
        let expected = std::fs::read_to_string(folder().join(format!("{name}.txt"))).unwrap();
        assert_eq!(describe(&mut vault).await, expected, "{name}");

        let report = vault.check(&check_all()).await.unwrap();
        let holes = usize::from(expected.contains("gap true"));
        assert_eq!(report.findings.len(), holes, "{name}: {:?}", report.findings);
        assert_eq!(report.sound.len(), vault.snapshots().len(), "{name}");

        let newest = vault.snapshots().last().unwrap().number;
        let number = vault.pin(newest, "still written to", 0).await.unwrap();
        assert_eq!(vault.head().number, number, "{name}");
    }
}

#[tokio::test]
async fn a_fingerprint_that_a_released_version_printed_still_passes() {
    let printed = "8f2ebc96-3ba8f0e0-1bccad68-ddd20e79-c8a76121-567ef1f4-630b7c5d-4d00fba7";
    let open = |fingerprint: String| {
        let address = folder().join("plain").display().to_string();
        let mut options = crate::support::options(1);
        options.fingerprint = Some(fingerprint);
        Vault::open(Store::open(&address, StoreOptions::default()).unwrap(), options)
    };
    let vault = open(printed.to_owned()).await.unwrap();
    assert_eq!(vault.id_fingerprint(), printed);
    assert_eq!(
        vault.fingerprint(),
        "84c0b078-3382cebd-3788e23e-721c4096-45731c14-22fc98b5-0fa7b90a-3eeac07d"
    );
    let error = open(printed.replace("8f2e", "8f2f")).await.unwrap_err();
    assert!(matches!(error, holdfast_vault::VaultError::Fingerprint { .. }), "{error}");
}

/// The golden vault of each scene contains what the scene is meant to show, and so does a new one.
#[tokio::test]
async fn each_scene_still_shows_its_feature() {
    for scene in SCENES {
        let new = describe(&mut (scene.create)(Setup::new()).await).await;
        let golden = std::fs::read_to_string(folder().join(format!("{}.txt", scene.name))).unwrap();
        for text in [golden, new] {
            assert!((scene.shows)(&text), "{}: {text}", scene.name);
        }
    }
}

#[tokio::test]
async fn the_folders_of_a_node_are_read_as_they_were_written() {
    let address = folder().join("folders").display().to_string();
    let store = Store::open(&address, StoreOptions::default()).unwrap();
    let vault = Vault::open(store, crate::support::options(1)).await.unwrap();
    let node = vault.chain().read_files(vault.chain().all_files()[0]).await.unwrap();
    assert!(node == scenes::node_with_folders());
}
