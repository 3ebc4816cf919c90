//! What a store does to its objects: it loses them, deletes them by age, or archives them.

use crate::causes::Cause;
use crate::failure::Checked;
use crate::life::Life;
use crate::policy::{Promised, Window};
use crate::reads::Way;
use crate::restores::{Choice, Kind, Point};
use crate::site;
use crate::status::Status;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The kinds of objects whose loss can stop a chain. The manual says to put them back. A commit or
/// a ledger may thus come back after a backup has bridged its gap.
const VITAL_KINDS: [&str; 6] = ["vault", "commit", "ledger", "page", "keys", "keys2"];
/// The kinds of objects that grow large enough for an archive rule.
const LARGE_KINDS: [&str; 4] = ["seg", "pack", "log", "body"];

/// What has just happened to a store.
#[derive(Clone, Copy)]
pub(crate) struct Damage {
    store: usize,
    /// How the operator first asks for the newest state.
    way: Way,
    /// An epoch of the log has lost its last object, which no listing shows.
    ends_log: bool,
    /// Data may be lost together with the commits that name it. Then it is enough that `status`
    /// fails: it cannot know what else is missing.
    is_wide: bool,
}

/// The part of an object's name that says what it is: `vault`, or the part after `c/<cluster>/`.
fn kind_of(store: &Path, object: &Path) -> String {
    let parts: Vec<_> = object.strip_prefix(store).unwrap_or(object).iter().take(3).collect();
    parts.last().map(|part| part.to_string_lossy().into_owned()).unwrap_or_default()
}

/// Whether a later object of the same epoch shows that a log object is missing.
fn is_followed(object: &Path, objects: &[PathBuf]) -> bool {
    objects.iter().any(|other| other.parent() == object.parent() && other > object)
}

/// The objects of a store, oldest first.
fn objects(store: &Path) -> Vec<PathBuf> {
    let mut objects = site::files(store);
    // Uploads that are not complete have a `#` in their name.
    objects
        .retain(|path| path.to_str().is_some_and(|p| !p.contains('#') && !p.contains("/probe/")));
    objects
}

/// Chooses a kind, and then an object of it, so that rare kinds are chosen as often as others.
fn choose(store: &Path, number: usize, is_wanted: impl Fn(&str) -> bool) -> Option<PathBuf> {
    let mut kinds: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for object in objects(store) {
        kinds.entry(kind_of(store, &object)).or_default().push(object);
    }
    kinds.retain(|kind, _| is_wanted(kind));
    let of_kind = kinds.values().nth(number.checked_rem(kinds.len())?)?;
    Some(of_kind[number / kinds.len() % of_kind.len()].clone())
}

impl Life {
    /// Removes an object with data, or cuts it to nothing. Small numbers choose the newest ones.
    pub(crate) async fn lose(&mut self, store: usize, number: usize) -> Checked {
        let Some(folder) = self.site.folder_of(store) else { return Ok(()) };
        let mut objects = objects(&folder);
        let has_packs = objects.iter().any(|path| kind_of(&folder, path) == "pack");
        let kind = ["log", "seg", if has_packs { "pack" } else { "log" }, "body"][number % 4];
        objects.retain(|path| kind_of(&folder, path) == kind);
        let Some(at) = (number / 4).checked_rem(objects.len()) else { return Ok(()) };
        let lost = &objects[objects.len() - 1 - at];
        let is_cut = number.is_multiple_of(3);
        let _ = if is_cut { std::fs::write(lost, "") } else { std::fs::remove_file(lost) };
        self.site.note(&format!("  {} {}", if is_cut { "cut" } else { "removed" }, lost.display()));
        let is_hole = kind == "log" && is_followed(lost, &objects);
        if is_hole && self.site.window == Window::DAY && !self.has_pruned {
            self.holes.push(lost.clone());
        }
        let (ends_log, way) = (kind == "log" && !is_hole, Way::any(self.model.states.len()));
        self.check_damage(Damage { store, way, ends_log, is_wide: false }).await
    }

    /// The vault's objects of one kind.
    pub(crate) fn objects_of_kind(&self, kind: &str) -> Vec<PathBuf> {
        let folder = self.site.folder_of(0).expect("there is a vault");
        objects(&folder).into_iter().filter(|object| kind_of(&folder, object) == kind).collect()
    }

    /// Removes segments, packs or log objects from the vault.
    pub(crate) fn remove_data(&mut self, lost: &[PathBuf], way: Way) -> Damage {
        let mut ends_log = false;
        let log = self.objects_of_kind("log");
        for object in lost {
            let _ = std::fs::remove_file(object);
            self.site.note(&format!("  removed {}", object.display()));
            ends_log |= log.contains(object) && !is_followed(object, &log);
        }
        self.causes.insert(Cause::Loss);
        Damage { store: 0, way, ends_log, is_wide: false }
    }

    /// Pins a snapshot, takes a later one, and loses the segments of the pinned one. Then the
    /// operator repairs the vault, and removes the pin.
    pub(crate) async fn lose_pinned(&mut self) -> Checked {
        self.end_rehearsal();
        let ran = self.production.stop_agents().await;
        self.is_logging = false;
        self.back_up(0).await?;
        let Some((number, revision)) = self.snapshots(0).await?.into_iter().max() else {
            return Ok(());
        };
        let (pinned, segments) = (number.to_string(), self.objects_of_kind("seg"));
        let is_pinned = self.succeed(&["vault", "pin", &pinned, "--reason=a test"]).await?;
        // A snapshot of a compacted database shares little with the one before.
        self.production.write(&mut self.model, 17).await;
        self.compact(0).await;
        self.back_up(0).await?;
        let damage = self.remove_data(&segments, Way::Restore);
        self.check_vault(0).await?;
        let point = Point::Snapshot { number, revision };
        let export = self.export(&Choice { store: 0, point, is_promised: false }).await?;
        if is_pinned && export.is_none() {
            let status = self.holdfast(&["status"]).await;
            self.check_success(&status, "a pinned snapshot is lost", &format!("number {number}"))?;
        }
        self.check_damage(damage).await?;
        self.heal().await;
        self.succeed(&["vault", "unpin", &pinned]).await?;
        self.start_agents(&ran).await;
        Ok(())
    }

