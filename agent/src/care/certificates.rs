//! When certificates expire. Ports are asked by a new handshake, because an open connection
//! outlasts its certificate.
//!
//! If the peers have a CA of their own, etcd logs a rejected connection for each handshake on a
//! peer port.

use crate::etcd::certificates::{Link, Validity};
use crate::report::care::Kind;
use holdfast_api::client::{ClientConfig, probe};
use holdfast_restore::text;
use holdfast_vault::care::{Finding, Severity};
use std::path::Path;

const LONGEST_NOTICE_MS: i64 = 30 * 86_400_000;
/// Enough for an examination each minute.
const SHORTEST_NOTICE_MS: i64 = 3 * 60_000;

/// The certificate of a port or in a file.
pub(super) struct Certificate {
    pub(super) place: String,
    validity: Result<Validity, String>,
    chain: Vec<Link>,
}

impl Certificate {
    /// The certificate that expires first in a port's chain. `role` is "client" or "peer".
    pub(super) async fn of_port(config: &ClientConfig, role: &str, url: &str) -> Certificate {
        let shown = tokio::time::timeout(config.connect_timeout, probe::certificates(config, url));
        let shown = shown.await.unwrap_or_else(|late| Err(late.into()));
        let chain = shown.map(|chain| chain.iter().filter_map(|der| Link::of_der(der)).collect());
        Certificate::new(format!("the {role} port {url}"), chain.map_err(|error| error.to_string()))
    }

    pub(super) fn of_file(path: &Path) -> Certificate {
        Certificate::new(format!("the file {}", path.display()), Link::of_file(path))
    }

    /// The CA that expires first among those that the certificates `in_use` depend on. If they
    /// depend on none, the last to expire counts, since a rotation leaves the old CA in the file.
    pub(super) fn of_authorities(path: &Path, in_use: &[Certificate]) -> Certificate {
        let file = Certificate::of_file(path);
        let links = in_use.iter().flat_map(|certificate| &certificate.chain);
        let needed = links.flat_map(|link| link.issuers(&file.chain)).map(|it| it.validity).min();
        let counting = needed.or(file.chain.iter().map(|link| link.validity).max());
        Certificate { validity: counting.map_or(file.validity, Ok), ..file }
    }

    fn new(place: String, chain: Result<Vec<Link>, String>) -> Certificate {
        let first = |chain: &Vec<Link>| chain.iter().map(|link| link.validity).min();
        let validity = chain
            .as_ref()
            .map_err(String::clone)
            .and_then(|it| Ok(first(it).ok_or("it has none")?));
        Certificate { place, validity, chain: chain.unwrap_or_default() }
    }

    pub(super) fn finding(&self, now_ms: i64) -> Option<Finding> {
        let found = |severity, state: &str| {
            let text = format!("the certificate of {} {state}", self.place);
            Kind::Certificate.finding(&self.place, severity, &text)
        };
        let Validity { until_ms, from_ms } = match &self.validity {
            Ok(validity) => *validity,
            Err(reason) => {
                return Some(found(Severity::Unknown, &format!("was not read: {reason}")));
            }
        };
        if from_ms > now_ms.saturating_add(SHORTEST_NOTICE_MS) {
            let state = format!("is valid only from {}", text::time(from_ms));
            return Some(
                found(Severity::Urgent, &state).advise("compare the clocks with `date -u`"),
            );
        }
        let notice_ms = LONGEST_NOTICE_MS.min((until_ms - from_ms) / 5);
        let severity = match until_ms - now_ms {
            left_ms if left_ms < SHORTEST_NOTICE_MS.max(notice_ms / 10) => Severity::Urgent,
            left_ms if left_ms < notice_ms => Severity::Warning,
            _ => return None,
        };
        let verb = if until_ms > now_ms { "expires" } else { "expired" };
        Some(found(severity, &format!("{verb} {}", text::time(until_ms))).advise(
            "renew it, with kubeadm by `kubeadm certs renew all`; see \
             docs/runbooks/expired-certificates.md",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::BasicConstraints::Unconstrained;
    use rcgen::{CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

    #[test]
    fn an_authority_counts_if_a_certificate_in_use_depends_on_it() {
        let make = |name: &str, year, by: Option<&Issuer<'_, KeyPair>>| {
            let (mut own, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
            own.distinguished_name.push(DnType::CommonName, name);
            (own.is_ca, own.not_after) = (IsCa::Ca(Unconstrained), date_time_ymd(year, 1, 1));
            own.use_authority_key_identifier_extension = true;
            let signed = by.map_or_else(|| own.self_signed(&key), |by| own.signed_by(&key, by));
            (signed.unwrap().pem(), Issuer::new(own, key))
        };
        let (old_root, _) = make("root", 2001, None);
        let (root, by_root) = make("root", 2040, None);
        let (middle, by_middle) = make("middle", 2030, Some(&by_root));
        let folder = tempfile::tempdir().unwrap();
        let [leaf, trusted] = ["leaf", "trusted"].map(|name| folder.path().join(name));
        std::fs::write(&trusted, [old_root, root, middle].concat()).unwrap();
        for (by, year) in [(&by_root, "2040"), (&by_middle, "2030")] {
            std::fs::write(&leaf, make("leaf", 2050, Some(by)).0).unwrap();
            let found = Certificate::of_authorities(&trusted, &[Certificate::of_file(&leaf)]);
            assert!(text::time(found.validity.unwrap().until_ms + 86_400_000).contains(year));
        }
    }

    #[test]
    fn the_notice_is_a_fifth_of_the_lifetime_within_limits() {
        const DAY: i64 = 86_400;
        let severity = |lifetime: i64, left: i64| {
            let validity = Validity { from_ms: (left - lifetime) * 1000, until_ms: left * 1000 };
            let certificate =
                Certificate { place: String::new(), validity: Ok(validity), chain: Vec::new() };
            Some(certificate.finding(0)?.severity)
        };
        let stages = [None, Some(Severity::Warning), Some(Severity::Urgent)];
        assert_eq!([31, 29, 2].map(|days| severity(365 * DAY, days * DAY)), stages);
        assert_eq!([1800, 700, -1].map(|left| severity(3600, left)), stages);
        assert_eq!([severity(70, 69), severity(DAY, 2 * DAY)], [stages[2]; 2]);
    }
}
