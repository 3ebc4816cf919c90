//! Encryption keys on the command line: wrong, missing, reordered, rotated and removed keys, and a
//! real KMS v2 plugin that fails and rotates its key. Each error names the missing key id, and no
//! output contains a secret.

use holdfast_peers::any_etcd;
use holdfast_tests::contents::{self, Contents};
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::kms::KeyPlugin;
use holdfast_tests::objects::{Object, object};
use holdfast_tests::site::{Login, Provider, Site, assert_encrypted};
use std::time::{Duration, Instant};

/// A value that must appear nowhere outside etcd.
const SECRET_VALUE: &str = "the-password-in-a-kubernetes-secret";
/// The bytes from which the keys are made.
const FIRST: u8 = 0x11;
const SECOND: u8 = 0x22;
const OTHER: u8 = 0x33;
const WRONG: u8 = 0x44;

/// A small cluster with a secret, and a vault with its backup.
async fn vault_of(providers: &[Provider]) -> (Etcd, Site) {
    let etcd = Etcd::start(any_etcd()).await;
    let secret = Object {
        key: "/registry/secrets/team/password".to_owned(),
        value: SECRET_VALUE.as_bytes().to_vec(),
    };
    let objects = (0..40).map(|index| object(31, index, 1)).chain([secret]);
    contents::put(&etcd.client(), objects, 1).await.unwrap();
    let site = Site::on_disk();
    site.configure_agent(&etcd, Login::default());
    site.write_keys(providers);
    site.init().await;
    site.back_up().await;
    (etcd, site)
}

/// The row of one provider in `holdfast vault keys`: its key id, and the whole row. Continuation
/// lines begin with blanks.
async fn key_line(site: &Site, kind: &str, name: &str) -> Option<(String, String)> {
    let output = site.succeed(&site.on_vault(&["vault", "keys"])).await;
    let mut lines = output.out.lines().skip_while(|line| {
        let mut words = line.split_whitespace();
        (words.next(), words.next()) != (Some(kind), Some(name))
    });
    let mut row: Vec<&str> = lines.next()?.split_whitespace().collect();
    let more = lines.take_while(|line| line.starts_with("   "));
    row.extend(more.flat_map(str::split_whitespace));
    Some(((*row.get(2)?).to_owned(), row.join(" ")))
}

/// Checks that all commands that need the keys fail, and that their errors name the key id.
async fn assert_commands_fail(site: &Site, key_id: &str, why: &str) {
    let target = site.path("never").display().to_string();
    let restore = ["restore", "--name", "n", "--data-dir", &target, "--peer-url", "http://h:1"];
    let config = site.path("agent.yaml").display().to_string();
    let lines = [
        site.on_vault(&["snapshots"]),
        site.on_vault(&restore),
        site.on_vault(&["vault", "check"]),
        site.on_vault(&["vault", "rewrap"]),
        ["agent", "--once", "--config", &config].map(str::to_owned).to_vec(),
    ];
    for line in lines {
        let message = site.refuse(&line).await;
        assert!(message.contains(key_id), "{}: the key id {key_id} is missing: {message}", line[0]);
        assert!(message.contains(why), "{}: `{why}` is missing: {message}", line[0]);
    }
    assert!(!site.path("never").exists(), "nothing was created");
}

/// Checks that a restore has the cluster's data.
async fn assert_restores(site: &Site, name: &str, expected: &Contents) {
    site.succeed(&site.on_vault(&["vault", "check", "--level", "2"])).await;
    let data_dir = site.restore(name, "3.6", &["--bump", "none"]).await;
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_data_dir(&data_dir)).await;
    let found = contents::read(&etcd.client()).await.unwrap();
    assert_eq!(expected.differences(&found), Vec::<String>::new());
    assert_eq!(expected.revision, found.revision);
}

