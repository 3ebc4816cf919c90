//! The figures that only a member's page `/metrics` has.

use super::survey;
use crate::config::EtcdConfig;
use holdfast_api::client::probe;
use std::time::Duration;

/// The figures of one member. The counters begin at the start of its process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Scrape {
    /// The backend quota in bytes; 0: there is no limit.
    pub(crate) quota: Option<u64>,
    /// The number of fsyncs of the WAL and commits of the database.
    pub(crate) fsyncs: u64,
    /// How many of the `fsyncs` took over half a second.
    pub(crate) slow_fsyncs: u64,
    /// The number of leader changes, with the first leader.
    pub(crate) leaders: u64,
    pub(crate) defragmentations: u64,
    /// When the process started; 0: unknown. It may be up to a second early, since Linux gives the
    /// boot time in seconds.
    pub(crate) started_ms: i64,
    pub(crate) keys: u64,
    pub(crate) is_defragmenting: bool,
    pub(crate) is_bundled: bool,
}

impl Scrape {
    /// Asks the member with this id at its client URL.
    pub(crate) async fn ask(
        etcd: &EtcdConfig,
        url: &str,
        id: u64,
        limit: Duration,
    ) -> Result<Scrape, String> {
        let config = survey::client_config(etcd).map_err(|error| error.to_string())?;
        let found = match tokio::time::timeout(limit, probe::metrics(&config, url)).await {
            Ok(Ok(page)) => Scrape::parse(&page, id).ok_or("not this member's".to_owned()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no answer within {limit:?}")),
        };
        found.map_err(|reason| format!("{url}/metrics: {reason}"))
    }

    /// When the process of the member with this id started, by the member's own clock.
    pub(crate) async fn start_time(etcd: &EtcdConfig, url: &str, id: u64) -> Option<i64> {
        Scrape::ask(etcd, url, id, etcd.dial_timeout).await.ok()?.known_start()
    }

    pub(crate) fn known_start(&self) -> Option<i64> {
        (self.started_ms > 0).then_some(self.started_ms)
    }

    /// `None`: it is not the page of this member, as behind a proxy.
    fn parse(page: &str, member: u64) -> Option<Scrape> {
        let number = |name: &str| {
            let text = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
            text.trim().parse::<f64>().ok()
        };
        let value = |name: &str| number(name).map(whole);
        value(&format!("etcd_server_id{{server_id=\"{member:x}\"}}"))?;
        let both = |suffix: &str| {
            let of = |step| value(&format!("etcd_disk_{step}_duration_seconds_{suffix}"));
            Some(of("wal_fsync")?.saturating_add(of("backend_commit")?))
        };
        let (fsyncs, fast) = (both("count")?, both("bucket{le=\"0.512\"}")?);
        let started = number("process_start_time_seconds").unwrap_or(0.0);
        Some(Scrape {
            quota: value("etcd_server_quota_backend_bytes"),
            fsyncs,
            slow_fsyncs: fsyncs.saturating_sub(fast),
            leaders: value("etcd_server_leader_changes_seen_total")?,
            defragmentations: value("etcd_disk_backend_defrag_duration_seconds_count").unwrap_or(0),
            started_ms: whole(started * 1000.0).try_into().unwrap_or(0),
            keys: value("etcd_debugging_mvcc_keys_total").unwrap_or(0),
            is_defragmenting: value("etcd_disk_defrag_inflight") > Some(0),
            is_bundled: page.contains("etcd_server_go_version{server_go_version=\"none"),
        })
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn whole(value: f64) -> u64 {
    value as u64
}
