//! Which etcd `revert` writes to, and whether the vault belongs to it.

use super::super::access::VaultPlace;
use super::RevertArguments;
use anyhow::ensure;
use holdfast_agent::etcd::continuity::{Continuity, HistoryEnd};
use holdfast_agent::etcd::survey::connect_with_limit;
use holdfast_api::client::Client;
use holdfast_policies::outcome::{Failure, Kind, Outcome};
use holdfast_vault::Vault;
use holdfast_vault::log::Log;

/// The largest record that a vault takes, and its envelope.
const MAX_MESSAGE_BYTES: usize = 65 << 20;
/// The gRPC code.
const PERMISSION_DENIED: i32 = 7;

/// The cluster.
pub(super) struct Connection {
    pub(super) client: Client,
    /// Its endpoints, for people.
    pub(super) endpoints: String,
    /// Its revision at the start, if it continues the vault's newest history.
    pub(super) revision: Option<i64>,
}

impl Connection {
    /// Connects, and refuses another cluster unless the arguments allow it.
    pub(super) async fn open(
        arguments: &RevertArguments,
        place: &VaultPlace,
        vault: &Vault,
        outcome: &Outcome,
    ) -> anyhow::Result<Connection> {
        let configured = place.config.as_ref().map(|config| &config.etcd);
        let config = arguments.etcd.or_configured(configured)?;
        let client = connect_with_limit(&config, MAX_MESSAGE_BYTES)?;
        let endpoints = Vec::from_iter(client.members().iter().map(|member| member.endpoint()));
        let endpoints = endpoints.join(", ");
        // The vault is read first, so etcd cannot be behind it.
        let (end, _) = HistoryEnd::of(vault, &Log::list_ends(vault.chain()).await?).await?;
        let mut revision = None;
        let doubt = match async { end.ask(client.serving().await?.0).await }.await {
            Ok(Continuity::Continues { header, .. }) => {
                revision = Some(header.revision);
                None
            }
            Ok(Continuity::Differs(reason)) => Some(format!(
                "the etcd at {endpoints} is another cluster than the vault's, or was restored \
                 since the last `holdfast backup`: {reason}"
            )),
            Err(error) if error.code().is_some_and(|code| code as i32 == PERMISSION_DENIED) => {
                Some(format!(
                    "this user cannot check whether the vault belongs to this cluster: {error}"
                ))
            }
            Err(error) => return Err(error.into()),
        };
        if let Some(doubt) = &doubt {
            let refusal = format!("{doubt}. To write to it anyway, add --other-cluster");
            ensure!(arguments.other_cluster, Failure::Refused.because(refusal));
            outcome.add(Kind::AsRequested, doubt);
        }
        Ok(Connection { client, endpoints, revision })
    }

    /// Whether the vault's backups are of this cluster.
    pub(super) fn is_backed_up(&self) -> bool {
        self.revision.is_some()
    }
}
