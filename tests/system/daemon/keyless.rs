//! An agent starts while the KMS is unreachable. With a recovery key, backups continue;
//! without one, the stream waits in the spool.

use super::recorded::{Damage, files};
use super::running::{Agent, QUICK, cluster, configure};
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::kms::KeyPlugin;
use holdfast_tests::objects::{Object, object};
use holdfast_tests::site::{Provider, Site};
use std::path::Path;
use std::time::{Duration, SystemTime};

const DONE: &str = "holdfast_jobs_completed_total{job=\"round\"}";
const AWAITING: &str = "holdfast_jobs_failed_total{job=\"round\",kind=\"keys\"}";
const SERVICE: &str = "holdfast_key_service_reachable";

async fn vault_of(plugin: &KeyPlugin) -> (Etcd, Site) {
    let (etcd, site) = cluster(30).await;
    let key = "/registry/secrets/team/password".to_owned();
    let secret = Object { key, value: b"in-a-kubernetes-secret".to_vec() };
    contents::put(&etcd.client(), [secret].into_iter(), 1).await.unwrap();
    site.write_keys(&[Provider::Kms("hsm", plugin.endpoint())]);
    (etcd, site)
}

/// The word with this prefix in the output.
fn word(output: &str, mark: &str) -> String {
    let found = output.split_whitespace().find(|word| word.starts_with(mark));
    found.unwrap_or_else(|| panic!("no {mark} in\n{output}")).to_owned()
}

/// Creates the vault. Gives its recovery key, which is also in the file `paper`.
pub(super) fn init_with_recovery_key(site: &Site) -> String {
    let keys = site.keys().display().to_string();
    let made = ["vault", "init", site.url(), "--keys", &keys, "--recovery"];
    // This output is the only place for the recovery key, so it is not recorded.
    let made = site.command(&made).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    site.record_output(&String::from_utf8_lossy(&made.stderr));
    let made = String::from_utf8(made.stdout).unwrap();
    let (recovery_key, public) = (word(&made, "HFKEY-"), word(&made, "HFPUB-"));
    std::fs::write(site.path("paper"), recovery_key.to_lowercase()).unwrap();
    configure(site, QUICK, &format!("  recoveryRecipient: {public}\n"));
    recovery_key
}

/// Gives all objects of a chain this date in the store.
pub(super) fn set_dates(chain: &Path, date: SystemTime) {
    for path in files(chain, "").keys() {
        // The agent may have renamed an upload meanwhile.
        let Ok(file) = std::fs::File::open(path) else { continue };
        file.set_modified(date).unwrap();
    }
}

