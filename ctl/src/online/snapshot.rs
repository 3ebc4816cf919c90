//! snapshot save: saves a member's database to a file.
//!
//! What must hold: the file gets its name only when all of it is on the disk and its SHA-256 is
//! right. Until then it is `<name>.part`, readable by its owner only, which is removed after a
//! failure.

use super::session::{Call, Session};
use crate::failure::Failure;
use crate::go::size;
use aws_lc_rs::digest::{Context, SHA256};
use holdfast_api::etcdserverpb::SnapshotRequest;
use holdfast_bolt::{copy_ownership, give_to_directory_owner};
use holdfast_core::duration::GoDuration;
use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tempfile::TempPath;

/// Bytes of the digest at the end of the stream.
const DIGEST_BYTES: usize = 32;
/// Longest pause between two messages of the stream.
const STALL: Duration = Duration::from_secs(60);

/// `snapshot save`
pub(super) async fn save(call: &Call) -> Result<(), Failure> {
    let [path] = call.args.arguments() else {
        return Err(Failure::arguments("snapshot save expects one argument <filename>"));
    };
    let path = Path::new(path);
    let endpoints = call.args.list("endpoints");
    if endpoints.len() != 1 {
        let message =
            format!("snapshot must be requested to one selected node, not multiple {endpoints:?}");
        return Err(Failure::interrupted(message));
    }
    let target = &target(path).map_err(|why| Failure::interrupted(why.to_string()))?;
    let session = call.session()?;
    let start = Instant::now();
    // Without the option there is no time limit.
    let limit = call.args.is_given("command-timeout").then(|| call.args.span("command-timeout"));
    let mut part = Part::create(target).map_err(|why| Failure::interrupted(why.to_string()))?;
    let fetched = match limit {
        None => fetch(&session, &mut part).await,
        Some(limit) => tokio::time::timeout(limit, fetch(&session, &mut part))
            .await
            .unwrap_or_else(|_| Err(Failure::interrupted("context deadline exceeded"))),
    };
    let (size_bytes, version) = fetched?;
    part.keep(target).map_err(|why| Failure::interrupted(why.to_string()))?;
    let (took, shown) = (GoDuration::from(start.elapsed()), size::text(size_bytes));
    call.console.log(format!("saved {shown} from {} in {took}", endpoints[0]));
    call.console.line(format!("Snapshot saved at {}", path.display()))?;
    if version.is_empty() {
        return Ok(());
    }
    call.console.line(format!("Server version {version}"))
}

/// The file to write: a symbolic link is followed and stays a link. Anything but a regular file is
/// refused.
fn target(path: &Path) -> io::Result<PathBuf> {
    let is_link = path.is_symlink();
    let metadata = match std::fs::metadata(path) {
        Err(why) if why.kind() == io::ErrorKind::NotFound && !is_link => return Ok(path.to_owned()),
        found => found.map_err(|why| place(path, &why))?,
    };
    if !metadata.is_file() || is_standard(&metadata) {
        let message = "it is not a regular file; give a file name, such as snapshot.db";
        return Err(place(path, &io::Error::new(io::ErrorKind::InvalidInput, message)));
    }
    if is_link { std::fs::canonicalize(path) } else { Ok(path.to_owned()) }
}

/// Whether this file is our own standard output or error, such as `/dev/stdout` after a `>`. It
/// would be replaced while it is written to.
fn is_standard(file: &Metadata) -> bool {
    let same = |open: Metadata| (open.dev(), open.ino()) == (file.dev(), file.ino());
    ["/dev/fd/1", "/dev/fd/2"].iter().any(|name| std::fs::metadata(name).is_ok_and(same))
}

/// Streams into the file. Returns its size without the digest, and the server's version.
async fn fetch(session: &Session, part: &mut Part) -> Result<(u64, String), Failure> {
    let broken = |failure: Failure| failure.with_code(5);
    let call = session.client.maintenance().snapshot(SnapshotRequest {}).await;
    let mut stream = session.check(call).map_err(broken)?;
    let mut digest = TrailingDigest::new();
    let mut version = String::new();
    loop {
        let next = tokio::time::timeout(STALL, stream.message()).await;
        let next = next.map_err(|_| {
            Failure::interrupted("the member stopped sending: try again, or use another member")
        })?;
        let Some(message) = next.map_err(|status| broken(status.into()))? else { break };
        if !message.version.is_empty() {
            version = message.version;
        }
        digest.add(&message.blob);
        part.write(&message.blob).map_err(|why| Failure::interrupted(why.to_string()))?;
    }
    Ok((digest.check()?, version))
}

