//! What one store offers to [`holdfast_policies::choice`]: the state that counts unless a person
//! chooses another, and how far the store may reach beyond it.

use holdfast_policies::choice::{Candidate, Holder, Position, Quality};
use holdfast_vault::Vault;
use holdfast_vault::proto::{CatalogueEntry, Facts};

use super::point::{self, PointError, Points};
use super::select::Selected;
use crate::support::note::Note;

/// A store's default state.
#[non_exhaustive]
#[derive(Debug, Clone)]
pub struct DefaultState {
    /// How to read it.
    pub selected: Selected,
    /// The time up to which it is complete.
    pub time_ms: i64,
    /// The state itself.
    pub candidate: Candidate,
    /// A later snapshot that was passed over, because it lacks records.
    pub incomplete: Option<Candidate>,
}

/// The default state, given the `newest`. A snapshot that lacks records gives way to the last whole
/// one of its timeline, with the log after that.
///
/// # Errors
/// That log cannot be read.
#[holdfast_vault::boxed]
pub async fn default_state(vault: &Vault, newest: Selected) -> Result<DefaultState, PointError> {
    let entry = entry_of(vault, &newest);
    // A body that cannot be read fails the restore itself, with the cause.
    let facts = vault.facts(&entry).await.unwrap_or_default();
    if facts.missing_revisions == 0 {
        return Ok(state(vault, newest, &facts).await);
    }
    let (number, revision) = (entry.number, newest.revision(entry.revision));
    let lack = format!("snapshot {number} lacks records, because its member had lost them");
    let earlier = vault.chain().catalogue().entries().rev();
    let earlier = earlier.filter(|one| one.number < number && one.lineage_id == entry.lineage_id);
    for base in Vec::from_iter(earlier) {
        let whole = vault.facts(base).await.ok().filter(|facts| facts.missing_revisions == 0);
        let Some(whole) = whole else { continue };
        let mut selected = Points::find(vault.chain()).await?.last_after(base).await?;
        selected.notes.push(Note::warning(format!("{lack}, so snapshot {} counts", base.number)));
        let name = number.to_string();
        let mut incomplete = Candidate::new(Holder::IncompleteSnapshot, &name, Position::default());
        (incomplete.quality, incomplete.bound.revision) = (Quality::Partial, revision);
        incomplete.text = format!(
            "snapshot {number} has later writes, up to revision {revision}, but lacks records: \
             choose it with --snapshot {number}"
        );
        return Ok(DefaultState {
            incomplete: Some(incomplete),
            ..state(vault, selected, &whole).await
        });
    }
    let mut selected = newest;
    selected.notes.push(Note::doubt(lack));
    Ok(state(vault, selected, &facts).await)
}

/// A selected state, whose snapshot has these facts.
pub(crate) async fn state(vault: &Vault, selected: Selected, facts: &Facts) -> DefaultState {
    let entry = entry_of(vault, &selected);
    let position = Position::new(selected.revision(entry.revision), entry.raft_index);
    let mut candidate = Candidate::new(Holder::Vault, vault.store().address(), position);
    candidate.last_entry = (facts.raft_term, entry.raft_index);
    if facts.auth_enabled || facts.user_count > 0 {
        candidate.bound.raft_index = entry.raft_index;
    }
    if let Some(doubt) = selected.doubt() {
        let served = point::high_water(vault.chain(), &selected).await.revision;
        (candidate.quality, candidate.bound.revision) =
            (Quality::Partial, served.max(position.revision));
        candidate.text = format!("the vault may lack writes ({doubt}): see `holdfast vault check`");
    }
    let logged_ms = selected.log.as_ref().map_or(0, |log| log.time_ms.max(log.complete_ms));
    let time_ms = logged_ms.max(entry.moment_ms());
    DefaultState { selected, time_ms, candidate, incomplete: None }
}

fn entry_of(vault: &Vault, selected: &Selected) -> CatalogueEntry {
    vault.chain().catalogue().get(selected.number).cloned().unwrap_or_default()
}
