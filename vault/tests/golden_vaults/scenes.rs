//! The code that made the golden vaults. Each scene shows one feature that a reader must support.

use crate::support::{CONFIG, Etcd, ManualClock, keep_newest, options_with, providers, snapshot};
use futures::future::LocalBoxFuture;
use holdfast_policies::prune::Grace;
use holdfast_policies::retention::RetentionPolicy;
use holdfast_vault::chain::rules::ChainLimits;
use holdfast_vault::format::{SeededEntropy, SegmentSettings};
use holdfast_vault::init::VaultOptions;
use holdfast_vault::keys::{Providers, RecoveryKey, Sealing, parse_encryption_config};
use holdfast_vault::proto::{Claim, NodeFiles, NodeFolder, Report};
use holdfast_vault::prune::{AgentPolicy, PruneOptions};
use holdfast_vault::snapshot::SnapshotOptions;
use holdfast_vault::store::faults::Clocked;
use holdfast_vault::vault::Vault;
use holdfast_vault::{Store, StoreOptions};
use object_store::ObjectStore;
use object_store::memory::InMemory;
use std::sync::Arc;

/// A golden vault.
pub struct Scene {
    pub name: &'static str,
    /// The options to open it; the argument seeds the random numbers.
    pub options: fn(u64) -> VaultOptions,
    pub create: fn(Setup) -> LocalBoxFuture<'static, Vault>,
    /// Whether the description shows the scene's feature.
    pub shows: fn(&str) -> bool,
}

pub const SCENES: &[Scene] = &[
    Scene {
        name: "plain",
        options: sealed,
        create: |setup| Box::pin(plain(setup)),
        shows: |text| text.contains("classes {1, 2}") && text.lines().count() == 3,
    },
    Scene {
        name: "pruned",
        options: sealed,
        create: |setup| Box::pin(pruned(setup)),
        // Class 3 is a segment that was copied forward.
        shows: |text| text.contains(", 3}") && text.contains("pins 1 holds 1"),
    },
    Scene {
        name: "fork",
        options: sealed,
        create: |setup| Box::pin(fork(setup)),
        shows: |text| text.contains("lineage since 3"),
    },
    Scene {
        name: "contested",
        options: sealed,
        create: |setup| Box::pin(contested(setup)),
        shows: |text| text.contains("contested true") && text.contains(", 4}"),
    },
    Scene {
        name: "spilled",
        options: sealed,
        create: |setup| Box::pin(spilled(setup)),
        shows: |text| text.contains("spilled 1"),
    },
    Scene {
        name: "writers",
        options: sealed,
        create: |setup| Box::pin(writers(setup)),
        shows: |text| text.lines().count() == 3,
    },
    Scene {
        name: "pages",
        options: sealed,
        create: |setup| Box::pin(pages(setup)),
        shows: |text| text.lines().count() == 9,
    },
    Scene {
        name: "recovery",
        // With the recovery key alone.
        options: |seed| VaultOptions {
            providers: Providers::from_recovery_key(recovery_key()),
            ..sealed(seed)
        },
        create: |setup| Box::pin(simple(setup, recoverable)),
        shows: |text| text.lines().count() == 2,
    },
    Scene {
        name: "aescbc",
        options: |seed| keyed(AESCBC, seed),
        create: |setup| Box::pin(simple(setup, |seed| keyed(AESCBC, seed))),
        shows: |text| text.lines().count() == 2,
    },
    Scene {
        name: "secretbox",
        options: |seed| keyed(SECRETBOX, seed),
        create: |setup| Box::pin(simple(setup, |seed| keyed(SECRETBOX, seed))),
        shows: |text| text.lines().count() == 2,
    },
    Scene {
        // Each wrap is stored twice, as in every later vault. The vaults before this one have a
        // single copy.
        name: "copies",
        options: sealed,
        create: |setup| Box::pin(simple(setup, sealed)),
        shows: |text| text.lines().count() == 2,
    },
    Scene {
        name: "folders",
        options: sealed,
        create: |setup| Box::pin(folders(setup)),
        shows: |text| text.contains("files etcd1 settings"),
    },
    Scene {
        name: "files",
        options: sealed,
        create: |setup| Box::pin(files(setup)),
        shows: |text| text.contains("files cp1 new\nfiles cp2 other\nfiles cp1 old"),
    },
    Scene {
        name: "policy",
        options: sealed,
        create: |setup| Box::pin(simple(setup, with_policy)),
        shows: |text| {
            text.contains("the agent keeps the newest 5, 12 monthly, days in Asia/Kolkata")
        },
    },
    Scene {
        name: "log",
        options: sealed,
        create: |setup| Box::pin(log(setup)),
        shows: |text| text.contains("log epochs 3") && text.contains("gap true"),
    },
    Scene {
        name: "packs",
        options: sealed,
        create: |setup| Box::pin(packs(setup)),
        shows: |text| text.contains("packs 2\nlog epochs 2") && text.contains("gap false"),
    },
    Scene {
        name: "claim",
        options: sealed,
        create: |setup| Box::pin(claimed(setup)),
        shows: |text| text.contains("claim of shop/etcd replaces [7]"),
    },
    Scene {
        name: "unsealed",
        options: unsealed,
        create: |setup| Box::pin(simple(setup, unsealed)),
        shows: |text| text.lines().count() == 2,
    },
];

