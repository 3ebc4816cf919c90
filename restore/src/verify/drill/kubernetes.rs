//! The part of a drill for Kubernetes data (L7): every object decodes, every encrypted value opens,
//! and a kube-apiserver serves them if one is given.
//!
//! A KMS that is out of reach is a note. Secrets without a key, and an API server that was not
//! started, are caveats: the data has passed, so the stored report is no failure. What the drill
//! was given and does not work is one.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use holdfast_kube::encryption::Key;
use holdfast_kube::keyring::Reason;
use holdfast_kube::providers::{Providers, for_reading};
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::agents;
use holdfast_vault::chain::Chain;
use zeroize::Zeroizing;

use super::api_server::{self, ApiServerProgram, NotServed};
use super::census::{Census, Keys};
use super::report::API_SERVER_STEP;
use super::{DrillError, DrillRun, Level, LevelResult, fail};
use crate::objects::keys::{self, ConnectKms};
use crate::read::fetch::{FetchError, blocking};
use crate::support::text;
use crate::verify::accepted::Accepted;
use crate::verify::objections::unstored_keys;

/// The most keys or kinds that one sentence names.
const MOST_NAMED: usize = 8;

/// What a drill uses for Kubernetes data.
#[derive(Clone, Default)]
pub struct KubernetesOptions {
    /// The API server's EncryptionConfiguration, which must open every value. Without it, the keys
    /// come from the nodes' files in the vault.
    pub encryption_config: Option<PathBuf>,
    /// The kube-apiserver binary to start. The running program must then be Holdfast's binary.
    pub api_server: Option<PathBuf>,
    /// The way to KMS plugins; without it, none is asked.
    pub connect_kms: Option<ConnectKms>,
}

impl fmt::Debug for KubernetesOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KubernetesOptions")
            .field("encryption_config", &self.encryption_config)
            .field("api_server", &self.api_server)
            .finish_non_exhaustive()
    }
}

/// The options' files, found and read before the restore begins.
pub(super) struct Given {
    configuration: Option<Zeroizing<Vec<u8>>>,
    api_server: Option<ApiServerProgram>,
}

/// The census, and the keys that it has used.
pub(super) struct Decoded {
    pub(super) census: Census,
    keys: Vec<Key>,
}

impl KubernetesOptions {
    pub(super) async fn read(&self) -> Result<Given, DrillError> {
        let configuration = self.encryption_config.as_deref().map(keys::read_file).transpose()?;
        let api_server = match &self.api_server {
            Some(file) => Some(ApiServerProgram::find(file).await?),
            None => None,
        };
        Ok(Given { configuration, api_server })
    }
}

