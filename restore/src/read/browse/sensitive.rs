//! The prefixes that the agents of a vault call sensitive.

use holdfast_vault::access::AccessError;
use holdfast_vault::chain::Chain;
use holdfast_vault::{StoreError, agents, status};

/// What the agents' records say.
#[derive(Default)]
pub struct SensitivePrefixes {
    /// Those of the records that can be read.
    pub known: Vec<Vec<u8>>,
    /// Why a record cannot be read, which may have more.
    pub damage: Option<String>,
}

/// Reads them.
///
/// # Errors
/// The store fails.
pub async fn sensitive_prefixes(chain: &Chain) -> Result<SensitivePrefixes, AccessError> {
    let (status, records) =
        futures::join!(status::read(chain.access()), agents::read(chain.access()));
    let status = match status {
        Err(AccessError::Store(StoreError::NotFound { .. })) => None,
        Err(AccessError::Store(error)) if !error.is_lost_or_unavailable() => {
            return Err(error.into());
        }
        status => Some(status.map_err(|error| error.to_string())),
    };
    let mut all = SensitivePrefixes::default();
    for content in records?.into_iter().map(|record| record.content).chain(status) {
        match content {
            Ok(own) => all.known.extend(own.sensitive_prefixes.into_iter().map(String::into_bytes)),
            Err(error) => all.damage = Some(error),
        }
    }
    Ok(all)
}
