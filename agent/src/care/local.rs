//! What only a member's machine knows: the room on its disk, and its settings.

use crate::config::machine;
use holdfast_api::etcdserverpb::Member;
use holdfast_core::disk::free_bytes;
use holdfast_restore::control_plane::files::Disk;
use holdfast_restore::control_plane::layout::Layout;
use holdfast_restore::node::Command;
use holdfast_restore::recover::is_local_url;
use holdfast_vault::care::Room;
use std::path::PathBuf;

#[derive(Default)]
pub(super) struct Local {
    /// The free disk space of each member on this machine. The member that was asked comes first.
    pub(super) rooms: Vec<Room>,
    pub(super) quota: Option<u64>,
}

impl Local {
    /// Reads the node's manifest or unit, and may block. A given `data_dir` belongs to the member
    /// with this machine's address or, if there are several, to the one that was `asked`.
    pub(super) fn find(
        disk: &Disk,
        data_dir: Option<PathBuf>,
        all: &[Member],
        asked: u64,
    ) -> Local {
        let own = Layout::find(disk, &machine::host())
            .etcd
            .and_then(|etcd| Some((member_of(&etcd.command, all)?, etcd.command)));
        let place = || match (data_dir, &own) {
            (Some(path), Some((id, _))) => Some((*id, path)),
            (Some(path), None) => {
                let here =
                    all.iter().filter(|one| one.peer_urls.iter().any(|url| is_local_url(url)));
                Some((here.map(|member| member.id).max_by_key(|id| *id == asked)?, path))
            }
            (None, own) => {
                let (id, command) = own.as_ref()?;
                // In a container, an empty folder of that name may be on another disk.
                Some((*id, disk.locate(command.data_dir()?.join("member").to_str()?).ok()?))
            }
        };
        let places = place().into_iter().chain(running(all));
        let mut rooms =
            Vec::from_iter(places.filter_map(|(id, path)| Some(Room::new(id, free_bytes(&path)?))));
        rooms.sort_by_key(|room| room.member != asked);
        Local { rooms, quota: own.and_then(|(_, command)| command.quota_bytes()) }
    }
}

/// The data directories of the members whose processes this user can see, by their flags.
fn running(all: &[Member]) -> impl Iterator<Item = (u64, PathBuf)> {
    std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|entry| {
        let process = entry.path();
        // Reading the flags waits for a process that hangs, so only those of etcd are read.
        let program = std::fs::read_to_string(process.join("comm")).ok()?;
        let line = program
            .starts_with("etcd")
            .then(|| std::fs::read_to_string(process.join("cmdline")))?;
        let command = Command::new(line.ok()?.split('\0').map(str::to_owned).collect(), &[]);
        let directory = command.flag("data-dir")?;
        let base = process.join(if directory.starts_with('/') { "root" } else { "cwd" });
        let id = member_of(&command, all)?;
        Some((id, base.join(directory.trim_start_matches('/')).join("member")))
    })
}

fn member_of(command: &Command, all: &[Member]) -> Option<u64> {
    let urls = command.peer_urls();
    Some(all.iter().find(|member| member.peer_urls.iter().any(|url| urls.contains(url)))?.id)
}
