//! The options that name the running cluster, for the commands that write to it.

use super::super::given_flags;
use anyhow::bail;
use clap::Args;
use holdfast_kube::State;
use holdfast_kube::client::{Client, Kubeconfig};
use holdfast_kube::layout::Place;
use holdfast_kube::print::plain;
use holdfast_kube::undelete::{self, Identity};
use std::path::PathBuf;

const CLUSTER: &str = "The cluster";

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
            bail!(
                "{server} (context {context}) {doubt}. Choose another with --context, or give --other-cluster"
            );
        }
        let which = doubt.unwrap_or("is the cluster of this backup");
        Ok(format!("{server} (context {context}), which {which}"))
    }
}
