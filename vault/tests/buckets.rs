//! Errors and special cases of S3, from a server that answers as S3's documentation says:
//! slow-downs, refusals, unfinished uploads, and credentials from several places.

mod archives;
mod cheap;
mod clouds;
mod renewal;
mod retained;
mod scripted;

use bytes::Bytes;
use holdfast_policies::retention::RetentionPolicy;
use holdfast_vault::prune::PruneOptions;
use holdfast_vault::store::doctor::{Verdict, examine};
use holdfast_vault::store::{Address, Environment, PART_BYTES};
use holdfast_vault::vault::Vault;
use holdfast_vault::{Store, StoreError, StoreOptions};
use scripted::{Request, Scripted, refusal};
use std::sync::atomic::{AtomicUsize, Ordering};

/// Answers with `status` and `code` to the first `times` requests for which `which` is true.
fn first(
    times: usize,
    status: u16,
    code: &'static str,
    which: fn(&Request) -> bool,
) -> impl Fn(&Request) -> Option<(u16, String)> + Send + Sync {
    let left = AtomicUsize::new(times);
    move |request| {
        let decrement = |left: usize| left.checked_sub(1);
        let refuses = which(request)
            && left.try_update(Ordering::SeqCst, Ordering::SeqCst, decrement).is_ok();
        refusal(status, code).filter(|_| refuses)
    }
}

/// Two full parts and 5 bytes.
fn large() -> Vec<u8> {
    (0..=250).cycle().take(2 * PART_BYTES + 5).collect()
}

#[tokio::test]
async fn the_doctor_passes_a_store_that_takes_one_write_a_second_for_each_name() {
    let written = std::sync::Mutex::new(std::collections::BTreeMap::new());
    let server = Scripted::start(move |request| {
        let (mut written, now) = (written.lock().unwrap(), std::time::Instant::now());
        let is_write =
            request.method == "PUT" && !request.is_part() && request.key.contains("collide");
        let is_early = |last: &std::time::Instant| (now - *last).as_secs() < 1;
        if is_write && written.get(&request.key).is_some_and(is_early) {
            return refusal(429, "SlowDown");
        }
        written.extend(is_write.then(|| (request.key.clone(), now)));
        None
    });
    let report = examine(&server.store(), "token", jiff::Timestamp::now().as_millisecond()).await;
    assert!(report.is_fit(), "{report:?}");
}

#[tokio::test]
async fn an_upload_waits_while_the_store_asks_to_slow_down() {
    let completes = |request: &Request| request.method == "POST" && request.has("uploadId");
    let slow: [fn(&Request) -> bool; 2] = [Request::is_part, completes];
    for which in slow {
        // `object_store` itself makes three of the tries.
        let server = Scripted::start(first(5, 503, "SlowDown", which));
        let store = server.store();
        let mut upload = store.upload("seg/1");
        upload.write(&large()).await.unwrap();
        upload.finish().await.unwrap();
        assert_eq!(store.get("seg/1", u64::MAX).await.unwrap(), large());
        assert_eq!(server.unfinished(), 0);
    }
}

#[tokio::test]
async fn a_failed_or_abandoned_upload_leaves_no_parts() {
    let server = Scripted::start(first(1, 403, "AccessDenied", Request::is_part));
    let store = server.store();
    let mut upload = store.upload("refused");
    let mut outcome = upload.write(&large()).await;
    if outcome.is_ok() {
        outcome = upload.finish().await;
    }
    assert!(matches!(outcome, Err(StoreError::Denied { .. })), "{outcome:?}");
    assert_eq!(server.unfinished(), 0, "the upload is ended before the error is returned");

    let mut upload = store.upload("dropped");
    upload.write(&large()).await.unwrap();
    assert_eq!(server.unfinished(), 1);
    drop(upload);
    store.wait_for_aborts().await;
    assert_eq!(server.unfinished(), 0);

    // An upload whose future is dropped in the middle of a part.
    let (arrived, mut arrivals) = tokio::sync::mpsc::unbounded_channel();
    let (hold, held) = std::sync::mpsc::channel::<()>();
    let held = std::sync::Mutex::new(held);
    let stuck = Scripted::start(move |request| {
        if request.is_part() {
            let _ = arrived.send(());
            // Returns when `hold` is dropped.
            let _ = held.lock().unwrap().recv();
        }
        None
    });
    let store = stuck.store();
    let large = large();
    let whole = async {
        let mut upload = store.upload("abandoned");
        upload.write(&large).await.unwrap();
        upload.finish().await
    };
    tokio::select! {
        _ = whole => panic!("the upload must still be running"),
        _ = arrivals.recv() => assert_eq!(stuck.unfinished(), 1),
    }
    store.wait_for_aborts().await;
    assert_eq!(stuck.unfinished(), 0);
    drop(hold);
    assert!(store.head("abandoned").await.unwrap_err().is_not_found());
}

#[tokio::test]
async fn store_errors_name_the_cause_and_a_remedy() {
    for (status, code, words) in [
        (404, "NoSuchBucket", ["bucket \"backups\" does not exist at 127.0.0.1", "create it"]),
        (400, "ExpiredToken", ["the session token has expired", "AWS_SESSION_TOKEN"]),
        (403, "RequestTimeTooSkewed", ["clock is wrong", "NTP"]),
        (301, "PermanentRedirect", ["another region", "AWS_REGION"]),
        (403, "QuotaExceeded", ["is full", "raise the quota"]),
        (507, "XMinioStorageFull", ["is full", "free space"]),
        (403, "SignatureDoesNotMatch", ["denies access", "check the credentials"]),
    ] {
        let server = Scripted::start(move |_| refusal(status, code));
        let store = server.store();
        for error in [
            store.get("vault", 9).await.unwrap_err(),
            store.put("vault", Bytes::from_static(b"x")).await.unwrap_err(),
            store.put_if_absent("vault", Bytes::from_static(b"x")).await.unwrap_err(),
            store.list_all("c", 9).await.unwrap_err(),
        ] {
            let message = error.to_string();
            assert!(words.iter().all(|word| message.contains(word)), "{code}: {message}");
            assert!(!message.contains("http://") && !message.contains("hidden"), "{message}");
            assert!(!error.is_temporary() && !error.is_not_found(), "{error:?}");
        }
    }
}