impl DrillRun<'_> {
    /// Reads the objects, which must happen before a server has the database. `None`: the data is
    /// not that of Kubernetes.
    pub(super) async fn decode(
        &mut self,
        chain: &Chain,
        database: &Path,
    ) -> LevelResult<Option<Decoded>> {
        self.began = Instant::now();
        let options = &self.request.kubernetes;
        let connect = options.connect_kms.as_ref();
        let stored = keys::from_vault(chain, connect);
        let keys = match &self.given.configuration {
            Some(content) => Keys {
                opening: keys::from_content(content, connect),
                named: Some(Providers::of(content)),
                stored: chain.stores_files().then_some(stored),
            },
            None => Keys { opening: stored, named: None, stored: None },
        };
        // The thread outlives this future if the drill is stopped.
        let (database, running) = (database.to_owned(), Arc::new(()));
        let drill = Arc::downgrade(&running);
        let taken = blocking(move || {
            let census = Census::take(&database, &keys, || drill.strong_count() > 0);
            Ok::<_, FetchError>((census, keys.opening.keys()))
        });
        let (census, keys) = taken.await.map_err(|error| fail(Level::L7, error))?;
        let Some(mut census) = census.map_err(|error| fail(Level::L7, error))? else {
            return Ok(None);
        };
        let objects = &mut census.objects;
        if !objects.decrypted.is_empty() || !objects.not_decrypted.is_empty() {
            objects.keys_from = match &options.encryption_config {
                Some(file) => Some(file.display().to_string()),
                None => chain.stores_files().then(|| "the nodes' files in the vault".to_owned()),
            };
        }
        self.step("decode objects", &objects.summary());
        self.report.kubernetes = Some(objects.clone());
        Ok(Some(Decoded { census, keys }))
    }

    /// L7, while the server runs.
    pub(super) async fn prove_objects(&mut self, chain: &Chain, decoded: &Decoded) -> LevelResult {
        let census = &decoded.census;
        let objects = &census.objects;
        if !objects.unknown_kinds.is_empty() {
            let kinds = some_of(objects.unknown_kinds.keys().cloned(), ", ");
            self.note(&format!("only the metadata was read of these unknown kinds: {kinds}"));
        }
        if objects.with_unknown_fields > 0 {
            let count = text::count(objects.with_unknown_fields, "object");
            self.note(&format!("in {count}, fields that this version does not know were skipped"));
        }
        let providers = self.given.configuration.as_ref().map(|it| Providers::of(it));
        if let Some(fault) = providers.as_ref().and_then(Providers::fault) {
            let reason =
                format!("no API server starts with this encryption configuration: {fault}");
            return Err(fail(Level::L7, reason));
        }
        if let Some(obstacle) =
            obstacle(census, self.request.kubernetes.encryption_config.as_deref())?
        {
            let legend = holdfast_policies::level::legend(7);
            self.note(&format!("L7 is not proven: {obstacle} {legend}"));
            self.caveats.extend(self.locked_secrets(chain, census).await);
            let lacking = census.lacking_keys();
            if lacking.is_empty() || lacking.iter().any(|id| !id.starts_with("kms:")) {
                self.skip_api_server("not every object can be read");
            }
            return Ok(());
        }
        self.serve_objects(decoded).await?;
        if self.report.level == Some(Level::L6) {
            self.reached(Level::L7);
        }
        Ok(())
    }

    /// The objection to values that no stored key opens. A file never comes with keys.
    async fn locked_secrets(&self, chain: &Chain, census: &Census) -> Option<Caveat> {
        if self.report.file.is_some() {
            return None;
        }
        let mut ids = census.lacking_keys();
        ids.retain(|id| census.unopened.contains_key(id));
        let Some(coverage) = self.report.control_plane.as_ref().filter(|it| it.stores_files) else {
            let records = agents::read(chain.access()).await.unwrap_or_default();
            return unstored_keys(chain, ids, &Accepted::of(&records)).await;
        };
        ids.retain(|id| coverage.is_incomplete() && coverage.lacking_keys.contains(id));
        let text = format!(
            "no key in the vault opens the Secrets, which need the API server's key {}. Run \
             `holdfast backup` on a node that has it, or `holdfast drill --encryption-config FILE`",
            ids.join(", ")
        );
        (!ids.is_empty()).then(|| Caveat::new(Kind::SecretsLocked, text))
    }

    /// Objects if an API server was given.
    fn skip_api_server(&mut self, why: &str) {
        let text = format!(
            "no API server was started: {why}. Correct that, or drill without --api-server and \
             drill.apiServerBinary"
        );
        let is_given = self.given.api_server.is_some();
        self.caveats.extend(is_given.then(|| Caveat::new(Kind::ApiServerSkipped, text)));
    }

    async fn serve_objects(&mut self, Decoded { census, keys }: &Decoded) -> LevelResult {
        let (Some(program), Some(expected)) = (&self.given.api_server, census.expected()) else {
            self.skip_api_server("the objects have no known prefix");
            return Ok(());
        };
        let (mut keys, given) = (keys.clone(), self.given.configuration.clone());
        keys.retain(|key| {
            given.is_some() || census.objects.decrypted.keys().any(|id| key.has_id(id))
        });
        if keys.iter().flat_map(|key| &key.plugin).any(|it| it.endpoint.contains("///@")) {
            self.skip_api_server(
                "a KMS plugin has an abstract socket, which cannot be reached from another network \
                 namespace",
            );
            return Ok(());
        }
        let of_stored_keys = || {
            let text = for_reading(&keys);
            Zeroizing::new(text.map(|it| it.as_bytes().to_vec()).unwrap_or_default())
        };
        let (sandbox, deadline) = (self.sandbox.path(), self.request.boot_deadline);
        self.began = Instant::now();
        let configuration = given.unwrap_or_else(of_stored_keys);
        match program.serve(sandbox, expected, configuration.clone(), deadline).await {
            Ok(served) => {
                self.step(API_SERVER_STEP, &served.to_string());
                if let Some(objects) = &mut self.report.kubernetes {
                    objects.api_server = Some(served);
                }
            }
            Err(NotServed::NoNamespace(reason)) => self.skip_api_server(&format!(
                "it may only run in a network namespace of its own, and none can be made here \
                 ({reason}); under systemd, add the drop-in drill-api-server.conf"
            )),
            Err(NotServed::Failed(reason)) => {
                self.step(API_SERVER_STEP, "it has not served the data");
                let log = api_server::log_tail(sandbox, &configuration);
                self.note(&format!("the end of the API server's log: {log}"));
                return Err(fail(Level::L7, reason));
            }
        }
        Ok(())
    }
}

