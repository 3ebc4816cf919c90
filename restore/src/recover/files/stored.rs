//! Decides for each file whether the machine's or the vault's counts.
//!
//! On a machine that has its control plane, its own files count, and the vault adds what is
//! missing. On a new one, and if the operator has chosen a time, the vault's replace them. What the
//! operator has corrected after a run that failed always stays.

use std::collections::BTreeSet;

use holdfast_policies::outcome::Kind;
use holdfast_vault::proto::{NodeFile, NodeFiles, NodeFolder};

use super::folders;
use super::journal::{Journal, owner};
use super::prepare::Prepared;
use crate::node::control_plane::certificate::{Certificate, in_file};
use crate::node::control_plane::changes::changes;
use crate::node::control_plane::collect::AGENT_UNIT;
use crate::node::control_plane::files::{FileSet, Files, is_below, private_file, resolve};
use crate::node::control_plane::folders::inspect;
use crate::node::control_plane::layout::{Etcd, Layout, Service, is_of_old_agent};
use crate::node::control_plane::needs::{Needs, is_addition};
use crate::node::control_plane::rancher::Server;
use crate::node::control_plane::unit::{Unit, is_enabled, is_packaged};
use crate::recover::RecoverError;

/// The path of a CA's certificate that has one key in the `stored` files and another in `other`.
pub(crate) fn other_ca(stored: &NodeFiles, other: &dyn Files) -> Option<String> {
    let files = FileSet::of(stored);
    Layout::of(stored).ca_files(&files).into_iter().find(|path| {
        let [theirs, ours] = [&files, other]
            .map(|files| Certificate::all_in(&files.content(path).unwrap_or_default()));
        let is_known = |own: &Certificate| theirs.iter().any(|ca| ca.public_key == own.public_key);
        !theirs.is_empty() && !ours.is_empty() && !ours.iter().any(is_known)
    })
}

/// Fails if this machine has another CA than the stored node.
pub(crate) fn check_same_cluster(stored: &NodeFiles, disk: &dyn Files) -> Result<(), RecoverError> {
    let Some(path) = other_ca(stored, disk) else { return Ok(()) };
    Err(RecoverError::Unfit(format!(
        "{path} is not the CA that the vault has for {}, so this vault belongs to another cluster. \
         Check --from and --cluster; if this machine's cluster is of no use, stop it and move its \
         files away",
        stored.node
    )))
}

/// Whether a file belongs to the agent: its configuration, keys or unit. Such files are never
/// replaced by earlier versions.
pub(crate) fn is_agent_file(node: &NodeFiles, path: &str) -> bool {
    let folder = resolve(&node.agent_config, ".");
    path == node.agent_config
        || path.contains(AGENT_UNIT)
        || folder.contains("holdfast") && is_below(path, &[folder])
}

impl Prepared {
    /// Plans to write the stored files that this machine needs. `unfinished`: the journal of an
    /// earlier run that did not end.
    pub(crate) fn add_stored(&mut self, unfinished: Option<&Journal>) {
        let present = self.present_layout();
        self.is_installed = unfinished.is_none_or(|journal| journal.had_control_plane)
            && self.has_control_plane(&present);
        let Some(stored) = self.stored.clone() else { return };
        let (files, disk) = (FileSet::of(&stored), self.files.disk.clone());
        let (layout, replaces) =
            (Layout::find(&files, &self.host), !self.is_installed || self.files_at_ms.is_some());
        self.note(Kind::NodeFiles, self.foreign_token().map(|path| {
            format!("{path} is not the vault's token. This machine's token and settings are replaced, so make sure that it serves no other cluster")
        }));
        self.choose_units(&layout, &present, replaces);
        self.files.folders = folders::plan(&disk, &stored, replaces);

        let continued = unfinished.filter(|journal| journal.files_at_ms == self.files_at_ms);
        let mut kept = continued.map(|journal| journal.corrected(&disk)).unwrap_or_default();
        kept.retain(|path| disk.has(path) || is_addition(&layout, path));
        if !kept.is_empty() {
            let list = Vec::from_iter(kept.iter().cloned()).join(", ");
            self.note(Kind::NodeFiles, [format!("your changes since the last run stay: {list}")]);
        }
        kept.extend(self.new_certificates(&files, &layout));
        // A recovery adapts only one manifest of a pod.
        kept.extend(layout.duplicates.iter().cloned());
        let left_out = layout.duplicates.iter().filter(|path| replaces && !disk.has(path));
        self.note(
            Kind::NodeFiles,
            left_out
                .map(|path| format!("{path} is left out, because another manifest has its pod")),
        );
        let settings =
            Vec::from_iter(layout.services().into_iter().flat_map(|service| service.paths));
        // Agents of 0.1.2 marked all settings below /usr as a package's, so the mark is checked.
        let is_restorable = |file: &&NodeFile| {
            !file.is_for_reference || settings.contains(&file.path) && !is_packaged(&file.path)
        };
        for file in
            stored.files.iter().filter(is_restorable).filter(|file| !kept.contains(&file.path))
        {
            // An empty file, as a crash leaves it, counts as missing. So does a broken manifest.
            let is_pod = |layout: &Layout| layout.pods.iter().any(|(path, _)| *path == file.path);
            let is_there = disk.content(&file.path).is_some_and(|content| !content.is_empty())
                && (is_pod(&present) || !is_pod(&layout) || is_addition(&layout, &file.path));
            if !is_there || replaces && !(self.is_installed && is_agent_file(&stored, &file.path)) {
                self.put_with_permissions(file);
            }
        }
        if self.files_at_ms.is_some() && !continued.is_some_and(Journal::has_written_files) {
            self.remove_additions(&stored);
        }
        for service in layout.services() {
            self.add_unit(&files, &service, replaces, &kept);
        }
        self.add_logs();
        self.spare_folders_of_server();
        self.note_what_stays_away(&stored, &layout);
    }

