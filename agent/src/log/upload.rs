//! Moves the spool into the vault's own store, in order, whichever agent is active by now.

use super::pacing::without_pauses;
use super::{Incident, Log, Place};
use crate::report::metrics::gauge;
use crate::report::problems::Kind;
use holdfast_vault::StoreError;
use holdfast_vault::log::{Bundler, store_verified};
use std::time::Duration;
use tokio::time::Instant;

/// The time limit of the first attempt. It doubles, so that a slow line gets through too.
const FIRST_LIMIT: Duration = Duration::from_secs(10);

/// The next log object waits no longer than this for the upload of a bundle.
const BUNDLE_TIMEOUT: Duration = Duration::from_secs(2);

impl Log<'_> {
    /// Uploads the spool's objects, oldest first. Never ends.
    pub(super) async fn upload(&self) {
        let (store, metrics) = (self.access.store(), &self.context.metrics.log);
        let mut attempts = self.context.attempts(Kind::LogUpload, "");
        let (mut limit, mut bundler) = (FIRST_LIMIT, Bundler::default());
        loop {
            metrics.spool_bytes.set(gauge(self.spool.bytes()));
            if self.spool.bytes() == 0 {
                attempts.succeeded();
            }
            let (place, waiting) = self.spool.oldest().await;
            if place.0 == *self.forked_epoch.borrow() {
                self.spool.remove_epoch(place.0);
                continue;
            }
            let name = self.access.names().log(place.0, place.1);
            let give_up = |reason: &str| {
                let text = format!("{name} of the revision log is lost: {reason}");
                self.report(Incident::until(waiting.end.map_or(0, |end| end.0), text));
                self.link.is_store_away.send_replace(false);
            };
            let Some(bytes) = self.spool.read(place) else {
                give_up("its file in the spool is damaged");
                self.spool.remove(place);
                continue;
            };
            let stored =
                without_pauses(tokio::time::timeout(limit, store_verified(store, &name, &bytes)))
                    .await;
            let handover_after = self.context.config.timings.handover_after;
            let has_lasted = stored.is_err() || attempts.lasted() > handover_after;
            self.link.is_store_away.send_replace(has_lasted && !matches!(stored, Ok(Ok(()))));
            let has_answered = matches!(stored, Ok(Ok(()) | Err(StoreError::AlreadyExists { .. })));
            self.context.shared.note_store("log", !has_answered);
            match stored {
                Ok(Ok(())) => {
                    attempts.succeeded();
                    limit = FIRST_LIMIT;
                    metrics.uploaded_bytes.inc_by(bytes.len() as u64);
                    if let Some((revision, complete_ms)) = waiting.end {
                        if !*self.link.has_loss.borrow() {
                            self.context.shared.note_recovery_point(store.address(), complete_ms);
                        }
                        let age_ms = self.context.env.clock.now_ms().saturating_sub(complete_ms);
                        let age = Duration::from_millis(age_ms.try_into().unwrap_or(0));
                        self.link.complete_at.send_replace(Instant::now().checked_sub(age));
                        self.link.stored_place.send_replace(Some((place, revision)));
                        metrics.revision.set(revision);
                        self.link.stored.send_replace(revision);
                    }
                    if !self.context.config.vault.replicas.is_empty() {
                        self.spool.keep(place, &bytes);
                    }
                    self.spool.mark_stored(place);
                    without_pauses(self.bundle(&mut bundler, place, &bytes)).await;
                }
                // No later object would follow the one that the store has.
                Ok(Err(StoreError::AlreadyExists { .. })) => {
                    give_up("the store has another object of this name");
                    self.forked_epoch.send_replace(place.0);
                }
                Ok(Err(error)) => attempts.failed(error).await,
                Err(_) => {
                    limit = (limit * 2).min(FIRST_LIMIT * 32);
                    attempts.failed("the store did not answer in time").await;
                }
            }
        }
    }

    /// Ends when the store has turned out to have another process's objects in this epoch.
    pub(super) async fn until_forked(&self, epoch: u64) {
        drop(self.forked_epoch.subscribe().wait_for(|forked| *forked == epoch).await);
    }

    /// Stores the bundle that ends with an object. Without it, readers only need more requests.
    async fn bundle(&self, bundler: &mut Bundler, place: Place, object: &[u8]) {
        let store = self.access.store();
        let epoch = self.bundled_epoch.borrow().clone().filter(|own| own.epoch == place.0);
        if store.local_file("").is_none()
            && let Some((epoch, bundle)) = epoch.zip(bundler.add(place, object))
        {
            let name = self.access.names().bundle(&epoch, place.1);
            let stored = tokio::time::timeout(BUNDLE_TIMEOUT, store.put_new(&name, bundle)).await;
            if !matches!(stored, Ok(Ok(()))) {
                tracing::debug!(name, ?stored, "Cannot store a bundle of log objects.");
            }
        }
    }
}
