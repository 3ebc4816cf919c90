//! Azurite, Microsoft's emulator of Azure Blob Storage, on a loopback port.

use crate::workload::eventually;
use holdfast_peers::peer;
use object_store::ClientOptions;
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use object_store::client::{HttpConnector, HttpRequestBody, ReqwestConnector};
use std::process::Stdio;
use tempfile::TempDir;
use tokio::process::{Child, Command};

const ACCOUNT: &str = "holdfast";
/// The account's key.
pub const KEY: &str = "YSBrZXkgZm9yIHRlc3RzIGFuZCBub3RoaW5nIGVsc2U=";

/// A running emulator. Killed when dropped.
pub struct Azurite {
    endpoint: String,
    _child: Child,
    _folder: TempDir,
}

impl Azurite {
    /// Starts it with one empty container.
    ///
    /// # Panics
    /// It does not start.
    pub async fn start(container: &str) -> Azurite {
        let (folder, [port, _]) =
            (TempDir::new().expect("a folder for a store"), holdfast_peers::free_ports());
        let mut command = Command::new(peer("azurite"));
        command.args([
            "--disableTelemetry",
            "--silent",
            "--blobHost",
            "127.0.0.1",
            "--blobPort",
            &port.to_string(),
        ]);
        command.current_dir(folder.path()).env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{KEY}"));
        let child =
            command.stdout(Stdio::null()).kill_on_drop(true).spawn().expect("Azurite starts");
        let endpoint = format!("http://127.0.0.1:{port}/{ACCOUNT}");
        eventually(async || create(&format!("{endpoint}/{container}?restype=container")).await)
            .await;
        Azurite { endpoint, _child: child, _folder: folder }
    }

    /// The variables for a client.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AZURE_STORAGE_ENDPOINT", self.endpoint.clone()),
            ("AZURE_STORAGE_ACCOUNT", ACCOUNT.to_owned()),
            ("AZURE_STORAGE_KEY", KEY.to_owned()),
        ]
    }
}

async fn create(url: &str) -> Result<(), Box<dyn std::error::Error>> {
    let mut request = http::Request::put(url).body(HttpRequestBody::empty())?;
    let credential = AzureCredential::AccessKey(AzureAccessKey::try_new(KEY)?);
    AzureAuthorizer::new(&credential, ACCOUNT).try_authorize(&mut request)?;
    let client =
        ReqwestConnector::default().connect(&ClientOptions::new().with_allow_http(true))?;
    assert_eq!(client.execute(request).await?.status(), 201);
    Ok(())
}
