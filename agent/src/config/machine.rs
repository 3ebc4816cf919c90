//! This machine's name, from which the jitter of the schedule is computed, so that the agents of a
//! cluster do not start their backups in the same second.
//!
//! It is the same on every start. A machine that lacks an id or a host name gives a shorter name,
//! never an error. The name is not sent anywhere; it only goes into a hash.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The file with systemd's machine id.
const ID_FILE: &str = "/etc/machine-id";
/// How much of the machine id's file is read.
const LIMIT_BYTES: u64 = 256;

/// The machine's id, if there is one, and the host name. Both are needed: a container has the id of
/// its image and a host name of its own, and a cloned machine may share either.
pub fn name() -> String {
    of(Path::new(ID_FILE), &host())
}

/// The id of the agent with this state directory, which stays the same if the directory is emptied.
/// It is never 0, and JSON keeps it exact.
pub(crate) fn id(state_directory: &Path) -> u64 {
    let name = format!("{}\n{}", name(), state_directory.display());
    let digest = holdfast_vault::access::sha256(name.as_bytes());
    digest[..6].iter().fold(1, |id, byte| id << 8 | u64::from(*byte))
}

/// The host name.
pub fn host() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

fn of(id_file: &Path, host: &str) -> String {
    let mut id = String::new();
    let read = File::open(id_file).map(|file| file.take(LIMIT_BYTES).read_to_string(&mut id));
    match read {
        Ok(Ok(_)) if !id.trim().is_empty() => format!("{}\n{host}", id.trim()),
        _ => host.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_holds_the_machine_id_and_the_host_name() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("machine-id");
        assert_eq!(of(&file, "cp-2"), "cp-2");
        std::fs::write(&file, "0f0f\n").unwrap();
        assert_eq!(of(&file, "cp-2"), "0f0f\ncp-2");
        for no_id in [&[0xff; 10_000][..], b" \n"] {
            std::fs::write(&file, no_id).unwrap();
            assert_eq!(of(&file, "cp-2"), "cp-2");
        }
        assert_eq!(name(), name());
        assert!(!name().is_empty(), "this machine has a name");
    }
}
