//! The folders of a node: their owners and modes, and which of them are links or mounts.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use holdfast_vault::format::{MAX_FILES, is_plain_path};
use holdfast_vault::proto::NodeFolder;

use super::files::{Disk, Files, resolve};
use super::unit::{OWN_UNITS, lines};

/// The folders on which /etc/fstab or a mount unit mounts something.
pub(crate) fn declared_mounts(files: &dyn Files) -> Vec<String> {
    let table = files.text("/etc/fstab").unwrap_or_default();
    let rows = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    let listed =
        rows.filter_map(|line| Some(line.split_whitespace().nth(1)?.replace("\\040", " ")));
    let units = files
        .entries(OWN_UNITS)
        .into_iter()
        .filter(|path| path.rsplit('.').next() == Some("mount"));
    let settings = units.filter_map(|path| files.text(&path)).flat_map(|text| lines(&text));
    let all = listed.chain(settings.filter(|(key, _)| key == "Where").map(|(_, value)| value));
    all.filter(|path| path.starts_with('/'))
        .map(|path| resolve("/", &path))
        .filter(|path| path != "/")
        .collect()
}

/// One folder, without the names of its owners.
pub(crate) fn inspect(disk: &Disk, path: &str) -> Option<NodeFolder> {
    let real = disk.locate(path).ok().filter(|_| is_plain_path(path))?;
    let meta = real.metadata().ok().filter(std::fs::Metadata::is_dir)?;
    let target = resolve("/", real.strip_prefix(&disk.root).ok()?.to_str()?);
    let link =
        Some(target).filter(|target| target != path && is_plain_path(target)).unwrap_or_default();
    let (mode, uid, gid) = (meta.mode() & 0o7777, meta.uid(), meta.gid());
    let written =
        std::fs::read_link(disk.root.join(&path[1..])).ok().filter(|text| text.is_relative());
    let written = written.and_then(|text| Some(text.to_str()?.to_owned()));
    let link_text = written
        .filter(|text| text.len() <= link.len() + path.len() && resolve(path, text) == link)
        .unwrap_or_default();
    Some(NodeFolder {
        path: path.to_owned(),
        mode,
        uid,
        gid,
        link,
        link_text,
        ..NodeFolder::default()
    })
}

/// These folders and those above them. Below a link, only the folders that it leads to are listed.
pub(super) fn read(disk: &Disk, mut paths: BTreeSet<String>) -> Vec<NodeFolder> {
    let (mounts, mut found) = (declared_mounts(disk), BTreeMap::new());
    for _ in 0..4 * MAX_FILES {
        let Some(path) = paths.pop_first() else { break };
        let above = Vec::from_iter(Path::new(&path).ancestors().filter_map(Path::to_str));
        for folder in above.into_iter().rev().skip(1) {
            let known = found.entry(folder.to_owned()).or_insert_with(|| inspect(disk, folder));
            let Some(known) = known else { break };
            known.is_mount = mounts.contains(&known.path);
            if !known.link.is_empty() {
                paths.insert(path.replacen(folder, &known.link, 1));
                break;
            }
        }
    }
    found.into_values().flatten().take(MAX_FILES).collect()
}
