//! The checks of `holdfast config check`: whether the agent could work with its configuration.
//!
//! Nothing of the user's is changed: a store is tried with objects below `doctor/`, which are
//! removed. Every finding that is not a pass says what to do. Without `--connect` nothing is asked
//! over a network. The disk is checked with the rights of the process that runs the checks.

use crate::config::{Config, HooksConfig, Sealing};
use crate::env::{ConnectKms, Env};
use crate::etcd::survey;
use crate::etcd::v2::{self, V2Keys};
use crate::report::state::AgentState;
use crate::vaults::manual_prune::with_configuration;
use crate::vaults::{self, VaultPlace};
use futures::future::join_all;
use holdfast_api::client::Member;
use holdfast_core::disk::free_bytes;
use holdfast_kube::encryption::{Key, keys_in};
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_restore::control_plane::collect::{Wanted, collect};
use holdfast_restore::control_plane::exclude;
use holdfast_restore::control_plane::files::{FileSet, Files};
use holdfast_restore::control_plane::layout::Layout;
use holdfast_vault::keys::{EncryptionConfig, ProviderConfig, read_encryption_config};
use holdfast_vault::nodes;
use holdfast_vault::store::Address;
use holdfast_vault::store::doctor::{self, Purpose, Verdict};
use holdfast_vault::vault::Vault;
use holdfast_vault::{Store, VaultError};
use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Less free space than this is a warning, whatever the database's size.
const LITTLE_SPACE_BYTES: u64 = 1 << 30;

/// The advice of the finding that the store has no vault yet.
const CREATE: &str = "create the vault: holdfast vault init";

/// One line of the check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What was checked: a field of the configuration, with the member or file if there are
    /// several.
    pub check: String,
    /// The result.
    pub verdict: Verdict,
    /// What was found.
    pub detail: String,
    /// What to do; empty for a pass.
    pub advice: String,
}

impl Finding {
    /// Whether it only says that the vault is still to be made.
    pub fn lacks_vault(&self) -> bool {
        self.advice == CREATE
    }

    /// The finding as a caveat for the outcome of a command; `None` for a pass.
    pub fn caveat(&self) -> Option<Caveat> {
        caveat_of(self.verdict, [&self.check, &self.detail, &self.advice])
    }

    /// A check that passed.
    fn pass(check: impl Into<String>, detail: impl Into<String>) -> Finding {
        let (check, detail) = (check.into(), detail.into());
        Finding { check, verdict: Verdict::Pass, detail, advice: String::new() }
    }

    #[expect(clippy::needless_pass_by_value, reason = "errors and texts are given alike")]
    fn fail(check: impl Into<String>, detail: impl ToString, advice: &str) -> Finding {
        let (check, detail) = (check.into(), detail.to_string());
        Finding { check, verdict: Verdict::Fail, detail, advice: advice.to_owned() }
    }

    fn warn(check: impl Into<String>, detail: impl ToString, advice: &str) -> Finding {
        Finding { verdict: Verdict::Warn, ..Finding::fail(check, detail, advice) }
    }
}

/// The caveat for a check with this verdict, unless that is a pass.
pub fn caveat_of(verdict: Verdict, [check, detail, advice]: [&str; 3]) -> Option<Caveat> {
    let kind = match verdict {
        Verdict::Pass => return None,
        Verdict::Warn => Kind::SettingAdvice,
        Verdict::Fail => Kind::CheckFailed,
    };
    Some(Caveat::new(kind, format!("{check}: {detail}; {advice}")))
}

/// Checks that need only this machine. Must be called in a runtime, because a client of etcd needs
/// one.
pub fn on_this_machine(config: &Config) -> Vec<Finding> {
    let mut findings = vec![files(config)];
    if let Some(keys) = &config.vault.encryption_config {
        findings.push(key_file(keys));
    } else if config.vault.sealing == Sealing::None {
        let detail = "sealing: none, so anybody who can read the store can read the cluster's \
            secrets";
        let advice = "for an encrypted vault, set encryptionConfig and make a new vault";
        findings.push(Finding::warn("vault.sealing", detail, advice));
    }
    findings.push(directory("stateDirectory", &config.state_directory));
    findings.push(directory("spool.directory", config.spool_directory()));
    if let Some(drill) = &config.drill {
        findings.push(directory("drill.directory", &drill.directory));
        let advice = "remove the field to use the bundled server";
        let server = drill.server_binary.as_deref();
        findings.extend(server.map(|server| program("drill.serverBinary", server, advice)));
        let (advice, file) =
            ("install it, or remove the field", drill.api_server_binary.as_deref());
        findings.extend(file.map(|file| program("drill.apiServerBinary", file, advice)));
        findings.extend(drill.encryption_config.as_deref().map(api_server_keys));
    }
    findings.extend(config.hooks.as_ref().map(hooks));
    findings.extend(config.wanted_files().map(|wanted| node_files(&wanted)));
    findings.extend(shared_key_file(config));
    findings.extend(missing_paths(config));
    findings.extend(against_state(config));
    let ambiguous = config.ambiguous.iter();
    findings.extend(ambiguous.map(|it| Finding::fail(it.field, &it.reason, "correct the unit")));
    if let Some(server) = &config.run.server_binary {
        findings.push(program("run.serverBinary", server, "install it, or remove the field"));
    }
    findings
}