const AESCBC: &str = "aescbc";
const SECRETBOX: &str = "secretbox";
const START_MS: i64 = 1_790_000_000_000;
const HOUR_MS: i64 = 3_600_000;

fn sealed(seed: u64) -> VaultOptions {
    options_with(seed, Arc::new(holdfast_vault::clock::SystemClock))
}

/// Options of an agent that stores its retention policy.
fn with_policy(seed: u64) -> VaultOptions {
    let retention = RetentionPolicy { monthly: 12, ..keep_newest(5) };
    let (zone, grace) = ("Asia/Kolkata".parse().unwrap(), std::time::Duration::from_secs(7_200));
    VaultOptions {
        agent_policy: Some(AgentPolicy { retention, zone, grace, interval: None }),
        ..sealed(seed)
    }
}

fn keyed(kind: &str, seed: u64) -> VaultOptions {
    VaultOptions { providers: providers(&CONFIG.replace("aesgcm", kind)), ..sealed(seed) }
}

fn unsealed(seed: u64) -> VaultOptions {
    let text = "
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: ['*.*']
    providers:
      - identity: {}
";
    let config = parse_encryption_config(text).unwrap();
    let providers = Providers::from_config(&config, Sealing::None, &mut |_| panic!("no kms here"));
    VaultOptions { providers, ..sealed(seed) }
}

fn recovery_key() -> RecoveryKey {
    RecoveryKey::random(&mut SeededEntropy::new(2026))
}

fn recoverable(seed: u64) -> VaultOptions {
    let providers = providers(CONFIG).with_recipient(Some(recovery_key().recipient()));
    VaultOptions { providers, ..sealed(seed) }
}

/// A store in memory, and a clock that the scene moves.
#[derive(Clone)]
pub struct Setup {
    inner: Arc<dyn ObjectStore>,
    clock: Arc<ManualClock>,
}

impl Setup {
    pub fn new() -> Setup {
        let clock = ManualClock::new(START_MS);
        clock.forward(HOUR_MS);
        Setup { inner: Arc::new(Clocked::new(Arc::new(InMemory::new()), clock.clone())), clock }
    }

    pub fn store(&self) -> Store {
        Store::with_backend(self.inner.clone(), "memory", StoreOptions::default())
    }

    fn advance(&self, hours: i64) {
        self.clock.forward(hours * HOUR_MS);
    }

    fn with_clock(&self, options: VaultOptions) -> VaultOptions {
        let limits = ChainLimits { kept_commits: 5, ledger_every: 4, page_entries: 3 };
        VaultOptions { clock: self.clock.clone(), limits, ..options }
    }

    async fn init(&self) -> Vault {
        Vault::init(self.store(), self.with_clock(sealed(1))).await.unwrap()
    }
}

fn small() -> SnapshotOptions {
    SnapshotOptions {
        segment: SegmentSettings { frame_bytes: 1024, zstd_level: 3 },
        target_bytes: Some(4096),
        // Otherwise another thread compresses the last frame, and its size is not yet counted when
        // the segment should end.
        inline: true,
        ..SnapshotOptions::default()
    }
}

