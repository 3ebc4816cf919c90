//! Tests of agents that start while the KMS is away: what they store, and the alarm until
//! somebody runs a rewrap with the recovery key.

use crate::support::fake::{Fake, Fault};
use crate::support::kms::{KMS, Kms};
use crate::support::{Site, database, files};
use holdfast_agent::config::Config;
use holdfast_agent::context::Context;
use holdfast_agent::daemon::cycle::Job;
use holdfast_agent::daemon::jobs::Worker;
use holdfast_agent::daemon::run::{Parts, RunEnd, once};
use holdfast_agent::report::state::AgentState;
use holdfast_vault::fallback::fallbacks;
use holdfast_vault::format::SystemEntropy;
use holdfast_vault::init::VaultOptions;
use holdfast_vault::keys::{
    KmsConfig, KmsService, Providers, RecoveryKey, Sealing, parse_encryption_config,
};
use holdfast_vault::vault::Vault;
use holdfast_vault::{Store, StoreOptions};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};
use tokio::sync::mpsc;

const ALONE: &str = "opened by the recovery key alone";

/// A vault that a KMS and a recovery key open, and a member.
struct Place {
    site: Site,
    service: Arc<Kms>,
    recovery_key: RecoveryKey,
    fake: Fake,
    url: String,
}

impl Place {
    async fn new() -> Place {
        let site = Site { folder: tempfile::tempdir().unwrap() };
        std::fs::write(site.path("keys.yaml"), KMS).unwrap();
        let (fake, url) = Fake::start(database(), Fault::None).await;
        let recovery_key = RecoveryKey::random(&mut SystemEntropy);
        let place = Place { site, service: Arc::default(), recovery_key, fake, url };
        Vault::init(place.store(), VaultOptions::new(place.providers())).await.unwrap();
        place
    }

    fn store(&self) -> Store {
        let options = StoreOptions { create: true, ..StoreOptions::default() };
        Store::open(&self.site.url(), options).unwrap()
    }

    fn providers(&self) -> Providers {
        let config = parse_encryption_config(KMS).unwrap();
        let service = &mut |_: &KmsConfig| self.service.clone() as Arc<dyn KmsService>;
        let providers = Providers::from_config(&config, Sealing::Required, service);
        providers.with_recipient(Some(self.recovery_key.recipient()))
    }

    fn config(&self) -> Config {
        let public = self.recovery_key.recipient().to_text();
        let text = format!(
            "etcd: {{endpoints: ['{}'], requestTimeout: 1m}}\n\
             vault:\n  url: {}\n  encryptionConfig: keys.yaml\n  \
             recoveryRecipient: {public}\nstateDirectory: state\n",
            self.url,
            self.site.url()
        );
        Config::parse(&text, &self.site.path("agent.yaml")).unwrap()
    }

    fn parts(&self) -> Parts {
        let service = self.service.clone();
        Parts::new(Arc::new(move |_: &KmsConfig| service.clone()))
    }

    /// Runs one backup in a process of its own; gives its alarms or its error.
    async fn once(&self) -> Result<Vec<String>, String> {
        let (_terminate, signals) = mpsc::channel(1);
        match once(self.config(), self.parts(), signals).await {
            Ok(RunEnd::Backup(report)) => {
                Ok(report.alarms.into_iter().map(|alarm| alarm.text).collect())
            }
            other => Err(other.unwrap_err().to_string()),
        }
    }

    fn worker(&self) -> (Worker, Context) {
        let state = AgentState::load(&self.site.path("state")).unwrap();
        let context = Context::new(Arc::new(self.config()), self.parts().env, state);
        (Worker::new(context.clone(), self.parts().drill, Arc::default()), context)
    }

    fn chains(&self) -> Vec<PathBuf> {
        let folder = self.site.path("vault/relief");
        if folder.exists() { files(&folder) } else { Vec::new() }
    }
}

/// The alarms about fallback chains that only the recovery key opens.
fn locked_chains(alarms: &[String]) -> Vec<&str> {
    alarms.iter().map(String::as_str).filter(|alarm| alarm.contains(ALONE)).collect()
}

fn texts(state: &AgentState) -> Vec<String> {
    state.problems.alarms().map(|alarm| alarm.text).collect()
}

