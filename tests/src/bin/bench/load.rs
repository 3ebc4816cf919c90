//! Runs upstream's load client against a member and reads its report.

use crate::figures::Result;
use crate::member::Member;
use holdfast_peers::peer;
use std::process::Command;

/// The key for range requests.
pub(crate) const KEY: &str = "bench-key";
/// Watchers in the load test [`WATCH`].
const WATCHERS: u64 = 100;

/// One kind of load.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Load {
    pub(crate) name: &'static str,
    connections: u32,
    clients: u32,
    arguments: &'static [&'static str],
    /// The flag for the number of operations, and that number for a share of 100 %.
    count: (&'static str, u64),
    /// Events that the client counts for each operation.
    each: u64,
    /// The lower bound for the ratio of the bundled server's rate to upstream's.
    pub(crate) least_rate: f64,
    /// The upper bound for the ratio of the processor time per operation.
    pub(crate) most_processor: Option<f64>,
}

const PUT: &[&str] =
    &["put", "--key-size=8", "--val-size=256", "--sequential-keys", "--key-space-size=100000"];
const TXN: &[&str] = &["txn-put", "--key-size=8", "--val-size=256", "--key-space-size=100000"];
const LINEARIZABLE: &[&str] = &["range", KEY, "--consistency=l"];
const SERIALIZABLE: &[&str] = &["range", KEY, "--consistency=s"];
const WATCH: &[&str] = &["watch", "--streams=10", "--watch-per-stream=10", "--sequential-keys"];

const fn load(
    name: &'static str,
    (connections, clients): (u32, u32),
    arguments: &'static [&'static str],
    count: u64,
    (least_rate, most_processor): (f64, Option<f64>),
) -> Load {
    let count = ("--total", count);
    Load { name, connections, clients, arguments, count, each: 1, least_rate, most_processor }
}

/// All load tests, in their order.
pub(crate) const LOADS: [Load; 8] = [
    load("put, 1 client", (1, 1), PUT, 3_000, (1.0, None)),
    load("put, 100 clients", (100, 100), PUT, 50_000, (1.2, Some(0.6))),
    load("put, 1,000 clients", (100, 1_000), PUT, 100_000, (1.2, Some(0.6))),
    load("range, 1,000 clients", (100, 1_000), LINEARIZABLE, 200_000, (1.3, Some(0.5))),
    load("range, serializable", (100, 1_000), SERIALIZABLE, 200_000, (1.3, Some(0.5))),
    load("range, 1 client", (1, 1), LINEARIZABLE, 10_000, (1.0, None)),
    load("txn with a put, 100 clients", (100, 100), TXN, 50_000, (1.2, Some(0.6))),
    Load {
        count: ("--put-total", 5_000),
        each: WATCHERS,
        ..load("events to 100 watchers", (10, 10), WATCH, 0, (1.0, None))
    },
];

/// The load tests for three members.
pub(crate) const CLUSTER_LOADS: [Load; 3] = [
    LOADS[0],
    Load { least_rate: 1.5, most_processor: None, ..LOADS[1] },
    Load { least_rate: 1.5, most_processor: None, ..LOADS[2] },
];

/// The result of a load test. Time and memory are sums over the members.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LoadResult {
    /// Operations per second, as the client reports.
    pub(crate) rate: f64,
    /// Processor time of the server per operation, in microseconds.
    pub(crate) processor_us: f64,
    /// The server's RssAnon after the test, in bytes.
    pub(crate) memory: u64,
}

impl Load {
    /// Runs it with `share` of the operations, in percent.
    pub(crate) fn run(&self, members: &[Member], share: u64) -> Result<LoadResult> {
        let (flag, full) = self.count;
        let count = (full * share / 100).max(100);
        let mut command = Command::new(peer("benchmark"));
        let urls: Vec<String> = members.iter().map(Member::url).collect();
        command.arg(format!("--endpoints={}", urls.join(",").replace("http://", "")));
        command.arg(format!("--conns={}", self.connections));
        command.arg(format!("--clients={}", self.clients));
        command.args(self.arguments).arg(format!("{flag}={count}"));
        let processor =
            || members.iter().map(Member::processor).sum::<Result<std::time::Duration>>();
        let before = processor()?;
        let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
        let spent = processor()?.saturating_sub(before);
        let text = String::from_utf8_lossy(&output.stdout);
        let errors = text.contains("Error distribution");
        let Some(rate) = rate(&text).filter(|_| output.status.success() && !errors) else {
            let stderr = String::from_utf8_lossy(&output.stderr);
            return Err(format!("{command:?}: {}\n{text}\n{stderr}", output.status).into());
        };
        let operations = u32::try_from(count * self.each)?;
        let processor_us = spent.as_secs_f64() * 1e6 / f64::from(operations);
        Ok(LoadResult {
            rate,
            processor_us,
            memory: members.iter().map(Member::memory).sum::<Result<u64>>()?,
        })
    }
}

/// The last rate in a report. For a watch test that is the rate of events.
fn rate(report: &str) -> Option<f64> {
    let line = report.lines().rev().find_map(|line| line.trim().strip_prefix("Requests/sec:"))?;
    line.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_rate_of_a_report_is_used() {
        let report = "Summary:\n  Requests/sec:\t12.5\n\nEvents:\n  Requests/sec:\t3.25\n";
        assert_eq!(rate(report), Some(3.25));
        assert_eq!(rate("Summary:\n"), None);
    }
}