fn write_keys(etcd: &mut Etcd, from: usize, to: usize) {
    for i in from..to {
        etcd.put(&format!("/registry/pods/{}", i % 20), 150);
        if i % 5 == 0 {
            etcd.put(&format!("/registry/secrets/{}", i % 3), 120);
        }
    }
}

/// Superseded records, tombstones, secrets, and two snapshots.
async fn plain(setup: Setup) -> Vault {
    let mut vault = setup.init().await;
    let mut etcd = Etcd::new();
    write_keys(&mut etcd, 0, 50);
    etcd.delete("/registry/pods/3");
    snapshot(&mut vault, &etcd, &small()).await;
    write_keys(&mut etcd, 50, 60);
    etcd.delete("/registry/pods/4");
    etcd.compact(etcd.revision - 5);
    setup.advance(1);
    snapshot(&mut vault, &etcd, &small()).await;
    vault
}

/// Many snapshots with compactions, copied segments, a report, a pin, a hold, forgotten and deleted
/// snapshots, ledgers, and a floor above 1.
async fn pruned(setup: Setup) -> Vault {
    let mut vault = setup.init().await;
    let mut etcd = Etcd::new();
    for i in 0..60 {
        etcd.put(&format!("/registry/nodes/{i}"), 200);
        etcd.put(&format!("/registry/pods/{}", i % 20), 200);
    }
    for round in 0..9 {
        write_keys(&mut etcd, 13 * round, 13 * round + 17);
        etcd.compact(etcd.revision - 3);
        let summary = snapshot(&mut vault, &etcd, &small()).await;
        if round == 3 {
            vault.pin(summary.number, "before an upgrade", 0).await.unwrap();
            let (snapshot, level) = (summary.number, 6);
            let report = Report { snapshot, level, passed: true, ..Report::default() };
            vault.report(&report).await.unwrap();
        }
        setup.advance(20 * 24);
        let grace = Grace::default();
        vault.prune(&PruneOptions { grace, ..PruneOptions::new(newest_two()) }).await.unwrap();
    }
    let newest = vault.snapshots().last().unwrap().number;
    vault.hold(newest, "a drill", i64::MAX).await.unwrap();
    vault
}

fn newest_two() -> RetentionPolicy {
    RetentionPolicy { lineages: std::time::Duration::ZERO, ..keep_newest(2) }
}

/// The cluster was restored from elsewhere, which began another history.
async fn fork(setup: Setup) -> Vault {
    let mut vault = setup.init().await;
    let mut etcd = Etcd::new();
    write_keys(&mut etcd, 0, 30);
    let mut other = etcd.clone();
    write_keys(&mut etcd, 30, 60);
    snapshot(&mut vault, &etcd, &small()).await;
    (other.raft_index, other.revision, other.compacted) = (3, 1_000_000, 999_999);
    other.put("/registry/pods/after", 100);
    let options = SnapshotOptions { new_timeline: Some("restored elsewhere".into()), ..small() };
    setup.advance(1);
    snapshot(&mut vault, &other, &options).await;
    vault
}

/// A cluster of `holdfast run`.
async fn claimed(setup: Setup) -> Vault {
    let mut vault = simple(setup, sealed).await;
    let claim = Claim {
        installation: "shop/etcd".into(),
        replaced_cluster_ids: vec![7],
        ..Claim::default()
    };
    assert!(vault.update_claim(&claim).await.unwrap());
    vault
}

/// A member has another value for one record.
async fn contested(setup: Setup) -> Vault {
    let mut vault = setup.init().await;
    let mut etcd = Etcd::new();
    write_keys(&mut etcd, 0, 30);
    snapshot(&mut vault, &etcd, &small()).await;
    etcd.records[7].1.value[0] ^= 1;
    etcd.raft_index += 1;
    setup.advance(1);
    snapshot(&mut vault, &etcd, &small()).await;
    vault
}

/// A bucket other than `key` is larger than 1 MiB.
async fn spilled(setup: Setup) -> Vault {
    let mut vault = setup.init().await;
    let mut etcd = Etcd::new();
    write_keys(&mut etcd, 0, 10);
    let leases = etcd.buckets.get_mut(&b"lease"[..]).unwrap();
    for i in 0u64..1200 {
        leases.insert(i.to_be_bytes().to_vec(), vec![7; 1000]);
    }
    snapshot(&mut vault, &etcd, &small()).await;
    vault
}

