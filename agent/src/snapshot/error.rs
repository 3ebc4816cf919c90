//! Why a backup stored no snapshot.

use crate::admission::Refusal;
use crate::etcd::member::NoMember;
use crate::etcd::stream::SourceError;
use crate::etcd::survey::ConnectError;
use crate::snapshot::whole::ReaderError;
use crate::vaults::OpenError;
use crate::vaults::verify::VerifyError;
use holdfast_api::client::ClientError;
use holdfast_vault::StoreError;
use holdfast_vault::access::AccessError;
use holdfast_vault::chain::ChainError;
use holdfast_vault::init::VaultError;
use holdfast_vault::snapshot::SnapshotError;
use std::error::Error;
use tonic::Code;

/// Why a backup stored no snapshot.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The vault cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The chain cannot be read, or the store cannot be reached.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The client of the cluster cannot be created.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// No member can give a snapshot.
    #[error(transparent)]
    Member(#[from] NoMember),
    /// The member refused the stream.
    #[error(transparent)]
    Etcd(#[from] ClientError),
    /// The snapshot stream or the spool failed.
    #[error(transparent)]
    Stream(#[from] SourceError),
    /// The received database is damaged.
    #[error(
        "{0}; the stream's digest was right, so the member's own file is damaged: check that \
         member"
    )]
    Database(ReaderError),
    /// The vault refused the snapshot, or storing it failed.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The member is behind the newest snapshot.
    #[error("{endpoint} is behind the vault: {reason}; the next backup asks the members again")]
    Late {
        /// The member that was asked.
        endpoint: String,
        /// The reason.
        reason: String,
    },
    /// The cluster is not the one in the vault.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The member's records differ from those of the other members.
    #[error("{endpoint} has another HashKV than most members: {others}; replace that member")]
    Outvoted {
        /// The member.
        endpoint: String,
        /// The endpoints of the other members.
        others: String,
    },
    /// The snapshot was stored, but reading it back failed.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// The KMS is away and no recovery key is configured.
    #[error(
        "the KMS is unreachable: {away}; nothing can be stored until it is back. {waiting}. With \
         a recovery key (`vault.recoveryRecipient`, made by `holdfast vault recovery-key`) \
         backups would continue"
    )]
    Waiting {
        /// The KMS's error.
        away: String,
        /// Which snapshot waits in the spool, where, and for how long.
        waiting: String,
    },
    /// The KMS is away and no recovery key is configured, and the process ends without keeping the
    /// snapshot.
    #[error(
        "the KMS is unreachable: {away}; nothing was stored or kept in the spool. Run this again \
         when it is back. With a recovery key (`holdfast vault recovery-key` makes one; its \
         public half goes into `vault.recoveryRecipient`) a backup needs no KMS"
    )]
    NothingStored {
        /// The KMS's error.
        away: String,
    },
    /// The KMS is away, and it is too early for another fallback chain.
    #[error("the KMS is unreachable: {away}; {fallback}. {waiting}")]
    FallbackWaits {
        /// The KMS's error.
        away: String,
        /// Which fallback chain exists, and when another one may begin.
        fallback: String,
        /// Which snapshot waits in the spool.
        waiting: String,
    },
    /// A thread of the backup panicked.
    #[error("a thread of the backup ended: {0}")]
    Thread(String),
}

impl BackupError {
    /// An error of a vault that is open already.
    pub(crate) fn of_opening(error: OpenError) -> BackupError {
        match error {
            OpenError::Vault(VaultError::Chain(error)) => BackupError::Chain(error),
            error => BackupError::Open(error),
        }
    }

