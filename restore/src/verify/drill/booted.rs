//! The part of a drill with a running server: it starts on the restored data, serves what was
//! backed up (L5), and accepts a write (L6).
//!
//! The server listens only on unix sockets in the sandbox, so that no other user can read the data.

use super::report::Level;
use super::served::{self, Expected};
use super::{DrillRun, LevelResult, NAME, fail};
use crate::member::restore::BuiltMember;
use crate::node::server::{Listens, Server, ServerError, ServerSpec, Sockets};
use crate::read::state::StateReader;
use crate::read::state::source_hash;
use crate::support::text;
use holdfast_api::client::{Client, ClientConfig};
use holdfast_core::versions::V3_5;
use std::time::Instant;

impl DrillRun<'_> {
    /// L6, first part: a server starts and answers a linearizable read.
    pub(super) async fn boot(&mut self, state: &StateReader) -> LevelResult<Server> {
        self.began = Instant::now();
        let spec = self
            .server_spec(state.reader.facts().quota_bytes)
            .map_err(|error| fail(Level::L6, error))?;
        let client = Client::lazy(ClientConfig::new([spec.client_url()]));
        let client = client.map_err(|error| fail(Level::L6, error))?;
        let mut server = Server::start(spec).map_err(|error| fail(Level::L6, error))?;
        self.sandbox.record_server(server.id()).map_err(|error| fail(Level::L6, error))?;
        let probe = || served::linearizable_read(&client);
        let ready = server.wait_ready(self.request.boot_deadline, probe).await;
        ready.map_err(|error| fail(Level::L6, error))?;
        self.step("boot", &format!("etcd {} answers a linearizable read", self.version.text));
        Ok(server)
    }

    fn server_spec(&self, source_quota: i64) -> Result<ServerSpec, ServerError> {
        // A quota that is not known must not fail the drill's write.
        let ample = self.report.size_bytes.saturating_mul(2).max(8 << 30);
        let quota = u64::try_from(source_quota).ok().filter(|quota| *quota > 0).unwrap_or(ample);
        let mut sockets = Sockets::in_directory(self.sandbox.path())?;
        if self.version.version < V3_5 {
            sockets = sockets.with_port_in_names()?;
        }
        Ok(ServerSpec {
            program: self.request.server.clone(),
            data_dir: self.sandbox.data_dir(),
            name: NAME.to_owned(),
            listens: Listens::Sockets(sockets),
            initial_cluster: String::new(),
            joins: false,
            token: format!("drill-{}", self.report.id),
            log: self.sandbox.log(),
            extra: vec!["--quota-backend-bytes".to_owned(), quota.to_string()],
            tls: false,
        })
    }

    /// L5 for the served data, then the second part of L6.
    pub(super) async fn compare(
        &mut self,
        built: &BuiltMember,
        server: &Server,
        offline: u32,
    ) -> LevelResult {
        self.began = Instant::now();
        let client = Client::lazy(ClientConfig::new([server.spec().client_url()]));
        let client = client.map_err(|error| fail(Level::L6, error))?;
        let facts = &built.copied.verified.facts;
        let expected = Expected {
            revision: built.rebuilt.revision,
            compact_revision: built.rebuilt.compact_revision,
            hash: offline,
            key_count: built
                .copied
                .key_count
                .saturating_sub(u64::from(built.rebuilt.counts.bump_records > 0)),
        };
        served::check_hash(&client, &expected).await.map_err(|reason| fail(Level::L5, reason))?;
        served::check_count(&client, &expected).await.map_err(|reason| fail(Level::L5, reason))?;
        let sample = &built.rebuilt.sample;
        served::check_records(&client, sample).await.map_err(|reason| fail(Level::L5, reason))?;
        self.report.sampled = sample.len() as u64;
        let comparable = source_hash(facts).is_some();
        if comparable {
            self.reached(Level::L5);
        }
        self.step(
            "compare served data",
            &format!(
                "HashKV {offline:08x}, {}, {} one by one",
                text::count(expected.key_count, "key"),
                text::count(sample.len(), "record")
            ),
        );
        let revision =
            served::write_and_read(&client).await.map_err(|reason| fail(Level::L6, reason))?;
        if comparable || self.report.file.is_some() {
            self.reached(Level::L6);
        }
        self.step("write", &format!("written at revision {revision}, read and deleted"));
        Ok(())
    }
}
