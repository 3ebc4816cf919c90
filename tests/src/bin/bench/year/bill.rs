//! Counts requests, and prices them as S3 Standard in us-east-1.

use crate::figures::float;
use crate::proxy::Proxy;
use http::Method;
use std::collections::BTreeMap;

const DOLLARS_PER_WRITE_OR_LIST: f64 = 5e-6;
const DOLLARS_PER_READ: f64 = 4e-7;
const DOLLARS_PER_GIB: f64 = 0.09;

/// What has passed a proxy.
#[derive(Debug, Default)]
pub(super) struct Bill {
    pub(super) writes: u64,
    pub(super) lists: u64,
    pub(super) reads: u64,
    pub(super) downloaded: u64,
    /// The requests and downloaded bytes by verb and folder.
    kinds: BTreeMap<String, (u64, u64)>,
}

impl Bill {
    /// Since the last call.
    pub(super) fn take(proxy: &Proxy) -> Bill {
        let mut bill = Bill::default();
        for (method, target, bytes) in proxy.take_with_bytes() {
            bill.add(&method, &target, bytes);
        }
        bill
    }

    fn add(&mut self, method: &Method, target: &str, bytes: u64) {
        self.downloaded += bytes;
        let (verb, count) = match *method {
            // Deleting is free.
            Method::DELETE => return,
            Method::POST if target.contains("?delete") => return,
            Method::PUT | Method::POST => ("PUT", &mut self.writes),
            _ if target.contains("prefix=") => ("LIST", &mut self.lists),
            _ => ("GET", &mut self.reads),
        };
        *count += 1;
        let target = target.replace("%2F", "/");
        let name = target.rsplit("prefix=").next().unwrap_or_default();
        let below = name.split_once("/c/").and_then(|(_, rest)| rest.split(['/', '&', '?']).nth(1));
        let folder = below.filter(|name| !name.is_empty() && !name.contains('='));
        let kind = self.kinds.entry(format!("{verb} {}", folder.unwrap_or("other"))).or_default();
        *kind = (kind.0 + 1, kind.1 + bytes);
    }

    pub(super) fn requests(&self) -> u64 {
        self.writes + self.lists + self.reads
    }

    pub(super) fn dollars(&self) -> f64 {
        float(self.writes + self.lists) * DOLLARS_PER_WRITE_OR_LIST
            + float(self.reads) * DOLLARS_PER_READ
            + float(self.downloaded) / f64::from(1 << 30) * DOLLARS_PER_GIB
    }

    /// The requests by kind, the most frequent first.
    pub(super) fn profile(&self) -> String {
        let mut kinds = Vec::from_iter(&self.kinds);
        kinds.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        let texts = kinds.iter().map(|(kind, (count, bytes))| match bytes >> 10 {
            0 => format!("{count} {kind}"),
            kibibytes => format!("{count} {kind} ({kibibytes} KiB)"),
        });
        Vec::from_iter(texts).join(", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_sorted_by_their_price() {
        let mut bill = Bill::default();
        bill.add(&Method::GET, "/main?list-type=2&prefix=v%2Fc%2Fab%2Fpack%2F", 0);
        bill.add(&Method::HEAD, "/main/v/c/ab/log/2/0001", 0);
        bill.add(&Method::GET, "/main/v/c/ab/log/2/0002", 1 << 30);
        bill.add(&Method::PUT, "/main/v/vault", 0);
        bill.add(&Method::POST, "/main?delete", 0);
        assert_eq!(bill.profile(), "2 GET log (1048576 KiB), 1 LIST pack, 1 PUT other");
        assert!((bill.dollars() - 0.09 - 10.8e-6).abs() < 1e-12);
    }
}
