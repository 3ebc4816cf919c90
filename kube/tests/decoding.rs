//! The decoder on Kubernetes' own fixtures, and on values that it must refuse or report.

use holdfast_core::wire::put_bytes;
use holdfast_kube::{DecodeError, Keyring, Object, ReadError, Unknown};
use proptest::prelude::*;
use serde_json::{Value, json};

fn read(value: &[u8]) -> Result<Object, ReadError> {
    Object::read(b"key", value, 0, &Keyring::default())
}

fn message(fields: &[(u64, &[u8])]) -> Vec<u8> {
    let mut message = Vec::new();
    fields.iter().for_each(|(number, bytes)| put_bytes(&mut message, *number, bytes));
    message
}

fn stored(api_version: &str, kind: &str, body: &[u8]) -> Vec<u8> {
    let names = message(&[(1, api_version.as_bytes()), (2, kind.as_bytes())]);
    [b"k8s\0".to_vec(), message(&[(1, &names), (2, body)])].concat()
}

#[test]
#[ignore = "needs the fixtures of k8s.io/api"]
fn the_fixtures_of_every_release_decode_to_their_json() {
    let (mut count, mut wrong) = (0, Vec::new());
    for release in include_str!("../schema/releases.txt").lines() {
        let (folder, before) = (holdfast_peers::peer("k8s-fixtures").join(release), count);
        for path in std::fs::read_dir(folder).unwrap().map(|it| it.unwrap().path()) {
            let json = std::fs::read(path.with_extension("json")).unwrap();
            let mut expected: Value = serde_json::from_slice(&json).unwrap();
            // Status and WatchEvent, which has no kind, are never stored.
            let is_stored = expected["kind"].as_str().is_some_and(|kind| kind != "Status");
            if path.extension().unwrap() != "pb" || !is_stored {
                continue;
            }
            if path.ends_with("apps.v1.StatefulSet.pb") {
                let claim = &mut expected["spec"]["volumeClaimTemplates"][0];
                (claim["apiVersion"], claim["kind"]) =
                    (json!("v1"), json!("PersistentVolumeClaim"));
            }
            if expected["apiVersion"] == "resource.k8s.io/v1beta2"
                && expected["kind"] != "DeviceTaintRule"
            {
                expected["apiVersion"] = json!("resource.k8s.io/v1");
            }
            count += 1;
            if read(&std::fs::read(&path).unwrap()).ok() != Some(expected.into()) {
                wrong.push(path);
            }
        }
        assert!(count - before > 150, "{release}");
    }
    assert!(wrong.is_empty(), "{} of {count}: {wrong:#?}", wrong.len());
    eprintln!("{count} fixtures are equal");
}

#[test]
fn unknown_kinds_and_fields_are_reported() {
    let metadata = message(&[(1, b"name")]);
    let route =
        read(&stored("route.example/v1", "Route", &message(&[(1, &metadata), (2, b"x")]))).unwrap();
    assert!(matches!(route.unknown[..], [Unknown::Kind { .. }]) && route.name() == "name");
    let newer = read(&stored("v1", "ConfigMap", &message(&[(1, &metadata), (99, b"x")]))).unwrap();
    assert_eq!(newer.unknown, [Unknown::Field { message: "core.v1.ConfigMap", number: 99 }]);
}

#[test]
fn cbor_gives_what_json_gives() {
    let cbor = b"\xd9\xd9\xf7\xa3\x44kind\x41K\x4aapiVersion\x44a/v1\x44spec\
        \x85\x1b\x00\x20\x00\x00\x00\x00\x00\x01\xf9\x38\x00\xf9\x40\x00\xf6\xd6\x42\x00\xff";
    let json = br#"{"kind":"K","apiVersion":"a/v1","spec":[9007199254740993,0.5,2,null,"AP8="]}"#;
    assert_eq!(read(cbor).unwrap().json, read(json).unwrap().json);
}

#[test]
fn values_past_a_limit_are_refused() {
    // A schema's `not` is a schema.
    let schema = (0..200).fold(Vec::new(), |inner, _| message(&[(28, &inner)]));
    let definition =
        [1, 5, 2].into_iter().fold(schema, |inner, number| message(&[(number, &inner)]));
    let containers = message(&[(2, &message(&[(2, b"")]).repeat(300_000))]);
    for value in [
        stored("apiextensions.k8s.io/v1beta1", "CustomResourceDefinition", &definition),
        stored("v1", "Pod", &containers),
        [&br#"{"a":"#[..], &[b'['; 100_000]].concat(),
        [&b"\xd9\xd9\xf7"[..], &[0x81; 100_000]].concat(),
    ] {
        assert!(matches!(read(&value).err(), Some(ReadError::Decode(DecodeError::Limit(_)))));
    }
}

proptest! {
    #[test]
    fn a_changed_value_gives_an_object_or_an_error(
        is_json: bool,
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
    ) {
        let (secret, widget) = (include_bytes!("encrypted/kms.plain"), include_bytes!("encrypted/kms-widget.plain"));
        let mut value = if is_json { widget.to_vec() } else { secret.to_vec() };
        for (at, byte) in changes {
            *at.get_mut(&mut value) = byte;
        }
        if let Ok(object) = Object::read(b"key", &value, 7, &Keyring::default()) {
            prop_assert_eq!(object.text("/metadata/resourceVersion"), "7");
        }
    }
}
