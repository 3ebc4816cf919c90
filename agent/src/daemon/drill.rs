//! The interface for drills, and the implementation that restores into a sandbox.

use crate::config::DrillConfig;
use crate::env::ConnectKms;
use holdfast_policies::outcome::{Kind, Noted, Outcome};
use holdfast_restore::drill::{DrillReport, DrillRequest, KubernetesOptions, drill};
use holdfast_restore::select::Selected;
use holdfast_restore::server::ServerProgram;
use holdfast_vault::vault::Vault;
use std::time::Duration;

/// Runs drills. Its futures stay on the job's thread.
#[async_trait::async_trait(?Send)]
pub trait Drill: Send + Sync {
    /// Runs a drill of a state. Dropping the future ends and removes everything it
    /// started.
    ///
    /// # Errors
    /// The drill could not be done. A snapshot that fails the drill is no error; the report says
    /// so.
    async fn prove(
        &self,
        vault: &mut Vault,
        selected: Noted<Selected>,
        is_recorded: bool,
        config: &DrillConfig,
    ) -> Result<DrillReport, String>;
}

/// Restores into a sandbox and boots the configured server or, without one, the bundled server.
#[derive(Clone)]
pub(crate) struct SandboxDrill(pub ConnectKms);

impl DrillConfig {
    /// The options with which drills check Kubernetes data.
    pub fn kubernetes(&self, connect: ConnectKms) -> KubernetesOptions {
        KubernetesOptions {
            encryption_config: self.encryption_config.clone(),
            api_server: self.api_server_binary.clone(),
            connect_kms: Some(connect),
        }
    }
}

#[async_trait::async_trait(?Send)]
impl Drill for SandboxDrill {
    async fn prove(
        &self,
        vault: &mut Vault,
        selected: Noted<Selected>,
        is_recorded: bool,
        config: &DrillConfig,
    ) -> Result<DrillReport, String> {
        let server = ServerProgram::named_or_bundled(config.server_binary.as_deref());
        let mut request = DrillRequest::new(selected.peek().number, server, &config.directory);
        (request.selected, request.record) = (selected, is_recorded);
        request.kubernetes = config.kubernetes(self.0.clone());
        request.boot_deadline = request.boot_deadline.min(config.timeout);
        let limited = tokio::time::timeout(config.timeout, drill(vault, &request)).await;
        let noted =
            limited.map_err(|_| too_long(config.timeout))?.map_err(|error| error.to_string())?;
        let outcome = Outcome::new(false);
        let mut report = outcome.take(noted);
        // Other caveats, such as Secrets without a key, are only notes: `status` objects to them,
        // and a failed drill would also fail `/healthz`.
        for caveat in outcome.caveats() {
            if caveat.kind() == Kind::SandboxLeft && report.passed() {
                return Err(caveat.text().to_owned());
            }
            report.notes.push(caveat.line());
        }
        Ok(report)
    }
}

fn too_long(timeout: Duration) -> String {
    let text = holdfast_policies::duration::text(timeout);
    format!(
        "it took longer than drill.timeout ({text}); raise the limit, or check the machine's \
        disk"
    )
}
