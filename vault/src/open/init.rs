//! Creates a vault and opens one.
//!
//! The root is created once with put-if-absent and repeated sealed in every commit; a difference is
//! an error. Before the first write of each process, a test object shows whether the store refuses
//! to create an existing name. A chain that is behind the witness, or whose fingerprint is not the
//! expected one, is not opened.

mod claim;
mod error;
mod first_commit;

use crate::chain::access::{Access, AccessError, AccessParts, Inherited};
use crate::chain::rules::ChainLimits;
use crate::chain::{Chain, ChainError, Witness};
use crate::data::agent_policy::AgentPolicy;
use crate::data::vault::Vault;
use crate::format::keys::Providers;
use crate::format::{ClusterId, Entropy, ObjectId, ROOT_NAME, SystemEntropy, VaultId};
use crate::open::clusters::{self, Opener};
use crate::open::root::{create_root, matches_sealed_root, read_root};
use crate::proto::VaultIdentity;
use crate::store::Store;
use crate::store::clock::{Clock, SystemClock};
use crate::store::doctor::while_probing;
use claim::Claim;
pub(crate) use claim::create_or_read;
pub use error::VaultError;
pub(crate) use first_commit::begin_chain;
use futures::future::OptionFuture;
use std::sync::Arc;

/// What is needed to open or create a vault.
pub struct VaultOptions {
    /// Wrap and open sealing keys.
    pub providers: Providers,
    /// The clocks.
    pub clock: Arc<dyn Clock>,
    /// Source of randomness.
    pub entropy: Box<dyn Entropy>,
    /// The cluster's id. Not needed if the vault has only one cluster.
    pub cluster: Option<ClusterId>,
    /// The cluster as users select it: a name, or the first digits of an id. `cluster` takes
    /// precedence.
    pub cluster_text: Option<String>,
    /// The name for the cluster that `init` or `add_cluster` creates.
    pub name: Option<String>,
    /// Whether that cluster packs its log. Versions without packs cannot open it then.
    pub packs_log: bool,
    /// The state of the chain as remembered outside of the store.
    pub witness: Option<Witness>,
    /// The fingerprint that the cluster must have: `Vault::fingerprint` or `Vault::id_fingerprint`.
    pub fingerprint: Option<String>,
    /// How much of the chain is kept. Only simulations change the default.
    pub limits: ChainLimits,
    /// The agent's retention policy. Its commits record it, so that a manual prune can use it.
    /// `None`: this process is not an agent.
    pub agent_policy: Option<AgentPolicy>,
    /// The parts of that policy that give way to what the vault records.
    pub inherited: Inherited,
    /// The chain as it was read from this store before. Its commits are then not read again.
    pub known: Option<Chain>,
}

impl VaultOptions {
    /// With the system's clocks and randomness.
    pub fn new(providers: Providers) -> VaultOptions {
        VaultOptions {
            providers,
            clock: Arc::new(SystemClock),
            entropy: Box::new(SystemEntropy),
            cluster: None,
            cluster_text: None,
            name: None,
            packs_log: false,
            witness: None,
            fingerprint: None,
            limits: ChainLimits::default(),
            agent_policy: None,
            inherited: Inherited::default(),
            known: None,
        }
    }
}

impl Vault {
    /// Creates a vault with one cluster: root, index key, first commit. A run that was interrupted
    /// before its first commit is continued. Of several runs at once, all but one get `Exists`.
    #[crate::boxed]
    pub async fn init(store: Store, mut options: VaultOptions) -> Result<Vault, VaultError> {
        let address = store.address().to_owned();
        let unsealed = options.providers.unsealed();
        // Before anything is written: a refused attempt must not leave a root that the corrected
        // one conflicts with.
        options.providers.check_wraps(unsealed).map_err(AccessError::from)?;
        let name = options.name.take().unwrap_or_default();
        if !name.is_empty() {
            clusters::check_name(&name)
                .map_err(|detail| VaultError::Cluster { address: address.clone(), detail })?;
        }
        let probe = ObjectId::random(&mut *options.entropy);
        in_safe_store(&store, probe, Vault::create(store.clone(), options, name)).await
    }