/// Compares the file with what this node has done before.
fn against_state(config: &Config) -> Vec<Finding> {
    let state = AgentState::load(&config.state_directory).unwrap_or_default();
    let has_logged = state.followed.is_some_and(|followed| followed.epoch > 0);
    let null_log = (config.has_null_log && has_logged).then(|| {
        let detail = "null switches off the revision log, which this node has recorded";
        Finding::warn("revisionLog", detail, "remove the line to keep it, or write false")
    });
    let is_gone = |address: &Address| {
        matches!(address, Address::Local(folder) if !folder.join("c").exists())
            && state.witness.is_some()
    };
    let gone = config.vault.address().ok().filter(is_gone).map(|address| {
        let detail = format!("this node has backed up before, but {address} has no vault");
        Finding::fail("vault.url", detail, "mount its disk, or correct the address")
    });
    null_log.into_iter().chain(gone).collect()
}

/// Checks the paths that no other check opens.
fn missing_paths(config: &Config) -> Vec<Finding> {
    let data_dir = config.care.data_dir.clone();
    let (run, source) = (&config.run, config.run.restore_from.as_ref());
    let root = config.control_plane.as_ref().and_then(|it| it.root.as_ref());
    let source_keys = source.and_then(|it| it.encryption_config.as_ref());
    let paths = [
        ("care.dataDir", data_dir.as_ref(), Verdict::Fail),
        ("controlPlane.root", root, Verdict::Fail),
        ("run.rootPasswordFile", run.root_password_file.as_ref(), Verdict::Fail),
        // Only the first start of an installation needs these.
        ("run.restoreFrom.file", source.and_then(|it| it.file.as_ref()), Verdict::Warn),
        ("run.restoreFrom.encryptionConfig", source_keys, Verdict::Warn),
    ];
    let missing = paths.into_iter().filter_map(|(check, path, verdict)| {
        let detail = format!("{}: {}", path?.display(), path?.metadata().err()?);
        Some(Finding { verdict, ..Finding::fail(check, detail, "correct the path") })
    });
    missing.collect()
}

fn api_server_keys(file: &Path) -> Finding {
    let check = "drill.encryptionConfig";
    match holdfast_restore::objects::keys::read_file(file) {
        Ok(_) => Finding::pass(check, file.display().to_string()),
        Err(error) => {
            let advice = "name the file of the API server's --encryption-provider-config";
            Finding::fail(check, error.to_string(), advice)
        }
    }
}

fn node_files(wanted: &Wanted) -> Finding {
    let (check, node) = ("controlPlane", collect(wanted, 0));
    if let Err(reason) = holdfast_vault::format::check_files(&node) {
        return Finding::fail(check, reason, "set controlPlane.node");
    }
    if let Some(fault) = wanted.exclude.iter().find_map(|entry| exclude::fault(entry)) {
        return Finding::fail(check, fault, "use only *, ?, [a-z], and ** as a whole name");
    }
    if Layout::find(&FileSet::of(&node), &wanted.host).is_empty() {
        let advice = "in a container, mount the node's /etc/kubernetes and /var/lib/kubelet";
        return Finding::warn(check, "found no manifest or unit of a control plane", advice);
    }
    match crate::stores::files::omissions(&node) {
        Some(omitted) => {
            let advice =
                "let the agent read it, or keep a copy and name it in controlPlane.exclude";
            Finding::warn(check, format!("cannot store {omitted}"), advice)
        }
        None => Finding::pass(check, format!("{} files of {}", node.files.len(), node.node)),
    }
}