    /// The kind of failure, as the metrics show it.
    pub fn kind(&self) -> &'static str {
        match self {
            BackupError::Open(error) => open_kind(error),
            BackupError::Chain(error) | BackupError::Snapshot(SnapshotError::Chain(error)) => {
                chain_kind(error)
            }
            BackupError::Connect(_) | BackupError::Etcd(_) => "etcd",
            BackupError::Member(_) => "member",
            BackupError::Stream(SourceError::Spool(_) | SourceError::Thread(_)) => "spool",
            BackupError::Stream(_) => "stream",
            BackupError::Database(_) | BackupError::Snapshot(SnapshotError::Source(_)) => {
                "database"
            }
            BackupError::Snapshot(_) => "vault",
            BackupError::Late { .. } => "late",
            BackupError::Refused(_) => "unrelated",
            BackupError::Outvoted { .. } => "member",
            BackupError::Verify(VerifyError::Store { .. }) => "store",
            BackupError::Verify(VerifyError::Snapshot {
                source: SnapshotError::Chain(error),
                ..
            }) if is_outage(error) => "store",
            BackupError::Verify(_) => "verify",
            BackupError::Waiting { .. }
            | BackupError::NothingStored { .. }
            | BackupError::FallbackWaits { .. } => "keys",
            BackupError::Thread(_) => "internal",
        }
    }

    /// Whether it is an alarm: trying again is not likely to help, so an operator must look at it.
    pub fn is_alarm(&self) -> bool {
        matches!(self.kind(), "rolledback" | "unrelated" | "verify" | "database" | "keys")
            || matches!(self, BackupError::Member(NoMember::TwoClusters(_) | NoMember::Split(_)))
    }

    /// `Some` if the member is at fault, so that another one may give the snapshot. The value says
    /// whether the member's data is damaged.
    pub(super) fn of_member(&self) -> Option<bool> {
        let refused = |code: Code| {
            let is_ours = matches!(
                code,
                Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument
            );
            (!is_ours).then_some(code == Code::DataLoss)
        };
        match self {
            BackupError::Etcd(error) => error.code().and_then(refused),
            BackupError::Stream(SourceError::Failed { status, .. }) => refused(status.code()),
            BackupError::Stream(
                SourceError::Stalled { .. } | SourceError::Cut { .. } | SourceError::Digest { .. },
            ) => Some(false),
            // A read error of the spool does not concern the member.
            BackupError::Database(error @ ReaderError::Database(_)) => {
                let first: &(dyn Error + 'static) = error;
                let mut causes = std::iter::successors(Some(first), |&cause| cause.source());
                let is_ours = causes.any(|cause| cause.is::<std::io::Error>());
                (!is_ours).then_some(true)
            }
            _ => None,
        }
    }

    /// The error of the KMS, if that is the cause.
    pub(crate) fn kms_error(&self) -> Option<String> {
        match (self, self.of_chain()) {
            (BackupError::Open(error), _) => error.kms_error().map(ToString::to_string),
            (_, Some(ChainError::Keys(error))) if error.is_kms() => Some(error.to_string()),
            _ => None,
        }
    }

    /// Whether etcd gave no snapshot, so that one that waits in the spool is the best available.
    pub fn is_etcd(&self) -> bool {
        matches!(self.kind(), "etcd" | "member" | "stream" | "spool" | "database")
    }

    fn of_chain(&self) -> Option<&ChainError> {
        match self {
            BackupError::Chain(error) | BackupError::Snapshot(SnapshotError::Chain(error)) => {
                Some(error)
            }
            _ => None,
        }
    }

    /// Whether the store is full.
    pub fn is_full(&self) -> bool {
        matches!(
            self.of_chain(),
            Some(
                ChainError::Store(StoreError::Full { .. })
                    | ChainError::Keys(AccessError::Store(StoreError::Full { .. }))
            )
        )
    }

    /// Whether the store has lost an object of the chain.
    pub(crate) fn is_loss(&self) -> bool {
        self.of_chain().is_some_and(ChainError::is_loss)
    }

    /// Whether the store could not be reached.
    pub fn is_store(&self) -> bool {
        self.kind() == "store"
    }
}

fn open_kind(error: &OpenError) -> &'static str {
    match error {
        OpenError::Vault(VaultError::Chain(error)) => chain_kind(error),
        OpenError::Store(_) | OpenError::Hidden(_) | OpenError::ClusterGone { .. } => "store",
        OpenError::Keys { .. } | OpenError::RecoveryKey { .. } | OpenError::NoKeys => "keys",
        OpenError::Vault(_) | OpenError::OtherCluster { .. } => "configuration",
    }
}

/// Whether the store did not answer. That does not mean that its objects are damaged.
fn is_outage(error: &ChainError) -> bool {
    match error {
        ChainError::Store(error) | ChainError::Keys(AccessError::Store(error)) => {
            error.is_temporary()
        }
        _ => false,
    }
}

/// The kind of a chain's failure, as the metrics show it.
fn chain_kind(error: &ChainError) -> &'static str {
    match error {
        // A folder whose disk is not mounted looks like a vault without commits.
        ChainError::Store(_)
        | ChainError::Unknown { .. }
        | ChainError::Empty { .. }
        | ChainError::NothingDue { .. }
        // The wrapped keys lie in the store, too.
        | ChainError::Keys(AccessError::Store(_)) => "store",
        ChainError::RolledBack { .. } | ChainError::Replaced { .. } => "rolledback",
        ChainError::Keys(_) | ChainError::ReadOnly => "keys",
        _ => "chain",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_store_has_the_kind_store_and_is_no_alarm() {
        let away = || StoreError::Unreachable { name: "keys/a".into(), detail: "timeout".into() };
        let keys = || ChainError::Keys(AccessError::Store(away()));
        let verify = |source| BackupError::Verify(VerifyError::Snapshot { number: 7, source });
        for error in [
            BackupError::Chain(away().into()),
            BackupError::Chain(keys()),
            BackupError::Snapshot(SnapshotError::Chain(keys())),
            BackupError::Open(OpenError::Vault(VaultError::Chain(keys()))),
            verify(SnapshotError::Chain(keys())),
        ] {
            assert!(error.is_store() && !error.is_alarm(), "{error:?}");
        }
        let lost = StoreError::NotFound { name: "body/a".into() };
        assert_eq!(verify(SnapshotError::Chain(lost.into())).kind(), "verify");
        let races = BackupError::Chain(ChainError::LostRaces { times: 16 });
        assert!(races.to_string().contains("other writers"), "{races}");
        let full = StoreError::Full { name: "keys/a".into(), detail: "no space".into() };
        assert!(BackupError::Chain(ChainError::Keys(AccessError::Store(full))).is_full());
    }
}
