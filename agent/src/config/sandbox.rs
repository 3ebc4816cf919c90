//! What the sandbox of Holdfast's systemd units forbids, and the advice for errors that it causes.

use std::path::Path;

/// The folders whose content the units do not see.
const HIDDEN: [&str; 5] = ["/root", "/home", "/run/user", "/tmp", "/var/tmp"];
/// How errors describe a hidden file.
const ABSENT: [&str; 4] = ["no such file", "not exist", "permission denied", "no vault"];

/// Whether the units do not see this path.
pub fn hides(path: &Path) -> bool {
    HIDDEN.iter().any(|folder| path.starts_with(folder))
}

/// The unit of Holdfast that this process runs in.
pub fn unit() -> Option<String> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let mut names = groups.lines().filter_map(|line| line.rsplit_once('/'));
    let own = names.find(|(_, name)| name.starts_with("holdfast") && name.ends_with(".service"));
    own.map(|(_, name)| name.to_owned())
}

/// What to do if `unit` must write to another folder.
pub(crate) fn write_advice(unit: &str) -> String {
    format!(
        "the unit {unit} may write only to the folders that it names: run `systemctl edit {unit}`, \
         add ReadWritePaths=FOLDER below [Service], and restart the unit"
    )
}

/// What to do about an error that the sandbox of `unit` can explain. It goes by the text, because
/// the errors of stores and TLS keep no more of the system's error.
pub fn advice(unit: &str, error: &str) -> Option<String> {
    let error = error.to_lowercase().replace("file://", " ");
    let is_read_only = error.contains("read-only file system");
    let is_absent = ABSENT.iter().any(|words| error.contains(words));
    let mut paths = error.split([' ', '"', '`', '(', ':']).map(Path::new);
    match paths.find_map(|path| HIDDEN.iter().find(|folder| path.starts_with(folder))) {
        Some(folder) if is_absent || is_read_only => Some(format!(
            "the unit {unit} does not see what is in {folder}: use a path below /etc, /srv or \
             /usr/local instead"
        )),
        _ => is_read_only.then(|| write_advice(unit)),
    }
}

/// Adds the advice to an error that the sandbox of this process can explain.
pub fn explain(error: String) -> String {
    let advice = unit().and_then(|unit| advice(&unit, &error));
    match advice.filter(|advice| !error.contains(advice)) {
        Some(advice) => format!("{error}; {advice}"),
        None => error,
    }
}