    /// Names the links and the load balancers of the stored node that this machine will not have.
    fn note_what_stays_away(&mut self, stored: &NodeFiles, layout: &Layout) {
        let disk = self.files.disk.clone();
        let generated = layout.server.iter().flat_map(Server::own_folders).collect::<Vec<_>>();
        let links = stored
            .folders
            .iter()
            .filter(|folder| generated.contains(&folder.path) && !folder.link.is_empty());
        let lost = links
            .filter(|folder| inspect(&disk, &folder.path).is_some_and(|now| now.link.is_empty()));
        self.note(
            Kind::NodeFiles,
            lost.map(|NodeFolder { path, link, .. }| {
                format!(
                    "{path} was a link to {link}, but is a folder here, so it stays on this disk"
                )
            }),
        );
        let absent = layout
            .balancers
            .iter()
            .filter(|service| Unit::find(&self.files, &service.unit, &self.host).is_none());
        let absent =
            Vec::from_iter(absent.map(|Service { unit, .. }| {
                format!("the node ran {unit}, which is not installed")
            }));
        self.note(Kind::NodeUnfinished, absent);
    }

    /// The path of this machine's k3s or rke2 token, if it differs from the stored node's. That is
    /// usual on a new machine, where the installer has generated one.
    pub(crate) fn foreign_token(&self) -> Option<String> {
        let (node, path) = (self.stored.as_ref()?, self.present_layout().token()?);
        let stored = FileSet::of(node).content(&Layout::of(node).token()?)?;
        self.files.disk.content(&path).filter(|own| *own != stored).map(|_| path)
    }

    /// Whether a control plane is configured here. A package's default files do not count.
    fn has_control_plane(&self, present: &Layout) -> bool {
        let disk = &self.files.disk;
        if let Some(token) = present.token() {
            return disk.content(&token).is_some() && self.foreign_token().is_none();
        }
        present.etcd.as_ref().is_some_and(|etcd| etcd.is_configured() || self.stored.is_none())
            || present.api_server().is_some()
            || ["ca.key", "apiserver.crt"]
                .iter()
                .all(|name| disk.has(&format!("{}/{name}", present.pki())))
    }

    /// Chooses the systemd units to start: those that the stored node ran, or this machine's if it
    /// keeps its files and has an etcd configured.
    fn choose_units(&mut self, stored: &Layout, present: &Layout, replaces: bool) {
        let keeps_present_etcd =
            !replaces && present.etcd.as_ref().is_some_and(Etcd::is_configured);
        let chosen = if keeps_present_etcd { present } else { stored };
        let services = chosen.services().into_iter().chain(chosen.balancers.clone());
        self.files.units = Some(services.map(|service| service.unit).collect());
    }

    /// Another enabled or running unit of etcd, which would take the ports of the recovered one.
    pub(crate) fn displaced_unit(&self) -> Option<String> {
        let (own, disk) = (self.layout().etcd?.unit, &self.files.disk);
        let other = self.present_layout().etcd?.unit.filter(|unit| Some(unit) != own.as_ref());
        other.filter(|unit| is_enabled(disk, unit) || disk.runs_unit(unit))
    }

