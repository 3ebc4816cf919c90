//! What this machine knows of a vault, and holds against it without being asked.

use super::target::user_state_directory;
use holdfast_agent::Config;
use holdfast_agent::report::state::AgentState;
use holdfast_policies::choice::{Candidate, Holder, Position, Quality};
use holdfast_vault::chain::{Chain, ChainError, Witness};
use holdfast_vault::store::Address;
use std::path::PathBuf;

/// `backup --to` has a state directory for each cluster at an address.
const MAX_CLUSTERS: usize = 1000;

/// The newest commits that backups on this machine have seen at an address.
pub(super) struct Witnesses(Vec<(Witness, PathBuf)>);

impl Witnesses {
    /// Read them before the vault, so that a backup in between is not taken for a rollback. A
    /// replica may lag, so only the configuration of the vault itself counts. Whatever cannot be
    /// read is no evidence.
    pub(super) fn read(address: &Address, config: Option<&Config>) -> Witnesses {
        let config = config.filter(|it| it.vault.store_number(address) == Some(0));
        let own = user_state_directory(&address.to_string()).ok().and_then(|it| it.read_dir().ok());
        let own = own.into_iter().flatten().flatten().take(MAX_CLUSTERS).map(|it| it.path());
        let all = config.map(|config| config.state_directory.clone()).into_iter().chain(own);
        Witnesses(
            all.filter_map(|path| Some((AgentState::load(&path).ok()?.witness?, path))).collect(),
        )
    }

    /// One of those commits that the chain lacks.
    pub(super) async fn check(&self, chain: &Chain) -> Option<Candidate> {
        let cluster = chain.access().cluster().to_string();
        for (witness, directory) in self.0.iter().filter(|(seen, _)| seen.cluster == cluster) {
            // A store that gives no answer fails the command elsewhere.
            if matches!(chain.check_witness(witness).await, Ok(()) | Err(ChainError::Store(_))) {
                continue;
            }
            let position = Position::new(witness.high_water_revision, 0);
            let mut lost = Candidate::new(Holder::Witness, "", position);
            lost.quality = Quality::Unreadable;
            lost.text = format!(
                "the vault was rolled back: it lacks commit {} with revision {}, which {} records. \
                 `holdfast vault copy` brings a newer copy back; if there is none, stop the agent \
                 and remove that file",
                witness.number,
                witness.high_water_revision,
                directory.join("agent.json").display()
            );
            return Some(lost);
        }
        None
    }
}
