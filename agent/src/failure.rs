//! The kinds of the errors of vaults, of etcd and of a backup.
//!
//! A variant with `#[error(transparent)]` hides its content from the chain of causes, so each such
//! variant is followed by hand.

use crate::config::ConfigError;
use crate::config::credentials::CredentialsError;
use crate::etcd::stream::SourceError;
use crate::etcd::survey::ConnectError;
use crate::snapshot::BackupError;
use crate::snapshot::import::{ImportError, Problem};
use crate::vaults::OpenError;
use holdfast_api::client::ClientError;
use holdfast_policies::outcome::{Failed, Failure, Refused};
use holdfast_vault::access::AccessError;
use holdfast_vault::chain::ChainError;
use holdfast_vault::copy::CopyError;
use holdfast_vault::files::FilesError;
use holdfast_vault::format::FormatError;
use holdfast_vault::keys::{self, WrapError};
use holdfast_vault::locks::LockError;
use holdfast_vault::snapshot::SnapshotError;
use holdfast_vault::{StoreError, VaultError};
use std::error::Error;

/// The kind that this error gives by its own type, without its causes.
pub fn of_cause(cause: &(dyn Error + 'static)) -> Option<Failure> {
    let is_setting = cause.is::<ConfigError>()
        || cause.is::<CredentialsError>()
        || cause.is::<keys::ConfigError>();
    is_setting
        .then_some(Failure::Configuration)
        .or_else(|| cause.downcast_ref().map(|failed: &Failed| failed.kind))
        .or_else(|| cause.is::<Refused>().then_some(Failure::Refused))
        .or_else(|| cause.downcast_ref().and_then(of_store))
        .or_else(|| cause.downcast_ref().and_then(of_format))
        .or_else(|| cause.downcast_ref().map(of_wrap))
        .or_else(|| cause.downcast_ref().and_then(of_access))
        .or_else(|| cause.downcast_ref().and_then(of_chain))
        .or_else(|| cause.downcast_ref().and_then(of_vault))
        .or_else(|| cause.downcast_ref().and_then(of_snapshot))
        .or_else(|| cause.downcast_ref().and_then(of_files))
        .or_else(|| cause.downcast_ref().and_then(of_lock))
        .or_else(|| cause.downcast_ref().and_then(of_copy))
        .or_else(|| cause.downcast_ref().and_then(of_open))
        .or_else(|| cause.downcast_ref().and_then(of_import))
        .or_else(|| cause.downcast_ref().map(of_client))
        .or_else(|| cause.downcast_ref().map(of_connect))
        .or_else(|| cause.downcast_ref().and_then(of_backup))
}

fn of_store(error: &StoreError) -> Option<Failure> {
    match error {
        _ if error.is_loss() => Some(Failure::Damaged),
        _ if error.is_temporary() => Some(Failure::StoreUnreachable),
        StoreError::Denied { .. } => Some(Failure::StoreUnreachable),
        StoreError::NoBucket { .. } | StoreError::NoDirectory { .. } => Some(Failure::NoVault),
        StoreError::Configuration { .. } => Some(Failure::Configuration),
        _ => None,
    }
}

fn of_format(error: &FormatError) -> Option<Failure> {
    match error {
        FormatError::MissingSealingKey { .. } => Some(Failure::WrongKey),
        _ => error.is_damage().then_some(Failure::Damaged),
    }
}

fn of_wrap(error: &WrapError) -> Failure {
    match error {
        WrapError::Damaged { .. } | WrapError::Exchanged { .. } | WrapError::Object(_) => {
            Failure::Damaged
        }
        WrapError::NoProvider { .. } | WrapError::WrongKey { .. } | WrapError::Service { .. } => {
            Failure::WrongKey
        }
        _ => Failure::Configuration,
    }
}

fn of_access(error: &AccessError) -> Option<Failure> {
    match error {
        AccessError::Store(error) => of_store(error),
        AccessError::Format(error) => of_format(error),
        AccessError::Wrap(error) => Some(of_wrap(error)),
        // No other key would help if every wrap is damaged.
        AccessError::Locked { errors, .. }
            if errors.iter().all(|(_, error)| of_wrap(error) == Failure::Damaged) =>
        {
            Some(Failure::Damaged)
        }
        AccessError::Locked { .. } | AccessError::Service { .. } => Some(Failure::WrongKey),
        AccessError::WrapMismatch { .. }
        | AccessError::BadSealingKeyId
        | AccessError::NoWrap { .. }
        | AccessError::WrapsGone { .. } => Some(Failure::Damaged),
    }
}

fn of_chain(error: &ChainError) -> Option<Failure> {
    use ChainError as E;
    match error {
        E::Store(error) | E::Unknown { source: error, .. } => of_store(error),
        E::Keys(error) => of_access(error),
        E::Empty { .. } => Some(Failure::NoVault),
        E::ReadOnly => Some(Failure::WrongKey),
        E::Damaged { .. }
        | E::RolledBack { .. }
        | E::LostHead { .. }
        | E::HiddenHead { .. }
        | E::Replaced { .. }
        | E::Incomplete { .. } => Some(Failure::Damaged),
        E::WriterTooOld { .. } | E::UnsafeStore { .. } => Some(Failure::Refused),
        _ => None,
    }
}

fn of_vault(error: &VaultError) -> Option<Failure> {
    Some(match error {
        VaultError::Chain(error) => return of_chain(error),
        VaultError::NoVault { .. } => Failure::NoVault,
        VaultError::Root { .. } | VaultError::RootMissing { .. } => Failure::Damaged,
        VaultError::Cluster { .. } => Failure::Configuration,
        VaultError::Sealing { .. } => Failure::WrongKey,
        VaultError::RootIntact { .. }
        | VaultError::Exists { .. }
        | VaultError::Fingerprint { .. } => Failure::Refused,
    })
}

fn of_snapshot(error: &SnapshotError) -> Option<Failure> {
    match error {
        SnapshotError::Chain(error) => of_chain(error),
        SnapshotError::NoSnapshot { .. } | SnapshotError::WentAway { .. } => {
            Some(Failure::NotFound)
        }
        SnapshotError::Merge { .. } | SnapshotError::Contradiction { .. } => Some(Failure::Damaged),
        _ => None,
    }
}

fn of_files(error: &FilesError) -> Option<Failure> {
    match error {
        FilesError::Chain(error) => of_chain(error),
        FilesError::Unsealed => Some(Failure::Refused),
    }
}

fn of_lock(error: &LockError) -> Option<Failure> {
    match error {
        LockError::Store(error) => of_store(error),
        LockError::Chain(error) => of_chain(error),
        LockError::Search(error) => of_vault(error),
        LockError::NoObjectLock(_) | LockError::Governance(_) => Some(Failure::Configuration),
    }
}

fn of_copy(error: &CopyError) -> Option<Failure> {
    match error {
        CopyError::Store(error) => of_store(error),
        CopyError::Chain(error) => of_chain(error),
        CopyError::OtherVault(_) | CopyError::Branch { .. } => Some(Failure::Refused),
    }
}

fn of_open(error: &OpenError) -> Option<Failure> {
    Some(match error {
        OpenError::Store(error) => return of_store(error),
        OpenError::Vault(error) => return of_vault(error),
        OpenError::Hidden(_) | OpenError::ClusterGone { .. } => Failure::Damaged,
        OpenError::Keys { .. }
        | OpenError::RecoveryKey { .. }
        | OpenError::NoKeys
        | OpenError::OtherCluster { .. } => Failure::Configuration,
    })
}

fn of_import(error: &ImportError) -> Option<Failure> {
    use Problem as P;
    match &error.problem {
        P::Read(error) if error.kind() == std::io::ErrorKind::NotFound => Some(Failure::NotFound),
        P::InUse => Some(Failure::Refused),
        P::Empty
        | P::Archive(_)
        | P::Rest(_)
        | P::Checksum
        | P::Structure(_)
        | P::Pages(_)
        | P::Records(_) => Some(Failure::Damaged),
        _ => None,
    }
}

fn of_client(error: &ClientError) -> Failure {
    match error {
        ClientError::Login { .. } | ClientError::Call { .. } => Failure::EtcdUnreachable,
        _ => Failure::Configuration,
    }
}

fn of_connect(error: &ConnectError) -> Failure {
    match error {
        ConnectError::Client(error) => of_client(error),
        ConnectError::Password { .. } => Failure::Configuration,
    }
}

pub(crate) fn of_backup(error: &BackupError) -> Option<Failure> {
    use BackupError as E;
    match error {
        E::Open(error) => of_open(error),
        E::Chain(error) => of_chain(error),
        E::Snapshot(error) => of_snapshot(error),
        E::Connect(error) => Some(of_connect(error)),
        E::Etcd(error) => Some(of_client(error)),
        E::Stream(SourceError::Spool(_) | SourceError::Thread(_)) => None,
        E::Member(_) if error.is_alarm() => Some(Failure::Refused),
        E::Member(_) | E::Stream(_) => Some(Failure::EtcdUnreachable),
        E::Verify(_) if error.is_store() => Some(Failure::StoreUnreachable),
        E::Verify(_) | E::Database(_) | E::Outvoted { .. } => Some(Failure::Damaged),
        E::Refused(_) => Some(Failure::Refused),
        E::Waiting { .. } | E::NothingStored { .. } | E::FallbackWaits { .. } => {
            Some(Failure::WrongKey)
        }
        _ => None,
    }
}
