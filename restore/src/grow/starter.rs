//! Ways to start new members: print the command for an operator, or run local processes.

use std::collections::BTreeMap;
use std::future::{Future, ready};
use std::path::PathBuf;
use std::time::Duration;

use super::plan::MemberStart;
use crate::node::server::{Ports, Server, ServerError, ServerProgram, ServerSpec};

/// A member that could not be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The process failed.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// Another error.
    #[error("{0}")]
    Other(String),
}

/// Starts members.
pub trait Starter {
    /// Starts a member with an empty data directory, or has it started. It may still be starting
    /// when this returns.
    fn start(&mut self, start: &MemberStart)
    -> impl Future<Output = Result<(), StartError>> + Send;

    /// Fails if a member that was started here has ended. Called while waiting for the member.
    fn check(&mut self, name: &str) -> impl Future<Output = Result<(), StartError>> + Send {
        let _ = name;
        ready(Ok(()))
    }
}

/// Leaves the start to an operator.
#[derive(Debug)]
pub struct AskOperator<F>(
    /// Called for each start, to print the instructions.
    pub F,
);

impl<F: FnMut(&MemberStart) + Send> Starter for AskOperator<F> {
    fn start(
        &mut self,
        start: &MemberStart,
    ) -> impl Future<Output = Result<(), StartError>> + Send {
        (self.0)(start);
        ready(Ok(()))
    }
}

/// Starts members as processes on this machine, for demonstrations and tests.
#[derive(Debug)]
pub struct LocalProcesses {
    /// The etcd binary.
    pub program: ServerProgram,
    /// The folder for data directories and logs.
    pub folder: PathBuf,
    /// More flags, for example for TLS.
    pub extra: Vec<String>,
    /// The ports of each member by name, matching its URLs.
    pub ports: BTreeMap<String, Ports>,
    /// The running members.
    pub servers: BTreeMap<String, Server>,
}

impl LocalProcesses {
    /// Stops all members.
    pub async fn stop(&mut self, grace: Duration) {
        for (_, server) in std::mem::take(&mut self.servers) {
            server.stop(grace).await;
        }
    }
}

impl Starter for LocalProcesses {
    async fn start(&mut self, start: &MemberStart) -> Result<(), StartError> {
        let name = &start.member.name;
        let Some(ports) = self.ports.get(name).copied() else {
            return Err(StartError::Other(format!("no ports were given for member {name}")));
        };
        if self.servers.contains_key(name) {
            return Ok(());
        }
        let spec = ServerSpec {
            program: self.program.clone(),
            data_dir: self.folder.join(name),
            name: name.clone(),
            listens: ports.into(),
            initial_cluster: start.initial_cluster.clone(),
            joins: true,
            token: "joins".to_owned(),
            log: self.folder.join(format!("{name}.log")),
            tls: start.member.peer_urls.iter().any(|url| url.starts_with("https")),
            extra: start.quota_flag().into_iter().chain(self.extra.clone()).collect(),
        };
        self.servers.insert(name.clone(), Server::start(spec)?);
        Ok(())
    }

    async fn check(&mut self, name: &str) -> Result<(), StartError> {
        match self.servers.get_mut(name) {
            Some(server) => Ok(server.check_running()?),
            None => Ok(()),
        }
    }
}
