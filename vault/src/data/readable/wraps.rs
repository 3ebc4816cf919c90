//! Finds the wraps that one sealing key lacks, and stores them.

use crate::chain::access::{Access, AccessError, is_recovery, is_same_key};
use crate::format::SealingKeyId;
use crate::format::keys::{KeyName, Keyring, ProviderKind, ServiceError, WrapError};
use crate::proto::{SealingKey, WrapRef};
use crate::store::StoreError;

/// A sealing key gets no wrap for a further version of a KMS's key beyond this number, because
/// every commit lists all wraps. The KMS opens the earlier ones, and `status` asks for a rewrap.
pub(crate) const MAX_KEY_VERSIONS: usize = 8;

/// How much of a sealing key is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// The head's list is believed.
    Head,
    /// The first key's wrap is read, and the others only if that is gone.
    FirstKey,
    AllWraps,
}

/// What a sealing key lacks.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Lack {
    /// The first key does not open it.
    pub(super) first_key: bool,
    /// No wrap of it can be read.
    pub(super) is_unreadable: bool,
    /// Its wraps of which both copies are missing or damaged.
    lost: Vec<WrapRef>,
    /// The wraps that were read, or were not checked.
    readable: Vec<WrapRef>,
}

/// The result of [`add`].
pub(super) enum Added {
    Wraps(NewWraps),
    /// The sealing key cannot be opened.
    Locked,
    Nothing,
}

/// Stored wraps that no commit names yet.
#[derive(Debug, Default)]
pub(super) struct NewWraps {
    new: Vec<WrapRef>,
    /// The lost wraps whose keys have another one.
    replaced: Vec<WrapRef>,
    /// The wraps that the head listed when these were made.
    known: Vec<WrapRef>,
}

enum Presence {
    Readable,
    /// Archived or forbidden.
    Unavailable,
    Lost,
}

/// Whether the sealing key has no wrap besides those under `key` and for a recovery key.
pub(super) fn has_only(sealing_key: &SealingKey, key: &KeyName) -> bool {
    sealing_key.wraps.iter().any(|wrap| key.has_made(wrap))
        && sealing_key.wraps.iter().all(|wrap| key.has_made(wrap) || is_recovery(wrap, None))
        && sealing_key.condemned_wraps.is_empty()
}

/// `None`: the sealing key lacks nothing.
pub(super) async fn examine(
    access: &Access,
    key: &SealingKey,
    first: &KeyName,
    depth: Depth,
) -> Result<Option<Lack>, StoreError> {
    let mut wraps = Vec::from_iter(&key.wraps);
    wraps.sort_by_key(|wrap| !first.has_made(wrap));
    let mut lack = Lack { first_key: true, ..Lack::default() };
    for wrap in wraps {
        let is_settled = depth == Depth::FirstKey && !lack.first_key && lack.lost.is_empty();
        let found = match depth == Depth::Head || is_settled {
            true => Presence::Readable,
            false => presence(access, key, wrap).await?,
        };
        match found {
            Presence::Readable => {
                lack.first_key &= !first.has_made(wrap);
                lack.readable.push(wrap.clone());
            }
            Presence::Lost => lack.lost.push(wrap.clone()),
            Presence::Unavailable => {}
        }
    }
    lack.is_unreadable = lack.readable.is_empty();
    Ok((lack.first_key || !lack.lost.is_empty()).then_some(lack))
}

async fn presence(
    access: &Access,
    key: &SealingKey,
    wrap: &WrapRef,
) -> Result<Presence, StoreError> {
    let mut found = Ok(Presence::Lost);
    for name in access.wrap_names(key, wrap) {
        match access.read_copy(&name, wrap).await {
            Ok(Some(_)) => return Ok(Presence::Readable),
            Ok(None) => {}
            Err(error) if error.is_loss() => {}
            Err(error) if error.is_unavailable() => found = found.and(Ok(Presence::Unavailable)),
            Err(error) => found = Err(error),
        }
    }
    found
}