/// Warns if the vault has the API server's keys: it cannot hold them for a recovery.
fn shared_key_file(config: &Config) -> Option<Finding> {
    let disk = config.node_disk();
    let path = Layout::find(&disk, &crate::config::machine::host()).encryption_file()?;
    let own = keys_in(&vaults::read(config.vault.encryption_config.as_ref()?).ok()?);
    let is_shared = |key: &Key| own.iter().any(|it| it.secret() == key.secret());
    keys_in(&disk.content(&path)?).iter().any(is_shared).then(|| {
        let detail = format!("the vault uses the API server's keys, {path}, and never stores them");
        let advice = "keep a copy of that file off the cluster, and renew it with each new key";
        Finding::warn("vault.encryptionConfig", detail, advice)
    })
}

/// Checks the hooks without calling them; `holdfast agent --test-hooks` does that.
fn hooks(hooks: &HooksConfig) -> Finding {
    if let Err(detail) = crate::report::hooks::check_files(hooks) {
        return Finding::fail("hooks", detail, "correct the file, its name or its permissions");
    }
    let untested = "configured; send a test message with `holdfast agent --test-hooks`";
    hook_program(hooks).unwrap_or_else(|| Finding::pass("hooks", untested))
}

pub(super) fn hook_program(hooks: &HooksConfig) -> Option<Finding> {
    let (path, _) = hooks.command.as_ref()?.parts();
    Some(program("hooks.command", &path, "install it, or correct its path"))
}

/// Checks the certificates and the password of etcd's client.
fn files(config: &Config) -> Finding {
    let etcd = &config.etcd;
    match survey::connect(etcd) {
        Ok(_) if etcd.insecure_skip_tls_verify => Finding::warn(
            "etcd",
            "any server certificate is accepted",
            "name the CA in etcd.caFile, and remove insecureSkipTlsVerify",
        ),
        Ok(_) if etcd.ca_file.is_some() => {
            Finding::pass("etcd", "certificates and key are readable")
        }
        Ok(_) => Finding::pass("etcd", "no TLS"),
        Err(error) => {
            let advice =
                "correct the file's name or its permissions, or run this as the agent's user";
            Finding::fail("etcd", error, advice)
        }
    }
}

fn read_keys(path: &Path) -> Result<EncryptionConfig, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    let bytes = zeroize::Zeroizing::new(bytes);
    read_encryption_config(&bytes).map_err(|error| error.to_string())
}

fn key_file(path: &Path) -> Finding {
    let check = "vault.encryptionConfig";
    let config = match read_keys(path) {
        Ok(config) => config,
        Err(error) => {
            let detail = format!("{}: {error}", path.display());
            return Finding::fail(
                check,
                detail,
                "correct the file; etc/encryption.yaml shows its form",
            );
        }
    };
    let published = |provider: &ProviderConfig| match provider {
        ProviderConfig::Local { keys, .. } => keys.iter().any(|key| key.is_example()),
        _ => false,
    };
    if config.providers.iter().any(published) {
        let detail =
            format!("{} holds the key of the example file, which is public", path.display());
        let advice = "replace it with a new key: head -c 32 /dev/urandom | base64";
        return Finding::fail(check, detail, advice);
    }
    if let Some(detail) = vaults::exposure(path) {
        return Finding::warn(
            check,
            detail,
            "if others may have read it, change the key: SECURITY.md",
        );
    }
    Finding::pass(
        check,
        format!(
            "{}; the first one encrypts",
            holdfast_restore::text::count(config.providers.len(), "provider")
        ),
    )
}

/// Checks a directory that the agent writes to: it exists or can be created, and has free space.
fn directory(check: &str, path: &Path) -> Finding {
    let there = path.ancestors().find(|folder| folder.exists()).unwrap_or(Path::new("/"));
    if !there.is_dir() {
        let detail = format!("{} is a file", there.display());
        return Finding::fail(check, detail, "name a directory");
    }
    let access = rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK;
    if let Err(error) = rustix::fs::access(there, access) {
        let detail = format!("{} cannot be written to: {error}", there.display());
        let advice = "give it to the agent's user, or run this check as that user";
        return Finding::fail(check, detail, advice);
    }
    let free = free_bytes(there).unwrap_or(u64::MAX);
    let made = if there == path { "" } else { "; it will be created when it is needed" };
    let detail = format!("{}: {} MiB free{made}", path.display(), free >> 20);
    if free < LITTLE_SPACE_BYTES {
        let advice = "a snapshot needs as much space as etcd's database; free some space or use \
            another disk";
        return Finding::warn(check, detail, advice);
    }
    Finding::pass(check, detail)
}