/// The vault goes on after a fallback chain. The chain's dates decide nothing.
async fn assert_only_a_mark_supersedes(site: &Site, etcd: &Etcd, chain: &Path) {
    contents::put(&etcd.client(), (120..125).map(|index| object(31, index, 1)), 1).await.unwrap();
    site.back_up().await;
    let export = async |name: &str| {
        let file = site.path(name).display().to_string();
        site.run(&site.on_vault(&["vault", "export", "--to", &file])).await
    };
    set_dates(chain, SystemTime::now());
    let said = export("marked.db").await;
    assert!(said.succeeded, "{}", said.err);

    let mark = format!("{}-", chain.file_name().unwrap().display());
    for path in files(&site.path("vault/relief"), &mark).keys() {
        std::fs::remove_file(path).unwrap();
    }
    set_dates(chain, SystemTime::UNIX_EPOCH);
    let said = export("unmarked.db").await;
    assert!(said.code == 1 && said.err.contains("no agent has confirmed"), "{}", said.err);
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn backups_continue_without_kms_with_a_recovery_key() {
    let mut plugin = KeyPlugin::start();
    let (etcd, site) = vault_of(&plugin).await;
    let recovery_key = init_with_recovery_key(&site);
    site.back_up().await;
    contents::put(&etcd.client(), (100..120).map(|index| object(31, index, 1)), 1).await.unwrap();
    let expected = contents::read(&etcd.client()).await.unwrap();

    plugin.kill();
    std::fs::remove_dir_all(site.path("state")).unwrap();
    let mut agent = Agent::start(&site, &[]);
    agent.until(DONE, |done| done >= 1.0).await;
    assert_eq!(agent.metric(SERVICE), Some(0.0));
    assert_eq!(agent.metric("holdfast_recovery_only_seeds"), Some(2.0));
    assert_eq!(agent.metric("holdfast_alarms"), Some(1.0));
    let (status, reason) = agent.page("/healthz").unwrap();
    assert!(status != 200 && reason.contains("KMS is unreachable"), "{status} {reason}");

    // The printed recovery key alone restores the newest snapshot, from the fallback chain, without
    // a KMS.
    let fallback = std::fs::read_dir(site.path("vault/relief")).unwrap().next().unwrap().unwrap();
    let fallback = std::fs::read_dir(fallback.path()).unwrap().next().unwrap().unwrap();
    let fallback = fallback.file_name().into_string().unwrap();
    let recovery_key_file = site.path("paper").display().to_string();
    let data_dir = site.path("restored").display().to_string();
    let restore = ["restore", "--from", site.url(), "--recovery-key-file", &recovery_key_file];
    let place = ["--name", "copy", "--data-dir", &data_dir, "--peer-url"];
    let revision = expected.revision.to_string();
    let state = ["--cluster", &fallback, "--revision", &revision];
    let rest = [&["http://127.0.0.1:2380", "--bump", "none"][..], &state].concat();
    site.succeed(&[&restore[..], &place, &rest].concat()).await;
    let options = Options::new(any_etcd()).with_data_dir(&site.path("restored"));
    let restored = Etcd::start_with(options).await;
    let found = contents::read(&restored.client()).await.unwrap();
    assert_eq!(expected.differences(&found), Vec::<String>::new());
    let list = ["snapshots", "--from", site.url(), "--recovery-key-file", &recovery_key_file];
    let output = site.succeed(&list).await;
    assert!(output.err.contains(&fallback), "the fallback chain is mentioned: {}", output.err);

    // The vault's own state is older, whatever the store's clock says about the fallback chain.
    let chain = site.path(&format!("vault/c/{fallback}"));
    set_dates(&chain, SystemTime::now() - Duration::from_secs(3 * 86_400));
    let exported = site.path("exported.db").display().to_string();
    let export = [&["vault", "export", "--to", &exported], &list[1..]].concat();
    let refusal = site.refuse(&export).await;
    assert!(refusal.contains("a fallback chain has a newer state"), "{refusal}");
    // An expiry rule removes the first commit before the others.
    let commits = files(&chain, "/commit/");
    let lost = Damage::Lost.to(commits.keys().next().unwrap());
    let refusal = site.refuse(&export).await;
    assert!(refusal.contains("a fallback chain has a newer state"), "{refusal}");
    drop(lost);

    // The KMS returns: the missing wrapped keys are added, the alarm ends, and the service
    // alone opens the fallback chain.
    plugin.restart();
    agent.until("holdfast_recovery_only_seeds", |keys| keys == 0.0).await;
    agent.until(DONE, |done| done >= 2.0).await;
    assert_eq!(files(&site.path("vault/relief"), &format!("{fallback}-")).len(), 1, "it is marked");
    agent.until("holdfast_alarms", |alarms| alarms == 0.0).await;
    assert_eq!(agent.metric(SERVICE), Some(1.0));
    assert_eq!(agent.page("/healthz").unwrap().0, 200);
    drop(agent);
    site.succeed(&site.on_vault(&["vault", "check", "--level", "2", "--cluster", &fallback])).await;

    assert_only_a_mark_supersedes(&site, &etcd, &chain).await;

    let dashed = recovery_key.trim_start_matches("HFKEY-");
    for form in [dashed.to_owned(), dashed.replace('-', "")] {
        site.assert_not_printed(&[form.as_bytes(), form.to_lowercase().as_bytes()]);
    }
    site.assert_not_printed(&[b"in-a-kubernetes-secret"]);
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn without_recovery_key_the_stream_waits_in_the_spool() {
    let mut plugin = KeyPlugin::start();
    let (mut etcd, site) = vault_of(&plugin).await;
    site.init().await;
    configure(&site, QUICK, "");
    let expected = contents::read(&etcd.client()).await.unwrap();
    plugin.kill();
    let config = site.path("agent.yaml").display().to_string();
    // With --once the process ends, and its spool with it.
    let once = site.refuse(&["agent", "--once", "--config", &config]).await;
    for words in ["nothing was stored or kept in the spool", "again", "recovery-key", "kek-1"] {
        assert!(once.contains(words), "{words}: {once}");
    }
    let mut agent = Agent::start(&site, &[]);
    agent.until(AWAITING, |failed| failed >= 2.0).await;
    assert_eq!(agent.metric(SERVICE), Some(0.0));
    assert!(agent.metric("holdfast_spool_waiting_timestamp_seconds").unwrap() > 1e9);
    let (status, reason) = agent.page("/healthz").unwrap();
    assert_ne!(status, 200);
    for words in ["waits in the spool in", "is lost if the agent stops", "kek-1"] {
        assert!(reason.contains(words), "{words}: {reason}");
    }
    assert!(
        !site.path("vault/relief").exists(),
        "without a recovery key there is no fallback chain"
    );
    let asked = agent.log().matches("Received the whole stream.").count();
    assert_eq!(asked, 1, "etcd was read once\n{}", agent.tail());

    // The cluster is lost, then the KMS returns: the waiting stream is stored.
    etcd.kill().await;
    plugin.restart();
    agent.until(DONE, |done| done >= 1.0).await;
    agent.until("holdfast_spool_waiting_timestamp_seconds", |taken| taken == 0.0).await;
    assert_eq!(agent.metric("holdfast_alarms"), Some(0.0));
    drop(agent);
    let data_dir = site.restore("restored", "3.6", &["--bump", "none"]).await;
    let restored = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
    let found = contents::read(&restored.client()).await.unwrap();
    assert_eq!(expected.differences(&found), Vec::<String>::new());
}

/// Everybody can read the key in the example file, so it protects nothing.
#[tokio::test]
async fn vault_init_refuses_the_example_key() {
    let site = Site::on_disk();
    let example = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("etc/encryption.yaml");
    let example = example.display().to_string();
    let message = site.refuse(&["vault", "init", site.url(), "--keys", &example]).await;
    assert!(message.contains("example file") && message.contains("/dev/urandom"), "{message}");
    assert!(!site.path("vault").exists(), "no vault was created");
}
