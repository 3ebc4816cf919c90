//! Whether the restored database fits into etcd's quota. Above it, etcd refuses all writes.

use holdfast_policies::outcome::{Caveat, Kind};
use holdfast_vault::proto::Facts;
use serde::Serialize;

use crate::node::EtcdManifest;
use crate::support::text;

/// etcd's quota without `--quota-backend-bytes`.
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

    /// A start command with this quota, doubled until a database of this size has room in it.
    pub(crate) fn add_to(&self, command: &[String], size_bytes: u64) -> Vec<String> {
        const FLAG: &str = "--quota-backend-bytes";
        let mut bytes = self.bytes.max(1);
        while is_nearly_full(size_bytes, bytes) && bytes <= u64::MAX / 4 {
            bytes *= 2;
        }
        let command = match command {
            [others @ .., flag, _] if flag == FLAG => others,
            all => all,
        };
        let flag = (bytes != DEFAULT_BYTES).then(|| [FLAG.to_owned(), bytes.to_string()]);
        command.iter().cloned().chain(flag.into_iter().flatten()).collect()
    }

    /// The caveat if a database of this size leaves less than a fifth of it.
    pub fn caveat(&self, size_bytes: u64) -> Option<Caveat> {
        let kind = if size_bytes > self.bytes { Kind::QuotaExceeded } else { Kind::QuotaNear };
        is_nearly_full(size_bytes, self.bytes).then(|| {
            Caveat::new(
                kind,
                format!(
                    "the database has {}, and {} is {}. Above it etcd refuses writes: its \
                 settings need a higher --quota-backend-bytes",
                    text::bytes(size_bytes),
                    self.source,
                    text::bytes(self.bytes)
                ),
            )
        })
    }
}

fn is_nearly_full(size_bytes: u64, quota_bytes: u64) -> bool {
    size_bytes > quota_bytes / 5 * 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_real_size_corrects_the_quota_that_the_estimate_gave() {
        let quota = Quota { bytes: 100, source: "" };
        let planned = quota.add_to(&["etcd".to_owned()], 80);
        assert_eq!(planned, ["etcd", "--quota-backend-bytes", "100"]);
        assert_eq!(quota.add_to(&planned, 170), ["etcd", "--quota-backend-bytes", "400"]);
    }
}
