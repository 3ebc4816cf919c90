//! Finds where the newest deletion of a key, or of keys below a prefix, began.
//!
//! Kubernetes deletes in steps, so a deletion begins with the first write that carries a
//! `deletionTimestamp`. An object that is still terminating counts as deleted.

use std::collections::BTreeSet;
use std::sync::mpsc;

use holdfast_vault::snapshot::SnapshotReader;

use super::{PointError, Points};
use crate::read::browse::{
    BrowseError, KeyChange, KeyEntry, KeyHistory, Keys, Lifecycle, Listing, Unknown, Values, list,
};
use crate::read::select::Selected;
use crate::support::note::Note;
use crate::support::origin::Origin;
use crate::support::text;

/// Deletions below a prefix belong together if they are at most this far apart: in time or, if
/// the times do not tell, in revisions.
const SERIES_MS: i64 = 60_000;
const SERIES_REVISIONS: i64 = 100;
/// For so many objects that were terminating before a series, the beginning is looked up.
const FOLLOWED: usize = 32;
/// Such a beginning may be the end of earlier deletions. The walk resumes at most so often.
const RESUMED: usize = 8;
/// The most gaps that a warning names.
const NAMED_GAPS: usize = 5;

/// The first write of a deletion.
struct Beginning {
    first: KeyChange,
    warnings: Vec<String>,
}