#[tokio::test]
async fn a_listing_that_gets_404_shows_no_loss() {
    let server = Scripted::start(|_| Some((404, "no such route".to_owned())));
    let store = server.store();
    for error in [store.list_all("c", 9).await.unwrap_err(), store.folders("c").await.unwrap_err()]
    {
        assert!(!error.is_not_found() && !error.is_loss(), "{error}");
    }
}

/// Some stores don't support `POST ?delete`, and others report a refused delete inside a successful
/// answer.
#[tokio::test]
async fn objects_are_deleted_one_by_one_and_refusals_are_reported() {
    let no_bulk = |request: &Request| {
        if request.has("delete") { refusal(501, "NotImplemented") } else { None }
    };
    let server = Scripted::start(no_bulk);
    let store = server.store();
    store.put("a", Bytes::from_static(b"x")).await.unwrap();
    store.delete("a").await.unwrap();
    store.delete("a").await.unwrap();
    assert!(store.head("a").await.unwrap_err().is_not_found());

    let locked = Scripted::start(first(9, 403, "AccessDenied", |it| it.method == "DELETE"));
    let store = locked.store();
    store.put("a", Bytes::from_static(b"x")).await.unwrap();
    let error = store.delete("a").await.unwrap_err();
    assert!(matches!(error, StoreError::Denied { .. }), "{error}");
}

#[tokio::test]
async fn a_prune_ends_abandoned_uploads_and_the_doctor_reports_them() {
    let server = Scripted::start(|_| None);
    let mut vault = Vault::init(server.store(), crate::support::options(1)).await.unwrap();
    let folder = format!("prod/{}", vault.access().names().folder());
    let abandon = |id: &str, key: String| {
        let mut state = server.state.lock().unwrap();
        state.uploads.insert(id.to_owned(), (key, Default::default()));
    };
    abandon("ours", format!("{folder}/seg/1"));
    abandon("another's", "somebody/else".to_owned());
    let now = jiff::Timestamp::now().as_millisecond();
    let report = examine(&server.store(), "t", now).await;
    let found = report.outcome("unfinished uploads").unwrap();
    assert_eq!(found.verdict, Verdict::Warn, "{found:?}");
    assert!(found.detail.contains("1 abandoned"), "{found:?}");

    let pruned = vault.prune(&PruneOptions::new(RetentionPolicy::default())).await.unwrap();
    assert_eq!((pruned.ended_uploads, server.unfinished()), (1, 1), "{pruned:?}");
    let report = examine(&server.store(), "t", now).await;
    assert_eq!(report.outcome("unfinished uploads").unwrap().verdict, Verdict::Pass);
}

#[tokio::test]
async fn credentials_are_also_read_from_the_aws_credentials_file() {
    let server = Scripted::start(|_| None);
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".aws")).unwrap();
    let text = "[default]\naws_access_key_id = FIRST\naws_secret_access_key = hidden\n\
                [prod]\naws_access_key_id = SECOND\naws_secret_access_key = hidden\n";
    std::fs::write(home.path().join(".aws/credentials"), text).unwrap();
    let address = Address::Bucket {
        service: holdfast_vault::store::Service::S3,
        bucket: "backups".into(),
        prefix: String::new(),
    };
    let open = |more: &[(&str, &str)]| {
        let own = [("AWS_ENDPOINT_URL".to_owned(), server.endpoint())].into_iter();
        let more = more.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let environment = Environment::new(own.chain(more), Some(home.path().to_owned()));
        Store::at(&address, &environment, StoreOptions::default())
    };
    for (more, id) in [
        (vec![], "FIRST"),
        (vec![("AWS_PROFILE", "prod")], "SECOND"),
        (vec![("AWS_ACCESS_KEY_ID", "OWN"), ("AWS_SECRET_ACCESS_KEY", "hidden")], "OWN"),
    ] {
        open(&more).unwrap().put("a", Bytes::from_static(b"x")).await.unwrap();
        let signed = server.asked(|request| request.headers.contains(&format!("Credential={id}/")));
        assert_eq!(signed, 1, "{id}");
    }
    let error = open(&[("AWS_PROFILE", "prdo")]).unwrap_err().to_string();
    assert!(error.contains("\"prdo\" (AWS_PROFILE)") && error.contains("default, prod"), "{error}");
}

#[tokio::test]
async fn the_error_for_missing_credentials_says_where_to_put_them() {
    // Without credentials, the client asks the cloud's metadata service for a role. Here that is
    // the test's own server, which has none.
    for status in [403, 404] {
        let cloud = Scripted::start(move |_| refusal(status, "None"));
        let store = cloud.store_with(&[("AWS_METADATA_ENDPOINT", &cloud.endpoint())]);
        let message = store.get("vault", 9).await.unwrap_err().to_string();
        assert!(message.contains("there are no credentials"), "{message}");
        assert!(
            message.contains("AWS_ACCESS_KEY_ID") && message.contains("~/.aws/credentials"),
            "{message}"
        );
        assert!(cloud.asked(|request| request.key.contains("api/token")) > 0);
    }
}
