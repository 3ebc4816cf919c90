//! `holdfast vault init`, several times at once and repeated.

use futures::future::join_all;
use holdfast_tests::s3::{KINDS, S3};
use holdfast_tests::site::{Provider, Site};

fn init(site: &Site, flags: &[&str]) -> Vec<String> {
    let line = site.on_vault(&[&["vault", "init"], flags].concat());
    line.into_iter().filter(|word| word != "--from").collect()
}

async fn one_of_three_creates_the_vault(site: &Site) {
    let line = init(site, &["--if-missing", "--name", "prod"]);
    let runs = join_all((0..3).map(|_| site.succeed(&line))).await;
    assert_eq!(runs.iter().filter(|run| run.out.contains("Created a vault")).count(), 1);
    let again = site.succeed(&line).await.out;
    let fingerprint = again.lines().find(|line| line.contains("  fingerprint")).unwrap();
    assert!(runs.iter().all(|run| run.out.contains(fingerprint)));
    site.succeed(&site.on_vault(&["vault", "check"])).await;
}

#[tokio::test]
async fn if_missing_accepts_only_a_vault_that_the_keys_open() {
    let site = Site::on_disk();
    one_of_three_creates_the_vault(&site).await;
    assert!(site.refuse(&init(&site, &[])).await.contains("exists already"));
    let other_name = init(&site, &["--if-missing", "--name", "edge"]);
    assert!(site.refuse(&other_name).await.contains("no cluster matches"));
    site.write_keys(&[Provider::Local("aesgcm", vec![("first", 0x22)])]);
    let refusal = site.refuse(&init(&site, &["--if-missing"])).await;
    assert!(refusal.contains("does not open"), "{refusal}");
}

#[tokio::test]
#[ignore = "needs S3 servers"]
async fn one_of_three_inits_creates_the_vault_in_a_bucket() {
    for kind in KINDS {
        let s3 = S3::start(kind, &["backups"]).await;
        one_of_three_creates_the_vault(&Site::on_s3(&s3, "backups/etcd")).await;
    }
}
