//! Which cluster a revert reaches, and which clusters and keys it refuses.

use super::{Scene, put_bytes};
use crate::daemon::logged::{delete, put, write};
use holdfast_peers::any_etcd;
use holdfast_tests::etcd::{Etcd, Options};
use holdfast_tests::pki::Pki;
use holdfast_tests::seed::{self, ROOT};
use holdfast_tests::site::{Login, Site};
use std::sync::Arc;

#[tokio::test]
async fn kubernetes_and_other_clusters_are_refused() {
    let mut scene = Scene::start(Options::new(any_etcd())).await;
    let object = r#"{"apiVersion":"a.example/v1","kind":"Gate","metadata":{"uid":"1"}}"#;
    let keys = [
        put("/registry/pods/a/b", "1", 0),
        put_bytes(b"/own/secrets/a/b", b"k8s\0hidden"),
        put("/mine/a.example/gates/g", object, 0),
        put("/calico/pool", object, 0),
        put("/app/a", "1", 0),
    ];
    let then = write(&scene.client, keys).await;
    write(&scene.client, ["/own/secrets/a/b", "/calico/pool", "/app/a"].map(delete)).await;
    scene.site.back_up().await;
    for keys in
        ["/registry/none", "/regi --prefix", "/own/ --prefix", "/mine/ --prefix", "'' --prefix"]
    {
        let line = format!("{keys} --revision {then} --patch");
        let refused = scene.revert(&line).await.has(1, &["belongs to Kubernetes", "holdfast kube"]);
        assert_eq!(refused.out, "");
    }
    scene.revert(&format!("/calico/pool --revision {then}")).await.has(0, &[]);

    let other = Etcd::start(any_etcd()).await;
    let line = format!("/app/ --prefix --revision {then}");
    let by_variable = format!("ETCDCTL_ENDPOINTS={} holdfast revert {line}", other.endpoint());
    scene.confirmed(&by_variable).await.has(1, &["another cluster", "--other-cluster"]);
    let by_flag = format!("{line} --endpoints {} --other-cluster", other.endpoint());
    scene.revert(&by_flag).await.has(0, &["1 key of 1"]);
    write(&other.client(), [put("/app/a", "theirs", 0)]).await;
    scene.revert(&by_flag).await.has(1, &["lacks 1 value"]);
    scene.revert(&format!("{line} --dial-timeout 9s")).await.has(1, &["give --endpoints too"]);
    assert!(scene.keys("/app/").await.is_empty());

    // A member that was wiped has the same ids, and soon the same revisions.
    scene.etcd.kill().await;
    std::fs::remove_dir_all(scene.etcd.data_dir()).unwrap();
    scene.etcd.boot().await;
    scene.client = scene.etcd.client();
    for _ in 0..5 {
        write(&scene.client, [put("/new", "1", 0)]).await;
    }
    scene.revert(&line).await.has(1, &["another cluster"]);
}

#[tokio::test]
async fn tls_and_passwords_come_from_the_configuration_or_from_flags() {
    let pki = Arc::new(Pki::new());
    let (etcd, site) =
        (Etcd::start_with(Options::new(any_etcd()).with_tls(&pki)).await, Site::on_disk());
    let then = write(&etcd.client(), [put("/t/a", "1", 0), put("/t/b", "1", 0)]).await;
    write(&etcd.client(), [delete("/t/a"), delete("/t/b")]).await;
    seed::authentication(&etcd.client()).await.unwrap();
    site.configure_agent(&etcd, Login { user: Some(ROOT), pki: Some(&pki) });
    site.init().await;
    site.back_up().await;
    let scene = Scene { client: etcd.client(), etcd, site };
    scene.revert(&format!("/t/a --revision {then}")).await.has(0, &[]);

    let (pair, ca) = (pki.client("nobody"), pki.ca());
    let [ca, cert, key] = [&ca, &pair.cert, &pair.key].map(|path| path.display());
    let (endpoint, (user, password)) = (scene.etcd.endpoint(), ROOT);
    let line = format!(
        "/t/b --revision {then} --endpoints {endpoint} --cacert {ca} --cert {cert} --key {key}"
    );
    scene.revert(&line).await.has(1, &["this user cannot check"]);
    let done = scene.revert(&format!("{line} --user {user}:{password}")).await.has(0, &[]);
    assert!(!format!("{done:?}").contains(password), "{done:?}");
    let resume = format!("ETCDCTL_PASSWORD={password} {}", done.resume());
    scene.confirmed(&resume).await.has(0, &["1 unchanged"]);
    assert_eq!(scene.keys("/t/").await.len(), 2);
}