/// Stores a wrap under the first key if the sealing key lacks one, and one for each lost wrap whose
/// key is at hand.
pub(super) async fn add(
    access: &Access,
    held: &Keyring,
    (key, lack): (&SealingKey, &Lack),
    first: &KeyName,
) -> Result<Added, AccessError> {
    let versions = lack.readable.iter().filter(|wrap| first.is_provider_of(wrap)).count();
    let is_at_limit = first.kind == ProviderKind::Kms && versions >= MAX_KEY_VERSIONS;
    let needs_first = lack.first_key && !is_at_limit;
    let (providers, recipient) = (access.providers(), access.recipient());
    let is_of_recipient = |wrap: &WrapRef| recipient.is_some() && is_recovery(wrap, recipient);
    let can_replace = |wrap: &WrapRef| {
        first.has_made(wrap) || is_of_recipient(wrap) || providers.only_local_key_of(wrap).is_some()
    };
    if !needs_first && !lack.lost.iter().any(can_replace) {
        return Ok(Added::Nothing);
    }
    providers.check_wraps(access.is_unsealed())?;
    let id = SealingKeyId::from_bytes(&key.id).map_err(|_| AccessError::BadSealingKeyId)?;
    let secret = match held.sealing_key(&id) {
        Some(secret) => secret,
        None => match access.ensure_key(id).await {
            Ok(()) => {
                access.keyring().sealing_key(&id).ok_or(AccessError::NoWrap { sealing_key: id })?
            }
            Err(AccessError::Store(error)) if !error.is_lost_or_unavailable() => {
                return Err(error.into());
            }
            Err(error) if waits_for_kms(&error) => return Ok(Added::Nothing),
            Err(error) => {
                tracing::warn!(%error, "Cannot wrap a data key with the first key.");
                return Ok(Added::Locked);
            }
        },
    };
    let mut wraps = NewWraps { known: key.wraps.clone(), ..NewWraps::default() };
    if needs_first {
        let wrap = access.store_wrap(&secret).await?;
        if !first.has_made(&wrap) {
            // Otherwise each backup would add another wrap.
            let detail = format!("it reports {first}, but encrypts with {:?}", wrap.key_id);
            return Err(AccessError::Service { source: ServiceError::Protocol { detail } });
        }
        wraps.new.push(wrap);
    }
    for lost in &lack.lost {
        let has_data_key = |wraps: &[WrapRef]| wraps.iter().any(|wrap| is_same_key(wrap, lost));
        if !has_data_key(&wraps.new) && !has_data_key(&lack.readable) {
            let renewed = match (recipient, providers.only_local_key_of(lost)) {
                (_, Some(only)) => access.store_wrap_with(&only, &secret).await?,
                (Some(recipient), None) if is_of_recipient(lost) => {
                    access.store_recovery_wrap(&secret, recipient).await?
                }
                _ => continue,
            };
            wraps.new.push(renewed);
        }
        wraps.replaced.push(lost.clone());
    }
    Ok(Added::Wraps(wraps))
}

/// Whether a configured KMS may open the sealing key once it answers again.
fn waits_for_kms(error: &AccessError) -> bool {
    let is_away = |error: &WrapError| {
        matches!(error, WrapError::Service { source: ServiceError::Unavailable { .. }, .. })
    };
    let AccessError::Locked { errors, .. } = error else { return false };
    errors.iter().any(|(_, error)| is_away(error))
}

impl NewWraps {
    /// The sealing key's entry in the commit after the one that lists it as `sealing_key`. `None`:
    /// no change.
    pub(super) fn apply(&self, key: &SealingKey, now_ms: i64) -> Option<SealingKey> {
        // A sealing key that was retired meanwhile stays retired.
        if key.wraps.is_empty() {
            return None;
        }
        let is_added_by_another = |new: &WrapRef| {
            key.wraps.iter().any(|wrap| is_same_key(wrap, new) && !self.known.contains(wrap))
        };
        let new = self.new.iter().filter(|new| !is_added_by_another(new));
        let mut wraps = Vec::from_iter(new.chain(&key.wraps).cloned());
        let sound =
            Vec::from_iter(wraps.iter().filter(|wrap| !self.replaced.contains(wrap)).cloned());
        let is_replaced = |wrap: &mut WrapRef| {
            self.replaced.contains(wrap) && sound.iter().any(|other| is_same_key(other, wrap))
        };
        let replaced = wraps.extract_if(.., is_replaced);
        let mut condemned_wraps = key.condemned_wraps.clone();
        condemned_wraps.extend(replaced.map(|wrap| WrapRef { condemned_ms: now_ms, ..wrap }));
        (wraps != key.wraps).then(|| SealingKey { wraps, condemned_wraps, ..key.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrap(id: u8, key: &str) -> WrapRef {
        WrapRef { wrap_id: vec![id].into(), key_id: key.to_owned(), ..WrapRef::default() }
    }

    fn sealing_key(wraps: &[WrapRef]) -> SealingKey {
        SealingKey { wraps: wraps.to_vec(), ..SealingKey::default() }
    }

    #[test]
    fn of_two_writers_only_the_first_adds_its_wrap() {
        let known = vec![wrap(1, "old")];
        let ours = NewWraps { new: vec![wrap(2, "new")], known, replaced: Vec::new() };
        let first = ours.apply(&sealing_key(&ours.known), 7).unwrap();
        assert_eq!(first, sealing_key(&[wrap(2, "new"), wrap(1, "old")]));
        assert_eq!(ours.apply(&sealing_key(&[wrap(3, "new"), wrap(1, "old")]), 7), None);
        assert_eq!(ours.apply(&sealing_key(&[]), 7), None, "the sealing key was retired");
    }

    #[test]
    fn a_lost_wrap_stays_listed_unless_its_key_has_another() {
        let known = vec![wrap(1, "key"), wrap(2, "key")];
        let ours = NewWraps { new: Vec::new(), replaced: vec![wrap(1, "key")], known };
        let changed = ours.apply(&sealing_key(&ours.known), 7).unwrap();
        assert_eq!(changed.wraps, [wrap(2, "key")]);
        assert_eq!(changed.condemned_wraps, [WrapRef { condemned_ms: 7, ..wrap(1, "key") }]);
        assert_eq!(ours.apply(&sealing_key(&[wrap(1, "key"), wrap(4, "other")]), 7), None);
    }
}
