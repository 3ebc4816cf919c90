//! Commits: the links of the numbered chain.
//!
//! The payload of a commit object is a `SignedCommit`; its signatures cover the encoded `Commit` in
//! it. An opened commit is complete (ids, digests and counts are within their bounds), and its
//! attempt id is the id of its object. The same rules are checked before a commit is sealed.

use super::body::{check_reference, is_id};
use super::header::{HAS_CLAIM, HAS_FILES, HAS_LOG, HAS_PACKS};
use super::{
    ClusterId, Expected, FinishedObject, FormatError, NewObject, ObjectContext, ObjectName,
    OpenedObject, VaultId, open_message, seal_message,
};
use crate::format::keys::Keyring;
use crate::proto::{
    CatalogueEntry, Commit, ObjectKind, ObjectRef, SealingKey, Signature, SignedCommit,
};
use bytes::Bytes;
use prost::Message;

/// Number of snapshots in the commit's own catalogue; older ones are in pages of the same size.
pub(crate) const CATALOGUE_LIMIT: usize = 1024;
/// Longest commit that a reader accepts, in bytes.
pub(crate) const MAX_COMMIT_BYTES: u64 = 16 << 20;

/// Seals a commit. The id of `new` must be `commit.attempt_id`.
///
/// Errors: `Refused` if the commit breaks a rule of [`check_commit`].
pub(crate) fn seal_commit(
    context: &ObjectContext<'_>,
    new: NewObject,
    commit: &Commit,
    signatures: Vec<Signature>,
) -> Result<(FinishedObject, Vec<u8>), FormatError> {
    let object = ObjectName { kind: ObjectKind::Commit, id: Some(new.id()) };
    let refused = |reason: String| FormatError::Refused { object, reason: reason.into() };
    check_commit(commit).map_err(refused)?;
    check_owner(commit, context.vault, context.cluster, new.id().as_bytes()).map_err(refused)?;
    let signed = SignedCommit { commit: commit.encode_to_vec().into(), signatures };
    let new = new.with_features(
        commit.node_files.as_ref().map_or(0, |_| HAS_FILES)
            | if commit.packs_log { HAS_PACKS } else { 0 },
        commit.revision_log.as_ref().map_or(0, |_| HAS_LOG)
            | commit.claim.as_ref().map_or(0, |_| HAS_CLAIM),
    );
    let sealed = seal_message(ObjectKind::Commit, context, new, &signed)?;
    if sealed.0.reference.size_bytes > MAX_COMMIT_BYTES {
        return Err(refused(format!(
            "{} bytes are more than a commit may have",
            sealed.0.reference.size_bytes
        )));
    }
    Ok(sealed)
}

/// A commit that was opened and checked.
#[derive(Debug)]
pub struct OpenedCommit {
    /// The message.
    pub commit: Commit,
    /// Its encoding, as signed.
    pub encoded: Bytes,
    /// Signatures over it. They are not verified here.
    pub signatures: Vec<Signature>,
    /// SHA-256 of the object as stored, which the next commit records.
    pub sha256: [u8; 32],
    /// The object that contains it.
    pub object: OpenedObject,
}

/// Opens a commit. `number`: era and number from the object's name; a commit with other numbers is
/// refused.
pub fn open_commit(
    bytes: &[u8],
    owner: (VaultId, ClusterId),
    number: (u64, u64),
    keyring: &Keyring,
) -> Result<OpenedCommit, FormatError> {
    let (vault, cluster) = owner;
    let expected = Expected { kind: ObjectKind::Commit, vault, cluster, reference: None };
    let (signed, object) = open_message::<SignedCommit>(bytes, &expected, keyring)?;
    let commit = Commit::decode(signed.commit.clone())
        .map_err(|error| object.index_error(format!("its commit cannot be decoded: {error}")))?;
    check_commit(&commit).map_err(|reason| object.index_error(reason))?;
    check_owner(&commit, vault, cluster, object.header.object.as_bytes())
        .map_err(|reason| object.index_error(reason))?;
    if (commit.era, commit.number) != number {
        let reason = format!(
            "it is commit {} of era {}, not {} of era {}",
            commit.number, commit.era, number.1, number.0
        );
        return Err(FormatError::Exchanged { object: object.name, reason: reason.into() });
    }
    let sha256 = object.sha256.ok_or_else(|| object.index_error("it was not read whole"))?;
    let (encoded, signatures) = (signed.commit, signed.signatures);
    Ok(OpenedCommit { commit, encoded, signatures, sha256, object })
}

