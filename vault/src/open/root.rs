//! The root object: creates it, reads it, and rebuilds it from the sealed copy in the chain.
//!
//! A root that is present and sound is never replaced. A rebuilt root takes the vault id and the
//! choice of sealing from a chain that the configured keys open, so nobody can substitute another
//! vault's.

use crate::chain::access::sha256;
use crate::chain::{Chain, ChainError, Names, newest_listed};
use crate::data::vault::Vault;
use crate::format::{
    ClearError, ClusterId, FormatError, Header, MAX_COMMIT_BYTES, ObjectName, ROOT_NAME,
    decode_root, encode_root, hex,
};
use crate::open::clusters;
use crate::open::init::{VaultError, VaultOptions, create_or_read, make_access};
use crate::proto::{Commit, ObjectKind, VaultIdentity};
use crate::store::{Store, StoreError};
use std::sync::Arc;

/// Longest root object, in bytes.
pub(crate) const ROOT_LIMIT: u64 = 1 << 16;

impl Vault {
    /// Writes the lost or damaged root again, with the same vault id.
    ///
    /// # Errors
    /// `RootIntact` if nothing is wrong with the root; otherwise why no chain could be opened.
    pub async fn rebuild_root(store: Store, options: VaultOptions) -> Result<Vault, VaultError> {
        let address = store.address().to_owned();
        let lost = match store.get(ROOT_NAME, ROOT_LIMIT).await {
            Ok(bytes) if decode_root(&bytes).is_ok() => {
                return Err(VaultError::RootIntact { address });
            }
            Ok(_) | Err(StoreError::Size { .. }) => false,
            Err(StoreError::NotFound { .. }) => true,
            Err(error) => return Err(error.into()),
        };
        let cluster = clusters::choose(&store, options.cluster).await?;
        let vault_id = vault_id(&store, cluster).await?;
        // A wrong value here cannot pass: the keys would not open the chain.
        let unsealed = options.providers.unsealed();
        let (wanted, witness) = (options.fingerprint.clone(), options.witness.clone());
        let guess = VaultIdentity { vault_id, unsealed, ..VaultIdentity::default() };
        let access = make_access(store.clone(), &guess, cluster, options)?;
        let chain = Chain::open(Arc::new(access)).await?;
        if let Some(witness) = witness {
            chain.check_witness(&witness).await?;
        }
        let sealed = chain.head().identity.clone().unwrap_or_default();
        if (&sealed.vault_id, sealed.unsealed) != (&guess.vault_id, guess.unsealed) {
            let detail =
                "the sealed chain names another vault than the headers of its commits".to_owned();
            return Err(ChainError::Damaged { name: ROOT_NAME.to_owned(), detail }.into());
        }
        let vault = Vault::from_chain(chain, sealed.clone());
        vault.check_fingerprint(wanted.as_deref())?;
        let bytes = encode_root(&sealed);
        if lost {
            store.put_if_absent(ROOT_NAME, bytes.into()).await?;
        } else {
            store.put(ROOT_NAME, bytes.into()).await?;
        }
        Ok(vault)
    }

    /// Shows that this is the cluster that `init` created: a hash of its ids and of its tag key,
    /// which only those know who can open its commits. 64 hex digits in groups of 8.
    pub fn fingerprint(&self) -> String {
        let (head, id) = (self.head(), self.access().vault());
        grouped_hash(&[b"holdfast/2/fingerprint", id.as_bytes(), &head.cluster_id, &head.tag_key])
    }

    /// A hash of the vault's id alone, which anybody can copy into another vault.
    pub fn id_fingerprint(&self) -> String {
        let root = self.root();
        grouped_hash(&[b"holdfast/1/fingerprint", &root.vault_id, &root.root_key_fingerprint])
    }

    /// Whether `text` is its full fingerprint.
    pub fn has_fingerprint(&self, text: &str) -> bool {
        is_same(text, &self.fingerprint())
    }

