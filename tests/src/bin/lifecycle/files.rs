//! The files of the control-plane nodes: the vault has each node's last whole version.

use crate::causes::Cause;
use crate::failure::{Checked, fail};
use crate::life::Life;
use crate::site::{self, Site};
use crate::step::NODES;
use std::time::{Duration, Instant};

const MANIFEST: &str = "etc/kubernetes/manifests/kube-apiserver.yaml";
const POD: &str = "kind: Pod\nspec: {containers: [{command: [kube-apiserver]}]}\n";
const PKI: &str = "etc/kubernetes/pki";
const AUTHORITIES: [&str; 6] =
    ["ca.crt", "ca.key", "sa.key", "sa.pub", "front-proxy-ca.crt", "front-proxy-ca.key"];
const PAUSE: Duration = Duration::from_secs(1);

impl Site {
    /// Gives each node what a recovery needs.
    pub(crate) fn install_nodes(&mut self) {
        self.has_files = true;
        for node in 0..NODES {
            for folder in [PKI, "etc/kubernetes/manifests", "var/lib/kubelet"] {
                let folder = self.path(&format!("cp{node}/{folder}"));
                std::fs::create_dir_all(folder).expect("the folder is ours");
            }
            for name in AUTHORITIES {
                self.write(&format!("cp{node}/{PKI}/{name}"), name);
            }
            self.write(&format!("cp{node}/{MANIFEST}"), POD);
            self.write(&format!("cp{node}/var/lib/kubelet/config.yaml"), "{}");
        }
    }
}

impl Life {
    pub(crate) async fn edit_file(&mut self, node: usize) -> Checked {
        let path = format!("cp{node}/{MANIFEST}");
        let text = std::fs::read_to_string(self.site.path(&path)).expect("it exists") + "# edit\n";
        self.site.write(&path, &text);
        self.back_up(node).await?;
        let end = Instant::now() + self.deadline;
        while self.stored_file(&path).await.as_ref() != Some(&text) {
            if Instant::now() >= end {
                return fail("the vault does not get a changed file", path);
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    pub(crate) async fn lose_file(&mut self, node: usize) -> Checked {
        self.edit_file(node).await?;
        let path = format!("cp{node}/{PKI}/ca.key");
        // A daemon takes half a minute to report the loss, and a single run does it at once.
        let ran = self.production.agents[node].is_running();
        self.production.agents[node].stop().await;
        self.is_logging = false;
        std::fs::remove_file(self.site.path(&path)).expect("it exists");
        self.causes.insert(Cause::LostFile);
        let output = self.production.agents[node].once(&self.site, &[]).await;
        if output.has_result() && !output.text.contains("ca.key is gone") {
            return fail("a lost file is not reported", output.text);
        }
        if self.stored_file(&path).await.is_none() {
            return fail("a node without its key replaces the whole version", output.text);
        }
        self.site.write(&path, "ca.key");
        if ran {
            self.start_agents(&[node]).await;
        }
        self.back_up(node).await
    }

    /// A file of the current versions, as another machine gets it.
    async fn stored_file(&self, path: &str) -> Option<String> {
        let folder = self.site.path("extracted");
        site::remove(&folder);
        self.site.run_outside(&["files", "extract", &folder]).await;
        std::fs::read_to_string(format!("{folder}/{path}")).ok()
    }
}
