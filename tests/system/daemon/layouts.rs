//! For each layout in tests/data/layouts: what the agent stores, and that `status` promises a
//! recovery only with every file that a node needs.
//!
//! A line `== node NAME` begins a machine, and `== ROLE PATH` a file, whose content follows:
//!
//! | role | the file |
//! |---|---|
//! | `needed` | is missed whenever the vault lacks it |
//! | `setting` | is missed if the agent has seen it; no other file tells of it |
//! | `stored` | is stored, and not needed |
//! | `never` | is not stored |

use super::logged::*;
use holdfast_api::etcdserverpb::MemberListRequest;
use holdfast_peers::any_etcd;
use holdfast_restore::control_plane::collect::{Wanted, collect};
use holdfast_restore::control_plane::files::Disk;
use holdfast_tests::etcd::Etcd;
use holdfast_tests::site::Site;
use holdfast_vault::Vault;
use holdfast_vault::proto::NodeFiles;
use serde_json::Value;

/// Writes the files, and returns the node, role and path of each.
fn lay_out<'a>(site: &Site, layout: &'a str) -> Vec<[&'a str; 3]> {
    let (mut node, mut files) = ("", Vec::new());
    for section in layout.split("== ").skip(1) {
        let (head, content) = section.split_once('\n').unwrap();
        match head.split_once(' ').unwrap() {
            ("node", name) => node = name,
            (role, path) => {
                let file = site.path(&format!("{node}{path}"));
                std::fs::create_dir_all(file.parent().unwrap()).unwrap();
                std::fs::write(file, format!("{content}\n")).unwrap();
                files.push([node, role, path]);
            }
        }
    }
    files
}

fn collected(site: &Site, node: &str, exclude: Option<&str>) -> NodeFiles {
    let (paths, agent_files, key_file, credentials) = Default::default();
    let (disk, exclude) =
        (Disk { root: site.path(node) }, exclude.map(str::to_owned).into_iter().collect());
    collect(
        &Wanted {
            disk,
            host: node.to_owned(),
            node: Some(node.to_owned()),
            paths,
            exclude,
            agent_files,
            key_file,
            credentials,
        },
        0,
    )
}

async fn status_with(site: &Site, vault: &mut Vault, node: &NodeFiles) -> Value {
    vault.store_files(node).await.unwrap();
    let status = site.run(&site.on_vault(&["status", "-o", "json"])).await;
    serde_json::from_str::<Value>(&status.out).unwrap()["control_plane"].take()
}

async fn check(layout: &str) {
    let (etcd, site) = (Etcd::start(any_etcd()).await, Site::on_disk());
    if layout.contains("EncryptionConfiguration") {
        let objects = [("namespaces/default", "k8s\0"), ("secrets/a/b", "k8s:enc:aescbc:v1:api:x")];
        write(
            &etcd.client(),
            objects.map(|(key, value)| put(&format!("/registry/{key}"), value, 0)),
        )
        .await;
    }
    prepare(&site, &etcd).await;
    let member = etcd
        .client()
        .cluster()
        .member_list(MemberListRequest::default())
        .await
        .unwrap()
        .into_inner()
        .members
        .remove(0);
    let layout = layout.replace("MEMBER", &member.name).replace("ENDPOINT", &member.client_urls[0]);
    let (files, mut vault) = (lay_out(&site, &layout), super::trust::open(&site, None).await);
    let nodes = Vec::from_iter(
        files
            .chunk_by(|a, b| a[0] == b[0])
            .map(|files| (collected(&site, files[0][0], None), files)),
    );
    for (whole, _) in nodes.iter().skip(1) {
        vault.store_files(whole).await.unwrap();
    }
    for (whole, files) in &nodes {
        for [node, role, path] in *files {
            let mut without = whole.clone();
            without.files.retain(|file| file.path != *path);
            assert_eq!(without == *whole, *role == "never", "{role} {path}");
            match *role {
                "needed" => {}
                "setting" => without = collected(&site, node, Some(path)),
                _ => continue,
            }
            let found = status_with(&site, &mut vault, &without).await;
            assert_eq!(found["recoverable"], false, "without {path}: {found}");
        }
        let found = status_with(&site, &mut vault, whole).await;
        assert_eq!(found["recoverable"], true, "{found}");
    }
}

#[tokio::test]
async fn kubeadm() {
    check(include_str!("../../data/layouts/kubeadm.txt")).await;
}

#[tokio::test]
async fn external_etcd() {
    check(include_str!("../../data/layouts/external-etcd.txt")).await;
}

#[tokio::test]
async fn kubespray() {
    check(include_str!("../../data/layouts/kubespray.txt")).await;
}

#[tokio::test]
async fn packaged_etcd_and_the_bundled_server() {
    check(include_str!("../../data/layouts/package.txt")).await;
    check(include_str!("../../data/layouts/holdfast-server.txt")).await;
}

#[tokio::test]
async fn k3s_and_rke2() {
    check(include_str!("../../data/layouts/k3s.txt")).await;
    check(include_str!("../../data/layouts/rke2.txt")).await;
}
