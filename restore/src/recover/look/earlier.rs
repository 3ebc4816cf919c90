//! A node's files as of an earlier time: which those are, and whether they fit the data.

use holdfast_core::bootstrap::MemberDirs;
use holdfast_core::database::DatabaseFacts;
use holdfast_core::versions::EtcdVersion;
use holdfast_kube::encryption::Key;
use holdfast_policies::document::read_document;
use holdfast_policies::outcome::Kind;
use holdfast_vault::chain::Chain;
use holdfast_vault::proto::{Facts, NodeFiles};

use super::local::Copy;
use super::survey::{Node, Request, Survey};
use crate::member::check::open_database;
use crate::node::control_plane::changes::changes;
use crate::node::control_plane::coverage::{StoredNodes, keys_of};
use crate::node::control_plane::encrypted::{Example, ids_of};
use crate::node::control_plane::files::{Disk, FileSet, Files};
use crate::node::control_plane::layout::{Etcd, Layout};
use crate::read::fetch::blocking;
use crate::recover::contents::{CONFIG_MAPS, Contents};
use crate::recover::decide::{Decision, Seen, Way};
use crate::recover::files::checks::minor;
use crate::recover::files::journal::State;
use crate::recover::files::kubeadm::config_map;
use crate::recover::files::prepare::{Identity, Prepared, choose, is_called};
use crate::recover::files::stored::{is_agent_file, other_ca};
use crate::recover::{RecoverError, failed};
use crate::support::text;

/// The newest stored files of this very machine, not those of a pattern.
pub fn stored_node<'n>(all: &'n [NodeFiles], host: &str) -> Option<&'n NodeFiles> {
    let (disk, identity) =
        (Disk::own(), Identity { host: host.to_owned(), name: None, address: None });
    choose(all, &disk, &identity).filter(|node| is_own(node, &disk, &identity))
}

/// Whether a stored node has this machine's name, or that of its member.
fn is_own(node: &NodeFiles, disk: &Disk, Identity { host, name, .. }: &Identity) -> bool {
    let (stored, present) = (Layout::of(node), Layout::find(disk, host));
    let member = name.as_deref().or(present.member_name());
    is_called(node, name.as_ref().unwrap_or(host))
        || member.is_some() && stored.member_name() == member
}

/// Only a new machine may take another node's files, or those of another cluster than its own.
pub(crate) fn check_owner(
    node: &Prepared,
    identity: &Identity,
    keeps_data: bool,
) -> Result<(), RecoverError> {
    let Some(stored) = node.stored.as_ref().filter(|_| node.is_installed || keeps_data) else {
        return Ok(());
    };
    if !is_own(stored, &node.files.disk, identity) {
        return Err(RecoverError::Unfit(format!(
            "the vault has no files of {}, and those of {} would make it another node",
            identity.host, stored.node
        )));
    }
    node.foreign_token().map_or(Ok(()), |path| {
        Err(RecoverError::Unfit(format!(
            "{path} is not the token of those files, so they do not fit this machine's data"
        )))
    })
}

/// The version of a node's files at a time, with the agent's own files of `newest`. `damage` is
/// told of a later version that cannot be read.
pub(crate) async fn version(
    chain: &Chain,
    newest: Option<&NodeFiles>,
    time_ms: i64,
    damage: &mut Vec<String>,
) -> Result<NodeFiles, RecoverError> {
    let newest = newest
        .ok_or_else(|| RecoverError::Unfit("the vault has no files of this node".to_owned()))?;
    let found =
        StoredNodes::first(chain, |node| node.node == newest.node && node.taken_ms <= time_ms);
    let StoredNodes { mut current, unreadable } = found.await.map_err(failed)?;
    damage.extend(unreadable.last().map(|(_, error)| {
        format!("a version of a node's files is damaged, and may be the one of that time: {error}")
    }));
    let Some(mut old) = current.pop() else {
        return Err(RecoverError::Unfit(format!(
            "the vault has no readable files of {} from {} or before",
            newest.node,
            text::time(time_ms)
        )));
    };
    old.files.retain(|file| !is_agent_file(newest, &file.path));
    old.files.extend(newest.files.iter().filter(|file| is_agent_file(newest, &file.path)).cloned());
    Ok(NodeFiles { agent_config: newest.agent_config.clone(), ..old })
}

