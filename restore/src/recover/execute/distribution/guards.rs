//! What must hold before a recovery itself replaces the data of a server of k3s or rke2.

use std::time::Duration;

use holdfast_vault::access::sha256;
use holdfast_vault::format::hex;

use super::Preparation;
use super::actions::Action;
use super::identity::node_of;
use crate::node::control_plane::files::{FileSet, Files};
use crate::node::control_plane::rancher::Server;
use crate::recover::files::api_server::ApiServer;
use crate::recover::files::findings::ForRecover;
use crate::recover::files::journal::Move;
use crate::recover::files::prepare::Prepared;
use crate::recover::machine::addresses::is_local_url;
use crate::recover::{RecoverError, failed};

/// How long another server may take to answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Below `server`.
const ETCD_CA: &str = "tls/etcd/server-ca.crt";
/// The most of a CA's file that is read.
const MAX_CA_BYTES: usize = 1 << 20;

fn client() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().timeout(TIMEOUT)
}

fn refuse(text: &str) -> Result<(), RecoverError> {
    Err(RecoverError::Unfit(format!("nothing was changed: {text}")))
}

/// Whether the API server of this machine answers.
pub(super) async fn works(node: &Prepared, server: &Server) -> bool {
    let Ok(api) = ApiServer::in_file(&node.files.disk, &server.kubeconfig()) else { return false };
    api.lists_pods().await.is_ok()
}

impl Preparation {
    /// Whether it begins a new cluster from the vault's state.
    pub fn resets(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Fails if [`Preparation::finish`] could not succeed, or would give up a working server, newer
    /// data, or the unity of the cluster.
    ///
    /// # Errors
    /// The reason, with what to do.
    pub async fn check_finish(&self) -> Result<(), RecoverError> {
        self.checks.refusal(&ForRecover::Unfinishable)?;
        let works = works(&self.node.prepared, &self.server).await;
        if self.actions.iter().any(|action| matches!(action, Action::MoveAside(_))) {
            self.check_own_data(works)?;
        } else if works || self.way.is_none() {
            return Ok(());
        }
        match &self.join {
            Some(url) => self.check_target(url).await,
            None if self.server.has("disable-etcd") => {
                refuse("this server runs no etcd: recover one that does, and give --join")
            }
            None => self.check_others().await,
        }
    }

    /// The cluster's CA of etcd, if the agent has stored it.
    fn stored_ca(&self) -> Option<bytes::Bytes> {
        FileSet::of(self.node.prepared.stored.as_ref()?).content(&self.server.path(ETCD_CA))
    }

    fn check_own_data(&self, works: bool) -> Result<(), RecoverError> {
        let (disk, name) = (&self.node.prepared.files.disk, self.server.name);
        let is_this_cluster = match self.stored_ca().zip(disk.content(&self.server.path(ETCD_CA))) {
            Some((stored, own)) if stored == own => true,
            Some(_) => false,
            None => self.node.prepared.is_installed,
        };
        if !is_this_cluster {
            return Ok(());
        }
        if works {
            return refuse(&format!(
                "{name} works on this node. To replace its data all the same, run `holdfast \
                 recover --stop` first"
            ));
        }
        let has_data = disk.has(&self.server.path("db/etcd/member/snap/db"));
        // The first start after a reset removes that file.
        let run = self.node.unfinished.as_ref().filter(|run| run.moves.iter().any(Move::is_done));
        let is_of_reset = run.is_some() && disk.has(&self.server.path("db/reset-flag"));
        if has_data && !is_of_reset && self.resets() && !self.goes_back {
            return refuse(&format!(
                "this server has its data, which may be newer than the vault's. To keep it, follow \
                 docs/runbooks/lost-quorum.md; to give it up, give --revision {}",
                self.plan.revision
            ));
        }
        Ok(())
    }

    /// A new machine at a member's address may run the cluster of an installer, with another CA.
    async fn check_others(&self) -> Result<(), RecoverError> {
        let ca = self.stored_ca().and_then(|pem| reqwest::Certificate::from_pem_bundle(&pem).ok());
        let client = match ca {
            Some(ca) => client().tls_certs_only(ca),
            None => client().tls_danger_accept_invalid_certs(true),
        };
        let client = &client.build().map_err(failed)?;
        let runs = async |url: &String| {
            let Some(address) = crate::recover::machine::probe::host_and_port(url) else {
                return false;
            };
            let connected = tokio::time::timeout(TIMEOUT, tokio::net::TcpStream::connect(address));
            matches!(connected.await, Ok(Ok(_)))
                && !client.get(url).send().await.is_err_and(|error| {
                    format!("{error:?}").contains("InvalidCertificate(UnknownIssuer")
                        || format!("{error:?}").contains("InvalidCertificate(BadSignature")
                })
        };
        let urls = self.members.iter().filter_map(|one| Some((one, one.client_urls.first()?)));
        let asked = urls.filter(|(_, url)| !is_local_url(url));
        let asked = asked.map(async |(member, url)| runs(url).await.then(|| node_of(member)));
        let running = Vec::from_iter(futures::future::join_all(asked).await.into_iter().flatten());
        if running.is_empty() {
            return Ok(());
        }
        refuse(&format!(
            "etcd still runs on {}, and you would have two clusters. Give --join, or run \
             `holdfast recover --stop` there",
            running.join(", ").escape_debug()
        ))
    }

    /// A token in its long form has the digest of its cluster's CA, which a server shows to anyone.
    async fn check_target(&self, url: &str) -> Result<(), RecoverError> {
        let asking = async {
            let client = client().tls_danger_accept_invalid_certs(true).build()?;
            let mut answer =
                client.get(format!("{url}/cacerts")).send().await?.error_for_status()?;
            let mut ca = Vec::new();
            while let Some(part) = answer.chunk().await?.filter(|_| ca.len() < MAX_CA_BYTES) {
                ca.extend(part);
            }
            Ok::<_, reqwest::Error>(ca)
        };
        let ca = match asking.await {
            Ok(ca) => ca,
            Err(error) => return refuse(&format!("no server answers at {url} ({error})")),
        };
        let token = self.node.prepared.files.text(&self.server.path("token")).unwrap_or_default();
        let digest = token.strip_prefix("K10").and_then(|rest| Some(rest.split_once("::")?.0));
        // Of a chain, only the root counts.
        let is_single = String::from_utf8_lossy(&ca).matches("BEGIN CERTIFICATE").count() < 2;
        if is_single && digest.is_some_and(|digest| digest != hex(&sha256(&ca))) {
            return refuse(&format!("{url} serves another cluster: recover that node first"));
        }
        Ok(())
    }
}
