//! The agent with TLS, authentication and a KMS together, and with renewed certificates.

use super::running::{Agent, QUICK, configure};
use holdfast_peers::any_etcd;
use holdfast_tests::contents;
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::kms::KeyPlugin;
use holdfast_tests::objects::object;
use holdfast_tests::pki::Pki;
use holdfast_tests::seed::{self, ROOT};
use holdfast_tests::site::{Login, Provider, Site};
use std::sync::Arc;

const DONE: &str = "holdfast_jobs_completed_total{job=\"round\"}";

async fn secured() -> (Etcd, Arc<Pki>) {
    let pki = Arc::new(Pki::new());
    let etcd = Etcd::start_with(Options::new(any_etcd()).with_tls(&pki)).await;
    contents::put(&etcd.client(), (0..30).map(|index| object(31, index, 1)), 1).await.unwrap();
    seed::authentication(&etcd.client()).await.unwrap();
    (etcd, pki)
}

#[tokio::test]
#[ignore = "needs a KMS plugin"]
async fn agent_works_with_password_tls_and_kms() {
    let (etcd, pki) = secured().await;
    let plugin = KeyPlugin::start();
    let site = Site::on_disk();
    site.configure_agent(&etcd, Login { user: Some(ROOT), pki: Some(&pki) });
    site.write_keys(&[Provider::Kms("hsm", plugin.endpoint())]);
    site.init().await;
    configure(&site, QUICK, "");
    let mut agent = Agent::start(&site, &[]);
    agent.until(DONE, |done| done >= 1.0).await;
    assert_eq!(agent.metric("holdfast_alarms"), Some(0.0), "{}", agent.tail());
    drop(agent);
    site.succeed(&site.on_vault(&["vault", "check", "--level", "3"])).await;
    site.assert_not_printed(&[ROOT.1.as_bytes()]);
}

#[tokio::test]
async fn renewed_certificates_are_read_again() {
    let (etcd, pki) = secured().await;
    let site = Site::on_disk();
    // etcd uses the certificate's common name as the user name.
    site.configure_agent(&etcd, Login { user: None, pki: Some(&pki) });
    site.init().await;
    configure(&site, QUICK, "");
    let pair = pki.client("root");
    let good = (std::fs::read(&pair.cert).unwrap(), std::fs::read(&pair.key).unwrap());
    // A certificate of another authority. Like an expired one, the members refuse it.
    let authority = Pki::new();
    let other = authority.client("root");
    std::fs::copy(&other.cert, &pair.cert).unwrap();
    std::fs::copy(&other.key, &pair.key).unwrap();
    let mut agent = Agent::start(&site, &[]);
    agent.until("holdfast_failures_in_a_row", |failed| failed >= 2.0).await;
    let page = agent.page("/healthz").unwrap().1;
    assert!(page.contains("attempts failed"), "{page}");
    // The certificate is renewed while the agent is running.
    std::fs::write(&pair.cert, good.0).unwrap();
    std::fs::write(&pair.key, good.1).unwrap();
    agent.until(DONE, |done| done >= 1.0).await;
    assert_eq!(agent.metric("holdfast_failures_in_a_row"), Some(0.0));
}
