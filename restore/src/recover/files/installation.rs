//! Puts the agent on a machine: its keys, the store's credentials, its unit and the binary.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use holdfast_policies::document::read_variables;
use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::store::{Address, Environment, locate};
use zeroize::Zeroizing;

use super::journal;
use super::prepare::{Prepared, is_called};
use crate::node::control_plane::collect::{AGENT_UNIT, agent_setting, hook_paths};
use crate::node::control_plane::files::{Files, Planned, absolute, private_file, resolve};
use crate::node::control_plane::layout::{Layout, MANIFESTS};
use crate::node::control_plane::unit::{OWN_UNITS, Unit, is_enabled, is_packaged};
use crate::recover::machine::services::{run, run_accepting};
use crate::recover::{RecoverError, cannot};

/// Where the agent's configuration is, unless its unit says otherwise.
pub const AGENT_CONFIG: &str = "/etc/holdfast/agent.yaml";

/// The binary's path in the shipped unit.
const BINARY: &str = "/usr/local/bin/holdfast";
const UNIT: &str = include_str!("../../../../systemd/holdfast-agent.service");

/// What the operator has brought, and the vault does not hold.
#[derive(Clone)]
pub struct Supply {
    /// The vault's address; `None` if it is read as it was earlier.
    pub address: Option<Address>,
    /// The content of its key file.
    pub keys: Option<Bytes>,
    /// The store's settings, as an environment file.
    pub credentials: Bytes,
}

/// How the agent runs on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agent {
    /// The path of its configuration.
    pub config: String,
    /// Whether its unit runs it, and not a static pod.
    pub has_unit: bool,
    /// Where this program is copied to.
    pub binary: Option<String>,
}

/// A field of the agent's configuration.
pub(crate) fn field(files: &dyn Files, config: &str, section: &str, name: &str) -> Option<String> {
    agent_setting(files, config, section, name).pop()
}

/// Where a node has its agent's configuration.
pub(crate) fn config_path(node: &Prepared) -> String {
    let stored = node.stored.as_ref().filter(|it| !it.agent_config.is_empty());
    stored.map_or(AGENT_CONFIG.to_owned(), |it| it.agent_config.clone())
}

/// The warning that the unit of a single binary comes back to a machine that has the package.
fn hidden_package(node: &Prepared) -> Option<String> {
    let unit = format!("{OWN_UNITS}/{AGENT_UNIT}.service");
    let installed = Unit::find(&node.files.disk, AGENT_UNIT, &node.host)?;
    (node.files.writes.has(&unit) && is_packaged(installed.paths.first()?)).then(|| {
        format!(
            "{unit} comes back, and hides the package's unit. Install the package again \
             afterwards, so that its agent takes over"
        )
    })
}

/// Plans the agent's file of variables, with a copy beside it of each named file that its unit
/// would not find. `text` is from [`Environment::as_file`]. Returns warnings.
pub fn plan_credentials(files: &mut Planned, path: &str, text: &str) -> Vec<String> {
    let (mut planned, mut warnings) = (Zeroizing::new(text.to_owned()), Vec::new());
    for (name, value) in read_variables(text) {
        let value = Zeroizing::new(value);
        if name.ends_with("AWS_SESSION_TOKEN") {
            warnings.push(format!("the agent's {name} will expire: put lasting keys into {path}"));
        }
        if !Environment::names_hidden_file(&name, &value) {
            continue;
        }
        let copy = resolve(path, &name.to_lowercase().replace('_', "-"));
        match files.disk.read(&absolute(Path::new(&*value))) {
            Ok(file) => {
                files.put(private_file(&copy, file.content.to_vec()));
                let line = |file: &str| format!("{name}='{file}'");
                let lines = planned.split_inclusive('\n').map(|own| {
                    if own.trim_end() == line(&value) { line(&copy) + "\n" } else { own.to_owned() }
                });
                planned = Zeroizing::new(lines.collect());
            }
            Err(error) => warnings.push(format!("the agent lacks the file in {name}: {error}")),
        }
    }
    files.put(private_file(path, planned.as_bytes()));
    warnings
}

