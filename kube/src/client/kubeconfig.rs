//! Finds the cluster and the user of a context in kubeconfig files. As for kubectl, the first file
//! that has a name decides what it means, and paths are relative to their file.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use holdfast_policies::document::{LONGEST_BYTES, Node, read_document};
use zeroize::Zeroizing;

/// A kubeconfig cannot be used. The message shows none of its secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot use the kubeconfig {file}: {reason}")]
pub struct KubeconfigError {
    file: PathBuf,
    reason: String,
}

/// A cluster or a user, and the file that has it.
#[derive(Clone)]
pub(super) struct Section {
    root: Arc<Node>,
    /// Such as `user`, and its position in the file's `users`; `None`: the whole file.
    entry: Option<(&'static str, usize)>,
    file: PathBuf,
}

/// One context. It has no `Debug`.
#[derive(Clone)]
pub struct Kubeconfig {
    /// The context's name.
    pub context: String,
    pub(super) cluster: Section,
    pub(super) user: Section,
}

fn read(path: &Path) -> std::io::Result<Zeroizing<Vec<u8>>> {
    let file = std::fs::File::open(path)?;
    let size = usize::try_from(file.metadata()?.len().min(LONGEST_BYTES)).unwrap_or(0);
    let mut content = Zeroizing::new(Vec::with_capacity(size + 1));
    file.take(LONGEST_BYTES + 1).read_to_end(&mut content)?;
    Ok(content)
}

/// kubectl reads YAML 1.1, which has several words for it.
pub(super) fn is_true(switch: &Node) -> bool {
    ["true", "yes", "y", "on"].contains(&&*switch.scalar().unwrap_or_default().to_lowercase())
}

impl Section {
    pub(super) fn field(&self, name: &str) -> &Node {
        let own = |(kind, at): (&str, usize)| {
            self.root.field(&format!("{kind}s")).items()[at].field(kind)
        };
        self.entry.map_or(&*self.root, own).field(name)
    }

    pub(super) fn wrong(&self, reason: impl std::fmt::Display) -> KubeconfigError {
        KubeconfigError { file: self.file.clone(), reason: reason.to_string() }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.field(name).scalar().filter(|it| !it.is_empty())
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        is_true(self.field(name))
    }

    pub(super) fn path(&self, relative: &str) -> PathBuf {
        self.file.parent().unwrap_or(Path::new("")).join(relative)
    }

    /// The content of `NAME-data`, or else of the file `NAME`.
    pub(super) fn content(
        &self,
        name: &str,
    ) -> Result<Option<Zeroizing<Vec<u8>>>, KubeconfigError> {
        if let Some(encoded) = self.text(&format!("{name}-data")) {
            let encoded = Zeroizing::new(encoded.replace(['\r', '\n', ' '], ""));
            let decoded = base64::engine::general_purpose::STANDARD.decode(&*encoded);
            return decoded
                .map(|it| Some(it.into()))
                .map_err(|_| self.wrong(format!("{name}-data is not base64")));
        }
        let Some(path) = self.text(name).map(|it| self.path(it)) else { return Ok(None) };
        read(&path)
            .map(Some)
            .map_err(|error| self.wrong(format!("{name} {}: {error}", path.display())))
    }
}

impl Kubeconfig {
    /// Reads a context, or else the current one. Files that do not exist are passed over, unless
    /// none does.
    ///
    /// # Errors
    /// See [`KubeconfigError`].
    pub fn load(files: &[PathBuf], context: Option<&str>) -> Result<Kubeconfig, KubeconfigError> {
        let mut all = Vec::new();
        for file in files {
            let wrong = |reason: String| KubeconfigError { file: file.clone(), reason };
            let content = match read(file) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                other => other.map_err(|error| wrong(error.to_string()))?,
            };
            let root = read_document(&content).map_err(|error| wrong(error.to_string()))?.root;
            all.push(Section { root: root.into(), entry: None, file: file.clone() });
        }
        let Some(first) = all.first() else {
            let reason = "it does not exist; name another with --kubeconfig".to_owned();
            return Err(KubeconfigError {
                file: files.first().cloned().unwrap_or_default(),
                reason,
            });
        };
        let find = |kind: &'static str, name: &str| {
            let found = all.iter().find_map(|it| {
                let mut entries = it.field(&format!("{kind}s")).items().iter();
                let at = entries.position(|entry| entry.field("name").scalar() == Some(name))?;
                Some(Section { entry: Some((kind, at)), ..it.clone() })
            });
            found.ok_or_else(|| first.wrong(format!("it has no {kind} {name:?}")))
        };
        let name = context.or_else(|| all.iter().find_map(|it| it.text("current-context")));
        let name = name
            .ok_or_else(|| first.wrong("it has no current context; choose one with --context"))?;
        let context = find("context", name)?;
        let nobody = Ok(Section { root: Node::Null.into(), ..first.clone() });
        Ok(Kubeconfig {
            context: name.to_owned(),
            cluster: find("cluster", context.text("cluster").unwrap_or_default())?,
            user: context.text("user").map_or(nobody, |user| find("user", user))?,
        })
    }

    /// The API server's address.
    pub fn server(&self) -> &str {
        self.cluster.text("server").unwrap_or_default()
    }
}