/// Files from before a recovery would let a member without data begin an empty cluster again.
pub(crate) fn keep_membership(node: &mut Prepared) -> Result<(), RecoverError> {
    let present =
        node.present_layout().etcd.filter(|_| node.files_at_ms.is_some()).map(|etcd| etcd.command);
    let joined = present
        .as_ref()
        .filter(|command| command.flag("initial-cluster-state") == Some("existing"));
    let founds = node
        .layout()
        .etcd
        .is_some_and(|etcd| etcd.command.flag("initial-cluster-state") != Some("existing"));
    joined
        .filter(|_| founds)
        .and_then(|command| command.initial_cluster())
        .map_or(Ok(()), |cluster| node.set_cluster(cluster))
}

impl Node {
    /// Warns of the files that have changed since the chosen moment, and that stay as they are.
    pub async fn warn_of_changes(&mut self, chain: &Chain, moment_ms: i64) {
        let node = &mut self.prepared;
        let Some(newest) = node.stored.as_ref().filter(|_| node.files_at_ms.is_none()) else {
            return;
        };
        let (newest, mut damage) = (&newest.clone(), Vec::new());
        let old = version(chain, Some(newest), moment_ms, &mut damage).await;
        node.note(Kind::NodeFiles, damage);
        let Ok(old) = old else { return };
        let found = match node.is_installed {
            true => changes(&old, &node.files, false),
            false => changes(&old, &FileSet::of(newest), false),
        };
        let paths = Vec::from_iter(
            found.into_iter().map(|change| change.path).filter(|path| !is_agent_file(newest, path)),
        );
        if let Ok(moment) = jiff::Timestamp::from_millisecond(moment_ms)
            && !paths.is_empty()
        {
            node.note(
                Kind::NodeFiles,
                [format!(
                    "these files have changed since the chosen moment, and are NOT taken back: {}. \
                 `--files-at {moment}` takes them back too. If only a file is wrong, \
                 `holdfast files restore --time {moment}` loses no data",
                    paths.join(", ")
                )],
            );
        }
    }

    /// Refuses earlier files whose keys, CA or versions do not fit the data that they will serve.
    pub(crate) async fn check_earlier_files(
        &mut self,
        request: &Request,
        facts: &Facts,
        contents: &Contents,
    ) -> Result<(), RecoverError> {
        let node = &self.prepared;
        let Some(old) = node.stored.as_ref().filter(|_| node.files_at_ms.is_some()) else {
            return Ok(());
        };
        if request.keeps_data
            && self
                .unfinished
                .as_ref()
                .is_some_and(|run| run.way.is_some() && run.state == State::Begun)
        {
            let text = "a recovery of this node's data is not finished: run it again with --files-at, or run `holdfast undo`";
            return Err(RecoverError::Unfit(text.to_owned()));
        }
        check_owner(node, &request.identity, request.keeps_data)?;
        let newest = self.all.iter().find(|node| node.node == old.node).unwrap_or(old);
        let mut faults = Vec::new();
        // Earlier data has the identity of its own time, and its plan checks the version of etcd.
        if !request.goes_back {
            faults.extend(other_identity(old, newest).filter(|_| !request.accepts_missing_keys));
            faults.extend(older_etcd(node, facts).await?);
        }
        faults
            .extend(lacking_keys(node, newest, contents).filter(|_| !request.accepts_missing_keys));
        let version = |layout: Layout| minor(&layout.api_server()?.image);
        let then = version(node.layout());
        if let Some((then, data)) =
            then.zip(kubernetes_of(node, contents)).filter(|(then, data)| then < data)
        {
            faults.push(format!("they run Kubernetes 1.{then}, but the data is of 1.{data}"));
        }
        let downgrade = then.filter(|_| then < version(Layout::of(newest))).map(|then| {
            format!("kubelet, kubeadm and kubectl must be downgraded to 1.{then} by hand, on every upgraded node")
        });
        if faults.is_empty() {
            self.prepared.note(Kind::NodeUnfinished, downgrade);
            return Ok(());
        }
        Err(RecoverError::Unfit(format!(
            "the files from {} do not fit the data: {}. Try the files of another time. If none fit, \
             `holdfast recover --time TIME --files-at TIME` takes both back, and loses the later writes{}",
            text::time(old.taken_ms),
            faults.join("; "),
            downgrade.map(|text| format!("; first {text}")).unwrap_or_default()
        )))
    }
}

/// The workers, the other members and the tokens in use depend on these.
fn other_identity(old: &NodeFiles, newest: &NodeFiles) -> Option<String> {
    let (layout, then, now) = (Layout::of(old), FileSet::of(old), FileSet::of(newest));
    let differs = |path: &String| {
        then.content(path).zip(now.content(path)).is_some_and(|(then, now)| then != now)
    };
    let secret =
        layout.token().or_else(|| Some(format!("{}/sa.key", layout.pki()))).filter(differs);
    let ca = other_ca(old, &now).map(|path| format!("{path} is another CA"));
    ca.or(secret.map(|path| format!("{path} was replaced since")))
}

