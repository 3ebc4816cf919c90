//! Packs and log objects that a store has but does not return are never deleted as lost.

use super::{DAY_MS, HOUR_MS, Scene};
use crate::support::*;
use futures::stream::BoxStream;
use holdfast_vault::Vault;
use holdfast_vault::prune::PruneOptions;
use holdfast_vault::restorable::{Restorable, Scope};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::sync::Arc;
use std::time::Duration;

/// A store that forbids to read the objects whose names contain one of these parts.
#[derive(Debug)]
struct Forbidding(Inner, Vec<String>);

impl std::fmt::Display for Forbidding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

#[async_trait::async_trait]
impl ObjectStore for Forbidding {
    async fn get_opts(&self, name: &Path, options: GetOptions) -> Result<GetResult> {
        let found = self.0.get_opts(name, options).await?;
        if self.1.iter().any(|part| name.as_ref().contains(part)) {
            let source = Box::new(std::io::Error::from(std::io::ErrorKind::PermissionDenied));
            return Err(object_store::Error::Generic { store: "forbidding", source });
        }
        Ok(found)
    }

    async fn put_opts(&self, name: &Path, bytes: PutPayload, how: PutOptions) -> Result<PutResult> {
        self.0.put_opts(name, bytes, how).await
    }

    async fn put_multipart_opts(
        &self,
        name: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.0.put_multipart_opts(name, options).await
    }

    fn delete_stream(
        &self,
        names: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.0.delete_stream(names)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.0.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.0.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.0.copy_opts(from, to, options).await
    }
}

async fn forbidding(scene: &Scene, parts: Vec<String>) -> Vault {
    let inner: Inner = Arc::new(Forbidding(scene.inner.clone(), parts));
    Vault::open(over(inner), options_with(31, scene.clock.clone())).await.unwrap()
}

fn revisions(vault: &Vault) -> Vec<i64> {
    vault.snapshots().iter().map(|entry| entry.revision).collect()
}

#[tokio::test]
async fn a_forbidden_pack_fails_only_its_own_revisions_and_replaces_no_snapshot() {
    let scene = Scene::with_packs(4).await;
    let pack = scene.vault.chain().packs().iter().nth(1).unwrap().name.clone();
    let mut vault = forbidding(&scene, vec![pack.clone()]).await;
    vault.chain().damage().report([pack]);
    let found = Restorable::of(vault.chain(), Scope::All).await.unwrap();
    let ranges = Vec::from_iter(found.intervals().iter().map(|one| (one.first, one.last)));
    assert_eq!((ranges, found.problem), (vec![(1, 7), (9, 13)], None));
    scene.clock.forward(3 * DAY_MS);
    vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
    assert_eq!(revisions(&vault), [5, 9, 13]);
    scene.assert_sound(&scene.inner, "allowed again").await;
}

#[tokio::test]
async fn originals_stay_while_they_or_their_pack_are_forbidden() {
    for kind in ["/pack/", "/log/"] {
        let mut scene = Scene::packed().await;
        let name = names(&scene.inner, kind).await.remove(0);
        let mut vault = forbidding(&scene, vec![name]).await;
        let report = vault.prune(&prune_all_but_newest(Duration::ZERO)).await.unwrap();
        assert_eq!((report.unsound_packs.len(), scene.log_objects().await), (0, 8), "{kind}");
        assert_eq!(vault.chain().packs().iter().count(), 1, "{kind}");
        scene.prune().await;
        assert_eq!(scene.log_objects().await, 2, "{kind}");
    }
}

#[tokio::test]
async fn the_window_moves_on_while_all_its_packs_and_snapshots_are_forbidden() {
    let mut scene = Scene::new().await;
    let Scene { vault, etcd, clock, .. } = &mut scene;
    let mut writer = crate::log::begin(vault, 5).await.unwrap();
    for _ in 0..4 {
        clock.forward(DAY_MS);
        etcd.put_keys(2, 40);
        crate::log::append(vault, &mut writer, etcd, etcd.revision).await.unwrap();
        etcd.compact(etcd.revision);
        small_snapshot(vault, etcd).await;
        vault.pack(&super::packing()).await.unwrap();
    }
    scene.prune().await;
    let mut forbidden = names(&scene.inner, "/pack/").await;
    forbidden.extend((0..4).map(|index| scene.body(index)));
    let mut vault = forbidding(&scene, forbidden.clone()).await;
    vault.chain().damage().report(forbidden);
    let log_window_ms = Some(2 * DAY_MS - HOUR_MS);
    let options = PruneOptions { log_window_ms, ..prune_all_but_newest(Duration::ZERO) };
    for _ in 0..2 {
        vault.prune(&options).await.unwrap();
    }
    assert_eq!(revisions(&vault), [9, 11, 13]);
    assert_eq!(names(&scene.inner, "/pack/").await.len(), 1, "that of revisions 10 and 11");
    let allowed = scene.open(&scene.inner).await;
    let records = crate::log::follow(&allowed, holdfast_vault::log::Until::End).await.1;
    assert_eq!(records, crate::log::between(&scene.etcd, 9, 13));
}

#[tokio::test]
async fn an_epoch_does_not_end_while_the_window_needs_its_forbidden_objects() {
    let mut scene = Scene::logged(40).await;
    let Scene { vault, etcd, clock, .. } = &mut scene;
    crate::log::begin(vault, etcd.revision).await.unwrap();
    clock.forward(DAY_MS);
    let after_snapshot = names(&scene.inner, "/log/").await.split_off(6);
    let mut vault = forbidding(&scene, after_snapshot.clone()).await;
    let options =
        PruneOptions { log_window_ms: Some(HOUR_MS), ..prune_all_but_newest(Duration::ZERO) };
    for _ in 0..2 {
        vault.prune(&options).await.unwrap();
    }
    assert!(names(&scene.inner, "/log/").await.ends_with(&after_snapshot));
}
