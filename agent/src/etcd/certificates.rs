//! Reads for how long certificates are valid.

use std::path::Path;
use x509_parser::pem::Pem;
use zeroize::Zeroizing;

/// Milliseconds since 1970. The first to expire is the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Validity {
    pub(crate) until_ms: i64,
    pub(crate) from_ms: i64,
}

impl Validity {
    /// `None`: it is no certificate.
    pub(crate) fn of_der(der: &[u8]) -> Option<Validity> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let [from_ms, until_ms] = [parsed.validity().not_before, parsed.validity().not_after]
            .map(|time| time.timestamp().saturating_mul(1000));
        Some(Validity { until_ms, from_ms })
    }

    /// Of all certificates in a PEM file, which may hold a private key too.
    pub(crate) fn of_file(path: &Path) -> std::io::Result<Vec<Validity>> {
        let content = Zeroizing::new(std::fs::read(path)?);
        let blocks = Pem::iter_from_buffer(&content).filter_map(Result::ok);
        Ok(blocks.filter_map(|block| Validity::of_der(&Zeroizing::new(block.contents))).collect())
    }
}
