//! Reads the files of a node that its agent stores.
//!
//! A file that the node needs and that cannot be stored is listed with the reason. The vault's keys
//! and the store's credentials are recognised by content, so no copy of them is stored either.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use holdfast_policies::document::read_document;
use holdfast_vault::format::{MAX_FILES, MAX_FILES_BYTES, is_plain_path};
use holdfast_vault::proto::{NodeFile, NodeFiles, NodeFolder, OmittedFile};
use zeroize::Zeroizing;

use super::exclude::{self, is_excluded};
use super::files::{Disk, FileSet, Files, NOT_A_FILE, resolve};
use super::folders;
use super::layout::Layout;
use super::needs::{DEEPEST, Need, Needs};
use super::secrets::{Secrets, sets_credentials};
use super::unit::{OWN_UNITS, Unit, is_packaged};
use holdfast_kube::encryption::keys_in;

/// The agent's unit.
pub(crate) const AGENT_UNIT: &str = "holdfast-agent";
/// Where systemd looks for a program.
const PATH: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// What to collect.
pub struct Wanted {
    /// The node's file system.
    pub disk: Disk,
    /// Its host name.
    pub host: String,
    /// Its name in the vault; `None`: that of its etcd pod, else the host name.
    pub node: Option<String>,
    /// Further files and folders.
    pub paths: Vec<String>,
    /// Files and folders that are left out without a word.
    pub exclude: Vec<String>,
    /// The agent's configuration, and then the files that it names.
    pub agent_files: Vec<String>,
    /// The content of the vault's key file.
    pub key_file: Zeroizing<Vec<u8>>,
    /// The secrets of the stores.
    pub credentials: Vec<Zeroizing<Vec<u8>>>,
}

/// A field of the agent's configuration that holds a text or a list of them.
pub(crate) fn agent_setting(
    files: &dyn Files,
    config: &str,
    section: &str,
    name: &str,
) -> Vec<String> {
    let Some(Ok(document)) = files.content(config).map(|content| read_document(&content)) else {
        return Vec::new();
    };
    let field = document.root.field(section).field(name);
    field
        .items()
        .iter()
        .chain([field])
        .filter_map(|value| Some(value.scalar()?.to_owned()))
        .collect()
}

/// The program of the agent's hook, and the paths among its arguments.
pub(crate) fn hook_paths(files: &dyn Files, config: &str) -> Vec<String> {
    let mut words = agent_setting(files, config, "hooks", "command").into_iter();
    let locate = |program: String| match program.contains('/') {
        true => resolve(config, &program),
        false => PATH
            .iter()
            .map(|folder| format!("{folder}/{program}"))
            .find(|path| files.has(path))
            .unwrap_or(program),
    };
    words.next().map(locate).into_iter().chain(words.filter(|word| word.starts_with('/'))).collect()
}

/// The files and folders that the operator of a stored node has left out.
pub(crate) fn exclusions(node: &NodeFiles) -> Vec<String> {
    let configured =
        agent_setting(&FileSet::of(node), &node.agent_config, "controlPlane", "exclude");
    [configured, node.excluded.clone()].concat()
}

struct Collector<'a> {
    wanted: &'a Wanted,
    keys: Secrets,
    credentials: Secrets,
    files: FileSet,
    omitted: BTreeMap<String, OmittedFile>,
    excluded: Vec<String>,
    bytes: usize,
}

/// Reads the node's files.
pub fn collect(wanted: &Wanted, now_ms: i64) -> NodeFiles {
    let (disk, layout) = (&wanted.disk, Layout::find(&wanted.disk, &wanted.host));
    let keys = Secrets::new(keys_in(&wanted.key_file).iter().map(|key| key.secret().as_bytes()));
    let credentials = Secrets::new(wanted.credentials.iter().map(|secret| &secret[..]));
    let (files, omitted, excluded) = Default::default();
    let mut found = Collector { wanted, keys, credentials, files, omitted, excluded, bytes: 0 };
    let mut needs = Needs::of(disk, &layout);
    let agent_config = found.agent(&mut needs);
    wanted.paths.iter().for_each(|path| needs.tree(path, Need::Listed, DEEPEST));
    // What matters most comes first, so that no limit keeps it out.
    let mut paths = Vec::from_iter(&needs.paths);
    paths.sort_by_key(|(_, need)| std::cmp::Reverse(**need));
    paths.into_iter().for_each(|(path, need)| found.file(path, *need));

    let written = found.files.0.values().filter(|file| !file.is_for_reference);
    needs.folders.extend(written.map(|file| resolve(&file.path, ".")));
    let (users, groups) = (disk.accounts("/etc/passwd"), disk.accounts("/etc/group"));
    let name = |table: &[(String, u32)], id| {
        table
            .iter()
            .find(|account| account.1 == id)
            .map(|account| account.0.clone())
            .unwrap_or_default()
    };
    let file = |file: NodeFile| NodeFile {
        user: name(&users, file.uid),
        group: name(&groups, file.gid),
        ..file
    };
    let folder = |folder: NodeFolder| NodeFolder {
        user: name(&users, folder.uid),
        group: name(&groups, folder.gid),
        ..folder
    };
    let in_pod = layout.etcd.as_ref().filter(|etcd| etcd.unit.is_none());
    let member = in_pod.and_then(|etcd| Some(etcd.command.name()?.to_owned()));
    NodeFiles {
        node: wanted.node.clone().or(member).unwrap_or_else(|| wanted.host.to_lowercase()),
        taken_ms: now_ms,
        files: found.files.0.into_values().map(file).collect(),
        omitted: found.omitted.into_values().take(MAX_FILES).collect(),
        agent_config,
        host: wanted.host.clone(),
        folders: folders::read(disk, needs.folders).into_iter().map(folder).collect(),
        excluded: found
            .excluded
            .into_iter()
            .filter(|path| is_plain_path(path))
            .take(MAX_FILES)
            .collect(),
    }
}