/// Without the pause, every start of an agent while the KMS is away would store another
/// whole copy of the database.
#[tokio::test(flavor = "multi_thread")]
async fn restarts_without_the_kms_begin_one_fallback_chain_an_hour() {
    let place = Place::new().await;
    place.once().await.unwrap();
    place.service.is_down.store(true, Ordering::Relaxed);
    let alarms = place.once().await.unwrap();
    assert!(alarms.iter().any(|alarm| alarm.contains("lies in the fallback chain")), "{alarms:?}");
    let (first, streams) = (place.chains(), place.fake.streams.load(Ordering::SeqCst));
    assert_eq!(first.len(), 1);
    let stored = files(&place.site.path("vault"));
    for _ in 0..2 {
        let error = place.once().await.unwrap_err();
        for words in ["no socket", "fallback chain", "at the earliest", "kept in the spool"] {
            assert!(error.contains(words), "{words}: {error}");
        }
    }
    assert_eq!(
        place.fake.streams.load(Ordering::SeqCst),
        streams,
        "etcd was not asked for a stream"
    );
    // A daemon keeps a stream in the spool meanwhile.
    let (mut worker, context) = place.worker();
    let error = worker.run(Job::Backup).await.error.unwrap();
    assert!(error.contains("waits in the spool in"), "{error}");
    assert!(context.metrics.waiting.get() > 1e9);
    assert_eq!(files(&place.site.path("vault")), stored, "nothing was stored");

    // An hour later the waiting stream goes into a fallback chain of its own.
    let hour_ago = SystemTime::now() - Duration::from_secs(3600);
    let file = std::fs::File::options().write(true).open(&first[0]).unwrap();
    file.set_modified(hour_ago).unwrap();
    let (mut later, context) = place.worker();
    assert_eq!(later.run(Job::Backup).await.error, None);
    assert_eq!((place.chains().len(), context.metrics.waiting.get()), (2, 0.0));
}

/// Without the alarm, nobody would notice that some snapshots can only be opened with the recovery
/// key.
#[tokio::test(flavor = "multi_thread")]
async fn locked_fallback_chains_are_an_alarm_until_a_rewrap() {
    let place = Place::new().await;
    place.service.is_down.store(true, Ordering::Relaxed);
    for _ in 0..2 {
        place.once().await.unwrap();
        for chain in place.chains() {
            let file = std::fs::File::options().write(true).open(chain).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_secs(3600)).unwrap();
        }
    }
    place.service.is_down.store(false, Ordering::Relaxed);
    let alarms = place.once().await.unwrap();
    let locked = locked_chains(&alarms);
    assert!(locked.len() == 1 && locked[0].starts_with("2 fallback chains are"), "{alarms:?}");
    assert!(locked[0].contains("vault rewrap --cluster"), "{locked:?}");
    let state = AgentState::load(&place.site.path("state")).unwrap();
    assert_eq!(locked_chains(&texts(&state)), locked);
    assert!(state.last_orphans_ms > 0, "the prune runs in spite of the alarm");

    let (mut worker, context) = place.worker();
    let shown = || {
        let current = context.shared.lock();
        let alarms = locked_chains(&texts(&current.state)).join("; ");
        (context.metrics.recovery_only_chains.get(), alarms)
    };
    worker.run(Job::Backup).await;
    assert_eq!(shown(), (2, locked[0].to_owned()));
    // A backup does not list the chains again; a LIST would find nothing now.
    let (folder, elsewhere) = (place.site.path("vault/relief"), place.site.path("relief"));
    std::fs::rename(&folder, &elsewhere).unwrap();
    worker.run(Job::Backup).await;
    assert_eq!(shown(), (2, locked[0].to_owned()));
    std::fs::rename(&elsewhere, &folder).unwrap();

    // A rewrap with the recovery key.
    for (left, says) in [(1, "1 fallback chain is"), (0, "")] {
        let fallback = fallbacks(&place.store()).await.unwrap()[left].cluster;
        let recovery_key = RecoveryKey::parse(&place.recovery_key.to_text()).unwrap();
        let options = VaultOptions::new(place.providers().with_recovery_key(recovery_key));
        let options = VaultOptions { cluster: Some(fallback), ..options };
        let mut vault = Vault::open(place.store(), options).await.unwrap();
        assert_eq!(vault.rewrap().await.unwrap().rewrapped, 2);
        let job = if left > 0 { Job::Backup } else { Job::Rewrap };
        worker.run(job).await;
        let (metric, alarm) = shown();
        assert_eq!(metric, i64::try_from(left).unwrap());
        assert!(alarm.starts_with(says) && alarm.is_empty() == (left == 0), "{alarm}");
    }
}