impl Points<'_> {
    /// The state just before the newest deletion of these keys began.
    ///
    /// # Errors
    /// See [`PointError`].
    #[holdfast_vault::boxed]
    pub async fn before_delete(&self, keys: Keys) -> Result<Selected, PointError> {
        let mut history = KeyHistory::new(self.chain, &self.restorable, keys.clone());
        let origin = Origin::of(self.chain);
        let last = loop {
            match history.next().await? {
                Some(change) if change.is_of_deletion() => break change,
                Some(_) => {}
                None => {
                    let obstacle = history.obstacles().first().cloned();
                    return Err(match origin {
                        Origin::Vault => PointError::NotDeleted(obstacle),
                        Origin::File => PointError::NotDeletedInFile(obstacle),
                    });
                }
            }
        };
        let revision = last.entry.mod_revision;
        // Other lineages that were read first are newer.
        let is_later = |range: &&Unknown| range.lineage != last.lineage || range.first > revision;
        let hidden = lacking(history.obstacles(), history.unknown().iter().filter(is_later));
        let (Beginning { first, warnings }, what) = match keys {
            Keys::Exact(_) | Keys::Chosen(_) => {
                let what = if last.deleted { "was deleted" } else { "was still terminating" };
                (
                    beginning(origin, history, last).await?,
                    format!("the key {what} in revision {revision}"),
                )
            }
            Keys::Prefix(prefix) => self.series(history, last, prefix).await?,
        };
        let began = first.entry.mod_revision;
        let what = match first.time_ms.map(|time_ms| format!(" ({})", text::time(time_ms))) {
            _ if began == revision && first.deleted => what,
            time => format!(
                "{what}, and the deletion began in revision {began}{}",
                time.unwrap_or_default()
            ),
        };
        let mut selected = match self.at_revision(began - 1, Some(&first.lineage)).await {
            Ok(selected) => selected,
            Err(source) => {
                return Err(PointError::BeforeDeletion { what, source: Box::new(source) });
            }
        };
        selected.reason = format!("{what}; {}", selected.reason);
        let hidden = hidden.map(|hidden| format!("{hidden}; a later deletion may be among them"));
        selected.notes.extend(hidden.iter().chain(&warnings).map(Note::warning));
        Ok(selected.with_lost_head(self.chain.lost_head().await))
    }

    /// The beginning of the deletions that lead up to `last`, and a description of them.
    async fn series(
        &self,
        mut history: KeyHistory<'_>,
        last: KeyChange,
        prefix: Vec<u8>,
    ) -> Result<(Beginning, String), PointError> {
        let revision = last.entry.mod_revision;
        let mut keys = BTreeSet::from([last.entry.key.clone()]);
        let mut found = Beginning { first: last, warnings: Vec::new() };
        for resumed in 0..=RESUMED {
            walk_series(&mut history, &mut found, &mut keys).await?;
            let reached = found.first.entry.mod_revision;
            self.follow_terminating(&mut found, &prefix, &keys).await?;
            let (began, lineage) = (found.first.entry.mod_revision, &found.first.lineage);
            if began == reached {
                break;
            }
            if resumed == RESUMED {
                found.warnings.push(format!("the deletion may have begun before revision {began}"));
                break;
            }
            history = KeyHistory::new(self.chain, &self.restorable, Keys::Prefix(prefix.clone()));
            while let Some(change) = history.next().await? {
                let (at, is_own) = (change.entry.mod_revision, change.lineage == *lineage);
                keys.extend((is_own && change.is_of_deletion()).then_some(change.entry.key));
                if is_own && at <= began {
                    break;
                }
            }
        }
        found.warnings.sort();
        found.warnings.dedup();
        let count = text::count(keys.len(), "key");
        Ok((found, format!("{count} with the prefix deleted up to revision {revision}")))
    }

    /// Some of `keys` may be terminating already before the beginning. Moves it back to the first
    /// write that gave one of them its `deletionTimestamp`.
    async fn follow_terminating(
        &self,
        found: &mut Beginning,
        prefix: &[u8],
        keys: &BTreeSet<Vec<u8>>,
    ) -> Result<(), PointError> {
        let lineage = found.first.lineage.clone();
        let before = self.at_revision(found.first.entry.mod_revision - 1, Some(&lineage)).await;
        let Ok(before) = before else { return Ok(()) };
        let (terminating, encrypted) =
            self.terminating(&before, prefix.to_vec(), keys.clone()).await?;
        found.warnings.extend(encrypted.then(|| ENCRYPTED.to_owned()));
        if terminating.len() > FOLLOWED {
            let count = terminating.len();
            found.warnings.push(format!(
                "{count} of the keys were terminating before, and some may still be"
            ));
        }
        for (revision, key) in terminating.into_iter().take(FOLLOWED) {
            let mut history = KeyHistory::new(self.chain, &self.restorable, Keys::Exact(key));
            while let Some(change) = history.next().await? {
                if change.entry.mod_revision == revision && change.lineage == lineage {
                    let earlier = beginning(Origin::of(self.chain), history, change).await?;
                    found.warnings.extend(earlier.warnings);
                    if earlier.first.entry.mod_revision < found.first.entry.mod_revision {
                        found.first = earlier.first;
                    }
                    break;
                }
            }
        }
        Ok(())
    }

    /// Those of `keys` that are terminating in a state, each after its revision, and whether any of
    /// them is encrypted.
    async fn terminating(
        &self,
        state: &Selected,
        prefix: Vec<u8>,
        keys: BTreeSet<Vec<u8>>,
    ) -> Result<(BTreeSet<(i64, Vec<u8>)>, bool), BrowseError> {
        let reader = SnapshotReader::open(&mut self.chain.clone(), state.number).await?;
        let (sender, found) = mpsc::channel();
        let each = move |entry: Option<KeyEntry>| {
            let Some(entry) = entry.filter(|one| one.version > 1 && keys.contains(&one.key)) else {
                return Ok(());
            };
            let lifecycle = Lifecycle::of(&entry.value);
            sender.send((lifecycle, entry.mod_revision, entry.key)).map_err(std::io::Error::other)
        };
        let listing = Listing { prefix, up_to: state.trim_to, values: Values::Whole };
        list(&reader.with_tail(state.log.clone()), listing, each).await?;
        let (mut terminating, mut encrypted) = (BTreeSet::new(), false);
        for (lifecycle, revision, key) in found.try_iter() {
            encrypted |= lifecycle == Lifecycle::Encrypted;
            terminating.extend((lifecycle == Lifecycle::Terminating).then_some((revision, key)));
        }
        Ok((terminating, encrypted))
    }
}

const ENCRYPTED: &str = "the API server has encrypted the value, so it is unknown whether it had \
    a deletionTimestamp already; `holdfast log KEY` lists the writes before the deletion";