/// Two writers commit one after the other.
async fn writers(setup: Setup) -> Vault {
    let mut first = setup.init().await;
    let mut etcd = Etcd::new();
    write_keys(&mut etcd, 0, 10);
    snapshot(&mut first, &etcd, &small()).await;
    write_keys(&mut etcd, 10, 20);
    setup.advance(1);
    let mut second = Vault::open(setup.store(), setup.with_clock(sealed(2))).await.unwrap();
    snapshot(&mut second, &etcd, &small()).await;
    second
}

/// There are more snapshots than fit into a page of the catalogue.
async fn pages(setup: Setup) -> Vault {
    let mut vault = setup.init().await;
    let mut etcd = Etcd::new();
    for round in 0..8 {
        write_keys(&mut etcd, 4 * round, 4 * round + 4);
        snapshot(&mut vault, &etcd, &small()).await;
        setup.advance(1);
    }
    assert!(!vault.head().pages.is_empty(), "no page was written");
    vault
}

async fn simple(setup: Setup, options: fn(u64) -> VaultOptions) -> Vault {
    let mut vault = Vault::init(setup.store(), setup.with_clock(options(1))).await.unwrap();
    let mut etcd = Etcd::new();
    write_keys(&mut etcd, 0, 20);
    snapshot(&mut vault, &etcd, &small()).await;
    vault
}

/// Two nodes, one of them with a version that was replaced.
async fn files(setup: Setup) -> Vault {
    let mut vault = simple(setup, sealed).await;
    for (name, content) in [("cp1", "old"), ("cp2", "other"), ("cp1", "new")] {
        vault.store_files(&crate::node_files::node(name, content)).await.unwrap();
    }
    vault
}

/// A node with a host name, folders and an excluded file.
pub fn node_with_folders() -> NodeFiles {
    let folder = NodeFolder {
        path: "/var/lib/etcd".to_owned(),
        mode: 0o2750,
        uid: 101,
        gid: 102,
        user: "etcd".to_owned(),
        group: "data".to_owned(),
        link: "/var/lib/private/etcd".to_owned(),
        link_text: "private/etcd".to_owned(),
        is_mount: true,
    };
    NodeFiles {
        host: "node1".to_owned(),
        folders: vec![folder],
        excluded: vec!["/etc/ca.key".to_owned()],
        ..crate::node_files::node("etcd1", "settings")
    }
}

async fn folders(setup: Setup) -> Vault {
    let mut vault = simple(setup, sealed).await;
    vault.store_files(&node_with_folders()).await.unwrap();
    vault
}

/// Two epochs that overlap, and a third after a gap.
async fn log(setup: Setup) -> Vault {
    let mut vault = simple(setup, sealed).await;
    let (base, etcd) = (vault.snapshots()[0].revision, Etcd::filled(500, 40));
    for after in [base, base + 3, base + 10] {
        let mut writer = crate::log::begin(&mut vault, after).await.unwrap();
        for more in [0, 4] {
            crate::log::append(&vault, &mut writer, &etcd, after + more).await.unwrap();
        }
    }
    vault
}

/// Two epochs that overlap. Their objects up to the second snapshot are only in packs.
async fn packs(setup: Setup) -> Vault {
    let options = VaultOptions { packs_log: true, ..setup.with_clock(sealed(1)) };
    let (mut vault, mut etcd) = (Vault::init(setup.store(), options).await.unwrap(), Etcd::new());
    write_keys(&mut etcd, 0, 5);
    snapshot(&mut vault, &etcd, &small()).await;
    write_keys(&mut etcd, 5, 30);
    etcd.delete("/registry/pods/3");
    let at_snapshot = etcd.clone();
    write_keys(&mut etcd, 30, 35);
    for (after, ends) in [(6, [10, 10, 20]), (18, [at_snapshot.revision, 40, etcd.revision])] {
        let mut writer = crate::log::begin(&mut vault, after).await.unwrap();
        for through in ends {
            crate::log::append(&vault, &mut writer, &etcd, through).await.unwrap();
        }
    }
    snapshot(&mut vault, &at_snapshot, &small()).await;
    vault.pack(&crate::packs::packing()).await.unwrap();
    setup.advance(25);
    vault.prune(&PruneOptions::new(keep_newest(2))).await.unwrap();
    vault
}