impl Collector<'_> {
    /// Returns the path of the agent's configuration.
    fn agent(&mut self, needs: &mut Needs<'_>) -> String {
        let Wanted { disk, host, agent_files, .. } = self.wanted;
        let Some(config) = agent_files.first().filter(|path| is_plain_path(path)) else {
            return String::new();
        };
        if disk.has(config) {
            let mut unit = Unit::find(disk, AGENT_UNIT, host).unwrap_or_default().paths;
            // The agent's variables are the store's credentials.
            unit.retain(|path| path.starts_with(OWN_UNITS) && path.contains(AGENT_UNIT));
            agent_files.iter().chain(&unit).for_each(|path| needs.add(path, Need::Optional));
            hook_paths(disk, config).iter().for_each(|path| needs.script(path));
        } else if let Ok(file) = Disk::own().read(config) {
            // Only the agent's container has it.
            self.add(NodeFile { is_for_reference: true, ..file }, Need::Reference);
        }
        config.clone()
    }

    fn file(&mut self, path: &str, need: Need) {
        // A link may give the file another name.
        let Wanted { disk, exclude, .. } = self.wanted;
        let real = |path: &String| {
            Some(format!("/{}", disk.locate(path).ok()?.strip_prefix(&disk.root).ok()?.display()))
        };
        let with_real = |paths: &[String]| {
            Vec::from_iter(paths.iter().cloned().chain(paths.iter().filter_map(real)))
        };
        let (names, entries) = (with_real(&[path.to_owned()]), with_real(exclude));
        if names.iter().any(|name| is_excluded(name, &entries)) {
            return self.excluded.extend((need >= Need::Signing).then(|| path.to_owned()));
        }
        if let Some(fault) = names.iter().find_map(|name| exclude::doubt(name, &entries))
            && disk.has(path)
        {
            return self.omit(path, &fault);
        }
        let is_for_reference = need == Need::Reference || is_packaged(path) && need != Need::Listed;
        let may_be_absent = need < Need::Listed || need == Need::Signing;
        match self.wanted.disk.read(path) {
            Ok(file) => self.add(NodeFile { is_for_reference, ..file }, need),
            Err(error) => match error.kind() {
                NOT_A_FILE if self.is_readable_folder(path) => {}
                NOT_A_FILE => self.omit(path, "the agent may not read this folder"),
                ErrorKind::NotFound | ErrorKind::NotADirectory if may_be_absent => {}
                ErrorKind::NotFound => self.omit(path, "the agent does not find it"),
                _ => self.omit(path, &error.to_string()),
            },
        }
    }

    /// Also true of a socket or a device.
    fn is_readable_folder(&self, path: &str) -> bool {
        let listed = self.wanted.disk.locate(path).and_then(std::fs::read_dir);
        !listed.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    }

    fn add(&mut self, file: NodeFile, need: Need) {
        let text = Secrets::searchable(&file.content);
        let has_credentials = self.credentials.are_in(&text)
            || file.path.contains(AGENT_UNIT) && sets_credentials(&file.content);
        let is_vault_key = !file.content.is_empty() && file.content == self.wanted.key_file[..];
        let reason = match () {
            () if is_vault_key => "it is the vault's key file",
            () if self.keys.are_in(&text) => "it holds a key of the vault",
            () if has_credentials => "it holds the store's credentials",
            () if !is_plain_path(&file.path) => "its name cannot be stored",
            () if self.files.0.len() >= MAX_FILES => "the node has more than 1,000 files",
            () if self.bytes + file.content.len() > MAX_FILES_BYTES => "the node has over 8 MiB",
            () => {
                self.bytes += file.content.len();
                return self.files.put(file);
            }
        };
        if need > Need::Nearby {
            self.omit(&file.path, reason);
        }
        self.omitted.entry(file.path).and_modify(|it| it.is_vault_key = is_vault_key);
    }

    fn omit(&mut self, path: &str, reason: &str) {
        let printable = path.replace(char::is_control, "?").chars().take(250).collect::<String>();
        let path = resolve("/", &printable);
        if is_plain_path(&path) {
            let omitted = OmittedFile { path, reason: reason.to_owned(), is_vault_key: false };
            self.omitted.insert(omitted.path.clone(), omitted);
        }
    }
}