/// Walks back from `last` through the writes of its key that carry a `deletionTimestamp`.
async fn beginning(
    origin: Origin,
    mut history: KeyHistory<'_>,
    last: KeyChange,
) -> Result<Beginning, BrowseError> {
    let (mut first, obstacles) = (last, history.obstacles().len());
    let mut warnings = Vec::new();
    while first.deleted || first.entry.version > 1 {
        // A gap may hide that the key was deleted and created again.
        let is_same = |it: &KeyChange| {
            !it.deleted
                && (first.deleted || it.entry.create_revision == first.entry.create_revision)
        };
        let before = loop {
            match history.next().await? {
                // An older lineage may have gone on after the restore that began this one.
                Some(change) if change.entry.mod_revision >= first.entry.mod_revision => {}
                before => break before.filter(is_same),
            }
        };
        match before {
            Some(before) if before.lifecycle == Lifecycle::Terminating => first = before,
            before => {
                let entry = before.as_ref().map(|before| (before.lifecycle, before.entry.version));
                let follows =
                    first.deleted || entry.is_some_and(|(_, at)| at + 1 == first.entry.version);
                if !follows || history.obstacles().len() > obstacles {
                    let revision = first.entry.mod_revision;
                    warnings.push(format!(
                        "the {origin} lacks writes of the key before revision {revision}, so its \
                         deletion may have begun earlier"
                    ));
                } else if matches!(entry, Some((Lifecycle::Encrypted, 2..))) {
                    warnings.push(ENCRYPTED.to_owned());
                }
                break;
            }
        }
    }
    Ok(Beginning { first, warnings })
}

/// Moves the beginning back through the deletions that belong to it, and adds their keys.
async fn walk_series(
    history: &mut KeyHistory<'_>,
    Beginning { first, warnings }: &mut Beginning,
    keys: &mut BTreeSet<Vec<u8>>,
) -> Result<(), BrowseError> {
    let (revision, obstacles) = (first.entry.mod_revision, history.obstacles().len());
    let mut doubt = None;
    loop {
        history.skip_before(first.served_ms.0 - SERIES_MS);
        let change = history.next().await?.filter(|change| change.lineage == first.lineage);
        let Some(change) = change else { break };
        let (earlier, later) = (change.entry.mod_revision, first.entry.mod_revision);
        let shortest_ms = first.served_ms.0 - change.served_ms.1;
        let longest_ms = first.served_ms.1 - change.served_ms.0;
        if earlier < later && shortest_ms > SERIES_MS {
            break;
        }
        if !change.is_of_deletion() {
            continue;
        }
        let is_same = earlier == later || !change.deleted && change.entry.key == first.entry.key;
        if longest_ms > SERIES_MS && !is_same {
            let is_near = later - earlier <= SERIES_REVISIONS;
            let count = if is_near { "one deletion" } else { "two deletions" };
            doubt = Some(format!(
                "no agent followed etcd, so the time between the revisions {earlier} and {later} \
                 is unknown; they count as {count}. Check the result, or choose by `--revision`"
            ));
            if !is_near {
                break;
            }
        }
        keys.insert(change.entry.key.clone());
        *first = change;
    }
    // What is too old was not read.
    let is_near = |range: &&Unknown| range.lineage == first.lineage && range.first <= revision;
    let hidden =
        lacking(&history.obstacles()[obstacles..], history.unknown().iter().filter(is_near));
    warnings.extend(doubt);
    warnings.extend(hidden.map(|hidden| format!("{hidden}; the deletion may have begun there")));
    Ok(())
}

/// Names the first obstacle and the newest gaps, if there are any.
fn lacking<'a>(obstacles: &[String], gaps: impl Iterator<Item = &'a Unknown>) -> Option<String> {
    let mut ranges = Vec::from_iter(gaps.map(|it| format!("{} to {}", it.first, it.last)));
    if ranges.len() > NAMED_GAPS {
        let more = ranges.drain(NAMED_GAPS..).len();
        ranges.push(format!("and {}", text::count(more, "more range")));
    }
    let gaps = (!ranges.is_empty())
        .then(|| format!("the vault lacks the revisions {}", ranges.join(", ")));
    obstacles.first().cloned().into_iter().chain(gaps).reduce(|a, b| format!("{a}; {b}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_gaps_are_named() {
        let gap = |it: i64| Unknown { first: it * 10, last: it * 10 + 1, lineage: Vec::new() };
        let gaps = Vec::from_iter((1..=7).rev().map(gap));
        let named =
            "the vault lacks the revisions 70 to 71, 60 to 61, 50 to 51, 40 to 41, 30 to 31";
        assert_eq!(lacking(&[], gaps[..5].iter()).unwrap(), named);
        assert_eq!(lacking(&[], gaps.iter()).unwrap(), format!("{named}, and 2 more ranges"));
    }
}
