//! Values that a real kube-apiserver 1.34 encrypted, in `encrypted/`, with throw-away keys.

use aws_lc_rs::aead;
use holdfast_kube::Keyring;
use holdfast_kube::encryption::{Plugin, keys_in};
use holdfast_kube::keyring::{Answer, PluginError, Plugins, Reason, Wrapped};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

fn file(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/tests/encrypted/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// Decrypts as the plugin did that was used for the values, and counts its calls.
#[derive(Default)]
struct KeyFiles(AtomicUsize);

impl Plugins for KeyFiles {
    fn decrypt(&self, _: &Plugin, wrapped: &Wrapped) -> Answer {
        self.0.fetch_add(1, Ordering::Relaxed);
        let key =
            aead::UnboundKey::new(&aead::AES_256_GCM, &file(&format!("{}.key", wrapped.key_id)));
        let (nonce, sealed) = wrapped.ciphertext.split_first_chunk().unwrap();
        let (nonce, mut sealed) = (aead::Nonce::assume_unique_for_key(*nonce), sealed.to_vec());
        let opened = aead::LessSafeKey::new(key.unwrap()).open_in_place(
            nonce,
            aead::Aad::from(&wrapped.key_id),
            &mut sealed,
        );
        opened
            .map(|it| it.to_vec().into())
            .map_err(|_| PluginError::Refused("wrong key".to_owned()))
    }
}

fn key_of(name: &str) -> String {
    match name {
        "kms-widget" => "/registry/drill.example.com/widgets/kns/vec-widget".to_owned(),
        _ => format!("/registry/secrets/kns/vec-{name}"),
    }
}

#[test]
fn the_values_of_every_provider_open() {
    let plugin = Arc::new(KeyFiles::default());
    let keyring = Keyring::new(keys_in(&file("config.yaml")), Some(plugin.clone()));
    for name in
        ["aescbc", "aesgcm", "secretbox", "identity", "kms", "kms-rotated", "kms-widget"].repeat(2)
    {
        let value = file(&format!("{name}.value"));
        let plain = keyring.open(key_of(name).as_bytes(), &value).unwrap();
        assert_eq!(*plain, file(&format!("{name}.plain")), "{name}");
    }
    assert_eq!(plugin.0.load(Ordering::Relaxed), 2, "one call for each seed");
}

#[test]
fn a_value_that_stays_closed_names_its_key() {
    let why = |keyring: &Keyring, name: &str, key: &str| {
        let unopened = keyring.open(key.as_bytes(), &file(&format!("{name}.value"))).err().unwrap();
        (unopened.id, unopened.reason)
    };
    let (none, all) = (Keyring::default(), Keyring::new(keys_in(&file("config.yaml")), None));
    assert_eq!(
        why(&none, "aescbc", &key_of("aescbc")),
        ("aescbc:v1:vec-cbc".to_owned(), Reason::Missing)
    );
    assert_eq!(
        why(&all, "aesgcm", "/another/key"),
        ("aesgcm:v1:vec:gcm16".to_owned(), Reason::OtherKey)
    );
    assert!(
        matches!(why(&all, "kms", &key_of("kms")), (id, Reason::PluginAway(_)) if id.ends_with(":kek-1"))
    );
}

#[test]
fn a_second_key_of_the_same_name_is_tried() {
    let wrong = b"resources: [{providers: [{aescbc: {keys: [{name: vec-cbc, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}}]}]";
    let keyring = Keyring::new([keys_in(wrong), keys_in(&file("config.yaml"))].concat(), None);
    assert!(keyring.open(key_of("aescbc").as_bytes(), &file("aescbc.value")).is_ok());
}