    /// Accepts both fingerprints.
    pub(crate) fn check_fingerprint(&self, expected: Option<&str>) -> Result<(), VaultError> {
        let found = self.fingerprint();
        match expected.map(str::trim) {
            Some(expected)
                if !is_same(expected, &found) && !is_same(expected, &self.id_fingerprint()) =>
            {
                let address = self.store().address().to_owned();
                Err(VaultError::Fingerprint { address, found, expected: expected.to_owned() })
            }
            _ => Ok(()),
        }
    }
}

impl VaultError {
    /// Whether the root is missing or damaged while the vault may be intact.
    pub fn is_root_lost(&self) -> bool {
        use VaultError::{Root, RootMissing};
        matches!(self, RootMissing { .. } | Root { source: ClearError::Damaged { .. }, .. })
    }
}

/// Reads the vault's id from the unencrypted header of the cluster's newest commit.
async fn vault_id(store: &Store, cluster: ClusterId) -> Result<bytes::Bytes, VaultError> {
    let names = Names::new(cluster);
    let Some((era, number)) = newest_listed(store, cluster).await? else {
        return Err(ChainError::Empty { folder: names.folder() }.into());
    };
    let name = names.commit(era, number);
    let bytes = store.get(&name, MAX_COMMIT_BYTES).await?;
    let damaged = |error: FormatError| ChainError::Damaged { name, detail: error.to_string() };
    let kind = ObjectName { kind: ObjectKind::Commit, id: None };
    Ok(Header::parse(&bytes, kind).map_err(damaged)?.vault.to_bytes())
}

/// Creates the root, or reads the existing one.
pub(crate) async fn create_root(
    store: &Store,
    identity: VaultIdentity,
) -> Result<VaultIdentity, VaultError> {
    create_or_read(store, ROOT_NAME, encode_root(&identity).into()).await?;
    read_root(store).await
}

pub(crate) async fn read_root(store: &Store) -> Result<VaultIdentity, VaultError> {
    let address = store.address().to_owned();
    let bytes = match store.get(ROOT_NAME, ROOT_LIMIT).await {
        Ok(bytes) => bytes,
        Err(StoreError::NotFound { .. }) => match missing_root_error(store, address.clone()).await?
        {
            // An `init` may have written both the root and the chain between the two requests.
            missing @ VaultError::RootMissing { .. } => {
                store.get(ROOT_NAME, ROOT_LIMIT).await.map_err(|_| missing)?
            }
            error => return Err(error),
        },
        Err(error) => return Err(error.into()),
    };
    let root = decode_root(&bytes).map_err(|source| VaultError::Root { address, source })?;
    Ok(root.1)
}

/// Finds out why there is no root: no vault was ever made here, or the root was lost.
async fn missing_root_error(store: &Store, address: String) -> Result<VaultError, VaultError> {
    let clusters = clusters::with_commits(store).await?;
    Ok(match clusters.is_empty() {
        true => VaultError::NoVault { address },
        false => VaultError::RootMissing { address, clusters },
    })
}

/// Whether the unencrypted root matches the copy in the sealed chain. A root key that was added
/// later is only in the chain.
pub(crate) fn matches_sealed_root(root: &VaultIdentity, head: &Commit) -> bool {
    head.identity.as_ref().is_some_and(|sealed| {
        let key = &root.root_key_fingerprint;
        sealed.vault_id == root.vault_id
            && sealed.unsealed == root.unsealed
            && (key.is_empty() || *key == sealed.root_key_fingerprint)
    })
}

/// Fingerprints are typed from paper, in any case and with any separators.
fn is_same(one: &str, other: &str) -> bool {
    let digits = |text: &str| text.to_lowercase().replace(|it: char| !it.is_alphanumeric(), "");
    digits(one) == digits(other)
}

fn grouped_hash(parts: &[&[u8]]) -> String {
    let hex = hex(&sha256(&zeroize::Zeroizing::new(parts.concat())));
    let groups: Vec<&str> = (0..8).map(|group| &hex[group * 8..group * 8 + 8]).collect();
    groups.join("-")
}
