//! Uploads, errors and settings of Azure and Google, and what the doctor says about them.

use super::scripted::{Request, Scripted, open, refusal};
use super::{first, large};
use bytes::Bytes;
use holdfast_vault::StoreError;
use holdfast_vault::store::Service;
use holdfast_vault::store::doctor::{Verdict, examine};

const X: Bytes = Bytes::from_static(b"x");

#[tokio::test]
async fn parts_and_completions_outlast_a_busy_store() {
    let upload = async |service, code, which: fn(&Request) -> bool, calls: usize| {
        // `object_store` itself makes three tries, for each of the two parts that run at a time.
        let server = Scripted::start(first(calls, 503, code, which));
        let store = server.store_of(service);
        let mut upload = store.upload("seg/1");
        upload.write(&large()).await.unwrap();
        upload.finish().await.unwrap();
        assert!(store.get("seg/1", u64::MAX).await.unwrap() == large(), "{service:?}");
        assert!(server.asked(which) > calls && server.unfinished() == 0, "{service:?}");
    };
    tokio::join!(
        upload(Service::Google, "SlowDown", Request::is_part, 8),
        upload(Service::Google, "ServiceUnavailable", Request::is_completion, 4),
        upload(Service::Azure, "ServerBusy", Request::is_part, 8),
        upload(Service::Azure, "ServerBusy", Request::is_completion, 4),
    );
}

#[tokio::test]
async fn azures_refusals_keep_their_cause() {
    for (status, code, words) in [
        (409, "BlobArchived", "archive"),
        (409, "BlobBeingRehydrated", "archive"),
        (403, "AuthorizationPermissionMismatch", "denies access: 403 AuthorizationPermission"),
        (409, "BlobImmutableDueToLegalHold", "retention policy protects"),
    ] {
        let store = Scripted::start(move |_| refusal(status, code)).store_of(Service::Azure);
        for error in [
            store.get("a", 9).await.unwrap_err(),
            store.get_range("a", 0..1).await.unwrap_err(),
            store.put("a", X).await.unwrap_err(),
            store.list_all("c", 9).await.unwrap_err(),
        ] {
            assert!(error.to_string().contains(words), "{code}: {error}");
            assert!(!error.is_temporary() && !error.is_already_exists(), "{error:?}");
        }
    }
}

#[tokio::test]
async fn azure_refuses_a_deletion_inside_a_successful_batch() {
    let server = Scripted::start(|request| match (&*request.method, &*request.key) {
        ("DELETE", "prod/forbidden") => refusal(403, ""),
        ("DELETE", "prod/immutable") => refusal(409, ""),
        _ => None,
    });
    let store = server.store_of(Service::Azure);
    for name in ["forbidden", "immutable", "plain"] {
        store.put(name, X).await.unwrap();
    }
    let denied = store.delete("forbidden").await;
    assert!(matches!(denied, Err(StoreError::Denied { .. })), "{denied:?}");
    let retained = store.delete("immutable").await;
    assert!(matches!(retained, Err(StoreError::Retained { .. })), "{retained:?}");
    assert!(store.put_if_absent("plain", X).await.unwrap_err().is_already_exists());
    store.delete("plain").await.unwrap();
    assert_eq!(server.keys(""), ["prod/forbidden", "prod/immutable"]);
}

#[tokio::test]
async fn a_connection_string_gives_the_server_and_a_key_or_a_signature() {
    const NAME: &str = "AZURE_STORAGE_CONNECTION_STRING";
    let server = Scripted::start(|_| None);
    let endpoint = server.endpoint();
    let keyed = format!("AccountName=one;AccountKey=aGlkZGVuIQ==;BlobEndpoint={endpoint}/;");
    let signed = format!("BlobEndpoint={endpoint};SharedAccessSignature=sp=rw&sig=a%2Bb%3D");
    for (variables, seen) in [
        (vec![(NAME, &*keyed)], "SharedKey one:"),
        (vec![(NAME, &*keyed), ("AZURE_STORAGE_ACCOUNT", "two")], "SharedKey two:"),
        (vec![(NAME, &*signed)], "sp=rw&sig=a%2Bb%3D"),
    ] {
        open(Service::Azure, &variables).unwrap().put("a", X).await.unwrap();
        assert_eq!(server.asked(|request| request.headers.contains(seen)), 1, "{seen}");
    }
    // What a shell leaves of it without quotes.
    let cut = format!("BlobEndpoint={endpoint}");
    let error = open(Service::Azure, &[(NAME, &cut)]).unwrap_err().to_string();
    assert!(error.contains(NAME) && error.contains("single quotes"), "{error}");
}

#[test]
fn google_credentials_of_other_types_are_refused_by_name() {
    let (server, file) = (Scripted::start(|_| None), tempfile::NamedTempFile::new().unwrap());
    for kind in ["external_account", "impersonated_service_account"] {
        std::fs::write(&file, format!(r#"{{"type": "{kind}", "audience": "hidden"}}"#)).unwrap();
        for name in ["GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT"] {
            let variables =
                [("GOOGLE_BASE_URL", &*server.endpoint()), (name, file.path().to_str().unwrap())];
            let error = open(Service::Google, &variables).unwrap_err().to_string();
            assert!(error.contains(&format!("{kind:?} are not supported")), "{name}: {error}");
            assert!(!error.contains("hidden"), "{error}");
        }
    }
}

#[test]
fn an_unusable_file_of_authorities_is_named() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "no certificate").unwrap();
    let endpoint = Scripted::start(|_| None).endpoint().replace("http:", "https:");
    let path = file.path().to_str().unwrap();
    for name in ["AWS_CA_BUNDLE", "SSL_CERT_FILE"] {
        for (path, words) in [(path, "no PEM certificate"), (&format!("{path}.gone"), "No such")] {
            let keys = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "hidden")];
            let variables = [keys, [("AWS_ENDPOINT_URL", &endpoint), (name, path)]].concat();
            let error = open(Service::S3, &variables).unwrap_err().to_string();
            assert!(error.contains(&format!("{name}={path}")) && error.contains(words), "{error}");
        }
    }
}

#[tokio::test]
async fn the_doctor_passes_nothing_that_it_cannot_check() {
    let now = jiff::Timestamp::now().as_millisecond();
    for service in [Service::Azure, Service::Google] {
        let report = examine(&Scripted::start(|_| None).store_of(service), "t", now).await;
        assert!(report.is_fit(), "{report:#?}");
        let doubts: Vec<_> =
            report.outcomes.iter().filter(|it| it.verdict != Verdict::Pass).collect();
        assert!(matches!(doubts[..], [one] if one.detail.starts_with("not checked")), "{doubts:?}");
        for check in ["unfinished uploads", "commit versions"] {
            assert!(report.outcome(check).is_none(), "{report:#?}");
        }
    }
}
