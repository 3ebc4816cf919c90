//! The steps that give a server of k3s or rke2 its data, and the shell lines that do the same.

use std::path::{Path, PathBuf};

use crate::member::swap::{free_name, is_mount_point};
use crate::node::control_plane::files::{Files, private_file};
use crate::node::control_plane::needs::SYSCTLS;
use crate::node::control_plane::rancher::Server;
use crate::node::control_plane::unit::Unit;
use crate::recover::files::journal::{Journal, Move};
use crate::recover::files::prepare::Prepared;
use crate::support::shell::shell_line;

/// Below `server`: the unit's variables and flags for the reset. They may be secrets.
pub(super) const RESET_FILE: &str = "holdfast-reset.env";
/// The flags that the reset sets itself. A flag may not be given under two of its names.
const REPLACED: [&str; 6] = ["server", "s", "token", "t", "token-file", "etcd-s3"];
/// What systemd gives a service.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A step.
pub(super) enum Action {
    Stop,
    MoveAside(Vec<Move>),
    /// Restores the snapshot file by a shell line, and deletes that file.
    Reset {
        line: String,
        snapshot: String,
    },
    /// Also waits for the API server.
    Start,
    /// For files that were put back beside the data.
    Restart,
    BackUp,
}

/// For a server that restores `snapshot`, or else joins. Plans the file that the reset needs.
pub(super) fn to_replace(
    node: &mut Prepared,
    server: &Server,
    snapshot: Option<&str>,
    time: &str,
) -> Vec<Action> {
    let located = server.own_folders().map(|folder| {
        let (parent, name) = folder.rsplit_once('/').unwrap_or_default();
        let parent = node.files.disk.locate(&node.files.through_links(parent));
        let is_link = node.files.through_links(&folder) != folder;
        (parent.map_or(folder.clone().into(), |parent| parent.join(name)), is_link)
    });
    let paths = located.into_iter().flat_map(|(folder, is_link)| movable(folder, is_link));
    let aside = |from: PathBuf| Move::new(free_name(&from, &format!(".holdfast-{time}")), from);
    let mut all = vec![Action::Stop, Action::MoveAside(paths.map(aside).collect())];
    all.extend(
        snapshot.map(|path| Action::Reset {
            line: reset(node, server, path),
            snapshot: path.to_owned(),
        }),
    );
    all.push(Action::Start);
    all
}

/// The folder itself. One that leads to a disk of its own stays, and its entries are moved.
fn movable(folder: PathBuf, will_be_link: bool) -> Vec<PathBuf> {
    let is_disk = |path: &Path| path.is_symlink() || is_mount_point(path);
    let etcd = folder.join("etcd");
    if !will_be_link && !is_disk(&folder) && !is_disk(&etcd) {
        return vec![folder];
    }
    let entries = std::fs::read_dir(&folder).into_iter().flatten().flatten();
    let is_kept = |name: &str| name == "lost+found" || name.contains(".holdfast-");
    let entries = entries.filter(|entry| !is_kept(&entry.file_name().to_string_lossy()));
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.extend((folder.ends_with("db") && !paths.contains(&etcd)).then_some(etcd));
    paths.sort();
    paths.into_iter().flat_map(|path| movable(path, false)).collect()
}

/// The unit's own command in its own environment, since they decide the member's address, the
/// passwords and the way to the images. Flags on the command line win over the configuration.
fn reset(node: &mut Prepared, server: &Server, snapshot: &str) -> String {
    let unit = Unit::find(&node.files, &server.service.unit, &node.host).unwrap_or_default();
    let is_name = |name: &str| {
        !name.starts_with(|letter: char| letter.is_ascii_digit())
            && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
    };
    let variables = unit.variables.iter().filter(|(name, _)| is_name(name));
    let variables = variables.map(|(name, value)| format!("{name}={value}"));
    let exports = ["export".to_owned(), format!("PATH={PATH}")].into_iter().chain(variables);
    let command = unit.words.iter().position(|word| word == "server");
    let (program, flags) = unit.words.split_at(command.map_or(unit.words.len(), |at| at + 1));
    let (mut given, mut flags) = (flags.iter(), Vec::new());
    while let Some(word) = given.next() {
        let name = word.strip_prefix('-').unwrap_or_default().trim_start_matches('-');
        match name.split('=').next().filter(|name| REPLACED.contains(name)) {
            None => flags.push(word.clone()),
            Some("etcd-s3") => {}
            Some(_) if name.contains('=') => {}
            Some(_) => _ = given.next(),
        }
    }
    let exports = Vec::from_iter(exports);
    let file = server.path(RESET_FILE);
    let text = format!("{}\nset -- {}\n", shell_line(&exports), shell_line(&flags));
    node.files.put(private_file(&file, text));

    let default = [server.name.to_owned(), "server".to_owned()];
    let own = [
        "--cluster-reset".to_owned(),
        format!("--cluster-reset-restore-path={snapshot}"),
        "--etcd-s3=false".to_owned(),
        "--server=".to_owned(),
        format!("--token-file={}", server.path("token")),
    ];
    let words = [if command.is_some() { program } else { &default }, &own].concat();
    let script = format!(". {} && exec {} \"$@\"", shell_line(&[file]), shell_line(&words));
    format!("env -i sh -c {}", shell_line(&[script]))
}

impl Action {
    /// What the operator runs for it.
    pub(super) fn lines(&self, node: &Prepared, server: &Server) -> Vec<String> {
        let (unit, word) =
            (&server.service.unit, |path: &Path| shell_line(&[path.display().to_string()]));
        match self {
            Action::Stop if server.name == "rke2" => {
                vec!["holdfast recover --stop --yes   # also ends the pods of etcd".to_owned()]
            }
            Action::Stop => vec![format!("systemctl stop {unit}")],
            Action::MoveAside(moves) => Vec::from_iter(moves.iter().map(|one| {
                format!("[ ! -e {0} ] || mv -T {0} {1}", word(&one.from), word(&one.to))
            })),
            Action::Reset { line, snapshot } => {
                let files = shell_line(&[server.path(RESET_FILE), snapshot.clone()]);
                vec![format!("{line} && rm {files}   # only when no other server runs")]
            }
            Action::Start => {
                let sysctls = node.files.writes.entries(SYSCTLS).into_iter();
                let sysctls = sysctls.map(|path| format!("sysctl -p {}", word(path.as_ref())));
                let balancers = node.layout().balancers.into_iter().map(|service| {
                    format!("systemctl enable {0}; systemctl restart {0}", service.unit)
                });
                // After a reset that has failed, the server would begin an empty cluster.
                let file = server.path(RESET_FILE);
                let guard = node
                    .files
                    .writes
                    .has(&file)
                    .then(|| format!("[ ! -e {} ] && ", word(file.as_ref())));
                let own = format!(
                    "{}systemctl daemon-reload && systemctl enable {unit} && systemctl start \
                     {unit}   # waits for the API server",
                    guard.unwrap_or_default()
                );
                sysctls.chain([own]).chain(balancers).collect()
            }
            Action::Restart => vec![format!("systemctl daemon-reload; systemctl restart {unit}")],
            Action::BackUp => {
                vec!["systemctl enable --now holdfast-agent && holdfast backup".into()]
            }
        }
    }

    /// Tells the journal what an undo must put back.
    pub(super) fn note(&self, journal: &mut Journal) {
        if let Action::MoveAside(moves) = self {
            journal.moves.extend_from_slice(moves);
        }
    }
}
