//! Finds the last commit with which a vault opened whole, by opening the bucket as it was when
//! commits were written.

use super::changes::{Versions, created};
use super::{Hidden, lists_versions};
use crate::chain::inventory::by_name;
use crate::chain::{Chain, Witness};
use crate::data::vault::Vault;
use crate::format::ROOT_NAME;
use crate::open::clusters;
use crate::open::init::{VaultError, VaultOptions};
use crate::store::{ObjectVersion, Store, Usage};
use std::collections::BTreeMap;

/// So many of the newest moments are all tried: a vault can be whole between two that are not.
const ONE_BY_ONE: usize = 16;
/// The most clusters at whose commits the wanted one is looked for.
const CLUSTERS: usize = 64;

/// What is hidden of a vault that does not open whole.
///
/// # Errors
/// The store or the KMS has failed, so nothing is known.
pub async fn search(
    store: &Store,
    options: &(dyn Fn() -> VaultOptions + Sync),
) -> Result<Option<Hidden>, VaultError> {
    search_beside(store, options, None).await
}

/// The same. Nothing is found if the last whole head is the `known` one.
#[crate::boxed]
pub(super) async fn search_beside(
    store: &Store,
    options: &(dyn Fn() -> VaultOptions + Sync),
    known: Option<Witness>,
) -> Result<Option<Hidden>, VaultError> {
    if !lists_versions(store).await? {
        return Ok(None);
    }
    let versions = store.versions_with_log_ends().await?;
    let all = by_name(&versions);
    let is_changed = |name: &str, own: &[ObjectVersion]| {
        Usage::of(name) != Usage::Changing
            && created(own).next().is_some_and(|it| !own[0].has_bytes_of(it))
    };
    if !all.iter().any(|(name, own)| is_changed(name, own)) {
        return Ok(None);
    }
    // Opening reads no log, and that has the most objects.
    let opened = Vec::from_iter(versions.iter().filter(|it| !it.name.contains("/log/")).cloned());
    let bucket = Bucket { store, originals: store.originals(&opened).await? };
    let found = match bucket.find(options).await {
        Err(VaultError::Cluster { .. }) => None,
        found => found?,
    };
    let Some((moments, at, chain)) = found else {
        // Without the keys, or with several clusters to choose from, only a plain loss tells.
        let mut commits = all.iter().filter(|it| Usage::of(it.0) == Usage::Commit);
        let is_lost = |(name, own): (&&str, &&[ObjectVersion])| is_changed(name, own);
        let root = all.get(ROOT_NAME).filter(|own| !bucket.is_own(&own[0]));
        let lost =
            root.or(commits.clone().next_back().map(|it| it.1).filter(|_| commits.all(is_lost)));
        let added = all.iter().filter(|it| matches!(Usage::of(it.0), Usage::Commit | Usage::Log));
        let last_ms = added.filter_map(|it| Some(created(it.1).last()?.modified_ms)).max();
        let lost = lost.filter(|_| store.past_ms().is_none()).zip(last_ms);
        return Ok(lost.and_then(|(own, last_ms)| Hidden::of(&[&own[0]], last_ms)));
    };
    let own = Versions::new(&chain, &versions, moments[at]);
    let Some(hidden) = Hidden::of(&own.changes(), moments[at]) else { return Ok(None) };
    if known == Some(chain.witness()) {
        return Ok(None);
    }
    let last_ms = own.last_added_ms();
    let end_ms = last_ms.min(at.checked_sub(1).map_or(i64::MAX, |later| moments[later] - 1));
    let then = bucket.open(end_ms, &|| chain.options()).await?;
    let is_same = then.is_some_and(|it| it.witness() == chain.witness());
    let before_ms = if is_same { end_ms } else { moments[at] };
    Ok(Some(Hidden { before_ms, continued_ms: (last_ms > before_ms).then_some(last_ms), ..hidden }))
}

struct Bucket<'a> {
    store: &'a Store,
    originals: Vec<ObjectVersion>,
}

