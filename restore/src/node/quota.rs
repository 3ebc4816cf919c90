//! Whether the restored database fits into etcd's quota. Above it, etcd refuses all writes.

use holdfast_vault::proto::Facts;
use serde::Serialize;

use crate::node::EtcdManifest;
use crate::support::note::Note;
use crate::support::text;

/// etcd's quota without `--quota-backend-bytes`.
#[doc(hidden)]
pub const DEFAULT_BYTES: u64 = 2 << 30;

/// The quota under which the restored member will probably run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Quota {
    /// In bytes.
    pub bytes: u64,
    /// Where that is known from.
    pub source: &'static str,
}

impl Quota {
    /// That of the manifest, else that of the snapshot's source, else the default.
    pub fn of(manifest: Option<&EtcdManifest>, facts: &Facts) -> Quota {
        let logged = u64::try_from(facts.quota_bytes).ok().filter(|bytes| *bytes > 0);
        let (bytes, source) = match (manifest.map(|it| it.quota_bytes()), logged) {
            (Some(Some(bytes)), _) => (bytes, "the manifest's quota"),
            (None, Some(bytes)) => (bytes, "the source's quota"),
            (Some(None), _) | (None, None) => (DEFAULT_BYTES, "etcd's default quota"),
        };
        Quota { bytes, source }
    }

    /// The flag for the printed command: this quota, doubled until the database has room in it.
    pub(crate) fn flag(&self, size_bytes: u64) -> Option<[String; 2]> {
        let mut bytes = self.bytes.max(1);
        while is_nearly_full(size_bytes, bytes) && bytes <= u64::MAX / 4 {
            bytes *= 2;
        }
        (bytes != DEFAULT_BYTES).then(|| ["--quota-backend-bytes".to_owned(), bytes.to_string()])
    }

    /// A warning if a database of this size leaves less than a fifth of it.
    pub fn warning(&self, size_bytes: u64) -> Option<String> {
        self.note(size_bytes).map(|note| note.to_string())
    }

    /// [`Quota::warning`] as a note.
    pub(crate) fn note(&self, size_bytes: u64) -> Option<Note> {
        is_nearly_full(size_bytes, self.bytes).then(|| {
            Note::warning(format!(
                "the database has {}, and {} is {}. Above it etcd refuses writes: start it \
                 with a higher --quota-backend-bytes",
                text::bytes(size_bytes),
                self.source,
                text::bytes(self.bytes)
            ))
        })
    }
}

fn is_nearly_full(size_bytes: u64, quota_bytes: u64) -> bool {
    size_bytes > quota_bytes / 5 * 4
}