/// Checks the digest of a stream: its last 32 bytes are the SHA-256 of all before them.
struct TrailingDigest {
    hash: Context,
    held: Vec<u8>,
    size_bytes: u64,
}

impl TrailingDigest {
    fn new() -> TrailingDigest {
        TrailingDigest { hash: Context::new(&SHA256), held: Vec::new(), size_bytes: 0 }
    }

    fn add(&mut self, bytes: &[u8]) {
        self.held.extend_from_slice(bytes);
        let sure = self.held.len().saturating_sub(DIGEST_BYTES);
        self.hash.update(&self.held[..sure]);
        self.held.drain(..sure);
        self.size_bytes += sure as u64;
    }

    fn check(self) -> Result<u64, Failure> {
        if !self.size_bytes.is_multiple_of(512) || self.held.len() != DIGEST_BYTES {
            let size = self.size_bytes + self.held.len() as u64;
            let message =
                format!("sha256 checksum not found [bytes: {size}]: the stream broke off");
            return Err(Failure::interrupted(message));
        }
        if self.hash.finish().as_ref() != self.held {
            return Err(Failure::interrupted(
                "the snapshot's SHA-256 does not match its content: the data changed on the way, or \
                 the member's disk is failing; try again, or use another member",
            ));
        }
        Ok(self.size_bytes)
    }
}

/// The unfinished file; removed when dropped.
struct Part {
    file: File,
    path: TempPath,
}

impl Part {
    fn create(target: &Path) -> io::Result<Part> {
        let mut path = target.as_os_str().to_owned();
        path.push(".part");
        let path = PathBuf::from(path);
        // A part of an earlier run may have been left with other permissions.
        match std::fs::remove_file(&path) {
            Err(why) if why.kind() != io::ErrorKind::NotFound => return Err(place(&path, &why)),
            _ => {}
        }
        let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        let file = created.map_err(|why| place(&path, &why))?;
        // Users who could read the replaced file can also read the new one.
        match std::fs::metadata(target) {
            Ok(replaced) => copy_ownership(&file, &replaced).map_err(|why| place(&path, &why))?,
            Err(_) => give_to_directory_owner(&file, &path),
        }
        Ok(Part { file, path: TempPath::try_from_path(path)? })
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes).map_err(|why| place(&self.path, &why))
    }

    /// Makes the bytes durable, then renames the file and makes the name durable.
    fn keep(self, target: &Path) -> io::Result<()> {
        self.file.sync_all().map_err(|why| place(&self.path, &why))?;
        self.path.persist(target).map_err(|why| place(target, &why.error))?;
        let folder = match target.parent() {
            Some(folder) if !folder.as_os_str().is_empty() => folder,
            _ => Path::new("."),
        };
        holdfast_bolt::sync_directory(folder).map_err(|why| io::Error::other(why.to_string()))
    }
}

fn place(path: &Path, why: &io::Error) -> io::Error {
    io::Error::new(why.kind(), format!("could not write {}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_stream(bytes: &[u8], step: usize) -> Result<u64, Failure> {
        let mut digest = TrailingDigest::new();
        bytes.chunks(step).for_each(|chunk| digest.add(chunk));
        digest.check()
    }

    #[test]
    fn the_digest_is_checked_for_any_message_size() {
        let mut bytes = vec![7u8; 1024];
        let digest = aws_lc_rs::digest::digest(&SHA256, &bytes);
        bytes.extend_from_slice(digest.as_ref());
        for step in [1, 31, 32, 33, 500, 4096] {
            assert_eq!(check_stream(&bytes, step).unwrap(), 1024, "{step}");
        }
        for at in [0, 1023, 1024, 1055] {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            assert!(check_stream(&bad, 100).unwrap_err().message.contains("SHA-256"), "{at}");
        }
        for len in [0, 10, 32, 1024, 1055] {
            assert!(check_stream(&bytes[..len], 64).is_err(), "{len}");
        }
    }

    #[test]
    fn an_unfinished_snapshot_is_removed_and_a_finished_one_stays() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let target = folder.path().join("s.db");
        let part = folder.path().join("s.db.part");
        std::fs::write(&part, b"left over").unwrap();
        let mut one = Part::create(&target).unwrap();
        one.write(b"x").unwrap();
        assert!(part.exists());
        drop(one);
        assert!(!part.exists() && !target.exists());
        let mut two = Part::create(&target).unwrap();
        two.write(b"y").unwrap();
        two.keep(&target).unwrap();
        assert!(!part.exists());
        assert_eq!(std::fs::read(&target).unwrap(), b"y");
        assert_eq!(target.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}
