//! Which object an etcd key holds.
//!
//! After the API server's prefix comes `FOLDER/[NAMESPACE/]NAME`. The folder of a built-in resource
//! is usually its plural; that of a custom resource is `GROUP/PLURAL`. Such a group has a dot.

use std::fmt;

/// The prefixes of upstream's API server and of OpenShift's.
const USUAL_PREFIXES: [&str; 3] = ["/registry/", "/kubernetes.io/", "/openshift.io/"];
/// Folders in which the API server keeps notes of its own.
const INTERNAL: [&str; 3] = ["masterleases", "peerserverleases", "ranges"];

/// The folder of namespaces.
pub const NAMESPACES: &str = "namespaces";
/// The folder of PersistentVolumeClaims.
pub const CLAIMS: &str = "persistentvolumeclaims";
/// The folder of PersistentVolumes.
pub const VOLUMES: &str = "persistentvolumes";
/// The folder of Nodes.
pub(crate) const NODES: &str = "minions";
/// The folder of Services.
pub const SERVICES: &str = "services/specs";
/// The folder of ServiceAccounts.
pub const ACCOUNTS: &str = "serviceaccounts";
/// The folder of CustomResourceDefinitions.
pub const DEFINITIONS: &str = "apiextensions.k8s.io/customresourcedefinitions";

/// The prefixes below which objects are looked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    prefixes: Vec<String>,
}

/// Where an object is stored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Place {
    /// The folder of its resource.
    pub folder: String,
    /// Empty if it belongs to none.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

impl Default for Layout {
    fn default() -> Layout {
        Layout { prefixes: USUAL_PREFIXES.map(str::to_owned).into() }
    }
}

impl Layout {
    /// The layout of an API server with this `--etcd-prefix`.
    pub fn with_prefix(prefix: &str) -> Layout {
        Layout { prefixes: vec![format!("/{}/", prefix.trim_matches('/')).replace("//", "/")] }
    }

    /// The prefixes, the likeliest first. Each ends with a slash.
    pub fn prefixes(&self) -> &[String] {
        &self.prefixes
    }

    /// The keys that may hold an object.
    pub fn keys(&self, place: &Place) -> impl Iterator<Item = Vec<u8>> {
        self.prefixes.iter().map(move |prefix| format!("{prefix}{place}").into_bytes())
    }

    /// Folder, namespace and name; `None` if the key holds no object.
    pub fn parts<'k>(&self, key: &'k [u8]) -> Option<[&'k str; 3]> {
        let path = self.prefixes.iter().find_map(|prefix| key.strip_prefix(prefix.as_bytes()))?;
        let path = std::str::from_utf8(path).ok()?;
        let (first, rest) = path.split_once('/')?;
        let length = match first == "services" || first.contains('.') {
            true => first.len() + 1 + rest.find('/')?,
            false => first.len(),
        };
        let (folder, rest) = (&path[..length], &path[length + 1..]);
        let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
        (!name.is_empty() && !INTERNAL.contains(&folder)).then_some([folder, namespace, name])
    }

    /// The same as a [`Place`].
    pub fn place(&self, key: &[u8]) -> Option<Place> {
        self.parts(key).map(|[folder, namespace, name]| Place::new(folder, namespace, name))
    }
}

impl Place {
    /// A place from its parts.
    pub fn new(folder: &str, namespace: &str, name: &str) -> Place {
        Place { folder: folder.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Folder, namespace and name.
    pub fn parts(&self) -> [&str; 3] {
        [&self.folder, &self.namespace, &self.name]
    }
}

/// The key without its prefix.
impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{}/{}{slash}{}", self.folder, self.namespace, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_name_their_objects() {
        let parts = |key: &'static str| Layout::default().parts(key.as_bytes());
        assert_eq!(parts("/registry/pods/shop/web"), Some(["pods", "shop", "web"]));
        assert_eq!(parts("/registry/minions/a.example"), Some(["minions", "", "a.example"]));
        assert_eq!(parts("/kubernetes.io/services/specs/a/b"), Some(["services/specs", "a", "b"]));
        assert_eq!(parts("/registry/a.k8s.io/gates/g"), Some(["a.k8s.io/gates", "", "g"]));
        for other in
            ["compact_rev_key", "/registry/health", "/registry/ranges/serviceips", "/a/b/c"]
        {
            assert_eq!(parts(other), None);
        }
        assert!(Layout::with_prefix("a/").parts(b"/a/b/c").is_some());
    }
}