impl Agent {
    /// Plans a unit for the configuration at `config`, unless the node has one or a static pod.
    ///
    /// # Errors
    /// This program's file is unknown.
    pub fn plan(files: &mut Planned, host: &str, config: &str) -> Result<Agent, RecoverError> {
        let is_agent = |(path, _): &(String, _)| path.contains("holdfast-agent");
        let has_unit = !Layout::find(files, host).pods.iter().any(is_agent);
        if has_unit && Unit::find(files, AGENT_UNIT, host).is_none() {
            let own = own_binary()?.display().to_string();
            // The unit sees neither home directories nor /tmp.
            let stays = own.starts_with("/usr/") || own.starts_with("/opt/");
            let text = UNIT.replace(
                &format!("={BINARY} "),
                &format!("={} ", if stays { &own } else { BINARY }),
            );
            let unit = private_file(&format!("{OWN_UNITS}/{AGENT_UNIT}.service"), text);
            files.put(holdfast_vault::proto::NodeFile { mode: 0o644, ..unit });
        }
        let unit = Unit::find(files, AGENT_UNIT, host).filter(|_| has_unit);
        let program = unit.and_then(|unit| unit.words.into_iter().next());
        let binary = program.filter(|path| path.starts_with('/') && !files.has(path));
        Ok(Agent { config: config.to_owned(), has_unit, binary })
    }

    /// The agent of a recovered node. If there can be none, the node gets a caveat.
    pub(crate) fn of(
        node: &mut Prepared,
        supply: Option<&Supply>,
    ) -> Result<Option<Agent>, RecoverError> {
        let stored = node.stored.as_ref().filter(|it| !it.agent_config.is_empty());
        let config = config_path(node);
        let Some(supply) = supply else {
            let advice = match node.files.has(&config) {
                true => {
                    "this node's agent is left as it is, so run `holdfast status` afterwards. Its \
                    vault may have a newer state than the file"
                }
                false => "a file names no vault; run `holdfast setup` afterwards",
            };
            note_no_backups(node, Kind::AgentNotStarted, advice);
            return Ok(None);
        };
        let in_pod = stored.is_some_and(|it| it.files.iter().any(|file| file.path == config));
        let omitted = node.stored.iter().flat_map(|it| &it.omitted).filter(|it| it.is_vault_key);
        let mut key_files = Vec::from_iter(omitted.map(|it| it.path.clone()));
        let named = field(&node.files, &config, "vault", "encryptionConfig");
        key_files.extend(named.map(|path| resolve(&config, &path)));
        key_files.dedup();
        for path in &key_files {
            if let Some(keys) = supply.keys.as_ref().filter(|_| !node.files.has(path)) {
                node.files.put(private_file(path, keys.to_vec()));
            }
        }
        let url = field(&node.files, &config, "vault", "url");
        let address = url.as_ref().and_then(|url| locate::from_argument(url.as_ref()).ok());
        let variables = resolve(&config, "agent.env");
        let is_own = address.is_some() && address == supply.address && !node.is_installed;
        if is_own && !node.files.has(&variables) && !supply.credentials.is_empty() {
            let text = Zeroizing::new(String::from_utf8_lossy(&supply.credentials).into_owned());
            let warnings = plan_credentials(&mut node.files, &variables, &text);
            node.note(Kind::AgentLost, warnings);
        }
        node.note(Kind::AgentLost, hidden_package(node));
        let hook = hook_paths(&node.files, &config).into_iter().next();
        let hook = hook.filter(|path| !node.files.has(path));
        node.note(
            Kind::AgentLost,
            hook.map(|path| format!("no alarm reaches the agent's hook until you install {path}")),
        );
        let problem = match &url {
            None if in_pod => {
                let text = "the agent's pod returns with the cluster; then run `holdfast status`";
                note_no_backups(node, Kind::AgentNotStarted, text);
                return Ok(None);
            }
            None => {
                "it has no configuration of an agent; run `holdfast setup` afterwards".to_owned()
            }
            Some(url) if address != supply.address => format!(
                "its agent writes to {url}, which is not what is read here; correct {config}, and \
                 run `holdfast setup` with that store's --credentials"
            ),
            Some(_) if !key_files.iter().all(|path| node.files.has(path)) => {
                format!("its agent lacks {}; see docs/runbooks/lost-keys.md", key_files.join(", "))
            }
            Some(_) => return Agent::plan(&mut node.files, &node.host, &config).map(Some),
        };
        // kubelet would start it all the same.
        node.files
            .writes
            .0
            .retain(|path, _| !(path.starts_with(MANIFESTS) && path.contains(AGENT_UNIT)));
        let kind =
            if url.is_some() || had_agent(node) { Kind::AgentLost } else { Kind::AgentNotStarted };
        note_no_backups(node, kind, &problem);
        Ok(None)
    }

