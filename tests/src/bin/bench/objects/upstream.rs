//! Reads objects from a backup without Holdfast: etcdutl restores it, and etcd and kube-apiserver
//! start on it.

use crate::Setup;
use crate::cluster::upstream_restore;
use crate::figures::Result;
use crate::member::{Member, Side, data_dir};
use crate::process::{Run, measure, processor_time_of};
use holdfast_tests::crowd::anonymous_bytes;
use holdfast_tests::etcd::{free_ports, run};
use holdfast_tests::kubernetes::ApiServer;
use holdfast_tests::pki::Pki;
use serde_json::Value;
use std::path::Path;
use std::time::Instant;

const WHAT: &str = "objects";

/// A control plane on a restored snapshot file.
pub(super) struct Upstream {
    server: ApiServer,
    member: Member,
    /// The three programs up to the first answer. The memory is that of both servers at that time.
    pub(super) run: Run,
}

impl Upstream {
    /// Starts it, and waits until kubectl succeeds with these arguments.
    pub(super) async fn start(
        setup: &Setup,
        pki: &Pki,
        plain: &Path,
        question: &[&str],
    ) -> Result<Upstream> {
        let started = Instant::now();
        let mut restore = upstream_restore(plain, &data_dir(setup, Side::Upstream, WHAT));
        let restore = measure(&mut restore, &setup.dir.join("etcdutl.log"))?;
        let member = Member::start(setup, Side::Upstream, WHAT).await?;
        let mut server = ApiServer::spawn(&member.url(), pki, free_ports().client, &[]);
        server.wait_for(question);
        let run = Run {
            took: started.elapsed(),
            processor: restore.processor
                + member.processor()?
                + processor_time_of(server.process())?,
            peak_anonymous: member.memory()? + anonymous_bytes(server.process())?,
            read_bytes: 0,
        };
        Ok(Upstream { server, member, run })
    }

    /// What kubectl prints as JSON.
    pub(super) fn answer(&mut self, question: &[&str]) -> Result<Value> {
        self.server.wait_for(question);
        Ok(serde_json::from_str(&run(&mut self.server.kubectl(question)))?)
    }

    /// Ends both servers, and removes the data.
    pub(super) async fn remove(self) -> Result<()> {
        drop(self.server);
        Ok(std::fs::remove_dir_all(self.member.kill().await.data_dir)?)
    }
}