/// Checks a program. A name without a slash is looked up in PATH.
fn program(check: &str, path: &Path, advice: &str) -> Finding {
    let mut files = if path.components().count() > 1 {
        vec![path.to_owned()]
    } else {
        let folders = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&folders).map(|folder| folder.join(path)).collect()
    };
    files.retain(|file| file.is_file());
    let name = path.display();
    if files.is_empty() {
        return Finding::fail(check, format!("{name} does not exist"), advice);
    }
    if files.iter().filter_map(|file| file.metadata().ok()).all(|file| file.mode() & 0o111 == 0) {
        return Finding::fail(check, format!("{name} is not executable"), "run chmod +x on it");
    }
    Finding::pass(check, name.to_string())
}

/// Checks etcd, the KMS plugins and the store.
pub async fn over_the_network(config: &Config, connect: &ConnectKms, token: &str) -> Vec<Finding> {
    let mut findings = members(config).await;
    if let Some(Ok(keys)) = config.vault.encryption_config.as_deref().map(read_keys) {
        let services = keys.providers.iter().filter_map(|provider| match provider {
            ProviderConfig::Kms(service) => Some(service),
            _ => None,
        });
        for service in services {
            // Scripts select a finding in the JSON by this name.
            let check = format!("key service {}", service.name);
            findings.push(match connect(service).status().await {
                Ok(status) if status.healthz == "ok" => {
                    Finding::pass(check, format!("ok, key id {}", status.key_id))
                }
                Ok(status) => Finding::fail(check, status.healthz, "check the plugin's log"),
                Err(error) => {
                    let detail = format!("{}: {error}", service.endpoint);
                    Finding::fail(check, detail, "start the plugin, or correct its endpoint")
                }
            });
        }
    }
    findings.extend(store(config, connect, token).await);
    findings
}

pub(super) async fn members(config: &Config) -> Vec<Finding> {
    // The findings of this machine already say why there is no client.
    let Ok(client) = survey::connect(&config.etcd) else { return Vec::new() };
    let statuses = join_all(client.members().iter().map(Member::status)).await;
    let room = free_bytes(existing(config.spool_directory())).unwrap_or(u64::MAX);
    let finding = |(member, status): (&Member, Result<_, _>)| {
        let check = format!("etcd {}", member.endpoint());
        let status: holdfast_api::etcdserverpb::StatusResponse = match status {
            Ok(status) => status,
            Err(error) => {
                let advice = "compare the address with the member's --listen-client-urls, and the \
                              certificates with its flags";
                return Finding::fail(check, error, advice);
            }
        };
        let size = u64::try_from(status.db_size).unwrap_or_default();
        let detail = format!("etcd {}, database {} MiB", status.version, size >> 20);
        if !status.errors.is_empty() {
            let detail = format!("{detail}; it reports: {}", status.errors.join("; "));
            return Finding::warn(check, detail, "run `holdfast ctl alarm list`");
        }
        if size > room || size > config.spool.size_limit.bytes() {
            let advice = "the spool needs room for the database: set spool.directory to a larger \
                disk, or raise spool.sizeLimit";
            return Finding::fail(check, detail, advice);
        }
        Finding::pass(check, detail)
    };
    client.members().iter().zip(statuses).map(finding).collect()
}

/// Checks that etcd has no data which backups leave out, and no version which no restore writes.
pub async fn unsupported(config: &Config) -> Option<Finding> {
    let client = survey::connect(&config.etcd).ok()?;
    let statuses = client.members().iter().map(|member| Box::pin(member.status()));
    let (status, _) = futures::future::select_ok(statuses).await.ok()?;
    if let Some(detail) = holdfast_core::versions::too_old_warning(&status.version) {
        return Some(Finding::fail("etcd", detail, "upgrade etcd"));
    }
    match v2::find(&config.etcd, &client, &status.version).await {
        V2Keys::None => None,
        V2Keys::Present => Some(Finding::fail("etcd", v2::LEFT_OUT, v2::ADVICE)),
        V2Keys::Unknown(endpoint) => Some(Finding::warn(
            format!("etcd {endpoint}"),
            "it is not known whether it serves keys of the v2 API, which no backup contains",
            "if no member runs with --enable-v2, set etcd.ignoreV2Keys",
        )),
    }
}

fn existing(path: &Path) -> &Path {
    path.ancestors().find(|folder| folder.is_dir()).unwrap_or(Path::new("/"))
}

