//! Makes a node's folders as they were, and finds the place of its member's data.

use std::path::{Path, PathBuf};

use holdfast_vault::proto::{NodeFiles, NodeFolder};

use super::journal::{self, Journal, destination, locate_trusted, make_folders, set_permissions};
use super::prepare::Prepared;
use crate::member::swap::{Place, is_mount_point};
use crate::node::control_plane::files::{Disk, is_below, resolve};
use crate::node::control_plane::folders::{declared_mounts, inspect};
use crate::node::control_plane::layout::Etcd;
use crate::recover::{RecoverError, cannot, failed};

/// The mode, user and group that a stored folder gets on this machine.
fn permissions(disk: &Disk, folder: &NodeFolder) -> [u32; 3] {
    let (uid, gid) = journal::owner(disk, (&folder.user, folder.uid), (&folder.group, folder.gid));
    [folder.mode, uid, gid]
}

/// The stored folders that the machine lacks. If the vault's files replace the machine's, also
/// those that had a special owner or mode, except the system's own.
pub(crate) fn plan(disk: &Disk, stored: &NodeFiles, replaces: bool) -> Vec<NodeFolder> {
    let is_due = |folder: &&NodeFolder| {
        let Some(own) = inspect(disk, &folder.path) else { return true };
        let wanted = permissions(disk, folder);
        let is_systems = folder.path.matches('/').count() < 2
            || is_below(&folder.path, &["/usr", "/var/tmp"])
            || folder.path == "/var/log";
        replaces
            && !is_systems
            && folder.link.is_empty()
            && ![[0o755, 0, 0], [own.mode, own.uid, own.gid]].contains(&wanted)
    };
    stored.folders.iter().filter(is_due).cloned().collect()
}

/// Where the directories of the member's data will be.
fn data_dirs(node: &Prepared) -> Vec<PathBuf> {
    node.layout().data_dirs().iter().map(|path| locate(node, path)).collect()
}

fn locate(node: &Prepared, path: &str) -> PathBuf {
    node.files.disk.locate(&node.files.through_links(path)).unwrap_or_else(|_| path.into())
}

/// Data below a folder that is mounted later would be hidden, or fill the root disk.
pub(crate) fn absent_mounts(node: &Prepared) -> Vec<String> {
    let disk = &node.files.disk;
    let written = Vec::from_iter(
        data_dirs(node)
            .into_iter()
            .chain(node.files.writes.0.keys().map(|path| locate(node, path))),
    );
    let is_used =
        |folder: &&String| written.iter().any(|path| path.starts_with(locate(node, folder)));
    let mut declared = declared_mounts(disk);
    declared.retain(|folder| is_used(&folder) && !is_mount_point(&locate(node, folder)));
    let former =
        node.files.folders.iter().filter(|folder| folder.is_mount).map(|folder| &folder.path);
    let former = former
        .filter(is_used)
        .filter(|folder| !declared.contains(folder) && inspect(disk, folder).is_none());
    let former = former.map(|folder| format!("the node had a disk mounted at {folder}: mount one there, or create that directory to do without"));
    former
        .chain(declared.iter().map(|folder| {
            format!("{folder} is in /etc/fstab or a mount unit, but is not mounted: mount it")
        }))
        .collect()
}

/// Makes the planned folders and those above the data. The swap makes the data directory itself.
pub(crate) fn make(node: &mut Prepared, journal: &mut Journal) -> Result<(), RecoverError> {
    let (data_dirs, disk) = (data_dirs(node), &node.files.disk);
    // k3s and rke2 have no swap, and do not make the target of a link.
    let has_swap = node.layout().server.is_none();
    for folder in std::mem::take(&mut node.files.folders) {
        if !folder.link.is_empty() {
            let to = destination(disk, &folder.path)?;
            journal.protect(std::slice::from_ref(&to))?;
            // For the `StateDirectory` of a `DynamicUser`, systemd accepts only a relative link.
            let fits = !folder.link_text.is_empty()
                && resolve(&folder.path, &folder.link_text) == folder.link;
            journal::link(if fits { &folder.link_text } else { &folder.link }, &to)?;
            continue;
        }
        let real = locate_trusted(disk, &folder.path).map_err(cannot("create", &folder.path))?;
        let before = inspect(disk, &folder.path).map(|own| [own.mode, own.uid, own.gid]);
        if before.is_some() || !has_swap || !data_dirs.iter().any(|dir| real.starts_with(dir)) {
            journal.folders.entry(real.clone()).or_insert(before);
            journal.save()?;
            make_folders(&real, 0o755).map_err(cannot("create", &real))?;
            set_permissions(&real, permissions(disk, &folder))?;
        }
    }
    let is_outside = |parent: &&Path| !data_dirs.iter().any(|dir| parent.starts_with(dir));
    let mut parents = data_dirs.iter().filter_map(|dir| dir.parent()).filter(is_outside);
    parents.try_for_each(|parent| make_folders(parent, 0o755).map_err(cannot("create", parent)))
}

/// The place of the member's data, also if the folders above it are yet to be made.
pub(crate) fn place(node: &Prepared, etcd: &Etcd) -> Result<Place, RecoverError> {
    let [data_dir, wal_dir] =
        ["data-dir", "wal-dir"].map(|flag| etcd.command.file(flag).map(|path| locate(node, &path)));
    let has_parent = |dir: &Path| dir.parent().is_none_or(Path::exists);
    let mut place = match data_dir.unwrap_or_default() {
        dir if has_parent(&dir) => Place::inspect(&dir),
        dir => Place::with_layout(dir, false),
    }
    .map_err(failed)?;
    let disk = &node.files.disk;
    let stored = node.files.folders.iter().find(|folder| place.data_dir == Path::new(&folder.path));
    place.owner = stored
        .map(|folder| permissions(disk, folder))
        .map(|[_, uid, gid]| (uid, gid))
        .or(place.owner);
    if !place.data_dir.join("member").exists() {
        let of_unit = journal::owner(disk, (&etcd.user, 0), (&etcd.user, 0));
        place.owner = Some(of_unit).filter(|(uid, _)| *uid != 0).or(place.owner);
    }
    match wal_dir {
        Some(dir) if has_parent(&dir) => place.with_log_dir(&dir).map_err(failed),
        dir => Ok(Place {
            log_dir: dir.filter(|dir| *dir != place.data_dir.join("member/wal")),
            ..place
        }),
    }
}
