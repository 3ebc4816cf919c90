//! Who writes the log during NOSPACE, when etcd grants no lease.
//!
//! The last writer goes on, and another agent only after it has seen the log stand still. A writer
//! without the lease may be in another cluster, so nobody is its standby: a waiting agent keeps
//! comparing the log with its own etcd.

use super::election::{Grant, HEAD_START, Lease};
use super::signs::Proof;
use super::{Log, LogError, Role, copy, rival};
use crate::admission::{Cluster, MAY_BE_COPY, has_other_writer};
use crate::etcd::continuity::{Continuity, HistoryEnd};
use crate::report::attempts::Attempts;
use crate::report::problems::Kind;
use holdfast_vault::{Vault, log};

impl Log<'_> {
    /// Asks for the lease. `true`: this agent may try to take the log over.
    #[holdfast_vault::boxed(?Send)]
    pub(super) async fn is_elected(
        &self,
        lease: &Lease,
        vault: &mut Vault,
        takeover: &mut Attempts<'_>,
    ) -> Result<bool, LogError> {
        let answer = lease.request().await?;
        if answer != Grant::NoSpace
            || !has_other_writer(vault.head(), &self.context.shared.lock().state)
        {
            return Ok(answer != Grant::Taken);
        }
        self.set_role(Role::Undecided);
        let result = self.wait_for_silence(lease, vault, takeover).await;
        self.link.has_writer_without_lease.send_replace(false);
        result
    }

    async fn wait_for_silence(
        &self,
        lease: &Lease,
        vault: &mut Vault,
        takeover: &mut Attempts<'_>,
    ) -> Result<bool, LogError> {
        // A revision of this cluster that the log lacked, and the writer's sign of life since. A
        // writer that has kept its pace and still lacks that revision follows another cluster.
        let mut lacked = None::<(i64, String)>;
        let mut attempts = self.context.attempts(Kind::LogWithoutLease, "");
        loop {
            let stored = log::Log::list_ends(vault.chain()).await?;
            let (end, _) = HistoryEnd::of(vault, &stored).await?;
            // If this cluster differs or was refused, the takeover stops it while the writer lives.
            let Continuity::Continues { header, .. } = self.continuity(&end, &lease.client).await?
            else {
                return Ok(true);
            };
            let own = Cluster::new(vault.head(), header.cluster_id, 0).mark;
            if self.context.shared.lock().state.was_refused(&own) {
                return Ok(true);
            }
            if let Some((revision, sign)) = lacked.filter(|(revision, _)| *revision > end.revision)
            {
                let sign = format!("{sign}, but not revision {revision} of this cluster");
                return Err(self.refuse_twin(own, sign));
            }
            let missing = Some(header.revision).filter(|own| *own > end.revision);
            self.link.has_writer_without_lease.send_replace(true);
            let proof = if missing.is_some() { Proof::Pace } else { Proof::ClockOrPace };
            let epoch = vault.head().epoch;
            let sign = rival::evidence(self.context, vault, proof).await?;
            if !rival::is_full(&lease.client).await {
                tokio::time::sleep(HEAD_START).await;
                return Ok(false);
            }
            let may_be_copy = copy::is_possible(self.context, &lease.client, vault).await?;
            if may_be_copy {
                attempts.note(MAY_BE_COPY);
                tokio::time::sleep(self.context.config.timings.chain_poll / 3).await;
                vault.refresh().await?;
            } else {
                attempts.succeeded();
            }
            if sign.is_none() && vault.head().epoch == epoch && !may_be_copy {
                self.silent_epoch.set(epoch);
                return Ok(true);
            }
            if sign.is_some() {
                takeover.succeeded();
            }
            lacked = missing.zip(sign);
            tracing::debug!("Another agent writes the revision log during NOSPACE.");
        }
    }
}
