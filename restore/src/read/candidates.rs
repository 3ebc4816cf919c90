//! What one store offers to [`holdfast_policies::choice`]: the state that counts unless a person
//! chooses another, and how far the store may reach beyond it.

use holdfast_policies::choice::{Candidate, Holder, Position, Quality, Timeline};
use holdfast_policies::outcome::{Caveat, Kind, Noted, Weight};
use holdfast_vault::Vault;
use holdfast_vault::log::Until;
use holdfast_vault::proto::{CatalogueEntry, Facts};

use super::point::{self, PointError, Points};
use super::select::Selected;

/// A store's default state.
#[derive(Debug, Clone)]
pub struct DefaultState {
    /// How to read it.
    pub selected: Noted<Selected>,
    /// The time up to which it is complete.
    pub time_ms: i64,
    /// The state itself.
    pub candidate: Candidate,
    /// A later snapshot that was passed over, because it lacks records.
    pub incomplete: Option<Candidate>,
}

/// Selects the newest state, and gives the [`default_state`].
///
/// # Errors
/// See [`PointError`].
pub async fn find_default_state(vault: &Vault) -> Result<DefaultState, PointError> {
    default_state(vault, point::select(vault.chain(), None).await?).await
}

/// The default state, given the `newest`. A snapshot that lacks records gives way to the last whole
/// one, with the log after that. Later snapshots of its member stay the default, with a doubt.
///
/// # Errors
/// That log cannot be read.
#[holdfast_vault::boxed]
pub async fn default_state(
    vault: &Vault,
    newest: Noted<Selected>,
) -> Result<DefaultState, PointError> {
    let entry = entry_of(vault, newest.peek());
    // A body that cannot be read fails the restore itself, with the cause.
    let facts = vault.facts(&entry).await.unwrap_or_default();
    let whole = match facts.first_missing_revision() {
        Some(_) => last_whole(vault, &facts).await,
        None => None,
    };
    let Some((base, whole)) = whole else {
        return Ok(state(vault, with_loss_named(vault, newest, &facts), &facts).await);
    };
    let (number, revision) = (entry.number, newest.peek().revision(entry.revision));
    let selected = Points::find(vault.chain()).await?.continue_from(base, Until::End).await?;
    let selected = selected.with(newest.caveats().to_vec()).with([passed_over(number, base)]);
    let name = number.to_string();
    let mut incomplete = Candidate::new(Holder::IncompleteSnapshot, &name, Position::default());
    (incomplete.quality, incomplete.bound.revision) = (Quality::Partial, revision);
    if base.timeline_id != entry.timeline_id {
        incomplete.timeline = Timeline::Later;
    }
    incomplete.text = format!(
        "snapshot {number} has later writes, up to revision {revision}, but lacks records: choose \
         it with --snapshot {number}"
    );
    Ok(DefaultState { incomplete: Some(incomplete), ..state(vault, selected, &whole).await })
}

/// The chosen revision from a whole snapshot, if its own lacks records and the log leads there.
/// Otherwise a caveat names the loss. `may_change`: no snapshot was named.
///
/// # Errors
/// That log cannot be read.
#[holdfast_vault::boxed]
pub async fn prefer_whole(
    vault: &Vault,
    chosen: Noted<Selected>,
    may_change: bool,
) -> Result<Noted<Selected>, PointError> {
    let entry = entry_of(vault, chosen.peek());
    let facts = vault.facts(&entry).await.unwrap_or_default();
    let revision = chosen.peek().revision(entry.revision);
    if may_change
        && let Some((base, _)) = last_whole(vault, &facts).await
        && base.revision <= revision
    {
        let points = Points::find(vault.chain()).await?;
        let whole = points.continue_from(base, Until::Revision(revision)).await?;
        if whole.peek().revision(base.revision) == revision {
            return Ok(whole
                .with(chosen.caveats().to_vec())
                .with([passed_over(entry.number, base)]));
        }
    }
    Ok(with_loss_named(vault, chosen, &facts))
}

/// The last snapshot before the loss that these facts name. The loss may have begun a timeline.
async fn last_whole<'a>(vault: &'a Vault, lossy: &Facts) -> Option<(&'a CatalogueEntry, Facts)> {
    let (entries, last) = (vault.chain().catalogue().entries(), lossy.whole_snapshot());
    for entry in Vec::from_iter(entries.rev().filter(|entry| entry.number <= last)) {
        if let Some(facts) = vault.facts(entry).await.ok().filter(|facts| !facts.shows_loss()) {
            return Some((entry, facts));
        }
    }
    None
}

fn passed_over(number: u64, whole: &CatalogueEntry) -> Caveat {
    let text = format!(
        "snapshot {number} lacks records, because its member had lost them, so snapshot {} counts",
        whole.number
    );
    Caveat::new(Kind::SnapshotPassedOver, text)
}

/// An earlier loss is named only as long as the vault has the snapshot from before it.
fn with_loss_named(vault: &Vault, selected: Noted<Selected>, facts: &Facts) -> Noted<Selected> {
    let number = selected.peek().number;
    let lack = format!("snapshot {number} lacks records, because its member had lost them");
    let text = match vault.chain().catalogue().get(facts.whole_snapshot()) {
        Some(CatalogueEntry { number, revision, .. }) => {
            Some(format!("{lack}; --snapshot {number} gives all of revision {revision}"))
        }
        None => facts.first_missing_revision().map(|_| lack),
    };
    selected.with(text.map(|text| Caveat::new(Kind::RecordsMissing, text)))
}

/// A selected state, whose snapshot has these facts.
pub(crate) async fn state(vault: &Vault, noted: Noted<Selected>, facts: &Facts) -> DefaultState {
    let selected = noted.peek();
    let entry = entry_of(vault, selected);
    let position = Position::new(selected.revision(entry.revision), entry.raft_index);
    let mut candidate = Candidate::new(Holder::Vault, vault.store().address(), position);
    candidate.last_entry = (facts.raft_term, entry.raft_index);
    if facts.auth_enabled || facts.user_count > 0 {
        candidate.bound.raft_index = entry.raft_index;
    }
    if let Some(doubt) = noted.obstacle() {
        let served = point::served(vault.chain(), selected).await.revision;
        (candidate.quality, candidate.bound.revision) =
            (Quality::Partial, served.max(position.revision));
        let is_damage = doubt.weight() == Weight::Loss && doubt.kind() != Kind::RecordsMissing;
        let advice = if is_damage { "; see `holdfast vault check`" } else { "" };
        candidate.text = format!("the vault may lack writes: {}{advice}", doubt.text());
    }
    let logged_ms = selected.log.as_ref().map_or(0, |log| log.time_ms.max(log.complete_ms));
    let time_ms = logged_ms.max(entry.moment_ms());
    DefaultState { selected: noted, time_ms, candidate, incomplete: None }
}

fn entry_of(vault: &Vault, selected: &Selected) -> CatalogueEntry {
    vault.chain().catalogue().get(selected.number).cloned().unwrap_or_default()
}