    #[crate::boxed]
    async fn create(
        store: Store,
        mut options: VaultOptions,
        name: String,
    ) -> Result<Vault, VaultError> {
        let (address, unsealed) = (store.address().to_owned(), options.providers.unsealed());
        // Before the root is created: chains whose root was lost could not be opened with a new
        // one.
        match read_root(&store).await {
            Ok(_) | Err(VaultError::NoVault { .. }) => {}
            Err(error) => return Err(error),
        }
        let identity = VaultIdentity {
            vault_id: VaultId::random(&mut *options.entropy).to_bytes(),
            unsealed,
            root_key_fingerprint: Default::default(),
        };
        let root = create_root(&store, identity).await?;
        if root.unsealed != unsealed {
            let detail = "a vault was begun here with the other choice of sealing; use the same \
                          configuration, or another address"
                .to_owned();
            return Err(VaultError::Sealing { detail });
        }
        let claim = Claim::agree(&store, &root, ClusterId::random(&mut *options.entropy)).await?;
        let created = if claim.is_too_late(&store).await? {
            Err(VaultError::Exists { address })
        } else {
            let packs_log = options.packs_log;
            let access = make_access(store.clone(), &root, claim.cluster, options)?;
            begin_chain(access, root, None, (&name, packs_log)).await
        };
        if matches!(created, Ok(_) | Err(VaultError::Exists { .. })) {
            claim.release(&store).await;
        }
        created
    }

    /// Opens a vault: root, cluster, and the chain up to its head. This opens only the index key;
    /// data keys are opened when something is read.
    #[crate::boxed]
    pub async fn open(store: Store, mut options: VaultOptions) -> Result<Vault, VaultError> {
        let (wanted, is_named) = (options.cluster, options.cluster_text.is_some());
        let choosing = async {
            match wanted {
                None if is_named => None,
                _ => Some(clusters::presume(&store, wanted).await),
            }
        };
        let (root, chosen) = futures::join!(read_root(&store), choosing);
        let (root, fingerprint) = (root?, options.fingerprint.clone());
        let opener = Opener::of(&options);
        let text = options.cluster_text.clone().unwrap_or_default();
        let cluster = match chosen {
            None => clusters::find(&store, &root, &opener, &text).await?,
            Some(Err(error)) => {
                return Err(clusters::with_names(error, &store, &root, &opener).await);
            }
            Some(Ok(cluster)) => cluster,
        };
        let (witness, known) = (options.witness.clone(), options.known.take());
        let access = Arc::new(make_access(store.clone(), &root, cluster, options)?);
        let reopened = OptionFuture::from(known.as_ref().map(|known| known.reopen(&access))).await;
        let status = crate::data::status::read_bytes(&access);
        let chain = match reopened.flatten() {
            Some(chain) => chain,
            None => match access.while_reading_ahead(status, Chain::open(access.clone())).await {
                // The only folder has no chain.
                Err(empty @ ChainError::Empty { .. }) if wanted.is_none() && !is_named => {
                    let error = clusters::choose(&store, None).await.err().unwrap_or(empty.into());
                    return Err(clusters::with_names(error, &store, &root, &opener).await);
                }
                opened => opened?,
            },
        };
        if !matches_sealed_root(&root, chain.head()) {
            let detail =
                "the sealed chain names another vault than the unencrypted root".to_owned();
            return Err(ChainError::Damaged { name: ROOT_NAME.to_owned(), detail }.into());
        }
        if let Some(witness) = witness {
            chain.check_witness(&witness).await?;
        }
        let vault = Vault::from_chain(chain, root);
        vault.check_fingerprint(fingerprint.as_deref())?;
        Ok(vault)
    }
}

/// Does `work` if the store refuses to create an existing name. The test object lies outside of the
/// clusters' folders, since there may be no cluster yet.
pub(crate) async fn in_safe_store<T>(
    store: &Store,
    probe: ObjectId,
    work: impl Future<Output = Result<T, VaultError>>,
) -> Result<T, VaultError> {
    let unsafe_store = || ChainError::UnsafeStore { address: store.address().to_owned() };
    while_probing(store, &format!("probe/{probe}"), work).await?.ok_or_else(unsafe_store)?
}

pub(crate) fn make_access(
    store: Store,
    root: &VaultIdentity,
    cluster: ClusterId,
    options: VaultOptions,
) -> Result<Access, VaultError> {
    let vault = VaultId::from_bytes(&root.vault_id).map_err(|_| ChainError::Damaged {
        name: ROOT_NAME.to_owned(),
        detail: "its vault id does not have 16 bytes".to_owned(),
    })?;
    let mut access = Access::new(AccessParts {
        store,
        vault,
        cluster,
        clock: options.clock,
        entropy: options.entropy,
        providers: options.providers,
        unsealed: root.unsealed,
        limits: options.limits,
        agent_policy: options.agent_policy.map(|policy| policy.to_proto()),
    });
    access.inherited = options.inherited;
    Ok(access)
}