    /// Removes one object of any kind: three times in four from the vault, else from the replica.
    pub(crate) async fn lose_any(&mut self, number: usize) -> Checked {
        let store = usize::from(number % 4 == 3);
        let Some(folder) = self.site.folder_of(store) else { return Ok(()) };
        self.remove_objects(store, |_| Vec::from_iter(choose(&folder, number / 4, |_| true))).await
    }

    /// An expiry rule removes the oldest quarter, half or three quarters of the vault's objects.
    pub(crate) async fn expire(&mut self, number: usize) -> Checked {
        self.remove_objects(0, |all| all[..all.len() * (1 + number % 3) / 4].to_vec()).await
    }

    /// Removes objects, tries backups without them, and then repairs what the chain needs.
    async fn remove_objects(
        &mut self,
        store: usize,
        choose: impl Fn(&[PathBuf]) -> Vec<PathBuf>,
    ) -> Checked {
        let Some(folder) = self.site.folder_of(store) else { return Ok(()) };
        self.end_rehearsal();
        // Now the first node knows the newest commit, and must notice its loss.
        self.back_up(0).await?;
        self.check_policy().await?;
        let all = objects(&folder);
        let lost = choose(&all);
        let mut vital = Vec::new();
        let mut ends_log = false;
        for object in &lost {
            let kind = kind_of(&folder, object);
            let Ok(bytes) = std::fs::read(object) else { continue };
            let _ = std::fs::remove_file(object);
            self.site.note(&format!("  removed {}", object.display()));
            ends_log |= kind == "log" && !is_followed(object, &all);
            vital.extend(VITAL_KINDS.contains(&&*kind).then_some((object, bytes)));
        }
        let way = Way::any(self.model.states.len());
        self.check_damage(Damage { store, way, ends_log, is_wide: lost.len() > 1 }).await?;
        for _ in 0..2 {
            self.production.write(&mut self.model, 1).await;
            self.try_backup(0).await?;
        }
        self.heal().await;
        let mut has_forked = false;
        for (object, bytes) in vital {
            match std::fs::read(object) {
                Ok(found) => has_forked |= kind_of(&folder, object) == "commit" && found != bytes,
                Err(_) => self.site.put_back(object, &bytes),
            }
        }
        if has_forked {
            self.accept_fork().await?;
        }
        self.back_up(0).await?;
        if ends_log {
            self.excuse_shortfall().await;
        }
        Ok(())
    }

    /// The vault goes on without commits that it once had. As the manual says, the agents forget
    /// the old chain and the replica is copied anew.
    pub(crate) async fn accept_fork(&mut self) -> Checked {
        self.site.note("  the chain goes on without its lost commit");
        let ran = self.production.stop_agents().await;
        self.forget_witnesses();
        self.note_prune();
        self.promised = Promised { has_had_retention: true, ..Promised::default() };
        if let Some(replica) = self.site.folder_of(1) {
            site::remove(replica);
            self.succeed(&["vault", "copy", "--to", &self.site.stores[1]]).await?;
        }
        self.start_agents(&ran).await;
        Ok(())
    }

    /// An archive rule takes one large object of the vault. Backups must go on without it. It
    /// returns when an alarm leads to the remedy.
    pub(crate) async fn archive(&mut self, number: usize) -> Checked {
        let (Some(folder), Some(buckets)) = (self.site.folder_of(0), &self.site.buckets) else {
            return Ok(());
        };
        let Some(object) = choose(&folder, number, |kind| LARGE_KINDS.contains(&kind)) else {
            return Ok(());
        };
        self.site.note(&format!("  archived {}", object.display()));
        buckets.state().archived.insert(object);
        self.causes.insert(Cause::Archive);
        let way = Way::any(number);
        self.check_damage(Damage { store: 0, way, ends_log: false, is_wide: false }).await?;
        self.production.write(&mut self.model, 1).await;
        self.back_up_despite_archive().await
    }

    /// Checks a store before any remedy.
    pub(crate) async fn check_damage(&mut self, damage: Damage) -> Checked {
        let Damage { store, way, ends_log, is_wide } = damage;
        self.causes.insert(Cause::Loss);
        self.is_logging = false;
        if store == 0 && (ends_log || is_wide) {
            self.stored = None;
        }
        // To the vault, objects that were deleted by age may look like a prune.
        self.has_pruned |= is_wide;
        let try_out = async |life: &Life, kind: Kind, status: &Status| {
            let mut choice = life.choose(status, store, kind, life.model.states.len()).await?;
            choice.is_promised &= status.is_ok || !is_wide;
            life.ask(way, &choice).await
        };
        self.while_unchanged(async |status| {
            try_out(self, Kind::Newest, status).await?;
            self.check_vault(store).await
        })
        .await?;
        if ends_log {
            self.excuse_shortfall().await;
        }
        self.check_policy().await?;
        // `vault check` has recorded what it found, so `status` offers nothing that needs it.
        self.while_unchanged(async |status| try_out(self, Kind::Revision, status).await).await
    }
}
