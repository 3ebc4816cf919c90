//! Vaults in Azure and Google, and the revision log in a real S3 server.

mod authority;

use super::logged::*;
use holdfast_peers::any_etcd;
use holdfast_tests::azure::{self, Azurite};
use holdfast_tests::etcd::Etcd;
use holdfast_tests::google::Google;
use holdfast_tests::s3::{KINDS, S3};
use holdfast_tests::site::Site;

async fn holds_a_vault(site: &Site) {
    let etcd = Etcd::start(any_etcd()).await;
    site.succeed(&["store", "doctor", site.url()]).await;
    // More than one part of an upload.
    for key in 0..10 {
        write(&etcd.client(), [put(&format!("/registry/secrets/{key}"), &"x".repeat(1 << 20), 0)])
            .await;
    }
    prepare(site, &etcd).await;
    let mut agent = active(site).await;
    write(&etcd.client(), [delete("first")]).await;
    site.back_up().await;
    agent.stored(write(&etcd.client(), [put("logged", "", 0)]).await).await;
    assert_eq!(agent.metric(FROM_LOG), Some(1.0));
    drop(agent);
    let copy = Site::on_disk();
    site.succeed(&site.on_vault(&["vault", "copy", "--to", copy.url()])).await;
    copy.succeed(&copy.on_vault(&["vault", "check"])).await;
    State::of(&etcd).await.assert_restored(site, &[]).await;
}

#[tokio::test]
#[ignore = "needs Azurite"]
async fn azure_holds_a_vault() {
    let azurite = Azurite::start("backups").await;
    let site = Site::in_store("az://backups/prod", azurite.environment());
    holds_a_vault(&site).await;
    site.assert_not_printed(&[azure::KEY.as_bytes()]);
    let variables: Vec<String> = azurite.environment().into_iter().map(|it| it.1).collect();
    let [endpoint, account, key] = &variables[..] else { panic!("three variables") };
    let text = format!("BlobEndpoint={endpoint};AccountName={account};AccountKey={key}");
    let other = Site::in_store(site.url(), vec![("AZURE_STORAGE_CONNECTION_STRING", text)]);
    assert_eq!(other.snapshots().await.len(), site.snapshots().await.len());
    let missing = Site::in_store("az://other/prod", azurite.environment());
    let refusal = missing.refuse(&missing.on_vault(&["snapshots"])).await;
    assert!(refusal.contains("\"other\" does not exist"), "{refusal}");
}

#[tokio::test]
async fn google_holds_a_vault() {
    holds_a_vault(&Site::in_store("gs://backups/prod", Google::start(1).await.environment())).await;
}

#[tokio::test]
async fn google_accepts_only_tokens_of_the_right_key_file() {
    let (google, folder) = (Google::start(1).await, tempfile::tempdir().unwrap());
    let file = folder.path().join("key.json");
    std::fs::write(&file, google.demand_new_account()).unwrap();
    let mut variables = google.environment();
    variables[1] = ("GOOGLE_APPLICATION_CREDENTIALS", file.display().to_string());
    let site = Site::in_store("gs://backups/prod", variables);
    site.succeed(&["store", "doctor", site.url()]).await;
    let renewed = google.demand_new_account();
    let refused = site.run(&["store", "doctor", site.url()]).await;
    assert!(!refused.succeeded && refused.out.contains("401"), "{}", refused.out);
    std::fs::write(&file, renewed).unwrap();
    site.succeed(&["store", "doctor", site.url()]).await;
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn s3_holds_a_revision_log() {
    for kind in KINDS {
        let s3 = S3::start(kind, &["backups"]).await;
        holds_a_vault(&Site::on_s3(&s3, "backups/prod")).await;
    }
}