    /// The certificates and keys that the operator has made for a new machine's address.
    fn new_certificates(&self, stored: &FileSet, layout: &Layout) -> Vec<String> {
        let Some(etcd) = layout.etcd.as_ref().filter(|_| !self.is_installed) else {
            return Vec::new();
        };
        let pair = |side: &str| {
            let [cert, key, ca] = ["cert", "key", "trusted-ca"]
                .map(|name| etcd.command.file(&format!("{side}{name}-file")));
            let trusted =
                Certificate::all_in(&ca.and_then(|path| stored.content(&path)).unwrap_or_default());
            let (cert, key, disk) = (cert?, key?, &self.files.disk);
            (!in_file(disk, &cert)?.is_foreign_to(&trusted) && disk.has(&key))
                .then_some([cert, key])
        };
        ["", "peer-"].into_iter().filter_map(pair).flatten().collect()
    }

    /// Plans an empty file for each missing log without which a pod does not start.
    fn add_logs(&mut self) {
        let Needs { mut logs, paths, .. } = Needs::of(&self.files, &self.layout());
        logs.retain(|log| !paths.contains_key(log) && !self.files.exists(log));
        for log in logs {
            self.files.put(private_file(&log, ""));
        }
    }

    /// Plans a file also if only its owner or mode differs.
    fn put_with_permissions(&mut self, file: &NodeFile) {
        let disk = &self.files.disk;
        let wanted = (file.mode, owner(disk, (&file.user, file.uid), (&file.group, file.gid)));
        match disk.read(&file.path) {
            Ok(own) if (own.mode, (own.uid, own.gid)) != wanted => {
                self.files.writes.put(file.clone());
            }
            _ => self.files.put(file.clone()),
        }
    }

    /// Plans to remove the drop-ins and manifests that were added after the stored version, since
    /// they would still take effect.
    fn remove_additions(&mut self, stored: &NodeFiles) {
        let layout = self.layout();
        let settings = Vec::from_iter(layout.services().into_iter().flat_map(|unit| unit.paths));
        // A file counts as added only in a folder that the storing agent has read. Agents of
        // earlier releases read fewer folders.
        let was_stored = |path: &String| match &layout.server {
            _ if settings.contains(path) => true,
            Some(_) => stored.folders.iter().any(|folder| folder.path == layout.manifests),
            None => !is_of_old_agent(stored) || is_below(path, &[&layout.manifests]),
        };
        let added =
            changes(stored, &self.files, false).into_iter().filter(|change| change.kind == "added");
        let is_due = |path: &String| {
            is_addition(&layout, path) && was_stored(path) && !is_agent_file(stored, path)
        };
        self.files.removed = added.map(|change| change.path).filter(is_due).collect();
    }

    /// Leaves out the files that k3s and rke2 generate from etcd's data. They refuse to start if
    /// those files differ from the data.
    pub(crate) fn spare_folders_of_server(&mut self) {
        let Some(server) = self.layout().server else { return };
        self.files.writes.0.retain(|path, _| !server.owns(path));
        self.files.removed.retain(|path| !server.owns(path));
        let is_linked = |folder: &NodeFolder| !folder.link.is_empty();
        let is_kept = |folder: &NodeFolder| {
            server.own_folders().contains(&folder.path) && (is_linked(folder) || folder.is_mount)
        };
        self.files.folders.retain(|folder| !server.owns(&folder.path) || is_kept(folder));
    }

    /// Plans to write a unit file from a packages' folder, such as /usr/lib/systemd, where it may
    /// have been edited by hand. It is written if the machine lacks the unit, or has it with other
    /// flags.
    fn add_unit(
        &mut self,
        stored: &FileSet,
        service: &Service,
        replaces: bool,
        kept: &BTreeSet<String>,
    ) {
        let planned = self.layout().services().into_iter().find(|own| own.unit == service.unit);
        let differs = planned.is_none_or(|own| own.command.flags != service.command.flags);
        let is_chosen = self.files.runs_unit(&service.unit);
        let is_corrected = service.paths.iter().any(|path| kept.contains(path));
        if is_chosen
            && (replaces && differs && !is_corrected
                || Unit::find(&self.files, &service.unit, &self.host).is_none())
        {
            let units = service.paths.iter().filter(|path| is_packaged(path));
            units.filter_map(|path| stored.read(path).ok()).for_each(|file| self.files.put(file));
        }
    }
}