/// Checks that the ids in the sealed message match those of the object.
fn check_owner(
    commit: &Commit,
    vault: VaultId,
    cluster: ClusterId,
    object: &[u8],
) -> Result<(), String> {
    let identity = commit.identity.as_ref().map(|identity| &identity.vault_id[..]);
    if identity != Some(&vault.as_bytes()[..]) || commit.cluster_id != cluster.as_bytes()[..] {
        return Err("the message names another vault or cluster than the header".into());
    }
    if commit.attempt_id != object {
        return Err("its attempt id does not match its object id".into());
    }
    Ok(())
}

/// Checks the rules of a single commit; `Err` describes the first broken one.
pub fn check_commit(commit: &Commit) -> Result<(), String> {
    if commit.number == 0 || commit.floor == 0 || commit.floor > commit.number {
        return Err(format!(
            "number {} and floor {} are inconsistent",
            commit.number, commit.floor
        ));
    }
    let first = commit.number == 1;
    if commit.previous_sha256.len() != if first { 0 } else { 32 } {
        return Err("the digest of the previous commit is missing or does not have 32 bytes".into());
    }
    let timeline = commit.timeline.as_ref().ok_or("it has no timeline")?;
    let ids = [
        ("writer", &commit.writer_id),
        ("attempt", &commit.attempt_id),
        ("cluster", &commit.cluster_id),
        ("timeline", &timeline.timeline_id),
    ];
    for (what, bytes) in ids {
        is_id(bytes).ok_or_else(|| format!("its {what} id does not have 16 bytes"))?;
    }
    if commit.tag_key.len() != 32 {
        return Err("its key tag key does not have 32 bytes".into());
    }
    let removed = commit.removed.iter().chain(&commit.condemned).chain(&commit.swept);
    for id in removed {
        is_id(id).ok_or("an object id does not have 16 bytes")?;
    }
    for object in &commit.added {
        check_reference(object, object.kind())?;
    }
    for version in commit.node_files.iter().flat_map(|index| &index.versions) {
        check_reference(&version.object.clone().unwrap_or_default(), ObjectKind::Files)?;
    }
    check_sealing_keys(&commit.sealing_keys)?;
    check_catalogue(commit)?;
    let ledger = commit.ledger.as_ref().and_then(|ledger| ledger.object.as_ref());
    ledger.map_or(Ok(()), |object| check_reference(object, ObjectKind::Ledger))
}

fn check_sealing_keys(sealing_keys: &[SealingKey]) -> Result<(), String> {
    for key in sealing_keys {
        is_id(&key.id).ok_or("a data key id does not have 16 bytes")?;
        for wrap in key.wraps.iter().chain(&key.condemned_wraps) {
            is_id(&wrap.wrap_id).ok_or("a wrap id does not have 16 bytes")?;
            if wrap.sha256.len() != 32 {
                return Err("the digest of a wrap does not have 32 bytes".into());
            }
        }
    }
    Ok(())
}

fn check_catalogue(commit: &Commit) -> Result<(), String> {
    if commit.catalogue.len() > CATALOGUE_LIMIT {
        return Err(format!("its catalogue has more than {CATALOGUE_LIMIT} entries"));
    }
    let mut before = 0;
    for page in &commit.pages {
        let object: &ObjectRef = page.object.as_ref().ok_or("a page has no reference")?;
        check_reference(object, ObjectKind::Page)?;
        if page.first_number <= before || page.last_number < page.first_number {
            return Err("its catalogue pages are out of order".into());
        }
        before = page.last_number;
    }
    check_entries(&commit.catalogue, before, commit.number)
}

/// Checks that catalogue entries ascend, are above `after` and not above `newest`, and have
/// complete references to their bodies.
pub fn check_entries(entries: &[CatalogueEntry], after: u64, newest: u64) -> Result<(), String> {
    let mut before = after;
    for entry in entries {
        let number = entry.number;
        if number <= before || number > newest {
            return Err(format!("catalogue entry {number} is out of order"));
        }
        if is_id(&entry.body_id).is_none()
            || is_id(&entry.timeline_id).is_none()
            || entry.body_sha256.len() != 32
        {
            return Err(format!("catalogue entry {number} is incomplete"));
        }
        before = number;
    }
    Ok(())
}
