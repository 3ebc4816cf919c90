//! Stores that lack a part of S3, credentials that may not delete, and deletions in batches.

use super::large;
use super::scripted::{Request, Scripted, refusal};
use crate::log::{append, begin, between, follow, started};
use crate::packs::packing;
use crate::support::*;
use holdfast_vault::copy::CopyMode;
use holdfast_vault::log::Until;
use holdfast_vault::store::doctor::{Purpose, examine_for};
use holdfast_vault::{StoreError, Vault};
use std::time::Duration;

fn has_header(request: &Request, start: &str) -> bool {
    request.headers.to_ascii_lowercase().contains(&format!("\n{start}"))
}

async fn is_fit(server: &Scripted, purpose: Purpose) -> bool {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    examine_for(purpose, &server.store(), "t", now_ms).await.is_fit()
}

/// Adds 21 log objects and a snapshot, and packs 20 of them.
async fn pack_a_log(vault: &mut Vault, etcd: &Etcd, before: impl AsyncFnOnce(&mut Vault)) {
    let mut writer = begin(vault, 5).await.unwrap();
    for through in 6..=26 {
        append(vault, &mut writer, etcd, through).await.unwrap();
    }
    small_snapshot(vault, etcd).await;
    before(vault).await;
    vault.begin_packs().await.unwrap();
    assert_eq!(vault.pack(&packing()).await.unwrap().objects, 20);
}

#[tokio::test]
async fn an_upload_uses_the_checksum_that_the_store_takes() {
    let refusals: [fn(&Request) -> bool; 4] = [
        |request| request.is_part() && has_header(request, "x-amz-checksum-sha256"),
        |request| request.has("uploads") && has_header(request, "x-amz-checksum-algorithm: sha256"),
        |request| has_header(request, "x-amz-checksum-"),
        // A bucket with object lock wants some checksum.
        |request| request.is_part() && !has_header(request, "x-amz-checksum-crc64nvme"),
    ];
    for (case, refuses) in refusals.into_iter().enumerate() {
        let server = Scripted::start(move |request| {
            refusal(501, "NotImplemented").filter(|_| refuses(request))
        });
        let (store, mut refused) = (server.store(), Vec::new());
        for name in ["first", "second"] {
            store.put(&format!("small-{name}"), "x".into()).await.unwrap();
            let mut upload = store.upload(name);
            upload.write(&large()).await.unwrap();
            upload.finish().await.unwrap();
            assert!(store.get(name, u64::MAX).await.unwrap() == large(), "{case}");
            refused.push(server.asked(refuses));
        }
        assert!(refused[0] > 0 && refused[0] == refused[1], "{case}: it remembers: {refused:?}");
        assert_eq!(server.unfinished(), 0, "{case}");
    }
}

#[tokio::test]
async fn a_store_without_conditional_writes_holds_a_replica_and_no_vault() {
    let server = Scripted::start(|request| {
        refusal(501, "NotImplemented").filter(|_| has_header(request, "if-none-match"))
    });
    assert_eq!(
        (is_fit(&server, Purpose::Vault).await, is_fit(&server, Purpose::Replica).await),
        (false, true)
    );
    assert!(Vault::init(server.store(), options(1)).await.is_err());
    let (mut vault, etcd) = started(&memory(), 21).await;
    pack_a_log(&mut vault, &etcd, async |_| {}).await;
    vault.copy_to(&server.store(), CopyMode::Mirror).await.unwrap();
    let copy = Vault::open(server.store(), options(2)).await.unwrap();
    assert_eq!(follow(&copy, Until::End).await.1, between(&etcd, 5, 26));
}

#[tokio::test]
async fn a_replica_is_written_by_credentials_that_may_not_delete() {
    let server = Scripted::start(|request| {
        refusal(403, "AccessDenied").filter(|_| request.method == "DELETE" || request.has("delete"))
    });
    let ((mut vault, etcd), replica) = (started(&memory(), 21).await, server.store());
    let copy = async |vault: &mut Vault| vault.copy_to(&replica, CopyMode::Mirror).await.unwrap();
    pack_a_log(&mut vault, &etcd, async |vault| drop(copy(vault).await)).await;
    vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
    assert!(matches!(copy(&mut vault).await.denied, Some(StoreError::Denied { .. })));
    assert_eq!(Vault::open(replica, options(2)).await.unwrap().head(), vault.head());
}

#[tokio::test]
async fn log_objects_are_deleted_with_one_request_if_the_store_confirms_it() {
    let answers = [None, refusal(501, "NotImplemented"), Some((200, "<R/>".to_owned()))];
    for (answer, single) in answers.into_iter().zip([0, 20, 20]) {
        let server =
            Scripted::start(move |request| answer.clone().filter(|_| request.has("delete")));
        let (mut vault, mut etcd) =
            (Vault::init(server.store(), options(1)).await.unwrap(), Etcd::filled(5, 40));
        small_snapshot(&mut vault, &etcd).await;
        etcd.put_keys(21, 40);
        pack_a_log(&mut vault, &etcd, async |_| {}).await;
        vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
        let deletes =
            server.asked(|request| request.method == "DELETE" && request.key.contains("/log/"));
        assert_eq!((server.keys("/log/").len(), deletes), (1, single));
    }
}