/// The keys that the data needs, that the newest files have, and that the earlier ones lack.
fn lacking_keys(node: &Prepared, newest: &NodeFiles, contents: &Contents) -> Option<String> {
    let on_disk =
        node.present_layout().encryption_file().and_then(|path| node.files.disk.content(&path));
    let (then, now) = (
        node.keys(),
        [keys_of(newest), holdfast_kube::encryption::keys_in(&on_disk.unwrap_or_default())]
            .concat(),
    );
    let opens = |keys: &[Key], value: &Example| keys.iter().any(|key| value.opens_with(key));
    let ids =
        ids_of(contents.examples.iter().filter(|value| opens(&now, value) && !opens(&then, value)));
    let had_own =
        Layout::of(newest).server.is_some_and(|server| server.own_encryption_file().is_some());
    (!ids.is_empty() && (node.has_own_keys() || had_own))
        .then(|| format!("they lack the API server's key {}", ids.join(", ")))
}

/// The minor version in kubeadm's configuration.
fn kubernetes_of(node: &Prepared, contents: &Contents) -> Option<u32> {
    let config =
        read_document(&config_map(node, contents, CONFIG_MAPS[0], "ClusterConfiguration")?).ok()?;
    minor(config.root.field("kubernetesVersion").scalar()?)
}

/// etcd does not start on the data of a later version. The last snapshot may be older than an
/// upgrade, so the member's own database is asked.
async fn older_etcd(node: &Prepared, facts: &Facts) -> Result<Option<String>, RecoverError> {
    let Some(command) = node.layout().etcd.map(|etcd| etcd.command) else { return Ok(None) };
    let present = node.present_layout().etcd.and_then(|etcd| etcd.command.version());
    let Some(then) = command.version().filter(|then| then.major == 3 && Some(*then) != present)
    else {
        return Ok(None);
    };
    let dirs =
        MemberDirs::new(&command.data_dir().unwrap_or_default(), command.wal_dir().as_deref());
    let copy = Copy::if_in_use(&dirs).await?;
    let path = copy.as_ref().map_or(&dirs, |copy| &copy.dirs).db();
    let read = move || DatabaseFacts::read(&open_database(&path).ok()?).ok()?.cluster_version;
    let own = blocking(move || Ok::<_, RecoverError>(read())).await?;
    let data = own.as_ref().unwrap_or(&facts.cluster_version).parse::<EtcdVersion>().ok();
    Ok(data.filter(|data| then < *data).map(|data| {
        format!("they run etcd 3.{}, but the data is of etcd 3.{}", then.minor, data.minor)
    }))
}

impl Survey {
    /// Earlier files may name a directory with a copy from before the data was moved.
    pub(crate) async fn check_data_dir(&self) -> Result<(), RecoverError> {
        let present = self
            .node
            .prepared
            .present_layout()
            .etcd
            .filter(|_| self.moves_data() && !self.request.goes_back);
        let Some(Etcd { command, .. }) = present else { return Ok(()) };
        let dirs =
            MemberDirs::new(&command.data_dir().unwrap_or_default(), command.wal_dir().as_deref());
        let (seen, planned) =
            (self.look_in(&dirs, &self.contents).await?.seen, self.situation.local.related());
        let is_newer = seen
            .related()
            .is_some_and(|data| planned.is_none_or(|old| old.revision <= data.revision));
        if !is_newer && !matches!(seen, Seen::Mute(_)) {
            return Ok(());
        }
        Err(RecoverError::Unfit(format!(
            "with those files etcd uses {}, but the member's data is in {}: choose a later time",
            self.place.data_dir.display(),
            dirs.data().display()
        )))
    }

    /// The decision for putting files back under the data that this node has.
    ///
    /// # Errors
    /// With those files, the member would not have that data.
    pub fn keep_data(&self) -> Result<Decision, RecoverError> {
        let (local, dir) = (&self.situation.local, self.place.data_dir.display());
        let state = self.damage.as_ref().map_or_else(|| local.to_string(), ToString::to_string);
        match local.related() {
            Some(data)
                if self.damage.is_none()
                    && (!self.moves_data() || data.revision >= self.contents.revision) =>
            {
                let reason = match self.node.prepared.files.changed().next() {
                    Some(_) => "only files are put back; the data stays as it is",
                    None => "this node has the files of that time already",
                };
                Ok(Decision::new(Way::Keep, reason))
            }
            _ => Err(RecoverError::Unfit(format!(
                "with those files etcd uses {dir}, which lacks the member's current data ({state}). \
                 `holdfast recover --files-at TIME` puts back files and data"
            ))),
        }
    }
}
