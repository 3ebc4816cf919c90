//! Finds the end of the log while the KMS does not open the last writer's data key.
//!
//! The records stay unreadable then, so etcd's own stand in for them if two witnesses agree. A
//! process of etcd that the last writer saw still runs, so the cluster was not rolled back. And
//! etcd has the record whose digest the last log object names.

use super::events::Assembler;
use super::watch::all_keys_from;
use super::{LogError, copy};
use crate::etcd::continuity::HistoryEnd;
use holdfast_api::client::Client;
use holdfast_vault::Vault;
use holdfast_vault::chain::ChainError;
use holdfast_vault::log::{Log, LogSummary};
use holdfast_vault::snapshot::SnapshotError;
use std::sync::Arc;

impl super::Log<'_> {
    /// The end of the history that this agent has to continue, and the log's last object.
    pub(super) async fn history_end(
        &self,
        vault: &Vault,
        log: &Log,
        client: &Client,
    ) -> Result<(HistoryEnd, Option<Arc<LogSummary>>), LogError> {
        let locked = match HistoryEnd::of(vault, log).await {
            Err(SnapshotError::Chain(ChainError::Keys(error))) if error.is_kms() => error,
            read => return Ok(read?),
        };
        let latest = vault.chain().catalogue().latest().cloned().unwrap_or_default();
        let last = log.newest().await?.filter(|last| {
            last.position.timeline_id == latest.timeline_id && last.through() >= latest.revision
        });
        let limit = self.context.config.etcd.request_timeout;
        if let Some(last) = last
            && copy::has_known_process(self.context, client, vault).await?
            && let Ok(Some(end)) = tokio::time::timeout(limit, served_end(client, &last)).await
            && end.digest() == last.message.last_record_digest
        {
            return Ok((end, Some(last)));
        }
        Err(SnapshotError::Chain(ChainError::Keys(locked)).into())
    }
}

/// The end that etcd's records give for the last revision of a log object; `None`: it sends none.
async fn served_end(client: &Client, last: &LogSummary) -> Option<HistoryEnd> {
    let mut watch = client.serving().await.ok()?.0.watch();
    let mut responses = watch.watch(all_keys_from(last.through(), true)).await.ok()?.into_inner();
    let mut assembler = Assembler::new(last.through());
    let revision = loop {
        let response = responses.message().await.ok()?.filter(|response| !response.canceled)?;
        let whole = assembler.add(response.events, response.fragment).ok()?;
        if let Some(first) = whole.into_iter().next() {
            break first;
        }
    };
    let mut end = HistoryEnd::default();
    end.cluster_id = last.message.etcd_cluster_id;
    revision.for_each_record(|record, _, is_mark| {
        if is_mark {
            end.add(record);
        }
    });
    Some(end).filter(|end| !end.digest().is_empty())
}
