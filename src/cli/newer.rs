//! Looks for a newer state than the vault's before a restore or an export: in the other stores of
//! the configuration, and in the spool of this machine's agent.

use super::access::VaultPlace;
use super::point::PointArguments;
use super::replicas;
use futures::future::join_all;
use holdfast_agent::vaults;
use holdfast_restore::note::Note;
use holdfast_restore::recover::elsewhere::{NewerState, newer_in, newest_state};
use holdfast_restore::text;
use holdfast_vault::Vault;
use holdfast_vault::restorable::RecoveryPoint;
use std::path::PathBuf;

/// The other places that may hold revisions of the same cluster.
pub(super) struct Elsewhere {
    stores: Vec<vaults::VaultPlace>,
    state_directory: Option<PathBuf>,
}

/// What they hold.
#[derive(Default)]
pub(super) struct Newer {
    pub(super) warnings: Vec<Note>,
    /// The highest revision that a store is known to have beyond the vault, and the warning.
    pub(super) certain: Option<NewerState>,
}

impl Elsewhere {
    pub(super) fn of(place: &VaultPlace) -> anyhow::Result<Elsewhere> {
        let configured = place.configured.as_ref();
        let Some(config) =
            configured.filter(|one| one.store_number(&place.place.address).is_some())
        else {
            return Ok(Elsewhere { stores: Vec::new(), state_directory: None });
        };
        let own = vaults::VaultPlace {
            address: config.address()?,
            store_number: 0,
            ..place.place.clone()
        };
        let mut stores = own.replicas(config)?;
        stores.insert(0, own);
        stores.retain(|store| store.address != place.place.address);
        let state_directory = place.config.as_ref().map(|config| config.state_directory.clone());
        Ok(Elsewhere { stores, state_directory })
    }

    /// Prints a warning for each place that has more of what was chosen than `vault`, and gives
    /// them.
    pub(super) async fn warn(&self, vault: &Vault, which: &PointArguments) -> Newer {
        let spooled = self
            .state_directory
            .as_ref()
            .map(|directory| holdfast_agent::log::spooled(directory, vault.access().cluster()));
        let spooled = spooled.unwrap_or_default();
        if self.stores.is_empty() && spooled.is_empty() {
            return Newer::default();
        }
        let Ok(own) = newest_state(vault).await else { return Newer::default() };
        let Some(newest) = own.newest.as_ref().filter(|span| which.reaches_beyond(span.end()))
        else {
            return Newer::default();
        };
        let look = async |store: &vaults::VaultPlace| {
            let find = async |copy: &Vault| Ok(newer_in(copy, vault, newest).await?);
            let (address, role) =
                (&store.address, if store.store_number == 0 { "vault" } else { "replica" });
            match replicas::read(vault, store, find).await {
                Ok(point) => point.map(|RecoveryPoint { revision, time_ms }| {
                    let time = text::time(time_ms);
                    Ok((revision, format!(
                        "the {role} {address} has a newer state, revision {revision} of {time}: \
                         choose it with --from"
                    )))
                }),
                Err(error) => Some(Err(format!(
                    "the {role} {address} may have a newer state, but cannot be read: {error}"
                ))),
            }
        };
        let found = join_all(self.stores.iter().map(look)).await.into_iter().flatten();
        let certain = found.clone().filter_map(Result::ok).max();
        let certain = certain.map(|(revision, text)| NewerState { revision, text });
        let mut warnings = Vec::from_iter(found.map(|it| it.map_or_else(|text| text, |it| it.1)));
        let waiting = spooled.into_iter().filter(|place| own.log.size(*place).is_none()).count();
        if waiting > 0 {
            warnings.push(format!(
                "the agent's spool on this machine has {} that this store lacks: start the agent, \
                 which uploads its spool also without etcd, and run this again",
                text::count(waiting, "log object")
            ));
        }
        let warnings: Vec<Note> = warnings.into_iter().map(Note::warning).collect();
        warnings.iter().for_each(|warning| errln!("{warning}"));
        Newer { warnings, certain }
    }
}
