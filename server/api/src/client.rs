//! The client of an etcd cluster: typed stubs that choose a reachable endpoint, log in, and keep
//! deadlines.
//!
//! [`Client::connect`] checks the configuration, reads the certificates, and makes sure that at
//! least one endpoint answers and the login works. The stubs of a [`Client`] use the first endpoint
//! that serves; those of a [`Member`] use one endpoint only, which most Maintenance calls
//! need. A [`Roster`] gives the connection to a certain member.

mod choice;
mod config;
mod error;
mod fault;
mod identity;
mod login;
mod mark;
mod network;
pub mod probe;
mod roster;
mod route;
mod socket;
mod tls;
mod transport;

pub use config::{ClientConfig, Credentials, DEFAULT_MAX_MESSAGE_BYTES, Pem, Tls};
pub use error::ClientError;
pub use mark::Mark;
pub use network::Network;
pub use roster::{Roster, Unreached};
pub use socket::MOST_SOCKET_PATH_BYTES;
pub use tls::{check_server_name, server_verifier};
pub use transport::Transport;

use crate::etcdserverpb::auth_client::AuthClient;
use crate::etcdserverpb::cluster_client::ClusterClient;
use crate::etcdserverpb::kv_client::KvClient;
use crate::etcdserverpb::lease_client::LeaseClient;
use crate::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::etcdserverpb::watch_client::WatchClient;
use crate::etcdserverpb::{
    Compare, RangeRequest, ResponseHeader, StatusRequest, StatusResponse, TxnRequest,
};
use login::Login;
use route::Route;
use std::sync::Arc;
use tonic::{Code, Response, Status};
use transport::Deadlines;

/// The proxy passes this refusal on without its code.
const EMPTY_KEY: &str = "key is not provided";

/// A client of a cluster. Cheap to clone; clones share connections and login.
#[derive(Debug, Clone)]
pub struct Client {
    any: Member,
    members: Arc<[Member]>,
    login: Option<Arc<Login>>,
}

/// A client of one endpoint. Inside a [`Client`] there is also one of all endpoints.
#[derive(Debug, Clone)]
pub struct Member {
    endpoint: String,
    transport: Transport,
    max_message_bytes: usize,
}

impl Client {
    /// Prepares the connections, logs in, and checks that one endpoint answers a status request.
    ///
    /// # Errors
    /// A configuration that cannot work, files that cannot be read, no endpoint that answers, or a
    /// refused login.
    pub async fn connect(config: ClientConfig) -> Result<Client, ClientError> {
        let client = Client::lazy(config)?;
        client.log_in().await?;
        client.any_status().await?;
        Ok(client)
    }

    /// Like [`Client::connect`], but makes no connection before the first call. Must be called
    /// inside a tokio runtime.
    ///
    /// # Errors
    /// A configuration that cannot work, or files that cannot be read.
    #[expect(clippy::needless_pass_by_value, reason = "the secrets in it are wiped here")]
    pub fn lazy(config: ClientConfig) -> Result<Client, ClientError> {
        let endpoints = config::split(&config.endpoints);
        if endpoints.is_empty() {
            return Err(ClientError::NoEndpoint);
        }
        let tls = config.tls.as_ref().map(tls::connector).transpose()?;
        let mut routes: Vec<Route> = Vec::with_capacity(endpoints.len());
        for text in endpoints {
            let endpoint = config::normalise(text, config.tls.is_some())?;
            if routes.iter().all(|route| route.endpoint != endpoint) {
                routes.push(route::connect(endpoint, &config, tls.as_ref())?);
            }
        }
        let login = config.credentials.clone().map(|given| Arc::new(Login::new(given)));
        let deadlines = Deadlines {
            request: config.request_timeout,
            walk: config.walk_timeout,
            waits_for_connection: config.waits_for_connection,
        };
        let member = |routes: Arc<[Route]>| {
            let transport = Transport::new(routes, login.clone(), deadlines);
            Member {
                endpoint: transport.names(),
                transport,
                max_message_bytes: config.max_message_bytes,
            }
        };
        let members = routes.iter().map(|route| member(Arc::from([route.clone()]))).collect();
        Ok(Client { any: member(routes.into()), members, login })
    }

