//! Merges the revision log up to the newest snapshot into packs. That needs no right to delete.

use super::{JobResult, Worker};
use crate::log::Role;
use crate::report::problems::Kind;
use crate::snapshot::BackupError;
use crate::vaults::packing;
use holdfast_policies::duration::millis;
use holdfast_vault::Vault;
use holdfast_vault::log::PackOptions;

impl Worker {
    /// Whether this agent packs after a backup that has `stored` a snapshot or not.
    pub(crate) fn packs_after(&self, stored: bool) -> bool {
        let has_log =
            |head: &holdfast_vault::proto::Commit| head.packs_log && head.revision_log.is_some();
        let has_failed = self.context.has_problem(Kind::Pack);
        self.context.vault.last_read().is_some_and(|vault| has_log(vault.head()))
            && (stored || has_failed || self.link.role() != Role::Standby)
    }

    pub(super) async fn pack(&self) -> JobResult {
        let context = self.context.clone();
        let wait_ms = millis(context.config.timings.pack_after);
        let options = PackOptions { wait_ms, ..packing::options(Some(&context.config.vault)) };
        let pack = async |vault: &mut Vault| Ok::<_, BackupError>(vault.pack(&options).await?);
        let packed = context.vault.lend(pack).await;
        let error = packed.as_ref().err().map(ToString::to_string);
        match packed {
            Ok(report) => {
                context.metrics.done("pack");
                tracing::info!(
                    packs = report.packs,
                    pack_bytes = report.pack_bytes,
                    objects = report.objects,
                    object_bytes = report.object_bytes,
                    "Packed the revision log."
                );
            }
            Err(error) => {
                let kind = error.kind();
                context.metrics.failed("pack", kind);
                tracing::error!(kind, %error, "Cannot pack the revision log.");
            }
        }
        context.shared.set_problem(Kind::Pack, "", error.clone());
        JobResult::of(error)
    }
}
