//! The options that name the running cluster, for the commands that write to it.

use super::super::{given_flags, now_ms};
use super::Source;
use anyhow::bail;
use clap::Args;
use holdfast_kube::State;
use holdfast_kube::client::{Client, Kubeconfig};
use holdfast_kube::layout::Place;
use holdfast_kube::print::plain;
use holdfast_kube::undelete::{self, Identity};
use holdfast_policies::outcome::Failure;
use holdfast_restore::revert::newest_point;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const CLUSTER: &str = "The cluster";

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Several times the default `recoveryPoint`.
const MIN_LOG_WAIT: Duration = Duration::from_secs(20);
/// `status` calls a log of this age a problem, so no agent is about to continue it.
const ABANDONED_MS: i64 = 3 * 60_000;

#[derive(Args)]
pub(super) struct ClusterArguments {
    /// The kubeconfig [default: $KUBECONFIG, else ~/.kube/config, else /etc/kubernetes/admin.conf]
    #[arg(long, help_heading = CLUSTER, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Its context [default: the current one]
    #[arg(long, help_heading = CLUSTER, value_name = "NAME")]
    context: Option<String>,
    /// Go on although the cluster is not known to be the one that the backup comes from
    #[arg(long, help_heading = CLUSTER)]
    other_cluster: bool,
}

impl ClusterArguments {
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        let listed = std::env::var_os("KUBECONFIG").filter(|it| !it.is_empty());
        let own = std::env::home_dir().unwrap_or_default().join(".kube/config");
        let admin = PathBuf::from("/etc/kubernetes/admin.conf");
        let files = match (&self.kubeconfig, listed) {
            (Some(file), _) => vec![file.clone()],
            (None, Some(list)) => std::env::split_paths(&list).collect(),
            (None, None) => vec![if !own.exists() && admin.exists() { admin } else { own }],
        };
        Ok(Client::new(Kubeconfig::load(&files, self.context.as_deref())?)?)
    }

    /// The flags that name the same cluster in another command.
    pub(super) fn flags(&self) -> Vec<String> {
        let file = self.kubeconfig.as_ref().map(|file| file.display().to_string());
        let mut flags = given_flags([("--kubeconfig", file), ("--context", self.context.clone())]);
        flags.extend(self.other_cluster.then(|| "--other-cluster".to_owned()));
        flags
    }

    /// Waits for a revision log that is being written. Returns whether the backup has all that the
    /// cluster had at the call. A user who may not list namespaces goes by the time.
    pub(super) async fn wait_for_log(
        &self,
        source: &mut Source,
        client: &Client,
        wait: Duration,
    ) -> anyhow::Result<bool> {
        let (began, start_ms) = (Instant::now(), now_ms());
        let revision = match client.get("/api/v1/namespaces?limit=1").await {
            Ok(list) => {
                list.and_then(|it| it["metadata"]["resourceVersion"].as_str()?.parse::<i64>().ok())
            }
            Err(error) if error.code == 403 => None,
            // The next request reports that.
            Err(_) => return Ok(false),
        };
        let (goes_by_time, mut is_told) = (revision.is_none() || self.other_cluster, false);
        loop {
            let Some(end) = newest_point(source.vault.chain()).await? else { return Ok(false) };
            if revision.is_some_and(|own| end.revision >= own)
                || goes_by_time && end.time_ms >= start_ms
            {
                return Ok(true);
            }
            let is_written = source.has_log() && now_ms() - end.time_ms < ABANDONED_MS;
            if !is_written || began.elapsed() >= wait.max(MIN_LOG_WAIT) {
                return Ok(false);
            }
            if !std::mem::replace(&mut is_told, true) {
                errln!("Waiting until the revision log has the cluster's last changes.");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            source.vault.refresh().await?;
        }
    }

    /// Describes the cluster, or refuses it if it may not be that of the backup.
    pub(super) async fn destination(
        &self,
        client: &Client,
        state: &State,
        roots: &[Place],
    ) -> anyhow::Result<String> {
        let (context, server) = (plain(&client.config().context), plain(client.config().server()));
        let doubt = match undelete::identity(client, state, roots).await? {
            Identity::Same => None,
            Identity::Other => {
                Some("is not the cluster of this backup: its namespace kube-system has another UID")
            }
            Identity::Unknown => {
                Some("may not be the cluster of this backup: the user can read nothing that tells")
            }
        };
        if let Some(doubt) = doubt.filter(|_| !self.other_cluster) {
            bail!(Failure::Refused.because(format!(
"{server} (context {context}) {doubt}. Choose another with --context, or give --other-cluster")));
        }
        let which = doubt.unwrap_or("is the cluster of this backup");
        Ok(format!("{server} (context {context}), which {which}"))
    }
}