impl Bucket<'_> {
    /// Whether a version has the bytes that the vault last gave its name.
    fn is_own(&self, version: &ObjectVersion) -> bool {
        let last = self.originals.iter().find(|it| it.name == version.name && !it.is_marker);
        last.is_some_and(|it| version.has_bytes_of(it))
    }

    /// The moments of the wanted cluster, the last whole one among them, and its chain.
    async fn find(
        &self,
        options: &(dyn Fn() -> VaultOptions + Sync),
    ) -> Result<Option<(Vec<i64>, usize, Chain)>, VaultError> {
        let mut clusters = self.moments();
        let mut order = Vec::from_iter(clusters.iter());
        let wanted = options().cluster.map(|it| it.to_string());
        order.retain(|(cluster, _)| wanted.as_ref().is_none_or(|it| it == *cluster));
        order.sort_by_key(|(_, moments)| std::cmp::Reverse(moments.get(1).copied()));
        let mut found = None;
        for (cluster, moments) in order.into_iter().take(CLUSTERS) {
            if let Some((at, chain)) = self.last_whole(moments, options).await? {
                if chain.access().cluster().to_string() == *cluster {
                    return Ok(Some((moments.clone(), at, chain)));
                }
                found = Some(chain);
                break;
            }
        }
        let Some(chain) = found else { return Ok(None) };
        let moments = clusters.remove(&*chain.access().cluster().to_string()).unwrap_or_default();
        let again = self.last_whole(&moments, &|| chain.options()).await?;
        Ok(again.map(|(at, chain)| (moments, at, chain)))
    }

    /// For each cluster the present and the times of its commits, newest first.
    fn moments(&self) -> BTreeMap<&str, Vec<i64>> {
        let last_ms = self.originals.iter().map(|it| it.modified_ms).max().unwrap_or(0);
        let mut clusters = BTreeMap::new();
        for one in self.originals.iter().filter(|it| Usage::of(&it.name) == Usage::Commit) {
            let cluster = one.name.split('/').nth(1).unwrap_or_default();
            let moments = clusters.entry(cluster).or_insert_with(|| vec![last_ms]);
            moments.extend((!one.is_marker).then_some(one.modified_ms));
        }
        clusters.values_mut().for_each(|moments| moments.sort_unstable_by(|a, b| b.cmp(a)));
        clusters
    }

    /// The first of `moments` at which the vault opens. It goes back in steps that double, since
    /// there may be many forged commits, and then bisects.
    async fn last_whole(
        &self,
        moments: &[i64],
        options: &(dyn Fn() -> VaultOptions + Sync),
    ) -> Result<Option<(usize, Chain)>, VaultError> {
        let (mut untried, mut found) = (0..moments.len(), None);
        while !untried.is_empty() {
            let at = match found {
                None if untried.start < ONE_BY_ONE => untried.start,
                None => (untried.start * 2).min(untried.end - 1),
                Some(_) => untried.start.midpoint(untried.end - 1),
            };
            match self.open(moments[at], options).await? {
                Some(chain) => (untried.end, found) = (at, Some((at, chain))),
                None => untried.start = at + 1,
            }
        }
        Ok(found)
    }

    /// The chain of a moment, if it has no gap.
    async fn open(
        &self,
        time_ms: i64,
        options: &(dyn Fn() -> VaultOptions + Sync),
    ) -> Result<Option<Chain>, VaultError> {
        let options = options();
        let is_chosen = options.cluster.is_some() || options.cluster_text.is_some();
        let store = self.store.with_versions_at(&self.originals, time_ms);
        match Vault::open(store.clone(), options).await {
            // Going back until only one is left would choose for the operator.
            Err(error @ VaultError::Cluster { .. })
                if !is_chosen && clusters::with_commits(&store).await?.len() > 1 =>
            {
                Err(error)
            }
            Err(error) if !error.may_be_loss() => Err(error),
            opened => Ok(opened.ok().map(Vault::into_chain).filter(|it| it.gaps().is_empty())),
        }
    }
}