/// What keeps the objects from L7 without failing the drill. `file` has the keys, if one is given.
fn obstacle(census: &Census, file: Option<&Path>) -> LevelResult<Option<String>> {
    let describe = |(id, (example, reason)): (&String, &(String, Reason))| {
        let count = census.objects.not_decrypted.get(id).copied().unwrap_or_default();
        format!("the key {id} of {} such as {example}, {reason}", text::count(count, "value"))
    };
    let unopened = some_of(census.unopened.iter().map(describe), "; ");
    let is_locked = !census.objects.not_decrypted.is_empty();
    if let Some(file) = file.filter(|_| is_locked) {
        let reason = format!("{} does not open all values. They need {unopened}", file.display());
        return Err(fail(Level::L7, reason));
    }
    let unlisted = census.unlisted.iter().map(|(what, key)| format!("{what}, such as {key}"));
    let unlisted = some_of(unlisted, "; ");
    if let Some(file) = file.filter(|_| !unlisted.is_empty()).map(Path::display) {
        let reason =
            format!("an API server could not read all values with {file}. It must list {unlisted}");
        return Err(fail(Level::L7, reason));
    }
    let undecoded = text::count(census.objects.not_decoded, "value");
    if let Some(damage) = census.damage() {
        return Err(fail(Level::L7, format!("cannot decode {undecoded}, such as {damage}")));
    }
    let is_plugins =
        |it: &(String, Reason)| matches!(it.1, Reason::PluginAway(_) | Reason::PluginRefused(_));
    Ok(match census.undecoded() {
        _ if is_locked && census.unopened.values().all(is_plugins) => {
            Some(format!("encrypted values need {unopened}"))
        }
        _ if is_locked => Some(format!(
            "encrypted values need {unopened}. Give the API server's file with --encryption-config or \
             drill.encryptionConfig, or store it with `controlPlane:`"
        )),
        _ if !unlisted.is_empty() => Some(format!("an API server needs {unlisted}")),
        Some(value) => Some(format!("cannot decode {undecoded}, such as {value}")),
        None if census.objects.kinds.is_empty() => {
            Some("no object of a known kind was found".into())
        }
        None => None,
    })
}

/// The first of these, and how many more there are.
pub(super) fn some_of(all: impl ExactSizeIterator<Item = String>, separator: &str) -> String {
    let more = all.len().saturating_sub(MOST_NAMED);
    let rest = (more > 0).then(|| format!("and {more} more"));
    Vec::from_iter(all.take(MOST_NAMED).chain(rest)).join(separator)
}