/// Checks that the store supports what a backup needs, and that the keys open the vault.
async fn store(config: &Config, connect: &ConnectKms, token: &str) -> Vec<Finding> {
    let place = match VaultPlace::configured(&config.vault, &Env::system(connect.clone())) {
        Ok(place) => place,
        Err(error) => return vec![Finding::fail("vault", error, "correct the key files first")],
    };

    let store = match place.store(false) {
        Ok(store) => store,
        // A missing folder is only a warning, because this check may run before `vault init`.
        Err(error) if place.address.is_missing_folder() => {
            return vec![Finding::warn("vault.url", error, CREATE)];
        }
        Err(error) => return vec![Finding::fail("vault.url", error, "correct the address")],
    };
    let mut findings = try_store("vault.url", Purpose::Vault, &store, token).await;
    for replica in place.replicas(&config.vault).unwrap_or_default() {
        let field = "vault.replicas";
        match replica.store(false) {
            _ if replica.is_unused_folder() => findings.push(Finding::warn(
                field,
                format!("{} has no vault", replica.address),
                &replica.first_copy_advice(),
            )),
            Ok(store) => findings.extend(try_store(field, Purpose::Replica, &store, token).await),
            Err(error) => {
                findings.push(Finding::fail(field, error, "correct the address or its variables"));
            }
        }
    }
    findings.extend(object_locks(config, &place).await);
    let opened = Vault::open(store.clone(), place.options()).await;
    if let Err(error) = &opened
        && let Some(hidden) = place.hidden_by(&store, error).await
    {
        findings.push(Finding::fail("vault", hidden, "revoke the store's credentials"));
        return findings;
    }
    let too_long = opened.as_ref().ok().and_then(|vault| config.window_problem(vault));
    findings.extend(
        too_long
            .and_then(|text| text.split_once("; "))
            .map(|(detail, advice)| Finding::fail("revisionLog.window", detail, advice)),
    );
    if let Ok(vault) = &opened {
        findings.extend(shorter_window(config, vault).await);
    }
    findings.push(match opened {
        Ok(vault) => {
            let count = vault.snapshots().len();
            let print = vault.fingerprint();
            Finding::pass(
                "vault",
                format!("the keys open it; {count} snapshots; fingerprint {print}"),
            )
        }
        Err(error @ VaultError::NoVault { .. }) => Finding::warn("vault", error, CREATE),
        Err(error) => Finding::fail(
            "vault",
            error,
            "compare the keys with those that the vault was created with",
        ),
    });
    findings
}

/// Warns if the next prune would shorten the log's window, which cannot be taken back.
async fn shorter_window(config: &Config, vault: &Vault) -> Option<Finding> {
    let recorded_ms = vault.head().revision_log.as_ref()?.window_ms;
    let nodes = nodes::read(vault.access(), vault.access().clock().now_ms()).await.ok()?;
    let agent_id = AgentState::load(&config.state_directory).map_or(0, |state| state.agent_id);
    let policy = with_configuration(nodes, config, agent_id).policy(vault.head());
    let own_ms = policy.window_ms.filter(|own_ms| *own_ms < recorded_ms)?;
    let [own, recorded] = [own_ms, recorded_ms].map(holdfast_restore::text::span);
    Some(Finding::warn(
        "revisionLog.window",
        format!("the next prune shortens the vault's window from {recorded} to {own}"),
        "older revisions then expire for good",
    ))
}

async fn object_locks(config: &Config, vault: &VaultPlace) -> Vec<Finding> {
    let (check, mut findings) = ("vault.objectLock", Vec::new());
    for (store_number, address) in config.vault.locked_stores() {
        let place = VaultPlace { address: address.clone(), store_number, ..vault.clone() };
        let Ok(store) = place.store(false) else { continue };
        findings.push(match store.has_object_lock().await {
            Ok(true) => Finding::pass(
                check,
                format!("{address} has object lock; the right to set locks is not tried"),
            ),
            Ok(false) => Finding::fail(
                check,
                format!("{address} has no object lock"),
                "enable it for the bucket, or name only the others in vault.objectLock.stores",
            ),
            Err(error) => Finding::fail(check, error, "allow s3:GetBucketObjectLockConfiguration"),
        });
    }
    findings
}

async fn try_store(field: &str, purpose: Purpose, store: &Store, token: &str) -> Vec<Finding> {
    let now_ms = crate::env::WallClock::default().now_ms();
    let report = doctor::examine_for(purpose, store, token, now_ms).await;
    let wrong = report.outcomes.iter().filter(|outcome| outcome.verdict != Verdict::Pass);
    let works = wrong.clone().all(|outcome| report.unchecked.contains(&outcome.check));
    let mut findings: Vec<Finding> = wrong
        .map(|outcome| Finding {
            check: format!("{field}, {}", outcome.check),
            verdict: outcome.verdict,
            detail: outcome.detail.clone(),
            advice: outcome.advice.to_owned(),
        })
        .collect();
    if works {
        let detail = format!("{}: objects can be written, read and deleted", report.address);
        findings.push(Finding::pass(field, detail));
    }
    findings
}