#[tokio::test]
async fn local_key_is_rotated_and_the_old_one_removed() {
    let aesgcm = |keys: &[(&'static str, u8)]| Provider::Local("aesgcm", keys.to_vec());
    let first = aesgcm(&[("first", FIRST)]);
    let other = Provider::Local("secretbox", vec![("other", OTHER)]);
    let (etcd, site) = vault_of(std::slice::from_ref(&first)).await;
    let expected = contents::read(&etcd.client()).await.unwrap();
    let (key_id, remark) = key_line(&site, "aesgcm", "first").await.expect("it is in use");
    assert!(remark.contains("in use for new data"), "{remark}");

    // Another key with the same name, another kind of provider, and no key.
    site.write_keys(&[aesgcm(&[("first", WRONG)])]);
    assert_commands_fail(&site, &key_id, "a different one").await;
    site.write_keys(std::slice::from_ref(&other));
    assert_commands_fail(&site, &key_id, "Add that key").await;
    site.write_keys(&[Provider::Identity]);
    assert_commands_fail(&site, &key_id, "Add that key").await;

    // Two keys with one name, and another order: all keys in the file are tried.
    site.write_keys(&[aesgcm(&[("first", WRONG), ("first", FIRST)])]);
    site.snapshots().await;
    site.write_keys(&[other.clone(), aesgcm(&[("second", SECOND), ("first", FIRST)])]);
    let (_, remark) = key_line(&site, "aesgcm", "first").await.expect("it is needed");
    assert!(remark.contains("before you remove it"), "{remark}");

    // The old key is removed too early.
    site.write_keys(std::slice::from_ref(&other));
    assert_commands_fail(&site, &key_id, "Add that key").await;

    // The old key is removed after a rewrap.
    site.write_keys(&[other.clone(), first.clone()]);
    site.succeed(&site.on_vault(&["vault", "rewrap"])).await;
    let (_, remark) = key_line(&site, "secretbox", "other").await.expect("it is in use");
    assert!(remark.contains("in use for new data"), "{remark}");
    if let Some((_, remark)) = key_line(&site, "aesgcm", "first").await {
        assert!(remark.contains("not needed"), "{remark}");
    }
    let again = site.succeed(&site.on_vault(&["vault", "rewrap"])).await;
    assert!(again.out.contains("already"), "{}", again.out);
    site.write_keys(&[other]);
    assert_restores(&site, "after-the-rewrap", &expected).await;
    site.back_up().await;
    assert_eq!(site.snapshots().await.len(), 2);
    let keys = [FIRST, SECOND, OTHER, WRONG].map(Provider::secret);
    site.assert_not_printed(&[&keys[0], &keys[1], &keys[2], &keys[3], SECRET_VALUE.as_bytes()]);
    assert_encrypted(&site.path("vault"), SECRET_VALUE.as_bytes());
}

#[tokio::test]
async fn invalid_key_file_error_names_file_and_line() {
    let (_etcd, site) = vault_of(&[Provider::aesgcm()]).await;
    let good = std::fs::read_to_string(site.keys()).unwrap();
    let wrong = [
        good.replace("secret: ", "secret: AAAA #"),
        good.replace("name: first", "nom: first"),
        good.replace("EncryptionConfiguration", "Encryption"),
        "providers".to_owned(),
    ];
    for text in wrong {
        assert_ne!(text, good);
        std::fs::write(site.keys(), &text).unwrap();
        let message = site.refuse(&site.on_vault(&["snapshots"])).await;
        assert!(message.contains("keys.yaml"), "{message}");
        let place = message.split(':').filter(|part| part.trim().parse::<u32>().is_ok()).count();
        assert!(place >= 2 || message.contains("line"), "no line and column: {message}");
    }
    std::fs::remove_file(site.keys()).unwrap();
    let message = site.refuse(&site.on_vault(&["snapshots"])).await;
    assert!(message.contains("keys.yaml"), "{message}");
    site.assert_not_printed(&[&Provider::secret(FIRST)]);
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn kms_can_fail_return_and_rotate_its_key() {
    let mut plugin = KeyPlugin::start();
    let service = Provider::Kms("hsm", plugin.endpoint());
    let (etcd, site) = vault_of(std::slice::from_ref(&service)).await;
    let expected = contents::read(&etcd.client()).await.unwrap();
    let (key_id, _) = key_line(&site, "kms", "hsm").await.expect("it is in use");
    assert_eq!(key_id, "kek-1");

    plugin.fail(Some("the hardware module is being serviced"));
    assert_commands_fail(&site, "kek-1", "being serviced").await;
    plugin.fail(None);
    plugin.stall(true);
    let begun = Instant::now();
    let message = site.refuse(&site.on_vault(&["snapshots"])).await;
    assert!(message.contains("kek-1") && message.contains("3000 ms"), "{message}");
    assert!(begun.elapsed() < Duration::from_secs(30), "{:?}", begun.elapsed());
    plugin.stall(false);
    plugin.kill();
    let message = site.refuse(&site.on_vault(&["snapshots"])).await;
    assert!(message.contains("kek-1"), "{message}");
    plugin.restart();
    site.back_up().await;

    // The key is rotated: the old one opens the vault until a rewrap.
    plugin.rotate("kek-2");
    site.back_up().await;
    for fault in ["big-key-id", "empty-key-id", "big-ciphertext", "empty-ciphertext", "old-version"]
    {
        plugin.fault(Some(fault));
        site.refuse(&site.on_vault(&["vault", "rewrap"])).await;
        plugin.fault(None);
        site.snapshots().await;
    }
    site.succeed(&site.on_vault(&["vault", "rewrap"])).await;
    plugin.lose("kek-1");
    assert_restores(&site, "after-the-rotation", &expected).await;
    site.back_up().await;
    assert_eq!(site.snapshots().await.len(), 4);

    // After a move to a local key, the KMS is not needed.
    site.write_keys(&[Provider::aesgcm(), service.clone()]);
    site.succeed(&site.on_vault(&["vault", "rewrap"])).await;
    site.write_keys(&[Provider::aesgcm()]);
    plugin.kill();
    assert_restores(&site, "after-the-migration", &expected).await;
    site.assert_not_printed(&[SECRET_VALUE.as_bytes(), &Provider::secret(FIRST)]);
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn error_names_the_key_that_the_kms_lost() {
    let plugin = KeyPlugin::start();
    let service = Provider::Kms("hsm", plugin.endpoint());
    let (_etcd, site) = vault_of(std::slice::from_ref(&service)).await;
    plugin.rotate("kek-2");
    plugin.lose("kek-1");
    assert_commands_fail(&site, "kek-1", "refused").await;
    site.assert_not_printed(&[SECRET_VALUE.as_bytes()]);
}

/// A refused `vault init` must not write the vault's root, or the next attempt would find an
/// existing vault.
#[tokio::test]
async fn unsealed_flag_is_required_and_never_opens_a_sealed_vault() {
    let (_etcd, site) = vault_of(&[Provider::aesgcm()]).await;
    let (key_id, _) = key_line(&site, "aesgcm", "first").await.expect("it is in use");
    site.write_keys(&[Provider::Identity]);
    let mut line = site.on_vault(&["snapshots"]);
    line.push("--unsealed".to_owned());
    let message = site.refuse(&line).await;
    assert!(message.contains(&key_id), "{message}");

    let open = Site::on_disk();
    open.write_keys(&[Provider::Identity]);
    let keys = open.keys().display().to_string();
    open.refuse(&["vault", "init", open.url(), "--keys", &keys]).await;
    let made = open.succeed(&["vault", "init", open.url(), "--keys", &keys, "--unsealed"]).await;
    assert!(made.out.contains("NOT ENCRYPTED"), "{}", made.out);
}
