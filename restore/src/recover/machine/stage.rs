//! The private folder in memory in which kubeadm signs certificates with the cluster's CAs.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use holdfast_vault::ownership::create_private_folders;
use holdfast_vault::proto::NodeFile;
use rustix::io::{FdFlags, fcntl_setfd};

use crate::node::control_plane::files::{Disk, Files};
use crate::recover::{RecoverError, cannot};

/// Only one recovery runs on a machine.
const PARENT: &str = "/run/holdfast-recover";

/// It is removed when this is dropped, and also if the process is killed.
pub(crate) struct Stage {
    pub(crate) path: String,
    /// A shell that removes the folder when its input ends.
    remover: Child,
}

impl Stage {
    pub(crate) fn create() -> Result<Stage, RecoverError> {
        let _ = fs::remove_dir_all(PARENT);
        let create = || {
            let path = format!("{PARENT}/{}", std::process::id());
            let mut shell = Command::new("/bin/sh");
            shell
                .args(["-c", "trap '' HUP INT TERM; read -r line; rm -rf \"$0\"", &path])
                .process_group(0);
            let remover =
                shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
            let stage = Stage { path, remover };
            // kubeadm inherits the pipe, so the shell also waits for a phase that outlives us.
            stage.remover.stdin.iter().try_for_each(|pipe| fcntl_setfd(pipe, FdFlags::empty()))?;
            create_private_folders(Path::new(&stage.path))?;
            io::Result::Ok(stage)
        };
        create().map_err(cannot("create", PARENT))
    }

    /// Returns the file's path.
    pub(crate) fn write(&self, name: &str, content: &[u8]) -> Result<String, RecoverError> {
        let path = format!("{}/{name}", self.path);
        let folder = create_private_folders(&Path::new(&path).with_file_name(""));
        folder.and_then(|()| fs::write(&path, content)).map_err(cannot("write", &path))?;
        Ok(path)
    }

    /// A file that a phase has made, for `path` on the node.
    pub(crate) fn made(&self, name: &str, path: &str) -> Result<NodeFile, RecoverError> {
        let file = Disk { root: self.path.clone().into() }.read(name);
        let file = file.map_err(cannot("read what kubeadm made for", path))?;
        Ok(NodeFile { path: path.to_owned(), ..file })
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(PARENT);
        let _ = self.remover.kill().and_then(|()| self.remover.wait());
    }
}
