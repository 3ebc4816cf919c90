//! When the certificates that the agent uses expire.

use crate::etcd::certificates::Link;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::{family::Family, gauge::Gauge};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

/// A certificate file.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct FileLabel {
    /// Its path in the configuration.
    pub file: String,
}

/// Expiry times by file, in seconds since 1970.
pub type Expiries = Family<FileLabel, Gauge<f64, AtomicU64>>;

/// Reads the files again, since they may have been renewed. An unreadable file has no sample.
pub fn update<'a>(expiries: &Expiries, files: impl IntoIterator<Item = &'a PathBuf>) {
    for file in files {
        let label = FileLabel { file: file.display().to_string() };
        match first_expiry(file) {
            Some(seconds) => {
                expiries.get_or_create(&label).set(seconds);
            }
            None => {
                expiries.remove(&label);
            }
        }
    }
}

/// The earliest expiry of all certificates in a PEM file.
#[expect(clippy::cast_precision_loss, reason = "seconds since 1970 are far below 2^53")]
fn first_expiry(file: &Path) -> Option<f64> {
    Some((Link::of_file(file).ok()?.iter().map(|link| link.validity.until_ms).min()? / 1000) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_expiry_of_each_readable_file_is_shown() {
        let folder = tempfile::tempdir().unwrap();
        let certificate = |year| {
            let mut parameters = rcgen::CertificateParams::new(vec!["cp1".to_owned()]).unwrap();
            parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
            parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem()
        };
        let (authorities, client) =
            (folder.path().join("ca.crt"), folder.path().join("client.crt"));
        std::fs::write(&authorities, certificate(2040) + &certificate(2030)).unwrap();
        std::fs::write(&client, "no certificate").unwrap();
        let expiries = Expiries::default();
        update(&expiries, [&authorities, &client]);
        let shown = |file: &Path| {
            let label = FileLabel { file: file.display().to_string() };
            expiries.get(&label).map(|gauge| gauge.get())
        };
        assert_eq!(shown(&authorities), Some(1_893_456_000.0), "2030-01-01");
        assert_eq!(shown(&client), None);
        std::fs::write(&client, certificate(2030)).unwrap();
        update(&expiries, [&authorities, &client]);
        assert_eq!(shown(&client), Some(1_893_456_000.0));
    }
}