    /// A client of these connections; `None` if there are none.
    pub fn of(members: impl IntoIterator<Item = Member>) -> Option<Client> {
        let members: Arc<[Member]> = members.into_iter().collect();
        let (first, others) = members.split_first()?;
        let transport = first.transport.with(others.iter().map(|other| &other.transport));
        let any = Member { endpoint: transport.names(), transport, ..*first };
        Some(Client { any, members, login: None })
    }

    /// The connection to whichever endpoint serves.
    pub fn any(&self) -> &Member {
        &self.any
    }

    /// One client per endpoint, in the configured order.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The endpoint that the stubs of this client use now, with the header of a linearizable read
    /// that it has just answered.
    ///
    /// # Errors
    /// No endpoint has a quorum.
    pub async fn serving(&self) -> Result<(&Member, ResponseHeader), ClientError> {
        let header = self.any.linearizable_header().await?;
        Ok((&self.members[self.any.transport.chosen()], header))
    }

    /// The client of one endpoint, which is given as configured or normalised.
    ///
    /// # Errors
    /// The endpoint is not configured.
    pub fn member(&self, endpoint: &str) -> Result<&Member, ClientError> {
        let tail = |text: &str| text.trim_end_matches('/').rsplit("://").next().map(str::to_owned);
        self.members.iter().find(|member| tail(&member.endpoint) == tail(endpoint)).ok_or_else(
            || ClientError::UnknownEndpoint {
                endpoint: endpoint.to_owned(),
                known: self.any.endpoint.clone(),
            },
        )
    }

    /// Keys and values, at the first endpoint that answers.
    pub fn kv(&self) -> KvClient<Transport> {
        self.any.kv()
    }

    /// Watches, at the endpoint that answered last.
    pub fn watch(&self) -> WatchClient<Transport> {
        self.any.watch()
    }

    /// Leases, at the first endpoint that answers.
    pub fn lease(&self) -> LeaseClient<Transport> {
        self.any.lease()
    }

    /// Members, at the first endpoint that answers.
    pub fn cluster(&self) -> ClusterClient<Transport> {
        self.any.cluster()
    }

    /// Users and roles, at the first endpoint that answers.
    pub fn auth(&self) -> AuthClient<Transport> {
        self.any.auth()
    }

    /// Alarms and downgrades, which concern the whole cluster. For other maintenance use a
    /// [`Member`].
    pub fn maintenance(&self) -> MaintenanceClient<Transport> {
        self.any.maintenance()
    }

    /// Turns a stub's result into one whose error names the call, the endpoint and the next step.
    ///
    /// # Errors
    /// The stub's.
    pub fn check<T>(
        &self,
        call: &str,
        result: Result<Response<T>, Status>,
    ) -> Result<T, ClientError> {
        self.any.check(call, result)
    }

    async fn log_in(&self) -> Result<(), ClientError> {
        let Some(login) = &self.login else { return Ok(()) };
        let Err(status) = self.any.transport.log_in(login).await else { return Ok(()) };
        if status.code() == Code::Unavailable {
            return Err(ClientError::call(&self.any.endpoint, "Authenticate", status));
        }
        Err(ClientError::Login {
            endpoint: self.any.endpoint.clone(),
            user: login.user().to_owned(),
            reason: status.message().to_owned(),
        })
    }

    /// Checks that an endpoint answers. A refusal also counts, since servers of 3.5 give their
    /// status only to logged-in users.
    async fn any_status(&self) -> Result<(), ClientError> {
        match self.any.status().await {
            Err(error) if error.is_temporary() => Err(error),
            Err(_) | Ok(_) => Ok(()),
        }
    }
}

