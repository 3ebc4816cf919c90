//! Finds the last commit with which a vault opened whole, by opening the bucket as it was when
//! commits were written.

use super::changes::{Change, Versions, created};
use super::{Hidden, lists_versions};
use crate::chain::Chain;
use crate::format::ROOT_NAME;
use crate::inventory::by_name;
use crate::store::{ObjectVersion, Store};
use crate::{Vault, VaultError, VaultOptions};

/// So many of the newest moments are all tried: a vault can be whole between two that are not.
const ONE_BY_ONE: usize = 16;

/// What is hidden of a vault that does not open whole, or that has lost its head.
///
/// # Errors
/// The store or the key service has failed, so nothing is known.
#[crate::boxed]
pub async fn search(
    store: &Store,
    options: &(dyn Fn() -> VaultOptions + Sync),
) -> Result<Option<Hidden>, VaultError> {
    if !lists_versions(store).await? {
        return Ok(None);
    }
    let versions = store.versions("").await?.unwrap_or_default();
    let all = by_name(&versions);
    let is_overwritten = |name: &str| name.ends_with("/hint") || name.ends_with("/status");
    if !all.iter().any(|(name, own)| !is_overwritten(name) && Change::of_oldest(own).is_some()) {
        return Ok(None);
    }
    let moments = |start: &str| {
        let commits = all.iter().filter(|(it, _)| it.starts_with(start) && it.contains("/commit/"));
        let mut times: Vec<_> =
            commits.flat_map(|(_, own)| created(own)).map(|it| it.modified_ms).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        times
    };
    let Some(mut found) = last_whole(store, &versions, &moments(""), options).await? else {
        // Without the keys, only the root tells.
        let change = all.get(ROOT_NAME).and_then(|own| Change::of_oldest(own));
        return Ok(change.and_then(|it| it.unreadable_ms).map(|since_ms| Hidden {
            count: 1,
            first: ROOT_NAME.to_owned(),
            before_ms: since_ms - 1,
            continued_ms: None,
        }));
    };
    // At the time of another cluster's commit, this one may have lost its head already.
    let own = moments(&found.1.access().names().commits());
    if own != moments("") {
        let again = last_whole(store, &versions, &own, &|| found.1.options()).await?;
        found = again.unwrap_or(found);
    }
    let (moment, chain) = found;
    let own = Versions::new(&chain, &versions, moment);
    let mut changes = own.changes();
    // The vault has gone on in spite of the earlier ones.
    changes.retain(|it| it.unreadable_ms.is_none_or(|since_ms| since_ms >= moment));
    let hidden = chain.confirm_hidden(&own, changes, store.past_ms().is_some()).await?;
    Ok(hidden.map(|hidden| Hidden {
        continued_ms: own.last_added_ms().filter(|ms| *ms > hidden.before_ms),
        ..hidden
    }))
}

/// The latest of `moments`, newest first, at which the vault opens without a gap. It goes back in
/// steps that double, since there may be many forged commits, and then bisects.
async fn last_whole(
    store: &Store,
    versions: &[ObjectVersion],
    moments: &[i64],
    options: &(dyn Fn() -> VaultOptions + Sync),
) -> Result<Option<(i64, Chain)>, VaultError> {
    let (mut untried, mut found) = (0..moments.len(), None);
    while !untried.is_empty() {
        let at = match found {
            None if untried.start < ONE_BY_ONE => untried.start,
            None => (untried.start * 2).min(untried.end - 1),
            Some(_) => untried.start.midpoint(untried.end - 1),
        };
        match Vault::open(store.with_versions_at(versions, moments[at]), options()).await {
            Ok(vault) if vault.chain().gaps().is_empty() => {
                (untried.end, found) = (at, Some((moments[at], vault.into_chain())));
            }
            Err(error) if !error.may_be_loss() => return Err(error),
            _ => untried.start = at + 1,
        }
    }
    Ok(found)
}
