//! A chain with a gap still gives the revisions in its packs.

use super::{Scene, names};
use crate::support::{delete, get, put};

#[tokio::test]
async fn the_packs_can_be_read_after_any_older_commit_or_the_ledger_is_lost() {
    let mut scene = Scene::with_packs(3).await;
    let newest = scene.vault.chain().catalogue().latest().unwrap().number;
    scene.vault.pin(newest, "a commit after the last pack", 0).await.unwrap();
    let mut older = names(&scene.inner, "/commit/").await;
    older.pop();
    older.extend(names(&scene.inner, "/ledger/").await);
    let mut gaps = Vec::new();
    for name in older {
        let bytes = get(&scene.inner, &name).await;
        delete(&scene.inner, &name).await;
        let vault = scene.open(&scene.inner).await;
        gaps.extend(vault.chain().gaps().iter().map(|gap| gap.name.clone()));
        let digests = |vault: &holdfast_vault::Vault| {
            Vec::from_iter(vault.chain().packs().iter().map(|pack| pack.object.sha256.clone()))
        };
        assert_eq!(digests(&vault), digests(&scene.vault), "{name}");
        scene.assert_whole(&scene.inner, &name).await;
        put(&scene.inner, &name, bytes).await;
    }
    let chain = scene.vault.chain();
    let last = chain.packs().iter().last().unwrap().id;
    let added = chain.access().names().commit(0, chain.state().objects()[&last].added);
    assert!(gaps.contains(&added), "no pack had to describe itself: {gaps:?}");
}