    /// Copies this program to its place.
    ///
    /// # Errors
    /// The system's.
    pub fn install_binary(&self, to: &Path) -> Result<(), RecoverError> {
        journal::copy_program(&own_binary()?, to).map_err(cannot("write", to))
    }

    /// Starts the agent's unit, also for the next boot.
    ///
    /// # Errors
    /// systemctl fails.
    pub async fn start(&self) -> Result<(), RecoverError> {
        if self.has_unit {
            run(&["systemctl", "daemon-reload"]).await?;
            run(&["systemctl", "enable", AGENT_UNIT]).await?;
            run(&["systemctl", "start", AGENT_UNIT]).await?;
        }
        Ok(())
    }

    /// The caveat if its unit does not run. A node with a timer for backups has not enabled it.
    pub(crate) async fn stoppage(&self, disk: &dyn Files) -> Option<Caveat> {
        let is_stopped =
            self.has_unit && run(&["systemctl", "is-active", AGENT_UNIT]).await.is_err();
        let kind =
            if is_enabled(disk, AGENT_UNIT) { Kind::AgentLost } else { Kind::AgentNotStarted };
        let text = format!("this node's agent does not run: systemctl enable --now {AGENT_UNIT}");
        is_stopped.then(|| Caveat::new(kind, text))
    }

    /// Takes a snapshot, and starts the agent. `takes_over`: the cluster is a new one, which the
    /// operator has chosen as the vault's.
    pub(crate) async fn back_up_and_start(&self, takes_over: bool) -> Result<(), RecoverError> {
        if self.has_unit {
            // It would first wait for a sign of the lost cluster. It may not be loaded yet.
            drop(run(&["systemctl", "stop", AGENT_UNIT]).await);
        }
        let first = self.back_up(takes_over).await;
        if !self.has_unit {
            return first;
        }
        self.start().await?;
        self.back_up(takes_over && first.is_err()).await
    }

    /// Has the agent take a snapshot. One that runs does so with its own rights and credentials.
    ///
    /// # Errors
    /// It fails.
    pub async fn back_up(&self, takes_over: bool) -> Result<(), RecoverError> {
        let own = own_binary()?.display().to_string();
        let once = [&own, "agent", "--config", &self.config, "--once", "--take-over"];
        // With 3 the agent works, and `status` says what its snapshot lacks.
        run_accepting(&[0, 3], &once[..if takes_over { 6 } else { 5 }], &[]).await.map(drop)
    }
}

fn own_binary() -> Result<PathBuf, RecoverError> {
    std::env::current_exe().map_err(cannot("find", "this program"))
}

/// Whether an agent has stored this very node's files, or is enabled on this machine.
fn had_agent(node: &Prepared) -> bool {
    node.stored.as_ref().is_some_and(|stored| is_called(stored, &node.name))
        || is_enabled(&node.files.disk, AGENT_UNIT)
}

fn note_no_backups(node: &mut Prepared, kind: Kind, reason: &str) {
    node.note(kind, [format!("this recovery starts no backups: {reason}")]);
}
