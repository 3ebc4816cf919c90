//! When the certificates that the agent uses expire.

use crate::etcd::certificates::Link;
use prometheus::IntGaugeVec;
use std::path::{Path, PathBuf};

/// Reads the files again, since they may have been renewed. An unreadable file has no sample.
pub(super) fn update<'a>(expiries: &IntGaugeVec, files: impl IntoIterator<Item = &'a PathBuf>) {
    for file in files {
        let label = [file.display().to_string()];
        match first_expiry(file) {
            Some(seconds) => expiries.with_label_values(&label).set(seconds),
            None => drop(expiries.remove_label_values(&label)),
        }
    }
}

/// The earliest expiry of all certificates in a PEM file.
fn first_expiry(file: &Path) -> Option<i64> {
    Some(Link::of_file(file).ok()?.iter().map(|link| link.validity.until_ms).min()? / 1000)
}

#[cfg(test)]
mod tests {
    use super::super::Metrics;
    use super::*;
    use prometheus::core::Collector;

    /// Unlike `with_label_values`, it adds no sample.
    fn sample(family: &dyn Collector, label: &str) -> Option<f64> {
        let families = family.collect();
        let mut samples = families.iter().flat_map(|family| family.get_metric());
        let found = samples.find(|sample| sample.get_label().iter().any(|of| of.value() == label));
        found.map(|sample| sample.get_gauge().get_value())
    }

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
        let expiries = Metrics::new().certificate_expiries;
        update(&expiries, [&authorities, &client]);
        let shown = |file: &Path| sample(&expiries, file.to_str().unwrap());
        assert_eq!(shown(&authorities), Some(1_893_456_000.0), "2030-01-01");
        assert_eq!(shown(&client), None);
        std::fs::write(&client, certificate(2030)).unwrap();
        update(&expiries, [&authorities, &client]);
        assert_eq!(shown(&client), Some(1_893_456_000.0));
    }
}
