//! What only a member's machine knows: the room on its disk, and its settings.

use crate::config::machine;
use holdfast_api::etcdserverpb::Member;
use holdfast_restore::control_plane::files::Disk;
use holdfast_restore::control_plane::layout::Layout;
use holdfast_restore::recover::is_local_url;
use holdfast_vault::care::Room;
use std::path::{Path, PathBuf};

#[derive(Default)]
pub(super) struct Local {
    pub(super) room: Option<Room>,
    pub(super) quota: Option<u64>,
}

/// The bytes that a user other than root may still write below `path`.
pub(super) fn free_bytes(path: &Path) -> Option<u64> {
    rustix::fs::statvfs(path).ok().map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

impl Local {
    /// Reads the node's manifest or unit. A given `data_dir` belongs to the member with this
    /// machine's address, and of several to the one that was `asked`. Blocks.
    pub(super) fn find(
        disk: &Disk,
        data_dir: Option<PathBuf>,
        all: &[Member],
        asked: u64,
    ) -> Local {
        let own = Layout::find(disk, &machine::host()).etcd.and_then(|etcd| {
            let urls = etcd.command.peer_urls();
            let is_own = |member: &&Member| member.peer_urls.iter().any(|url| urls.contains(url));
            Some((all.iter().find(is_own)?.id, etcd.command))
        });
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
        Local {
            room: place().and_then(|(id, path)| Some(Room::new(id, free_bytes(&path)?))),
            quota: own.and_then(|(_, command)| command.quota_bytes()),
        }
    }
}