impl Member {
    /// The endpoint's URL. The member inside a [`Client`] has all of them.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The same connection, on which an answer of any other member is an error. A cluster id of 0
    /// is not compared.
    #[must_use]
    pub fn only(&self, cluster_id: u64, member_id: u64) -> Member {
        let transport = self.transport.only(identity::Identity { cluster_id, member_id });
        Member { transport, ..self.clone() }
    }

    /// The same for answers of up to so many bytes.
    #[must_use]
    pub fn with_limit(self, max_message_bytes: usize) -> Member {
        Member { max_message_bytes, ..self }
    }

    /// The same, where each call may take as long as one that reads a whole database.
    #[must_use]
    pub fn patient(&self) -> Member {
        Member { transport: self.transport.patient(), ..self.clone() }
    }

    /// Checks that its keys are etcd's own. etcd refuses the empty key, which a proxy with a
    /// namespace makes into its prefix.
    ///
    /// # Errors
    /// They are not, or it does not answer.
    pub async fn check_keys(&self) -> Result<(), ClientError> {
        match Roster::ask(self, false).await {
            Err(ClientError::Proxy { .. }) => {}
            Err(error) if error.is_temporary() => return Err(error),
            _ => return Ok(()),
        }
        let request = TxnRequest { compare: vec![Compare::default()], ..TxnRequest::default() };
        match self.check("Txn", self.kv().txn(request).await) {
            Ok(_) => Err(ClientError::Namespace { endpoint: self.endpoint.clone() }),
            Err(ClientError::Call { status, .. }) if status.message().ends_with(EMPTY_KEY) => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Keys and values.
    pub fn kv(&self) -> KvClient<Transport> {
        KvClient::new(self.transport.clone()).max_decoding_message_size(self.max_message_bytes)
    }

    /// Watches.
    pub fn watch(&self) -> WatchClient<Transport> {
        WatchClient::new(self.transport.clone()).max_decoding_message_size(self.max_message_bytes)
    }

    /// Leases.
    pub fn lease(&self) -> LeaseClient<Transport> {
        LeaseClient::new(self.transport.clone()).max_decoding_message_size(self.max_message_bytes)
    }

    /// Members.
    pub fn cluster(&self) -> ClusterClient<Transport> {
        ClusterClient::new(self.transport.clone()).max_decoding_message_size(self.max_message_bytes)
    }

    /// Users and roles.
    pub fn auth(&self) -> AuthClient<Transport> {
        AuthClient::new(self.transport.clone()).max_decoding_message_size(self.max_message_bytes)
    }

    /// Status, snapshot, hashes, defragmentation of this member.
    pub fn maintenance(&self) -> MaintenanceClient<Transport> {
        MaintenanceClient::new(self.transport.clone())
            .max_decoding_message_size(self.max_message_bytes)
    }

    /// Turns a stub's result into one whose error names the call, the endpoint and the next step.
    ///
    /// # Errors
    /// The stub's.
    pub fn check<T>(
        &self,
        call: &str,
        result: Result<Response<T>, Status>,
    ) -> Result<T, ClientError> {
        match result {
            Ok(answer) => Ok(answer.into_inner()),
            Err(status) => Err(ClientError::call(&self.endpoint, call, status)),
        }
    }

    /// The header of a linearizable read, which needs a quorum.
    ///
    /// # Errors
    /// It cannot be reached or refuses.
    pub async fn linearizable_header(&self) -> Result<ResponseHeader, ClientError> {
        let request = RangeRequest { key: vec![0], count_only: true, ..RangeRequest::default() };
        Ok(self.check("Range", self.kv().range(request).await)?.header.unwrap_or_default())
    }

    /// The member's status.
    ///
    /// # Errors
    /// It cannot be reached or refuses.
    pub async fn status(&self) -> Result<StatusResponse, ClientError> {
        self.check("Status", self.maintenance().status(StatusRequest {}).await)
    }
}
