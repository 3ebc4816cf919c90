//! `holdfast copy-program`, with which the chart fetches etcd from an image without a shell.
//!
//! `copy-program --to DIRECTORY` copies this program as `holdfast`, its loader as `ld.so`, and its
//! libraries. That copy runs in any image, where `copy-program FILE --to FILE` copies one program.
//! The command is not for people, so the help does not list it.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

pub(crate) fn run_if_requested() -> Option<u8> {
    let mut words = std::env::args_os().skip(1).map(PathBuf::from);
    if words.next()? != Path::new("copy-program") {
        return None;
    }
    let outcome = match words.collect::<Vec<_>>().as_slice() {
        [flag, directory] if flag == Path::new("--to") => copy_self(directory),
        [from, flag, to] if flag == Path::new("--to") => copy(from, to),
        _ => Err(io::Error::other("usage: holdfast copy-program [FILE] --to PATH")),
    };
    Some(match outcome {
        Ok(()) => 0,
        Err(error) => {
            errln!("holdfast: {error}");
            1
        }
    })
}

fn copy_self(directory: &Path) -> io::Result<()> {
    let own = std::env::current_exe()?;
    copy(&own, &directory.join("holdfast"))?;
    let maps = fs::read_to_string("/proc/self/maps")?;
    let mapped = maps.lines().filter_map(|line| Some(Path::new(&line[line.find('/')?..])));
    for file in mapped.filter(|file| *file != own).collect::<BTreeSet<_>>() {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        // The loader's name depends on the architecture, which the chart does not know.
        let name = if name.starts_with("ld-") { "ld.so" } else { &name };
        copy(file, &directory.join(name))?;
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let attempt = || {
        let mut source = File::open(from)?;
        let mut target = File::create(to)?;
        io::copy(&mut source, &mut target)?;
        target.set_permissions(Permissions::from_mode(0o755))
    };
    attempt().map_err(|error| {
        io::Error::other(format!("cannot copy {} to {}: {error}", from.display(), to.display()))
    })
}
