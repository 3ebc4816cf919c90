//! An open store follows its settings to new credentials, and to nothing else.

use super::scripted::{Scripted, address, environment};
use bytes::Bytes;
use holdfast_vault::store::{Environment, Service};
use holdfast_vault::{Store, StoreOptions};
use std::sync::{Arc, Mutex};
use std::time::Duration;

fn settings(server: &Scripted, id: &str, secret: &str) -> Environment {
    let endpoint = server.endpoint();
    environment(&[
        ("AWS_ENDPOINT_URL", &endpoint),
        ("AWS_METADATA_ENDPOINT", &endpoint),
        ("AWS_ACCESS_KEY_ID", id),
        ("AWS_SECRET_ACCESS_KEY", secret),
    ])
}

/// The key that signs once the store has looked at the settings that `next` makes for its server.
async fn key_after(next: impl FnOnce(&Scripted) -> Environment) -> String {
    let server = Scripted::start(|_| None);
    // The settings, and whether they were read.
    let shared = Arc::new(Mutex::new((settings(&server, "OLD", "hidden"), false)));
    let source = shared.clone();
    let read = Box::new(move || {
        let mut source = source.lock().unwrap();
        source.1 = true;
        source.0.clone()
    });
    let store = Store::following(&address(Service::S3), read, StoreOptions::default()).unwrap();
    *shared.lock().unwrap() = (next(&server), false);
    let looked = async {
        while !shared.lock().unwrap().1 {
            tokio::time::sleep(Duration::from_millis(50)).await;
            store.put("a", Bytes::from_static(b"x")).await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(90), looked).await.unwrap();
    store.put("last", Bytes::from_static(b"x")).await.unwrap();
    let last = server.state.lock().unwrap().requests.pop().unwrap();
    assert_eq!(last.key, "prod/last");
    last.headers.split_once("Credential=").unwrap().1.split('/').next().unwrap().to_owned()
}

#[tokio::test]
async fn a_store_takes_new_credentials_but_no_other_server_and_no_half_written_ones() {
    let other = Scripted::start(|_| None);
    let keys = tokio::join!(
        key_after(|own| settings(own, "NEW", "renewed")),
        key_after(|_| settings(&other, "NEW", "renewed")),
        key_after(|own| settings(own, "NEW", "")),
    );
    assert_eq!(<[String; 3]>::from(keys), ["NEW", "OLD", "OLD"]);
    assert_eq!(other.asked(|_| true), 0);
}
